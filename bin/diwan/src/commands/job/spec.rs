//! Builds job definitions from options and files, and reports the fields that a write changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, ValueEnum};
use diwan_core_terminal::time::{format_time, parse_millis, parse_time};
use diwan_core_terminal::{format_count, progress, read_json, read_text};
use diwan_wire_admin::job::{Job, JobSchedule, JobScript, JobSpec, JobTime};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Result;
use crate::api::{Api, decode_response};

/// The fields of a job. `job add` gives them defaults, and `job set` keeps those that are absent.
#[derive(Args)]
#[command(group(ArgGroup::new("schedule").args(["cron", "every", "delay", "at"])))]
pub(super) struct JobFields {
    /// Job name
    pub(super) name: String,
    /// Application whose executors run the job (the `appname` of the XXL-JOB executor)
    #[arg(long)]
    app: Option<String>,
    /// Handler name (the value of @XxlJob)
    #[arg(long)]
    handler: Option<String>,
    /// Parameters that are passed to the handler
    #[arg(long)]
    params: Option<String>,
    /// Run on a cron schedule: SECOND MINUTE HOUR DAY MONTH WEEKDAY [YEAR]
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Time zone of the cron schedule, such as Asia/Shanghai; the default is the cluster's zone, or
    /// else UTC
    #[arg(long, conflicts_with_all = ["every", "delay", "at"])]
    zone: Option<String>,
    /// Run at a fixed rate, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    every: Option<u64>,
    /// Run with a fixed delay between the end of one run and the start of the next
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    delay: Option<u64>,
    /// Run once, at a time such as '2026-12-20 18:00' or 'in 10m'
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Handling of missed due times: DO_NOTHING, FIRE_ONCE_NOW or FIRE_ALL
    #[arg(long, value_name = "STRATEGY")]
    misfire: Option<String>,
    /// Choice of executor: FIRST, LAST, ROUND, RANDOM, CONSISTENT_HASH, LEAST_FREQUENTLY_USED,
    /// LEAST_RECENTLY_USED, FAILOVER, BUSYOVER or SHARDING_BROADCAST
    #[arg(long, value_name = "STRATEGY")]
    route: Option<String>,
    /// Handling of a run while the executor is still running the job: SERIAL_EXECUTION,
    /// DISCARD_LATER or COVER_EARLY
    #[arg(long, value_name = "STRATEGY")]
    block: Option<String>,
    /// Maximum duration of a run; 0 means no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    timeout: Option<u64>,
    /// Number of retries after a failed run
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Delay before each retry
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    retry_after: Option<u64>,
    /// Handling of a run whose result is lost: DO_NOTHING or RETRY
    #[arg(long, value_name = "STRATEGY")]
    on_unknown: Option<String>,
    /// Job to trigger after this one succeeds; repeat the option for several jobs
    #[arg(long = "child", value_name = "NAME")]
    children: Vec<String>,
    /// HTTP URL that is notified of failed, lost and late runs, in addition to the receivers of
    /// alerts; `receivers` notifies only those
    #[arg(long, value_name = "URL")]
    alarm: Option<String>,
    /// Email address that is notified of failed, lost and late runs; repeat the option for several
    #[arg(long = "alarm-email", value_name = "ADDRESS", value_delimiter = ',')]
    alarm_emails: Vec<String>,
    /// Description of the job (XXL-JOB's `jobDesc`)
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Person who is responsible for the job
    #[arg(long, value_name = "NAME")]
    author: Option<String>,
    /// File with a script that the executor runs instead of a handler
    #[arg(long, value_name = "FILE", requires = "script_type")]
    script: Option<PathBuf>,
    /// Language of the script, such as GLUE_SHELL, GLUE_PYTHON, GLUE_NODEJS or GLUE_GROOVY
    #[arg(long, value_name = "TYPE", requires = "script")]
    script_type: Option<String>,
}

/// A field that `job set` can remove.
#[derive(Clone, Copy, ValueEnum)]
pub(super) enum OptionalField {
    Schedule,
    Zone,
    Children,
    Alarm,
    AlarmEmails,
    Script,
}

/// Parses the name of an enum's variant, such as `FIRE_ALL`, in any letter case.
pub(super) fn parse_keyword<T: DeserializeOwned>(option: &str, name: &str) -> Result<T> {
    let parsed = serde_json::from_value(name.to_ascii_uppercase().replace('-', "_").into());
    Ok(parsed.map_err(|error| format!("invalid --{option}: {error}"))?)
}

impl JobFields {
    /// Returns `spec` without the fields in `unset` and with the fields that were given.
    pub(super) fn apply(self, mut spec: JobSpec, unset: &[OptionalField]) -> Result<JobSpec> {
        for field in unset {
            match field {
                OptionalField::Schedule => spec.schedule = JobSchedule::default(),
                OptionalField::Zone => spec.schedule.zone = None,
                OptionalField::Children => spec.children.clear(),
                OptionalField::Alarm => spec.alarm = None,
                OptionalField::AlarmEmails => spec.alarm_emails.clear(),
                OptionalField::Script => spec.script = None,
            }
        }

        // A new schedule replaces the old one. The time zone carries over only to a cron schedule.
        let zone = self.zone.or(spec.schedule.zone.take());
        if self.cron.is_some() {
            spec.schedule = JobSchedule {
                cron: self.cron,
                zone,
                ..JobSchedule::default()
            };
        } else if self.every.or(self.delay).or(self.at).is_some() {
            let every_ms = self.every;
            let delay_ms = self.delay;
            let at = self.at.map(JobTime::Millis);
            spec.schedule = JobSchedule {
                every_ms,
                delay_ms,
                at,
                ..JobSchedule::default()
            };
        } else {
            spec.schedule.zone = zone;
        }

        let script = self
            .script_type
            .zip(self.script.as_deref().map(read_text).transpose()?);
        Ok(JobSpec {
            app: self.app.unwrap_or(spec.app),
            handler: self.handler.unwrap_or(spec.handler),
            params: self.params.unwrap_or(spec.params),
            schedule: spec.schedule,
            misfire: self
                .misfire
                .map_or(Ok(spec.misfire), |name| parse_keyword("misfire", &name))?,
            route: self
                .route
                .map_or(Ok(spec.route), |name| parse_keyword("route", &name))?,
            block: self
                .block
                .map_or(Ok(spec.block), |name| parse_keyword("block", &name))?,
            timeout_ms: self.timeout.unwrap_or(spec.timeout_ms),
            retries: self.retries.unwrap_or(spec.retries),
            retry_ms: self.retry_after.unwrap_or(spec.retry_ms),
            on_unknown: self.on_unknown.map_or(Ok(spec.on_unknown), |name| {
                parse_keyword("on-unknown", &name)
            })?,
            children: if self.children.is_empty() {
                spec.children
            } else {
                self.children
            },
            alarm: self.alarm.or(spec.alarm),
            alarm_emails: if self.alarm_emails.is_empty() {
                spec.alarm_emails
            } else {
                self.alarm_emails
            },
            description: self.description.unwrap_or(spec.description),
            author: self.author.unwrap_or(spec.author),
            steps: spec.steps,
            script: script
                .map(|(kind, source)| JobScript { kind, source })
                .or(spec.script),
        })
    }
}

/// Stores a job. Returns the response, and a description that names each changed field.
pub(super) fn put_job(api: Api<'_>, name: &str, spec: &Value) -> Result<(Value, String)> {
    let old: Option<Job> = api.get(&["jobs", name]).fetch_if_exists()?;
    let response: Value = api.put(&["jobs", name]).json(spec).fetch()?;
    let job: Job = decode_response(response.clone())?;

    let verb = if old.is_some() { "Updated" } else { "Created" };
    let mut text = match job.next.first() {
        Some(next) => format!(
            "{verb} job {name}. It is next due at {}.\n",
            format_time(*next)
        ),
        None => format!("{verb} job {name}.\n"),
    };
    text.extend(old.map(|old| describe_changes(&old.spec, &job.spec)));
    Ok((response, text))
}

/// Lists the fields that differ, and marks those that have returned to their default.
fn describe_changes(old: &JobSpec, new: &JobSpec) -> String {
    let fields = |spec: &JobSpec| {
        let mut fields: BTreeMap<String, Value> = decode_response(json!(spec)).unwrap_or_default();
        let schedule = fields.remove("schedule").unwrap_or_default();
        fields.extend(schedule.as_object().cloned().unwrap_or_default());
        fields
    };
    let old = fields(old);
    let new = fields(new);
    let default = fields(&JobSpec::default());

    let show = |value: Option<&Value>| match value {
        None => "none".to_owned(),
        Some(Value::Object(script)) => format!("{} script", script["type"]),
        Some(Value::Array(steps)) if steps.iter().any(Value::is_object) => {
            format_count(steps.len(), "step")
        }
        Some(value) => value.to_string(),
    };

    let names = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter();
    let lines = names
        .filter(|name| old.get(*name) != new.get(*name))
        .map(|name| {
            let verb = if new.get(name) == default.get(name) {
                "reset"
            } else {
                "changed"
            };
            format!(
                "  {verb} {name}: {} -> {}\n",
                show(old.get(name)),
                show(new.get(name))
            )
        });
    lines.collect()
}

/// Stores the jobs of a file. They are sent unchanged, so that the node reports unknown keys.
pub(super) fn put_jobs(api: Api<'_>, jobs: &[Value]) -> Result {
    let bar = progress::start_item_bar("Storing jobs", jobs.len());
    for (number, job) in (1..).zip(jobs) {
        let name = job["name"]
            .as_str()
            .ok_or(format!("job {number} of the file has no name"))?;
        let (response, text) =
            put_job(api, name, job).map_err(|error| format!("job {name}: {error}"))?;
        bar.suspend(|| api.node.print(&response, || text));
        bar.inc(1);
    }
    Ok(())
}

/// Reads one job, an array of jobs, or the output of `diwan job list --json`.
pub(super) fn read_jobs(file: &Path) -> Result<Vec<Value>> {
    let mut jobs = read_json(file)?;
    if let Some(list) = jobs.get_mut("jobs").filter(|list| list.is_array()) {
        jobs = list.take();
    }
    Ok(match jobs {
        Value::Array(jobs) => jobs,
        job => vec![job],
    })
}
