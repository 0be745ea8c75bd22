//! Sagas and their state machines, below `/saga/v1`.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TenantQuery {
    pub tenant: String,
}

/// The newest version of a saga definition.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaMachine {
    pub name: String,
    pub tenant: String,
    pub version: String,
    /// The number of states.
    pub states: usize,
    /// The checker's errors, if the definition can lose money. Only the list of definitions has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MachineList {
    pub machines: Vec<SagaMachine>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StartSaga {
    /// Idempotency key: repeating the request returns the first saga. The same ID with another
    /// definition, tenant, business key or parameters is rejected with 409.
    pub id: String,
    pub machine: String,
    #[serde(default)]
    pub tenant: String,
    pub business_key: Option<String>,
    /// The initial variables.
    #[serde(default)]
    pub params: Map<String, Value>,
    /// Maximum time to wait for the saga to finish, in milliseconds. Capped at 60 s.
    #[serde(default)]
    pub wait_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaQuery {
    /// Selects sagas that wait for recovery or for a decision.
    pub stuck: bool,
    pub running: bool,
    /// Selects sagas with a failed call that is being retried under the state's `Retry` policy.
    pub retrying: bool,
    /// Selects sagas that wait for a signal.
    pub waiting: bool,
    /// Lists sagas from this node's archive, the newest first.
    pub ended: bool,
    /// Selects the sagas of this definition.
    pub machine: Option<String>,
    /// Selects a status, such as `FA`.
    pub status: Option<String>,
}

/// A saga without its history.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Saga {
    pub id: String,
    pub machine: String,
    pub tenant: String,
    pub business_key: Option<String>,
    /// `RU`, `SU`, `FA`, `UN` or `SK`: running, succeeded, failed, unknown or skipped.
    pub status: String,
    pub compensation_status: Option<String>,
    pub is_running: bool,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
    /// The number of executed states.
    pub states: usize,
    /// The time of the next recovery attempt.
    pub recovers_ms: Option<u64>,
    /// The number of recovery attempts.
    pub tries: u32,
    /// Whether the saga is waiting for recovery or for an operator's decision.
    pub stuck: bool,
    /// The message of the last failure.
    pub trouble: Option<String>,
    pub retry: Option<SagaRetry>,
    /// Whether the saga is archived. An archived saga must be reloaded before any other operation.
    pub is_archived: bool,
    /// The `Wait` states in which the saga and its sub-sagas are.
    pub waits: Vec<SagaWait>,
}

/// A `Wait` state in which a saga is.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaWait {
    /// The name of the state. In a sub-saga, it follows the name of the calling state and a slash.
    pub state: String,
    /// The name of the signal.
    pub signal: String,
    /// The time at which the saga continues without the signal.
    pub deadline_ms: u64,
}

/// A failed call that is being retried under the state's `Retry` policy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaRetry {
    pub failures: u32,
    /// The time of the next attempt. Null while an attempt is in progress.
    pub due_ms: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaList {
    pub sagas: Vec<Saga>,
    pub more: bool,
    pub total: Option<usize>,
    /// The number of sagas that are not archived, regardless of the filter.
    pub living: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaDetails {
    #[serde(flatten)]
    pub summary: Saga,
    pub variables: Map<String, Value>,
    pub history: Vec<SagaStep>,
    /// The ID of the saga's trace. The trace exists only if tracing is on.
    pub trace: Option<String>,
    /// The names of the signals that have arrived early, and that no `Wait` state has taken yet.
    pub kept_signals: Vec<String>,
    /// Whether `variables` and `history` are empty because this node's archive lacks the saga. Only
    /// the response to a repeated start can lack them.
    pub lacks_history: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaOperationQuery {
    /// Applies the operation although it can create money, lose money or pay twice. Without it,
    /// such an operation is rejected with 409.
    pub allow_unbalanced: bool,
}

/// The kind of name by which a request selects a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SagaNameKind {
    Id,
    BusinessKey,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaSignalQuery {
    /// The kind of name in the path. By default it may be either, unless it is the ID of one saga
    /// and the business key of another.
    pub by: Option<SagaNameKind>,
    /// The tenant of the business key.
    pub tenant: String,
}

/// The result of an accepted signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SagaSignalOutcome {
    /// The saga was waiting for the signal, and has continued.
    #[default]
    Delivered,
    /// The saga will take the signal when it reaches a state that waits for it.
    Kept,
    /// The saga has accepted the same signal with the same value before.
    Repeated,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaSignalReceipt {
    pub outcome: SagaSignalOutcome,
}

/// The execution of one state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaStep {
    /// The step's number. `1.2` repeats step 1, and `1-2` compensates it.
    pub id: String,
    pub state: String,
    pub status: String,
    pub compensation_status: Option<String>,
    pub started_ms: u64,
    pub ended_ms: Option<u64>,
    pub input: Vec<Value>,
    pub output: Option<Value>,
    pub exception: Option<SagaException>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaException {
    /// The Java class.
    pub class: String,
    /// The superclasses, if they are known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    pub message: String,
    /// Kind of failure: `Business`, `Connect`, `ConnectTimeout` or `ReadTimeout`.
    pub kind: String,
    /// Error code, such as `Timeout`. Present only if the saga engine raised the exception.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// The saga to which an operation was applied.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaId {
    pub id: String,
}

/// The layout of a saga definition.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaDrawing {
    pub title: String,
    pub states: Vec<DrawnState>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrawnState {
    pub name: String,
    pub kind: String,
    pub note: String,
    /// The state that compensates this one.
    pub undo: Option<String>,
    /// Whether execution continues with the next state in the list.
    pub goes_on: bool,
    /// Transitions other than the one to the next state in the list.
    pub ways: Vec<DrawnTransition>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrawnTransition {
    pub when: String,
    pub to: Option<String>,
}

/// A saga definition with its source.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaDefinition {
    #[serde(flatten)]
    pub summary: SagaMachine,
    /// The JSON text as it was stored.
    pub text: String,
    pub drawing: SagaDrawing,
    /// The position of this definition in `versions`, from 1.
    pub number: usize,
    /// The `Version` of each stored definition with this name, the oldest first.
    pub versions: Vec<String>,
    /// The value for `expected_version`, which identifies the newest definition with this name.
    pub latest_version: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaFinding {
    /// `error` or `warning`.
    pub severity: String,
    pub rule: String,
    pub line: Option<usize>,
    pub column: Option<usize>,
    pub message: String,
    /// The steps that lead to the problem.
    pub path: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SagaCheck {
    pub findings: Vec<SagaFinding>,
    /// Null if the definition cannot be loaded.
    pub drawing: Option<SagaDrawing>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DefinitionQuery {
    pub tenant: String,
    /// Selects a position in `versions`, from 1. The default is the newest definition.
    pub number: Option<usize>,
}
