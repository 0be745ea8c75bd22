//! `diwan guard`: the flow rules and circuit breakers that each process enforces itself.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_admin::quota::{
    GuardedResource, NamespaceRules, RecordedCalls, RecordedResource, StartRecording, local_rules,
};
use diwan_guard::{Rules, Step, Timeline};
use diwan_terminal::time::{format_millis, parse_duration};
use diwan_terminal::{CLEAR_SCREEN, Cell, InputError, columns, plural, progress, read_json};
use serde_json::{Value, json};

use super::quota::{self, Namespace};
use super::{Result, Run};
use crate::api::Api;
use crate::options::{Filter, Node};

#[derive(Args)]
pub(super) struct Guard {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show the passed and blocked calls of each resource, refreshed every second
    Top {
        /// Print the table once and exit
        #[arg(long)]
        once: bool,
    },
    /// Show which rule is blocking the calls of a resource
    Explain {
        /// Resource name, as `top` lists it
        resource: String,
    },
    /// Manage the rules that the node pushes to applications
    #[command(subcommand, alias = "rule")]
    Rules(RulesCommand),
    /// Record the calls of a resource, and print one timeline per process for `replay`
    Record {
        /// Resource name, as `top` lists it
        resource: String,
        /// Length of the recording
        #[arg(long, alias = "seconds", default_value = "10s")]
        #[arg(value_parser = |text: &str| parse_duration(text, Duration::from_secs(1)))]
        duration: Duration,
    },
    /// Apply rules to recorded calls and print each decision; this needs no node
    Replay {
        /// Files with one timeline per line
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Rule file to use instead of the rules in the timelines
        #[arg(long, value_name = "FILE")]
        rules: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
enum RulesCommand {
    /// List the applications that have rules
    List(Filter),
    /// Print the rules of an application as JSON
    Get(Namespace),
    /// Replace the rules of an application
    Put {
        /// Application: the `project.name` of Sentinel
        app: String,
        /// JSON file with Sentinel's rules by kind: {"flow": [..], "degrade": [..], ..}
        file: PathBuf,
        /// Accept a file with invalid rules; applications skip them, as Sentinel does
        #[arg(long)]
        lenient: bool,
    },
    /// Print the earlier rules of an application, the newest first
    History(Namespace),
    /// Restore earlier rules of an application
    Rollback(quota::Rollback),
    /// Validate rule files; this needs no node
    Check {
        /// JSON files with Sentinel's rules by kind: {"flow": [..], "degrade": [..], ..}
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Report the invalid rules that Sentinel would skip, but exit with 0
        #[arg(long)]
        lenient: bool,
    },
}

impl Run for Guard {
    const ABOUT: &'static str =
        "Manage and watch the flow rules and circuit breakers of each process";

    fn run(self) -> Result<ExitCode> {
        let api = quota::api(&self.node);
        match self.command {
            Command::Replay { files, rules } => replay(&files, rules.as_deref())?,
            Command::Rules(command) => return rules(api, command),
            Command::Top { once: true } => api.get(&["guarded"]).print(top)?,
            Command::Top { once: false } => loop {
                let request = api.get(&["guarded"]);
                request.print(|all| {
                    print!("{CLEAR_SCREEN}");
                    top(all)
                })?;
                std::thread::sleep(Duration::from_secs(1));
            },
            Command::Record { resource, duration } => {
                record(api, resource, duration.as_secs_f64().ceil() as u64)?;
            }
            Command::Explain { resource } => {
                api.get(&["guarded"]).print(|all| explain(all, &resource))?
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Decodes the reports of processes. One invalid report must not hide the others.
fn resources(reports: Vec<Value>) -> impl Iterator<Item = GuardedResource> {
    reports.into_iter().flat_map(serde_json::from_value)
}

fn top(reports: Vec<Value>) -> String {
    let mut all: Vec<_> = resources(reports).collect();
    all.sort_by_key(|one| std::cmp::Reverse((one.refused, one.pass)));
    columns!(for one in all;
        "APPLICATION" => one.app, "PROCESS" => one.program, "RESOURCE" => one.resource,
        "PASSED" => one.pass, "BLOCKED" => one.refused, "WAITING" => one.waiting,
        "ERRORS" => one.errors, "RUNNING" => one.threads, "SHADOW" => one.shadowed,
        "P99 MS" => format_millis(one.p99_us),
        "BREAKERS" => one.breakers.iter().map(Cell::cell).collect::<Vec<_>>().join(" "))
}

fn explain(reports: Vec<Value>, resource: &str) -> String {
    let mut text = String::new();
    for one in resources(reports).filter(|one| one.resource == resource) {
        let reason = one.why.unwrap_or_else(|| match one.refused {
            0 => "no call was blocked in the last second".to_owned(),
            // Sentinel for Java does not report the rule.
            calls => format!(
                "{calls} calls were blocked in the last second; the client does not report the rule"
            ),
        });
        text += &format!("{} {}: {reason}\n", one.app, one.program);
    }
    if text.is_empty() {
        return format!("no process has reported calls of {resource} in the last second\n");
    }
    text
}

fn rules(api: Api<'_>, command: RulesCommand) -> Result<ExitCode> {
    match command {
        RulesCommand::List(filter) => quota::list(api, &filter, |kind| kind == "local"),
        RulesCommand::Get(app) => {
            let request = api.get(&["rules", &app.name()]);
            request.print(|one: NamespaceRules| format!("{:#}\n", local_rules(&one.rules)))
        }
        RulesCommand::History(app) => {
            api.get(&["rules", &app.name()])
                .print(|one: NamespaceRules| {
                    let line =
                        |(number, rules)| format!("revision {number}: {}\n", local_rules(&rules));
                    one.earlier.into_iter().map(line).collect()
                })
        }
        RulesCommand::Put { app, file, lenient } => {
            let rules = read_json(&file)?;
            let in_file = |error| format!("{}: {error}", file.display());
            for error in Rules::from_json(&rules).map_err(in_file)?.1 {
                if !lenient {
                    return Err(in_file(error).into());
                }
                eprintln!("{}", in_file(error));
            }
            let request = api.put(&["rules", &app]).json(&json!({ "local": rules }));
            request.print(quota::written("Replaced the rules", &app))
        }
        RulesCommand::Rollback(rollback) => rollback.run(api),
        RulesCommand::Check { files, lenient } => return check(&files, lenient, api.node.json),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Prints a timeline for each process.
fn record(api: Api<'_>, resource: String, seconds: u64) -> Result {
    let start = StartRecording { resource, seconds };
    let recording: RecordedResource = api.post(&["recordings"]).json(&start).fetch()?;
    let mut programs: BTreeMap<(String, String), (Vec<Step>, u64)> = BTreeMap::new();
    // Processes report once a second, and learn of the recording from the response.
    let bar = progress::items("Recording", seconds as usize + 3);
    for _ in bar.wrap_iter(0..seconds + 3) {
        std::thread::sleep(Duration::from_secs(1));
        let new: Vec<RecordedCalls> = api.get(&["recordings"]).query(&recording).fetch()?;
        for one in new {
            let (calls, missed) = programs.entry((one.app, one.program)).or_default();
            calls.extend(serde_json::from_value::<Vec<Step>>(one.calls.into())?);
            *missed += one.missed;
        }
    }
    drop(bar);
    let count: usize = programs.values().map(|(calls, _)| calls.len()).sum();
    eprintln!(
        "Recorded {} from {}.",
        plural(count, "call"),
        plural(programs.len(), "instance")
    );
    for ((app, program), (mut calls, missed)) in programs {
        if missed > 0 {
            eprintln!(
                "{app} {program}: {missed} calls were not recorded, because the buffer was full"
            );
        }
        calls.sort_by_key(|call| call.at);
        let epoch_ms = calls.first().map_or(0, |call| call.at);
        calls.iter_mut().for_each(|call| call.at -= epoch_ms);
        // A process may get its rules from another source.
        let rules = api.get(&["rules", &app]).fetch::<NamespaceRules>();
        let timeline = Timeline {
            name: format!("{} {app} {program}", recording.resource),
            epoch_ms,
            rules: rules.map_or(Value::Null, |one| local_rules(&one.rules).clone()),
            script: calls,
            expect: None,
        };
        println!("{}", serde_json::to_string(&timeline)?);
    }
    Ok(())
}

fn replay(files: &[PathBuf], rule_file: Option<&Path>) -> Result {
    let rules = rule_file.map(read_json).transpose()?;
    if let (Some(file), Some(rules)) = (rule_file, &rules) {
        Rules::parse(&rules.to_string()).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    for file in files {
        let open = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
        for (line, text) in BufReader::new(open).lines().enumerate() {
            let locate =
                |error: &dyn std::error::Error| format!("{}:{}: {error}", file.display(), line + 1);
            let text = text.map_err(|error| locate(&error))?;
            let text = text.trim_start_matches('\u{feff}');
            if text.trim().is_empty() {
                continue;
            }
            let mut timeline = Timeline::parse(text).map_err(|error| locate(&error))?;
            if let Some(rules) = &rules {
                timeline.rules = rules.clone();
            }
            let decided = timeline.play().map_err(|error| locate(&error))?;
            println!("{}\t{decided}", timeline.name);
        }
    }
    Ok(())
}

/// Prints the number of valid rules in each file, and reports the invalid ones.
fn check(files: &[PathBuf], lenient: bool, is_json: bool) -> Result<ExitCode> {
    let mut are_all_valid = true;
    for file in files {
        let (count, errors) = match read_json(file).map(|json| Rules::from_json(&json)) {
            Ok(Ok((rules, skipped))) => (Some(rules.count()), skipped),
            Ok(Err(error)) => (None, vec![error]),
            Err(error @ InputError::Json(..)) => {
                eprintln!("{error}");
                if is_json {
                    println!(
                        "{}",
                        json!({ "file": file, "rules": null, "skipped": [error.to_string()] })
                    );
                }
                are_all_valid = false;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        are_all_valid &= errors.is_empty() || lenient && count.is_some();
        let errors = Vec::from_iter(errors.iter().map(ToString::to_string));
        errors
            .iter()
            .for_each(|error| eprintln!("{}: {error}", file.display()));
        if is_json {
            println!(
                "{}",
                json!({ "file": file, "rules": count, "skipped": errors })
            );
        } else if let Some(count) = count {
            println!("{}: {}", file.display(), plural(count, "rule"));
        }
    }
    Ok(crate::exit_code(are_all_valid))
}
