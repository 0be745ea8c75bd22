//! The scheduler's state, and the application of commands to it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Output, Service, State, WallOffset, json};
use serde::{Deserialize, Serialize};

use super::clock::Correction;
use super::decide::{NewRun, plan_request};
use super::executors::Presence;
use super::firings::Firings;
use super::job::is_default;
use super::jobs::Jobs;
use super::links::Links;
use super::log_versions::{VERSION, VERSION_3};
use super::requests::TriggerRequests;
use super::templates::Templates;
use super::{
    Alarm, AppTokens, Command, CommandResult, Effect, Exclusions, Executor, Groups, HiddenRuns,
    Job, JobPages, PastRuns, Rejection, Run, RunDispatch, RunState, snapshot,
};

/// Time by which a run is decided before it is due, in milliseconds.
pub const AHEAD_MS: u64 = 200;
/// Delay after which a due time counts as missed, in milliseconds, as in XXL-JOB.
///
/// Source:
/// xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/scheduler/thread/JobScheduleHelper.java
pub const LATE_MS: u64 = 5_000;
/// Maximum number of unfinished runs per job. At the limit, no run is decided until one ends.
pub const OPEN_MAX: u32 = 1_000;
/// Maximum number of unfinished runs of all jobs. At the limit, due times wait and eventually
/// become late or missed.
pub const OPEN_ALL_MAX: usize = 100_000;
/// Number of finished runs kept in memory. Older runs move to the archive.
pub const ENDED_KEPT: usize = 10_000;

/// Cumulative counters since the log was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// Number of runs created.
    pub decided: u64,
    /// Number of runs that succeeded.
    pub succeeded: u64,
    /// Number of runs that failed.
    pub failed: u64,
    /// Number of runs killed by an operator.
    pub killed: u64,
    /// Number of runs skipped by the blocking strategy because the executor was busy.
    pub skipped: u64,
    /// Number of runs whose result was lost.
    pub unknown: u64,
    /// Number of misfires in which due times were skipped.
    pub missed: u64,
    /// Number of alarms dropped because too many were pending.
    pub alarms_lost: u64,
}

/// Global state of the scheduler, stored as the first line of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GlobalState {
    /// The wall time of the last entry. It stands still while the clock is set back by a few seconds.
    pub(super) now_ms: u64,
    /// Offset of the wall time from the log's time, which is monotonic and pauses while there is no
    /// leader.
    #[serde(default)]
    pub(super) ahead_ms: WallOffset,
    /// Feature version of the log.
    #[serde(default)]
    pub(super) version: u32,
    pub(super) epoch: u64,
    pub(super) leads_since_ms: u64,
    pub(super) last_job: i32,
    pub(super) last_run: u64,
    pub(super) totals: Totals,
    /// IDs of the finished runs in memory, oldest first.
    pub(super) ended: VecDeque<u64>,
    /// Runs that were decided and then withdrawn before they were due.
    pub(super) taken_back: BTreeMap<u64, Run>,
    pub(super) last_alarm: u64,
    /// Alarms that have not been delivered yet.
    pub(super) alarms: BTreeMap<u64, Alarm>,
    #[serde(default, skip_serializing_if = "Firings::is_empty")]
    pub(super) firings: Firings,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(super) corrections: VecDeque<Correction>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) groups: Groups,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) hidden: HiddenRuns,
    /// The failed runs of workflows that stay in memory, as pairs of job ID and run ID.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) resumable: BTreeSet<(i32, u64)>,
    /// The lost runs that stay in memory for a late result, as pairs of deadline and run ID.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) lost: BTreeSet<(u64, u64)>,
    /// Whether any job had been created when the log left version 3.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) had_jobs_in_version_3: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) exclusions: Exclusions,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) zone: Option<String>,
    #[serde(default, skip_serializing_if = "AppTokens::is_empty")]
    pub(super) tokens: AppTokens,
}

/// All jobs, runs and executors.
#[derive(Clone, Debug, Default)]
pub struct Scheduler {
    pub(super) head: GlobalState,
    pub(super) jobs: Jobs,
    pub(super) templates: Templates,
    pub(super) links: Links,
    // Shared with snapshots that are being written.
    pub(super) runs: Arc<BTreeMap<u64, Arc<Run>>>,
    pub(super) executors: Arc<BTreeMap<Executor, Presence>>,
    pub(super) requests: TriggerRequests,
    pub(super) past: PastRuns,
    /// Index of runs by job, as pairs of job ID and run ID.
    pub(super) runs_by_job: BTreeSet<(i32, u64)>,
}

impl Scheduler {
    /// Returns a snapshot of all jobs in ID order, which can be read without holding the state
    /// lock.
    pub fn jobs(&self) -> JobPages {
        self.jobs.pages().clone()
    }

    /// Returns the time zone that an import or an operator has stored for the cluster.
    pub fn zone(&self) -> Option<&str> {
        self.head.zone.as_deref()
    }

    /// Returns the summaries of the jobs' archived runs.
    pub fn archived_summaries(&self) -> &PastRuns {
        &self.past
    }

    /// Returns the number of jobs.
    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the job with this name.
    pub fn job(&self, name: &str) -> Option<&Job> {
        self.jobs.find_by_name(name)
    }

    /// Returns the job with this ID.
    pub fn job_by_id(&self, id: i32) -> Option<&Job> {
        self.jobs.get(id)
    }

    /// Returns the application whose executor has a run. It is empty if that is no longer known.
    pub fn app_of<'a>(&'a self, run: &'a Run) -> &'a str {
        let of_job = || self.job_of_run(run).map(Job::app);
        run.spec
            .as_ref()
            .map(|spec| &*spec.app)
            .or_else(|| run.invocation.as_ref()?.app.as_deref())
            .or_else(of_job)
            .unwrap_or_default()
    }

    /// Returns the leader's wall time as of the last log entry, in milliseconds since the Unix
    /// epoch.
    pub fn now_ms(&self) -> u64 {
        self.head.now_ms
    }

    /// Returns the leader epoch of the last entry.
    pub fn epoch(&self) -> u64 {
        self.head.epoch
    }

    /// Iterates over the runs with IDs greater than `after`, oldest first.
    pub fn runs(&self, after: u64) -> impl DoubleEndedIterator<Item = &Arc<Run>> {
        self.runs
            .range(after.saturating_add(1)..)
            .map(|(_, run)| run)
    }

    /// Iterates over the runs whose IDs are in a range.
    pub fn runs_in(&self, ids: std::ops::Range<u64>) -> impl DoubleEndedIterator<Item = &Arc<Run>> {
        self.runs.range(ids).map(|(_, run)| run)
    }

    /// Iterates over the runs of a job with IDs greater than `after`.
    pub fn runs_of(&self, job: i32, after: u64) -> impl DoubleEndedIterator<Item = &Arc<Run>> {
        let runs = self
            .runs_by_job
            .range((job, after.saturating_add(1))..=(job, u64::MAX));
        runs.filter_map(|(_, run)| self.runs.get(run))
    }

    pub(super) fn add_run(&mut self, run: Arc<Run>) {
        self.runs_by_job.insert((run.job, run.id));
        self.head.firings.add(&run);
        Arc::make_mut(&mut self.runs).insert(run.id, run);
    }

    pub(super) fn remove_run(&mut self, id: u64) -> Option<Arc<Run>> {
        let run = Arc::make_mut(&mut self.runs).remove(&id)?;
        self.runs_by_job.remove(&(run.job, id));
        self.head.firings.remove(&run);
        Some(run)
    }

    /// Returns the run with this ID, if it is in memory.
    pub fn run(&self, id: u64) -> Option<&Arc<Run>> {
        self.runs.get(&id)
    }

    /// Returns a run that is in memory or was withdrawn.
    pub(super) fn run_including_withdrawn(&self, id: u64) -> Option<&Run> {
        self.run(id)
            .map(|run| &**run)
            .or_else(|| self.head.taken_back.get(&id))
    }

    /// Returns the current dispatch data of a run, or `None` if it was already sent, has ended or
    /// was withdrawn.
    pub fn pending_dispatch(&self, run: u64) -> Option<RunDispatch> {
        let run = self
            .runs
            .get(&run)
            .filter(|run| run.state == RunState::Decided)?;
        build_dispatch(run, false)
    }

    /// Returns the cumulative counters.
    pub fn totals(&self) -> Totals {
        self.head.totals
    }

    /// Returns the number of unfinished runs.
    pub fn open_run_count(&self) -> usize {
        self.runs.len() - self.head.ended.len() - self.head.resumable.len() - self.head.lost.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.open_run_count() >= OPEN_ALL_MAX
    }

    pub(super) fn job_by_name_mut(&mut self, name: &str) -> Result<&mut Job, Rejection> {
        let id = self.jobs.find_by_name(name).map(|job| job.id);
        let job = id.and_then(|id| self.jobs.get_mut(id));
        job.ok_or_else(|| Rejection::NoJob(name.to_owned()))
    }

    pub(super) fn run_mut(&mut self, id: u64) -> Option<&mut Run> {
        Arc::make_mut(&mut self.runs)
            .get_mut(&id)
            .map(Arc::make_mut)
    }
}

fn build_dispatch(run: &Arc<Run>, is_repeated: bool) -> Option<RunDispatch> {
    Some(RunDispatch {
        spec: run.spec.clone()?,
        run: run.clone(),
        changed_ms: run.changed_ms,
        is_repeated,
    })
}

/// Returns the effect of an unfinished run. A workflow that has started continues without one.
pub(super) fn send_effect(run: &Arc<Run>, is_repeated: bool) -> Option<Effect> {
    let trigger = build_dispatch(run, is_repeated).filter(|_| run.progress.is_none())?;
    Some(Effect::Send(Box::new(trigger)))
}

/// Upper bound on the runs that a cluster can create per millisecond, used to skip IDs after a
/// restore.
const RUNS_PER_MS_MAX: u64 = 200;

impl Scheduler {
    /// Executes a command, after the clock has been updated for its entry.
    fn execute_command(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // An executor can report any ID, but none has received the run of a workflow.
        if let Some(run) = command.executed_run()
            && self
                .run_including_withdrawn(run)
                .is_some_and(Run::has_steps)
        {
            return Err(Rejection::NoRun(run));
        }

        let now_ms = self.head.now_ms;
        match command {
            // Definitions of jobs and groups.
            Command::Put { name, spec, paused } => self.put_job(name, *spec, paused, output),
            Command::PutIf {
                name,
                spec,
                paused,
                version,
            } => self
                .check_job_version(&name, version)
                .and_then(|()| self.put_job(name, *spec, paused, output)),
            Command::PutWithXxlRules {
                name,
                spec,
                paused,
                version,
            } => self.put_with_xxl_rules(&name, *spec, paused, version, output),
            Command::Create { name, spec } => self.create_stopped_job(name, *spec, output),
            Command::Import(import) => self.apply_import(&import, output),
            Command::Stop(name) => self.stop_job(&name, output),
            Command::ResumeFrom { name, from_ms } => self.resume_from(&name, from_ms, output),
            Command::Remove(name) => self.remove_job(&name, output),
            Command::Pause(name) => self.pause_or_resume(&name, true, output),
            Command::Resume(name) => self.pause_or_resume(&name, false, output),
            Command::PutGroup { group, renames } => self.put_group(*group, renames, output),
            Command::AddGroup(group) => self.add_group(*group),
            Command::RemoveGroup(app) => self.remove_group(&app),
            Command::SetZone(zone) => {
                self.head.zone = Some(zone);
                Ok(0)
            }
            Command::ChangeToken { app, change } => self.change_token(&app, change),

            // Commands of operators for runs and workflows.
            Command::Trigger {
                name,
                params,
                request_id,
            } => {
                let new_run = NewRun {
                    params,
                    request_id,
                    ..NewRun::due_at(now_ms)
                };
                self.trigger_run(&name, new_run, context.now, output)
            }
            Command::TriggerAt {
                name,
                params,
                request_id,
                addresses,
            } => {
                let new_run = NewRun {
                    params,
                    request_id,
                    addresses,
                    ..NewRun::due_at(now_ms)
                };
                self.trigger_run(&name, new_run, context.now, output)
            }
            Command::Kill(name) => self.kill_job_runs(&name, output),
            Command::KillRun(run) => self.kill_run(run, output),
            Command::KillAttempt(run) => self.kill_attempt(run, output),
            Command::ChangeStep(change) => self.change_step(*change, output),
            Command::ResumeRun(run) => self.resume_run(run, output),
            Command::HideRuns {
                job,
                app,
                before_ms,
            } => {
                self.head.hidden.hide(job, app, before_ms);
                Ok(0)
            }

            // Reports of the leader and of executors.
            Command::Planned {
                job: id,
                version,
                after_ms,
                missed_ms,
                missed_count,
                times,
                is_over,
                now_ms: planned_at_ms,
            } => {
                if self.accept_plan(id, (version, after_ms), planned_at_ms, output) {
                    self.apply_plan(id, (missed_ms, missed_count), (times, is_over), output);
                }
                Ok(0)
            }
            Command::Begin(run) => self.begin_workflow(run, output),
            Command::Sent { run, executor } => self.record_sent(run, executor),
            Command::Refused {
                run,
                executor,
                outcome,
            } => self.record_rejection(run, executor, outcome, context.version, output),
            Command::Skipped {
                run,
                executor,
                outcome,
            } => self.record_skip(run, executor, outcome, output),
            Command::Result { run, outcome } => self
                .check_reporter(run, None)
                .and_then(|()| self.record_result(run, outcome, output)),
            Command::AppResult { app, run, outcome } => self
                .check_reporter(run, Some(&app))
                .and_then(|()| self.record_result(run, outcome, output)),
            Command::Lost { run, outcome } => self.end_run(run, RunState::Unknown, outcome, output),
            Command::Alarmed(alarm) => {
                self.head.alarms.remove(&alarm);
                Ok(0)
            }
            Command::Register { app, address } => {
                self.register_executor(Executor { app, address }, None);
                Ok(0)
            }
            Command::AppRegister {
                app,
                address,
                token,
            } => {
                self.register_executor(Executor { app, address }, Some(token));
                Ok(0)
            }
            Command::Deregister { app, address } => {
                self.deregister_executor(&Executor { app, address });
                Ok(0)
            }
            Command::Exclude(exclusions) => {
                self.head.exclusions = *exclusions;
                Ok(0)
            }

            // The passing of time.
            Command::Tick => {
                self.expire_silent_executors(output);
                self.expire_lost_runs(output);
                Ok(0)
            }
            Command::KeepExecutors { until_ms } => {
                self.head.leads_since_ms = self.head.leads_since_ms.max(until_ms);
                Ok(0)
            }
            Command::Time { .. } => Ok(0),
            Command::Restored { wall_ms } => {
                self.skip_run_ids_since_backup(wall_ms);
                Ok(0)
            }
        }
    }

    /// Skips the run IDs that the cluster may have used between the backup and the restore at
    /// `wall_ms`, because executors may still report results for them.
    fn skip_run_ids_since_backup(&mut self, wall_ms: u64) {
        let lost_run_ids = wall_ms
            .saturating_sub(self.head.now_ms)
            .saturating_mul(RUNS_PER_MS_MAX);
        self.head.last_run = self.head.last_run.saturating_add(lost_run_ids).max(wall_ms);
    }
}

impl Service for Scheduler {
    type Command = Command;
    type Response = CommandResult;
    type Effect = Effect;
    type Event = ();

    /// Maximum number of commands per log entry. A result command can take 12 KB.
    const BATCH_MAX: usize = 400;

    const WALL_TIME_VERSION: Option<u32> = Some(VERSION_3);

    fn version() -> u32 {
        VERSION
    }

    fn bytes(command: &Command) -> usize {
        match command {
            Command::Put { spec, .. }
            | Command::PutIf { spec, .. }
            | Command::PutWithXxlRules { spec, .. }
            | Command::Create { spec, .. } => spec.encoded_size(),
            // These can be large, so each gets an entry of its own.
            Command::Import(_)
            | Command::Exclude(_)
            | Command::AddGroup(_)
            | Command::PutGroup { .. }
            | Command::TriggerAt { .. } => Self::BATCH_BYTES_MAX,
            Command::Trigger { params, .. } => params.as_ref().map_or(0, String::len),
            Command::Result { outcome, .. } | Command::AppResult { outcome, .. } => {
                outcome.message.len()
            }
            _ => 0,
        }
    }

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(content: &[u8]) -> Vec<Command> {
        json::decode(content)
    }

    fn encode_responses(responses: &[CommandResult]) -> Bytes {
        json::encode(responses)
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // Only the current leader's report of the wall time counts.
        let wall_ms = match command {
            Command::Time { epoch, wall_ms } if epoch == context.epoch => Some(wall_ms),
            _ => None,
        };
        self.update_clock(context, wall_ms);
        self.correct_jobs(&command, output);
        let now_ms = self.head.now_ms;

        let response = self.execute_command(context, command, output);

        // Every entry advances the clock, so it may make jobs due. They wait while a correction of
        // the clock is in progress.
        while !self.is_full()
            && self.head.corrections.is_empty()
            && let Some((due_ms, id)) = self.jobs.next_due()
            && due_ms <= now_ms + AHEAD_MS
        {
            self.decide_due_runs(id, output);
        }
        response
    }

    fn due(&self) -> Option<LogTime> {
        if !self.head.corrections.is_empty() {
            return Some(LogTime(0));
        }
        let next_due = self.jobs.next_due();
        let decide_ms = next_due.map(|(due_ms, _)| due_ms.saturating_sub(AHEAD_MS));
        let executors = self.executors.values();
        let silent_ms = executors.map(|presence| self.expiry_ms(presence));
        let lost_ms = self.head.lost.first().map(|(deadline_ms, _)| *deadline_ms);
        let due_ms = decide_ms.into_iter().chain(silent_ms).chain(lost_ms).min();
        due_ms.map(|due_ms| self.head.ahead_ms.log_time(due_ms))
    }

    fn clock_command(epoch: u64, wall_ms: u64) -> Option<Command> {
        Some(Command::Time { epoch, wall_ms })
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, epoch: u64, chunk_index: usize) -> Option<Vec<Effect>> {
        // The state is locked for one chunk of job IDs at a time.
        const CHUNK: usize = 10_000;
        let start = i32::try_from(chunk_index * CHUNK)
            .ok()
            .filter(|id| *id <= self.head.last_job)?;

        let is_earlier =
            |planning: Option<u64>| planning.is_some_and(|planning_epoch| planning_epoch < epoch);
        let jobs = self
            .jobs
            .pages()
            .starting_at(start)
            .take_while(|job| job.id.abs_diff(start) < CHUNK as u32);
        let plans = jobs
            .filter(|job| is_earlier(job.rare_state().planning))
            .map(|job| Effect::Plan(plan_request(job, self.head.now_ms)));
        if chunk_index > 0 {
            return Some(plans.collect());
        }

        let runs = self
            .runs
            .values()
            .filter(|run| run.state.is_open() && run.epoch < epoch);
        let alarms = self
            .head
            .alarms
            .values()
            .filter(|alarm| alarm.epoch < epoch)
            .map(|alarm| Effect::Alarm(Box::new(alarm.clone())));
        let runs = runs.filter_map(|run| send_effect(run, true));
        Some(plans.chain(runs).chain(alarms).collect())
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let frozen = snapshot::FrozenState::new(&state.lock());
        Box::new(move |out: &mut dyn io::Write| frozen.write(out))
    }

    fn restore(_: &State<Self>, input: &mut dyn io::Read, _: &mut Vec<()>) -> io::Result<Self> {
        snapshot::read_snapshot(input)
    }
}
