//! Read-only views of sagas, for APIs and operators.

use std::ops::ControlFlow;

use serde::Serialize;
use serde_json::{Map, Value};

use super::Start;
use super::log::Shared;
use crate::engine::{Exception, FinalOutcome, MachineId, Saga, SagaRef, Sagas, Status};

/// Summary of a saga, without its history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// Saga ID.
    pub id: String,
    /// Name of the saga definition.
    pub machine: String,
    /// Tenant that owns the saga.
    pub tenant: String,
    /// Business key chosen by the application.
    pub business_key: Option<String>,
    /// Execution status.
    pub status: Status,
    /// Compensation status, or `None` if compensation has not started.
    pub compensation_status: Option<Status>,
    /// Whether the saga is running.
    pub is_running: bool,
    /// Start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// Time when the saga stopped, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Number of records in the saga's history.
    pub states: usize,
    /// Time of the next automatic recovery, in milliseconds since the Unix epoch.
    pub recovers_ms: Option<u64>,
    /// Number of recovery attempts so far.
    pub tries: u32,
    /// Whether the saga is unsuccessful and is being recovered or needs an operator.
    pub stuck: bool,
    /// Description of the latest error.
    pub trouble: Option<String>,
    /// Retry progress, if a `Retry` rule is retrying a failed call.
    pub retry: Option<RetryView>,
    /// Whether the saga is in the archive. It must be reloaded before any operation.
    pub is_archived: bool,
}

/// Progress of a call that is being retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RetryView {
    /// Number of failed attempts.
    pub failures: u32,
    /// Time of the next attempt in milliseconds since the Unix epoch, or `None` while an attempt is
    /// in flight.
    pub due_ms: Option<u64>,
}

/// Numbers of root sagas and of calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of sagas held by the engine.
    pub living: u64,
    /// Number of running sagas.
    pub running: u64,
    /// Number of unsuccessful sagas that are being recovered or need an operator.
    pub stuck: u64,
    /// Number of participant calls in flight.
    pub calls: u64,
}

/// A saga with its variables and history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SagaView {
    /// Summary of the saga.
    #[serde(flatten)]
    pub summary: Summary,
    /// Current variables.
    pub variables: Map<String, Value>,
    /// Executed states, oldest first.
    pub history: Vec<RecordView>,
}

impl std::ops::Deref for SagaView {
    type Target = Summary;

    fn deref(&self) -> &Summary {
        &self.summary
    }
}

/// One execution of a state in a saga's history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RecordView {
    /// Record ID. `1.2` is a retry of record 1, and `1-2` is a compensation of it.
    pub id: String,
    /// Name of the state.
    pub state: String,
    /// Status of this execution.
    pub status: Status,
    /// Status of the latest compensation of this record.
    pub compensation_status: Option<Status>,
    /// Start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// End time, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Arguments of the call.
    pub input: Vec<Value>,
    /// Value that the call returned.
    pub output: Option<Value>,
    /// Exception that the call threw. During retries, the exception of the last attempt.
    pub exception: Option<Exception>,
}

/// Returns whether a saga is unsuccessful and is being recovered or needs an operator.
pub(super) fn is_stuck(saga: &Saga) -> bool {
    let is_undone = saga.compensation == Some(Status::Succeeded);
    let is_in_doubt = !saga.is_running && saga.status == Status::Unknown && !is_undone;
    is_in_doubt || saga.recovery.is_some() || saga.is_held
}

/// Returns whether a saga or one of its sub-sagas is in a `Wait` state.
pub(super) fn is_waiting(saga: SagaRef<'_>, sagas: &Sagas) -> bool {
    saga.active()
        .is_none_or(|saga| !sagas.open_waits(saga).is_empty())
}

pub(super) fn machine_name(machine: MachineId, sagas: &Sagas) -> &str {
    sagas.machine(machine).map_or("", |machine| &machine.name)
}

impl Counts {
    /// Returns the counts, and the number of root sagas that wait for a signal.
    pub(crate) fn with_waiting(shared: &Shared) -> (Self, u64) {
        let mut counts = Self::default();
        let mut waiting = 0;
        shared.scan(|saga, sagas| {
            let active = saga.active();
            counts.calls += active.map_or(0, Saga::open_calls) as u64;
            if saga.is_root() {
                counts.living += 1;
                counts.running += u64::from(active.is_none_or(|saga| saga.is_running));
                counts.stuck += u64::from(active.is_some_and(is_stuck));
                waiting += u64::from(is_waiting(saga, sagas));
            }
            ControlFlow::Continue(())
        });
        (counts, waiting)
    }
}

impl Summary {
    pub(super) fn new(saga: &Saga, sagas: &Sagas) -> Self {
        let thrown = saga
            .records
            .iter()
            .rev()
            .find_map(|record| record.exception.as_deref());
        let retried = saga.retried_calls().next();
        let last_error = retried
            .as_ref()
            .map(|call| call.thrown)
            .or(saga.exception.as_deref())
            .or(thrown);
        let rejection = saga
            .recovery
            .as_ref()
            .and_then(|recovery| recovery.refused.clone());

        Self {
            id: saga.id.to_string(),
            machine: machine_name(saga.machine, sagas).to_owned(),
            tenant: saga.tenant.to_string(),
            business_key: saga.business_key.as_ref().map(ToString::to_string),
            status: saga.status,
            compensation_status: saga.compensation,
            is_running: saga.is_running,
            started_ms: saga.started_ms,
            ended_ms: saga.ended_ms,
            states: saga.records.len(),
            recovers_ms: saga
                .recovery
                .as_ref()
                .map(|recovery| sagas.date_ms(recovery.due_ms)),
            tries: saga.recovery.as_ref().map_or(0, |recovery| recovery.tries),
            stuck: is_stuck(saga),
            trouble: rejection.or_else(|| last_error.map(|exception| exception.message.clone())),
            retry: retried.map(|call| RetryView {
                failures: call.failures,
                due_ms: call.due_ms.map(|due_ms| sagas.date_ms(due_ms)),
            }),
            is_archived: false,
        }
    }

    pub(super) fn mark_archived(self) -> Self {
        Self {
            is_archived: true,
            ..self
        }
    }
}

impl SagaView {
    /// Returns the view of a saga of which only the outcome and the repeated start are known.
    pub(super) fn of_remembered(start: Start, outcome: FinalOutcome) -> Self {
        let summary = Summary {
            id: start.id,
            machine: start.machine,
            tenant: start.tenant,
            business_key: start.business_key.filter(|key| !key.trim().is_empty()),
            status: outcome.status,
            compensation_status: outcome.compensation,
            is_running: false,
            started_ms: outcome.started_ms,
            ended_ms: Some(outcome.ended_ms),
            states: 0,
            recovers_ms: None,
            tries: 0,
            stuck: false,
            trouble: None,
            retry: None,
            is_archived: true,
        };
        Self {
            summary,
            variables: Map::new(),
            history: Vec::new(),
        }
    }

    pub(super) fn has_outcome(&self, outcome: FinalOutcome) -> bool {
        (self.started_ms, self.ended_ms) == (outcome.started_ms, Some(outcome.ended_ms))
            && (self.status, self.compensation_status) == (outcome.status, outcome.compensation)
    }

    pub(super) fn new(saga: &Saga, sagas: &Sagas) -> Self {
        let machine = sagas.machine(saga.machine);
        let thrown = |number| {
            let retried = saga.retried_calls().find(|call| call.record == number);
            retried.map(|call| call.thrown)
        };

        let record = |(number, record): (u32, &crate::engine::Record)| RecordView {
            id: saga.record_id(number),
            state: machine.map_or_else(String::new, |machine| record.name(machine)),
            status: record.status,
            compensation_status: saga.compensation_of(record),
            started_ms: record.started_ms,
            ended_ms: record.ended_ms,
            input: record
                .input
                .iter()
                .map(|value| Value::clone(value))
                .collect(),
            output: record.output.as_deref().cloned(),
            exception: record.exception.as_deref().or(thrown(number)).cloned(),
        };

        Self {
            summary: Summary::new(saga, sagas),
            variables: saga.vars.to_map(),
            history: (0..).zip(&saga.records).map(record).collect(),
        }
    }
}
