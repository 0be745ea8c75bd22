//! Uploads of the entries that the logs commit between two scheduled backups.
//!
//! Uploads form a `chain`, in which each one starts where the previous one has ended. The chain
//! does not depend on the backups: it continues every backup that was started during it. The
//! `uploader` runs on the leader of the node's own group. Every member keeps the entries that are
//! not uploaded yet (`hold`), so that the next leader can continue the chain.

mod chain;
mod hold;
mod uploader;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use diwan_core_cold::ColdCollect as _;
use diwan_storage_backup::LogIndexes;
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
    pub(super) completed: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) gaps: AtomicU64,
}

/// Starts the tasks of the uploads. `keep_entries` is the value of `raft.snapshot_keep_entries`.
pub(super) fn start_uploads(backups: &Arc<ScheduledBackups>, hold: LogHold, keep_entries: u64) {
    diwan_core_cold::spawn(hold::maintain_hold(backups.clone(), hold, keep_entries));
    diwan_core_cold::spawn(uploader::run_uploader(backups.clone()));
}

fn applied_indexes(metrics: &NodeMetrics) -> LogIndexes {
    let groups = metrics.groups.iter();
    let indexes = groups.map(|group| (group.name.clone(), group.status.applied));
    indexes.cold_collect()
}
