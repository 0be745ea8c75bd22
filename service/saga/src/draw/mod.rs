//! Diagrams of saga definitions.
//!
//! States are listed from top to bottom in execution order. A transition that does not lead to the
//! next row runs in a lane at the side. Each target state has one lane.

mod json;
mod svg;
mod terminal;

use std::collections::BTreeMap;

use diwan_core_cold::ColdSort as _;
use serde_json::Value;

use crate::lang::{
    Machine, Money, Recover, State, StateId, StateKind, Task, Work, parse_as_plain_definition,
};

pub use json::json;
pub(crate) use json::layout_drawing;
pub use svg::svg;
pub use terminal::text;

/// Shape in which a state is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Task,
    Wait,
    Machine,
    Choice,
    Trigger,
    Succeed,
    Fail,
    Fork,
}

/// One state in the diagram.
struct Row {
    shape: Shape,
    name: String,
    /// Description of the state's call and of its debit or credit.
    note: String,
    money: Option<Money>,
    /// Name of the compensation state.
    undo: Option<String>,
    /// Whether the state has a transition to the next row.
    goes_down: bool,
    /// Other transitions, as label and lane.
    transitions: Vec<(String, usize)>,
    /// Lane that leads to this row.
    lane: Option<usize>,
}

struct Drawing {
    title: String,
    rows: Vec<Row>,
    /// Column of each lane.
    lane_columns: Vec<usize>,
}

impl Drawing {
    /// Puts each state in a row, in execution order. An unlabelled transition to the next row goes
    /// straight down. All other transitions to a row share a lane at the side.
    fn lay_out(machine: &Machine) -> Self {
        let order = execution_order(machine);
        let row_of_state: BTreeMap<StateId, usize> = order
            .iter()
            .enumerate()
            .map(|(row, id)| (*id, row))
            .collect();

        let definition = parse_as_plain_definition(&machine.text)
            .map(|(plain, _)| plain)
            .unwrap_or_default();

        let mut lane_of_row: BTreeMap<usize, usize> = BTreeMap::new();
        // The first and the last row that each lane touches.
        let mut lane_spans: Vec<(usize, usize)> = Vec::new();
        let mut rows: Vec<Row> = Vec::new();
        for (row, id) in order.iter().enumerate() {
            let mut goes_down = false;
            let mut transitions = Vec::new();

            for (label, target) in transitions_of(machine, *id, &definition) {
                let Some(target) = row_of_state.get(&target).copied() else {
                    continue;
                };
                if target == row + 1 && label.is_empty() {
                    goes_down = true;
                    continue;
                }

                let lane = *lane_of_row.entry(target).or_insert_with(|| {
                    lane_spans.push((target, target));
                    lane_spans.len() - 1
                });
                let span = &mut lane_spans[lane];
                *span = (span.0.min(row), span.1.max(row));
                transitions.push((label, lane));
            }

            rows.push(build_row(machine, *id, goes_down, transitions));
        }

        for (target, lane) in &lane_of_row {
            rows[*target].lane = Some(*lane);
        }

        Self {
            title: drawing_title(machine),
            rows,
            lane_columns: assign_lane_columns(&lane_spans),
        }
    }
}

/// Assigns a column to each lane. Lanes that do not overlap share a column, and short lanes are
/// closest to the states.
fn assign_lane_columns(spans: &[(usize, usize)]) -> Vec<usize> {
    let mut by_length: Vec<usize> = (0..spans.len()).collect();
    by_length.cold_sort_by_key(|lane| (spans[*lane].1 - spans[*lane].0, *lane));

    let mut columns = vec![0; spans.len()];
    let mut occupied: Vec<Vec<(usize, usize)>> = Vec::new();
    for lane in by_length {
        let span = spans[lane];
        let is_free = |column: &Vec<(usize, usize)>| {
            column
                .iter()
                .all(|other| other.1 < span.0 || other.0 > span.1)
        };

        let column = occupied.iter().position(is_free).unwrap_or_else(|| {
            occupied.push(Vec::new());
            occupied.len() - 1
        });
        occupied[column].push(span);
        columns[lane] = column;
    }

    columns
}

fn drawing_title(machine: &Machine) -> String {
    let recovers = match machine.recover {
        None | Some(Recover::Compensate) => "recovery compensates after the timeout",
        Some(Recover::Forward) => "recovery retries forward",
        Some(Recover::Pivot) => {
            "recovery compensates before the first credit and retries forward after it"
        }
    };
    format!("{} {}: {recovers}", machine.name, machine.version)
}

/// Returns the states in execution order, main path first. Unreachable states come last. States
/// used only for compensation are omitted.
fn execution_order(machine: &Machine) -> Vec<StateId> {
    let count = machine.states.len();
    let mut seen = vec![false; count];
    let mut finished = Vec::new();

    // Iterative depth-first search: a state is finished after all its successors.
    let mut pending = vec![(machine.start, false)];
    while let Some((id, is_done)) = pending.pop() {
        if is_done {
            finished.push(id);
        } else if !std::mem::replace(&mut seen[usize::from(id.0)], true) {
            pending.push((id, true));
            let transitions = transitions_of(machine, id, &Value::Null);
            pending.extend(transitions.into_iter().map(|(_, target)| (target, false)));
        }
    }

    finished.reverse();
    let is_compensation = |state: &State| state.task().is_some_and(|task| task.is_for_compensation);
    for (index, state) in machine.states.iter().enumerate() {
        if let (false, false, Ok(id)) = (seen[index], is_compensation(state), u16::try_from(index))
        {
            finished.push(StateId(id));
        }
    }
    finished
}

/// Returns the transitions of a state as label and target.
fn transitions_of(machine: &Machine, id: StateId, definition: &Value) -> Vec<(String, StateId)> {
    let state = machine.state(id);
    let text = &definition["States"][&*state.name];
    let mut transitions = Vec::new();

    match &state.kind {
        StateKind::Choice(choice) => {
            for (index, (_, target)) in choice.choices.iter().enumerate() {
                let condition = text["Choices"][index]["Expression"]
                    .as_str()
                    .unwrap_or("...");
                transitions.push((format!("if {condition}"), *target));
            }
            transitions.extend(choice.default.map(|target| ("else".to_owned(), target)));
        }
        StateKind::Fork(fork) => {
            for (index, target) in fork.branches.iter().enumerate() {
                transitions.push((format!("branch {}", index + 1), *target));
            }
        }
        StateKind::Succeed | StateKind::Fail { .. } => return transitions,
        _ => {}
    }

    transitions.extend(state.next.map(|target| (String::new(), target)));
    if let Some(wait) = state.wait() {
        transitions.push(("timeout".to_owned(), wait.on_timeout));
        return transitions;
    }

    for catch in state.task().into_iter().flat_map(|task| &task.catch) {
        let short = |class: &std::sync::Arc<str>| class.rsplit('.').next().unwrap_or("").to_owned();
        let classes: Vec<String> = catch.exceptions.iter().map(short).collect();
        transitions.extend(
            catch
                .next
                .map(|target| (format!("catch {}", classes.join(", ")), target)),
        );
    }

    transitions
}

fn build_row(
    machine: &Machine,
    id: StateId,
    goes_down: bool,
    transitions: Vec<(String, usize)>,
) -> Row {
    let state = machine.state(id);
    let shape = match &state.kind {
        StateKind::Task(task) => match task.work {
            Work::SubMachine(_) | Work::CompensateSubMachine => Shape::Machine,
            _ if task.wait().is_some() => Shape::Wait,
            _ => Shape::Task,
        },
        StateKind::Choice(_) => Shape::Choice,
        StateKind::CompensationTrigger => Shape::Trigger,
        StateKind::Succeed => Shape::Succeed,
        StateKind::Fail { .. } => Shape::Fail,
        StateKind::Fork(_) | StateKind::Join => Shape::Fork,
    };

    let undo = state
        .task()
        .and_then(|task| task.compensate)
        .map(|undo| machine.state(undo));

    Row {
        shape,
        name: state.name.to_string(),
        note: describe_state(state),
        money: state.money,
        undo: undo
            .filter(|undo| !undo.name.starts_with("_compensate_"))
            .map(|undo| undo.name.to_string()),
        goes_down,
        transitions,
        lane: None,
    }
}

fn describe_state(state: &State) -> String {
    let mut parts = Vec::new();
    if let Some(money) = state.money {
        let declared = |key: &str| {
            let value = state
                .extensions
                .as_ref()
                .and_then(|extensions| extensions.get(key));
            value.map(|value| {
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned)
            })
        };

        let (effect, word) = match money {
            Money::Debit => ("debit", "from"),
            Money::Credit => ("credit", "to"),
        };
        let amount = declared("amount")
            .map(|amount| format!(" {amount}"))
            .unwrap_or_default();
        let account = declared("account")
            .map(|account| format!(" {word} {account}"))
            .unwrap_or_default();
        parts.push(format!("{effect}{amount}{account}"));
    }

    match &state.kind {
        StateKind::Task(task) => parts.extend(describe_task(task)),
        StateKind::CompensationTrigger => parts.push("compensates".into()),
        StateKind::Fail {
            code: Some(code), ..
        } => parts.push(code.clone()),
        _ => {}
    }

    parts.join(", ")
}

fn describe_task(task: &Task) -> Vec<String> {
    if let Some(wait) = task.wait() {
        let seconds = wait.timeout_ms as f64 / 1_000.0;
        return vec![format!("signal {}, {seconds} s", wait.signal)];
    }

    let mut parts = vec![match &task.work {
        Work::Service(service) => format!("{}.{}", service.name, service.method),
        Work::Script(script) => script.language.clone(),
        Work::SubMachine(name) => format!("saga {name}"),
        Work::CompensateSubMachine => "compensates its child saga".into(),
    }];

    if task.repeat.is_some() {
        parts.push("for each".into());
    }

    let attempts: u32 = task
        .retry
        .iter()
        .map(|retry| retry.attempts_max)
        .max()
        .unwrap_or(0);
    if attempts > 0 {
        parts.push(format!("up to {attempts} retries"));
    }

    parts
}
