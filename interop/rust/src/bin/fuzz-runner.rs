//! Runs the fuzz targets on stable Rust without libFuzzer, by mutating recorded frames with a
//! seeded generator.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io, thread};

use clap::Parser;
use diwan_interop::BoxError;
use diwan_wire_bolt::{Decoded, decode};
use diwan_wire_hessian::testing::{Random, mutate};
use parking_lot::Mutex;

/// A fuzz target and the kind of input that it expects.
struct FuzzTarget {
    name: &'static str,
    run: fn(&[u8]),
    corpus_kind: CorpusKind,
}

#[derive(Clone, Copy, PartialEq)]
enum CorpusKind {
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
    /// SQL dumps of Nacos' database.
    NacosDump,
    /// Undo logs of Seata's clients.
    UndoLog,
    /// RocketMQ's ACLs, and the messages of its name server.
    RocketMqAcl,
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
    /// Values of the header `X-Forwarded-For`.
    Forwarded,
    /// Definitions of lanes.
    Lanes,
}

const TARGETS: [FuzzTarget; 44] = [
    FuzzTarget {
        name: "forwarded",
        run: diwan_core_net::fuzz::fuzz_forwarded_for,
        corpus_kind: CorpusKind::Forwarded,
    },
    FuzzTarget {
        name: "lanes",
        run: diwan_core_rollout::fuzz::fuzz_lane,
        corpus_kind: CorpusKind::Lanes,
    },
    FuzzTarget {
        name: "sharding",
        run: diwan_proxy_sharding::fuzz::fuzz_all,
        corpus_kind: CorpusKind::Sharding,
    },
    FuzzTarget {
        name: "backup",
        run: diwan_storage_backup::fuzz::fuzz_backup,
        corpus_kind: CorpusKind::Backups,
    },
    FuzzTarget {
        name: "spans",
        run: diwan_wire_otlp::fuzz::fuzz_spans,
        corpus_kind: CorpusKind::Spans,
    },
    FuzzTarget {
        name: "samples",
        run: diwan_wire_samples::fuzz::fuzz_decoders,
        corpus_kind: CorpusKind::Samples,
    },
    FuzzTarget {
        name: "columns",
        run: diwan_service_trace::store::fuzz_blocks,
        corpus_kind: CorpusKind::Columns,
    },
    FuzzTarget {
        name: "traces",
        run: diwan_service_trace::api::fuzz_api_parsers,
        corpus_kind: CorpusKind::Traces,
    },
    FuzzTarget {
        name: "digests",
        run: diwan::trace::fuzz::fuzz_logs,
        corpus_kind: CorpusKind::Digests,
    },
    FuzzTarget {
        name: "mysql",
        run: diwan_wire_mysql::fuzz::fuzz_all,
        corpus_kind: CorpusKind::MySql,
    },
    FuzzTarget {
        name: "rocketmq",
        run: diwan_wire_rocketmq::fuzz::fuzz_all,
        corpus_kind: CorpusKind::RocketMq,
    },
    FuzzTarget {
        name: "mq",
        run: diwan_service_mq::fuzz::fuzz_log,
        corpus_kind: CorpusKind::Queues,
    },
    FuzzTarget {
        name: "nacos",
        run: diwan_wire_nacos::fuzz::fuzz_messages,
        corpus_kind: CorpusKind::Nacos,
    },
    FuzzTarget {
        name: "apollo",
        run: diwan_tool_migrate::fuzz::fuzz_apollo,
        corpus_kind: CorpusKind::Apollo,
    },
    FuzzTarget {
        name: "dump",
        run: diwan_tool_migrate::fuzz::fuzz_nacos_dump,
        corpus_kind: CorpusKind::NacosDump,
    },
    FuzzTarget {
        name: "undo",
        run: diwan_tool_tx_explain::fuzz::fuzz_undo_log,
        corpus_kind: CorpusKind::UndoLog,
    },
    FuzzTarget {
        name: "acl",
        run: diwan_tool_migrate::fuzz::fuzz_rocketmq,
        corpus_kind: CorpusKind::RocketMqAcl,
    },
    FuzzTarget {
        name: "xxl",
        run: diwan_wire_xxl::fuzz::fuzz_xxl,
        corpus_kind: CorpusKind::Xxl,
    },
    FuzzTarget {
        name: "jobs",
        run: diwan_service_job::fuzz::fuzz_jobs,
        corpus_kind: CorpusKind::Jobs,
    },
    FuzzTarget {
        name: "values",
        run: diwan_service_config::fuzz::fuzz_values,
        corpus_kind: CorpusKind::Values,
    },
    FuzzTarget {
        name: "triple",
        run: diwan_wire_triple::fuzz::fuzz_stream,
        corpus_kind: CorpusKind::Triple,
    },
    FuzzTarget {
        name: "fastjson2",
        run: diwan_wire_java::fastjson2::fuzz::fuzz_body,
        corpus_kind: CorpusKind::Fastjson2,
    },
    FuzzTarget {
        name: "dubbo",
        run: diwan_wire_dubbo::fuzz::fuzz_frames,
        corpus_kind: CorpusKind::Dubbo,
    },
    FuzzTarget {
        name: "mesh",
        run: diwan_proxy_mesh::fuzz::fuzz_configuration,
        corpus_kind: CorpusKind::Mesh,
    },
    FuzzTarget {
        name: "frames",
        run: diwan_wire_bolt::fuzz::fuzz_frames,
        corpus_kind: CorpusKind::Frames,
    },
    FuzzTarget {
        name: "messages",
        run: diwan_wire_sofarpc::fuzz::fuzz_messages,
        corpus_kind: CorpusKind::Frames,
    },
    FuzzTarget {
        name: "draft",
        run: diwan_wire_hessian::testing::fuzz_draft,
        corpus_kind: CorpusKind::Contents,
    },
    FuzzTarget {
        name: "final",
        run: diwan_wire_hessian::testing::fuzz_final,
        corpus_kind: CorpusKind::Contents,
    },
    FuzzTarget {
        name: "segments",
        run: diwan_storage_wal::fuzz::fuzz_segments,
        corpus_kind: CorpusKind::Segments,
    },
    FuzzTarget {
        name: "raft",
        run: diwan_storage_replica::fuzz::fuzz_messages,
        corpus_kind: CorpusKind::Raft,
    },
    FuzzTarget {
        name: "batch",
        run: diwan_storage_replica::fuzz::fuzz_batch,
        corpus_kind: CorpusKind::Batch,
    },
    FuzzTarget {
        name: "member",
        run: diwan_storage_raft::fuzz::fuzz_member,
        corpus_kind: CorpusKind::Member,
    },
    FuzzTarget {
        name: "hello",
        run: diwan_storage_replica::fuzz::fuzz_hello,
        corpus_kind: CorpusKind::Hello,
    },
    FuzzTarget {
        name: "registry",
        run: diwan_wire_registry::fuzz::fuzz_messages,
        corpus_kind: CorpusKind::Registry,
    },
    FuzzTarget {
        name: "nodes",
        run: diwan_service_registry::fuzz::fuzz_nodes,
        corpus_kind: CorpusKind::Nodes,
    },
    FuzzTarget {
        name: "journal",
        run: diwan_service_registry::fuzz::fuzz_journal,
        corpus_kind: CorpusKind::Journal,
    },
    FuzzTarget {
        name: "zookeeper",
        run: diwan_wire_zookeeper::fuzz::fuzz_packets,
        corpus_kind: CorpusKind::ZooKeeper,
    },
    FuzzTarget {
        name: "seata",
        run: diwan_wire_seata::fuzz::fuzz_frames,
        corpus_kind: CorpusKind::Seata,
    },
    FuzzTarget {
        name: "machines",
        run: diwan_service_saga::fuzz::fuzz_machines,
        corpus_kind: CorpusKind::Machines,
    },
    FuzzTarget {
        name: "blocks",
        run: diwan_storage_external_protocol::fuzz::fuzz_blocks,
        corpus_kind: CorpusKind::Blocks,
    },
    FuzzTarget {
        name: "tokens",
        run: diwan_wire_sentinel::fuzz::fuzz_tokens,
        corpus_kind: CorpusKind::Tokens,
    },
    FuzzTarget {
        name: "quota",
        run: diwan_service_guard::fuzz::fuzz_all,
        corpus_kind: CorpusKind::Quota,
    },
    FuzzTarget {
        name: "rules",
        run: diwan_service_metrics::rules::fuzz::fuzz_rules,
        corpus_kind: CorpusKind::Rules,
    },
    FuzzTarget {
        name: "guard",
        run: diwan_app_guard::fuzz::fuzz_rules,
        corpus_kind: CorpusKind::Guard,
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
        Ok(_) => return report_failure(&format!("no frames in {}", arguments.frames.display())),
        Err(error) => return report_failure(&format!("{}: {error}", arguments.frames.display())),
    };

    if let Some(directory) = &arguments.corpus {
        return match write_corpus(directory, &frames) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => report_failure(&format!("{}: {error}", directory.display())),
        };
    }

    let fresh_seed = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(1, |since| since.as_nanos() as u64);
    let seeds = match arguments.seed {
        Some(seed) => vec![seed],
        None => vec![FIXED_SEED, fresh_seed],
    };

    let result = fuzz_selected_targets(&arguments, &frames, &seeds);

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_failure(&error.to_string()),
    }
}

/// Runs the targets that `arguments` select, on all cores.
fn fuzz_selected_targets(
    arguments: &Arguments,
    frames: &[Vec<u8>],
    seeds: &[u64],
) -> Result<(), BoxError> {
    let is_selected = |target: &&FuzzTarget| {
        let only = arguments.target.as_deref();
        only.is_none_or(|name| name == target.name)
    };
    // Targets are CPU-bound, so run one per core.
    let targets = Mutex::new(TARGETS.iter().filter(is_selected));
    let work = || {
        loop {
            let next = targets.lock().next();
            let Some(target) = next else {
                return Ok(());
            };
            fuzz_with_seeds(
                target,
                &load_corpus(target.corpus_kind, frames),
                seeds,
                arguments,
            )?;
        }
    };

    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        // Use the main thread's stack size, because debug builds need much stack.
        let start = |_| {
            thread::Builder::new()
                .stack_size(8 << 20)
                .spawn_scoped(scope, work)
        };
        let workers: Result<Vec<_>, _> = (0..cores).map(start).collect();
        workers?.into_iter().try_for_each(|worker| {
            let result = worker.join();
            result.unwrap_or_else(|_| Err("the runner itself panicked".into()))
        })
    })
}

/// Runs one target, and divides its time evenly among the seeds.
fn fuzz_with_seeds(
    target: &FuzzTarget,
    corpus: &[Vec<u8>],
    seeds: &[u64],
    arguments: &Arguments,
) -> Result<(), BoxError> {
    let name = target.name;
    for &seed in seeds {
        let time_per_seed = Duration::from_secs(arguments.seconds) / seeds.len() as u32;
        match fuzz_target(target, corpus, seed, arguments.input, time_per_seed) {
            Ok(count) => println!("{name}: {count} inputs of seed {seed}"),
            Err((number, input)) => {
                let hex: String = input.iter().map(|byte| format!("{byte:02x}")).collect();
                return Err(format!(
                    "{name}: input {number} of seed {seed} panics: \
                     --target {name} --seed {seed} --input {number}\n{hex}"
                )
                .into());
            }
        }
    }
    Ok(())
}

fn report_failure(message: &str) -> ExitCode {
    eprintln!("{message}");
    ExitCode::FAILURE
}

/// Returns the number of inputs that ran, or the number and the bytes of the input that caused a
/// panic.
fn fuzz_target(
    target: &FuzzTarget,
    corpus: &[Vec<u8>],
    seed: u64,
    only_input: Option<u64>,
    duration: Duration,
) -> Result<u64, (u64, Vec<u8>)> {
    let started = Instant::now();
    let mut number = only_input.unwrap_or_default();
    loop {
        let input = generate_input(corpus, seed, number);
        if catch_unwind(AssertUnwindSafe(|| (target.run)(&input))).is_err() {
            return Err((number, input));
        }
        number += 1;
        if only_input.is_some() || started.elapsed() > duration {
            return Ok(number);
        }
    }
}

/// Returns the input with this number. The first inputs are the corpus itself. Each later one is a
/// mutation that depends only on the seed and the number.
fn generate_input(corpus: &[Vec<u8>], seed: u64, number: u64) -> Vec<u8> {
    let original = usize::try_from(number)
        .ok()
        .and_then(|index| corpus.get(index));
    if let Some(original) = original {
        return original.clone();
    }
    let mut random = Random::new(seed.wrapping_mul(0x9e37_79b9).wrapping_add(number << 20));
    let mut bytes = corpus[random.below(corpus.len())].clone();
    mutate(&mut bytes, &mut random);
    bytes
}

/// Returns the initial inputs of a kind of corpus. `frames` are the recorded Bolt frames.
fn load_corpus(kind: CorpusKind, frames: &[Vec<u8>]) -> Vec<Vec<u8>> {
    match kind {
        CorpusKind::Frames => return frames.to_vec(),
        CorpusKind::Segments => return diwan_storage_wal::fuzz::seeds(),
        CorpusKind::Member => return diwan_storage_raft::fuzz::seeds(),
        CorpusKind::Hello => return diwan_storage_replica::fuzz::hello_seeds(),
        CorpusKind::Registry => return diwan_wire_registry::fuzz::seeds(),
        CorpusKind::Nodes => return diwan_service_registry::fuzz::nodes_seeds(),
        CorpusKind::Journal => return diwan_service_registry::fuzz::journal_seeds(),
        CorpusKind::ZooKeeper => return diwan_wire_zookeeper::fuzz::seeds(),
        CorpusKind::Triple => return diwan_wire_triple::fuzz::seeds(),
        CorpusKind::Fastjson2 => return diwan_wire_java::fastjson2::fuzz::seeds(),
        CorpusKind::Dubbo => return diwan_wire_dubbo::fuzz::seeds(),
        CorpusKind::Nacos => return diwan_wire_nacos::fuzz::seeds(),
        CorpusKind::MySql => return diwan_wire_mysql::fuzz::seed_packets(),
        CorpusKind::Sharding => return diwan_proxy_sharding::fuzz::seeds(),
        CorpusKind::RocketMq => return diwan_wire_rocketmq::fuzz::seeds(),
        CorpusKind::Queues => return diwan_service_mq::fuzz::seed_inputs(),
        CorpusKind::Apollo => return diwan_tool_migrate::fuzz::apollo_seeds(),
        CorpusKind::NacosDump => return diwan_tool_migrate::fuzz::nacos_dump_seeds(),
        CorpusKind::UndoLog => return diwan_tool_tx_explain::fuzz::undo_log_seeds(),
        CorpusKind::RocketMqAcl => return diwan_tool_migrate::fuzz::rocketmq_seeds(),
        CorpusKind::Xxl => return diwan_wire_xxl::fuzz::seed_inputs(),
        CorpusKind::Jobs => return diwan_service_job::fuzz::job_seeds(),
        CorpusKind::Values => return diwan_service_config::fuzz::seeds(),
        CorpusKind::Mesh => return diwan_proxy_mesh::fuzz::seed_inputs(),
        CorpusKind::Seata => return seata_frames(),
        CorpusKind::Machines => return diwan_service_saga::fuzz::seeds(),
        CorpusKind::Blocks => return diwan_storage_external_protocol::fuzz::seeds(),
        CorpusKind::Tokens => return diwan_wire_sentinel::fuzz::seeds(),
        CorpusKind::Quota => return diwan_service_guard::fuzz::seed_inputs(),
        CorpusKind::Rules => return diwan_service_metrics::rules::fuzz::seed_inputs(),
        CorpusKind::Guard => return diwan_app_guard::fuzz::seeds(),
        CorpusKind::Spans => return diwan_wire_otlp::fuzz::seeds(),
        CorpusKind::Samples => return diwan_wire_samples::fuzz::seeds(),
        CorpusKind::Columns => return diwan_service_trace::store::block_seeds(),
        CorpusKind::Traces => return diwan_service_trace::api::api_parser_seeds(),
        CorpusKind::Digests => return diwan::trace::fuzz::seeds(),
        CorpusKind::Backups => return diwan_storage_backup::fuzz::backup_seeds(),
        CorpusKind::Forwarded => return diwan_core_net::fuzz::forwarded_for_seeds(),
        CorpusKind::Lanes => return diwan_core_rollout::fuzz::lane_seeds(),
        CorpusKind::Raft => return raft_messages(),
        CorpusKind::Batch => return diwan_storage_replica::fuzz::batch_seeds(&raft_messages()),
        CorpusKind::Contents => {}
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

fn write_corpus(directory: &Path, frames: &[Vec<u8>]) -> io::Result<()> {
    for target in &TARGETS {
        let directory = directory.join(target.name);
        fs::create_dir_all(&directory)?;
        for (number, input) in load_corpus(target.corpus_kind, frames).iter().enumerate() {
            fs::write(directory.join(format!("golden-{number}")), input)?;
        }
    }
    Ok(())
}

/// Reads the frames of all files in a deterministic order.
fn read_frames(directory: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut files = Vec::new();
    for pair in fs::read_dir(directory)? {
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
        .map(|index| u8::from_str_radix(text.get(index..index + 2)?, 16).ok())
        .collect()
}
