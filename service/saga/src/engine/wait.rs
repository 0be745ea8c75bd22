//! Execution of `Wait` states, and the settlement of payments that complete after their call.

use std::sync::Arc;

use serde_json::Value;

use super::saga::{PendingCall, Record, Saga, WaitState};
use super::settle::TaskResult;
use super::status::Status;
use super::step::{Flow, QueuedWork, Step};
use crate::expr::Root;
use crate::lang::{StateId, StatusWhen, Task, Wait, status_variable};

impl Saga {
    /// Iterates over the records of the `Wait` states in which the saga is, with their deadlines.
    pub(super) fn signal_waits(&self) -> impl Iterator<Item = (u32, u64)> {
        self.pending
            .iter()
            .filter_map(|pending| match pending.waits {
                WaitState::Signal(deadline_ms) => Some((pending.record, deadline_ms)),
                _ => None,
            })
    }
}

/// Returns the status of a payment that a settling state's rules derive from a result. A result
/// that no rule matches leaves the payment pending.
fn reported_status(task: &Task, result: &Value) -> Status {
    let matching = task.status.iter().find(|rule| match &rule.when {
        StatusWhen::Expr(condition) => condition.holds(Root::Value(result)).unwrap_or(false),
        StatusWhen::Exception(_) => false,
    });
    match matching.map(|rule| rule.status) {
        Some(status @ (Status::Succeeded | Status::Failed)) => status,
        _ => Status::Unknown,
    }
}

impl Step<'_> {
    pub fn start_wait(&mut self, record: u32, wait: Wait<'_>) -> Flow {
        let deadline_ms = self.shared.now_ms.saturating_add(wait.timeout_ms);
        self.shared.arm_timer(self.saga, deadline_ms);
        let queued = QueuedWork::Waits(self.saga.key);
        self.add_pending(record, WaitState::Signal(deadline_ms), queued)
    }

    /// Ends the `Wait` state of a record with the value of its signal.
    pub fn receive_signal(&mut self, record: u32, value: Arc<Value>) {
        self.saga.take_pending(|pending| pending.record == record);
        let result = TaskResult {
            output: Some(value),
            ..TaskResult::default()
        };
        let flow = self.apply_task_result(record, result);
        self.run_until_blocked(flow);
    }

    /// Ends a `Wait` state without its signal.
    pub fn pass_deadline(&mut self, pending: &PendingCall) {
        let record = &mut self.saga.records[pending.record as usize];
        record.status = Status::Skipped;
        record.ended_ms = Some(self.shared.date_ms());
        let id = record.state;
        let state = self.machine.state(id);

        // Otherwise a start parameter or an earlier signal would pass for this signal's value.
        for (name, _) in state.task().into_iter().flat_map(|task| &task.output) {
            self.saga.vars.set(name, Value::Null);
        }

        self.current_state = Some(id);
        self.saga.run.last = Some(pending.record);
        let flow = self.follow_transition(id, state.next_after(Status::Skipped));
        self.run_until_blocked(flow);
    }

    /// Updates a payment after the record `number` has got its result. A payment whose call has
    /// succeeded is only pending, and a settling state may then decide it.
    pub fn track_payment(&mut self, number: u32, task: &Task) {
        let record = &mut self.saga.records[number as usize];
        if self.settlements.is_payment(record.state) {
            if record.status == Status::Succeeded {
                record.status = Status::Unknown;
            }
            let variable = status_variable(self.machine.state(record.state));
            let status = Value::from(record.status.name());
            self.saga.vars.set(&variable, status);
        } else if let Some(payment) = self.settlements.settled_by(record.state)
            && record.exception.is_none()
        {
            let result = record.output.as_deref().unwrap_or(&Value::Null);
            let reported = reported_status(task, result);
            self.settle_payment(payment, reported);
        }
    }

    /// Returns the `Wait` state after a payment whose call has an unknown outcome, if the provider
    /// has already reported the result. Repeating the call is then unnecessary, and may be rejected.
    pub fn wait_with_result_of(&self, record: &Record) -> Option<StateId> {
        let payment = self.machine.state(record.state);
        let wait_id = payment.next?;
        let wait = self.machine.state(wait_id).task()?;
        let signal = wait.wait()?.signal;

        // Later states may need the variables that only the call's response assigns.
        let is_open = record.status == Status::Unknown || record.is_doubtful;
        let may_continue = is_open
            && payment.task()?.output.is_empty()
            && self.settlements.settled_by(wait_id) == Some(record.state);

        let mailbox = self.root_mailbox.or(self.saga.mailbox.as_deref())?;
        let is_result = |(name, value): &(String, Arc<Value>)| {
            name == signal && reported_status(wait, value) != Status::Unknown
        };
        (may_continue && mailbox.kept.iter().any(is_result)).then_some(wait_id)
    }

    fn settle_payment(&mut self, payment: StateId, reported: Status) {
        let records = &mut self.saga.records;
        let Some(latest) = records.iter().rposition(|record| record.state == payment) else {
            return;
        };

        // The first final result stays. It also decides the earlier attempts of the same call.
        let is_open = |status, is_doubtful| match status {
            Status::Failed => is_doubtful,
            status => status == Status::Unknown,
        };
        if reported != Status::Unknown {
            for number in 0..records.len() {
                // A cancellation that the provider has rejected leaves the payment pending.
                let may_be_cancelled = records[number].compensation.is_some_and(|cancellation| {
                    records[cancellation as usize].status != Status::Failed
                });
                let record = &mut records[number];
                if record.state == payment
                    && !may_be_cancelled
                    && is_open(record.status, record.is_doubtful)
                {
                    record.status = reported;
                    record.is_doubtful = false;
                    record.is_ignored |= number != latest;
                }
            }
        }

        let status = records[latest].status;
        let variable = status_variable(self.machine.state(payment));
        self.saga.vars.set(&variable, Value::from(status.name()));
        if !matches!(status, Status::Succeeded | Status::Failed) {
            return;
        }

        // The failed attempts to learn the result no longer affect the saga's status.
        let mut has_superseded_exception = records[latest].exception.is_some();
        for record in records {
            if self.settlements.settled_by(record.state) == Some(payment)
                && matches!(record.status, Status::Failed | Status::Unknown)
            {
                record.is_ignored = true;
                has_superseded_exception = true;
            }
        }
        if has_superseded_exception && status == Status::Succeeded {
            self.saga.run.exception = None;
        }
    }
}
