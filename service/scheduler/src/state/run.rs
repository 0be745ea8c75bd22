//! Runs of jobs and their outcomes.

use std::sync::Arc;

pub use diwan_admin::job::RunState;
use serde::{Deserialize, Serialize};

use super::Spec;

/// Result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// XXL-JOB result code: 200 for success, 500 for failure, 502 for a timeout.
    pub code: i32,
    /// Result message.
    pub message: String,
}

/// An attempt to run a job for a due time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Run ID, sent to executors as `logId`.
    pub id: u64,
    /// Job ID.
    pub job: i32,
    /// Job name.
    pub name: String,
    /// Definition of the job when the run was decided. Dropped once the run has a result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) spec: Option<Arc<Spec>>,
    /// Time of the job's last change, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub(super) changed_ms: u64,
    /// Due time, in milliseconds since the Unix epoch. It is the same for all attempts and is sent
    /// as `logDateTime`.
    pub due_ms: u64,
    /// Handler parameters that override those of the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub params: Option<String>,
    /// Idempotency key of the trigger that created the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The ID of the first run of the same firing, if the job has children.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) firing: Option<u64>,
    /// Shard index, starting at 0.
    pub shard: u32,
    /// Total number of shards. 1 for an unsharded run.
    pub shards: u32,
    /// Attempt number, starting at 1.
    pub attempt: u32,
    /// Earliest time to send the run, in milliseconds since the Unix epoch.
    pub send_at_ms: u64,
    /// Address of the executor that was chosen or that accepted the run.
    pub executor: Option<String>,
    /// Current state of the run.
    pub state: RunState,
    /// Result, once the run has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Epoch of the leader under which the run was decided.
    pub(super) epoch: u64,
    /// End time, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
}
