//! Backups of this node: on request (`download`), and on a schedule (`scheduled`). A restored copy
//! can start with a `pause`. Uploads and pauses control the logs through a `machine`.

mod download;
pub(crate) mod machine;
pub(crate) mod pause;
pub(crate) mod scheduled;
mod throttle;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use diwan_storage_archive::Archive;
use diwan_storage_backup::{Head, Source};
use diwan_storage_runtime::{NodeClock, NodeHandle};
use parking_lot::Mutex;

use crate::access::audit::AuditStore;
use crate::settings::restored::TIER_KEY;

/// Size of the chunks in which a backup is passed to its receiver.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of chunks that are buffered for a slow receiver.
const BUFFERED_CHUNKS_MAX: usize = 4;

/// The file in the data directory that has the time of the last complete backup.
const COMPLETED_FILE: &str = "last-backup";

/// Returns the time of the node's last complete backup, in milliseconds since the Unix epoch.
pub(crate) fn last_completed_ms(data: &Path) -> Option<u64> {
    std::fs::read_to_string(data.join(COMPLETED_FILE))
        .ok()?
        .parse()
        .ok()
}

/// Stores the current time for [`last_completed_ms`].
fn record_completion(data: &Path) {
    let now_ms = diwan_core_clock::unix_ms();
    if let Err(error) = std::fs::write(data.join(COMPLETED_FILE), now_ms.to_string()) {
        tracing::warn!(%error, "cannot record the time of the backup");
    }
}

/// The archives of a node's roles, by log.
pub(crate) type Archives = Arc<Mutex<Vec<(String, Archive)>>>;

/// Data sources for a backup of this node.
#[derive(Clone)]
pub(crate) struct BackupSources {
    pub(crate) node: NodeHandle,
    pub(crate) clock: NodeClock,
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) archives: Archives,
    pub(crate) audit: Arc<AuditStore>,
    /// Name of the external log store, if the node uses one.
    pub(crate) engine: Option<String>,
    pub(crate) version: &'static str,
    /// The cluster-wide settings.
    pub(crate) settings: Arc<BTreeMap<String, String>>,
    /// Whether a client is downloading a backup.
    pub(crate) is_running: Arc<AtomicBool>,
}

impl BackupSources {
    /// Returns the URL of the queue's object storage.
    fn object_store(&self) -> Option<String> {
        let value: toml::Value = self.settings.get(TIER_KEY)?.parse().ok()?;
        value.as_str().map(str::to_owned)
    }

    /// Describes a backup that starts now, without files and tiered segments. Returns `None` if
    /// the node has stopped.
    async fn describe_backup(&self) -> Option<Source> {
        let groups = self.node.query_each(|node| node.groups()).await?;

        Some(Source {
            head: Head {
                node: self.name.clone(),
                program: self.version.to_owned(),
                began_ms: diwan_core_clock::unix_ms(),
                settings: BTreeMap::clone(&self.settings),
                object_store: self.object_store(),
                ..Head::default()
            },
            node: self.node.clone(),
            clock: self.clock.clone(),
            logs: groups.concat(),
            archives: self.archives.lock().clone(),
            files: Vec::new(),
        })
    }
}
