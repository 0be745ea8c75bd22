//! The compiled form of a saga definition, with names resolved and expressions parsed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Warning;
use crate::engine::Status;
use crate::expr::{Expr, Program, Template};

/// Identifier of a state: its index in [`Machine::states`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateId(pub u16);

/// MD5 hash of a definition's source. It distinguishes definitions with the same name and version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 16]);

impl Digest {
    /// Computes the digest of a definition's source.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self(md5::compute(text).0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Recovery strategy for a saga that does not succeed or times out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recover {
    /// The saga is compensated when it times out.
    Compensate,
    /// The saga is retried forward, even after it times out.
    Forward,
    /// The saga is compensated until its first credit is called. After that it is retried forward,
    /// unless every credit has definitely failed.
    Pivot,
}

/// A compiled saga definition, which Seata calls a state machine.
#[derive(Debug)]
pub struct Machine {
    /// Name of the definition. Together with the tenant and the version, it identifies the
    /// definition.
    pub name: Arc<str>,
    /// Human-readable description.
    pub comment: Option<String>,
    /// Free-form version string.
    pub version: String,
    /// Source from which the definition was loaded.
    pub text: Arc<str>,
    /// Digest of the source.
    pub digest: Digest,
    /// Start state.
    pub start: StateId,
    /// Recovery strategy. `None` behaves like `Compensate`.
    pub recover: Option<Recover>,
    /// Value of `IsPersist`: whether the history is stored.
    pub is_persist: bool,
    /// Whether a retried state overwrites its history record instead of adding one.
    pub retry_updates: Option<bool>,
    /// Whether a retried compensation overwrites its history record instead of adding one.
    pub compensation_updates: Option<bool>,
    /// The `Extensions` attribute, which Seata ignores and Diwan uses for its own settings.
    pub extensions: Option<Value>,
    /// All states in source order, followed by generated states.
    pub states: Vec<State>,
    /// State IDs by name.
    pub by_name: BTreeMap<Arc<str>, StateId>,
    /// For each state, the innermost fork whose branch contains it.
    pub forks: Vec<Option<StateId>>,
    /// For each state generated from a `Parallel`, the name of its source state.
    pub copies: BTreeMap<String, String>,
    /// Warnings found while loading.
    pub warnings: Vec<Warning>,
}

impl Machine {
    /// Returns the state with this ID, which must belong to this definition.
    #[must_use]
    pub fn state(&self, id: StateId) -> &State {
        &self.states[usize::from(id.0)]
    }

    /// Returns the innermost fork whose branch contains the state.
    #[must_use]
    pub fn fork_of(&self, id: StateId) -> Option<StateId> {
        self.forks.get(usize::from(id.0)).copied().flatten()
    }

    /// Returns the outermost fork whose branch contains the state.
    pub(crate) fn outermost_fork_of(&self, id: StateId) -> Option<StateId> {
        std::iter::successors(self.fork_of(id), |fork| self.fork_of(*fork)).last()
    }
}

/// A state of a saga definition.
#[derive(Debug)]
pub struct State {
    /// Name of the state.
    pub name: Arc<str>,
    /// Human-readable description.
    pub comment: Option<String>,
    /// State that follows this one.
    pub next: Option<StateId>,
    /// The `Extensions` attribute, which Seata ignores and Diwan uses for its own settings.
    pub extensions: Option<Map<String, Value>>,
    /// Debit or credit declared in the extensions.
    pub money: Option<Money>,
    /// Type of the state, with its type-specific attributes.
    pub kind: StateKind,
}

impl State {
    /// Returns the task, if this is a task state.
    #[must_use]
    pub fn task(&self) -> Option<&Task> {
        match &self.kind {
            StateKind::Task(task) => Some(task),
            _ => None,
        }
    }
}

/// Effect of a state on an account (`Extensions: {"effect": "debit" | "credit", "account": EXPR,
/// "amount": EXPR}`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Money {
    /// Withdraws money from an account.
    Debit,
    /// Adds money to an account, where it may be spent immediately.
    Credit,
}

/// Type of a state.
#[derive(Debug)]
pub enum StateKind {
    /// Calls a service, runs a script, runs a child saga or waits for a signal.
    Task(Box<Task>),
    /// Selects the next state by conditions.
    Choice(Choice),
    /// Starts compensation.
    CompensationTrigger,
    /// Ends the saga successfully.
    Succeed,
    /// Ends the saga as failed.
    Fail {
        /// Machine-readable error code.
        code: Option<String>,
        /// Human-readable error message.
        message: Option<String>,
    },
    /// Runs several branches concurrently.
    Fork(Fork),
    /// Waits for the branches of a fork.
    Join,
}

/// A state that runs branches concurrently until they reach a `Join` (`apache/incubator-seata` pull
/// request 5847, not in any release).
#[derive(Debug)]
pub struct Fork {
    /// The first state of each branch.
    pub branches: Vec<StateId>,
    /// Maximum number of concurrent branches.
    pub parallel: u32,
    /// Time for which the join waits for the branches, in milliseconds.
    pub await_timeout_ms: Option<u64>,
    /// The `Join` state at which the branches meet.
    pub join: StateId,
    /// States of each branch, including those of nested forks, sorted by ID.
    pub states: Vec<Vec<StateId>>,
    /// Whether the fork is a `Parallel` state. Each branch is then a single task, whose `Catch`
    /// transition leaves the whole fork.
    pub is_parallel: bool,
    /// Variables assigned from the list of branch results, which is in branch order.
    pub output: Vec<(Arc<str>, Template)>,
}

/// A state that selects the next state by conditions.
#[derive(Debug)]
pub struct Choice {
    /// Conditions and their target states. The first true condition applies.
    pub choices: Vec<(Expr, StateId)>,
    /// Target state if no condition is true.
    pub default: Option<StateId>,
}

/// A state that calls a service, runs a script or runs a child saga.
#[derive(Debug)]
pub struct Task {
    /// Work that the task performs.
    pub work: Work,
    /// State that compensates this task.
    pub compensate: Option<StateId>,
    /// Whether the task compensates another task.
    pub is_for_compensation: bool,
    /// Whether the task modifies data and may need compensation.
    pub is_for_update: bool,
    /// Value of `IsPersist`: whether the task appears in the history.
    pub is_persist: bool,
    /// Whether a retry overwrites the task's history record. `None` uses the definition's setting.
    pub retry_updates: Option<bool>,
    /// Whether a retried compensation overwrites its history record. `None` uses the definition's
    /// setting.
    pub compensation_updates: Option<bool>,
    /// Retry rules.
    pub retry: Vec<Retry>,
    /// Transitions for exceptions.
    pub catch: Vec<Catch>,
    /// Arguments of the call.
    pub input: Vec<Template>,
    /// Variables assigned from the result.
    pub output: Vec<(Arc<str>, Template)>,
    /// Rules that map the outcome to a status. The first match applies.
    pub status: Vec<StatusRule>,
    /// Loop that runs the task once for each element of a collection.
    pub repeat: Option<Loop>,
    /// Timeout and headers, if the task calls a participant.
    pub call: super::CallSettings,
}

/// Work that a task performs.
#[derive(Debug)]
pub enum Work {
    /// Calls a participant, unless the task is a [`super::Wait`].
    Service(Arc<Service>),
    /// Evaluates a script.
    Script(Script),
    /// Runs the named definition as a child saga.
    SubMachine(Arc<str>),
    /// Compensates a child saga.
    CompensateSubMachine,
}

/// Target of a participant call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Name of the calling state.
    pub state: Arc<str>,
    /// Service name.
    pub name: Arc<str>,
    /// Method name.
    pub method: Arc<str>,
    /// Invocation type (`ServiceType`). The default is `SpringBean`.
    pub kind: Arc<str>,
    /// Java class names of the parameters.
    pub parameter_types: Option<Vec<String>>,
    /// Whether the saga continues without waiting for the response.
    pub is_async: bool,
}

/// The script of a script task.
#[derive(Debug)]
pub struct Script {
    /// Name of the script language.
    pub language: String,
    /// Parsed script.
    pub program: Program,
}

/// A rule for retrying a failed call.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// Exception classes to retry. If empty, network failures are retried.
    pub exceptions: Vec<Arc<str>>,
    /// Delay before the first retry, in seconds.
    pub interval_seconds: f64,
    /// Maximum number of retries, not counting the first attempt.
    pub attempts_max: u32,
    /// Backoff rate. The n-th retry after the first waits `interval * rate * n`.
    pub backoff_rate: f64,
}

/// A transition that is taken when a task throws an exception.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Catch {
    /// Exception classes to catch.
    pub exceptions: Vec<Arc<str>>,
    /// Target state. If `None`, the saga continues with the task's normal next state.
    pub next: Option<StateId>,
}

/// A rule that maps the outcome of a task to a status.
#[derive(Debug)]
pub struct StatusRule {
    /// Condition under which the rule applies.
    pub when: StatusWhen,
    /// Status that the rule assigns.
    pub status: Status,
}

/// Condition of a status rule.
#[derive(Debug)]
pub enum StatusWhen {
    /// An expression on the result is true.
    Expr(Expr),
    /// The task threw an exception of this class.
    Exception(Arc<str>),
}

/// A loop that runs a task once for each element of a collection.
#[derive(Debug)]
pub struct Loop {
    /// Maximum number of elements processed concurrently.
    pub parallel: u32,
    /// Collection to iterate over.
    pub collection: Template,
    /// Name of the variable that holds the current element.
    pub element: Arc<str>,
    /// Name of the variable that holds the current index.
    pub index: Arc<str>,
    /// Condition that stops further elements from being started.
    pub completion: Expr,
}
