//! `diwan trace`: finds and draws traces.

use std::collections::VecDeque;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use diwan::trace::{Followed, Follower};
use diwan_admin::observe::{Trace, TraceQuery, TraceSummary};
use serde_json::{Value, json};

use crate::operator::{Api, Cell as _, Node, Request, printable};
use crate::table::table;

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
    /// Builds the request for traces that were received within `received`, or at any time.
    fn request<'a>(&self, api: Api<'a>, received: Option<Duration>) -> Request<'a> {
        // In `--slow 200ms`, clap takes the duration for a condition.
        let (durations, conditions): (Vec<_>, _) =
            self.conditions.iter().cloned().partition(|word| {
                self.slow.is_some()
                    && word.starts_with(|first: char| first.is_ascii_digit())
                    && !word.contains(['=', '<', '>'])
            });
        let query = TraceQuery {
            service: self.service.clone(),
            operation: self.operation.clone(),
            error: self.error.then_some(true),
            slow: durations.first().or(self.slow.as_ref()).cloned(),
            since: self.since.clone(),
            came: received.map(|within| format!("{}ms", within.as_millis())),
            conditions,
            ..TraceQuery::default()
        };
        // Released nodes reject the other parameters of a `ListQuery` on this route.
        let limit = json!({ "limit": self.limit });
        api.get(&["traces"]).query(&query).query(&limit)
    }
}

pub(crate) fn run(arguments: TraceArguments) -> Result<ExitCode, Box<dyn Error>> {
    let api = arguments.node.api("/observe/v1", 60_000);
    match arguments.command {
        TraceCommand::Find(filter) => filter.request(api, None).print(lines),
        TraceCommand::Show { id, attributes } => {
            let request = api.get(&["traces", &id]);
            request.print(|trace| draw(&trace, attributes))
        }
        TraceCommand::Tail(filter) => tail(api, &filter),
        TraceCommand::Follow {
            directory,
            to,
            once,
        } => follow(&directory, &to, once),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn tail(api: Api<'_>, filter: &SpanFilter) -> Result<(), Box<dyn Error>> {
    let mut polled = Instant::now();
    let mut found: Vec<Value> = filter.request(api, None).fetch()?;
    let mut seen: VecDeque<String> = VecDeque::new();
    loop {
        for json in found.drain(..).rev() {
            let trace: TraceSummary = serde_json::from_value(json.clone())?;
            if seen.contains(&trace.trace) {
                continue;
            }
            if api.node.json {
                println!("{json}");
            } else {
                println!("{}", row(&trace).join("  "));
            }
            seen.truncate(SEEN_MAX);
            seen.push_front(trace.trace);
        }
        std::thread::sleep(PAUSE);
        // Select by arrival, because a slow call starts long before it is reported. The windows
        // overlap, because some spans were still being written during the last poll.
        let (now, window) = (Instant::now(), polled.elapsed() + PAUSE);
        match filter.request(api, Some(window)).fetch() {
            Ok(new) => (found, polled) = (new, now),
            Err(error) => eprintln!("{error}; trying again"),
        }
        if found.len() >= filter.limit.max(1) as usize {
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

fn row(trace: &TraceSummary) -> Vec<String> {
    let began = jiff::Timestamp::from_nanosecond(trace.start_ns.into()).unwrap_or_default();
    vec![
        trace.trace.clone(),
        format!("{began:.3}"),
        duration(trace.duration_ns),
        trace.spans.cell(),
        trace.errors.cell(),
        printable(&trace.service),
        printable(&trace.operation),
    ]
}

fn lines(traces: Vec<TraceSummary>) -> String {
    let heading = Vec::from_iter("trace began took spans errors service operation".split(' '));
    table(&heading, &traces.iter().map(row).collect::<Vec<_>>())
}

fn duration(ns: u64) -> String {
    match ns {
        ..1_000_000 => format!("{} us", ns / 1_000),
        1_000_000..10_000_000_000 => format!("{:.1} ms", ns as f64 / 1e6),
        _ => format!("{:.1} s", ns as f64 / 1e9),
    }
}

/// Draws a waterfall: one line per span, with a bar on the time axis and indented by depth.
fn draw(trace: &Trace, with_attributes: bool) -> String {
    const WIDTH: usize = COLUMNS as usize;
    let (spans, errors, took) = (trace.spans.len(), trace.errors, duration(trace.duration_ns));
    let mut text = format!("{}: {spans} spans, {errors} errors, {took}\n", trace.trace);
    // Rounding down keeps the last span visible.
    let whole = u128::from(trace.duration_ns.max(1));
    let column = |ns: u64| (u128::from(ns) * u128::from(COLUMNS) / whole).min(COLUMNS.into());
    for span in &trace.spans {
        let from = span.start_ns.saturating_sub(trace.start_ns);
        let start = (column(from) as usize).min(WIDTH - 1);
        let end = column(from.saturating_add(span.duration_ns)) as usize;
        let bar = " ".repeat(start) + &"█".repeat(end.saturating_sub(start).max(1));
        let (took, indent) = (
            duration(span.duration_ns),
            "  ".repeat(span.depth.min(40) as usize),
        );
        let orphan = if span.orphan { "(parent missing) " } else { "" };
        let error = if span.error { "ERROR " } else { "" };
        let mut label = format!("{orphan}{error}{} {}", span.service, span.name);
        if let Some(message) = &span.message {
            label += &format!(": {message}");
        }
        text += &format!("{bar:<WIDTH$}│{took:>10} {indent}{}\n", printable(&label));
        for (key, value) in span.attributes.iter().filter(|_| with_attributes) {
            let attribute = printable(&format!("{key} = {}", value.cell()));
            text += &format!("{}{indent}{attribute}\n", " ".repeat(WIDTH + 14));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_trace_is_a_waterfall() {
        let trace = r#"{"trace": "ab", "duration_ns": 32000000, "errors": 1, "spans": [
            {"service": "shop", "name": "pay\u001b", "duration_ns": 32000000},
            {"depth": 1, "service": "bank", "name": "debit", "start_ns": 16000000,
             "duration_ns": 8000000, "error": true}]}"#;
        let expected = "\
ab: 2 spans, 1 errors, 32.0 ms
████████████████████████████████│   32.0 ms shop pay\u{fffd}
                ████████        │    8.0 ms   ERROR bank debit
";
        assert_eq!(
            super::draw(&serde_json::from_str(trace).unwrap(), false),
            expected
        );
    }
}
