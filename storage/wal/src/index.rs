//! In-memory index of the live records and their locations, without the entries' data.
//!
//! [`LogIndex::apply`] is used for both writing and recovery. Recovery may start in the middle of a
//! group's history, where rewritten entries appear after their successors. Those wait in `moved`
//! until [`LogIndex::finish_recovery`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::entry::{GroupId, HardState, LogPoint};
use crate::format::{ChecksumSeed, Record, RecordTag};

/// Location of a record. It takes 12 bytes of memory per live entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    /// Low 32 bits of the segment's sequence number. They suffice because far fewer segments are
    /// live at a time.
    pub segment: u32,
    pub offset: u32,
    /// Size of the record, including its header.
    pub bytes: u32,
}

/// A segment that belongs to the log.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub sequence: u64,
    pub name: String,
    pub file: Arc<F>,
    pub seed: ChecksumSeed,
    pub bytes: u32,
    /// Total size of the live records in this segment.
    pub live_bytes: u64,
}

/// The segments from the head to the tail, without a gap.
#[derive(Debug)]
pub(crate) struct Segments<F>(pub VecDeque<Segment<F>>);

impl<F> Segments<F> {
    pub(crate) fn segment_at(&self, location: Location) -> Option<&Segment<F>> {
        let head = self.0.front()?.sequence as u32;
        self.0.get(location.segment.wrapping_sub(head) as usize)
    }

    fn segment_at_mut(&mut self, location: Location) -> Option<&mut Segment<F>> {
        let head = self.0.front()?.sequence as u32;
        self.0.get_mut(location.segment.wrapping_sub(head) as usize)
    }

    fn add_live_record(&mut self, location: Location) {
        if let Some(segment) = self.segment_at_mut(location) {
            segment.live_bytes += u64::from(location.bytes);
        }
    }

    fn release_record(&mut self, location: Location) {
        if let Some(segment) = self.segment_at_mut(location) {
            segment.live_bytes -= u64::from(location.bytes);
        }
    }

    fn release_if_present(&mut self, location: Option<Location>) {
        if let Some(location) = location {
            self.release_record(location);
        }
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.0.iter().map(|segment| segment.live_bytes).sum()
    }
}

/// One group's part of the log.
#[derive(Debug, Default)]
pub(crate) struct GroupIndex {
    pub hard_state: Option<(HardState, Location)>,
    /// Last compacted entry. Its record is live unless the index is 0.
    pub base: LogPoint,
    pub base_location: Option<Location>,
    /// The index of the first of `entries`; `base.index + 1` outside of recovery.
    first_index: u64,
    entries: VecDeque<Location>,
    /// Runs of equal terms in `entries`, as (first index, term).
    terms: VecDeque<(u64, u64)>,
    /// Rewritten entries below `first_index`. Used only during recovery.
    moved: BTreeMap<u64, (Location, u64)>,
}

impl GroupIndex {
    pub(crate) fn last_index(&self) -> u64 {
        match self.entries.len() {
            0 => self.base.index,
            count => self.first_index + count as u64 - 1,
        }
    }

    pub(crate) fn last_point(&self) -> LogPoint {
        match self.terms.back() {
            Some(&(_, term)) => LogPoint {
                index: self.last_index(),
                term,
            },
            None => self.base,
        }
    }

    pub(crate) fn location(&self, index: u64) -> Option<Location> {
        let position = index.checked_sub(self.first_index)?;
        self.entries.get(usize::try_from(position).ok()?).copied()
    }

    /// Returns the term of an entry or of the compaction point.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.location(index)?;
        let after = self.terms.partition_point(|&(first, _)| first <= index);
        Some(self.terms.get(after.checked_sub(1)?)?.1)
    }

    pub(crate) fn terms(&self) -> Vec<(u64, u64)> {
        self.terms.iter().copied().collect()
    }

    /// Iterates over the indexes and locations of the entries from `index` on.
    pub(crate) fn locations(&self, index: u64) -> impl Iterator<Item = (u64, Location)> {
        let skip = usize::try_from(index.saturating_sub(self.first_index))
            .unwrap_or(usize::MAX)
            .min(self.entries.len());
        // Zip the entries first, because the index after the last one could overflow.
        let rest = self.entries.range(skip..).copied();
        rest.zip(self.first_index + skip as u64..)
            .map(|(location, index)| (index, location))
    }

    fn push<F>(&mut self, index: u64, term: u64, location: Location, segments: &mut Segments<F>) {
        if self.entries.is_empty() {
            self.first_index = index;
        }
        self.entries.push_back(location);
        if self.terms.back().is_none_or(|&(_, last)| last != term) {
            self.terms.push_back((index, term));
        }
        segments.add_live_record(location);
    }

    fn truncate<F>(&mut self, index: u64, segments: &mut Segments<F>) {
        while !self.entries.is_empty() && self.last_index() >= index {
            if let Some(location) = self.entries.pop_back() {
                segments.release_record(location);
            }
        }

        while self.terms.back().is_some_and(|&(first, _)| first >= index) {
            self.terms.pop_back();
        }

        if !self.moved.is_empty() {
            for (location, _) in self.moved.split_off(&index).into_values() {
                segments.release_record(location);
            }
        }
    }

    fn compact<F>(&mut self, point: LogPoint, segments: &mut Segments<F>) {
        while self.first_index <= point.index
            && let Some(location) = self.entries.pop_front()
        {
            segments.release_record(location);
            self.first_index += 1;
        }

        while self
            .terms
            .get(1)
            .is_some_and(|&(first, _)| first <= self.first_index)
        {
            self.terms.pop_front();
        }
        if self.entries.is_empty() {
            self.terms.clear();
        } else if let Some(front) = self.terms.front_mut() {
            front.0 = self.first_index;
        }

        while let Some(entry) = self.moved.first_entry()
            && *entry.key() <= point.index
        {
            segments.release_record(entry.remove().0);
        }

        self.base = point;
    }

    fn drop_entries<F>(&mut self, segments: &mut Segments<F>) {
        for location in self.entries.drain(..) {
            segments.release_record(location);
        }
        self.terms.clear();
        for (location, _) in std::mem::take(&mut self.moved).into_values() {
            segments.release_record(location);
        }
    }
}

impl GroupIndex {
    /// Records the new location of an entry that maintenance has rewritten. During recovery, an
    /// entry before the known ones is kept aside until `merge_moved_entries`.
    fn apply_moved<F>(
        &mut self,
        index: u64,
        term: u64,
        location: Location,
        segments: &mut Segments<F>,
    ) -> Result<(), &'static str> {
        if index <= self.base.index || index == u64::MAX {
            return Err("a rewritten entry at or below the compacted index");
        }

        if index >= self.first_index && !self.entries.is_empty() {
            if self
                .term(index)
                .is_some_and(|stored_term| stored_term != term)
            {
                return Err("a rewritten entry with a different term");
            }
            let position = usize::try_from(index - self.first_index).unwrap_or(usize::MAX);
            let Some(slot) = self.entries.get_mut(position) else {
                return Err("a rewritten entry beyond the end of the log");
            };
            segments.release_record(std::mem::replace(slot, location));
        } else if let Some((old, _)) = self.moved.insert(index, (location, term)) {
            segments.release_record(old);
        }
        segments.add_live_record(location);
        Ok(())
    }

    /// Applies a compaction or a reset. A compaction before the current base is ignored.
    fn apply_new_base<F>(
        &mut self,
        record: &Record,
        location: Location,
        segments: &mut Segments<F>,
    ) -> Result<(), &'static str> {
        let LogPoint { index, term } = record.point();
        if index == u64::MAX {
            return Err("a compacted index of u64::MAX");
        }
        if index == 0 && term != 0 {
            return Err("a nonzero term for index 0");
        }

        if record.tag == RecordTag::Reset {
            self.drop_entries(segments);
            self.base = record.point();
        } else if index < self.base.index {
            return Ok(());
        } else {
            self.compact(record.point(), segments);
        }

        // This record replaces the earlier one that defined the base.
        segments.release_if_present(self.base_location.take());
        if self.base.index > 0 {
            segments.add_live_record(location);
            self.base_location = Some(location);
        }
        Ok(())
    }

    /// Puts the rewritten entries that recovery has kept aside in front of the other entries.
    fn merge_moved_entries(&mut self) -> Result<(), &'static str> {
        if self.moved.is_empty() {
            return Ok(());
        }

        let moved = std::mem::take(&mut self.moved);
        let entries = std::mem::take(&mut self.entries);
        let terms = std::mem::take(&mut self.terms);
        let first_unmoved = self.first_index;

        for (index, (location, term)) in moved {
            if !self.entries.is_empty() && index != self.last_index() + 1 {
                return Err("rewritten entries that leave a gap");
            }
            if self.entries.is_empty() {
                self.first_index = index;
            }
            self.entries.push_back(location);
            if self.terms.back().is_none_or(|&(_, last)| last != term) {
                self.terms.push_back((index, term));
            }
        }

        if !entries.is_empty() && self.last_index() + 1 != first_unmoved {
            return Err("a gap after its rewritten entries");
        }
        self.entries.extend(entries);
        for (index, term) in terms {
            if self.terms.back().is_none_or(|&(_, last)| last != term) {
                self.terms.push_back((index, term));
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct LogIndex<F> {
    pub groups: BTreeMap<GroupId, GroupIndex>,
    pub segments: Segments<F>,
}

impl<F> LogIndex<F> {
    pub(crate) fn new() -> LogIndex<F> {
        LogIndex {
            groups: BTreeMap::new(),
            segments: Segments(VecDeque::new()),
        }
    }

    /// Applies a record to the index. An error means that the log is inconsistent, which can happen
    /// only during recovery.
    pub(crate) fn apply(
        &mut self,
        record: &Record,
        location: Location,
    ) -> Result<(), &'static str> {
        let LogIndex { groups, segments } = self;
        if record.tag == RecordTag::Remove {
            if let Some(mut group) = groups.remove(&record.group) {
                group.drop_entries(segments);
                segments.release_if_present(group.hard_state.map(|(_, location)| location));
                segments.release_if_present(group.base_location);
            }
            return Ok(());
        }

        let group = groups.entry(record.group).or_default();
        let index = record.index;
        let term = record.term;
        match record.tag {
            RecordTag::Entry => {
                if index <= group.base.index || index == u64::MAX {
                    return Err("an entry at or below the compacted index");
                }
                // An entry replaces the one at its index and all later ones.
                group.truncate(index, segments);
                if !group.entries.is_empty() && index != group.last_index() + 1 {
                    return Err("an entry that leaves a gap");
                }
                group.push(index, term, location, segments);
            }

            RecordTag::Moved => group.apply_moved(index, term, location, segments)?,

            RecordTag::HardState => {
                let state = HardState {
                    term,
                    vote: Bytes::copy_from_slice(record.data),
                };
                segments.add_live_record(location);
                let old = group.hard_state.replace((state, location));
                segments.release_if_present(old.map(|(_, location)| location));
            }
            RecordTag::Truncate => group.truncate(index, segments),

            RecordTag::Compact | RecordTag::Reset => {
                group.apply_new_base(record, location, segments)?
            }
            // This case has returned above.
            RecordTag::Remove => {}
        }

        Ok(())
    }

    /// Completes recovery by merging the rewritten entries. Fails with the ID of the first group
    /// that has a gap in its log.
    pub(crate) fn finish_recovery(&mut self) -> Result<(), (GroupId, &'static str)> {
        for (&id, group) in &mut self.groups {
            group
                .merge_moved_entries()
                .map_err(|problem| (id, problem))?;

            if group.entries.is_empty() {
                group.first_index = group.base.index + 1;
            }
            if group.first_index != group.base.index + 1 {
                return Err((id, "a gap after the compacted index"));
            }
        }

        // Forget the groups that have no live record.
        self.groups.retain(|_, group| {
            group.hard_state.is_some() || group.base_location.is_some() || !group.entries.is_empty()
        });
        Ok(())
    }
}
