//! Scheduler simulation behind `diwan sim job`: three nodes whose leaders crash.
//!
//! Checks that each due time triggers exactly once or is handled by the job's misfire rule, and
//! that each run has a result. [`run_workflows`] checks that each step of a workflow starts once.

mod workflows;

use std::collections::{BTreeMap, BTreeSet};

use diwan_sim_cluster::service::{Script, run_simulation};
use diwan_sim_cluster::{BoxError, Random, Report};
use diwan_storage_service_host::Service as _;

use diwan_service_job::Schedule;
use diwan_service_job::state::{
    Command, CommandResult, DueTimeHistory, Effect, Gap, GapReason, Misfire, OnUnknown, Outcome,
    Route, RunState, Scheduler, Spec,
};

pub use workflows::run_workflows;

/// Executes one simulation run with a minute of faults. `discards_results` injects a bug that
/// discards the executors' results.
#[must_use]
pub fn run(seed: u64, discards_results: bool) -> Report {
    let workload = ScheduleWorkload {
        discards_results,
        version: log_version_for_seed(seed),
        ..ScheduleWorkload::default()
    };
    run_simulation(seed, workload)
}

/// Executes a short simulation run, with five seconds of faults and correspondingly short
/// schedules. It takes a tenth of the work of `run`.
#[must_use]
pub fn run_short_simulation(seed: u64) -> Report {
    let workload = ScheduleWorkload {
        is_brief: true,
        version: log_version_for_seed(seed),
        ..ScheduleWorkload::default()
    };
    run_simulation(seed, workload)
}

/// Odd seeds use the log version of release 4bc2629.
fn log_version_for_seed(seed: u64) -> u32 {
    match seed % 2 {
        0 => Scheduler::version(),
        _ => 2,
    }
}

/// Workload of simulated operators and executors.
#[derive(Clone, Default)]
struct ScheduleWorkload {
    changes: u64,
    /// Job, due time and attempt of each run sent to an executor, by run ID.
    sent_runs: BTreeMap<u64, (i32, u64, u32)>,
    /// Pending spurious results, for runs that the executor does not have or has already reported.
    spurious_results: Vec<Command>,
    /// IDs of the runs that have spurious results.
    runs_with_spurious_results: BTreeSet<u64>,
    discards_results: bool,
    is_brief: bool,
    version: u32,
}

const START_MS: u64 = 1_800_000_000_000;

/// Returns a command that stores one of five jobs with random settings. With `is_brief`, its
/// schedule ends within ten seconds.
fn random_put_job(random: &mut Random, is_brief: bool) -> Command {
    // The schedules end within the first minutes of the simulation, which starts on 2027-01-15 at
    // 08:00.
    let cron = |text: &str| Schedule {
        cron: Some(text.into()),
        zone: Some("UTC".into()),
        ..Schedule::default()
    };

    let schedule = match random.below(4) {
        0 if is_brief => cron("0-9 0 8 15 1 ? 2027"),
        1 if is_brief => cron("0/3 0 8 15 1 ? 2027"),
        0 => cron("* 0-1 8 15 1 ? 2027"),
        1 => cron("*/7 0-4 8 15 1 ? 2027"),
        2 => Schedule {
            at: Some(START_MS + random.below(if is_brief { 8_000 } else { 90_000 })),
            ..Schedule::default()
        },
        _ => Schedule::default(),
    };

    let number = usize::try_from(random.below(5)).unwrap_or_default();
    let spec = Spec {
        app: "bank".into(),
        handler: "interest".into(),
        schedule,
        misfire: [Misfire::FireAll, Misfire::DoNothing, Misfire::FireOnceNow][number % 3],
        route: *random.pick(&[
            Route::First,
            Route::Round,
            Route::ConsistentHash,
            Route::LeastFrequentlyUsed,
            Route::ShardingBroadcast,
        ]),
        retries: u32::try_from(random.below(3)).unwrap_or_default(),
        on_unknown: *random.pick(&[OnUnknown::DoNothing, OnUnknown::Retry]),
        // Only a job with a higher number can be a child, which prevents cycles.
        children: (number < 4 && random.below(3) == 0)
            .then(|| format!("job-{}", number + 1))
            .into_iter()
            .collect(),
        alarm: (random.below(3) == 0).then(|| "http://10.0.0.9/".to_owned()),
        ..Spec::default()
    };

    Command::Put {
        name: format!("job-{number}"),
        spec: Box::new(spec),
        paused: None,
    }
}

impl Script for ScheduleWorkload {
    type Service = Scheduler;

    fn faults_s(&self) -> u64 {
        if self.is_brief { 5 } else { 60 }
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn initial_service(&self) -> Scheduler {
        Scheduler::default()
    }

    fn next_command(&mut self, random: &mut Random) -> Command {
        self.changes += 1;
        let name = format!("job-{}", random.below(5));
        match random.below(14) {
            12.. if !self.spurious_results.is_empty() => self.spurious_results.swap_remove(0),
            0 => Command::Pause(name),
            1..=2 => Command::Resume(name),
            3 => Command::Remove(name),
            4..=5 => Command::Trigger {
                name,
                params: None,
                request_id: Some(format!("request-{}", self.changes)),
            },
            6 => Command::Register {
                app: "bank".into(),
                address: format!("http://10.0.0.{}:9999", random.below(3)),
            },
            _ => random_put_job(random, self.is_brief),
        }
    }

    fn on_response(&mut self, _: &Command, _: CommandResult) {}

    /// Plays the executor. The ID of a run determines its result, so that `check` can verify it.
    fn perform_effect(&mut self, effect: Effect) -> Command {
        let trigger = match effect {
            Effect::Plan(request) => return request.compute_plan(),
            Effect::Alarm(alarm) => return Command::Alarmed(alarm.id),
            Effect::Send(trigger) => trigger,
        };

        let run = trigger.run;
        let identity = (run.job, run.due_ms, run.attempt);
        let first_identity = *self.sent_runs.entry(run.id).or_insert(identity);
        assert_eq!(
            first_identity, identity,
            "a resent run must have the same job, due time and attempt"
        );

        if self.discards_results {
            return Command::Tick;
        }
        let result = |run, code| {
            let message = String::new();
            let outcome = Outcome { code, message };
            Command::Result { run, outcome }
        };

        if run.id.is_multiple_of(5) {
            // Queue a second result for this run, and a result for a run that may not be due yet or
            // may never exist.
            self.spurious_results
                .extend([result(run.id, 502), result(run.id + 1, 500)]);
            self.runs_with_spurious_results.extend([run.id, run.id + 1]);
        }

        // Every seventh run is lost, so its outcome is unknown.
        if run.id.is_multiple_of(7) {
            let outcome = Outcome {
                code: 500,
                message: "the executor is idle".into(),
            };
            return Command::Lost {
                run: run.id,
                outcome,
            };
        }

        // Every third run fails.
        let code = if run.id.is_multiple_of(3) { 500 } else { 200 };
        result(run.id, code)
    }

    /// Checks the final state: each run has ended with its own result, and each due time of an
    /// active job has run once or is explained by the job's history.
    fn check(&self, state: &Scheduler) -> Result<(), BoxError> {
        // Every run was sent, has its own result, and is the only one for its due time and shard.
        let mut decided = BTreeSet::new();
        for run in state.runs(0) {
            if run.state.is_open() {
                return Err(format!("run {} has no result", run.id).into());
            }
            let was_sent = self.sent_runs.get(&run.id) == Some(&(run.job, run.due_ms, run.attempt));
            // A spurious result can end a run before it is sent.
            if !was_sent && !self.runs_with_spurious_results.contains(&run.id) {
                return Err(format!("run {} was never sent", run.id).into());
            }
            // Manual triggers and retries may repeat a due time.
            let is_scheduled = run.request_id.is_none() && run.attempt == 1;
            if is_scheduled && !decided.insert((run.job, run.due_ms, run.shard)) {
                return Err(
                    format!("job {} ran twice for due time {}", run.name, run.due_ms).into(),
                );
            }
            // `perform_effect` fails every run whose ID is a multiple of 3.
            if run.state == RunState::Succeeded && run.id.is_multiple_of(3) {
                return Err(format!("run {} has the result of another run", run.id).into());
            }
        }

        for job in state.jobs().iter() {
            let timing = job.schedule().timing()?;
            // Walk all due times of the job. A paused job has none.
            let mut due = timing.next(job.since_ms).filter(|_| !job.is_paused);
            while let Some(due_ms) = due {
                // A due time is accounted for if it ran, or if a recorded gap explains it. A missed
                // one needs a misfire rule that skips it, or that replaces the gap with one run.
                let is_decided = |due_ms| decided.contains(&(job.id, due_ms, 0));
                let is_accounted = is_decided(due_ms)
                    || match (job.spec().misfire, state.history_at(job.name(), due_ms)) {
                        (_, Ok(DueTimeHistory::Gap(gap))) if gap.reason == GapReason::RanEarly => {
                            true
                        }
                        (Misfire::FireAll, _) => false,
                        (
                            misfire,
                            Ok(DueTimeHistory::Gap(Gap {
                                from_ms,
                                reason: GapReason::Missed,
                                ..
                            })),
                        ) => misfire == Misfire::DoNothing || is_decided(from_ms),
                        // A manual trigger coincided with this due time.
                        (_, explanation) => matches!(explanation, Ok(DueTimeHistory::Runs(_))),
                    };
                if !is_accounted {
                    return Err(
                        format!("job {} did not run for due time {due_ms}", job.name()).into(),
                    );
                }
                due = timing.next(due_ms);
            }
        }

        Ok(())
    }
}
