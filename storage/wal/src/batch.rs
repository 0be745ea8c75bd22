//! A batch of changes that is written and recovered atomically.

use crate::entry::{Entry, GroupId};
use crate::format::{BATCH_HEADER_BYTES, Record, RecordTag, round_up_to_block};

const VOTE_BYTES_MAX: usize = 255;

/// Changes to any number of groups, written atomically. [`Wal::write`](crate::Wal::write) empties
/// the batch and keeps its buffer for reuse.
#[derive(Debug)]
pub struct Batch {
    /// Space for the header, followed by the encoded records.
    pub(crate) bytes: Vec<u8>,
    pub(crate) records: u32,
    pub(crate) entries: u32,
    pub(crate) may_use_reserve: bool,
    pub(crate) misuse: Option<(GroupId, &'static str)>,
}

impl Default for Batch {
    fn default() -> Batch {
        Batch::new()
    }
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Batch {
        Batch {
            bytes: vec![0; BATCH_HEADER_BYTES],
            records: 0,
            entries: 0,
            may_use_reserve: false,
            misuse: None,
        }
    }

    /// Returns whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.records == 0 && self.misuse.is_none()
    }

    /// Returns the size of the batch on disk, including padding.
    pub fn bytes(&self) -> u64 {
        round_up_to_block(self.bytes.len() as u64)
    }

    /// Empties the batch and keeps its buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.resize(BATCH_HEADER_BYTES, 0);
        self.records = 0;
        self.entries = 0;
        self.may_use_reserve = false;
        self.misuse = None;
    }

    /// Allows the batch to use the reserve on a full disk even if it has entries. Use this only for
    /// a few small entries.
    pub fn allow_reserve(&mut self) {
        self.may_use_reserve = true;
    }

    /// Sets the group's term and vote. The vote is at most 255 bytes.
    pub fn set_hard_state(&mut self, group: GroupId, term: u64, vote: &[u8]) {
        if vote.len() > VOTE_BYTES_MAX {
            self.misuse = Some((group, "a vote is longer than 255 bytes"));
            return;
        }
        self.push_change(RecordTag::HardState, group, 0, term, vote);
    }

    /// Replaces all of the group's entries from `first_index` on. With no entries, this only
    /// truncates the log.
    pub fn append(&mut self, group: GroupId, first_index: u64, entries: &[Entry]) {
        if entries.is_empty() {
            self.push_change(RecordTag::Truncate, group, first_index, 0, &[]);
        }

        for (entry, position) in entries.iter().zip(0..) {
            if first_index.checked_add(position) != Some(entry.index) {
                self.misuse = Some((
                    group,
                    "the entry indexes are not consecutive from the first index",
                ));
                return;
            }
            if u32::try_from(entry.data.len()).is_err() {
                self.misuse = Some((group, "an entry is 4 GiB or larger"));
                return;
            }

            self.push(&Record {
                tag: RecordTag::Entry,
                kind: entry.kind,
                group,
                index: entry.index,
                term: entry.term,
                data: &entry.data,
            });
            self.entries += 1;
        }
    }

    /// Deletes the entries up to `index`, whose entry must have `term`. Has no effect if they are
    /// already deleted.
    pub fn compact(&mut self, group: GroupId, index: u64, term: u64) {
        self.push_change(RecordTag::Compact, group, index, term, &[]);
    }

    /// Deletes all of the group's entries and restarts its log at `index + 1`, as after installing
    /// a snapshot.
    pub fn reset(&mut self, group: GroupId, index: u64, term: u64) {
        self.push_change(RecordTag::Reset, group, index, term, &[]);
    }

    /// Deletes the group, including its hard state.
    pub fn remove(&mut self, group: GroupId) {
        self.push_change(RecordTag::Remove, group, 0, 0, &[]);
    }

    fn push_change(&mut self, tag: RecordTag, group: GroupId, index: u64, term: u64, data: &[u8]) {
        self.push(&Record {
            tag,
            kind: 0,
            group,
            index,
            term,
            data,
        });
    }

    pub(crate) fn push(&mut self, record: &Record) {
        record.encode(&mut self.bytes);
        self.records += 1;
    }

    /// Iterates over the records, each with its offset and length in `bytes`.
    pub(crate) fn records(&self) -> impl Iterator<Item = (Record<'_>, usize, usize)> {
        let mut offset = BATCH_HEADER_BYTES;
        std::iter::from_fn(move || {
            let (record, bytes) = Record::decode(&self.bytes[offset..])?;
            offset += bytes;
            Some((record, offset - bytes, bytes))
        })
    }
}
