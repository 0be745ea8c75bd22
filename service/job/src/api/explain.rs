//! Explains why a job did or did not run at a given time.

use diwan_wire_admin::job::Explanation;

use super::admin::describe_run;
use super::{ChangeError, Jobs};
use crate::schedule::Timing;
use crate::state::{DueTimeHistory, GapReason, Job, Rejection, Run, RunState};

/// Maximum number of archive pages to search.
const PAGES_MAX: usize = 100;
const PAGE_SIZE: usize = 100;

/// Searches the archive for the runs of a job with the given due time.
async fn find_archived_runs(jobs: &Jobs, job: i32, time: u64) -> Vec<Run> {
    let Some(archive) = jobs.archive().cloned() else {
        return Vec::new();
    };

    let search = move || {
        let mut runs = Vec::new();
        let mut before = None;
        for _ in 0..PAGES_MAX {
            let page = archive.list(before, PAGE_SIZE, |record| {
                let run: Option<Run> = serde_json::from_slice(&record.value).ok();
                run.filter(|run| (run.job, run.due_ms) == (job, time))
            });
            let Ok(page) = page else { break };
            runs.extend(page.entries);
            // All attempts for one due time are close together in the archive, so stop at the first
            // page with a match.
            if page.more.is_none() || !runs.is_empty() {
                break;
            }
            before = page.more;
        }
        runs
    };

    // Reading the archive blocks on disk I/O.
    tokio::task::spawn_blocking(search)
        .await
        .unwrap_or_default()
}

/// Returns whether `time` is a due time of the job's current schedule.
fn is_due(job: &Job, time: u64) -> bool {
    let Ok(timing) = job.schedule().timing() else {
        return false;
    };

    match timing {
        Timing::Every(period_ms) => {
            let planned = job.planned.first();
            planned
                .unwrap_or(job.decided_until_ms)
                .abs_diff(time)
                .is_multiple_of(period_ms)
        }
        timing => time
            .checked_sub(1)
            .is_some_and(|before| timing.next(before) == Some(time)),
    }
}

fn explain_runs(runs: &[Run]) -> (&'static str, String) {
    let Some(last) = runs.iter().max_by_key(|run| run.id) else {
        return ("NOT_DUE", String::new());
    };

    let message = last.outcome.as_ref().map_or("", |outcome| &outcome.message);
    let reason = match message {
        "" => String::new(),
        message => format!(": {message}"),
    };

    match (last.state, &last.executor) {
        (RunState::Decided, _) => ("DECIDED", "the run is being sent to an executor".to_owned()),
        (RunState::Skipped, Some(executor)) => (
            "SKIPPED",
            format!("{executor} was still running the job{reason}"),
        ),
        (RunState::Failed, None) => (
            "NO_EXECUTOR",
            format!("no executor accepted the run{reason}"),
        ),
        (state, executor) => {
            let executor = executor.as_deref().unwrap_or("no executor");
            let state = format!("{state:?}").to_lowercase();
            ("RAN", format!("{state} at {executor}{reason}"))
        }
    }
}

/// Returns the verdict, an explanation and the runs for a due time.
///
/// # Errors
///
/// Returns an error if the job does not exist.
pub(super) async fn explain_due_time(
    jobs: &Jobs,
    name: &str,
    time: u64,
) -> Result<Explanation, ChangeError> {
    let (job, history) = jobs.with_state(|scheduler| {
        (
            scheduler.job(name).cloned(),
            scheduler.history_at(name, time),
        )
    });
    let job = job.ok_or_else(|| Rejection::NoJob(name.to_owned()))?;

    // Runs that are no longer in memory may be in the archive.
    let runs: Vec<Run> = match &history {
        Ok(DueTimeHistory::Runs(runs)) => runs.iter().map(|run| (**run).clone()).collect(),
        Ok(DueTimeHistory::NotYet) => Vec::new(),
        _ => find_archived_runs(jobs, job.id, time).await,
    };

    let (verdict, text) = match history? {
        _ if !runs.is_empty() => explain_runs(&runs),
        DueTimeHistory::TooEarly { .. } => (
            "TOO_EARLY",
            "the job's current schedule took effect after that time".to_owned(),
        ),
        _ if !is_due(&job, time) => (
            "NOT_DUE",
            "that time is not a due time of the job's schedule".to_owned(),
        ),
        DueTimeHistory::Gap(gap) => match gap.reason {
            GapReason::Paused => ("PAUSED", "the job was paused".to_owned()),
            GapReason::RanEarly => (
                "RAN_EARLY",
                "the job already ran for that time while the clock was ahead; after `diwan \
                 clock repair` such times run again"
                    .to_owned(),
            ),
            GapReason::Missed => (
                "MISSED",
                "there was no leader, or the job had too many unfinished runs, and its \
                 misfire policy skips missed times"
                    .to_owned(),
            ),
        },
        DueTimeHistory::NotYet => ("NOT_YET", "that time is still in the future".to_owned()),
        DueTimeHistory::Runs(_) | DueTimeHistory::Nothing => (
            "FORGOTTEN",
            "the job was due, but its run is no longer in the archive".to_owned(),
        ),
    };

    Ok(Explanation {
        job: name.to_owned(),
        time,
        verdict: verdict.to_owned(),
        text,
        since: job.since_ms,
        runs: runs.iter().map(describe_run).collect(),
    })
}
