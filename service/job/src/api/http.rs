//! HTTP requests to executors and to the receivers of alarms.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{self, Error, Limits, Origin, ReusePolicy};
use diwan_core_http::{StatusCode, header, request};
use diwan_core_net::ClientTls;

use super::call_limiter::CallLimiter;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A TLS handshake needs several round trips.
const TLS_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Executors close idle connections after a few seconds. If that happened during a request, the
/// scheduler would not know whether the job runs.
const REUSE: ReusePolicy = ReusePolicy {
    idle_timeout: Duration::from_secs(1),
    needs_keep_alive_header: true,
};

/// The URL of an executor or a webhook is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct InvalidAddress(String);

/// The reason why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    /// The peer has not received the request.
    #[error("{0}")]
    NotSent(String),
    /// The peer may have received the request.
    #[error("{0}")]
    NoAnswer(String),
    /// A gateway in front of the peer has responded with a server error. It may have forwarded the
    /// request.
    #[error("{0}")]
    Gateway(String),
}

/// The URL of an executor or of a receiver of alarms.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    origin: Origin,
    /// The path and query, without a trailing slash.
    pub(super) path: String,
}

impl Endpoint {
    /// Parses an `http://` or `https://` URL. Some executors leave out the scheme.
    pub(super) fn new(address: &str) -> Result<Self, InvalidAddress> {
        let (origin, path) =
            Origin::parse(address).map_err(|error| InvalidAddress(error.to_string()))?;
        let path = path.trim_end_matches('/').to_owned();
        Ok(Self { origin, path })
    }
}

/// Sends JSON requests, with a limit on concurrent requests for each peer. It is cheap to clone.
#[derive(Clone)]
pub(super) struct HttpClient {
    shares: CallLimiter,
    http: client::Client,
    /// The number of failed TLS handshakes.
    pub(super) failed_handshakes: Arc<AtomicU64>,
}

impl HttpClient {
    /// Creates a client. Without `trust`, it trusts the system's authorities.
    pub(super) fn new(trust: Option<ClientTls>) -> Self {
        let mut http = client::Client::default().with_reuse(REUSE);
        if let Some(trust) = trust {
            http = http.with_trust(trust);
        }
        Self {
            shares: CallLimiter::default(),
            http,
            failed_handshakes: Arc::default(),
        }
    }

    /// Sends a request and reads a response of at most `bytes_max` bytes.
    pub(super) async fn exchange(
        &self,
        endpoint: &Endpoint,
        request: request::Builder,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), CallError> {
        let origin = &endpoint.origin;
        let host = endpoint.origin.address();
        let _permit = self.shares.acquire(host).await;

        let json = const { header::HeaderValue::from_static("application/json;charset=UTF-8") };
        let request = request.header(header::CONTENT_TYPE, json);

        let connect_timeout = if origin.is_tls() {
            TLS_CONNECT_TIMEOUT
        } else {
            CONNECT_TIMEOUT
        };
        let limits = Limits::new(RESPONSE_TIMEOUT, bytes_max).with_connect_timeout(connect_timeout);

        let error = match self.http.send(origin, request, body.into(), limits).await {
            Ok(response) => return Ok((response.status(), response.into_body())),
            Err(error) => error,
        };

        if let Error::Handshake(_) = error {
            self.failed_handshakes.fetch_add(1, Relaxed);
        }
        let message = format!("{host}: {error}");
        Err(match error {
            Error::NoAuthorities(_) => CallError::NotSent(format!("{message}; set job.ca_file")),
            _ if error.was_not_sent() => CallError::NotSent(message),
            _ => CallError::NoAnswer(message),
        })
    }
}
