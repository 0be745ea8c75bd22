//! `diwan job step`: the steps of a workflow's run.

use clap::{Args, Subcommand};
use diwan_core_terminal::{TableCell as _, columns};
use diwan_wire_admin::job::{StepRequest, WorkflowRun};
use serde_json::json;

use crate::Result;
use crate::api::Api;

#[derive(Args)]
pub(super) struct Step {
    /// ID of the workflow's run, as `history` lists it
    run: u64,
    /// Step name
    step: String,
    /// Reason, which is shown with the step
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the steps of a run with their states and results
    List {
        /// ID of the workflow's run, as `history` lists it
        run: u64,
    },
    /// Approve a step that waits for an approval
    Approve(Step),
    /// Reject a step that waits for an approval, which fails the step
    Reject(Step),
    /// Run a failed step again, and continue the workflow
    Retry(Step),
    /// Continue the workflow without a failed step
    Skip {
        #[command(flatten)]
        step: Step,
        /// Result that the following steps receive
        #[arg(long, value_name = "TEXT")]
        result: Option<String>,
    },
    /// Run all failed steps again, and continue the workflow
    Resume {
        /// ID of the workflow's run, as `history` lists it
        run: u64,
    },
}

impl Command {
    pub(super) fn run(self, api: Api<'_>) -> Result {
        let step_request = |Step { run, step, comment }, action, result: Option<String>| {
            let body = StepRequest {
                comment: comment.unwrap_or_default(),
                result: result.unwrap_or_default(),
            };
            api.post(&["runs", &run.to_string(), "steps", &step, action])
                .json(&body)
        };

        let request = match self {
            Self::List { run } => api.get(&["runs", &run.to_string(), "steps"]),
            Self::Approve(step) => step_request(step, "approve", None),
            Self::Reject(step) => step_request(step, "reject", None),
            Self::Retry(step) => step_request(step, "retry", None),
            Self::Skip { step, result } => step_request(step, "skip", result),
            Self::Resume { run } => api.post(&["runs", &run.to_string(), "resume"]),
        };
        request.print(format_workflow_run)
    }
}

fn format_workflow_run(
    WorkflowRun {
        run,
        version,
        steps,
        ..
    }: WorkflowRun,
) -> String {
    let table = columns!(for status in steps;
        "STEP" => status.step.name, "JOB" => status.step.job, "STATE" => json!(status.state), "RUN" => status.run,
        "RESULT" => status.result.split('\n').next(), "NOTE" => status.note);

    format!(
        "Run {} of {}, version {version}: {}\n{table}",
        run.id,
        run.job.cell(),
        json!(run.state).cell()
    )
}
