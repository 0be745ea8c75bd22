use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use crate::failure::{Cause, Failure};
use crate::headers::Headers;

/// A part of a body. Nothing follows the trailers.
#[derive(Clone, Debug)]
pub(crate) enum Chunk {
    Data(Bytes),
    Trailers(Headers),
}

/// The next part of a body, `None` at its end, or the reason why it stops early.
pub(crate) type NextChunk = Result<Option<Chunk>, Failure>;

/// A producer of a body.
pub(crate) trait BodySource {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk>;

    /// Returns whether the body is known to have ended. The last chunk and the end can then be sent
    /// together.
    fn is_finished(&self) -> bool {
        false
    }
}

/// A request or response body.
#[derive(Default)]
pub(crate) struct Body {
    first: Option<Chunk>,
    /// The source of the rest. It is dropped at the end, which releases its connection.
    rest: Option<Box<dyn BodySource>>,
    /// The declared length of a streamed body.
    length: Option<u64>,
}

impl Body {
    pub(crate) fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self {
            first: (!bytes.is_empty()).then_some(Chunk::Data(bytes)),
            ..Self::default()
        }
    }

    pub(crate) fn streaming(source: impl BodySource + 'static, length: Option<u64>) -> Self {
        Self {
            first: None,
            rest: Some(Box::new(source)),
            length,
        }
    }

    /// Returns the content, if all of it is in memory and there are no trailers.
    pub(crate) fn as_bytes(&self) -> Option<&Bytes> {
        static EMPTY: Bytes = Bytes::new();
        match (&self.first, &self.rest) {
            (None, None) => Some(&EMPTY),
            (Some(Chunk::Data(data)), None) => Some(data),
            _ => None,
        }
    }

    /// Returns the length of a body that has not been read yet, if it is known.
    pub(crate) fn length(&self) -> Option<u64> {
        self.as_bytes()
            .map(|data| data.len() as u64)
            .or(self.length)
    }

    pub(crate) fn forget_length(&mut self) {
        self.length = None;
    }

    /// Waits for the first chunk and keeps it. A body that has only one chunk then becomes whole.
    pub(crate) fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        self.first = ready!(self.poll_next(cx))?;
        Poll::Ready(Ok(()))
    }

    /// Reads the whole body and its trailers, or fails with 413.
    pub(crate) async fn collect(&mut self, bytes_max: usize) -> Result<(Bytes, Headers), Failure> {
        let mut content = Vec::new();
        let mut trailers = Headers::default();
        let check_size = |bytes: u64| {
            if bytes <= bytes_max as u64 {
                Ok(())
            } else {
                Err(Failure::new(
                    Cause::Status(413),
                    format!("the body has more than {bytes_max} bytes"),
                ))
            }
        };

        check_size(self.length().unwrap_or(0))?;
        while let Some(chunk) = poll_fn(|cx| self.poll_next(cx)).await? {
            match chunk {
                Chunk::Data(data) => content.extend_from_slice(&data),
                Chunk::Trailers(received_trailers) => trailers = received_trailers,
            }
            check_size(content.len() as u64)?;
        }
        Ok((content.into(), trailers))
    }
}

impl BodySource for Body {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Ok(Some(first)));
        }
        let Some(rest) = &mut self.rest else {
            return Poll::Ready(Ok(None));
        };
        let next = ready!(rest.poll_next(cx));
        if !matches!(next, Ok(Some(Chunk::Data(_)))) || rest.is_finished() {
            self.rest = None;
        }
        Poll::Ready(next)
    }

    fn is_finished(&self) -> bool {
        self.first.is_none() && self.rest.is_none()
    }
}
