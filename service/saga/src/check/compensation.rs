//! Exploration of compensation and recovery.

use super::Rule;
use super::explore::Explorer;
use super::outcome::ActualEffect;
use super::program::Node;
use super::scenario::{Position, Scenario};
use crate::engine::Status;
use crate::lang::{Machine, Money, Recover, Work};

impl Explorer<'_, '_> {
    pub fn trigger_compensation(&mut self, mut scenario: Scenario, node: Node) {
        let copy = self.program.copy_of(node);
        let name = self.program.qualified_name(node);
        let machine: &Machine = self.program.copies[copy].machine;

        if self.report_refund_after_wait(&scenario, node) {
            return;
        }
        if machine.recover == Some(Recover::Pivot) && scenario.is_past_pivot(self.program, copy) {
            scenario.runs[copy].status = Some(Status::Unknown);
            return self.on_instance_stopped(
                scenario,
                copy,
                false,
                format!("{name} is skipped because a credit has run"),
            );
        }

        let needs_compensation = self.program.nodes(copy).any(|node| {
            matches!(
                scenario.marks[node].record,
                Some(Status::Succeeded | Status::Unknown)
            ) && self
                .program
                .task(node)
                .is_some_and(|task| task.compensate.is_some())
        });

        if self.compensate_copy(&mut scenario, copy, &name).is_none() {
            return;
        }
        if !needs_compensation {
            return self.end_instance(scenario, copy, name);
        }
        self.continue_to_next(scenario, node, name);
    }

    /// Compensates the whole saga and ends it.
    pub fn compensate_saga(&mut self, mut scenario: Scenario, step: &str) {
        scenario.forks.clear();
        if self.compensate_copy(&mut scenario, 0, step).is_none() {
            return;
        }
        scenario.runs[0].status = Some(Status::Unknown);
        scenario.runs[0].is_compensated = true;
        scenario.at = Position::Over;
        self.add_scenario(scenario, step.into());
    }

    /// Compensates the steps of one copy. Returns `None` if that violates a rule.
    pub fn compensate_copy(
        &mut self,
        scenario: &mut Scenario,
        copy: usize,
        step: &str,
    ) -> Option<()> {
        for node in self.program.nodes(copy) {
            // Only a state that has taken effect, or may have, needs compensation.
            if !matches!(
                scenario.marks[node].record,
                Some(Status::Succeeded | Status::Unknown)
            ) {
                continue;
            }

            let Some(task) = self.program.task(node) else {
                continue;
            };
            // Without a compensation, a credit is a violation if it has taken effect, and any other
            // update always is.
            let Some(compensation) = task.compensate else {
                if self.program.money_direction(node) == Some(Money::Credit) {
                    self.compensate_node(scenario, node, step)?;
                } else if task.is_for_update && matches!(task.work, Work::Service(_)) {
                    let name = self.program.qualified_name(node);
                    let mut path = self.path_to(self.current_scenario);
                    path.push(step.into());
                    let message =
                        format!("`{name}` may have been executed but has no compensation");
                    self.report_violation_with_path(Rule::Uncompensated, node, message, path);
                    return None;
                }
                continue;
            };

            let compensation = self.program.node(copy, compensation);
            match self.program.child_copies[node] {
                None => self.compensate_node(scenario, node, step)?,
                // A child saga compensates its own steps, unless the parent has a compensation of
                // its own for it, which is assumed to undo all of them.
                Some(child) => {
                    let compensation_task = self.program.task(compensation);
                    let compensates_child = compensation_task
                        .is_some_and(|task| matches!(task.work, Work::CompensateSubMachine));
                    if compensates_child {
                        self.compensate_copy(scenario, child, step)?;
                    } else {
                        for copy in scenario.copy_with_descendants(self.program, child) {
                            for node in self.program.nodes(copy) {
                                self.compensate_node(scenario, node, step)?;
                            }
                        }
                    }
                    scenario.marks[node].record = None;
                }
            }
        }

        scenario.runs[copy].is_compensated = true;
        Some(())
    }

    pub fn compensate_node(
        &mut self,
        scenario: &mut Scenario,
        node: Node,
        step: &str,
    ) -> Option<()> {
        let mark = &mut scenario.marks[node];
        if matches!(mark.record, None | Some(Status::Failed)) {
            return Some(());
        }

        if self.program.money_direction(node) == Some(Money::Credit)
            && mark.done != ActualEffect::No
        {
            let name = self.program.qualified_name(node);
            let mut path = self.path_to(self.current_scenario);
            path.push(step.into());
            let message = format!(
                "the saga is compensated after `{name}` has credited money that may already be spent"
            );
            self.report_violation_with_path(Rule::CreditUndone, node, message, path);
            return None;
        }

        mark.record = None;
        mark.done = ActualEffect::No;
        Some(())
    }

    /// Explores the recovery of a stopped saga.
    pub fn explore_recovery(&mut self, scenario: Scenario) {
        // Compensation is already covered, because `visit` explores it at every point.
        let strategies = scenario.recovery_directions(self.program);

        if scenario.runs[0]
            .last
            .is_some_and(|last| scenario.marks[last].rejection_outcome.is_some())
        {
            // The saga is retried and listed as stuck until an operator intervenes.
            self.resting.push(self.current_scenario);
            if !strategies.1 {
                self.check_balance_at_rest(
                    &scenario,
                    "",
                    "recovery can only retry a call that is always rejected",
                );
            }
        }

        if strategies.0 {
            self.recover_forward(scenario, 0, "recovery retries forward".into());
        }
    }

    /// Adds the scenario in which forward recovery resumes a copy: at the state where it stopped,
    /// or after that state if it is complete.
    pub fn recover_forward(&mut self, mut scenario: Scenario, copy: usize, step: String) {
        // If nothing can be resumed, the root saga (copy 0) comes to rest unless it can be
        // compensated. A child reports a failure to its parent.
        let cannot_resume = |explorer: &mut Self, scenario: Scenario| match copy {
            0 => {
                if !scenario.recovery_directions(explorer.program).1 {
                    explorer.resting.push(explorer.current_scenario);
                    explorer.check_balance_at_rest(
                        &scenario,
                        "",
                        "forward recovery has no state to resume from",
                    );
                }
            }
            _ => explorer.on_child_end(scenario, copy, true, format!("{step}: rejected")),
        };

        let Some(last) = scenario.runs[copy].last else {
            return cannot_resume(self, scenario);
        };

        let machine = self.program.copies[copy].machine;
        scenario.runs[copy].status = None;
        scenario.runs[copy].has_failed = false;
        scenario.runs[copy].is_forward = true;

        // A state inside a fork resumes the outermost fork, which skips its successful states.
        if let Some(fork) = machine.outermost_fork_of(self.program.state_id(last)) {
            scenario.at = Position::Enter(self.program.node(copy, fork), true);
            return self.add_scenario(scenario, step);
        }

        let status = scenario.marks[last].record.unwrap_or(Status::Running);
        let is_done = matches!(status, Status::Succeeded | Status::Skipped);
        let next = self.program.state(last).next_after(status);
        scenario.at = match (is_done, next.map(|next| self.program.node(copy, next))) {
            (true, None) => return cannot_resume(self, scenario),
            (true, Some(next)) => Position::Enter(next, false),
            (false, _) => Position::Enter(last, true),
        };
        self.add_scenario(scenario, step);
    }
}
