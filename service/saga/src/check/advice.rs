//! Recommendations for definitions that are correct as they are.

use super::{Finding, LoadedDefinition, Rule, Severity, Source, load_definitions};
use crate::expr::Template;
use crate::failure::{Binding, Superclasses};
use crate::lang::{State, Work};

/// Returns warnings that recommend safer settings. [`check`](super::check) omits them, so that a
/// correct definition has no findings. `superclasses` is empty if the node has no types file.
#[must_use]
pub fn advice(sources: &[Source<'_>], superclasses: &Superclasses) -> Vec<Finding> {
    let mut findings = Vec::new();
    for definition in load_definitions(sources, &mut Vec::new()) {
        let mut advise = |state: Option<&str>, message| {
            findings.push(Finding {
                severity: Severity::Warning,
                ..definition.finding(Rule::Doubtful, state, message)
            });
        };

        if needs_plain_parameters(&definition) {
            let message = "a caller can select Java classes with `$class` or `@type` in the start \
                parameters: add `\"Extensions\": {\"plain_parameters\": true}` to the definition";
            advise(None, message.to_owned());
        }

        let states = definition.machine.states.iter();
        for state in states.filter(|state| superclasses.is_empty() && pays_with_object(state)) {
            let message = format!(
                "`{}` sends an object, and a provider may truncate a fraction in an integer field: \
                 set `saga.types_file`, and check with `--types`",
                state.name
            );
            advise(Some(&state.name), message);
        }
    }
    findings
}

fn needs_plain_parameters(definition: &LoadedDefinition) -> bool {
    let machine = &definition.machine;
    let mut tasks = machine.states.iter().filter_map(State::task);
    let extensions = machine.extensions.as_ref();
    let is_declared = extensions.is_some_and(|all| all.get("plain_parameters").is_some());

    !definition.is_started && !is_declared && tasks.any(|task| !task.input.is_empty())
}

/// Returns whether a state moves money with a Java call whose argument is an object.
fn pays_with_object(state: &State) -> bool {
    let Some(task) = state.task().filter(|_| state.money.is_some()) else {
        return false;
    };
    let Work::Service(service) = &task.work else {
        return false;
    };

    let mut types = service.parameter_types.iter().flatten();
    let has_own_class = types.any(|class| class.contains('.') && !class.starts_with("java."));
    let has_object = task
        .input
        .iter()
        .any(|input| matches!(input, Template::Map(_)));
    (has_own_class || has_object) && Binding::possible_for(service) != [Binding::Http]
}
