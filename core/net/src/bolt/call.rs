use std::net::SocketAddr;
use std::time::Duration;

use diwan_wire_bolt::{Frame, Head};
use thiserror::Error;

use super::{Peer, Responder};

/// An incoming request.
pub struct Incoming<'a> {
    /// The request, borrowed from the receive buffer.
    pub frame: Frame<'a>,
    /// Handle that sends the response.
    pub responder: Responder,
    pub(super) session: &'a mut dyn PeerSource,
}

/// A source of handles to the remote peer.
pub(super) trait PeerSource {
    fn peer(&mut self) -> Peer;
}

impl Incoming<'_> {
    /// Returns a handle for calling the requester on the same connection, now or later.
    pub fn peer(&mut self) -> Peer {
        self.session.peer()
    }
}

/// A frame that owns its bytes.
#[derive(Clone, Debug)]
pub struct OwnedFrame {
    head: Head,
    body: Vec<u8>,
    class_bytes: usize,
    header_bytes: usize,
}

impl OwnedFrame {
    pub(super) fn copy(frame: &Frame<'_>) -> Self {
        let mut body =
            Vec::with_capacity(frame.class.len() + frame.header.len() + frame.content.len());
        body.extend_from_slice(frame.class);
        body.extend_from_slice(frame.header);
        body.extend_from_slice(frame.content);
        Self {
            head: frame.head,
            body,
            class_bytes: frame.class.len(),
            header_bytes: frame.header.len(),
        }
    }

    /// Returns the frame's size as a Bolt version 1 response.
    pub fn bytes(&self) -> usize {
        const FIXED_FIELDS: usize = 20;
        FIXED_FIELDS + self.body.len()
    }

    /// Returns a borrowed view of the frame.
    pub fn frame(&self) -> Frame<'_> {
        let (class, rest) = self.body.split_at(self.class_bytes);
        let (header, content) = rest.split_at(self.header_bytes);
        Frame {
            head: self.head,
            class,
            header,
            content,
        }
    }
}

/// Reason why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CallError {
    /// There is no connection. The request was not sent.
    #[error("{addr}: not connected: {reason}")]
    NotConnected {
        /// Address of the server.
        addr: SocketAddr,
        /// Error of the last connection attempt.
        reason: String,
    },
    /// The connection closed after the request was sent. The request may or may not have been
    /// executed.
    #[error("{addr}: the connection closed before the response arrived: {reason}")]
    ConnectionClosed {
        /// Address of the peer.
        addr: SocketAddr,
        /// Reason why the connection closed.
        reason: String,
    },
    /// No response arrived in time. The request may or may not have been executed.
    #[error("{addr}: no response within {timeout:?}")]
    Timeout {
        /// Address of the peer.
        addr: SocketAddr,
        /// The call's timeout.
        timeout: Duration,
    },
    /// Too many calls are pending. The request was not sent.
    #[error("{addr}: too many pending calls (the limit is {limit})")]
    TooManyCalls {
        /// Address of the peer.
        addr: SocketAddr,
        /// Maximum number of pending calls.
        limit: usize,
    },
    /// The send buffer is full because the peer reads too slowly. The request was not sent.
    #[error("{addr}: the send buffer is full ({bytes} bytes are waiting to be written)")]
    SendBufferFull {
        /// Address of the peer.
        addr: SocketAddr,
        /// Number of buffered bytes.
        bytes: usize,
    },
    /// The response exceeds the frame size limit.
    #[error("{addr}: the response of {bytes} bytes exceeds the limit of {limit}")]
    ResponseTooLarge {
        /// Address of the peer.
        addr: SocketAddr,
        /// Size of the response, in bytes.
        bytes: u64,
        /// Maximum frame size, in bytes.
        limit: usize,
    },
    /// The request cannot be encoded as a frame.
    #[error("the request cannot be sent: {0}")]
    Unsendable(String),
}

impl CallError {
    /// Returns true if the peer certainly never received the request, so that retrying it elsewhere
    /// is safe.
    pub fn was_not_sent(&self) -> bool {
        matches!(
            self,
            Self::NotConnected { .. }
                | Self::TooManyCalls { .. }
                | Self::SendBufferFull { .. }
                | Self::Unsendable(_)
        )
    }
}
