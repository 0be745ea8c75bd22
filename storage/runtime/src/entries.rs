//! Thread-safe access to the entries that a group retains.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use diwan_log::LogTime;
use diwan_log::provider::Envelope;
use diwan_raft::Payload;
use diwan_replica::store;
use diwan_wal::{GroupId, OsFile, Reader};

use crate::node::Node;

/// Reads commands from a group's log. Cloning is cheap. Reads may block on disk I/O.
#[derive(Clone)]
pub struct EntryReader {
    reader: Reader<OsFile>,
    group: GroupId,
}

impl EntryReader {
    pub(crate) fn new(reader: Reader<OsFile>, group: GroupId) -> Self {
        Self { reader, group }
    }

    /// Returns the command at `index` and its log time. Returns `None` if the entry is compacted,
    /// is not written yet or is not a command.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error or if the entry is corrupt.
    pub fn read(&self, index: u64) -> io::Result<Option<(LogTime, Bytes)>> {
        let entries = store::read_back(&self.reader, self.group, index, index, 0);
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
    /// Returns the indexes after which the log of a group that keeps its entries can start: the
    /// last deleted entry, followed by the index of each later snapshot. The list is empty if this
    /// node does not have the group.
    pub fn truncation_points(&self, group: &str) -> Vec<u64> {
        let Some(place) = self.place_of(group) else {
            return Vec::new();
        };
        self.with_group(place, |hosted| {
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
