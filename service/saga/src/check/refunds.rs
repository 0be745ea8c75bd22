//! Compares the input of a compensation with the account and the amount that its step declares.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::structure::find_cycle;
use super::{Finding, LoadedDefinition, Rule};
use crate::expr::Template;
use crate::lang::{Machine, State, StateId, parse_as_plain_definition, successors};
use crate::operator_rules::assigned_variables;

/// The scalar values of an `Input` by their paths, as normalized text.
type Arguments = BTreeMap<String, String>;

/// A state that moves money, and its compensation.
struct Pair<'a> {
    machine: &'a Machine,
    id: StateId,
    step: &'a State,
    undo: &'a State,
    sent: Arguments,
    undone: Arguments,
}

pub(super) fn check_compensation_inputs(loaded: &LoadedDefinition, findings: &mut Vec<Finding>) {
    let machine = &loaded.machine;
    let Some((source, _)) = parse_as_plain_definition(&machine.text) else {
        return;
    };
    let arguments_of = |state: &State| {
        let mut arguments = Arguments::new();
        let input = &source["States"][machine.written_as(&state.name)]["Input"];
        collect_arguments(input, String::new(), &mut arguments);
        arguments
    };

    for (id, step) in (0..).zip(&machine.states) {
        let compensation = step.task().and_then(|task| task.compensate);
        let Some(undo) = compensation.filter(|_| step.money.is_some()) else {
            continue;
        };

        let undo = machine.state(undo);
        let pair = Pair {
            machine,
            id: StateId(id),
            step,
            undo,
            sent: arguments_of(step),
            undone: arguments_of(undo),
        };
        let messages = [("account", "amount"), ("amount", "account")].map(|(key, other_key)| {
            pair.describe_other_value(key, other_key)
                .or_else(|| pair.describe_overwritten_variable(key))
        });
        for message in messages.into_iter().flatten() {
            findings.push(loaded.finding(Rule::Call, Some(&undo.name), message));
        }
    }
}

impl Pair<'_> {
    /// Describes an argument that the compensation has instead of the declared value. One that has
    /// neither, such as a cancellation by ID, is correct.
    fn describe_other_value(&self, key: &str, other_key: &str) -> Option<String> {
        let value = declared(self.step, key)?;
        let has = |arguments: &Arguments, value: &String| arguments.values().any(|v| v == value);
        if has(&self.undone, &value) {
            return None;
        }

        let is_of_other_state = |argument: &String| {
            let mut states = self.machine.states.iter();
            states.any(|state| declared(state, key).as_ref() == Some(argument))
        };
        let repeats_call = self.sent.keys().eq(self.undone.keys())
            && declared(self.step, other_key).is_some_and(|other| has(&self.undone, &other));
        let (_, argument) = self.undone.iter().find(|(path, argument)| {
            let takes_its_position = repeats_call && self.sent.get(*path) == Some(&value);
            !has(&self.sent, argument)
                && !self.is_result_of_step(argument)
                && (is_of_other_state(argument) || takes_its_position)
        })?;

        Some(format!(
            "`{}` is called with `{argument}`, but the {key} of `{}` is `{value}`",
            self.undo.name, self.step.name
        ))
    }

    /// Returns whether an argument reads what the step has produced, such as a booking's number.
    fn is_result_of_step(&self, argument: &str) -> bool {
        let variables = variables_of(argument);
        let business_key = format!("{}_business_key_", self.step.name);
        variables.contains(business_key.as_str())
            || assigned_variables(self.step).any(|name| variables.contains(&*name))
    }

    /// Describes a state that changes the declared value between the step and its compensation.
    /// Cycles have their own rule.
    fn describe_overwritten_variable(&self, key: &str) -> Option<String> {
        let value = declared(self.step, key)?;
        let is_passed = self.undone.values().any(|argument| *argument == value);
        if !is_passed || find_cycle(self.machine, usize::from(self.id.0)).is_some() {
            return None;
        }

        let variables = variables_of(&value);
        let mut visited = BTreeSet::new();
        let mut pending = successors(self.step);
        while let Some(id) = pending.pop() {
            let state = self.machine.state(id);
            if assigned_variables(state).any(|name| variables.contains(&*name)) {
                return Some(format!(
                    "`{}` changes `{value}`, so `{}` may get another {key} than `{}`",
                    state.name, self.undo.name, self.step.name
                ));
            }
            if visited.insert(id) {
                pending.extend(successors(state));
            }
        }
        None
    }
}

fn declared(state: &State, key: &str) -> Option<String> {
    state.money?;
    Some(normalize(state.extensions.as_ref()?.get(key)?))
}

/// Removes the spaces and quotes from an expression, so that `$.['a']` equals `$.[a]`.
fn normalize(value: &Value) -> String {
    match value.as_str() {
        Some(text) if text.starts_with('$') => text.replace([' ', '\''], ""),
        Some(text) => text.to_owned(),
        None => value.to_string(),
    }
}

fn variables_of(expression: &str) -> BTreeSet<String> {
    let template = Template::parse(expression).ok();
    let names = template.and_then(|template| template.reads());
    names.iter().flatten().map(ToString::to_string).collect()
}

fn collect_arguments(value: &Value, path: String, arguments: &mut Arguments) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_arguments(item, format!("{path}/{index}"), arguments);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                collect_arguments(field, format!("{path}/{name}"), arguments);
            }
        }
        Value::Null => {}
        scalar => drop(arguments.insert(path, normalize(scalar))),
    }
}
