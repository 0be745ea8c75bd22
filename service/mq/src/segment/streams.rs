//! Detects consumers that read a queue sequentially from object storage, and divides the memory and
//! the requests for reading ahead among them.
//!
//! A *stream* is a series of cache misses at rising, adjacent offsets of one queue. Its first miss
//! reads nothing ahead, so a single lookup stays small. Each further miss has a larger *window*.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::file::BLOCK_CACHE_BYTES;
use crate::state::Name;

const FIRST_WINDOW_BYTES: u64 = 1 << 20;
const WINDOW_GROWTH: u64 = 4;
/// The sum of all windows. The cache evicts its oldest blocks, which must have been consumed by then.
const ALL_WINDOWS_BYTES: u64 = BLOCK_CACHE_BYTES as u64 / 2;
/// With more streams, a window would not exceed one block.
const STREAMS_MAX: usize = 128;
/// Time without a miss after which a stream ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent requests in addition to those that consumers make themselves.
const EXTRA_REQUESTS_MAX: usize = 16;

/// A read of a message whose block is not cached.
pub(super) struct CacheMiss<'a> {
    pub(super) topic: &'a Name,
    pub(super) queue: u32,
    pub(super) offset: u64,
    /// Estimated size of the queue's messages. It is not zero.
    pub(super) message_bytes: u64,
    pub(super) block_bytes: u64,
}

/// The amount that a miss should read ahead.
pub(super) struct ReadAheadWindow {
    pub(super) bytes: u64,
    /// Locked while the window is fetched, so that concurrent consumers do not fetch it twice.
    pub(super) fetching: Arc<Mutex<()>>,
}

struct SequentialStream {
    topic: Name,
    queue: u32,
    /// Offset of the last miss.
    offset: u64,
    /// The highest offset at which a miss continues the stream.
    offset_max: u64,
    /// It is zero until the second miss.
    window_bytes: u64,
    missed_at: Instant,
    fetching: Arc<Mutex<()>>,
}

impl SequentialStream {
    fn is_continued_by(&self, miss: &CacheMiss<'_>) -> bool {
        self.queue == miss.queue
            && self.topic == *miss.topic
            && self.offset < miss.offset
            && miss.offset <= self.offset_max
    }
}

/// Returns an offset that is certainly after the messages in the `bytes` that follow a miss, unless
/// their sizes differ widely from the estimate.
fn offset_after(miss: &CacheMiss<'_>, bytes: u64) -> u64 {
    let messages = bytes.max(miss.block_bytes) / miss.message_bytes + 1;
    miss.offset.saturating_add(4 * messages)
}

/// The streams of one log.
pub(super) struct StreamDetector {
    /// Ordered by the time of the last miss.
    streams: Mutex<Vec<SequentialStream>>,
    extra_requests: Semaphore,
}

impl Default for StreamDetector {
    fn default() -> Self {
        Self {
            streams: Mutex::default(),
            extra_requests: Semaphore::new(EXTRA_REQUESTS_MAX),
        }
    }
}

impl StreamDetector {
    fn lock(&self) -> MutexGuard<'_, Vec<SequentialStream>> {
        self.streams.lock()
    }

    /// Records a miss, and returns its window unless it starts a stream.
    pub(super) fn record_miss(&self, miss: &CacheMiss<'_>) -> Option<ReadAheadWindow> {
        let mut streams = self.lock();
        streams.retain(|stream| stream.missed_at.elapsed() < IDLE_TIMEOUT);

        // The streams are ordered by their last miss, so a full list evicts the first.
        let Some(index) = streams
            .iter()
            .rposition(|stream| stream.is_continued_by(miss))
        else {
            if streams.len() == STREAMS_MAX {
                streams.remove(0);
            }
            streams.push(SequentialStream {
                topic: miss.topic.clone(),
                queue: miss.queue,
                offset: miss.offset,
                offset_max: offset_after(miss, 0),
                window_bytes: 0,
                missed_at: Instant::now(),
                fetching: Arc::default(),
            });
            return None;
        };

        // The window grows with each sequential miss, up to an equal share of the common limit.
        let mut stream = streams.remove(index);
        let other_windows = streams
            .iter()
            .filter(|stream| stream.window_bytes > 0)
            .count();
        let share_bytes = ALL_WINDOWS_BYTES / (other_windows as u64 + 1);
        let grown_bytes = FIRST_WINDOW_BYTES.max(stream.window_bytes * WINDOW_GROWTH);
        stream.window_bytes = grown_bytes.min(share_bytes);
        stream.offset = miss.offset;
        stream.offset_max = offset_after(miss, stream.window_bytes);
        stream.missed_at = Instant::now();

        let window = ReadAheadWindow {
            bytes: stream.window_bytes,
            fetching: stream.fetching.clone(),
        };
        streams.push(stream);
        Some(window)
    }

    /// Returns the permission for one more concurrent request, unless the limit is reached.
    pub(super) fn try_extra_request(&self) -> Option<SemaphorePermit<'_>> {
        self.extra_requests.try_acquire().ok()
    }
}
