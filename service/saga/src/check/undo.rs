//! Exploration of compensation and recovery.

use super::Rule;
use super::explore::Explorer;
use super::outcome::Done;
use super::program::Node;
use super::world::{At, Scenario};
use crate::engine::Status;
use crate::lang::{Machine, Money, Recover, Work};

impl Explorer<'_, '_> {
    pub fn trigger(&mut self, mut world: Scenario, node: Node) {
        let copy = self.program.copy_of(node);
        let name = self.program.name(node);
        let machine: &Machine = self.program.copies[copy].machine;
        if machine.recover == Some(Recover::Pivot) && world.is_past_pivot(self.program, copy) {
            world.runs[copy].status = Some(Status::Unknown);
            return self.stopped(
                world,
                copy,
                false,
                format!("{name} is skipped because a credit has run"),
            );
        }
        let needs = self.program.nodes(copy).any(|node| {
            matches!(
                world.marks[node].record,
                Some(Status::Succeeded | Status::Unknown)
            ) && self
                .program
                .task(node)
                .is_some_and(|task| task.compensate.is_some())
        });
        if self.undo(&mut world, copy, &name).is_none() {
            return;
        }
        if !needs {
            return self.end(world, copy, name);
        }
        self.go_on(world, node, name);
    }

    /// Compensates the whole saga and ends it.
    pub fn undo_all(&mut self, mut world: Scenario, by: &str) {
        world.forks.clear();
        if self.undo(&mut world, 0, by).is_none() {
            return;
        }
        world.runs[0].status = Some(Status::Unknown);
        world.runs[0].is_compensated = true;
        world.at = At::Over;
        self.add(world, by.into());
    }

    /// Compensates the steps of one copy. Returns `None` if that violates a rule.
    pub fn undo(&mut self, world: &mut Scenario, copy: usize, by: &str) -> Option<()> {
        for node in self.program.nodes(copy) {
            if !matches!(
                world.marks[node].record,
                Some(Status::Succeeded | Status::Unknown)
            ) {
                continue;
            }
            let Some(task) = self.program.task(node) else {
                continue;
            };
            let Some(compensation) = task.compensate else {
                if self.program.money(node) == Some(Money::Credit) {
                    self.undone(world, node, by)?;
                } else if task.is_for_update && matches!(task.work, Work::Service(_)) {
                    let name = self.program.name(node);
                    let mut path = self.path(self.at);
                    path.push(by.into());
                    let message =
                        format!("`{name}` may have been executed but has no compensation");
                    self.note_at(Rule::Uncompensated, node, message, path);
                    return None;
                }
                continue;
            };
            let compensation = self.program.node(copy, compensation);
            match self.program.starts[node] {
                None => self.undone(world, node, by)?,
                Some(inner) => {
                    let undoes = self.program.task(compensation);
                    let by_itself =
                        undoes.is_some_and(|task| matches!(task.work, Work::CompensateSubMachine));
                    if by_itself {
                        self.undo(world, inner, by)?;
                    } else {
                        for copy in world.family(self.program, inner) {
                            for node in self.program.nodes(copy) {
                                self.undone(world, node, by)?;
                            }
                        }
                    }
                    world.marks[node].record = None;
                }
            }
        }
        world.runs[copy].is_compensated = true;
        Some(())
    }

    pub fn undone(&mut self, world: &mut Scenario, node: Node, by: &str) -> Option<()> {
        let mark = &mut world.marks[node];
        if matches!(mark.record, None | Some(Status::Failed)) {
            return Some(());
        }
        if self.program.money(node) == Some(Money::Credit) && mark.done != Done::No {
            let name = self.program.name(node);
            let mut path = self.path(self.at);
            path.push(by.into());
            let message = format!(
                "the saga is compensated after `{name}` has credited money that may already be spent"
            );
            self.note_at(Rule::CreditUndone, node, message, path);
            return None;
        }
        mark.record = None;
        mark.done = Done::No;
        Some(())
    }

    /// Explores the recovery of a stopped saga.
    pub fn recover(&mut self, world: Scenario) {
        // Compensation is already covered, because `visit` explores it at every point.
        let ways = world.ways(self.program);
        if world.runs[0]
            .last
            .is_some_and(|last| world.marks[last].refused.is_some())
        {
            // The saga is retried and listed as stuck until an operator intervenes.
            self.resting.push(self.at);
            if !ways.1 {
                self.at_rest(
                    &world,
                    "",
                    "recovery can only retry a call that is always rejected",
                );
            }
        }
        if ways.0 {
            self.forward(world, 0, "recovery retries forward".into());
        }
    }

    pub fn forward(&mut self, mut world: Scenario, copy: usize, by: String) {
        let stuck = |explorer: &mut Self, world: Scenario| match copy {
            0 => {
                if !world.ways(explorer.program).1 {
                    explorer.resting.push(explorer.at);
                    explorer.at_rest(&world, "", "forward recovery has no state to resume from");
                }
            }
            _ => explorer.on_child_end(world, copy, true, format!("{by}: rejected")),
        };
        let Some(last) = world.runs[copy].last else {
            return stuck(self, world);
        };
        let machine = self.program.copies[copy].machine;
        world.runs[copy].status = None;
        world.runs[copy].has_failed = false;
        world.runs[copy].is_forward = true;
        if let Some(mut fork) = machine.fork_of(self.program.id(last)) {
            while let Some(outer) = machine.fork_of(fork) {
                fork = outer;
            }
            world.at = At::Enter(self.program.node(copy, fork), true);
            return self.add(world, by);
        }
        let is_done = matches!(
            world.marks[last].record,
            Some(Status::Succeeded | Status::Skipped)
        );
        world.at = match (is_done, self.program.next(last)) {
            (true, None) => return stuck(self, world),
            (true, Some(next)) => At::Enter(next, false),
            (false, _) => At::Enter(last, true),
        };
        self.add(world, by);
    }
}
