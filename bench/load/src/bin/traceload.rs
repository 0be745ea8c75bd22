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
use diwan_load::BoxError;
use diwan_load::histogram::Histogram;
use diwan_load::http::Connection;
use diwan_load::process;
use diwan_load::spans::{SERVICES, export_request, trace_id};
use diwan_wire_otlp::to_hex;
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
    match run_benchmark(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run_benchmark(arguments: &Arguments) -> Result<(), BoxError> {
    let cpu = process::cpu_us(arguments.pid)?;
    let started = Instant::now();
    let bytes = arguments.data.as_deref().map_or(0, directory_size);
    let senders: Vec<_> = (0..arguments.connections)
        .map(|sender| {
            let arguments = arguments.clone();
            thread::spawn(move || send_traces(&arguments, sender))
        })
        .collect();

    for sender in senders {
        let result = sender.join().map_err(|_| "a thread panicked".to_owned())?;
        result.map_err(|error| format!("{}: {error}", arguments.otlp))?;
    }

    let elapsed_s = started.elapsed().as_secs_f64();
    let cpu = process::cpu_us(arguments.pid)? - cpu;
    let spans = arguments.spans as f64;
    println!(
        "{:.0} spans/s stored and synced, {:.2} us of node CPU each: {:.0} spans/s per core; {:.0} MiB",
        spans / elapsed_s,
        cpu as f64 / spans,
        spans / (cpu as f64 / 1e6),
        process::rss_mb(arguments.pid)?
    );

    if let Some(data) = &arguments.data {
        let bytes = directory_size(data).saturating_sub(bytes);
        println!("{:.1} bytes per span", bytes as f64 / spans);
    }

    measure_queries(arguments)
}

/// Sends this connection's share of the traces.
fn send_traces(arguments: &Arguments, sender: u64) -> std::io::Result<()> {
    let mut connection = Connection::open(&arguments.otlp)?;
    let headers = "Content-Type: application/x-protobuf\r\n";
    let traces = arguments.spans / SERVICES.len() as u64;
    let traces_per_batch = (arguments.batch / SERVICES.len() as u64).max(1);
    let mut trace = sender * traces_per_batch;

    while trace < traces {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos() as u64;
        let body =
            export_request(trace..(trace + traces_per_batch).min(traces), now).encode_to_vec();
        connection.send("POST /v1/traces", headers, &body)?;
        trace += traces_per_batch * arguments.connections;
    }
    Ok(())
}

fn directory_size(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).into_iter().flatten();
    files
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
        .sum()
}

fn measure_queries(arguments: &Arguments) -> Result<(), BoxError> {
    if arguments.questions == 0 {
        return Ok(());
    }

    let describe_error = |error: std::io::Error| format!("{}: {error}", arguments.jaeger);
    let mut connection = Connection::open(&arguments.jaeger).map_err(describe_error)?;
    let traces = (arguments.spans / SERVICES.len() as u64).max(1);

    let mut measure = |label: &str, path: &dyn Fn(u64) -> String| {
        let mut latencies = Histogram::new();
        for query_number in 0..arguments.questions {
            let started = Instant::now();
            connection
                .send(&format!("GET {}", path(query_number)), "", b"")
                .map_err(describe_error)?;
            latencies.record(started.elapsed().as_nanos() as u64);
        }

        println!(
            "{label}: p50 {:.2} ms, p99 {:.2} ms",
            latencies.quantile_us(0.5) / 1e3,
            latencies.quantile_us(0.99) / 1e3
        );
        Ok::<(), BoxError>(())
    };

    measure("trace by ID", &|query_number| {
        let trace = query_number.wrapping_mul(7_919) % traces;
        format!("/api/traces/{}", to_hex(&trace_id(trace)))
    })?;

    measure("search by service and attribute", &|query_number| {
        let customer = query_number.wrapping_mul(7_919) % 10_000;
        format!("/api/traces?service=bank&tag=customer:C{customer}&limit=20")
    })
}
