//! Queue of all groups' writes to the write-ahead log, including the handling of a full disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use diwan_storage_raft::{Entry, Payload, Write};
use diwan_storage_wal::{Batch, Directory, Error, GroupId, Wal};

use crate::store;

/// Ordered queue of writes to the write-ahead log.
///
/// While the disk is full, entries wait here unacknowledged. Small writes bypass them using the
/// log's reserve, so that a member can still vote and free space. These are terms and votes, the
/// first entry of a term, compactions, and small writes of groups with no waiting entries.
#[derive(Debug)]
pub struct WriteQueue {
    pending: VecDeque<(GroupId, Write)>,
    batch: Batch,
    part_bytes: u64,
    /// See [`WriteQueue::limit_syncs`].
    sync_bytes_max: Option<u64>,
    full: bool,
}

/// Result of one [`WriteQueue::flush`]. The data is durable after the next sync of the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FlushOutcome {
    /// Last completely written sequence of each group. Pass it to
    /// [`diwan_storage_raft::Raft::persisted`].
    pub groups: BTreeMap<GroupId, u64>,
    /// Last sequence whose term and vote were written, for each group whose entries still wait.
    /// Pass it to [`diwan_storage_raft::Raft::hard_state_persisted`].
    pub hard_states: BTreeMap<GroupId, u64>,
    /// Number of bytes written to the log.
    pub bytes: u64,
}

impl WriteQueue {
    /// Creates an empty queue. A batch is written once it reaches `part_bytes`. That size plus the
    /// largest entry must fit in a segment.
    pub fn new(part_bytes: u64) -> Self {
        Self {
            pending: VecDeque::new(),
            batch: Batch::new(),
            part_bytes,
            sync_bytes_max: None,
            full: false,
        }
    }

    /// Makes [`Self::flush`] sync the log after about this many bytes, so that the disk never has
    /// much work ahead of another log's sync. An entry is never split.
    pub fn limit_syncs(&mut self, bytes_max: Option<u64>) {
        self.sync_bytes_max = bytes_max;
    }

    fn batch_bytes(&self) -> u64 {
        self.part_bytes.min(self.sync_bytes_max.unwrap_or(u64::MAX))
    }

    /// Queues a write of a group.
    pub fn push(&mut self, group: GroupId, write: Write) {
        let weight: usize = write.append.iter().map(Entry::weight).sum();
        if weight as u64 <= self.batch_bytes() {
            self.pending.push_back((group, write));
        } else {
            let parts = split_write(write, self.batch_bytes());
            self.pending
                .extend(parts.into_iter().map(|part| (group, part)));
        }
    }

    /// Returns whether the last flush found the disk full. Flush again after [`Wal::maintain`],
    /// because maintenance may free space.
    pub fn is_disk_full(&self) -> bool {
        self.full
    }

    /// Writes as much of the queue as fits on the disk.
    ///
    /// # Errors
    ///
    /// Fails if the log fails, after which the node must stop. A full disk is not an error.
    pub fn flush<D: Directory>(&mut self, wal: &mut Wal<D>) -> Result<FlushOutcome, Error> {
        let mut flushed = FlushOutcome::default();

        // Stay in the full state until the reserve is restored, even if the queue is empty.
        // Rejecting a command is better than keeping it waiting.
        self.full &= !wal.has_reserve();
        while !self.pending.is_empty() {
            self.batch.clear();
            let mut count = 0;
            for (group, write) in &self.pending {
                if count > 0 && self.batch.bytes() > self.batch_bytes() {
                    break;
                }
                store::add_to_batch(&mut self.batch, *group, write);
                count += 1;
            }

            let bytes = self.batch.bytes();
            match wal.write(&mut self.batch) {
                Ok(_) => {}
                Err(Error::Full) => {
                    self.full = true;
                    self.write_small_changes(wal, &mut flushed)?;
                    break;
                }
                Err(error) => return Err(error),
            }

            flushed.bytes += bytes;
            for (group, write) in self.pending.drain(..count) {
                flushed.groups.insert(group, write.sequence);
            }

            // The caller syncs the last batch.
            if self.sync_bytes_max.is_some() && !self.pending.is_empty() {
                wal.sync()?;
            }
        }

        // A write that was split is not complete while one of its parts is still queued.
        for (group, write) in &self.pending {
            if flushed.groups.get(group) == Some(&write.sequence) {
                flushed.groups.insert(*group, write.sequence - 1);
            }
        }
        Ok(flushed)
    }

    /// Drops queued entries that a later reset of the same group's log would discard.
    fn drop_entries_superseded_by_reset(&mut self) {
        let mut resets = BTreeSet::new();
        for (group, write) in self.pending.iter_mut().rev() {
            if resets.contains(group) {
                write.append.clear();
            }
            if write.reset.is_some() {
                resets.insert(*group);
            }
        }
    }

    /// Writes the small changes, such as votes and compactions, using the log's reserve.
    fn write_small_changes<D: Directory>(
        &mut self,
        wal: &mut Wal<D>,
        flushed: &mut FlushOutcome,
    ) -> Result<(), Error> {
        self.drop_entries_superseded_by_reset();

        // A write is stored whole if it is small and no earlier write of its group is waiting. Of
        // any other write, only the hard state and the compaction are stored.
        let mut waiting = BTreeMap::<GroupId, WaitingWrites>::new();
        let mut written_whole = Vec::new();
        self.batch.clear();
        self.batch.allow_reserve();

        for (group, write) in &self.pending {
            let is_whole = fits_in_reserve(&write.append) && !waiting.contains_key(group);
            written_whole.push(is_whole);
            if is_whole {
                store::add_to_batch(&mut self.batch, *group, write);
                continue;
            }

            let waiting = waiting.entry(*group).or_default();
            waiting.newest_sequence = write.sequence;
            waiting.has_reset |= write.reset.is_some();
            let small_write = Write {
                sequence: write.sequence,
                hard_state: write.hard_state.clone(),
                reset: None,
                append: Vec::new(),
                // Compacted entries were durable before they were applied, so no waiting entry
                // precedes them.
                compact: write.compact.filter(|_| !waiting.has_reset),
            };
            store::add_to_batch(&mut self.batch, *group, &small_write);
        }

        if self.batch.is_empty() {
            return Ok(());
        }

        let bytes = self.batch.bytes();
        match wal.write(&mut self.batch) {
            Ok(_) => {}
            // The reserve is also exhausted.
            Err(Error::Full) => return Ok(()),
            Err(error) => return Err(error),
        }
        flushed.bytes += bytes;

        // Keep in the queue only what has not been written.
        for ((group, mut write), written_whole) in std::mem::take(&mut self.pending)
            .into_iter()
            .zip(written_whole)
        {
            if written_whole {
                flushed.groups.insert(group, write.sequence);
                continue;
            }
            // Do not write this vote again later, because it would override a newer one.
            write.hard_state = None;
            if waiting
                .get(&group)
                .is_some_and(|waiting| !waiting.has_reset)
            {
                write.compact = None;
            }
            self.pending.push_back((group, write));
        }

        let newest = waiting
            .into_iter()
            .map(|(group, waiting)| (group, waiting.newest_sequence));
        flushed.hard_states = newest.collect();
        Ok(())
    }
}

/// Returns whether a write has no entries or a single non-command entry. The latter lets a new
/// leader commit its first entry, which it needs to serve reads.
fn fits_in_reserve(entries: &[Entry]) -> bool {
    match entries {
        [] => true,
        [entry] => !matches!(entry.payload, Payload::Data(_)),
        _ => false,
    }
}

/// Summary of a group's waiting writes: the newest sequence, and whether any of them resets the
/// log.
#[derive(Default)]
struct WaitingWrites {
    newest_sequence: u64,
    has_reset: bool,
}

/// Splits a write with many entries into parts of about `bytes_max`. If only the first parts
/// survive a crash, the log just ends earlier. Nothing is acknowledged before all parts are synced.
fn split_write(mut write: Write, bytes_max: u64) -> Vec<Write> {
    let entries = std::mem::take(&mut write.append);
    let compact = write.compact.take();
    let sequence = write.sequence;

    let mut parts = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        if bytes > bytes_max {
            bytes = 0;
            let next = Write {
                sequence,
                hard_state: None,
                reset: None,
                append: Vec::new(),
                compact: None,
            };
            parts.push(std::mem::replace(&mut write, next));
        }
        bytes += entry.weight() as u64;
        write.append.push(entry);
    }

    write.compact = compact;
    parts.push(write);
    parts
}

#[cfg(test)]
mod tests {
    use diwan_storage_raft::{HardState, LogId};

    use super::*;

    #[test]
    fn large_write_is_split_between_entries_in_order() {
        let entry = |index| Entry {
            id: LogId { term: 1, index },
            payload: Payload::Data(vec![0; 1000].into()),
        };
        let hard_state = HardState {
            term: 1,
            ..HardState::default()
        };
        let write = Write {
            sequence: 7,
            hard_state: Some(hard_state.clone()),
            reset: None,
            append: (1..=10).map(entry).collect(),
            compact: Some(LogId { term: 1, index: 3 }),
        };

        let parts = split_write(write.clone(), 2500);
        let entries: Vec<Entry> = parts.iter().flat_map(|part| part.append.clone()).collect();
        assert_eq!(entries, write.append);
        assert_eq!(
            parts
                .iter()
                .map(|part| part.append.len())
                .collect::<Vec<_>>(),
            [3, 3, 3, 1]
        );

        assert_eq!(parts[0].hard_state, Some(hard_state));
        assert!(parts[1..].iter().all(|part| part.hard_state.is_none()));
        assert!(parts[..3].iter().all(|part| part.compact.is_none()));
        assert_eq!(parts[3].compact, write.compact);
    }
}
