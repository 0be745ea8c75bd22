//! The list of jobs: filtering and sorting.

use std::collections::{HashMap, HashSet};

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use diwan_admin::job::{JobList, JobQuery};
use diwan_admin::server::Call;
use diwan_admin::{ApiError, Order};
use serde::{Serialize, Serializer};

use super::describe;
use super::runs::scan_runs;
use crate::api::Jobs;
use crate::state::{Job, RunState, Scheduler};

const SORT_FIELDS: [&str; 6] = ["name", "app", "handler", "next", "last_run", "runs"];
/// The size of the longest page for which archived last runs are read from disk.
const ARCHIVE_READS_MAX: usize = 1_000;

/// Describes each job while it is serialised. A million descriptions would take gigabytes.
struct LazyJobs<'a>(&'a Jobs, Vec<&'a Job>);

impl Serialize for LazyJobs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let reads_archive = self.1.len() <= ARCHIVE_READS_MAX;
        serializer.collect_seq(
            self.1
                .iter()
                .map(|job| describe(self.0, job, reads_archive)),
        )
    }
}

/// Returns the state and the end of each job's newest finished run in memory, by job ID.
fn last_results(jobs: &Jobs) -> HashMap<i32, (RunState, u64)> {
    let finished = scan_runs(jobs, 0, false).filter(|run| run.state.is_result());
    finished
        .map(|run| (run.job, (run.state, run.ended_ms.unwrap_or(0))))
        .collect()
}

pub(super) async fn list(jobs: Jobs, call: Call) -> Result<Response, ApiError> {
    let (query, wanted) = (call.list()?, call.query::<JobQuery>()?);
    let order = Order::parse(&wanted.sort, &SORT_FIELDS)?;
    let respond = move || {
        let all = jobs.look(Scheduler::jobs);
        let results = if wanted.failing || order.field == "last_run" {
            last_results(&jobs)
        } else {
            HashMap::new()
        };
        // This copy is taken after the scan, so that it has the runs that were archived meanwhile.
        let past = jobs.look(|all| all.past().clone());
        let result = |job: &Job| {
            let archived = || {
                past.of(job.id)
                    .last_result()
                    .map(|it| (it.state, it.ended_ms))
            };
            results.get(&job.id).copied().or_else(archived)
        };
        let served: HashSet<String> = jobs.look(Scheduler::executors).map(|one| one.app).collect();
        let groups = jobs.look(|all| all.groups().clone());
        let is_unserved = |job: &Job| {
            !job.planned.is_empty()
                && !job.is_paused
                && !job.is_workflow()
                && !served.contains(job.app())
                && !served.contains(groups.appname(job.app()))
        };
        let has_failed =
            |job: &Job| matches!(result(job), Some((RunState::Failed | RunState::Unknown, _)));
        let matches = all.iter().filter(|job| {
            (!wanted.failing || has_failed(job))
                && (!wanted.unserved || is_unserved(job))
                && wanted.app.as_ref().is_none_or(|app| app == job.app())
                && wanted.paused.is_none_or(|paused| paused == job.is_paused)
                && wanted
                    .workflows
                    .is_none_or(|workflows| workflows == job.is_workflow())
                && query.matches(job.name())
        });
        let keyed = matches.map(|job| {
            let key = match order.field {
                "app" => (job.app(), 0),
                "handler" => (job.handler(), 0),
                "next" => ("", job.planned.iter().next().unwrap_or(u64::MAX)),
                "last_run" => ("", result(job).map_or(0, |(_, ended_ms)| ended_ms)),
                "runs" => ("", job.runs),
                _ => ("", 0),
            };
            ((key, job.name()), job)
        });
        let page = order.page(&query, keyed.collect(), |one, other| one.0.cmp(&other.0));
        let list = JobList {
            jobs: LazyJobs(&jobs, page.items.into_iter().map(|(_, job)| job).collect()),
            more: page.more,
            total: page.total,
        };
        Json(list).into_response()
    };
    tokio::task::spawn_blocking(respond)
        .await
        .map_err(ApiError::internal)
}
