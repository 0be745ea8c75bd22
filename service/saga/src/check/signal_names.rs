//! Detection of a signal that can settle the wrong payment.
//!
//! A signal has only its name to select a state. Providers repeat their callbacks and send them
//! late, so a name that settles a payment must belong to one execution of that payment.

use std::collections::BTreeSet;

use super::Rule;
use super::explore::Violation;
use super::program::{Node, Program};
use crate::lang::{StateId, successors};

/// Returns whether a path from one of the successors of `from` leads to `to`, in one definition.
fn leads_to(program: &Program<'_>, from: Node, to: Node) -> bool {
    let machine = program.machine_of(from);
    let mut reached: BTreeSet<StateId> = BTreeSet::new();
    let mut pending = successors(program.state(from));
    while let Some(state) = pending.pop() {
        if reached.insert(state) {
            pending.extend(successors(machine.state(state)));
        }
    }
    reached.contains(&program.state_id(to))
}

/// Describes the other payment that the signal of `wait` can be meant for, if there is one.
fn rival_of(program: &Program<'_>, wait: Node, payment: Node, signal: &str) -> Option<String> {
    let is_rival = |other: &Node| {
        let other_wait = program.state(*other).wait();
        other_wait.is_some_and(|other_wait| other_wait.signal == signal)
            && program.settled_by(*other) != Some(payment)
    };
    if let Some(other) = (0..program.len()).find(is_rival) {
        let other = program.qualified_name(other);
        return Some(format!(
            "`{other}` waits for it too: give each its own signal"
        ));
    }

    if leads_to(program, wait, payment) {
        return Some("the saga can repeat that payment: pay again in another state".to_owned());
    }

    let caller_of = |node: &Node| program.copies[program.copy_of(*node)].caller;
    let mut callers = std::iter::successors(caller_of(&wait), caller_of);
    let repeated = callers.find(|caller| {
        let has_loop = program
            .task(*caller)
            .is_some_and(|task| task.repeat.is_some());
        has_loop || leads_to(program, *caller, *caller)
    })?;
    let repeated = program.qualified_name(repeated);
    Some(format!(
        "`{repeated}` can run several times: start one saga for each payment"
    ))
}

pub(super) fn ambiguous_signals(program: &Program<'_>) -> Vec<Violation> {
    let violation = |node: Node| {
        let signal = program.state(node).wait()?.signal;
        let payment = program.settled_by(node)?;
        let rival = rival_of(program, node, payment, signal)?;
        let payment = program.qualified_name(payment);
        Some(Violation {
            rule: Rule::Status,
            node,
            message: format!(
                "a signal `{signal}` for another payment can settle `{payment}`, because {rival}"
            ),
            path: Vec::new(),
        })
    };
    (0..program.len()).filter_map(violation).collect()
}
