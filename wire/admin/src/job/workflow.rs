//! Workflows. The scheduler also stores steps and their states in its log.

use serde::{Deserialize, Serialize};

use super::Run;

/// One step of a workflow: a job or an approval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct WorkflowStep {
    /// A name that is unique in the workflow.
    pub name: String,
    /// The job that the step runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Whether the step waits for an operator's approval instead of running a job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub approval: bool,
    /// The steps that must finish first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when: Option<StepCondition>,
    /// The job's parameters. `${STEP}` is the result of an earlier step, and `${input}` is the
    /// parameters of the workflow. The default is the result of the steps in `after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub params: Option<String>,
    /// Replaces the job's number of retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// Replaces the job's delay before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_ms: Option<u64>,
}

/// A condition on the result of a step. All its parts must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct StepCondition {
    /// One of the steps in `after`.
    pub step: String,
    /// Requires that the step has failed. Otherwise it must not have failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub equals: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_equals: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contains: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum StepState {
    /// The step has not started.
    #[default]
    Waiting,
    Running,
    AwaitingApproval,
    Succeeded,
    /// The job has failed or was killed, or an operator has rejected the approval.
    Failed,
    /// The job's result is lost. The step waits for an operator or a late result.
    Unknown,
    /// An operator has skipped the step after a failure. The following steps run.
    Skipped,
    /// A condition or an earlier failure has excluded the step, or all steps before it.
    NotSelected,
}

/// An operator's action on a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepAction {
    Approve,
    Reject,
    Retry,
    Skip,
}

/// The parameters of an action on a step.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct StepRequest {
    /// A reason, which is shown with the step.
    pub comment: String,
    /// For `skip`: the result that the following steps receive.
    pub result: String,
}

/// The progress of one step in a run of a workflow.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StepStatus {
    pub step: WorkflowStep,
    pub state: StepState,
    /// The handler's result, or the reason for the failure.
    pub result: String,
    /// The last action of an operator, with the operator's name and comment.
    pub note: String,
    /// The newest run of the step's job.
    pub run: Option<u64>,
    /// The number of times that the step has started. Automatic retries do not count.
    pub starts: u32,
    pub started: Option<u64>,
    pub ended: Option<u64>,
}

/// A run of a workflow with its steps.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorkflowRun {
    pub run: Run,
    /// The version of the workflow that the run executes.
    pub version: u32,
    /// Whether the run has failed or was killed, and can still be resumed.
    pub resumable: bool,
    pub steps: Vec<StepStatus>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WorkflowVersion {
    /// The first version of the workflow that had these steps.
    pub version: u32,
    pub changed: u64,
    pub steps: Vec<WorkflowStep>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WorkflowVersionList {
    /// The versions, the newest first.
    pub versions: Vec<WorkflowVersion>,
    pub more: bool,
    pub total: Option<usize>,
}
