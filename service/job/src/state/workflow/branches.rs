//! The effect of a handled failure on the steps after it.
//!
//! A failure excludes all steps that depend on the failed one, including joins with unrelated
//! branches. Only a join with the branch that handles this failure runs.

use std::collections::BTreeSet;

use diwan_wire_admin::job::StepState;
use serde::{Deserialize, Serialize};

use super::Progress;

/// The relation of a step to the earlier steps that have failed, which are given by position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Branch {
    /// The failed steps whose success this step needs.
    excluded_by: BTreeSet<usize>,
    /// The failed steps without whose failure this step could not run.
    handles: BTreeSet<usize>,
}

impl Branch {
    pub(super) fn is_excluded(&self) -> bool {
        !self.excluded_by.is_empty()
    }
}

impl Progress {
    /// Returns the branch of a step whose predecessors have finished.
    pub(super) fn branch_of(&self, index: usize) -> Branch {
        let step = &self.steps[index];
        let is_predecessor =
            |predecessor: &usize| step.after.contains(&self.steps[*predecessor].name);
        let predecessors = Vec::from_iter((0..self.steps.len()).filter(is_predecessor));
        let is_handled_by_all = |failed: &usize| {
            predecessors
                .iter()
                .all(|predecessor| self.states[*predecessor].branch.handles.contains(failed))
        };

        // The step inherits the exclusions of its predecessors. An exclusion is lifted if the step
        // joins a selected branch that handles that failure, or handles it itself.
        let mut branch = Branch::default();
        let mut joined_failures = BTreeSet::new();
        for &predecessor in &predecessors {
            let status = &self.states[predecessor];
            let condition = step
                .when
                .as_ref()
                .filter(|when| when.step == self.steps[predecessor].name);

            branch.excluded_by.extend(&status.branch.excluded_by);
            // The step belongs to a failure's handler if it cannot run without that branch.
            for failed in &status.branch.handles {
                if condition.is_some() || is_handled_by_all(failed) {
                    branch.handles.insert(*failed);
                }
                if status.state != StepState::NotSelected {
                    joined_failures.insert(*failed);
                }
            }

            // A condition on the predecessor's failure starts a handler.
            if status.state == StepState::Failed && condition.is_some_and(|when| when.failed) {
                branch.handles.insert(predecessor);
                joined_failures.insert(predecessor);
            }
        }

        branch
            .excluded_by
            .retain(|failed| !joined_failures.contains(failed));

        // A step directly after a failed one needs its own condition, even in a join with a handler.
        for predecessor in predecessors {
            if self.states[predecessor].state == StepState::Failed
                && !branch.handles.contains(&predecessor)
            {
                branch.excluded_by.insert(predecessor);
            }
        }
        branch
    }
}
