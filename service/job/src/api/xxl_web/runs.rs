//! The routes below `/joblog`.

use std::cell::RefCell;
use std::collections::HashSet;
use std::ops::RangeInclusive;

use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::ApiError;
use jiff::civil::DateTime;
use serde_json::{Value, json};

use super::{TIME_FORMAT, WebCall, success_envelope};
use crate::api::admin::{find_run, kill_run, read_log, scan_runs};
use crate::state::{Command, Invocation, Job, Run, RunState, Scheduler};

const DAY_MS: u64 = 86_400_000;

/// Returns `triggerCode` and `handleCode`. Each is 0 until its phase has a result.
fn result_codes(run: &Run) -> (i32, i32) {
    match (run.state, &run.outcome) {
        (RunState::Decided, _) => (0, 0),
        (RunState::Skipped, _) => (500, 0),
        (RunState::Failed, _) if run.was_rejected || run.executor.is_none() => (500, 0),
        (_, outcome) => (200, outcome.as_ref().map_or(0, |outcome| outcome.code)),
    }
}

fn describe_run_row(call: &WebCall, run: &Run, job: &Job, group: i32) -> Value {
    let (trigger_code, handle_code) = result_codes(run);
    let invocation = run
        .invocation()
        .unwrap_or_else(|| Invocation::new(&job.spec()));
    let message = run.outcome.as_ref().map(|outcome| &outcome.message);

    json!({
        "id": run.id,
        "jobGroup": group,
        "jobId": run.job,
        "executorAddress": run.executor,
        "executorHandler": invocation.handler,
        "executorParam": run.params.as_ref().unwrap_or(&invocation.params),
        "executorShardingParam": (run.shards > 1).then(|| format!("{}/{}", run.shard, run.shards)),
        "executorFailRetryCount": invocation.retries.saturating_sub(run.attempt - 1),
        "triggerTime": call.format_date(run.started_ms()),
        "triggerCode": trigger_code,
        "triggerMsg": message.filter(|_| trigger_code == 500),
        "handleTime": run.ended_ms.filter(|_| handle_code != 0).map(|ms| call.format_date(ms)),
        "handleCode": handle_code,
        "handleMsg": message.filter(|_| handle_code != 0),
        "alarmStatus": 0,
    })
}

/// Calls `callback` for the runs that `jobGroup` and `jobId` select, the newest first. It covers
/// the runs in memory and one scan of the archive, which reads the newest 100,000.
fn for_each_run(call: &WebCall, callback: impl FnMut(&Run, &Job, i32)) -> Result<(), ApiError> {
    let optional_id = |name| {
        call.form
            .number::<i32>(name)
            .map(|id| id.filter(|id| *id > 0))
    };
    let job_filter = optional_id("jobId")?;
    let group_filter = optional_id("jobGroup")?;

    let (jobs, groups, hidden) = call.jobs().with_state(|scheduler| {
        (
            scheduler.jobs(),
            scheduler.groups().clone(),
            scheduler.hidden_runs().clone(),
        )
    });

    let callback = RefCell::new(callback);
    let visit = |run: &Run| {
        // XXL-JOB deletes the runs of a deleted job.
        let job = jobs
            .get(run.job)
            .filter(|job| call.may_read(job.app()) && !hidden.contains(run, job.app()))?;
        let group = groups.id(job.app());
        // A job ID takes precedence over a group.
        let is_selected =
            job_filter.map_or(group_filter.is_none_or(|id| id == group), |id| id == job.id);
        is_selected.then(|| callback.borrow_mut()(run, job, group))
    };

    // A run can move to the archive during the scan.
    let visited_ids: HashSet<u64> = scan_runs(call.jobs(), 0, true)
        .filter_map(|run| visit(&run).map(|()| run.id))
        .collect();
    if let Some(archive) = call.jobs().archive() {
        let scanned = archive.list(None, 1, |record| {
            let run: Run = serde_json::from_slice(&record.value).ok()?;
            if !visited_ids.contains(&run.id) {
                visit(&run);
            }
            // Selecting no record makes the listing visit all of them.
            None::<()>
        });
        scanned.map_err(ApiError::internal)?;
    }

    Ok(())
}

/// Parses `filterTime`, such as `2026-12-20 00:00:00 - 2026-12-20 23:59:59`.
fn parse_time_filter(call: &WebCall) -> Result<RangeInclusive<u64>, ApiError> {
    let text = call.form.text("filterTime").trim();
    if text.is_empty() {
        return Ok(0..=u64::MAX);
    }

    let millis = |text: &str| {
        let time = call
            .zone
            .to_timestamp(DateTime::strptime(TIME_FORMAT, text).ok()?);
        Some(time.ok()?.as_millisecond().max(0).unsigned_abs())
    };

    let period = text
        .split_once(" - ")
        .and_then(|(from, to)| Some(millis(from)?..=millis(to)? + 999));
    period.ok_or_else(|| {
        ApiError::invalid(
            "filterTime: must have the form 2026-12-20 00:00:00 - 2026-12-20 23:59:59",
        )
    })
}

pub(super) async fn list_runs(call: WebCall) -> Result<Value, ApiError> {
    call.run_blocking(|call| {
        let (offset, length) = call.page_window()?;
        let period = parse_time_filter(call)?;
        let status = call.form.number::<i32>("logStatus")?;
        let mut rows = Vec::new();
        let mut total = 0;

        for_each_run(call, |run, job, group| {
            let has_status = match status {
                Some(1) => run.state == RunState::Succeeded,
                Some(2) => !run.state.is_open() && run.state != RunState::Succeeded,
                Some(3) => run.state == RunState::Running,
                _ => true,
            };
            if has_status && period.contains(&run.started_ms()) {
                if total >= offset && rows.len() < length {
                    rows.push(describe_run_row(call, run, job, group));
                }
                total += 1;
            }
        })?;

        Ok(call.page_response(rows, total))
    })
    .await
}

pub(super) async fn get_run_log(call: &WebCall) -> Result<Value, ApiError> {
    // Up to 2.3, the caller also names the executor. Only the run's own executor is called.
    let run = find_run(call.jobs(), call.form.required("logId")?).await?;
    call.job(run.job)?;

    let from = call.form.number("fromLineNum")?.unwrap_or(1);
    let log = read_log(call.jobs(), &run, from).await?;
    let to = log.to.unwrap_or_default();
    let is_end = !run.state.is_open() && to < from.cast_signed();

    // XXL-JOB's page inserts the log as HTML, in which executors separate lines with `<br>`.
    let escaped = log
        .text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;");
    let text = escaped.replace("&lt;br&gt;", "<br>");

    Ok(success_envelope(
        json!({ "fromLineNum": from, "toLineNum": to, "logContent": text, "end": is_end }),
    ))
}

pub(super) async fn kill_requested_run(call: &WebCall) -> Result<Value, ApiError> {
    let run = find_run(call.jobs(), call.form.required("id")?).await?;
    call.writable_job(run.job)?;

    let command = if call.jobs().with_state(Scheduler::kills_single_attempts) {
        Command::KillAttempt
    } else {
        Command::KillRun
    };
    kill_run(call.jobs(), run.id, command).await?;
    Ok(success_envelope(()))
}

/// Handles `clearLog`: hides the old runs of a job, of a group or of all jobs from this API.
pub(super) async fn clear_runs(call: WebCall) -> Result<Value, ApiError> {
    // Ignoring a misspelled filter would hide the runs of other jobs. XXL-JOB requires both.
    if call.form.get("jobGroup").is_none() || call.form.get("jobId").is_none() {
        call.form.allow_only("jobGroup jobId type")?;
    }

    let optional_id = |name| {
        call.form
            .number::<i32>(name)
            .map(|id| id.filter(|id| *id > 0))
    };
    let job = optional_id("jobId")?;
    let mut app = None;
    match (job, optional_id("jobGroup")?) {
        (Some(id), _) => _ = call.writable_job(id)?,
        (None, Some(id)) => call.require_write(app.insert(call.group(id).await?.app))?,
        (None, None) => call.require_write("*")?,
    }

    // XXL-JOB's types keep 1, 3, 6 or 12 months, or the newest runs, or nothing.
    let (days_kept, newest_kept) = match call.form.required("type")? {
        1 => (31, 0),
        2 => (92, 0),
        3 => (184, 0),
        4 => (366, 0),
        5 => (0, 1_000),
        6 => (0, 10_000),
        7 => (0, 30_000),
        8 => (0, 100_000),
        9 => (0, 0),
        _ => return Err(ApiError::invalid("type: must be from 1 to 9")),
    };

    // Keeping the newest runs needs a scan for the start time of the oldest one that stays.
    let find_cutoff_ms = move |call: &WebCall| {
        let mut starts = Vec::new();
        if newest_kept > 0 {
            for_each_run(call, |run, _, _| starts.push(run.started_ms()))?;
        }
        starts.cold_sort_by(|left, right| right.cmp(left));
        Ok(match newest_kept {
            0 => call.now_ms().saturating_sub(days_kept * DAY_MS),
            _ => starts.get(newest_kept - 1).copied().unwrap_or(0),
        })
    };

    let jobs = call.jobs().clone();
    let before_ms = call.run_blocking(find_cutoff_ms).await?;
    super::require_upgrade(&jobs).await?;
    jobs.submit_change(Command::HideRuns {
        job,
        app,
        before_ms,
    })
    .await?;
    Ok(success_envelope(()))
}
