//! Measures the cost of spans for the application that records them and for the node that decodes
//! them. `bench/spans` has the comparison with OpenTelemetry's SDK.

use std::hint::black_box;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use diwan::trace::{CallDetails, Ended, Kind, Operation, Options, ResultCode, SpanContext, Tracer};
use diwan_core_call::{Outcome, Record, now_ns};
use diwan_wire_otlp::{ExportTraceServiceRequest, KeyValue, ResourceSpans, Span};
use prost::Message as _;

const ROUNDS: usize = 9;
const ROUND_DURATION: Duration = Duration::from_millis(300);
/// Spans per request.
const SPANS: usize = 1_000;
/// Number of spans between pauses, in which the exporter drains the ring buffer.
const BATCH: u32 = 256;
/// Number of calls written to a digest log.
const CALLS: u32 = 200_000;

static BOOK: Operation = Operation::new("book");

/// Records a span with 4 attributes, including both clock reads.
fn record_span() {
    let work = || {
        for key in ["a", "b", "c", "d"] {
            diwan::trace::set(key, 7);
        }
    };
    BOOK.run_blocking(work, |()| false);
}

/// Connects the tracer to a server that closes every connection. Spans are queued until the queue
/// overflows, and then counted as dropped.
fn connect_to_closing_server(
    tracer: &Tracer,
    options: impl FnOnce(Options) -> Options,
) -> std::io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let options = options(Options::new(listener.local_addr()?.to_string(), "bench"));
    std::thread::spawn(move || listener.incoming().for_each(drop));
    tracer.connect(Options {
        keep_one_in: 0,
        ..options
    })
}

fn main() -> std::io::Result<()> {
    connect_to_closing_server(Tracer::global(), |options| options)?;
    measure_span_recording();
    measure_digest_log()?;
    measure_span_decoding();
    Ok(())
}

/// Measures the time that an application spends on recording a span. It pauses between batches, so
/// that the exporter can drain the ring buffer.
fn measure_span_recording() {
    print_median("record a span with 4 attributes", || {
        let mut spent = Duration::ZERO;
        let mut span_count = 0;
        while spent < ROUND_DURATION / 10 {
            sleep(Duration::from_millis(2));
            let started = Instant::now();
            (0..BATCH).for_each(|_| record_span());
            spent += started.elapsed();
            span_count += BATCH;
        }
        spent.as_nanos() as f64 / f64::from(span_count)
    });
}

/// Measures the time that a node spends on decoding an OTLP span with 8 attributes.
fn measure_span_decoding() {
    let span = |number: usize| Span {
        trace_id: vec![number as u8; 16].into(),
        span_id: vec![number as u8; 8].into(),
        name: "book".to_owned(),
        start_time_unix_nano: 1,
        end_time_unix_nano: 2,
        attributes: (0..8)
            .map(|key| KeyValue::text(&format!("attribute.{key}"), "some value"))
            .collect(),
        ..Span::default()
    };

    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans::new(
            Default::default(),
            (0..SPANS).map(span).collect(),
        )],
    };
    let bytes = bytes::Bytes::from(request.encode_to_vec());
    println!("a span has {} bytes", bytes.len() / SPANS);

    print_median("decode an OTLP span", || {
        let started = Instant::now();
        let mut span_count = 0;
        while started.elapsed() < ROUND_DURATION {
            black_box(diwan_wire_otlp::read_protobuf(bytes.clone()).is_ok());
            span_count += SPANS;
        }
        started.elapsed().as_nanos() as f64 / span_count as f64
    });
}

/// Prints the median of several rounds.
fn print_median(label: &str, mut round: impl FnMut() -> f64) {
    let mut rounds: Vec<f64> = (0..ROUNDS).map(|_| round()).collect();
    rounds.sort_by(f64::total_cmp);
    println!("{label}: {:.0} ns", rounds[ROUNDS / 2]);
}

/// Measures the CPU time that a digest log adds to a call, in alternating rounds with and without
/// the log. The clock reads that time the phases of a call are not included.
fn measure_digest_log() -> std::io::Result<()> {
    let directory = std::env::temp_dir().join(format!("diwan-spans-{}", std::process::id()));
    let micros = |us| Some(Duration::from_micros(us));
    // Returns the CPU time per call, with digest logs in the directory `logs` or without any.
    let measure_cost = |logs: Option<PathBuf>| {
        let tracer = Tracer::default();
        let has_logs = logs.is_some();
        connect_to_closing_server(&tracer, |options| Options { logs, ..options })?;
        let service: Arc<str> = "x.Teller:1.0".into();
        let method: Arc<str> = "x.Teller#pay()".into();

        let cpu_before = cpu_ns();
        for number in 0..CALLS {
            let started_ns = now_ns();
            let details = has_logs.then(|| {
                Box::new(CallDetails {
                    route: "DIRECT",
                    local: "127.0.0.1:35350".parse().ok(),
                    request_bytes: Some(819),
                    response_bytes: Some(176),
                    filters: micros(144),
                    selection: micros(37),
                    connection: micros(0),
                    serialization: micros(128),
                    deserialization: micros(2_051),
                    ..CallDetails::here("sync")
                })
            });

            let ended = Ended {
                context: Arc::new(SpanContext::root(started_ns)),
                kind: Kind::Client,
                service: service.clone(),
                method: method.clone(),
                record: Record {
                    began_ns: started_ns,
                    ended_ns: started_ns + 1_000_000,
                    outcome: Outcome::Done,
                },
                result: ResultCode::Success,
                remote: "127.0.0.1:12200".parse().ok(),
            };
            tracer.ended_in_detail(ended, details);

            // Pause regularly, so that the background thread can write the queued calls.
            if number % 50_000 == 49_999 {
                sleep(Duration::from_millis(1_200));
            }
        }
        Ok::<f64, std::io::Error>((cpu_ns() - cpu_before) as f64 / f64::from(CALLS))
    };

    let mut rounds = Vec::new();
    for _ in 0..5 {
        rounds.push(measure_cost(Some(directory.clone()))? - measure_cost(None)?);
    }

    rounds.sort_by(f64::total_cmp);
    println!(
        "digest log: {:.0} ns per call ({:.0} to {:.0})",
        rounds[2], rounds[0], rounds[4]
    );
    std::fs::remove_dir_all(directory)
}

/// Returns the CPU time of all threads of this process, in nanoseconds.
fn cpu_ns() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use diwan_bench::counting::{CountingAllocator, count_allocations, thread_allocations};

    use super::*;

    #[global_allocator]
    static COUNTING: CountingAllocator = CountingAllocator;

    #[test]
    fn recording_a_span_does_not_allocate() {
        connect_to_closing_server(Tracer::global(), |options| options).unwrap();
        // The first spans allocate the thread's ring buffers.
        (0..10).for_each(|_| record_span());
        count_allocations(true);
        let before = thread_allocations();
        (0..500).for_each(|_| record_span());
        assert_eq!(thread_allocations() - before, 0);
    }
}
