//! On-disk span store. Segment files hold blocks of spans, and each block has a summary that
//! searches use.

mod admit;
mod attributes;
mod batch;
mod block;
mod builder;
mod filter;
mod index;
mod links;
mod query;
mod segment;
mod statistics;
mod writer;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock, mpsc};
use std::time::Duration;

use diwan_otlp::ResourceSpans;
use tokio::sync::oneshot;

pub use admit::Rejections;
pub(crate) use admit::{ATTRIBUTES_MAX, EVENTS_MAX};
pub use batch::Batch;
pub(crate) use block::read_entries;
pub use block::{block_seeds, fuzz_blocks, write_entries};
pub use filter::{Field, Filter, Level, Pattern, Test, Type};
pub use index::Operation;
pub use links::Links;
pub use query::{Comparison, Condition, Query, Range};
pub use statistics::Statistics;

use crate::Entry;
pub(crate) use batch::{Call, fuzz_batches};
use index::{Index, fingerprint};
use writer::{Job, Writer};

/// A 16-byte trace ID.
pub type TraceId = [u8; 16];

/// Maximum number of spans loaded for one response, so that an endless trace cannot exhaust memory.
pub const LOADED_MAX: usize = 500_000;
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
pub struct Counters {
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
    pub damaged: AtomicU64,
}

struct Shared {
    index: RwLock<Index>,
    counters: Counters,
    /// Size of the write queue, in bytes.
    queued: AtomicU64,
}

/// Handle to the span store of a node. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    jobs: Arc<Mutex<Option<mpsc::Sender<Job>>>>,
}

/// Current size of the store.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Size {
    /// Number of spans.
    pub spans: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
    /// Number of segment files.
    pub segments: u64,
}

impl Store {
    /// Opens the store in `directory`, reads the summaries of all blocks and starts the writer
    /// thread.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be created or read, or if the thread cannot be
    /// spawned.
    pub fn open(directory: PathBuf, retention: Retention) -> io::Result<Self> {
        diwan_directories::create_durably(&directory)?;
        diwan_spool::record_losses(&directory);
        let counters = Counters::default();
        let index = Index::open(&directory, &counters)?;
        let shared = Arc::new(Shared {
            index: RwLock::new(index),
            counters,
            queued: AtomicU64::new(0),
        });
        let (jobs, waiting) = mpsc::channel();
        let writer = Writer::new(directory, retention, shared.clone());
        std::thread::Builder::new()
            .name("spans".to_owned())
            .spawn(move || writer.run(&waiting))?;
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
        self.add_batch(Batch::new(spans)).await
    }

    /// Stores a decoded batch and returns once it is on disk.
    ///
    /// # Errors
    ///
    /// See [`add`](Self::add).
    pub async fn add_batch(&self, mut batch: Batch) -> Result<Rejections, StoreError> {
        let counters = &self.shared.counters;
        let refusals = std::mem::take(&mut batch.refusals);
        counters.shortened.fetch_add(batch.shortened, Relaxed);
        let count = batch.spans.len() as u64;
        if count == 0 {
            counters.invalid.fetch_add(refusals.spans, Relaxed);
            return Ok(refusals);
        }
        let bytes = batch.bytes;
        if self.shared.queued.fetch_add(bytes, Relaxed) > QUEUE_BYTES_MAX {
            self.shared.queued.fetch_sub(bytes, Relaxed);
            counters.busy.fetch_add(count, Relaxed);
            return Err(StoreError::Busy);
        }
        let (done, written) = oneshot::channel();
        let job = Job { batch, done };
        let sent = match &*self.jobs.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(jobs) => jobs.send(job).is_ok(),
            None => false,
        };
        let result = if sent {
            written.await.unwrap_or(Err(StoreError::Stopped))
        } else {
            self.shared.queued.fetch_sub(bytes, Relaxed);
            Err(StoreError::Stopped)
        };
        if let Err(error) = result {
            counters.disk.fetch_add(count, Relaxed);
            return Err(error);
        }
        counters.invalid.fetch_add(refusals.spans, Relaxed);
        Ok(refusals)
    }

    /// Stops accepting spans. Spans that are already queued are still written.
    pub fn stop(&self) {
        self.jobs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
    }

    /// Returns the counters since startup.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// Returns the current size of the store.
    pub fn size(&self) -> Size {
        self.index(Index::size)
    }

    /// Returns the operations of all services.
    pub fn operations(&self) -> Vec<Operation> {
        self.index(Index::operations)
    }

    fn index<T>(&self, ask: impl FnOnce(&Index) -> T) -> T {
        ask(&self
            .shared
            .index
            .read()
            .unwrap_or_else(PoisonError::into_inner))
    }

    fn read(&self, place: &index::BlockLocation) -> Option<block::Columns> {
        let columns = place.read();
        if let Err(why) = &columns {
            // Report each corrupt block only once. It is not read again.
            if !place.is_damaged.swap(true, Relaxed) {
                tracing::warn!(segment = %place.segment.path.display(), offset = place.offset, why, "cannot read a block: its spans are lost");
                self.shared.counters.damaged.fetch_add(1, Relaxed);
            }
        }
        columns.ok()
    }

    /// Returns the IDs and start times of the newest traces with a matching span, newest first.
    /// Blocks on disk I/O.
    pub fn find(&self, query: &Query) -> Vec<(TraceId, u64)> {
        let mut places = self.index(|index| index.matching(query));
        places.sort_by_key(|place| std::cmp::Reverse(place.summary.start_max));
        let mut newest: HashMap<TraceId, u64> = HashMap::new();
        // Start time of the oldest trace that is still within the limit.
        let mut oldest = 0;
        for place in places {
            if newest.len() >= query.limit && place.summary.start_max < oldest {
                break;
            }
            let Some(columns) = self.read(&place) else {
                continue;
            };
            for (trace, start) in columns.matching(query) {
                let known = newest.entry(trace).or_default();
                *known = start.max(*known);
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

    /// Returns the unmodified spans of these traces, at most [`LOADED_MAX`]. Blocks on disk I/O.
    pub fn load(&self, ids: &[TraceId]) -> HashMap<TraceId, Vec<Entry>> {
        self.load_up_to(ids, LOADED_MAX)
    }

    fn load_up_to(&self, ids: &[TraceId], mut left: usize) -> HashMap<TraceId, Vec<Entry>> {
        let wanted: HashSet<TraceId> = ids.iter().copied().collect();
        let prints: Vec<u32> = ids.iter().map(fingerprint).collect();
        let places = self.index(|index| index.with_traces(&prints));
        let mut traces: HashMap<TraceId, Vec<Entry>> = HashMap::new();
        for columns in places.iter().filter_map(|place| self.read(place)) {
            let mut entries = columns.entries(|trace| wanted.contains(trace));
            entries.truncate(left);
            left -= entries.len();
            for (trace, entry) in entries {
                traces.entry(trace).or_default().push(entry);
            }
            if left == 0 {
                break;
            }
        }
        traces
    }

    /// Returns the dependency data for the given time range. Reads at most the newest million
    /// spans.
    pub fn links(&self, start: Range) -> Links {
        let mut links = Links::default();
        self.visit_newest(
            &Query {
                start,
                ..Query::default()
            },
            |columns| columns.link(start, &mut links),
        );
        links
    }

    /// Returns the statistics of a service's spans that started in a time range. Reads at most the
    /// newest million spans.
    pub fn statistics(&self, service: &str, start: Range) -> Statistics {
        let mut statistics = Statistics::default();
        let query = Query {
            service: Some(service.to_owned()),
            start,
            ..Query::default()
        };
        self.visit_newest(&query, |columns| {
            columns.measure(service, start, &mut statistics)
        });
        statistics
    }

    /// Visits the newest blocks that may match `query`, up to a million spans.
    fn visit_newest(&self, query: &Query, mut visit: impl FnMut(&block::Columns)) {
        const SPANS_MAX: u64 = 1_000_000;
        let mut places = self.index(|index| index.matching(query));
        places.sort_by_key(|place| std::cmp::Reverse(place.summary.start_max));
        let mut seen = 0;
        for place in places {
            seen += u64::from(place.summary.spans);
            if seen > SPANS_MAX {
                break;
            }
            if let Some(columns) = self.read(&place) {
                visit(&columns);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_otlp::{ScopeSpans, Span};

    use super::*;

    #[tokio::test]
    async fn of_a_trace_that_never_ends_so_much_is_read_and_no_more() {
        let directory = tempfile::tempdir().unwrap();
        let retention = Retention {
            keep: Duration::from_secs(60),
            bytes_max: 1 << 30,
        };
        let store = Store::open(directory.path().to_owned(), retention).unwrap();
        let trace = [7; 16];
        for turn in 0..20_u64 {
            let span = |number: u64| Span {
                trace_id: trace.to_vec().into(),
                span_id: (turn * 10 + number + 1).to_be_bytes().to_vec().into(),
                start_time_unix_nano: turn,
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
        assert_eq!(store.load_up_to(&[trace], 95)[&trace].len(), 95);
        assert_eq!(store.load(&[trace])[&trace].len(), 200);
        // A search returns the trace only once.
        assert_eq!(store.find(&Query::default()), [(trace, 19)]);
    }
}
