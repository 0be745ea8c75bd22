//! Completion of runs: retries, child jobs, alarms and archiving.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_storage_service_host::{Ended, Output};

use super::decide::NewRun;
use super::log_versions::RECORDS_REJECTIONS_SINCE;
use super::{
    CommandResult, ENDED_KEPT, OPEN_MAX, Outcome, Rejection, Run, RunState, Scheduler, Spec,
};

impl Scheduler {
    /// Records that an executor has accepted a run, also if the run was withdrawn meanwhile.
    pub(super) fn record_sent(&mut self, id: u64, executor: String) -> CommandResult {
        self.reinstate_run(id);
        match self.run_mut(id) {
            Some(run) if run.state == RunState::Decided => {
                run.state = RunState::Running;
                run.executor = Some(executor);
                Ok(0)
            }
            // The result arrived before this command.
            Some(run) if !run.state.is_open() => {
                run.executor = Some(executor);
                Err(Rejection::NoRun(id))
            }
            _ => Err(Rejection::NoRun(id)),
        }
    }

    /// Fails a run that `executor` has rejected, or for which no executor was found.
    pub(super) fn record_rejection(
        &mut self,
        id: u64,
        executor: Option<String>,
        outcome: Outcome,
        log_version: u32,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let run = self.decided_run_mut(id)?;
        run.executor = executor;
        run.was_rejected = log_version >= RECORDS_REJECTIONS_SINCE;
        self.end_run(id, RunState::Failed, outcome, output)
    }

    /// Ends a run that was skipped because `executor` was busy.
    pub(super) fn record_skip(
        &mut self,
        id: u64,
        executor: String,
        outcome: Outcome,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.decided_run_mut(id)?.executor = Some(executor);
        self.end_run(id, RunState::Skipped, outcome, output)
    }

    /// Ends a run with the result that its executor has reported, also if the run was withdrawn.
    pub(super) fn record_result(
        &mut self,
        id: u64,
        outcome: Outcome,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.reinstate_run(id);
        let state = match outcome.code {
            200 => RunState::Succeeded,
            _ => RunState::Failed,
        };
        self.end_run(id, state, outcome, output)
    }

    /// Returns a run that no executor has accepted yet.
    fn decided_run_mut(&mut self, id: u64) -> Result<&mut Run, Rejection> {
        self.run_mut(id)
            .filter(|run| run.state == RunState::Decided)
            .ok_or(Rejection::NoRun(id))
    }

    /// Stores the result of a run. Returns the run and the definition with which it ran.
    pub(super) fn record_end(
        &mut self,
        id: u64,
        state: RunState,
        outcome: Outcome,
    ) -> Result<(Arc<Run>, Arc<Spec>), Rejection> {
        let now_ms = self.head.now_ms;
        let acts_on_late_results = self.acts_on_late_results();
        let has_app_tokens = !self.head.tokens.is_empty();
        let run = self.run_mut(id).ok_or(Rejection::NoRun(id))?;
        let previous_state = run.state;

        // Only a lost run can end a second time, when its result arrives late.
        if !previous_state.is_open()
            && (previous_state != RunState::Unknown || state == RunState::Unknown)
        {
            return Err(Rejection::NoRun(id));
        }

        tracing::debug!(run = id, job = run.name, ?state, "a run ended");
        run.state = state;
        run.outcome = Some(outcome);
        run.ended_ms = Some(now_ms);
        if acts_on_late_results {
            let spec = run.spec.as_ref().filter(|_| has_app_tokens);
            run.invocation = run.invocation().map(|mut invocation| {
                invocation.app = invocation.app.or_else(|| Some(spec?.app.clone()));
                Box::new(invocation)
            });
        }

        // Only a run that may continue keeps its definition: a lost run, or a workflow that an
        // operator can resume.
        let is_resumable = run.progress.is_some() && state != RunState::Succeeded;
        let spec = if state == RunState::Unknown || is_resumable {
            run.spec.clone()
        } else {
            run.spec.take()
        };
        let spec = spec.unwrap_or_default();
        let run = self.run(id).ok_or(Rejection::NoRun(id))?.clone();

        let totals = &mut self.head.totals;
        let state_total = match state {
            RunState::Succeeded => &mut totals.succeeded,
            RunState::Killed => &mut totals.killed,
            RunState::Skipped => &mut totals.skipped,
            RunState::Unknown => &mut totals.unknown,
            _ => &mut totals.failed,
        };
        *state_total += 1;

        // A late result only moves the run between totals. It was closed when it was lost.
        if previous_state == RunState::Unknown {
            totals.unknown -= 1;
        } else {
            if is_resumable {
                self.keep_resumable(run.job, id);
            } else if state == RunState::Unknown && acts_on_late_results {
                self.await_late_result(&run);
            } else {
                self.head.ended.push_back(id);
            }
            if let Some(job) = self.jobs.get_mut(run.job) {
                job.open -= 1;
            }
        }
        Ok((run, spec))
    }

    /// Ends a run, and starts its retry, its child jobs or an alarm as needed.
    pub(super) fn end_run(
        &mut self,
        id: u64,
        state: RunState,
        outcome: Outcome,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // A result is late if the run had already been marked as lost.
        let is_late = self
            .run(id)
            .is_some_and(|run| run.state == RunState::Unknown);
        let (run, spec) = self.record_end(id, state, outcome)?;

        // A lost run may already have a retry. A late failure must not start a second one, and a
        // late success cancels it if possible.
        let was_retried = is_late && self.is_retried(&run, &spec, RunState::Unknown);
        let may_retry = !is_late
            || self.acts_on_late_results() && !was_retried && self.accepts_late_retry(&run);
        let needs_retry = may_retry && self.is_retried(&run, &spec, state);
        let retry = if needs_retry {
            self.start_retry(&run, &spec, output)
        } else {
            None
        };
        let replaces_retry = state == RunState::Succeeded && self.cancel_retry(&run);

        let message = run.outcome.as_ref().map_or("", |outcome| &outcome.message);
        match state {
            _ if run.is_orphan => {}
            RunState::Succeeded => self.trigger_children(&run, &spec.children, output),
            RunState::Unknown => {
                self.raise_alarm(run.job, ("UNKNOWN", run.due_ms, Some(id)), message, output);
            }
            // A failure raises an alarm only after the last attempt.
            RunState::Failed if !needs_retry && run.retry.is_none() => {
                self.raise_alarm(run.job, ("FAILED", run.due_ms, Some(id)), message, output);
            }
            _ => {}
        }

        // If the run is a workflow's step, pass its result on. A late failure is ignored if a retry
        // has taken over.
        if !is_late || replaces_retry {
            self.handle_step_run_end(&run, retry, output);
        } else if state == RunState::Succeeded || !was_retried {
            self.handle_late_step_result(&run, retry, output);
        }

        // The end of this run may unblock the job's next runs.
        if !spec.steps.is_empty() {
            self.wake_waiting_workflow(run.job, output);
        }
        self.decide_due_runs(run.job, output);
        self.archive_old_runs(output);
        Ok(id)
    }

    /// Triggers the child jobs once all shards of a run have succeeded.
    fn trigger_children(&mut self, run: &Run, children: &[String], output: &mut Output<Self>) {
        let is_complete = match run.firing {
            Some(firing) => self.head.firings.record_success(firing, run),
            None => !children.is_empty() && self.all_shards_in_history(run),
        };
        if !is_complete {
            return;
        }

        for child in children {
            if self.is_unlinked(run.job, child) {
                continue;
            }
            let Some(job) = self.job(child).filter(|job| job.open < OPEN_MAX) else {
                let message =
                    format!("child job {child:?} does not exist or has too many unfinished runs");
                self.raise_alarm(run.job, ("FAILED", run.due_ms, None), &message, output);
                continue;
            };

            let id = job.id;
            // The request ID prevents a duplicate result from triggering the child twice.
            let new_run = NewRun {
                request_id: Some(format!("after {} at {}", run.name, run.due_ms)),
                is_catch_up: run.is_catch_up,
                ..NewRun::due_at(self.head.now_ms)
            };
            let is_same = |run: &Arc<Run>| run.request_id == new_run.request_id;
            if run.firing.is_some() || !self.runs_of(id, 0).any(is_same) {
                self.create_runs(id, &new_run, output);
            }
        }
    }

    /// Whether all shards have succeeded, for a run from before version 3, which has no firing.
    fn all_shards_in_history(&self, run: &Run) -> bool {
        let runs = self.runs_of(run.job, 0);
        let succeeded =
            runs.filter(|other| other.due_ms == run.due_ms && other.state == RunState::Succeeded);
        let shards: BTreeSet<u32> = succeeded.map(|run| run.shard).collect();
        shards.len() >= run.shards as usize
    }

    /// Moves the oldest finished runs to the archive when too many are in memory.
    fn archive_old_runs(&mut self, output: &mut Output<Self>) {
        while self.head.ended.len() > ENDED_KEPT
            && let Some(id) = self.head.ended.pop_front()
        {
            if let Some(run) = self.remove_run(id) {
                if self.summarizes_archived_runs() && self.job_of_run(&run).is_some() {
                    self.past
                        .set(run.job, self.past.summary(run.job).with_run(&run));
                }
                output.ended(Ended {
                    id: id.to_string(),
                    value: Box::new(move || serde_json::to_vec(&*run).unwrap_or_default()),
                });
            }
        }
    }

    /// Returns the IDs of a job's unfinished runs that `predicate` accepts.
    pub(super) fn open_runs_of(&self, job: i32, predicate: impl Fn(&Run) -> bool) -> Vec<u64> {
        let runs = self
            .runs_of(job, 0)
            .filter(|run| run.state.is_open() && predicate(run));
        runs.map(|run| run.id).collect()
    }

    pub(super) fn kill_job_runs(&mut self, name: &str, output: &mut Output<Self>) -> CommandResult {
        let id = self.job_by_name_mut(name)?.id;
        self.kill_runs(&self.open_runs_of(id, |_| true), output)
    }

    pub(super) fn kill_run(&mut self, id: u64, output: &mut Output<Self>) -> CommandResult {
        self.kill_runs(&self.runs_killed_with(id)?, output)
    }

    pub(super) fn kill_attempt(&mut self, id: u64, output: &mut Output<Self>) -> CommandResult {
        let runs = self.runs_killed_with(id)?;
        for run in &runs {
            self.retry_killed_run(*run, output);
        }
        self.kill_runs(&runs, output)
    }

    /// Returns an unfinished run, and the other runs that its executor would stop with it.
    fn runs_killed_with(&self, id: u64) -> Result<Vec<u64>, Rejection> {
        let run = self
            .run(id)
            .filter(|run| run.state.is_open())
            .ok_or(Rejection::NoRun(id))?;
        let is_accepted = |run: &Run| run.state == RunState::Running && !run.has_steps();
        let runs = self.open_runs_of(run.job, |other| {
            other.id == id
                || is_accepted(run) && is_accepted(other) && other.executor == run.executor
        });
        Ok(runs)
    }

    fn kill_runs(&mut self, runs: &[u64], output: &mut Output<Self>) -> CommandResult {
        for run in runs {
            let outcome = Outcome {
                code: 500,
                message: "killed by an operator".into(),
            };
            let steps = self.open_step_runs(*run);
            let _ = self.end_run(*run, RunState::Killed, outcome, output);
            for step in steps {
                let _ = self.kill_run(step.id, output);
            }
        }
        Ok(runs.len() as u64)
    }
}
