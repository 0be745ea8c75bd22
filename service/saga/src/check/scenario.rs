//! Scenarios of the checker. A scenario holds the saga's position and, for every state of every
//! copy, its recorded status and actual effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::outcome::{ActualEffect, KnownValue};
use super::program::{Node, Program};
use crate::engine::Status;
use crate::lang::{Money, Recover, StateKind, Work};

/// Position of the saga in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Position {
    /// The saga enters a state. The flag is true if forward recovery re-enters it.
    Enter(Node, bool),
    /// A branch of the innermost fork has ended.
    Branches,
    /// The saga has stopped and waits for recovery.
    Stopped,
    /// The saga has finished.
    Over,
}

/// Recorded status and actual effect of one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct StateMark {
    pub record: Option<Status>,
    pub done: ActualEffect,
    /// Outcome with which the participant rejected the call. Later attempts get the same outcome.
    pub rejection_outcome: Option<u16>,
}

/// Progress of one copy of a definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CopyProgress {
    pub last: Option<Node>,
    /// Final status, or `None` while the copy is running.
    pub status: Option<Status>,
    pub is_compensated: bool,
    /// Whether the copy reached a `Fail` state.
    pub has_failed: bool,
    /// Whether the copy is in forward recovery, where new records replace earlier ones.
    pub is_forward: bool,
    /// Whether a state failed and then ran again. The history keeps the failed record.
    pub kept_failed: bool,
    /// Whether a state ended as unknown and then ran again. The history keeps the unknown record.
    pub kept_unknown: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OpenFork {
    pub node: Node,
    /// Branches that have not started.
    pub queued_branches: Vec<usize>,
    pub has_thrown: bool,
    pub route: Option<Node>,
    /// Whether the fork is being resumed, so that successful states are skipped.
    pub resumes: bool,
}

/// The state of a saga at one point of one execution path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Scenario {
    pub at: Position,
    pub marks: Vec<StateMark>,
    pub runs: Vec<CopyProgress>,
    pub forks: Vec<OpenFork>,
    /// Known variable values of each copy, as JSON.
    vars: BTreeMap<(usize, Arc<str>), String>,
    /// Assumed results of choice conditions whose value is unknown, by copy and condition.
    assumed: BTreeMap<(usize, usize), bool>,
}

/// Maximum size of a tracked variable value. Longer values are treated as unknown.
const VALUE_BYTES_MAX: usize = 256;

impl Scenario {
    pub fn new(program: &Program<'_>) -> Self {
        let unmarked = StateMark {
            record: None,
            done: ActualEffect::No,
            rejection_outcome: None,
        };

        Self {
            at: Position::Enter(program.start_node(0), false),
            marks: vec![unmarked; program.len()],
            runs: vec![CopyProgress::default(); program.copies.len()],
            forks: Vec::new(),
            vars: BTreeMap::new(),
            assumed: BTreeMap::new(),
        }
    }

    pub fn known_variables(&self, copy: usize) -> KnownValue {
        let variables = self
            .vars
            .range((copy, Arc::from(""))..(copy + 1, Arc::from("")));
        let map: Map<String, Value> = variables
            .map(|((_, name), text)| {
                (
                    name.to_string(),
                    serde_json::from_str(text).unwrap_or_default(),
                )
            })
            .collect();

        KnownValue::Vars(map)
    }

    /// Sets a variable. `None` marks its value as unknown.
    pub fn set_variable(&mut self, copy: usize, name: &Arc<str>, value: Option<&Value>) {
        let text = value
            .map(Value::to_string)
            .filter(|text| text.len() <= VALUE_BYTES_MAX);
        match text {
            Some(text) => self.vars.insert((copy, Arc::clone(name)), text),
            None => self.vars.remove(&(copy, Arc::clone(name))),
        };
    }

    /// Returns the result assumed earlier for a condition, if it is still valid.
    pub fn assumed_result(&self, copy: usize, condition: usize) -> Option<bool> {
        self.assumed.get(&(copy, condition)).copied()
    }

    pub fn assume_result(&mut self, copy: usize, condition: usize, holds: bool) {
        self.assumed.insert((copy, condition), holds);
    }

    /// Discards the assumed results of conditions whose variables have changed.
    pub fn discard_assumptions(&mut self, copy: usize, is_affected: impl Fn(usize) -> bool) {
        self.assumed
            .retain(|(owner, condition), _| *owner != copy || !is_affected(*condition));
    }

    /// Restarts a copy. The effects of its earlier calls remain.
    pub fn restart_copy(&mut self, copy: usize) {
        self.runs[copy] = CopyProgress::default();
        self.vars.retain(|(owner, _), _| *owner != copy);
        self.assumed.retain(|(owner, _), _| *owner != copy);
    }

    /// Returns the innermost open fork if it belongs to `copy`.
    pub fn innermost_fork(&self, program: &Program<'_>, copy: usize) -> Option<&OpenFork> {
        let fork = self.forks.last()?;
        (program.copy_of(fork.node) == copy).then_some(fork)
    }

    /// Returns `copy` followed by the descendants that it started and that are not compensated.
    pub fn copy_with_descendants(&self, program: &Program<'_>, copy: usize) -> Vec<usize> {
        let mut family = vec![copy];
        let mut next = 0;

        while let Some(copy) = family.get(next).copied() {
            next += 1;
            for node in program.nodes(copy) {
                if let Some(child) = program.child_copies[node]
                    && !matches!(self.marks[node].record, None | Some(Status::Failed))
                    && !self.runs[child].is_compensated
                {
                    family.push(child);
                }
            }
        }

        family
    }

    /// Returns whether, according to the engine's records, a credit of this copy may have been
    /// executed.
    pub fn is_past_pivot(&self, program: &Program<'_>, copy: usize) -> bool {
        let is_paid = |node: Node| {
            program.money_direction(node) == Some(Money::Credit)
                && !matches!(self.marks[node].record, None | Some(Status::Failed))
        };
        let family = self.copy_with_descendants(program, copy);
        family
            .into_iter()
            .any(|copy| program.nodes(copy).any(is_paid))
    }

    /// Returns whether a timeout or recovery may retry the saga forward, and whether it may
    /// compensate it.
    pub fn recovery_directions(&self, program: &Program<'_>) -> (bool, bool) {
        match program.copies[0].machine.recover {
            Some(Recover::Forward) => (true, false),
            Some(Recover::Pivot) => {
                let is_past = self.is_past_pivot(program, 0);
                (is_past, !is_past)
            }
            Some(Recover::Compensate) | None => (true, true),
        }
    }

    /// Derives the status of a copy from the statuses of its states, as `engine/decide.rs` does.
    pub fn status(&self, program: &Program<'_>, copy: usize, threw: bool) -> Status {
        let run = &self.runs[copy];
        if run.kept_unknown {
            return Status::Unknown;
        }

        let mut changed = false;
        let mut failed = run.kept_failed;
        for node in program.nodes(copy) {
            let Some(task) = program.task(node) else {
                continue;
            };
            match self.marks[node].record {
                Some(Status::Unknown) => return Status::Unknown,
                Some(Status::Succeeded) => {
                    changed |= task.is_for_update && matches!(task.work, Work::Service(_));
                }
                Some(Status::Failed | Status::Running) => failed = true,
                Some(Status::Skipped) | None => {}
            }
        }

        match (failed || threw || run.has_failed, changed) {
            (false, _) => Status::Succeeded,
            (true, true) => Status::Unknown,
            (true, false) => Status::Failed,
        }
    }

    /// Returns the debits or the credits that have taken effect, at least in part.
    pub fn effective_transfers(&self, program: &Program<'_>, money: Money) -> Vec<Node> {
        (0..program.len())
            .filter(|node| {
                program.money_direction(*node) == Some(money)
                    && self.marks[*node].done != ActualEffect::No
            })
            .collect()
    }

    /// Opens a fork and queues its branches.
    pub fn open_fork(&mut self, program: &Program<'_>, node: Node, resumes: bool) {
        let StateKind::Fork(fork) = &program.state(node).kind else {
            return;
        };

        let left = (0..fork.branches.len())
            .filter(|branch| fork.branches[*branch] != fork.join)
            .collect();
        self.forks.push(OpenFork {
            node,
            queued_branches: left,
            has_thrown: false,
            route: None,
            resumes,
        });

        self.at = Position::Branches;
    }

    /// Ends a branch of the innermost fork, optionally with an exception or a transition out of the
    /// fork.
    pub fn leave_branch(&mut self, has_thrown: bool, route: Option<Node>, is_trigger: bool) {
        if let Some(fork) = self.forks.last_mut() {
            fork.has_thrown |= has_thrown;
            if fork.route.is_none() || is_trigger {
                fork.route = route.or(fork.route);
            }
        }
        self.at = Position::Branches;
    }
}
