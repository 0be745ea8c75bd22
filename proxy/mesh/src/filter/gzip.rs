//! The `gzip` filter, which compresses responses (`mosn/mosn:pkg/filter/stream/gzip`).

use std::io::Write as _;
use std::task::{Context, Poll};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::config::Section;
use crate::headers::Headers;
use crate::http::{Body, BodySource, Chunk, NextChunk, Response};

/// Maximum input that is compressed before other requests get their turn, in bytes.
const BATCH_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(crate) struct Gzip {
    level: u32,
    bytes_min: u64,
    content_types: Vec<String>,
}

impl Gzip {
    pub(super) fn read(section: &Section<'_>) -> Self {
        let level = section
            .number("gzip_level")
            .filter(|level| *level > 0)
            .unwrap_or(6);
        if level > 9 {
            section.error("gzip_level", "must be between 0 and 9");
        }

        let mut content_types = section.strings("content_types");
        if content_types.is_empty() {
            content_types.push("text/html");
        }

        Self {
            level,
            bytes_min: section.number("content_length").unwrap_or(0).max(1),
            content_types: content_types
                .into_iter()
                .map(|name| strip_parameters(name).to_owned())
                .collect(),
        }
    }

    /// Compresses a response if the caller accepts that and the response is eligible.
    pub(crate) fn compress(&self, request: &Headers, response: &mut Response) {
        let headers = &mut response.headers;
        let content_type = headers.text("content-type").unwrap_or_default();
        let is_eligible = self
            .content_types
            .iter()
            .any(|configured| configured.eq_ignore_ascii_case(strip_parameters(&content_type)))
            && response
                .body
                .length()
                .is_none_or(|length| length >= self.bytes_min)
            // A protocol switch (101) and a byte range (206) must stay unchanged.
            && !matches!(response.status, 101 | 206)
            && headers.get("content-encoding").is_none()
            && !headers.list_contains("cache-control", "no-transform");
        if !is_eligible {
            return;
        }

        // Caches must know that the response depends on this header, even if it stays uncompressed.
        if !headers.list_contains("vary", "accept-encoding") {
            headers.push("vary", "accept-encoding");
        }
        if !accepts_gzip(request) {
            return;
        }

        headers.set("content-encoding", "gzip");
        headers.remove("content-length");
        // A strong validator identifies the exact bytes (RFC 9110, 8.8.1).
        if let Some(weak) = headers
            .get("etag")
            .filter(|tag| !tag.starts_with(b"W/"))
            .map(|tag| [b"W/", tag].concat())
        {
            headers.set("etag", weak);
        }

        let compressed = CompressedBody {
            input: std::mem::take(&mut response.body),
            encoder: Some(GzEncoder::new(Vec::new(), Compression::new(self.level))),
            trailers: None,
        };
        response.body = Body::streaming(compressed, None);
    }
}

/// Returns a media type or a coding without its parameters.
fn strip_parameters(value: &str) -> &str {
    value.split(';').next().unwrap_or(value).trim()
}

fn accepts_gzip(request: &Headers) -> bool {
    let accepts = |wanted: &str| {
        let mut codings = request
            .list_elements("accept-encoding")
            .map(String::from_utf8_lossy);
        let coding =
            codings.find(|coding| strip_parameters(coding).eq_ignore_ascii_case(wanted))?;
        Some(
            coding
                .split_once('=')
                .is_none_or(|(_, quality)| quality.trim().parse() != Ok(0.0)),
        )
    };
    accepts("gzip").or_else(|| accepts("*")).unwrap_or(false)
}

struct CompressedBody {
    input: Body,
    /// The encoder, until the input ends. It writes to memory, which cannot fail.
    encoder: Option<GzEncoder<Vec<u8>>>,
    trailers: Option<Headers>,
}

impl BodySource for CompressedBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        let Some(mut encoder) = self.encoder.take() else {
            return Poll::Ready(Ok(self.trailers.take().map(Chunk::Trailers)));
        };

        let mut consumed = 0;
        while consumed < BATCH_BYTES {
            match self.input.poll_next(cx)? {
                Poll::Ready(Some(Chunk::Data(data))) => {
                    consumed += data.len();
                    let _ = encoder.write_all(&data);
                }
                Poll::Ready(Some(Chunk::Trailers(trailers))) => self.trailers = Some(trailers),
                Poll::Ready(None) => {
                    return Poll::Ready(Ok(Some(Chunk::Data(
                        encoder.finish().unwrap_or_default().into(),
                    ))));
                }
                Poll::Pending if consumed == 0 => {
                    self.encoder = Some(encoder);
                    return Poll::Pending;
                }
                Poll::Pending => break,
            }
        }

        // Flush whenever the input pauses, so that a stream of events is not delayed.
        let _ = encoder.flush();
        let output = std::mem::take(encoder.get_mut());
        self.encoder = Some(encoder);
        Poll::Ready(Ok(Some(Chunk::Data(output.into()))))
    }
}
