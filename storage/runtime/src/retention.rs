//! Retention of a group's snapshots, and the point up to which its log may be compacted.

use std::collections::BTreeSet;
use std::path::PathBuf;

use diwan_raft::SnapshotMeta;

/// Callback for the result of taking a snapshot.
pub(crate) type SnapshotCallback = Box<dyn FnOnce(Result<(), String>)>;

/// Snapshot state of one group.
pub(crate) struct Snapshots {
    pub(crate) directory: PathBuf,
    /// Metadata of the newest snapshot.
    pub(crate) newest: Option<SnapshotMeta>,
    /// Earlier snapshots of a group that retains its entries. The log starts after the first, which
    /// is the one offered to other members.
    pub(crate) older: Vec<SnapshotMeta>,
    pub(crate) keeps_entries: bool,
    /// Size of the newest snapshot.
    pub(crate) newest_bytes: u64,
    /// Whether a snapshot is being written.
    pub(crate) busy: bool,
    /// Whether the state machine is detached to load a snapshot.
    pub(crate) loading: bool,
    /// Number of snapshots taken on this node.
    pub(crate) taken: u64,
    /// Bytes downloaded of the snapshot being fetched.
    pub(crate) fetched_bytes: u64,
    /// Size of the log entries applied since the newest snapshot.
    pub(crate) log_bytes: u64,
    pub(crate) log_bytes_max: u64,
    pub(crate) keep_entries: u64,
    /// Whether snapshots consist of files named by the application.
    pub(crate) has_files: bool,
    /// Callbacks waiting for the next snapshot.
    pub(crate) waiting: Vec<SnapshotCallback>,
    /// Number of log copies being read. The log is not compacted while there are any.
    pub(crate) copies: usize,
    /// Indexes of the snapshots that are corrupt or missing.
    pub(crate) damaged: BTreeSet<u64>,
    /// Index up to which a repair needs the log to be compacted.
    pub(crate) truncation_requested: u64,
}

/// Maximum number of earlier snapshots. They divide the log into parts, and at most one part is
/// retained unnecessarily.
const OLDER_MAX: usize = 8;

impl Snapshots {
    /// Returns the snapshot to offer to members that cannot catch up from the log.
    pub(crate) fn offered(&self) -> Option<&SnapshotMeta> {
        self.older.first().or(self.newest.as_ref())
    }

    pub(crate) fn is_offered_damaged(&self) -> bool {
        self.offered()
            .is_some_and(|meta| self.damaged.contains(&meta.last.index))
    }

    /// Returns the index of each snapshot, the oldest first.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = u64> {
        self.older
            .iter()
            .chain(&self.newest)
            .map(|meta| meta.last.index)
    }

    pub(crate) fn contains(&self, index: u64) -> bool {
        self.indexes().any(|known| known == index)
    }

    /// Records a new snapshot. Returns the index up to which the log may be compacted, and the
    /// number of entries before it to keep for slow followers. `needed` is the oldest entry that
    /// the state refers to.
    pub(crate) fn add(&mut self, meta: SnapshotMeta, needed: Option<u64>) -> Option<(u64, u64)> {
        let before = self.newest.replace(meta.clone());
        if !self.keeps_entries {
            // Do not compact while a copy is being read. The next snapshot will compact the log.
            return (self.copies == 0).then_some((meta.last.index, self.keep_entries));
        }
        self.older.extend(before);
        let needed = needed.unwrap_or(u64::MAX);
        let before_needed = |meta: &&SnapshotMeta| meta.last.index < needed;
        let begin = if self.copies > 0 {
            None
        } else if before_needed(&&meta) {
            Some(self.older.len())
        } else {
            let before = self.older.iter().take_while(before_needed);
            before.count().checked_sub(1)
        };
        self.older.drain(..begin.unwrap_or(0));
        while self.older.len() > OLDER_MAX {
            // Drop the snapshot whose neighbors are closest together.
            let gaps = self
                .older
                .windows(3)
                .map(|three| three[2].last.index - three[0].last.index);
            let least = gaps.enumerate().min_by_key(|(_, gap)| *gap);
            let least = least.map_or(0, |(place, _)| place);
            self.older.remove(least + 1);
        }
        begin?;
        self.offered().map(|meta| (meta.last.index, 0))
    }

    /// Returns the last index in the newest snapshot, or 0 if there is none.
    pub(crate) fn index(&self) -> u64 {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }
}

#[cfg(test)]
mod tests {
    use diwan_raft::{Configuration, LogId};

    use super::*;

    /// Adds snapshots, each given as its index and the oldest needed entry. Returns the compaction
    /// index after each.
    fn shortened(snapshots: &mut Snapshots, all: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let add = |(index, needed)| {
            let last = LogId { term: 1, index };
            let configuration = Configuration::default();
            let meta = SnapshotMeta {
                last,
                configuration,
            };
            snapshots.add(meta, Some(needed)).map_or(0, |(to, _)| to)
        };
        all.into_iter().map(add).collect()
    }

    fn keeping() -> Snapshots {
        Snapshots {
            directory: PathBuf::new(),
            newest: None,
            older: Vec::new(),
            keeps_entries: true,
            newest_bytes: 0,
            busy: false,
            loading: false,
            taken: 0,
            fetched_bytes: 0,
            log_bytes: 0,
            log_bytes_max: 0,
            keep_entries: 0,
            has_files: false,
            waiting: Vec::new(),
            copies: 0,
            damaged: BTreeSet::new(),
            truncation_requested: 0,
        }
    }

    #[test]
    fn no_entry_goes_that_is_needed_or_copied() {
        let mut snapshots = keeping();
        let all = [(10, 1), (20, 1), (30, 11), (40, 31)];
        assert_eq!(shortened(&mut snapshots, all), [0, 0, 10, 30]);
        for needed in [1, 100] {
            let mut snapshots = keeping();
            snapshots.copies = 1;
            let all = [(10, needed), (20, needed), (30, needed)];
            assert_eq!(shortened(&mut snapshots, all), [0, 0, 0]);
            snapshots.copies = 0;
            let expected = if needed == 1 { 0 } else { 40 };
            assert_eq!(shortened(&mut snapshots, [(40, needed)]), [expected]);
        }
    }

    #[test]
    fn few_snapshots_stay_however_long_the_first_entry_is_needed() {
        let mut snapshots = keeping();
        let all = (1..=1_000).map(|number| (number * 10, 1));
        assert!(shortened(&mut snapshots, all).iter().all(|to| *to == 0));
        assert_eq!(snapshots.older.len(), OLDER_MAX);
        // The kept snapshots are spread over the log, so that much of it can be compacted early.
        let half = shortened(&mut snapshots, [(10_010, 5_001)])[0];
        assert!((1_000..=5_000).contains(&half), "{half}");
    }
}
