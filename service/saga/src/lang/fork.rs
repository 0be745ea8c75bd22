//! Analysis of forks: finds each fork's join and the states of each branch.

use std::collections::BTreeSet;

use super::Fault;
use super::attributes::Rejection;
use super::location::Path;
use super::machine::{Machine, StateId, StateKind};
use super::rules::successors;

/// Pairs every fork with its join, and records the innermost fork of each state.
pub(super) fn pair_forks_with_joins(machine: &mut Machine) -> Result<(), Rejection> {
    let mut forks = vec![None; machine.states.len()];
    let ids = (0_u16..).zip(&machine.states);
    let fork_ids: Vec<StateId> = ids
        .filter(|(_, state)| matches!(state.kind, StateKind::Fork(_)))
        .map(|(id, _)| StateId(id))
        .collect();

    let mut analyses = Vec::new();
    for fork in &fork_ids {
        analyses.push((*fork, analyze_branches(machine, *fork, &mut Vec::new())?));
    }

    for (fork, (join, states)) in analyses {
        // A state belongs to the innermost fork, which is itself in a branch of the outer one.
        for state in states.iter().flatten() {
            let owner: &mut Option<StateId> = &mut forks[usize::from(state.0)];
            let is_inner = match owner {
                None => true,
                Some(outer) => is_in_branches(machine, *outer, fork),
            };
            if is_inner {
                *owner = Some(fork);
            }
        }
        if let StateKind::Fork(fork) = &mut machine.states[usize::from(fork.0)].kind {
            fork.join = join;
            fork.states = states;
        }
    }

    machine.forks = forks;
    Ok(())
}

fn is_in_branches(machine: &Machine, outer: StateId, state: StateId) -> bool {
    match &machine.state(outer).kind {
        StateKind::Fork(fork) => fork
            .states
            .iter()
            .any(|states| states.binary_search(&state).is_ok()),
        _ => false,
    }
}

/// Returns the join of a fork and the states of each branch. `enclosing` holds the enclosing forks.
fn analyze_branches(
    machine: &Machine,
    id: StateId,
    enclosing: &mut Vec<StateId>,
) -> Result<(StateId, Vec<Vec<StateId>>), Rejection> {
    let reject = |reason: String| {
        let path = Path::root().key("States").key(&machine.state(id).name);
        Err((path, Fault::Fork(reason)))
    };

    let StateKind::Fork(fork) = &machine.state(id).kind else {
        return reject("the state is not a fork".into());
    };
    // The limit of 64 nested forks bounds the recursion.
    if enclosing.contains(&id) || enclosing.len() > 64 {
        return reject("the fork contains itself or is nested too deeply".into());
    }

    enclosing.push(id);
    let mut join = None;
    let mut branch_states = Vec::new();
    let mut earlier_branches_states: BTreeSet<StateId> = BTreeSet::new();

    // Walk each branch up to the join.
    for start in &fork.branches {
        let mut visited = BTreeSet::new();
        let mut next = vec![*start];
        while let Some(current) = next.pop() {
            let state = machine.state(current);
            match &state.kind {
                StateKind::Join => {
                    if *join.get_or_insert(current) != current {
                        return reject("the branches lead to more than one Join".into());
                    }
                    continue;
                }
                // These states leave the fork.
                StateKind::Succeed | StateKind::Fail { .. } | StateKind::CompensationTrigger => {
                    continue;
                }
                _ => {}
            }

            if !visited.insert(current) {
                continue;
            }
            if earlier_branches_states.contains(&current) {
                return reject(format!("state `{}` is in more than one branch", state.name));
            }

            // A branch of a `Parallel` is one task. A nested fork belongs to the branch as a whole,
            // and the walk continues after its join.
            if fork.is_parallel {
                next.extend(state.next);
            } else if matches!(state.kind, StateKind::Fork(_)) {
                let (inner_join, states) = analyze_branches(machine, current, enclosing)?;
                visited.extend(states.into_iter().flatten());
                visited.insert(inner_join);
                next.extend(machine.state(inner_join).next);
            } else {
                next.extend(successors(state));
            }
        }

        earlier_branches_states.extend(&visited);
        branch_states.push(visited.into_iter().collect());
    }

    enclosing.pop();
    match join {
        Some(join) => Ok((join, branch_states)),
        None => reject("no branch leads to a Join".into()),
    }
}
