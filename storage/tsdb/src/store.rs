//! The handle of a store: opening it, appending to it and querying it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use diwan_storage_spool::RecordWriter;
use diwan_wire_samples::{Batch, DropReason, Drops, Exemplar, Sample, key};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::block::{Block, OpenBlock};
use crate::directory::{self, wal_path};
use crate::head::SharedHead;
use crate::writer::{AppendRequest, SampleWriter, WriterRequest};
use crate::{Cursor, MergedCursor, Selection, wal};

/// Maximum memory of the batches that wait for the writer.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// Duration of a write from which the disk counts as hung.
const HUNG_WRITE: Duration = Duration::from_secs(3);

/// Receives every stored sample on the writer's thread, in the order of storage.
pub type SampleTap = Box<dyn FnMut(&Batch) + Send>;

#[derive(Clone, Debug)]
pub struct Options {
    pub directory: PathBuf,
    /// Retention time, in milliseconds.
    pub keep_ms: i64,
    /// Size above which the oldest blocks are deleted.
    pub bytes_max: u64,
    /// Maximum number of series in the head.
    pub series_max: usize,
    pub series_per_job_max: usize,
    /// Maximum number of series that have the same job and the same metric name.
    pub series_per_metric_max: usize,
    /// Maximum memory of the series in the head, and separately of their samples.
    pub head_bytes_max: usize,
}

/// The reason why a whole batch was rejected. The sender should retry it.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("too many samples are waiting for the disk")]
    Busy,
    #[error("cannot write samples: {0}")]
    Disk(String),
    #[error("the node is shutting down")]
    Stopped,
}

/// Events since the store was opened.
#[derive(Debug, Default)]
pub struct Counters {
    pub stored: AtomicU64,
    /// Dropped samples, indexed by [`DropReason`].
    pub dropped: [AtomicU64; DropReason::ALL.len()],
    pub blocks_written: AtomicU64,
    pub blocks_expired: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSize {
    /// Number of series in the head.
    pub series: u64,
    pub samples: u64,
    pub blocks: u64,
    /// Size of the blocks and of the log.
    pub bytes: u64,
    /// Number of corrupt blocks and log records that were found.
    pub corrupt: u64,
}

/// The places that hold samples.
#[derive(Default)]
pub(crate) struct SampleStorage {
    /// The blocks, oldest first.
    pub(crate) blocks: Vec<Arc<Block>>,
    /// The heads that wait to become blocks, with their numbers.
    pub(crate) full_heads: Vec<(u64, SharedHead)>,
    pub(crate) head: SharedHead,
}

impl SampleStorage {
    fn heads(&self) -> Vec<SharedHead> {
        let full = self.full_heads.iter().map(|(_, head)| head);
        full.chain([&self.head]).cloned().collect()
    }

    /// Returns the time of the newest sample in the heads and the last block.
    fn last_time_ms(&self) -> i64 {
        let heads = self.heads();
        let head_times = heads
            .iter()
            .filter_map(|head| Some(head.read().range_ms?.1));
        let block_time = self.blocks.last().map(|block| block.last_ms);
        head_times.chain(block_time).max().unwrap_or(i64::MIN)
    }
}

#[derive(Default)]
pub(crate) struct WriterActivity {
    /// The start of the write that is in progress.
    pub(crate) busy_since: Option<Instant>,
    /// Whether the last write has failed.
    pub(crate) has_failed: bool,
}

pub(crate) struct StoreState {
    pub(crate) writer: Mutex<WriterActivity>,
    pub(crate) options: Options,
    parts: Mutex<SampleStorage>,
    pub(crate) counters: Counters,
    corrupt_at_open: u64,
    recovered_until_ms: i64,
    pub(crate) wal_bytes: AtomicU64,
    pub(crate) queued_bytes: AtomicUsize,
    pub(crate) is_stopping: AtomicBool,
    /// Is held while blocks are written or deleted.
    pub(crate) block_changes: Mutex<()>,
}

impl StoreState {
    pub(crate) fn lock_storage(&self) -> MutexGuard<'_, SampleStorage> {
        self.parts.lock()
    }

    pub(crate) fn open_block(block: &Arc<Block>) -> OpenBlock {
        OpenBlock {
            file: File::open(&block.path),
            block: block.clone(),
        }
    }

    /// Returns the parts that overlap a selection, oldest first.
    fn open_overlapping(&self, selection: &Selection) -> (Vec<OpenBlock>, Vec<SharedHead>) {
        // The files are opened under the lock, so that a merge cannot delete them first.
        let parts = self.lock_storage();
        let blocks = parts
            .blocks
            .iter()
            .filter(|block| selection.overlaps(block.first_ms, block.last_ms));
        let blocks = blocks.map(Self::open_block).collect();
        let mut heads = parts.heads();
        drop(parts);

        heads.retain(|head| {
            head.read()
                .range_ms
                .is_some_and(|(first, last)| selection.overlaps(first, last))
        });
        (blocks, heads)
    }
}

/// The state of a store at its start.
struct RecoveredStore {
    parts: SampleStorage,
    head_number: u64,
    wal: RecordWriter,
    /// Number of corrupt files and log records.
    corrupt: u64,
}

/// Opens the blocks, and replays each log into a head. Appends continue in the newest log.
fn recover_store(directory: &Path) -> io::Result<RecoveredStore> {
    let listing = directory::recover_files(directory)?;
    let mut parts = SampleStorage {
        blocks: listing.blocks,
        ..SampleStorage::default()
    };
    let mut corrupt = listing.corrupt;

    let mut last_log = None;
    for number in listing.logs {
        let head = SharedHead::default();
        let path = wal_path(directory, number);
        let (log, lost_records) = match wal::replay_log(&path, &mut head.write()) {
            Err(error) if diwan_storage_spool::is_corruption(&error) => {
                diwan_storage_spool::quarantine_file(&path)?;
                corrupt += 1;
                continue;
            }
            replayed => replayed?,
        };

        if lost_records > 0 {
            tracing::error!(path = %path.display(), lost_records, "the samples of corrupt log records are lost");
        }
        corrupt += lost_records;

        if number == listing.last_head {
            (parts.head, last_log) = (head, Some((number, log)));
        } else {
            parts.full_heads.push((number, head));
        }
    }

    let (head_number, wal) = match last_log {
        Some(log) => log,
        None => (
            listing.last_head + 1,
            RecordWriter::open(&wal_path(directory, listing.last_head + 1), 0)?,
        ),
    };

    Ok(RecoveredStore {
        parts,
        head_number,
        wal,
        corrupt,
    })
}

/// A store. Its methods other than [`append`](Self::append) block. It is cheap to clone.
#[derive(Clone)]
pub struct Store {
    pub(crate) shared: Arc<StoreState>,
    pub(crate) queue: mpsc::Sender<WriterRequest>,
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl Store {
    /// Opens or creates a store, and replays its log.
    ///
    /// # Errors
    ///
    /// A file cannot be read or written, or has a newer format. Corruption is not an error.
    pub fn open(options: Options, tap: Option<SampleTap>) -> io::Result<Self> {
        let RecoveredStore {
            parts,
            head_number,
            wal,
            corrupt,
        } = recover_store(&options.directory)?;

        let head = parts.head.clone();
        let replayed_until_ms = parts.last_time_ms();
        let shared = Arc::new(StoreState {
            options,
            writer: Mutex::default(),
            parts: Mutex::new(parts),
            counters: Counters::default(),
            corrupt_at_open: corrupt,
            recovered_until_ms: replayed_until_ms,
            wal_bytes: wal.bytes().into(),
            queued_bytes: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
            block_changes: Mutex::default(),
        });

        let (queue, appends) = mpsc::channel();
        let (maintenance, times) = mpsc::sync_channel(1);
        let writer = SampleWriter {
            shared: shared.clone(),
            head,
            head_number,
            wal,
            tap,
            maintenance,
            maintained_ms: 0,
            carried_samples: Default::default(),
            failure: None,
            replayed_until_ms,
        };

        let maintenance_state = shared.clone();
        let named_thread = |name: &str| thread::Builder::new().name(name.to_owned());
        let threads = vec![
            named_thread("metrics-log").spawn(move || writer.run(&appends))?,
            named_thread("metrics-blocks")
                .spawn(move || maintenance_state.run_maintenance(&times))?,
        ];

        Ok(Self {
            shared,
            queue,
            threads: Arc::new(Mutex::new(threads)),
        })
    }

    /// Stores the valid samples of a batch, and returns once they are on disk. The result counts
    /// the other samples. A sample that repeats a recent one of its series is not an error.
    ///
    /// # Errors
    ///
    /// The batch was not stored durably.
    pub async fn append(&self, batch: Batch, now_ms: i64) -> Result<Drops, StoreError> {
        let reserve =
            |queued: usize| Some(queued + batch.bytes()).filter(|total| *total <= QUEUED_BYTES_MAX);
        let reserved = self
            .shared
            .queued_bytes
            .try_update(Relaxed, Relaxed, reserve);
        reserved.map_err(|_| StoreError::Busy)?;

        let (reply, result) = oneshot::channel();
        let _ = self.queue.send(WriterRequest::Append(AppendRequest {
            batch,
            now_ms,
            reply,
        }));
        result.await.unwrap_or(Err(StoreError::Stopped))
    }

    /// Returns the selected series. A series of a block can have no samples in the selected range.
    pub fn select(&self, selection: &Selection) -> MergedCursor {
        let (blocks, heads) = self.shared.open_overlapping(selection);
        let mut sources = Vec::<Box<dyn Cursor>>::new();
        sources.extend(
            blocks
                .into_iter()
                .map(|source| Box::new(source.select(selection)) as _),
        );
        sources.extend(
            heads
                .iter()
                .map(|source| Box::new(source.select(selection)) as _),
        );
        MergedCursor::new(sources)
    }

    /// Returns the newest sample of each selected series, by the key of the series.
    pub fn last_samples(&self, selection: &Selection) -> Vec<(String, Sample)> {
        let mut cursor = self.select(selection);
        let mut last_samples = Vec::new();
        let mut samples = Vec::new();
        while let Some(key) = cursor.key().map(str::to_owned) {
            samples.clear();
            cursor.read(&mut samples);
            last_samples.extend(samples.last().map(|sample| (key, *sample)));
            cursor.advance();
        }
        last_samples
    }

    /// Returns the values of the label `name` among the selected series, or without a `name`, the
    /// names of their labels. It stops adding at `limit`, and also returns warnings.
    pub fn labels(
        &self,
        selection: &Selection,
        name: Option<&str>,
        limit: usize,
    ) -> (BTreeSet<String>, Vec<String>) {
        let mut labels = BTreeSet::<String>::new();
        let mut warnings = Vec::new();
        let mut add = |text: &str| {
            if labels.len() < limit && !text.is_empty() && !labels.contains(text) {
                labels.insert(text.to_owned());
            }
        };

        // With matchers, the series must be read. Without them, the indexes have the result.
        if !selection.matchers.is_empty() {
            let mut series = self.select(selection);
            while let Some(key) = series.key() {
                match name {
                    Some(name) => add(key::label(key, name)),
                    None => key::labels(key).for_each(|(name, _)| add(name)),
                }
                series.advance();
            }
            return (labels, series.warnings());
        }

        let (blocks, heads) = self.shared.open_overlapping(selection);
        for block in blocks {
            let read = block.read_contents().and_then(|contents| match name {
                Some(name) => block.for_each_label_value(&contents, name, |value, _| add(value)),
                None => {
                    contents.labels.keys().for_each(|name| add(name));
                    Ok(())
                }
            });
            warnings.extend(
                read.err()
                    .map(|error| block.block.report_read_error(&error)),
            );
        }

        for head in heads {
            let postings = &head.read().postings.0;
            match name {
                Some(name) => postings
                    .get(name)
                    .into_iter()
                    .flatten()
                    .for_each(|(value, _)| add(value)),
                None => postings.keys().for_each(|name| add(name)),
            }
        }

        (labels, warnings)
    }

    /// Returns up to `limit` selected exemplars with the keys of their series, and warnings.
    pub fn exemplars(
        &self,
        selection: &Selection,
        limit: usize,
    ) -> (Vec<(String, Exemplar)>, Vec<String>) {
        let mut exemplars = Vec::new();
        let mut warnings = Vec::new();
        let mut add = |key: &str, exemplar: &Exemplar| {
            if exemplars.len() < limit
                && selection.range_ms.contains(&exemplar.sample.time_ms)
                && selection.matches(key)
            {
                exemplars.push((key.to_owned(), exemplar.clone()));
            }
        };

        // An exemplar is older than the sample that brought it, and can precede the whole block.
        let (blocks, heads) = self.shared.open_overlapping(&Selection::new(
            &[],
            *selection.range_ms.start()
                ..=selection
                    .range_ms
                    .end()
                    .saturating_add(crate::FUTURE_MS_MAX),
        ));

        for head in heads.iter().rev() {
            head.read()
                .keyed_exemplars()
                .for_each(|(key, exemplar)| add(key, exemplar));
        }
        for block in blocks.iter().rev() {
            warnings.extend(
                block
                    .for_each_exemplar(&mut add)
                    .err()
                    .map(|error| block.block.report_read_error(&error)),
            );
        }

        (exemplars, warnings)
    }

    /// Returns the time of the newest sample that an earlier process has stored, or `i64::MIN`.
    pub fn recovered_until_ms(&self) -> i64 {
        self.shared.recovered_until_ms
    }

    /// Returns false while the disk hangs or fails. It does not block.
    pub fn is_writable(&self) -> bool {
        let writer = self.shared.writer.lock();
        !writer.has_failed
            && writer
                .busy_since
                .is_none_or(|start| start.elapsed() < HUNG_WRITE)
    }

    /// Returns the used fraction of the limit on series that is closest to being reached.
    pub fn series_limit_ratio(&self) -> f64 {
        let head = self.shared.lock_storage().head.clone();
        head.read().counts.highest_ratio(&self.shared.options)
    }

    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    pub fn size(&self) -> StoreSize {
        let parts = self.shared.lock_storage();
        let blocks = parts.blocks.clone();
        let heads = parts.heads();
        drop(parts);

        let sum = |part: fn(&Block) -> u64| blocks.iter().map(|block| part(block)).sum::<u64>();
        StoreSize {
            series: heads
                .last()
                .map_or(0, |head| head.read().series.len() as u64),
            samples: sum(|item| item.sample_count)
                + heads
                    .iter()
                    .map(|item| item.read().sample_count)
                    .sum::<u64>(),
            blocks: blocks.len() as u64,
            bytes: sum(|item| item.bytes) + self.shared.wal_bytes.load(Relaxed),
            corrupt: sum(|item| item.is_corrupt.load(Relaxed).into()) + self.shared.corrupt_at_open,
        }
    }

    /// Returns the `count` values of a label that have the most series in the head, and their
    /// numbers of series.
    pub fn largest_values(&self, label: &str, count: usize) -> Vec<(String, u64)> {
        let shared_head = self.shared.lock_storage().head.clone();
        let head = shared_head.read();
        let mut values = Vec::from_iter(head.postings.0.get(label).into_iter().flatten());
        values.sort_by_key(|(_, ids)| std::cmp::Reverse(ids.len()));
        let largest = values.into_iter().take(count);
        largest
            .map(|(value, ids)| (value.to_string(), ids.len() as u64))
            .collect()
    }

    /// Returns the `count` labels that have the most values in the head, and their numbers of values.
    pub fn largest_labels(&self, count: usize) -> Vec<(String, u64)> {
        let shared_head = self.shared.lock_storage().head.clone();
        let head = shared_head.read();
        let mut labels = Vec::from_iter(&head.postings.0);
        labels.sort_by_key(|(_, values)| std::cmp::Reverse(values.len()));
        let largest = labels.into_iter().take(count);
        largest
            .map(|(name, values)| (name.to_string(), values.len() as u64))
            .collect()
    }

    /// Finishes the pending work and stops the threads. Later appends fail.
    pub fn close(&self) {
        self.shared.is_stopping.store(true, Relaxed);
        let _ = self.queue.send(WriterRequest::Stop);
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }
}
