//! Entries that a group keeps, read from any thread.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use diwan_log::LogTime;
use diwan_log::provider::Envelope;
use diwan_raft::Payload;
use diwan_replica::store;
use diwan_wal::{GroupId, OsFile, Reader};

use crate::node::Node;

/// Reads the commands in a group's log. Cheap to clone. It may wait for the disk.
#[derive(Clone)]
pub struct EntryReader {
    reader: Reader<OsFile>,
    group: GroupId,
}

impl EntryReader {
    pub(crate) fn new(reader: Reader<OsFile>, group: GroupId) -> Self {
        Self { reader, group }
    }

    /// The command at `index` with its time, as the state machine was given it; None if the log has it no more, or not yet, or if none is
    /// there.
    /// # Errors
    /// The disk, or what lies there is damaged.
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
