//! Jobs for people, through a node's administration.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::http::Endpoint;
use super::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::schedule::Timing;
use crate::state::{Command, Job, Rejection, Run, RunState, Scheduler, Spec};

/// Due times that are shown of a job.
const SHOWN: usize = 5;
const NAME_BYTES_MAX: usize = 255;
const SPEC_BYTES_MAX: usize = 1 << 20;
const LIMIT_MAX: usize = 1_000;
const CHILDREN_MAX: usize = 100;
/// How long a trigger waits for its run at most.
const WAIT_MS_MAX: u64 = 600_000;
const WAIT_PAUSE: Duration = Duration::from_millis(10);
/// What is told of a job and cannot be set.
const KNOWN: [&str; 8] = [
    "name", "id", "version", "next", "open", "runs", "missed", "scripts",
];

impl Jobs {
    /// The routes below `/job/v1/`.
    pub fn operator(self) -> Router {
        Router::new()
            .route("/job/v1/jobs", get(list))
            .route("/job/v1/jobs/{name}", get(read).put(put).delete(remove))
            .route("/job/v1/jobs/{name}/why", get(why))
            .route("/job/v1/jobs/{name}/scripts", get(scripts))
            .route("/job/v1/jobs/{name}/{action}", post(act))
            .route("/job/v1/runs", get(runs))
            .route("/job/v1/runs/{id}", get(run))
            .route("/job/v1/runs/{id}/log", get(log))
            .route("/job/v1/executors", get(executors))
            .with_state(self)
    }
}

/// Why a request is refused.
struct Problem(StatusCode, String);

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let status = match &error {
            ChangeError::Refused(Rejection::NoJob(_) | Rejection::NoRun(_)) => {
                StatusCode::NOT_FOUND
            }
            ChangeError::Refused(_) => StatusCode::CONFLICT,
            ChangeError::Invalid(_) | ChangeError::Schedule(_) => StatusCode::BAD_REQUEST,
            ChangeError::Log(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

type Answer = Result<Json<Value>, Problem>;

/// Whatever the request says of its type.
fn read_json<T: DeserializeOwned + Default>(body: &Bytes) -> Result<T, Problem> {
    let wrong = |error: serde_json::Error| Problem(StatusCode::BAD_REQUEST, error.to_string());
    match body.is_empty() {
        true => Ok(T::default()),
        false => serde_json::from_slice(body).map_err(wrong),
    }
}

fn job_json(job: &Job) -> Value {
    let spec = job.spec();
    let mut value = serde_json::to_value(&spec).unwrap_or_default();
    let timing = spec.schedule.timing().unwrap_or(Timing::OnDemand);
    let mut next: Vec<u64> = job.planned.iter().take(SHOWN).collect();
    while !job.is_paused
        && next.len() < SHOWN
        && let Some(due) = timing.next(next.last().copied().unwrap_or(job.decided_until_ms))
    {
        next.push(due);
    }
    for (name, known) in [
        ("name", json!(job.name())),
        ("id", json!(job.id)),
        ("version", json!(job.version)),
        ("paused", json!(job.is_paused)),
        ("next", json!(next)),
        ("open", json!(job.open)),
        ("runs", json!(job.runs)),
        ("missed", json!(job.missed())),
    ] {
        value[name] = known;
    }
    // Without their text, which is long.
    let scripts = job.scripts();
    let scripts = scripts.iter();
    let scripts = scripts.map(|one| json!({ "changed": one.changed_ms, "type": one.script.kind }));
    let scripts: Vec<Value> = scripts.rev().collect();
    if !scripts.is_empty() {
        value["scripts"] = scripts.into();
    }
    value
}

// Parts of a path are taken by name: the administration has found others before.
#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct Action {
    name: String,
    action: String,
}

#[derive(Deserialize)]
struct Numbered {
    id: u64,
}

/// Each is written by itself: as values a million jobs would take gigabytes.
async fn list(State(jobs): State<Jobs>) -> Result<Response, Problem> {
    let all = jobs.look(Scheduler::jobs);
    let write = move || {
        let mut jobs: Vec<&Job> = all.iter().collect();
        jobs.sort_unstable_by_key(|job| job.name());
        let mut text = "{\"jobs\":[".to_owned();
        for (place, job) in jobs.into_iter().enumerate() {
            if place > 0 {
                text.push(',');
            }
            text += &job_json(job).to_string();
        }
        text + "]}"
    };
    let text = tokio::task::spawn_blocking(write).await;
    let text =
        text.map_err(|error| Problem(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], text).into_response())
}

async fn read(State(jobs): State<Jobs>, Path(Named { name }): Path<Named>) -> Answer {
    let job = jobs.look(|all| all.job(&name).cloned());
    let job = job.ok_or_else(|| ChangeError::from(Rejection::NoJob(name)))?;
    Ok(Json(job_json(&job)))
}

/// The newest first.
async fn scripts(State(jobs): State<Jobs>, Path(Named { name }): Path<Named>) -> Answer {
    let scripts = jobs.look(|all| all.job(&name).map(|job| job.scripts()));
    let scripts = scripts.ok_or_else(|| ChangeError::from(Rejection::NoJob(name)))?;
    let scripts: Vec<_> = scripts.iter().rev().map(|one| &**one).collect();
    Ok(Json(json!({ "scripts": scripts })))
}

fn check(name: &str, spec: &Spec, now_ms: u64) -> Result<(), ChangeError> {
    let invalid = |why: &str| Err(ChangeError::Invalid(why.to_owned()));
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return invalid("name: 1 to 255 bytes, without control characters");
    }
    if spec.app.is_empty() {
        return invalid("app: the application whose executors run this job is missing");
    }
    if spec.handler.is_empty() && spec.script.is_none() {
        return invalid("handler: missing, and there is no script");
    }
    if spec.children.len() > CHILDREN_MAX {
        return invalid("children: 100 at most");
    }
    if let Some(Err(why)) = spec.alarm.as_deref().map(Endpoint::new) {
        return Err(ChangeError::Invalid(format!("alarm: {why}")));
    }
    if serde_json::to_vec(spec).map_or(0, |spec| spec.len()) > SPEC_BYTES_MAX {
        return invalid("a job has at most 1 MiB");
    }
    match spec.schedule.timing()? {
        Timing::OnDemand | Timing::Delay(_) => Ok(()),
        timing if timing.next(now_ms).is_some() => Ok(()),
        _ => invalid("schedule: it is never due from now on"),
    }
}

/// Takes what [`told`] has written, too.
async fn put(State(jobs): State<Jobs>, Path(Named { name }): Path<Named>, body: Bytes) -> Answer {
    let invalid = |why: String| Problem(StatusCode::BAD_REQUEST, why);
    let mut job: Value = read_json(&body)?;
    let mut paused = None;
    if let Value::Object(job) = &mut job {
        if job.get("name").is_some_and(|other| *other != name) {
            return Err(invalid(format!("name: it is {name:?} in the path")));
        }
        KNOWN.iter().for_each(|known| drop(job.remove(*known)));
        paused = job.remove("paused");
    }
    let paused = match paused {
        None | Some(Value::Null) => None,
        Some(Value::Bool(paused)) => Some(paused),
        Some(_) => return Err(invalid("paused: true or false".into())),
    };
    let spec: Spec = serde_json::from_value(job).map_err(|error| invalid(error.to_string()))?;
    check(&name, &spec, jobs.host.state().wall_ms())?;
    let command = Command::Put {
        name: name.clone(),
        spec: Box::new(spec),
        paused,
    };
    jobs.change(command).await?;
    jobs.host.read(SUBMIT_TIMEOUT).await;
    read(State(jobs), Path(Named { name })).await
}

async fn remove(State(jobs): State<Jobs>, Path(Named { name }): Path<Named>) -> Answer {
    jobs.change(Command::Remove(name)).await?;
    Ok(Json(json!({})))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Details {
    params: Option<String>,
    request_id: Option<String>,
    wait_ms: u64,
}

/// A run, once it has a result or nobody waits for it any more.
async fn result_of(jobs: &Jobs, id: u64, wait_ms: u64) -> Value {
    let until = Instant::now() + Duration::from_millis(wait_ms.min(WAIT_MS_MAX));
    loop {
        let run = jobs.look(|all| all.run(id).cloned());
        match run {
            Some(run) if !run.state.is_open() || Instant::now() > until => return shown(&run),
            None if Instant::now() > until => return json!({ "id": id }),
            _ => sleep(WAIT_PAUSE).await,
        }
    }
}

async fn act(
    State(jobs): State<Jobs>,
    Path(Action { name, action }): Path<Action>,
    body: Bytes,
) -> Answer {
    let Details {
        params,
        request_id,
        wait_ms,
    } = read_json(&body)?;
    Ok(Json(match &*action {
        "pause" => json!({ "done": jobs.change(Command::Pause(name)).await? }),
        "resume" => json!({ "done": jobs.change(Command::Resume(name)).await? }),
        "trigger" => {
            let trigger = Command::Trigger {
                name,
                params,
                request_id,
            };
            let id = jobs.change(trigger).await?;
            match wait_ms {
                0 => json!({ "id": id }),
                _ => result_of(&jobs, id, wait_ms).await,
            }
        }
        "kill" => kill(&jobs, name).await?,
        _ => {
            let why = format!("{action:?} is none of pause, resume, trigger and kill");
            return Err(Problem(StatusCode::BAD_REQUEST, why));
        }
    }))
}

#[derive(Deserialize)]
struct At {
    /// In milliseconds.
    time: u64,
}

async fn why(
    State(jobs): State<Jobs>,
    Path(Named { name }): Path<Named>,
    Query(At { time }): Query<At>,
) -> Answer {
    jobs.host.read(SUBMIT_TIMEOUT).await;
    Ok(Json(super::why::why(&jobs, &name, time).await?))
}

async fn kill(jobs: &Jobs, name: String) -> Result<Value, ChangeError> {
    jobs.host.read(SUBMIT_TIMEOUT).await;
    let job = jobs.look(|all| all.job(&name).map(|job| job.id));
    let running: std::collections::BTreeSet<_> = scan_runs(jobs, 0, false)
        .filter(|run| run.state.is_open() && Some(run.job) == job)
        .filter_map(|run| Some((run.executor.clone()?, run.job)))
        .collect();
    // First, so that their results are not taken for failures that are tried again.
    let killed = jobs.change(Command::Kill(name)).await?;
    let mut executors = Vec::new();
    for (address, job) in running {
        let answer = match jobs.caller.kill(&address, job).await {
            Ok(reply) => json!({ "code": reply.code, "message": reply.message }),
            Err(error) => json!({ "message": error.to_string() }),
        };
        executors.push(json!({ "address": address, "answer": answer }));
    }
    Ok(json!({ "killed": killed, "executors": executors }))
}

#[derive(Deserialize)]
#[serde(default)]
struct ListQuery {
    job: Option<String>,
    state: Option<RunState>,
    after: u64,
    /// The newest first, in place of the oldest.
    newest: bool,
    limit: usize,
}

impl Default for ListQuery {
    fn default() -> Self {
        Self {
            job: None,
            state: None,
            after: 0,
            newest: false,
            limit: 100,
        }
    }
}

pub(super) fn shown(run: &Run) -> Value {
    json!({
        "id": run.id,
        "job": run.name,
        "due": run.due_ms,
        "shard": run.shard,
        "shards": run.shards,
        "attempt": run.attempt,
        "executor": run.executor,
        "state": run.state,
        "code": run.outcome.as_ref().map(|outcome| outcome.code),
        "message": run.outcome.as_ref().map(|outcome| &outcome.message),
        "ended": run.ended_ms,
    })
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

async fn runs(State(jobs): State<Jobs>, Query(wanted): Query<ListQuery>) -> Json<Value> {
    let limit = wanted.limit.min(LIMIT_MAX);
    let runs = scan_runs(&jobs, wanted.after, wanted.newest).filter(|run| {
        wanted.job.as_ref().is_none_or(|job| *job == run.name)
            && wanted.state.is_none_or(|state| state == run.state)
    });
    let mut runs: Vec<Value> = runs.take(limit + 1).map(|run| shown(&run)).collect();
    let is_more = runs.len() > limit;
    runs.truncate(limit);
    Json(json!({ "runs": runs, "more": is_more }))
}

/// A run that is at hand, or in the archive.
async fn find(jobs: &Jobs, id: u64) -> Result<Run, Problem> {
    if let Some(run) = jobs.look(|all| all.run(id).cloned()) {
        return Ok((*run).clone());
    }
    let failed = |why: String| Problem(StatusCode::INTERNAL_SERVER_ERROR, why);
    let kept = match jobs.archive().cloned() {
        None => None,
        // It waits for the disk.
        Some(archive) => tokio::task::spawn_blocking(move || archive.get(&id.to_string()))
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?,
    };
    let missing = || Problem(StatusCode::NOT_FOUND, format!("there is no run {id}"));
    let kept = kept.ok_or_else(missing)?;
    serde_json::from_slice(&kept.value).map_err(|error| failed(error.to_string()))
}

async fn run(State(jobs): State<Jobs>, Path(Numbered { id }): Path<Numbered>) -> Answer {
    Ok(Json(shown(&find(&jobs, id).await?)))
}

#[derive(Deserialize)]
struct Position {
    #[serde(default = "first_line")]
    from: u64,
}

fn first_line() -> u64 {
    1
}

async fn log(
    State(jobs): State<Jobs>,
    Path(Numbered { id }): Path<Numbered>,
    Query(Position { from }): Query<Position>,
) -> Answer {
    let run = find(&jobs, id).await?;
    let nobody = || Problem(StatusCode::NOT_FOUND, format!("no executor has run {id}"));
    let executor = run.executor.as_ref().ok_or_else(nobody)?;
    let log = jobs.caller.log(executor, id, run.due_ms, from).await;
    let log = log.map_err(|error| Problem(StatusCode::BAD_GATEWAY, error.to_string()))?;
    let text = log.content["logContent"].as_str().unwrap_or_default();
    Ok(Json(json!({
        "from": from,
        // The next page begins behind it.
        "to": log.content["toLineNum"],
        "text": text,
        "state": run.state,
    })))
}

async fn executors(State(jobs): State<Jobs>) -> Json<Value> {
    let executors: Vec<_> = jobs.look(Scheduler::executors).collect();
    Json(json!({ "executors": executors }))
}

#[cfg(test)]
mod tests {
    use super::*;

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
