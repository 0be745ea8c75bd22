//! Checks of single service tasks: whether their requests can be sent, and how their failures are
//! classified.

use serde_json::Value;

use super::exceptions::{NO_RESPONSE, possible_exceptions};
use super::outcome::{status_of_exception, status_of_result};
use super::{Finding, LoadedDefinition, Rule, Severity};
use crate::engine::Status;
use crate::failure::{Effect, Superclasses, is_application_class};
use crate::lang::{Money, State, Task, Work};

/// Reports service tasks that misjudge a failure or cannot be called, and numbers in an `Input`
/// that lose precision.
pub(super) fn check_service_tasks(
    loaded: &LoadedDefinition,
    superclasses: &Superclasses,
    findings: &mut Vec<Finding>,
) {
    for state in &loaded.machine.states {
        let Some(task) = state
            .task()
            .filter(|task| matches!(task.work, Work::Service(_)) && task.wait().is_none())
        else {
            continue;
        };
        let name = &state.name;

        if let Some(message) = describe_misclassified_failure(state, task, superclasses) {
            findings.push(loaded.finding(Rule::Status, Some(name), message));
        }
        if let Some(message) = unnoticed_refund_failure(loaded, state, task) {
            findings.push(Finding {
                severity: Severity::Warning,
                ..loaded.finding(Rule::Doubtful, Some(name), message)
            });
        }
        if let Some(problem) = task.call.error.clone().or_else(|| request_error(task)) {
            let message = format!("`{name}` cannot be called: {problem}");
            findings.push(loaded.finding(Rule::Call, Some(name), message));
        }
    }

    for name in states_with_rounded_input(&loaded.machine.text) {
        let message = format!(
            "a number in the Input of `{name}` loses digits or its scale: write it as a string, or \
             pass it as a parameter"
        );
        findings.push(Finding {
            severity: Severity::Warning,
            ..loaded.finding(Rule::Doubtful, Some(&name), message)
        });
    }
}

/// Describes a refund whose result `false` counts as success, although its debit fails with it.
fn unnoticed_refund_failure(
    loaded: &LoadedDefinition,
    state: &State,
    task: &Task,
) -> Option<String> {
    let refund = loaded.machine.state(task.compensate?);
    let status_of_false = |task: &Task| status_of_result(task, &Value::Bool(false), None);

    let is_unnoticed = state.money == Some(Money::Debit)
        && status_of_false(task) == (Status::Failed, false)
        && status_of_false(refund.task()?).0 == Status::Succeeded;

    is_unnoticed.then(|| {
        format!(
            "`{}` fails by returning false, but that result of `{}` counts as a refund: if it \
             returns a boolean, map only `#root == true` to SU",
            state.name, refund.name
        )
    })
}

/// Describes a failure with an unknown effect that the task's rules treat as certain.
fn describe_misclassified_failure(
    state: &State,
    task: &Task,
    superclasses: &Superclasses,
) -> Option<String> {
    let is_compensation = task.is_for_compensation;
    let changes_data = (task.is_for_update || state.money.is_some()) && !is_compensation;
    let name = &state.name;

    let mut failures = possible_exceptions(task, superclasses).into_iter();
    failures.find_map(|failure| {
        let status = status_of_exception(task, &failure.exception).0;
        let is_done = matches!(status, Status::Succeeded | Status::Skipped);
        // First case: a compensation that had no effect counts as done.
        if is_compensation && is_done && failure.effect == Effect::NoneInThisAttempt {
            return Some(format!(
                "`{name}` has undone nothing if it {}, but that is treated as successful: map {} to UN (unknown)",
                failure.description, failure.exception.class
            ));
        }

        // Second case: the effect is unknown, but the rules map it to a definite status.
        let treatment = match status {
            _ if failure.effect != Effect::Unknown => return None,
            Status::Failed if changes_data => "failed",
            Status::Succeeded | Status::Skipped if changes_data || is_compensation => "successful",
            _ => return None,
        };
        // The author may declare that an application's exception means success, as for a duplicate.
        if treatment == "successful" && is_application_class(&failure.exception.class) {
            return None;
        }

        Some(if failure.description == NO_RESPONSE {
            format!("a call of `{name}` without a response is treated as {treatment}: map it to UN (unknown)")
        } else {
            let class = &failure.exception.class;
            format!(
                "`{name}` may or may not have been executed if it {}, but that is treated as {treatment}: \
                 map {class} to UN (unknown)",
                failure.description
            )
        })
    })
}

#[cfg(feature = "role")]
fn request_error(task: &Task) -> Option<String> {
    use crate::failure::Binding;

    let Work::Service(service) = &task.work else {
        return None;
    };
    if Binding::possible_for(service) != [Binding::Http] {
        return None;
    }

    let headers = task.call.headers.iter();
    let headers: Vec<_> = headers
        .map(|(name, _)| (name.clone(), String::new()))
        .collect();
    let call = diwan_app_rpc::HttpCall {
        route: &crate::role::http_route(&service.method, ""),
        arguments: &vec![Value::from("argument"); task.input.len()],
        headers: &headers,
    };
    call.validate().err()
}

/// Returns `None`, because only a node makes HTTP calls.
#[cfg(not(feature = "role"))]
fn request_error(_: &Task) -> Option<String> {
    None
}

/// Returns the states whose `Input` has a literal number that a double does not reproduce.
fn states_with_rounded_input(definition: &str) -> Vec<String> {
    let rounded: Value = serde_json::from_str(definition).unwrap_or_default();
    let exact = diwan_wire_java::parse_exact_json(definition.as_bytes()).unwrap_or_default();

    let states = rounded["States"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, state)| state["Input"] != exact["States"][name]["Input"]);
    states.map(|(name, _)| name.clone()).collect()
}
