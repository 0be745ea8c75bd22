//! The rules that decide whether and when a run gets another attempt.

use diwan_storage_service_host::Output;
use diwan_wire_xxl::RETRY_DELAY_MS;

use super::decide::NewRun;
use super::{AHEAD_MS, Job, OnUnknown, Outcome, Run, RunState, Scheduler, Spec};

impl Scheduler {
    /// Returns whether a run's job is retried in the cases in which XXL-JOB retries.
    pub(super) fn retries_like_xxl_job(&self, run: &Run) -> bool {
        self.has_xxl_job_rules() && self.job_of_run(run).is_some_and(Job::has_xxl_rules)
    }

    /// Returns whether a run fails if a gateway responds with an error in place of its executor.
    /// Any other run waits for a result, because it must not be sent twice.
    pub fn fails_on_gateway_error(&self, run: &Run) -> bool {
        // A workflow never treats an uncertain outcome as a failure.
        run.step.is_none() && self.retries_like_xxl_job(run)
    }

    /// Returns whether a run is retried if it ends in `state`.
    pub(super) fn is_retried(&self, run: &Run, spec: &Spec, state: RunState) -> bool {
        if run.is_orphan {
            return false;
        }

        let step_retries = run.step.as_ref().and_then(|step| step.retries);
        let retries = step_retries.unwrap_or(spec.retries);

        match state {
            RunState::Failed => run.attempt <= retries,
            // XXL-JOB counts every rejected trigger as a failure. See `findFailJobLogIds` in
            // xuxueli/xxl-job:xxl-job-admin/src/main/resources/mybatis-mapper/XxlJobLogMapper.xml
            RunState::Skipped => run.attempt <= retries && self.retries_like_xxl_job(run),
            RunState::Unknown => {
                spec.on_unknown == OnUnknown::Retry && run.attempt <= retries.max(1)
            }
            _ => false,
        }
    }

    /// Creates the next attempt of a run, and returns its ID.
    pub(super) fn start_retry(
        &mut self,
        run: &Run,
        spec: &Spec,
        output: &mut Output<Self>,
    ) -> Option<u64> {
        let now_ms = self.head.now_ms;
        let step_retry_ms = run.step.as_ref().and_then(|step| step.retry_ms);
        let retry_ms = step_retry_ms.unwrap_or(spec.retry_ms);
        // The due time is in the future if the clock has been set back since the first attempt.
        let due_ms = if run.due_ms > now_ms + AHEAD_MS {
            now_ms
        } else {
            run.due_ms
        };

        let attempt = NewRun {
            due_ms,
            // Do not send the retry before the due time. A result can arrive early from an
            // executor that was never sent the run.
            send_at_ms: now_ms.saturating_add(retry_ms).max(due_ms),
            attempt: run.attempt + 1,
            shard: Some((run.shard, run.shards)),
            params: run.params.clone(),
            request_id: None,
            firing: run.firing,
            addresses: run.addresses.clone(),
            step: run.step.clone(),
            was_undelivered: run.executor.is_none(),
            is_catch_up: run.is_catch_up,
        };
        let retry = self.create_runs(run.job, &attempt, output);

        if run.state == RunState::Unknown && self.acts_on_late_results() {
            self.run_mut(run.id)?.retry = retry;
        }
        retry
    }

    /// Creates the next attempt of a run that is about to be killed, if XXL-JOB would retry it.
    pub(super) fn retry_killed_run(&mut self, id: u64, output: &mut Output<Self>) -> Option<u64> {
        let run = self.run(id)?.clone();
        let spec = run.spec.as_deref()?;
        let is_retried = run.step.is_none()
            && run.started_ms() <= self.head.now_ms
            && self.retries_like_xxl_job(&run)
            && self.is_retried(&run, spec, RunState::Failed);

        if !is_retried {
            return None;
        }

        // An executor kills all runs of a job, so the retry must arrive after that request.
        let delayed = Spec {
            retry_ms: spec.retry_ms.max(RETRY_DELAY_MS),
            ..spec.clone()
        };
        self.start_retry(&run, &delayed, output)
    }

    /// Cancels the retry of a lost run that has succeeded after all. Returns false if there is no
    /// retry, or if the leader may already have sent it.
    pub(super) fn cancel_retry(&mut self, run: &Run) -> bool {
        let Some(retry) = run.retry.and_then(|id| self.run(id)) else {
            return false;
        };
        if retry.state != RunState::Decided || retry.send_at_ms <= self.head.now_ms + AHEAD_MS {
            return false;
        }

        let outcome = Outcome::new(500, format!("run {} has reported its success late", run.id));
        self.record_end(retry.id, RunState::Skipped, outcome)
            .is_ok()
    }
}
