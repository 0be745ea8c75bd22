//! Structural checks, which need no exploration of execution paths.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, LoadedDefinition, Rule, Severity};
use crate::engine::Status;
use crate::lang::{Machine, Money, State, StateId, StateKind, StatusRule, Task, Work, successors};

/// Maximum number of retries that is still considered bounded.
const ATTEMPTS_MAX: u32 = 100;

/// Resolves which definitions start which, and reports missing definitions and recursion.
pub(super) fn link_child_definitions(loaded: &mut [LoadedDefinition], findings: &mut Vec<Finding>) {
    // If two definitions have the same name, the first one is used.
    let by_name: BTreeMap<String, usize> = (0..loaded.len())
        .rev()
        .map(|index| (loaded[index].machine.name.to_string(), index))
        .collect();

    let mut children_of = vec![Vec::new(); loaded.len()];
    for (index, definition) in loaded.iter().enumerate() {
        for state in &definition.machine.states {
            let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work) else {
                continue;
            };
            match by_name.get(&**name) {
                Some(child) => {
                    children_of[index].push(*child);
                    let is_empty = state.task().is_some_and(|task| task.input.is_empty());
                    if is_empty && loaded[*child].moves_money {
                        let message =
                            format!("`{name}` moves money but is started without an Input");
                        findings.push(definition.finding(Rule::Call, Some(&state.name), message));
                    }
                }
                None => {
                    let message =
                        format!("saga definition `{name}` is not in any of the checked files");
                    findings.push(definition.finding(Rule::Name, Some(&state.name), message));
                }
            }
        }
    }

    for index in 0..loaded.len() {
        if let Some(recursion) = find_recursion(&children_of, index) {
            let names: Vec<String> = recursion
                .iter()
                .map(|current| loaded[*current].machine.name.to_string())
                .collect();
            let mut finding = loaded[index].finding(
                Rule::Recursion,
                None,
                "the saga definition starts itself recursively".into(),
            );
            finding.path = names;
            findings.push(finding);
        }
    }

    // Propagate `moves_money` in both directions: a parent moves the money of its children, and a
    // child is checked as strictly as its parent.
    for _ in 0..loaded.len() {
        for (index, children) in children_of.iter().enumerate() {
            for child in children {
                let moves_money = loaded[index].moves_money || loaded[*child].moves_money;
                loaded[index].moves_money = moves_money;
                loaded[*child].moves_money = moves_money;
                loaded[*child].is_started = true;
            }
        }
    }
}

fn find_recursion(starts: &[Vec<usize>], start: usize) -> Option<Vec<usize>> {
    let mut seen = vec![false; starts.len()];
    let mut pending = vec![vec![start]];

    while let Some(path) = pending.pop() {
        let current = path[path.len() - 1];
        for next in &starts[current] {
            let mut path = path.clone();
            path.push(*next);
            if *next == start {
                return Some(path);
            }
            if !std::mem::replace(&mut seen[*next], true) {
                pending.push(path);
            }
        }
    }

    None
}

pub(super) fn check_structure(definition: &LoadedDefinition, findings: &mut Vec<Finding>) {
    let machine = &definition.machine;
    for (index, is_reached) in reachable_states(machine).into_iter().enumerate() {
        let state = &machine.states[index];
        if !is_reached {
            let message = format!("state `{}` is unreachable", state.name);
            let mut finding = definition.finding(Rule::Unreachable, Some(&state.name), message);
            // An unused end state is common and harmless.
            if matches!(state.kind, StateKind::Succeed | StateKind::Fail { .. }) {
                finding.severity = Severity::Warning;
            }
            findings.push(finding);
        }

        if let Some(task) = state.task() {
            check_task_call(definition, state, task, findings);
        }
        if state.money.is_some() {
            check_money_state(definition, state, findings);
        }
        if let (Some(wait), Some(timeout_ms)) = (state.wait(), machine.timeout_ms())
            && wait.timeout_ms >= timeout_ms
        {
            let message = format!(
                "`saga_timeout_ms` ends before the deadline of `{}`",
                state.name
            );
            findings.push(Finding {
                severity: Severity::Warning,
                ..definition.finding(Rule::Doubtful, Some(&state.name), message)
            });
        }
        for next in successors(state) {
            check_transition_target(definition, &format!("`{}`", state.name), next, findings);
        }
    }

    if !can_succeed(machine) {
        let start = &machine.state(machine.start).name;
        let message = format!(
            "the saga can never succeed: every path from `{start}` leads to a Fail state or to compensation"
        );
        findings.push(definition.finding(Rule::Unreachable, Some(start), message));
    }

    check_transition_target(definition, "StartState", machine.start, findings);
    check_duplicate_money_calls(definition, findings);
    check_compensated_cycles(definition, findings);
}

fn reachable_states(machine: &Machine) -> Vec<bool> {
    let mut reached = vec![false; machine.states.len()];
    let mut pending = vec![machine.start];
    while let Some(current) = pending.pop() {
        if !std::mem::replace(&mut reached[usize::from(current.0)], true) {
            let state = machine.state(current);
            pending.extend(successors(state));
            pending.extend(state.task().and_then(|task| task.compensate));
        }
    }
    reached
}

/// Returns true if a path leads to a successful end without triggering compensation. A successful
/// end is a `Succeed` state, or a task or join that has no next state.
fn can_succeed(machine: &Machine) -> bool {
    let mut visited = vec![false; machine.states.len()];
    let mut pending = vec![machine.start];

    while let Some(current) = pending.pop() {
        if std::mem::replace(&mut visited[usize::from(current.0)], true) {
            continue;
        }
        let state = machine.state(current);
        match state.kind {
            StateKind::Succeed => return true,
            StateKind::Task(_) | StateKind::Join if state.next.is_none() => return true,
            StateKind::Fail { .. } | StateKind::CompensationTrigger => {}
            _ => pending.extend(successors(state)),
        }
    }

    false
}

/// Reports a regular transition to a compensation state in a definition that moves money.
fn check_transition_target(
    definition: &LoadedDefinition,
    from: &str,
    to: StateId,
    findings: &mut Vec<Finding>,
) {
    let state = definition.machine.state(to);
    let is_compensation = state.task().is_some_and(|task| task.is_for_compensation);
    if is_compensation && definition.moves_money {
        let message = format!(
            "{from} leads to `{}`, which is a compensation state",
            state.name
        );
        findings.push(definition.finding(Rule::Call, Some(&state.name), message));
    }
}

/// Checks a task's retry limits and `Status` rules. If the definition moves money, a call that
/// changes data must also name its service and be synchronous.
fn check_task_call(
    definition: &LoadedDefinition,
    state: &State,
    task: &Task,
    findings: &mut Vec<Finding>,
) {
    let name = &state.name;
    for retry in &task.retry {
        if retry.attempts_max > ATTEMPTS_MAX {
            let message = format!(
                "`{name}` retries its call {} times: use at most {ATTEMPTS_MAX}, because \
                 recovery continues after the retries",
                retry.attempts_max
            );
            findings.push(definition.finding(Rule::Retry, Some(name), message));
        }
    }

    let Work::Service(service) = &task.work else {
        return;
    };

    let is_compensation = task.is_for_compensation;
    let changes_data = (task.is_for_update || state.money.is_some()) && !is_compensation;
    if state.money.is_some() && !is_compensation && !task.is_for_update {
        let message = format!(
            "`{name}` moves money but does not set `IsForUpdate`, so an unknown outcome is treated as failed"
        );
        findings.push(definition.finding(Rule::Status, Some(name), message));
    }

    let succeeds = |rule: &StatusRule| matches!(rule.status, Status::Succeeded | Status::Skipped);
    if (changes_data || is_compensation)
        && !task.status.is_empty()
        && !task.status.iter().any(succeeds)
    {
        let message = format!("no Status rule of `{name}` maps a result to success");
        findings.push(definition.finding(Rule::Status, Some(name), message));
    }

    // The remaining checks apply only to calls that change data in a saga that moves money.
    if !definition.moves_money || !(changes_data || is_compensation) {
        return;
    }

    if service.name.is_empty() || service.method.is_empty() {
        let message = format!("`{name}` has an empty ServiceName or ServiceMethod");
        findings.push(definition.finding(Rule::Call, Some(name), message));
    }

    if service.is_async {
        let message = format!(
            "`{name}` is asynchronous, so the saga never learns whether the call succeeded"
        );
        findings.push(definition.finding(Rule::Call, Some(name), message));
    }
}

/// Checks a state that moves money. Its compensation must refund the same amount to the same
/// account, where these are declared.
fn check_money_state(definition: &LoadedDefinition, state: &State, findings: &mut Vec<Finding>) {
    let Some(task) = state.task() else {
        let message = format!(
            "`{}` is declared to move money but is not a task",
            state.name
        );
        findings.push(definition.finding(Rule::Call, Some(&state.name), message));
        return;
    };

    if !matches!(task.work, Work::Service(_)) {
        let message = format!(
            "`{}` is declared to move money but calls no service",
            state.name
        );
        findings.push(definition.finding(Rule::Call, Some(&state.name), message));
    }

    let declares_amount = |declaring: &State| {
        declaring
            .extensions
            .as_ref()
            .is_some_and(|extensions| extensions.contains_key("amount"))
    };
    if task.input.is_empty() && declares_amount(state) {
        let message = format!(
            "`{}` has no Input, so the participant does not receive the amount",
            state.name
        );
        findings.push(definition.finding(Rule::Call, Some(&state.name), message));
    }

    if let Some(undo) = task.compensate.map(|undo| definition.machine.state(undo)) {
        if state.money == Some(Money::Debit)
            && !task.input.is_empty()
            && undo.task().is_some_and(|undo| undo.input.is_empty())
        {
            let message = format!(
                "`{}` has no Input, so the participant does not know what to refund",
                undo.name
            );
            findings.push(definition.finding(Rule::Call, Some(&undo.name), message));
        }

        if let Some(message) = describe_wrong_compensation(definition, state, task, undo) {
            findings.push(definition.finding(Rule::Call, Some(&state.name), message));
        }
    }
}

/// Describes why `undo` does not reverse the debit or credit of `state`, if it does not.
fn describe_wrong_compensation(
    definition: &LoadedDefinition,
    state: &State,
    task: &Task,
    undo: &State,
) -> Option<String> {
    let is_service = undo
        .task()
        .is_some_and(|undo| matches!(undo.work, Work::Service(_)));
    let declared = |declaring: &State, key: &str| declaring.extensions.as_ref()?.get(key).cloned();
    let differs = |key: &str| {
        declared(undo, key)
            .is_some_and(|refunded| declared(state, key).is_some_and(|debited| debited != refunded))
    };

    let message = if !is_service {
        format!(
            "`{}` calls no service, so it cannot compensate `{}`",
            undo.name, state.name
        )
    } else if undo.money == state.money {
        format!(
            "`{}` repeats the debit or credit that it should compensate",
            undo.name
        )
    } else if undo.money.is_some() && (differs("account") || differs("amount")) {
        format!(
            "`{}` compensates a different account or amount than `{}` declares",
            undo.name, state.name
        )
    } else {
        // Two debits cannot share one refund.
        let others = definition
            .machine
            .states
            .iter()
            .filter(|other| other.money.is_some());
        let mut sharing = others.filter(|other| {
            other.name != state.name
                && other
                    .task()
                    .is_some_and(|other| other.compensate == task.compensate)
        });
        match sharing.next() {
            Some(other) if state.money == Some(Money::Debit) => {
                format!(
                    "`{}` is also the compensation of `{}`",
                    undo.name, other.name
                )
            }
            _ => return None,
        }
    };
    Some(message)
}

/// Reports a state that a `Parallel` lists twice. Both calls have the same input, so an idempotent
/// participant executes only one.
fn check_duplicate_money_calls(definition: &LoadedDefinition, findings: &mut Vec<Finding>) {
    let mut seen = BTreeSet::new();
    let moving = definition.machine.states.iter();
    for state in moving.filter(|state| state.money.is_some()) {
        let name = definition.machine.written_as(&state.name);
        if !seen.insert(name) {
            let message = format!(
                "`{name}` moves money and is called more than once with the same input: an \
                 idempotent participant executes only one of the calls"
            );
            findings.push(definition.finding(Rule::Call, Some(&state.name), message));
        }
    }
}

/// Warns about compensated states in a cycle. Every iteration is compensated, but only the
/// variables of the last one remain.
fn check_compensated_cycles(definition: &LoadedDefinition, findings: &mut Vec<Finding>) {
    let machine = &definition.machine;
    for (index, state) in machine.states.iter().enumerate() {
        let Some(undo) = state.task().and_then(|task| task.compensate) else {
            continue;
        };

        let has_input = machine.state(undo).task().is_some_and(|undo| {
            undo.input
                .iter()
                .any(|input| !matches!(input, crate::expr::Template::Literal(_)))
        });

        if let (Some(path), true) = (find_cycle(machine, index), has_input) {
            let message = format!(
                "`{}` can run more than once: `{}` compensates every run with the variables of the last run",
                state.name,
                machine.state(undo).name
            );
            let mut finding = definition.finding(Rule::CycleVariables, Some(&state.name), message);
            finding.severity = Severity::Warning;
            finding.path = path
                .iter()
                .map(|current| machine.state(*current).name.to_string())
                .collect();
            findings.push(finding);
        }
    }
}

pub(super) fn find_cycle(machine: &Machine, start: usize) -> Option<Vec<StateId>> {
    let start = StateId(u16::try_from(start).ok()?);
    let mut predecessors = vec![None; machine.states.len()];
    let mut pending = std::collections::VecDeque::from([start]);

    while let Some(current) = pending.pop_front() {
        for next in successors(machine.state(current)) {
            if next == start {
                let mut path = vec![start, current];
                while let Some(predecessor) = predecessors[usize::from(path[path.len() - 1].0)] {
                    path.push(predecessor);
                }
                path.reverse();
                return Some(path);
            }
            if predecessors[usize::from(next.0)].is_none() {
                predecessors[usize::from(next.0)] = Some(current);
                pending.push_back(next);
            }
        }
    }

    None
}
