//! The writer thread. Batches that queue up during one sync are written together in the next.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use diwan_clock::unix_ms;
use tokio::sync::oneshot;

use super::batch::Batch;
use super::builder::{Builder, Places};
use super::segment::{self, MERGING, Segment};
use super::{Retention, Shared, StoreError};

/// Segment size, in bytes, at which a new segment is started.
const SEGMENT_BYTES: u64 = 32 << 20;
/// Number of spans at which no more batches are added to one write.
const WRITE_SPANS: usize = 32_768;
/// Target number of spans per block. A query always reads a candidate block in full.
const BLOCK_SPANS: usize = 4_096;
/// Maximum number of blocks per segment. Blocks are small when traffic is low.
const BLOCKS_MAX: usize = 4_096;
/// If the blocks of a full segment have fewer spans than this on average, they are merged into
/// larger ones.
const SMALL_BLOCK_SPANS: u64 = 1_024;
/// Interval of the retention check while no spans arrive.
const IDLE: Duration = Duration::from_secs(60);

/// A batch to write, with the channel for its result.
pub(super) struct Job {
    pub(super) batch: Batch,
    pub(super) done: oneshot::Sender<Result<(), StoreError>>,
}

pub(super) struct Writer {
    directory: PathBuf,
    retention: Retention,
    shared: Arc<Shared>,
    next: u64,
    /// Segment that is being appended to, and its length in bytes.
    active: Option<(Arc<Segment>, u64)>,
}

impl Writer {
    pub(super) fn new(directory: PathBuf, retention: Retention, shared: Arc<Shared>) -> Self {
        let index = shared.index.read().unwrap_or_else(PoisonError::into_inner);
        let last = index.last_number;
        drop(index);
        Self {
            directory,
            retention,
            shared,
            next: last + 1,
            active: None,
        }
    }

    pub(super) fn run(mut self, jobs: &Receiver<Job>) {
        loop {
            match jobs.recv_timeout(IDLE) {
                Ok(job) => self.write(job, jobs),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.expire();
        }
    }

    fn write(&mut self, job: Job, jobs: &Receiver<Job>) {
        let (mut all, mut spans, mut bytes, mut waiting) = (Vec::new(), 0, 0, Vec::new());
        let mut next = Some(job);
        while let Some(job) = next {
            spans += job.batch.spans.len();
            bytes += job.batch.bytes;
            all.push(job.batch);
            waiting.push(job.done);
            next = if spans < WRITE_SPANS {
                jobs.try_recv().ok()
            } else {
                None
            };
        }
        let blocks = blocks(all, spans);
        let count = blocks.len() as u64;
        let result = self.append(blocks).map_err(|error| {
            tracing::warn!(%error, spans, "cannot write spans to disk: rejecting them");
            StoreError::Disk(error.to_string())
        });
        if result.is_ok() {
            self.shared.counters.stored.fetch_add(spans as u64, Relaxed);
            self.shared.counters.blocks.fetch_add(count, Relaxed);
        }
        self.shared.queued.fetch_sub(bytes, Relaxed);
        for done in waiting {
            let _ = done.send(result.clone());
        }
    }

    fn append(&mut self, builders: Vec<Builder>) -> io::Result<()> {
        let (segment, offset) = match self.active.take() {
            Some(active) => active,
            None => (self.begin()?, 0),
        };
        let (mut bytes, mut blocks) = (Vec::new(), Vec::new());
        for builder in builders {
            let place = offset + bytes.len() as u64;
            let (written, block) = segment::write(&builder.finish(), unix_ms(), place);
            bytes.extend(written);
            blocks.push(block);
        }
        let file = &segment.file;
        let written = file
            .write_all_at(&bytes, offset)
            .and_then(|()| file.sync_data());
        if let Err(error) = written {
            // Discard the partial write, which was never acknowledged. The next write starts a new
            // segment.
            let _ = match offset {
                0 => diwan_spool::remove_tracked(&segment.path),
                _ => file.set_len(offset),
            };
            return Err(error);
        }
        let end = offset + bytes.len() as u64;
        let mut index = self
            .shared
            .index
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        for block in blocks {
            index.add(&segment, block);
        }
        let places = index
            .segments
            .get(&segment.number)
            .map_or(&[][..], Vec::as_slice);
        let began_ms = places.first().map_or(0, |first| first.summary.received_ms);
        // A segment expires only with its newest span, so close it early if traffic is low.
        let is_young =
            Duration::from_millis(unix_ms().saturating_sub(began_ms)) < self.retention.keep / 8;
        let blocks = places.len();
        drop(index);
        let segment_bytes = SEGMENT_BYTES.min(self.retention.bytes_max / 8);
        if end < segment_bytes && blocks < BLOCKS_MAX && is_young {
            self.active = Some((segment, end));
        } else if let Err(error) = self.merge(&segment) {
            tracing::warn!(segment = %segment.path.display(), %error, "cannot merge the small blocks of a span segment: keeping them unmerged");
            let _ = std::fs::remove_file(segment.path.with_extension(MERGING));
        }
        Ok(())
    }

    /// Rewrites a full segment with larger blocks, which use less disk space and memory and are
    /// faster to search.
    fn merge(&self, segment: &Segment) -> io::Result<()> {
        let index = self
            .shared
            .index
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let places = index
            .segments
            .get(&segment.number)
            .cloned()
            .unwrap_or_default();
        drop(index);
        let spans: u64 = places
            .iter()
            .map(|place| u64::from(place.summary.spans))
            .sum();
        if places.len() < 2 || spans / places.len() as u64 >= SMALL_BLOCK_SPANS {
            return Ok(());
        }
        let received_ms = places.iter().map(|place| place.summary.received_ms).max();
        let path = segment.path.with_extension(MERGING);
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)?;
        let (mut blocks, mut offset, mut builder) = (Vec::new(), 0, Builder::default());
        for (number, place) in places.iter().enumerate() {
            let columns = place.read().map_err(io::Error::other)?;
            for (_, entry) in columns.entries(|_| true) {
                builder.add_entry(entry);
            }
            if builder.len() >= BLOCK_SPANS || number + 1 == places.len() {
                let columns = std::mem::take(&mut builder).finish();
                let (bytes, block) = segment::write(&columns, received_ms.unwrap_or(0), offset);
                file.write_all_at(&bytes, offset)?;
                offset += bytes.len() as u64;
                blocks.push(block);
            }
        }
        file.sync_data()?;
        std::fs::rename(&path, &segment.path)?;
        File::open(&self.directory)?.sync_all()?;
        // Readers of the old file keep their open handle, so the rename does not affect them.
        let merged = Arc::new(Segment {
            number: segment.number,
            path: segment.path.clone(),
            file,
        });
        let mut index = self
            .shared
            .index
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        index.segments.remove(&segment.number);
        for block in blocks {
            index.add(&merged, block);
        }
        Ok(())
    }

    fn begin(&mut self) -> io::Result<Arc<Segment>> {
        let number = self.next;
        let path = segment::path(&self.directory, number);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)?;
        File::open(&self.directory)?.sync_all()?;
        self.next += 1;
        Ok(Arc::new(Segment { number, path, file }))
    }

    /// Deletes segments whose newest span has expired, and the oldest segments while the store
    /// exceeds its size limit.
    fn expire(&mut self) {
        let oldest_ms = unix_ms().saturating_sub(self.retention.keep.as_millis() as u64);
        let mut index = self
            .shared
            .index
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let mut bytes = index.size().bytes;
        while let Some(first) = index.segments.first_entry() {
            let places = first.get();
            let newest_ms = places
                .iter()
                .map(|place| place.summary.received_ms)
                .max()
                .unwrap_or(0);
            if newest_ms >= oldest_ms && bytes <= self.retention.bytes_max {
                return;
            }
            let places = first.remove();
            index.forget_operations();
            bytes -= places.last().map_or(0, |last| last.end());
            self.shared.counters.expired.fetch_add(1, Relaxed);
            let Some(place) = places.first() else {
                continue;
            };
            if self
                .active
                .as_ref()
                .is_some_and(|(active, _)| active.number == place.segment.number)
            {
                self.active = None;
            }
            if let Err(error) = diwan_spool::remove_tracked(&place.segment.path) {
                tracing::warn!(segment = %place.segment.path.display(), %error, "cannot delete an expired span segment");
            }
        }
    }
}

/// Distributes the spans of the batches over blocks. All spans of a trace go to the same block.
fn blocks(all: Vec<Batch>, count: usize) -> Vec<Builder> {
    let mut blocks: Vec<Builder> = Vec::new();
    blocks.resize_with(count.div_ceil(BLOCK_SPANS).max(1), Builder::default);
    for mut batch in all {
        let spans = std::mem::take(&mut batch.spans);
        let mut places: Vec<Places> = blocks.iter().map(|_| Places::of(&batch)).collect();
        let mut attributes = &batch.attributes[..];
        for span in spans {
            let block = crc32c::crc32c(&span.trace) as usize % blocks.len();
            let (own, others) = attributes.split_at(span.attributes as usize);
            attributes = others;
            blocks[block].add_from(&batch, &mut places[block], span, own);
        }
    }
    blocks.retain(|block| block.len() > 0);
    blocks
}
