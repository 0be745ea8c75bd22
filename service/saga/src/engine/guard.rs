//! Applies [`crate::operator_rules`] to the history of a saga.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::command::{MachineId, SagaKey};
use super::request::RequestError;
use super::saga::{Operation, Record, Saga};
use super::sagas::Sagas;
use super::status::Status;
use crate::lang::{Machine, Money, Work};
use crate::operator_rules::{
    Books, Hazard, OperatorCommand, compensates_steps_of_child, is_needed_for_transfer,
    may_change_variable,
};

impl Sagas {
    /// Rejects a command that can create money, lose money or pay twice. `params` are the variables
    /// that the command overwrites.
    pub(super) fn check_operator_command(
        &self,
        key: SagaKey,
        command: OperatorCommand,
        params: &Map<String, Value>,
    ) -> Result<(), RequestError> {
        let Some(saga) = self.slots.get(key).map(|saga| saga.read()) else {
            return Ok(());
        };

        // In these cases the command is rejected for another reason, or does nothing.
        let has_no_effect = match command {
            OperatorCommand::Compensate => saga.compensation == Some(Status::Succeeded),
            _ => saga.is_running || saga.status == Status::Succeeded && saga.compensation.is_none(),
        };
        if has_no_effect {
            return Ok(());
        }

        let books = self.books_of(&saga);
        if !books.has_transfer() && !self.can_move_money(&saga.tenant, saga.machine) {
            return Ok(());
        }

        let machine = self.definition_of(&saga);
        let changes_transfer = params.iter().any(|(name, value)| {
            saga.vars.get(name).unwrap_or(&Value::Null) != value
                && !may_change_variable(machine, name)
        });
        let hazard = books.hazard_of(command);
        match hazard.or(changes_transfer.then_some(Hazard::ChangesTransfer)) {
            None => Ok(()),
            Some(hazard) => Err(RequestError::Unbalanced {
                saga: saga.id.to_string(),
                reason: hazard.describe(),
            }),
        }
    }

    fn books_of(&self, saga: &Saga) -> Books {
        let machine = self.definition_of(saga);
        let mut books = Books {
            may_be_undone: saga.compensation.is_some() && !has_only_failed_to_block(saga, machine),
            is_compensating: saga.compensation.is_some()
                && saga.run.operation != Operation::Forward,
            skips_transfer: records_to_skip(saga, machine)
                .any(|record| self.is_needed_for_transfer(saga, record)),
            is_finished: saga.is_finished(),
            is_forgotten: saga.is_forgotten,
            ..Books::default()
        };
        self.add_history(&mut books, saga, true);
        books
    }

    fn add_history(&self, books: &mut Books, saga: &Saga, uses_own_compensations: bool) {
        let machine = self.definition_of(saga);
        let open_records = saga.records.iter().filter(|record| {
            record.compensates.is_none()
                && !record.is_ignored
                && saga.compensation_of(record) != Some(Status::Succeeded)
        });

        for record in open_records {
            let state = machine.state(record.state);
            if record.status != Status::Failed || record.is_doubtful_credit(machine) {
                books.add(state, record.status, uses_own_compensations);
            }

            let child = record.child.and_then(|child| self.saga(child));
            if let (Some(child), Some(task)) = (child, state.task()) {
                // Forward recovery starts a compensated child again, but resumes any other.
                books.may_be_undone |=
                    !matches!(child.compensation, None | Some(Status::Succeeded));
                let uses_own = uses_own_compensations && compensates_steps_of_child(machine, task);
                self.add_history(books, child, uses_own);
            }
        }
    }

    fn is_needed_for_transfer(&self, saga: &Saga, record: &Record) -> bool {
        let machine = self.definition_of(saga);
        let state = machine.state(record.state);
        let child = match (record.child, state.task().map(|task| &task.work)) {
            (Some(child), _) => self.saga(child).map(|child| child.machine),
            (None, Some(Work::SubMachine(name))) => self.find_machine(&saga.tenant, name),
            _ => None,
        };

        is_needed_for_transfer(machine, state)
            || child.is_some_and(|child| self.can_move_money(&saga.tenant, child))
    }

    /// Returns whether a definition, or one that it starts, declares a debit or a credit.
    pub(super) fn can_move_money(&self, tenant: &str, machine: MachineId) -> bool {
        let mut visited = BTreeSet::new();
        let mut pending = vec![machine];

        while let Some(id) = pending.pop() {
            if !visited.insert(id) {
                continue;
            }
            for state in &self.machines[id.0 as usize].machine.states {
                if state.money.is_some() {
                    return true;
                }
                if let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work) {
                    pending.extend(self.find_machine(tenant, name));
                }
            }
        }
        false
    }
}

/// Returns whether compensation got no further than credits with unknown outcomes, and
/// has blocked none of them. A retry is safe, because it finds the credit either paid or blocked.
fn has_only_failed_to_block(saga: &Saga, machine: &Machine) -> bool {
    let mut compensations = saga.records.iter().filter_map(|record| {
        let compensated = &saga.records[record.compensates? as usize];
        Some((record.status, compensated))
    });
    let is_failed_block = |(status, compensated): (Status, &Record)| {
        status != Status::Succeeded
            && compensated.status != Status::Succeeded
            && machine.state(compensated.state).money == Some(Money::Credit)
    };
    compensations.next().is_some_and(is_failed_block) && compensations.all(is_failed_block)
}

/// Iterates over the records whose state `skip` would leave unfinished: the last one, the other
/// elements of its loop, and the other branches of its fork.
fn records_to_skip<'a>(saga: &'a Saga, machine: &'a Machine) -> impl Iterator<Item = &'a Record> {
    let is_current = |record: &&Record| record.compensates.is_none() && !record.is_ignored;
    let last = saga.records.iter().rfind(is_current);
    let scope_of = |record: &Record| {
        machine
            .outermost_fork_of(record.state)
            .unwrap_or(record.state)
    };

    let scope = last.map(scope_of);
    let records = saga.records.iter().filter(is_current);
    records.filter(move |record| !record.is_complete() && Some(scope_of(record)) == scope)
}
