//! Tracks the known values of saga variables and explores `Choice` states.
//!
//! If the value of a condition is unknown, both results are explored. A condition keeps its assumed
//! result until one of its variables changes.

use std::sync::Arc;

use serde_json::Value;

use super::explore::Explorer;
use super::outcome::KnownValue;
use super::program::Node;
use super::scenario::{Position, Scenario};
use crate::expr::{Expr, Template};
use crate::lang::{Choice, StateId, Task};

impl Explorer<'_, '_> {
    pub fn condition_index(&mut self, expression: &Expr) -> usize {
        let next = self.condition_variables.len();
        let condition = *self
            .condition_indexes
            .entry(format!("{expression:?}"))
            .or_insert(next);
        if condition == next {
            self.condition_variables.push(expression.reads());
        }
        condition
    }

    pub fn assign_outputs(
        &self,
        scenario: &mut Scenario,
        copy: usize,
        task: &Task,
        result: &KnownValue,
    ) {
        for (name, template) in &task.output {
            let value = match template {
                Template::Literal(value) => Some(value.clone()),
                Template::Expr(expression) => result.eval(expression).flatten(),
                _ => None,
            };
            self.set_variable(scenario, copy, name, value.as_ref());
        }
    }

    pub fn set_variable(
        &self,
        scenario: &mut Scenario,
        copy: usize,
        name: &Arc<str>,
        value: Option<&Value>,
    ) {
        scenario.set_variable(copy, name, value);
        let reads_variable = |condition: usize| {
            self.condition_variables[condition]
                .as_ref()
                .is_none_or(|variables| variables.contains(name))
        };
        scenario.discard_assumptions(copy, reads_variable);
    }

    /// Adds a scenario for each branch that a `Choice` state can take.
    pub fn explore_choice(&mut self, scenario: Scenario, node: Node, choice: &Choice) {
        let copy = self.program.copy_of(node);
        let name = self.program.qualified_name(node);
        let node_of = |target: StateId| self.program.node(copy, target);

        let follow = |explorer: &mut Self, mut scenario: Scenario, target: StateId| {
            // The `Next` of a `Choice` state takes precedence over the chosen branch.
            let target = explorer.program.next(node).unwrap_or(node_of(target));
            scenario.at = Position::Enter(target, false);
            let step = format!("{name} chooses {}", explorer.program.state(target).name);
            explorer.add_scenario(scenario, step);
        };

        let mut scenario = scenario;
        for (expression, target) in &choice.choices {
            let condition = self.condition_index(expression);
            // The condition has a known value, fails to evaluate, or is unknown. An unknown one
            // keeps the result that this path has assumed for it before.
            let holds = match scenario.known_variables(copy).eval(expression) {
                Some(Some(value)) => Some(value == Value::Bool(true)),
                Some(None) => return self.fail_instance(scenario, copy, true, name),
                None => scenario.assumed_result(copy, condition),
            };

            match holds {
                Some(true) => return follow(self, scenario, *target),
                Some(false) => {}
                None => {
                    // The condition's value is unknown, so both results are explored.
                    let mut assumed_true = scenario.clone();
                    assumed_true.assume_result(copy, condition, true);
                    follow(self, assumed_true, *target);
                    scenario.assume_result(copy, condition, false);
                }
            }
        }

        match choice.default {
            Some(target) => follow(self, scenario, target),
            None => self.fail_instance(
                scenario,
                copy,
                true,
                format!("{name} has no matching choice"),
            ),
        }
    }
}
