//! Repeatedly kills the leader of a message queue cluster while messages are sent and consumed. The
//! disks lose unsynced writes. No acknowledged message may be lost, neither for a consumer that
//! keeps up nor for one that reads the sealed segments afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_app_mq::{Consumer, Message, MqError, MqOptions, Producer};
use diwan_kills::BoxError;
use diwan_kills::node::{Node, configure_cluster, loopback_address};
use diwan_kills::rewind::Losses;
use diwan_sim_cluster::Random;
use parking_lot::Mutex;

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
    failed_sends: AtomicU64,
    next_number: AtomicU64,
    should_stop: AtomicBool,
}

impl MessageRecord {
    fn lost_messages(&self) -> Vec<u64> {
        let consumed = self.consumed.lock();
        let acknowledged = self.acknowledged.lock();
        let lost = acknowledged
            .iter()
            .filter(|number| !consumed.contains_key(number));
        lost.copied().collect()
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed_or_random(arguments.seed);
    diwan_kills::report_outcome(seed, run_scenario(&arguments, seed))
}

async fn produce_messages(producer: Producer, record: Arc<MessageRecord>) {
    while !record.should_stop.load(Relaxed) {
        let number = record.next_number.fetch_add(1, Relaxed);
        let bytes = if number.is_multiple_of(16) {
            LARGE_BYTES
        } else {
            0
        };
        let body = format!("{number}{}", " ".repeat(bytes));

        match producer.send(Message::new(TOPIC, body)).await {
            Ok(_) => drop(record.acknowledged.lock().insert(number)),
            Err(_) => drop(record.failed_sends.fetch_add(1, Relaxed)),
        }
    }
}

/// Starts a consumer of `group` that counts its messages in `record`.
async fn start_consumer(
    group: &str,
    options: MqOptions,
    record: Arc<MessageRecord>,
) -> Result<Consumer, MqError> {
    Consumer::start(group, options, [(TOPIC, "*")], move |message| {
        let record = record.clone();
        async move {
            let digits = message.body.split(|byte| *byte == b' ').next();
            let number: u64 = std::str::from_utf8(digits.unwrap_or_default())?.parse()?;
            *record.consumed.lock().entry(number).or_default() += 1;
            Ok(())
        }
    })
    .await
}

/// Waits until every acknowledged message has been consumed.
fn wait_until_consumed(
    nodes: &[Node],
    record: &MessageRecord,
    consumer: &str,
) -> Result<(), BoxError> {
    let started = Instant::now();
    while !record.lost_messages().is_empty() && started.elapsed() < 2 * WAIT_TIMEOUT {
        thread::sleep(Duration::from_millis(50));
    }

    let lost = record.lost_messages();
    let acknowledged = record.acknowledged.lock().len();
    let count = lost.len();
    let examples = &lost[..lost.len().min(10)];
    if lost.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{count} of {acknowledged} acknowledged messages did not reach {consumer}, such as {examples:?}\n{}",
        log_tails(nodes)
    ).into())
}

/// Kills nodes while messages are sent and consumed. Then checks that every acknowledged message
/// was consumed and can be read again, and returns a summary.
fn run_scenario(arguments: &Arguments, seed: u64) -> Result<String, BoxError> {
    let mut random = Random::new(seed);
    let (mut nodes, name_servers) = start_cluster(arguments)?;

    let runtime = tokio::runtime::Runtime::new()?;
    let record = Arc::new(MessageRecord::default());
    let options = MqOptions {
        request_timeout: Duration::from_secs(1),
        send_timeout: WAIT_TIMEOUT,
        ..MqOptions::new(name_servers)
    };

    let mut senders = Vec::new();
    let consumer = runtime.block_on(async {
        let producer = Producer::start("kills", options.clone()).await?;
        for _ in 0..arguments.in_flight {
            senders.push(tokio::spawn(produce_messages(
                producer.clone(),
                record.clone(),
            )));
        }
        start_consumer("kills", options.clone(), record.clone()).await
    });
    let consumer = consumer?;
    wait_until_accepted(&nodes, &record)?;

    let KillResults {
        killed,
        mut failover_times,
        losses,
    } = kill_leaders(arguments, &mut nodes, &record, &mut random)?;

    record.should_stop.store(true, Relaxed);
    // The set of acknowledged messages must be final before the consumer is compared with it.
    // Otherwise a send that completes after the wait below would be reported as lost.
    for sender in senders {
        runtime.block_on(sender)?;
    }

    wait_until_consumed(&nodes, &record, "the running consumer")?;
    runtime.block_on(consumer.stop());
    let acknowledged = record.acknowledged.lock().len();
    let counts = std::mem::take(&mut *record.consumed.lock());
    let duplicates: u32 = counts.values().map(|count| count - 1).sum();

    // A second group reads everything again, which includes the sealed segments.
    let replay = runtime.block_on(start_consumer("replay", options, record.clone()));
    let replay = replay?;
    wait_until_consumed(&nodes, &record, "a consumer that starts at the beginning")?;
    runtime.block_on(replay.stop());
    check_no_file_lost(&nodes)?;

    // `>> 20` converts bytes to MiB.
    let [local_mb, tiered_mb] = ["diwan_mq_segment_bytes", "diwan_mq_tiered_bytes"].map(|name| {
        nodes
            .iter()
            .map(|node| node.metric(name) >> 20)
            .max()
            .unwrap_or(0)
    });
    if arguments.tier.is_some() && tiered_mb == 0 {
        return Err(format!("no segment reached the tier\n{}", log_tails(&nodes)).into());
    }

    failover_times.sort_unstable();
    let median = failover_times.get(failover_times.len() / 2);
    let longest = failover_times.last();
    Ok(format!(
        "{killed} kills, {acknowledged} acknowledged messages: none lost, {duplicates} duplicates, \
         {} failed sends; failover median {:.0?}, max {:.2?}; of {} unsynced sectors {} were \
         lost; segments have {local_mb} MiB on disk and {tiered_mb} MiB in the tier",
        record.failed_sends.load(Relaxed),
        median.copied().unwrap_or_default(),
        longest.copied().unwrap_or_default(),
        losses.sectors,
        losses.sectors_lost,
    ))
}

/// Starts the nodes. Returns them and the addresses of their name servers.
fn start_cluster(arguments: &Arguments) -> Result<(Vec<Node>, Vec<String>), BoxError> {
    let location = (&*arguments.place, arguments.port);
    let tier = arguments.tier.as_ref().map_or_else(String::new, |url| {
        format!("tier = {url:?}\ntier_local_mb = 0\n")
    });
    let config = |port| {
        format!(
            "[mq]\nname_server = \"{}\"\nbroker = \"{}\"\ngrpc = \"{}\"\n{tier}[wal]\nsegment_bytes = {}\n",
            loopback_address(port + 2),
            loopback_address(port + 3),
            loopback_address(port + 4),
            16 << 20,
        )
    };

    let mut nodes = configure_cluster("mq", location, arguments.disk.as_deref(), config)?;
    let ports = (arguments.port..).step_by(10).take(nodes.len());
    let name_servers: Vec<String> = ports.map(|port| loopback_address(port + 2)).collect();
    for node in &mut nodes {
        node.start(&arguments.diwan)?;
    }
    Ok((nodes, name_servers))
}

struct KillResults {
    killed: u32,
    /// For each kill of a leader alone, the time until a message was acknowledged again.
    failover_times: Vec<Duration>,
    losses: Losses,
}

/// Repeatedly kills the leader, or sometimes all nodes, and discards their unsynced writes.
fn kill_leaders(
    arguments: &Arguments,
    nodes: &mut [Node],
    record: &MessageRecord,
    random: &mut Random,
) -> Result<KillResults, BoxError> {
    let mut failover_times = Vec::new();
    let mut losses = Losses::default();
    let mut killed = 0;
    while killed < arguments.kills {
        thread::sleep(Duration::from_millis(random.between(100, 1_500)));
        let Some(leader) = nodes.iter().position(|node| node.is_leader_of("mq")) else {
            continue;
        };

        killed += 1;
        let is_power_failure = killed % POWER_FAILS_EVERY == 0;
        let started = Instant::now();
        for (index, node) in nodes.iter_mut().enumerate() {
            if is_power_failure || index == leader {
                node.kill();
                losses.add(node.discard_unsynced_writes(random)?);
                if is_power_failure {
                    node.start(&arguments.diwan)?;
                }
            }
        }

        // Acknowledgements that were in flight during the kill do not show that a new leader is
        // working.
        thread::sleep(Duration::from_millis(20));
        wait_until_accepted(nodes, record)?;
        if !is_power_failure {
            failover_times.push(started.elapsed());
            nodes[leader].start(&arguments.diwan)?;
        }
    }

    Ok(KillResults {
        killed,
        failover_times,
        losses,
    })
}

/// Waits until one more message is acknowledged.
fn wait_until_accepted(nodes: &[Node], record: &MessageRecord) -> Result<(), BoxError> {
    let count_before = record.acknowledged.lock().len();
    let started = Instant::now();
    while record.acknowledged.lock().len() == count_before {
        if started.elapsed() > WAIT_TIMEOUT {
            return Err(format!(
                "no message was accepted within {WAIT_TIMEOUT:?}\n{}",
                log_tails(nodes)
            )
            .into());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Fails if a power failure has cost a node a file. Repairs from other members would hide that.
fn check_no_file_lost(nodes: &[Node]) -> Result<(), BoxError> {
    for node in nodes {
        let log = fs::read(node.process.log_path())?;
        let log = String::from_utf8_lossy(&log);
        if let Some(line) = log.lines().find(|line| line.contains("::integrity::")) {
            return Err(format!("a node has lost a file that it had synced: {line}").into());
        }
    }
    Ok(())
}

fn log_tails(nodes: &[Node]) -> String {
    let tails: Vec<String> = nodes.iter().map(|node| node.process.log_tail()).collect();
    tails.join("\n")
}
