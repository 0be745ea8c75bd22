//! Runs the fuzz targets on stable Rust without libFuzzer, by mutating recorded frames with a
//! seeded generator.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io, thread};

use clap::Parser;
use diwan_bolt::{Decoded, decode};
use diwan_hessian::testing::{Random, mutate};

/// A fuzz target and the kind of input that it expects.
struct Target {
    name: &'static str,
    run: fn(&[u8]),
    feed: Feed,
}

#[derive(Clone, Copy, PartialEq)]
enum Feed {
    Frames,
    Contents,
    /// Write-ahead log segments, and descriptions from which segments are built.
    Segments,
    /// Recorded messages between members of a JRaft group.
    Raft,
    /// Batches of Raft messages.
    Batch,
    /// Messages to a Raft member.
    Member,
    /// Handshakes between nodes.
    Hello,
    /// Messages between registry clients and servers.
    Registry,
    /// Messages between registry nodes.
    Nodes,
    /// A registry's journal on disk.
    Journal,
    /// ZooKeeper packets.
    ZooKeeper,
    /// Streams of Triple messages.
    Triple,
    /// Values in the binary format of fastjson2.
    Fastjson2,
    /// Dubbo frames.
    Dubbo,
    /// Configurations of the network proxy.
    Mesh,
    /// Requests of Nacos clients.
    Nacos,
    /// MySQL handshake and authentication packets.
    MySql,
    /// SQL statements and sharding rules.
    Sharding,
    /// Requests of RocketMQ clients.
    RocketMq,
    /// Logs of the message queue.
    Queues,
    /// Apollo's export files and access keys.
    Apollo,
    /// Dumps of XXL-JOB's database, and its Hessian calls.
    Xxl,
    /// Cron expressions, forms and workflows.
    Jobs,
    /// Configuration values.
    Values,
    /// Seata frames.
    Seata,
    /// Saga definitions and expressions.
    Machines,
    /// Blocks and metadata records in external log stores.
    Blocks,
    /// Token requests of Sentinel clients.
    Tokens,
    /// Other input of a token server: commands, messages from applications and nodes, and its log.
    Quota,
    /// Rule files and the templates of alerts.
    Rules,
    /// Flow and circuit breaker rules, and calls to run against them.
    Guard,
    /// OTLP and Zipkin requests.
    Spans,
    /// Metrics in the text formats, remote write and OTLP.
    Samples,
    /// Blocks of stored spans.
    Columns,
    /// Requests to the trace store from SOFALookout clients, applications and other nodes.
    Traces,
    /// SOFATracer log lines and headers.
    Digests,
    /// Backups and their parts.
    Backups,
}

const TARGETS: [Target; 39] = [
    Target {
        name: "sharding",
        run: diwan_sharding::fuzz::fuzz_all,
        feed: Feed::Sharding,
    },
    Target {
        name: "backup",
        run: diwan_backup::fuzz::fuzz_backup,
        feed: Feed::Backups,
    },
    Target {
        name: "spans",
        run: diwan_otlp::fuzz::fuzz_spans,
        feed: Feed::Spans,
    },
    Target {
        name: "samples",
        run: diwan_samples::fuzz::run,
        feed: Feed::Samples,
    },
    Target {
        name: "columns",
        run: diwan_observe::store::fuzz_blocks,
        feed: Feed::Columns,
    },
    Target {
        name: "traces",
        run: diwan_observe::api::fuzz_edge,
        feed: Feed::Traces,
    },
    Target {
        name: "digests",
        run: diwan::trace::fuzz::fuzz_logs,
        feed: Feed::Digests,
    },
    Target {
        name: "mysql",
        run: diwan_mysql::fuzz::fuzz_all,
        feed: Feed::MySql,
    },
    Target {
        name: "rocketmq",
        run: diwan_rocketmq::fuzz::fuzz_all,
        feed: Feed::RocketMq,
    },
    Target {
        name: "mq",
        run: diwan_mq::fuzz::fuzz_log,
        feed: Feed::Queues,
    },
    Target {
        name: "nacos",
        run: diwan_nacos::fuzz::fuzz_messages,
        feed: Feed::Nacos,
    },
    Target {
        name: "apollo",
        run: diwan_migrate::fuzz::fuzz_apollo,
        feed: Feed::Apollo,
    },
    Target {
        name: "xxl",
        run: diwan_xxl::fuzz::fuzz_xxl,
        feed: Feed::Xxl,
    },
    Target {
        name: "jobs",
        run: diwan_scheduler::fuzz::fuzz_jobs,
        feed: Feed::Jobs,
    },
    Target {
        name: "values",
        run: diwan_config::fuzz::fuzz_values,
        feed: Feed::Values,
    },
    Target {
        name: "triple",
        run: diwan_triple::fuzz::fuzz_stream,
        feed: Feed::Triple,
    },
    Target {
        name: "fastjson2",
        run: diwan_java::fastjson2::fuzz::fuzz_body,
        feed: Feed::Fastjson2,
    },
    Target {
        name: "dubbo",
        run: diwan_dubbo::fuzz::fuzz_frames,
        feed: Feed::Dubbo,
    },
    Target {
        name: "mesh",
        run: diwan_mesh::fuzz::fuzz_configuration,
        feed: Feed::Mesh,
    },
    Target {
        name: "frames",
        run: diwan_bolt::fuzz::fuzz_frames,
        feed: Feed::Frames,
    },
    Target {
        name: "messages",
        run: diwan_sofarpc::fuzz::fuzz_messages,
        feed: Feed::Frames,
    },
    Target {
        name: "draft",
        run: diwan_hessian::testing::fuzz_draft,
        feed: Feed::Contents,
    },
    Target {
        name: "final",
        run: diwan_hessian::testing::fuzz_final,
        feed: Feed::Contents,
    },
    Target {
        name: "segments",
        run: diwan_wal::fuzz::fuzz_segments,
        feed: Feed::Segments,
    },
    Target {
        name: "raft",
        run: diwan_replica::fuzz::fuzz_messages,
        feed: Feed::Raft,
    },
    Target {
        name: "batch",
        run: diwan_replica::fuzz::fuzz_batch,
        feed: Feed::Batch,
    },
    Target {
        name: "member",
        run: diwan_raft::fuzz::fuzz_member,
        feed: Feed::Member,
    },
    Target {
        name: "hello",
        run: diwan_replica::fuzz::fuzz_hello,
        feed: Feed::Hello,
    },
    Target {
        name: "registry",
        run: diwan_registry_wire::fuzz::fuzz_messages,
        feed: Feed::Registry,
    },
    Target {
        name: "nodes",
        run: diwan_registry::fuzz::fuzz_nodes,
        feed: Feed::Nodes,
    },
    Target {
        name: "journal",
        run: diwan_registry::fuzz::fuzz_journal,
        feed: Feed::Journal,
    },
    Target {
        name: "zookeeper",
        run: diwan_zookeeper::fuzz::fuzz_packets,
        feed: Feed::ZooKeeper,
    },
    Target {
        name: "seata",
        run: diwan_seata::fuzz::fuzz_frames,
        feed: Feed::Seata,
    },
    Target {
        name: "machines",
        run: diwan_saga::fuzz::fuzz_machines,
        feed: Feed::Machines,
    },
    Target {
        name: "blocks",
        run: diwan_external_protocol::fuzz::fuzz_blocks,
        feed: Feed::Blocks,
    },
    Target {
        name: "tokens",
        run: diwan_sentinel::fuzz::fuzz_tokens,
        feed: Feed::Tokens,
    },
    Target {
        name: "quota",
        run: diwan_quota::fuzz::fuzz_all,
        feed: Feed::Quota,
    },
    Target {
        name: "rules",
        run: diwan_metrics_service::rules::fuzz::fuzz_rules,
        feed: Feed::Rules,
    },
    Target {
        name: "guard",
        run: diwan_guard::fuzz::fuzz_rules,
        feed: Feed::Guard,
    },
];

/// Recorded JRaft frames in hexadecimal, one per line.
const RAFT_FRAMES: &str = include_str!("../../../../wire/jraft/tests/frames.txt");
/// Recorded Seata frames with several serializers and compressors. The frame is the fourth word of
/// each line.
const SEATA_FRAMES: [&str; 9] = [
    include_str!("../../../../wire/seata/tests/frames/conversation.hex"),
    include_str!("../../../../wire/seata/tests/frames/hessian/seata-2.6.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/hessian/seata-2.0.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/protobuf/seata-2.0.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/gzip/seata-2.6.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/deflater/seata-2.6.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/lz4/seata-2.6.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/lz4/seata-2.0.0.hex"),
    include_str!("../../../../wire/seata/tests/frames/zstd/seata-2.6.0.hex"),
];

/// The seed for the first half of each target's time. The second half uses a new seed.
const FIXED_SEED: u64 = 7;
const FRAME_BYTES_MAX: usize = 1 << 20;

/// Runs every target with mutated inputs. After a panic, it prints the seed and the input number
/// that reproduce it.
#[derive(Parser)]
struct Arguments {
    /// Directory of recorded frames, named `PAIR/CASE.hex`.
    frames: PathBuf,
    /// Running time of each target, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Run only this target.
    #[arg(long)]
    target: Option<String>,
    /// Use only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only the input with this number.
    #[arg(long)]
    input: Option<u64>,
    /// Write the corpus for cargo-fuzz to this directory, one file per input, and exit.
    #[arg(long)]
    corpus: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let frames = match read_frames(&arguments.frames) {
        Ok(frames) if !frames.is_empty() => frames,
        Ok(_) => return fail(&format!("no frames in {}", arguments.frames.display())),
        Err(error) => return fail(&format!("{}: {error}", arguments.frames.display())),
    };
    if let Some(folder) = &arguments.corpus {
        return match write_corpus(folder, &frames) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(&format!("{}: {error}", folder.display())),
        };
    }
    let fresh = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(1, |since| since.as_nanos() as u64);
    let seeds = match arguments.seed {
        Some(seed) => vec![seed],
        None => vec![FIXED_SEED, fresh],
    };
    let wanted = |target: &&Target| {
        let only = arguments.target.as_deref();
        only.is_none_or(|name| name == target.name)
    };
    // Targets are CPU-bound, so run one per core.
    let targets = Mutex::new(TARGETS.iter().filter(wanted));
    let work = || {
        loop {
            let next = targets
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .next();
            let Some(target) = next else {
                return Ok(());
            };
            feed(target, &corpus(target.feed, &frames), &seeds, &arguments)?;
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let result = thread::scope(|scope| {
        // Use the main thread's stack size, because debug builds need much stack.
        let start = |_| {
            thread::Builder::new()
                .stack_size(8 << 20)
                .spawn_scoped(scope, work)
        };
        let workers: Result<Vec<_>, _> = (0..cores).map(start).collect();
        let workers = workers.map_err(|error| error.to_string())?;
        workers.into_iter().try_for_each(|worker| {
            let result = worker.join();
            result.unwrap_or_else(|_| Err("the runner itself panicked".to_owned()))
        })
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => fail(&problem),
    }
}

/// Runs one target, and divides its time evenly among the seeds.
fn feed(
    target: &Target,
    corpus: &[Vec<u8>],
    seeds: &[u64],
    arguments: &Arguments,
) -> Result<(), String> {
    let name = target.name;
    for &seed in seeds {
        let share = Duration::from_secs(arguments.seconds) / seeds.len() as u32;
        match run(target, corpus, seed, arguments.input, share) {
            Ok(count) => println!("{name}: {count} inputs of seed {seed}"),
            Err((number, input)) => {
                let hex: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
                return Err(format!(
                    "{name}: input {number} of seed {seed} panics: \
                     --target {name} --seed {seed} --input {number}\n{hex}"
                ));
            }
        }
    }
    Ok(())
}

fn fail(problem: &str) -> ExitCode {
    eprintln!("{problem}");
    ExitCode::FAILURE
}

/// Returns the number of inputs that ran, or the number and the bytes of the input that caused a
/// panic.
fn run(
    target: &Target,
    corpus: &[Vec<u8>],
    seed: u64,
    only: Option<u64>,
    time: Duration,
) -> Result<u64, (u64, Vec<u8>)> {
    let began = Instant::now();
    let mut number = only.unwrap_or_default();
    loop {
        let input = input(corpus, seed, number);
        if catch_unwind(AssertUnwindSafe(|| (target.run)(&input))).is_err() {
            return Err((number, input));
        }
        number += 1;
        if only.is_some() || began.elapsed() > time {
            return Ok(number);
        }
    }
}

/// Returns the input with this number. The first inputs are the corpus itself. Each later one is a
/// mutation that depends only on the seed and the number.
fn input(corpus: &[Vec<u8>], seed: u64, number: u64) -> Vec<u8> {
    let whole = usize::try_from(number).ok().and_then(|at| corpus.get(at));
    if let Some(whole) = whole {
        return whole.clone();
    }
    let mut random = Random::new(seed.wrapping_mul(0x9e37_79b9).wrapping_add(number << 20));
    let mut bytes = corpus[random.below(corpus.len())].clone();
    mutate(&mut bytes, &mut random);
    bytes
}

fn corpus(feed: Feed, frames: &[Vec<u8>]) -> Vec<Vec<u8>> {
    match feed {
        Feed::Frames => return frames.to_vec(),
        Feed::Segments => return diwan_wal::fuzz::seeds(),
        Feed::Member => return diwan_raft::fuzz::seeds(),
        Feed::Hello => return diwan_replica::fuzz::hello_seeds(),
        Feed::Registry => return diwan_registry_wire::fuzz::seeds(),
        Feed::Nodes => return diwan_registry::fuzz::nodes_seeds(),
        Feed::Journal => return diwan_registry::fuzz::journal_seeds(),
        Feed::ZooKeeper => return diwan_zookeeper::fuzz::seeds(),
        Feed::Triple => return diwan_triple::fuzz::seeds(),
        Feed::Fastjson2 => return diwan_java::fastjson2::fuzz::seeds(),
        Feed::Dubbo => return diwan_dubbo::fuzz::seeds(),
        Feed::Nacos => return diwan_nacos::fuzz::seeds(),
        Feed::MySql => return diwan_mysql::fuzz::seeds(),
        Feed::Sharding => return diwan_sharding::fuzz::seeds(),
        Feed::RocketMq => return diwan_rocketmq::fuzz::seeds(),
        Feed::Queues => return diwan_mq::fuzz::seeds(),
        Feed::Apollo => return diwan_migrate::fuzz::seeds(),
        Feed::Xxl => return diwan_xxl::fuzz::seeds(),
        Feed::Jobs => return diwan_scheduler::fuzz::seeds(),
        Feed::Values => return diwan_config::fuzz::seeds(),
        Feed::Mesh => return diwan_mesh::fuzz::seeds(),
        Feed::Seata => return seata_frames(),
        Feed::Machines => return diwan_saga::fuzz::seeds(),
        Feed::Blocks => return diwan_external_protocol::fuzz::seeds(),
        Feed::Tokens => return diwan_sentinel::fuzz::seeds(),
        Feed::Quota => return diwan_quota::fuzz::seeds(),
        Feed::Rules => return diwan_metrics_service::rules::fuzz::seeds(),
        Feed::Guard => return diwan_guard::fuzz::seeds(),
        Feed::Spans => return diwan_otlp::fuzz::seeds(),
        Feed::Samples => return diwan_samples::fuzz::seeds(),
        Feed::Columns => return diwan_observe::store::block_seeds(),
        Feed::Traces => return diwan_observe::api::edge_seeds(),
        Feed::Digests => return diwan::trace::fuzz::seeds(),
        Feed::Backups => return diwan_backup::fuzz::seeds(),
        Feed::Raft => return raft_messages(),
        Feed::Batch => return diwan_replica::fuzz::batch_seeds(&raft_messages()),
        Feed::Contents => {}
    }
    let content = |frame: &Vec<u8>| match decode(frame, FRAME_BYTES_MAX) {
        Ok(Decoded::Frame { frame, .. }) => Some(frame.content.to_vec()),
        _ => None,
    };
    frames.iter().filter_map(content).collect()
}

fn raft_messages() -> Vec<Vec<u8>> {
    let lines = RAFT_FRAMES.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(raft_message).collect()
}

/// Returns all recorded Seata frames.
fn seata_frames() -> Vec<Vec<u8>> {
    let lines = SEATA_FRAMES.iter().flat_map(|file| file.lines());
    lines
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| from_hex(line.split(' ').nth(3)?))
        .collect()
}

/// Returns the class and the content of a frame, separated by a zero byte.
fn raft_message(line: &str) -> Option<Vec<u8>> {
    let bytes = from_hex(line)?;
    match decode(&bytes, FRAME_BYTES_MAX) {
        Ok(Decoded::Frame { frame, .. }) => Some([frame.class, b"\0", frame.content].concat()),
        _ => None,
    }
}

fn write_corpus(folder: &Path, frames: &[Vec<u8>]) -> io::Result<()> {
    for target in &TARGETS {
        let folder = folder.join(target.name);
        fs::create_dir_all(&folder)?;
        for (number, input) in corpus(target.feed, frames).iter().enumerate() {
            fs::write(folder.join(format!("golden-{number}")), input)?;
        }
    }
    Ok(())
}

/// Reads the frames of all files in a deterministic order.
fn read_frames(folder: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut files = Vec::new();
    for pair in fs::read_dir(folder)? {
        for file in fs::read_dir(pair?.path())? {
            files.push(file?.path());
        }
    }
    files.sort();
    let mut frames = Vec::new();
    for file in files {
        let text = fs::read_to_string(file)?;
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("> ").or_else(|| line.strip_prefix("< ")));
        frames.extend(lines.filter_map(from_hex));
    }
    Ok(frames)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok())
        .collect()
}
