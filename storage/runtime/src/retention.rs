//! Retention of a group's snapshots, and the point up to which its log may be compacted.

use std::collections::BTreeSet;
use std::path::PathBuf;

use diwan_storage_raft::SnapshotMeta;

/// Callback for the result of taking a snapshot.
pub(crate) type SnapshotCallback = Box<dyn FnOnce(Result<(), String>)>;

/// Snapshot state of one group.
pub(crate) struct SnapshotState {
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
    pub(crate) is_writing: bool,
    /// Whether the state machine is detached to load a snapshot.
    pub(crate) is_loading: bool,
    /// Number of snapshots taken on this node.
    pub(crate) taken_count: u64,
    /// Bytes downloaded of the snapshot being fetched.
    pub(crate) fetched_bytes: u64,
    /// Size of the log entries applied since the newest snapshot.
    pub(crate) log_bytes: u64,
    pub(crate) log_bytes_max: u64,
    pub(crate) keep_entries: u64,
    /// Whether snapshots consist of files named by the application.
    pub(crate) has_files: bool,
    /// Callbacks waiting for the next snapshot.
    pub(crate) callbacks: Vec<SnapshotCallback>,
    /// Number of log copies being read. The log is not compacted while there are any.
    pub(crate) open_copies: usize,
    /// Indexes of the snapshots that are corrupt or missing.
    pub(crate) damaged: BTreeSet<u64>,
    /// Index up to which a repair needs the log to be compacted.
    pub(crate) truncation_requested: u64,
}

/// Maximum number of earlier snapshots. They divide the log into parts, and at most one part is
/// retained unnecessarily.
const OLDER_MAX: usize = 8;

impl SnapshotState {
    /// Returns the snapshot to offer to members that cannot catch up from the log.
    pub(crate) fn snapshot_to_offer(&self) -> Option<&SnapshotMeta> {
        self.older.first().or(self.newest.as_ref())
    }

    pub(crate) fn is_offered_damaged(&self) -> bool {
        self.snapshot_to_offer()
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
        self.indexes().any(|stored| stored == index)
    }

    /// Records a new snapshot. Returns the index up to which the log may be compacted, and the
    /// number of entries before it to keep for slow followers. `oldest_needed` is the oldest entry
    /// that the state refers to.
    pub(crate) fn record_snapshot(
        &mut self,
        meta: SnapshotMeta,
        oldest_needed: Option<u64>,
    ) -> Option<(u64, u64)> {
        let previous = self.newest.replace(meta.clone());
        if !self.keeps_entries {
            // Do not compact while a copy is being read. The next snapshot will compact the log.
            return (self.open_copies == 0).then_some((meta.last.index, self.keep_entries));
        }

        self.older.extend(previous);
        let oldest_needed = oldest_needed.unwrap_or(u64::MAX);
        let is_before_needed = |meta: &&SnapshotMeta| meta.last.index < oldest_needed;
        let base_position = if self.open_copies > 0 {
            None
        } else if is_before_needed(&&meta) {
            Some(self.older.len())
        } else {
            let previous = self.older.iter().take_while(is_before_needed);
            previous.count().checked_sub(1)
        };

        self.older.drain(..base_position.unwrap_or(0));
        while self.older.len() > OLDER_MAX {
            // Drop the snapshot whose neighbors are closest together.
            let gaps = self
                .older
                .windows(3)
                .map(|neighbors| neighbors[2].last.index - neighbors[0].last.index);
            let smallest_gap = gaps
                .enumerate()
                .min_by_key(|(_, gap)| *gap)
                .map_or(0, |(position, _)| position);
            self.older.remove(smallest_gap + 1);
        }

        base_position?;
        self.snapshot_to_offer().map(|meta| (meta.last.index, 0))
    }

    /// Returns the last index in the newest snapshot, or 0 if there is none.
    pub(crate) fn newest_index(&self) -> u64 {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_raft::{Configuration, LogId};

    use super::*;

    /// Adds snapshots, each given as its index and the oldest needed entry. Returns the compaction
    /// index after each.
    fn add_and_collect_compactions(
        snapshots: &mut SnapshotState,
        additions: impl IntoIterator<Item = (u64, u64)>,
    ) -> Vec<u64> {
        let add = |(index, oldest_needed)| {
            let last = LogId { term: 1, index };
            let configuration = Configuration::default();
            let meta = SnapshotMeta {
                last,
                configuration,
            };
            snapshots
                .record_snapshot(meta, Some(oldest_needed))
                .map_or(0, |(compacted, _)| compacted)
        };
        additions.into_iter().map(add).collect()
    }

    fn entry_retaining_state() -> SnapshotState {
        SnapshotState {
            directory: PathBuf::new(),
            newest: None,
            older: Vec::new(),
            keeps_entries: true,
            newest_bytes: 0,
            is_writing: false,
            is_loading: false,
            taken_count: 0,
            fetched_bytes: 0,
            log_bytes: 0,
            log_bytes_max: 0,
            keep_entries: 0,
            has_files: false,
            callbacks: Vec::new(),
            open_copies: 0,
            damaged: BTreeSet::new(),
            truncation_requested: 0,
        }
    }

    #[test]
    fn needed_or_copied_entries_are_not_compacted() {
        let mut snapshots = entry_retaining_state();
        let additions = [(10, 1), (20, 1), (30, 11), (40, 31)];
        assert_eq!(
            add_and_collect_compactions(&mut snapshots, additions),
            [0, 0, 10, 30]
        );

        for oldest_needed in [1, 100] {
            let mut snapshots = entry_retaining_state();
            snapshots.open_copies = 1;
            let additions = [
                (10, oldest_needed),
                (20, oldest_needed),
                (30, oldest_needed),
            ];
            assert_eq!(
                add_and_collect_compactions(&mut snapshots, additions),
                [0, 0, 0]
            );
            snapshots.open_copies = 0;
            let expected = if oldest_needed == 1 { 0 } else { 40 };
            assert_eq!(
                add_and_collect_compactions(&mut snapshots, [(40, oldest_needed)]),
                [expected]
            );
        }
    }

    #[test]
    fn number_of_retained_snapshots_is_bounded() {
        let mut snapshots = entry_retaining_state();
        let additions = (1..=1_000).map(|number| (number * 10, 1));
        assert!(
            add_and_collect_compactions(&mut snapshots, additions)
                .iter()
                .all(|compacted| *compacted == 0)
        );
        assert_eq!(snapshots.older.len(), OLDER_MAX);
        // The kept snapshots are spread over the log, so that much of it can be compacted early.
        let half = add_and_collect_compactions(&mut snapshots, [(10_010, 5_001)])[0];
        assert!((1_000..=5_000).contains(&half), "{half}");
    }
}
