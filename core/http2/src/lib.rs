//! The receiving half of an HTTP/2 stream, for Triple and the network proxy.
//!
//! `h2` needs about 256 bytes for each unread DATA frame, and closes the whole connection when too
//! many small frames are unread. A few slow readers of small gRPC messages are enough for that.
//! [`Receiver::read_ahead`] therefore moves the frames out of `h2` and joins the small ones.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http::HeaderMap;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::AbortHandle;

/// Frames below this size are joined into chunks of at least this size.
const CHUNK_BYTES_MIN: usize = 4 << 10;

/// The data and the trailers of a stream. The peer's window opens as [`Self::poll_data`] returns data.
pub struct Receiver {
    buffer: Arc<Mutex<FrameBuffer>>,
    task: Option<AbortHandle>,
}

struct FrameBuffer {
    stream: RecvStream,
    chunks: VecDeque<Bytes>,
    /// The small frames that follow `chunks`.
    tail: BytesMut,
    /// Whether a task reads `stream`. A stream can wake only one task.
    has_task: bool,
    reader: Option<Waker>,
}

impl Receiver {
    /// Wraps a stream. It is not read ahead yet.
    pub fn new(stream: RecvStream) -> Self {
        let buffer = FrameBuffer {
            stream,
            chunks: VecDeque::new(),
            tail: BytesMut::new(),
            has_task: false,
            reader: None,
        };
        Self {
            buffer: Arc::new(Mutex::new(buffer)),
            task: None,
        }
    }

    /// Buffers frames from now on as they arrive, without opening the peer's window. Call it before
    /// the reader can stall.
    ///
    /// # Panics
    ///
    /// Panics outside a `LocalSet`, unless all data has already arrived.
    pub fn read_ahead(&mut self) {
        if self.task.is_some() {
            return;
        }

        let mut buffer = lock_buffer(&self.buffer);
        let noop = &mut Context::from_waker(Waker::noop());
        if buffer.stream.is_end_stream() || buffer.poll_fill(noop).is_ready() {
            return;
        }

        buffer.has_task = true;
        // The task must not keep the stream open after the receiver has been dropped.
        let shared = Arc::downgrade(&self.buffer);
        let task = tokio::task::spawn_local(poll_fn(move |cx| {
            let Some(shared) = shared.upgrade() else {
                return Poll::Ready(());
            };
            let mut buffer = lock_buffer(&shared);
            let filled = buffer.poll_fill(cx);
            buffer.has_task = filled.is_pending();
            if let Some(reader) = buffer.reader.take() {
                reader.wake();
            }
            filled
        }));

        self.task = Some(task.abort_handle());
    }

    /// Returns the next chunk, or `None` at the end of the data.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let mut buffer = lock_buffer(&self.buffer);
        let next = match buffer.chunks.pop_front().or_else(|| buffer.take_tail()) {
            Some(chunk) => Some(Ok(chunk)),
            None if buffer.has_task => {
                buffer.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
            None => ready!(buffer.stream.poll_data(cx)),
        };

        if let Some(Ok(chunk)) = &next {
            // An error means that the stream is closed, which a later poll reports.
            let _ = buffer.stream.flow_control().release_capacity(chunk.len());
        }
        Poll::Ready(next)
    }

    /// Returns the trailers. Call it after [`Self::poll_data`] has returned `None`.
    pub fn poll_trailers(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<HeaderMap>, h2::Error>> {
        lock_buffer(&self.buffer).stream.poll_trailers(cx)
    }

    /// Returns whether the stream has ended and nothing is left to read.
    pub fn is_end_stream(&self) -> bool {
        let buffer = lock_buffer(&self.buffer);
        buffer.chunks.is_empty() && buffer.tail.is_empty() && buffer.stream.is_end_stream()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl FrameBuffer {
    /// Buffers frames until the data ends or fails. `h2` reports both again on the next poll.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(Ok(frame)) = ready!(self.stream.poll_data(cx)) {
            let is_small = frame.len() < CHUNK_BYTES_MIN;
            if !is_small || self.tail.len() >= CHUNK_BYTES_MIN {
                let tail = self.take_tail();
                self.chunks.extend(tail);
            }
            if is_small {
                self.tail.extend_from_slice(&frame);
            } else {
                self.chunks.push_back(frame);
            }
        }
        Poll::Ready(())
    }

    fn take_tail(&mut self) -> Option<Bytes> {
        (!self.tail.is_empty()).then(|| std::mem::take(&mut self.tail).freeze())
    }
}

fn lock_buffer(buffer: &Mutex<FrameBuffer>) -> MutexGuard<'_, FrameBuffer> {
    buffer.lock()
}
