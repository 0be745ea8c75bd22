//! The rules for the commands of operators on sagas that move money. The engine applies them to a
//! saga's history, and the checker explores every command that they allow.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::engine::Status;
use crate::expr::Template;
use crate::lang::{Machine, Money, State, StateKind, Task, Work};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperatorCommand {
    Forward,
    Skip,
    Compensate,
    Forget,
}

/// The reason why a command can create money, lose money or pay twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hazard {
    CompensationStarted,
    SkipsTransfer,
    CreditPaid,
    CreditUnknown,
    NoCompensation,
    MoneyInTransit,
    Forgotten,
    ChangesTransfer,
}

impl Hazard {
    /// Returns the reason and the remedy.
    pub fn describe(self) -> &'static str {
        match self {
            Self::CompensationStarted => {
                "its compensation has started, so a credit could be paid without its debit: \
                 finish the compensation with `compensate`, and start a new saga to pay again"
            }
            Self::SkipsTransfer => {
                "the step moves money or computes a value for a step that does: \
                 retry it with `forward`, or undo the saga with `compensate`"
            }
            Self::CreditPaid => {
                "a credit has been paid and may be spent, so a refund could create money: \
                 finish the saga with `forward`, and reverse the payment with a new saga"
            }
            Self::CreditUnknown => {
                "a credit may have been paid and has no compensation that blocks it, so a refund \
                 could create money: retry the credit with `forward`"
            }
            Self::NoCompensation => {
                "a step that may have taken effect has no compensation, so the saga could neither \
                 be undone nor finished: resume it with `forward`"
            }
            Self::MoneyInTransit => {
                "a debit or a credit may be in effect, and nothing would complete or refund it: \
                 finish the saga with `forward` or `compensate`, or settle it by other means first"
            }
            Self::Forgotten => "it was settled by other means, so its money could move twice",
            Self::ChangesTransfer => {
                "the request changes a variable on which its debits, credits or refunds depend: \
                 send it without that variable, or compensate the saga and start a new one"
            }
        }
    }
}

/// The furthest progress of any credit that is not compensated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CreditProgress {
    #[default]
    Unpaid,
    /// The outcome is unknown. The credit's compensation blocks the payment, or fails and thereby
    /// prevents the refund.
    Blockable,
    Unknown,
    Paid,
}

/// The facts about a saga and its sub-sagas on which the rules depend.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Books {
    pub has_debit: bool,
    pub credit: CreditProgress,
    /// Whether a step that may have taken effect cannot be compensated.
    pub lacks_compensation: bool,
    /// Whether a compensation may have undone something.
    pub may_be_undone: bool,
    /// Whether the saga is being compensated, so that `compensate` only repeats an attempt.
    pub is_compensating: bool,
    /// Whether `skip` would omit a step for which [`is_needed_for_transfer`] holds.
    pub skips_transfer: bool,
    pub is_finished: bool,
    pub is_forgotten: bool,
}

impl Books {
    /// Adds an execution of a state that may have taken effect and is not compensated.
    /// `uses_own_compensation` is false in a sub-saga that a state of its parent undoes as a whole.
    pub fn add(&mut self, state: &State, status: Status, uses_own_compensation: bool) {
        let Some(task) = state.task() else {
            return;
        };

        let has_compensation = task.compensate.is_some();
        let is_update = task.is_for_update || state.money.is_some();
        self.lacks_compensation |= uses_own_compensation && is_update && !has_compensation;

        match state.money {
            Some(Money::Debit) => self.has_debit = true,
            Some(Money::Credit) => {
                let progress = match status {
                    Status::Succeeded => CreditProgress::Paid,
                    _ if has_compensation && uses_own_compensation => CreditProgress::Blockable,
                    _ => CreditProgress::Unknown,
                };
                self.credit = self.credit.max(progress);
            }
            None => {}
        }
    }

    pub fn has_transfer(&self) -> bool {
        self.has_debit || self.credit != CreditProgress::Unpaid
    }

    /// Returns the reason why a command must be rejected.
    pub fn hazard_of(&self, command: OperatorCommand) -> Option<Hazard> {
        use OperatorCommand::{Compensate, Forget, Forward, Skip};

        match command {
            Forget if self.is_finished || self.is_forgotten => None,
            Forget => self.has_transfer().then_some(Hazard::MoneyInTransit),
            _ if self.is_forgotten => Some(Hazard::Forgotten),
            Forward | Skip if self.may_be_undone => Some(Hazard::CompensationStarted),
            Forward => None,
            Skip => self.skips_transfer.then_some(Hazard::SkipsTransfer),
            Compensate if self.is_compensating => None,
            Compensate => match self.credit {
                CreditProgress::Paid => Some(Hazard::CreditPaid),
                CreditProgress::Unknown => Some(Hazard::CreditUnknown),
                _ => self.lacks_compensation.then_some(Hazard::NoCompensation),
            },
        }
    }
}

/// Returns whether a state starts a sub-saga that its own steps compensate.
pub(crate) fn compensates_steps_of_child(machine: &Machine, task: &Task) -> bool {
    let compensation = task.compensate.and_then(|id| machine.state(id).task());
    compensation.is_some_and(|undo| matches!(undo.work, Work::CompensateSubMachine))
}

/// Returns whether a state moves money, or assigns a variable on which a transfer depends.
pub(crate) fn is_needed_for_transfer(machine: &Machine, state: &State) -> bool {
    let mut variables = transfer_inputs(machine);
    variables.add_sources(machine);
    state.money.is_some() || variables.is_assigned_by(state)
}

/// Returns whether an operator may change a variable. No transfer and no choice may depend on it,
/// even before money has moved: the amounts of different states need not be the same variable.
pub(crate) fn may_change_variable(machine: &Machine, name: &str) -> bool {
    let mut variables = transfer_inputs(machine);
    for state in &machine.states {
        if let StateKind::Choice(choice) = &state.kind {
            for (condition, _) in &choice.choices {
                variables.add(condition.reads());
            }
        }
    }
    variables.add_sources(machine);
    !variables.contains(name)
}

/// Returns the variables that debits, credits, sub-sagas and their compensations read.
fn transfer_inputs(machine: &Machine) -> Variables {
    let mut variables = Variables::default();
    let can_move_money = |state: &&State| {
        let work = state.task().map(|task| &task.work);
        state.money.is_some() || matches!(work, Some(Work::SubMachine(_)))
    };

    for state in machine.states.iter().filter(can_move_money) {
        variables.add_inputs_of(state);
        if let Some(compensation) = state.task().and_then(|task| task.compensate) {
            variables.add_inputs_of(machine.state(compensation));
        }
    }
    variables
}

pub(crate) fn assigned_variables(state: &State) -> impl Iterator<Item = Arc<str>> {
    let (output, is_loop) = match &state.kind {
        StateKind::Task(task) => (&task.output[..], task.repeat.is_some()),
        StateKind::Fork(fork) => (&fork.output[..], false),
        _ => (&[][..], false),
    };
    let loop_result = (is_loop && !output.is_empty()).then(|| "loopResult".into());
    let names = output.iter().map(|(name, _)| Arc::clone(name));
    names.chain(loop_result)
}

/// A set of variable names.
#[derive(Clone, Default, PartialEq)]
struct Variables {
    names: BTreeSet<Arc<str>>,
    /// Whether an expression reads the variables as a whole.
    is_all: bool,
}

impl Variables {
    fn contains(&self, name: &str) -> bool {
        self.is_all || self.names.contains(name)
    }

    fn is_assigned_by(&self, state: &State) -> bool {
        assigned_variables(state).any(|name| self.contains(&name))
    }

    fn add(&mut self, reads: Option<BTreeSet<Arc<str>>>) {
        match reads {
            Some(names) => self.names.extend(names),
            None => self.is_all = true,
        }
    }

    fn add_inputs_of(&mut self, state: &State) {
        let Some(task) = state.task() else {
            return;
        };
        let headers = task.call.headers.iter().map(|(_, header)| header);
        let collection = task.repeat.iter().map(|repeat| &repeat.collection);
        for template in task.input.iter().chain(headers).chain(collection) {
            self.add(Template::reads(template));
        }
    }

    /// Adds the variables from which those in the set are computed.
    fn add_sources(&mut self, machine: &Machine) {
        loop {
            let known = self.clone();
            for state in &machine.states {
                if known.is_assigned_by(state) {
                    self.add_inputs_of(state);
                }
            }
            if *self == known {
                return;
            }
        }
    }
}
