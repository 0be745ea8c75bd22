//! Participant calls: sending, results, retries and timeouts
//! (`apache/incubator-seata:saga/seata-saga-spring`, `SpringBeanServiceInvoker.java`).
//!
//! Retries are part of the saga's state here. Seata sleeps on a thread between retries and loses
//! them in a crash.

use std::sync::Arc;

use smallvec::SmallVec;

use super::command::{Args, Call, CallId, Effect, Outcome};
use super::decide;
use super::exception::Exception;
use super::saga::{PendingCall, Saga, WaitState, approximate_json_size};
use super::settle::TaskResult;
use super::status::Status;
use super::step::{QueuedWork, Step};
use crate::lang::{Machine, Retry, StateId, Task, Work};

/// Returns the call for a pending entry, or `None` if the entry is not waiting for a participant's
/// response.
pub(super) fn build_pending_call(
    saga: &Saga,
    machine: &Machine,
    pending: &PendingCall,
    now_ms: u64,
) -> Option<Call> {
    let WaitState::Answer(deadline_ms) = pending.waits else {
        return None;
    };

    let record = saga.records.get(pending.record as usize)?;
    let state = machine.state(record.state);
    let Work::Service(service) = &state.task()?.work else {
        return None;
    };

    Some(Call {
        id: CallId {
            saga: saga.key,
            number: pending.number,
        },
        saga: Arc::clone(&saga.id),
        service: Arc::clone(service),
        element: record.element_index(),
        args: match &*record.input {
            [argument] => Args::from([Arc::clone(argument)]),
            arguments => arguments.into(),
        },
        attempt: pending.attempt,
        is_compensation: record.compensates.is_some(),
        left_ms: deadline_ms.saturating_sub(now_ms),
    })
}

impl Step<'_> {
    pub fn start_first_attempt(&mut self, record: u32, task: &Task, is_detached: bool) {
        let retries = vec![0; task.retry.len()];
        self.send_attempt(PendingCall {
            record,
            number: 0,
            attempt: 0,
            retries,
            is_doubtful: false,
            epoch: 0,
            waits: WaitState::Child,
            is_detached,
            thrown: None,
        });
    }

    /// Sends the next attempt of a pending call.
    fn send_attempt(&mut self, mut pending: PendingCall) {
        pending.number = self.saga.calls;
        self.saga.calls = self.saga.calls.wrapping_add(1);
        pending.attempt += 1;
        pending.epoch = self.shared.epoch;
        let deadline_ms = self.shared.now_ms + self.shared.config.call_timeout_ms;
        pending.waits = WaitState::Answer(deadline_ms);
        if let Some(call) =
            build_pending_call(self.saga, self.machine, &pending, self.shared.now_ms)
        {
            self.shared.effects.push(Effect::Call(call));
        }
        self.shared.arm_timer(self.saga, deadline_ms);
        self.saga.pending.push(pending);
    }

    /// Applies the outcome of a call. Returns false if the saga no longer waits for it.
    pub fn apply_call_outcome(&mut self, number: u32, outcome: Outcome) -> bool {
        let is_awaited = |candidate: &PendingCall| {
            candidate.number == number && matches!(candidate.waits, WaitState::Answer(_))
        };
        let Some(mut pending) = self.saga.take_pending(is_awaited) else {
            return false;
        };

        // Each new leader resends the calls that have no outcome. A connection failure under one
        // leader does not prove that an earlier leader's call was not executed.
        pending.is_doubtful |= pending.epoch != self.shared.epoch;
        let exception = match outcome {
            Outcome::Value(value)
                if approximate_json_size(&value) > self.shared.config.value_bytes_max =>
            {
                Exception::result_too_large()
            }
            Outcome::Value(value) => {
                let output = Some(value).filter(|value| !value.is_null());
                self.finish_call(
                    pending.record,
                    pending.is_detached,
                    TaskResult {
                        output,
                        ..TaskResult::default()
                    },
                );
                return true;
            }
            Outcome::Exception(exception) => exception,
        };

        self.handle_exception(pending, exception);
        true
    }

    /// Handles an expired timer of a pending call: sends a retry, or times the call or wait out.
    pub fn on_call_timer(&mut self, number: u32) {
        let Some(pending) = self
            .saga
            .take_pending(|candidate| candidate.number == number)
        else {
            return;
        };
        match pending.waits {
            WaitState::Pause(_) => self.send_attempt(pending),
            WaitState::Answer(_) => self.handle_exception(pending, Exception::timeout()),
            WaitState::Signal(_) => self.pass_deadline(&pending),
            WaitState::Child => self.saga.pending.push(pending),
        }
    }

    /// Handles a call that has failed: schedules a retry if the first matching `Retry` rule has
    /// attempts left, and otherwise finishes the call with the exception.
    fn handle_exception(&mut self, mut pending: PendingCall, mut exception: Exception) {
        let limit = self.shared.config.value_bytes_max;
        if exception.message.len() > limit {
            let end = (0..=limit)
                .rev()
                .find(|end| exception.message.is_char_boundary(*end));
            exception.message.truncate(end.unwrap_or(0));
        }

        let machine = self.machine;
        let state = self.saga.records[pending.record as usize].state;
        let retry = machine.state(state).task().and_then(|task| {
            let index = task
                .retry
                .iter()
                .position(|retry| retry_applies(retry, &exception))?;
            Some((task, index, &task.retry[index]))
        });

        if let Some((task, index, retry)) = retry
            && pending.retries[index] < retry.attempts_max
        {
            // The final status must reflect that this attempt may have taken effect.
            pending.is_doubtful |= self.may_have_been_executed(task, &exception);

            let until_ms = self
                .shared
                .now_ms
                .saturating_add(retry_delay_ms(retry, pending.retries[index]));
            pending.retries[index] += 1;
            pending.waits = WaitState::Pause(until_ms);
            pending.thrown = Some(exception.into());
            self.shared.arm_timer(self.saga, until_ms);
            self.saga.pending.push(pending);
            return;
        }

        self.finish_call(
            pending.record,
            pending.is_detached,
            TaskResult {
                may_have_executed: pending.is_doubtful,
                ..TaskResult::from_exception(exception)
            },
        );
    }

    fn finish_call(&mut self, record: u32, is_detached: bool, result: TaskResult) {
        if is_detached {
            let record = &mut self.saga.records[record as usize];
            record.output = result.output;
            record.exception = result.exception;
            if !self.saga.is_running {
                // This asynchronous call may have been the last reason to keep the saga.
                self.shared
                    .work
                    .push_back(QueuedWork::Stopped(self.saga.key));
            }
            return;
        }

        let flow = self.apply_task_result(record, result);
        self.run_until_blocked(flow);
    }

    /// Applies the result of the child saga that `record` started.
    pub fn apply_child_result(&mut self, record: u32, result: TaskResult) {
        let is_awaited = |candidate: &PendingCall| {
            candidate.record == record && candidate.waits == WaitState::Child
        };
        if let Some(pending) = self.saga.take_pending(is_awaited) {
            self.finish_call(record, pending.is_detached, result);
        }
    }

    /// Stops waiting for pending calls, which may or may not have been executed. Asynchronous calls
    /// continue.
    pub fn abandon_calls(&mut self) {
        self.abandon_calls_where(|_| true);
        self.saga.run.repeats.clear();
        self.saga.run.forks.clear();
        debug_assert!(
            self.saga
                .records
                .iter()
                .all(|record| record.status != Status::Running || record.is_ignored)
        );
    }

    /// Stops waiting for the pending calls of the states that `is_selected` selects.
    pub fn abandon_calls_where(&mut self, is_selected: impl Fn(StateId) -> bool) {
        if self.saga.pending.is_empty() {
            return;
        }

        let mut kept = SmallVec::new();
        for pending in std::mem::take(&mut self.saga.pending) {
            let state = self.saga.records[pending.record as usize].state;
            if pending.is_detached || !is_selected(state) {
                kept.push(pending);
                continue;
            }

            let record = &mut self.saga.records[pending.record as usize];
            if pending.waits == WaitState::Child
                && record.compensates.is_none()
                && let Some(child) = record.child
            {
                self.shared.work.push_back(QueuedWork::Abandon(child));
            }

            let exception = Exception::timeout();
            let task = self.machine.state(record.state).task();
            let changes_data =
                task.is_none_or(|task| task.is_for_update || task.is_for_compensation);
            record.status = decide::status_from_exception(changes_data, &exception);
            record.ended_ms = Some(self.shared.date_ms());
            let is_call = !matches!(pending.waits, WaitState::Signal(_));
            record.exception = is_call.then(|| exception.into());
        }

        self.saga.pending = kept;
    }
}

/// Returns whether a retry rule applies to an exception. A rule without classes matches network
/// failures.
fn retry_applies(retry: &Retry, exception: &Exception) -> bool {
    if retry.exceptions.is_empty() {
        exception.is_of_network()
    } else {
        retry.exceptions.iter().any(|class| exception.is_a(class))
    }
}

/// Returns the delay before a retry. The first retry waits for the interval, and the n-th retry
/// after it waits interval * rate * n.
fn retry_delay_ms(retry: &Retry, earlier_retries: u32) -> u64 {
    let factor = if earlier_retries == 0 {
        1.0
    } else {
        retry.backoff_rate * f64::from(earlier_retries)
    };
    // The cast saturates.
    (retry.interval_seconds * factor * 1_000.0) as u64
}
