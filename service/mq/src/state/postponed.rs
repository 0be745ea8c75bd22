//! Sealed messages that an unordered group has passed over, because their index was unreadable.
//!
//! The group's committed offset stays before them, so retention keeps them. They are delivered as
//! soon as a node can load their records.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::group::entries;
use super::in_flight::backoff_ms;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PostponedOffsets {
    /// The end of each range of offsets, by its start. A range lies within one run.
    #[serde(with = "entries")]
    ranges: BTreeMap<u64, u64>,
    /// The next load starts at or after this offset, so that a lost segment blocks no other.
    resume_offset: u64,
    /// Number of consecutive loads that have failed.
    failures: u32,
    /// Time of the next load, on the timeout clock.
    retry_ms: u64,
}

impl PostponedOffsets {
    pub(super) fn first(&self) -> Option<u64> {
        self.ranges.keys().next().copied()
    }

    /// Returns the time of the next load, if any messages are postponed.
    pub(super) fn due_ms(&self) -> Option<u64> {
        self.first().map(|_| self.retry_ms)
    }

    /// Returns the offset at which the next load starts.
    pub(super) fn next_load(&self) -> Option<u64> {
        let later = self.ranges.range(self.resume_offset..).next();
        later.map(|(start, _)| *start).or(self.first())
    }

    pub(super) fn add(&mut self, offsets: Range<u64>, now_ms: u64) {
        self.ranges.insert(offsets.start, offsets.end);
        self.retry_ms = now_ms + backoff_ms(self.failures);
    }

    /// Records that the load at `offset` has failed.
    pub(super) fn back_off(&mut self, offset: u64, now_ms: u64) {
        if let Some(range) = self.range_at(offset) {
            self.resume_offset = range.end;
            self.failures = self.failures.saturating_add(1);
            self.retry_ms = now_ms + backoff_ms(self.failures);
        }
    }

    /// Removes and returns the postponed offsets among `loaded`.
    pub(super) fn take(&mut self, loaded: Range<u64>) -> Range<u64> {
        let Some(range) = self.range_at(loaded.start) else {
            return 0..0;
        };
        let taken = loaded.start..loaded.end.min(range.end);

        self.ranges.remove(&range.start);
        for rest in [range.start..taken.start, taken.end..range.end] {
            if !rest.is_empty() {
                self.ranges.insert(rest.start, rest.end);
            }
        }

        self.failures = 0;
        self.retry_ms = 0;
        self.clear_if_empty();
        taken
    }

    /// Drops the offsets before `first`, which have been deleted from the queue.
    pub(super) fn forget_before(&mut self, first: u64) {
        while let Some(oldest) = self
            .ranges
            .first_entry()
            .filter(|entry| *entry.key() < first)
        {
            let end = oldest.remove();
            if first < end {
                self.ranges.insert(first, end);
            }
        }
        self.clear_if_empty();
    }

    fn range_at(&self, offset: u64) -> Option<Range<u64>> {
        let (start, end) = self.ranges.range(..=offset).next_back()?;
        (offset < *end).then_some(*start..*end)
    }

    fn clear_if_empty(&mut self) {
        if self.ranges.is_empty() {
            *self = Self::default();
        }
    }
}
