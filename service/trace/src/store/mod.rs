//! On-disk span store. Segment files hold blocks of spans, and each block has a summary that
//! searches use.

mod batch;
mod block;
mod bloom;
mod builder;
mod expiry_clock;
mod filter;
mod index;
mod limits;
mod links;
mod query;
mod segment;
mod statistics;
mod writer;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use diwan_wire_otlp::ResourceSpans;
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

pub use batch::SpanBatch;
pub(crate) use block::read_entries;
pub use block::{block_seeds, fuzz_blocks, write_entries};
pub use filter::{AttributeLevel, Pattern, SpanField, SpanFilter, ValueTest, ValueType};
pub use index::Operation;
pub use limits::Rejections;
pub(crate) use limits::{ATTRIBUTES_MAX, EVENTS_MAX};
pub use links::ServiceLinks;
pub use query::{Comparison, Condition, ConditionError, NanosecondRange, SpanQuery};
pub use statistics::ServiceStatistics;

use crate::SpanEntry;
pub(crate) use batch::{CallSpan, fuzz_batches};
use index::{BlockIndex, trace_fingerprint};
use writer::{SpanWriter, WriteJob};

/// A 16-byte trace ID.
pub type TraceId = [u8; 16];

/// Maximum number of spans loaded for one response, so that an endless trace cannot exhaust memory.
pub const LOADED_SPANS_MAX: usize = 500_000;
/// Maximum size of the write queue, in bytes. Further requests are rejected.
const QUEUE_BYTES_MAX: u64 = 64 << 20;

/// Retention limits of the store.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Age after which spans are deleted.
    pub keep: Duration,
    /// Maximum size of the store, in bytes. The oldest spans are deleted first.
    pub bytes_max: u64,
}

/// Reason why the store did not accept a batch of spans.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The write queue is full.
    #[error("the span write queue is full: retry later")]
    Busy,
    /// Writing to disk failed.
    #[error("cannot write spans to disk: {0}")]
    Disk(String),
    /// The node is shutting down.
    #[error("this node is shutting down")]
    Stopped,
}

/// Store counters since startup.
#[derive(Debug, Default)]
pub struct StoreCounters {
    /// Number of spans written to disk.
    pub stored: AtomicU64,
    /// Number of blocks written.
    pub blocks: AtomicU64,
    /// Number of spans rejected because the write queue was full.
    pub busy: AtomicU64,
    /// Number of spans rejected because the disk failed or was full.
    pub disk: AtomicU64,
    /// Number of spans rejected because of an invalid trace ID or span ID.
    pub invalid: AtomicU64,
    /// Number of attributes, events and strings that were dropped or truncated.
    pub shortened: AtomicU64,
    /// Number of segments deleted because of the age or size limit.
    pub expired: AtomicU64,
    /// Number of corrupt blocks and block headers found.
    pub corrupt: AtomicU64,
}

struct StoreState {
    index: RwLock<BlockIndex>,
    counters: StoreCounters,
    /// Size of the write queue, in bytes.
    queued_bytes: AtomicU64,
}

/// Handle to the span store of a node. Cheap to clone.
#[derive(Clone)]
pub struct SpanStore {
    shared: Arc<StoreState>,
    jobs: Arc<Mutex<Option<mpsc::Sender<WriteJob>>>>,
}

/// Current size of the store.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct SpanStoreSize {
    /// Number of spans.
    pub spans: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
    /// Number of segment files.
    pub segments: u64,
}

impl SpanStore {
    /// Opens the store in `directory`, reads the summaries of all blocks and starts the writer
    /// thread.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be created or read, or if the thread cannot be
    /// spawned.
    pub fn open(directory: PathBuf, retention: Retention) -> io::Result<Self> {
        diwan_core_directories::create_durably(&directory)?;
        diwan_storage_spool::record_losses(&directory);

        let counters = StoreCounters::default();
        let index = BlockIndex::open(&directory, &counters)?;
        let shared = Arc::new(StoreState {
            index: RwLock::new(index),
            counters,
            queued_bytes: AtomicU64::new(0),
        });

        let (jobs, job_receiver) = mpsc::channel();
        let writer = SpanWriter::new(directory, retention, shared.clone());
        std::thread::Builder::new()
            .name("spans".to_owned())
            .spawn(move || writer.run(&job_receiver))?;

        Ok(Self {
            shared,
            jobs: Arc::new(Mutex::new(Some(jobs))),
        })
    }

    /// Stores spans and returns once they are on disk. Invalid spans are rejected, and the others
    /// are stored.
    ///
    /// # Errors
    ///
    /// Returns an error if no span was stored. The request can be retried.
    pub async fn add(&self, spans: Vec<ResourceSpans>) -> Result<Rejections, StoreError> {
        self.add_batch(SpanBatch::new(spans)).await
    }

    /// Stores a decoded batch and returns once it is on disk.
    ///
    /// # Errors
    ///
    /// See [`add`](Self::add).
    pub async fn add_batch(&self, mut batch: SpanBatch) -> Result<Rejections, StoreError> {
        let counters = &self.shared.counters;
        let rejections = std::mem::take(&mut batch.rejections);
        counters.shortened.fetch_add(batch.shortened, Relaxed);

        let count = batch.spans.len() as u64;
        if count == 0 {
            counters.invalid.fetch_add(rejections.spans, Relaxed);
            return Ok(rejections);
        }

        if tracing::enabled!(tracing::Level::DEBUG) {
            log_received_spans(&batch);
        }

        let bytes = batch.bytes;
        if self.shared.queued_bytes.fetch_add(bytes, Relaxed) > QUEUE_BYTES_MAX {
            self.shared.queued_bytes.fetch_sub(bytes, Relaxed);
            counters.busy.fetch_add(count, Relaxed);
            tracing::debug!(
                spans = count,
                "rejected spans because the write queue is full"
            );
            return Err(StoreError::Busy);
        }

        let (done, written) = oneshot::channel();
        let job = WriteJob { batch, done };
        let is_queued = match &*self.jobs.lock() {
            Some(jobs) => jobs.send(job).is_ok(),
            None => false,
        };

        let result = if is_queued {
            written.await.unwrap_or(Err(StoreError::Stopped))
        } else {
            self.shared.queued_bytes.fetch_sub(bytes, Relaxed);
            Err(StoreError::Stopped)
        };
        if let Err(error) = result {
            counters.disk.fetch_add(count, Relaxed);
            tracing::debug!(spans = count, %error, "cannot store spans");
            return Err(error);
        }

        tracing::debug!(spans = count, invalid = rejections.spans, "stored spans");
        counters.invalid.fetch_add(rejections.spans, Relaxed);
        Ok(rejections)
    }

    /// Stops accepting spans. Spans that are already queued are still written.
    pub fn stop(&self) {
        self.jobs.lock().take();
    }

    /// Returns the counters since startup.
    pub fn counters(&self) -> &StoreCounters {
        &self.shared.counters
    }

    /// Returns the current size of the store.
    pub fn size(&self) -> SpanStoreSize {
        self.with_index(BlockIndex::size)
    }

    /// Returns the operations of all services.
    pub fn operations(&self) -> Vec<Operation> {
        self.with_index(BlockIndex::operations)
    }

    fn with_index<T>(&self, inspect: impl FnOnce(&BlockIndex) -> T) -> T {
        inspect(&self.shared.index.read())
    }

    fn read_block(&self, location: &index::BlockLocation) -> Option<block::BlockColumns> {
        let columns = location.read_columns();
        if let Err(error) = &columns {
            // Report each corrupt block only once. It is not read again.
            if !location.is_corrupt.swap(true, Relaxed) {
                tracing::warn!(segment = %location.segment.path.display(), offset = location.offset, error = error.to_string(), "cannot read a block: its spans are lost");
                self.shared.counters.corrupt.fetch_add(1, Relaxed);
            }
        }
        columns.ok()
    }

    /// Returns the IDs and start times of the newest traces with a matching span, newest first.
    /// Blocks on disk I/O.
    pub fn find_traces(&self, query: &SpanQuery) -> Vec<(TraceId, u64)> {
        let mut locations = self.with_index(|index| index.candidate_blocks(query));
        locations.sort_by_key(|location| std::cmp::Reverse(location.summary.start_max));

        let mut newest: HashMap<TraceId, u64> = HashMap::new();
        // Start time of the oldest trace that is still within the limit.
        let mut oldest = 0;
        for location in locations {
            if newest.len() >= query.limit && location.summary.start_max < oldest {
                break;
            }
            let Some(columns) = self.read_block(&location) else {
                continue;
            };
            for (trace, start) in columns.matching_spans(query) {
                let latest_start = newest.entry(trace).or_default();
                *latest_start = start.max(*latest_start);
            }

            if newest.len() >= query.limit {
                let mut starts: Vec<u64> = newest.values().copied().collect();
                starts.sort_unstable_by(|a, b| b.cmp(a));
                oldest = starts
                    .get(query.limit.saturating_sub(1))
                    .copied()
                    .unwrap_or(0);
                newest.retain(|_, start| *start >= oldest);
            }
        }

        let mut found: Vec<(TraceId, u64)> = newest.into_iter().collect();
        found.sort_by_key(|(id, start)| (std::cmp::Reverse(*start), *id));
        found.truncate(query.limit);
        found
    }

    /// Returns the unmodified spans of these traces, at most [`LOADED_SPANS_MAX`]. Blocks on disk
    /// I/O.
    pub fn load_traces(&self, ids: &[TraceId]) -> HashMap<TraceId, Vec<SpanEntry>> {
        self.load_traces_while(ids, |_| true)
    }

    /// Like [`Self::load_traces`], but stops at the first span for which `admit` returns false.
    pub fn load_traces_while(
        &self,
        ids: &[TraceId],
        admit: impl FnMut(&SpanEntry) -> bool,
    ) -> HashMap<TraceId, Vec<SpanEntry>> {
        self.load_up_to(ids, LOADED_SPANS_MAX, admit)
    }

    fn load_up_to(
        &self,
        ids: &[TraceId],
        mut remaining: usize,
        mut admit: impl FnMut(&SpanEntry) -> bool,
    ) -> HashMap<TraceId, Vec<SpanEntry>> {
        let wanted: HashSet<TraceId> = ids.iter().copied().collect();
        let fingerprints: Vec<u32> = ids.iter().map(trace_fingerprint).collect();
        let locations = self.with_index(|index| index.blocks_with_traces(&fingerprints));

        let mut traces: HashMap<TraceId, Vec<SpanEntry>> = HashMap::new();
        for columns in locations
            .iter()
            .filter_map(|location| self.read_block(location))
        {
            let mut entries = columns.entries_of_traces(|trace| wanted.contains(trace));
            entries.truncate(remaining);
            remaining -= entries.len();
            for (trace, entry) in entries {
                if !admit(&entry) {
                    return traces;
                }
                traces.entry(trace).or_default().push(entry);
            }
            if remaining == 0 {
                break;
            }
        }
        traces
    }

    /// Returns the dependency data for the given time range. Reads at most the newest million
    /// spans.
    pub fn links(&self, start: NanosecondRange) -> ServiceLinks {
        let mut links = ServiceLinks::default();
        self.visit_newest(
            &SpanQuery {
                start,
                ..SpanQuery::default()
            },
            |columns| columns.add_to_links(start, &mut links),
        );
        links
    }

    /// Returns the statistics of a service's spans that started in a time range. Reads at most the
    /// newest million spans.
    pub fn statistics(&self, service: &str, start: NanosecondRange) -> ServiceStatistics {
        let mut statistics = ServiceStatistics::default();
        let query = SpanQuery {
            service: Some(service.to_owned()),
            start,
            ..SpanQuery::default()
        };
        self.visit_newest(&query, |columns| {
            columns.add_to_statistics(service, start, &mut statistics)
        });
        statistics
    }

    /// Visits the newest blocks that may match `query`, up to a million spans.
    fn visit_newest(&self, query: &SpanQuery, mut visit: impl FnMut(&block::BlockColumns)) {
        const SPANS_MAX: u64 = 1_000_000;
        let mut locations = self.with_index(|index| index.candidate_blocks(query));
        locations.sort_by_key(|location| std::cmp::Reverse(location.summary.start_max));

        let mut span_count = 0;
        for location in locations {
            span_count += u64::from(location.summary.spans);
            if span_count > SPANS_MAX {
                break;
            }
            if let Some(columns) = self.read_block(&location) {
                visit(&columns);
            }
        }
    }
}

/// Logs one line for each run of spans that belong to the same trace.
fn log_received_spans(batch: &SpanBatch) {
    for spans in batch.spans.chunk_by(|one, next| one.trace == next.trace) {
        let trace_id = format!("{:032x}", u128::from_be_bytes(spans[0].trace));
        tracing::debug!(trace_id, spans = spans.len(), "received spans of a trace");
    }
}

#[cfg(test)]
mod tests {
    use diwan_wire_otlp::{ScopeSpans, Span};

    use super::*;

    #[tokio::test]
    async fn loading_a_trace_stops_at_the_span_limit() {
        let directory = tempfile::tempdir().unwrap();
        let retention = Retention {
            keep: Duration::from_secs(60),
            bytes_max: 1 << 30,
        };
        let store = SpanStore::open(directory.path().to_owned(), retention).unwrap();

        let trace = [7; 16];
        for round in 0..20_u64 {
            let span = |number: u64| Span {
                trace_id: trace.to_vec().into(),
                span_id: (round * 10 + number + 1).to_be_bytes().to_vec().into(),
                start_time_unix_nano: round,
                ..Span::default()
            };
            let spans = ResourceSpans {
                scope_spans: vec![ScopeSpans {
                    spans: (0..10).map(span).collect(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            };
            store.add(vec![spans]).await.unwrap();
        }

        assert_eq!(store.load_up_to(&[trace], 95, |_| true)[&trace].len(), 95);
        assert_eq!(store.load_traces(&[trace])[&trace].len(), 200);
        // A search returns the trace only once.
        assert_eq!(store.find_traces(&SpanQuery::default()), [(trace, 19)]);
    }
}
