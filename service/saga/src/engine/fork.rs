//! Forks and joins (`apache/incubator-seata` pull request 5847: `ForkStateHandler.java`,
//! `ParallelTaskUtils.java`).
//!
//! The current state identifies the branch, so branches need no names. If a branch fails or leaves
//! the fork, that takes effect after the running branches have finished. Queued branches are then
//! not started.

use std::collections::BTreeMap;

use serde_json::Value;

use super::exception::{Code, Exception};
use super::saga::{ActiveFork, Operation, Record, approximate_json_size};
use super::status::Status;
use super::step::{Flow, Step};
use super::task::evaluate_outputs;
use crate::expr::EvalError;
use crate::lang::{Fork, StateId, StateKind};

/// Reason why the results of a `Parallel` cannot be assigned to its output variables.
#[derive(Debug, thiserror::Error)]
enum AssignResultsError {
    #[error("the branch results exceed the size or nesting limit")]
    TooLarge,
    #[error(transparent)]
    Eval(#[from] EvalError),
}

impl Step<'_> {
    /// Returns the open fork whose branch contains the current state.
    pub fn enclosing_fork(&self) -> Option<StateId> {
        if self.saga.run.forks.is_empty() {
            return None;
        }
        let fork = self.machine.fork_of(self.current_state?)?;
        let is_open = self.saga.run.forks.iter().any(|forked| forked.fork == fork);
        is_open.then_some(fork)
    }

    /// Starts the branches of a fork, up to its concurrency limit.
    pub fn start_fork(&mut self, id: StateId, fork: &Fork) -> Flow {
        let mut waiting: Vec<StateId> = (0..fork.branches.len())
            .map(|branch| self.branch_start(id, fork, branch))
            .filter(|start| *start != fork.join)
            .collect();
        waiting.reverse();

        let count = u32::try_from(waiting.len())
            .unwrap_or(u32::MAX)
            .min(fork.parallel);
        for _ in 0..count {
            // Queue the branches so that the first one runs first.
            self.ready_branches
                .insert(0, waiting.pop().unwrap_or(fork.join));
        }

        let deadline_ms = fork
            .await_timeout_ms
            .map(|timeout_ms| self.shared.now_ms.saturating_add(timeout_ms));
        if let Some(deadline_ms) = deadline_ms {
            self.shared.arm_timer(self.saga, deadline_ms);
        }

        self.saga.run.forks.push(ActiveFork {
            fork: id,
            waiting,
            active: count,
            deadline_ms,
            exception: None,
            is_thrown: false,
            route: None,
        });

        if count == 0 {
            return self.end_fork(id);
        }
        Flow::Wait
    }

    /// Returns the state at which a branch starts. In forward recovery, the branch resumes where it
    /// stopped.
    fn branch_start(&self, id: StateId, fork: &Fork, branch: usize) -> StateId {
        let start = fork.branches[branch];
        if self.saga.run.operation != Operation::Forward {
            return start;
        }

        let last = self.saga.records.iter().rev().find(|record| {
            record.compensates.is_none()
                && !record.is_ignored
                && self.saga.compensation_of(record) != Some(Status::Succeeded)
                && fork.states[branch].binary_search(&record.state).is_ok()
        });
        let Some(last) = last else {
            return start;
        };

        // If the branch stopped inside a nested fork, restart that fork.
        let mut resume_state = last.state;
        while let Some(inner) = self
            .machine
            .fork_of(resume_state)
            .filter(|inner| *inner != id)
        {
            resume_state = inner;
        }

        // A loop is complete only if all its elements are.
        let is_done = self
            .latest_records(last.state)
            .values()
            .all(|record| record.is_complete());
        if resume_state == last.state && is_done {
            let next = self.machine.state(resume_state).next_after(last.status);
            return next.unwrap_or(fork.join);
        }
        resume_state
    }

    /// Resumes a saga that stopped inside a fork. It restarts the outermost fork, and each branch
    /// resumes where it stopped.
    pub fn resume_fork(&mut self, outermost: StateId, skip: bool) -> Flow {
        if let (true, StateKind::Fork(fork)) = (skip, &self.machine.state(outermost).kind) {
            for record in &mut self.saga.records {
                let is_open = !record.is_complete();
                let is_in_fork = fork
                    .states
                    .iter()
                    .any(|states| states.binary_search(&record.state).is_ok());
                if is_open && is_in_fork && !record.is_ignored && record.compensates.is_none() {
                    record.is_ignored = record.status == Status::Failed;
                    record.status = Status::Skipped;
                }
            }
        }

        Flow::Next(outermost)
    }

    /// Handles a branch that reaches a `Join` state.
    pub fn enter_join(&mut self, id: StateId) -> Flow {
        let forked = self.saga.run.forks.iter().rev().find(|forked| {
            matches!(&self.machine.state(forked.fork).kind, StateKind::Fork(fork) if fork.join == id)
        });
        match forked.map(|forked| forked.fork) {
            Some(fork) => self.leave_branch(fork, None, None),
            // A join without an open fork has nothing to wait for.
            None => match self.machine.state(id).next {
                Some(next) => Flow::Next(next),
                None => self.end(),
            },
        }
    }

    /// Ends a branch. Starts the next queued branch, or ends the fork if this was the last one.
    pub fn leave_branch(
        &mut self,
        fork: StateId,
        exception: Option<Box<Exception>>,
        route: Option<StateId>,
    ) -> Flow {
        let machine = self.machine;
        let is_trigger =
            |route: StateId| matches!(machine.state(route).kind, StateKind::CompensationTrigger);
        let is_thrown = std::mem::take(&mut self.saga.thrown);

        let Some(forked) = self
            .saga
            .run
            .forks
            .iter_mut()
            .find(|forked| forked.fork == fork)
        else {
            return Flow::Wait;
        };

        // After an exception or a `Catch`, no further branch starts. The fork keeps the first
        // exception.
        forked.active = forked.active.saturating_sub(1);
        if exception.is_some() || route.is_some() {
            forked.waiting.clear();
        }
        if forked.exception.is_none() {
            forked.exception = exception;
            forked.is_thrown = is_thrown;
        }

        // A transition to compensation takes precedence over any other.
        if forked.route.is_none() || route.is_some_and(is_trigger) {
            forked.route = route.or(forked.route);
        }

        if let Some(start) = forked.waiting.pop() {
            forked.active += 1;
            self.current_state = Some(start);
            return Flow::Next(start);
        }
        if forked.active > 0 {
            return Flow::Wait;
        }

        self.end_fork(fork)
    }

    /// Follows a `Catch` transition. In a `Fork` it stays within the branch, and in a `Parallel` it
    /// leaves the whole state.
    pub fn follow_catch(&mut self, route: StateId) -> Flow {
        match self
            .enclosing_fork()
            .map(|fork| (fork, self.machine.state(fork)))
        {
            Some((id, state)) if matches!(&state.kind, StateKind::Fork(fork) if fork.is_parallel) =>
            {
                let exception = self.saga.run.exception.take();
                self.leave_branch(id, exception, Some(route))
            }
            _ => Flow::Next(route),
        }
    }

    /// Returns the latest effective record of a state, or of each element if the state is a loop.
    fn latest_records(&self, state: StateId) -> BTreeMap<Option<u32>, &Record> {
        let records = self.saga.records.iter().filter(|record| {
            record.state == state
                && !record.is_ignored
                && record.compensates.is_none()
                && self.saga.compensation_of(record) != Some(Status::Succeeded)
        });
        records
            .map(|record| (record.element_index(), record))
            .collect()
    }

    /// Returns the results of the branches of a `Parallel`, in branch order. The result of a loop
    /// is a list in element order.
    fn branch_results(&self, fork: &Fork) -> Value {
        let result_of = |branch: &StateId| {
            let output = |record: &Record| record.output.as_deref().cloned().unwrap_or_default();
            let latest = self.latest_records(*branch);
            match latest.get(&None) {
                Some(record) => output(record),
                None if latest.is_empty() => Value::Null,
                None => latest.values().map(|record| output(record)).collect(),
            }
        };
        Value::Array(fork.branches.iter().map(result_of).collect())
    }

    /// Assigns the branch results of a `Parallel` to its output variables.
    fn assign_results(&mut self, fork: &Fork) -> Result<(), AssignResultsError> {
        if fork.output.is_empty() {
            return Ok(());
        }

        let results = self.branch_results(fork);
        if approximate_json_size(&results) > self.shared.config.value_bytes_max {
            return Err(AssignResultsError::TooLarge);
        }

        let saga = &mut *self.saga;
        let assignments =
            evaluate_outputs(&fork.output, &results.into(), &saga.id, &mut saga.sequence);
        for (name, value) in assignments? {
            saga.vars.set(&name, value);
        }
        Ok(())
    }

    fn end_fork(&mut self, id: StateId) -> Flow {
        let index = self
            .saga
            .run
            .forks
            .iter()
            .position(|forked| forked.fork == id);
        let Some(forked) = index.map(|index| self.saga.run.forks.remove(index)) else {
            return Flow::Wait;
        };

        // Continue in the branch that contains the fork itself.
        self.current_state = Some(id);
        match (forked.route, forked.exception) {
            (Some(route), exception) => {
                self.saga.run.exception = exception;
                Flow::Next(route)
            }
            (None, Some(exception)) => {
                self.saga.thrown = forked.is_thrown;
                self.fail(exception)
            }
            (None, None) => {
                let machine = self.machine;
                let StateKind::Fork(fork) = &machine.state(id).kind else {
                    return Flow::Wait;
                };

                if let Err(error) = self.assign_results(fork) {
                    let message = format!("Parallel [{}]: {error}", self.machine.state(id).name);
                    return self.throw(Code::VariablesAssign, message);
                }
                match self.machine.state(fork.join).next {
                    Some(next) => Flow::Next(next),
                    None => self.end(),
                }
            }
        }
    }

    /// Handles a join timeout. The pending calls of its branches may or may not have been executed.
    pub fn on_join_timeout(&mut self) -> Flow {
        let now_ms = self.shared.now_ms;
        let is_due = |forked: &ActiveFork| {
            forked
                .deadline_ms
                .is_some_and(|deadline_ms| deadline_ms <= now_ms)
        };
        let Some(index) = self.saga.run.forks.iter().position(is_due) else {
            return Flow::Wait;
        };

        let machine = self.machine;
        let id = self.saga.run.forks[index].fork;
        let StateKind::Fork(fork) = &machine.state(id).kind else {
            return Flow::Wait;
        };
        let is_in_fork = |state: StateId| {
            fork.states
                .iter()
                .any(|states| states.binary_search(&state).is_ok())
        };

        self.abandon_calls_where(is_in_fork);
        self.saga
            .run
            .repeats
            .retain(|repeat| !is_in_fork(repeat.state));
        self.saga
            .run
            .forks
            .retain(|forked| forked.fork != id && !is_in_fork(forked.fork));

        self.current_state = Some(id);
        let message = format!(
            "Executing fork state [{}]: execution timeout",
            machine.state(id).name
        );
        self.throw(Code::Timeout, message)
    }
}
