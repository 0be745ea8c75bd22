//! `diwan guard`: limits and circuit breakers.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_guard::{Rules, Step, Timeline};
use hyper::Method;
use serde::Deserialize as _;
use serde_json::Value;

use crate::operator::{self, Node, cell, encoded, list};
use crate::table::table;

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

const TIMEOUT: Duration = Duration::from_secs(10);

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
    let node = arguments.node;
    match arguments.action {
        Action::Replay { files, rules } => return replay(&files, rules.as_ref()),
        Action::Rules(RulesAction::Check { files, lenient }) => {
            return check(&files, lenient, node.json);
        }
        Action::Rules(action) => rules(&node, action)?,
        Action::Top { once } => loop {
            // A screen of its own each time.
            let clear = if once { "" } else { "\x1b[H\x1b[2J" };
            let show = |all: &Value| format!("{clear}{}", top(all, |_| true));
            get(&node, "/quota/v1/guarded", show)?;
            if once {
                break;
            }
            std::thread::sleep(Duration::from_secs(1));
        },
        Action::Record { resource, seconds } => record(&node, &resource, seconds)?,
        Action::Explain { resource } => {
            get(&node, "/quota/v1/guarded", |all| {
                let is_it = |one: &Value| one["resource"] == *resource;
                let reasons = list(all).iter().filter(|one| is_it(one));
                let reasons = reasons.map(|one| {
                    let why = match (one["why"].as_str(), one["refused"].as_u64()) {
                        (Some(why), _) => why.to_owned(),
                        (None, None | Some(0)) => "no call was refused in the last second".to_owned(),
                        // Sentinel's own programs do not say.
                        (None, Some(refused)) => format!("{refused} calls were refused in the last second; it does not say by which rule"),
                    };
                    format!("{} {}: {why}\n", cell(&one["app"]), cell(&one["program"]))
                });
                let reasons: String = reasons.collect();
                match reasons.is_empty() {
                    true => format!("no program has had calls of {resource} in the last second\n"),
                    false => reasons,
                }
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn get(
    node: &Node,
    path: &str,
    text: impl FnOnce(&Value) -> String,
) -> Result<Value, Box<dyn Error>> {
    operator::ask(node, TIMEOUT, Method::GET, path, String::new(), text)
}

fn top(all: &Value, is_shown: impl Fn(&Value) -> bool) -> String {
    let mut shown: Vec<&Value> = list(all).iter().filter(|one| is_shown(one)).collect();
    let number = |one: &Value, key: &str| one[key].as_u64().unwrap_or(0);
    shown.sort_by_key(|one| std::cmp::Reverse((number(one, "refused"), number(one, "pass"))));
    let rows = shown.into_iter().map(|one| {
        let keys = [
            "app", "program", "resource", "pass", "refused", "waiting", "errors", "threads",
            "shadowed",
        ];
        let mut row = operator::cells(one, &keys);
        row.push(
            one["p99_us"]
                .as_f64()
                .map_or("-".into(), |us| format!("{:.1}", us / 1e3)),
        );
        let breakers = list(&one["breakers"]).iter().map(cell);
        row.push(breakers.collect::<Vec<_>>().join(" "));
        row
    });
    let heading = [
        "application",
        "program",
        "resource",
        "passed",
        "refused",
        "waiting",
        "errors",
        "running",
        "shadow",
        "p99 ms",
        "breakers",
    ];
    table(&heading, &rows.collect::<Vec<_>>())
}

fn rules(node: &Node, action: RulesAction) -> Result<(), Box<dyn Error>> {
    let path = |app: &str| format!("/quota/v1/rules/{}", encoded(app));
    let revision = |answer: &Value| format!("revision {}\n", answer["revision"]);
    match action {
        RulesAction::List => get(node, "/quota/v1/rules", |all| {
            let all = all.as_object().into_iter().flatten();
            let rows = all.filter(|(_, one)| !one["rules"]["local"].is_null());
            let rows = rows.map(|(app, one)| vec![app.clone(), cell(&one["revision"])]);
            table(&["application", "revision"], &rows.collect::<Vec<_>>())
        })?,
        RulesAction::Get { app } => get(node, &path(&app), |one| {
            format!("{:#}\n", one["rules"]["local"][0])
        })?,
        RulesAction::History { app } => get(node, &path(&app), |one| {
            let earlier = list(&one["earlier"]).iter();
            let earlier =
                earlier.map(|one| format!("revision {}: {}\n", one[0], one[1]["local"][0]));
            earlier.collect()
        })?,
        RulesAction::Put { app, file, lenient } => {
            let text = read(&file)?;
            let place = |error| format!("{}: {error}", file.display());
            let (_, skipped) = Rules::parse_lenient(&text).map_err(place)?;
            for error in skipped {
                match lenient {
                    true => eprintln!("{}", place(error)),
                    false => return Err(place(error).into()),
                }
            }
            let body = format!("{{\"local\": {text}}}");
            operator::ask(node, TIMEOUT, Method::PUT, &path(&app), body, revision)?
        }
        RulesAction::Rollback { app, revision: to } => {
            let body = serde_json::json!({ "revision": to }).to_string();
            let path = format!("{}/rollback", path(&app));
            operator::ask(node, TIMEOUT, Method::POST, &path, body, revision)?
        }
        RulesAction::Check { .. } => Value::Null,
    };
    Ok(())
}

/// Prints a timeline for each program.
fn record(node: &Node, resource: &str, seconds: u64) -> Result<(), Box<dyn Error>> {
    let wanted = serde_json::json!({ "resource": resource, "seconds": seconds }).to_string();
    let path = "/quota/v1/recordings";
    operator::fetch(node, TIMEOUT, Method::POST, path, wanted)?;
    let path = format!("{path}?resource={}", encoded(resource));
    let mut programs: BTreeMap<(String, String), (Vec<Step>, u64)> = BTreeMap::new();
    // Programs report once a second, and learn by the answer what is wanted.
    for second in 1..=seconds + 3 {
        std::thread::sleep(Duration::from_secs(1));
        let new = operator::fetch(node, TIMEOUT, Method::GET, &path, String::new())?;
        for one in list(&new) {
            let known = programs.entry((cell(&one["app"]), cell(&one["program"])));
            let (calls, missed) = known.or_default();
            calls.extend(Vec::<Step>::deserialize(&one["calls"])?);
            *missed += one["missed"].as_u64().unwrap_or(0);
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
        let path = format!("/quota/v1/rules/{}", encoded(&app));
        // A program may have its rules from elsewhere.
        let rules = operator::fetch(node, TIMEOUT, Method::GET, &path, String::new());
        let timeline = Timeline {
            name: format!("{resource} {app} {program}"),
            epoch_ms,
            rules: rules.map_or(Value::Null, |one| one["rules"]["local"][0].clone()),
            script: calls,
            expect: None,
        };
        println!("{}", serde_json::to_string(&timeline)?);
    }
    Ok(())
}

fn read(file: &PathBuf) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

fn replay(files: &[PathBuf], rules: Option<&PathBuf>) -> Result<ExitCode, Box<dyn Error>> {
    let rules = match rules {
        None => None,
        Some(file) => {
            let text = read(file)?;
            Rules::parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
            Some(serde_json::from_str::<serde_json::Value>(&text)?)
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
        let (count, wrong) = match Rules::parse_lenient(&read(file)?) {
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
