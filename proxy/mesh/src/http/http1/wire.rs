//! An HTTP/1 connection, which the task that reads a body shares with the one that writes.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use diwan_core_net::{CloseReason, Socket};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::framing::Framing;
use super::head::{self, BodyEncoding};
use crate::failure::{Cause, Failure};
use crate::http::upload::SendError;
use crate::http::{Body, BodySource, Chunk, NextChunk};

/// Size of the per-thread read buffer, and of the output that is gathered for one write, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
}

pub(super) struct Wire {
    socket: RefCell<Socket>,
    /// Received bytes that are not parsed yet. An idle connection holds no buffer.
    pub(super) input: RefCell<BytesMut>,
    /// The state of the body that is being received.
    pub(super) framing: Cell<Framing>,
    /// Whether a message is only partly written.
    pub(super) is_sending: Cell<bool>,
}

impl Wire {
    pub(super) fn new(socket: Socket) -> Self {
        Self {
            socket: RefCell::new(socket),
            input: RefCell::default(),
            framing: Cell::new(Framing::Done),
            is_sending: Cell::new(false),
        }
    }

    /// Hands the connection over to another process.
    pub(super) fn release(self) -> CloseReason {
        self.socket
            .into_inner()
            .release(self.input.into_inner().to_vec())
    }

    /// Appends received bytes to the input, and returns their number. It is 0 at the end of the
    /// stream.
    pub(super) fn poll_fill(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let input = &mut *self.input.borrow_mut();
        if input.is_empty() {
            *input = BytesMut::new();
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            match ready!(Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, &mut buffer)) {
                // Many peers close TLS without `close_notify`.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                other => other?,
            }
            input.extend_from_slice(buffer.filled());
            Poll::Ready(Ok(buffer.filled().len()))
        })
    }

    /// Starts to receive a body, and returns it if it has already arrived completely.
    pub(super) fn start_body(&self, framing: Framing) -> Option<Body> {
        let input = &mut *self.input.borrow_mut();
        let length = framing
            .length()
            .filter(|length| *length <= input.len() as u64);
        self.framing.set(if length.is_some() {
            Framing::Done
        } else {
            framing
        });
        length.map(|length| match length as usize {
            0 => Body::default(),
            // Splitting would allocate a reference count.
            length if length == input.len() => Body::full(std::mem::take(input)),
            length => Body::full(input.split_to(length)),
        })
    }

    /// Returns the next part of the body. `closed_cause` and `malformed_cause` are the causes to
    /// report.
    pub(super) fn poll_body(
        &self,
        cx: &mut Context<'_>,
        closed_cause: Cause,
        malformed_cause: Cause,
    ) -> Poll<NextChunk> {
        loop {
            let mut framing = self.framing.get();
            let chunk = framing
                .decode(&mut self.input.borrow_mut())
                .map_err(|error| Failure::new(malformed_cause, error.to_string()))?;
            self.framing.set(framing);
            if chunk.is_some() || framing == Framing::Done {
                return Poll::Ready(Ok(chunk));
            }

            let message = match ready!(self.poll_fill(cx)) {
                Ok(0) if framing == Framing::UntilClose => return Poll::Ready(Ok(None)),
                Ok(0) => "the connection was closed before the end of the body".to_owned(),
                Ok(_) => continue,
                Err(error) => error.to_string(),
            };
            return Poll::Ready(Err(Failure::new(closed_cause, message)));
        }
    }

    /// Writes and flushes `bytes`, and advances the slice past the part that is written.
    pub(super) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &mut &[u8],
    ) -> Poll<io::Result<()>> {
        let mut socket = self.socket.borrow_mut();
        while !bytes.is_empty() {
            match ready!(Pin::new(&mut *socket).poll_write(cx, bytes))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => *bytes = &bytes[count..],
            }
        }
        Pin::new(&mut *socket).poll_flush(cx)
    }

    pub(super) async fn write(&self, mut bytes: &[u8]) -> Result<(), SendError> {
        poll_fn(|cx| self.poll_write(cx, &mut bytes))
            .await
            .map_err(|_| SendError::Receiver)
    }

    /// Closes the sending direction.
    pub(super) async fn shutdown(&self) {
        // An error means that the connection is closed already.
        let _ = poll_fn(|cx| Pin::new(&mut *self.socket.borrow_mut()).poll_shutdown(cx)).await;
    }

    /// Writes the head in `out` and then the body. Everything that is available goes into one
    /// write.
    pub(super) async fn send(
        &self,
        mut out: Vec<u8>,
        body: &mut impl BodySource,
        mut encoding: BodyEncoding,
    ) -> Result<(), SendError> {
        self.is_sending.set(true);
        loop {
            let gathered =
                poll_fn(|cx| gather_body_output(cx, &mut out, body, &mut encoding)).await;
            // The part before a failure is still sent, so that the receiver sees where the body
            // broke off.
            let written = self.write(&out).await;
            let has_ended = gathered.map_err(SendError::Source)?;
            written?;
            if has_ended {
                self.is_sending.set(false);
                return Ok(());
            }
            out.clear();
        }
    }
}

/// Appends the available part of a body to `out`, and returns whether the body has ended.
fn gather_body_output(
    cx: &mut Context<'_>,
    out: &mut Vec<u8>,
    body: &mut impl BodySource,
    encoding: &mut BodyEncoding,
) -> Poll<Result<bool, Failure>> {
    let mismatch = || {
        Failure::new(
            Cause::Internal,
            "the body does not have its declared length",
        )
    };

    while out.len() < BUFFER_BYTES {
        let chunk = match body.poll_next(cx)? {
            Poll::Ready(chunk) => chunk,
            Poll::Pending if out.is_empty() => {
                // A quiet stream holds no buffer.
                *out = Vec::new();
                return Poll::Pending;
            }
            Poll::Pending => break,
        };

        match (chunk, &mut *encoding) {
            // Empty data is skipped, because a chunk of length 0 would end the body.
            (Some(Chunk::Data(data)), _) if data.is_empty() => {}
            (Some(Chunk::Data(_)), BodyEncoding::Absent) => {}
            (Some(Chunk::Data(data)), BodyEncoding::UntilClose) => out.extend_from_slice(&data),
            (Some(Chunk::Data(data)), BodyEncoding::Length(remaining)) => {
                *remaining = remaining
                    .checked_sub(data.len() as u64)
                    .ok_or_else(mismatch)?;
                out.extend_from_slice(&data);
            }
            (Some(Chunk::Data(data)), BodyEncoding::Chunked) => {
                let _ = write!(out, "{:x}\r\n", data.len());
                out.extend_from_slice(&data);
                out.extend_from_slice(b"\r\n");
            }
            // The remaining cases are the end of the body, with or without trailers.
            (_, BodyEncoding::Length(1..)) => return Poll::Ready(Err(mismatch())),
            (final_chunk, encoding) => {
                if *encoding == BodyEncoding::Chunked {
                    out.extend_from_slice(b"0\r\n");
                    if let Some(Chunk::Trailers(trailers)) = final_chunk {
                        head::write_fields(out, &trailers, BodyEncoding::UntilClose);
                    }
                    out.extend_from_slice(b"\r\n");
                }
                return Poll::Ready(Ok(true));
            }
        }
    }
    Poll::Ready(Ok(false))
}

/// Returns a buffer that fits a head with these headers and, if it is small, the body.
pub(super) fn allocate_output(headers: &crate::headers::Headers, body: &Body) -> Vec<u8> {
    const START_LINE_BYTES: usize = 256;
    Vec::with_capacity(
        START_LINE_BYTES
            + headers.buffer_bytes()
            + 4 * headers.len()
            + body.as_bytes().map_or(0, |content| content.len()),
    )
}
