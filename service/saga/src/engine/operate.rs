//! Operations on a stopped saga: forward and compensate
//! (`apache/incubator-seata:saga/seata-saga-engine`, `ProcessCtrlStateMachineEngine.java`).

use serde_json::{Map, Value};

use super::command::Refused;
use super::exception::{Code, Exception};
use super::saga::{Operation, Record, Run};
use super::status::Status;
use super::step::{Flow, Step};
use crate::lang::Work;

/// Callback that returns the compensation status of the child saga that a record started.
pub(super) type ChildCompensation<'a> = &'a dyn Fn(&Record) -> Option<Status>;

impl Step<'_> {
    /// Resumes the saga at the state where it stopped, or after that state if it succeeded or
    /// `skip` is set.
    pub fn resume_forward(
        &mut self,
        params: Map<String, Value>,
        skip: bool,
        child_compensation: ChildCompensation<'_>,
    ) -> Result<Flow, Refused> {
        // A saga that has succeeded has nothing to resume.
        if self.saga.status == Status::Succeeded && self.saga.compensation.is_none() {
            return Ok(Flow::Wait);
        }
        if self.saga.is_running {
            return Err(Refused::Running(self.saga.id.to_string()));
        }
        if !matches!(
            self.saga.status,
            Status::Failed | Status::Unknown | Status::Running
        ) {
            return Err(self.cannot_forward("its status allows only compensation"));
        }
        if self.saga.records.is_empty() {
            return Err(self.cannot_forward("it has not executed any state"));
        }

        let mut last = self.last_forward_record(child_compensation)?;
        let machine = self.machine;
        let state = self.saga.records[last as usize].state;
        if let Some(fork) = machine.outermost_fork_of(state) {
            self.start_new_run(params, Operation::Forward);
            self.saga.status = Status::Running;
            return Ok(self.resume_fork(fork, skip));
        }

        if !skip && let Some(wait) = self.wait_with_result_of(&self.saga.records[last as usize]) {
            self.start_new_run(params, Operation::Forward);
            self.saga.status = Status::Running;
            return Ok(Flow::Next(wait));
        }

        let task = machine.state(state).task();

        // A loop resumes at its last element that did not succeed.
        if task.is_some_and(|task| task.repeat.is_some())
            && self.saga.records[last as usize].status == Status::Succeeded
        {
            let unfinished =
                self.saga.records.iter().rposition(|record| {
                    record.state == state && record.status != Status::Succeeded
                });
            if let Some(unfinished) =
                unfinished.and_then(|unfinished| u32::try_from(unfinished).ok())
            {
                last = unfinished;
            }
        }

        let record = &mut self.saga.records[last as usize];
        let last_status = record.status;
        let continues_after = skip || record.is_complete();
        let next = machine.state(state).next_after(match last_status {
            Status::Succeeded => Status::Succeeded,
            _ => Status::Skipped,
        });
        if continues_after && next.is_none() && !skip {
            // The last state is complete and has no successor, so leave the saga unchanged.
            return Ok(Flow::Wait);
        }

        if skip && last_status != Status::Succeeded {
            // A state that definitely failed needs no compensation. Any other may have taken
            // effect.
            record.is_ignored = last_status == Status::Failed;
            record.status = Status::Skipped;
        }

        self.start_new_run(params, Operation::Forward);
        // Unless the saga moves on, the state's next execution is a retry of this record.
        self.saga.run.retried = (!continues_after).then_some(last);
        self.saga.status = Status::Running;
        Ok(match next {
            Some(next) if continues_after => Flow::Next(next),
            None if continues_after => self.end(),
            _ => Flow::Next(state),
        })
    }

    /// Starts compensating the saga. A forced compensation stays forced when it is repeated.
    pub fn compensate(
        &mut self,
        params: Map<String, Value>,
        is_forced: bool,
    ) -> Result<Flow, Refused> {
        if self.saga.compensation == Some(Status::Succeeded) {
            return Ok(Flow::Wait);
        }
        if self.saga.is_running {
            // After a failed compensation, a forward run may wait for as long as any other.
            let run = &self.saga.run;
            let runs_forward = self.shared.pays_once()
                && run.operation == Operation::Forward
                && run.undoing.is_none();
            if self.saga.compensation.is_some() && !runs_forward {
                return Err(Refused::Running(self.saga.id.to_string()));
            }
            self.abandon_calls();
        }
        self.start_new_run(params, Operation::Compensate);
        self.saga.is_compensation_forced |= is_forced;
        Ok(self.trigger_compensation(None))
    }

    fn start_new_run(&mut self, params: Map<String, Value>, operation: Operation) {
        let saga = &mut *self.saga;
        saga.vars.extend(params);
        saga.run = Run {
            operation,
            is_automatic: self.is_automatic,
            ..Run::default()
        };
        saga.is_running = true;
        saga.thrown = false;
        saga.is_forgotten = false;
        // The time of a hold must not make the saga time out, and compensate, immediately.
        if std::mem::take(&mut saga.is_held) {
            let default_ms = self.shared.config.transaction_timeout_ms;
            let timeout_ms = self.machine.timeout_ms().unwrap_or(default_ms);
            saga.deadline_ms = self.shared.now_ms.saturating_add(timeout_ms);
        }
        saga.is_compensation_forced &= operation == Operation::Compensate;
        saga.ended_ms = None;
        saga.leaves_ms = None;
    }

    fn cannot_forward(&self, reason: &'static str) -> Refused {
        Refused::CannotForward(self.saga.id.to_string(), reason)
    }

    /// Returns the last record that is neither compensated nor itself a compensation.
    fn last_forward_record(
        &self,
        child_compensation: ChildCompensation<'_>,
    ) -> Result<u32, Refused> {
        for (number, record) in self.saga.records.iter().enumerate().rev() {
            // Skip retried records. Seata selects such a record if its retry was compensated.
            if record.compensates.is_some() || record.is_ignored {
                continue;
            }

            let compensation = self.saga.compensation_of(record);
            if compensation == Some(Status::Succeeded) {
                continue;
            }

            let task = self.machine.state(record.state).task();
            let is_child_saga = task.is_some_and(|task| matches!(task.work, Work::SubMachine(_)));
            match if is_child_saga {
                child_compensation(record)
            } else {
                compensation
            } {
                Some(Status::Succeeded) if is_child_saga => {}
                Some(Status::Unknown) => {
                    return Err(self
                        .cannot_forward("the outcome of compensating its last state is unknown"));
                }
                _ => return Ok(u32::try_from(number).unwrap_or(u32::MAX)),
            }
        }

        Err(self.cannot_forward("all its states are compensated"))
    }
}

/// Converts a rejected operation on a child saga to the exception that its parent sees.
pub(super) fn rejection_exception(rejection: &Refused) -> Exception {
    let class = "org.apache.seata.saga.engine.exception.ForwardInvalidException";
    Exception {
        class: class.into(),
        ..Exception::from_engine(Code::SubMachine, rejection.to_string())
    }
}
