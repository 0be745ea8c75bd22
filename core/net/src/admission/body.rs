//! Reads HTTP bodies and gRPC messages within a size limit, a memory budget and a deadline.
//! Source of the gRPC framing: grpc/grpc:doc/PROTOCOL-HTTP2.md

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use http_body::Body;
use tokio::time::{Instant, timeout_at};

use super::memory::{SMALL_REQUEST_BYTES, STALL_TIMEOUT, receive_deadline};
use super::{MemoryBudget, MemoryExhausted, Reservation};

/// A gRPC message starts with a compression flag and a 32-bit length.
const GRPC_PREFIX_BYTES: usize = 5;

/// The reason why a request body was not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The declared or received length exceeds the limit.
    #[error("request too large: the limit is {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// Other requests use the memory budget.
    #[error(transparent)]
    Busy(#[from] MemoryExhausted),
    /// The sender paused for too long or stayed below the minimum rate.
    #[error("request timed out: its body paused for 10 s or arrived at less than 64 KiB/s")]
    TooSlow,
    /// The transport failed, or the body ended inside a message.
    #[error("incomplete request: {0}")]
    Incomplete(String),
}

impl BodyError {
    /// Returns the HTTP status code for this error.
    pub fn http_status(&self) -> u16 {
        match self {
            Self::TooLarge { .. } => 413,
            Self::Busy(_) => 503,
            Self::TooSlow => 408,
            Self::Incomplete(_) => 400,
        }
    }

    /// Returns the gRPC status code for this error.
    pub fn grpc_status(&self) -> u8 {
        const INVALID_ARGUMENT: u8 = 3;
        const DEADLINE_EXCEEDED: u8 = 4;
        const RESOURCE_EXHAUSTED: u8 = 8;
        const UNAVAILABLE: u8 = 14;
        match self {
            Self::TooLarge { .. } => RESOURCE_EXHAUSTED,
            Self::Busy(_) => UNAVAILABLE,
            Self::TooSlow => DEADLINE_EXCEEDED,
            Self::Incomplete(_) => INVALID_ARGUMENT,
        }
    }
}

fn check_length(length: usize, limit: usize, budget: &MemoryBudget) -> Result<(), BodyError> {
    if length > limit {
        budget.count_too_large();
        return Err(BodyError::TooLarge { limit });
    }
    Ok(())
}

/// Returns the next data frame, or `None` at the end of the body.
async fn next_chunk<B>(body: &mut B) -> Result<Option<Bytes>, BodyError>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
        let frame = frame.map_err(|error| BodyError::Incomplete(error.to_string()))?;
        if let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// A request whose bytes are arriving.
#[derive(Debug)]
struct Transfer {
    bytes: Vec<u8>,
    /// The declared length. It is 0 for a chunked body.
    length: usize,
    reservation: Reservation,
    started: Instant,
    last_read: Instant,
}

impl Transfer {
    async fn start(length: usize, budget: &'static MemoryBudget) -> Result<Self, BodyError> {
        let (reservation, bytes) = if length > SMALL_REQUEST_BYTES {
            (budget.reserve(length).await?, Vec::with_capacity(length))
        } else {
            (budget.empty_reservation(), Vec::new())
        };

        let started = Instant::now();
        Ok(Self {
            bytes,
            length,
            reservation,
            started,
            last_read: started,
        })
    }

    async fn next_chunk<B>(&mut self, body: &mut B) -> Result<Option<Bytes>, BodyError>
    where
        B: Body<Data = Bytes, Error: Display> + Unpin,
    {
        let received = self.bytes.len();
        if received != self.length && received <= SMALL_REQUEST_BYTES {
            self.reservation.cover_part(received)?;
        }

        let deadline = receive_deadline(self.started, self.last_read, received);
        let Ok(chunk) = timeout_at(deadline, next_chunk(body)).await else {
            self.reservation.budget().count_too_slow();
            return Err(BodyError::TooSlow);
        };
        self.last_read = Instant::now();
        chunk
    }

    /// Reserves the memory of a small request that has arrived. This method is cancel safe.
    async fn finish(&mut self) -> Result<(), BodyError> {
        let length = self.bytes.len();
        if !self.reservation.cover_request(length) {
            // A request that holds memory must not wait for more.
            self.reservation.release();
            self.reservation = self.reservation.budget().reserve(length).await?;
        }
        Ok(())
    }
}

/// Reads a whole HTTP body. A `Content-Length` above `limit` is rejected before anything is read.
/// Keep the reservation until the request has been handled.
/// # Errors
/// See [`BodyError`].
pub async fn read_body<B>(
    body: &mut B,
    limit: usize,
    budget: &'static MemoryBudget,
) -> Result<(Bytes, Reservation), BodyError>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    check_length(declared, limit, budget)?;

    let mut transfer = Transfer::start(declared, budget).await?;
    while let Some(chunk) = transfer.next_chunk(body).await? {
        let length = transfer.bytes.len() + chunk.len();
        check_length(length, limit, budget)?;
        // A chunked body does not wait here: requests that hold memory must not wait for more.
        if length > SMALL_REQUEST_BYTES {
            transfer.reservation.try_grow(length)?;
        }
        transfer.bytes.extend_from_slice(&chunk);
    }

    transfer.finish().await?;
    Ok((transfer.bytes.into(), transfer.reservation))
}

/// One message of a gRPC request.
#[derive(Debug)]
pub struct GrpcMessage {
    /// Whether the sender compressed `bytes`.
    pub is_compressed: bool,
    /// The message without its prefix.
    pub bytes: Bytes,
    /// Keep the reservation until the message has been handled.
    pub reservation: Reservation,
}

/// Splits the body of a gRPC request into messages. A stream may be idle between two messages.
#[derive(Debug)]
pub struct GrpcReader<B> {
    body: B,
    limit: usize,
    budget: &'static MemoryBudget,
    /// The part of the last chunk that has not been consumed.
    unread: Bytes,
    prefix: [u8; GRPC_PREFIX_BYTES],
    prefix_filled: usize,
    /// The time by which the next prefix must be complete, if the stream must not be idle.
    prefix_deadline: Option<Instant>,
    transfer: Option<Transfer>,
}

impl<B: Body<Data = Bytes, Error: Display> + Unpin> GrpcReader<B> {
    /// Creates a reader for messages of up to `limit` bytes.
    pub fn new(body: B, limit: usize, budget: &'static MemoryBudget) -> Self {
        Self {
            body,
            limit,
            budget,
            unread: Bytes::new(),
            prefix: [0; GRPC_PREFIX_BYTES],
            prefix_filled: 0,
            prefix_deadline: None,
            transfer: None,
        }
    }

    /// Requires that the next message starts within 10 s. A unary call would otherwise keep its
    /// stream forever.
    pub fn expect_message(&mut self) {
        self.prefix_deadline = Some(Instant::now() + STALL_TIMEOUT);
    }

    async fn next_prefix_chunk(&mut self) -> Result<Option<Bytes>, BodyError> {
        let chunk = next_chunk(&mut self.body);
        let Some(deadline) = self.prefix_deadline else {
            return chunk.await;
        };

        let budget = self.budget;
        timeout_at(deadline, chunk).await.unwrap_or_else(|_| {
            budget.count_too_slow();
            Err(BodyError::TooSlow)
        })
    }

    /// Returns the next message, or `None` at the end of the stream. This method is cancel safe.
    /// # Errors
    /// See [`BodyError`]. The reader must be dropped after an error.
    pub async fn next(&mut self) -> Result<Option<GrpcMessage>, BodyError> {
        let truncated = || BodyError::Incomplete("the stream ends inside a message".to_owned());

        while self.prefix_filled < GRPC_PREFIX_BYTES {
            if self.unread.is_empty() {
                match self.next_prefix_chunk().await? {
                    Some(chunk) => self.unread = chunk,
                    None if self.prefix_filled == 0 => return Ok(None),
                    None => return Err(truncated()),
                }
            }
            self.prefix[self.prefix_filled] = self.unread.split_to(1)[0];
            self.prefix_filled += 1;
        }

        let [flag, length @ ..] = self.prefix;
        let length = u32::from_be_bytes(length) as usize;

        // A cancelled call may have started the transfer already.
        let transfer = match &mut self.transfer {
            Some(transfer) => transfer,
            none => {
                check_length(length, self.limit, self.budget)?;
                none.insert(Transfer::start(length, self.budget).await?)
            }
        };

        while transfer.bytes.len() < length {
            if self.unread.is_empty() {
                let chunk = transfer.next_chunk(&mut self.body).await?;
                self.unread = chunk.ok_or_else(truncated)?;
            }
            let count = self.unread.len().min(length - transfer.bytes.len());
            let part = self.unread.split_to(count);
            transfer.bytes.extend_from_slice(&part);
        }

        transfer.finish().await?;

        self.prefix_filled = 0;
        self.prefix_deadline = None;
        Ok(self.transfer.take().map(|transfer| GrpcMessage {
            is_compressed: flag != 0,
            bytes: transfer.bytes.into(),
            reservation: transfer.reservation,
        }))
    }
}
