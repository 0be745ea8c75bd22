//! Which snapshots of a group stay, and up to where its log may go.

use std::path::PathBuf;

use diwan_raft::SnapshotMeta;

/// Is told that a snapshot was taken, or why not.
pub(crate) type SnapshotCallback = Box<dyn FnOnce(Result<(), String>)>;

/// What a group knows of its snapshots.
pub(crate) struct Snapshots {
    pub(crate) directory: PathBuf,
    /// The newest one.
    pub(crate) newest: Option<SnapshotMeta>,
    /// Of a group that keeps its entries: those before the newest. The log begins behind the first one, which is for members that need one.
    pub(crate) older: Vec<SnapshotMeta>,
    pub(crate) keeps_entries: bool,
    /// Bytes of its state.
    pub(crate) newest_bytes: u64,
    /// One is being written.
    pub(crate) busy: bool,
    /// The state machine is away, to load one.
    pub(crate) loading: bool,
    /// How many were written here.
    pub(crate) taken: u64,
    /// Bytes of the one that is being fetched.
    pub(crate) fetched_bytes: u64,
    /// Bytes in the log of the entries applied since the newest one.
    pub(crate) log_bytes: u64,
    pub(crate) log_bytes_max: u64,
    pub(crate) keep_entries: u64,
    /// Its snapshots are files with names of the application's own.
    pub(crate) has_files: bool,
    /// Who wants to know of the next one.
    pub(crate) waiting: Vec<SnapshotCallback>,
    /// Copies of the log that are being read: no entry leaves it meanwhile.
    pub(crate) copies: usize,
}

/// Snapshots between the oldest and the newest one. The log is longer than it has to be by one of so many parts at most.
const OLDER_MAX: usize = 8;

impl Snapshots {
    /// The one for members that cannot go on with the log.
    pub(crate) fn offered(&self) -> Option<&SnapshotMeta> {
        self.older.first().or(self.newest.as_ref())
    }

    /// There is a newer one. Up to where the log is not needed any more, and how many entries before that stay for slow followers; `needed`
    /// is the oldest entry that the state refers to.
    pub(crate) fn add(&mut self, meta: SnapshotMeta, needed: Option<u64>) -> Option<(u64, u64)> {
        let before = self.newest.replace(meta.clone());
        if !self.keeps_entries {
            // While a copy is read the log stays as it is: the next snapshot shortens it.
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
            // What is left out is what makes the least difference.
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

    /// The last entry that the newest one holds; 0 without one.
    pub(crate) fn index(&self) -> u64 {
        self.newest.as_ref().map_or(0, |meta| meta.last.index)
    }
}

#[cfg(test)]
mod tests {
    use diwan_raft::{Configuration, LogId};

    use super::*;

    /// Snapshots of a group that keeps its entries, each with the oldest entry that is needed then; up to where the log goes at each.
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
        // They are spread over the log, so that much of it can go soon.
        let half = shortened(&mut snapshots, [(10_010, 5_001)])[0];
        assert!((1_000..=5_000).contains(&half), "{half}");
    }
}
