//! Spans on disk: segments of blocks, each with a summary by which it is found.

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
mod writer;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock, mpsc};
use std::time::Duration;

use diwan_otlp::ResourceSpans;
use tokio::sync::oneshot;

pub(crate) use admit::ATTRIBUTES_MAX;
pub use admit::Rejections;
pub use batch::Batch;
pub use block::{block_seeds, fuzz_blocks, read_entries, write_entries};
pub use filter::{Field, Filter, Level, Pattern, Test, Type};
pub use index::Operation;
pub use links::Links;
pub use query::{Comparison, Condition, Query, Range};

use crate::Entry;
pub(crate) use batch::{Call, fuzz_batches};
use index::{Index, fingerprint};
use writer::{Job, Writer};

/// A trace's id.
pub type TraceId = [u8; 16];

/// Spans that are read for one answer: a trace that never ends must not fill the memory.
pub const LOADED_MAX: usize = 500_000;
/// Bytes that wait at most, beyond which requests are refused.
const QUEUE_BYTES_MAX: u64 = 64 << 20;

/// What is kept.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Older spans go.
    pub keep: Duration,
    /// So do the oldest ones when there are more bytes.
    pub bytes_max: u64,
}

/// Why spans were not taken.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// More waits than is good.
    #[error("too many spans wait to be written: send them again later")]
    Busy,
    /// They cannot be written.
    #[error("spans cannot be written: {0}")]
    Disk(String),
    /// The node stops.
    #[error("this node is stopping")]
    Stopped,
}

/// What has happened since the start.
#[derive(Debug, Default)]
pub struct Counters {
    /// Spans that are on disk.
    pub stored: AtomicU64,
    /// Blocks they were written in.
    pub blocks: AtomicU64,
    /// Spans that were refused because too many waited.
    pub busy: AtomicU64,
    /// Spans that were refused because the disk failed or was full.
    pub disk: AtomicU64,
    /// Spans refused because they have no ids.
    pub invalid: AtomicU64,
    /// Attributes, events and ends of texts that were left out.
    pub shortened: AtomicU64,
    /// Segments that had to go, for their age or the room.
    pub expired: AtomicU64,
    /// Damaged blocks, or segments behind a damaged place.
    pub damaged: AtomicU64,
}

struct Shared {
    index: RwLock<Index>,
    counters: Counters,
    /// Bytes that wait to be written.
    queued: AtomicU64,
}

/// The spans of a node. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    jobs: Arc<Mutex<Option<mpsc::Sender<Job>>>>,
}

/// How much there is.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Size {
    /// Spans.
    pub spans: u64,
    /// Bytes on disk.
    pub bytes: u64,
    /// Files.
    pub segments: u64,
}

impl Store {
    /// Opens the directory and begins to write behind what it has. It reads the summaries of all blocks.
    /// # Errors
    /// The directory cannot be read or made, or there is no thread.
    pub fn open(directory: PathBuf, retention: Retention) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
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

    /// Adds spans; they are on disk when it returns. Those that make no sense are refused, and the others kept.
    /// # Errors
    /// None of them was taken: the same may be sent again.
    pub async fn add(&self, spans: Vec<ResourceSpans>) -> Result<Rejections, StoreError> {
        self.add_batch(Batch::new(spans)).await
    }

    /// The same for spans as a request has them.
    /// # Errors
    /// As [`add`](Self::add).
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

    /// Takes no more spans; what waits is written.
    pub fn stop(&self) {
        self.jobs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
    }

    /// What has happened since the start.
    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// How much there is.
    pub fn size(&self) -> Size {
        self.index(Index::size)
    }

    /// All services and what they do.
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
            // Once a block: it is not asked for again.
            if !place.is_damaged.swap(true, Relaxed) {
                tracing::warn!(segment = %place.segment.path.display(), offset = place.offset, why, "a block of spans is lost");
                self.shared.counters.damaged.fetch_add(1, Relaxed);
            }
        }
        columns.ok()
    }

    /// The newest traces with a span that is as wanted, newest first, and when that began. It reads the disk: not for a thread that others wait for.
    pub fn find(&self, query: &Query) -> Vec<(TraceId, u64)> {
        let mut places = self.index(|index| index.matching(query));
        places.sort_by_key(|place| std::cmp::Reverse(place.summary.start_max));
        let mut newest: HashMap<TraceId, u64> = HashMap::new();
        // The start of the oldest trace that would still be in the answer.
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

    /// The spans of these traces as they were sent, [`LOADED_MAX`] at most. It reads the disk, too.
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

    /// Who may have called whom, in spans that began in this time; of the newest million at most.
    pub fn links(&self, start: Range) -> Links {
        const SPANS_MAX: u64 = 1_000_000;
        let query = Query {
            start,
            ..Query::default()
        };
        let mut places = self.index(|index| index.matching(&query));
        places.sort_by_key(|place| std::cmp::Reverse(place.summary.start_max));
        let mut seen = 0;
        let mut links = Links::default();
        for place in places {
            seen += u64::from(place.summary.spans);
            if seen > SPANS_MAX {
                break;
            }
            if let Some(columns) = self.read(&place) {
                columns.link(start, &mut links);
            }
        }
        links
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
        // It is one trace to those who look for some.
        assert_eq!(store.find(&Query::default()), [(trace, 19)]);
    }
}
