//! The admin API for the versions and runs of workflows.

use axum::Json;
use diwan_core_auth::Principal;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::{
    StepAction, StepRequest, StepStatus, WorkflowRun, WorkflowVersion, WorkflowVersionList,
};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::permissions::{readable_job, readable_run, writable_run_id};
use super::{describe_run, require_upgrade};
use crate::api::{Jobs, SUBMIT_TIMEOUT};
use crate::state::{Command, Outcome, StepChange};

pub(super) async fn list_workflow_versions(
    jobs: Jobs,
    call: ApiRequest,
) -> Reply<WorkflowVersionList> {
    let query = call.list_query()?;
    let job = readable_job(&jobs, &call)?;
    let graphs = job
        .graphs()
        .rev()
        .filter(|graph| graph.steps.iter().any(|step| query.matches(&step.name)));

    let versions = graphs.map(|graph| WorkflowVersion {
        version: graph.version,
        changed: graph.changed_ms,
        steps: graph.steps.to_vec(),
    });

    let page = query.page(versions.collect());
    Ok(Json(WorkflowVersionList {
        versions: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn get_workflow_run(jobs: Jobs, call: ApiRequest) -> Reply<WorkflowRun> {
    let run = readable_run(&jobs, &call).await?;
    if !run.has_steps() {
        return Err(ApiError::not_found(format!("run {} has no steps", run.id)));
    }

    let steps = run
        .progress
        .iter()
        .flat_map(|progress| progress.steps.iter().zip(&progress.states));
    let steps = steps.map(|(step, status)| StepStatus {
        step: step.clone(),
        state: status.state,
        result: status.result.clone(),
        note: status.note.clone(),
        run: status.run,
        starts: status.starts,
        started: status.started_ms,
        ended: status.ended_ms,
    });

    Ok(Json(WorkflowRun {
        version: run.progress.as_ref().map_or(0, |progress| progress.version),
        resumable: jobs.with_state(|scheduler| scheduler.is_resumable(run.job, run.id)),
        steps: steps.collect(),
        run: describe_run(&run),
    }))
}

pub(super) async fn act_on_step(jobs: Jobs, call: ApiRequest) -> Reply<WorkflowRun> {
    let run = writable_run_id(&jobs, &call).await?;
    let StepRequest { comment, result } = call.json_or_default()?;
    let (action, verb) = match call.path_parameter("action") {
        "approve" => (StepAction::Approve, "approved"),
        "reject" => (StepAction::Reject, "rejected"),
        "retry" => (StepAction::Retry, "retried"),
        "skip" => (StepAction::Skip, "skipped"),
        action => {
            return Err(ApiError::invalid(format!(
                "unknown action {action:?}: use approve, reject, retry or skip"
            )));
        }
    };

    if comment.len().max(result.len()) > Outcome::MESSAGE_BYTES_MAX {
        return Err(ApiError::invalid(
            "comment and result can each have at most 2,000 bytes",
        ));
    }

    let user = call.extension::<Principal>()?.name();
    let separator = if comment.is_empty() { "" } else { ": " };
    let change = StepChange {
        run,
        step: call.path_parameter("step").to_owned(),
        action,
        note: format!(
            "{verb} by {}{separator}{comment}",
            user.unwrap_or("an operator")
        ),
        result,
    };

    apply_and_describe(jobs, call, Command::ChangeStep(Box::new(change))).await
}

pub(super) async fn resume_workflow_run(jobs: Jobs, call: ApiRequest) -> Reply<WorkflowRun> {
    let command = Command::ResumeRun(writable_run_id(&jobs, &call).await?);
    apply_and_describe(jobs, call, command).await
}

async fn apply_and_describe(jobs: Jobs, call: ApiRequest, command: Command) -> Reply<WorkflowRun> {
    require_upgrade(&jobs).await?;
    jobs.submit_change(command).await?;
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    get_workflow_run(jobs, call).await
}
