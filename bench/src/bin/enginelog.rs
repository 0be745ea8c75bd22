//! Compares a log in an external store with a single durable transaction of that store, in
//! alternating rounds. Commands have 100 bytes, and are sent both one at a time and concurrently.
//!
//! ```text
//! enginelog --url etcd://127.0.0.1:2379/bench --rounds 5
//! ```
#![allow(clippy::unwrap_used, reason = "a benchmark")]

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use diwan_storage_external_protocol::{Reply, Request};
use diwan_storage_external_runtime::{Address, Client, Host, LogOptions, Options};
use diwan_storage_log::provider::{ExternalLog, Kind};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use tokio::sync::Notify;
use tokio::task::LocalSet;

#[derive(Parser)]
struct Arguments {
    /// URL of the external log store
    #[arg(long)]
    url: Address,
    /// Rounds of each measurement
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Commands in flight
    #[arg(long, default_value_t = 1024)]
    in_flight: usize,
}

const COMMAND_BYTES: usize = 100;

/// A state machine that ignores all commands.
struct NoOpStateMachine;

impl StateMachine for NoOpStateMachine {
    fn apply(&mut self, _: Command<'_>) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        Box::new(|_| Ok(()))
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments = Arguments::parse();
    LocalSet::new().run_until(run_benchmark(arguments)).await;
}

/// Measures, in each round, a bare store transaction, sequential commands and concurrent commands.
/// Prints each round and the medians.
async fn run_benchmark(arguments: Arguments) {
    let timeout = Duration::from_secs(5);
    let client = Client::connect(&arguments.url, timeout).await.unwrap();
    let baseline_log = format!("own-{}", std::process::id());
    let term = take_ownership(&client, &baseline_log).await;

    let host = start_host(&client).await;
    let (_, log) = host.logs().next().unwrap();
    while !host.status()[0].leading {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    let duration = Duration::from_secs(arguments.seconds);
    let mut transaction_medians = Vec::new();
    let mut sequential_medians = Vec::new();
    let mut concurrent_rates = Vec::new();
    for _ in 0..arguments.rounds {
        // The baseline is a heartbeat of the log's owner, which is one durable transaction.
        let mut latencies = Vec::new();
        let started = Instant::now();
        while started.elapsed() < duration {
            let sent_at = Instant::now();
            let outcome = client
                .call(&baseline_log, Request::Beat { term })
                .await
                .unwrap();
            assert_eq!(outcome, Reply::Done);
            latencies.push(sent_at.elapsed());
        }

        let transaction_median = median(latencies);

        let counts_before = host.status()[0].counts;
        let sequential_median = median(keep_commands_in_flight(&log, 1, duration).await.1);

        let started = Instant::now();
        let (applied, latencies) =
            keep_commands_in_flight(&log, arguments.in_flight, duration).await;
        let rate = applied as f64 / started.elapsed().as_secs_f64();
        let counts_after = host.status()[0].counts;
        let blocks = counts_after.applied.0 - counts_before.applied.0;

        println!(
            "store transaction p50 {:.0} us; one in flight p50 {:.0} us = {:.2}x; {} in \
             flight {rate:.0}/s, p50 {:.1} ms, {blocks} blocks",
            to_micros(transaction_median),
            to_micros(sequential_median),
            to_micros(sequential_median) / to_micros(transaction_median),
            arguments.in_flight,
            to_micros(median(latencies)) / 1000.0,
        );

        transaction_medians.push(transaction_median);
        sequential_medians.push(sequential_median);
        concurrent_rates.push(rate);
    }

    concurrent_rates.sort_by(f64::total_cmp);
    println!(
        "medians: store transaction {:.0} us, one in flight {:.0} us = {:.2}x, {} in flight {:.0}/s",
        to_micros(median(transaction_medians.clone())),
        to_micros(median(sequential_medians.clone())),
        to_micros(median(sequential_medians)) / to_micros(median(transaction_medians)),
        arguments.in_flight,
        concurrent_rates[concurrent_rates.len() / 2],
    );

    host.stop(Duration::from_secs(1)).await;
}

/// Opens `log` in the store and becomes its owner. Returns the term.
async fn take_ownership(client: &Client, log: &str) -> u64 {
    client.open(log).await.unwrap();

    let Reply::Head(head) = client.call(log, Request::Look).await.unwrap() else {
        panic!("expected a Head reply");
    };
    let take = Request::Take {
        seen: head.seen,
        owner: "v1 0 1000 bench".to_owned(),
    };
    let Reply::Taken { term } = client.call(log, take).await.unwrap() else {
        panic!("cannot take ownership of the log");
    };
    term
}

/// Starts a single-node host with one new log, whose state machine ignores all commands.
async fn start_host(client: &Client) -> Host {
    let name = format!("log-{}", std::process::id());
    let options = Options {
        node: "bench".to_owned(),
        members: vec!["bench".to_owned()],
        lease: Duration::from_secs(3),
        lease_reads: false,
        snapshot_log_bytes: 64 << 20,
        snapshot_bytes_max: 1 << 30,
        seed: u64::from(std::process::id()),
    };

    let log = LogOptions {
        name,
        plain: false,
        machine: Box::new(|| Box::new(NoOpStateMachine)),
    };
    let on_failure = |reason: String| panic!("{reason}");
    Host::start(client.clone(), options, vec![log], on_failure)
        .await
        .unwrap()
}

/// Keeps `in_flight` commands in flight for `duration`. Returns the number of applied commands and
/// the latency of each.
async fn keep_commands_in_flight(
    log: &Rc<dyn ExternalLog>,
    in_flight: usize,
    duration: Duration,
) -> (u64, Vec<Duration>) {
    struct LoadState {
        log: Rc<dyn ExternalLog>,
        deadline: Instant,
        outstanding: Cell<usize>,
        latencies: RefCell<Vec<Duration>>,
        finished: Notify,
    }

    /// Proposes a command. Its commit proposes the next one, until the deadline.
    fn propose_next(run: Rc<LoadState>) {
        let sent_at = Instant::now();
        let log = run.log.clone();
        let command = Bytes::from(vec![7; COMMAND_BYTES]);
        let on_committed = move |result: Result<_, _>| {
            let _committed: diwan_storage_log::Committed = result.unwrap();
            run.latencies.borrow_mut().push(sent_at.elapsed());
            if Instant::now() < run.deadline {
                return propose_next(run);
            }

            run.outstanding.set(run.outstanding.get() - 1);
            if run.outstanding.get() == 0 {
                run.finished.notify_one();
            }
        };
        log.propose(Kind::Command, command, Box::new(on_committed));
    }

    let run = Rc::new(LoadState {
        log: log.clone(),
        deadline: Instant::now() + duration,
        outstanding: Cell::new(in_flight),
        latencies: RefCell::default(),
        finished: Notify::new(),
    });

    for _ in 0..in_flight {
        propose_next(run.clone());
    }
    run.finished.notified().await;

    let latencies = run.latencies.take();
    (latencies.len() as u64, latencies)
}

fn median(mut durations: Vec<Duration>) -> Duration {
    durations.sort();
    durations[durations.len() / 2]
}

fn to_micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}
