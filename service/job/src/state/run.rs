//! Runs of jobs and their outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use diwan_wire_admin::job::RunState;
use serde::{Deserialize, Serialize};

use super::job::is_default;
use super::{Progress, Spec, StepOfRun};

/// Result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// XXL-JOB result code: 200 for success, 500 for failure, 502 for a timeout.
    pub code: i32,
    /// Result message.
    pub message: String,
}

impl Outcome {
    /// Maximum length of a message, in bytes.
    pub const MESSAGE_BYTES_MAX: usize = 2_000;

    /// Creates an outcome, and cuts a message that is too long.
    pub fn new(code: i32, mut message: String) -> Self {
        message.truncate(message.floor_char_boundary(Self::MESSAGE_BYTES_MAX));
        message.shrink_to_fit();
        Self { code, message }
    }

    /// Returns whether a message is as long as one that [`Self::new`] has cut. The cut also removes
    /// up to three bytes of an incomplete character.
    pub(super) fn may_be_truncated(message: &str) -> bool {
        message.len() >= Self::MESSAGE_BYTES_MAX - 3
    }
}

/// The fields of a job's definition that XXL-JOB's API reports for each run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Invocation {
    /// Name of the handler.
    pub handler: String,
    /// The job's parameters.
    #[serde(skip_serializing_if = "is_default")]
    pub params: String,
    /// Maximum number of retries.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
    /// The run's application. It is stored only while applications have their own tokens, where it
    /// selects the token for the run's executor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) app: Option<String>,
}

impl Invocation {
    /// Copies the fields of a definition. Long strings are truncated like the message of a run.
    pub fn new(spec: &Spec) -> Self {
        let truncated =
            |text: &str| text[..text.floor_char_boundary(Outcome::MESSAGE_BYTES_MAX)].to_owned();
        Self {
            handler: truncated(&spec.handler),
            params: truncated(&spec.params),
            retries: spec.retries,
            app: None,
        }
    }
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
    /// The job's [`script_ms`](super::Job::script_ms) when the run was decided.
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
    /// The executors that the trigger has chosen instead of those of the application.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The step of a workflow for which this run was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Box<StepOfRun>>,
    /// The steps of a workflow's run, once it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<Progress>>,
    /// The attempt that was started because this run's result was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) retry: Option<u64>,
    /// Whether the run makes up for a past due time, or was started by a run that does.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_catch_up: bool,
    /// Whether the run has failed before any executor accepted it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_rejected: bool,
    /// The part of `spec` that is kept after the run has ended, from log version 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) invocation: Option<Box<Invocation>>,
    /// Whether the run's job was deleted, and another job has taken its ID.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_orphan: bool,
    /// The names and applications of the steps' jobs that were deleted after this run was created.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) deleted_jobs: BTreeMap<String, String>,
}

impl Run {
    /// Returns the definition with which the run started, unless it ended before log version 4.
    pub fn invocation(&self) -> Option<Invocation> {
        let kept = self.invocation.as_deref().cloned();
        kept.or_else(|| self.spec.as_deref().map(Invocation::new))
    }

    /// Returns whether this is a run of a workflow, which no executor receives.
    pub fn has_steps(&self) -> bool {
        self.progress.is_some()
            || self
                .spec
                .as_ref()
                .is_some_and(|spec| !spec.steps.is_empty())
    }

    /// Returns the time at which the run was to be sent to an executor.
    pub fn started_ms(&self) -> u64 {
        self.send_at_ms.max(self.due_ms)
    }
}
