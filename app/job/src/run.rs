//! The context that a handler receives.

use std::fmt::Display;
use std::sync::Arc;

use serde::Deserialize;
use tokio::sync::SetOnce;

use crate::logs::Logs;

/// The scheduler's request to start a run.
///
/// Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/model/TriggerRequest.java
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trigger {
    pub(crate) job_id: i32,
    pub(crate) log_id: u64,
    #[serde(default)]
    pub(crate) log_date_time: u64,
    pub(crate) executor_handler: Option<String>,
    pub(crate) executor_params: Option<String>,
    pub(crate) executor_block_strategy: Option<String>,
    /// Seconds, or 0 for no timeout.
    #[serde(default)]
    pub(crate) executor_timeout: i64,
    pub(crate) glue_type: Option<String>,
    #[serde(default)]
    pub(crate) broadcast_index: u32,
    #[serde(default)]
    pub(crate) broadcast_total: u32,
}

/// The reason why a run must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cancelled {
    /// An operator has killed the run.
    #[error("the run was killed")]
    Killed,
    /// A later run of a job with the block strategy `COVER_EARLY` has arrived.
    #[error("the run was replaced by a later one")]
    Replaced,
    /// The job's timeout has expired.
    #[error("the run has timed out")]
    TimedOut,
    /// The executor is shutting down.
    #[error("the executor is shutting down")]
    ShuttingDown,
}

/// One run of a job. It is cheap to clone.
#[derive(Clone)]
pub struct Run {
    pub(crate) trigger: Arc<Trigger>,
    cancellation: Arc<SetOnce<Cancelled>>,
    logs: Logs,
}

impl Run {
    pub(crate) fn new(trigger: Trigger, logs: Logs) -> Self {
        Self {
            trigger: Arc::new(trigger),
            cancellation: Arc::default(),
            logs,
        }
    }

    /// Returns the run's ID. A retry has a new one.
    pub fn id(&self) -> u64 {
        self.trigger.log_id
    }

    /// Returns the job's ID.
    pub fn job_id(&self) -> i32 {
        self.trigger.job_id
    }

    /// Returns the due time in milliseconds since the Unix epoch. Diwan keeps it for all retries, so
    /// it can be part of an idempotency key.
    pub fn due_ms(&self) -> u64 {
        self.trigger.log_date_time
    }

    /// Returns the parameters of the job or of its trigger.
    pub fn params(&self) -> &str {
        self.trigger.executor_params.as_deref().unwrap_or_default()
    }

    /// Returns the index of this run's shard, starting at 0.
    pub fn shard(&self) -> u32 {
        self.trigger.broadcast_index
    }

    /// Returns the number of shards. It is 1 unless the job's route is `SHARDING_BROADCAST`.
    pub fn shards(&self) -> u32 {
        self.trigger.broadcast_total.max(1)
    }

    /// Appends a line to the run's log, which the console and `diwan job log` show.
    pub fn log(&self, line: impl Display) {
        self.logs.append(self.id(), &line.to_string());
    }

    /// Checks whether the run may continue. A blocking handler should call this regularly.
    ///
    /// # Errors
    /// The run was cancelled.
    pub fn check(&self) -> Result<(), Cancelled> {
        self.cancellation
            .get()
            .map_or(Ok(()), |reason| Err(*reason))
    }

    /// Waits until the run is cancelled. An async handler is dropped 5 s after that.
    pub async fn cancelled(&self) -> Cancelled {
        *self.cancellation.wait().await
    }

    /// Cancels the run. The first reason applies.
    pub(crate) fn cancel(&self, reason: Cancelled) {
        let _ = self.cancellation.set(reason);
    }
}
