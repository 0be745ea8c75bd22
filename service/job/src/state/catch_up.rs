//! Runs that make up for past due times.
//!
//! They are created together, so the job's block strategy would discard or kill all but one. The
//! runs of the job wait for each other instead, until the last of these has ended.

use diwan_storage_service_host::Output;

use super::scheduler::send_effect;
use super::{Block, Route, Run, RunState, Scheduler};

impl Scheduler {
    /// Returns whether a run must wait for the earlier runs of its job, although its block strategy
    /// or its route would not let it.
    pub fn waits_for_catch_up(&self, run: &Run) -> bool {
        let always_waits = run.spec.as_ref().is_none_or(|spec| {
            spec.block == Block::SerialExecution && spec.route != Route::Busyover
        });
        if always_waits {
            return false;
        }

        let open_count = self.jobs.get(run.job).map_or(0, |job| job.open as usize);
        let open_runs = self
            .runs_of(run.job, 0)
            .rev()
            .filter(|other| other.state.is_open());
        run.is_catch_up
            || open_runs
                .take(open_count)
                .any(|other| other.is_catch_up && !other.is_orphan)
    }

    /// Returns whether a workflow's run for a past due time waits until the workflow is resumed.
    pub(super) fn waits_for_resume(&self, run: &Run) -> bool {
        run.is_catch_up
            && run.request_id.is_none()
            && self.job_of_run(run).is_some_and(|job| job.is_paused)
    }

    /// Dispatches the oldest run of a workflow that may have waited for another one, or for a resume.
    pub(super) fn wake_waiting_workflow(&self, job: i32, output: &mut Output<Self>) {
        if !self.catches_up_despite_block_strategy() {
            return;
        }

        let waiting = self.runs_of(job, 0).find(|run| {
            run.state == RunState::Decided && run.has_steps() && !self.waits_for_resume(run)
        });
        if let Some(effect) = waiting.and_then(|run| send_effect(run, false)) {
            output.effect(effect);
        }
    }
}
