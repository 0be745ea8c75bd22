//! Delivers phase-two calls to the resource managers on this node, and interprets their responses.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use diwan_wire_seata::{BranchEndRequest, BranchStatus, BranchType};
use tokio::sync::oneshot;

use super::call::{CallResult, Channel, Client};
use super::peers::{BranchCall, Candidates};
use super::queue::{ReplyTo, RequestQueue};
use crate::state::Kind;

/// Number of confirmations that a node remembers.
const CONFIRMATIONS_MAX: usize = 50_000;
/// Interval at which a stopping node checks whether its XA calls have returned.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Delays in seconds between the repetitions of a rollback that may have come too early. They cover
/// the default timeout of a transaction and of a row lock in the database.
const ROLLBACK_REPETITION_DELAYS_S: [u64; 10] = [1, 1, 2, 4, 8, 15, 15, 15, 30, 30];

/// The latest confirmations of XA branches. A database confirms a branch only once, so this node
/// repeats the confirmation if it has not reached the log, for example because of a failover.
#[derive(Default)]
pub(super) struct Confirmations {
    branches: RefCell<BTreeSet<(i64, BranchStatus)>>,
    oldest_first: RefCell<VecDeque<(i64, BranchStatus)>>,
    /// Number of XA calls that await their response.
    awaited: Cell<usize>,
    /// Whether the node is stopping, and therefore starts no more XA calls.
    is_closed: Cell<bool>,
}

impl Confirmations {
    pub(super) fn add(&self, branch: i64, status: BranchStatus) {
        let mut branches = self.branches.borrow_mut();
        let mut oldest_first = self.oldest_first.borrow_mut();
        if branches.insert((branch, status)) {
            oldest_first.push_back((branch, status));
        }
        if oldest_first.len() > CONFIRMATIONS_MAX
            && let Some(oldest) = oldest_first.pop_front()
        {
            branches.remove(&oldest);
        }
    }

    fn contains(&self, call: &BranchCall) -> bool {
        let key = (call.branch, call.success());
        call.kind() == BranchType::Xa && self.branches.borrow().contains(&key)
    }
}

impl CallResult {
    pub(super) fn confirmed(call: &BranchCall) -> Self {
        Self {
            status: Some(call.success()),
            reason: String::new(),
        }
    }

    /// Returns whether the database does not know the XA branch (`XAER_NOTA`).
    pub(super) fn is_unknown_xa_branch(&self) -> bool {
        matches!(
            self.status,
            Some(
                BranchStatus::PhaseTwoCommitFailedXaerNotaRetryable
                    | BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable
            )
        )
    }
}

impl RequestQueue {
    pub(super) fn local_candidates(&self, call: &BranchCall) -> Candidates {
        Candidates {
            connections: self.resources.candidates(call),
            is_confirmed: self.confirmations.contains(call),
            has_timed_out: self.channels.has_timed_out(call.connection),
        }
    }

    /// Sends a call on a connection of this node. Returns `None` if the connection is gone.
    pub(super) async fn call_local_connection(&self, call: &BranchCall) -> Option<CallResult> {
        if self.confirmations.contains(call) {
            return Some(CallResult::confirmed(call));
        }

        // A leader with an earlier release names no connection.
        let connection = if call.connection == 0 {
            let candidates = self.resources.candidates(call).into_iter().rev();
            let best =
                candidates.max_by_key(|candidate| (!candidate.is_silent, candidate.affinity));
            best?.connection
        } else {
            call.connection
        };
        let channel = self.channels.get(connection)?;
        if call.skips_silent && channel.is_silent() || !channel.serves(&call.resource) {
            return None;
        }

        let is_xa = call.kind() == BranchType::Xa;
        if is_xa && self.confirmations.is_closed.get() {
            return None;
        }

        let (sender, receiver) = oneshot::channel();
        let done = Box::new(move |result| drop(sender.send(result)));
        channel.call_branch(call.commit, call.to_request(), done);

        let awaited = &self.confirmations.awaited;
        awaited.set(awaited.get() + usize::from(is_xa));
        let response = receiver.await;
        awaited.set(awaited.get() - usize::from(is_xa));

        let client = channel.client();
        let result = interpret_response(call, &client, response.ok()?);
        if is_xa && result.status == Some(call.success()) {
            self.confirmations.add(call.branch, call.success());
            if !call.commit && client.version.hides_unknown_xa_branch() {
                tokio::task::spawn_local(repeat_rollback(channel, call.to_request()));
            }
        }
        Some(result)
    }

    /// Prepares the node's stop, after which an XA confirmation would be lost. `done` is dropped
    /// once the responses to all XA calls are in the log.
    pub(super) async fn finish_xa_calls(self: Rc<Self>, done: oneshot::Sender<()>) {
        let confirmations = &self.confirmations;
        confirmations.is_closed.set(true);
        while confirmations.awaited.get() > 0 {
            tokio::time::sleep(STOP_CHECK_INTERVAL).await;
        }

        // This operation follows the confirmations into the log.
        if !confirmations.oldest_first.borrow().is_empty() {
            let reply = Box::new(move |_| drop(done));
            self.submit(Kind::Tick(0).into(), ReplyTo::Here(reply));
        }
    }
}

/// Repeats an XA rollback for a client that also reports success while the branch is still running.
/// It would then prepare the branch, and keep its rows locked for good.
async fn repeat_rollback(channel: Rc<Channel>, request: BranchEndRequest) {
    for delay_s in ROLLBACK_REPETITION_DELAYS_S {
        tokio::time::sleep(Duration::from_secs(delay_s)).await;
        if !channel.serves(&request.resource_id) {
            return;
        }
        channel.call_branch(false, request.clone(), Box::new(drop));
    }
}

/// Withdraws a success that proves nothing, and adds the likely cause to a failure. Seata's clients
/// return only a status, and write the exception to their own log.
fn interpret_response(call: &BranchCall, client: &Client, mut result: CallResult) -> CallResult {
    let Some(status) = result.status.filter(|_| result.reason.is_empty()) else {
        return result;
    };

    let cause = if status == call.success() {
        let is_doubtful = call.kind() == BranchType::Xa
            && client.version.hides_unknown_xa_branch()
            && call.connection != 0
            && !call.is_origin;
        if !is_doubtful {
            return result;
        }

        result.status = Some(if call.commit {
            BranchStatus::PhaseTwoCommitFailedXaerNotaRetryable
        } else {
            BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable
        });
        "it did not register the branch on this connection, and Seata before 1.5 also returns this \
         if another connection holds the XA branch; `diwan tx explain` checks the database"
    } else if result.is_unknown_xa_branch() {
        "the database does not know the XA branch, because another connection holds it, it has \
         already ended or it was never prepared; `diwan tx explain` checks the database"
    } else {
        match (call.kind(), status) {
            (BranchType::At, BranchStatus::PhaseTwoRollbackFailedUnretryable) => {
                "a row was changed outside the transaction; `diwan tx explain` shows it"
            }
            (BranchType::At, BranchStatus::PhaseTwoRollbackFailedRetryable) => {
                "its log has the exception, and `diwan tx explain` shows whether a row was changed \
                 outside the transaction"
            }
            _ => "its log has the exception",
        }
    };

    result.reason = format!("{} returned {status}: {cause}", client.id);
    result
}
