//! Structural checks, which need no exploration of execution paths.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, Loaded, Rule, Severity};
use crate::engine::Status;
use crate::lang::{Machine, Money, State, StateId, StateKind, StatusRule, Task, Work, successors};

/// Maximum number of retries that is still considered bounded.
const ATTEMPTS_MAX: u32 = 100;

/// Resolves which definitions start which, and reports missing definitions and recursion.
pub(super) fn relate(loaded: &mut [Loaded], findings: &mut Vec<Finding>) {
    let by_name: BTreeMap<String, usize> = (0..loaded.len())
        .rev()
        .map(|index| (loaded[index].machine.name.to_string(), index))
        .collect();
    let mut starts = vec![Vec::new(); loaded.len()];
    for (index, one) in loaded.iter().enumerate() {
        for state in &one.machine.states {
            let Some(Work::SubMachine(name)) = state.task().map(|task| &task.work) else {
                continue;
            };
            match by_name.get(&**name) {
                Some(inner) => {
                    starts[index].push(*inner);
                    let is_empty = state.task().is_some_and(|task| task.input.is_empty());
                    if is_empty && loaded[*inner].moves_money {
                        let message =
                            format!("`{name}` moves money but is started without an Input");
                        findings.push(one.finding(Rule::Call, Some(&state.name), message));
                    }
                }
                None => {
                    let message =
                        format!("saga definition `{name}` is not in any of the checked files");
                    findings.push(one.finding(Rule::Name, Some(&state.name), message));
                }
            }
        }
    }
    for index in 0..loaded.len() {
        if let Some(circle) = circle(&starts, index) {
            let names: Vec<String> = circle
                .iter()
                .map(|at| loaded[*at].machine.name.to_string())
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
        for (index, inner) in starts.iter().enumerate() {
            for inner in inner {
                let moves = loaded[index].moves_money || loaded[*inner].moves_money;
                loaded[index].moves_money = moves;
                loaded[*inner].moves_money = moves;
                loaded[*inner].is_started = true;
            }
        }
    }
}

fn circle(starts: &[Vec<usize>], start: usize) -> Option<Vec<usize>> {
    let mut seen = vec![false; starts.len()];
    let mut open = vec![vec![start]];
    while let Some(path) = open.pop() {
        let at = path[path.len() - 1];
        for next in &starts[at] {
            let mut path = path.clone();
            path.push(*next);
            if *next == start {
                return Some(path);
            }
            if !std::mem::replace(&mut seen[*next], true) {
                open.push(path);
            }
        }
    }
    None
}

pub(super) fn check(one: &Loaded, findings: &mut Vec<Finding>) {
    let machine = &one.machine;
    for (index, is_reached) in reached(machine).into_iter().enumerate() {
        let state = &machine.states[index];
        if !is_reached {
            let message = format!("state `{}` is unreachable", state.name);
            let mut finding = one.finding(Rule::Unreachable, Some(&state.name), message);
            // An unused end state is common and harmless.
            if matches!(state.kind, StateKind::Succeed | StateKind::Fail { .. }) {
                finding.severity = Severity::Warning;
            }
            findings.push(finding);
        }
        if let Some(task) = state.task() {
            calls(one, state, task, findings);
        }
        if state.money.is_some() {
            money(one, state, findings);
        }
        for next in successors(state) {
            forward(one, &format!("`{}`", state.name), next, findings);
        }
    }
    if !can_succeed(machine) {
        let start = &machine.state(machine.start).name;
        let message = format!(
            "the saga can never succeed: every path from `{start}` leads to a Fail state or to compensation"
        );
        findings.push(one.finding(Rule::Unreachable, Some(start), message));
    }
    forward(one, "StartState", machine.start, findings);
    twice(one, findings);
    cycles(one, findings);
}

fn reached(machine: &Machine) -> Vec<bool> {
    let mut reached = vec![false; machine.states.len()];
    let mut open = vec![machine.start];
    while let Some(at) = open.pop() {
        if !std::mem::replace(&mut reached[usize::from(at.0)], true) {
            let state = machine.state(at);
            open.extend(successors(state));
            open.extend(state.task().and_then(|task| task.compensate));
        }
    }
    reached
}

/// Returns true if a path leads to a successful end without triggering compensation. A successful
/// end is a `Succeed` state, or a task or join that has no next state.
fn can_succeed(machine: &Machine) -> bool {
    let mut visited = vec![false; machine.states.len()];
    let mut open = vec![machine.start];
    while let Some(at) = open.pop() {
        if std::mem::replace(&mut visited[usize::from(at.0)], true) {
            continue;
        }
        let state = machine.state(at);
        match state.kind {
            StateKind::Succeed => return true,
            StateKind::Task(_) | StateKind::Join if state.next.is_none() => return true,
            StateKind::Fail { .. } | StateKind::CompensationTrigger => {}
            _ => open.extend(successors(state)),
        }
    }
    false
}

/// Reports a regular transition to a compensation state in a definition that moves money.
fn forward(one: &Loaded, from: &str, to: StateId, findings: &mut Vec<Finding>) {
    let state = one.machine.state(to);
    let undoes = state.task().is_some_and(|task| task.is_for_compensation);
    if undoes && one.moves_money {
        let message = format!(
            "{from} leads to `{}`, which is a compensation state",
            state.name
        );
        findings.push(one.finding(Rule::Call, Some(&state.name), message));
    }
}

fn calls(one: &Loaded, state: &State, task: &Task, findings: &mut Vec<Finding>) {
    let name = &state.name;
    for retry in &task.retry {
        if retry.attempts_max > ATTEMPTS_MAX {
            let message = format!(
                "`{name}` retries its call {} times: use at most {ATTEMPTS_MAX}, because \
                 recovery continues after the retries",
                retry.attempts_max
            );
            findings.push(one.finding(Rule::Retry, Some(name), message));
        }
    }
    let Work::Service(service) = &task.work else {
        return;
    };
    let undoes = task.is_for_compensation;
    let changes = (task.is_for_update || state.money.is_some()) && !undoes;
    if state.money.is_some() && !undoes && !task.is_for_update {
        let message = format!(
            "`{name}` moves money but does not set `IsForUpdate`, so an unknown outcome is treated as failed"
        );
        findings.push(one.finding(Rule::Status, Some(name), message));
    }
    let succeeds = |rule: &StatusRule| matches!(rule.status, Status::Succeeded | Status::Skipped);
    if (changes || undoes) && !task.status.is_empty() && !task.status.iter().any(succeeds) {
        let message = format!("no Status rule of `{name}` maps a result to success");
        findings.push(one.finding(Rule::Status, Some(name), message));
    }
    if !one.moves_money || !(changes || undoes) {
        return;
    }
    if service.name.is_empty() || service.method.is_empty() {
        let message = format!("`{name}` has an empty ServiceName or ServiceMethod");
        findings.push(one.finding(Rule::Call, Some(name), message));
    }
    if service.is_async {
        let message = format!(
            "`{name}` is asynchronous, so the saga never learns whether the call succeeded"
        );
        findings.push(one.finding(Rule::Call, Some(name), message));
    }
}

/// Checks a state that moves money. Its compensation must refund the same amount to the same
/// account, where these are declared.
fn money(one: &Loaded, state: &State, findings: &mut Vec<Finding>) {
    let Some(task) = state.task() else {
        let message = format!(
            "`{}` is declared to move money but is not a task",
            state.name
        );
        findings.push(one.finding(Rule::Call, Some(&state.name), message));
        return;
    };
    if !matches!(task.work, Work::Service(_)) {
        let message = format!(
            "`{}` is declared to move money but calls no service",
            state.name
        );
        findings.push(one.finding(Rule::Call, Some(&state.name), message));
    }
    let says = |of: &State| {
        of.extensions
            .as_ref()
            .is_some_and(|all| all.contains_key("amount"))
    };
    if task.input.is_empty() && says(state) {
        let message = format!(
            "`{}` has no Input, so the participant does not receive the amount",
            state.name
        );
        findings.push(one.finding(Rule::Call, Some(&state.name), message));
    }
    let Some(undo) = task.compensate.map(|undo| one.machine.state(undo)) else {
        return;
    };
    if state.money == Some(Money::Debit)
        && !task.input.is_empty()
        && undo.task().is_some_and(|undo| undo.input.is_empty())
    {
        let message = format!(
            "`{}` has no Input, so the participant does not know what to refund",
            undo.name
        );
        findings.push(one.finding(Rule::Call, Some(&undo.name), message));
    }
    let is_service = undo
        .task()
        .is_some_and(|undo| matches!(undo.work, Work::Service(_)));
    let said = |of: &State, key: &str| of.extensions.as_ref()?.get(key).cloned();
    let differs = |key: &str| {
        said(undo, key).is_some_and(|theirs| said(state, key).is_some_and(|ours| ours != theirs))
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
        let others = one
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
            _ => return,
        }
    };
    findings.push(one.finding(Rule::Call, Some(&state.name), message));
}

/// Reports a state that a `Parallel` lists twice. Both calls have the same input, so an idempotent
/// participant executes only one.
fn twice(one: &Loaded, findings: &mut Vec<Finding>) {
    let mut seen = BTreeSet::new();
    let moving = one.machine.states.iter();
    for state in moving.filter(|state| state.money.is_some()) {
        let name = one.machine.written_as(&state.name);
        if !seen.insert(name) {
            let message = format!(
                "`{name}` moves money and is called more than once with the same input: an \
                 idempotent participant executes only one of the calls"
            );
            findings.push(one.finding(Rule::Call, Some(&state.name), message));
        }
    }
}

/// Warns about compensated states in a cycle. Every iteration is compensated, but only the
/// variables of the last one remain.
fn cycles(one: &Loaded, findings: &mut Vec<Finding>) {
    let machine = &one.machine;
    for (index, state) in machine.states.iter().enumerate() {
        let Some(undo) = state.task().and_then(|task| task.compensate) else {
            continue;
        };
        let has_input = machine.state(undo).task().is_some_and(|undo| {
            undo.input
                .iter()
                .any(|input| !matches!(input, crate::expr::Template::Literal(_)))
        });
        if let (Some(path), true) = (cycle(machine, index), has_input) {
            let message = format!(
                "`{}` can run more than once: `{}` compensates every run with the variables of the last run",
                state.name,
                machine.state(undo).name
            );
            let mut finding = one.finding(Rule::CycleVariables, Some(&state.name), message);
            finding.severity = Severity::Warning;
            finding.path = path
                .iter()
                .map(|at| machine.state(*at).name.to_string())
                .collect();
            findings.push(finding);
        }
    }
}

fn cycle(machine: &Machine, start: usize) -> Option<Vec<StateId>> {
    let start = StateId(u16::try_from(start).ok()?);
    let mut from = vec![None; machine.states.len()];
    let mut open = std::collections::VecDeque::from([start]);
    while let Some(at) = open.pop_front() {
        for next in successors(machine.state(at)) {
            if next == start {
                let mut path = vec![start, at];
                while let Some(before) = from[usize::from(path[path.len() - 1].0)] {
                    path.push(before);
                }
                path.reverse();
                return Some(path);
            }
            if from[usize::from(next.0)].is_none() {
                from[usize::from(next.0)] = Some(at);
                open.push_back(next);
            }
        }
    }
    None
}
