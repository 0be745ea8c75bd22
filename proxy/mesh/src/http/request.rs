use std::borrow::Cow;
use std::net::SocketAddr;

use hyper::header::HOST;
use hyper::http::request::Parts;
use tokio::time::Instant;

use crate::request::Request;

/// View of an HTTP request head for routes and filters.
pub(super) struct HttpRequest<'a> {
    pub(super) parts: &'a Parts,
    pub(super) peer: SocketAddr,
    pub(super) moment: Instant,
    pub(super) body_bytes: u64,
}

impl Request for HttpRequest<'_> {
    fn authority(&self) -> Option<&str> {
        let authority = self
            .parts
            .uri
            .authority()
            .map(|authority| authority.as_str());
        authority.or_else(|| self.parts.headers.get(HOST)?.to_str().ok())
    }

    fn path(&self) -> Option<&str> {
        Some(self.parts.uri.path())
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        let value = self.parts.headers.get(name)?;
        Some(String::from_utf8_lossy(value.as_bytes()))
    }

    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn moment(&self) -> Instant {
        self.moment
    }

    fn body_bytes(&self) -> u64 {
        self.body_bytes
    }

    fn headers(&self) -> Vec<(String, String)> {
        let headers = self.parts.headers.iter();
        let headers = headers.map(|(name, value)| {
            (
                name.to_string(),
                String::from_utf8_lossy(value.as_bytes()).into_owned(),
            )
        });
        headers.collect()
    }

    fn target(&self) -> String {
        format!("{} {}", self.parts.method, self.parts.uri.path())
    }
}
