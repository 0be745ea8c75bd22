//! Lets retries and mirrors read a request body while it streams to its host.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, Sleep, sleep};

use super::{Body, Chunk, Next, Source};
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
    Stream(Tap, Option<u64>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Reads for the route's own cluster, and sets the pace.
    Main,
    Mirror,
    /// Never reads, but keeps the start of the body available.
    Start,
}

/// One reader of a shared body.
pub(super) struct Tap {
    shared: Rc<RefCell<Shared>>,
    index: usize,
}

struct Shared {
    source: Body,
    /// The chunks that some reader still needs. `dropped` chunks came before them.
    chunks: VecDeque<Chunk>,
    dropped: usize,
    kept_bytes: usize,
    failure: Option<Failure>,
    /// The readers. An entry is empty once its reader is gone or cut off.
    readers: Vec<Option<Reader>>,
    delay_left: Duration,
    /// The end of `delay_left`, while the main reader waits for mirrors.
    waiting: Option<Pin<Box<Sleep>>>,
}

struct Reader {
    role: Role,
    /// Number of chunks read so far.
    position: usize,
    waker: Option<Waker>,
}

impl Replay {
    pub(super) fn new(source: Body) -> Self {
        if let Some(whole) = source.whole() {
            return Self::Whole(whole.clone());
        }
        let length = source.length();
        let shared = Shared {
            source,
            chunks: VecDeque::new(),
            dropped: 0,
            kept_bytes: 0,
            failure: None,
            readers: Vec::new(),
            delay_left: MIRROR_DELAY_MAX,
            waiting: None,
        };
        Self::Stream(Tap::new(Rc::new(RefCell::new(shared)), Role::Start), length)
    }

    /// Returns the body from its start, or `None` if the start is no longer available.
    pub(super) fn body(&self, role: Role) -> Option<Body> {
        match self {
            Self::Whole(bytes) => Some(Body::full(bytes.clone())),
            Self::Stream(start, length) => {
                let is_available = start.shared.borrow().readers[start.index].is_some();
                is_available.then(|| Body::streaming(Tap::new(start.shared.clone(), role), *length))
            }
        }
    }
}

impl Tap {
    fn new(shared: Rc<RefCell<Shared>>, role: Role) -> Self {
        let index = shared.borrow().readers.len();
        shared.borrow_mut().readers.push(Some(Reader {
            role,
            position: 0,
            waker: None,
        }));
        Self { shared, index }
    }
}

fn cost(chunk: &Chunk) -> usize {
    CHUNK_OVERHEAD
        + match chunk {
            Chunk::Data(data) => data.len(),
            Chunk::Trailers(trailers) => trailers.buffer_bytes(),
        }
}

impl Shared {
    /// Drops the chunks that all readers have seen, and wakes the readers that wait.
    fn advance(&mut self) {
        let needed = self
            .readers
            .iter()
            .flatten()
            .map(|reader| reader.position)
            .min();
        while needed.is_none_or(|needed| self.dropped < needed)
            && let Some(chunk) = self.chunks.pop_front()
        {
            self.kept_bytes -= cost(&chunk);
            self.dropped += 1;
        }
        self.readers
            .iter_mut()
            .flatten()
            .filter_map(|reader| reader.waker.take())
            .for_each(Waker::wake);
    }

    /// Cuts off the readers that keep the buffer full, except for the one at `index`.
    fn cut_off(&mut self, index: usize, is_cut: impl Fn(&Reader) -> bool) {
        for (_, slot) in self
            .readers
            .iter_mut()
            .enumerate()
            .filter(|(own, _)| *own != index)
        {
            if let Some(waker) = slot
                .take_if(|reader| is_cut(reader))
                .and_then(|reader| reader.waker)
            {
                waker.wake();
            }
        }
        self.advance();
    }

    /// Waits until the main reader at `index` may add a chunk to the buffer.
    fn poll_capacity(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<()> {
        if self.kept_bytes > KEPT_BYTES_MAX {
            self.cut_off(index, |reader| reader.role != Role::Mirror);
        }
        while self.kept_bytes > KEPT_BYTES_MAX {
            let (delay, oldest) = (self.delay_left, self.dropped);
            ready!(
                self.waiting
                    .get_or_insert_with(|| Box::pin(sleep(delay)))
                    .as_mut()
                    .poll(cx)
            );
            self.cut_off(index, |reader| reader.position == oldest);
        }
        if let Some(timer) = self.waiting.take() {
            self.delay_left = timer.deadline().saturating_duration_since(Instant::now());
        }
        Poll::Ready(())
    }

    fn poll_read(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<Next> {
        let Some(&Reader { role, position, .. }) = self.readers[index].as_ref() else {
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
            if role == Role::Main {
                ready!(self.poll_capacity(index, cx));
            } else if self.kept_bytes > KEPT_BYTES_MAX {
                return Poll::Pending;
            }
            let next = ready!(self.source.poll_next(cx));
            self.failure = next.as_ref().err().cloned();
            let Some(chunk) = next? else {
                return Poll::Ready(Ok(None));
            };
            self.kept_bytes += cost(&chunk);
            self.chunks.push_back(chunk);
        }
        self.readers[index] = Some(Reader {
            role,
            position: position + 1,
            waker: None,
        });
        Poll::Ready(Ok(Some(self.chunks[position - self.dropped].clone())))
    }
}

impl Source for Tap {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let shared = &mut *self.shared.borrow_mut();
        let next = shared.poll_read(self.index, cx);
        match &mut shared.readers[self.index] {
            Some(reader) if next.is_pending() => reader.waker = Some(cx.waker().clone()),
            _ => shared.advance(),
        }
        next
    }

    fn is_finished(&self) -> bool {
        let shared = self.shared.borrow();
        let is_at_end = |reader: &Reader| reader.position == shared.dropped + shared.chunks.len();
        shared.source.is_finished()
            && shared.failure.is_none()
            && shared.readers[self.index].as_ref().is_some_and(is_at_end)
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        let shared = &mut *self.shared.borrow_mut();
        shared.readers[self.index] = None;
        // The source may know only this reader's waker, so another reader has to poll it.
        shared.advance();
    }
}
