//! Pauses or resumes all jobs.

use axum::Json;
use diwan_storage_service_host::Service as _;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::{AllJobs, AllJobsChanged};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::require_upgrade;
use crate::api::{ChangeError, Jobs, SUBMIT_TIMEOUT};
use crate::state::{Command, Scheduler};

/// All due times since a start in the past run, so a mistyped date must not be accepted.
const PAST_MS_MAX: u64 = 24 * 3_600_000;
const FUTURE_MS_MAX: u64 = 366 * PAST_MS_MAX;

/// Checks the instant from which jobs are to be resumed.
pub(super) async fn check_resume_time(jobs: &Jobs, from_ms: u64) -> Result<(), ApiError> {
    let now_ms = jobs.host.state().wall_ms();
    if !(now_ms.saturating_sub(PAST_MS_MAX)..=now_ms + FUTURE_MS_MAX).contains(&from_ms) {
        return Err(ApiError::invalid_field(
            "from",
            "must be between 24 hours ago and a year from now",
        ));
    }
    require_upgrade(jobs).await
}

/// Pauses or resumes all jobs, in batches. A resume leaves stopped jobs alone, and only counts
/// them. Repeating the request completes one that has failed halfway.
pub(super) async fn pause_or_resume_all(jobs: Jobs, call: ApiRequest) -> Reply<AllJobsChanged> {
    let AllJobs { from } = call.json_or_default()?;
    let resumes = match (call.path_parameter("action"), from) {
        ("resume", _) => true,
        ("pause", None) => false,
        _ => {
            return Err(ApiError::invalid(
                "unknown action: use resume, or pause without `from`",
            ));
        }
    };

    if let Some(from_ms) = from {
        check_resume_time(&jobs, from_ms).await?;
    }
    // The list of jobs must include every change that has been committed.
    if !jobs.host.read_barrier(SUBMIT_TIMEOUT).await {
        return Err(ApiError::unavailable("the scheduler has no leader"));
    }

    let all_jobs = jobs.with_state(Scheduler::jobs);
    let now_ms = jobs.host.state().wall_ms();
    let mut result = AllJobsChanged::default();
    let mut commands = Vec::new();
    for job in all_jobs.iter() {
        let name = || job.name().to_owned();
        match from {
            _ if !resumes => commands.extend((!job.is_paused).then(|| Command::Pause(name()))),
            _ if job.is_stopped() => result.stopped += 1,
            // With `from`, a job whose resumption is still in the future also gets the new time.
            Some(from_ms) if job.is_dormant(now_ms) => commands.push(Command::ResumeFrom {
                name: name(),
                from_ms,
            }),
            None if job.is_paused => commands.push(Command::Resume(name())),
            _ => {}
        }
    }

    for batch in commands.chunks(Scheduler::BATCH_MAX) {
        let results = jobs
            .host
            .submit_all_once(batch.to_vec(), SUBMIT_TIMEOUT)
            .await;
        // Only the commands that succeeded are counted.
        result.changed += results.map_err(ChangeError::from)?.iter().flatten().count();
    }

    Ok(Json(result))
}
