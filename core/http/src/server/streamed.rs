//! JSON responses that are encoded in chunks, off the runtime's thread, while the client reads them.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

/// Size at which a chunk ends, before compression.
const CHUNK_BYTES: usize = 256 << 10;
/// Time after which a client that does not read loses its response, so that its memory is freed.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends the next part of a document, and returns whether more parts follow.
type PartWriter = Box<dyn FnMut(&mut Vec<u8>) -> bool + Send>;

/// A JSON document that is never in memory as a whole.
pub struct StreamedJson {
    write_part: PartWriter,
    compressor: Option<Box<GzEncoder<Vec<u8>>>>,
}

/// Returns whether the sender of a request can decompress gzip.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCEPT_ENCODING).iter();
    let mut codings = lists
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','));

    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
        name.trim().eq_ignore_ascii_case("gzip") && weight != Ok(0.0)
    })
}

impl StreamedJson {
    /// Returns a document whose text is produced by calls of `write_part`, until one returns false.
    pub fn new(write_part: impl FnMut(&mut Vec<u8>) -> bool + Send + 'static) -> Self {
        Self {
            write_part: Box::new(write_part),
            compressor: None,
        }
    }

    /// Returns a document that consists of `before`, the items separated by commas, and `after`.
    pub fn list<T>(
        mut before: Vec<u8>,
        items: impl Iterator<Item = T> + Send + 'static,
        mut write_item: impl FnMut(T, &mut Vec<u8>) + Send + 'static,
        mut after: Vec<u8>,
    ) -> Self {
        let mut items = items.enumerate();
        Self::new(move |out| {
            out.append(&mut before);
            let Some((index, item)) = items.next() else {
                out.append(&mut after);
                return false;
            };

            if index > 0 {
                out.push(b',');
            }
            write_item(item, out);
            true
        })
    }

    /// Keeps `guard` alive until the document has been sent or abandoned.
    #[must_use]
    pub fn holding(mut self, guard: impl Send + 'static) -> Self {
        Self::new(move |out| {
            let _guard = &guard;
            (self.write_part)(out)
        })
    }

    /// Returns the next chunk, and whether more chunks follow.
    fn encode_chunk(&mut self) -> io::Result<(Bytes, bool)> {
        let mut chunk = Vec::new();
        let mut has_more = true;
        while has_more && chunk.len() < CHUNK_BYTES {
            has_more = (self.write_part)(&mut chunk);
        }

        if let Some(compressor) = &mut self.compressor {
            compressor.write_all(&chunk)?;
            if !has_more {
                compressor.try_finish()?;
            }
            chunk = std::mem::take(compressor.get_mut());
        }
        Ok((chunk.into(), has_more))
    }

    /// Encodes a chunk on a blocking thread. Returns it with the rest of the document, if any.
    async fn next_chunk(mut self) -> io::Result<(Bytes, Option<Self>)> {
        let encode = move || {
            let (chunk, has_more) = self.encode_chunk()?;
            Ok((chunk, has_more.then_some(self)))
        };
        spawn_blocking(encode).await?
    }

    /// Starts the response. A document that fits into one chunk gets a `Content-Length`.
    pub async fn into_response(mut self, with_gzip: bool) -> Response {
        self.compressor =
            with_gzip.then(|| Box::new(GzEncoder::new(Vec::new(), Compression::fast())));

        let body = match self.next_chunk().await {
            Ok((only_chunk, None)) => Body::from(only_chunk),
            Ok((first_chunk, Some(rest))) => {
                let (sender, chunks) = mpsc::channel(1);
                tokio::spawn(send_chunks(first_chunk, rest, sender));
                Body::new(ChunkBody {
                    chunks,
                    is_complete: false,
                })
            }
            Err(error) => {
                return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
            }
        };

        let content_type = [(header::CONTENT_TYPE, "application/json")];
        let encoding = with_gzip.then_some([(header::CONTENT_ENCODING, "gzip")]);
        (content_type, encoding, body).into_response()
    }
}

/// Passes each chunk to the body, together with whether it is the last one.
async fn send_chunks(mut chunk: Bytes, rest: StreamedJson, body: mpsc::Sender<(Bytes, bool)>) {
    let mut rest = Some(rest);
    loop {
        let sent = body.send_timeout((chunk, rest.is_none()), STALL_TIMEOUT);
        let (Ok(()), Some(document)) = (sent.await, rest) else {
            return;
        };
        let Ok(next) = document.next_chunk().await else {
            return;
        };
        (chunk, rest) = next;
    }
}

struct ChunkBody {
    chunks: mpsc::Receiver<(Bytes, bool)>,
    is_complete: bool,
}

impl HttpBody for ChunkBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Poll::Ready(match ready!(self.chunks.poll_recv(context)) {
            Some((chunk, is_last)) => {
                self.is_complete = is_last;
                Some(Ok(Frame::data(chunk)))
            }
            None if self.is_complete => None,
            // The error closes the connection, so the client cannot take a part for the whole.
            None => Some(Err(io::Error::other("the response was abandoned"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::to_bytes;

    use super::*;
    use crate::server::decompress;

    fn number_list(count: u32) -> StreamedJson {
        let write_number = |number: u32, out: &mut Vec<u8>| write!(out, "{number}").unwrap();
        StreamedJson::list("[".into(), 0..count, write_number, "]".into())
    }

    #[tokio::test]
    async fn short_and_long_lists_arrive_whole_with_and_without_gzip() {
        for count in [0, 1, 200_000] {
            let expected = format!("{:?}", Vec::from_iter(0..count)).replace(' ', "");
            for encoding in ["", "gzip"] {
                let response = number_list(count).into_response(encoding == "gzip").await;
                let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
                assert!(decompress(encoding, body).unwrap() == expected, "{count}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_releases_the_memory_and_gets_an_error() {
        let memory = Arc::new(());
        let document = number_list(200_000).holding(memory.clone());
        let response = document.into_response(false).await;
        assert_eq!(Arc::strong_count(&memory), 2);

        tokio::time::sleep(STALL_TIMEOUT * 2).await;
        assert_eq!(Arc::strong_count(&memory), 1);
        assert!(to_bytes(response.into_body(), usize::MAX).await.is_err());
    }

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        for (list, expected) in [
            ("gzip", true),
            ("br, GZIP;q=0.5", true),
            ("gzip; q=0", false),
            ("identity", false),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, list.parse().unwrap())]);
            assert_eq!(accepts_gzip(&headers), expected, "{list}");
        }
    }
}
