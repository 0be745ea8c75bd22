//! Load generator for the trace store. It sends spans as OpenTelemetry's libraries do, and reports
//! the spans stored per second, the node's CPU time and the disk usage. It then measures the
//! latency of trace queries.
//!
//! ```text
//! traceload --pid PID [--otlp 127.0.0.1:4318] [--jaeger 127.0.0.1:16686] [--data diwan-data/observe] [--spans 1000000]
//! ```

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use diwan_load::histogram::Histogram;
use diwan_load::http::Connection;
use diwan_load::process;
use diwan_load::spans::{SERVICES, request, trace_id};
use diwan_otlp::to_hex;
use prost::Message as _;

#[derive(Clone, Parser)]
struct Arguments {
    /// Address of the node's OTLP/HTTP port
    #[arg(long, default_value = "127.0.0.1:4318")]
    otlp: String,
    /// Address of the node's Jaeger query port
    #[arg(long, default_value = "127.0.0.1:16686")]
    jaeger: String,
    /// The node's trace directory, for measuring disk usage
    #[arg(long)]
    data: Option<PathBuf>,
    /// Process ID of the node
    #[arg(long)]
    pid: u32,
    #[arg(long, default_value_t = 1_000_000)]
    spans: u64,
    /// Spans per request
    #[arg(long, default_value_t = 5_000)]
    batch: u64,
    #[arg(long, default_value_t = 8)]
    connections: u64,
    /// Number of trace lookups, and of searches
    #[arg(long, default_value_t = 1_000)]
    questions: u64,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    let (cpu, began) = (process::cpu_us(arguments.pid)?, Instant::now());
    let bytes = arguments.data.as_deref().map_or(0, bytes_in);
    let senders: Vec<_> = (0..arguments.connections)
        .map(|sender| {
            let arguments = arguments.clone();
            thread::spawn(move || send(&arguments, sender))
        })
        .collect();
    for sender in senders {
        let ended = sender.join().map_err(|_| "a thread panicked".to_owned())?;
        ended.map_err(|error| format!("{}: {error}", arguments.otlp))?;
    }
    let (passed, cpu) = (
        began.elapsed().as_secs_f64(),
        process::cpu_us(arguments.pid)? - cpu,
    );
    let spans = arguments.spans as f64;
    println!(
        "{:.0} spans/s stored and synced, {:.2} us of node CPU each: {:.0} spans/s per core; {:.0} MiB",
        spans / passed,
        cpu as f64 / spans,
        spans / (cpu as f64 / 1e6),
        process::rss_mb(arguments.pid)?
    );
    if let Some(data) = &arguments.data {
        let bytes = bytes_in(data).saturating_sub(bytes);
        println!("{:.1} bytes per span", bytes as f64 / spans);
    }
    ask(arguments)
}

/// Sends this connection's share of the traces.
fn send(arguments: &Arguments, sender: u64) -> std::io::Result<()> {
    let mut connection = Connection::open(&arguments.otlp)?;
    let headers = "Content-Type: application/x-protobuf\r\n";
    let traces = arguments.spans / SERVICES.len() as u64;
    let in_batch = (arguments.batch / SERVICES.len() as u64).max(1);
    let mut trace = sender * in_batch;
    while trace < traces {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_nanos() as u64;
        let body = request(trace..(trace + in_batch).min(traces), now).encode_to_vec();
        connection.send("POST /v1/traces", headers, &body)?;
        trace += in_batch * arguments.connections;
    }
    Ok(())
}

fn bytes_in(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).into_iter().flatten();
    files
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
        .sum()
}

fn ask(arguments: &Arguments) -> Result<(), String> {
    if arguments.questions == 0 {
        return Ok(());
    }
    let failed = |error: std::io::Error| format!("{}: {error}", arguments.jaeger);
    let mut connection = Connection::open(&arguments.jaeger).map_err(failed)?;
    let traces = (arguments.spans / SERVICES.len() as u64).max(1);
    let mut time = |what: &str, path: &dyn Fn(u64) -> String| {
        let mut took = Histogram::new();
        for question in 0..arguments.questions {
            let began = Instant::now();
            connection
                .send(&format!("GET {}", path(question)), "", b"")
                .map_err(failed)?;
            took.record(began.elapsed().as_nanos() as u64);
        }
        println!(
            "{what}: p50 {:.2} ms, p99 {:.2} ms",
            took.quantile_us(0.5) / 1e3,
            took.quantile_us(0.99) / 1e3
        );
        Ok::<(), String>(())
    };
    time("trace by ID", &|question| {
        let trace = question.wrapping_mul(7_919) % traces;
        format!("/api/traces/{}", to_hex(&trace_id(trace)))
    })?;
    time("search by service and attribute", &|question| {
        let customer = question.wrapping_mul(7_919) % 10_000;
        format!("/api/traces?service=bank&tag=customer:C{customer}&limit=20")
    })
}
