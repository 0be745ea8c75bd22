//! Compensation of completed states, in reverse order
//! (`apache/incubator-seata:saga/seata-saga-engine`, `CompensationTriggerStateHandler.java`,
//! `CompensationHolder.java`, `TaskStateRouter.compensateRoute`).

use super::exception::Code;
use super::saga::{ActiveCompensation, Operation, Record};
use super::status::Status;
use super::step::{Flow, Step};
use crate::lang::{Recover, StateId, Work};

/// A state that has changed data and has no compensation. The message is Seata's.
#[derive(Debug, thiserror::Error)]
#[error(
    "StateMachineInstance[{saga}:{machine}] have a state [{state}] is a service for update data, \
     but no compensateState found."
)]
struct MissingCompensation {
    saga: String,
    machine: String,
    state: String,
}

impl Step<'_> {
    /// Starts compensation. The saga continues at `next` afterwards.
    pub fn trigger_compensation(&mut self, next: Option<StateId>) -> Flow {
        if self.machine.recover == Some(Recover::Pivot)
            && self.saga.run.operation != Operation::Compensate
            && self.is_past_pivot()
        {
            // A credit may already have been spent, so stop and leave the saga to forward recovery.
            self.saga.status = Status::Unknown;
            let exception = self.saga.run.exception.take();
            if exception.is_some() {
                self.saga.exception = exception;
            }
            return self.stop();
        }

        let stack = match self.records_to_compensate() {
            Ok(stack) => stack,
            Err(error) => return self.throw(Code::CompensationNotFound, error.to_string()),
        };

        if stack.is_empty() {
            if self.saga.run.operation == Operation::Compensate
                && !matches!(self.saga.status, Status::Succeeded | Status::Failed)
            {
                // There is nothing to undo, so compensation succeeds. Seata's coordinator would
                // retry forever.
                self.saga.run.undoing = None;
                self.saga.compensation = Some(Status::Running);
            }
            return self.end();
        }

        // The exception that led to the compensation becomes the saga's.
        let exception = self.saga.run.exception.take();
        if exception.is_some() {
            self.saga.exception = exception;
        }
        if self.saga.status == Status::Running {
            self.saga.status = Status::Unknown;
        }

        self.saga.compensation = Some(Status::Running);
        self.saga.run.undoing = Some(ActiveCompensation {
            next,
            stack,
            done: Vec::new(),
            has_started: false,
        });
        Flow::Undo
    }

    /// Returns the records that need compensation, in execution order.
    fn records_to_compensate(&self) -> Result<Vec<u32>, MissingCompensation> {
        let mut records = Vec::new();
        for (number, record) in (0_u32..).zip(&self.saga.records) {
            if !self.needs_compensation(record) {
                continue;
            }
            let Some(task) = self.machine.state(record.state).task() else {
                continue;
            };

            match task.compensate {
                Some(_) => records.push(number),
                None if task.is_for_update && !self.saga.is_compensation_forced => {
                    return Err(MissingCompensation {
                        saga: self.saga.id.to_string(),
                        machine: self.machine.name.to_string(),
                        state: record.name(self.machine),
                    });
                }
                None => {}
            }
        }

        Ok(records)
    }

    /// Returns whether a record may have taken effect and is not yet compensated. This includes
    /// unknown outcomes.
    fn needs_compensation(&self, record: &Record) -> bool {
        let task = self.machine.state(record.state).task();
        let work = task.map(|task| &task.work);
        // The compensation of a credit blocks an earlier attempt whose outcome is unknown.
        let can_block_credit = self.shared.pays_once()
            && record.is_doubtful_credit(self.machine)
            && task.is_some_and(|task| task.compensate.is_some());

        !record.is_ignored
            && record.compensates.is_none()
            && matches!(work, Some(Work::Service(_) | Work::SubMachine(_)))
            && (record.status != Status::Failed || can_block_credit)
            && self.saga.compensation_of(record) != Some(Status::Succeeded)
    }

    /// Starts the next compensation step, unless the previous one failed.
    pub fn compensate_next(&mut self) -> Flow {
        let last = self
            .saga
            .run
            .last
            .map(|last| self.saga.records[last as usize].status);
        let Some(undoing) = &mut self.saga.run.undoing else {
            return self.end();
        };

        if undoing.has_started
            && (self.saga.run.exception.is_some()
                || last.is_some_and(|last| last != Status::Succeeded))
        {
            return self.end();
        }

        let Some(record) = undoing.stack.pop() else {
            let next = undoing.next;
            self.saga.run.undoing = None;
            return match next {
                Some(next) => Flow::Next(next),
                None => self.end(),
            };
        };

        undoing.has_started = true;
        let state = self.saga.records[record as usize].state;
        match self
            .machine
            .state(state)
            .task()
            .and_then(|task| task.compensate)
        {
            Some(compensation) => self.start_task(compensation, None, Some(record)),
            None => self.end(),
        }
    }
}
