//! Starts a schedule at an exact instant, so that another scheduler can stop just before it.

use diwan_storage_service_host::Output;
use serde::{Deserialize, Serialize};

use super::{CommandResult, GapReason, Job, Misfire, Scheduler};

/// The conditions under which a job's schedule starts. A pause or a plain resume clears them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ScheduleStart {
    /// Whether a resume of all jobs skips this paused job.
    pub(super) is_stopped: bool,
    /// One due time that the job's fixed rate had in XXL-JOB, or zero.
    pub(super) phase_ms: u64,
    /// No due time before this instant runs. It is zero unless the job was resumed ahead of time.
    pub(super) at_ms: u64,
    /// Due times up to this instant run however late they are.
    pub(super) catch_up_until_ms: u64,
}

impl ScheduleStart {
    pub(super) const NONE: Self = Self {
        is_stopped: false,
        phase_ms: 0,
        at_ms: 0,
        catch_up_until_ms: 0,
    };
}

impl Job {
    /// Returns whether the job was stopped in XXL-JOB or through its API.
    pub fn is_stopped(&self) -> bool {
        self.rare_state().start.is_stopped
    }

    /// Returns whether the job is paused, or was resumed from an instant after `now_ms`.
    pub fn is_dormant(&self, now_ms: u64) -> bool {
        self.is_paused || self.rare_state().start.at_ms > now_ms
    }

    /// Returns the misfire strategy of a due time.
    pub(super) fn misfire_at(&self, due_ms: u64) -> Misfire {
        if due_ms <= self.rare_state().start.catch_up_until_ms {
            Misfire::FireAll
        } else {
            self.template.misfire
        }
    }

    fn start_schedule(&mut self, from_ms: u64, now_ms: u64) {
        // The due times that ran before the pause do not run again.
        let from_ms = from_ms.max(self.last_due_ms.min(self.since_ms).min(now_ms) + 1);

        let phase_ms = self.rare_state().start.phase_ms;
        self.update_rare_state(|rare| {
            let pause = rare.gaps.pop_back_if(|gap| {
                gap.reason == GapReason::Paused
                    && gap.until_ms.is_none_or(|until_ms| until_ms >= now_ms)
            });
            if let Some(mut pause) = pause.filter(|pause| pause.from_ms < from_ms) {
                pause.until_ms = Some(from_ms - 1);
                rare.gaps.push_back(pause);
            }
            rare.start = ScheduleStart {
                is_stopped: false,
                phase_ms,
                at_ms: if from_ms > now_ms { from_ms } else { 0 },
                catch_up_until_ms: if from_ms > now_ms { 0 } else { now_ms },
            };
        });

        self.is_paused = false;
        self.restart_schedule_at(from_ms - 1);

        if let Some(period_ms) = self.template.schedule.every_ms {
            let phase_ms = if phase_ms == 0 { from_ms } else { phase_ms };
            let first_ms =
                from_ms + (phase_ms % period_ms + period_ms - from_ms % period_ms) % period_ms;
            self.decided_until_ms = first_ms.saturating_sub(period_ms);
        }
    }
}

impl Scheduler {
    pub(super) fn stop_job(&mut self, name: &str, output: &mut Output<Self>) -> CommandResult {
        self.pause_or_resume(name, true, output)?;
        self.job_by_name_mut(name)?
            .update_rare_state(|rare| rare.start.is_stopped = true);
        Ok(0)
    }

    /// Returns 1 if the job was dormant, and 0 if it was already running and is unchanged.
    pub(super) fn resume_from(
        &mut self,
        name: &str,
        from_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let now_ms = self.head.now_ms;
        let job = self.job_by_name_mut(name)?;
        if !job.is_dormant(now_ms) {
            return Ok(0);
        }

        let id = job.id;
        self.withdraw_early_runs(id);
        self.job_by_name_mut(name)?.start_schedule(from_ms, now_ms);
        self.request_plan_if_needed(id, output);
        self.wake_waiting_workflow(id, output);
        Ok(1)
    }
}
