//! Scheduled jobs, below `/job/v1`. Times are in milliseconds since the Unix epoch.
//!
//! The scheduler also stores the enums of this module in its log, so their names cannot change.

mod import;
mod token;
mod workflow;

use serde::{Deserialize, Serialize};

pub use self::import::*;
pub use self::token::*;
pub use self::workflow::*;

/// Misfire strategy: the action taken for due times that were missed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Misfire {
    /// Missed due times are counted but not run.
    #[default]
    DoNothing,
    /// A single run replaces all missed due times.
    FireOnceNow,
    /// Each missed due time gets its own run.
    FireAll,
}

/// XXL-JOB's strategies for selecting an executor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Route {
    #[default]
    First,
    Last,
    Round,
    Random,
    ConsistentHash,
    LeastFrequentlyUsed,
    LeastRecentlyUsed,
    /// The first executor that responds.
    Failover,
    /// The first executor that is not running the job.
    Busyover,
    /// Every executor runs one shard.
    ShardingBroadcast,
}

/// Block strategy: the behaviour of an executor that is already running the job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Block {
    /// The executor queues the new run.
    #[default]
    SerialExecution,
    /// The executor rejects the new run.
    DiscardLater,
    /// The executor kills the current run and starts the new one.
    CoverEarly,
}

/// The handling of a run whose result is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OnUnknown {
    #[default]
    DoNothing,
    Retry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RunState {
    /// The run waits to be sent to an executor.
    Decided,
    /// An executor has, or may have, received the run.
    Running,
    Succeeded,
    /// The executor reported a failure, or no executor accepted the run.
    Failed,
    /// An operator killed the run.
    Killed,
    /// The executor was busy with another run of a job that discards later runs.
    Skipped,
    /// The result is unknown because the executor is unreachable. A late result is still accepted.
    Unknown,
}

impl RunState {
    /// Returns whether a result is still expected.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Decided | Self::Running)
    }

    /// Returns whether the run has finished and was not skipped.
    pub fn has_result(self) -> bool {
        !self.is_open() && self != Self::Skipped
    }
}

/// A time in milliseconds since the Unix epoch. Requests may also use an RFC 3339 string.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum JobTime {
    Millis(u64),
    Text(String),
}

/// The schedule of a job. At most one kind is set. A job without a schedule runs only when it is
/// triggered.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobSchedule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of `cron`. It defaults to the cluster's zone. A stored job without one uses UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The period between due times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The delay between the end of a run and the next run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The time of a single run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<JobTime>,
}

/// A script that the executor runs instead of a handler (XXL-JOB's GLUE mode).
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobScript {
    /// XXL-JOB's name of the language, such as `GLUE_SHELL`.
    #[serde(rename = "type")]
    pub kind: String,
    pub source: String,
}

/// The definition of a job.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobSpec {
    /// The application whose executors run the job.
    pub app: String,
    pub handler: String,
    pub params: String,
    pub schedule: JobSchedule,
    pub misfire: Misfire,
    pub route: Route,
    pub block: Block,
    /// The executor stops a run after this time. 0 means no limit.
    pub timeout_ms: u64,
    pub retries: u32,
    /// The delay before a retry.
    pub retry_ms: u64,
    pub on_unknown: OnUnknown,
    /// The jobs that run after this one has succeeded.
    pub children: Vec<String>,
    /// The URL that is notified of failed, lost and late runs, in addition to the receivers of
    /// alerts. The value `receivers` notifies only those.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm: Option<String>,
    /// The email addresses that are notified of failed, lost and late runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alarm_emails: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<JobScript>,
    /// XXL-JOB's `jobDesc`. If it is empty, XXL-JOB's API reports the name instead.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The person who is responsible for the job.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// A job with steps is a workflow. It has no application and no handler.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<WorkflowStep>,
}

/// A job with its status. `PUT` accepts it, and ignores the status except `paused` and `xxl_rules`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Job {
    #[serde(flatten)]
    pub spec: JobSpec,
    pub name: String,
    pub id: i32,
    pub version: u32,
    pub paused: bool,
    /// Whether the job was stopped in XXL-JOB or through its API. Resuming all jobs skips it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// Whether the job follows XXL-JOB's rules for retries and child links. It cannot be unset.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub xxl_rules: bool,
    /// The next due times.
    pub next: Vec<u64>,
    /// The number of runs without a result.
    pub open: u32,
    pub runs: u64,
    pub missed: u64,
    /// The versions of the script without their source, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scripts: Vec<ScriptVersion>,
    /// The newest finished run that was not skipped, if this node still has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<Run>,
    /// The states of up to 20 runs, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recent: Vec<RunState>,
}

/// A page of jobs.
// The server substitutes a lazy sequence, because a million `Job` values take gigabytes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobList<Jobs = Vec<Job>> {
    pub jobs: Jobs,
    #[serde(default)]
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ScriptVersion {
    pub changed: u64,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ScriptList {
    pub scripts: Vec<ScriptVersion>,
    pub more: bool,
    pub total: Option<usize>,
}

/// The parameters of `trigger`, and of `resume`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Trigger {
    /// Replaces the job's parameters for this run.
    pub params: Option<String>,
    /// Idempotency key: repeating the request does not start a second run.
    pub request_id: Option<String>,
    /// Maximum time to wait for the run's result, in milliseconds.
    pub wait_ms: u64,
    /// The executors that may receive this run, instead of those of the job's application.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// For `resume`: the first instant at which the job can be due. The default is now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
}

/// The parameters of the request that pauses or resumes all jobs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct AllJobs {
    /// For `resume`: the first instant at which a job can be due. The default is now.
    pub from: Option<u64>,
}

/// The result of pausing or resuming all jobs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AllJobsChanged {
    pub changed: usize,
    /// The number of jobs that were not resumed, because they were stopped in XXL-JOB.
    pub stopped: usize,
}

/// The result of `trigger`: the run if the caller waited for it, otherwise its ID.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Triggered {
    Run(Run),
    Id { id: u64 },
}

/// The result of `pause` and `resume`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobChanged {
    pub done: u64,
}

/// The result of `kill`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Killed {
    /// The number of runs that were killed.
    pub killed: u64,
    pub executors: Vec<KilledAt>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KilledAt {
    pub address: String,
    pub answer: ExecutorReply,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExecutorReply {
    /// Result code of the executor's response. Absent if the executor did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<i64>,
    pub message: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RunQuery {
    /// Selects the runs of this job.
    pub job: Option<String>,
    pub state: Option<RunState>,
    /// Selects runs with a greater ID.
    pub after: u64,
    /// Lists the newest runs first instead of the oldest.
    pub newest: bool,
}

/// One attempt to run a job for a due time.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Run {
    pub id: u64,
    pub job: String,
    pub due: u64,
    pub shard: u32,
    pub shards: u32,
    pub attempt: u32,
    pub executor: Option<String>,
    pub state: RunState,
    /// XXL-JOB's result: 200 succeeded, 500 failed, 502 timed out.
    pub code: Option<i32>,
    pub message: Option<String>,
    pub ended: Option<u64>,
    /// The time at which the run was to be sent to an executor.
    #[serde(default)]
    pub started: u64,
    /// The parameters of a trigger, which replace the job's.
    pub params: Option<String>,
    /// The ID of the run's trace. The trace exists only if tracing is on.
    #[serde(default)]
    pub trace: String,
    /// Whether this is a run of a workflow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_steps: bool,
    /// The run of the workflow that started this run as one of its steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RunList {
    pub runs: Vec<Run>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RunLogQuery {
    /// Number of the first log line to return. The default is 1.
    pub from: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RunLog {
    pub from: u64,
    /// Number of the last line in `text`. The next page starts after it.
    pub to: Option<i64>,
    pub text: String,
    pub state: RunState,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WhyQuery {
    /// The due time to explain.
    pub time: u64,
}

/// An explanation of why a job did or did not run at a given time.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Explanation {
    pub job: String,
    pub time: u64,
    /// A stable keyword, such as `RAN`, `MISSED` or `NOT_DUE`.
    pub verdict: String,
    pub text: String,
    /// Time at which the job's current schedule took effect.
    pub since: u64,
    pub runs: Vec<Run>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Executor {
    pub app: String,
    pub address: String,
    /// Whether the address is listed in the application's group, instead of being registered.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_static: bool,
}

/// The settings of an application's executors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ExecutorGroup {
    /// XXL-JOB's `jobGroup`. `PUT` ignores it.
    pub id: i32,
    /// The application. `PUT` takes it from the path.
    pub app: String,
    pub title: String,
    /// The URLs of the executors. If there are any, registrations are ignored.
    pub addresses: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExecutorGroupList {
    pub groups: Vec<ExecutorGroup>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExecutorList {
    pub executors: Vec<Executor>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobQuery {
    pub app: Option<String>,
    pub paused: Option<bool>,
    /// Selects only workflows, or only other jobs.
    pub workflows: Option<bool>,
    /// Selects the jobs whose last finished run failed or was lost.
    pub failing: bool,
    /// Selects the scheduled jobs whose application has no executor.
    pub unserved: bool,
    /// `name`, `app`, `handler`, `next`, `last_run` or `runs`. The prefix `-` reverses the order.
    pub sort: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PutJobQuery {
    /// Stores the job only if it has this version. 0 requires that it does not exist.
    pub expected_version: Option<u32>,
    /// Stores the job only if it has this ID. A job that is deleted and created again has a new ID,
    /// but its version starts at 1 again.
    pub expected_id: Option<i32>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DueTimes {
    /// The next five due times. A fixed delay has none, because it depends on the end of a run.
    pub next: Vec<u64>,
}

/// The cluster's time zone, which is the default of new cron schedules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobZone {
    /// A name such as `Asia/Shanghai`, or null if the cluster has no zone.
    pub zone: Option<String>,
    /// Whether the zone comes from the setting `job.zone`, which overrides a stored one. `PUT`
    /// ignores it.
    pub is_setting: bool,
}
