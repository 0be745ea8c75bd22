//! Uploads of the entries that the logs commit between two scheduled backups.
//!
//! Uploads form a `chain`, in which each one starts where the previous one has ended. The chain
//! does not depend on the backups: it continues every backup that was started during it. The
//! `uploader` runs on the leader of the node's own group. Every member keeps the entries that are
//! not uploaded yet (`hold`), so that the next leader can continue the chain.
//!
//! Each `round` of the uploader starts with an `inspection` of the destination's head. Rounds also
//! run while the logs are idle, or while the uploads are off.

mod chain;
mod hold;
mod inspection;
mod round;
mod uploader;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use diwan_core_cold::ColdCollect as _;
use diwan_storage_backup::{LogIndexes, Mark, UploadedLog};
use diwan_storage_runtime::NodeMetrics;
use parking_lot::Mutex;

use super::ScheduledBackups;
pub(super) use chain::Chain;
pub(crate) use hold::LogHold;

/// The state of the uploads that the admin API reports.
#[derive(Default)]
pub(super) struct UploadStatus {
    /// The age of the oldest write that may be missing from the destination.
    pub(super) age_s: Mutex<Option<u64>>,
    /// The reason why this node's last upload has failed, while it is the leader.
    pub(super) error: Mutex<Option<String>>,
    /// The result of the last inspection since this node became the leader.
    pub(super) inspection: Mutex<Option<Inspected>>,
    pub(super) completed: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) gaps: AtomicU64,
}

/// A directory that has no file of another history, unless it could not be listed.
#[derive(Clone)]
pub(super) struct Inspected {
    pub(super) cluster: String,
    pub(super) error: Option<String>,
}

/// Starts the tasks of the uploads. `keep_entries` is the value of `raft.snapshot_keep_entries`.
pub(super) fn start_uploads(backups: &Arc<ScheduledBackups>, hold: LogHold, keep_entries: u64) {
    if backups.settings.has_uploads() {
        diwan_core_cold::spawn(hold::maintain_hold(backups.clone(), hold, keep_entries));
    }
    diwan_core_cold::spawn(uploader::run_uploader(backups.clone()));
}

fn applied_indexes(metrics: &NodeMetrics) -> LogIndexes {
    let groups = metrics.groups.iter();
    let indexes = groups.map(|group| (group.name.clone(), group.status.applied));
    indexes.cold_collect()
}

/// Returns the current ends of all logs, or `None` if a leader does not confirm one of them.
async fn take_mark(backups: &ScheduledBackups) -> Option<Mark> {
    let sources = &backups.sources;
    let logs = sources
        .node
        .query_each(|node| node.groups())
        .await?
        .concat();

    let started_ms = sources.clock.now_ms();
    backups.records.wait_until_current(&logs).await.ok()?;
    let indexes = applied_indexes(&sources.node.metrics().await?);

    Some(Mark {
        started_ms,
        ended_ms: sources.clock.now_ms(),
        indexes,
    })
}

/// Returns the entries from `chain` to `mark`, or `None` if a log no longer has them.
async fn open_logs(
    backups: &ScheduledBackups,
    chain: &Chain,
    mark: &Mark,
) -> Option<Vec<UploadedLog>> {
    let node = &backups.sources.node;
    let mut logs = Vec::new();

    for (name, uploaded_index) in &chain.indexes {
        let (after, reader) = node.read_log_after(name, *uploaded_index).await?;
        logs.push(UploadedLog {
            name: name.clone(),
            after,
            last_index: *mark.indexes.get(name)?,
            reader,
        });
    }
    Some(logs)
}

/// Returns the present time if the uploads of the newest backup lack no acknowledged write.
pub(super) async fn complete_moment_ms(backups: &ScheduledBackups) -> Option<u64> {
    let records = &backups.records;
    let mark = take_mark(backups).await?;
    let record = records.read_local()?;
    let chain = records.read_local_chain(&record)?;

    let is_complete = chain.has_backup(&record) && !chain.is_behind(&mark.indexes, &records.group);
    is_complete.then_some(mark.started_ms)
}
