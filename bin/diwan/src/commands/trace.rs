//! `diwan trace`: finds the traces that a node keeps, and draws them.

use std::collections::VecDeque;
use std::error::Error;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use diwan::trace::{Followed, Follower};
use hyper::Method;
use serde_json::Value;

use crate::operator::{self, Node, cell, encoded, list, printable};
use crate::table::table;

const TIMEOUT: Duration = Duration::from_secs(60);
/// How often `tail` looks.
const PAUSE: Duration = Duration::from_secs(1);
/// Traces that `tail` remembers to have printed.
const SEEN_MAX: usize = 5_000;
/// Width of the time line.
const COLUMNS: u64 = 32;

pub(crate) const HELP: &str = "\
Examples:
  diwan trace find --error --since 1h                     what failed within the last hour
  diwan trace find --service shop --slow 'amount > 1000'  calls of the shop that took more than a second, with such an attribute
  diwan trace show 5b8efff798038103d269b633813fc60c       a trace as a waterfall
  diwan trace tail --error                                failures as they come
  diwan trace follow logs/tracelog                        calls of a Java program, out of the logs that SOFATracer writes

Exit codes: 0 done, 1 refused or not answered, 2 command line.";

#[derive(Args)]
pub(crate) struct TraceArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: TraceCommand,
}

#[derive(Subcommand)]
enum TraceCommand {
    /// List the newest traces with a span that is as wanted
    Find(SpanFilter),
    /// Draw a trace
    Show {
        /// Up to 32 hexadecimal digits
        id: String,
        /// With all attributes
        #[arg(long)]
        attributes: bool,
    },
    /// Print traces as they come, until it is stopped
    Tail(SpanFilter),
    /// Send a node the calls in the digest logs of SOFATracer, those that come too, until it is stopped
    Follow {
        /// Where they are: `tracelog`
        directory: PathBuf,
        /// The node's port for OTLP over HTTP
        #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:4318")]
        to: String,
        /// Stop when all that is there now was sent
        #[arg(long)]
        once: bool,
    },
}

/// What one span of a trace has to be.
#[derive(Args)]
struct SpanFilter {
    /// Of this service
    #[arg(long)]
    service: Option<String>,
    /// With this name
    #[arg(long)]
    operation: Option<String>,
    /// It failed
    #[arg(long)]
    error: bool,
    /// It took longer than this, such as 200ms
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "1s", require_equals = true)]
    slow: Option<String>,
    /// It began within this time, such as 1h
    #[arg(long, value_name = "DURATION")]
    since: Option<String>,
    /// Traces at most
    #[arg(long, default_value_t = 20)]
    limit: u32,
    /// Conditions on its attributes: 'amount > 1000', 'http.route = /pay'
    conditions: Vec<String>,
}

impl SpanFilter {
    fn path(&self) -> String {
        let mut path = format!("/observe/v1/traces?limit={}", self.limit);
        let error = self.error.then(|| "true".to_owned());
        // `--slow 200ms`: no condition is a number with a unit.
        let is_duration = |word: &&String| {
            self.slow.is_some()
                && word.starts_with(|first: char| first.is_ascii_digit())
                && !word.contains(['=', '<', '>'])
        };
        let slow = self
            .conditions
            .iter()
            .find(is_duration)
            .or(self.slow.as_ref())
            .cloned();
        for (key, value) in [
            ("service", &self.service),
            ("operation", &self.operation),
            ("error", &error),
            ("slow", &slow),
            ("since", &self.since),
        ] {
            if let Some(value) = value {
                let _ = write!(path, "&{key}={}", encoded(value));
            }
        }
        for condition in self.conditions.iter().filter(|word| !is_duration(word)) {
            let _ = write!(path, "&where={}", encoded(condition));
        }
        path
    }
}

pub(crate) fn run(arguments: TraceArguments) -> Result<ExitCode, Box<dyn Error>> {
    let node = &arguments.node;
    let get = |path: &str, text: &dyn Fn(&Value) -> String| {
        operator::ask(node, TIMEOUT, Method::GET, path, String::new(), text)
    };
    match arguments.command {
        TraceCommand::Find(wanted) => drop(get(&wanted.path(), &|found| lines(list(found)))?),
        TraceCommand::Show { id, attributes } => {
            let path = format!("/observe/v1/traces/{}", encoded(&id));
            get(&path, &|trace| draw(trace, attributes))?;
        }
        TraceCommand::Tail(wanted) => tail(node, &wanted)?,
        TraceCommand::Follow {
            directory,
            to,
            once,
        } => follow(&directory, &to, once)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn tail(node: &Node, wanted: &SpanFilter) -> Result<(), Box<dyn Error>> {
    let find = |path: &str| operator::fetch(node, TIMEOUT, Method::GET, path, String::new());
    let (path, mut asked) = (wanted.path(), Instant::now());
    let mut found = find(&path)?;
    let mut seen: VecDeque<String> = VecDeque::new();
    loop {
        for trace in list(&found).iter().rev() {
            let id = cell(&trace["trace"]);
            if seen.contains(&id) {
                continue;
            }
            seen.truncate(SEEN_MAX);
            seen.push_front(id);
            match node.json {
                true => println!("{trace}"),
                false => println!("{}", row(trace).join("  ")),
            }
        }
        std::thread::sleep(PAUSE);
        // By when they came: a slow call has begun before many others. Some were being written at the last look.
        let (now, within_ms) = (Instant::now(), (asked.elapsed() + PAUSE).as_millis());
        match find(&format!("{path}&came={within_ms}ms")) {
            Ok(new) => (found, asked) = (new, now),
            Err(error) => {
                eprintln!("{error}; trying again");
                continue;
            }
        }
        if list(&found).len() >= wanted.limit as usize {
            eprintln!("more may have come than these: --limit shows more at a time");
        }
    }
}

fn follow(directory: &Path, to: &str, once: bool) -> Result<(), Box<dyn Error>> {
    let mut follower = Follower::new(directory, to);
    loop {
        match follower.turn() {
            Ok(followed) if once || followed != Followed::default() => {
                println!(
                    "{} calls sent, {} lines skipped",
                    followed.sent, followed.skipped
                );
            }
            Ok(_) => {}
            Err(error) if once => {
                return Err(format!("{} to {to}: {error}", directory.display()).into());
            }
            Err(error) => eprintln!("{} to {to}: {error}; trying again", directory.display()),
        }
        if once {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
}

fn row(trace: &Value) -> Vec<String> {
    let began = trace["start_ns"].as_i64().unwrap_or(0);
    let began = jiff::Timestamp::from_microsecond(began / 1_000).unwrap_or_default();
    vec![
        cell(&trace["trace"]),
        format!("{began:.3}"),
        duration(&trace["duration_ns"]),
        cell(&trace["spans"]),
        cell(&trace["errors"]),
        printable(&cell(&trace["service"])),
        printable(&cell(&trace["operation"])),
    ]
}

fn lines(traces: &[Value]) -> String {
    let rows: Vec<Vec<String>> = traces.iter().map(row).collect();
    table(
        &[
            "trace",
            "began",
            "took",
            "spans",
            "errors",
            "service",
            "operation",
        ],
        &rows,
    )
}

fn duration(ns: &Value) -> String {
    match ns.as_u64().unwrap_or(0) {
        ns if ns < 1_000_000 => format!("{} us", ns / 1_000),
        ns if ns < 10_000_000_000 => format!("{:.1} ms", ns as f64 / 1e6),
        ns => format!("{:.1} s", ns as f64 / 1e9),
    }
}

/// A line for each span: when and how long on a line of time, and below which other one.
fn draw(trace: &Value, with_attributes: bool) -> String {
    let spans = list(&trace["spans"]);
    let began = trace["start_ns"].as_u64().unwrap_or(0);
    let whole = trace["duration_ns"].as_u64().unwrap_or(0).max(1);
    let mut text = format!(
        "{}: {} spans, {} errors, {}\n",
        cell(&trace["trace"]),
        spans.len(),
        trace["errors"],
        duration(&trace["duration_ns"])
    );
    // Rounded down, so that what began last is still seen.
    let column = |ns: u64| {
        (u128::from(ns) * u128::from(COLUMNS) / u128::from(whole)).min(u128::from(COLUMNS)) as usize
    };
    for span in spans {
        let from = span["start_ns"].as_u64().unwrap_or(0).saturating_sub(began);
        let to = from.saturating_add(span["duration_ns"].as_u64().unwrap_or(0));
        let start = column(from).min(COLUMNS as usize - 1);
        let length = column(to).saturating_sub(start).max(1);
        let bar = format!("{}{}", " ".repeat(start), "█".repeat(length));
        // What is very deep stands no further to the right.
        let depth = span["depth"].as_u64().unwrap_or(0).min(40) as usize;
        let _ = writeln!(
            text,
            "{bar:<width$}│{:>10} {}{}{}{} {}{}",
            duration(&span["duration_ns"]),
            "  ".repeat(depth),
            if span["orphan"] == true {
                "(parent missing) "
            } else {
                ""
            },
            if span["error"] == true { "ERROR " } else { "" },
            printable(&cell(&span["service"])),
            printable(&cell(&span["name"])),
            match span["message"].as_str() {
                Some(message) => format!(": {}", printable(message)),
                None => String::new(),
            },
            width = COLUMNS as usize,
        );
        if with_attributes {
            for (key, value) in span["attributes"].as_object().into_iter().flatten() {
                let indent = " ".repeat(COLUMNS as usize + 14 + 2 * depth);
                let _ = writeln!(
                    text,
                    "{indent}{} = {}",
                    printable(key),
                    printable(&cell(value))
                );
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::draw;

    #[test]
    fn a_trace_is_a_waterfall() {
        let span = |depth, service, start: u64, took: u64, error| json!({ "depth": depth, "service": service, "name": "pay\u{1b}", "start_ns": start, "duration_ns": took, "error": error });
        let spans = [
            span(0, "shop", 0, 32_000_000, false),
            span(1, "bank", 16_000_000, 8_000_000, true),
        ];
        let trace = json!({ "trace": "ab", "start_ns": 0, "duration_ns": 32_000_000, "errors": 1, "spans": spans });
        let drawn = draw(&trace, false);
        let lines: Vec<&str> = drawn.lines().collect();
        assert_eq!(lines[0], "ab: 2 spans, 1 errors, 32.0 ms");
        assert_eq!(
            lines[1],
            format!("{}│   32.0 ms shop pay\u{fffd}", "█".repeat(32))
        );
        assert_eq!(
            lines[2],
            format!(
                "{}{}{}│    8.0 ms   ERROR bank pay\u{fffd}",
                " ".repeat(16),
                "█".repeat(8),
                " ".repeat(8)
            )
        );
    }
}
