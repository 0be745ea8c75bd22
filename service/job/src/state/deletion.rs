//! The effect of a job's deletion on runs, from log version 4 on.

use diwan_storage_service_host::Output;

use super::{Job, Outcome, Run, RunState, Scheduler};

impl Scheduler {
    /// Returns the job of a run, unless it was deleted.
    pub(super) fn job_of_run(&self, run: &Run) -> Option<&Job> {
        self.jobs.get(run.job).filter(|_| !run.is_orphan)
    }

    /// Cancels the runs of a deleted job that have not started. A first attempt that is already due
    /// stays, because a client may delete a job right after it has triggered it.
    pub(super) fn cancel_waiting_runs(&mut self, job: i32, output: &mut Output<Self>) {
        let now_ms = self.head.now_ms;
        let is_due = |run: &Run| {
            run.attempt == 1 && run.due_ms <= now_ms && run.step.is_none() && !run.is_catch_up
        };

        for id in self.open_runs_of(job, |run| run.state == RunState::Decided && !is_due(run)) {
            if self.run(id).is_some_and(|run| run.step.is_some()) {
                // The workflow needs a result for its step.
                let outcome = Outcome::new(500, "the job was deleted".to_owned());
                let _ = self.end_run(id, RunState::Killed, outcome, output);
            } else if let Some(run) = self.remove_run(id) {
                // The leader may be sending the run now. It is then reinstated and keeps its result.
                let withdrawn = Run {
                    send_at_ms: now_ms,
                    ..(*run).clone()
                };
                self.head.totals.decided -= 1;
                self.head.taken_back.insert(id, withdrawn);
            }
        }
    }

    /// Records a deleted job in the runs of workflows that could still start it by its name.
    pub(super) fn unlink_steps(&mut self, job: &Job) {
        let has_step = |run: &Run| {
            let mut steps = run.spec.iter().flat_map(|spec| spec.steps.iter());
            steps.any(|step| step.job.as_deref() == Some(job.name()))
        };

        let ids = Vec::from_iter(
            self.runs
                .values()
                .filter(|run| has_step(run))
                .map(|run| run.id),
        );

        for id in ids {
            if let Some(run) = self.run_mut(id) {
                run.deleted_jobs
                    .entry(job.name().to_owned())
                    .or_insert_with(|| job.app().to_owned());
            }
        }
    }

    /// Separates the runs of a deleted job from the imported job that takes its ID.
    pub(super) fn orphan_runs(&mut self, job: i32) {
        for id in Vec::from_iter(self.runs_of(job, 0).map(|run| run.id)) {
            if let Some(run) = self.run_mut(id) {
                run.is_orphan = true;
            }
        }

        for run in self.head.taken_back.values_mut() {
            run.is_orphan |= run.job == job;
        }
    }
}
