//! Limits and defaults of the engine.

use serde::{Deserialize, Serialize};

/// Limits and defaults of the engine. All replicas must use the same values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Maximum number of live sagas, including child sagas. Root sagas that only wait for signals
    /// count towards a limit that is five times as high.
    pub sagas_max: usize,
    /// Maximum number of state executions in one saga, including repeated ones.
    pub records_max: usize,
    /// Maximum number of elements in one loop.
    pub loop_max: usize,
    /// Approximate maximum size, in bytes, of a saga's parameters, a call's result or its
    /// exception.
    pub value_bytes_max: usize,
    /// Maximum number of variables passed to a saga when it is started, resumed or compensated.
    pub variables_max: usize,
    /// Maximum nesting depth of child sagas.
    pub depth_max: u32,
    /// Maximum number of saga definitions.
    pub machines_max: usize,
    /// Maximum number of states that a saga executes without waiting.
    pub steps_max: u32,
    /// Saga timeout, in milliseconds. It applies unless the definition sets one. After it, the saga
    /// is recovered by its definition's strategy (`AbstractStateMachineConfig.java`: 30 minutes).
    pub transaction_timeout_ms: u64,
    /// Call timeout, in milliseconds. After it, the call's outcome is unknown
    /// (`AbstractStateMachineConfig.java`: 5 minutes).
    pub call_timeout_ms: u64,
    /// Whether unsuccessful sagas are recovered automatically. In Seata, the coordinator triggers
    /// recovery and the engine alone does not.
    pub recovers: bool,
    /// Delay before the first recovery attempt, in milliseconds. It doubles with each attempt.
    pub recovery_first_ms: u64,
    /// Maximum delay between recovery attempts, in milliseconds.
    pub recovery_most_ms: u64,
    /// History length from which automatic recovery overwrites records instead of appending new
    /// ones.
    pub recovery_records: usize,
    /// Time for which an ended saga stays in the engine and accepts operations, in milliseconds.
    pub retention_ms: u64,
    /// Whether a retried state overwrites its earlier record, unless the definition specifies it.
    pub retry_updates: bool,
    /// Whether a retried compensation overwrites its earlier record, unless the definition
    /// specifies it.
    pub compensation_updates: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            sagas_max: 1_000_000,
            records_max: 10_000,
            loop_max: 4_096,
            value_bytes_max: 1 << 20,
            variables_max: 1_000,
            depth_max: 16,
            machines_max: 10_000,
            steps_max: 10_000,
            transaction_timeout_ms: 30 * 60_000,
            call_timeout_ms: 5 * 60_000,
            recovers: true,
            recovery_first_ms: 1_000,
            recovery_most_ms: 5 * 60_000,
            recovery_records: 256,
            retention_ms: 0,
            retry_updates: false,
            compensation_updates: false,
        }
    }
}
