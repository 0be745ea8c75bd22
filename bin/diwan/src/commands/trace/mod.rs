//! `diwan trace`: finds and draws traces.

mod status;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use diwan::trace::{LogTailer, TailCounts};
use diwan_core_terminal::time::{parse_millis, parse_time};
use diwan_core_terminal::{TableCell as _, format_table, replace_control_chars};
use diwan_wire_admin::observe::{self, TraceQuery, TraceSummary};
use serde_json::{Value, json};

use super::{Result, RunCommand};
use crate::api::{Api, Request};
use crate::options::{Node, with_default};
pub(super) use status::Observe;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of trace IDs that `tail_traces` remembers, so that it prints each trace once.
const SEEN_MAX: usize = 5_000;
/// Width of the time axis, in characters.
const TIME_AXIS_COLUMNS: u64 = 32;

#[derive(Args)]
#[command(mut_arg("request_timeout", with_default("1m")))]
pub(super) struct Trace {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the newest traces in which one span matches all the given filters
    #[command(alias = "find")]
    List(SpanFilter),
    /// Draw a trace as a waterfall
    #[command(alias = "show")]
    Get {
        /// Trace ID: up to 32 hexadecimal digits
        id: String,
        /// Also print the attributes of each span
        #[arg(long)]
        attributes: bool,
    },
    /// Print matching traces as they arrive
    Tail(SpanFilter),
    /// Show how many spans were received, dropped and stored
    Status,
    /// Follow SOFATracer's digest logs and send their calls to a node
    Follow {
        /// Directory of the digest logs, usually logs/tracelog
        directory: PathBuf,
        /// OTLP/HTTP address of the node
        #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:4318")]
        to: String,
        /// Exit after sending the lines that the logs contain now
        #[arg(long)]
        once: bool,
    },
}

#[derive(Args)]
struct SpanFilter {
    /// Match spans of this service
    #[arg(long)]
    service: Option<String>,
    /// Match spans with this name
    #[arg(long)]
    operation: Option<String>,
    /// Match spans that failed
    #[arg(long)]
    error: bool,
    /// Match spans that took longer than this; without a value, 1s
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "1s", require_equals = true)]
    slow: Option<String>,
    /// Match spans that started after this time, such as 1h (ago) or '2026-12-20 18:00'
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Maximum number of traces
    #[arg(long, value_name = "N", default_value = "20")]
    limit: u32,
    /// Conditions on the attributes of the span, such as 'amount > 1000' or 'http.route = /pay'
    conditions: Vec<String>,
}

impl SpanFilter {
    /// Builds the request for traces that were received within `received`, or at any time.
    fn build_request<'a>(&self, api: Api<'a>, received: Option<Duration>) -> Result<Request<'a>> {
        // In `--slow 200ms`, clap parses the duration as a condition.
        let (durations, conditions): (Vec<_>, _) =
            self.conditions.iter().cloned().partition(|word| {
                self.slow.is_some()
                    && word.starts_with(|first: char| first.is_ascii_digit())
                    && !word.contains(['=', '<', '>'])
            });

        // The node interprets a bare number, and measures a duration with its own clock.
        let (since, after) = match self.since.as_deref() {
            Some(text) if text.parse::<f64>().is_err() => match parse_millis(text) {
                Ok(ms) => (Some(format!("{ms}ms")), None),
                Err(_) => {
                    let ms =
                        parse_time(text).map_err(|error| format!("invalid --since: {error}"))?;
                    (None, Some(ms.saturating_mul(1_000_000)))
                }
            },
            _ => (self.since.clone(), None),
        };

        let query = TraceQuery {
            max_duration: None,
            service: self.service.clone(),
            operation: self.operation.clone(),
            error: self.error.then_some(true),
            slow: durations.first().or(self.slow.as_ref()).cloned(),
            since,
            after,
            came: received.map(|within| format!("{}ms", within.as_millis())),
            conditions,
            until: None,
        };

        // Released nodes reject the other parameters of a `ListQuery` on this route.
        let limit = json!({ "limit": self.limit });
        Ok(api.get(&["traces"]).query(&query).query(&limit))
    }
}

impl RunCommand for Trace {
    const ABOUT: &'static str = "Search traces and draw them";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/observe/v1");
        match self.command {
            Command::List(filter) => filter.build_request(api, None)?.print(format_traces),
            Command::Get { id, attributes } => api
                .get(&["traces", &id])
                .print(|trace| draw_waterfall(&trace, attributes)),
            Command::Status => status::print_status(api),
            Command::Tail(filter) => tail_traces(api, &filter),
            Command::Follow {
                directory,
                to,
                once,
            } => follow_digest_logs(&directory, &to, once),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn tail_traces(api: Api<'_>, filter: &SpanFilter) -> Result {
    let mut polled_at = Instant::now();
    let mut traces: Vec<Value> = filter.build_request(api, None)?.fetch()?;
    let mut seen: VecDeque<String> = VecDeque::new();

    loop {
        for json in traces.drain(..).rev() {
            let trace: TraceSummary = serde_json::from_value(json.clone())?;
            if seen.contains(&trace.trace) {
                continue;
            }

            if api.node.json {
                println!("{json}");
            } else {
                println!("{}", trace_row(&trace).join("  "));
            }
            seen.truncate(SEEN_MAX);
            seen.push_front(trace.trace);
        }

        std::thread::sleep(POLL_INTERVAL);

        // Select by arrival, because a slow call starts long before it is reported. The windows
        // overlap, because some spans were still being written during the last poll.
        let now = Instant::now();
        let window = polled_at.elapsed() + POLL_INTERVAL;
        match filter.build_request(api, Some(window))?.fetch() {
            Ok(new) => (traces, polled_at) = (new, now),
            Err(error) => eprintln!("{error}; retrying"),
        }
        if traces.len() >= filter.limit.max(1) as usize {
            eprintln!("note: some traces may have been skipped; raise --limit");
        }
    }
}

fn follow_digest_logs(directory: &Path, to: &str, once: bool) -> Result {
    let mut follower = LogTailer::new(directory, to);
    loop {
        match follower.send_new_lines() {
            Ok(followed) if once || followed != TailCounts::default() => {
                println!(
                    "{} calls sent, {} lines skipped",
                    followed.sent, followed.skipped
                );
            }
            Ok(_) => {}
            Err(error) if once => {
                return Err(format!("cannot send {} to {to}: {error}", directory.display()).into());
            }
            Err(error) => eprintln!(
                "cannot send {} to {to}: {error}; retrying",
                directory.display()
            ),
        }

        if once {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn trace_row(trace: &TraceSummary) -> Vec<String> {
    let start = jiff::Timestamp::from_nanosecond(trace.start_ns.into()).unwrap_or_default();
    vec![
        trace.trace.clone(),
        format!("{start:.3}"),
        format_duration(trace.duration_ns),
        trace.spans.cell(),
        trace.errors.cell(),
        replace_control_chars(&trace.service),
        replace_control_chars(&trace.operation),
    ]
}

fn format_traces(traces: Vec<TraceSummary>) -> String {
    let heading = Vec::from_iter("TRACE START DURATION SPANS ERRORS SERVICE OPERATION".split(' '));
    format_table(&heading, &traces.iter().map(trace_row).collect::<Vec<_>>())
}

fn format_duration(ns: u64) -> String {
    match ns {
        ..1_000_000 => format!("{} us", ns / 1_000),
        1_000_000..10_000_000_000 => format!("{:.1} ms", ns as f64 / 1e6),
        _ => format!("{:.1} s", ns as f64 / 1e9),
    }
}

/// Draws a waterfall: one line per span, with a bar on the time axis and indented by depth.
fn draw_waterfall(trace: &observe::Trace, with_attributes: bool) -> String {
    const WIDTH: usize = TIME_AXIS_COLUMNS as usize;
    let spans = trace.spans.len();
    let errors = trace.errors;
    let duration_text = format_duration(trace.duration_ns);
    let mut text = format!(
        "{}: {spans} spans, {errors} errors, {duration_text}\n",
        trace.trace
    );

    // Rounding down keeps the last span visible.
    let total_ns = u128::from(trace.duration_ns.max(1));
    let column = |ns: u64| {
        (u128::from(ns) * u128::from(TIME_AXIS_COLUMNS) / total_ns).min(TIME_AXIS_COLUMNS.into())
    };

    for span in &trace.spans {
        let offset_ns = span.start_ns.saturating_sub(trace.start_ns);
        let start = (column(offset_ns) as usize).min(WIDTH - 1);
        let end = column(offset_ns.saturating_add(span.duration_ns)) as usize;
        let bar = " ".repeat(start) + &"█".repeat(end.saturating_sub(start).max(1));

        let duration_text = format_duration(span.duration_ns);
        let indent = "  ".repeat(span.depth.min(40) as usize);
        let orphan = if span.orphan { "(parent missing) " } else { "" };
        let error = if span.error { "ERROR " } else { "" };
        let mut label = format!("{orphan}{error}{} {}", span.service, span.name);
        if let Some(message) = &span.message {
            label += &format!(": {message}");
        }

        text += &format!(
            "{bar:<WIDTH$}│{duration_text:>10} {indent}{}\n",
            replace_control_chars(&label)
        );
        for (key, value) in span.attributes.iter().filter(|_| with_attributes) {
            let attribute = replace_control_chars(&format!("{key} = {}", value.cell()));
            // Attributes are aligned with the label: after the bar, the separator and the duration.
            text += &format!("{}{indent}{attribute}\n", " ".repeat(WIDTH + 14));
        }
    }

    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn trace_is_drawn_as_a_waterfall() {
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
            super::draw_waterfall(&serde_json::from_str(trace).unwrap(), false),
            expected
        );
    }
}
