//! Phase two: calls the branches in order, in rounds, until all have committed or rolled back.

use std::sync::Arc;

use diwan_wire_seata::{BranchStatus, BranchType, GlobalStatus};

use super::SAGA;
use super::command::Ended;
use super::coordinator::{Coordinator, Effect, branch_call, is_committing, saga_call};
use super::global::{Branch, CALL_FAILED, CALL_IN_FLIGHT, CALL_NOT_SENT, Global, success_status};
use super::locks::{LockOwner, Locks};

/// Minimum time after the transaction's deadline for which a rollback is retried after `XAER_NOTA`,
/// in microseconds. The XA branch may not exist in its database yet. The transaction's timeout
/// applies instead if it is longer.
///
/// Source:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/coordinator/DefaultCore.java
/// (`isXaerNotaTimeout`).
const XAER_NOTA_RETRY_US: u64 = 60_000_000;

/// Next step in a round of phase two.
enum RoundStep {
    /// Wait for the calls in flight.
    Wait,
    /// Call the next branch.
    Call,
    /// No more branches can be called in this round.
    RoundOver,
}

impl Coordinator {
    /// Records a commit or rollback decision and starts phase two.
    pub(super) fn decide(&mut self, id: i64, status: GlobalStatus) {
        let commit = is_committing(status);
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };

        global.status = status;
        self.due.remove(&(global.due_us, id));
        global.due_us = 0;

        // A commit is final, so it releases all locks. A branch that needs no second phase also
        // releases its locks.
        let is_done =
            |branch: &Branch| branch.needs_no_phase_two(commit, self.requires_confirmation);
        release_branch_locks(&mut self.locks, global, |branch| commit || is_done(branch));
        if !global.is_saga() {
            global.finish_branches(is_done);
        }
        self.advance_phase_two(id);
    }

    /// Starts a new round of phase two after a failed one.
    pub(super) fn retry_phase_two(&mut self, id: i64) {
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };
        self.due.remove(&(global.due_us, id));
        global.due_us = 0;
        begin_round(global);
        self.advance_phase_two(id);
    }

    /// Schedules a retry for a saga whose engine reported that it has not finished.
    pub(super) fn schedule_saga_retry(&mut self, id: i64, status: GlobalStatus) {
        if let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) {
            global.status = status;
            global.saga_call = CALL_FAILED;
        }
        self.schedule_retry(id);
    }

    /// Advances phase two: calls the next branches, ends the transaction or schedules a retry.
    fn advance_phase_two(&mut self, id: i64) {
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };

        let status = global.status;
        let commit = is_committing(status);
        // A saga is called once as a whole, instead of branch by branch.
        if global.is_saga() {
            if global.saga_call == CALL_NOT_SENT {
                global.saga_call = CALL_IN_FLIGHT;
                self.effects.push(saga_call(global, commit));
            }
            return;
        }

        if global.branches.is_empty() {
            return self.end_transaction(id, final_status(status));
        }

        match next_round_step(global, commit, self.requires_confirmation) {
            RoundStep::Wait => {}
            RoundStep::Call => {
                // Branches are called one at a time, in reverse order for a rollback. Only an
                // asynchronous commit calls all of them at once.
                let is_concurrent = status == GlobalStatus::AsyncCommitting;
                let call_order: Vec<usize> = if commit {
                    (0..global.branches.len()).collect()
                } else {
                    (0..global.branches.len()).rev().collect()
                };
                for index in call_order {
                    if global.branches[index].call == CALL_NOT_SENT {
                        global.branches[index].call = CALL_IN_FLIGHT;
                        let call = branch_call(global, &global.branches[index], commit);
                        self.effects.push(call);
                        if !is_concurrent {
                            break;
                        }
                    }
                }
            }
            // Every remaining branch was tried in this round, so another round is needed.
            RoundStep::RoundOver => {
                if let Some(retrying) = status_after_failed_round(status) {
                    global.status = retrying;
                }
                self.schedule_retry(id);
            }
        }
    }

    /// Ends the current round and schedules the next one with exponential backoff.
    fn schedule_retry(&mut self, id: i64) {
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };
        let doublings = global.failed_rounds.min(20);
        global.failed_rounds = global.failed_rounds.saturating_add(1);
        let backoff_us = self.config.first_retry_us << doublings;
        self.due.remove(&(global.due_us, id));
        global.due_us = self.now_us + backoff_us.min(self.config.longest_retry_us);
        self.due.insert((global.due_us, id));
        self.settle_once(id);
    }

    fn settle_once(&mut self, id: i64) {
        if let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut)
            && !global.settled
        {
            global.settled = true;
            let status = global.status;
            self.effects.push(Effect::Settled {
                transaction: id,
                status,
            });
        }
    }

    /// Ends a transaction, releases its locks and removes it from the state.
    pub(super) fn end_transaction(&mut self, id: i64, status: GlobalStatus) {
        let Some(mut removed) = self.globals.remove(&id) else {
            return;
        };

        let global = Arc::make_mut(&mut removed);
        let status = if global.is_overridden {
            GlobalStatus::Finished
        } else {
            status
        };
        release_branch_locks(&mut self.locks, global, |_| true);
        self.due.remove(&(global.due_us, id));
        self.ended[usize::from(status.byte())] += 1;
        global.status = status;

        if !global.settled {
            self.effects.push(Effect::Settled {
                transaction: id,
                status,
            });
        }
        self.effects.push(Effect::Ended {
            global: removed,
            status,
        });
    }

    /// Continues phase two after a branch has finished or its call has failed.
    pub(super) fn on_branch_done(&mut self, id: i64) {
        let Some(global) = self.globals.get(&id) else {
            return;
        };
        if !global.is_stuck() && global.due_us == 0 {
            self.advance_phase_two(id);
        } else if global.branches.is_empty() {
            let end_status = self::final_status(global.status);
            self.end_transaction(id, end_status);
        }
    }

    /// Suspends phase two with `status` until an operator intervenes.
    pub(super) fn suspend_phase_two(&mut self, id: i64, status: GlobalStatus) {
        if let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) {
            self.due.remove(&(global.due_us, id));
            global.due_us = 0;
            global.status = status;
        }
        self.settle_once(id);
    }

    /// Applies the result of a phase-two call.
    pub(super) fn on_call_ended(&mut self, ended: &Ended) {
        let id = ended.transaction;
        let status = ended
            .status
            .and_then(|status| u8::try_from(status).ok())
            .and_then(BranchStatus::from_byte);
        let now_us = self.now_us;
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };

        // Ignore the response to a call that was sent before an operator reversed the decision.
        if is_committing(global.status) != ended.commit || global.status == GlobalStatus::Begin {
            return;
        }

        if ended.branch == SAGA || !self.requires_confirmation {
            if !ended.why.is_empty() {
                global.last_error = ended.why.as_str().into();
            }
        } else {
            record_response(global, ended, status);
        }
        if ended.branch == SAGA {
            return self.on_saga_call_ended(id, ended.commit, status);
        }

        // XAER_NOTA means that the database does not know the XA branch. A rollback is retried for
        // a while after the transaction's deadline, and the branch then counts as never prepared.
        // Seata does the same for a commit, and while the branch's process hangs. The branch may
        // then still be prepared.
        let timeout_us = u64::from(global.timeout_ms) * 1_000;
        let is_nota_expired = now_us
            > global
                .deadline_us()
                .saturating_add(timeout_us.max(XAER_NOTA_RETRY_US));
        let Some(branch) = global.branch_mut(ended.branch) else {
            return;
        };

        let is_done = match status {
            Some(BranchStatus::PhaseTwoCommitted) => ended.commit,
            Some(BranchStatus::PhaseTwoRollbacked) => !ended.commit,
            Some(
                BranchStatus::PhaseTwoCommitFailedXaerNotaRetryable
                | BranchStatus::PhaseTwoRollbackFailedXaerNotaRetryable,
            ) => {
                if !self.requires_confirmation {
                    is_nota_expired
                } else if ended.commit {
                    false
                } else {
                    branch.status == BranchStatus::PhaseOneFailed
                        || is_nota_expired && !ended.is_owner_unresponsive
                }
            }
            Some(BranchStatus::PhaseTwoCommitFailedUnretryable) if ended.commit => {
                branch.call = CALL_FAILED;
                return self.suspend_phase_two(id, GlobalStatus::CommitFailed);
            }
            Some(BranchStatus::PhaseTwoRollbackFailedUnretryable) if !ended.commit => {
                branch.call = CALL_FAILED;
                let failed_status = if is_timeout(global.status) {
                    GlobalStatus::TimeoutRollbackFailed
                } else {
                    GlobalStatus::RollbackFailed
                };
                return self.suspend_phase_two(id, failed_status);
            }
            _ => false,
        };

        if is_done {
            branch.status = success_status(ended.commit);
            branch.failure = None;
            release_branch_locks(&mut self.locks, global, |branch| branch.id == ended.branch);
            global.finish_branches(|branch| branch.id == ended.branch);
        } else if branch.call == CALL_IN_FLIGHT {
            branch.call = CALL_FAILED;
        } else {
            // This is a late response to an earlier call.
            return;
        }

        self.on_branch_done(id);
    }

    /// Applies the response of Seata's saga engine to a phase-two call.
    ///
    /// Source:
    /// apache/incubator-seata:server/src/main/java/org/apache/seata/server/transaction/saga/SagaCore.java.
    fn on_saga_call_ended(&mut self, id: i64, commit: bool, status: Option<BranchStatus>) {
        let Some(global) = self
            .globals
            .get(&id)
            .filter(|global| global.saga_call == CALL_IN_FLIGHT)
        else {
            return;
        };

        let timed_out = is_timeout(global.status);
        match (status, commit) {
            (Some(BranchStatus::PhaseTwoCommitted), true) => {
                self.end_transaction(id, GlobalStatus::Committed)
            }
            // A saga that was asked to continue may have compensated itself, or have nothing to
            // undo.
            (Some(BranchStatus::PhaseTwoRollbacked), true) => {
                self.end_transaction(id, GlobalStatus::Rollbacked)
            }
            (Some(BranchStatus::PhaseTwoRollbacked), false) => {
                self.end_transaction(id, final_status(global.status))
            }
            (Some(BranchStatus::PhaseOneFailed), true) => {
                self.end_transaction(id, GlobalStatus::Finished)
            }
            (Some(BranchStatus::PhaseTwoCommitFailedUnretryable), true) => {
                self.suspend_phase_two(id, GlobalStatus::CommitFailed);
            }
            (Some(BranchStatus::PhaseTwoRollbackFailedUnretryable), false) => {
                self.suspend_phase_two(
                    id,
                    if timed_out {
                        GlobalStatus::TimeoutRollbackFailed
                    } else {
                        GlobalStatus::RollbackFailed
                    },
                );
            }
            // The saga has changed direction.
            (Some(BranchStatus::PhaseTwoRollbackFailedRetryable), true) => {
                self.schedule_saga_retry(id, GlobalStatus::RollbackRetrying);
            }
            (Some(BranchStatus::PhaseTwoCommitFailedRetryable), false) => {
                self.schedule_saga_retry(id, GlobalStatus::CommitRetrying);
            }
            (_, true) => self.schedule_saga_retry(id, GlobalStatus::CommitRetrying),
            (_, false) => self.schedule_saga_retry(
                id,
                if timed_out {
                    GlobalStatus::TimeoutRollbackRetrying
                } else {
                    GlobalStatus::RollbackRetrying
                },
            ),
        }
    }
}

/// Keeps the result of a call in its branch, and a failure also in the transaction.
fn record_response(global: &mut Global, ended: &Ended, status: Option<BranchStatus>) {
    let Some(branch) = global.branch_mut(ended.branch) else {
        return;
    };
    if status == Some(success_status(ended.commit)) {
        return branch.clear_failure();
    }

    let response = match status {
        Some(status) if ended.why.is_empty() => status.name(),
        _ => &ended.why,
    };
    branch.failure = status.or(branch.failure);
    branch.last_response = response.into();
    global.last_error = format!("branch {}: {response}", ended.branch).into();
}

/// Releases the locks of the selected branches. A row that a later branch has also locked passes to
/// that branch, which may still need to roll back.
pub(super) fn release_branch_locks(
    locks: &mut Locks,
    global: &mut Global,
    is_selected: impl Fn(&Branch) -> bool,
) {
    let transaction = global.id;
    // Iterate from last to first, so that a later branch that is also released cannot inherit a
    // row.
    for index in (0..global.branches.len()).rev() {
        let (before, heirs) = global.branches.split_at_mut(index + 1);
        let branch = &mut before[index];
        if branch.lock_key.is_empty() || !is_selected(branch) {
            continue;
        }

        let lock_key = std::mem::take(&mut branch.lock_key);
        let owner = |branch: &Branch| LockOwner {
            transaction,
            branch: branch.id,
        };
        locks.release(&branch.resource, &lock_key, owner(branch));

        for heir in heirs {
            if !heir.lock_key.is_empty() && heir.resource == branch.resource {
                locks.lock(&heir.resource, &heir.lock_key, owner(heir));
            }
        }
    }
}

fn begin_round(global: &mut Global) {
    global.saga_call = CALL_NOT_SENT;
    for branch in &mut global.branches {
        if branch.status != BranchStatus::StopRetry {
            branch.call = CALL_NOT_SENT;
        }
    }
}

fn next_round_step(global: &Global, commit: bool, requires_confirmation: bool) -> RoundStep {
    // A branch that an operator has stopped does not block the others.
    let active_branches = global
        .branches
        .iter()
        .filter(|branch| branch.status != BranchStatus::StopRetry);
    let has_call_state = |call| active_branches.clone().any(|branch| branch.call == call);
    // Nothing can depend on the changes of an XA branch, which no other branch has seen.
    let blocks_older_branches = |branch: &Branch| {
        branch.call == CALL_FAILED
            && !(requires_confirmation && branch.branch_type == BranchType::Xa)
    };

    if has_call_state(CALL_IN_FLIGHT) {
        RoundStep::Wait
    } else if !commit && active_branches.clone().any(blocks_older_branches) {
        // Branches roll back in reverse order, so a failed one blocks all earlier ones.
        RoundStep::RoundOver
    } else if has_call_state(CALL_NOT_SENT) {
        RoundStep::Call
    } else {
        RoundStep::RoundOver
    }
}

pub(super) fn is_timeout(status: GlobalStatus) -> bool {
    matches!(
        status,
        GlobalStatus::TimeoutRollbacking
            | GlobalStatus::TimeoutRollbackRetrying
            | GlobalStatus::TimeoutRollbackFailed
    )
}

/// Returns the final status of a transaction once all its branches have finished.
fn final_status(status: GlobalStatus) -> GlobalStatus {
    match status {
        _ if is_committing(status) => GlobalStatus::Committed,
        _ if is_timeout(status) => GlobalStatus::TimeoutRollbacked,
        _ => GlobalStatus::Rollbacked,
    }
}

/// Returns the status of a transaction after a failed round, if it changes.
fn status_after_failed_round(status: GlobalStatus) -> Option<GlobalStatus> {
    match status {
        GlobalStatus::Committing => Some(GlobalStatus::CommitRetrying),
        GlobalStatus::Rollbacking => Some(GlobalStatus::RollbackRetrying),
        GlobalStatus::TimeoutRollbacking => Some(GlobalStatus::TimeoutRollbackRetrying),
        _ => None,
    }
}
