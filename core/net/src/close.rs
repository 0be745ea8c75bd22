use std::io;
use std::time::Duration;

use thiserror::Error;

/// Reason why a connection closed.
#[derive(Debug, Error)]
pub enum CloseReason {
    /// The peer closed the connection between two frames.
    #[error("closed by the peer")]
    Peer,
    /// The peer closed the connection in the middle of a frame.
    #[error("closed by the peer inside a frame, {bytes} bytes into it")]
    PeerInFrame {
        /// Number of bytes of the frame that had arrived.
        bytes: usize,
    },
    /// Reading or writing failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The data is not a valid frame, so the rest of the stream cannot be parsed.
    #[error("framing lost: {0}")]
    Framing(String),
    /// The first bytes match none of the port's protocols.
    #[error("no protocol of this port begins with {0:02x?}")]
    UnknownProtocol(Vec<u8>),
    /// No data was received within the idle timeout.
    #[error("idle for {0:?}")]
    Idle(Duration),
    /// A partially received frame did not complete in time.
    #[error("a frame did not arrive within {0:?}")]
    SlowFrame(Duration),
    /// The peer stopped reading.
    #[error("the peer has not read for {0:?}")]
    SlowReader(Duration),
    /// The peer did not respond to heartbeats.
    #[error("{0} heartbeats without a response")]
    Heartbeat(u32),
    /// The server is stopping, and the connection was idle or the drain timeout expired.
    #[error("the server is stopping")]
    Drained,
    /// The local side closed the connection.
    #[error("closed on request")]
    Requested,
    /// The server has reached its connection limit.
    #[error("the limit of {0} connections is reached")]
    TooManyConnections(usize),
    /// The session has taken over the socket. The connection is still open.
    #[error("handed over")]
    HandedOver,
    /// The connection was transferred to another process.
    #[error("released to another process")]
    Released,
    /// The TLS handshake failed or timed out.
    #[error("TLS: {0}")]
    Tls(String),
}
