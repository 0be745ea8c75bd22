//! Runs whose result is lost. They stay in memory for a while, so that a late result finds them.
//!
//! XXL-JOB checks once a minute for runs that are ten minutes old and whose executor is not
//! registered. It fails them, which starts their retries.
//!
//! Source (2.5.0):
//! xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/core/thread/JobCompleteHelper.java

use diwan_storage_service_host::Output;

use super::{Executor, Outcome, Run, RunState, Scheduler};

const RESULT_TIMEOUT_MS: u64 = 600_000;
const CHECK_INTERVAL_MS: u64 = 60_000;

impl Scheduler {
    /// Keeps a lost run out of the archive until its result is overdue.
    pub(super) fn await_late_result(&mut self, run: &Run) {
        if self.head.lost.len() >= super::OPEN_ALL_MAX {
            self.head.ended.push_back(run.id);
            return;
        }

        let now_ms = self.head.now_ms;
        let timeout_ms = run.started_ms().min(now_ms) + RESULT_TIMEOUT_MS;
        self.head
            .lost
            .insert((timeout_ms.max(now_ms + CHECK_INTERVAL_MS), run.id));
    }

    /// Releases the lost runs whose results are overdue, and fails those that XXL-JOB would retry.
    pub(super) fn expire_lost_runs(&mut self, output: &mut Output<Self>) {
        while let Some(&(deadline_ms, id)) = self.head.lost.first()
            && deadline_ms <= self.head.now_ms
        {
            self.head.lost.pop_first();
            let Some(run) = self
                .run(id)
                .filter(|run| self.is_retried_after_crash(run))
                .cloned()
            else {
                self.head.ended.push_back(id);
                continue;
            };

            match self.last_heartbeat_ms(&run) {
                // The executor is alive, so the run may have succeeded.
                Some(seen_ms) if Some(seen_ms) > run.ended_ms => self.head.ended.push_back(id),
                // The registration is about to be renewed or to expire.
                Some(_) => self.await_late_result(&run),
                None => {
                    self.head.ended.push_back(id);
                    let message = "the executor is offline and reported no result".to_owned();
                    let _ = self.end_run(id, RunState::Failed, Outcome::new(500, message), output);
                }
            }
        }
    }

    fn is_retried_after_crash(&self, run: &Run) -> bool {
        // A workflow never treats a lost result as a failure.
        run.state == RunState::Unknown
            && run.step.is_none()
            && run.retry.is_none()
            && self.retries_like_xxl_job(run)
            && run
                .spec
                .as_ref()
                .is_some_and(|spec| self.is_retried(run, spec, RunState::Failed))
    }

    /// Returns the time of the last heartbeat of a run's executor, if it is registered.
    fn last_heartbeat_ms(&self, run: &Run) -> Option<u64> {
        // A group with static addresses need not have the name under which its executors register.
        let has_run = |executor: &Executor| {
            run.executor.as_ref().is_some_and(|address| {
                address.trim_end_matches('/') == executor.address.trim_end_matches('/')
            })
        };

        self.executors
            .iter()
            .filter(|(executor, presence)| !presence.has_left && has_run(executor))
            .map(|(_, presence)| presence.seen_ms)
            .max()
    }
}
