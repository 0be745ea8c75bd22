//! Reading and writing the messages of an HTTP/2 stream, with flow control.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http2::Receiver;
use diwan_wire_triple::{Deframer, FramingError, names};
use h2::{RecvStream, SendStream};
use http::HeaderMap;

/// Maximum number of unread bytes of one stream.
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Maximum number of unread bytes of one connection. It is large, so that streams that are not read
/// do not block the others.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Framing(#[from] FramingError),
    #[error(transparent)]
    Stream(#[from] h2::Error),
    #[error("the incomplete messages of this connection use too much memory")]
    Memory,
}

/// The memory that the incomplete messages of one connection use.
#[derive(Clone)]
pub(super) struct MemoryBudget {
    used: Arc<AtomicUsize>,
    message_bytes_max: usize,
}

impl MemoryBudget {
    /// Allows a connection to buffer this many messages of the maximum size.
    const MESSAGES: usize = 4;

    pub(super) fn new(message_bytes_max: usize) -> Self {
        Self {
            used: Arc::default(),
            message_bytes_max,
        }
    }
}

/// Returns whether the messages that follow these headers may be compressed.
pub(super) fn is_gzip(headers: &HeaderMap) -> bool {
    headers
        .get(names::ENCODING)
        .is_some_and(|encoding| encoding == names::GZIP)
}

/// The incoming messages of a stream.
pub(super) struct IncomingMessages {
    pub(super) body: Receiver,
    deframer: Deframer,
    budget: MemoryBudget,
    /// The share of the budget that this stream uses.
    charged: usize,
    /// Size of a returned message that still counts as incomplete.
    held: usize,
}

impl IncomingMessages {
    pub(super) fn new(headers: &HeaderMap, body: RecvStream, budget: MemoryBudget) -> Self {
        let mut deframer = Deframer::new(budget.message_bytes_max);
        if is_gzip(headers) {
            deframer.accept_gzip();
        }

        Self {
            body: Receiver::new(body),
            deframer,
            budget,
            charged: 0,
            held: 0,
        }
    }

    /// Keeps charging for a message that the caller holds while it waits for the end of the stream.
    pub(super) fn keep_charged(&mut self, bytes: usize) {
        self.held = bytes;
    }

    /// Returns the next message. The peer may send more data only as this method is called.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        loop {
            let message = self.deframer.next_message()?;
            let buffered = self.held + self.deframer.buffered_bytes();
            let has_grown = buffered > self.charged;
            self.charge(buffered);

            if message.is_some() {
                return Ok(message);
            }

            let limit = self
                .budget
                .message_bytes_max
                .saturating_mul(MemoryBudget::MESSAGES);
            if has_grown && self.budget.used.load(Relaxed) > limit {
                return Err(ReadError::Memory);
            }

            let Some(chunk) = poll_fn(|cx| self.body.poll_data(cx)).await.transpose()? else {
                self.deframer.finish()?;
                return Ok(None);
            };
            self.deframer.push(chunk);
        }
    }

    fn charge(&mut self, bytes: usize) {
        if bytes != self.charged {
            // The addition wraps around if the share shrinks.
            self.budget
                .used
                .fetch_add(bytes.wrapping_sub(self.charged), Relaxed);
            self.charged = bytes;
        }
    }
}

impl Drop for IncomingMessages {
    fn drop(&mut self) {
        self.charge(0);
    }
}

pub(super) enum WriteError {
    /// The stream was reset, or its connection closed.
    Closed,
    /// The peer has not read anything within the timeout.
    Stalled,
}

/// Sends a framed message as the peer reads, so that the connection does not buffer it.
pub(super) async fn write_with_flow_control(
    stream: &mut SendStream<Bytes>,
    mut message: Bytes,
    timeout: Duration,
) -> Result<(), WriteError> {
    while !message.is_empty() {
        stream.reserve_capacity(message.len());
        if stream.capacity() == 0 {
            let capacity = tokio::time::timeout(timeout, poll_fn(|cx| stream.poll_capacity(cx)))
                .await
                .map_err(|_| WriteError::Stalled)?;
            capacity.and_then(Result::ok).ok_or(WriteError::Closed)?;
            continue;
        }
        let chunk = message.split_to(stream.capacity().min(message.len()));
        stream
            .send_data(chunk, false)
            .map_err(|_| WriteError::Closed)?;
    }

    // A fast producer must not starve the connection's task and the other calls of this worker.
    tokio::task::coop::consume_budget().await;
    Ok(())
}
