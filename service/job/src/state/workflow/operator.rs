//! The actions of operators on the runs of workflows, and the failed runs that stay available.

use diwan_storage_service_host::Output;
use diwan_wire_admin::job::{StepAction, StepState};
use serde::{Deserialize, Serialize};

use super::Progress;
use crate::state::{CommandResult, Rejection, RunState, Scheduler};

/// The number of failed runs of one workflow that can be resumed.
const RESUMABLE_MAX: usize = 100;
/// The number of failed runs of all workflows that can be resumed.
const RESUMABLE_ALL_MAX: usize = 1_000;

/// An operator's action on a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepChange {
    /// The ID of the workflow's run.
    pub run: u64,
    /// Name of the step.
    pub step: String,
    /// The action.
    pub action: StepAction,
    /// A description of the action with the operator's name and comment.
    pub note: String,
    /// The result of a skipped step.
    pub result: String,
}

impl Scheduler {
    /// Returns whether a run of a workflow has failed or was killed, and can still be resumed.
    pub fn is_resumable(&self, job: i32, run: u64) -> bool {
        self.head.resumable.contains(&(job, run))
    }

    /// Keeps a failed run in memory, because commands cannot read the archive.
    pub(in crate::state) fn keep_resumable(&mut self, job: i32, run: u64) {
        self.head.resumable.insert((job, run));
        self.release_resumable(job, RESUMABLE_MAX);
        let head = &mut self.head;
        if head.resumable.len() > RESUMABLE_ALL_MAX
            && let Some(oldest) = head.resumable.iter().min_by_key(|(_, run)| *run).copied()
        {
            head.resumable.remove(&oldest);
            head.ended.push_back(oldest.1);
        }
    }

    /// Lets all but the newest `kept` failed runs of a workflow move to the archive.
    pub(in crate::state) fn release_resumable(&mut self, job: i32, kept: usize) {
        let of_job = self.head.resumable.range((job, 0)..=(job, u64::MAX));
        for older in Vec::from_iter(of_job.rev().skip(kept).copied()) {
            self.head.resumable.remove(&older);
            self.head.ended.push_back(older.1);
        }
    }

    /// Returns the progress of a run that operators can change.
    pub(super) fn changeable_progress(&self, id: u64) -> Result<&Progress, Rejection> {
        let run = self
            .run(id)
            .filter(|run| run.state.is_open() || self.is_resumable(run.job, id));
        run.and_then(|run| run.progress.as_deref()).ok_or_else(|| {
            Rejection::Conflict(format!(
                "run {id} is not a run of a workflow that is in progress or can be resumed"
            ))
        })
    }

    /// Marks a failed or killed run as running again, and continues it.
    pub(super) fn reopen_workflow(&mut self, id: u64, output: &mut Output<Self>) -> CommandResult {
        if let Some(run) = self.run_mut(id).filter(|run| !run.state.is_open()) {
            (run.state, run.outcome, run.ended_ms) = (RunState::Running, None, None);
            let job = run.job;
            self.head.resumable.remove(&(job, id));
            if let Some(job) = self.jobs.get_mut(job) {
                job.open += 1;
            }
            self.jobs.update_due_index(job);
        }
        self.advance_workflow(id, output);
        Ok(id)
    }

    pub(in crate::state) fn change_step(
        &mut self,
        change: StepChange,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let StepChange {
            run,
            step,
            action,
            note,
            result,
        } = change;

        let progress = self.changeable_progress(run)?;
        let now_ms = self.head.now_ms;
        let conflict =
            |reason: &str| Rejection::Conflict(format!("step {step:?} of run {run} {reason}"));
        let index = progress
            .steps
            .iter()
            .position(|candidate| candidate.name == step);
        let index = index.ok_or_else(|| conflict("does not exist"))?;
        let state = progress.states[index].state;

        match action {
            StepAction::Approve | StepAction::Reject if state != StepState::AwaitingApproval => {
                return Err(conflict("is not waiting for an approval"));
            }
            StepAction::Retry | StepAction::Skip if !progress.is_blocking(index) => {
                return Err(conflict(
                    "has not failed, or a later step has handled its failure",
                ));
            }
            StepAction::Skip if progress.steps[index].approval && self.requires_approvals() => {
                return Err(conflict(
                    "is an approval and cannot be skipped; retry it to request the approval again",
                ));
            }
            _ => {}
        }

        if let Some(status) = self.step_mut(run, index) {
            match action {
                StepAction::Approve => {
                    (status.state, status.ended_ms) = (StepState::Succeeded, Some(now_ms))
                }
                StepAction::Reject => status.finish(StepState::Failed, note.clone(), now_ms),
                StepAction::Skip => status.finish(StepState::Skipped, result, now_ms),
                StepAction::Retry => {
                    // Only an undecided condition fails a step that has never started.
                    status.ignores_condition |= status.starts == 0;
                    status.state = StepState::Waiting;
                }
            }
            status.note = note;
        }

        self.reopen_workflow(run, output)
    }

    pub(in crate::state) fn resume_run(
        &mut self,
        id: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let progress = self.changeable_progress(id)?;
        let failed =
            Vec::from_iter((0..progress.steps.len()).filter(|index| progress.is_blocking(*index)));
        if failed.is_empty() && self.run(id).is_some_and(|run| run.state.is_open()) {
            return Err(Rejection::Conflict(format!("run {id} has no failed step")));
        }

        for index in failed {
            if let Some(status) = self.step_mut(id, index) {
                status.state = StepState::Waiting;
            }
        }
        self.reopen_workflow(id, output)
    }
}
