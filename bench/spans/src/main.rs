//! Measures the CPU time that a thread spends to record a span with 4 attributes, with Diwan and
//! with OpenTelemetry's SDK in alternating rounds. Run it with `cargo run --release`.

use std::net::TcpListener;
use std::thread::sleep;
use std::time::{Duration, Instant};

use diwan_app_trace::{Operation, Options, Tracer, TracingLayer};
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span as _, Tracer as _, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use rustix::time::{ClockId, clock_gettime};
use tracing_subscriber::layer::SubscriberExt as _;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of spans between pauses. Both implementations have short queues, so the exporter needs
/// time to drain them.
const BATCH: u32 = 256;
const PAUSE: Duration = Duration::from_millis(2);
const BATCHES: u32 = 200;
const ROUNDS: usize = 9;

static BOOK: Operation = Operation::new("book");

/// An exporter that discards all spans.
#[derive(Debug)]
struct Nowhere;

impl SpanExporter for Nowhere {
    async fn export(&self, _: Vec<SpanData>) -> OTelSdkResult {
        Ok(())
    }
}

/// Returns the CPU time of this thread, which excludes the time when other threads run on its core.
fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the median time per call over many short batches. Most short batches are not interrupted
/// by other processes.
fn time(one: &dyn Fn()) -> f64 {
    let batch = |_| {
        sleep(PAUSE);
        let began = cpu();
        (0..BATCH).for_each(|_| one());
        (cpu() - began).as_nanos() as f64 / f64::from(BATCH)
    };
    let mut batches: Vec<f64> = (0..BATCHES).map(batch).collect();
    batches.sort_by(f64::total_cmp);
    batches[batches.len() / 2]
}

/// Compares the cost of a span with four attributes in Diwan and in OpenTelemetry's SDK, both
/// directly and through `tracing`.
fn main() -> std::io::Result<()> {
    // This listener never responds, so spans are queued until the queue overflows, and then counted
    // as dropped.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    Tracer::global().connect(Options {
        keep_one_in: 0,
        ..Options::new(silent.local_addr()?.to_string(), "bench")
    })?;
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(Nowhere)
        .build();
    let tracer = provider.tracer("bench");
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("bench"));
    let by_opentelemetry = tracing::Dispatch::new(tracing_subscriber::registry().with(layer));
    let by_diwan = tracing::Dispatch::new(tracing_subscriber::registry().with(TracingLayer));
    let traced = || tracing::info_span!("book", a = 7, b = 7, c = 7, d = 7).in_scope(|| ());
    let cases: [(&str, &dyn Fn()); 5] = [
        ("diwan: operation", &|| {
            let work = || {
                ["a", "b", "c", "d"]
                    .into_iter()
                    .for_each(|key| diwan_app_trace::set(key, 7))
            };
            BOOK.run_blocking(work, |()| false);
        }),
        ("opentelemetry", &|| {
            let mut span = tracer.start("book");
            for key in ["a", "b", "c", "d"] {
                span.set_attribute(KeyValue::new(key, 7));
            }
            span.end();
        }),
        ("diwan: tracing span", &|| {
            tracing::dispatcher::with_default(&by_diwan, traced)
        }),
        ("tracing-opentelemetry", &|| {
            tracing::dispatcher::with_default(&by_opentelemetry, traced)
        }),
        ("two clock reads", &|| {
            std::hint::black_box((Instant::now(), Instant::now()));
        }),
    ];
    // The optional arguments are a prefix that selects cases by name, and the number of rounds.
    let wanted = std::env::args().nth(1).unwrap_or_default();
    let cases = cases
        .into_iter()
        .filter(|(name, _)| name.starts_with(&wanted));
    let cases: Vec<_> = cases.collect();
    let mut found = vec![Vec::new(); cases.len()];
    let rounds = std::env::args()
        .nth(2)
        .and_then(|rounds| rounds.parse().ok());

    // The cases alternate, so that a slow period of the host affects all of them.
    for _ in 0..rounds.unwrap_or(ROUNDS) {
        for ((_, one), times) in cases.iter().zip(&mut found) {
            times.push(time(one));
        }
    }
    for ((name, _), mut times) in cases.iter().zip(found) {
        times.sort_by(f64::total_cmp);
        println!(
            "{name}: {:.0} ns ({:.0} to {:.0})",
            times[times.len() / 2],
            times[0],
            times[times.len() - 1]
        );
    }
    Ok(())
}
