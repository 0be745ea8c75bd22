//! The admin API for jobs, runs and executors.

mod all_jobs;
mod check;
mod definition;
mod groups;
mod import;
mod list;
mod permissions;
mod runs;
mod tokens;
mod workflows;
mod zone;

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::job::{
    self as api, DueTimes, Explanation, JobChanged, JobSchedule, JobScript, JobSpec, JobTime,
    PutJobQuery, ScriptList, Trigger, WhyQuery,
};
use diwan_wire_admin::routes::job as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode, Reason};
use diwan_wire_xxl::UnknownZone;
use serde_json::Value;

use super::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::schedule::{Schedule, ScheduleError, Timing};
use crate::state::{Command, Job, Rejection, STATES_KEPT, Scheduler, ScriptVersion, Spec};
use check::{SPEC_BYTES_MAX, check_addresses};
pub(super) use check::{check_group, check_job, upcoming_due_times};
pub use definition::JobDefinition;
pub(super) use groups::all_groups;
use permissions::{
    ALL_JOBS, readable_job, require_no_hidden_starter, require_writable_job, require_writable_spec,
};
pub(super) use runs::{describe_run, find_run, kill_run, read_log, scan_runs};
use runs::{kill_job, wait_for_result};

/// The number of upcoming due times in a job's description.
const UPCOMING_DUE_TIMES: usize = 5;
/// The body limit of the admin routes. It leaves space for a client that escapes every character.
pub const ADMIN_BODY_BYTES_MAX: usize = 7 * SPEC_BYTES_MAX;

impl Jobs {
    /// Returns the routes below `/job/v1/`.
    pub fn admin_router(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_JOBS, list::list_jobs)
            .bind(routes::GET_JOB, get_job)
            .bind(routes::PUT_JOB, put_job)
            .bind(routes::REMOVE_JOB, remove_job)
            .bind(routes::EXPLAIN_DUE_TIME, explain_due_time)
            .bind(routes::LIST_SCRIPTS, list_scripts)
            .bind(
                routes::LIST_WORKFLOW_VERSIONS,
                workflows::list_workflow_versions,
            )
            .bind(routes::ACT_ON_JOB, act_on_job)
            .bind(routes::PAUSE_OR_RESUME_ALL, all_jobs::pause_or_resume_all)
            .bind(routes::LIST_RUNS, runs::list_runs)
            .bind(routes::GET_RUN, runs::get_run)
            .bind(routes::GET_RUN_LOG, runs::get_run_log)
            .bind(routes::KILL_SINGLE_RUN, runs::kill_single_run)
            .bind(routes::GET_DUE_TIMES, get_due_times)
            .bind(routes::GET_WORKFLOW_RUN, workflows::get_workflow_run)
            .bind(routes::ACT_ON_STEP, workflows::act_on_step)
            .bind(routes::RESUME_WORKFLOW_RUN, workflows::resume_workflow_run)
            .bind(routes::READ_DUMP, import::read_dump)
            .bind(routes::IMPORT_JOBS, import::import_jobs)
            .bind(routes::LIST_EXECUTORS, groups::list_executors)
            .bind(routes::LIST_GROUPS, groups::list_groups)
            .bind(routes::PUT_GROUP, groups::put_group)
            .bind(routes::REMOVE_GROUP, groups::remove_group)
            .bind(routes::GET_ZONE, zone::get_zone)
            .bind(routes::PUT_ZONE, zone::put_zone)
            .bind(routes::LIST_TOKENS, tokens::list_tokens)
            .bind(routes::PUT_TOKEN, tokens::put_token)
            .bind(routes::REMOVE_TOKEN, tokens::remove_token)
            .bind(routes::RETIRE_OLD_TOKEN, tokens::retire_old_token)
            .into_router()
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(Rejection::NoJob(_) | Rejection::NoRun(_)) => ErrorCode::NotFound,
            ChangeError::Refused(Rejection::InvalidStepJob(..)) => ErrorCode::InvalidRequest,
            ChangeError::Refused(_) => ErrorCode::Conflict,
            ChangeError::Invalid(_) | ChangeError::Schedule(_) => ErrorCode::InvalidRequest,
            ChangeError::Log(_) => ErrorCode::Unavailable,
        };

        let response = Self::new(code, &error);
        match error {
            ChangeError::Refused(Rejection::NoJob(name)) => {
                response.with_missing_object("job", name)
            }
            ChangeError::Refused(Rejection::Cycle(name)) => {
                response.with_reason(Reason::JobCycle, &[("name", &name)])
            }
            ChangeError::Refused(Rejection::Changed(_)) => {
                response.with_reason(Reason::EditConflict, &[])
            }
            ChangeError::Schedule(ScheduleError::Cron(reason)) => {
                response.with_reason(Reason::InvalidCron, &[("detail", &reason)])
            }
            ChangeError::Schedule(ScheduleError::Zone(UnknownZone(zone))) => {
                response.with_reason(Reason::UnknownTimeZone, &[("zone", &zone)])
            }
            ChangeError::Schedule(reason) => response.with_reason(
                Reason::InvalidField,
                &[("field", &"schedule"), ("detail", &reason)],
            ),
            _ => response,
        }
    }
}

/// Fails unless all nodes can apply the commands of log version 3.
pub(super) async fn require_upgrade(jobs: &Jobs) -> Result<(), ApiError> {
    require_version(jobs, Scheduler::has_extended_commands).await
}

/// Fails unless the log has the version that `has_version` checks.
pub(super) async fn require_version(
    jobs: &Jobs,
    has_version: fn(&Scheduler) -> bool,
) -> Result<(), ApiError> {
    if !jobs.with_state(has_version) {
        // The state machine learns the log's version only when it applies a command.
        jobs.submit_change(Command::Tick).await?;
        jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    }
    jobs.with_state(has_version)
        .then_some(())
        .ok_or_else(ApiError::not_upgraded)
}

fn describe_spec(spec: Spec) -> JobSpec {
    JobSpec {
        app: spec.app,
        handler: spec.handler,
        params: spec.params,
        schedule: JobSchedule {
            cron: spec.schedule.cron,
            zone: spec.schedule.zone,
            every_ms: spec.schedule.every_ms,
            delay_ms: spec.schedule.delay_ms,
            at: spec.schedule.at.map(JobTime::Millis),
        },
        misfire: spec.misfire,
        route: spec.route,
        block: spec.block,
        timeout_ms: spec.timeout_ms,
        retries: spec.retries,
        retry_ms: spec.retry_ms,
        on_unknown: spec.on_unknown,
        children: spec.children,
        alarm: spec.alarm,
        alarm_emails: spec.alarm_emails,
        description: spec.description,
        author: spec.author,
        steps: spec.steps.to_vec(),
        script: spec.script.map(|script| JobScript {
            kind: script.kind,
            source: script.source,
        }),
    }
}

fn describe_script(version: &ScriptVersion, with_source: bool) -> api::ScriptVersion {
    api::ScriptVersion {
        changed: version.changed_ms,
        kind: version.script.kind.clone(),
        source: with_source.then(|| version.script.source.clone()),
    }
}

/// Describes a job. With `reads_archive`, it can block on the disk to read the last run.
fn describe_job(jobs: &Jobs, job: &Job, reads_archive: bool) -> api::Job {
    let spec = job.spec();
    let timing = spec.schedule.timing().unwrap_or(Timing::OnDemand);
    // The planned due times come first. If they are too few, the schedule supplies more.
    let mut upcoming: Vec<u64> = job.planned.iter().take(UPCOMING_DUE_TIMES).collect();
    while !job.is_paused
        && upcoming.len() < UPCOMING_DUE_TIMES
        && let Some(due) = timing.next(upcoming.last().copied().unwrap_or(job.decided_until_ms))
    {
        upcoming.push(due);
    }

    let scripts = job.scripts();
    // The recent states start with the runs in memory, and continue with the archived ones.
    let (recent, last_run, archive_summary) = jobs.with_state(|scheduler| {
        let newest_first = || scheduler.runs_of(job.id, 0).rev();
        let archive_summary = scheduler.archived_summaries().summary(job.id);
        let states = newest_first()
            .map(|run| run.state)
            .chain(archive_summary.states())
            .take(STATES_KEPT)
            .collect();
        (
            states,
            newest_first().find(|run| run.state.has_result()).cloned(),
            archive_summary,
        )
    });

    // If no run in memory has a result, read the last one from the archive.
    let last_run = last_run.or_else(|| {
        let id = archive_summary
            .last_result()
            .filter(|_| reads_archive)?
            .run
            .to_string();
        let record = jobs.archive()?.get(&id).ok()??;
        serde_json::from_slice(&record.value).ok().map(Arc::new)
    });

    api::Job {
        recent,
        last_run: last_run.as_deref().map(describe_run),
        spec: describe_spec(Arc::unwrap_or_clone(spec)),
        name: job.name().to_owned(),
        id: job.id,
        version: job.version,
        paused: job.is_paused,
        stopped: job.is_stopped(),
        // A node without log version 4 would reject this key in a `PUT`.
        xxl_rules: job.has_xxl_rules() && jobs.with_state(Scheduler::has_xxl_job_rules),
        next: upcoming,
        open: job.open,
        runs: job.runs,
        missed: job.missed(),
        scripts: scripts
            .iter()
            .rev()
            .map(|version| describe_script(version, false))
            .collect(),
    }
}

fn find_job(jobs: &Jobs, name: &str) -> Result<Job, ChangeError> {
    let job = jobs.with_state(|scheduler| scheduler.job(name).cloned());
    Ok(job.ok_or_else(|| Rejection::NoJob(name.to_owned()))?)
}

async fn get_job(jobs: Jobs, call: ApiRequest) -> Reply<api::Job> {
    let job = readable_job(&jobs, &call)?;
    let described = tokio::task::spawn_blocking(move || describe_job(&jobs, &job, true)).await;
    described.map(Json).map_err(ApiError::internal)
}

/// Lists the scripts of a job, the newest first.
async fn list_scripts(jobs: Jobs, call: ApiRequest) -> Reply<ScriptList> {
    let query = call.list_query()?;
    let job = readable_job(&jobs, &call)?;
    let versions = job.scripts();
    let matches = versions
        .iter()
        .rev()
        .filter(|version| query.matches(&version.script.source));

    let page = query.page(
        matches
            .map(|version| describe_script(version, true))
            .collect(),
    );
    Ok(Json(ScriptList {
        scripts: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn get_due_times(jobs: Jobs, call: ApiRequest) -> Reply<DueTimes> {
    let JobSchedule {
        cron,
        zone,
        every_ms,
        delay_ms,
        at,
    } = call.query()?;

    // Every value of a query is a string.
    let at = at.map(|at| match at {
        JobTime::Millis(ms) => Value::from(ms),
        JobTime::Text(text) => text.parse::<u64>().map_or(text.into(), Value::from),
    });
    let parsed = serde_json::from_value(serde_json::json!({ "at": at }));
    let once = parsed.map_err(|error| ApiError::invalid_field("at", error))?;

    let mut schedule = Schedule {
        cron,
        zone,
        every_ms,
        delay_ms,
        ..once
    };
    zone::fill_in_zone(&jobs, &mut schedule);

    Ok(Json(DueTimes {
        next: upcoming_due_times(&schedule, jobs.host.state().wall_ms(), UPCOMING_DUE_TIMES)?,
    }))
}

/// Creates or replaces a job, and returns it. The body is a [`JobSpec`], or an [`api::Job`] as
/// `GET` returns it.
async fn put_job(jobs: Jobs, call: ApiRequest) -> Reply<api::Job> {
    let name = call.path_parameter("name");
    let caller = call.extension::<Principal>()?;
    let stored_job = jobs.with_state(|scheduler| scheduler.job(name).cloned());
    if let Some(job) = &stored_job {
        caller.write(Scope::Jobs(job.app()))?;
    }

    let body: Value = call.json_or_default()?;
    if body.get("name").is_some_and(|body_name| body_name != name) {
        return Err(ApiError::invalid(format!(
            "name: must match the name in the path, {name:?}"
        )));
    }

    let mut definition = JobDefinition::parse(body)?;

    if definition.needs_default_zone() {
        definition.spec.schedule.zone = zone::default_zone(&jobs, stored_job.as_ref()).await;
    }

    definition.check(name)?;
    require_writable_spec(&jobs, caller, &definition.spec, stored_job.as_ref())?;
    let stored = stored_job.as_ref().map(|job| JobDefinition {
        spec: Arc::unwrap_or_clone(job.spec()),
        xxl_rules: Some(job.has_xxl_rules()),
        ..JobDefinition::default()
    });
    definition.check_replacement(stored.as_ref())?;
    let JobDefinition {
        spec,
        paused,
        xxl_rules,
        ..
    } = definition;

    let PutJobQuery {
        expected_version,
        expected_id,
    } = call.query()?;
    if expected_id.is_some_and(|id| stored_job.as_ref().is_none_or(|job| job.id != id)) {
        return Err(ApiError::edit_conflict("job", name));
    }

    // A caller with a grant may replace only the version whose application was checked above.
    let checked_version = stored_job.as_ref().map_or(0, |job| job.version);
    let is_limited = caller.write(ALL_JOBS).is_err();
    let expected_version = expected_version.or(is_limited.then_some(checked_version));

    // A job whose schedule has expired can still be edited.
    let is_same_schedule = stored_job.is_some_and(|job| job.schedule() == spec.schedule);
    if !is_same_schedule {
        upcoming_due_times(&spec.schedule, jobs.host.state().wall_ms(), 1)?;
    }
    if spec.needs_version_3() {
        require_upgrade(&jobs).await?;
    }

    let spec = Box::new(spec);
    // Use the oldest command that can express the request, so that it works during an upgrade.
    let command = if xxl_rules == Some(true) {
        require_version(&jobs, Scheduler::has_xxl_job_rules).await?;
        Command::PutWithXxlRules {
            name: name.to_owned(),
            spec,
            paused,
            version: expected_version,
        }
    } else if let Some(version) = expected_version {
        require_upgrade(&jobs).await?;
        Command::PutIf {
            name: name.to_owned(),
            spec,
            paused,
            version,
        }
    } else {
        Command::Put {
            name: name.to_owned(),
            spec,
            paused,
        }
    };

    match jobs.submit_change(command).await {
        // An expected version of 0 means that the job must not exist yet.
        Err(ChangeError::Refused(Rejection::Changed(_))) if expected_version == Some(0) => {
            return Err(ApiError::already_exists("job", name));
        }
        result => result?,
    };

    // Wait until this node has applied the change, so that the response includes it.
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    get_job(jobs, call).await
}

async fn remove_job(jobs: Jobs, call: ApiRequest) -> Reply<Empty> {
    let name = call.path_parameter("name");
    require_writable_job(&jobs, call.extension()?, name)?;

    let PutJobQuery {
        expected_version,
        expected_id,
    } = call.query()?;
    if expected_version.is_some() || expected_id.is_some() {
        jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
        let job = find_job(&jobs, name)?;
        if expected_version.is_some_and(|version| version != job.version)
            || expected_id.is_some_and(|id| id != job.id)
        {
            return Err(ApiError::edit_conflict("job", name));
        }
        require_no_hidden_starter(&jobs, call.extension()?, name)?;
    }

    jobs.submit_change(Command::Remove(name.to_owned())).await?;
    Ok(Json(Empty {}))
}

async fn act_on_job(jobs: Jobs, call: ApiRequest) -> Result<Response, ApiError> {
    let name = call.path_parameter("name").to_owned();
    let caller = call.extension::<Principal>()?;
    require_writable_job(&jobs, caller, &name)?;

    let request: Trigger = call.json_or_default()?;
    // An address receives the access token of all applications.
    if !request.addresses.is_empty() {
        caller.write(ALL_JOBS)?;
    }

    let changed = |done| Json(JobChanged { done }).into_response();

    Ok(match (call.path_parameter("action"), request.from) {
        ("resume", Some(from_ms)) => {
            all_jobs::check_resume_time(&jobs, from_ms).await?;
            changed(
                jobs.submit_change(Command::ResumeFrom { name, from_ms })
                    .await?,
            )
        }
        (_, Some(_)) => return Err(ApiError::invalid_field("from", "applies only to resume")),
        ("pause", _) => changed(jobs.submit_change(Command::Pause(name)).await?),
        ("resume", _) => changed(jobs.submit_change(Command::Resume(name)).await?),
        ("trigger", _) => {
            let wait_ms = request.wait_ms;
            let id = trigger_run(&jobs, name, request).await?;
            Json(wait_for_result(&jobs, id, wait_ms).await).into_response()
        }
        ("kill", _) => Json(kill_job(&jobs, name).await?).into_response(),
        (action, _) => {
            let message = format!("unknown action {action:?}: use pause, resume, trigger or kill");
            return Err(ApiError::invalid(message));
        }
    })
}

/// Starts a run, and returns its ID.
pub(super) async fn trigger_run(
    jobs: &Jobs,
    name: String,
    request: Trigger,
) -> Result<u64, ApiError> {
    let Trigger {
        params,
        request_id,
        addresses,
        ..
    } = request;

    if addresses.is_empty() {
        return Ok(jobs
            .submit_change(Command::Trigger {
                name,
                params,
                request_id,
            })
            .await?);
    }

    // Explicit executor addresses need a newer command, which all nodes must support.
    check_addresses("addresses", &addresses)?;
    if find_job(jobs, &name).is_ok_and(|job| job.is_workflow()) {
        return Err(ApiError::invalid_field(
            "addresses",
            "a workflow has no executors of its own",
        ));
    }

    require_upgrade(jobs).await?;
    Ok(jobs
        .submit_change(Command::TriggerAt {
            name,
            params,
            request_id,
            addresses,
        })
        .await?)
}

async fn explain_due_time(jobs: Jobs, call: ApiRequest) -> Reply<Explanation> {
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    readable_job(&jobs, &call)?;

    let WhyQuery { time } = call.query()?;
    Ok(Json(
        super::explain::explain_due_time(&jobs, call.path_parameter("name"), time).await?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_and_the_documented_definition_have_the_same_json() {
        let spec: Spec = serde_json::from_str(
            r#"{"app": "a", "handler": "h", "alarm": "http://a", "children": ["b"],
                "alarm_emails": ["a@b"], "description": "d", "author": "e", "steps": [{"name": "s"}],
                "script": {"type": "GLUE_SHELL", "source": "true"},
                "schedule": {"cron": "c", "zone": "z", "every_ms": 1, "delay_ms": 2, "at": 3}}"#,
        )
        .unwrap();
        let stored = serde_json::to_value(&spec).unwrap();
        assert_eq!(serde_json::to_value(describe_spec(spec)).unwrap(), stored);
    }
}
