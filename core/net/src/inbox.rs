//! The receive side of a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::{CloseReason, Received, Session};

/// Size of the buffer that all connections of a worker read into.
pub(crate) const SCRATCH_BYTES: usize = 128 << 10;

/// Buffer for a partially received frame. An idle connection holds no buffer.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// Initialized to its whole length; `filled` bytes of it are data.
    buffer: Vec<u8>,
    filled: usize,
    wanted: usize,
    skip: u64,
}

impl Inbox {
    /// Returns the bytes that were received but not consumed.
    pub(crate) fn into_unread(mut self) -> Vec<u8> {
        self.buffer.truncate(self.filled);
        self.buffer
    }

    /// Passes previously received bytes to a session.
    pub(crate) fn feed_unread(
        &mut self,
        unread: &[u8],
        session: &mut dyn Session,
    ) -> Result<(), CloseReason> {
        self.feed_session(unread, session)
    }

    /// Returns true while the bytes of a rejected frame are being discarded.
    pub(crate) fn is_skipping(&self) -> bool {
        self.skip > 0
    }

    /// Returns true if a frame is partially received.
    pub(crate) fn is_inside_frame(&self) -> bool {
        self.filled > 0 || self.skip > 0
    }

    /// Returns the number of buffered bytes of the partial frame.
    pub(crate) fn partial_bytes(&self) -> usize {
        self.filled
    }

    /// Allocates the buffer of the whole frame. Growing it in steps would leave the allocator with
    /// freed buffers of twice the frame's size.
    pub(crate) fn allocate_frame(&mut self) {
        let missing = self.wanted.saturating_sub(self.buffer.len());
        self.buffer.reserve_exact(missing);
    }

    /// Returns the minimum length of the buffered frame, or 0 if nothing is buffered.
    pub(crate) fn wanted_bytes(&self) -> usize {
        if self.filled == 0 {
            0
        } else {
            self.wanted.max(self.filled)
        }
    }

    /// Returns a lower bound on the length of the partial frame.
    pub(crate) fn frame_bytes(&self) -> u64 {
        self.skip + self.wanted.max(self.filled) as u64
    }

    /// Reads once and passes all complete frames to the session. `Ready(Ok(0))` means end of
    /// stream.
    pub(crate) fn poll_receive<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        scratch: &mut [u8],
        session: &mut dyn Session,
    ) -> Poll<Result<usize, CloseReason>> {
        // Discard the rest of a frame that the session has chosen to skip.
        if self.skip > 0 {
            let count = ready!(poll_read_into(stream, cx, scratch))?;
            let dropped = count.min(usize::try_from(self.skip).unwrap_or(usize::MAX));
            self.skip -= dropped as u64;
            self.feed_session(&scratch[dropped..count], session)?;
            return Poll::Ready(Ok(count));
        }

        // Copy a small partial frame into the shared buffer, in front of the new data, so that the
        // connection stores only those bytes.
        if self.wanted <= scratch.len() && self.filled < scratch.len() {
            let buffered = self.filled;
            let count = ready!(poll_read_into(stream, cx, &mut scratch[buffered..]))?;
            if count > 0 {
                scratch[..buffered].copy_from_slice(&self.buffer[..buffered]);
                self.filled = 0;
                self.feed_session(&scratch[..buffered + count], session)?;
            }
            return Poll::Ready(Ok(count));
        }

        // A large frame has its own buffer, which grows by half, plus one read, as bytes arrive.
        let target_len = self
            .wanted
            .min(self.filled + self.filled / 2 + scratch.len())
            .max(self.filled + 1);
        if self.buffer.len() < target_len {
            self.buffer.resize(target_len, 0);
        }

        let count = ready!(poll_read_into(
            stream,
            cx,
            &mut self.buffer[self.filled..target_len]
        ))?;
        self.filled += count;
        if count > 0 && self.filled >= self.wanted {
            let frame_buffer = std::mem::take(&mut self.buffer);
            let filled = std::mem::take(&mut self.filled);
            self.feed_session(&frame_buffer[..filled], session)?;
        }
        Poll::Ready(Ok(count))
    }

    fn feed_session(&mut self, input: &[u8], session: &mut dyn Session) -> Result<(), CloseReason> {
        if input.is_empty() {
            return Ok(());
        }

        let Received {
            consumed,
            wanted,
            skip,
        } = match session.receive(input) {
            Err(CloseReason::HandedOver) => {
                self.buffer = input.to_vec();
                self.filled = input.len();
                return Err(CloseReason::HandedOver);
            }
            outcome => outcome?,
        };

        let rest = &input[consumed..];
        self.wanted = wanted;
        self.skip = skip;
        if rest.is_empty() {
            self.buffer = Vec::new();
        } else {
            if self.buffer.len() < rest.len() {
                self.buffer.resize(rest.len(), 0);
            }
            self.buffer[..rest.len()].copy_from_slice(rest);
        }
        self.filled = rest.len();
        Ok(())
    }
}

fn poll_read_into<S: AsyncRead + Unpin>(
    stream: &mut S,
    cx: &mut Context<'_>,
    destination: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(destination);
    ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
    Poll::Ready(Ok(buffer.filled().len()))
}
