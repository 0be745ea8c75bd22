//! Test harness that drives the scheduler's state machine without a log.

use diwan_service_job::state::{
    Command, CommandResult, Effect, Job, Misfire, Outcome, Run, Scheduler, Spec,
};
use diwan_service_job::{PlanRequest, Schedule};
use diwan_storage_log::{LogTime, WallTime};
use diwan_storage_service_host::{Context, Output, Service as _};

pub const START_MS: u64 = 1_800_000_000_000;

/// A scheduler whose leader computes plans immediately.
pub struct SchedulerHarness {
    pub state: Scheduler,
    /// Current log time, in milliseconds.
    pub now_ms: u64,
    /// Feature version of the log.
    pub version: u32,
    /// How far the wall clock is ahead of the log's time.
    wall_offset_ms: i64,
}

impl SchedulerHarness {
    pub fn new(misfire: Misfire) -> Self {
        let mut harness = Self {
            state: Scheduler::default(),
            now_ms: START_MS,
            version: Scheduler::version(),
            wall_offset_ms: 0,
        };
        harness.put_fixed_rate_job(misfire, 10_000);
        harness
    }

    pub fn put_fixed_rate_job(&mut self, misfire: Misfire, every_ms: u64) {
        let schedule = Schedule {
            every_ms: Some(every_ms),
            ..Schedule::default()
        };
        self.put_poll_job(Spec {
            app: "bank".into(),
            schedule,
            misfire,
            ..Spec::default()
        });
    }

    pub fn put_poll_job(&mut self, spec: Spec) {
        let put = Command::Put {
            name: "poll".into(),
            spec: Box::new(spec),
            paused: None,
        };
        self.apply(put).unwrap();
        self.apply_plans();
    }

    /// Stores a job of any name.
    pub fn put_job(&mut self, name: &str, spec: Spec) -> CommandResult {
        self.apply(Command::Put {
            name: name.into(),
            spec: Box::new(spec),
            paused: None,
        })
    }

    /// Stores a job as XXL-JOB's API does, and returns the name that it gets.
    pub fn create_xxl_job(&mut self, description: &str, spec: Spec) -> String {
        let id = self
            .apply(Command::Create {
                name: description.into(),
                spec: Box::new(spec),
            })
            .unwrap();
        self.state.job_by_id(id as i32).unwrap().name().to_owned()
    }

    /// Reports that the result of a run is lost.
    pub fn report_lost(&mut self, run: u64) {
        let outcome = Outcome::new(500, "lost".into());
        self.apply(Command::Lost { run, outcome }).unwrap();
    }

    pub fn trigger(&mut self, name: &str) -> u64 {
        self.apply(Command::Trigger {
            name: name.into(),
            params: None,
            request_id: None,
        })
        .unwrap()
    }

    pub fn register(&mut self, address: &str) {
        self.apply(Command::Register {
            app: "bank".into(),
            address: address.into(),
        })
        .unwrap();
    }

    pub fn apply(&mut self, command: Command) -> CommandResult {
        self.apply_entry(command, false)
    }

    /// Applies what `diwan clock repair` appends.
    pub fn repair_clock(&mut self) {
        self.apply_entry(Command::Tick, true).unwrap();
    }

    fn apply_entry(&mut self, command: Command, is_repair: bool) -> CommandResult {
        let ms = self.now_ms.saturating_add_signed(self.wall_offset_ms);
        let has_wall_time = Some(self.version) >= Scheduler::WALL_TIME_VERSION;
        let context = Context {
            wall: has_wall_time.then_some(WallTime {
                ms,
                leader_ms: ms,
                is_repair,
            }),
            index: 1,
            now: LogTime(self.now_ms * 1_000),
            epoch: 1,
            version: self.version,
        };

        self.state.apply(context, command, &mut Output::default())
    }

    pub fn poll_job(&self) -> Job {
        self.state.job("poll").unwrap().clone()
    }

    /// Sets the wall time of the following entries.
    pub fn set_wall_time(&mut self, wall_ms: u64) {
        self.wall_offset_ms = wall_ms as i64 - self.now_ms as i64;
    }

    /// Reports the leader's wall time to the state machine.
    pub fn report_wall_time(&mut self, wall_ms: u64) {
        self.set_wall_time(wall_ms);
        let command = Command::Time { epoch: 1, wall_ms };
        self.apply(command).unwrap();
        self.apply_plans();
    }

    /// Returns the effects that a new leader would have to perform.
    pub fn outstanding(&self) -> Vec<Effect> {
        self.state.outstanding(2, 0).unwrap()
    }

    /// Applies the leader's plans until the job no longer changes.
    pub fn apply_plans(&mut self) {
        loop {
            let job = self.poll_job();
            let last = job.planned.last();
            let request = PlanRequest {
                job: job.id,
                version: job.version,
                schedule: job.schedule(),
                misfire: job.spec().misfire,
                after_ms: last.unwrap_or(job.decided_until_ms),
                now_ms: self.state.now_ms(),
            };

            self.apply(request.compute_plan()).unwrap();
            if self.poll_job() == job {
                return;
            }
        }
    }

    /// Advances the time in one step, as if there had been no leader.
    pub fn advance_time(&mut self, ms: u64) {
        self.now_ms += ms;
        self.apply(Command::Tick).unwrap();
        self.apply_plans();
    }

    pub fn runs(&self) -> Vec<Run> {
        self.state.runs(0).map(|run| (**run).clone()).collect()
    }

    /// Returns the due times of all runs, in periods since the start.
    pub fn due_periods(&self) -> Vec<u64> {
        let runs = self.runs().into_iter();
        runs.map(|run| (run.due_ms - START_MS) / 10_000).collect()
    }

    pub fn report_success(&mut self, run: u64) {
        self.report_result(run, 200);
    }

    pub fn report_result(&mut self, run: u64, code: i32) {
        let outcome = Outcome {
            code,
            message: String::new(),
        };
        self.apply(Command::Result { run, outcome }).unwrap();
    }
}
