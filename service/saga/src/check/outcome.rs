//! The possible outcomes of a call. Each has the status that the engine derives from the state's
//! rules (`engine/settle.rs`) and the call's actual effect.

use serde_json::{Map, Value};

use super::exceptions::{PossibleException, REJECTS_CALL, possible_exceptions};
use crate::engine::{Exception, Kind, Status};
use crate::expr::{Expr, Root, Vars};
use crate::failure::{Effect, Superclasses};
use crate::lang::{Choice, StateKind, StatusWhen, Task, Work};

/// The checker's knowledge of a value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum KnownValue {
    /// The whole value is known.
    Whole(Value),
    /// Some entries of an object are known.
    Part(Map<String, Value>),
    /// Some variables of a saga are known.
    Vars(Map<String, Value>),
}

impl KnownValue {
    pub fn nothing() -> Self {
        Self::Part(Map::new())
    }

    /// Evaluates an expression. Returns `None` if the result is unknown, and `Some(None)` if
    /// evaluation fails.
    pub fn eval(&self, expression: &Expr) -> Option<Option<Value>> {
        let evaluate = |value: &Value| {
            expression
                .eval(Root::Value(value))
                .ok()
                .map(|v| v.into_owned())
        };

        match self {
            Self::Whole(value) => Some(evaluate(value)),
            Self::Part(map) => {
                require_known_reads(map, expression)?;
                Some(evaluate(&Value::Object(map.clone())))
            }
            Self::Vars(map) => {
                require_known_reads(map, expression)?;
                let vars = Vars::from(map.clone());
                let value = expression.eval(Root::vars(&vars)).ok();
                Some(value.map(|value| value.into_owned()))
            }
        }
    }
}

/// Returns `Some` if all entries that the expression reads are known.
fn require_known_reads(map: &Map<String, Value>, expression: &Expr) -> Option<()> {
    let reads = expression.reads()?;
    reads
        .iter()
        .all(|key| map.contains_key(&**key))
        .then_some(())
}

/// Whether a call actually took effect, regardless of its recorded status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum ActualEffect {
    No,
    /// The call took effect for some elements of a loop.
    Partly,
    Yes,
}

/// One possible outcome of a task.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub status: Status,
    pub done: ActualEffect,
    pub exception: Option<Exception>,
    /// Whether the error comes from the engine, in which case `Catch` rules do not apply.
    pub is_engine_error: bool,
    pub result: KnownValue,
    /// Whether the participant rejected the call.
    pub is_rejection: bool,
    /// Whether the call succeeded, but the payment that it started is pending.
    pub is_accepted: bool,
    /// Description of the outcome, shown in the path of a finding.
    pub description: String,
}

const RETURNS_FALSE: &str = "returns false";
const RETURNS_FAILURE: &str = "returns a failure";

/// Returns the status that the task's rules assign to an exception, and whether evaluating them is
/// an engine error.
pub(super) fn status_of_exception(task: &Task, exception: &Exception) -> (Status, bool) {
    let changes_data = task.is_for_update || task.is_for_compensation;
    let fallback = if task.is_for_update {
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
                    Err(_) => return (fallback, true),
                },
            };
            if holds && rule.status != Status::Running {
                return (rule.status, false);
            }
        }
    }

    if changes_data && exception.kind != Kind::Connect {
        (Status::Unknown, false)
    } else {
        (Status::Failed, false)
    }
}

/// Returns the status that the task's rules assign to a result, and whether that is an engine
/// error.
pub(super) fn status_of_result(
    task: &Task,
    value: &Value,
    preset: Option<Status>,
) -> (Status, bool) {
    let fallback = if task.is_for_update {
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
            Ok(true) => return (fallback, true),
            Ok(false) => {}
            Err(_) => return (fallback, true),
        }
    }

    match (task.status.is_empty(), preset) {
        (_, Some(preset)) => (preset, false),
        (true, None) => (Status::Succeeded, false),
        (false, None) => (fallback, true),
    }
}

/// Returns the possible statuses of the parent's state when its child saga ends with `status`.
pub(super) fn statuses_of_child(task: &Task, status: Status) -> Vec<(Status, KnownValue)> {
    let mut map = Map::new();
    let name = "_sub_statemachine_execution_status_";
    map.insert(name.into(), status.name().into());
    let facts = KnownValue::Part(map);

    let mut statuses = Vec::new();
    for rule in &task.status {
        let StatusWhen::Expr(expression) = &rule.when else {
            continue;
        };
        match facts.eval(expression) {
            Some(Some(Value::Bool(true))) => {
                statuses.push((rule.status, facts));
                return statuses;
            }
            Some(_) => {}
            None => statuses.push((rule.status, facts.clone())),
        }
    }

    statuses.push((status, facts));
    statuses
}

/// Returns the literals in status rules and choices, which serve as the possible results of the
/// service.
fn possible_results(task: &Task, choices: &[&Choice]) -> Vec<Value> {
    let rules = task.status.iter().filter_map(|rule| match &rule.when {
        StatusWhen::Expr(expression) => Some(expression),
        StatusWhen::Exception(_) => None,
    });
    // A choice can depend on the result only through the task's output.
    let chosen = choices
        .iter()
        .filter(|_| !task.output.is_empty())
        .flat_map(|choice| &choice.choices);

    let mut values: Vec<Value> = Vec::new();
    let has_result_rule = task
        .status
        .iter()
        .any(|rule| matches!(rule.when, StatusWhen::Expr(_)));
    if has_result_rule || !task.output.is_empty() {
        let literals = rules
            .chain(chosen.map(|(expression, _)| expression))
            .flat_map(Expr::literals);
        for value in literals {
            if !values.contains(&value) && values.len() < 12 {
                values.push(value);
            }
        }
        // If one boolean is mentioned, the other is also a possible result.
        for (mentioned, opposite) in [(true, false), (false, true)] {
            if values.contains(&mentioned.into()) && !values.contains(&opposite.into()) {
                values.push(opposite.into());
            }
        }
    }

    values
}

/// Returns all possible outcomes of a service call or a script.
pub(super) fn outcomes_of_task(
    task: &Task,
    machine: &crate::lang::Machine,
    superclasses: &Superclasses,
) -> Vec<Outcome> {
    let mut outcomes = Vec::new();

    if let Work::Service(service) = &task.work
        && service.is_async
    {
        // The saga does not wait for an asynchronous call.
        for done in [ActualEffect::Yes, ActualEffect::No] {
            outcomes.push(result_outcome(
                Status::Succeeded,
                done,
                KnownValue::nothing(),
                "is called asynchronously",
            ));
        }
        return outcomes;
    }

    // The conditions of the `Choice` states suggest which results are worth distinguishing.
    let choices: Vec<&Choice> = machine
        .states
        .iter()
        .filter_map(|state| match &state.kind {
            StateKind::Choice(choice) => Some(choice),
            _ => None,
        })
        .collect();

    add_result_outcomes(task, &possible_results(task, &choices), &mut outcomes);
    outcomes.extend(exception_outcomes(task, superclasses));

    if let Some(repeat) = &task.repeat {
        // Any other completion condition than the default may end the loop early. Expressions have
        // no equality, so their debug forms are compared.
        let all_completed = Expr::parse("[nrOfInstances] == [nrOfCompletedInstances]");
        let ends_early = all_completed.is_ok_and(|all_completed| {
            format!("{all_completed:?}") != format!("{:?}", repeat.completion)
        });

        // A loop can stop part of the way, so that only some of its elements take effect.
        let partial: Vec<Outcome> = outcomes
            .iter()
            .filter(|outcome| {
                ends_early
                    || outcome.status != Status::Succeeded
                    || outcome.done == ActualEffect::No
            })
            .map(|outcome| Outcome {
                done: ActualEffect::Partly,
                status: match outcome.status {
                    Status::Failed => Status::Unknown,
                    status => status,
                },
                description: "is executed for only some elements".into(),
                ..outcome.clone()
            })
            .collect();
        outcomes.extend(partial);
    }

    outcomes
}

fn result_outcome(
    status: Status,
    done: ActualEffect,
    result: KnownValue,
    description: &str,
) -> Outcome {
    Outcome {
        status,
        done,
        exception: None,
        is_engine_error: false,
        result,
        is_rejection: description == REJECTS_CALL
            || description == RETURNS_FALSE
            || description == RETURNS_FAILURE,
        is_accepted: false,
        description: description.to_owned(),
    }
}

/// Adds the outcomes in which a call returns: one for each sample in `results` and each effect that
/// it may have had, and further ones for the statuses that no sample produces.
fn add_result_outcomes(task: &Task, results: &[Value], outcomes: &mut Vec<Outcome>) {
    let mut sampled_statuses = Vec::new();
    for returned in results {
        let (status, is_engine_error) = status_of_result(task, returned, None);
        sampled_statuses.push(status);

        // A result that does not show whether the call took effect gives an outcome for each case.
        let (effects, description): (&[ActualEffect], _) = match status {
            _ if is_engine_error => (
                &[ActualEffect::Yes, ActualEffect::No],
                "returns a result that matches no Status rule",
            ),
            _ if *returned == Value::Bool(false) => (&[ActualEffect::No], RETURNS_FALSE),
            Status::Failed => (&[ActualEffect::No], RETURNS_FAILURE),
            Status::Unknown => (
                &[ActualEffect::Yes, ActualEffect::No],
                "returns a result with status unknown",
            ),
            _ => (&[ActualEffect::Yes], "succeeds"),
        };

        for done in effects {
            let result = KnownValue::Whole(returned.clone());
            outcomes.push(Outcome {
                is_engine_error,
                ..result_outcome(status, *done, result, description)
            });
        }
    }

    // A rule that no sample has matched can still match some result, whose value is unknown.
    let mut unsampled_statuses: Vec<Status> = task
        .status
        .iter()
        .filter(|rule| {
            matches!(rule.when, StatusWhen::Expr(_)) && !sampled_statuses.contains(&rule.status)
        })
        .map(|rule| rule.status)
        .collect();

    if task.status.is_empty() {
        unsampled_statuses.push(Status::Succeeded);
    } else if results.is_empty() && unsampled_statuses.is_empty() {
        // All rules are for exceptions, so no rule matches a result.
        let (status, is_engine_error) = status_of_result(task, &Value::Bool(true), None);
        for done in [ActualEffect::Yes, ActualEffect::No] {
            let description = "returns a result that matches no Status rule";
            outcomes.push(Outcome {
                is_engine_error,
                ..result_outcome(status, done, KnownValue::nothing(), description)
            });
        }
    }

    for status in unsampled_statuses {
        let (status, effects, description): (_, &[ActualEffect], _) = match status {
            Status::Failed => (status, &[ActualEffect::No], RETURNS_FAILURE),
            Status::Unknown | Status::Running => (
                Status::Unknown,
                &[ActualEffect::Yes, ActualEffect::No],
                "returns a result with status unknown",
            ),
            _ => (status, &[ActualEffect::Yes], "succeeds"),
        };
        for done in effects {
            outcomes.push(result_outcome(
                status,
                *done,
                KnownValue::nothing(),
                description,
            ));
        }
    }
}

/// Returns the outcomes with an exception, without those that the saga cannot tell apart.
fn exception_outcomes(task: &Task, superclasses: &Superclasses) -> Vec<Outcome> {
    let mut seen = Vec::new();
    let is_new = |outcome: &Outcome| {
        let exception = outcome.exception.as_ref();
        let key = (
            (
                outcome.status,
                outcome.done,
                outcome.is_engine_error,
                outcome.is_rejection,
            ),
            exception.map(|thrown| (thrown.is_of_network(), catch_target(task, thrown))),
        );

        let is_new = !seen.contains(&key);
        if is_new {
            seen.push(key);
        }
        is_new
    };

    let raised = possible_exceptions(task, superclasses).into_iter();
    let outcomes = raised.flat_map(|raised| outcomes_of_exception(task, &raised));
    outcomes.filter(is_new).collect()
}

fn outcomes_of_exception(task: &Task, raised: &PossibleException) -> Vec<Outcome> {
    let (status, is_engine_error) = status_of_exception(task, &raised.exception);
    let without_effect = Outcome {
        exception: Some(raised.exception.clone()),
        is_engine_error,
        is_rejection: raised.effect == Effect::Rejected,
        ..result_outcome(
            status,
            ActualEffect::No,
            KnownValue::nothing(),
            &raised.description,
        )
    };

    let (status, description) = match (raised.effect, status) {
        (Effect::Unknown, _) => (status, format!("is executed but {}", raised.description)),
        // A retry or a new leader has repeated the call. The engine remembers the doubt.
        (Effect::NoneInThisAttempt, Status::Failed | Status::Unknown) if task.is_for_update => (
            Status::Unknown,
            format!("is executed but {} when it is repeated", raised.description),
        ),
        _ => return vec![without_effect],
    };
    let with_effect = Outcome {
        status,
        done: ActualEffect::Yes,
        description,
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
pub(super) fn catch_target(
    task: &Task,
    exception: &Exception,
) -> Option<Option<crate::lang::StateId>> {
    let matches_exception =
        |catch: &&crate::lang::Catch| catch.exceptions.iter().any(|class| exception.is_a(class));
    task.catch
        .iter()
        .find(matches_exception)
        .map(|catch| catch.next)
}
