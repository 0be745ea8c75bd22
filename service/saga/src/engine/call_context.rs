//! Facts about a pending call that a host needs to build its request. They are derived from the
//! saga's history, so every leader and every release obtains the same ones.

use std::sync::Arc;

use serde_json::Value;

use super::command::Call;
use super::saga::{Record, Saga};
use super::sagas::Sagas;
use super::status::Status;
use super::task::loop_variable_overrides;
use crate::expr::{EvalError, Sequence};
use crate::lang::{Machine, Task};

/// The name and the value of a header.
type Header<'a> = (&'a str, Arc<Value>);

/// A pending call in its saga.
pub struct CallContext<'a> {
    saga: &'a Saga,
    machine: &'a Machine,
    /// Index of the call's record in the history.
    number: usize,
    /// The state that makes the call.
    pub task: &'a Task,
}

impl Sagas {
    /// Returns the context of a call, or `None` if no saga waits for it.
    #[must_use]
    pub fn call_context(&self, call: &Call) -> Option<CallContext<'_>> {
        let saga = self
            .by_key(call.id.saga)
            .filter(|candidate| candidate.id == call.saga)?;
        let pending = saga
            .pending
            .iter()
            .find(|candidate| candidate.number == call.id.number)?;
        let number = pending.record as usize;
        let machine = self.machine(saga.machine)?;
        let task = machine.state(saga.records.get(number)?.state).task()?;

        Some(CallContext {
            saga,
            machine,
            number,
            task,
        })
    }
}

impl CallContext<'_> {
    /// Returns a key that is the same for all retries and recoveries of one operation. It differs
    /// between sagas, states, loop elements, passes of a cycle, and a call and its compensation.
    #[must_use]
    pub fn idempotency_key(&self) -> String {
        match self.compensated_key() {
            Some(key) => format!("{key}-compensation"),
            None => self.key_of(self.number),
        }
    }

    /// Returns the key of the operation that this call compensates, if it is a compensation.
    #[must_use]
    pub fn compensated_key(&self) -> Option<String> {
        let compensated = self.saga.records[self.number].compensates?;
        Some(self.key_of(compensated as usize))
    }

    /// Evaluates the state's headers.
    ///
    /// # Errors
    ///
    /// Returns the name of a header whose expression cannot be evaluated, and the reason.
    pub fn headers(&self) -> Result<Vec<Header<'_>>, (&str, EvalError)> {
        let Self { saga, machine, .. } = self;
        let record = &saga.records[self.number];
        let element = record.element.as_ref();
        let overrides =
            loop_variable_overrides(saga, machine, record.state, element, record.compensates);

        let headers = self.task.call.headers.iter().map(|(name, template)| {
            let mut sequence = Sequence {
                saga: &saga.id,
                next: &mut 0,
                first: None,
            };
            match template.of_vars(&saga.vars, &overrides, &mut sequence) {
                Ok(value) => Ok((name.as_str(), value)),
                Err(error) => Err((name.as_str(), error)),
            }
        });
        headers.collect()
    }

    fn key_of(&self, number: usize) -> String {
        let records = &self.saga.records;
        let record = &records[number];

        // An execution with an unknown outcome is continued by the next one, unless it was undone.
        let is_finished = |earlier: &Record| {
            let compensation = earlier.compensation.map(|other| other as usize);
            let is_undone = compensation
                .is_some_and(|other| other < number && records[other].status == Status::Succeeded);
            let is_decided = !matches!(earlier.status, Status::Unknown | Status::Running);
            is_undone || is_decided && !earlier.is_ignored
        };
        let finished_count = records[..number]
            .iter()
            .filter(|other| {
                other.state == record.state && other.element_index() == record.element_index()
            })
            .filter(|other| other.compensates.is_none() && is_finished(other))
            .count();

        // The start time distinguishes a saga from an earlier one with the same ID.
        let identity = serde_json::json!([
            self.saga.id,
            self.saga.started_ms,
            record.name(self.machine),
            finished_count
        ]);
        hex::encode(md5::compute(identity.to_string()).0)
    }
}
