//! The admin API for runs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::job::{
    self as api, ExecutorReply, Killed, KilledAt, RunList, RunLog, RunLogQuery, RunQuery, Triggered,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Period, Reason};
use tokio::time::{Instant, sleep};

use super::permissions::{ALL_JOBS, readable_run, run_application, writable_run_id};
use super::require_upgrade;
use crate::api::executor::trace_id;
use crate::api::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::state::{Command, Rejection, Run, Scheduler};

const RUNS_DEFAULT: usize = 100;
const RUNS_MAX: usize = 1_000;
/// The maximum time for which a trigger waits for its run.
const WAIT_MS_MAX: u64 = 600_000;
const WAIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(in crate::api) fn describe_run(run: &Run) -> api::Run {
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
        started: run.started_ms(),
        params: run.params.clone(),
        trace: trace_id(run.job as u64, run.id),
        has_steps: run.has_steps(),
        parent: run.step.as_ref().map(|step| step.run),
    }
}

/// Returns a run once it has a result, or after `wait_ms`.
pub(super) async fn wait_for_result(jobs: &Jobs, id: u64, wait_ms: u64) -> Triggered {
    if wait_ms == 0 {
        return Triggered::Id { id };
    }

    let deadline = Instant::now() + Duration::from_millis(wait_ms.min(WAIT_MS_MAX));
    loop {
        let is_late = Instant::now() > deadline;
        match jobs.with_state(|scheduler| scheduler.run(id).cloned()) {
            Some(run) if !run.state.is_open() || is_late => {
                return Triggered::Run(describe_run(&run));
            }
            None if is_late => return Triggered::Id { id },
            _ => sleep(WAIT_POLL_INTERVAL).await,
        }
    }
}

/// The application and the address of an executor, and the ID of a job that it runs.
type KillTarget = (String, String, i32);

/// Returns the executors that have a run, or the unfinished steps of a workflow's run.
fn kill_targets(scheduler: &Scheduler, run: &Run) -> Vec<KillTarget> {
    let steps = scheduler.open_step_runs(run.id);
    let runs = steps.iter().map(|step| &**step).chain([run]);
    runs.filter_map(|run| {
        Some((
            scheduler.app_of(run).to_owned(),
            run.executor.clone()?,
            run.job,
        ))
    })
    .collect()
}

pub(super) async fn kill_job(jobs: &Jobs, name: String) -> Result<Killed, ChangeError> {
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let job = jobs.with_state(|scheduler| scheduler.job(&name).map(|job| job.id));
    let running: BTreeSet<_> = scan_runs(jobs, 0, false)
        .filter(|run| run.state.is_open() && Some(run.job) == job)
        .flat_map(|run| jobs.with_state(|scheduler| kill_targets(scheduler, &run)))
        .collect();
    // Record the kill in the log first. Otherwise the executors' results would count as failures
    // and be retried.
    let killed = jobs.submit_change(Command::Kill(name)).await?;
    Ok(stop_on_executors(jobs, killed, running).await)
}

pub(super) async fn kill_single_run(jobs: Jobs, call: ApiRequest) -> Reply<Killed> {
    let id = writable_run_id(&jobs, &call).await?;
    kill_run(&jobs, id, Command::KillRun).await.map(Json)
}

/// Records a kill with `command`, and then stops the run on its executor.
pub(in crate::api) async fn kill_run(
    jobs: &Jobs,
    id: u64,
    command: fn(u64) -> Command,
) -> Result<Killed, ApiError> {
    require_upgrade(jobs).await?;
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let run = find_run(jobs, id).await?;
    let steps = jobs.with_state(|scheduler| kill_targets(scheduler, &run));

    let killed = match jobs.submit_change(command(id)).await {
        Err(ChangeError::Refused(Rejection::NoRun(_))) => {
            let error = ApiError::new(
                ErrorCode::Conflict,
                format!("run {id} has already finished"),
            );
            return Err(error.with_reason(Reason::RunFinished, &[("id", &id)]));
        }
        result => result?,
    };

    // An executor may have accepted the run since it was read.
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let run = find_run(jobs, id).await?;
    let running = if run.has_steps() {
        steps
    } else {
        jobs.with_state(|scheduler| kill_targets(scheduler, &run))
    };

    Ok(stop_on_executors(jobs, killed, running.into_iter().collect()).await)
}

/// Asks each executor to stop its job.
async fn stop_on_executors(jobs: &Jobs, killed: u64, running: BTreeSet<KillTarget>) -> Killed {
    let mut executors = Vec::new();
    for (app, address, job) in running {
        let (code, message) = match jobs.caller.executor(&app, &address).kill(job).await {
            Ok(reply) => (Some(reply.code), reply.message),
            Err(error) => (None, error.to_string()),
        };
        let reply = ExecutorReply { code, message };
        executors.push(KilledAt {
            address,
            answer: reply,
        });
    }
    Killed { killed, executors }
}

/// Iterates over the runs after an ID. The state lock is held only while a chunk is copied.
pub(in crate::api) fn scan_runs(
    jobs: &Jobs,
    after: u64,
    newest_first: bool,
) -> impl Iterator<Item = Arc<Run>> {
    const CHUNK: usize = 1_024;
    in_chunks(after, newest_first, move |ids| {
        jobs.with_state(|scheduler| {
            let runs = scheduler.runs_in(ids).map(|run| (run.id, run.clone()));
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

pub(super) async fn list_runs(jobs: Jobs, call: ApiRequest) -> Reply<RunList> {
    let caller = call.extension::<Principal>()?;
    let reads_all = caller.may_read(&ALL_JOBS);
    let filter = call.query::<RunQuery>()?;
    let period = call.query::<Period>()?;
    let query = call.list_query()?.with_limit_bounds(RUNS_DEFAULT, RUNS_MAX);

    let mut matches = scan_runs(&jobs, filter.after, filter.newest).filter(|run| {
        filter.job.as_ref().is_none_or(|job| *job == run.name)
            && filter.state.is_none_or(|state| state == run.state)
            && period.includes(run.due_ms)
            && query.matches(&run.name)
            && (reads_all || caller.may_read(&Scope::Jobs(&run_application(&jobs, run))))
    });

    let page = query.scan(&mut matches);
    Ok(Json(RunList {
        runs: page.items.iter().map(|run| describe_run(run)).collect(),
        more: page.more,
        total: page.total,
    }))
}

pub(super) fn parse_run_id(call: &ApiRequest) -> Result<u64, ApiError> {
    let id = call.path_parameter("id").parse();
    id.map_err(|error| ApiError::invalid(format!("invalid run ID: {error}")))
}

/// Finds a run in the state or in the archive.
pub(in crate::api) async fn find_run(jobs: &Jobs, id: u64) -> Result<Run, ApiError> {
    if let Some(run) = jobs.with_state(|scheduler| scheduler.run(id).cloned()) {
        return Ok((*run).clone());
    }
    let missing = || ApiError::missing("run", id);
    let archive = jobs.archive().cloned().ok_or_else(missing)?;
    let record = tokio::task::spawn_blocking(move || archive.get(&id.to_string()))
        .await
        .map_err(ApiError::internal)?
        .map_err(ApiError::internal)?;
    serde_json::from_slice(&record.ok_or_else(missing)?.value).map_err(ApiError::internal)
}

pub(super) async fn get_run(jobs: Jobs, call: ApiRequest) -> Reply<api::Run> {
    Ok(Json(describe_run(&readable_run(&jobs, &call).await?)))
}

pub(super) async fn get_run_log(jobs: Jobs, call: ApiRequest) -> Reply<RunLog> {
    let from = call.query::<RunLogQuery>()?.from.unwrap_or(1);
    let run = readable_run(&jobs, &call).await?;
    read_log(&jobs, &run, from).await.map(Json)
}

/// Reads a run's log from its executor, starting at line `from`.
pub(in crate::api) async fn read_log(
    jobs: &Jobs,
    run: &Run,
    from: u64,
) -> Result<RunLog, ApiError> {
    let missing = || {
        ApiError::not_found(format!(
            "run {} has no log because it is not assigned to an executor",
            run.id
        ))
    };

    let executor = run.executor.as_ref().ok_or_else(missing)?;
    let app = run_application(jobs, run);
    let log = jobs
        .caller
        .executor(&app, executor)
        .fetch_log(run.id, run.due_ms, from)
        .await;
    let log = log.map_err(|error| ApiError::new(ErrorCode::UpstreamFailed, error))?;
    if log.is_token_rejection() {
        let message = format!("executor {executor}: {}", log.message);
        return Err(ApiError::new(ErrorCode::UpstreamFailed, message));
    }

    // The Python executor returns this text as the next line of a log that it lacks, for any `from`.
    let text = log.content["logContent"].as_str().unwrap_or_default();
    let has_lines = !text.starts_with("No such logid");
    Ok(RunLog {
        from,
        to: log.content["toLineNum"].as_i64().filter(|_| has_lines),
        text: text.to_owned(),
        state: run.state,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_cover_each_id_once_in_both_directions() {
        let ids_in_store = std::collections::BTreeSet::from([1, 2, 3, 5, 8, 9]);
        let items = |ids: Range<u64>| ids_in_store.range(ids).map(|id| (*id, *id));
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
