//! Metrics of logs that an engine keeps.

use diwan_external::LogStatus;
use diwan_metrics::Readings;

/// A family with one sample for each log: name, help, value.
type PerLog = (&'static str, &'static str, fn(&LogStatus) -> u64);

const PER_LOG: &[PerLog] = &[
    ("term", "The owner's term", |log| log.status.term),
    (
        "leading",
        "1 if this node owns the log and has applied everything appended before",
        |log| log.leading.into(),
    ),
    ("owned", "1 if a node is known to own it", |log| {
        log.status.owner.is_some().into()
    }),
    (
        "next_block",
        "Number of the engine's next block, as far as known",
        |log| log.status.next,
    ),
    (
        "lag_blocks",
        "Blocks that are known and not applied here",
        |log| log.status.next.saturating_sub(log.status.position.next),
    ),
    (
        "applied_index",
        "Index of the last command applied here",
        |log| log.status.position.index,
    ),
    ("snapshot_bytes", "Bytes of the log's snapshot", |log| {
        log.status.snapshot.map_or(0, |snapshot| snapshot.bytes)
    }),
    (
        "since_snapshot_bytes",
        "Bytes of blocks applied since the last snapshot",
        |log| log.status.since_snapshot,
    ),
    (
        "waiting_commands",
        "Commands that wait to be appended",
        |log| log.status.waiting.0 as u64,
    ),
    (
        "no_space",
        "1 if the engine had no space when a block was last to be appended",
        |log| log.status.no_space.into(),
    ),
    ("version", "Version of the log's commands", |log| {
        log.versions.log.into()
    }),
    (
        "program_version",
        "Newest version of them that this program carries out",
        |log| log.versions.program.into(),
    ),
    ("blocks_total", "Blocks applied here", |log| {
        log.counts.applied.0
    }),
    ("commands_total", "Commands applied here", |log| {
        log.counts.applied.1
    }),
    (
        "command_bytes_total",
        "Bytes of commands applied here",
        |log| log.counts.applied.2,
    ),
    (
        "appended_blocks_total",
        "Blocks that this node appended",
        |log| log.counts.appended,
    ),
    ("requests_total", "Requests to the engine", |log| {
        log.counts.requests.0
    }),
    (
        "requests_failed_total",
        "Requests to the engine that brought no reply, or that it failed to carry out",
        |log| log.counts.requests.1,
    ),
    (
        "proposals_refused_total",
        "Proposals that were not taken",
        |log| log.counts.refused,
    ),
    (
        "leaderships_total",
        "Times this node began to lead",
        |log| log.counts.leaderships,
    ),
    ("snapshots_taken_total", "Snapshots frozen here", |log| {
        log.counts.snapshots.0
    }),
    (
        "snapshots_restored_total",
        "Snapshots restored here",
        |log| log.counts.snapshots.1,
    ),
];

pub(crate) fn read(logs: &[LogStatus], readings: &Readings) {
    for log in logs {
        for (name, help, value) in PER_LOG {
            let name = format!("diwan_log_{name}");
            readings.add(&name, help, &[("log", &log.name)], value(log) as f64);
        }
    }
}
