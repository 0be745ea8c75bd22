use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

/// Size at which a new chunk is started, which bounds the cost of reallocating a growing buffer.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum capacity of a buffer that is kept for reuse after it has been written.
const REUSED_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Maximum number of spare buffers per thread. A connection with nothing to write holds no buffer.
const SPARE_BUFFERS_MAX: usize = 32;

thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

fn take_spare_buffer() -> Vec<u8> {
    SPARE.with_borrow_mut(Vec::pop).unwrap_or_default()
}

fn recycle_buffer(mut buffer: Vec<u8>) {
    SPARE.with_borrow_mut(|spare| {
        if buffer.capacity() <= REUSED_BUFFER_BYTES_MAX && spare.len() < SPARE_BUFFERS_MAX {
            buffer.clear();
            spare.push(buffer);
        }
    });
}
/// Maximum number of slices in one vectored write.
const SLICES_MAX: usize = 32;

/// The pending output of one connection. Frames are serialized directly into it.
#[derive(Debug, Default)]
pub struct Outbox {
    full_chunks: VecDeque<Vec<u8>>,
    tail: Vec<u8>,
    /// Number of bytes of the first chunk that have been written.
    written: usize,
    full_bytes: usize,
}

impl Outbox {
    /// Returns the buffer to which a frame can be appended.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        if self.tail.len() >= CHUNK_BYTES {
            self.close_chunk();
        }
        if self.tail.capacity() == 0 {
            self.tail = take_spare_buffer();
        }
        &mut self.tail
    }

    /// Queues a serialized frame. A large frame is not copied.
    pub fn push(&mut self, frame: Vec<u8>) {
        if frame.len() < REUSED_BUFFER_BYTES_MAX {
            self.buffer().extend_from_slice(&frame);
        } else {
            self.close_chunk();
            self.full_bytes += frame.len();
            self.full_chunks.push_back(frame);
        }
    }

    fn close_chunk(&mut self) {
        if !self.tail.is_empty() {
            self.full_bytes += self.tail.len();
            self.full_chunks.push_back(std::mem::take(&mut self.tail));
        }
    }

    /// Returns the number of pending bytes.
    pub fn bytes(&self) -> usize {
        self.full_bytes + self.tail.len() - self.written
    }

    /// Returns true if no bytes are pending.
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Writes until the outbox is empty or the stream would block. Adds the number of bytes sent to
    /// `written`.
    pub(crate) fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        written: &mut usize,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let count = if self.full_chunks.is_empty() {
                ready!(Pin::new(&mut *stream).poll_write(cx, &self.tail[self.written..]))?
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let mut used = 0;
                let chunks = self.full_chunks.iter().chain(std::iter::once(&self.tail));
                for (slice, chunk) in slices.iter_mut().zip(chunks) {
                    let from = if used == 0 { self.written } else { 0 };
                    *slice = IoSlice::new(&chunk[from..]);
                    used += 1;
                }
                ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &slices[..used]))?
            };

            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            *written += count;
            self.advance(count);
        }

        Pin::new(stream).poll_flush(cx)
    }

    fn advance(&mut self, count: usize) {
        self.written += count;
        while let Some(first) = self.full_chunks.front() {
            if self.written < first.len() {
                return;
            }
            self.written -= first.len();
            self.full_bytes -= first.len();
            self.full_chunks.pop_front();
        }

        if self.written == self.tail.len() {
            self.written = 0;
            recycle_buffer(std::mem::take(&mut self.tail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that accepts at most `step` bytes per write and returns `Pending` on every third
    /// call.
    struct TrickleWriter {
        accepted: Vec<u8>,
        step: usize,
        turn: usize,
    }

    impl AsyncWrite for TrickleWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.turn += 1;
            if self.turn.is_multiple_of(3) {
                return Poll::Pending;
            }
            let count = buf.len().min(self.step);
            self.accepted.extend_from_slice(&buf[..count]);
            Poll::Ready(Ok(count))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn frames_are_written_in_order_despite_partial_writes() {
        for step in [1, 7, 1000, 100_000] {
            let mut stream = TrickleWriter {
                accepted: Vec::new(),
                step,
                turn: 0,
            };
            let mut outbox = Outbox::default();
            let mut expected = Vec::new();
            let mut cx = Context::from_waker(std::task::Waker::noop());

            for round in 0..20u32 {
                let small = round.to_be_bytes();
                outbox.buffer().extend_from_slice(&small);
                expected.extend_from_slice(&small);
                let bytes = if round % 5 == 0 {
                    REUSED_BUFFER_BYTES_MAX + round as usize
                } else {
                    500
                };
                let frame = vec![round as u8; if step == 1 { bytes.min(300) } else { bytes }];
                expected.extend_from_slice(&frame);
                outbox.push(frame);
                let _ = outbox.poll_write(&mut stream, &mut cx, &mut 0);
                assert_eq!(outbox.bytes(), expected.len() - stream.accepted.len());
            }

            while outbox.poll_write(&mut stream, &mut cx, &mut 0).is_pending() {}
            assert!(outbox.is_empty());
            assert!(stream.accepted == expected, "step {step}");
        }
    }
}
