use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use diwan_core_http::{Method, Request, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Callers that need a shorter timeout apply their own.
const LIMITS: Limits = Limits::new(Duration::from_secs(600), 64 << 20);
const REUSE: ReusePolicy = ReusePolicy {
    idle_timeout: Duration::from_secs(60),
    needs_keep_alive_header: false,
};

/// A JSON client for one server. It keeps its connection open.
pub(crate) struct JsonClient {
    origin: Origin,
    client: Client,
}

impl JsonClient {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        Self {
            origin: Origin::plain(addr),
            client: Client::default().with_reuse(REUSE),
        }
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> io::Result<(StatusCode, T)> {
        let body = serde_json::to_vec(body)?;
        self.send(Method::POST, path, body).await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&mut self, path: &str) -> io::Result<T> {
        self.send(Method::GET, path, Vec::new())
            .await
            .map(|(_, response)| response)
    }

    pub(crate) async fn put<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> io::Result<(StatusCode, T)> {
        let body = serde_json::to_vec(body)?;
        self.send(Method::PUT, path, body).await
    }

    async fn send<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> io::Result<(StatusCode, T)> {
        let (status, body) = self.request_raw(method, path, body).await?;
        let response = serde_json::from_slice(&body).map_err(|error| {
            io::Error::other(format!(
                "{status}: {error}: {}",
                String::from_utf8_lossy(&body)
            ))
        })?;
        Ok((status, response))
    }

    /// Sends a request and returns the status and the raw body.
    pub(crate) async fn request_raw(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> io::Result<(StatusCode, Bytes)> {
        if diwan::trace::current().is_none() {
            return self.exchange(method, path, body).await;
        }

        // A receiver derives its span's ID from the sender's, so each request needs its own span.
        let name = format!("HTTP {method}");
        diwan::trace::traced(name, self.exchange(method, path, body), Result::is_err).await
    }

    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> io::Result<(StatusCode, Bytes)> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", "application/json");
        for (name, value) in diwan::trace::current()
            .iter()
            .flat_map(|span| span.to_http())
        {
            request = request.header(name, value);
        }

        let response = self
            .client
            .send(&self.origin, request, body.into(), LIMITS)
            .await?;
        Ok((response.status(), response.into_body()))
    }
}
