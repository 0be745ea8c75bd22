//! The scheduler's wall time, and what happens when the clock is set back.
//!
//! After a clock that was ahead is corrected, all jobs continue from the corrected time. A due time
//! that already ran under the wrong clock does not run again, unless an operator repairs the log.
//!
//! The jobs are corrected in batches, because a million of them would block the log for seconds.
//! Until the last batch no due time is decided, and a command first corrects the job that it names.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use diwan_storage_service_host::{Context, Output};
use serde::{Deserialize, Serialize};

use super::log_versions::VERSION_3;
use super::{Command, GapReason, Job, LATE_MS, Misfire, RunState, Scheduler};

/// A larger step forward means that there was no leader for a while, or that the clock was set.
const JUMP_MS: i64 = 1_000;
/// Periods of early runs that are kept per job.
const PERIODS_MAX: usize = 100;
/// Number of jobs that one command examines.
const CORRECTION_BATCH: usize = 10_000;

/// An unfinished pass over the jobs that existed when the clock was set back or the log was repaired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Correction {
    /// The time to which the clock was set back, or `None` for a repair.
    set_back_to_ms: Option<u64>,
    /// The jobs that no batch has examined yet.
    remaining: RangeInclusive<i32>,
    /// The remaining jobs that a command has already corrected.
    corrected: BTreeSet<i32>,
}

impl Scheduler {
    /// Takes the time from an entry. `reported_ms` is the time in a `Time` command.
    pub(super) fn update_clock(&mut self, context: Context, reported_ms: Option<u64>) {
        if self.head.version < VERSION_3 && context.version >= VERSION_3 {
            self.track_existing_firings();
            self.adopt_cron_expressions();
        }
        if self.head.version == VERSION_3 && context.version > VERSION_3 {
            self.head.had_jobs_in_version_3 = self.head.last_job > 0;
        }

        let head = &mut self.head;
        let is_new_leader = head.epoch != context.epoch;
        (head.epoch, head.version) = (context.epoch, context.version);

        let offset_before = head.ahead_ms;
        head.ahead_ms.update(context, reported_ms);
        let now_ms = head.ahead_ms.wall_ms(context.now);
        let has_jumped = head.ahead_ms.0.saturating_sub(offset_before.0) > JUMP_MS;

        if context.wall.is_some() && now_ms + LATE_MS < head.now_ms {
            self.handle_clock_set_back(now_ms);
        }
        self.head.now_ms = self.head.now_ms.max(now_ms);

        if is_new_leader || has_jumped {
            // Executors had no chance to register during the time that was skipped.
            self.head.leads_since_ms = self.head.now_ms;
        }

        if context.wall.is_some_and(|wall| wall.is_repair) {
            self.start_correction(None);
        }
    }

    fn start_correction(&mut self, set_back_to_ms: Option<u64>) {
        self.head.corrections.push_back(Correction {
            set_back_to_ms,
            remaining: 1..=self.head.last_job,
            corrected: BTreeSet::new(),
        });
    }

    /// Corrects the next batch of jobs, and the job that `command` is about to change.
    pub(super) fn correct_jobs(&mut self, command: &Command, output: &mut Output<Self>) {
        let mut budget = CORRECTION_BATCH;
        while budget > 0
            && let Some(correction) = self.head.corrections.front_mut()
        {
            let first = *correction.remaining.start();
            let last = *correction.remaining.end();
            let next = self
                .jobs
                .pages()
                .starting_at(first)
                .next()
                .map(|job| job.id);
            let Some(id) = next.filter(|id| *id <= last) else {
                self.head.corrections.pop_front();
                continue;
            };

            budget -= 1;
            correction.remaining = id + 1..=last;
            if !correction.corrected.remove(&id) {
                let set_back_to_ms = correction.set_back_to_ms;
                self.correct_job(id, set_back_to_ms, output);
            }
        }

        for index in 0..self.head.corrections.len() {
            let Some(id) = self.job_affected_by(command) else {
                return;
            };
            let correction = &mut self.head.corrections[index];
            if correction.remaining.contains(&id) && correction.corrected.insert(id) {
                let set_back_to_ms = correction.set_back_to_ms;
                self.correct_job(id, set_back_to_ms, output);
            }
        }
    }

    /// Returns the job whose schedule or progress a command can change.
    fn job_affected_by(&self, command: &Command) -> Option<i32> {
        match command {
            Command::Put { name, .. }
            | Command::PutIf { name, .. }
            | Command::PutWithXxlRules { name, .. }
            | Command::Trigger { name, .. }
            | Command::TriggerAt { name, .. }
            | Command::ResumeFrom { name, .. }
            | Command::Stop(name)
            | Command::Remove(name)
            | Command::Pause(name)
            | Command::Resume(name)
            | Command::Kill(name) => self.job(name).map(|job| job.id),
            Command::Planned { job, .. } => Some(*job),
            Command::Sent { run, .. }
            | Command::KillRun(run)
            | Command::KillAttempt(run)
            | Command::Refused { run, .. }
            | Command::Skipped { run, .. }
            | Command::Result { run, .. }
            | Command::AppResult { run, .. }
            | Command::Begin(run)
            | Command::ResumeRun(run)
            | Command::Lost { run, .. } => self.run_including_withdrawn(*run).map(|run| run.job),
            Command::ChangeStep(change) => {
                self.run_including_withdrawn(change.run).map(|run| run.job)
            }
            Command::Alarmed(_)
            | Command::Create { .. }
            | Command::Import(_)
            | Command::PutGroup { .. }
            | Command::AddGroup(_)
            | Command::RemoveGroup(_)
            | Command::SetZone(_)
            | Command::ChangeToken { .. }
            | Command::HideRuns { .. }
            | Command::Register { .. }
            | Command::AppRegister { .. }
            | Command::Deregister { .. }
            | Command::Exclude(_)
            | Command::Tick
            | Command::KeepExecutors { .. }
            | Command::Time { .. }
            | Command::Restored { .. } => None,
        }
    }

    fn correct_job(&mut self, id: i32, set_back_to_ms: Option<u64>, output: &mut Output<Self>) {
        // Borrowing a job mutably copies its page while a snapshot is being written.
        let is_affected = self.jobs.get(id).is_some_and(|job| match set_back_to_ms {
            Some(now_ms) => job.has_time_after(now_ms),
            None => job.rare_state().ran_early_until_ms > 0,
        });

        let Some(job) = is_affected.then(|| self.jobs.get_mut(id)).flatten() else {
            return;
        };
        if let Some(now_ms) = set_back_to_ms {
            job.set_back(now_ms);
            self.request_plan_if_needed(id, output);
        } else {
            job.update_rare_state(|rare| {
                rare.ran_early.clear();
                rare.ran_early_until_ms = 0;
            });
        }
    }

    fn handle_clock_set_back(&mut self, now_ms: u64) {
        let step_ms = self.head.now_ms - now_ms;
        self.head.now_ms = now_ms;
        self.head.leads_since_ms = now_ms;
        self.head.taken_back.retain(|_, run| run.due_ms <= now_ms);

        for (deadline_ms, run) in std::mem::take(&mut self.head.lost) {
            self.head
                .lost
                .insert((deadline_ms.saturating_sub(step_ms), run));
        }

        for presence in Arc::make_mut(&mut self.executors).values_mut() {
            presence.seen_ms = presence.seen_ms.min(now_ms);
        }
        for run in Arc::make_mut(&mut self.runs).values_mut() {
            if run.state == RunState::Decided && run.send_at_ms > now_ms {
                Arc::make_mut(run).send_at_ms = run.send_at_ms.saturating_sub(step_ms).max(now_ms);
            }
        }

        self.start_correction(Some(now_ms));
    }
}

impl Job {
    /// Returns the period in which `due_ms` already ran under a clock that was ahead, if it did.
    pub(super) fn early_period_containing(&self, due_ms: u64) -> Option<(u64, u64)> {
        let mut periods = self.rare_state().ran_early.iter().copied();
        periods.find(|(from_ms, until_ms)| (*from_ms..=*until_ms).contains(&due_ms))
    }

    /// Whether the job's progress or plan depends on a time after `now_ms`.
    fn has_time_after(&self, now_ms: u64) -> bool {
        if self.rare_state().start.at_ms > self.last_due_ms.max(now_ms) {
            // The job waits for the start that an operator has chosen, and has not run since.
            return false;
        }
        let last_gap = self.rare_state().gaps.back();
        let delay = self.template.schedule.delay_ms.zip(self.planned.first());
        self.decided_until_ms.max(self.last_due_ms) > now_ms
            || last_gap.is_some_and(|gap| gap.until_ms.unwrap_or(gap.from_ms) > now_ms)
            || delay.is_some_and(|(delay_ms, due_ms)| due_ms > now_ms + delay_ms)
    }

    /// Returns the periods after `now_ms` in which the job has run with its current schedule.
    fn periods_run_after(&self, now_ms: u64) -> Vec<(u64, u64)> {
        let mut from_ms = now_ms.max(self.since_ms) + 1;
        let mut periods = Vec::new();

        for gap in &self.rare_state().gaps {
            let ran_first_time =
                gap.reason == GapReason::Missed && self.template.misfire == Misfire::FireOnceNow;
            let until_ms = gap.from_ms - u64::from(!ran_first_time);
            periods.push((from_ms, until_ms.min(self.last_due_ms)));
            from_ms = from_ms.max(gap.until_ms.map_or(u64::MAX, |until_ms| until_ms + 1));
        }

        periods.push((from_ms, self.last_due_ms));
        periods.retain(|(from_ms, until_ms)| from_ms <= until_ms);
        periods
    }

    fn set_back(&mut self, now_ms: u64) {
        let schedule = &self.template.schedule;
        // A fixed delay has no due times of its own that could repeat.
        let periods = match schedule.delay_ms {
            Some(_) => Vec::new(),
            None => self.periods_run_after(now_ms),
        };

        // A fixed rate keeps its phase.
        let phase_ms = schedule.every_ms.map_or(0, |period_ms| {
            (now_ms % period_ms + period_ms - self.decided_until_ms % period_ms) % period_ms
        });

        self.discard_plan();
        self.decided_until_ms = now_ms.saturating_sub(phase_ms);
        self.since_ms = self.since_ms.min(now_ms);
        let last_due_ms = self.last_due_ms;
        self.last_due_ms = last_due_ms.min(now_ms);

        self.update_rare_state(|rare| {
            rare.ran_early_until_ms = rare.ran_early_until_ms.max(last_due_ms);
            (rare.start.at_ms, rare.start.catch_up_until_ms) = (0, 0);
            rare.ran_early.extend(periods);
            let excess = rare.ran_early.len().saturating_sub(PERIODS_MAX);
            rare.ran_early.drain(..excess);
            rare.gaps
                .retain(|gap| gap.from_ms <= now_ms || gap.until_ms.is_none());
            for gap in &mut rare.gaps {
                gap.from_ms = gap.from_ms.min(now_ms);
                gap.until_ms = gap.until_ms.map(|until_ms| until_ms.min(now_ms));
            }
        });
    }
}
