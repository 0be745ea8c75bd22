//! Validates the steps of a workflow, and keeps their versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_wire_admin::job::WorkflowStep;
use serde::{Deserialize, Serialize};

use super::template::{self, DUE, INPUT, TemplatePart};
use crate::state::Job;

const STEPS_MAX: usize = 500;
/// Maximum number of entries in the `after` lists of all steps.
const EDGES_MAX: usize = 5_000;
/// Maximum size of the steps as JSON. Each run in memory or in a snapshot refers to them.
const BYTES_MAX: usize = 128 << 10;
const NAME_BYTES_MAX: usize = 64;
const VERSIONS_MAX: usize = 10;

/// The reason why the steps of a workflow are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GraphError {
    /// There are too many steps. Holds their number.
    #[error("steps: a workflow can have at most {STEPS_MAX} steps, and this one has {0}")]
    TooManySteps(usize),
    /// The steps have too many dependencies or too much text.
    #[error(
        "steps: a workflow can have at most {EDGES_MAX} entries in `after` and 128 KiB of steps"
    )]
    TooLarge,
    /// One step is invalid.
    #[error("steps[{index}] ({name:.64}): {why}")]
    Step {
        /// Position of the step, starting at 0.
        index: usize,
        /// Name of the step.
        name: String,
        /// Description of the error.
        why: String,
    },
    /// The steps form a cycle. Holds their names in the order of execution.
    #[error("steps: the steps form a cycle: {}", .0.join(" -> "))]
    Cycle(Vec<String>),
}

/// The reason why one step is invalid.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(
        "name: must have 1 to 64 bytes without `}}` or control characters, and not be `input` or `due`"
    )]
    InvalidName,
    #[error("name: a later step has the same name")]
    DuplicateName,
    #[error("set exactly one of `job` and `approval`")]
    JobOrApproval,
    #[error("an approval has no retries")]
    ApprovalWithRetries,
    #[error("after: there is no step {0:.64}")]
    UnknownPredecessor(String),
    #[error("after: a step is listed twice")]
    DuplicatePredecessor,
    #[error("when.step: must be one of the steps in `after`")]
    ConditionOnOtherStep,
    #[error(
        "params: {0:.64} is not an earlier step, `input` or `due`; write `$${{` for a literal `${{`"
    )]
    UnknownVariable(String),
}

/// One version of a workflow's steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GraphVersion {
    /// The first version of the job that had these steps.
    pub version: u32,
    /// Time of that change, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
    /// The steps.
    pub steps: Arc<[WorkflowStep]>,
}

impl Job {
    /// Returns the recent versions of a workflow's steps, oldest first.
    pub fn graphs(&self) -> impl DoubleEndedIterator<Item = &GraphVersion> {
        self.rare_state().graphs.iter()
    }

    /// Adds changed steps to the version history. Call this before updating the definition.
    pub(in crate::state) fn record_graph_version(
        &mut self,
        steps: &Arc<[WorkflowStep]>,
        changed_ms: u64,
    ) {
        if steps.is_empty() || *steps == self.template.steps {
            return;
        }

        let version = self.version;
        let steps = steps.clone();
        self.update_rare_state(|rare| {
            rare.graphs.push_back(GraphVersion {
                version,
                changed_ms,
                steps,
            });
            if rare.graphs.len() > VERSIONS_MAX {
                rare.graphs.pop_front();
            }
        });
    }
}

/// Returns the position of each step by its name.
pub(super) fn step_positions(steps: &[WorkflowStep]) -> BTreeMap<&str, usize> {
    steps.iter().map(|step| &*step.name).zip(0..).collect()
}

/// Checks the number of a workflow's steps.
///
/// # Errors
///
/// There are too many.
pub fn check_step_count(count: usize) -> Result<(), GraphError> {
    (count <= STEPS_MAX)
        .then_some(())
        .ok_or(GraphError::TooManySteps(count))
}

/// Checks everything about the steps except that their jobs exist.
///
/// # Errors
///
/// See [`GraphError`].
pub fn check_graph(steps: &[WorkflowStep]) -> Result<(), GraphError> {
    check_step_count(steps.len())?;
    let edges: usize = steps.iter().map(|step| step.after.len()).sum();
    if edges > EDGES_MAX || serde_json::to_vec(steps).map_or(0, |json| json.len()) > BYTES_MAX {
        return Err(GraphError::TooLarge);
    }

    let positions = step_positions(steps);
    let error = |index: usize, reason: StepError| GraphError::Step {
        index,
        name: steps[index].name.clone(),
        why: reason.to_string(),
    };
    for (index, step) in steps.iter().enumerate() {
        check_step(step, index, &positions).map_err(|reason| error(index, reason))?;
    }

    let earlier = earlier_steps(steps, &positions)?;
    for (index, step) in steps.iter().enumerate() {
        for part in template::split_parts(step.params.as_deref().unwrap_or_default()) {
            if let TemplatePart::Variable(name) = part
                && ![INPUT, DUE].contains(&name)
                && !positions
                    .get(name)
                    .is_some_and(|other| earlier[index].contains(other))
            {
                let reason = StepError::UnknownVariable(name.to_owned());
                return Err(error(index, reason));
            }
        }
    }
    Ok(())
}

/// Checks one step by itself, and that the steps which it names exist.
fn check_step(
    step: &WorkflowStep,
    index: usize,
    positions: &BTreeMap<&str, usize>,
) -> Result<(), StepError> {
    let name = &*step.name;
    let is_reserved = ["", ".", "..", INPUT, DUE].contains(&name);

    if is_reserved
        || name.len() > NAME_BYTES_MAX
        || name.contains(|character: char| character.is_control() || character == '}')
    {
        Err(StepError::InvalidName)
    } else if positions[name] != index {
        Err(StepError::DuplicateName)
    } else if step.job.is_some() == step.approval {
        Err(StepError::JobOrApproval)
    } else if step.approval && (step.retries.is_some() || step.retry_ms.is_some()) {
        Err(StepError::ApprovalWithRetries)
    } else if let Some(unknown) = step
        .after
        .iter()
        .find(|other| !positions.contains_key(&***other))
    {
        Err(StepError::UnknownPredecessor(unknown.clone()))
    } else if BTreeSet::from_iter(&step.after).len() < step.after.len() {
        Err(StepError::DuplicatePredecessor)
    } else if step
        .when
        .as_ref()
        .is_some_and(|when| !step.after.contains(&when.step))
    {
        Err(StepError::ConditionOnOtherStep)
    } else {
        Ok(())
    }
}

/// Returns the direct and indirect predecessors of each step.
fn earlier_steps(
    steps: &[WorkflowStep],
    positions: &BTreeMap<&str, usize>,
) -> Result<Vec<BTreeSet<usize>>, GraphError> {
    let after =
        |step: &WorkflowStep| Vec::from_iter(step.after.iter().map(|name| positions[&**name]));
    let direct = Vec::from_iter(steps.iter().map(after));

    let mut earlier: Vec<Option<BTreeSet<usize>>> = vec![None; steps.len()];
    for start in 0..steps.len() {
        let mut path = vec![start];
        while let Some(&index) = path.last() {
            let Some(&next) = direct[index]
                .iter()
                .find(|other| earlier[**other].is_none())
            else {
                let indirect = direct[index]
                    .iter()
                    .flat_map(|other| earlier[*other].iter().flatten());
                earlier[index] = Some(indirect.chain(&direct[index]).copied().collect());
                path.pop();
                continue;
            };

            if let Some(first) = path.iter().position(|other| *other == next) {
                let cycle = [&next].into_iter().chain(path[first..].iter().rev());
                return Err(GraphError::Cycle(
                    cycle.map(|index| steps[*index].name.clone()).collect(),
                ));
            }
            path.push(next);
        }
    }

    Ok(earlier.into_iter().flatten().collect())
}
