//! Explores all execution paths of a saga breadth first, so that each finding has a shortest path.
//! Paths are distinguished by the scenarios defined in `scenario.rs`, of which there are finitely
//! many.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use super::Rule;
use super::outcome::{self, ActualEffect, Outcome};
use super::program::{Node, Program};
use super::scenario::{Position, Scenario, StateMark};
use super::waits::with_pending_fates;
use crate::engine::{Exception, Status};
use crate::failure::Superclasses;
use crate::lang::{Money, StateKind, Task, Work};

/// Maximum number of scenarios to explore.
const SCENARIOS_MAX: usize = 200_000;
/// Maximum number of per-state marks in all scenarios together. This bounds memory use.
const MARKS_MAX: usize = 8_000_000;

/// Map keyed by a set of states.
pub(super) type ByStateSet<T> = BTreeMap<Vec<Node>, T>;

/// A rule violation, with the path that leads to it.
pub(super) struct Violation {
    pub rule: Rule,
    pub node: Node,
    pub message: String,
    pub path: Vec<String>,
}

pub(super) struct Explorer<'p, 'a> {
    pub program: &'p Program<'a>,
    superclasses: &'p Superclasses,
    pub scenarios: Vec<Rc<Scenario>>,
    /// For each scenario, its predecessor and a description of the step from there.
    pub reached_from: Vec<(usize, String)>,
    pub scenario_indexes: HashMap<Rc<Scenario>, usize>,
    /// For each scenario, all predecessors that reach it without relying on a chance event.
    pub predecessors: Vec<Vec<usize>>,
    /// Scenarios in which the saga has finished or waits for an operator.
    pub resting: Vec<usize>,
    /// For each credit, the sets of debits that were complete when it was called.
    pub debits_before_credit: BTreeMap<Node, ByStateSet<usize>>,
    /// For each set of debits, the sets of credits with which the saga ended.
    pub credits_by_debits: ByStateSet<ByStateSet<(usize, String)>>,
    pub outcomes: HashMap<Node, Vec<Outcome>>,
    /// Index of each distinct choice condition. `condition_variables` holds the variables that it
    /// reads.
    pub condition_indexes: HashMap<String, usize>,
    pub condition_variables: Vec<Option<BTreeSet<Arc<str>>>>,
    pub current_scenario: usize,
    /// Whether the current step is a chance event that progress cannot rely on: a timeout, or a
    /// failure of a call that does not always fail.
    pub by_chance: bool,
    pub violations: BTreeMap<(Rule, Node), Violation>,
}

/// Returns the rule violations on all execution paths of a saga.
pub(super) fn explore_all_paths(
    program: &Program<'_>,
    superclasses: &Superclasses,
) -> Vec<Violation> {
    let mut explorer = Explorer {
        program,
        superclasses,
        scenarios: Vec::new(),
        reached_from: Vec::new(),
        scenario_indexes: HashMap::new(),
        predecessors: Vec::new(),
        resting: Vec::new(),
        debits_before_credit: BTreeMap::new(),
        credits_by_debits: BTreeMap::new(),
        outcomes: HashMap::new(),
        condition_indexes: HashMap::new(),
        condition_variables: Vec::new(),
        current_scenario: 0,
        by_chance: false,
        violations: BTreeMap::new(),
    };

    explorer.add_scenario(Scenario::new(program), String::new());
    explorer.search(Explorer::visit);
    explorer.report_livelock();

    // Operators come second, so that a finding involves one only if it has to.
    if program.moves_money() && explorer.violations.is_empty() {
        let visited_count = explorer.scenarios.len();
        explorer.search(|explorer, scenario| {
            explorer.explore_operator_commands(&scenario);
            if explorer.current_scenario >= visited_count {
                explorer.visit(scenario);
            }
        });
    }
    explorer.violations.into_values().collect()
}

fn is_network_failure(outcome: &Outcome) -> bool {
    outcome
        .exception
        .as_ref()
        .is_some_and(Exception::is_of_network)
}

/// Returns whether a participant cannot respond with outcome `number` after the attempts that
/// `previous` summarises.
fn contradicts_earlier_attempt(previous: StateMark, number: usize, outcome: &Outcome) -> bool {
    // Participants are idempotent, so they do not reject a call that they have already executed.
    let rejects_executed_call = outcome.is_rejection && previous.done == ActualEffect::Yes;

    // A participant that has rejected the call rejects it again, unless the call does not reach it.
    let is_undelivered = is_network_failure(outcome) && outcome.done == ActualEffect::No;
    let revokes_rejection = !is_undelivered
        && previous
            .rejection_outcome
            .is_some_and(|rejection| usize::from(rejection) != number);

    rejects_executed_call || revokes_rejection
}

/// Returns the status that the engine records for an outcome. If an earlier attempt of an update
/// may have taken effect, a retry that fails to connect leaves the status unknown.
fn recorded_status(task: &Task, previous: StateMark, outcome: &Outcome, is_retry: bool) -> Status {
    let may_have_taken_effect =
        is_retry && task.is_for_update && previous.record == Some(Status::Unknown);
    let is_undelivered_retry = may_have_taken_effect && is_network_failure(outcome);
    // The elements of a loop that succeeded earlier keep their own records.
    let has_executed_elements = previous.done == ActualEffect::Partly;
    if outcome.status == Status::Failed && (is_undelivered_retry || has_executed_elements) {
        Status::Unknown
    } else {
        outcome.status
    }
}

impl Explorer<'_, '_> {
    /// Visits all scenarios. Their list is the queue of the search, because a visit appends the new
    /// successors. The limits apply to the scenarios that this search adds.
    fn search(&mut self, visit: impl Fn(&mut Self, Scenario)) {
        let earlier_count = self.scenarios.len() - 1;
        self.current_scenario = 0;
        while self.current_scenario < self.scenarios.len() {
            let count = self.scenarios.len() - earlier_count;
            if count > SCENARIOS_MAX || count * self.program.len() > MARKS_MAX {
                let message = format!(
                    "the check is incomplete: the definition has more than {count} scenarios to explore"
                );
                self.report_violation(Rule::TooLarge, self.program.start_node(0), message);
                break;
            }

            let scenario = Scenario::clone(&self.scenarios[self.current_scenario]);
            visit(self, scenario);
            self.current_scenario += 1;
        }
        self.report_conflicting_paths();
    }

    pub fn add_scenario(&mut self, scenario: Scenario, step: String) {
        let next = self.scenarios.len();
        let scenario = Rc::new(scenario);
        let index = *self
            .scenario_indexes
            .entry(Rc::clone(&scenario))
            .or_insert(next);
        if index == next {
            self.scenarios.push(scenario);
            self.reached_from.push((self.current_scenario, step));
            self.predecessors.push(Vec::new());
        }
        if !self.by_chance {
            self.predecessors[index].push(self.current_scenario);
        }
    }

    pub fn path_to(&self, mut index: usize) -> Vec<String> {
        let mut path = Vec::new();
        while index != 0 {
            let (predecessor, step) = &self.reached_from[index];
            if !step.is_empty() {
                path.push(step.clone());
            }
            index = *predecessor;
        }
        path.reverse();
        path
    }

    pub fn report_violation(&mut self, rule: Rule, node: Node, message: String) {
        let path = self.path_to(self.current_scenario);
        self.report_violation_with_path(rule, node, message, path);
    }

    pub fn report_violation_with_path(
        &mut self,
        rule: Rule,
        node: Node,
        message: String,
        path: Vec<String>,
    ) {
        self.violations.entry((rule, node)).or_insert(Violation {
            rule,
            node,
            message,
            path,
        });
    }

    pub fn format_state_names(&self, nodes: &[Node]) -> String {
        let names: Vec<String> = nodes
            .iter()
            .map(|node| self.program.qualified_name(*node))
            .collect();
        if names.is_empty() {
            "nothing".into()
        } else {
            names.join(", ")
        }
    }

    pub fn visit(&mut self, scenario: Scenario) {
        let (_, compensates) = scenario.recovery_directions(self.program);
        if compensates && !matches!(scenario.at, Position::Over) && !scenario.runs[0].is_compensated
        {
            // The saga can time out at any point.
            self.by_chance = scenario.at != Position::Stopped;
            self.compensate_saga(scenario.clone(), "the saga times out and is compensated");
            self.by_chance = false;
        }

        match scenario.at {
            Position::Enter(node, is_retry) => self.enter_state(scenario, node, is_retry),
            Position::Branches => self.explore_branches(scenario),
            Position::Stopped => self.explore_recovery(scenario),
            Position::Over => self.on_saga_finished(&scenario),
        }
    }

    pub fn enter_state(&mut self, mut scenario: Scenario, node: Node, is_retry: bool) {
        let state = self.program.state(node);
        let copy = self.program.copy_of(node);
        let name = self.program.qualified_name(node);
        let in_branch = scenario.innermost_fork(self.program, copy).is_some();

        match &state.kind {
            StateKind::Task(task) => self.explore_task(scenario, node, task, is_retry),
            StateKind::Choice(choice) => self.explore_choice(scenario, node, choice),
            StateKind::CompensationTrigger | StateKind::Succeed | StateKind::Fail { .. }
                if in_branch =>
            {
                let is_trigger = matches!(state.kind, StateKind::CompensationTrigger);
                scenario.leave_branch(false, Some(node), is_trigger);
                self.add_scenario(scenario, name);
            }
            StateKind::CompensationTrigger => self.trigger_compensation(scenario, node),
            StateKind::Succeed => self.end_instance(scenario, copy, name),
            StateKind::Fail { .. } => {
                scenario.runs[copy].has_failed = true;
                self.end_instance(scenario, copy, name);
            }
            StateKind::Fork(_) => {
                scenario.open_fork(self.program, node, is_retry);
                self.add_scenario(scenario, name);
            }
            StateKind::Join if in_branch => {
                scenario.leave_branch(false, None, false);
                self.add_scenario(scenario, name);
            }
            StateKind::Join => self.continue_to_next(scenario, node, name),
        }
    }

    /// Continues with the `Next` of a state, or ends the saga if there is none.
    pub fn continue_to_next(&mut self, mut scenario: Scenario, node: Node, step: String) {
        match self.program.next(node) {
            Some(next) => {
                scenario.at = Position::Enter(next, false);
                self.add_scenario(scenario, step);
            }
            None => self.end_instance(scenario, self.program.copy_of(node), step),
        }
    }

    /// Continues the innermost fork after one of its branches has ended: starts a queued branch, or
    /// leaves the fork. After an exception or a `Catch`, both are explored.
    pub fn explore_branches(&mut self, mut scenario: Scenario) {
        let Some(open_fork) = scenario.forks.last().cloned() else {
            return;
        };

        // The order of branches matters only if they contain both debits and credits.
        let choice_count = if self.program.has_debit_and_credit(open_fork.node) {
            open_fork.queued_branches.len()
        } else {
            1
        };

        for (index, branch) in open_fork
            .queued_branches
            .iter()
            .enumerate()
            .take(choice_count)
        {
            let StateKind::Fork(fork) = &self.program.state(open_fork.node).kind else {
                return;
            };
            let mut started = scenario.clone();
            if let Some(open_fork) = started.forks.last_mut() {
                open_fork.queued_branches.remove(index);
            }
            let copy = self.program.copy_of(open_fork.node);
            let start = self.program.node(copy, fork.branches[*branch]);
            started.at = Position::Enter(start, open_fork.resumes);
            self.add_scenario(started, String::new());
        }

        if !open_fork.queued_branches.is_empty()
            && !open_fork.has_thrown
            && open_fork.route.is_none()
        {
            return;
        }

        // Leave the fork through a `Catch` route, with the exception, or at its join.
        scenario.forks.pop();
        let step = format!("{} ends", self.program.qualified_name(open_fork.node));
        match (open_fork.route, open_fork.has_thrown) {
            (Some(route), _) => {
                scenario.at = Position::Enter(route, false);
                self.add_scenario(scenario, step);
            }
            (None, true) => {
                self.fail_instance(scenario, self.program.copy_of(open_fork.node), true, step)
            }
            (None, false) => {
                let StateKind::Fork(fork) = &self.program.state(open_fork.node).kind else {
                    return;
                };
                let copy = self.program.copy_of(open_fork.node);
                for (variable, _) in &fork.output {
                    // The combined result of the branches is treated as unknown.
                    self.set_variable(&mut scenario, copy, variable, None);
                }
                let join = self.program.node(copy, fork.join);
                self.continue_to_next(scenario, join, step);
            }
        }
    }

    /// Adds a scenario for each way in which the task at `node` can end.
    pub fn explore_task(&mut self, scenario: Scenario, node: Node, task: &Task, is_retry: bool) {
        let name = self.program.qualified_name(node);
        let copy = self.program.copy_of(node);
        let resumes = scenario
            .innermost_fork(self.program, copy)
            .is_some_and(|fork| fork.resumes);

        if resumes && scenario.marks[node].record == Some(Status::Succeeded) {
            return self.continue_to_next(scenario, node, name);
        }

        if let Some(wait) = task.wait() {
            return self.explore_wait(scenario, node, task, wait);
        }

        match (&task.work, self.program.child_copies[node]) {
            (Work::SubMachine(_), Some(child)) => {
                self.start_child(scenario, node, child, is_retry, name)
            }
            (Work::SubMachine(_) | Work::CompensateSubMachine, _) => {
                self.continue_to_next(scenario, node, name);
            }
            (Work::Service(_) | Work::Script(_), _) => {
                self.check_transfer_order(&scenario, node);
                if self.program.settled_by(node).is_some() {
                    self.explore_report(scenario.clone(), node, task);
                }

                for (number, outcome) in self.outcomes_of(node, task).iter().enumerate() {
                    // A repeated rejection is certain. Any other failure is a chance event.
                    let is_repeated_rejection =
                        scenario.marks[node].rejection_outcome.map(usize::from) == Some(number);
                    let is_success = outcome.status == Status::Succeeded || outcome.is_accepted;
                    self.by_chance = !is_success && !is_repeated_rejection;
                    self.apply_outcome(scenario.clone(), node, task, (number, outcome), is_retry);
                    self.by_chance = false;
                }
            }
        }
    }

    /// Returns the outcomes of a call or a script, without the results of a settling state.
    fn outcomes_of(&mut self, node: Node, task: &Task) -> Vec<Outcome> {
        let program = self.program;
        let outcomes = self.outcomes.entry(node).or_insert_with(|| {
            let machine = program.machine_of(node);
            let mut outcomes = outcome::outcomes_of_task(task, machine, self.superclasses);
            if program.settled_by(node).is_some() {
                outcomes.retain(|outcome| outcome.exception.is_some());
            } else if program.is_payment(node) {
                outcomes = with_pending_fates(outcomes);
            }
            outcomes
        });
        outcomes.clone()
    }

    /// Continues `scenario` with one outcome of the task at `node`: records the task's status and
    /// its actual effect, and follows the transition. `number` is the outcome's index among all
    /// outcomes of the task. An outcome that contradicts an earlier attempt is not explored.
    pub fn apply_outcome(
        &mut self,
        mut scenario: Scenario,
        node: Node,
        task: &Task,
        (number, outcome): (usize, &Outcome),
        is_retry: bool,
    ) {
        let previous = scenario.marks[node];
        if contradicts_earlier_attempt(previous, number, outcome) {
            return;
        }

        // A retry replaces the state's history record. When the saga merely passes through the
        // state again, the earlier record stays and still affects the saga's final status.
        let copy = self.program.copy_of(node);
        let run = &mut scenario.runs[copy];
        let is_retry = is_retry || run.is_forward;
        let is_payment = self.program.is_payment(node);
        // A settlement supersedes the records that are still open.
        if !is_retry && self.program.settled_by(node).is_none() {
            run.kept_failed |= previous.record == Some(Status::Failed);
            run.kept_unknown |= previous.record == Some(Status::Unknown) && !is_payment;
        }
        run.last = Some(node);

        let money = self.program.money_direction(node);
        // A participant may reject a call permanently only before the first credit. After that,
        // every call is assumed to succeed eventually.
        let may_reject = money != Some(Money::Credit) && !scenario.is_past_pivot(self.program, 0);
        let status = recorded_status(task, previous, outcome, is_retry);

        let mark = &mut scenario.marks[node];
        mark.record = Some(status);
        if money.is_some() {
            // An executed call takes effect only once, and a later failed attempt does not undo it.
            mark.done = mark.done.max(outcome.done);
        }
        if outcome.is_rejection && may_reject {
            mark.rejection_outcome = u16::try_from(number).ok();
        }

        if is_payment {
            self.settle_payment(&mut scenario, node, status);
        }

        let step = self.describe_step(node, outcome);
        if outcome.is_engine_error {
            return self.fail_instance(scenario, copy, true, step);
        }
        if outcome.exception.is_none() {
            self.assign_outputs(&mut scenario, copy, task, &outcome.result);
        }

        // A loop ignores exceptions that a status rule maps to success.
        let is_ignored = task.repeat.is_some() && status == Status::Succeeded;
        let exception = outcome.exception.as_ref().filter(|_| !is_ignored);
        self.follow_transition(scenario, node, task, exception, step);
    }

    /// Describes an outcome for the path of a finding. A plain success is only the state's name.
    fn describe_step(&self, node: Node, outcome: &Outcome) -> String {
        let name = self.program.qualified_name(node);
        let is_plain_success = outcome.status == Status::Succeeded
            && outcome.exception.is_none()
            && outcome.description == "succeeds";
        if is_plain_success {
            name
        } else {
            format!("{name} {}", outcome.description)
        }
    }

    /// Follows the transition out of a finished task, including its `Catch` rules.
    pub fn follow_transition(
        &mut self,
        mut scenario: Scenario,
        node: Node,
        task: &Task,
        exception: Option<&Exception>,
        step: String,
    ) {
        let copy = self.program.copy_of(node);
        match exception.map(|exception| outcome::catch_target(task, exception)) {
            Some(None) => self.fail_instance(scenario, copy, false, step),
            Some(Some(Some(target))) => {
                let target = self.program.node(copy, target);
                let fork = scenario
                    .innermost_fork(self.program, copy)
                    .map(|fork| fork.node);
                match fork {
                    Some(fork) if self.program.is_parallel(fork) => {
                        let kind = &self.program.state(target).kind;
                        let is_trigger = matches!(kind, StateKind::CompensationTrigger);
                        scenario.leave_branch(false, Some(target), is_trigger);
                    }
                    _ => scenario.at = Position::Enter(target, false),
                }
                self.add_scenario(scenario, step);
            }
            _ => self.continue_to_next(scenario, node, step),
        }
    }

    pub fn start_child(
        &mut self,
        mut scenario: Scenario,
        node: Node,
        child: usize,
        is_retry: bool,
        name: String,
    ) {
        let copy = self.program.copy_of(node);
        scenario.runs[copy].last = Some(node);

        let run = &scenario.runs[child];
        if is_retry && scenario.marks[node].record.is_some() && !run.is_compensated {
            if run.status == Some(Status::Succeeded) {
                return self.on_child_end(scenario, child, false, name);
            }
            return self.recover_forward(scenario, child, format!("{name} is retried forward"));
        }

        scenario.restart_copy(child);
        // The effect of a child saga is unknown until it ends.
        scenario.marks[node].record = Some(Status::Unknown);
        scenario.at = Position::Enter(self.program.start_node(child), false);
        self.add_scenario(scenario, name);
    }

    /// Handles a saga instance that reaches the end of its definition.
    pub fn end_instance(&mut self, mut scenario: Scenario, copy: usize, step: String) {
        if scenario.innermost_fork(self.program, copy).is_some() {
            scenario.leave_branch(false, None, false);
            return self.add_scenario(scenario, step);
        }

        let status = if scenario.runs[copy].is_compensated {
            Status::Unknown
        } else {
            scenario.status(self.program, copy, false)
        };
        scenario.runs[copy].status = Some(status);

        if copy == 0 {
            self.check_balance_at_rest(&scenario, &step, "the saga reaches its last state");
            self.record_final_transfers(&scenario, &step);
        }
        self.on_instance_stopped(scenario, copy, false, step);
    }

    /// Handles a saga instance that stops because of an error.
    pub fn fail_instance(
        &mut self,
        mut scenario: Scenario,
        copy: usize,
        is_engine_error: bool,
        step: String,
    ) {
        if scenario.innermost_fork(self.program, copy).is_some() {
            scenario.leave_branch(true, None, false);
            return self.add_scenario(scenario, step);
        }
        scenario.runs[copy].status = Some(scenario.status(self.program, copy, true));
        self.on_instance_stopped(scenario, copy, is_engine_error, step);
    }

    pub fn on_instance_stopped(
        &mut self,
        mut scenario: Scenario,
        copy: usize,
        threw: bool,
        step: String,
    ) {
        if copy != 0 {
            return self.on_child_end(scenario, copy, threw, step);
        }
        let is_finished = scenario.runs[0].is_compensated
            || matches!(
                scenario.runs[0].status,
                Some(Status::Succeeded | Status::Failed)
            );
        scenario.at = if is_finished {
            Position::Over
        } else {
            Position::Stopped
        };
        self.add_scenario(scenario, step);
    }

    /// Passes the result of a child saga to the state that started it.
    pub fn on_child_end(
        &mut self,
        mut scenario: Scenario,
        child: usize,
        threw: bool,
        step: String,
    ) {
        let Some(node) = self.program.copies[child].caller else {
            return;
        };
        let Some(task) = self.program.task(node) else {
            return;
        };

        let copy = self.program.copy_of(node);
        scenario.runs[copy].last = Some(node);
        if threw {
            let exception = Exception::business("com.example.EngineFailed", "");
            let status = if task.is_for_update {
                Status::Unknown
            } else {
                Status::Failed
            };
            scenario.marks[node].record = Some(status);
            return self.follow_transition(scenario, node, task, Some(&exception), step);
        }

        // A compensated child has had no effect. The parent's `Status` rules may change the status.
        let status = match (
            &scenario.runs[child].status,
            scenario.runs[child].is_compensated,
        ) {
            (_, true) => Status::Failed,
            (status, false) => status.unwrap_or(Status::Unknown),
        };
        for (status, facts) in outcome::statuses_of_child(task, status) {
            let mut scenario = scenario.clone();
            scenario.marks[node].record = Some(status);
            self.assign_outputs(&mut scenario, copy, task, &facts);
            self.follow_transition(scenario, node, task, None, step.clone());
        }
    }
}
