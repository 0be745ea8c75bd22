//! Scheduled backups.
//!
//! The cluster's `record` names the newest backup and the attempt that is in progress. From it, the
//! `schedule` derives the next step, which the `coordinator` on the leader of the node's own group
//! executes. An `attempt` runs on the `worker` thread of the node that has started it, and
//! continues if another node becomes the leader. It copies the `source` to a `store`, and applies
//! `retention` in its `cleanup`.
//!
//! Between the backups, the cluster stores `uploads` of its logs. A restore reads the `directory`,
//! and its `restore_plan` follows the `timeline` of one backup. The leader's `verification` does the
//! same without writing a node.

mod attempt;
mod cleanup;
mod coordinator;
mod directory;
mod name;
mod prefetch;
mod record;
mod record_store;
mod restore_plan;
mod retention;
mod schedule;
mod source;
mod status;
mod store;
mod timeline;
mod uploads;
mod verification;
mod worker;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_service_role::ClusterView;
use diwan_storage_objects::BucketOptions;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::BackupSources;
use crate::cluster::monitor::Monitor;
use crate::logs::meta::Registers;
use crate::settings::Settings;
use crate::settings::backup::BackupSettings;
pub use directory::{BackupDirectory, DirectoryAccess, DirectorySummary};
use record::Record;
use record_store::{RecordError, RecordStore};
pub use restore_plan::RestorePlan;
use store::Store;
pub(crate) use uploads::LogHold;
use uploads::UploadStatus;

/// The time for which a request to a bucket is repeated. With the timeout of its last attempt, it
/// is shorter than a [stall](worker::STALL_TIMEOUT).
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// The state that the coordinator, the uploader, their workers and the admin API share.
pub(crate) struct ScheduledBackups {
    settings: BackupSettings,
    sources: BackupSources,
    records: RecordStore,
    view: Arc<ClusterView>,
    runtime: Handle,
    /// The reason why this node could not update the record, until its next successful step.
    record_error: Mutex<Option<String>>,
    completed: AtomicU64,
    failures: AtomicU64,
    cleanup_failures: AtomicU64,
    defects: AtomicU64,
    forks: AtomicU64,
    uploads: UploadStatus,
}

impl ScheduledBackups {
    /// Starts the schedule on the current runtime. Returns `None` if it has no destination.
    pub(crate) fn start(
        settings: &Settings,
        sources: &BackupSources,
        monitor: &Monitor,
        registers: &Registers,
        view: &Arc<ClusterView>,
        hold: &LogHold,
    ) -> Option<Arc<Self>> {
        let backups = Arc::new(Self {
            settings: settings.backup.clone()?,
            sources: sources.clone(),
            records: RecordStore {
                node: sources.node.clone(),
                group: settings.raft.group.clone(),
                registers: registers.clone(),
                monitor: monitor.clone(),
                update_lock: tokio::sync::Mutex::default(),
            },
            view: view.clone(),
            runtime: Handle::current(),
            record_error: Mutex::default(),
            completed: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            cleanup_failures: AtomicU64::new(0),
            defects: AtomicU64::new(0),
            forks: AtomicU64::new(0),
            uploads: UploadStatus::default(),
        });

        coordinator::start(backups.clone());
        uploads::start_uploads(&backups, hold.clone(), settings.raft.snapshot_keep_entries);
        diwan_core_cold::spawn(verification::run_verifier(backups.clone()));
        Some(backups)
    }

    /// Opens the directory `cluster` in the destination, without accessing it.
    fn open_store(&self, cluster: &str) -> io::Result<Box<dyn Store>> {
        let directory = self.settings.destination.join(cluster);
        store::open_store(directory, Some(&self.sources.data), bucket_options())
    }

    /// Like [`Self::open_store`], for reading the directory as a restore does.
    fn open_directory(&self, cluster: &str) -> io::Result<BackupDirectory> {
        let access = DirectoryAccess {
            keys: self.settings.keys.clone(),
            bucket: bucket_options(),
        };
        BackupDirectory::at(self.settings.destination.join(cluster), access)
    }

    /// Requests a backup that replaces damaged files. Returns false if `record` is stale.
    async fn report_defect(
        &self,
        record: &Record,
        reason: &str,
        has_backups: bool,
    ) -> Result<bool, RecordError> {
        let defective =
            record.after_defect(reason, has_backups, self.now_s(), self.settings.interval_s);
        let is_recorded = self.records.replace(record, &defective).await?;

        if is_recorded {
            self.defects.fetch_add(1, Relaxed);
            tracing::warn!(
                directory = record.cluster,
                reason,
                "backup.destination cannot be restored; a new backup will follow"
            );
        }
        Ok(is_recorded)
    }

    /// Returns the node's checked time, in seconds since the Unix epoch.
    fn now_s(&self) -> u64 {
        self.sources.clock.now_ms() / 1_000
    }
}

fn bucket_options() -> BucketOptions {
    BucketOptions {
        retry_period: RETRY_PERIOD,
        ..BucketOptions::default()
    }
}
