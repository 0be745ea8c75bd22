//! Exploration of `Wait` states, and of payments that complete after their call has returned.
//!
//! When a provider accepts a payment, the checker explores both of its fates. The saga learns the
//! fate only from a settling state, so a deadline can pass in either case.

use serde_json::Value;

use super::Rule;
use super::explore::Explorer;
use super::outcome::{ActualEffect, KnownValue, Outcome};
use super::program::Node;
use super::scenario::{Position, Scenario};
use crate::engine::Status;
use crate::lang::{Money, StatusWhen, Task, Wait, status_variable};

/// Replaces each successful outcome of a payment's call with the two fates of a pending payment.
pub(super) fn with_pending_fates(outcomes: Vec<Outcome>) -> Vec<Outcome> {
    let fates = |outcome: Outcome| {
        if outcome.status != Status::Succeeded {
            return vec![outcome];
        }
        let fate = |done, description: &str| Outcome {
            status: Status::Unknown,
            done,
            is_accepted: true,
            description: description.to_owned(),
            ..outcome.clone()
        };
        vec![
            fate(ActualEffect::Yes, "is accepted and will succeed"),
            fate(ActualEffect::No, "is accepted but will fail"),
        ]
    };
    outcomes.into_iter().flat_map(fates).collect()
}

impl Explorer<'_, '_> {
    /// Adds the scenarios in which the signal arrives first, and that in which the deadline does.
    pub fn explore_wait(
        &mut self,
        mut scenario: Scenario,
        node: Node,
        task: &Task,
        wait: Wait<'_>,
    ) {
        self.explore_report(scenario.clone(), node, task);

        let copy = self.program.copy_of(node);
        scenario.runs[copy].last = Some(node);
        scenario.marks[node].record = Some(Status::Skipped);
        for (variable, _) in &task.output {
            self.set_variable(&mut scenario, copy, variable, Some(&Value::Null));
        }

        scenario.at = Position::Enter(self.program.node(copy, wait.on_timeout), false);
        let name = self.program.qualified_name(node);
        self.add_scenario(scenario, format!("{name} passes its deadline"));
    }

    /// Adds the scenarios in which a `Wait` receives its signal, or a settling call its result.
    pub fn explore_report(&mut self, mut scenario: Scenario, node: Node, task: &Task) {
        let copy = self.program.copy_of(node);
        let name = self.program.qualified_name(node);
        scenario.runs[copy].last = Some(node);
        scenario.marks[node].record = Some(Status::Succeeded);
        self.assign_outputs(&mut scenario, copy, task, &KnownValue::nothing());

        let Some(payment) = self.program.settled_by(node) else {
            return self.continue_to_next(scenario, node, format!("{name} receives its signal"));
        };
        let mark = scenario.marks[payment];
        let Some(current) = mark.record else {
            return self.continue_to_next(scenario, node, name);
        };

        // The provider reports only the truth, and may always report that it does not know yet.
        let can_report = |status: Status| {
            let is_true = self.program.money_direction(payment).is_none()
                || (mark.done == ActualEffect::Yes) == (status == Status::Succeeded);
            let has_rule = task
                .status
                .iter()
                .any(|rule| rule.status == status && matches!(rule.when, StatusWhen::Expr(_)));
            current == Status::Unknown && is_true && has_rule
        };
        let final_statuses = [Status::Succeeded, Status::Failed].into_iter();
        let statuses: Vec<Status> = final_statuses
            .filter(|status| can_report(*status))
            .collect();

        for status in statuses.into_iter().chain([current]) {
            let mut scenario = scenario.clone();
            self.settle_payment(&mut scenario, payment, status);
            let result = match status {
                Status::Succeeded => "has succeeded",
                Status::Failed => "has failed",
                _ => "is still pending",
            };
            let payment = self.program.qualified_name(payment);
            let step = format!("{name} learns that {payment} {result}");
            self.continue_to_next(scenario, node, step);
        }
    }

    /// Records the status of a payment, as `engine/wait.rs` does.
    pub fn settle_payment(&self, scenario: &mut Scenario, payment: Node, status: Status) {
        let copy = self.program.copy_of(payment);
        scenario.marks[payment].record = Some(status);
        let variable = status_variable(self.program.state(payment));
        self.set_variable(scenario, copy, &variable, Some(&status.name().into()));

        if status != Status::Unknown {
            let is_settler = |node: &Node| self.program.settled_by(*node) == Some(payment);
            for settler in self.program.nodes(copy).filter(is_settler) {
                let record = &mut scenario.marks[settler].record;
                record.take_if(|status| matches!(status, Status::Failed | Status::Unknown));
            }
        }
    }

    /// Reports a compensation that follows a `Wait` although a credit may still succeed. Returns
    /// whether it did.
    pub fn report_refund_after_wait(&mut self, scenario: &Scenario, trigger: Node) -> bool {
        let program = self.program;
        let copy = program.copy_of(trigger);
        let has_waited = |node: &Node| {
            program.state(*node).wait().is_some() && scenario.marks[*node].record.is_some()
        };
        // After any other failed call, the pivot strategy retries that call and refunds nothing.
        let is_deliberate = scenario.runs[copy].last.is_some_and(|last| {
            let is_failure = matches!(
                scenario.marks[last].record,
                Some(Status::Failed | Status::Unknown)
            );
            !is_failure || program.settled_by(last).is_some()
        });
        let may_succeed = |node: &Node| {
            program.money_direction(*node) == Some(Money::Credit)
                && scenario.marks[*node].done != ActualEffect::No
        };

        let wait = program
            .nodes(copy)
            .find(has_waited)
            .filter(|_| is_deliberate);
        let (Some(wait), Some(credit)) = (wait, program.nodes(copy).find(may_succeed)) else {
            return false;
        };

        let variable = status_variable(program.state(credit));
        let [wait_name, credit] = [wait, credit].map(|node| program.qualified_name(node));
        let message = format!(
            "the saga refunds after `{wait_name}` although `{credit}` may still succeed unnoticed: \
             ask for its result in a state that `settles` it, and refund only if `[{variable}] == 'FA'`"
        );
        let mut path = self.path_to(self.current_scenario);
        path.push(program.qualified_name(trigger));
        self.report_violation_with_path(Rule::CreditUndone, wait, message, path);
        true
    }
}
