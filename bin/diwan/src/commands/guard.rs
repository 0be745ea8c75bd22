//! `diwan guard`: limits and circuit breakers.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_admin::quota::{
    GuardedResource, NamespaceRules, RecordedCalls, RecordedResource, StartRecording, local_rules,
};
use diwan_guard::{Rules, Step, Timeline};
use serde_json::Value;

use super::quota;
use crate::operator::{Api, CLEAR_SCREEN, Cell, Node, columns, millis, read_file};

pub(crate) const HELP: &str = "\
Examples:
  diwan guard top                                  resources of all programs, once a second: passed, refused, waiting, errors, breakers
  diwan guard explain 'com.x.Hello#say(int)'       what refuses its calls now
  diwan guard rules put shop rules.json            the rules of the programs called `shop`, for Rust and Java
  diwan guard rules get shop                       also list, history, rollback, check
  diwan guard record 'com.x.Hello#say(int)' > calls.jsonl   its calls of the next ten seconds, a line for each program
  diwan guard replay calls.jsonl                   each timeline's name, a tab, and what its rules decide
  diwan guard replay --rules new.json calls.jsonl  what these rules would have done to the same calls

docs/guard.md describes rules and timelines. Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct GuardArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show what resources do, once a second
    Top {
        /// Print it once
        #[arg(long)]
        once: bool,
    },
    /// Say what refuses the calls of a resource
    Explain { resource: String },
    /// Look after the rules that programs keep for themselves
    #[command(subcommand)]
    Rules(RulesAction),
    /// Write down the calls of a resource as programs make them, to be replayed
    Record {
        resource: String,
        /// For how long
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// Play recorded calls through their rules and print what is decided
    Replay {
        /// Files with a timeline a line
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Other rules than those of the timelines: a file of `{"flow": [..], ..}`
        #[arg(long)]
        rules: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
enum RulesAction {
    /// List applications with rules
    List,
    /// Print an application's rules
    Get { app: String },
    /// Replace an application's rules: `{"flow": [..], "degrade": [..], ..}`
    Put {
        app: String,
        file: PathBuf,
        /// Take what Sentinel takes: programs leave out what it leaves out
        #[arg(long)]
        lenient: bool,
    },
    /// Print earlier rules, newest first
    History { app: String },
    /// Go back to earlier rules
    Rollback {
        app: String,
        /// To which revision; the one before if left out
        #[arg(long)]
        revision: Option<u64>,
    },
    /// Check files of rules
    Check {
        /// Files of `{"flow": [..], ..}`
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Take what Sentinel takes: leave out what it leaves out, and tell it
        #[arg(long)]
        lenient: bool,
    },
}

pub(crate) fn run(arguments: GuardArguments) -> Result<ExitCode, Box<dyn Error>> {
    let api = quota::api(&arguments.node);
    match arguments.action {
        Action::Replay { files, rules } => return replay(&files, rules.as_ref()),
        Action::Rules(action) => return rules(api, action),
        Action::Top { once: true } => api.get(&["guarded"]).print(top)?,
        Action::Top { once: false } => loop {
            let request = api.get(&["guarded"]);
            request.print(|all| format!("{CLEAR_SCREEN}{}", top(all)))?;
            std::thread::sleep(Duration::from_secs(1));
        },
        Action::Record { resource, seconds } => record(api, resource, seconds)?,
        Action::Explain { resource } => {
            api.get(&["guarded"]).print(|all| explain(all, &resource))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Decodes the reports of processes. One invalid report must not hide the others.
fn resources(reports: Vec<Value>) -> impl Iterator<Item = GuardedResource> {
    reports.into_iter().flat_map(serde_json::from_value)
}

fn top(reports: Vec<Value>) -> String {
    let mut all: Vec<_> = resources(reports).collect();
    all.sort_by_key(|one| std::cmp::Reverse((one.refused, one.pass)));
    columns!(for one in all;
        "application" => one.app, "program" => one.program, "resource" => one.resource,
        "passed" => one.pass, "refused" => one.refused, "waiting" => one.waiting,
        "errors" => one.errors, "running" => one.threads, "shadow" => one.shadowed,
        "p99 ms" => millis(one.p99_us),
        "breakers" => one.breakers.iter().map(Cell::cell).collect::<Vec<_>>().join(" "))
}

fn explain(reports: Vec<Value>, resource: &str) -> String {
    let mut text = String::new();
    for one in resources(reports).filter(|one| one.resource == resource) {
        let reason = one.why.unwrap_or_else(|| match one.refused {
            0 => "no call was refused in the last second".to_owned(),
            // Sentinel for Java does not report the rule.
            calls => format!(
                "{calls} calls were refused in the last second; it does not say by which rule"
            ),
        });
        text += &format!("{} {}: {reason}\n", one.app, one.program);
    }
    if text.is_empty() {
        return format!("no program has had calls of {resource} in the last second\n");
    }
    text
}

fn rules(api: Api<'_>, action: RulesAction) -> Result<ExitCode, Box<dyn Error>> {
    match action {
        RulesAction::List => api.get(&["rules"]).print(
            |mut all: BTreeMap<String, NamespaceRules>| {
                all.retain(|_, one| one.rules.contains_key("local"));
                columns!(for (app, one) in all; "application" => app, "revision" => one.revision)
            },
        ),
        RulesAction::Get { app } => {
            let request = api.get(&["rules", &app]);
            request.print(|one: NamespaceRules| format!("{:#}\n", local_rules(&one.rules)))
        }
        RulesAction::History { app } => api.get(&["rules", &app]).print(|one: NamespaceRules| {
            let line = |(number, rules)| format!("revision {number}: {}\n", local_rules(&rules));
            one.earlier.into_iter().map(line).collect()
        }),
        RulesAction::Put { app, file, lenient } => {
            let text = read_file(&file)?;
            let in_file = |error| format!("{}: {error}", file.display());
            for error in Rules::parse_lenient(&text).map_err(in_file)?.1 {
                if !lenient {
                    return Err(in_file(error).into());
                }
                eprintln!("{}", in_file(error));
            }
            let body = format!("{{\"local\": {text}}}");
            api.put(&["rules", &app]).body(body).print(quota::revision)
        }
        RulesAction::Rollback { app, revision } => quota::rollback(api, &app, revision),
        RulesAction::Check { files, lenient } => return check(&files, lenient, api.node.json),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Prints a timeline for each process.
fn record(api: Api<'_>, resource: String, seconds: u64) -> Result<(), Box<dyn Error>> {
    let start = StartRecording { resource, seconds };
    let recording: RecordedResource = api.post(&["recordings"]).json(&start).fetch()?;
    let mut programs: BTreeMap<(String, String), (Vec<Step>, u64)> = BTreeMap::new();
    // Processes report once a second, and learn of the recording from the response.
    for second in 1..=seconds + 3 {
        std::thread::sleep(Duration::from_secs(1));
        let new: Vec<RecordedCalls> = api.get(&["recordings"]).query(&recording).fetch()?;
        for one in new {
            let (calls, missed) = programs.entry((one.app, one.program)).or_default();
            calls.extend(serde_json::from_value::<Vec<Step>>(one.calls.into())?);
            *missed += one.missed;
        }
        let count: usize = programs.values().map(|(calls, _)| calls.len()).sum();
        eprint!("\r{second} s: {count} calls of {} programs", programs.len());
    }
    eprintln!();
    for ((app, program), (mut calls, missed)) in programs {
        if missed > 0 {
            eprintln!("{app} {program}: {missed} more calls were too many to keep");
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

fn replay(files: &[PathBuf], rules: Option<&PathBuf>) -> Result<ExitCode, Box<dyn Error>> {
    let rules = match rules {
        None => None,
        Some(file) => {
            let text = read_file(file)?;
            Rules::parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
            Some(serde_json::from_str::<Value>(&text)?)
        }
    };
    for file in files {
        let open = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
        for (line, text) in BufReader::new(open).lines().enumerate() {
            let place = |error: &dyn Error| format!("{}:{}: {error}", file.display(), line + 1);
            let text = text.map_err(|error| place(&error))?;
            if text.trim().is_empty() {
                continue;
            }
            let mut timeline = Timeline::parse(&text).map_err(|error| place(&error))?;
            if let Some(rules) = &rules {
                timeline.rules = rules.clone();
            }
            let decided = timeline.play().map_err(|error| place(&error))?;
            println!("{}\t{decided}", timeline.name);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Says how many rules each file has, and what is wrong with the others.
fn check(files: &[PathBuf], lenient: bool, json: bool) -> Result<ExitCode, Box<dyn Error>> {
    let mut code = ExitCode::SUCCESS;
    for file in files {
        let (count, wrong) = match Rules::parse_lenient(&read_file(file)?) {
            Ok((rules, skipped)) => (Some(rules.count()), skipped),
            Err(error) => (None, vec![error]),
        };
        let is_taken = wrong.is_empty() || lenient && count.is_some();
        if !is_taken {
            code = ExitCode::FAILURE;
        }
        for error in &wrong {
            eprintln!("{}: {error}", file.display());
        }
        let wrong: Vec<String> = wrong.iter().map(ToString::to_string).collect();
        match count {
            _ if json => println!(
                "{}",
                serde_json::json!({ "file": file, "rules": count, "skipped": wrong })
            ),
            Some(count) => println!("{}: {count} rules", file.display()),
            None => {}
        }
    }
    Ok(code)
}
