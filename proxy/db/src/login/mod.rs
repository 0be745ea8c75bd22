//! Authentication of clients to the proxy, and of the proxy to databases.

mod client;
mod connection;
mod server;

use std::time::Duration;

use diwan_wire_mysql::{MalformedPacket, ServerError, write_packet};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

pub(crate) use client::{
    ClientHandshake, authenticate_change_user, authenticate_client, client_handshake,
    database_denied, exchange_handshake,
};
pub(crate) use connection::{Connection, configure_socket};
pub(crate) use server::{
    connect_and_read_handshake, log_in_again, log_in_to_server, set_session_variables,
};

/// Maximum size of a packet before authentication, in bytes.
const PACKET_BYTES_MAX: usize = 64 << 10;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Error of a failed login.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("connection error: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Malformed(#[from] MalformedPacket),
    #[error("timed out during login")]
    Timeout,
    #[error("login packet of {0} bytes is too large")]
    TooLong(usize),
    /// The login was rejected. If the peer is a client, it has already received the error.
    #[error("{0}")]
    Rejected(String),
    /// The database requires the full password, and the data source may use TLS to send it.
    #[error("the server accepts this password only over TLS")]
    NeedsTls,
    /// The database returned an error.
    #[error(transparent)]
    Server(#[from] ServerError),
}

/// Packet reader and writer for one connection during login.
pub(crate) struct LoginChannel<'a, S> {
    pub(crate) stream: &'a mut S,
    /// Sequence number of the next packet.
    pub(crate) sequence: u8,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> LoginChannel<'a, S> {
    pub(crate) fn new(stream: &'a mut S, sequence: u8) -> Self {
        Self { stream, sequence }
    }

    pub(crate) async fn read(&mut self) -> Result<Vec<u8>, LoginError> {
        let reading = async {
            let mut head = [0; 4];
            self.stream.read_exact(&mut head).await?;
            let [low, middle, high, sequence] = head;
            let length = usize::from(low) | usize::from(middle) << 8 | usize::from(high) << 16;
            if length > PACKET_BYTES_MAX {
                return Err(LoginError::TooLong(length));
            }

            self.sequence = sequence.wrapping_add(1);
            let mut payload = vec![0; length];
            self.stream.read_exact(&mut payload).await?;
            Ok(payload)
        };

        let read = timeout(LOGIN_TIMEOUT, reading).await;
        read.map_err(|_| LoginError::Timeout)?
    }

    pub(crate) async fn write(&mut self, payload: &[u8]) -> Result<(), LoginError> {
        let mut packet = Vec::with_capacity(payload.len() + 4);
        write_packet(&mut packet, self.sequence, payload);
        self.sequence = self.sequence.wrapping_add(1);
        self.stream.write_all(&packet).await?;
        self.stream.flush().await?;
        Ok(())
    }

    /// Sends an error packet to the client and fails the login.
    pub(crate) async fn reject<T>(&mut self, error: ServerError) -> Result<T, LoginError> {
        self.write(&error.write()).await?;
        let reason = String::from_utf8_lossy(&error.text).into_owned();
        Err(LoginError::Rejected(reason))
    }
}
