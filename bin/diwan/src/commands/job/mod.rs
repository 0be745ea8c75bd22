//! `diwan job`: manages scheduled jobs and their runs.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_admin::ListQuery;
use diwan_admin::job::{
    ExecutorList, Explanation, Job, JobList, JobSchedule, JobScript, JobSpec, JobTime, Killed, Run,
    RunList, RunLog, RunLogQuery, RunQuery, ScriptList, Trigger, Triggered, WhyQuery,
};
use diwan_scheduler::{Cron, Schedule};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{Api, Cell as _, Node, columns, read_file, time};

const HELP: &str = "\
Examples:
  diwan job add interest --app bank --handler interest --cron '0 0 2 * * ?' --zone Asia/Shanghai
  diwan job add poll --app bank --handler poll --every 5000
  diwan job list
  diwan job put jobs.json                                  as the file says; diwan job import dump.sql takes those of XXL-JOB
  diwan job trigger interest --params 2026-12              now, whatever its schedule says
  diwan job runs interest                                  what came of it
  diwan job log 1797768000123 --follow                     what a run has written
  diwan job why interest 2026-12-20T18:00:00Z              why it ran then, or did not
  diwan job pause interest
  diwan job next '0 0 2 L * ?' --zone Asia/Shanghai        when that would be; asks no node

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct JobArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 10_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Subcommand)]
enum JobCommand {
    /// List jobs, with their next due times
    List,
    /// Schedule a job, or change one
    Add(Box<NewJob>),
    /// Schedule jobs as a file says: JSON, one job with its name or a list of them, such as `diwan job list --json` prints
    Put {
        /// `-` is standard input
        file: PathBuf,
    },
    /// Take the jobs of an XXL-JOB database, from a file that mysqldump has written
    Import(ImportArguments),
    /// Show a job, with the times at which its script was changed
    Show {
        name: String,
        /// Its last ten scripts instead, the newest first
        #[arg(long)]
        scripts: bool,
    },
    /// Say why a job ran at a time, or did not
    Why {
        name: String,
        /// Such as 2026-12-20T18:00:00Z, or milliseconds since 1970
        #[arg(value_parser = moment)]
        time: u64,
    },
    /// Remove a job; what has begun goes on
    #[command(visible_alias = "rm")]
    Delete { name: String },
    /// Let a job rest
    Pause { name: String },
    /// Let it go on, from now on
    Resume { name: String },
    /// Run a job now
    #[command(visible_alias = "run")]
    Trigger {
        name: String,
        /// In place of the job's own
        #[arg(long)]
        params: Option<String>,
        /// The same again is the same run
        #[arg(long, value_name = "ID")]
        request_id: Option<String>,
        /// Wait for the result for so long
        #[arg(long, value_name = "MS", default_value_t = 0)]
        wait: u64,
    },
    /// End all runs of a job that have no result
    Kill { name: String },
    /// List runs, the oldest first
    Runs {
        /// Only those of this job
        name: Option<String>,
        /// Only those in this state: DECIDED, RUNNING, SUCCEEDED, FAILED, KILLED, SKIPPED or UNKNOWN
        #[arg(long)]
        state: Option<String>,
        /// Only those behind this one
        #[arg(long, default_value_t = 0)]
        after: u64,
        /// At most so many
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Print what a run has written
    Log {
        /// The run's number
        run: u64,
        /// Go on until it has a result
        #[arg(long)]
        follow: bool,
    },
    /// List the executors that are registered
    Executors,
    /// Print when a cron expression is due
    Next {
        expression: String,
        /// Its time zone
        #[arg(long, default_value = "UTC")]
        zone: String,
        /// Only what is later than this, such as 2026-12-20T18:00:00Z; now if left out
        #[arg(long, value_name = "TIME")]
        after: Option<Timestamp>,
        #[arg(long, default_value_t = 5)]
        count: usize,
    },
}

#[derive(Args)]
struct NewJob {
    name: String,
    /// The application whose executors run it (`appname` of XXL-JOB)
    #[arg(long)]
    app: String,
    /// What they know it by
    #[arg(long, default_value = "")]
    handler: String,
    /// What the handler is told
    #[arg(long, default_value = "")]
    params: String,
    /// When it is due: second minute hour day month weekday [year]
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// The time zone of --cron, such as Asia/Shanghai; UTC if left out
    #[arg(long, requires = "cron")]
    zone: Option<String>,
    /// From one due time to the next
    #[arg(long, value_name = "MS", conflicts_with_all = ["cron", "delay", "at"])]
    every: Option<u64>,
    /// From the end of a run to the next one
    #[arg(long, value_name = "MS", conflicts_with_all = ["cron", "at"])]
    delay: Option<u64>,
    /// Once, such as 2026-12-20T18:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "cron")]
    at: Option<String>,
    /// What happens to due times that were missed: DO_NOTHING, FIRE_ONCE_NOW or FIRE_ALL
    #[arg(long, default_value = "DO_NOTHING")]
    misfire: String,
    /// Who runs it: FIRST, LAST, ROUND, RANDOM, CONSISTENT_HASH, LEAST_FREQUENTLY_USED, LEAST_RECENTLY_USED, FAILOVER, BUSYOVER or SHARDING_BROADCAST
    #[arg(long, default_value = "FIRST")]
    route: String,
    /// What an executor does that runs it already: SERIAL_EXECUTION, DISCARD_LATER or COVER_EARLY
    #[arg(long, default_value = "SERIAL_EXECUTION")]
    block: String,
    /// The executor ends a run after so long; 0: never
    #[arg(long, value_name = "MS", default_value_t = 0)]
    timeout: u64,
    /// How often a run that fails is tried again
    #[arg(long, default_value_t = 0)]
    retries: u32,
    /// How long to wait before that
    #[arg(long, value_name = "MS", default_value_t = 0)]
    retry_after: u64,
    /// What happens if its result is lost: DO_NOTHING or RETRY
    #[arg(long, default_value = "DO_NOTHING")]
    on_unknown: String,
    /// A job that runs once this one has succeeded; may be given several times
    #[arg(long = "child", value_name = "NAME")]
    children: Vec<String>,
    /// Who is told of runs that failed, got lost or were late: an http:// address
    #[arg(long, value_name = "URL")]
    alarm: Option<String>,
    /// A program in place of a handler
    #[arg(long, value_name = "FILE", requires = "script_type")]
    script: Option<PathBuf>,
    /// Its language: GLUE_SHELL, GLUE_PYTHON, GLUE_NODEJS, GLUE_GROOVY and so on
    #[arg(long, value_name = "TYPE", requires = "script")]
    script_type: Option<String>,
}

impl NewJob {
    fn spec(&self) -> Result<JobSpec, Box<dyn Error>> {
        let source = self.script.as_deref().map(read_file).transpose()?;
        let script = self.script_type.clone().zip(source);
        Ok(JobSpec {
            app: self.app.clone(),
            handler: self.handler.clone(),
            params: self.params.clone(),
            schedule: JobSchedule {
                cron: self.cron.clone(),
                zone: self.zone.clone(),
                every_ms: self.every,
                delay_ms: self.delay,
                at: self.at.clone().map(JobTime::Text),
            },
            misfire: keyword(&self.misfire)?,
            route: keyword(&self.route)?,
            block: keyword(&self.block)?,
            timeout_ms: self.timeout,
            retries: self.retries,
            retry_ms: self.retry_after,
            on_unknown: keyword(&self.on_unknown)?,
            children: self.children.clone(),
            alarm: self.alarm.clone(),
            script: script.map(|(kind, source)| JobScript { kind, source }),
        })
    }
}

/// Parses the name of an enum's variant, such as `FIRE_ALL`.
fn keyword<T: DeserializeOwned>(name: &str) -> serde_json::Result<T> {
    serde_json::from_value(name.into())
}

impl Operate for JobArguments {
    const ABOUT: &'static str =
        "Schedule jobs for the executors of XXL-JOB, run them, see what came of them";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let api = self.node.api("/job/v1", self.timeout_ms);
        let act = |name, action| api.post(&["jobs", name, action]);
        match &self.command {
            JobCommand::List => api.get(&["jobs"]).print(jobs),
            JobCommand::Add(job) => {
                let request = api.put(&["jobs", &job.name]).json(&job.spec()?);
                request.print(|job: Job| match job.next.first() {
                    Some(next) => format!("done, due next at {}\n", time(*next)),
                    None => "done\n".to_owned(),
                })
            }
            JobCommand::Delete { name } => api.delete(&["jobs", name]).confirm("done"),
            JobCommand::Pause { name } => act(name, "pause").confirm("done"),
            JobCommand::Resume { name } => act(name, "resume").confirm("done"),
            JobCommand::Put { file } => put_all(api, read(file)?),
            JobCommand::Import(arguments) => put_all(api, import(arguments)?),
            JobCommand::Show { name, scripts } if *scripts => {
                api.get(&["jobs", name, "scripts"]).print(script_list)
            }
            JobCommand::Show { name, .. } => {
                let request = api.get(&["jobs", name]);
                request.print(|job: Value| format!("{job:#}\n"))
            }
            JobCommand::Why { name, time } => api
                .get(&["jobs", name, "why"])
                .query(&WhyQuery { time: *time })
                .print(|why: Explanation| format!("{}: {}\n", why.verdict, why.text)),
            JobCommand::Trigger { name, params, request_id, wait } => {
                let trigger = Trigger { params: params.clone(), request_id: request_id.clone(), wait_ms: *wait };
                act(name, "trigger").json(&trigger).print(|run| match run {
                    Triggered::Id { id } => format!("run {id}\n"),
                    Triggered::Run(run) => runs(&[run]),
                })
            }
            JobCommand::Kill { name } => {
                act(name, "kill").print(|result: Killed| format!("{} killed\n", result.killed))
            }
            JobCommand::Runs { name, state, after, limit } => {
                let state = state.as_deref().map(keyword).transpose()?;
                let wanted = RunQuery { job: name.clone(), state, after: *after, newest: false };
                api.get(&["runs"])
                    .query(&wanted)
                    .query(&ListQuery::new("", Some(*limit)))
                    .print(|list: RunList| runs(&list.runs))
            }
            JobCommand::Log { run, follow } => log(api, &run.to_string(), *follow),
            JobCommand::Executors => api.get(&["executors"]).print(|list: ExecutorList| {
                columns!(for one in list.executors; "app" => one.app, "address" => one.address)
            }),
            JobCommand::Next { expression, zone, after, count } => next(expression, zone, after.unwrap_or_else(Timestamp::now), *count),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Stores the jobs of a file. They are sent unchanged, so that the node reports unknown keys.
fn put_all(api: Api<'_>, jobs: Vec<Value>) -> Result<(), Box<dyn Error>> {
    for job in jobs {
        let name = job["name"].as_str().ok_or("a job has no name")?;
        let request = api.put(&["jobs", name]).json(&job);
        let result = request.print(|job: Job| match job.next.first() {
            Some(next) => format!("{name}: due next at {}\n", time(*next)),
            None => format!("{name}: done\n"),
        });
        result.map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

fn log(api: Api<'_>, run: &str, follow: bool) -> Result<(), Box<dyn Error>> {
    let mut from = 1;
    loop {
        let query = RunLogQuery { from: Some(from) };
        let request = api.get(&["runs", run, "log"]).query(&query);
        let page = request.print_and_return(|page: &RunLog| page.text.clone())?;
        let to = page.to.and_then(|to| u64::try_from(to).ok());
        match to.filter(|to| !page.text.is_empty() && *to >= from) {
            Some(to) => from = to + 1,
            None if !follow || !page.state.is_open() => return Ok(()),
            None => std::thread::sleep(Duration::from_millis(500)),
        }
    }
}

fn next(cron: &str, zone: &str, after: Timestamp, count: usize) -> Result<(), Box<dyn Error>> {
    // This reports errors in the same way as a job's schedule.
    let schedule = Schedule {
        cron: Some(cron.to_owned()),
        zone: Some(zone.to_owned()),
        ..Schedule::default()
    };
    schedule.timing()?;
    let (cron, zone) = (cron.parse::<Cron>()?, jiff::tz::TimeZone::get(zone)?);
    let times = std::iter::successors(Some(after), |after| cron.next(*after, &zone));
    for time in times.skip(1).take(count) {
        println!("{time}");
    }
    Ok(())
}

/// Parses RFC 3339 or milliseconds since 1970.
fn moment(text: &str) -> Result<u64, String> {
    if let Ok(millis) = text.parse() {
        return Ok(millis);
    }
    let time: Timestamp = text.parse().map_err(|error| format!("{error}"))?;
    u64::try_from(time.as_millisecond()).map_err(|error| error.to_string())
}

/// Reads one job, an array of jobs, or the output of `diwan job list --json`.
fn read(file: &Path) -> Result<Vec<Value>, Box<dyn Error>> {
    let jobs = serde_json::from_str(read_file(file)?.trim_start_matches('\u{feff}'));
    let mut jobs: Value = jobs.map_err(|error| format!("{}: {error}", file.display()))?;
    if let Some(list) = jobs.get_mut("jobs").filter(|list| list.is_array()) {
        jobs = list.take();
    }
    Ok(match jobs {
        Value::Array(jobs) => jobs,
        job => vec![job],
    })
}

fn script_list(list: ScriptList) -> String {
    let scripts = list.scripts.iter().map(|script| {
        let (changed, source) = (time(script.changed), script.source.cell());
        format!("# {changed} {}\n{}\n", script.kind, source.trim_end())
    });
    scripts.collect()
}

fn schedule(schedule: &JobSchedule) -> Option<String> {
    if let Some(cron) = &schedule.cron {
        let zone = schedule.zone.as_deref().unwrap_or("UTC");
        return Some(format!("{cron} {zone}"));
    }
    match (schedule.every_ms, schedule.delay_ms, &schedule.at) {
        (Some(ms), ..) => Some(format!("every_ms {ms}")),
        (_, Some(ms), _) => Some(format!("delay_ms {ms}")),
        (.., Some(JobTime::Millis(at))) => Some(format!("at {}", time(*at))),
        _ => None,
    }
}

fn jobs(list: JobList) -> String {
    columns!(for job in list.jobs;
        "name" => job.name, "id" => job.id, "app" => job.spec.app, "handler" => job.spec.handler,
        "schedule" => schedule(&job.spec.schedule),
        "next" => if job.paused { Some("paused".into()) } else { job.next.first().copied().map(time) },
        "runs" => job.runs, "open" => job.open, "missed" => job.missed)
}

fn runs(runs: &[Run]) -> String {
    columns!(for run in runs;
        "id" => run.id, "job" => run.job, "due" => time(run.due), "attempt" => run.attempt,
        "executor" => run.executor, "state" => json!(run.state),
        "message" => run.message.as_ref().and_then(|message| message.split('\n').next()))
}

#[derive(Args)]
struct ImportArguments {
    /// With the tables xxl_job_info and xxl_job_group
    dump: PathBuf,
    /// The time zone in which XXL-JOB's administration ran, such as Asia/Shanghai; UTC if left out
    #[arg(long)]
    zone: Option<String>,
    /// Print them, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Returns the jobs to store, which are none in a dry run.
fn import(arguments: &ImportArguments) -> Result<Vec<Value>, String> {
    let file = arguments.dump.display();
    let dump = std::fs::read(&arguments.dump).map_err(|error| format!("{file}: {error}"))?;
    let dump = String::from_utf8_lossy(&dump);
    let jobs = diwan_scheduler::xxl_dump::jobs(&dump, arguments.zone.as_deref());
    let jobs = jobs.map_err(|error| format!("{file}: {error}"))?;
    if arguments.zone.is_none() {
        eprintln!("cron expressions are taken to be in UTC; --zone says otherwise");
    }
    if arguments.dry_run {
        println!("{:#}", Value::Array(jobs));
        return Ok(Vec::new());
    }
    Ok(jobs)
}
