//! What can be done, and what comes of it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Alarm, Outcome, Run, Spec};
use crate::schedule::PlanRequest;

/// A change that somebody asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A new job, or another form of one. The same again changes nothing.
    Put {
        /// The job.
        name: String,
        /// What it is.
        spec: Box<Spec>,
        /// Whether it rests; left as it is if nothing is said.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        paused: Option<bool>,
    },
    /// No such job any more. What is due already still runs.
    Remove(String),
    /// Nothing is due until it is resumed.
    Pause(String),
    /// Due times count again, from now on.
    Resume(String),
    /// A run now.
    Trigger {
        /// The job.
        name: String,
        /// What the handler is told, if it is not what the job says.
        params: Option<String>,
        /// The same again is the same run.
        request_id: Option<String>,
    },
    /// The end of all runs of a job that have no result.
    Kill(String),
    /// The next due times of a job.
    Planned {
        /// The job.
        job: i32,
        /// Its version.
        version: u32,
        /// They follow this one.
        after_ms: u64,
        /// The first of those that were missed.
        missed_ms: Option<u64>,
        /// Those that come, in order.
        times: Vec<u64>,
        /// There are no more.
        is_over: bool,
        /// The time that the plan is based on. The plan is void if the clock was set back since.
        #[serde(default)]
        now_ms: u64,
    },
    /// An executor has a run, or may have it.
    Sent {
        /// The run.
        run: u64,
        /// Who.
        executor: String,
    },
    /// No executor has taken a run, for sure.
    Refused {
        /// The run.
        run: u64,
        /// Who said so, if anybody.
        executor: Option<String>,
        /// Why.
        outcome: Outcome,
    },
    /// An executor was busy with another run of the job, and this one is left out.
    Skipped {
        /// The run.
        run: u64,
        /// Who.
        executor: String,
        /// What it said.
        outcome: Outcome,
    },
    /// The result of a run.
    Result {
        /// The run.
        run: u64,
        /// What came of it.
        outcome: Outcome,
    },
    /// A run has no result, and nobody has it any more.
    Lost {
        /// The run.
        run: u64,
        /// What is known.
        outcome: Outcome,
    },
    /// Somebody has been told, or cannot be told.
    Alarmed(u64),
    /// An executor lives.
    Register {
        /// Its application.
        app: String,
        /// Its URL.
        address: String,
    },
    /// An executor has stopped.
    Deregister {
        /// Its application.
        app: String,
        /// Its URL.
        address: String,
    },
    /// Time has passed.
    Tick,
    /// The leader's wall clock. Entries that carry their own wall time ignore the fields.
    Time {
        /// Its leadership: from another one it says nothing.
        epoch: u64,
        /// In milliseconds since 1970.
        wall_ms: u64,
    },
    /// The log was restored from a backup: runs up to then may have had numbers.
    Restored {
        /// When, in milliseconds since 1970.
        wall_ms: u64,
    },
}

/// What came of a command: the run or job that it concerns, else 0.
pub type CommandResult = Result<u64, Rejection>;

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// There is no such job.
    #[error("there is no job {0:?}")]
    NoJob(String),
    /// A job would run because it has run.
    #[error("children: {0:?} would run again and again")]
    Cycle(String),
    /// Too many of its runs have no result.
    #[error("{0} runs of this job have no result yet")]
    TooManyRuns(u32),
    /// The run is not known, or has ended.
    #[error("there is no run {0} without a result")]
    NoRun(u64),
}

/// What the leader is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Work out when a job is due; see [`PlanRequest::answer`].
    Plan(PlanRequest),
    /// Bring a run to an executor, if none has it yet, and see to it that there is a result.
    Send(Box<Trigger>),
    /// Tell somebody.
    Alarm(Box<Alarm>),
}

/// A run that an executor is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// The run.
    pub run: Arc<Run>,
    /// What it is.
    pub spec: Arc<Spec>,
    /// When the job was changed: a script that is newer replaces the one that an executor has.
    pub changed_ms: u64,
    /// An earlier leader may have sent it.
    pub is_repeated: bool,
}
