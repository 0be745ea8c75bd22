//! Seata's messages, independent of the serializer.
//!
//! A null Java string is an empty string here, because Seata's default codec does not distinguish
//! them. Sources: apache/incubator-seata:core/src/main/java/org/apache/seata/core/protocol/.

use crate::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};

/// The result of a request, which starts each transaction response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Error message, or `None` on success.
    pub failure: Option<String>,
    /// Machine-readable error code.
    pub code: ExceptionCode,
}

impl Outcome {
    /// The outcome of a successful request.
    pub const SUCCESS: Self = Self {
        failure: None,
        code: ExceptionCode::Unknown,
    };

    /// Creates the outcome of a failed request.
    pub fn failure(code: ExceptionCode, message: impl Into<String>) -> Self {
        Self {
            failure: Some(message.into()),
            code,
        }
    }
}

#[expect(
    clippy::derivable_impls,
    reason = "an explicit impl keeps the default next to its use"
)]
impl Default for ExceptionCode {
    fn default() -> Self {
        Self::Unknown
    }
}

/// The identity that a client sends when it registers a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentifyRequest {
    /// Version of the client.
    pub version: String,
    /// ID of the client's application.
    pub application_id: String,
    /// The client's transaction service group.
    pub transaction_group: String,
    /// Additional data, as `key=value` lines.
    pub extra_data: String,
}

/// The coordinator's response to [`IdentifyRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentifyResponse {
    /// Whether the registration was accepted.
    pub accepted: bool,
    /// Version of the coordinator.
    pub version: String,
}

/// A reference to a global transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Xid {
    /// Global transaction ID (XID), in the form `ip:port:number`.
    pub xid: String,
    /// Additional data, with no known use.
    pub extra_data: String,
}

/// A resource manager's description of a branch to register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchRegister {
    /// ID of the global transaction.
    pub xid: String,
    /// Type of the branch.
    pub branch_type: BranchType,
    /// The resource that the branch changes: a database, or the name of a TCC action.
    pub resource_id: String,
    /// Rows to lock, as `table:key,key;table:key`.
    pub lock_key: String,
    /// Opaque data that the coordinator returns to the resource manager in phase two.
    pub application_data: String,
}

/// A resource manager's report of a branch's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchReport {
    /// ID of the global transaction.
    pub xid: String,
    /// ID of the branch.
    pub branch_id: i64,
    /// New status of the branch.
    pub status: BranchStatus,
    /// The resource that the branch changes.
    pub resource_id: String,
    /// Opaque data that the coordinator returns to the resource manager in phase two.
    pub application_data: String,
    /// Type of the branch.
    pub branch_type: BranchType,
}

/// The coordinator's request to commit or roll back a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchEndRequest {
    /// ID of the global transaction.
    pub xid: String,
    /// ID of the branch.
    pub branch_id: i64,
    /// Type of the branch.
    pub branch_type: BranchType,
    /// The resource that the branch changes.
    pub resource_id: String,
    /// Application data from the branch's registration or report.
    pub application_data: String,
}

/// The resource manager's response to [`BranchEndRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchEndResponse {
    /// Result of the request.
    pub outcome: Outcome,
    /// ID of the global transaction.
    pub xid: String,
    /// ID of the branch.
    pub branch_id: i64,
    /// Resulting status of the branch.
    pub status: BranchStatus,
}

/// A Seata protocol message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// TM to TC: begins a global transaction.
    GlobalBegin {
        /// Timeout of the transaction, in milliseconds.
        timeout_ms: i32,
        /// Name of the transaction.
        name: String,
    },
    /// Response to `GlobalBegin`.
    GlobalBeginResult {
        /// Result of the request.
        outcome: Outcome,
        /// ID of the new transaction.
        xid: String,
        /// Additional data, with no known use.
        extra_data: String,
    },
    /// TC to RM: commits a branch.
    BranchCommit(BranchEndRequest),
    /// Response to `BranchCommit`.
    BranchCommitResult(BranchEndResponse),
    /// TC to RM: rolls back a branch.
    BranchRollback(BranchEndRequest),
    /// Response to `BranchRollback`.
    BranchRollbackResult(BranchEndResponse),
    /// TM to TC: commits a global transaction.
    GlobalCommit(Xid),
    /// Response to `GlobalCommit`.
    GlobalCommitResult(Outcome, GlobalStatus),
    /// TM to TC: rolls back a global transaction.
    GlobalRollback(Xid),
    /// Response to `GlobalRollback`.
    GlobalRollbackResult(Outcome, GlobalStatus),
    /// RM to TC: registers a branch.
    BranchRegister(BranchRegister),
    /// Response to `BranchRegister`.
    BranchRegisterResult {
        /// Result of the request.
        outcome: Outcome,
        /// ID of the new branch, or 0 on failure.
        branch_id: i64,
    },
    /// RM to TC: reports the status of a branch.
    BranchReport(BranchReport),
    /// Response to `BranchReport`.
    BranchReportResult(Outcome),
    /// TM to TC: queries the status of a global transaction.
    GlobalStatus(Xid),
    /// Response to `GlobalStatus`.
    GlobalStatusResult(Outcome, GlobalStatus),
    /// TM to TC: reports the result of a saga.
    GlobalReport {
        /// The saga's global transaction.
        xid: Xid,
        /// Reported status, or `None` if the client sent none.
        status: Option<GlobalStatus>,
    },
    /// Response to `GlobalReport`.
    GlobalReportResult(Outcome, GlobalStatus),
    /// RM to TC: checks whether rows could be locked.
    GlobalLockQuery(BranchRegister),
    /// Response to `GlobalLockQuery`.
    GlobalLockQueryResult {
        /// Result of the request.
        outcome: Outcome,
        /// Whether no other transaction holds a lock on any of the rows.
        lockable: bool,
    },
    /// Several requests of an RM in one frame.
    Merge {
        /// The requests.
        messages: Vec<Message>,
        /// ID of each request. Empty in frames from old clients.
        ids: Vec<i32>,
    },
    /// The responses to a merged request, in request order.
    MergeResult(Vec<Message>),
    /// TM to TC: registers a transaction manager.
    RegisterTm(IdentifyRequest),
    /// Response to `RegisterTm`.
    RegisterTmResult(IdentifyResponse),
    /// RM to TC: registers a resource manager and its resources.
    RegisterRm {
        /// Identity of the client.
        identify: IdentifyRequest,
        /// Comma-separated resource IDs.
        resource_ids: String,
    },
    /// Response to `RegisterRm`.
    RegisterRmResult(IdentifyResponse),
    /// TC to RM: deletes old undo logs.
    UndoLogDelete {
        /// Type of the branches whose logs are deleted.
        branch_type: BranchType,
        /// The resource whose logs are deleted.
        resource_id: String,
        /// Retention time of undo logs, in days.
        save_days: i16,
    },
    /// Several responses in one frame, in any order.
    BatchResult {
        /// The responses.
        messages: Vec<Message>,
        /// Request ID of each response.
        ids: Vec<i32>,
    },
}
