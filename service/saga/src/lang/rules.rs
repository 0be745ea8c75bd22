//! Seata's validation rules (`apache/incubator-seata:saga/seata-saga-statelang`, `validator/impl`).
//! Missing state names are reported earlier, during name resolution.

use super::Fault;
use super::attributes::Rejection;
use super::location::Path;
use super::machine::{Machine, State, StateId, StateKind, Work};

pub(super) fn check_seata_rules(machine: &Machine) -> Result<(), Rejection> {
    check_finite_termination(machine)?;
    check_no_recursion(machine)
}

/// Returns the states that can follow `state`, excluding its compensation.
pub(crate) fn successors(state: &State) -> Vec<StateId> {
    let mut next: Vec<StateId> = state.next.into_iter().collect();
    match &state.kind {
        StateKind::Task(task) => next.extend(task.catch.iter().filter_map(|catch| catch.next)),
        StateKind::Choice(choice) => {
            next.extend(choice.choices.iter().map(|(_, target)| *target));
            next.extend(choice.default);
        }
        StateKind::Fork(fork) => next.extend(&fork.branches),
        StateKind::Succeed | StateKind::Fail { .. } => next.clear(),
        StateKind::CompensationTrigger | StateKind::Join => {}
    }

    next
}

/// Checks that every reachable state can reach an end state. Seata's search for cycles without an
/// exit is equivalent, except that it misses a state that leads only to itself.
fn check_finite_termination(machine: &Machine) -> Result<(), Rejection> {
    let count = machine.states.len();
    let next: Vec<Vec<StateId>> = machine.states.iter().map(successors).collect();
    let mut predecessors = vec![Vec::new(); count];
    for (state, targets) in next.iter().enumerate() {
        for target in targets {
            predecessors[usize::from(target.0)].push(state);
        }
    }

    let reached = reachable_from(count, [usize::from(machine.start.0)], |state| {
        next[state]
            .iter()
            .map(|target| usize::from(target.0))
            .collect()
    });

    let ends = (0..count).filter(|state| next[*state].is_empty());
    let can_end = reachable_from(count, ends, |state| predecessors[state].clone());

    let endless: Vec<String> = (0..count)
        .filter(|state| reached[*state] && !can_end[*state])
        .map(|state| machine.states[state].name.to_string())
        .collect();
    if let Some(first) = endless.first() {
        let path = Path::root().key("States").key(first);
        return Err((path, Fault::Endless(endless)));
    }

    Ok(())
}

fn reachable_from(
    count: usize,
    from: impl IntoIterator<Item = usize>,
    next: impl Fn(usize) -> Vec<usize>,
) -> Vec<bool> {
    let mut seen = vec![false; count];
    let mut pending: Vec<usize> = from.into_iter().collect();
    while let Some(state) = pending.pop() {
        if !std::mem::replace(&mut seen[state], true) {
            pending.extend(next(state));
        }
    }

    seen
}

fn check_no_recursion(machine: &Machine) -> Result<(), Rejection> {
    for state in &machine.states {
        if state.task().is_some_and(
            |task| matches!(&task.work, Work::SubMachine(name) if *name == machine.name),
        ) {
            let path = Path::root().key("States").key(&state.name);
            return Err((path.key("StateMachineName"), Fault::Recursive));
        }
    }
    Ok(())
}
