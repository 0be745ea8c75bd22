//! Converts between the streams of `h2` and the proxy's headers and bodies.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use diwan_core_http2::Receiver;
use h2::{Reason, SendStream};
use hyper::header::{COOKIE, HeaderMap, HeaderName, HeaderValue};

use crate::failure::{Cause, Failure};
use crate::headers::Headers;
use crate::http::message::is_hop_by_hop;
use crate::http::upload::SendError;
use crate::http::{BodySource, Chunk, NextChunk};

/// Maximum memory overhead of the small frames that `h2` holds for a connection, in bytes. It
/// covers the frames that arrive in one burst, before their streams have read ahead.
pub(super) const SMALL_FRAME_BYTES_MAX: usize = 64 << 20;

/// Appends received fields. Cookies are joined, as HTTP/1 and the routes need (RFC 9113, 8.2.3).
pub(super) fn append_fields(headers: &mut Headers, map: &HeaderMap) {
    let mut cookies = Vec::new();
    for (name, value) in map {
        if name == COOKIE {
            cookies.push(value.as_bytes());
        } else {
            headers.push(name, value);
        }
    }
    if !cookies.is_empty() {
        headers.push(COOKIE, cookies.join(&b"; "[..]));
    }
}

/// Returns an empty list with capacity for the fields of `map` and a few more.
pub(super) fn allocate_headers(map: &HeaderMap) -> Headers {
    Headers::with_capacity(map.len() + 2, 48 * (map.len() + 2))
}

/// Converts the fields to send, except those named in `skipped`. `Content-Length` is kept only if
/// `length` is known, and gets that value.
pub(super) fn to_header_map(headers: &Headers, length: Option<u64>, skipped: &[&str]) -> HeaderMap {
    let mut map = HeaderMap::try_with_capacity(headers.len()).unwrap_or_default();
    for (name, value) in headers
        .iter()
        .filter(|(name, value)| !is_hop_by_hop(name, value))
    {
        let Ok(name) = HeaderName::from_bytes(name) else {
            continue;
        };
        if name == hyper::header::CONTENT_LENGTH {
            let _ = length.map(|length| map.try_insert(name, length.into()));
        } else if !skipped.contains(&name.as_str())
            && let Ok(value) = HeaderValue::from_bytes(value)
        {
            let _ = map.try_append(name, value);
        }
    }
    map
}

/// A body that arrives on a stream.
pub(super) struct IncomingBody {
    pub(super) stream: Receiver,
    /// The cause to report if the stream breaks.
    pub(super) cause: Cause,
}

pub(super) fn to_failure(error: &h2::Error, cause: Cause) -> Failure {
    let is_cancelled =
        error.is_reset() && error.is_remote() && error.reason() == Some(Reason::CANCEL);
    Failure::new(
        if is_cancelled {
            Cause::Cancelled
        } else {
            cause
        },
        error.to_string(),
    )
}

impl BodySource for IncomingBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        let cause = self.cause;
        if let Some(data) = ready!(self.stream.poll_data(cx)) {
            let data = data.map_err(|error| to_failure(&error, cause))?;
            // The other side may stall on this chunk.
            self.stream.read_ahead();
            return Poll::Ready(Ok(Some(Chunk::Data(data))));
        }
        let trailers =
            ready!(self.stream.poll_trailers(cx)).map_err(|error| to_failure(&error, cause))?;
        Poll::Ready(Ok(trailers.map(|map| Chunk::Trailers(map.iter().collect()))))
    }

    fn is_finished(&self) -> bool {
        self.stream.is_end_stream()
    }
}

/// Sends a body on a stream, and resets the stream with `reason` if the body fails.
pub(super) async fn send_body(
    mut stream: SendStream<Bytes>,
    body: &mut impl BodySource,
    reason: Reason,
) -> Result<(), SendError> {
    let closed = |_| SendError::Receiver;
    loop {
        // While waiting for the body, also watch for a reset by the peer.
        let next = poll_fn(|cx| match body.poll_next(cx) {
            Poll::Ready(next) => Poll::Ready(next.map_err(SendError::Source)),
            Poll::Pending => stream.poll_reset(cx).map(|_| Err(SendError::Receiver)),
        });

        let data = match next.await {
            Ok(Some(Chunk::Data(data))) => data,
            Ok(Some(Chunk::Trailers(trailers))) => {
                return stream
                    .send_trailers(to_header_map(&trailers, None, &[]))
                    .map_err(closed);
            }
            Ok(None) => return stream.send_data(Bytes::new(), true).map_err(closed),
            Err(error) => {
                stream.send_reset(reason);
                return Err(error);
            }
        };

        if body.is_finished() {
            return stream.send_data(data, true).map_err(closed);
        }
        if data.is_empty() {
            continue;
        }
        stream.send_data(data, false).map_err(closed)?;

        // The next chunk is read only when the peer's window is open. The reservation is returned
        // afterwards, so that quiet streams do not hold on to the connection's window.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|cx| stream.poll_capacity(cx))
                .await
                .ok_or(SendError::Receiver)?
                .map_err(closed)?;
        }
        stream.reserve_capacity(0);
    }
}
