//! Workflows: jobs whose runs start other jobs as steps.
//!
//! The run of a workflow holds the states of its steps. A step starts in the same log entry that
//! finishes its last predecessor, so a change of leader can neither lose nor repeat it.

mod branches;
mod graph;
mod late_results;
mod operator;
mod progress;
mod template;

use std::sync::Arc;

use diwan_storage_service_host::Output;
use diwan_wire_admin::job::StepState;
use serde::{Deserialize, Serialize};

pub use self::graph::{GraphError, GraphVersion, check_graph, check_step_count};
pub use self::operator::StepChange;
pub use self::progress::{Progress, StepProgress};
use super::decide::NewRun;
use super::{Block, CommandResult, OPEN_MAX, Outcome, Rejection, Run, RunState, Scheduler};

/// The step of a workflow for which a job runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepOfRun {
    /// The ID of the workflow's run.
    pub run: u64,
    /// Position of the step.
    pub index: usize,
    /// The number of the step's start, from 1. Only an operator starts a step again.
    pub start: u32,
    pub(super) retries: Option<u32>,
    pub(super) retry_ms: Option<u64>,
}

impl Scheduler {
    fn step_mut(&mut self, run: u64, index: usize) -> Option<&mut StepProgress> {
        self.run_mut(run)?.progress.as_mut()?.states.get_mut(index)
    }

    /// Returns the unfinished runs that the steps of a workflow's run have started.
    pub fn open_step_runs(&self, id: u64) -> Vec<Arc<Run>> {
        let Some(progress) = self.run(id).and_then(|run| run.progress.as_ref()) else {
            return Vec::new();
        };

        let running = progress
            .states
            .iter()
            .enumerate()
            .filter(|(_, status)| status.open > 0);
        let runs = running.flat_map(|(index, status)| {
            self.runs_of(status.job, id).filter(move |run| {
                run.state.is_open()
                    && run
                        .step
                        .as_ref()
                        .is_some_and(|step| (step.run, step.index) == (id, index))
            })
        });
        runs.cloned().collect()
    }

    /// Starts the steps of a workflow's run. The run stays pending if it has to wait, and is
    /// skipped if the block strategy discards it.
    pub(super) fn begin_workflow(&mut self, id: u64, output: &mut Output<Self>) -> CommandResult {
        let run = self
            .run(id)
            .filter(|run| run.state == RunState::Decided && run.has_steps());
        let (run, spec) = run
            .and_then(|run| Some((run, run.spec.clone()?)))
            .ok_or(Rejection::NoRun(id))?;

        if self.waits_for_resume(run) {
            return Ok(id);
        }

        if spec.block == Block::DiscardLater
            && let Some(running) = self
                .open_runs_of(run.job, |running| running.state == RunState::Running)
                .first()
        {
            if self.waits_for_catch_up(run) {
                return Ok(id);
            }

            let message = format!("run {running} was still running");
            return self.end_run(
                id,
                RunState::Skipped,
                Outcome { code: 500, message },
                output,
            );
        }

        // The run records which version of the workflow's graph it executes.
        let version = self
            .jobs
            .get(run.job)
            .into_iter()
            .flat_map(|job| job.graphs().rev())
            .find(|graph| graph.steps == spec.steps)
            .map_or(0, |graph| graph.version);
        let progress = Progress {
            version,
            states: vec![StepProgress::default(); spec.steps.len()],
            steps: spec.steps.clone(),
            input: run.params.as_ref().unwrap_or(&spec.params).clone(),
            due_ms: run.due_ms,
        };

        if let Some(run) = self.run_mut(id) {
            (run.state, run.progress) = (RunState::Running, Some(Box::new(progress)));
        }
        self.advance_workflow(id, output);
        Ok(id)
    }

    /// Starts all steps that are ready, and ends the run if no step is active.
    fn advance_workflow(&mut self, id: u64, output: &mut Output<Self>) {
        loop {
            let run = self.run(id).filter(|run| run.state.is_open());
            let Some(progress) = run.and_then(|run| run.progress.as_ref()) else {
                return;
            };

            let ready = progress.ready_steps();
            if ready.is_empty() {
                if !progress.is_active() {
                    let (state, outcome) = workflow_outcome(progress);
                    let _ = self.end_run(id, state, outcome, output);
                }
                return;
            }

            for (index, is_selected) in ready {
                let is_excluded =
                    self.excludes_joins_after_failures() && self.assign_branch(id, index);
                let is_undecided = self.excludes_joins_after_failures()
                    && !is_excluded
                    && self
                        .run(id)
                        .and_then(|run| run.progress.as_ref())
                        .is_some_and(|progress| progress.is_undecided(index));

                if is_undecided {
                    self.fail_undecided_step(id, index);
                } else if is_selected && !is_excluded {
                    self.start_step(id, index, output);
                } else if let Some(status) = self.step_mut(id, index) {
                    status.state = StepState::NotSelected;
                }
            }
        }
    }

    fn fail_undecided_step(&mut self, id: u64, index: usize) {
        let now_ms = self.head.now_ms;
        let reason = format!(
            "the condition cannot be evaluated, because results are truncated to {} bytes; \
             retry this step to run it regardless of its condition",
            Outcome::MESSAGE_BYTES_MAX
        );

        if let Some(status) = self.step_mut(id, index) {
            status.finish(StepState::Failed, reason, now_ms);
            status.needs_operator = true;
        }
    }

    /// Records the branch of a ready step, and returns whether an earlier failure excludes the step.
    fn assign_branch(&mut self, id: u64, index: usize) -> bool {
        let Some(progress) = self.run_mut(id).and_then(|run| run.progress.as_mut()) else {
            return false;
        };

        progress.states[index].branch = progress.branch_of(index);
        progress.states[index].branch.is_excluded()
    }

    /// Starts step `index` of the workflow run `id`, for the first time or again. The step creates
    /// runs of its job, waits for an approval, or fails immediately. Returns `None` if the run has
    /// no such step.
    fn start_step(&mut self, id: u64, index: usize, output: &mut Output<Self>) -> Option<()> {
        let run = self.run(id)?;
        let now_ms = self.head.now_ms;
        let workflow = run.job;
        let progress = run.progress.as_ref()?;
        let step = progress.steps[index].clone();
        let params = progress.step_params(index);
        let due_ms = run.due_ms;

        // Clear what an earlier start has left.
        let mut status = progress.states[index].clone();
        status.starts += 1;
        status.lost_shards.clear();
        status.first_error = None;
        status.needs_operator = false;
        (status.started_ms, status.ended_ms, status.result) = (Some(now_ms), None, String::new());

        // `None` is an approval step, and `Some(None)` a step whose job is missing or is a
        // workflow.
        let job = step
            .job
            .as_ref()
            .map(|name| self.job(name).filter(|job| !job.is_workflow()));
        let deleted_app = step
            .job
            .as_ref()
            .and_then(|name| run.deleted_jobs.get(name));
        // An operator may create the job again in its application, and then retry the step.
        let is_deleted = deleted_app.is_some_and(|app| {
            status.starts == 1 || job.flatten().is_none_or(|job| job.app() != app)
        });

        match (params, job) {
            _ if is_deleted => {
                let name = step.job.unwrap_or_default();
                let reason = format!("job {name:?} was deleted after this run was created");
                status.finish(StepState::Failed, reason, now_ms);
            }
            (Err(failure_reason), _) => {
                status.finish(StepState::Failed, failure_reason.to_owned(), now_ms)
            }
            (Ok(params), None) => {
                // An approval passes its parameters on as its result.
                (status.state, status.result) =
                    (StepState::AwaitingApproval, params.unwrap_or_default());
                status.is_sharded_result = progress
                    .states
                    .iter()
                    .any(|other| other.is_sharded_result && other.result == status.result);
                let message = format!("step {:?} is waiting for an approval", step.name);
                if !run.is_orphan {
                    self.raise_alarm(workflow, ("APPROVAL", due_ms, Some(id)), &message, output);
                }
            }
            (Ok(params), Some(Some(job))) if job.open < OPEN_MAX && !self.is_full() => {
                let new_run = NewRun {
                    params,
                    request_id: Some(format!("step {index} of run {id}, start {}", status.starts)),
                    step: Some(Box::new(StepOfRun {
                        run: id,
                        index,
                        start: status.starts,
                        retries: step.retries,
                        retry_ms: step.retry_ms,
                    })),
                    is_catch_up: run.is_catch_up,
                    ..NewRun::due_at(now_ms)
                };
                self.create_step_runs(job.id, new_run, &mut status, output);
            }
            _ => {
                let job = step.job.unwrap_or_default();
                let failure_reason = format!(
                    "job {job:?} does not exist, is a workflow, or has too many unfinished runs"
                );
                status.finish(StepState::Failed, failure_reason, now_ms);
            }
        }
        *self.step_mut(id, index)? = status;
        Some(())
    }

    /// Creates the runs of a step. The shards that have succeeded in an earlier start do not run again.
    fn create_step_runs(
        &mut self,
        job: i32,
        mut new_run: NewRun,
        status: &mut StepProgress,
        output: &mut Output<Self>,
    ) {
        (status.state, status.job) = (StepState::Running, job);
        if status.shard_results.is_empty() {
            status.run = self.create_runs(job, &new_run, output);
            status.shards = status
                .run
                .and_then(|run| self.run(run))
                .map_or(0, |run| run.shards);
            status.open = status.shards;
            return;
        }

        for shard in (0..status.shards).filter(|shard| !status.shard_results.contains_key(shard)) {
            new_run.shard = Some((shard, status.shards));
            status.run = self.create_runs(job, &new_run, output);
            status.open += 1;
        }
    }

    /// Updates a workflow after one of its runs has ended. `retry` is the run's next attempt.
    pub(super) fn handle_step_run_end(
        &mut self,
        run: &Run,
        retry: Option<u64>,
        output: &mut Output<Self>,
    ) {
        let now_ms = self.head.now_ms;
        let records_step_details = self.records_step_details();
        let Some(step) = &run.step else { return };
        let is_killed_with_workflow = run.state == RunState::Killed
            && self
                .run(step.run)
                .is_some_and(|workflow| workflow.state == RunState::Killed);

        let Some(status) = self.step_mut(step.run, step.index) else {
            return;
        };
        if retry.is_some() {
            status.run = retry;
            return;
        }

        status.needs_operator |= records_step_details && is_killed_with_workflow;
        status.record_shard_result(run, now_ms, records_step_details);
        self.advance_workflow(step.run, output);
    }
}

/// Returns the state and the outcome of a run that has no active step.
fn workflow_outcome(progress: &Progress) -> (RunState, Outcome) {
    let (state, code, message) =
        match (0..progress.steps.len()).find(|index| progress.is_blocking(*index)) {
            None => (RunState::Succeeded, 200, progress.result()),
            Some(index) => {
                let name = &progress.steps[index].name;
                let reason = &progress.states[index].result;
                (
                    RunState::Failed,
                    500,
                    format!("step {name:?} has not succeeded: {reason}"),
                )
            }
        };
    (state, Outcome::new(code, message))
}
