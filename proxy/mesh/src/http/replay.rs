//! Lets retries and mirrors read a request body while it streams to its host.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Sleep, sleep};

use super::{Body, BodySource, Chunk, NextChunk};
use crate::failure::{Cause, Failure};

/// Maximum size of the part of a body that is kept for slower readers, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// Bookkeeping cost of a chunk, in bytes.
const CHUNK_OVERHEAD: usize = 64;
/// Total time for which slow mirrors may delay a request before they are cut off.
const MIRROR_DELAY_MAX: Duration = Duration::from_secs(1);

/// The start of a body, from which further readers can begin.
pub(super) enum Replay {
    Whole(Bytes),
    Stream(ReplayReader, Option<u64>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReaderRole {
    /// Reads for the route's own cluster, and sets the pace.
    Main,
    Mirror,
    /// Never reads, but keeps the start of the body available.
    Start,
}

/// One reader of a shared body.
pub(super) struct ReplayReader {
    shared: Rc<RefCell<ReplayBuffer>>,
    index: usize,
}

struct ReplayBuffer {
    source: Body,
    /// The chunks that some reader still needs. `dropped` chunks came before them.
    chunks: VecDeque<Chunk>,
    dropped: usize,
    kept_bytes: usize,
    failure: Option<Failure>,
    /// The readers. An entry is empty once its reader is gone or cut off.
    readers: Vec<Option<ReaderState>>,
    delay_left: Duration,
    /// The end of `delay_left`, while the main reader waits for mirrors.
    mirror_timer: Option<Pin<Box<Sleep>>>,
}

struct ReaderState {
    role: ReaderRole,
    /// Number of chunks read so far.
    position: usize,
    waker: Option<Waker>,
}

impl Replay {
    pub(super) fn new(source: Body) -> Self {
        if let Some(content) = source.as_bytes() {
            return Self::Whole(content.clone());
        }

        let length = source.length();
        let shared = ReplayBuffer {
            source,
            chunks: VecDeque::new(),
            dropped: 0,
            kept_bytes: 0,
            failure: None,
            readers: Vec::new(),
            delay_left: MIRROR_DELAY_MAX,
            mirror_timer: None,
        };
        Self::Stream(
            ReplayReader::new(Rc::new(RefCell::new(shared)), ReaderRole::Start),
            length,
        )
    }

    /// Returns the body from its start, or `None` if the start is no longer available.
    pub(super) fn body(&self, role: ReaderRole) -> Option<Body> {
        match self {
            Self::Whole(bytes) => Some(Body::full(bytes.clone())),
            Self::Stream(start, length) => {
                let is_available = start.shared.borrow().readers[start.index].is_some();
                is_available.then(|| {
                    Body::streaming(ReplayReader::new(start.shared.clone(), role), *length)
                })
            }
        }
    }
}

impl ReplayReader {
    fn new(shared: Rc<RefCell<ReplayBuffer>>, role: ReaderRole) -> Self {
        let index = shared.borrow().readers.len();
        shared.borrow_mut().readers.push(Some(ReaderState {
            role,
            position: 0,
            waker: None,
        }));
        Self { shared, index }
    }
}

fn chunk_memory_size(chunk: &Chunk) -> usize {
    CHUNK_OVERHEAD
        + match chunk {
            Chunk::Data(data) => data.len(),
            Chunk::Trailers(trailers) => trailers.buffer_bytes(),
        }
}

impl ReplayBuffer {
    /// Drops the chunks that all readers have seen, and wakes the readers that wait.
    fn release_read_chunks(&mut self) {
        let lowest_position = self
            .readers
            .iter()
            .flatten()
            .map(|reader| reader.position)
            .min();
        while lowest_position.is_none_or(|lowest_position| self.dropped < lowest_position)
            && let Some(chunk) = self.chunks.pop_front()
        {
            self.kept_bytes -= chunk_memory_size(&chunk);
            self.dropped += 1;
        }

        self.readers
            .iter_mut()
            .flatten()
            .filter_map(|reader| reader.waker.take())
            .for_each(Waker::wake);
    }

    /// Cuts off the readers that keep the buffer full, except for the one at `index`.
    fn cut_off_readers(&mut self, index: usize, is_cut: impl Fn(&ReaderState) -> bool) {
        for (_, slot) in self
            .readers
            .iter_mut()
            .enumerate()
            .filter(|(slot_index, _)| *slot_index != index)
        {
            if let Some(waker) = slot
                .take_if(|reader| is_cut(reader))
                .and_then(|reader| reader.waker)
            {
                waker.wake();
            }
        }
        self.release_read_chunks();
    }

    /// Waits until the main reader at `index` may add a chunk to the buffer.
    fn poll_capacity(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<()> {
        if self.kept_bytes > KEPT_BYTES_MAX {
            self.cut_off_readers(index, |reader| reader.role != ReaderRole::Mirror);
        }
        while self.kept_bytes > KEPT_BYTES_MAX {
            let delay = self.delay_left;
            let oldest = self.dropped;
            ready!(
                self.mirror_timer
                    .get_or_insert_with(|| Box::pin(sleep(delay)))
                    .as_mut()
                    .poll(cx)
            );
            self.cut_off_readers(index, |reader| reader.position == oldest);
        }

        if let Some(timer) = self.mirror_timer.take() {
            self.delay_left = timer.deadline().saturating_duration_since(Instant::now());
        }
        Poll::Ready(())
    }

    fn poll_read(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<NextChunk> {
        let Some(&ReaderState { role, position, .. }) = self.readers[index].as_ref() else {
            return Poll::Ready(Err(Failure::new(
                Cause::Overflow,
                "the host read the body too slowly",
            )));
        };

        if position == self.dropped + self.chunks.len() {
            if let Some(failure) = &self.failure {
                return Poll::Ready(Err(failure.clone()));
            }
            if self.source.is_finished() {
                return Poll::Ready(Ok(None));
            }

            if role == ReaderRole::Main {
                ready!(self.poll_capacity(index, cx));
            } else if self.kept_bytes > KEPT_BYTES_MAX {
                return Poll::Pending;
            }

            let next = ready!(self.source.poll_next(cx));
            self.failure = next.as_ref().err().cloned();
            let Some(chunk) = next? else {
                return Poll::Ready(Ok(None));
            };
            self.kept_bytes += chunk_memory_size(&chunk);
            self.chunks.push_back(chunk);
        }

        self.readers[index] = Some(ReaderState {
            role,
            position: position + 1,
            waker: None,
        });
        Poll::Ready(Ok(Some(self.chunks[position - self.dropped].clone())))
    }
}

impl BodySource for ReplayReader {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        let shared = &mut *self.shared.borrow_mut();
        let next = shared.poll_read(self.index, cx);
        match &mut shared.readers[self.index] {
            Some(reader) if next.is_pending() => reader.waker = Some(cx.waker().clone()),
            _ => shared.release_read_chunks(),
        }
        next
    }

    fn is_finished(&self) -> bool {
        let shared = self.shared.borrow();
        let is_at_end =
            |reader: &ReaderState| reader.position == shared.dropped + shared.chunks.len();
        shared.source.is_finished()
            && shared.failure.is_none()
            && shared.readers[self.index].as_ref().is_some_and(is_at_end)
    }
}

impl Drop for ReplayReader {
    fn drop(&mut self) {
        let shared = &mut *self.shared.borrow_mut();
        shared.readers[self.index] = None;
        // The source may know only this reader's waker, so another reader has to poll it.
        shared.release_read_chunks();
    }
}
