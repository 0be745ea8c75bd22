//! In-memory state of a global transaction and its branches.

use std::sync::Arc;

use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};

/// A global transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Global {
    /// Transaction ID.
    pub id: i64,
    /// Names that the transaction shares with others from the same source.
    pub origin: Arc<Origin>,
    /// Transaction timeout, in milliseconds.
    pub timeout_ms: u32,
    /// Log time at which the transaction began, in microseconds.
    pub begun_us: u64,
    /// Wall time at which the transaction began, in milliseconds since the Unix epoch.
    pub begun_ms: u64,
    /// Current status.
    pub status: GlobalStatus,
    /// Unfinished branches, in registration order.
    pub branches: Vec<Branch>,
    /// Branches that need no further call, in the order in which they finished.
    pub finished_branches: Vec<Branch>,
    /// Number of failed rounds of phase two.
    pub failed_rounds: u32,
    /// Log time of the timeout or of the next retry, in microseconds. 0 if neither is scheduled.
    pub due_us: u64,
    /// State of the phase-two call for a saga as a whole, in the current round.
    pub saga_call: u8,
    /// Error message of the last failed call.
    pub last_error: Box<str>,
    /// Whether the client that requested the decision has been sent its response.
    pub settled: bool,
    /// Whether an operator has overridden the decision or forgotten a branch. The databases then
    /// may not hold one outcome, so the transaction ends as `Finished`.
    pub is_overridden: bool,
}

/// Source and name of a transaction, which many transactions share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// Prefix of the XID, before the transaction ID.
    pub label: String,
    /// Application ID of the client.
    pub application: String,
    /// Transaction service group.
    pub group: String,
    /// Transaction name.
    pub name: String,
}

/// A branch of a global transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Branch {
    /// Branch ID.
    pub id: i64,
    /// Branch type.
    pub branch_type: BranchType,
    /// ID of the resource that the branch modifies.
    pub resource: Arc<str>,
    /// Client that registered the branch, as `application:ip:port`.
    pub client: Arc<str>,
    /// Connection on which the branch was registered. Earlier releases did not record it.
    pub connection: Option<ConnectionId>,
    /// Rows that the branch has locked. Empty once they are released.
    pub lock_key: Box<str>,
    /// Opaque data that is passed back to the branch in phase two.
    pub application_data: Box<str>,
    /// Current status.
    pub status: BranchStatus,
    /// State of the phase-two call in the current round.
    pub call: u8,
    /// The last status that a failed phase-two call has returned.
    pub failure: Option<BranchStatus>,
    /// Result of the last phase-two call if it has failed, also if it returned no status.
    pub last_response: Box<str>,
}

/// A client connection in the cluster. Its address would not identify it, because a load balancer
/// or NAT can use one address and port towards several nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionId {
    /// Name of the node.
    pub node: Arc<str>,
    /// Number of the connection on that node, which is not reused after a restart.
    pub number: u64,
}

/// The call has not been sent in this round.
pub(super) const CALL_NOT_SENT: u8 = 0;
/// The call is in flight.
pub(super) const CALL_IN_FLIGHT: u8 = 1;
/// The call failed in this round.
pub(super) const CALL_FAILED: u8 = 2;

impl Global {
    pub(super) fn begin(
        id: i64,
        origin: Arc<Origin>,
        timeout_ms: u32,
        now_us: u64,
        date_ms: u64,
    ) -> Self {
        let mut global = Self {
            id,
            origin,
            timeout_ms,
            begun_us: now_us,
            begun_ms: date_ms,
            status: GlobalStatus::Begin,
            branches: Vec::new(),
            finished_branches: Vec::new(),
            failed_rounds: 0,
            due_us: 0,
            saga_call: CALL_NOT_SENT,
            last_error: Box::default(),
            settled: false,
            is_overridden: false,
        };

        global.due_us = global.deadline_us();
        global
    }

    /// Returns the XID by which clients identify the transaction: the label followed by the ID.
    pub fn xid(&self) -> String {
        format!("{}{}", self.origin.label, self.id)
    }

    /// Returns the log time at which the transaction times out, in microseconds.
    pub(super) fn deadline_us(&self) -> u64 {
        let timeout_us = u64::from(self.timeout_ms) * 1_000;
        self.begun_us.saturating_add(timeout_us)
    }

    /// Returns the greater of the transaction's ages by the log's time and by the date. The log's
    /// time stands still while there is no leader, and the date can jump.
    pub(crate) fn longest_age_ms(&self, now_us: u64, date_ms: u64) -> u64 {
        let log_age_ms = now_us.saturating_sub(self.begun_us) / 1_000;
        log_age_ms.max(date_ms.saturating_sub(self.begun_ms))
    }

    /// Returns whether the transaction is a saga.
    ///
    /// Source:
    /// apache/incubator-seata:server/src/main/java/org/apache/seata/server/session/GlobalSession.java
    /// (`isSaga`).
    pub(super) fn is_saga(&self) -> bool {
        match self.branches.first() {
            Some(first) => first.branch_type == BranchType::Saga,
            None => self.origin.name.starts_with("$Saga_"),
        }
    }

    /// Returns whether all branches are AT branches, which can be committed asynchronously.
    pub(super) fn has_only_at_branches(&self) -> bool {
        let mut branches = self.branches.iter();
        !self.is_saga() && branches.all(|branch| branch.branch_type == BranchType::At)
    }

    /// Returns whether the transaction makes no progress until an operator intervenes.
    pub fn is_stuck(&self) -> bool {
        has_failed(self.status) || is_stopped(self.status)
    }

    /// Moves the selected branches to the list of finished branches.
    pub(super) fn finish_branches(&mut self, is_selected: impl Fn(&Branch) -> bool) {
        let done = self.branches.extract_if(.., |branch| is_selected(branch));
        self.finished_branches.extend(done);
    }

    pub(super) fn branch_mut(&mut self, id: i64) -> Option<&mut Branch> {
        self.branches.iter_mut().find(|branch| branch.id == id)
    }

    /// Returns the resource ID of a saga as a whole.
    pub(super) fn saga_resource(&self) -> String {
        format!("{}#{}", self.origin.application, self.origin.group)
    }
}

/// Returns the status with which a branch confirms a commit or a rollback.
pub(crate) fn success_status(commit: bool) -> BranchStatus {
    if commit {
        BranchStatus::PhaseTwoCommitted
    } else {
        BranchStatus::PhaseTwoRollbacked
    }
}

/// Returns whether the status means that a branch reported an unretryable failure.
pub(crate) fn has_failed(status: GlobalStatus) -> bool {
    matches!(
        status,
        GlobalStatus::CommitFailed
            | GlobalStatus::RollbackFailed
            | GlobalStatus::TimeoutRollbackFailed
    )
}

/// Returns whether the status means that an operator has stopped phase two.
pub(crate) fn is_stopped(status: GlobalStatus) -> bool {
    matches!(
        status,
        GlobalStatus::StopCommitOrCommitRetry | GlobalStatus::StopRollbackOrRollbackRetry
    )
}

impl Branch {
    /// Returns the status to show, which includes the result of the last failed call.
    pub fn shown_status(&self) -> BranchStatus {
        match self.failure {
            Some(failure) if self.status != BranchStatus::StopRetry => failure,
            _ => self.status,
        }
    }

    /// Discards the results of earlier calls.
    pub(super) fn clear_failure(&mut self) {
        self.failure = None;
        self.last_response = Box::default();
    }

    /// Returns whether the branch needs no second phase.
    ///
    /// A client also reports a failed first phase if only the response to its local commit or
    /// prepare was lost. With `requires_confirmation`, such a branch is therefore rolled back.
    pub(super) fn needs_no_phase_two(&self, commit: bool, requires_confirmation: bool) -> bool {
        let may_have_changes =
            requires_confirmation && matches!(self.branch_type, BranchType::At | BranchType::Xa);
        match self.status {
            BranchStatus::PhaseOneFailed => commit || !may_have_changes,
            BranchStatus::PhaseOneReadOnly => commit && self.branch_type == BranchType::Xa,
            _ => false,
        }
    }
}
