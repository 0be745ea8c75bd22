use std::time::Duration;

use diwan_wire_seata::{ExceptionCode, GlobalStatus};
use thiserror::Error;

/// Error of a request to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TxError {
    /// No coordinator was connected within the timeout. Nothing was sent.
    #[error("no coordinator was connected within {0:?}")]
    NotConnected(Duration),
    /// Too many requests are pending. Nothing was sent.
    #[error("too many pending requests to the coordinator ({0})")]
    TooManyRequests(usize),
    /// A value is too long for the Seata protocol. Nothing was sent.
    #[error("{what} too long: {bytes} bytes, the maximum is {limit}")]
    TooLong {
        /// Name of the value.
        what: &'static str,
        /// Actual length, in bytes.
        bytes: usize,
        /// Maximum length, in bytes.
        limit: usize,
    },
    /// No response arrived in time. The outcome is unknown.
    #[error("the coordinator did not respond within {0:?}")]
    Timeout(Duration),
    /// The connection closed before the response arrived. The outcome is unknown.
    #[error("the connection closed before the coordinator responded: {0}")]
    ConnectionLost(String),
    /// The response has the wrong type for the request. The outcome is unknown.
    #[error("unexpected response from the coordinator: {0}")]
    UnexpectedAnswer(String),
    /// The coordinator rejected the request and did not execute it.
    #[error("the coordinator rejected the request ({code}): {why}")]
    Refused {
        /// Seata's exception code.
        code: ExceptionCode,
        /// The coordinator's error message.
        why: String,
    },
    /// The client's background task has stopped. The outcome is unknown.
    #[error("the client has stopped")]
    Stopped,
}

impl TxError {
    /// Returns true if the coordinator certainly did not execute the request.
    pub fn was_not_executed(&self) -> bool {
        matches!(
            self,
            Self::NotConnected(_)
                | Self::TooManyRequests(_)
                | Self::TooLong { .. }
                | Self::Refused { .. }
        )
    }
}

/// Error returned when a transaction client or resource cannot be set up.
#[derive(Debug, Error)]
pub enum TxSetupError {
    /// No coordinator address was given.
    #[error("a transaction client needs at least one coordinator address")]
    NoCoordinator,
    /// A coordinator address is not of the form `host:port`.
    #[error("invalid coordinator address {0:?}: expected host:port")]
    Address(String),
    /// A resource with this name is already registered.
    #[error("resource {0:?} is already registered")]
    Duplicate(String),
    /// The resource name is invalid. Names cannot contain commas, because they are sent as a
    /// comma-separated list.
    #[error(
        "invalid resource name {0:?}: it is empty, exceeds the length limit or contains a comma"
    )]
    Resource(String),
    /// A process-wide client is already installed.
    #[error("a transaction client is already installed in this process")]
    Installed,
    /// The network worker threads could not be started.
    #[error("failed to start the network worker threads: {0}")]
    Io(#[from] std::io::Error),
}

/// Error of running work in a global transaction.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TransactionError {
    /// No client was installed: see [`TxClient::install`](crate::TxClient::install).
    #[error("no transaction client is installed in this process: call TxClient::install")]
    NoClient,
    /// Work with [`Propagation::Never`](crate::Propagation::Never) was called inside a transaction.
    /// The work was not started.
    #[error("{name} must not run in a transaction, but was called in {xid}")]
    InTransaction {
        /// Name of the transactional work.
        name: String,
        /// ID of the enclosing transaction.
        xid: String,
    },
    /// Work with [`Propagation::Mandatory`](crate::Propagation::Mandatory) was called outside a
    /// transaction. The work was not started.
    #[error("{0} must run in a transaction, but was called outside one")]
    NotInTransaction(String),
    /// The transaction could not be begun. The work was not started.
    #[error("the transaction did not begin: {0}")]
    Begin(TxError),
    /// The work succeeded, but the transaction timed out and is rolled back.
    #[error("transaction {xid} took too long and is rolled back ({status})")]
    TimedOut {
        /// ID of the transaction.
        xid: String,
        /// Status of the transaction.
        status: GlobalStatus,
    },
    /// The work succeeded, but another party decided to roll the transaction back.
    #[error("transaction {xid} was not committed: its status is {status}")]
    RolledBack {
        /// ID of the transaction.
        xid: String,
        /// Status of the transaction.
        status: GlobalStatus,
    },
    /// The work succeeded, but the coordinator's status does not show whether the transaction
    /// committed. Typically, the coordinator no longer has a record of it.
    #[error("transaction {xid} is {status}: whether it was committed is unknown")]
    Unknown {
        /// ID of the transaction.
        xid: String,
        /// Status of the transaction.
        status: GlobalStatus,
    },
    /// The work succeeded, but the commit request failed. The transaction commits if the
    /// coordinator received the request, and is otherwise rolled back at its timeout.
    #[error("the outcome of transaction {xid} is unknown: {error}")]
    Commit {
        /// ID of the transaction.
        xid: String,
        /// Error of the last commit attempt.
        error: TxError,
    },
}

impl TransactionError {
    /// Returns true if the transaction is certainly not committed and never will be. This includes
    /// a transaction that never began.
    pub fn was_not_committed(&self) -> bool {
        !matches!(self, Self::Unknown { .. } | Self::Commit { .. })
    }
}
