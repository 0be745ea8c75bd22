//! Errors of a move.

use crate::backend::BackendError;
use crate::{ChangeError, StartError};

/// The reason why a step or a command of a move has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("{shard}: {}", describe_cause(error))]
    Server { shard: String, error: BackendError },
    /// Another transaction has locked a row or a table.
    #[error("a transaction or a query on a server holds a lock on a table of the move")]
    Locked,
    /// The rows of a read exceed the memory budget.
    #[error("the rows are too large to be read together")]
    TooLarge,
    /// A row conflicts with another one in a unique key. The text names the value.
    #[error("a row has a duplicate key")]
    Duplicate(String),
    /// Some changes may be missing from the binary log, so that only a new copy is safe.
    #[error("{0}")]
    LogGap(String),
    /// The move cannot continue, or the command cannot run, until an operator removes the cause.
    #[error("{0}")]
    Refused(String),
    #[error("the deadline has passed while waiting for {0}")]
    Deadline(String),
    #[error("another proxy has taken over the move")]
    Replaced,
    #[error(transparent)]
    Configuration(#[from] StartError),
}

impl From<ChangeError> for MoveError {
    fn from(error: ChangeError) -> Self {
        Self::Configuration(error.into())
    }
}

impl MoveError {
    /// Returns the number of a server's error.
    pub(super) fn error_number(&self) -> Option<u16> {
        match self {
            Self::Server { error, .. } => error.error_number(),
            _ => None,
        }
    }
}

/// Returns the cause of an error, without the name of its data source.
fn describe_cause(error: &BackendError) -> String {
    match error {
        BackendError::Server(error) => error.to_string(),
        BackendError::Lost { reason, .. } | BackendError::Unavailable { reason, .. } => {
            reason.clone()
        }
    }
}

/// The reason why a table cannot be moved, as a phrase that follows its name.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unmovable(pub(super) String);
