//! Why a job ran at a time, or did not.

use diwan_admin::job::Explanation;

use super::admin::describe_run;
use super::{ChangeError, Jobs};
use crate::schedule::Timing;
use crate::state::{Job, Reason, Rejection, Run, RunState, Why};

/// Pages of the archive that are looked through.
const PAGES_MAX: usize = 100;
const PAGE: usize = 100;

/// Runs that ended long ago.
async fn archived(jobs: &Jobs, job: i32, time: u64) -> Vec<Run> {
    let Some(archive) = jobs.archive().cloned() else {
        return Vec::new();
    };
    let look = move || {
        let (mut found, mut before) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let page = archive.list(before, PAGE, |record| {
                let run: Option<Run> = serde_json::from_slice(&record.value).ok();
                run.filter(|run| (run.job, run.due_ms) == (job, time))
            });
            let Ok(page) = page else { break };
            found.extend(page.entries);
            // Attempts for one due time end close to each other.
            if page.more.is_none() || !found.is_empty() {
                break;
            }
            before = page.more;
        }
        found
    };
    // It waits for the disk.
    tokio::task::spawn_blocking(look).await.unwrap_or_default()
}

/// Whether a schedule has a time, as far as it can tell.
fn is_due(job: &Job, time: u64) -> bool {
    let Ok(timing) = job.schedule().timing() else {
        return false;
    };
    match timing {
        Timing::Every(period_ms) => {
            let known = job.planned.first();
            known
                .unwrap_or(job.decided_until_ms)
                .abs_diff(time)
                .is_multiple_of(period_ms)
        }
        timing => time
            .checked_sub(1)
            .is_some_and(|before| timing.next(before) == Some(time)),
    }
}

fn of_runs(runs: &[Run]) -> (&'static str, String) {
    let Some(last) = runs.iter().max_by_key(|run| run.id) else {
        return ("NOT_DUE", String::new());
    };
    let message = last.outcome.as_ref().map_or("", |outcome| &outcome.message);
    let reason = match message {
        "" => String::new(),
        message => format!(": {message}"),
    };
    match (last.state, &last.executor) {
        (RunState::Decided, _) => ("DECIDED", "it is on its way to an executor".to_owned()),
        (RunState::Skipped, Some(executor)) => {
            ("SKIPPED", format!("{executor} ran it already{reason}"))
        }
        (RunState::Failed, None) => ("NO_EXECUTOR", format!("nobody took it{reason}")),
        (state, executor) => {
            let executor = executor.as_deref().unwrap_or("no executor");
            let state = format!("{state:?}").to_lowercase();
            ("RAN", format!("{state} at {executor}{reason}"))
        }
    }
}

/// The verdict, a text, and the runs for this due time.
/// # Errors
/// There is no such job.
pub(super) async fn why(jobs: &Jobs, name: &str, time: u64) -> Result<Explanation, ChangeError> {
    let (job, why) = jobs.look(|all| (all.job(name).cloned(), all.why(name, time)));
    let job = job.ok_or_else(|| Rejection::NoJob(name.to_owned()))?;
    let runs: Vec<Run> = match &why {
        Ok(Why::Runs(runs)) => runs.iter().map(|run| (**run).clone()).collect(),
        Ok(Why::NotYet) => Vec::new(),
        _ => archived(jobs, job.id, time).await,
    };
    let (verdict, text) = match why? {
        _ if !runs.is_empty() => of_runs(&runs),
        Why::TooEarly { .. } => ("TOO_EARLY", "its schedule is younger than that".to_owned()),
        _ if !is_due(&job, time) => ("NOT_DUE", "its schedule has no such time".to_owned()),
        Why::Gap(gap) => match gap.reason {
            Reason::Paused => ("PAUSED", "it was paused".to_owned()),
            Reason::RanEarly => (
                "RAN_EARLY",
                "it already ran while the clock was ahead; after `diwan clock repair` such times run again".to_owned(),
            ),
            Reason::Missed => (
                "MISSED",
                "nobody led, or too many of its runs had no result; its misfire rule leaves such times out".to_owned(),
            ),
        },
        Why::NotYet => ("NOT_YET", "that is still to come".to_owned()),
        Why::Runs(_) | Why::Nothing => (
            "FORGOTTEN",
            "it was due, and its run is older than the archive".to_owned(),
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
