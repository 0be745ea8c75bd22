//! Reading entries concurrently with writes and syncs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::directory::File;
use crate::entry::{Entry, GroupId, LogPoint};
use crate::error::Error;
use crate::format::{
    BLOCK_BYTES, ChecksumSeed, RECORD_HEADER_BYTES, Record, RecordTag, verified_record_checksum,
};
use crate::index::Location;
use crate::wal::SharedLog;

/// Handle for reading entries. Clones are cheap and may be used from any thread.
pub struct Reader<F> {
    pub(crate) shared: Arc<SharedLog<F>>,
}

impl<F> Clone for Reader<F> {
    fn clone(&self) -> Reader<F> {
        Reader {
            shared: self.shared.clone(),
        }
    }
}

/// A run of adjacent entries in one file.
struct EntryRun<F> {
    file: Arc<F>,
    name: String,
    sequence: u64,
    seed: ChecksumSeed,
    offset: u32,
    bytes: u32,
    records: Vec<(u64, Location)>,
}

impl<F: File> Reader<F> {
    pub(crate) fn new(shared: Arc<SharedLog<F>>) -> Reader<F> {
        Reader { shared }
    }

    /// Returns the group's compaction point and last entry. Both are zero for an unknown group.
    pub fn bounds(&self, group: GroupId) -> (LogPoint, LogPoint) {
        let index = self.shared.read();
        let group = index.groups.get(&group);
        group.map_or_else(Default::default, |group| (group.base, group.last_point()))
    }

    /// Returns the term of an entry or of the compaction point, without disk I/O.
    pub fn term(&self, group: GroupId, index: u64) -> Option<u64> {
        let shared = self.shared.read();
        shared.groups.get(&group)?.term(index)
    }

    /// Returns the size of the disk blocks that a range of entries occupies, which includes the
    /// padding of their batches. It does not read the disk.
    pub fn disk_bytes(&self, group: GroupId, mut range: std::ops::Range<u64>) -> u64 {
        /// Number of entries after which the lock is released, so that the writer is not blocked.
        const ENTRIES_PER_LOCK: usize = 4_096;

        let mut blocks = 0;
        let mut previous = None;
        loop {
            let shared = self.shared.read();
            let start = range.start;
            let end = range.end;
            let entries = shared
                .groups
                .get(&group)
                .into_iter()
                .flat_map(|group| group.locations(start));

            for (index, location) in entries
                .take_while(|(index, _)| *index < end)
                .take(ENTRIES_PER_LOCK)
            {
                let first = location.offset / BLOCK_BYTES;
                let last = (location.offset + location.bytes - 1) / BLOCK_BYTES;
                let is_shared =
                    previous.replace((location.segment, last)) == Some((location.segment, first));
                blocks += u64::from(last - first) + u64::from(!is_shared);
                range.start = index + 1;
            }

            if range.start == start {
                return blocks * u64::from(BLOCK_BYTES);
            }
        }
    }

    /// Reads the entries in `range`, up to `bytes_max` bytes of data but at least one.
    pub fn read(
        &self,
        group: GroupId,
        range: std::ops::Range<u64>,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, Error> {
        loop {
            if self.shared.failed.load(Ordering::Acquire) {
                let failure = "an earlier write or sync failed; see its error";
                return Err(Error::Failed(failure.into()));
            }

            let runs = self.locate_entries(group, range.clone(), bytes_max)?;
            let mut entries = Vec::new();
            let mut damage = None;
            for run in &runs {
                if let Err(error) = run.read(group, &mut entries) {
                    damage = Some(error);
                    break;
                }
            }

            match damage {
                None => return Ok(entries),
                // Report the error only if the entries have not moved. Otherwise the segment was
                // recycled after the lookup, so retry.
                Some(error) if self.are_locations_current(group, &runs) => return Err(error),
                Some(_) => {}
            }
        }
    }

    fn are_locations_current(&self, group: GroupId, runs: &[EntryRun<F>]) -> bool {
        let index = self.shared.read();
        let Some(group) = index.groups.get(&group) else {
            return false;
        };
        let mut records = runs.iter().flat_map(|run| &run.records);
        records.all(|&(index, location)| group.location(index) == Some(location))
    }

    /// Finds the entries in `range`, and groups those that are adjacent on disk so that each run
    /// needs one read. Stops at `bytes_max` of data, but always includes the first entry.
    fn locate_entries(
        &self,
        id: GroupId,
        range: std::ops::Range<u64>,
        bytes_max: u64,
    ) -> Result<Vec<EntryRun<F>>, Error> {
        let index = self.shared.read();
        let mut runs = Vec::<EntryRun<F>>::new();
        if range.is_empty() {
            return Ok(runs);
        }

        let group = index.groups.get(&id);
        let (compacted, last) =
            group.map_or((0, 0), |group| (group.base.index, group.last_index()));
        if range.start <= compacted {
            return Err(Error::Compacted {
                group: id,
                index: range.start,
                compacted,
            });
        }

        let mut bytes = 0;
        for entry_index in range.clone() {
            let location = group.and_then(|group| group.location(entry_index));
            let segment = location.and_then(|location| index.segments.segment_at(location));
            let (Some(location), Some(segment)) = (location, segment) else {
                return Err(Error::Gap {
                    group: id,
                    index: entry_index,
                    last,
                });
            };

            bytes += u64::from(location.bytes) - RECORD_HEADER_BYTES as u64;
            if bytes > bytes_max && entry_index > range.start {
                break;
            }

            match runs.last_mut() {
                Some(run)
                    if run.sequence == segment.sequence
                        && run.offset + run.bytes == location.offset =>
                {
                    run.bytes += location.bytes;
                    run.records.push((entry_index, location));
                }
                _ => runs.push(EntryRun {
                    file: segment.file.clone(),
                    name: segment.name.clone(),
                    sequence: segment.sequence,
                    seed: segment.seed,
                    offset: location.offset,
                    bytes: location.bytes,
                    records: vec![(entry_index, location)],
                }),
            }
        }

        Ok(runs)
    }
}

impl<F: File> EntryRun<F> {
    fn read(&self, group: GroupId, entries: &mut Vec<Entry>) -> Result<(), Error> {
        let mut bytes = vec![0; self.bytes as usize];
        let read = self.file.read_at(&mut bytes, self.offset.into());
        read.map_err(|source| Error::Io {
            operation: "read",
            file: self.name.clone(),
            source,
        })?;

        let bytes = Bytes::from(bytes);
        for &(index, location) in &self.records {
            let from = (location.offset - self.offset) as usize;
            let frame = bytes.slice(from..from + location.bytes as usize);
            let record = decode_verified_record(&frame, self.seed, location.offset);
            let is_expected = |record: &Record| {
                matches!(record.tag, RecordTag::Entry | RecordTag::Moved)
                    && (record.group, record.index) == (group, index)
            };

            let Some(record) = record.filter(is_expected) else {
                return Err(Error::Corrupt {
                    file: self.name.clone(),
                    segment: self.sequence,
                    offset: location.offset.into(),
                    what: format!("entry {index} of group {group} is corrupt"),
                });
            };

            entries.push(Entry {
                index,
                term: record.term,
                kind: record.kind,
                data: frame.slice(RECORD_HEADER_BYTES..),
            });
        }
        Ok(())
    }
}

/// Decodes a record that exactly fills `frame` and has a correct checksum.
pub(crate) fn decode_verified_record(
    frame: &[u8],
    seed: ChecksumSeed,
    offset: u32,
) -> Option<Record<'_>> {
    let (record, bytes) = Record::decode(frame)?;
    (bytes == frame.len()).then_some(())?;
    verified_record_checksum(frame, seed, offset)?;
    Some(record)
}
