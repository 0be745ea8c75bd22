//! Runs.

use std::sync::Arc;

pub use diwan_admin::job::RunState;
use serde::{Deserialize, Serialize};

use super::Spec;

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// XXL-JOB's: 200 succeeded, 500 failed, 502 took too long.
    pub code: i32,
    /// What was said of it.
    pub message: String,
}

/// An attempt to run a job for a due time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Executors' `logId`.
    pub id: u64,
    /// The job.
    pub job: i32,
    /// The job's name.
    pub name: String,
    /// What it was when this was decided. Gone with the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) spec: Option<Arc<Spec>>,
    /// When the job had been changed last.
    #[serde(default)]
    pub(super) changed_ms: u64,
    /// When it is due, and executors' `logDateTime`, which is the same for each attempt.
    pub due_ms: u64,
    /// What the handler is told, if it is not what the job says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub params: Option<String>,
    /// Whoever asked for it with this name is not given another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The ID of the first run of the same firing, if the job has children.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) firing: Option<u64>,
    /// Which part of how many.
    pub shard: u32,
    /// 1 if there are no parts.
    pub shards: u32,
    /// Counted from 1.
    pub attempt: u32,
    /// It is not sent earlier.
    pub send_at_ms: u64,
    /// Who is to run it, or does.
    pub executor: Option<String>,
    /// How far it is.
    pub state: RunState,
    /// What came of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// The leadership that decided it.
    pub(super) epoch: u64,
    /// The time of its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
}
