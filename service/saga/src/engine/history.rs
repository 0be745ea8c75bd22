//! History records of executed states (`apache/incubator-seata:saga/seata-saga-spring`,
//! `DbAndReportTcStateLogStore.java`).

use super::command::Args;
use super::saga::{Operation, Record};
use super::status::Status;
use super::step::Step;
use super::task::Element;
use crate::lang::{StateId, Task};

impl Step<'_> {
    /// Appends a record to the history, or overwrites the earlier record of a retried state
    /// (`DbAndReportTcStateLogStore.java`). Returns its index.
    pub fn write_history_record(
        &mut self,
        state: StateId,
        element: Option<Element>,
        compensates: Option<u32>,
        input: Args,
        business_key: Option<String>,
    ) -> u32 {
        let retried_number = match compensates {
            Some(_) => None,
            None => self.take_retried_record(state, element.as_ref().map(|(index, _)| *index)),
        };

        let overwritten = self.record_to_overwrite(state, retried_number, compensates);

        // An overwritten record keeps its start time and its links. A retry also inherits the child
        // saga, and the doubt whether an earlier attempt was executed.
        let date_ms = self.shared.date_ms();
        let records = &mut self.saga.records;
        let retried_record = retried_number.map(|number| &records[number as usize]);
        let overwritten_record = overwritten.map(|number| &records[number as usize]);
        let record = Record {
            state,
            element,
            status: Status::Running,
            started_ms: overwritten_record
                .map_or(date_ms, |overwritten_record| overwritten_record.started_ms),
            ended_ms: None,
            compensates: compensates
                .or(overwritten_record
                    .and_then(|overwritten_record| overwritten_record.compensates)),
            retries: overwritten_record.map_or(retried_number, |overwritten_record| {
                overwritten_record.retries
            }),
            compensation: overwritten_record
                .and_then(|overwritten_record| overwritten_record.compensation),
            is_ignored: false,
            business_key,
            input,
            output: None,
            exception: None,
            child: overwritten_record
                .or(retried_record)
                .and_then(|previous| previous.child),
            is_doubtful: retried_record.is_some_and(|retried_record| {
                retried_record.is_doubtful
                    || matches!(retried_record.status, Status::Unknown | Status::Running)
            }),
        };

        let number = match overwritten {
            Some(number) => {
                records[number as usize] = record;
                number
            }
            None => {
                records.push(record);
                u32::try_from(records.len() - 1).unwrap_or(u32::MAX)
            }
        };

        // Link the compensated record to this one, and note it as the latest of its state.
        if let Some(compensated) = compensates {
            self.saga.records[compensated as usize].compensation = Some(number);
            if let Some(undoing) = &mut self.saga.run.undoing {
                undoing.done.retain(|(done_state, _)| *done_state != state);
                undoing.done.push((state, number));
            }
        }

        number
    }

    /// Returns the record that a new one replaces, if the definition asks for that: the retried
    /// record, or the earlier compensation of the same record.
    fn record_to_overwrite(
        &self,
        state: StateId,
        retried: Option<u32>,
        compensates: Option<u32>,
    ) -> Option<u32> {
        if let Some(retried) = retried {
            self.overwrites_record(
                state,
                |task| task.retry_updates,
                self.machine.retry_updates,
                false,
            )
            .then_some(retried)
        } else if let Some(compensated) = compensates {
            let previous = self.saga.records[compensated as usize].compensation;
            previous.filter(|_| {
                self.overwrites_record(
                    state,
                    |task| task.compensation_updates,
                    self.machine.compensation_updates,
                    true,
                )
            })
        } else {
            None
        }
    }

    fn overwrites_record(
        &self,
        state: StateId,
        task_setting: impl Fn(&Task) -> Option<bool>,
        machine_setting: Option<bool>,
        compensates: bool,
    ) -> bool {
        let config = &self.shared.config;
        let default = if compensates {
            config.compensation_updates
        } else {
            config.retry_updates
        };

        let configured = self
            .machine
            .state(state)
            .task()
            .and_then(task_setting)
            .or(machine_setting);

        let is_long =
            self.saga.run.is_automatic && self.saga.records.len() >= config.recovery_records;
        is_long || configured.unwrap_or(default)
    }

    /// Returns the earlier record that a new execution of `state` retries, and marks it as ignored.
    ///
    /// The record is marked only now, because it must be compensated if the retry never starts.
    /// Seata also ignores an earlier successful record, which is then never compensated. This
    /// engine keeps it.
    fn take_retried_record(&mut self, state: StateId, index: Option<u32>) -> Option<u32> {
        if self.saga.run.operation != Operation::Forward {
            return None;
        }

        let is_same_execution = |record: &Record| {
            record.state == state && record.element_index() == index && record.compensates.is_none()
        };
        let requested = self.saga.run.retried;
        if let Some(requested) = requested
            && is_same_execution(&self.saga.records[requested as usize])
        {
            self.saga.run.retried = None;
            self.saga.records[requested as usize].is_ignored = true;
            return Some(requested);
        }

        let number = self.saga.records.iter().rposition(is_same_execution)?;
        let record = &mut self.saga.records[number];
        if record.status == Status::Succeeded {
            return None;
        }
        record.is_ignored = true;
        u32::try_from(number).ok()
    }
}
