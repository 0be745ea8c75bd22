//! The state of one saga: its position, pending calls and history.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use smallvec::SmallVec;

use super::command::{Args, MachineId, SagaKey};
use super::exception::Exception;
use super::signals::Mailbox;
use super::status::Status;
use crate::expr::Vars;
use crate::lang::{Machine, Money, StateId};

/// Returns whether a field has its default value. Such fields are omitted from snapshots and
/// archives.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// One execution of a saga definition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Saga {
    /// Saga ID.
    pub id: Arc<str>,
    /// Key of the saga within the engine.
    pub key: SagaKey,
    /// Definition that the saga executes.
    pub machine: MachineId,
    /// Tenant that owns the saga.
    pub tenant: Arc<str>,
    /// Business key chosen by the application.
    #[serde(default, skip_serializing_if = "is_default")]
    pub business_key: Option<Arc<str>>,
    /// Parent saga and the index of its record that started this saga.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parent: Option<(SagaKey, u32)>,
    /// Number of ancestors.
    #[serde(default, skip_serializing_if = "is_default")]
    pub depth: u32,
    /// Start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Time when the saga stopped, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended_ms: Option<u64>,
    /// Execution status.
    pub status: Status,
    /// Compensation status, or `None` if compensation has not started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compensation: Option<Status>,
    /// Whether the saga is running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_running: bool,
    /// Current variables.
    pub vars: Vars,
    /// Exception that made the saga fail.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exception: Option<Box<Exception>>,
    /// History of executed states, oldest first.
    pub records: Vec<Record>,
    /// Scheduled automatic recovery, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recovery: Option<Recovery>,
    /// Engine time at which the saga times out, in milliseconds.
    pub deadline_ms: u64,
    /// Whether the saga has timed out.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_timed_out: bool,
    /// Engine time at which the ended saga is removed, in milliseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaves_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) armed_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) thrown: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) sequence: u32,
    pub(super) calls: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) run: Run,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) pending: SmallVec<[PendingCall; 1]>,
    /// Hash of the start request. It is 0 in a child saga, and if an earlier release started it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) input_hash: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) mailbox: Option<Box<Mailbox>>,
    /// Whether an operator has closed the saga before it had finished.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_forgotten: bool,
    /// Whether an operator has forced a compensation, which then omits the steps that have none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_compensation_forced: bool,
    /// The number of registered definitions when a root saga first waited, or 0. Later versions do
    /// not apply to its sub-sagas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) definition_count: u32,
    /// The wall time of the restore after which an operator has let the saga continue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) confirmed_restore_ms: Option<u64>,
    /// Whether the saga waits for an operator's command, because of a restore.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_held: bool,
}

/// Scheduled automatic recovery of an unsuccessful saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// Engine time of the next attempt, in milliseconds.
    pub due_ms: u64,
    /// Number of attempts so far.
    pub tries: u32,
    /// Whether the next attempt retries forward instead of compensating.
    pub is_forward: bool,
    /// Reason why the last attempt was rejected.
    pub refused: Option<String>,
}

/// One execution of a state in a saga's history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// State that was executed.
    pub state: StateId,
    /// Index and value of the element, if the state is a loop.
    #[serde(default, skip_serializing_if = "is_default")]
    pub element: Option<(u32, Arc<Value>)>,
    /// Status of this execution.
    pub status: Status,
    /// Start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// End time, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended_ms: Option<u64>,
    /// Index of the record that this one compensates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compensates: Option<u32>,
    /// Index of the record that this one retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: Option<u32>,
    /// Index of the record of the latest compensation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub compensation: Option<u32>,
    /// Whether the record was superseded by a retry and no longer affects the saga's status.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_ignored: bool,
    /// First sequence value that the input expressions generated, used as the state's business key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub business_key: Option<String>,
    /// Arguments of the call.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input: Args,
    /// Value that the call returned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub output: Option<Arc<Value>>,
    /// Exception that the call threw.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exception: Option<Box<Exception>>,
    /// Child saga that the state started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub child: Option<SagaKey>,
    /// Whether an earlier execution of the state may have taken effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_doubtful: bool,
}

impl Record {
    /// Returns the name of the state. For a loop, the element's index is appended
    /// (`LoopTaskUtils.java`).
    #[must_use]
    pub fn name(&self, machine: &Machine) -> String {
        let name = &machine.state(self.state).name;
        match &self.element {
            Some((index, _)) => format!("{name}-loop-{index}"),
            None => name.to_string(),
        }
    }

    pub(super) fn element_index(&self) -> Option<u32> {
        self.element.as_ref().map(|(index, _)| *index)
    }

    /// Returns whether the saga continues after this record instead of repeating its state.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.status, Status::Succeeded | Status::Skipped)
    }

    /// Returns whether this is a credit of which an earlier attempt may have been paid.
    pub(super) fn is_doubtful_credit(&self, machine: &Machine) -> bool {
        self.is_doubtful && machine.state(self.state).money == Some(Money::Credit)
    }
}

impl Saga {
    /// Returns whether the saga has stopped with a definite outcome.
    pub(super) fn is_finished(&self) -> bool {
        let is_definite =
            self.status != Status::Unknown || self.compensation == Some(Status::Succeeded);
        !self.is_running && self.recovery.is_none() && is_definite
    }

    /// Returns the status of a record's latest compensation.
    #[must_use]
    pub fn compensation_of(&self, record: &Record) -> Option<Status> {
        let compensation = self.records.get(record.compensation? as usize)?;
        Some(compensation.status)
    }

    /// Returns the ID of a record in Seata's format: `1.2` for a retry and `1-2` for a
    /// compensation.
    #[must_use]
    pub fn record_id(&self, number: u32) -> String {
        let Some(record) = self.records.get(number as usize) else {
            return String::new();
        };

        let count_matching = |origin: &dyn Fn(&Record) -> bool| {
            self.records[..=number as usize]
                .iter()
                .filter(|other| origin(other))
                .count()
        };

        if let Some(origin) = record.compensates {
            let count = count_matching(&|other| other.compensates == Some(origin));
            return format!("{}-{count}", self.record_id(origin));
        }

        match record.retries {
            Some(_) => {
                let mut origin = number;
                let mut count = 0_usize;
                while let Some(previous) = self
                    .records
                    .get(origin as usize)
                    .and_then(|entry| entry.retries)
                    && previous < origin
                {
                    origin = previous;
                    count += 1;
                }
                format!("{origin}.{count}")
            }
            None => number.to_string(),
        }
    }

    /// Removes and returns the first pending entry that `is_selected` selects. The last entry takes
    /// its position.
    pub(super) fn take_pending(
        &mut self,
        is_selected: impl Fn(&PendingCall) -> bool,
    ) -> Option<PendingCall> {
        let position = self.pending.iter().position(is_selected)?;
        let last = self.pending.pop()?;
        Some(match self.pending.get_mut(position) {
            Some(pending) => std::mem::replace(pending, last),
            None => last,
        })
    }

    /// Returns the number of pending calls, including delayed retries, child sagas and signals.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// Returns the failed calls that a `Retry` rule of their state is retrying.
    pub(crate) fn retried_calls(&self) -> impl Iterator<Item = RetriedCall<'_>> {
        self.pending.iter().filter_map(|pending| {
            Some(RetriedCall {
                record: pending.record,
                failures: pending.retries.iter().sum(),
                due_ms: match pending.waits {
                    WaitState::Pause(due_ms) => Some(due_ms),
                    WaitState::Answer(_) | WaitState::Child | WaitState::Signal(_) => None,
                },
                thrown: pending.thrown.as_deref()?,
            })
        })
    }

    /// Returns the number of participant calls in flight.
    #[must_use]
    pub fn open_calls(&self) -> usize {
        let is_open = |entry: &&PendingCall| matches!(entry.waits, WaitState::Answer(_));
        self.pending.iter().filter(is_open).count()
    }
}

/// A failed call that is being retried.
pub(crate) struct RetriedCall<'a> {
    pub record: u32,
    pub failures: u32,
    /// Time of the next attempt, or `None` while an attempt is in flight.
    pub due_ms: Option<u64>,
    pub thrown: &'a Exception,
}

/// Operation that started the saga's current run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Operation {
    #[default]
    Start,
    Forward,
    Compensate,
}

/// State of the saga's current run, from a start, forward or compensate operation until the saga
/// stops.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Run {
    #[serde(default, skip_serializing_if = "is_default")]
    pub operation: Operation,
    /// Whether automatic recovery started the run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_automatic: bool,
    /// Exception of the last state that threw one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exception: Option<Box<Exception>>,
    /// Whether the run reached a `Fail` state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_failed: bool,
    /// Compensation in progress, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub undoing: Option<ActiveCompensation>,
    /// Index of the most recent record.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last: Option<u32>,
    /// Index of the record that the forward operation retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retried: Option<u32>,
    /// Loops in progress. There can be one for each branch of a fork.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repeats: Vec<ActiveLoop>,
    /// Forks in progress, outermost first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forks: Vec<ActiveFork>,
}

/// A fork in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ActiveFork {
    pub fork: StateId,
    /// Start states of the queued branches. The next one is last.
    pub waiting: Vec<StateId>,
    pub active: u32,
    pub deadline_ms: Option<u64>,
    /// First exception that ended a branch.
    pub exception: Option<Box<Exception>>,
    pub is_thrown: bool,
    /// State outside the fork to which a branch wants to continue instead of the join.
    pub route: Option<StateId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ActiveCompensation {
    /// State at which the saga continues after compensation.
    pub next: Option<StateId>,
    /// Records that remain to be compensated. The next one is last.
    pub stack: Vec<u32>,
    /// Latest record of each compensation state.
    pub done: Vec<(StateId, u32)>,
    pub has_started: bool,
}

/// A loop in progress (`LoopContextHolder.java`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ActiveLoop {
    pub state: StateId,
    pub collection: Vec<Arc<Value>>,
    /// Elements that have not started. The next one is last.
    pub waiting: Vec<u32>,
    /// Elements to retry regardless of the completion condition. The next one is last.
    pub again: Vec<u32>,
    pub to_start: u32,
    pub parallel: u32,
    pub active: u32,
    pub completed: u32,
    pub has_failed: bool,
    pub is_satisfied: bool,
    pub members: Vec<LoopMember>,
    /// Error that fails the saga when the loop ends.
    pub error: Option<Box<Exception>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LoopMember {
    pub record: u32,
    pub exception: Option<Box<Exception>>,
    pub route: Option<StateId>,
}

/// A call, delayed retry, child saga or signal that a saga is waiting for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PendingCall {
    pub record: u32,
    /// Sequence number of the call attempt, or of the wait for a child saga.
    pub number: u32,
    pub attempt: u32,
    /// Number of times that each `Retry` rule was applied.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: Vec<u32>,
    /// Whether an earlier attempt may have been executed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_doubtful: bool,
    /// Leader epoch in which the call was sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u64,
    pub waits: WaitState,
    /// Whether the call is asynchronous, so that the saga continues without its result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_detached: bool,
    /// Exception of the last attempt. Used only for display.
    #[serde(default, skip_serializing_if = "is_default")]
    pub thrown: Option<Box<Exception>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WaitState {
    /// Waits for a response until the given deadline.
    Answer(u64),
    /// Waits until the given time to retry the call.
    Pause(u64),
    /// Waits for the child saga of the record.
    Child,
    /// Waits for a signal until the given deadline.
    Signal(u64),
}

impl WaitState {
    pub fn due_ms(self) -> Option<u64> {
        match self {
            Self::Answer(at_ms) | Self::Pause(at_ms) | Self::Signal(at_ms) => Some(at_ms),
            Self::Child => None,
        }
    }
}

/// Maximum nesting depth of a value. Values are cloned, compared and serialized recursively, and a
/// cycle of states could nest one without bound.
const VALUE_DEPTH_MAX: usize = 100;

/// Returns the approximate size of a value as JSON, or `usize::MAX` if it is nested too deeply.
#[inline]
pub(super) fn approximate_json_size(value: &Value) -> usize {
    size_within_depth(value, VALUE_DEPTH_MAX)
}

#[inline]
fn size_within_depth(value: &Value, depth: usize) -> usize {
    match value {
        _ if depth == 0 => usize::MAX,
        Value::Null | Value::Bool(_) => 4,
        Value::Number(_) => 8,
        Value::String(text) => text.len() + 2,
        Value::Array(_) | Value::Object(_) => size_of_container(value, depth - 1),
    }
}

fn size_of_container(value: &Value, depth: usize) -> usize {
    let mut sum = 2_usize;
    match value {
        Value::Array(list) => {
            for value in list {
                let part = size_within_depth(value, depth);
                sum = sum.saturating_add(1).saturating_add(part);
            }
        }
        Value::Object(map) => {
            for (key, value) in map {
                let part = size_within_depth(value, depth);
                sum = sum.saturating_add(key.len() + 4).saturating_add(part);
            }
        }
        _ => {}
    }
    sum
}
