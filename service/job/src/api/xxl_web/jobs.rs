//! The routes below `/jobinfo` and `/jobcode`.

use std::sync::Arc;

use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::Trigger;
use diwan_wire_xxl::{RETRY_DELAY_MS, cron_fields, job_name, split_list};
use serde_json::{Value, json};

use super::form::parse_number;
use super::{WebCall, success_envelope};
use crate::api::admin::{self, check_job};
use crate::schedule::Schedule;
use crate::state::{Command, Job, Script, Spec};

const SCRIPT_TYPES: [&str; 7] = [
    "GLUE_GROOVY",
    "GLUE_SHELL",
    "GLUE_PYTHON",
    "GLUE_PYTHON2",
    "GLUE_PHP",
    "GLUE_NODEJS",
    "GLUE_POWERSHELL",
];

/// Returns `scheduleType` and `scheduleConf`. XXL-JOB has no schedule with a single due time.
fn describe_schedule(schedule: &Schedule) -> (&'static str, String) {
    match (&schedule.cron, schedule.every_ms, schedule.delay_ms) {
        (Some(cron), ..) => ("CRON", cron.clone()),
        (_, Some(ms), _) => ("FIX_RATE", ms.div_ceil(1_000).to_string()),
        (.., Some(ms)) => ("FIX_DELAY", ms.div_ceil(1_000).to_string()),
        _ => ("NONE", String::new()),
    }
}

/// Returns `triggerStatus`. XXL-JOB stops a job after its last due time.
fn is_running(job: &Job) -> bool {
    !job.is_paused && !job.has_expired()
}

/// Returns a job as a row of XXL-JOB's job list, with the keys of the caller's releases.
fn describe_job(call: &WebCall, job: &Job) -> Value {
    let spec = job.spec();
    let (group, children) = call.jobs().with_state(|scheduler| {
        let children = spec
            .children
            .iter()
            .filter_map(|name| Some(scheduler.job(name)?.id.to_string()));
        (scheduler.groups().id(&spec.app), Vec::from_iter(children))
    });

    let (kind, value) = describe_schedule(&spec.schedule);
    let next_ms = job
        .planned
        .first()
        .or_else(|| spec.schedule.timing().ok()?.next(job.decided_until_ms));
    let is_running = is_running(job);

    call.releases.trim_job(json!({
        "id": job.id,
        "jobGroup": group,
        "jobDesc": job.description(),
        "addTime": job.created_ms().map(|ms| call.format_date(ms)),
        "updateTime": call.format_date(job.changed_ms),
        "author": spec.author,
        "alarmEmail": spec.alarm_emails.join(","),
        "scheduleType": kind,
        "scheduleConf": value,
        "jobCron": spec.schedule.cron,
        "misfireStrategy": spec.misfire,
        "executorRouteStrategy": spec.route,
        "executorHandler": spec.handler,
        "executorParam": spec.params,
        "executorBlockStrategy": spec.block,
        "executorTimeout": spec.timeout_ms.div_ceil(1_000),
        "executorFailRetryCount": spec.retries,
        "glueType": spec.script.as_ref().map_or("BEAN", |script| &script.kind),
        "glueSource": spec.script.as_ref().map_or("", |script| &script.source),
        "glueRemark": null,
        "glueUpdatetime": call.format_date(job.script_ms()),
        "childJobId": children.join(","),
        "triggerStatus": u8::from(is_running),
        "triggerLastTime": if is_running { job.last_due_ms() } else { 0 },
        "triggerNextTime": next_ms.filter(|_| is_running).unwrap_or(0),
    }))
}

pub(super) async fn list_jobs(call: WebCall) -> Result<Value, ApiError> {
    call.run_blocking(|call| {
        let form = &call.form;
        let (offset, length) = call.page_window()?;
        let group = form.number::<i32>("jobGroup")?.filter(|id| *id > 0);
        let status = form
            .number::<i32>("triggerStatus")?
            .filter(|status| *status >= 0);

        let (source, groups) = call
            .jobs()
            .with_state(|source| (source.jobs(), source.groups().clone()));
        let matches = Vec::from_iter(source.iter().filter(|job| {
            call.may_read(job.app())
                && group.is_none_or(|id| id == groups.id(job.app()))
                && status.is_none_or(|status| status == i32::from(is_running(job)))
                && WebCall::matches(form.text_or_renamed("jobDesc", "name"), job.description())
                && WebCall::matches(form.text("executorHandler"), job.handler())
                && WebCall::matches(form.text("author"), job.author())
        }));

        let rows = matches.iter().rev().skip(offset).take(length);
        Ok(call.page_response(
            rows.map(|job| describe_job(call, job)).collect(),
            matches.len(),
        ))
    })
    .await
}

pub(super) async fn list_jobs_of_group(call: WebCall) -> Result<Value, ApiError> {
    let app = requested_app(&call).await?;
    call.run_blocking(move |call| {
        let source = call.jobs().with_state(|source| source.jobs());
        let rows = source
            .iter()
            .filter(|job| job.app() == app)
            .take(super::PAGE_MAX);
        Ok(success_envelope(Vec::from_iter(
            rows.map(|job| describe_job(call, job)),
        )))
    })
    .await
}

/// Returns the schedule that the form specifies. An unchanged one keeps its zone and precision.
fn read_schedule(call: &WebCall, current: &Schedule) -> Result<Schedule, ApiError> {
    // Up to 2.2, every job has a cron expression.
    let (kind, value) = match (
        call.form.get("scheduleType"),
        call.form.get("jobCron").or(call.form.get("cron")),
    ) {
        (None, Some(cron)) => ("CRON", cron.trim()),
        (kind, _) => (
            kind.unwrap_or_default(),
            call.form.text("scheduleConf").trim(),
        ),
    };

    let period_ms = || {
        parse_number::<u32>("scheduleConf", value).map(|seconds| Some(u64::from(seconds) * 1_000))
    };
    let (current_kind, current_value) = describe_schedule(current);

    Ok(match kind {
        _ if kind == current_kind && (kind == "NONE" || value == current_value) => current.clone(),
        "NONE" => Schedule::default(),
        "CRON" => Schedule {
            cron: Some(cron_fields(value)),
            zone: if current.cron.is_some() {
                current.zone.clone()
            } else {
                call.zone.iana_name().map(str::to_owned)
            },
            ..Schedule::default()
        },
        "FIX_RATE" => Schedule {
            every_ms: period_ms()?,
            ..Schedule::default()
        },
        "FIX_DELAY" => Schedule {
            delay_ms: period_ms()?,
            ..Schedule::default()
        },
        _ => {
            return Err(ApiError::invalid(
                "scheduleType: must be NONE, CRON, FIX_RATE or FIX_DELAY",
            ));
        }
    })
}

/// Returns the application of the form's group.
async fn requested_app(call: &WebCall) -> Result<String, ApiError> {
    Ok(call.group(call.form.required("jobGroup")?).await?.app)
}

/// Returns `current` with the fields of the form. As in XXL-JOB, a missing text field is cleared.
fn read_spec(call: &WebCall, app: String, current: Spec) -> Result<Spec, ApiError> {
    let form = &call.form;
    call.require_write(&app)?;

    let description = form.text_or_renamed("jobDesc", "name");
    if description.trim().is_empty() {
        return Err(ApiError::invalid("jobDesc: required"));
    }

    let mut children = Vec::new();
    for id in split_list(form.text("childJobId")) {
        let child = call.writable_job(parse_number("childJobId", &id)?);
        children.push(
            child
                .map_err(|error| ApiError::invalid(format!("childJobId: {error}")))?
                .name()
                .to_owned(),
        );
    }

    let not_negative = |name| {
        form.number::<i32>(name)
            .map(|number| number.unwrap_or(0).max(0).unsigned_abs())
    };
    let timeout = u64::from(not_negative("executorTimeout")?);

    Ok(Spec {
        app,
        handler: form.text("executorHandler").trim().to_owned(),
        params: form.text("executorParam").to_owned(),
        schedule: read_schedule(call, &current.schedule)?,
        misfire: form
            .parse_enum("misfireStrategy")?
            .unwrap_or(current.misfire),
        route: form
            .parse_enum("executorRouteStrategy")?
            .unwrap_or(current.route),
        block: form
            .parse_enum("executorBlockStrategy")?
            .unwrap_or(current.block),
        // The form has whole seconds, so an unchanged timeout keeps its milliseconds.
        timeout_ms: if timeout == current.timeout_ms.div_ceil(1_000) {
            current.timeout_ms
        } else {
            timeout * 1_000
        },
        retries: not_negative("executorFailRetryCount")?,
        children,
        alarm_emails: split_list(form.text("alarmEmail")),
        description: description.to_owned(),
        author: form.text("author").to_owned(),
        ..current
    })
}

fn build_script(kind: &str, source: &str) -> Script {
    // A browser sends CRLF, which a shell does not accept.
    let source = if kind == "GLUE_SHELL" {
        source.replace('\r', "")
    } else {
        source.to_owned()
    };
    Script {
        kind: kind.to_owned(),
        source,
    }
}

fn check_startable(call: &WebCall, schedule: &Schedule) -> Result<(), ApiError> {
    if *schedule == Schedule::default() {
        return Err(ApiError::invalid(
            "scheduleType: a job of the type NONE cannot be started",
        ));
    }
    admin::upcoming_due_times(schedule, call.now_ms(), 1).map(drop)
}

/// Creates a stopped job from the form, starts it if `triggerStatus` is 1, and returns its ID.
pub(super) async fn add_job(call: &WebCall) -> Result<Value, ApiError> {
    let script = match call.form.get("glueType") {
        None | Some("BEAN") => None,
        Some(kind) if SCRIPT_TYPES.contains(&kind) => {
            Some(build_script(kind, call.form.text("glueSource")))
        }
        Some(_) => {
            return Err(ApiError::invalid(format!(
                "glueType: must be BEAN, {}",
                SCRIPT_TYPES.join(", ")
            )));
        }
    };

    let spec = Box::new(read_spec(
        call,
        requested_app(call).await?,
        Spec {
            script,
            retry_ms: RETRY_DELAY_MS,
            ..Spec::default()
        },
    )?);

    let name = job_name(&spec.description).unwrap_or_else(|| "job".to_owned());
    check_job(&name, &spec)?;
    // A job without a schedule cannot be started.
    let starts = call.form.number::<i32>("triggerStatus")? == Some(1)
        && spec.schedule != Schedule::default();
    if starts {
        check_startable(call, &spec.schedule)?;
    }

    let id = call.submit_change(Command::Create { name, spec }).await?;
    if starts {
        // The job's final name is looked up by its ID, once this node has applied the creation.
        call.jobs().host.read_barrier(super::SUBMIT_TIMEOUT).await;
        call.submit_change(Command::Resume(call.job(id as i32)?.name().to_owned()))
            .await?;
    }
    Ok(success_envelope(id.to_string()))
}

/// Stores a changed definition, unless another request has changed or deleted the job meanwhile.
async fn replace_spec(call: &WebCall, job: &Job, mut spec: Spec) -> Result<Value, ApiError> {
    let name = job.name().to_owned();
    if spec.description == name {
        spec.description.clear();
    }

    check_job(&name, &spec)?;
    if is_running(job) && spec.schedule != job.schedule() {
        admin::upcoming_due_times(&spec.schedule, call.now_ms(), 1)?;
    }
    if job.has_expired() {
        // The job is reported as stopped, so a new schedule must not start it.
        call.submit_change(Command::Stop(name.clone())).await?;
    }

    call.submit_change(Command::PutIf {
        name,
        spec: Box::new(spec),
        paused: None,
        version: job.version,
    })
    .await?;
    Ok(success_envelope(()))
}

pub(super) async fn update_job(call: &WebCall) -> Result<Value, ApiError> {
    let job = call.writable_job(call.form.id()?)?;
    let app = requested_app(call).await?;
    let spec = read_spec(call, app, Arc::unwrap_or_clone(job.spec()))?;
    replace_spec(call, &job, spec).await
}

/// Like [`update_job`], for a request that has no `jobGroup`.
pub(super) async fn update_job_in_its_group(call: &WebCall) -> Result<Value, ApiError> {
    let job = call.writable_job(call.form.id()?)?;
    let spec = read_spec(call, job.app().to_owned(), Arc::unwrap_or_clone(job.spec()))?;
    replace_spec(call, &job, spec).await
}

pub(super) async fn save_script(call: &WebCall) -> Result<Value, ApiError> {
    let job = call.writable_job(call.form.id()?)?;
    let source = call
        .form
        .get("glueSource")
        .ok_or_else(|| ApiError::invalid("glueSource: required"))?;
    let mut spec = Arc::unwrap_or_clone(job.spec());
    let old = spec
        .script
        .ok_or_else(|| ApiError::invalid("id: the job has a handler instead of a script"))?;
    spec.script = Some(build_script(&old.kind, source));
    replace_spec(call, &job, spec).await
}

/// Returns the job of a request that has only an ID. Some clients send the whole job instead.
fn requested_job(call: &WebCall) -> Result<Job, ApiError> {
    call.writable_job(call.form.id()?)
}

pub(super) async fn remove_job(call: &WebCall) -> Result<Value, ApiError> {
    let id = call.form.id()?;
    if call
        .jobs()
        .with_state(|scheduler| scheduler.job_by_id(id).is_some())
    {
        call.submit_change(Command::Remove(requested_job(call)?.name().to_owned()))
            .await?;
    }
    Ok(success_envelope(()))
}

pub(super) async fn start_job(call: &WebCall) -> Result<Value, ApiError> {
    let job = requested_job(call)?;
    check_startable(call, &job.schedule())?;
    call.submit_change(Command::Resume(job.name().to_owned()))
        .await?;
    Ok(success_envelope(()))
}

pub(super) async fn stop_job(call: &WebCall) -> Result<Value, ApiError> {
    call.submit_change(Command::Stop(requested_job(call)?.name().to_owned()))
        .await?;
    Ok(success_envelope(()))
}

pub(super) async fn trigger_job(call: &WebCall) -> Result<Value, ApiError> {
    let job = call.writable_job(call.form.id()?)?;

    let addresses = split_list(call.form.text("addressList"));
    // The request to an executor can carry the access token of all applications.
    let candidates = call
        .jobs()
        .with_state(|scheduler| scheduler.candidates(job.app(), &[]));
    let is_known = |address: &String| {
        candidates
            .iter()
            .any(|candidates| candidates.trim_end_matches('/') == address.trim_end_matches('/'))
    };
    if !addresses.iter().all(is_known) {
        let denied = |error| {
            ApiError::invalid(format!(
                "addressList: an address is not an executor of {}; {error}",
                job.app()
            ))
        };
        call.require_write("*").map_err(denied)?;
    }

    // As in XXL-JOB, a missing field replaces the job's parameters with an empty string.
    let params = Some(call.form.text("executorParam").to_owned());
    admin::trigger_run(
        call.jobs(),
        job.name().to_owned(),
        Trigger {
            params,
            addresses,
            ..Trigger::default()
        },
    )
    .await?;
    Ok(success_envelope(()))
}

pub(super) fn get_next_trigger_times(call: &WebCall) -> Result<Value, ApiError> {
    let timing = read_schedule(call, &Schedule::default())?
        .timing()
        .map_err(ApiError::invalid)?;
    let times = std::iter::successors(timing.next(call.now_ms()), |due_ms| timing.next(*due_ms));
    Ok(success_envelope(Vec::from_iter(
        times.take(5).map(|ms| call.local_time(ms)),
    )))
}
