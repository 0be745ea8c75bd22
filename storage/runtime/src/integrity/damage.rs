//! The list of a node's damaged files.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::handle::NodeHandle;

/// The kind of a damaged file, which determines how it is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// A file that the state of a log refers to, such as a segment of the queue.
    Attachment,
    /// A local copy of data in object storage.
    TieredCopy,
    /// A snapshot of a log.
    Snapshot,
    /// A file of a write-ahead log, which several logs share.
    WriteAheadLog,
    /// An archive of finished records.
    Archive,
    /// A file with samples or spans, which no other node has.
    Telemetry,
}

/// A file that is corrupt or missing, and has not been repaired yet. It is displayed with advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Name of the log or store that the file belongs to.
    pub owner: String,
    /// Path of the file.
    pub file: PathBuf,
    /// Kind of the file.
    pub kind: DamageKind,
    /// Description of the defect.
    pub problem: String,
}

impl Damage {
    /// Returns whether the file holds replicated data, so that this node is not a complete copy.
    pub fn is_replicated(&self) -> bool {
        !matches!(
            self.kind,
            DamageKind::Archive | DamageKind::Telemetry | DamageKind::TieredCopy
        )
    }

    /// Returns whether the file may hold replicated data of `log`.
    pub fn affects(&self, log: &str) -> bool {
        self.kind == DamageKind::WriteAheadLog || (self.is_replicated() && self.owner == log)
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = match self.kind {
            DamageKind::Attachment => {
                "No member has supplied a good copy yet. Start the members that are down, or copy \
                 the file from a restored backup"
            }
            DamageKind::TieredCopy => {
                "The node deletes this local copy once it can reach the object in mq.tier"
            }
            DamageKind::Snapshot => {
                "The node replaces it once the log has a leader and the disk has free space. Do \
                 not restart the node before that"
            }
            DamageKind::WriteAheadLog => {
                "The node may not start again. Run `diwan cluster remove` for it, and add it again \
                 with an empty data directory. If it is the only member, take a backup now"
            }
            DamageKind::Archive => {
                "The node copies the records once all other members respond. To accept their loss \
                 instead, delete this file"
            }
            DamageKind::Telemetry => "Its content is lost. Check the disk, and delete this file",
        };

        write!(
            formatter,
            "{}: {}: {}. {advice}",
            self.owner,
            self.file.display(),
            self.problem
        )
    }
}

/// Results of verification and repair since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntegrityMetrics {
    /// Number of files that are damaged now.
    pub damaged_files: u64,
    /// Number of files that were repaired or replaced.
    pub repairs: u64,
    /// Number of bytes that the scrub has read.
    pub scrubbed_bytes: u64,
    /// Number of passes that the scrub has completed.
    pub scrub_passes: u64,
}

#[derive(Default)]
struct DamageState {
    files: BTreeMap<PathBuf, Damage>,
    metrics: IntegrityMetrics,
}

/// The damaged files of a node. Clones share the list.
#[derive(Clone, Default)]
pub struct DamageList(Arc<Mutex<DamageState>>);

impl DamageList {
    fn lock(&self) -> MutexGuard<'_, DamageState> {
        self.0.lock()
    }

    /// Adds a file to the list, and logs it unless it was listed already.
    pub fn report(&self, damage: &Damage) {
        let previous = self
            .lock()
            .files
            .insert(damage.file.clone(), damage.clone());
        if previous.is_none() {
            tracing::error!(owner = damage.owner, file = %damage.file.display(), problem = damage.problem, "found a damaged file");
        }
    }

    /// Removes a file from the list, and counts its repair.
    pub fn mark_repaired(&self, file: &Path) {
        tracing::info!(file = %file.display(), "repaired a damaged file");

        let mut findings = self.lock();
        findings.files.remove(file);
        findings.metrics.repairs += 1;
    }

    /// Removes a file that is no longer needed, or that an operator has replaced.
    pub fn dismiss(&self, file: &Path) {
        self.lock().files.remove(file);
    }

    /// Returns the damage of a file, if it is listed.
    pub fn get(&self, file: &Path) -> Option<Damage> {
        self.lock().files.get(file).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Damage> {
        self.lock().files.values().cloned().collect()
    }

    pub(super) fn count_scrubbed(&self, bytes: u64) {
        self.lock().metrics.scrubbed_bytes += bytes;
    }

    pub(super) fn count_pass(&self) {
        self.lock().metrics.scrub_passes += 1;
    }

    pub(crate) fn metrics(&self) -> IntegrityMetrics {
        let findings = self.lock();
        IntegrityMetrics {
            damaged_files: findings.files.len() as u64,
            ..findings.metrics
        }
    }
}

impl NodeHandle {
    /// Returns the files that are damaged and not repaired yet. It does not block.
    pub fn damage(&self) -> Vec<Damage> {
        self.damage.all()
    }

    /// Returns the list to which stores outside the logs report their damaged files.
    pub fn damage_list(&self) -> &DamageList {
        &self.damage
    }
}
