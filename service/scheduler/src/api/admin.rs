//! The admin API for jobs, runs and executors.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use diwan_admin::job::{
    self as api, Executor, ExecutorList, ExecutorReply, Explanation, JobChanged, JobList,
    JobSchedule, JobScript, JobSpec, JobTime, Killed, KilledAt, RunList, RunLog, RunLogQuery,
    RunQuery, ScriptList, Trigger, Triggered, WhyQuery,
};
use diwan_admin::server::{Call, Handlers, Reply};
use diwan_admin::{ApiError, Empty, ErrorCode};
use serde::{Serialize, Serializer};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::http::Endpoint;
use super::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::schedule::Timing;
use crate::state::{Command, Job, Rejection, Run, Scheduler, ScriptVersion, Spec};

/// The number of upcoming due times in a job's description.
const DUE_TIMES: usize = 5;
const NAME_BYTES_MAX: usize = 255;
const SPEC_BYTES_MAX: usize = 1 << 20;
/// The body limit of the admin routes. It leaves space for a client that escapes every character.
pub const ADMIN_BODY_BYTES_MAX: usize = 7 * SPEC_BYTES_MAX;
const RUNS_DEFAULT: usize = 100;
const RUNS_MAX: usize = 1_000;
const CHILDREN_MAX: usize = 100;
/// The maximum time for which a trigger waits for its run.
const WAIT_MS_MAX: u64 = 600_000;
const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The keys of a job's description that `PUT` ignores.
const READ_ONLY: [&str; 8] = [
    "name", "id", "version", "next", "open", "runs", "missed", "scripts",
];

impl Jobs {
    /// Returns the routes below `/job/v1/`.
    pub fn operator(self) -> Router {
        let api = Handlers(self);
        let job = api.get(read).merge(api.put(put)).merge(api.delete(remove));
        Router::new()
            .route("/job/v1/jobs", api.get(list))
            .route("/job/v1/jobs/{name}", job)
            .route("/job/v1/jobs/{name}/why", api.get(why))
            .route("/job/v1/jobs/{name}/scripts", api.get(scripts))
            .route("/job/v1/jobs/{name}/{action}", api.post(act))
            .route("/job/v1/runs", api.get(runs))
            .route("/job/v1/runs/{id}", api.get(run))
            .route("/job/v1/runs/{id}/log", api.get(log))
            .route("/job/v1/executors", api.get(executors))
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(Rejection::NoJob(_) | Rejection::NoRun(_)) => ErrorCode::NotFound,
            ChangeError::Refused(_) => ErrorCode::Conflict,
            ChangeError::Invalid(_) | ChangeError::Schedule(_) => ErrorCode::InvalidRequest,
            ChangeError::Log(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error)
    }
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

fn describe(job: &Job) -> api::Job {
    let spec = job.spec();
    let timing = spec.schedule.timing().unwrap_or(Timing::OnDemand);
    let mut next: Vec<u64> = job.planned.iter().take(DUE_TIMES).collect();
    while !job.is_paused
        && next.len() < DUE_TIMES
        && let Some(due) = timing.next(next.last().copied().unwrap_or(job.decided_until_ms))
    {
        next.push(due);
    }
    let scripts = job.scripts();
    api::Job {
        spec: describe_spec(Arc::unwrap_or_clone(spec)),
        name: job.name().to_owned(),
        id: job.id,
        version: job.version,
        paused: job.is_paused,
        next,
        open: job.open,
        runs: job.runs,
        missed: job.missed(),
        scripts: scripts
            .iter()
            .rev()
            .map(|one| describe_script(one, false))
            .collect(),
    }
}

pub(super) fn describe_run(run: &Run) -> api::Run {
    api::Run {
        id: run.id,
        job: run.name.clone(),
        due: run.due_ms,
        shard: run.shard,
        shards: run.shards,
        attempt: run.attempt,
        executor: run.executor.clone(),
        state: run.state,
        code: run.outcome.as_ref().map(|outcome| outcome.code),
        message: run.outcome.as_ref().map(|outcome| outcome.message.clone()),
        ended: run.ended_ms,
    }
}

/// Describes each job while it is serialised. A million descriptions would take gigabytes.
struct LazyJobs<'a>(Vec<&'a Job>);

impl Serialize for LazyJobs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|job| describe(job)))
    }
}

async fn list(jobs: Jobs, call: Call) -> Result<Response, ApiError> {
    let (query, all) = (call.list()?, jobs.look(Scheduler::jobs));
    let respond = move || {
        let mut matches: Vec<&Job> = all.iter().filter(|job| query.matches(job.name())).collect();
        matches.sort_unstable_by_key(|job| job.name());
        let page = query.page(matches);
        let list = JobList {
            jobs: LazyJobs(page.items),
            more: page.more,
            total: page.total,
        };
        Json(list).into_response()
    };
    tokio::task::spawn_blocking(respond)
        .await
        .map_err(ApiError::internal)
}

fn find_job(jobs: &Jobs, name: &str) -> Result<Job, ChangeError> {
    let job = jobs.look(|all| all.job(name).cloned());
    Ok(job.ok_or_else(|| Rejection::NoJob(name.to_owned()))?)
}

async fn read(jobs: Jobs, call: Call) -> Reply<api::Job> {
    Ok(Json(describe(&find_job(&jobs, call.path("name"))?)))
}

/// Lists the scripts of a job, the newest first.
async fn scripts(jobs: Jobs, call: Call) -> Reply<ScriptList> {
    let (query, job) = (call.list()?, find_job(&jobs, call.path("name"))?);
    let all = job.scripts();
    let matches = all
        .iter()
        .rev()
        .filter(|one| query.matches(&one.script.source));
    let page = query.page(matches.map(|one| describe_script(one, true)).collect());
    Ok(Json(ScriptList {
        scripts: page.items,
        more: page.more,
        total: page.total,
    }))
}

fn check(name: &str, spec: &Spec, now_ms: u64) -> Result<(), ChangeError> {
    let invalid = |why: &str| Err(ChangeError::Invalid(why.to_owned()));
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return invalid("name: must have 1 to 255 bytes and no control characters");
    }
    if spec.app.is_empty() {
        return invalid("app: required; name the application whose executors run this job");
    }
    if spec.handler.is_empty() && spec.script.is_none() {
        return invalid("handler: required unless the job has a script");
    }
    if spec.children.len() > CHILDREN_MAX {
        return invalid("children: a job can have at most 100 child jobs");
    }
    if let Some(Err(why)) = spec.alarm.as_deref().map(Endpoint::new) {
        return Err(ChangeError::Invalid(format!("alarm: {why}")));
    }
    if serde_json::to_vec(spec).map_or(0, |spec| spec.len()) > SPEC_BYTES_MAX {
        return invalid("the job definition exceeds 1 MiB");
    }
    match spec.schedule.timing()? {
        Timing::OnDemand | Timing::Delay(_) => Ok(()),
        timing if timing.next(now_ms).is_some() => Ok(()),
        _ => invalid("schedule: has no due time in the future"),
    }
}

/// Accepts a [`JobSpec`], or an [`api::Job`] as `GET` returns it.
async fn put(jobs: Jobs, call: Call) -> Reply<api::Job> {
    let name = call.path("name");
    let mut job: Value = call.json_or_default()?;
    let mut paused = None;
    if let Value::Object(job) = &mut job {
        if job.get("name").is_some_and(|other| other != name) {
            return Err(ApiError::invalid(format!(
                "name: must match the name in the path, {name:?}"
            )));
        }
        job.retain(|key, _| !READ_ONLY.contains(&key.as_str()));
        paused = job.remove("paused");
    }
    let paused = match paused {
        None | Some(Value::Null) => None,
        Some(Value::Bool(paused)) => Some(paused),
        Some(_) => return Err(ApiError::invalid("paused: must be true or false")),
    };
    let spec: Spec = serde_json::from_value(job).map_err(ApiError::invalid)?;
    check(name, &spec, jobs.host.state().wall_ms())?;
    let command = Command::Put {
        name: name.to_owned(),
        spec: Box::new(spec),
        paused,
    };
    jobs.change(command).await?;
    jobs.host.read(SUBMIT_TIMEOUT).await;
    read(jobs, call).await
}

async fn remove(jobs: Jobs, call: Call) -> Reply<Empty> {
    jobs.change(Command::Remove(call.path("name").to_owned()))
        .await?;
    Ok(Json(Empty {}))
}

/// Returns a run once it has a result, or after `wait_ms`.
async fn wait_for(jobs: &Jobs, id: u64, wait_ms: u64) -> Triggered {
    if wait_ms == 0 {
        return Triggered::Id { id };
    }
    let deadline = Instant::now() + Duration::from_millis(wait_ms.min(WAIT_MS_MAX));
    loop {
        let is_late = Instant::now() > deadline;
        match jobs.look(|all| all.run(id).cloned()) {
            Some(run) if !run.state.is_open() || is_late => {
                return Triggered::Run(describe_run(&run));
            }
            None if is_late => return Triggered::Id { id },
            _ => sleep(WAIT_POLL_INTERVAL).await,
        }
    }
}

async fn act(jobs: Jobs, call: Call) -> Result<Response, ApiError> {
    let Trigger {
        params,
        request_id,
        wait_ms,
    } = call.json_or_default()?;
    let name = call.path("name").to_owned();
    let changed = |done| Json(JobChanged { done }).into_response();
    Ok(match call.path("action") {
        "pause" => changed(jobs.change(Command::Pause(name)).await?),
        "resume" => changed(jobs.change(Command::Resume(name)).await?),
        "trigger" => {
            let trigger = Command::Trigger {
                name,
                params,
                request_id,
            };
            let id = jobs.change(trigger).await?;
            Json(wait_for(&jobs, id, wait_ms).await).into_response()
        }
        "kill" => Json(kill(&jobs, name).await?).into_response(),
        action => {
            let message = format!("unknown action {action:?}: use pause, resume, trigger or kill");
            return Err(ApiError::invalid(message));
        }
    })
}

async fn why(jobs: Jobs, call: Call) -> Reply<Explanation> {
    let WhyQuery { time } = call.query()?;
    jobs.host.read(SUBMIT_TIMEOUT).await;
    Ok(Json(super::why::why(&jobs, call.path("name"), time).await?))
}

async fn kill(jobs: &Jobs, name: String) -> Result<Killed, ChangeError> {
    jobs.host.read(SUBMIT_TIMEOUT).await;
    let job = jobs.look(|all| all.job(&name).map(|job| job.id));
    let running: BTreeSet<_> = scan_runs(jobs, 0, false)
        .filter(|run| run.state.is_open() && Some(run.job) == job)
        .filter_map(|run| Some((run.executor.clone()?, run.job)))
        .collect();
    // Record the kill in the log first. Otherwise the executors' results would count as failures
    // and be retried.
    let killed = jobs.change(Command::Kill(name)).await?;
    let mut executors = Vec::new();
    for (address, job) in running {
        let (code, message) = match jobs.caller.kill(&address, job).await {
            Ok(reply) => (Some(reply.code), reply.message),
            Err(error) => (None, error.to_string()),
        };
        let answer = ExecutorReply { code, message };
        executors.push(KilledAt { address, answer });
    }
    Ok(Killed { killed, executors })
}

/// Iterates over the runs after an ID. The state lock is held only while a chunk is copied.
fn scan_runs(jobs: &Jobs, after: u64, newest_first: bool) -> impl Iterator<Item = Arc<Run>> {
    const CHUNK: usize = 1_024;
    in_chunks(after, newest_first, move |ids| {
        jobs.look(|all| {
            let runs = all.runs_in(ids).map(|run| (run.id, run.clone()));
            if newest_first {
                runs.rev().take(CHUNK).collect()
            } else {
                runs.take(CHUNK).collect()
            }
        })
    })
}

/// Iterates over items with IDs above `after`. `fetch` returns the next items in a range of IDs.
fn in_chunks<T>(
    after: u64,
    is_descending: bool,
    mut fetch: impl FnMut(Range<u64>) -> Vec<(u64, T)>,
) -> impl Iterator<Item = T> {
    let mut ids = after.saturating_add(1)..u64::MAX;
    let next_chunk = move || {
        let chunk = fetch(ids.clone());
        let last = chunk.last()?.0;
        ids = if is_descending {
            ids.start..last
        } else {
            last + 1..ids.end
        };
        Some(chunk)
    };
    std::iter::from_fn(next_chunk)
        .flatten()
        .map(|(_, item)| item)
}

async fn runs(jobs: Jobs, call: Call) -> Reply<RunList> {
    let wanted: RunQuery = call.query()?;
    let query = call.list()?.limited(RUNS_DEFAULT, RUNS_MAX);
    let mut matches = scan_runs(&jobs, wanted.after, wanted.newest).filter(|run| {
        wanted.job.as_ref().is_none_or(|job| *job == run.name)
            && wanted.state.is_none_or(|state| state == run.state)
            && query.matches(&run.name)
    });
    let page = query.scan(&mut matches);
    Ok(Json(RunList {
        runs: page.items.iter().map(|run| describe_run(run)).collect(),
        more: page.more,
        total: page.total,
    }))
}

/// Finds the run of the request's path in the state or in the archive.
async fn find_run(jobs: &Jobs, call: &Call) -> Result<Run, ApiError> {
    let id = call.path("id").parse::<u64>();
    let id = id.map_err(|error| ApiError::invalid(format!("invalid run ID: {error}")))?;
    if let Some(run) = jobs.look(|all| all.run(id).cloned()) {
        return Ok((*run).clone());
    }
    let missing = || ApiError::not_found(format!("run {id} does not exist"));
    let archive = jobs.archive().cloned().ok_or_else(missing)?;
    let record = tokio::task::spawn_blocking(move || archive.get(&id.to_string())).await;
    let record = record
        .map_err(ApiError::internal)?
        .map_err(ApiError::internal)?;
    serde_json::from_slice(&record.ok_or_else(missing)?.value).map_err(ApiError::internal)
}

async fn run(jobs: Jobs, call: Call) -> Reply<api::Run> {
    Ok(Json(describe_run(&find_run(&jobs, &call).await?)))
}

async fn log(jobs: Jobs, call: Call) -> Reply<RunLog> {
    let from = call.query::<RunLogQuery>()?.from.unwrap_or(1);
    let run = find_run(&jobs, &call).await?;
    let missing = || {
        ApiError::not_found(format!(
            "run {} has no log because it is not assigned to an executor",
            run.id
        ))
    };
    let executor = run.executor.as_ref().ok_or_else(missing)?;
    let log = jobs.caller.log(executor, run.id, run.due_ms, from).await;
    let log = log.map_err(|error| ApiError::new(ErrorCode::UpstreamFailed, error))?;
    Ok(Json(RunLog {
        from,
        to: log.content["toLineNum"].as_i64(),
        text: log.content["logContent"]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
        state: run.state,
    }))
}

async fn executors(jobs: Jobs, call: Call) -> Reply<ExecutorList> {
    let query = call.list()?;
    let all = jobs.look(Scheduler::executors);
    let matches = all.filter(|one| query.matches(&one.app) || query.matches(&one.address));
    let matches = matches.map(|one| Executor {
        app: one.app,
        address: one.address,
    });
    let page = query.page(matches.collect());
    Ok(Json(ExecutorList {
        executors: page.items,
        more: page.more,
        total: page.total,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_and_the_documented_definition_have_the_same_json() {
        let spec: Spec = serde_json::from_str(
            r#"{"app": "a", "handler": "h", "alarm": "http://a", "children": ["b"],
                "script": {"type": "GLUE_SHELL", "source": "true"},
                "schedule": {"cron": "c", "zone": "z", "every_ms": 1, "delay_ms": 2, "at": 3}}"#,
        )
        .unwrap();
        let stored = serde_json::to_value(&spec).unwrap();
        assert_eq!(serde_json::to_value(describe_spec(spec)).unwrap(), stored);
    }

    #[test]
    fn chunks_cover_each_id_once_in_both_directions() {
        let all = std::collections::BTreeSet::from([1, 2, 3, 5, 8, 9]);
        let items = |ids: Range<u64>| all.range(ids).map(|id| (*id, *id));
        let ascending = in_chunks(1, false, |ids| items(ids).take(2).collect());
        assert_eq!(ascending.collect::<Vec<_>>(), [2, 3, 5, 8, 9]);
        let descending = in_chunks(1, true, |ids| items(ids).rev().take(2).collect());
        assert_eq!(descending.collect::<Vec<_>>(), [9, 8, 5, 3, 2]);
        assert_eq!(
            in_chunks(u64::MAX, false, |ids| items(ids).collect()).count(),
            0
        );
    }
}
