//! The states of the steps in one run of a workflow, and the rules that select the next steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_wire_admin::job::{StepCondition, StepState, WorkflowStep};
use serde::{Deserialize, Serialize};

use super::branches::Branch;
use super::graph::step_positions;
use super::template::{self, DUE, INPUT, TemplatePart};
use crate::state::job::is_default;
use crate::state::{Outcome, Run, RunState};

/// Maximum size of the parameters of a step.
const PARAMS_BYTES_MAX: usize = 64 << 10;

/// The progress of a workflow's run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The first version of the workflow that had these steps.
    pub version: u32,
    /// The steps. A later change of the workflow does not affect them.
    pub steps: Arc<[WorkflowStep]>,
    /// The progress of each step.
    pub states: Vec<StepProgress>,
    pub(super) input: String,
    pub(super) due_ms: u64,
}

/// The progress of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepProgress {
    /// The state of the step.
    pub state: StepState,
    /// The result, or the reason for the failure.
    #[serde(skip_serializing_if = "is_default")]
    pub result: String,
    /// The last action of an operator.
    #[serde(skip_serializing_if = "is_default")]
    pub note: String,
    /// The number of times that the step has started.
    pub starts: u32,
    /// The newest run of the step's job.
    pub run: Option<u64>,
    /// Time of the last start, in milliseconds since the Unix epoch.
    pub started_ms: Option<u64>,
    /// End time, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// The ID of the step's job.
    pub(super) job: i32,
    pub(super) shards: u32,
    /// The number of shards whose last attempt has not finished.
    pub(super) open: u32,
    /// The results of the shards that have succeeded, until all have.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) shard_results: BTreeMap<u32, String>,
    /// The state in which the step ends because of a shard that has not succeeded.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failure: Option<StepState>,
    /// The shards of this start whose last attempt has lost its result.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) lost_shards: BTreeSet<u32>,
    /// The message of the first shard that has failed in this start.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) first_error: Option<String>,
    /// Whether `result` is a JSON array with the results of several shards.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_sharded_result: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) branch: Branch,
    /// Whether no later step may handle the failure, because it is not that of the step's job.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) needs_operator: bool,
    /// Whether an operator has chosen to run the step although its condition is undecided.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ignores_condition: bool,
}

impl StepProgress {
    pub(super) fn finish(&mut self, state: StepState, result: String, now_ms: u64) {
        (self.state, self.result, self.ended_ms) = (state, result, Some(now_ms));
        self.is_sharded_result = false;
    }

    /// Records the last attempt of a shard, and finishes the step after its last shard.
    pub(super) fn record_shard_result(
        &mut self,
        run: &Run,
        now_ms: u64,
        records_step_details: bool,
    ) {
        let message = run
            .outcome
            .as_ref()
            .map(|outcome| outcome.message.clone())
            .unwrap_or_default();

        // These details let a late result of a lost shard settle the step afterwards.
        if records_step_details {
            match run.state {
                RunState::Succeeded => {}
                RunState::Unknown => _ = self.lost_shards.insert(run.shard),
                _ => _ = self.first_error.get_or_insert_with(|| message.clone()),
            }
        }

        // A lost shard takes precedence over a failed one. Among failed shards, the first one
        // counts.
        match run.state {
            RunState::Succeeded => _ = self.shard_results.insert(run.shard, message),
            RunState::Unknown => (self.failure, self.result) = (Some(StepState::Unknown), message),
            _ if self.failure.is_none() => {
                (self.failure, self.result) = (Some(StepState::Failed), message)
            }
            _ => {}
        }

        self.open -= 1;
        if self.open > 0 {
            return;
        }

        if let Some(state) = self.failure.take() {
            (self.state, self.ended_ms) = (state, Some(now_ms));
            return;
        }

        // The result of several shards is a JSON array in shard order.
        let mut results = Vec::from_iter(std::mem::take(&mut self.shard_results).into_values());
        let is_sharded_result = records_step_details && results.len() > 1;
        let result = match results.len() {
            1 => results.swap_remove(0),
            _ => serde_json::to_string(&results).unwrap_or_default(),
        };
        self.finish(StepState::Succeeded, result, now_ms);
        self.is_sharded_result = is_sharded_result;
    }

    fn has_passed(&self) -> bool {
        matches!(self.state, StepState::Succeeded | StepState::Skipped)
    }

    fn has_state_for(&self, when: &StepCondition) -> bool {
        if when.failed {
            self.state == StepState::Failed
        } else {
            self.has_passed()
        }
    }

    /// Returns the result of each shard.
    fn shard_messages(&self) -> Vec<String> {
        if self.is_sharded_result {
            serde_json::from_str(&self.result).unwrap_or_default()
        } else {
            vec![self.result.clone()]
        }
    }

    /// Returns whether a condition depends on the part of a result that may have been cut off.
    fn leaves_undecided(&self, when: &StepCondition) -> bool {
        let results = self.shard_messages();
        let is_truncated = |result: &String| Outcome::may_be_truncated(result);
        if !self.has_state_for(when) || !results.iter().any(is_truncated) {
            return false;
        }

        // Each comparison is true, false, or `None` if it is undecided.
        let all_equal = |text: &String| {
            let may_equal = |result: &String| {
                result == text || is_truncated(result) && text.starts_with(result.as_str())
            };
            (!results.iter().all(may_equal)).then_some(false)
        };
        let any_contains = |text: &String| {
            results
                .iter()
                .any(|result| result.contains(text))
                .then_some(true)
        };
        let comparisons = [
            when.equals.as_ref().map_or(Some(true), all_equal),
            when.not_equals
                .as_ref()
                .map_or(Some(true), |text| all_equal(text).map(|is_equal| !is_equal)),
            when.contains.as_ref().map_or(Some(true), any_contains),
        ];

        comparisons.contains(&None) && !comparisons.contains(&Some(false))
    }

    fn satisfies(&self, when: &StepCondition) -> bool {
        let results = self.shard_messages();
        let all_equal = |text: &String| results.iter().all(|result| result == text);
        let any_contains = |text: &String| results.iter().any(|result| result.contains(text));

        self.has_state_for(when)
            && when.equals.as_ref().is_none_or(all_equal)
            && !when.not_equals.as_ref().is_some_and(all_equal)
            && when.contains.as_ref().is_none_or(any_contains)
    }
}

impl Progress {
    /// Returns whether a step has failed in a way that no condition expects. The steps after it
    /// then wait for an operator.
    pub(super) fn is_blocking(&self, index: usize) -> bool {
        let name = &self.steps[index].name;
        let status = &self.states[index];
        let mut conditions = self.steps.iter().filter_map(|step| step.when.as_ref());
        match status.state {
            StepState::Unknown => true,
            StepState::Failed => {
                status.needs_operator
                    || !conditions.any(|when| when.step == *name && status.satisfies(when))
            }
            _ => false,
        }
    }

    /// Returns whether a truncated result leaves the condition of a ready step undecided.
    pub(super) fn is_undecided(&self, index: usize) -> bool {
        let Some(when) = &self.steps[index].when else {
            return false;
        };

        let mut steps_with_status = self.steps.iter().zip(&self.states);
        !self.states[index].ignores_condition
            && steps_with_status
                .any(|(step, status)| step.name == when.step && status.leaves_undecided(when))
    }

    pub(super) fn is_active(&self) -> bool {
        let is_active = |status: &StepProgress| {
            matches!(
                status.state,
                StepState::Running | StepState::AwaitingApproval
            )
        };
        self.states.iter().any(is_active)
    }

    /// Returns the waiting steps whose predecessors have finished, and whether each is selected.
    pub(super) fn ready_steps(&self) -> Vec<(usize, bool)> {
        let positions = step_positions(&self.steps);
        let is_settled = Vec::from_iter(self.states.iter().enumerate().map(|(index, status)| {
            status.has_passed()
                || status.state == StepState::NotSelected
                || status.state == StepState::Failed && !self.is_blocking(index)
        }));

        let select = |(index, step): (usize, &WorkflowStep)| {
            let predecessors = || step.after.iter().map(|name| (name, positions[&**name]));
            if self.states[index].state != StepState::Waiting
                || !predecessors().all(|(_, other)| is_settled[other])
            {
                return None;
            }

            let permits = |(name, other): (&String, usize)| match &step.when {
                Some(when) if when.step == *name => {
                    self.states[index].ignores_condition || self.states[other].satisfies(when)
                }
                _ => self.states[other].state != StepState::Failed,
            };
            let has_run =
                |(_, other): (_, usize)| self.states[other].state != StepState::NotSelected;
            Some((
                index,
                predecessors().all(permits)
                    && (step.after.is_empty() || predecessors().any(has_run)),
            ))
        };

        self.steps.iter().enumerate().filter_map(select).collect()
    }

    /// Returns the result of one step, or a JSON object with the results of several.
    fn combined_results(&self, names: &[&str]) -> String {
        let positions = step_positions(&self.steps);
        let status = |name: &str| &self.states[positions[name]];
        if let [only] = names {
            return status(only).result.clone();
        }
        let selected = names
            .iter()
            .filter(|name| status(name).state != StepState::NotSelected);
        let results = BTreeMap::from_iter(selected.map(|name| (name, &status(name).result)));
        serde_json::to_string(&results).unwrap_or_default()
    }

    /// Returns the result of the workflow, which is that of its last steps.
    pub(super) fn result(&self) -> String {
        let is_last = |step: &WorkflowStep| {
            !self
                .steps
                .iter()
                .any(|other| other.after.contains(&step.name))
        };

        let steps_with_status = self.steps.iter().zip(&self.states);
        let last = steps_with_status.filter(|(step, status)| status.has_passed() && is_last(step));
        match &last.map(|(step, _)| &*step.name).collect::<Vec<_>>()[..] {
            [] => String::new(),
            names => self.combined_results(names),
        }
    }

    /// Returns the parameters of a step. `None` selects those of its job.
    ///
    /// # Errors
    /// The parameters are too large.
    pub(super) fn step_params(&self, index: usize) -> Result<Option<String>, &'static str> {
        let step = &self.steps[index];
        let mut params = String::new();

        match &step.params {
            None if step.after.is_empty() => params.clone_from(&self.input),
            None => {
                params =
                    self.combined_results(&Vec::from_iter(step.after.iter().map(String::as_str)))
            }
            Some(text) => {
                let positions = step_positions(&self.steps);
                let due = self.due_ms.to_string();
                for part in template::split_parts(text) {
                    params += match part {
                        _ if params.len() > PARAMS_BYTES_MAX => break,
                        TemplatePart::Text(text) => text,
                        TemplatePart::Variable(INPUT) => &self.input,
                        TemplatePart::Variable(DUE) => &due,
                        TemplatePart::Variable(name) => &self.states[positions[name]].result,
                    };
                }
            }
        }

        if params.len() > PARAMS_BYTES_MAX {
            return Err("the step's parameters exceed 64 KiB");
        }
        Ok((step.params.is_some() || !params.is_empty()).then_some(params))
    }
}
