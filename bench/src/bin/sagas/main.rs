//! Measures the throughput of durable three-step sagas in one process, with a local log, real fsync
//! and 1,024 concurrent sagas. The participants run in the same process and immediately return
//! their input.
//!
//! `sagas --data DIR [--in-flight 1024] [--seconds 5] [--rounds 3]` prints one JSON line per round.
//! For one saga in a thousand, it asserts that the disk was synced before each call. This checks
//! that a participant is called only after the intent to call it is durable.
//!
//! With `--waiting N` or `--remembered N`, it prints the figures of [`memory`] instead.

mod memory;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use diwan_service_saga::engine::{Call, Config, Outcome, Status};
use diwan_service_saga::host::{self, Host, Invoker, Promise, Proposer, Shared, Start};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::{GroupOptions, NodeHandle, NodeOptions};
use serde_json::{Map, Value, json};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

const GROUP: &str = "saga";
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// One saga in this many is checked for syncs.
const CHECK_ONE_IN: u64 = 1_000;

#[derive(Parser)]
struct Arguments {
    /// Directory of the log. It is created if it is missing
    #[arg(long)]
    data: PathBuf,
    /// Number of concurrent sagas
    #[arg(long, default_value_t = 1_024)]
    in_flight: u64,
    /// Duration of a round, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Measure this number of sagas that wait for a signal
    #[arg(long)]
    waiting: Option<u64>,
    /// Measure this number of finished sagas that are remembered
    #[arg(long, conflicts_with = "waiting")]
    remembered: Option<u64>,
    /// Peer ID of the node. No other node connects to it
    #[arg(long, default_value = "127.0.0.1:18799")]
    node: PeerId,
}

/// Returns the number of disk syncs so far.
async fn sync_count(node: &NodeHandle) -> u64 {
    let metrics = node.query(|node| node.metrics()).await;
    metrics.map_or(0, |metrics| metrics.disk.sync_seconds.count)
}

/// Participants that return their input.
struct Participants {
    node: NodeHandle,
    /// For each checked saga in flight, the sync count at its start or at its latest call.
    sync_counts: Vec<AtomicU64>,
    checked_calls: AtomicU64,
}

impl Participants {
    fn sync_count_slot(&self, id: &str) -> Option<&AtomicU64> {
        let number: u64 = id.rsplit('-').next()?.parse().ok()?;
        let slot = usize::try_from(number / CHECK_ONE_IN).ok()? % self.sync_counts.len();
        number
            .is_multiple_of(CHECK_ONE_IN)
            .then(|| &self.sync_counts[slot])
    }
}

struct ParticipantInvoker(Arc<Participants>);

impl Invoker for ParticipantInvoker {
    fn invoke(&self, call: Call) -> Promise<Outcome> {
        let value = call.args.first().cloned().unwrap_or_default();
        if self.0.sync_count_slot(&call.saga).is_none() {
            return Box::pin(std::future::ready(Outcome::Value(value)));
        }

        let participants = self.0.clone();
        Box::pin(async move {
            if let Some(slot) = participants.sync_count_slot(&call.saga) {
                let now = sync_count(&participants.node).await;
                let before = slot.swap(now, Relaxed);
                assert!(
                    now > before,
                    "saga {} was called before the disk was synced",
                    call.saga
                );
                participants.checked_calls.fetch_add(1, Relaxed);
            }
            Outcome::Value(value)
        })
    }
}

fn three_step_definition() -> Value {
    let state = |number: u32| {
        let mut state = json!({
            "Type": "ServiceTask", "ServiceName": "demoService", "ServiceMethod": "foo",
            "Input": [{"fooInput": "$.[a]"}], "Output": {(format!("r{number}")): "$.#root"},
        });
        if number < 3 {
            state["Next"] = format!("S{}", number + 1).into();
        }
        state
    };

    json!({
        "Name": "three", "StartState": "S1", "Version": "1",
        "States": {"S1": state(1), "S2": state(2), "S3": state(3)},
    })
}

fn proposer(node: NodeHandle) -> Proposer {
    Arc::new(move |command: Bytes| {
        let node = node.clone();
        Box::pin(async move {
            let committed = node.propose(GROUP, command).await;
            committed
                .map(|committed| committed.answer)
                .map_err(|error| error.to_string())
        })
    })
}

async fn run_saga(host: &Host, participants: &Participants, id: String) {
    if let Some(slot) = participants.sync_count_slot(&id) {
        slot.store(sync_count(&participants.node).await, Relaxed);
    }

    let mut params = Map::new();
    params.insert("a".into(), 1.into());
    let start = Start {
        id,
        machine: "three".into(),
        params,
        ..Start::default()
    };

    let result = host.start(start, WAIT_TIMEOUT).await;
    assert!(
        result
            .as_ref()
            .is_ok_and(|result| result.status == Status::Succeeded && !result.is_running),
        "{result:?}"
    );
}

fn cpu_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = text.rsplit(')').next().unwrap_or_default();
    let ticks = fields.split_whitespace().skip(11).take(2);
    ticks
        .filter_map(|ticks| ticks.parse::<f64>().ok())
        .sum::<f64>()
        / 100.0
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    if let Some(count) = arguments.remembered {
        println!("{}", memory::measure_remembered(count)?);
        return Ok(());
    }

    let config = Config {
        // Finished sagas can be queried for a short time, as on a real node.
        retention_ms: 200,
        ..Config::default()
    };

    // Start a single-node log, and the saga engine on top of it.
    let (shared, signals) = Shared::new(config, None);
    let replica = shared.clone();
    let members = Configuration::of(vec![arguments.node.clone()]);
    let group = GroupOptions::new(GROUP, members, move || replica.machine());
    let options = NodeOptions::new(arguments.node.clone(), arguments.data.clone());
    let node = diwan_storage_runtime::start(options, vec![group])?;

    let start_host = |invoker| {
        host::start(host::Options {
            shared,
            signals,
            propose: proposer(node.clone()),
            invoker,
        })
    };

    if let Some(count) = arguments.waiting {
        let participants = Arc::<memory::PaymentParticipants>::default();
        let host = start_host(participants.clone());
        let report = memory::measure_waiting(&host, participants, count, arguments.in_flight);
        println!("{}", report.await?);
    } else {
        let participants = Arc::new(Participants {
            node: node.clone(),
            sync_counts: (0..64).map(|_| AtomicU64::new(0)).collect(),
            checked_calls: AtomicU64::new(0),
        });
        let host = start_host(Arc::new(ParticipantInvoker(participants.clone())));
        measure_throughput(&host, participants, &arguments).await?;
    }

    node.stop().await;
    Ok(())
}

async fn measure_throughput(
    host: &Host,
    participants: Arc<Participants>,
    arguments: &Arguments,
) -> Result<(), BoxError> {
    let node = &participants.node;
    host.define(String::new(), three_step_definition().to_string())
        .await?;

    for round in 0..arguments.rounds {
        let next_number = Arc::new(AtomicU64::new(0));
        let finished = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let cpu_before_s = cpu_seconds();
        let syncs_before = sync_count(node).await;
        let deadline = started + Duration::from_secs(arguments.seconds);

        // Each worker runs one saga after the other until the deadline.
        let workers = (0..arguments.in_flight).map(|_| {
            let host = host.clone();
            let participants = participants.clone();
            let next_number = next_number.clone();
            let finished = finished.clone();
            tokio::spawn(async move {
                while Instant::now() < deadline {
                    let id = format!("{round}-{}", next_number.fetch_add(1, Relaxed));
                    run_saga(&host, &participants, id).await;
                    finished.fetch_add(1, Relaxed);
                }
            })
        });

        // Collecting spawns all workers before the first one is awaited.
        for worker in workers.collect::<Vec<_>>() {
            worker.await?;
        }

        let finished = finished.load(Relaxed) as f64;
        let seconds = started.elapsed().as_secs_f64();
        let report = json!({
            "mode": "durable-sagas", "steps": 3, "in_flight": arguments.in_flight,
            "sagas_per_s": (finished / seconds).round(),
            "cpu_us": ((cpu_seconds() - cpu_before_s) * 1e6 / finished * 10.0).round() / 10.0,
            "syncs_per_s": ((sync_count(node).await - syncs_before) as f64 / seconds).round(),
            "calls_asserted": participants.checked_calls.swap(0, Relaxed),
        });
        println!("{report}");
    }

    Ok(())
}
