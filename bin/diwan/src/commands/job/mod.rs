//! `diwan job`: manages scheduled jobs and their runs.

mod groups;
#[cfg(feature = "migrate")]
mod import;
mod runs;
mod spec;
mod steps;
mod tokens;
mod zone;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_core_terminal::time::{format_duration, format_time, parse_time};
use diwan_core_terminal::{TableCell as _, columns, format_count};
use diwan_service_job::{Cron, Schedule};
use diwan_wire_admin::job::{
    self, AllJobs, AllJobsChanged, ExecutorList, Explanation, JobChanged, JobList, JobSchedule,
    JobSpec, JobTime, Killed, ScriptList, WhyQuery,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Result, RunCommand};
use crate::api::Api;
use crate::options::{Filter, List, Node, with_default};

#[derive(Args)]
pub(super) struct Job {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Args)]
struct Name {
    /// Job name
    name: String,
}

#[derive(Subcommand)]
enum Command {
    /// List jobs with their next due time
    List(Filter),
    /// Print the definition and status of a job as JSON
    #[command(alias = "show")]
    Get {
        /// Job name
        name: String,
        /// Print the last ten versions of the job's script instead, the newest first
        #[arg(long)]
        scripts: bool,
        /// Print the last ten versions of a workflow's steps instead, the newest first
        #[arg(long, conflicts_with = "scripts")]
        versions: bool,
    },
    /// Create a job from options, or replace all fields of an existing job
    #[command(mut_arg("app", |app| app.required(true)))]
    #[command(mut_arg("zone", |zone| zone.requires("cron")))]
    #[command(
        mut_arg("misfire", with_default("DO_NOTHING")),
        mut_arg("route", with_default("FIRST"))
    )]
    #[command(
        mut_arg("block", with_default("SERIAL_EXECUTION")),
        mut_arg("timeout", with_default("0"))
    )]
    #[command(
        mut_arg("retries", with_default("0")),
        mut_arg("retry_after", with_default("0"))
    )]
    #[command(mut_arg("on_unknown", with_default("DO_NOTHING")))]
    Add(Box<spec::JobFields>),
    /// Change some fields of an existing job and keep the others
    Set {
        #[command(flatten)]
        fields: Box<spec::JobFields>,
        /// Remove these fields
        #[arg(long, value_name = "FIELD,..", value_delimiter = ',')]
        unset: Vec<spec::OptionalField>,
    },
    /// Create or replace the jobs and workflows in a JSON file
    Put {
        /// File with a job, an array of jobs, or the output of `job list --json`; `-` is standard
        /// input
        file: PathBuf,
    },
    /// Delete a job; runs that have started continue
    #[command(aliases = ["rm", "remove"])]
    Delete(Name),
    /// Import the jobs of XXL-JOB, like `diwan migrate xxl-job --renumber`
    #[cfg(feature = "migrate")]
    Import(import::Import),
    /// Stop scheduling a job
    Pause(Selection),
    /// Schedule a paused job again; due times during the pause are not run
    Resume {
        #[command(flatten)]
        jobs: Selection,
        /// Run exactly the due times from this instant on; it may be up to 24 hours ago
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        from: Option<u64>,
    },
    /// Run a job now
    #[command(alias = "run")]
    Trigger(runs::Trigger),
    /// Kill all unfinished runs of a job
    Kill(Name),
    /// Kill one run, and the job's other runs that wait on the same executor
    KillRun {
        /// Run ID, as `history` lists it
        run: u64,
    },
    /// List runs, the newest first
    History(runs::History),
    /// Like `history`, but the oldest first
    #[command(hide = true)]
    Runs(runs::History),
    /// Print the log of a run, which is read from its executor
    Log {
        /// Run ID, as `history` lists it
        run: u64,
        /// Keep printing until the run finishes
        #[arg(long)]
        follow: bool,
    },
    /// Explain why a job ran, or did not run, at a given time
    Why {
        /// Job name
        name: String,
        /// Due time to explain, such as '2026-12-20 02:00'
        #[arg(value_parser = parse_time)]
        time: u64,
    },
    /// Show and control the steps of a workflow's run
    #[command(subcommand)]
    Step(steps::Command),
    /// Manage the static executors of applications
    #[command(subcommand)]
    Group(groups::Command),
    /// Manage the access tokens of applications
    #[command(subcommand)]
    Token(tokens::Command),
    /// Show or set the cluster's time zone, which new cron schedules use
    #[command(subcommand)]
    Zone(zone::Command),
    /// List the executors
    #[command(subcommand)]
    Executor(List),
    /// Released spelling of `executor list`
    #[command(hide = true)]
    Executors(Filter),
    /// Print the next due times of a cron expression; this needs no node
    Next(NextDueTimes),
}

impl RunCommand for Job {
    const ABOUT: &'static str =
        "Schedule jobs for XXL-JOB executors, trigger them, and inspect runs";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/job/v1");
        // Stores the job that results from applying the command line's fields to `base`.
        let store =
            |base: JobSpec, fields: spec::JobFields, unset: &[spec::OptionalField]| -> Result {
                let name = fields.name.clone();
                let (response, text) =
                    spec::put_job(api, &name, &json!(fields.apply(base, unset)?))?;
                api.node.print(&response, || text);
                Ok(())
            };

        match self.command {
            Command::List(filter) => api.get(&["jobs"]).query(&filter.query()).print(format_jobs),
            Command::Get { name, versions: true, .. } => {
                api.get(&["jobs", &name, "versions"]).print(|list: Value| format!("{list:#}\n"))
            }
            Command::Get { name, scripts: true, .. } => api.get(&["jobs", &name, "scripts"]).print(format_scripts),
            Command::Get { name, .. } => {
                api.get(&["jobs", &name]).print(|job: Value| format!("{job:#}\n"))
            }
            Command::Add(fields) => store(JobSpec::default(), *fields, &[]),
            Command::Set { fields, unset } => {
                let job: job::Job = api.get(&["jobs", &fields.name]).fetch()?;
                store(job.spec, *fields, &unset)
            }
            Command::Put { file } => spec::put_jobs(api, &spec::read_jobs(&file)?),
            Command::Delete(Name { name }) => {
                api.delete(&["jobs", &name]).print_confirmation(format!("Deleted job {name}."))
            }
            #[cfg(feature = "migrate")]
Command::Import(import) => import.run(api.node),
            Command::Pause(jobs) => jobs.apply(api, ("pause", "Paused"), None),
            Command::Resume { jobs, from } => jobs.apply(api, ("resume", "Resumed"), from),
            Command::Trigger(trigger) => return trigger.run(api),
            Command::Kill(Name { name }) => api.post(&["jobs", &name, "kill"]).print(|result: Killed| {
                format!("Killed {} of job {name}.\n", format_count(result.killed, "run"))
            }),
            Command::KillRun { run } => {
                let request = api.post(&["runs", &run.to_string(), "kill"]);
                request.print(|result: Killed| format!("Killed {}.\n", format_count(result.killed, "run")))
            }
            Command::Step(command) => command.run(api),
            Command::Group(command) => command.run(api),
            Command::Token(command) => command.run(api),
            Command::Zone(command) => command.run(api),
            Command::History(history) => history.run(api, true),
            Command::Runs(history) => history.run(api, false),
            Command::Log { run, follow } => runs::print_run_log(api, &run.to_string(), follow),
            Command::Why { name, time } => {
                let request = api.get(&["jobs", &name, "why"]).query(&WhyQuery { time });
                request.print(|explanation: Explanation| format!("{}: {}\n", explanation.verdict, explanation.text))
            }
            Command::Executor(List::List(filter)) | Command::Executors(filter) => {
                api.get(&["executors"]).query(&filter.query()).print(|list: ExecutorList| {
                    columns!(for executor in list.executors; "APP" => executor.app, "ADDRESS" => executor.address)
                })
            }
            Command::Next(next) => next.run(api.node),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Args)]
struct NextDueTimes {
    /// Cron expression: SECOND MINUTE HOUR DAY MONTH WEEKDAY [YEAR]
    expression: String,
    /// Time zone of the expression
    #[arg(long, default_value = "UTC")]
    zone: String,
    /// Start after this time instead of now
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    after: Option<u64>,
    /// Number of due times
    #[arg(long, alias = "count", value_name = "N", default_value = "5")]
    limit: usize,
}

impl NextDueTimes {
    fn run(self, node: &Node) -> Result {
        // This reports errors in the same way as the schedule of a job.
        let cron = Some(self.expression.clone());
        let zone = Some(self.zone.clone());
        Schedule {
            cron,
            zone,
            ..Schedule::default()
        }
        .timing()?;

        let cron = self.expression.parse::<Cron>()?;
        let zone = jiff::tz::TimeZone::get(&self.zone)?;

        let after = self.after.unwrap_or_else(diwan_core_clock::unix_ms);
        let after = Timestamp::from_millisecond(after.try_into()?)?;
        let times = std::iter::successors(Some(after), |after| cron.next(*after, &zone));
        let times = Vec::from_iter(times.skip(1).take(self.limit).map(|time| time.to_string()));
        node.print(&json!(times), || {
            times.iter().map(|time| format!("{time}\n")).collect()
        });
        Ok(())
    }
}

/// Selects one job or all of them.
#[derive(Args)]
#[group(required = true, multiple = false)]
struct Selection {
    /// Job name
    name: Option<String>,
    /// Select all jobs; `resume` skips those that were stopped in XXL-JOB or through its API
    #[arg(long)]
    all: bool,
}

impl Selection {
    /// Pauses or resumes the selected jobs.
    fn apply(self, api: Api<'_>, (action, verb): (&str, &str), from: Option<u64>) -> Result {
        let since = from
            .map(|ms| format!(" from {}", format_time(ms)))
            .unwrap_or_default();
        let Some(name) = self.name else {
            let names = if action == "resume" && !api.node.json {
                paused_names(api)?
            } else {
                Vec::new()
            };

            return api.post(&["all", action]).json(&AllJobs { from }).print(
                |result: AllJobsChanged| {
                    let skipped = match result.stopped {
                        0 => String::new(),
                        count => format!(" Skipped {}.", format_count(count, "stopped job")),
                    };
                    format!(
                        "{verb} {}{since}.{skipped}\n{}",
                        format_count(result.changed, "job"),
                        format_name_lines(&names, result.changed)
                    )
                },
            );
        };

        let request = api.post(&["jobs", &name, action]).json(&job::Trigger {
            from,
            ..Default::default()
        });
        request.print(|result: JobChanged| match (from, result.done) {
            (Some(_), 0) => format!("Job {name} is already running, and is unchanged.\n"),
            _ => format!("{verb} job {name}{since}.\n"),
        })
    }
}

/// Returns the names of the first paused jobs that `resume --all` would start.
fn paused_names(api: Api<'_>) -> Result<Vec<String>> {
    const NAMES_MAX: usize = 1_000;

    let query = json!({ "paused": true, "limit": NAMES_MAX });
    let list: JobList = api.get(&["jobs"]).query(&query).fetch()?;

    let resumable = list.jobs.into_iter().filter(|job| !job.stopped);
    Ok(resumable.map(|job| job.name).collect())
}

/// Formats one line per name, and the number of the other jobs among `total`.
fn format_name_lines(names: &[String], total: usize) -> String {
    let mut lines = String::from_iter(names.iter().map(|name| format!("  {}\n", name.cell())));
    if !names.is_empty() && total > names.len() {
        lines += &format!("  and {} more\n", total - names.len());
    }
    lines
}

fn format_scripts(list: ScriptList) -> String {
    let scripts = list.scripts.iter().map(|script| {
        let changed = format_time(script.changed);
        let source = script.source.cell();
        format!("# {changed} {}\n{}\n", script.kind, source.trim_end())
    });
    scripts.collect()
}

fn format_schedule(schedule: &JobSchedule) -> Option<String> {
    match (
        &schedule.cron,
        schedule.every_ms,
        schedule.delay_ms,
        &schedule.at,
    ) {
        (Some(cron), ..) => Some(format!(
            "{cron} {}",
            schedule.zone.as_deref().unwrap_or("UTC")
        )),
        (_, Some(ms), ..) => Some(format!("every {}", format_duration(ms))),
        (_, _, Some(ms), _) => Some(format!("delay {}", format_duration(ms))),
        (.., Some(JobTime::Millis(at))) => Some(format!("at {}", format_time(*at))),
        _ => None,
    }
}

fn format_jobs(list: JobList) -> String {
    columns!(for job in list.jobs;
        "NAME" => job.name, "ID" => job.id, "APP" => job.spec.app, 
        "HANDLER" => if job.spec.steps.is_empty() { job.spec.handler.clone() } else { format_count(job.spec.steps.len(), "step") },
        "SCHEDULE" => format_schedule(&job.spec.schedule),
        "NEXT" => if job.paused { Some(if job.stopped { "stopped" } else { "paused" }.into()) } else { job.next.first().copied().map(format_time) },
        "RUNS" => job.runs, "UNFINISHED" => job.open, "MISSED" => job.missed)
}
