//! HTTP messages, independent of the version on the wire.

use bytes::Bytes;
use hyper::Method;

use super::Body;
use crate::config::HttpVersion;
use crate::failure::Failure;
use crate::headers::Headers;

/// A request without its body. The authority is always in the `Host` header.
#[derive(Clone, Debug)]
pub(crate) struct RequestHead {
    pub(crate) method: Method,
    /// The path and the query, as the caller sent them.
    pub(crate) target: String,
    pub(crate) version: HttpVersion,
    pub(crate) headers: Headers,
    /// Whether this is a WebSocket handshake. It has its HTTP/1 form in both versions, and 101 accepts it.
    pub(crate) is_websocket: bool,
}

impl RequestHead {
    pub(crate) fn new(method: Method, target: impl Into<String>, version: HttpVersion) -> Self {
        Self {
            method,
            target: target.into(),
            version,
            headers: Headers::default(),
            is_websocket: false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The reason phrase of HTTP/1, if it is not the usual one.
    pub(crate) reason: Option<Box<str>>,
    pub(crate) headers: Headers,
    pub(crate) body: Body,
}

/// A response that has been read completely.
#[derive(Debug, Default)]
pub(crate) struct BufferedResponse {
    pub(crate) status: u16,
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
    pub(crate) trailers: Headers,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            reason: None,
            headers: [("content-type", content_type)].into_iter().collect(),
            body: Body::full(body),
        }
    }

    pub(crate) async fn collect(mut self, bytes_max: usize) -> Result<BufferedResponse, Failure> {
        let (body, trailers) = self.body.collect(bytes_max).await?;
        Ok(BufferedResponse {
            status: self.status,
            headers: self.headers,
            body,
            trailers,
        })
    }
}

/// Returns whether a response has a body (RFC 9112, 6.3).
pub(super) fn has_body(method: &Method, status: u16) -> bool {
    method != Method::HEAD && !matches!(status, 100..200 | 204 | 304)
}

/// Returns whether a header concerns only one connection (RFC 9110, 7.6.1). `TE: trailers` is
/// forwarded, because gRPC servers require it.
pub(super) fn is_hop_by_hop(name: &[u8], value: &[u8]) -> bool {
    let is_named = |wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
    [
        "connection",
        "keep-alive",
        "proxy-connection",
        "transfer-encoding",
        "upgrade",
    ]
    .into_iter()
    .any(is_named)
        || is_named("te") && value != b"trailers"
}
