//! A replicated key-value store, consisting of a state machine, a request handler and a Raft node.
//!
//! It uses the same wire format as the JRaft example in `interop/jraft/README.md`, so both can be
//! members of one group. Start reading at `machine.rs`.
//!
//! ```text
//! kv --group kv --self 127.0.0.1:8701 --peers 127.0.0.1:8701,127.0.0.1:8702,127.0.0.1:8703 --data /var/lib/kv [--http 8080]
//! kv ... --log etcd://127.0.0.1:2379/kv
//! ```

mod machine;
mod requests;
mod web;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use diwan::raft::external::{Address, Logs};
use diwan::raft::protocol::{Configuration, PeerId};
use diwan::raft::{GroupOptions, NodeOptions};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A member of a replicated key-value store.
#[derive(Parser)]
struct Arguments {
    /// Name of the Raft group.
    #[arg(long, default_value = "kv")]
    group: String,
    /// Number of groups that the keys are sharded over. They are named `kv`, `kv-1`, `kv-2` and so
    /// on.
    #[arg(long, default_value_t = 1)]
    groups: usize,
    /// Address of this member, as ip:port.
    #[arg(long = "self")]
    id: PeerId,
    /// Initial members of a new group. If empty, this member waits to be added to an existing
    /// group.
    #[arg(long, default_value = "", value_delimiter = ',')]
    peers: Vec<String>,
    /// Bootstrap the group only when all of --peers respond and none has a log.
    #[arg(long)]
    begin_with_all: bool,
    /// Directory for the log and the snapshots.
    #[arg(long)]
    data: PathBuf,
    /// Serve GET /status, GET /kv/KEY and PUT /kv/KEY on this loopback port.
    #[arg(long)]
    http: Option<u16>,
    /// Election timeout. A follower starts an election after one to two timeouts without a leader.
    #[arg(long, default_value_t = 1000)]
    election_timeout_ms: u64,
    /// Interval between snapshots, in seconds.
    #[arg(long, default_value_t = 3600)]
    snapshot_interval_s: u64,
    /// Number of entries that stay in the log after a snapshot, for slow followers.
    #[arg(long, default_value_t = 1000)]
    snapshot_keep_entries: u64,
    /// Write each snapshot as two files instead of one.
    #[arg(long)]
    snapshot_files: bool,
    /// Store the logs in an external log store: etcd://... or postgres://.... --peers must then
    /// list all members.
    #[arg(long)]
    log: Option<Address>,
    /// With --log, the duration of the owner's lease. Another member takes over a log whose lease
    /// is not renewed.
    #[arg(long, default_value_t = 3000)]
    lease_ms: u64,
    /// Size of a log segment, in bytes. It must be a multiple of 4096.
    #[arg(long, default_value_t = 16 << 20)]
    segment_bytes: u32,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let level = std::env::var("LOG_LEVEL").unwrap_or_else(|_| "warn".to_owned());
    tracing_subscriber::fmt()
        .with_env_filter(level)
        .with_writer(std::io::stderr)
        .init();

    let arguments = Arguments::parse();
    let names = arguments.peers.iter().filter(|peer| !peer.is_empty());
    let peers = names
        .map(|peer| peer.parse())
        .collect::<Result<Vec<PeerId>, _>>()?;

    let members = Configuration::of(peers);
    let (groups, shards) = create_groups(&arguments, &members);

    // The HTTP server uses only the first group.
    let first_shard = shards
        .first()
        .map(|(_, shared)| shared.clone())
        .unwrap_or_default();
    let mut options = NodeOptions::new(arguments.id.clone(), arguments.data);
    options.wal.segment_bytes = arguments.segment_bytes;
    options.app = Some(requests::request_handler(shards));

    // The groups are replicated by Raft, or stored in an external log store.
    let (node, logs) = match arguments.log {
        None => (diwan::raft::start(options, groups)?, None),
        Some(address) => {
            let seed = options.seed;
            let node = diwan::raft::start(options, Vec::new())?;
            let options = diwan::raft::external::Options {
                node: arguments.id.to_string(),
                members: members.peers.iter().map(PeerId::to_string).collect(),
                lease: Duration::from_millis(arguments.lease_ms),
                lease_reads: false,
                snapshot_log_bytes: 64 << 20,
                snapshot_bytes_max: 1 << 30,
                seed,
            };
            let timeout = Duration::from_secs(2);
            let node_name = options.node.clone();
            let members = options.members.clone();
            let logs = Logs::start(&node, address, timeout, options, groups).await?;
            logs.spread(&node, node_name, members);
            (node, Some(logs))
        }
    };
    println!("READY {}", arguments.id);

    if let Some(port) = arguments.http {
        web::start_http_server(port, node.clone(), arguments.group.clone(), first_shard).await?;
    }

    let snapshot_interval = Duration::from_secs(arguments.snapshot_interval_s.max(1));
    serve_until_stopped(&node, &arguments.group, snapshot_interval).await?;

    if let Some(logs) = logs {
        logs.stop(Duration::from_secs(1)).await;
    }
    node.stop().await;
    Ok(())
}

/// Returns the options of each group, and its name with the map that its state machine fills.
fn create_groups(
    arguments: &Arguments,
    members: &Configuration,
) -> (Vec<GroupOptions>, Vec<(String, machine::SharedMap)>) {
    let snapshot_files = arguments.snapshot_files;
    let mut groups = Vec::new();
    let mut shards = Vec::new();
    for index in 0..arguments.groups {
        let name = requests::group_name(&arguments.group, index);
        let shared = machine::SharedMap::default();
        let map = shared.clone();
        let mut group = GroupOptions::new(&name, members.clone(), move || {
            let machine = machine::KvStateMachine::new(map);
            if snapshot_files {
                Box::new(machine::TwoFileStateMachine(machine))
            } else {
                Box::new(machine)
            }
        });

        group.snapshot_files = snapshot_files;
        group.begins_with_all = arguments.begin_with_all;
        // Store commands without an envelope, so that JRaft members can read them.
        group.plain = true;
        group.election_timeout = Duration::from_millis(arguments.election_timeout_ms);
        group.snapshot_keep_entries = arguments.snapshot_keep_entries;
        groups.push(group);
        shards.push((name, shared));
    }
    (groups, shards)
}

/// Takes periodic snapshots of `group` until a stop signal arrives. Exits the process if the node
/// fails.
async fn serve_until_stopped(
    node: &diwan::raft::NodeHandle,
    group: &str,
    snapshot_interval: Duration,
) -> std::io::Result<()> {
    let mut interval = tokio::time::interval(snapshot_interval);
    // The first tick completes immediately.
    interval.tick().await;
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;

    loop {
        tokio::select! {
            _ = terminate.recv() => return Ok(()),
            _ = tokio::signal::ctrl_c() => return Ok(()),
            _ = interval.tick() => {
                let group = group.to_owned();
                node.run(move |node| node.snapshot(&group));
            }
            why = node.failed() => {
                println!("ERROR {why}");
                std::process::exit(1);
            }
        }
    }
}
