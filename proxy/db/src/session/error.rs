use std::io;

use diwan_proxy_sharding::Rejection;
use diwan_wire_mysql::{MalformedPacket, ServerError};

/// Failure of a command, before any error has been sent to the client.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The client disconnected or violated the protocol.
    Client(io::Error),
    /// An error to send to the client. The session continues.
    Recoverable(ServerError),
    /// An error to send to the client before disconnecting it, because its session state was lost.
    Fatal(ServerError),
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        Self::Client(error)
    }
}

impl From<ServerError> for CommandError {
    fn from(error: ServerError) -> Self {
        Self::Recoverable(error)
    }
}

impl From<Rejection> for CommandError {
    fn from(rejection: Rejection) -> Self {
        Self::Recoverable(ServerError::new(
            rejection.number,
            &rejection.state,
            rejection.to_string(),
        ))
    }
}

impl From<MalformedPacket> for CommandError {
    fn from(malformed: MalformedPacket) -> Self {
        Self::Recoverable(ServerError::new(1835, b"HY000", malformed.to_string()))
    }
}
