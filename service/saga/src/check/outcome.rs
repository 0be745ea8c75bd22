//! The possible outcomes of a call. Each has the status that the engine derives from the state's
//! rules (`engine/settle.rs`) and the call's actual effect.

use serde_json::{Map, Value};

use super::exceptions::{REFUSES, Raised, possible_exceptions};
use crate::engine::{Exception, Kind, Status};
use crate::expr::{Expr, Root, Vars};
use crate::failure::{Effect, Superclasses};
use crate::lang::{Choice, StateKind, StatusWhen, Task, Work};

/// The checker's knowledge of a value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Facts {
    /// The whole value is known.
    Whole(Value),
    /// Some entries of an object are known.
    Part(Map<String, Value>),
    /// Some variables of a saga are known.
    Vars(Map<String, Value>),
}

impl Facts {
    pub fn nothing() -> Self {
        Self::Part(Map::new())
    }

    /// Evaluates an expression. Returns `None` if the result is unknown, and `Some(None)` if
    /// evaluation fails.
    pub fn eval(&self, expression: &Expr) -> Option<Option<Value>> {
        let of = |value: &Value| {
            expression
                .eval(Root::Value(value))
                .ok()
                .map(|v| v.into_owned())
        };
        match self {
            Self::Whole(value) => Some(of(value)),
            Self::Part(map) => {
                knows(map, expression)?;
                Some(of(&Value::Object(map.clone())))
            }
            Self::Vars(map) => {
                knows(map, expression)?;
                let vars = Vars::from(map.clone());
                let value = expression.eval(Root::vars(&vars)).ok();
                Some(value.map(|value| value.into_owned()))
            }
        }
    }
}

/// Returns `Some` if all entries that the expression reads are known.
fn knows(map: &Map<String, Value>, expression: &Expr) -> Option<()> {
    let reads = expression.reads()?;
    reads
        .iter()
        .all(|key| map.contains_key(&**key))
        .then_some(())
}

/// Whether a call actually took effect, regardless of its recorded status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Done {
    No,
    /// The call took effect for some elements of a loop.
    Partly,
    Yes,
}

/// One possible outcome of a task.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub status: Status,
    pub done: Done,
    pub exception: Option<Exception>,
    /// Whether the error comes from the engine, in which case `Catch` rules do not apply.
    pub is_engines: bool,
    pub result: Facts,
    /// Whether the participant rejected the call.
    pub refuses: bool,
    /// Description of the outcome, shown in the path of a finding.
    pub how: String,
}

const FALSE: &str = "returns false";
const FAILED: &str = "returns a failure";

/// Returns the status that the task's rules assign to an exception, and whether evaluating them is
/// an engine error.
pub(super) fn of_exception(task: &Task, exception: &Exception) -> (Status, bool) {
    let changes = task.is_for_update || task.is_for_compensation;
    let unclear = if task.is_for_update {
        Status::Unknown
    } else {
        Status::Failed
    };
    let is_async = matches!(&task.work, Work::Service(service) if service.is_async);
    if !is_async {
        for rule in &task.status {
            let holds = match &rule.when {
                StatusWhen::Exception(class) => exception.is_a(class),
                StatusWhen::Expr(expression) => match expression.holds(Root::Value(&Value::Null)) {
                    Ok(holds) => holds,
                    Err(_) => return (unclear, true),
                },
            };
            if holds && rule.status != Status::Running {
                return (rule.status, false);
            }
        }
    }
    if changes && exception.kind != Kind::Connect {
        (Status::Unknown, false)
    } else {
        (Status::Failed, false)
    }
}

/// Returns the status that the task's rules assign to a result, and whether that is an engine
/// error.
pub(super) fn of_result(task: &Task, value: &Value, preset: Option<Status>) -> (Status, bool) {
    let unclear = if task.is_for_update {
        Status::Unknown
    } else {
        Status::Failed
    };
    for rule in &task.status {
        let StatusWhen::Expr(expression) = &rule.when else {
            continue;
        };
        match expression.holds(Root::Value(value)) {
            Ok(true) if rule.status != Status::Running => return (rule.status, false),
            Ok(true) => return (unclear, true),
            Ok(false) => {}
            Err(_) => return (unclear, true),
        }
    }
    match (task.status.is_empty(), preset) {
        (_, Some(preset)) => (preset, false),
        (true, None) => (Status::Succeeded, false),
        (false, None) => (unclear, true),
    }
}

/// Returns the possible statuses of the parent's state when its child saga ends with `status`.
pub(super) fn of_child(task: &Task, status: Status) -> Vec<(Status, Facts)> {
    let mut map = Map::new();
    let name = "_sub_statemachine_execution_status_";
    map.insert(name.into(), status.name().into());
    let facts = Facts::Part(map);
    let mut found = Vec::new();
    for rule in &task.status {
        let StatusWhen::Expr(expression) = &rule.when else {
            continue;
        };
        match facts.eval(expression) {
            Some(Some(Value::Bool(true))) => {
                found.push((rule.status, facts));
                return found;
            }
            Some(_) => {}
            None => found.push((rule.status, facts.clone())),
        }
    }
    found.push((status, facts));
    found
}

/// Returns the literals in status rules and choices, which serve as the possible results of the
/// service.
fn answers(task: &Task, choices: &[&Choice]) -> Vec<Value> {
    let rules = task.status.iter().filter_map(|rule| match &rule.when {
        StatusWhen::Expr(expression) => Some(expression),
        StatusWhen::Exception(_) => None,
    });
    let chosen = choices.iter().flat_map(|choice| &choice.choices);
    let mut found: Vec<Value> = Vec::new();
    let speaks = task
        .status
        .iter()
        .any(|rule| matches!(rule.when, StatusWhen::Expr(_)));
    if speaks || !task.output.is_empty() {
        let literals = rules
            .chain(chosen.map(|(expression, _)| expression))
            .flat_map(Expr::literals);
        for value in literals {
            if !found.contains(&value) && found.len() < 12 {
                found.push(value);
            }
        }
        // If one boolean is mentioned, the other is also a possible result.
        for (one, other) in [(true, false), (false, true)] {
            if found.contains(&one.into()) && !found.contains(&other.into()) {
                found.push(other.into());
            }
        }
    }
    found
}

/// Returns all possible outcomes of a service call or a script.
pub(super) fn of_task(
    task: &Task,
    machine: &crate::lang::Machine,
    superclasses: &Superclasses,
) -> Vec<Outcome> {
    let mut all = Vec::new();
    if let Work::Service(service) = &task.work
        && service.is_async
    {
        // The saga does not wait for an asynchronous call.
        for done in [Done::Yes, Done::No] {
            all.push(value(
                Status::Succeeded,
                done,
                Facts::nothing(),
                "is called asynchronously",
            ));
        }
        return all;
    }
    let choices: Vec<&Choice> = machine
        .states
        .iter()
        .filter_map(|state| match &state.kind {
            StateKind::Choice(choice) => Some(choice),
            _ => None,
        })
        .collect();
    results(task, &answers(task, &choices), &mut all);
    all.extend(exceptions(task, superclasses));
    if let Some(repeat) = &task.repeat {
        let whole = Expr::parse("[nrOfInstances] == [nrOfCompletedInstances]");
        let ends_early =
            whole.is_ok_and(|whole| format!("{whole:?}") != format!("{:?}", repeat.completion));
        let some: Vec<Outcome> = all
            .iter()
            .filter(|one| ends_early || one.status != Status::Succeeded || one.done == Done::No)
            .map(|outcome| Outcome {
                done: Done::Partly,
                status: match outcome.status {
                    Status::Failed => Status::Unknown,
                    status => status,
                },
                how: "is executed for only some elements".into(),
                ..outcome.clone()
            })
            .collect();
        all.extend(some);
    }
    all
}

fn value(status: Status, done: Done, result: Facts, how: &str) -> Outcome {
    Outcome {
        status,
        done,
        exception: None,
        is_engines: false,
        result,
        refuses: how == REFUSES || how == FALSE || how == FAILED,
        how: how.to_owned(),
    }
}

fn results(task: &Task, answers: &[Value], all: &mut Vec<Outcome>) {
    let mut hit = Vec::new();
    for answer in answers {
        let (status, is_engines) = of_result(task, answer, None);
        hit.push(status);
        let (dones, how): (&[Done], _) = match status {
            _ if is_engines => (
                &[Done::Yes, Done::No],
                "returns a result that matches no Status rule",
            ),
            _ if *answer == Value::Bool(false) => (&[Done::No], FALSE),
            Status::Failed => (&[Done::No], FAILED),
            Status::Unknown => (
                &[Done::Yes, Done::No],
                "returns a result with status unknown",
            ),
            _ => (&[Done::Yes], "succeeds"),
        };
        for done in dones {
            let result = Facts::Whole(answer.clone());
            all.push(Outcome {
                is_engines,
                ..value(status, *done, result, how)
            });
        }
    }
    let mut unseen: Vec<Status> = task
        .status
        .iter()
        .filter(|rule| matches!(rule.when, StatusWhen::Expr(_)) && !hit.contains(&rule.status))
        .map(|rule| rule.status)
        .collect();
    if task.status.is_empty() {
        unseen.push(Status::Succeeded);
    } else if answers.is_empty() && unseen.is_empty() {
        // All rules are for exceptions, so no rule matches a result.
        let (status, is_engines) = of_result(task, &Value::Bool(true), None);
        for done in [Done::Yes, Done::No] {
            let how = "returns a result that matches no Status rule";
            all.push(Outcome {
                is_engines,
                ..value(status, done, Facts::nothing(), how)
            });
        }
    }
    for status in unseen {
        match status {
            Status::Failed => all.push(value(status, Done::No, Facts::nothing(), FAILED)),
            Status::Unknown | Status::Running => {
                for done in [Done::Yes, Done::No] {
                    let how = "returns a result with status unknown";
                    all.push(value(Status::Unknown, done, Facts::nothing(), how));
                }
            }
            _ => all.push(value(status, Done::Yes, Facts::nothing(), "succeeds")),
        }
    }
}

/// Returns the outcomes with an exception, without those that the saga cannot tell apart.
fn exceptions(task: &Task, superclasses: &Superclasses) -> Vec<Outcome> {
    let mut seen = Vec::new();
    let is_new = |outcome: &Outcome| {
        let exception = outcome.exception.as_ref();
        let key = (
            (
                outcome.status,
                outcome.done,
                outcome.is_engines,
                outcome.refuses,
            ),
            exception.map(|it| (it.is_of_network(), caught(task, it))),
        );

        let is_new = !seen.contains(&key);
        if is_new {
            seen.push(key);
        }
        is_new
    };

    let raised = possible_exceptions(task, superclasses).into_iter();
    let outcomes = raised.flat_map(|raised| of_raised(task, &raised));
    outcomes.filter(is_new).collect()
}

fn of_raised(task: &Task, raised: &Raised) -> Vec<Outcome> {
    let (status, is_engines) = of_exception(task, &raised.exception);
    let without_effect = Outcome {
        exception: Some(raised.exception.clone()),
        is_engines,
        refuses: raised.effect == Effect::Rejected,
        ..value(status, Done::No, Facts::nothing(), &raised.how)
    };

    let (status, how) = match (raised.effect, status) {
        (Effect::Unknown, _) => (status, format!("is executed but {}", raised.how)),
        // A retry or a new leader has repeated the call. The engine remembers the doubt.
        (Effect::NoneInThisAttempt, Status::Failed | Status::Unknown) if task.is_for_update => (
            Status::Unknown,
            format!("is executed but {} when it is repeated", raised.how),
        ),
        _ => return vec![without_effect],
    };
    let with_effect = Outcome {
        status,
        done: Done::Yes,
        how,
        ..without_effect.clone()
    };

    if raised.effect == Effect::Unknown {
        vec![with_effect, without_effect]
    } else {
        vec![without_effect, with_effect]
    }
}

/// Returns the `Catch` target for an exception. `None` means uncaught, and `Some(None)` means that
/// the saga continues with its normal next state.
pub(super) fn caught(task: &Task, exception: &Exception) -> Option<Option<crate::lang::StateId>> {
    let takes =
        |catch: &&crate::lang::Catch| catch.exceptions.iter().any(|class| exception.is_a(class));
    task.catch.iter().find(takes).map(|catch| catch.next)
}
