//! Operators' decisions, and the checks that keep them from splitting a transaction by accident.

use std::collections::HashSet;
use std::sync::Arc;

use diwan_wire_seata::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};

use super::command::{CommandResult, Decision, Operate};
use super::coordinator::{Coordinator, Effect, is_committing, transaction_not_found};
use super::global::{
    Branch, CALL_FAILED, CALL_IN_FLIGHT, CALL_NOT_SENT, Global, has_failed, is_stopped,
};
use super::locks::{LockOwner, parse_rows, without_row};
use super::phase_two::{is_timeout, release_branch_locks};

/// Maximum number of branches that one list in a rejection names.
const NAMED_BRANCHES_MAX: usize = 10;

impl Coordinator {
    /// Applies an operator's decision about a transaction, one of its branches or one of its row
    /// locks, and returns the resulting status.
    pub(super) fn apply_operator_decision(&mut self, operate: &Operate) -> CommandResult {
        let id = operate.transaction;
        let Some(global) = self.globals.get(&id) else {
            return transaction_not_found(id);
        };
        let Some(decision) = Decision::from_number(operate.decision) else {
            return reject_decision(
                "unknown decision, probably from a newer version of Diwan".into(),
            );
        };
        if let Err(rejection) = self.check_status(global, decision, operate) {
            return rejection;
        }

        let status = global.status;
        if self.requires_confirmation
            && let Some(reason) = find_contradiction(global, decision, operate.branch)
        {
            if !operate.allow_partial {
                return reject_decision(format!(
                    "{reason}. To apply the command anyway and repair the data yourself, add \
                     --allow-partial (allow_partial=true in the API)"
                ));
            }
            // The earlier call could otherwise change the data after the transaction has ended.
            let mut branches = global.branches.iter();
            if matches!(decision, Decision::Commit | Decision::Rollback)
                && let Some(called) = branches.find(|branch| branch.call == CALL_IN_FLIGHT)
            {
                return reject_decision(format!(
                    "a call to branch {} is in flight: stop transaction {id}, and repeat the \
                     command when that call has ended",
                    called.id
                ));
            }
            if let Some(global) = self.global_mut(id) {
                global.is_overridden = true;
            }
        }

        if self.requires_confirmation
            && let Some(global) = self.global_mut(id)
        {
            record_causes(global, decision, operate.branch);
        }

        let commits = is_committing(status);
        match decision {
            Decision::Commit if status == GlobalStatus::Begin => return self.commit(id),
            Decision::Rollback if status == GlobalStatus::Begin => return self.rollback(id),
            Decision::Retry => self.restart_phase_two(id, commits),
            Decision::Commit => self.restart_phase_two(id, true),
            Decision::Rollback => self.restart_phase_two(id, false),
            Decision::Forget => self.end_transaction(id, GlobalStatus::Finished),
            Decision::Stop => self.stop_phase_two(id, commits),
            Decision::ForgetBranch => self.forget_branch(id, operate.branch),
            Decision::StopBranch => self.stop_branch(id, operate.branch),
            Decision::StartBranch => self.start_branch(id, operate.branch),
            Decision::FreeRow => self.release_row(id, &operate.resource, &operate.row),
        }

        CommandResult::with_status(match self.effects.last() {
            Some(Effect::Ended { global, status }) if global.id == id => *status,
            _ => self.status(id),
        })
    }

    /// Checks that a decision makes sense in the status of the transaction and of its target.
    fn check_status(
        &self,
        global: &Global,
        decision: Decision,
        operate: &Operate,
    ) -> Result<(), CommandResult> {
        let id = global.id;
        let invalid_status =
            |reason| CommandResult::rejected(ExceptionCode::GlobalTransactionStatusInvalid, reason);
        let Operate { resource, row, .. } = operate;

        match decision {
            Decision::Commit | Decision::Rollback | Decision::Forget => Ok(()),
            Decision::FreeRow if self.locks.is_held_by(resource, row, id) => Ok(()),
            Decision::FreeRow => Err(reject_decision(format!(
                "transaction {id} has not locked row {row} of {resource}"
            ))),
            // An active transaction can be decided, but it has no phase two to control yet.
            _ if global.status == GlobalStatus::Begin => Err(invalid_status(format!(
                "transaction {id} has not been committed or rolled back yet"
            ))),
            Decision::Stop if global.is_stuck() => Err(invalid_status(format!(
                "cannot stop transaction {id}: it is not being retried (status {})",
                global.status
            ))),
            Decision::Retry | Decision::Stop => Ok(()),
            Decision::ForgetBranch | Decision::StopBranch | Decision::StartBranch => {
                self.check_branch_status(global, decision, operate.branch)
            }
        }
    }

    fn check_branch_status(
        &self,
        global: &Global,
        decision: Decision,
        branch: i64,
    ) -> Result<(), CommandResult> {
        let id = global.id;
        if global.is_saga() {
            let reason =
                "cannot operate on a single branch of a saga: its saga engine manages the branches";
            return Err(reject_decision(reason.to_owned()));
        }

        let Some(target) = global.branches.iter().find(|other| other.id == branch) else {
            return Err(CommandResult::rejected(
                ExceptionCode::BranchTransactionNotExist,
                format!("transaction {id} has no unfinished branch {branch}"),
            ));
        };

        let is_branch_stopped = target.status == BranchStatus::StopRetry;
        let reason = match decision {
            Decision::StopBranch if is_branch_stopped => "is already stopped",
            Decision::StopBranch
                if self.requires_confirmation && must_precede_older_branch(global, target) =>
            {
                "must roll back before an older branch that has changed the same row: stop the \
                 whole transaction"
            }
            Decision::StartBranch if is_branch_stopped => return Ok(()),
            Decision::StartBranch if !self.requires_confirmation => "is not stopped",
            Decision::StartBranch if is_stopped(global.status) => {
                "is not stopped, but its transaction is: retry the whole transaction"
            }
            _ => return Ok(()),
        };
        Err(reject_decision(format!(
            "branch {branch} of transaction {id} {reason}"
        )))
    }

    fn global_mut(&mut self, id: i64) -> Option<&mut Global> {
        self.globals.get_mut(&id).map(Arc::make_mut)
    }

    /// Restarts phase two, which may reverse the earlier decision.
    fn restart_phase_two(&mut self, id: i64, commit: bool) {
        let Some(global) = self.global_mut(id) else {
            return;
        };

        if commit != is_committing(global.status) {
            global.branches.iter_mut().for_each(Branch::clear_failure);
        }
        global.status = if commit {
            GlobalStatus::CommitRetrying
        } else {
            GlobalStatus::RollbackRetrying
        };
        self.retry_phase_two(id);
    }

    /// Stops phase two.
    ///
    /// Source:
    /// apache/incubator-seata:server/src/main/java/org/apache/seata/server/console/impl/AbstractGlobalService.java
    /// (`stopGlobalRetry`).
    fn stop_phase_two(&mut self, id: i64, commits: bool) {
        let stopped = if commits {
            GlobalStatus::StopCommitOrCommitRetry
        } else {
            GlobalStatus::StopRollbackOrRollbackRetry
        };
        self.suspend_phase_two(id, stopped);
    }

    /// Marks a branch as finished because an operator has resolved it.
    fn forget_branch(&mut self, id: i64, branch: i64) {
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };

        let is_unconfirmed = unconfirmed_branches(global).any(|other| other.id == branch);
        global.is_overridden |= self.requires_confirmation && is_unconfirmed;
        release_branch_locks(&mut self.locks, global, |other| other.id == branch);
        global.finish_branches(|other| other.id == branch);
        self.continue_phase_two(id);
    }

    /// Stops phase two for one branch. It continues for the others, including the older branches in
    /// a rollback.
    ///
    /// Source:
    /// apache/incubator-seata:server/src/main/java/org/apache/seata/server/console/impl/AbstractBranchService.java
    /// (`stopBranchRetry`), server/coordinator/DefaultCore.java.
    fn stop_branch(&mut self, id: i64, branch: i64) {
        let global = self.global_mut(id);
        if let Some(branch) = global.and_then(|global| global.branch_mut(branch)) {
            branch.status = BranchStatus::StopRetry;
            branch.call = CALL_FAILED;
        }
        self.on_branch_done(id);
    }

    /// Calls a branch again as soon as it is its turn, unless the whole transaction is stopped.
    fn start_branch(&mut self, id: i64, branch: i64) {
        let Some(global) = self.global_mut(id) else {
            return;
        };

        if let Some(branch) = global.branch_mut(branch)
            && branch.status == BranchStatus::StopRetry
        {
            branch.status = BranchStatus::Registered;
            branch.call = CALL_NOT_SENT;
        }

        if global.due_us > 0 {
            self.retry_phase_two(id)
        } else {
            self.continue_phase_two(id)
        }
    }

    /// Continues phase two after a decision about one branch, also if that branch had made the
    /// transaction fail.
    fn continue_phase_two(&mut self, id: i64) {
        let requires_confirmation = self.requires_confirmation;
        let Some(global) = self.global_mut(id) else {
            return;
        };
        if !requires_confirmation || !has_failed(global.status) && global.due_us == 0 {
            return self.on_branch_done(id);
        }

        if has_failed(global.status) {
            global.status = match global.status {
                GlobalStatus::CommitFailed => GlobalStatus::CommitRetrying,
                status if is_timeout(status) => GlobalStatus::TimeoutRollbackRetrying,
                _ => GlobalStatus::RollbackRetrying,
            };
        }
        self.retry_phase_two(id);
    }

    /// Releases a row lock, whichever branch of the transaction holds it.
    fn release_row(&mut self, id: i64, resource: &str, row: &str) {
        let Some(global) = self.globals.get_mut(&id).map(Arc::make_mut) else {
            return;
        };

        for branch in &mut global.branches {
            if *branch.resource == *resource {
                let owner = LockOwner {
                    transaction: id,
                    branch: branch.id,
                };
                self.locks.release(resource, row, owner);
                branch.lock_key = without_row(&branch.lock_key, row).into();
            }
        }
    }
}

/// Records why the transaction is stuck, where no response has done that.
fn record_causes(global: &mut Global, decision: Decision, branch: i64) {
    // A failure in an earlier release shows only in the status that the decision will replace.
    let failure = if is_committing(global.status) {
        BranchStatus::PhaseTwoCommitFailedUnretryable
    } else {
        BranchStatus::PhaseTwoRollbackFailedUnretryable
    };
    for index in 0..global.branches.len() {
        if has_reported_failure(global, &global.branches[index]) {
            global.branches[index].failure.get_or_insert(failure);
        }
    }

    if global.last_error.is_empty() {
        global.last_error = match decision {
            Decision::Stop => "an operator stopped the transaction".into(),
            Decision::StopBranch => format!("an operator stopped branch {branch}").into(),
            _ => Box::default(),
        };
    }
}

/// Returns the reason why a decision could leave only a part of the transaction in effect. A saga
/// has none, because its engine compensates or continues from what has run.
fn find_contradiction(global: &Global, decision: Decision, branch: i64) -> Option<String> {
    if global.is_saga() || global.branches.is_empty() {
        return None;
    }

    let id = global.id;
    let is_active = global.status == GlobalStatus::Begin;
    let commits = is_committing(global.status);
    let reason = match decision {
        Decision::Commit if is_active => format!(
            "the application has not finished transaction {id}, so a commit may keep only a part \
             of its work; a rollback is safe"
        ),
        Decision::Commit if !commits => format!(
            "transaction {id} is being rolled back, and its application may have done only a part \
             of its work; retry continues the rollback"
        ),
        Decision::Rollback if commits => format!(
            "the commit of transaction {id} is decided, and its row locks are released; retry \
             continues the commit"
        ),
        Decision::Forget if has_progress(global) && has_untried_branch(global, None) => format!(
            "some branches of transaction {id} have not responded yet, and would stay unfinished; \
             retry, or forget only a failed branch"
        ),
        Decision::ForgetBranch
            if global.branches.len() + global.finished_branches.len() > 1
                && has_untried_branch(global, Some(branch)) =>
        {
            format!(
                "branch {branch} of transaction {id} has not reported a failure, and the other \
                 branches would finish without it; start its application and retry"
            )
        }
        _ => return None,
    };
    Some(format!("{reason} ({})", describe_progress(global)))
}

/// Returns whether an older branch of a rollback has locked one of this branch's rows. It would
/// treat the row as dirty or as already rolled back.
fn must_precede_older_branch(global: &Global, branch: &Branch) -> bool {
    let rows: HashSet<_> = parse_rows(&branch.lock_key).collect();
    let mut older = global.branches.iter().take_while(|it| it.id != branch.id);
    !is_committing(global.status)
        && older.any(|older| {
            older.resource == branch.resource
                && parse_rows(&older.lock_key).any(|row| rows.contains(&row))
        })
}

/// Iterates over the branches whose data depends on a phase-two call that has not succeeded yet.
/// The commit of an AT branch only deletes its undo log.
fn unconfirmed_branches(global: &Global) -> impl Iterator<Item = &Branch> {
    let commits = is_committing(global.status);
    let branches = global.branches.iter();
    branches.filter(move |branch| !(commits && branch.branch_type == BranchType::At))
}

/// Returns whether the branch's resource manager has responded that it cannot finish it.
fn has_reported_failure(global: &Global, branch: &Branch) -> bool {
    // Earlier releases did not record the response that made a transaction fail.
    let has_made_fail = has_failed(global.status)
        && branch.call == CALL_FAILED
        && branch.status != BranchStatus::StopRetry
        && branch.last_response.is_empty();
    branch.failure.is_some() || has_made_fail
}

/// Returns whether the coordinator could still finish this branch, or any branch for `None`.
fn has_untried_branch(global: &Global, id: Option<i64>) -> bool {
    unconfirmed_branches(global)
        .any(|branch| id.is_none_or(|id| id == branch.id) && !has_reported_failure(global, branch))
}

/// Returns whether phase two has taken effect or has failed in some branch.
fn has_progress(global: &Global) -> bool {
    let mut finished = global.finished_branches.iter();
    let mut unfinished = global.branches.iter();
    finished.any(|branch| branch.status != BranchStatus::PhaseOneFailed)
        || unfinished.any(|branch| has_reported_failure(global, branch))
        || unconfirmed_branches(global).count() < global.branches.len()
}

/// Names the branches, grouped by what they have done.
fn describe_progress(global: &Global) -> String {
    let finished = |status: BranchStatus| {
        let branches = global.finished_branches.iter();
        Vec::from_iter(branches.filter(|branch| branch.status == status))
    };
    let (failed, unfinished) = global
        .branches
        .iter()
        .partition(|branch| has_reported_failure(global, branch));

    let mut descriptions = Vec::new();
    for (progress, branches) in [
        ("committed", finished(BranchStatus::PhaseTwoCommitted)),
        ("rolled back", finished(BranchStatus::PhaseTwoRollbacked)),
        ("failed", failed),
        ("unfinished", unfinished),
    ] {
        let named = branches.iter().take(NAMED_BRANCHES_MAX);
        let mut names: Vec<String> = named
            .map(|branch| format!("{} on {:.200}", branch.id, branch.resource))
            .collect();
        if branches.len() > names.len() {
            names.push(format!("{} more", branches.len() - names.len()));
        }
        if !names.is_empty() {
            descriptions.push(format!("{progress}: {}", names.join(", ")));
        }
    }
    descriptions.join("; ")
}

fn reject_decision(reason: String) -> CommandResult {
    CommandResult::rejected(ExceptionCode::Unknown, reason)
}
