//! Exploration of the commands that [`crate::operator_rules`] lets an operator apply.
//!
//! `forget` needs none: it is allowed only if no money has moved or the saga has finished. A
//! repeated start needs none either, because the engine never executes it.

use super::explore::Explorer;
use super::outcome::ActualEffect;
use super::program::Node;
use super::scenario::{Position, Scenario};
use crate::engine::Status;
use crate::lang::{Money, Work};
use crate::operator_rules::{
    Books, OperatorCommand, compensates_steps_of_child, is_needed_for_transfer,
};

impl Explorer<'_, '_> {
    /// Adds a scenario for each allowed command.
    pub fn explore_operator_commands(&mut self, scenario: &Scenario) {
        let root = &scenario.runs[0];
        if root.is_compensated {
            return;
        }

        let skipped = self.nodes_to_skip(scenario);
        let mut books = Books {
            skips_transfer: skipped
                .iter()
                .any(|node| self.is_needed_for_transfer(*node)),
            ..Books::default()
        };
        self.add_history(&mut books, scenario, 0, true);
        let is_allowed = |command| books.hazard_of(command).is_none();

        // The compensation of a credit that was paid fails, and nothing is refunded.
        let credits = scenario.effective_transfers(self.program, Money::Credit);
        let is_blocked = credits.iter().any(|credit| {
            let mark = scenario.marks[*credit];
            mark.done != ActualEffect::No && mark.record == Some(Status::Unknown)
        });
        if is_allowed(OperatorCommand::Compensate) && !is_blocked {
            self.compensate_saga(scenario.clone(), "an operator runs `compensate`");
        }

        let has_stopped = matches!(scenario.at, Position::Stopped | Position::Over);
        if !has_stopped || root.status == Some(Status::Succeeded) {
            return;
        }
        if is_allowed(OperatorCommand::Forward) {
            self.recover_forward(scenario.clone(), 0, "an operator runs `forward`".into());
        }
        if is_allowed(OperatorCommand::Skip) {
            self.explore_skip(scenario.clone(), &skipped);
        }
    }

    fn explore_skip(&mut self, mut scenario: Scenario, skipped: &[Node]) {
        let (Some(last), false) = (scenario.runs[0].last, skipped.is_empty()) else {
            return;
        };
        // A skipped state differs from a successful one only in that it assigns no variables.
        for node in skipped {
            scenario.marks[*node].record = Some(Status::Succeeded);
        }

        let step = format!("an operator skips {}", self.format_state_names(skipped));
        if self.program.next(last).is_some() || self.scope_of(last) != last {
            self.recover_forward(scenario, 0, step);
        } else {
            scenario.runs[0].has_failed = false;
            self.end_instance(scenario, 0, step);
        }
    }

    /// Returns the outermost fork that contains a state of the root saga, or else that state.
    fn scope_of(&self, node: Node) -> Node {
        let machine = self.program.machine_of(node);
        let fork = machine.outermost_fork_of(self.program.state_id(node));
        fork.map_or(node, |fork| self.program.node(0, fork))
    }

    /// Returns the failed states that `skip` would leave unfinished.
    fn nodes_to_skip(&self, scenario: &Scenario) -> Vec<Node> {
        let scope = scenario.runs[0].last.map(|last| self.scope_of(last));
        let is_skipped = |node: &Node| {
            let work = self.program.task(*node).map(|task| &task.work);
            matches!(
                scenario.marks[*node].record,
                Some(Status::Failed | Status::Unknown)
            ) && !matches!(work, Some(Work::Script(_)))
                && Some(self.scope_of(*node)) == scope
        };
        self.program.nodes(0).filter(is_skipped).collect()
    }

    fn is_needed_for_transfer(&self, node: Node) -> bool {
        let program = self.program;
        let child = program.child_copies[node];
        is_needed_for_transfer(program.machine_of(node), program.state(node))
            || child.is_some_and(|child| program.can_move_money(child))
    }

    fn add_history(&self, books: &mut Books, scenario: &Scenario, copy: usize, uses_own: bool) {
        let program = self.program;
        for node in program.nodes(copy) {
            let (Some(status), Some(task)) = (scenario.marks[node].record, program.task(node))
            else {
                continue;
            };
            if status != Status::Failed {
                books.add(program.state(node), status, uses_own);
            }
            if let Some(child) = program.child_copies[node] {
                let machine = program.machine_of(node);
                let uses_own = uses_own && compensates_steps_of_child(machine, task);
                self.add_history(books, scenario, child, uses_own);
            }
        }
    }
}
