//! Repeatedly kills the leader of a message queue cluster while messages are sent and consumed. The
//! disks lose unsynced writes. No acknowledged message may be lost, neither for a consumer that
//! keeps up nor for one that reads the sealed segments afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_kills::node::{Node, address, cluster};
use diwan_kills::rewind::Losses;
use diwan_mq_client::{Consumer, Message, MqError, MqOptions, Producer};
use diwan_sim::Random;

/// Kills the leader of three nodes while messages are sent, and checks the messages that a consumer
/// receives.
#[derive(Parser)]
struct Arguments {
    /// Path of the `diwan` binary
    #[arg(long)]
    diwan: PathBuf,
    /// Library built from disk.c, which simulates power loss. Without it, a kill loses no writes
    #[arg(long)]
    disk: Option<PathBuf>,
    /// Directory for the nodes' data and logs
    #[arg(long)]
    place: PathBuf,
    /// First port of a free range. Each node uses ten ports
    #[arg(long)]
    port: u16,
    #[arg(long, default_value_t = 5)]
    kills: u32,
    /// Number of messages in flight
    #[arg(long, default_value_t = 16)]
    in_flight: u32,
    /// Object storage to which the nodes move their sealed segments, as `s3://BUCKET/PREFIX`
    #[arg(long)]
    tier: Option<String>,
    /// Random seed
    #[arg(long)]
    seed: Option<u64>,
}

const TOPIC: &str = "kills";
/// Maximum time for a new leader to start accepting messages. It allows for a slow host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// One kill in this many is a power failure of all nodes.
const POWER_FAILS_EVERY: u32 = 10;
/// Size of every 16th message. It makes the nodes seal a segment every few seconds.
const LARGE_BYTES: usize = 256 << 10;

/// The messages that were acknowledged to producers and delivered to the consumer.
#[derive(Default)]
struct MessageRecord {
    acknowledged: Mutex<BTreeSet<u64>>,
    consumed: Mutex<BTreeMap<u64, u32>>,
    refused: AtomicU64,
    next: AtomicU64,
    stops: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MessageRecord {
    fn lost(&self) -> Vec<u64> {
        let consumed = lock(&self.consumed);
        let acknowledged = lock(&self.acknowledged);
        let lost = acknowledged
            .iter()
            .filter(|number| !consumed.contains_key(number));
        lost.copied().collect()
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed(arguments.seed);
    diwan_kills::report(seed, live(&arguments, seed))
}

async fn send(producer: Producer, seen: Arc<MessageRecord>) {
    while !seen.stops.load(Relaxed) {
        let number = seen.next.fetch_add(1, Relaxed);
        let bytes = if number.is_multiple_of(16) {
            LARGE_BYTES
        } else {
            0
        };
        let body = format!("{number}{}", " ".repeat(bytes));
        match producer.send(Message::new(TOPIC, body)).await {
            Ok(_) => drop(lock(&seen.acknowledged).insert(number)),
            Err(_) => drop(seen.refused.fetch_add(1, Relaxed)),
        }
    }
}

/// Starts a consumer of `group` that counts its messages in `seen`.
async fn consume(
    group: &str,
    options: MqOptions,
    seen: Arc<MessageRecord>,
) -> Result<Consumer, MqError> {
    Consumer::start(group, options, [(TOPIC, "*")], move |message| {
        let seen = seen.clone();
        async move {
            let digits = message.body.split(|byte| *byte == b' ').next();
            let number: u64 = std::str::from_utf8(digits.unwrap_or_default())?.parse()?;
            *lock(&seen.consumed).entry(number).or_default() += 1;
            Ok(())
        }
    })
    .await
}

/// Waits until every acknowledged message has been consumed.
fn until_consumed(nodes: &[Node], seen: &MessageRecord, consumer: &str) -> Result<(), String> {
    let began = Instant::now();
    while !seen.lost().is_empty() && began.elapsed() < 2 * WAIT_TIMEOUT {
        thread::sleep(Duration::from_millis(50));
    }
    let (lost, acknowledged) = (seen.lost(), lock(&seen.acknowledged).len());
    let (count, some) = (lost.len(), &lost[..lost.len().min(10)]);
    if lost.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{count} of {acknowledged} acknowledged messages did not reach {consumer}, such as {some:?}\n{}",
        last_words(nodes)
    ))
}

fn live(arguments: &Arguments, seed: u64) -> Result<String, String> {
    let mut random = Random::new(seed);
    let place = (&*arguments.place, arguments.port);
    let tier = arguments.tier.as_ref();
    let tier = tier.map_or_else(String::new, |url| {
        format!("tier = {url:?}\ntier_local_mb = 0\n")
    });
    let config = |port| {
        format!(
            "[mq]\nname_server = \"{}\"\nbroker = \"{}\"\ngrpc = \"{}\"\n{tier}[wal]\nsegment_bytes = {}\n",
            address(port + 2),
            address(port + 3),
            address(port + 4),
            16 << 20,
        )
    };
    let mut nodes = cluster("mq", place, arguments.disk.as_deref(), config)?;
    let ports = (arguments.port..).step_by(10).take(nodes.len());
    let names: Vec<String> = ports.map(|port| address(port + 2)).collect();
    for node in &mut nodes {
        node.start(&arguments.diwan)?;
    }
    let runtime = tokio::runtime::Runtime::new().map_err(|error| error.to_string())?;
    let seen = Arc::new(MessageRecord::default());
    let options = MqOptions {
        request_timeout: Duration::from_secs(1),
        send_timeout: WAIT_TIMEOUT,
        ..MqOptions::new(names)
    };
    let mut senders = Vec::new();
    let consumer = runtime.block_on(async {
        let producer = Producer::start("kills", options.clone()).await?;
        for _ in 0..arguments.in_flight {
            senders.push(tokio::spawn(send(producer.clone(), seen.clone())));
        }
        consume("kills", options.clone(), seen.clone()).await
    });
    let consumer = consumer.map_err(|error| error.to_string())?;
    until_accepted(&nodes, &seen)?;
    let (mut pauses, mut losses, mut killed) = (Vec::new(), Losses::default(), 0);
    while killed < arguments.kills {
        thread::sleep(Duration::from_millis(random.between(100, 1_500)));
        let Some(leader) = nodes.iter().position(|node| node.leads("mq")) else {
            continue;
        };
        killed += 1;
        let all = killed % POWER_FAILS_EVERY == 0;
        let began = Instant::now();
        for (place, node) in nodes.iter_mut().enumerate() {
            if all || place == leader {
                node.kill();
                losses.add(node.lose(&mut random)?);
                if all {
                    node.start(&arguments.diwan)?;
                }
            }
        }
        // Acknowledgements that were in flight during the kill do not show that a new leader is
        // working.
        thread::sleep(Duration::from_millis(20));
        until_accepted(&nodes, &seen)?;
        if !all {
            pauses.push(began.elapsed());
            nodes[leader].start(&arguments.diwan)?;
        }
    }
    seen.stops.store(true, Relaxed);
    // The set of acknowledged messages must be final before the consumer is compared with it.
    // Otherwise a send that completes after the wait below would be reported as lost.
    for sender in senders {
        runtime
            .block_on(sender)
            .map_err(|error| error.to_string())?;
    }
    until_consumed(&nodes, &seen, "the running consumer")?;
    runtime.block_on(consumer.stop());
    let acknowledged = lock(&seen.acknowledged).len();
    let counts = std::mem::take(&mut *lock(&seen.consumed));
    let twice: u32 = counts.values().map(|count| count - 1).sum();
    let replay = runtime.block_on(consume("replay", options, seen.clone()));
    let replay = replay.map_err(|error| error.to_string())?;
    until_consumed(&nodes, &seen, "a consumer that starts at the beginning")?;
    runtime.block_on(replay.stop());
    check_no_damage(&nodes)?;

    let [local_mb, tiered_mb] = ["diwan_mq_segment_bytes", "diwan_mq_tiered_bytes"].map(|name| {
        nodes
            .iter()
            .map(|node| node.metric(name) >> 20)
            .max()
            .unwrap_or(0)
    });
    if arguments.tier.is_some() && tiered_mb == 0 {
        return Err(format!(
            "no segment reached the tier\n{}",
            last_words(&nodes)
        ));
    }
    pauses.sort_unstable();
    let (middle, longest) = (pauses.get(pauses.len() / 2), pauses.last());
    Ok(format!(
        "{killed} kills, {acknowledged} acknowledged messages: none lost, {twice} duplicates, \
         {} failed sends; failover median {:.0?}, max {:.2?}; of {} unsynced sectors {} were \
         lost; segments have {local_mb} MiB on disk and {tiered_mb} MiB in the tier",
        seen.refused.load(Relaxed),
        middle.copied().unwrap_or_default(),
        longest.copied().unwrap_or_default(),
        losses.sectors,
        losses.sectors_lost,
    ))
}

/// Waits until one more message is acknowledged.
fn until_accepted(nodes: &[Node], seen: &MessageRecord) -> Result<(), String> {
    let (before, began) = (lock(&seen.acknowledged).len(), Instant::now());
    while lock(&seen.acknowledged).len() == before {
        if began.elapsed() > WAIT_TIMEOUT {
            return Err(format!(
                "no message was accepted within {WAIT_TIMEOUT:?}\n{}",
                last_words(nodes)
            ));
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Fails if a power failure has cost a node a file. Repairs from other members would hide that.
fn check_no_damage(nodes: &[Node]) -> Result<(), String> {
    for node in nodes {
        let log = fs::read(node.process.log()).map_err(|error| error.to_string())?;
        let log = String::from_utf8_lossy(&log);
        if let Some(line) = log.lines().find(|line| line.contains("::integrity::")) {
            return Err(format!("a node has lost a file that it had synced: {line}"));
        }
    }
    Ok(())
}

fn last_words(nodes: &[Node]) -> String {
    let words: Vec<String> = nodes.iter().map(|node| node.process.last_words()).collect();
    words.join("\n")
}
