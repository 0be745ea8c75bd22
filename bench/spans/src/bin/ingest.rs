//! Measures the CPU time that a node spends on an OTLP span, without the network. It measures
//! decoding alone, and then decoding, storing and syncing. Times cover all threads of the process.
//!
//! ```text
//! cargo run --release --bin ingest [ROUNDS]
//! ```

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use diwan_load::spans::SERVICES;
use diwan_service_trace::store::{Retention, SpanBatch, SpanStore};
use prost::Message as _;
use rustix::time::{ClockId, clock_gettime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of concurrent requests, which simulates as many connections.
const REQUESTS: u64 = 8;
const TURNS: u64 = 10;
/// Traces per request. Each trace has one span per service.
const TRACES: u64 = 1_000;
const ROUNDS: usize = 7;

/// Builds the same request as `traceload`.
fn request(number: u64) -> Bytes {
    let traces = number * TRACES..(number + 1) * TRACES;
    diwan_load::spans::export_request(traces, 1_700_000_000_000_000_000 + number)
        .encode_to_vec()
        .into()
}

/// Returns the CPU time of all threads of this process, in nanoseconds.
fn cpu_ns() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e9 + time.tv_nsec as f64
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rounds = std::env::args()
        .nth(1)
        .and_then(|rounds| rounds.parse().ok())
        .unwrap_or(ROUNDS);
    let requests: Vec<Bytes> = (0..REQUESTS * TURNS).map(request).collect();
    let spans = (REQUESTS * TURNS * TRACES * SERVICES.len() as u64) as f64;
    let directory = std::env::temp_dir().join(format!("diwan-ingest-{}", std::process::id()));
    let retention = Retention {
        keep: Duration::from_secs(u32::MAX.into()),
        bytes_max: 1 << 30,
    };
    let mut decoded = Vec::new();
    let mut stored = Vec::new();
    for round in 0..rounds {
        // Decode only.
        let began = cpu_ns();
        for one in &requests {
            black_box(SpanBatch::from_protobuf(one)?);
        }
        decoded.push((cpu_ns() - began) / spans);

        // Decode and store, with `REQUESTS` concurrent requests in each turn.
        let store = SpanStore::open(directory.join(round.to_string()), retention)?;
        let began = cpu_ns();
        for turn in requests.chunks(REQUESTS as usize) {
            let mut adding = tokio::task::JoinSet::new();
            for one in turn {
                let batch = SpanBatch::from_protobuf(one)?;
                let store = store.clone();
                adding.spawn(async move { store.add_batch(batch).await });
            }
            while let Some(added) = adding.join_next().await {
                added??;
            }
        }
        stored.push((cpu_ns() - began) / spans);
        if round == 0 {
            println!("{:.1} bytes per span", store.size().bytes as f64 / spans);
        }
        store.stop();
        std::fs::remove_dir_all(directory.join(round.to_string()))?;
    }
    std::fs::remove_dir_all(&directory)?;

    // Print the median and the range of the rounds.
    for (what, mut each) in [("decoded", decoded), ("decoded, stored and synced", stored)] {
        each.sort_by(f64::total_cmp);
        let ns = each[each.len() / 2];
        println!(
            "{what}: {ns:.0} ns per span ({:.0} to {:.0}), {:.0} spans/s per core",
            each[0],
            each[each.len() - 1],
            1e9 / ns
        );
    }
    Ok(())
}
