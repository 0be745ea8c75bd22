//! The list of jobs: filtering and sorting.

use std::collections::{HashMap, HashSet};

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::job::{JobList, JobQuery};
use diwan_wire_admin::server::ApiRequest;
use diwan_wire_admin::{ApiError, SortOrder};
use serde::{Serialize, Serializer};

use super::describe_job;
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
                .map(|job| describe_job(self.0, job, reads_archive)),
        )
    }
}

/// Returns the state and the end of each job's newest finished run in memory, by job ID.
fn last_results(jobs: &Jobs) -> HashMap<i32, (RunState, u64)> {
    let finished = scan_runs(jobs, 0, false).filter(|run| run.state.has_result());
    finished
        .map(|run| (run.job, (run.state, run.ended_ms.unwrap_or(0))))
        .collect()
}

/// Lists one page of the jobs that match the filter. There can be millions of jobs, so the scan and
/// the serialisation run on a blocking thread.
pub(super) async fn list_jobs(jobs: Jobs, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.list_query()?;
    let caller = call.extension::<Principal>()?.clone();
    let filter = call.query::<JobQuery>()?;
    let order = SortOrder::parse(&filter.sort, &SORT_FIELDS)?;

    let respond = move || {
        let all_jobs = jobs.with_state(Scheduler::jobs);

        // A job's last result is in memory or, failing that, in the summary of its archived runs.
        // The runs in memory are scanned only if the filter or the order needs results.
        let results_in_memory = if filter.failing || order.field == "last_run" {
            last_results(&jobs)
        } else {
            HashMap::new()
        };

        // This copy is taken after the scan, so that it has the runs that were archived meanwhile.
        let summaries = jobs.with_state(|scheduler| scheduler.archived_summaries().clone());
        let last_result = |job: &Job| {
            let archived = || {
                summaries
                    .summary(job.id)
                    .last_result()
                    .map(|last| (last.state, last.ended_ms))
            };
            results_in_memory.get(&job.id).copied().or_else(archived)
        };
        let has_failed = |job: &Job| {
            matches!(
                last_result(job),
                Some((RunState::Failed | RunState::Unknown, _))
            )
        };

        // A job is unserved if it is going to run, but its application has no executor.
        let served_apps: HashSet<String> = jobs
            .with_state(Scheduler::executors)
            .map(|executor| executor.app)
            .collect();
        let groups = jobs.with_state(|scheduler| scheduler.groups().clone());
        let is_unserved = |job: &Job| {
            !job.planned.is_empty()
                && !job.is_paused
                && !job.is_workflow()
                && !served_apps.contains(job.app())
                && !served_apps.contains(groups.appname(job.app()))
        };

        let matches = all_jobs.iter().filter(|job| {
            (!filter.failing || has_failed(job))
                && (!filter.unserved || is_unserved(job))
                && filter.app.as_ref().is_none_or(|app| app == job.app())
                && filter.paused.is_none_or(|paused| paused == job.is_paused)
                && filter
                    .workflows
                    .is_none_or(|workflows| workflows == job.is_workflow())
                && query.matches(job.name())
                && caller.may_read(&Scope::Jobs(job.app()))
        });

        // The sort key has a text part and a numeric part, of which a field uses one. The name
        // breaks ties.
        let keyed = matches.map(|job| {
            let key = match order.field {
                "app" => (job.app(), 0),
                "handler" => (job.handler(), 0),
                "next" => ("", job.planned.iter().next().unwrap_or(u64::MAX)),
                "last_run" => ("", last_result(job).map_or(0, |(_, ended_ms)| ended_ms)),
                "runs" => ("", job.runs),
                _ => ("", 0),
            };
            ((key, job.name()), job)
        });

        let page = order.page(&query, keyed.collect(), |(left, _), (right, _)| {
            left.cmp(right)
        });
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
