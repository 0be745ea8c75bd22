//! The coordinator's operations as stored in the log, and their results. Operations that arrive
//! together form one log entry.

use diwan_wire_seata::{ExceptionCode, GlobalStatus};
use prost::{Message, Oneof};

/// The operations of one log entry.
#[derive(Clone, PartialEq, Message)]
pub struct Batch {
    /// Operations, in the order in which they are applied.
    #[prost(message, repeated, tag = "1")]
    pub operations: Vec<Operation>,
}

/// One operation. An operation from a newer version decodes without a kind and has no effect.
#[derive(Clone, PartialEq, Message)]
pub struct Operation {
    /// Type and arguments of the operation.
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub kind: Option<Kind>,
}

impl From<Kind> for Operation {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

/// Type and arguments of an operation.
#[derive(Clone, PartialEq, Oneof)]
pub enum Kind {
    /// Begins a global transaction.
    #[prost(message, tag = "1")]
    Begin(Begin),
    /// Registers a branch. The box keeps the other operations small, which are moved often.
    #[prost(message, tag = "2")]
    Register(Box<Register>),
    /// Reports the status of a branch.
    #[prost(message, tag = "3")]
    Report(Report),
    /// Commits the transaction with this ID.
    #[prost(sint64, tag = "4")]
    Commit(i64),
    /// Rolls back the transaction with this ID.
    #[prost(sint64, tag = "5")]
    Rollback(i64),
    /// Reports the status of a saga.
    #[prost(message, tag = "6")]
    GlobalReport(GlobalReport),
    /// Records the result of a phase-two call.
    #[prost(message, tag = "7")]
    Ended(Ended),
    /// Advances the time: rolls back timed-out transactions and starts due retries.
    #[prost(uint32, tag = "8")]
    Tick(u32),
    /// Applies an operator's decision.
    #[prost(message, tag = "9")]
    Operate(Operate),
    /// Retries a waiting transaction immediately, because one of its resource managers has
    /// reconnected.
    #[prost(sint64, tag = "10")]
    TryNow(i64),
    /// Records a restore from a backup at this time, in milliseconds since the Unix epoch. IDs up
    /// to that time may have been used and are skipped.
    #[prost(uint64, tag = "11")]
    Restored(u64),
}

/// Request to begin a global transaction.
#[derive(Clone, PartialEq, Message)]
pub struct Begin {
    /// Prefix of the XID, before the transaction ID.
    #[prost(string, tag = "1")]
    pub label: String,
    /// Application ID of the client.
    #[prost(string, tag = "2")]
    pub application: String,
    /// Transaction service group.
    #[prost(string, tag = "3")]
    pub group: String,
    /// Transaction name.
    #[prost(string, tag = "4")]
    pub name: String,
    /// Transaction timeout, in milliseconds.
    #[prost(uint32, tag = "5")]
    pub timeout_ms: u32,
}

/// Request to register a branch.
#[derive(Clone, PartialEq, Message)]
pub struct Register {
    /// Transaction ID.
    #[prost(sint64, tag = "1")]
    pub transaction: i64,
    /// Branch type, as the code of a [`diwan_wire_seata::BranchType`].
    #[prost(uint32, tag = "2")]
    pub branch_type: u32,
    /// ID of the resource that the branch modifies.
    #[prost(string, tag = "3")]
    pub resource: String,
    /// Client that registers the branch, as `application:ip:port`.
    #[prost(string, tag = "4")]
    pub client: String,
    /// Rows to lock, as `table:key,key;table:key`.
    #[prost(string, tag = "5")]
    pub lock_key: String,
    /// Opaque data that is passed back to the branch in phase two.
    #[prost(string, tag = "6")]
    pub application_data: String,
    /// Name of the node that the client is connected to.
    #[prost(string, tag = "7")]
    pub node: String,
    /// ID of the client's connection on that node, or 0 if the node has an earlier release.
    #[prost(uint64, tag = "8")]
    pub connection: u64,
    /// Maximum number of rows, or 0 for the default. It is logged because the replicas' settings
    /// may differ.
    #[prost(uint32, tag = "9")]
    pub rows_max: u32,
}

/// Status report of a branch.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// Transaction ID.
    #[prost(sint64, tag = "1")]
    pub transaction: i64,
    /// Branch ID.
    #[prost(sint64, tag = "2")]
    pub branch: i64,
    /// New status, as the code of a [`diwan_wire_seata::BranchStatus`].
    #[prost(uint32, tag = "3")]
    pub status: u32,
    /// New data for phase two. If empty, the earlier data is kept.
    #[prost(string, tag = "4")]
    pub application_data: String,
}

/// Status report of a saga, sent by Seata's saga engine.
#[derive(Clone, PartialEq, Message)]
pub struct GlobalReport {
    /// Transaction ID.
    #[prost(sint64, tag = "1")]
    pub transaction: i64,
    /// New status, as the code of a [`GlobalStatus`].
    #[prost(uint32, tag = "2")]
    pub status: u32,
}

/// Result of a phase-two call to a branch.
#[derive(Clone, PartialEq, Message)]
pub struct Ended {
    /// Transaction ID.
    #[prost(sint64, tag = "1")]
    pub transaction: i64,
    /// Branch ID, or [`SAGA`](super::SAGA) for a saga as a whole.
    #[prost(sint64, tag = "2")]
    pub branch: i64,
    /// Whether the call was a commit rather than a rollback.
    #[prost(bool, tag = "3")]
    pub commit: bool,
    /// Returned status, as the code of a [`diwan_wire_seata::BranchStatus`]. `None` if the call
    /// failed.
    #[prost(uint32, optional, tag = "4")]
    pub status: Option<u32>,
    /// Human-readable reason why the call failed.
    #[prost(string, tag = "5")]
    pub why: String,
    /// Whether the client that registered the branch has stopped responding. Its process may still
    /// hold an XA branch, which other clients then cannot see.
    #[prost(bool, tag = "6")]
    pub is_owner_unresponsive: bool,
}

/// An operator's decision about a transaction.
#[derive(Clone, PartialEq, Message)]
pub struct Operate {
    /// Transaction ID.
    #[prost(sint64, tag = "1")]
    pub transaction: i64,
    /// The decision, as the number of a [`Decision`].
    #[prost(uint32, tag = "2")]
    pub decision: u32,
    /// Branch ID, for a decision about one branch.
    #[prost(sint64, tag = "3")]
    pub branch: i64,
    /// Resource ID, for a decision about one row lock.
    #[prost(string, tag = "4")]
    pub resource: String,
    /// Row to unlock, as `table:key`.
    #[prost(string, tag = "5")]
    pub row: String,
    /// Whether to apply the decision even if only a part of the transaction may take effect.
    #[prost(bool, tag = "6")]
    pub allow_partial: bool,
}

/// A decision that an operator can make about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Decision {
    /// Retries phase two immediately.
    Retry = 1,
    /// Commits the transaction.
    Commit = 2,
    /// Rolls back the transaction.
    Rollback = 3,
    /// Removes the transaction and releases its locks. The operator must have resolved its
    /// branches.
    Forget = 4,
    /// Stops phase two until an operator decides again.
    Stop = 5,
    /// Marks one branch as finished and releases its locks.
    ForgetBranch = 6,
    /// Stops phase two for one branch until it is started again.
    StopBranch = 7,
    /// Calls one branch again, also if it was stopped.
    StartBranch = 8,
    /// Releases one row lock of the transaction.
    FreeRow = 9,
}

impl Decision {
    pub(super) fn from_number(number: u32) -> Option<Self> {
        let decisions = [
            Self::Retry,
            Self::Commit,
            Self::Rollback,
            Self::Forget,
            Self::Stop,
            Self::ForgetBranch,
            Self::StopBranch,
            Self::StartBranch,
            Self::FreeRow,
        ];
        decisions
            .into_iter()
            .find(|decision| *decision as u32 == number)
    }
}

/// Results of a batch of operations.
#[derive(Clone, PartialEq, Message)]
pub struct CommandResults {
    /// One result per operation, in batch order.
    #[prost(message, repeated, tag = "1")]
    pub answers: Vec<CommandResult>,
}

/// Result of an operation.
#[derive(Clone, PartialEq, Message)]
pub struct CommandResult {
    /// Reason for the rejection, or `None` if the operation succeeded.
    #[prost(string, optional, tag = "1")]
    pub refused: Option<String>,
    /// Error code of the rejection, as an [`ExceptionCode`].
    #[prost(uint32, tag = "2")]
    pub code: u32,
    /// ID of the new transaction or branch. For a lock query, 1 if the rows can be locked.
    #[prost(sint64, tag = "3")]
    pub id: i64,
    /// Status of the transaction, as the code of a [`GlobalStatus`].
    #[prost(uint32, tag = "4")]
    pub status: u32,
    /// Whether phase two is in progress. The client gets its response when the first round of calls
    /// has finished.
    #[prost(bool, tag = "5")]
    pub waiting: bool,
    /// Whether a rollback arrived when the transaction had timed out by its client's clock.
    #[prost(bool, tag = "6")]
    pub is_late: bool,
}

impl CommandResult {
    pub(crate) fn with_id(id: i64) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    pub(crate) fn with_status(status: GlobalStatus) -> Self {
        Self {
            status: status.byte().into(),
            ..Self::default()
        }
    }

    pub(super) fn waiting(status: GlobalStatus) -> Self {
        Self {
            waiting: true,
            ..Self::with_status(status)
        }
    }

    /// Completes a waiting result with the status after the first round of phase two.
    pub(crate) fn settled_as(self, status: GlobalStatus) -> Self {
        Self {
            is_late: self.is_late,
            ..Self::with_status(status)
        }
    }

    pub(crate) fn rejected(code: ExceptionCode, reason: String) -> Self {
        Self {
            refused: Some(reason),
            code: code.byte().into(),
            ..Self::default()
        }
    }
}
