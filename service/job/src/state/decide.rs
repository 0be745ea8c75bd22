//! Creation of runs: for due times, for manual triggers and for child jobs.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_storage_log::LogTime;
use diwan_storage_service_host::Output;

use super::log_versions::CLOCK_MIN_VERSION;
use super::requests::TriggerRequest;
use super::scheduler::{GlobalState, send_effect};
use super::{
    AHEAD_MS, CommandResult, DueTimes, Effect, GapReason, Job, LATE_MS, Misfire, OPEN_MAX,
    Rejection, Route, Run, RunState, Scheduler, StepOfRun,
};
use crate::schedule::PlanRequest;

/// Number of planned due times below which more are requested.
const PLANNED_MIN: usize = 16;
/// Time for which a withdrawn run is remembered, in milliseconds. It may have been sent anyway.
const WITHDRAWN_RETENTION_MS: u64 = 600_000;

/// Parameters of a run that has no ID yet.
pub(super) struct NewRun {
    pub(super) due_ms: u64,
    pub(super) send_at_ms: u64,
    pub(super) attempt: u32,
    pub(super) shard: Option<(u32, u32)>,
    pub(super) params: Option<String>,
    pub(super) request_id: Option<String>,
    /// The firing that a retry belongs to.
    pub(super) firing: Option<u64>,
    /// The executors that replace those of the application.
    pub(super) addresses: Vec<String>,
    pub(super) step: Option<Box<StepOfRun>>,
    /// Whether the previous attempt of this shard has reached no executor.
    pub(super) was_undelivered: bool,
    pub(super) is_catch_up: bool,
}

impl NewRun {
    pub(super) fn due_at(due_ms: u64) -> Self {
        Self {
            due_ms,
            send_at_ms: due_ms,
            attempt: 1,
            shard: None,
            params: None,
            request_id: None,
            firing: None,
            addresses: Vec::new(),
            step: None,
            was_undelivered: false,
            is_catch_up: false,
        }
    }
}

pub(super) fn plan_request(job: &Job, now_ms: u64) -> PlanRequest {
    PlanRequest {
        job: job.id,
        version: job.version,
        schedule: job.schedule(),
        misfire: job.misfire_at(job.planned_until_ms() + 1),
        after_ms: job.planned_until_ms(),
        now_ms,
    }
}

impl Scheduler {
    /// Requests more due times for a job if few are planned.
    pub(super) fn request_plan_if_needed(&mut self, id: i32, output: &mut Output<Self>) {
        let GlobalState { now_ms, epoch, .. } = self.head;
        let Some(job) = self.jobs.get(id) else {
            return;
        };

        if job.is_paused {
        } else if let Some(delay_ms) = job.template.schedule.delay_ms {
            if job.open == 0 && job.planned.is_empty() {
                let due_ms = now_ms.max(job.decided_until_ms) + delay_ms;
                if let Some(job) = self.jobs.get_mut(id) {
                    job.planned = [due_ms].into_iter().collect();
                }
            }
        } else if !job.is_on_demand()
            && !job.is_over
            && job.rare_state().planning.is_none()
            && job.planned.len() < PLANNED_MIN
        {
            output.effect(Effect::Plan(plan_request(job, now_ms)));
            if let Some(job) = self.jobs.get_mut(id) {
                job.update_rare_state(|rare| rare.planning = Some(epoch));
            }
        }

        self.jobs.update_due_index(id);
    }

    /// Creates the runs for a job's due times that have arrived.
    pub(super) fn decide_due_runs(&mut self, id: i32, output: &mut Output<Self>) {
        let now_ms = self.head.now_ms;
        let mut first_late_ms = None;

        while !self.is_full()
            && let Some(due_ms) = self.jobs.get(id).and_then(Job::next_due)
            && let due_ms = due_ms.get()
            && due_ms <= now_ms + AHEAD_MS
            && let Some(job) = self.jobs.get_mut(id)
        {
            // A late time runs only under the policy `FireAll` or with a fixed delay.
            let is_late = due_ms + LATE_MS < now_ms;
            if is_late
                && job.misfire_at(due_ms) != Misfire::FireAll
                && job.template.schedule.delay_ms.is_none()
            {
                // Request a new plan, which reports the missed due times.
                job.discard_plan();
                job.update_rare_state(|rare| rare.start.catch_up_until_ms = 0);
                break;
            }

            job.planned.pop_first();
            // A due time must never be decided twice.
            assert!(
                due_ms > job.decided_until_ms,
                "due time {due_ms} of job {} was already decided",
                job.name()
            );
            job.decided_until_ms = due_ms;

            first_late_ms = first_late_ms.or(is_late.then_some(due_ms));
            // A catch-up run makes up for a past due time, after a resume or an outage.
            let is_catch_up = due_ms <= job.rare_state().start.catch_up_until_ms
                || first_late_ms.is_some() && job.template.misfire == Misfire::FireAll;
            // Runs that already exist for this due time are not created again.
            if !self.adopt_existing_runs(id, due_ms, output) {
                let new_run = NewRun {
                    is_catch_up: is_catch_up && self.catches_up_despite_block_strategy(),
                    ..NewRun::due_at(due_ms)
                };
                self.create_runs(id, &new_run, output);
            }
        }

        if let Some(due_ms) = first_late_ms {
            self.raise_alarm(
                id,
                ("LATE", due_ms, None),
                "the job's runs are late",
                output,
            );
        }

        self.request_plan_if_needed(id, output);
    }

    /// Returns whether a due time already has runs from before a change of the job. Runs that were
    /// withdrawn are reinstated.
    fn adopt_existing_runs(&mut self, id: i32, due_ms: u64, output: &mut Output<Self>) -> bool {
        let epoch = self.head.epoch;
        let Some(job) = self.jobs.get_mut(id) else {
            return true;
        };

        // The time already ran while the clock was ahead.
        if job.early_period_containing(due_ms).is_some() {
            return true;
        }
        // A time after every time that was ever decided cannot have runs.
        let is_new = due_ms > job.last_due_ms.max(job.rare_state().ran_early_until_ms);
        job.last_due_ms = job.last_due_ms.max(due_ms);
        if is_new {
            return false;
        }

        let spec = job.spec();
        let changed_ms = job.script_ms();
        let withdrawn_runs = self.head.taken_back.values();
        let withdrawn_runs =
            withdrawn_runs.filter(|run| run.job == id && !run.is_orphan && run.due_ms == due_ms);
        let withdrawn_runs: Vec<u64> = withdrawn_runs.map(|run| run.id).collect();

        // A withdrawn run returns with the job's current definition, and is dispatched again.
        for &run_id in &withdrawn_runs {
            self.reinstate_run(run_id);
            if let Some(run) = self.run_mut(run_id) {
                run.spec = Some(spec.clone());
                run.changed_ms = changed_ms;
                let has_new_leader = run.epoch != epoch;
                run.epoch = epoch;
                let resend = self
                    .runs
                    .get(&run_id)
                    .and_then(|run| send_effect(run, has_new_leader));
                resend.into_iter().for_each(|effect| output.effect(effect));
            }
        }

        // A run with a request ID was triggered by hand, and does not count for the due time.
        let is_for_due_time =
            |run: &Arc<Run>| !run.is_orphan && run.due_ms == due_ms && run.request_id.is_none();
        !withdrawn_runs.is_empty() || self.runs_of(id, 0).rev().any(is_for_due_time)
    }

    /// Withdraws runs that are decided but not yet due. One that was sent anyway is restored by
    /// [`Self::reinstate_run`].
    pub(super) fn withdraw_early_runs(&mut self, id: i32) {
        let now_ms = self.head.now_ms;
        let ages_withdrawn_runs_from_their_start = self.ages_withdrawn_runs_from_their_start();
        self.head.taken_back.retain(|_, run| {
            let since_ms = if ages_withdrawn_runs_from_their_start {
                run.started_ms()
            } else {
                run.due_ms
            };
            since_ms + WITHDRAWN_RETENTION_MS > now_ms
        });

        if self
            .jobs
            .get(id)
            .is_none_or(|job| job.last_due_ms <= now_ms)
        {
            return;
        }

        let is_early = |run: &Run| {
            run.state == RunState::Decided
                && run.due_ms > now_ms
                && (run.attempt, &run.request_id) == (1, &None)
        };
        for run in self.open_runs_of(id, is_early) {
            if let Some(run) = self.remove_run(run) {
                self.head.totals.decided -= 1;
                if let Some(job) = self.jobs.get_mut(id) {
                    job.open -= 1;
                    job.runs -= 1;
                }
                self.head.taken_back.insert(run.id, (*run).clone());
            }
        }
    }

    /// Restores a withdrawn run.
    pub(super) fn reinstate_run(&mut self, run: u64) {
        if let Some(run) = self.head.taken_back.remove(&run) {
            self.head.totals.decided += 1;
            if let Some(job) = self.jobs.get_mut(run.job) {
                job.open += 1;
                job.runs += 1;
            }
            self.add_run(Arc::new(run));
        }
    }

    /// Creates a run, or one per executor for a sharding broadcast. Returns the ID of the first.
    pub(super) fn create_runs(
        &mut self,
        id: i32,
        new_run: &NewRun,
        output: &mut Output<Self>,
    ) -> Option<u64> {
        let GlobalState { now_ms, epoch, .. } = self.head;
        // A run must not be sent before it is due, or be decided far ahead while it can still be
        // withdrawn.
        let is_early = new_run.due_ms > new_run.send_at_ms || new_run.due_ms > now_ms + AHEAD_MS;
        assert!(
            !is_early,
            "a run of job {id} was created too early for its due time {}",
            new_run.due_ms
        );

        let job = self.jobs.get(id)?;
        let spec = job.spec();
        let addresses = self.eligible_addresses(job, &new_run.addresses);
        let executor_count = u32::try_from(addresses.len()).unwrap_or(1).max(1);
        // Each run is a shard index and a shard count. A retry repeats only its own shard.
        let shards: Vec<(u32, u32)> = match (new_run.shard, spec.route) {
            (Some(shard), _) => vec![shard],
            (None, Route::ShardingBroadcast) => (0..executor_count)
                .map(|shard| (shard, executor_count))
                .collect(),
            _ => vec![(0, 1)],
        };

        // A firing groups the shards and retries that must succeed before the child jobs start.
        let starts_firing =
            new_run.attempt == 1 && !spec.children.is_empty() && self.tracks_firings();
        let mut first_run_id = None;

        for (shard, shards) in shards {
            let run_id = self.allocate_run_id();

            // The retries of a shard whose executor is unreachable try the other executors.
            let position = if self.retries_shards_on_other_executors() {
                let executors_skipped = if new_run.was_undelivered {
                    new_run.attempt - 1
                } else {
                    0
                };
                shard.wrapping_add(executors_skipped) % executor_count
            } else {
                shard
            };

            let job = self.jobs.get_mut(id)?;
            let executor_index = job.choose_executor(&addresses, run_id, position);
            job.open += 1;
            job.runs += 1;

            let run = Run {
                id: run_id,
                job: id,
                name: job.name().to_owned(),
                spec: Some(spec.clone()),
                changed_ms: job.script_ms(),
                due_ms: new_run.due_ms,
                params: new_run.params.clone(),
                request_id: new_run.request_id.clone(),
                firing: new_run
                    .firing
                    .or(starts_firing.then(|| first_run_id.unwrap_or(run_id))),
                shard,
                shards,
                attempt: new_run.attempt,
                send_at_ms: new_run.send_at_ms,
                executor: addresses.get(executor_index).cloned(),
                state: RunState::Decided,
                outcome: None,
                epoch,
                ended_ms: None,
                addresses: new_run.addresses.clone(),
                step: new_run.step.clone(),
                progress: None,
                retry: None,
                is_catch_up: new_run.is_catch_up,
                was_rejected: false,
                invocation: None,
                is_orphan: false,
                deleted_jobs: BTreeMap::new(),
            };

            let run = Arc::new(run);
            first_run_id = first_run_id.or(Some(run.id));
            send_effect(&run, false)
                .into_iter()
                .for_each(|effect| output.effect(effect));
            self.add_run(run);
        }
        first_run_id
    }

    /// Returns the ID of a new run, and counts the run.
    fn allocate_run_id(&mut self) -> u64 {
        let head = &mut self.head;
        // Start IDs at the current time, because executors may still hold results from a
        // previous cluster.
        head.last_run = match head.last_run {
            0 => head.now_ms,
            last => last + 1,
        };
        head.totals.decided += 1;
        head.last_run
    }

    /// Starts a run by hand, and returns its ID. A repeated request ID returns the earlier run
    /// instead.
    pub(super) fn trigger_run(
        &mut self,
        name: &str,
        new_run: NewRun,
        time: LogTime,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let request_id = &new_run.request_id;
        let job = self.job_by_name_mut(name)?;
        let id = job.id;
        let open_runs = job.open;

        if let Some(run) = request_id
            .as_ref()
            .and_then(|key| self.requests.find_run(id, key))
        {
            return Ok(run);
        }

        // Triggers from before version 3 are only in the history of runs.
        let has_request_id = |run: &&Arc<Run>| !run.is_orphan && run.request_id == *request_id;
        if request_id.is_some()
            && let Some(run) = self.runs_of(id, 0).rev().find(has_request_id)
        {
            return Ok(run.id);
        }

        if open_runs >= OPEN_MAX || self.is_full() {
            return Err(Rejection::TooManyRuns(open_runs));
        }

        let run = self
            .create_runs(id, &new_run, output)
            .ok_or_else(|| Rejection::NoJob(name.to_owned()))?;
        if let Some(request_id) = new_run.request_id.filter(|_| self.stores_request_ids()) {
            self.requests
                .add(TriggerRequest::new(id, &request_id, run, time));
        }
        Ok(run)
    }

    /// Returns whether a job still awaits the plan that was computed at `planned_at_ms`, for
    /// `version` of the job and the due times after `after_ms`. If the clock was set back since
    /// then, the plan is void and a new one is requested.
    pub(super) fn accept_plan(
        &mut self,
        id: i32,
        (version, after_ms): (u32, u64),
        planned_at_ms: u64,
        output: &mut Output<Self>,
    ) -> bool {
        let is_awaited = self.jobs.get(id).is_some_and(|job| {
            job.rare_state().planning.is_some()
                && (job.version, job.planned_until_ms()) == (version, after_ms)
        });

        if is_awaited && planned_at_ms > self.head.now_ms {
            if let Some(job) = self.jobs.get_mut(id) {
                job.update_rare_state(|rare| rare.planning = None);
            }
            self.request_plan_if_needed(id, output);
            return false;
        }
        is_awaited
    }

    /// Applies a plan of due times. The `missed_count` due times from `missed_ms` until the first
    /// planned one were missed.
    pub(super) fn apply_plan(
        &mut self,
        id: i32,
        (missed_ms, missed_count): (Option<u64>, u64),
        (times, is_over): (Vec<u64>, bool),
        output: &mut Output<Self>,
    ) {
        let now_ms = self.head.now_ms;
        let fires_once = |job: &Job| job.template.misfire == Misfire::FireOnceNow;

        // The missed time may already have a run if the clock jumped just as a job with a run
        // decided ahead was changed.
        let has_run = self.head.version >= CLOCK_MIN_VERSION
            && self.jobs.get(id).is_some_and(fires_once)
            && missed_ms.is_some_and(|due_ms| self.adopt_existing_runs(id, due_ms, output));

        let counts_each_missed_time = self.counts_each_missed_time();
        let Some(job) = self.jobs.get_mut(id) else {
            return;
        };
        let skipped_count = if counts_each_missed_time {
            missed_count.max(1) + job.planned.len() as u64
        } else {
            1
        };

        job.update_rare_state(|rare| rare.planning = None);
        job.is_over = is_over;
        if let Some(due_ms) = missed_ms {
            // Planned times that were waiting for other runs to end are even earlier, so they are
            // also missed.
            job.planned = DueTimes::default();
            job.decided_until_ms = due_ms;
            job.last_due_ms = job.last_due_ms.max(due_ms);
            // The gap ends just before the first planned time or the current time, whichever is
            // earlier.
            let next_ms = times.first().copied().unwrap_or(now_ms).min(now_ms);
            job.begin_gap(due_ms, Some(next_ms.saturating_sub(1)), GapReason::Missed);
        }

        let misfire = job.template.misfire;
        job.planned.extend(times);
        // Under `FireOnceNow`, one run replaces all missed times. Otherwise they are only counted.
        if let Some(due_ms) = missed_ms {
            if misfire == Misfire::FireOnceNow {
                if !has_run {
                    self.create_runs(id, &NewRun::due_at(due_ms), output);
                }
            } else {
                if let Some(job) = self.jobs.get_mut(id) {
                    job.update_rare_state(|rare| rare.missed += skipped_count);
                }
                self.head.totals.missed += 1;
            }
            self.raise_alarm(
                id,
                ("MISSED", due_ms, None),
                "the job missed its due time",
                output,
            );
        }

        self.decide_due_runs(id, output);
    }
}
