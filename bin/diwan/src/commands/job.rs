//! `diwan job`: scheduled jobs, through a node's administration.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_scheduler::{Cron, Schedule};
use hyper::Method;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{self, Node, cell, encoded, list};
use crate::table::table;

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

type Error = Box<dyn std::error::Error>;

impl NewJob {
    fn json(&self) -> Result<Value, Error> {
        let script = match (&self.script, &self.script_type) {
            (Some(file), Some(kind)) => {
                let source = std::fs::read_to_string(file);
                let source = source.map_err(|error| format!("{}: {error}", file.display()))?;
                Some(json!({ "type": kind, "source": source }))
            }
            _ => None,
        };
        Ok(json!({
            "app": self.app,
            "handler": self.handler,
            "params": self.params,
            "schedule": {
                "cron": self.cron,
                "zone": self.zone,
                "every_ms": self.every,
                "delay_ms": self.delay,
                "at": self.at,
            },
            "misfire": self.misfire,
            "route": self.route,
            "block": self.block,
            "timeout_ms": self.timeout,
            "retries": self.retries,
            "retry_ms": self.retry_after,
            "on_unknown": self.on_unknown,
            "children": self.children,
            "alarm": self.alarm,
            "script": script,
        }))
    }
}

impl Operate for JobArguments {
    const ABOUT: &'static str =
        "Schedule jobs for the executors of XXL-JOB, run them, see what came of them";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn std::error::Error>> {
        run(self)
    }
}

fn run(arguments: &JobArguments) -> Result<ExitCode, Error> {
    let timeout = Duration::from_millis(arguments.timeout_ms);
    let ask = |method, path: &str, body: Option<Value>, text: &dyn Fn(&Value) -> String| {
        let path = format!("/job/v1/{path}");
        let body = body.map_or_else(String::new, |body| body.to_string());
        operator::ask(&arguments.node, timeout, method, &path, body, text)
    };
    let path = |name: &str, action: &str| format!("jobs/{}{action}", encoded(name));
    let done = |_: &Value| "done\n".to_owned();
    let put = |job: &Value| {
        let name = job["name"].as_str().ok_or("a job has no name")?;
        let next = |answer: &Value| match list(&answer["next"]).first() {
            Some(next) => format!("{name}: due next at {}\n", time(next)),
            None => format!("{name}: done\n"),
        };
        ask(Method::PUT, &path(name, ""), Some(job.clone()), &next)
            .map_err(|error| format!("{name}: {error}"))?;
        Ok::<_, Error>(())
    };
    match &arguments.command {
        JobCommand::List => drop(ask(Method::GET, "jobs", None, &jobs)?),
        JobCommand::Add(job) => {
            let next = |job: &Value| match list(&job["next"]).first() {
                Some(next) => format!("done, due next at {}\n", time(next)),
                None => "done\n".to_owned(),
            };
            ask(Method::PUT, &path(&job.name, ""), Some(job.json()?), &next)?;
        }
        JobCommand::Delete { name } => drop(ask(Method::DELETE, &path(name, ""), None, &done)?),
        JobCommand::Pause { name } => {
            ask(Method::POST, &path(name, "/pause"), None, &done)?;
        }
        JobCommand::Resume { name } => {
            ask(Method::POST, &path(name, "/resume"), None, &done)?;
        }
        JobCommand::Put { file } => {
            for job in read(file)? {
                put(&job)?;
            }
        }
        JobCommand::Import(arguments) => {
            for job in import(arguments)? {
                put(&job)?;
            }
        }
        JobCommand::Show { name, scripts } => {
            let what = if *scripts { "/scripts" } else { "" };
            ask(Method::GET, &path(name, what), None, &|job| match scripts {
                true => list(&job["scripts"]).iter().map(script).collect(),
                false => format!("{job:#}\n"),
            })?;
        }
        JobCommand::Why { name, time } => {
            let path = path(name, &format!("/why?time={time}"));
            ask(Method::GET, &path, None, &|why| {
                let why = operator::cells(why, &["verdict", "text"]);
                format!("{}\n", why.join(": "))
            })?;
        }
        JobCommand::Trigger {
            name,
            params,
            request_id,
            wait,
        } => {
            let details = json!({ "params": params, "request_id": request_id, "wait_ms": wait });
            ask(
                Method::POST,
                &path(name, "/trigger"),
                Some(details),
                &|run| match &run["state"] {
                    Value::Null => format!("run {}\n", cell(&run["id"])),
                    _ => runs(&json!({ "runs": [run] })),
                },
            )?;
        }
        JobCommand::Kill { name } => {
            ask(Method::POST, &path(name, "/kill"), None, &|answer| {
                format!("{} killed\n", cell(&answer["killed"]))
            })?;
        }
        JobCommand::Runs {
            name,
            state,
            after,
            limit,
        } => {
            let mut path = format!("runs?after={after}&limit={limit}");
            for (key, value) in [("job", name), ("state", state)] {
                if let Some(value) = value {
                    path += &format!("&{key}={}", encoded(value));
                }
            }
            ask(Method::GET, &path, None, &runs)?;
        }
        JobCommand::Log { run, follow } => {
            let mut from = 1;
            loop {
                let path = format!("runs/{run}/log?from={from}");
                let page = ask(Method::GET, &path, None, &|page| cell(&page["text"]))?;
                let has_text = page["text"].as_str().is_some_and(|text| !text.is_empty());
                let to = page["to"].as_u64().filter(|to| has_text && *to >= from);
                match to {
                    Some(to) => from = to + 1,
                    None if !follow || !is_open(&page["state"]) => break,
                    None => std::thread::sleep(Duration::from_millis(500)),
                }
            }
        }
        JobCommand::Executors => {
            ask(Method::GET, "executors", None, &|answer| {
                let rows = list(&answer["executors"]).iter();
                let rows = rows.map(|one| operator::cells(one, &["app", "address"]));
                table(&["app", "address"], &rows.collect::<Vec<_>>())
            })?;
        }
        JobCommand::Next {
            expression,
            zone,
            after,
            count,
        } => {
            // So that it is checked as a job's schedule is.
            let schedule = Schedule {
                cron: Some(expression.clone()),
                zone: Some(zone.clone()),
                ..Schedule::default()
            };
            schedule.timing()?;
            let (cron, zone) = (expression.parse::<Cron>()?, jiff::tz::TimeZone::get(zone)?);
            let mut after = after.unwrap_or_else(Timestamp::now);
            for _ in 0..*count {
                let Some(next) = cron.next(after, &zone) else {
                    break;
                };
                println!("{next}");
                after = next;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A time as people write it.
fn moment(text: &str) -> Result<u64, String> {
    if let Ok(millis) = text.parse() {
        return Ok(millis);
    }
    let time: Timestamp = text.parse().map_err(|error| format!("{error}"))?;
    u64::try_from(time.as_millisecond()).map_err(|error| error.to_string())
}

/// The jobs in a file.
fn read(file: &Path) -> Result<Vec<Value>, Error> {
    let text = match file.to_str() {
        Some("-") => std::io::read_to_string(std::io::stdin()),
        _ => std::fs::read_to_string(file),
    };
    let wrong = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let text = text.map_err(|error| wrong(&error))?;
    let text = text.trim_start_matches('\u{feff}');
    let jobs: Value = serde_json::from_str(text).map_err(|error| wrong(&error))?;
    Ok(match jobs {
        Value::Array(jobs) => jobs,
        Value::Object(mut jobs) if jobs.get("jobs").is_some_and(Value::is_array) => {
            list(&jobs["jobs"].take()).to_vec()
        }
        job => vec![job],
    })
}

fn is_open(state: &Value) -> bool {
    state == "DECIDED" || state == "RUNNING"
}

fn time(millis: &Value) -> String {
    let time = millis
        .as_i64()
        .and_then(|millis| Timestamp::from_millisecond(millis).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.to_string())
}

fn script(version: &Value) -> String {
    let (changed, kind) = (time(&version["changed"]), cell(&version["type"]));
    format!(
        "# {changed} {kind}\n{}\n",
        cell(&version["source"]).trim_end()
    )
}

fn jobs(answer: &Value) -> String {
    let rows = list(&answer["jobs"]).iter().map(|job| {
        let schedule = &job["schedule"];
        let kinds = ["cron", "every_ms", "delay_ms", "at"];
        let kind = kinds.iter().find(|kind| !schedule[**kind].is_null());
        let schedule = match kind {
            Some(&"cron") => format!(
                "{} {}",
                cell(&schedule["cron"]),
                match &schedule["zone"] {
                    Value::String(zone) => zone,
                    _ => "UTC",
                }
            ),
            Some(&"at") => format!("at {}", time(&schedule["at"])),
            Some(kind) => format!("{kind} {}", schedule[*kind]),
            None => "-".to_owned(),
        };
        let next = match job["paused"].as_bool() {
            Some(true) => "paused".to_owned(),
            _ => time(&job["next"][0]),
        };
        let mut row = operator::cells(job, &["name", "id", "app", "handler"]);
        row.extend([schedule, next]);
        row.extend(operator::cells(job, &["runs", "open", "missed"]));
        row
    });
    let heading = [
        "name", "id", "app", "handler", "schedule", "next", "runs", "open", "missed",
    ];
    table(&heading, &rows.collect::<Vec<_>>())
}

fn runs(answer: &Value) -> String {
    let rows = list(&answer["runs"]).iter().map(|run| {
        let mut row = operator::cells(run, &["id", "job"]);
        row.push(time(&run["due"]));
        row.extend(operator::cells(
            run,
            &["attempt", "executor", "state", "message"],
        ));
        // A message may have many lines.
        row.iter()
            .map(|cell| cell.split('\n').next().unwrap_or_default().to_owned())
            .collect()
    });
    let heading = [
        "id", "job", "due", "attempt", "executor", "state", "message",
    ];
    table(&heading, &rows.collect::<Vec<_>>())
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
