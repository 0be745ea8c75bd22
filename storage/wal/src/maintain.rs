//! Maintenance between batches. Live records of the oldest segment are rewritten at the end so that
//! its file can be recycled, and the next segment is prepared in advance.
//!
//! The used segments stay within twice the live bytes plus two segments, or plus four with the next
//! segment and the reserve. A [busy](Wal::set_busy) log keeps further free files. Rewriting cannot
//! wait until that bound is reached, because rewriting fully live segments frees nothing.
//!
//! [`Wal::excess_bytes`] therefore looks ahead. It checks whether the bound would hold if rewriting
//! kept pace with writing from now on. While it would, nothing is rewritten, so data that becomes
//! obsolete in write order is never copied. Otherwise rewriting keeps pace with writing. With few
//! segments, it may write up to twice as much.

use std::sync::Arc;

use crate::batch::Batch;
use crate::directory::{Directory, File};
use crate::entry::GroupId;
use crate::error::Error;
use crate::format::{BATCHES_BEGIN, ChecksumSeed, Record, RecordTag};
use crate::index::Location;
use crate::reader::decode_verified_record;
use crate::wal::{SpaceAllowance, Wal};

/// Number of files kept ready: the next segment and the reserve.
const READY_FILES: usize = 2;
/// Number of further free files that a busy log keeps. Its live entries often shrink and grow by
/// that much, and deleting a large file can block all syncs on its disk for tens of milliseconds.
const BUSY_SPARES: u64 = 4;
/// Maximum number of bytes rewritten in one batch.
const REWRITE_BYTES: u64 = 1 << 20;
/// Minimum number of bytes worth rewriting in one batch. It is lower for small segments.
const REWRITE_BYTES_MIN: u64 = 64 << 10;
/// Maximum number of index entries examined for one batch.
const VISITS_MAX: u64 = 1 << 16;

/// Result of one call to [`Wal::maintain`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MaintenanceOutcome {
    /// Bytes written for rewritten records and preallocation.
    pub written_bytes: u64,
    /// Whether another call has work to do now.
    pub has_more_work: bool,
    /// Whether another call will have work to do after a [`Wal::sync`].
    pub awaits_sync: bool,
}

/// Progress of rewriting the oldest segment.
#[derive(Default)]
pub(crate) struct RewriteCursor {
    segment: u64,
    group: u64,
    index: u64,
}

/// A live record in the oldest segment that must be rewritten.
struct LiveRecord {
    group: GroupId,
    tag: RecordTag,
    index: u64,
    location: Location,
}

impl<D: Directory> Wal<D> {
    /// Keeps the log within its space bound, writing about `budget_bytes` but at least one batch if
    /// any is needed.
    ///
    /// Call this between batches with at least twice the size of the last batch, and when idle for
    /// as long as it reports more work. It never syncs batches, so freed space becomes usable after
    /// the next [`Wal::sync`].
    pub fn maintain(&mut self, budget_bytes: u64) -> Result<MaintenanceOutcome, Error> {
        self.check_not_failed()?;
        let mut spent = 0;
        self.credit_bytes = self.credit_bytes.min(2 * self.used_bytes());

        loop {
            while self.free_oldest_segment() {}
            let excess = self.excess_bytes();
            if excess == 0 || spent >= budget_bytes {
                break;
            }

            let bytes_min = self.rewrite_bytes_min();
            let bytes = excess.min(budget_bytes - spent).max(bytes_min);
            match self.rewrite_oldest_records(bytes) {
                Ok(bytes) => spent += bytes,
                Err(Error::Full) => break,
                Err(error) => return Err(error),
            }
        }

        self.files.release_durable_leavers(self.durable_head);
        self.record_new_head()?;
        self.delete_surplus_spares()?;
        spent += self.prepare_spare_files(budget_bytes.saturating_sub(spent))?;

        Ok(MaintenanceOutcome {
            written_bytes: spent,
            has_more_work: self.has_work(),
            awaits_sync: self.awaits_sync(),
        })
    }

    /// From now on, free segments other than the next one and the reserve are deleted instead of being
    /// kept for reuse. The size of a large log then follows its live entries.
    pub fn delete_free_segments(&mut self) {
        self.deletes_free_segments = true;
    }

    /// Suspends or resumes [`Wal::delete_free_segments`]. A busy log would soon replace each deleted
    /// file, and fill the new one with zeros first. It may exceed the general space bound by four
    /// free files.
    pub fn set_busy(&mut self, is_busy: bool) {
        self.is_busy = is_busy;
    }

    fn segment_bytes(&self) -> u64 {
        self.files.options.segment_bytes.into()
    }

    fn rewrite_bytes_min(&self) -> u64 {
        REWRITE_BYTES_MIN.min(self.segment_bytes() / 16)
    }

    fn used_bytes(&self) -> u64 {
        let index = self.shared.read();
        let segments = index.segments.0.iter();
        segments.map(|segment| u64::from(segment.bytes)).sum()
    }

    /// Returns by how many bytes the used segments exceed twice the live bytes.
    fn bytes_over_twice_live(&self) -> u64 {
        let live = self.shared.read().segments.live_bytes();
        self.used_bytes().saturating_sub(2 * live)
    }

    /// Returns how many bytes must be rewritten now to keep the bound in the worst case, in which
    /// no live record becomes obsolete and new writes match the rewriting rate.
    fn excess_bytes(&self) -> u64 {
        let index = self.shared.read();
        let segments = &index.segments.0;
        let Some(tail) = segments.back().filter(|_| segments.len() > 1) else {
            return 0;
        };

        let unused = u64::from(tail.bytes - self.end_position().offset);
        let used: u64 = segments
            .iter()
            .map(|segment| u64::from(segment.bytes))
            .sum();

        // Before a segment is freed, the log grows by twice its live bytes: once for rewriting and
        // once for concurrent writes.
        let mut growth = 0;
        let mut growth_max = 0;
        for segment in segments.iter().take(segments.len() - 1) {
            growth += 2 * i128::from(segment.live_bytes);
            growth_max = growth_max.max(growth);
            growth -= i128::from(segment.bytes);
        }

        let live = index.segments.live_bytes();
        // Round the bound to whole segments, then allow for unused space at a segment's end.
        let bound = (2 * live / self.segment_bytes() + 2) * self.segment_bytes();
        let bound = bound - self.segment_bytes() / 8;
        let excess = i128::from(used - unused) + growth_max - i128::from(bound);
        let excess = u64::try_from(excess).unwrap_or_default();

        // The credit ends rewriting that gains nothing, as with entries that nearly fill a segment.
        if self.credit_bytes < self.rewrite_bytes_min() {
            0
        } else {
            excess.min(self.credit_bytes)
        }
    }

    /// Returns whether one more file would keep the log within its bound.
    fn can_add_file(&self) -> bool {
        let bound = (2 + READY_FILES as u64) * self.segment_bytes();
        self.bytes_over_twice_live() + self.files.unused_bytes() + self.segment_bytes() <= bound
    }

    fn is_over_bound(&self) -> bool {
        let keeps_spares = self.deletes_free_segments && self.is_busy;
        let busy_spares = if keeps_spares { BUSY_SPARES } else { 0 };
        let bound = (2 + READY_FILES as u64 + busy_spares) * self.segment_bytes();
        self.bytes_over_twice_live() + self.files.unused_bytes() > bound || self.has_surplus()
    }

    fn has_surplus(&self) -> bool {
        self.deletes_free_segments
            && !self.is_busy
            && self.files.ready_count() + self.files.retired.len() > READY_FILES
    }

    fn has_work(&self) -> bool {
        let needs_files = self.files.ready_count() < READY_FILES;
        let can_grow =
            self.files.retired.is_empty() && self.can_add_file() && !self.files.is_disk_full;
        self.excess_bytes() > 0
            || (needs_files && can_grow)
            || (self.files.next.is_empty() && !self.files.spares.is_empty())
    }

    fn awaits_sync(&self) -> bool {
        let needs_space = self.files.ready_count() < READY_FILES || self.is_over_bound();
        needs_space && !self.files.retired.is_empty() && self.has_unsynced_writes()
    }

    /// Writes an empty batch with the new head if the freed files are needed and no batch has
    /// recorded that head yet.
    fn record_new_head(&mut self) -> Result<(), Error> {
        let newest = self.files.retired.back().map(|(head, _)| *head);
        let is_unrecorded = newest.is_some_and(|head| head > self.chain.head);
        if !is_unrecorded
            || (self.files.ready_count() >= READY_FILES
                && self.can_add_file()
                && !self.has_surplus())
        {
            return Ok(());
        }

        let mut batch = Batch::new();
        // Using a block reserved for opening is worthwhile, because it frees a whole segment.
        match self.ensure_space(batch.bytes(), SpaceAllowance::Opening) {
            Ok(()) => self.write_to_tail(&mut batch),
            Err(Error::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes surplus spares, and spares whose size differs from the configured segment size.
    fn delete_surplus_spares(&mut self) -> Result<(), Error> {
        loop {
            let wrong_size = |bytes: u32| u64::from(bytes) != self.segment_bytes();
            let wrong_size = self
                .files
                .spares
                .iter()
                .position(|spare| wrong_size(spare.bytes));
            let too_many = self.files.ready_count() > READY_FILES
                && self.is_over_bound()
                && !self.files.spares.is_empty();

            let Some(position) = wrong_size.or(too_many.then_some(0)) else {
                return Ok(());
            };

            let spare = self.files.spares.swap_remove(position);
            let removed = self.files.delete_spare(spare);
            removed.map_err(|error| self.fail(format!("cannot remove a segment: {error}")))?;
            self.counts.files_removed += 1;
        }
    }

    fn prepare_spare_files(&mut self, budget_bytes: u64) -> Result<u64, Error> {
        let mut spent = 0;

        // Recycling a file is cheaper than creating one. On a full disk, however, there may be no
        // space for the batch that frees it. In that case use any available space, even beyond the
        // bound.
        let is_stuck = self.files.is_disk_full
            && (self.files.ready_count() == 0 || self.files.retired.is_empty());
        let can_grow =
            self.files.retired.is_empty() && (self.files.is_filling() || self.can_add_file());
        if self.files.ready_count() < READY_FILES && (is_stuck || can_grow) {
            spent = self.preallocate_spare(budget_bytes.max(1))?;
        } else if self.files.is_disk_full && self.files.ready_count() >= READY_FILES {
            self.files.is_disk_full = false;
        }

        if self.files.next.is_empty() {
            let sequence = self.end_position().segment + 1;
            self.prepare_segment(sequence)?;
        }
        Ok(spent)
    }

    /// Rewrites one batch of live records from the oldest segment. Returns the batch size, or a
    /// nominal cost if the search found nothing.
    fn rewrite_oldest_records(&mut self, budget_bytes: u64) -> Result<u64, Error> {
        let segment_max = self.segment_bytes() - u64::from(BATCHES_BEGIN);
        let limit = budget_bytes.min(REWRITE_BYTES).min(segment_max);
        let (live_records, file, name, seed) = self.collect_live_records(limit);

        // Entries are copied from the file. The base and the hard state are written from the index.
        let mut batch = Batch::new();
        let mut buffer = ReadBuffer::default();
        for (position, live) in live_records.iter().enumerate() {
            match live.tag {
                RecordTag::Moved => {
                    let frame = buffer
                        .record_bytes(&*file, &live_records[position..])
                        .map_err(|source| Error::Io {
                            operation: "read",
                            file: name.clone(),
                            source,
                        })?;

                    let record = decode_verified_record(frame, seed, live.location.offset);
                    let Some(record) = record
                        .filter(|record| (record.group, record.index) == (live.group, live.index))
                    else {
                        return Err(Error::Corrupt {
                            file: name,
                            segment: self.cursor.segment,
                            offset: live.location.offset.into(),
                            what: format!(
                                "entry {} of group {} is corrupt",
                                live.index, live.group
                            ),
                        });
                    };
                    batch.push(&Record {
                        tag: RecordTag::Moved,
                        ..record
                    });
                }
                RecordTag::Compact => {
                    let base = self.shared.read().groups[&live.group].base;
                    batch.compact(live.group, base.index, base.term);
                }
                _ => {
                    let index = self.shared.read();
                    if let Some((state, _)) = &index.groups[&live.group].hard_state {
                        batch.set_hard_state(live.group, state.term, &state.vote);
                    }
                }
            }
        }

        if batch.is_empty() {
            // The nominal cost makes a search without results use up the caller's budget too.
            return Ok(VISITS_MAX / 16);
        }

        self.ensure_space(batch.bytes(), self.rewrite_allowance())?;
        let records = batch.records;
        let bytes = batch.bytes();
        self.write_to_tail(&mut batch)?;

        self.counts.rewrites += u64::from(records);
        self.counts.rewritten_bytes += bytes;
        let moved = live_records
            .iter()
            .map(|live| u64::from(live.location.bytes));
        self.credit_bytes = self.credit_bytes.saturating_sub(moved.sum());

        // The next search continues after the last rewritten record.
        if let Some(last) = live_records.last() {
            self.cursor.group = last.group.0;
            self.cursor.index = match last.tag {
                RecordTag::Moved => last.index + 1,
                _ => 0,
            };
        }
        Ok(bytes)
    }

    /// Returns which space rewriting may use. On a full disk, a mostly obsolete segment may be
    /// rewritten into the reserve and then becomes the new reserve. The rest of the old reserve
    /// serves batches without entries in the meantime.
    fn rewrite_allowance(&self) -> SpaceAllowance {
        let index = self.shared.read();
        let oldest = index.segments.0.front();
        let live_bytes_max = (self.segment_bytes() - u64::from(BATCHES_BEGIN)) / 2;
        if self.files.is_disk_full
            && oldest.is_some_and(|oldest| oldest.live_bytes <= live_bytes_max)
        {
            SpaceAllowance::Reserve
        } else {
            SpaceAllowance::Entries
        }
    }

    /// Collects live records of the oldest segment from the cursor on, up to a batch of `limit`
    /// bytes. The first record is included even if it is larger.
    fn collect_live_records(
        &mut self,
        limit: u64,
    ) -> (Vec<LiveRecord>, Arc<D::File>, String, ChecksumSeed) {
        let index = self.shared.read();
        let oldest = &index.segments.0[0];

        if self.cursor.segment != oldest.sequence {
            self.cursor = RewriteCursor {
                segment: oldest.sequence,
                ..RewriteCursor::default()
            };
        }

        // A location stores only the low 32 bits of its segment's sequence number.
        let sequence = oldest.sequence as u32;
        let mut live_records = Vec::new();
        let mut bytes = crate::format::BATCH_HEADER_BYTES as u64;
        let mut visits = 0;
        // Restart from the beginning if nothing more is found.
        let mut resume_at = (0, 0);
        'groups: for (&id, group) in index.groups.range(GroupId(self.cursor.group)..) {
            let first_index = if id.0 == self.cursor.group {
                self.cursor.index
            } else {
                0
            };

            // A group's records are its hard state, its base and its entries.
            let state = group.hard_state.as_ref().map(|(_, stored_at)| *stored_at);
            let state_records = [
                (RecordTag::HardState, state),
                (RecordTag::Compact, group.base_location),
            ];
            let state_records = state_records
                .into_iter()
                .filter_map(|(tag, stored_at)| Some((tag, 0, stored_at?)));
            let entries = group
                .locations(first_index)
                .map(|(index, stored_at)| (RecordTag::Moved, index, stored_at));

            for (tag, index, location) in state_records.chain(entries) {
                visits += 1;
                if location.segment == sequence {
                    let record_bytes = u64::from(location.bytes);
                    if !live_records.is_empty() && bytes + record_bytes > limit {
                        break 'groups;
                    }
                    bytes += record_bytes;
                    live_records.push(LiveRecord {
                        group: id,
                        tag,
                        index,
                        location,
                    });
                }

                // Limit the time for which the index is locked.
                if visits >= VISITS_MAX {
                    resume_at = (
                        id.0,
                        if tag == RecordTag::Moved {
                            index + 1
                        } else {
                            0
                        },
                    );
                    break 'groups;
                }
            }
        }

        let file = oldest.file.clone();
        let name = oldest.name.clone();
        let seed = oldest.seed;
        drop(index);
        if live_records.is_empty() {
            // The search hit its visit limit or the end. Save where to continue.
            (self.cursor.group, self.cursor.index) = resume_at;
        }
        (live_records, file, name, seed)
    }
}

/// Buffer of adjacent records that were read in one call.
#[derive(Default)]
struct ReadBuffer {
    offset: u32,
    bytes: Vec<u8>,
}

impl ReadBuffer {
    /// Returns the bytes of the first record in `live_records`, reading the directly following ones
    /// in the same call.
    fn record_bytes<F: File>(
        &mut self,
        file: &F,
        live_records: &[LiveRecord],
    ) -> std::io::Result<&[u8]> {
        let first = live_records[0].location;
        let end = u64::from(self.offset) + self.bytes.len() as u64;
        let is_buffered =
            self.offset <= first.offset && u64::from(first.offset) + u64::from(first.bytes) <= end;

        if !is_buffered {
            let mut bytes = 0;
            for live in live_records {
                if live.tag != RecordTag::Moved || live.location.offset != first.offset + bytes {
                    break;
                }
                bytes += live.location.bytes;
            }
            self.bytes.resize(bytes as usize, 0);
            self.offset = first.offset;
            file.read_at(&mut self.bytes, first.offset.into())?;
        }

        let from = (first.offset - self.offset) as usize;
        Ok(&self.bytes[from..from + first.bytes as usize])
    }
}
