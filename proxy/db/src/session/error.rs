use std::io;

use diwan_mysql::{Malformed, ServerError};
use diwan_sharding::Rejection;

/// Why a command has no answer yet.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The client has gone, or says what means nothing.
    Client(io::Error),
    /// The client is told, and goes on.
    Told(ServerError),
    /// The client is told and has to connect anew: what it had here is gone.
    Ended(ServerError),
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        Self::Client(error)
    }
}

impl From<ServerError> for CommandError {
    fn from(error: ServerError) -> Self {
        Self::Told(error)
    }
}

impl From<Rejection> for CommandError {
    fn from(refusal: Rejection) -> Self {
        Self::Told(ServerError::new(
            refusal.number,
            &refusal.state,
            refusal.to_string(),
        ))
    }
}

impl From<Malformed> for CommandError {
    fn from(malformed: Malformed) -> Self {
        Self::Told(ServerError::new(1835, b"HY000", malformed.to_string()))
    }
}
