//! Opening, writing and syncing the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::batch::Batch;
use crate::directory::{Directory, File};
use crate::entry::Position;
use crate::error::{Error, is_disk_full_error};
use crate::files::{SegmentFiles, SpareFile};
use crate::format::{
    BATCH_HEADER_BYTES, BATCHES_BEGIN, BLOCK_BYTES, BatchHeader, COUNT_MAX, ChecksumSeed,
    extend_digest, is_valid_segment_size, seal_record,
};
use crate::index::{Location, LogIndex, Segment};
use crate::maintain::RewriteCursor;
use crate::reader::Reader;
use crate::recovery::{ChainTip, Recovery, load_segments, replay_segments};
use crate::stats::Stats;
use crate::validate::validate_batch;

/// Settings of a write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Size of new segments: a multiple of 4096 between 16 KiB and 1 GiB. A batch must fit in one
    /// segment.
    pub segment_bytes: u32,
    /// Salt for the checksums of new segments. A random salt prevents clients from crafting an
    /// entry that looks like a valid batch.
    pub salt: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 << 20,
            salt: 0,
        }
    }
}

/// State shared by the writer and the readers.
pub(crate) struct SharedLog<F> {
    index: RwLock<LogIndex<F>>,
    pub failed: AtomicBool,
    /// Position up to which the log is durable.
    pub durable: Mutex<Position>,
}

impl<F> SharedLog<F> {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, LogIndex<F>> {
        self.index.read()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, LogIndex<F>> {
        self.index.write()
    }
}

/// Segment and offset at which the next batch is written.
struct Tail<F> {
    sequence: u64,
    file: Arc<F>,
    seed: ChecksumSeed,
    bytes: u32,
    offset: u32,
}

impl<F> Tail<F> {
    fn for_segment(segment: &Segment<F>, offset: u32) -> Tail<F> {
        Tail {
            sequence: segment.sequence,
            file: segment.file.clone(),
            seed: segment.seed,
            bytes: segment.bytes,
            offset,
        }
    }
}

/// How much of the reserved space a batch may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceAllowance {
    /// The batch must not use the reserve.
    Entries,
    /// The batch may use the reserve, except for the space kept for opening the log.
    Reserve,
    /// The batch may use all space. A log on a full disk must be able to open so that it can be
    /// compacted.
    Opening,
}

/// Number of times that a log can still be opened after its reserve is exhausted.
const RESERVED_OPENINGS: u32 = 16;

/// The write-ahead log shared by all groups of a node. One thread writes to it, and [`Reader`]s
/// read from other threads.
pub struct Wal<D: Directory> {
    pub(crate) files: SegmentFiles<D>,
    pub(crate) shared: Arc<SharedLog<D::File>>,
    tail: Tail<D::File>,
    /// The last batch written.
    pub(crate) chain: ChainTip,
    /// Position up to which the log is durable. `durable_head` is the head recorded by the last
    /// durable batch.
    durable_end: Position,
    pub(crate) durable_head: u64,
    unsynced: Vec<Arc<D::File>>,
    failure: Option<String>,
    pub(crate) cursor: RewriteCursor,
    /// Budget for rewriting: twice the bytes written, minus the bytes already rewritten.
    pub(crate) credit_bytes: u64,
    /// See [`Wal::delete_free_segments`].
    pub(crate) deletes_free_segments: bool,
    /// See [`Wal::set_busy`].
    pub(crate) is_busy: bool,
    pub(crate) counts: Stats,
}

impl<D: Directory> Wal<D> {
    /// Opens the log in a directory, or creates one if the directory is empty. All recovered state
    /// is durable when this returns.
    pub fn open(directory: D, options: Options) -> Result<(Wal<D>, Recovery), Error> {
        if !is_valid_segment_size(options.segment_bytes) {
            return Err(Error::SegmentBytes(options.segment_bytes));
        }

        let mut files = SegmentFiles::new(directory, options);
        let mut recovery = Recovery::default();
        let segments = load_segments(&mut files, &mut recovery)?;
        let mut replayed = replay_segments(&mut files, segments, recovery)?;

        // An empty log has no chain yet, and starts with segment 1.
        let chain = replayed.chain.unwrap_or(ChainTip {
            head: 1,
            ..ChainTip::default()
        });

        if chain.number >= COUNT_MAX || replayed.epoch_max >= COUNT_MAX {
            return Err(Error::Corrupt {
                file: "the directory".into(),
                segment: replayed.end.segment,
                offset: replayed.end.offset.into(),
                what: "the batch number or epoch is out of range".into(),
            });
        }

        let synced = files.directory.sync();
        synced.map_err(failure_with(
            "cannot sync the directory while opening the log",
        ))?;

        let tail = find_or_create_tail(&mut files, &mut replayed.index, replayed.end)?;

        let mut wal = Wal {
            files,
            durable_end: Position {
                segment: tail.sequence,
                offset: tail.offset,
            },
            tail,
            durable_head: chain.head,
            chain: ChainTip {
                epoch: replayed.epoch_max + 1,
                ..chain
            },
            shared: Arc::new(SharedLog {
                index: RwLock::new(replayed.index),
                failed: AtomicBool::new(false),
                durable: Mutex::default(),
            }),
            unsynced: Vec::new(),
            failure: None,
            cursor: RewriteCursor::default(),
            // `maintain` caps this at two passes over the log.
            credit_bytes: u64::MAX / 2,
            deletes_free_segments: false,
            is_busy: false,
            counts: Stats::default(),
        };

        if let Some(torn) = &replayed.recovery.torn {
            wal.counts.torn_batches = torn.batches;
            wal.counts.torn_bytes = torn.bytes;
        }
        replayed.recovery.epoch = wal.chain.epoch;

        // Make the new epoch durable before any other write, so that stale batches after a
        // truncated tail can never rejoin the chain.
        let mut opening = Batch::new();
        wal.ensure_space(opening.bytes(), SpaceAllowance::Opening)?;
        wal.write_to_tail(&mut opening)?;
        wal.sync()?;

        // Create the reserve now, or find out that the disk is full.
        if wal.files.ready_count() == 0 {
            wal.preallocate_spare(u64::MAX)?;
        }
        Ok((wal, replayed.recovery))
    }

    /// Writes and empties a batch, and returns its end position. The batch is durable after the
    /// next [`Wal::sync`].
    ///
    /// A rejected batch is neither written nor modified. Batches without entries can use the
    /// reserve on a full disk.
    pub fn write(&mut self, batch: &mut Batch) -> Result<Position, Error> {
        self.check_not_failed()?;
        if let Some((group, what)) = batch.misuse {
            return Err(Error::Misuse { group, what });
        }
        if batch.is_empty() {
            return Ok(self.end_position());
        }

        validate_batch(&self.shared.read(), batch)?;
        let allowance = if batch.entries > 0 && !batch.may_use_reserve {
            SpaceAllowance::Entries
        } else {
            SpaceAllowance::Reserve
        };

        let bytes = batch.bytes();
        self.ensure_space(bytes, allowance)?;
        self.write_to_tail(batch)?;
        self.credit_bytes += 2 * bytes;
        Ok(self.end_position())
    }

    /// Makes all written batches durable and returns the durable position.
    pub fn sync(&mut self) -> Result<Position, Error> {
        self.check_not_failed()?;
        if self.unsynced.is_empty() {
            return Ok(self.durable_end);
        }

        for file in std::mem::take(&mut self.unsynced) {
            if let Err(error) = file.sync() {
                return Err(self.fail(format!("fdatasync: {error}")));
            }
        }

        self.durable_end = self.end_position();
        *self.shared.durable.lock() = self.durable_end;
        self.durable_head = self.chain.head;
        self.counts.syncs += 1;
        Ok(self.durable_end)
    }

    /// Writes an empty batch whose mark proves the last sync. Recovery then reports corruption of
    /// the last synced batch, which otherwise looks like a torn write. Does nothing on a full disk.
    pub fn record_sync(&mut self) -> Result<(), Error> {
        self.check_not_failed()?;

        let mut empty = Batch::new();
        match self.ensure_space(empty.bytes(), SpaceAllowance::Entries) {
            Ok(()) => self.write_to_tail(&mut empty),
            Err(Error::Full) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the reserve is available. Without it, entries are rejected.
    pub fn has_reserve(&self) -> bool {
        self.files.ready_count() > 0
    }

    /// Returns the end position of the last written batch.
    pub fn end_position(&self) -> Position {
        Position {
            segment: self.tail.sequence,
            offset: self.tail.offset,
        }
    }

    /// Returns the position up to which the log is durable.
    pub fn durable_position(&self) -> Position {
        self.durable_end
    }

    /// Returns a handle for reading entries from any thread.
    pub fn reader(&self) -> Reader<D::File> {
        Reader::new(self.shared.clone())
    }

    /// Returns the log's sizes and counters.
    pub fn stats(&self) -> Stats {
        let index = self.shared.read();
        let used = index
            .segments
            .0
            .iter()
            .map(|segment| u64::from(segment.bytes));
        Stats {
            live_bytes: index.segments.live_bytes(),
            disk_bytes: used.sum::<u64>() + self.files.unused_bytes(),
            segments: index.segments.0.len() as u64,
            spares: self.files.ready_count() as u64,
            full: self.files.is_disk_full,
            ..self.counts
        }
    }

    pub(crate) fn has_unsynced_writes(&self) -> bool {
        !self.unsynced.is_empty()
    }

    pub(crate) fn check_not_failed(&self) -> Result<(), Error> {
        match &self.failure {
            Some(failure) => Err(Error::Failed(failure.clone())),
            None => Ok(()),
        }
    }

    /// Marks the log as failed permanently. After a failed write or sync, the kernel may have
    /// dropped the data, so a successful retry would prove nothing.
    pub(crate) fn fail(&mut self, failure: String) -> Error {
        self.shared.failed.store(true, Ordering::Release);
        self.failure = Some(failure.clone());
        Error::Failed(failure)
    }

    /// Continues preallocating a spare file within the budget.
    pub(crate) fn preallocate_spare(&mut self, budget_bytes: u64) -> Result<u64, Error> {
        let spares = self.files.spares.len();
        let spent = self.files.preallocate(budget_bytes);
        self.counts.files_made += (self.files.spares.len() - spares) as u64;
        spent.map_err(|error| self.fail(format!("cannot create a segment: {error}")))
    }

    /// Ensures that the tail has space for `bytes`, switching to the next segment if necessary.
    pub(crate) fn ensure_space(
        &mut self,
        bytes: u64,
        allowance: SpaceAllowance,
    ) -> Result<(), Error> {
        let max = u64::from(self.files.options.segment_bytes - BATCHES_BEGIN);
        if bytes > max {
            return Err(Error::TooLarge { bytes, max });
        }

        let fits = u64::from(self.tail.offset) + bytes <= u64::from(self.tail.bytes);
        let files_needed = match allowance {
            SpaceAllowance::Entries => 1,
            SpaceAllowance::Reserve
                if self.files.ready_count() == 0 && !self.leaves_space_for_openings(bytes) =>
            {
                1
            }
            SpaceAllowance::Reserve | SpaceAllowance::Opening => 0,
        } + usize::from(!fits);

        if self.files.ready_count() < files_needed && !self.files.is_disk_full {
            self.counts.stalls += 1;
            while self.files.ready_count() < files_needed && !self.files.is_disk_full {
                self.preallocate_spare(u64::MAX)?;
            }
        }

        if self.files.ready_count() < files_needed {
            self.counts.refused_full += 1;
            return Err(Error::Full);
        }

        if fits {
            Ok(())
        } else {
            self.advance_to_next_segment(bytes)
        }
    }

    fn leaves_space_for_openings(&self, bytes: u64) -> bool {
        let reserved_bytes = (RESERVED_OPENINGS * BLOCK_BYTES).min(self.tail.bytes / 8);
        u64::from(self.tail.offset) + bytes + u64::from(reserved_bytes)
            <= u64::from(self.tail.bytes)
    }

    /// Switches to the next segment with enough space. A smaller segment from earlier settings gets
    /// an empty batch, so that the chain passes through it.
    fn advance_to_next_segment(&mut self, bytes: u64) -> Result<(), Error> {
        loop {
            let sequence = self.tail.sequence + 1;
            if self.files.next.is_empty() {
                self.counts.stalls += 1;
                self.prepare_segment(sequence)?;
            }

            let Some(segment) = self.files.next.pop_front() else {
                return Err(Error::Full);
            };
            assert_eq!(
                segment.sequence, sequence,
                "segment sequence numbers must be consecutive"
            );

            self.tail = Tail::for_segment(&segment, BATCHES_BEGIN);
            self.shared.write().segments.0.push_back(segment);
            if u64::from(self.tail.offset) + bytes <= u64::from(self.tail.bytes) {
                return Ok(());
            }
            self.write_to_tail(&mut Batch::new())?;
        }
    }

    pub(crate) fn prepare_segment(&mut self, sequence: u64) -> Result<bool, Error> {
        let prepared = self.files.prepare_segment(sequence);
        prepared.map_err(|error| self.fail(format!("cannot prepare a segment: {error}")))
    }

    /// Writes a batch to the tail, which must have enough space.
    pub(crate) fn write_to_tail(&mut self, batch: &mut Batch) -> Result<(), Error> {
        let offset = self.tail.offset;
        let seed = self.tail.seed;
        let record_spans: Vec<(usize, usize)> = batch
            .records()
            .map(|(_, position, bytes)| (position, bytes))
            .collect();

        // Each record's checksum depends on its position, and the header covers them all.
        let mut batch_digest = 0;
        for &(position, bytes) in &record_spans {
            let record = &mut batch.bytes[position..position + bytes];
            batch_digest = extend_digest(
                batch_digest,
                seal_record(record, seed, offset + position as u32),
            );
        }

        let head = self
            .shared
            .read()
            .segments
            .0
            .front()
            .map(|first| first.sequence);
        let mut header = BatchHeader {
            checksum: 0,
            previous: self.chain.checksum,
            digest: batch_digest,
            body_bytes: (batch.bytes.len() - BATCH_HEADER_BYTES) as u32,
            records: batch.records,
            number: self.chain.number + 1,
            epoch: self.chain.epoch,
            head: head.unwrap_or(self.chain.head),
            mark: self.durable_end,
        };
        let sealed = header.seal(seed, offset);
        batch.bytes[..BATCH_HEADER_BYTES].copy_from_slice(&sealed);

        // Pad the batch to whole blocks for the write.
        let bytes = batch.bytes();
        let unpadded_len = batch.bytes.len();
        batch.bytes.resize(bytes as usize, 0);
        let written = self.tail.file.write_at(&batch.bytes, offset.into());
        batch.bytes.truncate(unpadded_len);

        if let Err(error) = written {
            // The space was preallocated, so a full disk is a fatal error here.
            let context = if is_disk_full_error(&error) {
                " to preallocated space"
            } else {
                ""
            };
            return Err(self.fail(format!("cannot write a batch{context}: {error}")));
        }

        // Make the records visible to readers.
        {
            let mut index = self.shared.write();
            for ((record, _, _), &(position, bytes)) in batch.records().zip(&record_spans) {
                let location = Location {
                    segment: self.tail.sequence as u32,
                    offset: offset + position as u32,
                    bytes: bytes as u32,
                };
                let applied = index.apply(&record, location);
                assert!(
                    applied.is_ok(),
                    "a validated batch must apply cleanly: {applied:?}"
                );
            }
        }

        self.tail.offset += bytes as u32;
        let file = &self.tail.file;
        if !self.unsynced.iter().any(|other| Arc::ptr_eq(other, file)) {
            self.unsynced.push(file.clone());
        }

        self.chain = ChainTip::from_header(&header);
        self.counts.batches += 1;
        self.counts.written_bytes += bytes;
        batch.clear();
        Ok(())
    }

    /// Removes the oldest segment from the log if it has no live records. Returns whether it did.
    pub(crate) fn free_oldest_segment(&mut self) -> bool {
        let mut index = self.shared.write();
        let segments = &mut index.segments.0;
        if segments.len() < 2 || segments[0].live_bytes > 0 {
            return false;
        }
        let Some(segment) = segments.pop_front() else {
            return false;
        };

        let spare = SpareFile {
            name: segment.name,
            file: segment.file,
            bytes: segment.bytes,
        };
        self.files.retired.push_back((segment.sequence + 1, spare));
        self.counts.segments_freed += 1;
        true
    }
}

/// Returns a function that describes an I/O error as the failure `what`.
fn failure_with(what: &'static str) -> impl FnOnce(std::io::Error) -> Error {
    move |error: std::io::Error| Error::Failed(format!("{what}: {error}"))
}

/// Returns the position at which writing continues after recovery has found the log's `end`. A new
/// log gets its first segment.
fn find_or_create_tail<D: Directory>(
    files: &mut SegmentFiles<D>,
    index: &mut LogIndex<D::File>,
    end: Position,
) -> Result<Tail<D::File>, Error> {
    // Segments after the end already have their headers, so reuse them as the next segments.
    while let Some(segment) = index.segments.0.back()
        && segment.sequence > end.segment
    {
        files.next.extend(index.segments.0.pop_back());
    }
    files.next.make_contiguous().reverse();

    if let Some(segment) = index.segments.0.back() {
        return Ok(Tail::for_segment(segment, end.offset));
    }

    files
        .preallocate(u64::MAX)
        .map_err(failure_with("cannot create the first segment"))?;
    files
        .prepare_segment(1)
        .map_err(failure_with("cannot prepare the first segment"))?;
    let Some(segment) = files.next.pop_front() else {
        return Err(Error::Full);
    };
    let tail = Tail::for_segment(&segment, BATCHES_BEGIN);
    index.segments.0.push_back(segment);
    Ok(tail)
}
