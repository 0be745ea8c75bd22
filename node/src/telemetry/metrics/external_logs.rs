//! Metrics of the logs in an external log store.

use diwan_core_metrics::Readings;
use diwan_storage_external_runtime::LogStatus;

/// A metric family with one sample per log: name, help text and value function.
type LogMetricFamily = (&'static str, &'static str, fn(&LogStatus) -> u64);

const LOG_METRICS: &[LogMetricFamily] = &[
    ("term", "Term of the log's owner", |log| log.status.term),
    (
        "leading",
        "1 if this node owns the log and has applied all earlier blocks",
        |log| log.leading.into(),
    ),
    ("owned", "1 if the log has a known owner", |log| {
        log.status.owner.is_some().into()
    }),
    (
        "next_block",
        "Number of the next block in the external log store, as last seen by this node",
        |log| log.status.next,
    ),
    (
        "lag_blocks",
        "Known blocks that this node has not applied yet",
        |log| log.status.next.saturating_sub(log.status.position.next),
    ),
    (
        "applied_index",
        "Index of the last command applied on this node",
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
        "Commands waiting to be appended",
        |log| log.status.waiting.0 as u64,
    ),
    (
        "no_space",
        "1 if the last append failed because the external log store was full",
        |log| log.status.no_space.into(),
    ),
    (
        "version",
        "Command format version that the log uses",
        |log| log.versions.log.into(),
    ),
    (
        "program_version",
        "Highest command format version that this binary supports",
        |log| log.versions.program.into(),
    ),
    ("blocks_total", "Blocks applied on this node", |log| {
        log.counts.applied.0
    }),
    ("commands_total", "Commands applied on this node", |log| {
        log.counts.applied.1
    }),
    (
        "command_bytes_total",
        "Bytes of commands applied on this node",
        |log| log.counts.applied.2,
    ),
    (
        "appended_blocks_total",
        "Blocks that this node appended",
        |log| log.counts.appended,
    ),
    (
        "requests_total",
        "Requests to the external log store",
        |log| log.counts.requests.0,
    ),
    (
        "requests_failed_total",
        "Requests to the external log store that failed or got no response",
        |log| log.counts.requests.1,
    ),
    ("proposals_refused_total", "Rejected proposals", |log| {
        log.counts.refused
    }),
    (
        "leaderships_total",
        "Times this node became the log's owner",
        |log| log.counts.leaderships,
    ),
    (
        "snapshots_taken_total",
        "Snapshots taken on this node",
        |log| log.counts.snapshots.0,
    ),
    (
        "snapshots_restored_total",
        "Snapshots restored on this node",
        |log| log.counts.snapshots.1,
    ),
];

pub(crate) fn read_external_log_metrics(logs: &[LogStatus], readings: &Readings) {
    for log in logs {
        for (name, help, value) in LOG_METRICS {
            let name = format!("diwan_log_{name}");
            readings.add(&name, help, &[("log", &log.name)], value(log) as f64);
        }
    }
}
