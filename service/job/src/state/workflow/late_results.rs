//! Results that arrive after the run of a step was declared lost.

use diwan_storage_service_host::Output;
use diwan_wire_admin::job::StepState;

use super::{StepOfRun, StepProgress};
use crate::state::{Block, Run, RunState, Scheduler};

impl StepProgress {
    /// Counts a lost shard as running again.
    fn recover_shard(&mut self, shard: u32) {
        self.lost_shards.remove(&shard);
        self.open += 1;
        self.state = StepState::Running;
        self.ended_ms = None;

        if self.lost_shards.is_empty() {
            self.failure = self.first_error.is_some().then_some(StepState::Failed);
            self.result = self.first_error.clone().unwrap_or_default();
        } else {
            self.failure = Some(StepState::Unknown);
        }
    }
}

impl Scheduler {
    /// Returns whether a step lacks the result of a lost shard, and was not retried or skipped.
    fn awaits_shard(&self, step: &StepOfRun, shard: u32) -> bool {
        self.changeable_progress(step.run).is_ok_and(|progress| {
            let status = &progress.states[step.index];
            status.starts == step.start
                && matches!(status.state, StepState::Running | StepState::Unknown)
                && status.lost_shards.contains(&shard)
        })
    }

    /// Returns whether the run of a workflow may continue without an operator.
    fn may_continue(&self, id: u64) -> bool {
        let Some(run) = self.run(id) else {
            return false;
        };
        if run.state != RunState::Failed {
            return run.state.is_open();
        }

        self.job_of_run(run)
            .is_some_and(|job| job.template.block != Block::DiscardLater || job.open == 0)
    }

    /// Returns whether the workflow of a lost run, if it has one, can still use another attempt.
    pub(in crate::state) fn accepts_late_retry(&self, run: &Run) -> bool {
        run.step
            .as_ref()
            .is_none_or(|step| self.awaits_shard(step, run.shard) && self.may_continue(step.run))
    }

    /// Passes the result of a lost run to its step. `retry` is the run's next attempt.
    pub(in crate::state) fn handle_late_step_result(
        &mut self,
        run: &Run,
        retry: Option<u64>,
        output: &mut Output<Self>,
    ) {
        let Some(step) = run
            .step
            .as_ref()
            .filter(|step| self.awaits_shard(step, run.shard))
        else {
            return;
        };

        if let Some(status) = self.step_mut(step.run, step.index) {
            status.recover_shard(run.shard);
        }
        if self.may_continue(step.run) {
            let _ = self.reopen_workflow(step.run, output);
        }
        self.handle_step_run_end(run, retry, output);
    }
}
