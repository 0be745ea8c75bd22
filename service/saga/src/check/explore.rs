//! Explores all execution paths of a saga breadth first, so that each finding has a shortest path.
//! Paths are distinguished by the scenarios defined in `world.rs`, of which there are finitely
//! many.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use super::Rule;
use super::outcome::{self, Done, Outcome};
use super::program::{Node, Program};
use super::world::{At, Scenario};
use crate::engine::{Exception, Status};
use crate::failure::Superclasses;
use crate::lang::{Money, StateKind, Task, Work};

/// Maximum number of scenarios to explore.
const WORLDS_MAX: usize = 200_000;
/// Maximum number of per-state marks in all scenarios together. This bounds memory use.
const MARKS_MAX: usize = 8_000_000;

/// Map keyed by a set of states.
pub(super) type Sets<T> = BTreeMap<Vec<Node>, T>;

/// A rule violation, with the path that leads to it.
pub(super) struct Wrong {
    pub rule: Rule,
    pub node: Node,
    pub message: String,
    pub path: Vec<String>,
}

pub(super) struct Explorer<'p, 'a> {
    pub program: &'p Program<'a>,
    superclasses: &'p Superclasses,
    pub worlds: Vec<Rc<Scenario>>,
    /// For each scenario, its predecessor and a description of the step from there.
    pub from: Vec<(usize, String)>,
    pub known: HashMap<Rc<Scenario>, usize>,
    /// For each scenario, all predecessors that reach it without relying on a chance event.
    pub before_it: Vec<Vec<usize>>,
    /// Scenarios in which the saga has finished or waits for an operator.
    pub resting: Vec<usize>,
    /// For each credit, the sets of debits that were complete when it was called.
    pub before: BTreeMap<Node, Sets<usize>>,
    /// For each set of debits, the sets of credits with which the saga ended.
    pub ends: Sets<Sets<(usize, String)>>,
    pub outcomes: HashMap<Node, Vec<Outcome>>,
    /// Index of each distinct choice condition. `about` holds the variables that it reads.
    pub questions: HashMap<String, usize>,
    pub about: Vec<Option<BTreeSet<Arc<str>>>>,
    pub at: usize,
    /// Whether the current step is a chance event that progress cannot rely on: a timeout, or a
    /// failure of a call that does not always fail.
    pub by_chance: bool,
    pub wrong: BTreeMap<(Rule, Node), Wrong>,
}

/// Returns the rule violations on all execution paths of a saga.
pub(super) fn explore(program: &Program<'_>, superclasses: &Superclasses) -> Vec<Wrong> {
    let mut explorer = Explorer {
        program,
        superclasses,
        worlds: Vec::new(),
        from: Vec::new(),
        known: HashMap::new(),
        before_it: Vec::new(),
        resting: Vec::new(),
        before: BTreeMap::new(),
        ends: BTreeMap::new(),
        outcomes: HashMap::new(),
        questions: HashMap::new(),
        about: Vec::new(),
        at: 0,
        by_chance: false,
        wrong: BTreeMap::new(),
    };
    explorer.add(Scenario::new(program), String::new());
    while explorer.at < explorer.worlds.len() {
        let count = explorer.worlds.len();
        if count > WORLDS_MAX || count * program.len() > MARKS_MAX {
            let start = program.start(0);
            let why = format!(
                "the check is incomplete: the definition has more than {count} scenarios to explore"
            );
            explorer.note(Rule::TooLarge, start, why);
            break;
        }
        let world = Rc::clone(&explorer.worlds[explorer.at]);
        explorer.visit(Scenario::clone(&world));
        explorer.at += 1;
    }
    explorer.compare();
    explorer.endless();
    explorer.wrong.into_values().collect()
}

impl Explorer<'_, '_> {
    pub fn add(&mut self, world: Scenario, by: String) {
        let next = self.worlds.len();
        let world = Rc::new(world);
        let index = *self.known.entry(Rc::clone(&world)).or_insert(next);
        if index == next {
            self.worlds.push(world);
            self.from.push((self.at, by));
            self.before_it.push(Vec::new());
        }
        if !self.by_chance {
            self.before_it[index].push(self.at);
        }
    }

    pub fn path(&self, mut at: usize) -> Vec<String> {
        let mut path = Vec::new();
        while at != 0 {
            let (from, by) = &self.from[at];
            if !by.is_empty() {
                path.push(by.clone());
            }
            at = *from;
        }
        path.reverse();
        path
    }

    pub fn note(&mut self, rule: Rule, node: Node, message: String) {
        let path = self.path(self.at);
        self.note_at(rule, node, message, path);
    }

    pub fn note_at(&mut self, rule: Rule, node: Node, message: String, path: Vec<String>) {
        self.wrong.entry((rule, node)).or_insert(Wrong {
            rule,
            node,
            message,
            path,
        });
    }

    pub fn names(&self, nodes: &[Node]) -> String {
        let names: Vec<String> = nodes.iter().map(|node| self.program.name(*node)).collect();
        if names.is_empty() {
            "nothing".into()
        } else {
            names.join(", ")
        }
    }

    pub fn visit(&mut self, world: Scenario) {
        let (_, compensates) = world.ways(self.program);
        if compensates && !matches!(world.at, At::Over) && !world.runs[0].is_compensated {
            // The saga can time out at any point.
            self.by_chance = world.at != At::Stopped;
            self.undo_all(world.clone(), "the saga times out and is compensated");
            self.by_chance = false;
        }
        match world.at {
            At::Enter(node, again) => self.enter(world, node, again),
            At::Branches => self.branches(world),
            At::Stopped => self.recover(world),
            At::Over => self.over(&world),
        }
    }

    pub fn enter(&mut self, mut world: Scenario, node: Node, again: bool) {
        let state = self.program.state(node);
        let copy = self.program.copy_of(node);
        let name = self.program.name(node);
        let in_branch = world.branch(self.program, copy).is_some();
        match &state.kind {
            StateKind::Task(task) => self.task(world, node, task, again),
            StateKind::Choice(choice) => self.choose(world, node, choice),
            StateKind::CompensationTrigger | StateKind::Succeed | StateKind::Fail { .. }
                if in_branch =>
            {
                let is_trigger = matches!(state.kind, StateKind::CompensationTrigger);
                world.leave_branch(false, Some(node), is_trigger);
                self.add(world, name);
            }
            StateKind::CompensationTrigger => self.trigger(world, node),
            StateKind::Succeed => self.end(world, copy, name),
            StateKind::Fail { .. } => {
                world.runs[copy].has_failed = true;
                self.end(world, copy, name);
            }
            StateKind::Fork(_) => {
                world.open_fork(self.program, node, again);
                self.add(world, name);
            }
            StateKind::Join if in_branch => {
                world.leave_branch(false, None, false);
                self.add(world, name);
            }
            StateKind::Join => self.go_on(world, node, name),
        }
    }

    /// Continues with the `Next` of a state, or ends the saga if there is none.
    pub fn go_on(&mut self, mut world: Scenario, node: Node, by: String) {
        match self.program.next(node) {
            Some(next) => {
                world.at = At::Enter(next, false);
                self.add(world, by);
            }
            None => self.end(world, self.program.copy_of(node), by),
        }
    }

    pub fn branches(&mut self, mut world: Scenario) {
        let Some(open) = world.forks.last().cloned() else {
            return;
        };
        // The order of branches matters only if they contain both debits and credits.
        let orders = if self.program.mixes_money(open.node) {
            open.left.len()
        } else {
            1
        };
        for (index, branch) in open.left.iter().enumerate().take(orders) {
            let StateKind::Fork(fork) = &self.program.state(open.node).kind else {
                return;
            };
            let mut started = world.clone();
            if let Some(open) = started.forks.last_mut() {
                open.left.remove(index);
            }
            let copy = self.program.copy_of(open.node);
            let start = self.program.node(copy, fork.branches[*branch]);
            started.at = At::Enter(start, open.resumes);
            self.add(started, String::new());
        }
        if !open.left.is_empty() && !open.has_thrown && open.route.is_none() {
            return;
        }
        world.forks.pop();
        let name = format!("{} ends", self.program.name(open.node));
        match (open.route, open.has_thrown) {
            (Some(route), _) => {
                world.at = At::Enter(route, false);
                self.add(world, name);
            }
            (None, true) => self.fail(world, self.program.copy_of(open.node), true, name),
            (None, false) => {
                let StateKind::Fork(fork) = &self.program.state(open.node).kind else {
                    return;
                };
                let copy = self.program.copy_of(open.node);
                for (variable, _) in &fork.output {
                    // The combined result of the branches is treated as unknown.
                    self.set(&mut world, copy, variable, None);
                }
                let join = self.program.node(copy, fork.join);
                self.go_on(world, join, name);
            }
        }
    }

    pub fn task(&mut self, world: Scenario, node: Node, task: &Task, again: bool) {
        let name = self.program.name(node);
        let copy = self.program.copy_of(node);
        let resumes = world
            .branch(self.program, copy)
            .is_some_and(|fork| fork.resumes);
        if resumes && world.marks[node].record == Some(Status::Succeeded) {
            return self.go_on(world, node, name);
        }
        match (&task.work, self.program.starts[node]) {
            (Work::SubMachine(_), Some(inner)) => self.start(world, node, inner, again, name),
            (Work::SubMachine(_) | Work::CompensateSubMachine, _) => {
                self.go_on(world, node, name);
            }
            (Work::Service(_) | Work::Script(_), _) => {
                self.calls_money(&world, node);
                let machine = self.program.machine_of(node);
                let outcomes = self.outcomes.entry(node);
                let outcomes = outcomes
                    .or_insert_with(|| outcome::of_task(task, machine, self.superclasses))
                    .clone();
                for (number, outcome) in outcomes.iter().enumerate() {
                    let is_same = world.marks[node].refused.map(usize::from) == Some(number);
                    self.by_chance = outcome.status != Status::Succeeded && !is_same;
                    self.settle(world.clone(), node, task, (number, outcome), again);
                    self.by_chance = false;
                }
            }
        }
    }

    pub fn settle(
        &mut self,
        mut world: Scenario,
        node: Node,
        task: &Task,
        (number, outcome): (usize, &Outcome),
        again: bool,
    ) {
        let copy = self.program.copy_of(node);
        let by = if outcome.status == Status::Succeeded
            && outcome.exception.is_none()
            && outcome.how == "succeeds"
        {
            self.program.name(node)
        } else {
            format!("{} {}", self.program.name(node), outcome.how)
        };
        let money = self.program.money(node);
        // A participant may reject a call permanently only before the first credit. After that,
        // every call is assumed to succeed eventually.
        let may_refuse = money != Some(Money::Credit) && !world.is_past_pivot(self.program, 0);
        let run = &mut world.runs[copy];
        let mark = &mut world.marks[node];
        let again = again || run.is_forward;
        if !again {
            run.kept_failed |= mark.record == Some(Status::Failed);
            run.kept_unknown |= mark.record == Some(Status::Unknown);
        }
        let is_of_network = outcome
            .exception
            .as_ref()
            .is_some_and(Exception::is_of_network);
        let mut status = outcome.status;
        if again
            && is_of_network
            && status == Status::Failed
            && task.is_for_update
            && mark.record == Some(Status::Unknown)
        {
            // An earlier attempt may have taken effect, so a connection failure now leaves the
            // status unknown.
            status = Status::Unknown;
        }
        if outcome.refuses && mark.done == Done::Yes {
            // Participants are idempotent, so they do not reject a call that they have already
            // executed.
            return;
        }
        let is_silent = is_of_network && outcome.done == Done::No;
        if mark
            .refused
            .is_some_and(|refused| usize::from(refused) != number)
            && !is_silent
        {
            return;
        }
        if outcome.refuses && may_refuse {
            mark.refused = u16::try_from(number).ok();
        }
        mark.record = Some(status);
        if money.is_some() {
            // An executed call takes effect only once, and a later failed attempt does not undo it.
            mark.done = mark.done.max(outcome.done);
        }
        world.runs[copy].last = Some(node);
        if outcome.is_engines {
            return self.fail(world, copy, true, by);
        }
        if outcome.exception.is_none() {
            self.assign(&mut world, copy, task, &outcome.result);
        }
        // A loop ignores exceptions that a status rule maps to success.
        let is_fine = task.repeat.is_some() && status == Status::Succeeded;
        let exception = outcome.exception.as_ref().filter(|_| !is_fine);
        self.route(world, node, task, exception, by);
    }

    /// Follows the transition out of a finished task, including its `Catch` rules.
    pub fn route(
        &mut self,
        mut world: Scenario,
        node: Node,
        task: &Task,
        exception: Option<&Exception>,
        by: String,
    ) {
        let copy = self.program.copy_of(node);
        match exception.map(|exception| outcome::caught(task, exception)) {
            Some(None) => self.fail(world, copy, false, by),
            Some(Some(Some(target))) => {
                let target = self.program.node(copy, target);
                let fork = world.branch(self.program, copy).map(|fork| fork.node);
                match fork {
                    Some(fork) if self.program.is_parallel(fork) => {
                        let kind = &self.program.state(target).kind;
                        let is_trigger = matches!(kind, StateKind::CompensationTrigger);
                        world.leave_branch(false, Some(target), is_trigger);
                    }
                    _ => world.at = At::Enter(target, false),
                }
                self.add(world, by);
            }
            _ => self.go_on(world, node, by),
        }
    }

    pub fn start(
        &mut self,
        mut world: Scenario,
        node: Node,
        inner: usize,
        again: bool,
        name: String,
    ) {
        let copy = self.program.copy_of(node);
        world.runs[copy].last = Some(node);
        let run = &world.runs[inner];
        if again && world.marks[node].record.is_some() && !run.is_compensated {
            if run.status == Some(Status::Succeeded) {
                return self.on_child_end(world, inner, false, name);
            }
            return self.forward(world, inner, format!("{name} is retried forward"));
        }
        world.start(inner);
        // The effect of a child saga is unknown until it ends.
        world.marks[node].record = Some(Status::Unknown);
        world.at = At::Enter(self.program.start(inner), false);
        self.add(world, name);
    }

    /// Handles a saga instance that reaches the end of its definition.
    pub fn end(&mut self, mut world: Scenario, copy: usize, by: String) {
        if world.branch(self.program, copy).is_some() {
            world.leave_branch(false, None, false);
            return self.add(world, by);
        }
        let status = if world.runs[copy].is_compensated {
            Status::Unknown
        } else {
            world.status(self.program, copy, false)
        };
        world.runs[copy].status = Some(status);
        if copy == 0 {
            self.at_rest(&world, &by, "the saga reaches its last state");
            self.comes_to(&world, &by);
        }
        self.stopped(world, copy, false, by);
    }

    /// Handles a saga instance that stops because of an error.
    pub fn fail(&mut self, mut world: Scenario, copy: usize, is_engines: bool, by: String) {
        if world.branch(self.program, copy).is_some() {
            world.leave_branch(true, None, false);
            return self.add(world, by);
        }
        world.runs[copy].status = Some(world.status(self.program, copy, true));
        self.stopped(world, copy, is_engines, by);
    }

    pub fn stopped(&mut self, mut world: Scenario, copy: usize, threw: bool, by: String) {
        if copy != 0 {
            return self.on_child_end(world, copy, threw, by);
        }
        let is_over = world.runs[0].is_compensated
            || matches!(
                world.runs[0].status,
                Some(Status::Succeeded | Status::Failed)
            );
        world.at = if is_over { At::Over } else { At::Stopped };
        self.add(world, by);
    }

    /// Passes the result of a child saga to the state that started it.
    pub fn on_child_end(&mut self, mut world: Scenario, inner: usize, threw: bool, by: String) {
        let Some(node) = self.program.copies[inner].caller else {
            return;
        };
        let Some(task) = self.program.task(node) else {
            return;
        };
        let copy = self.program.copy_of(node);
        world.runs[copy].last = Some(node);
        if threw {
            let exception = Exception::business("com.example.EngineFailed", "");
            let status = if task.is_for_update {
                Status::Unknown
            } else {
                Status::Failed
            };
            world.marks[node].record = Some(status);
            return self.route(world, node, task, Some(&exception), by);
        }
        let status = match (&world.runs[inner].status, world.runs[inner].is_compensated) {
            (_, true) => Status::Failed,
            (status, false) => status.unwrap_or(Status::Unknown),
        };
        for (status, facts) in outcome::of_child(task, status) {
            let mut world = world.clone();
            world.marks[node].record = Some(status);
            self.assign(&mut world, copy, task, &facts);
            self.route(world, node, task, None, by.clone());
        }
    }
}
