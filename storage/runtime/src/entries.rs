//! Thread-safe access to the entries that a group retains.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_log::LogTime;
use diwan_storage_log::provider::Envelope;
use diwan_storage_raft::Payload;
use diwan_storage_replica::store;
use diwan_storage_wal::{GroupId, OsFile, Reader};

use crate::companion::SharedState;
use crate::disk_priority::PrioritySyncs;
use crate::integrity::{DamageList, wal_damage};
use crate::node::Node;

/// Reads commands from a group's log. Cloning is cheap. Reads may block on disk I/O.
#[derive(Clone)]
pub struct EntryReader {
    reader: Reader<OsFile>,
    group: GroupId,
    attachments: PathBuf,
    wal_directory: PathBuf,
    damage: DamageList,
    priority_syncs: Arc<PrioritySyncs>,
}

impl EntryReader {
    pub(crate) fn new(
        reader: Reader<OsFile>,
        group: GroupId,
        directory: &Path,
        shared: &SharedState,
    ) -> Self {
        let [_, wal_directory] = shared.directory().wal_directories();
        let attachments = directory.join(crate::attachments::DIRECTORY);
        Self {
            reader,
            group,
            attachments,
            wal_directory,
            damage: shared.damage.clone(),
            priority_syncs: shared.priority_syncs.clone(),
        }
    }

    /// Returns the directory for files that the group's state refers to. Members and backups copy
    /// them together with a snapshot. Each file must end with the CRC-32C of its other bytes.
    pub fn attachments(&self) -> &Path {
        &self.attachments
    }

    /// Returns the bytes after which the writer of a large attachment should sync, or `None` if the
    /// node's other logs are idle or on another device.
    #[doc(hidden)]
    pub fn yielding_part_bytes(&self) -> Option<u64> {
        self.priority_syncs.yielding_part_bytes(crate::clock::now())
    }

    /// Returns whether another log of the node has written recently.
    #[doc(hidden)]
    pub fn are_other_logs_active(&self) -> bool {
        self.priority_syncs.is_active(crate::clock::now())
    }

    /// Returns the command at `index` and its log time. Returns `None` if the entry is compacted,
    /// is not written yet or is not a command.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error or if the entry is corrupt.
    pub fn read(&self, index: u64) -> io::Result<Option<(LogTime, Bytes)>> {
        let entries = store::read_back(&self.reader, self.group, index, index, 0);
        if let Err(store::StoreError::Wal(error)) = &entries
            && let Some(damage) = wal_damage(&self.wal_directory, error)
        {
            self.damage.report(&damage);
        }

        let entries = entries.map_err(io::Error::other)?;
        let Some(Payload::Data(data)) = entries.into_iter().next().map(|entry| entry.payload)
        else {
            return Ok(None);
        };

        let envelope = Envelope::read(&data).map_err(io::Error::other)?;
        Ok(Some((envelope.time, envelope.data)))
    }

    /// Returns the disk space of a range of entries. It does not read the disk.
    pub fn disk_bytes(&self, range: Range<u64>) -> u64 {
        self.reader.disk_bytes(self.group, range)
    }
}

impl Node {
    /// Returns whether a backup is reading a group. No attachment may be deleted or replaced
    /// meanwhile, unless it was obsolete before this returned false.
    pub fn is_being_copied(&self, group: &str) -> bool {
        let group_index = self.group_index_of(group);
        group_index.is_some_and(|group_index| {
            self.with_group(group_index, |hosted| hosted.snapshots.open_copies > 0)
        })
    }

    /// Returns the indexes after which the log of a group that keeps its entries can start: the
    /// last deleted entry, followed by the index of each later snapshot. The list is empty if this
    /// node does not have the group.
    pub fn truncation_points(&self, group: &str) -> Vec<u64> {
        let Some(group_index) = self.group_index_of(group) else {
            return Vec::new();
        };
        self.with_group(group_index, |hosted| {
            let start = hosted.group.raft().status().compacted.index;
            let snapshots = hosted
                .snapshots
                .older
                .iter()
                .chain(&hosted.snapshots.newest);
            let later = snapshots
                .map(|meta| meta.last.index)
                .filter(|index| *index > start);
            std::iter::once(start).chain(later).collect()
        })
    }
}
