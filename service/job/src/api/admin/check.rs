//! Validates definitions before they reach the log.

use diwan_wire_admin::job::{Block, ExecutorGroup, WorkflowStep};
use diwan_wire_admin::{ApiError, Reason};
use serde_json::Value;

use crate::api::http::Endpoint;
use crate::api::{ChangeError, mail};
use crate::schedule::{Schedule, Timing};
use crate::state::{Spec, check_graph, check_step_count};

pub(super) const SPEC_BYTES_MAX: usize = 1 << 20;
const NAME_BYTES_MAX: usize = 255;
const CHILDREN_MAX: usize = 100;
const EMAILS_MAX: usize = 50;
const ADDRESSES_MAX: usize = 1_000;

/// Parses a definition. An error in a step names that step.
pub(super) fn parse_spec(job: Value) -> Result<Spec, ApiError> {
    let steps = job["steps"].as_array().map_or(&[][..], Vec::as_slice);
    check_step_count(steps.len()).map_err(ApiError::invalid)?;
    for (index, step) in steps.iter().enumerate() {
        let parsed = <WorkflowStep as serde::Deserialize>::deserialize(step);
        parsed.map_err(|error| ApiError::invalid(format!("steps[{index}]: {error}")))?;
    }
    serde_json::from_value(job).map_err(ApiError::invalid)
}

pub(super) fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        let message = format!("{field}: must have 1 to 255 bytes and no control characters");
        return Err(ApiError::invalid_name(field, message));
    }
    Ok(())
}

/// Checks a definition. Its schedule need not have a due time in the future.
pub(in crate::api) fn check_job(name: &str, spec: &Spec) -> Result<(), ApiError> {
    let missing = |field: &str, hint: &str| {
        Err(ApiError::invalid(format!("{field}: {hint}"))
            .with_reason(Reason::MissingField, &[("field", &field)]))
    };

    check_name("name", name)?;
    if !spec.steps.is_empty() {
        check_workflow(spec)?;
    } else if spec.app.is_empty() {
        return missing(
            "app",
            "required; name the application whose executors run this job",
        );
    } else if spec.handler.is_empty() && spec.script.is_none() {
        return missing("handler", "required unless the job has a script");
    }

    if spec.children.len() > CHILDREN_MAX {
        return Err(ApiError::invalid_field(
            "children",
            "a job can have at most 100 child jobs",
        ));
    }
    if let Some(Err(error)) = spec.alarm.as_deref().map(Endpoint::new) {
        return Err(ApiError::invalid_field("alarm", error));
    }
    if spec.alarm_emails.len() > EMAILS_MAX {
        return Err(ApiError::invalid_field(
            "alarm_emails",
            "a job can have at most 50 addresses",
        ));
    }

    if serde_json::to_vec(spec).map_or(0, |spec| spec.len()) > SPEC_BYTES_MAX {
        return Err(ApiError::invalid("the job definition exceeds 1 MiB"));
    }
    spec.schedule.timing().map_err(ChangeError::from)?;
    Ok(())
}

/// Checks the alarm addresses that a job does not have yet. XXL-JOB's API stores any text there.
pub(super) fn check_new_emails(emails: &[String], stored: &[String]) -> Result<(), ApiError> {
    let is_invalid = |address: &&String| !mail::is_address(address) && !stored.contains(address);
    match emails.iter().find(is_invalid) {
        Some(address) => Err(ApiError::invalid_field(
            "alarm_emails",
            format!("{address:.100} is not an email address"),
        )),
        None => Ok(()),
    }
}

fn check_workflow(spec: &Spec) -> Result<(), ApiError> {
    let default = Spec::default();
    let executor_fields = [
        ("app", !spec.app.is_empty()),
        ("handler", !spec.handler.is_empty()),
        ("script", spec.script.is_some()),
        ("route", spec.route != default.route),
        ("block", spec.block == Block::CoverEarly),
        ("timeout_ms", spec.timeout_ms > 0),
        ("retries", spec.retries > 0),
        ("retry_ms", spec.retry_ms > 0),
        ("on_unknown", spec.on_unknown != default.on_unknown),
    ];

    if let Some((field, _)) = executor_fields.into_iter().find(|(_, is_set)| *is_set) {
        return Err(ApiError::invalid_field(
            field,
            "does not apply to a workflow; set it on the jobs of the steps",
        ));
    }

    check_graph(&spec.steps).map_err(ApiError::invalid)
}

pub(super) fn check_addresses(field: &str, addresses: &[String]) -> Result<(), ApiError> {
    if addresses.len() > ADDRESSES_MAX
        || addresses
            .iter()
            .any(|address| address.len() > NAME_BYTES_MAX)
    {
        return Err(ApiError::invalid_field(
            field,
            "at most 1,000 URLs of up to 255 bytes are allowed",
        ));
    }

    for (index, address) in addresses.iter().enumerate() {
        Endpoint::new(address).map_err(|error| ApiError::invalid_field(field, error))?;
        if addresses[..index].contains(address) {
            return Err(ApiError::invalid_field(
                field,
                format!("{address} is listed twice"),
            ));
        }
    }
    Ok(())
}

pub(in crate::api) fn check_group(group: &ExecutorGroup) -> Result<(), ApiError> {
    check_name("app", &group.app)?;
    if group.title.len() > 4 * NAME_BYTES_MAX {
        return Err(ApiError::invalid_field(
            "title",
            "must have at most 1,020 bytes",
        ));
    }
    check_addresses("addresses", &group.addresses)
}

/// Returns up to `count` due times of a schedule. It is an error if the schedule has expired.
pub(in crate::api) fn upcoming_due_times(
    schedule: &Schedule,
    now_ms: u64,
    count: usize,
) -> Result<Vec<u64>, ApiError> {
    let timing = schedule.timing().map_err(ChangeError::from)?;
    let times = std::iter::successors(timing.next(now_ms), |due_ms| timing.next(*due_ms));
    let times = Vec::from_iter(times.take(count));

    if times.is_empty() && !matches!(timing, Timing::OnDemand | Timing::Delay(_)) {
        return Err(ApiError::invalid("schedule: has no due time in the future")
            .with_reason(Reason::NeverDue, &[]));
    }
    Ok(times)
}
