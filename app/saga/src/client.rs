//! The requests of the client, and their repetition on other nodes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use diwan_core_http::client::{self as http, Limits, Origin, ReusePolicy};
use diwan_core_http::{Method, header};
use diwan_core_net::ClientTls;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{Saga, SagaError, SignalOutcome, Start};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time after which the client leaves an unresponsive node for the next one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const REUSE: ReusePolicy = ReusePolicy {
    idle_timeout: Duration::from_secs(20),
    needs_keep_alive_header: false,
};

/// A client for the saga API. Clones share their connections.
///
/// It uses one node until that node is unavailable, and then tries the others in turn. Requests
/// carry the caller's trace context, so a saga's calls belong to the trace that started it.
#[derive(Clone)]
#[must_use]
pub struct Client {
    http: http::Client,
    nodes: Arc<[Origin]>,
    /// The position in `nodes` at which the next request starts.
    preferred_node: Arc<AtomicUsize>,
    authorization: Option<String>,
    tenant: String,
    timeout: Duration,
}

struct Request {
    method: Method,
    path: String,
    body: Bytes,
    /// The time for which the node may delay its response.
    wait: Duration,
}

/// The body of a start. `params` is serialised only once, which keeps the digits of its numbers.
#[derive(Serialize)]
struct StartBody<'a, Params> {
    id: &'a str,
    machine: &'a str,
    tenant: &'a str,
    business_key: Option<&'a str>,
    params: Params,
    wait_ms: u128,
}

#[derive(Deserialize)]
struct SignalReceipt {
    outcome: SignalOutcome,
}

impl Client {
    /// Creates a client for the nodes' `saga.listen` addresses, each given as `HOST:PORT` or
    /// `https://HOST:PORT`. It connects when it sends the first request.
    /// # Errors
    /// [`SagaError::InvalidAddress`] if there is no address, or if one is malformed or has a path.
    pub fn new(nodes: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, SagaError> {
        let parsed = nodes.into_iter().map(|node| parse_address(node.as_ref()));
        let nodes = parsed.collect::<Result<Arc<[Origin]>, _>>()?;
        if nodes.is_empty() {
            return Err(SagaError::InvalidAddress("the list is empty".to_owned()));
        }

        Ok(Self {
            http: http::Client::default().with_reuse(REUSE),
            nodes,
            preferred_node: Arc::default(),
            authorization: None,
            tenant: String::new(),
            timeout: DEFAULT_TIMEOUT,
        })
    }

    /// Logs in with HTTP Basic authentication, for nodes with `saga.login` or `saga.users_file`.
    /// [`Self::get`] needs the role `viewer`, and the other requests need `operator`.
    pub fn with_login(mut self, user: &str, password: &str) -> Self {
        let credentials = STANDARD.encode(format!("{user}:{password}"));
        self.authorization = Some(format!("Basic {credentials}"));
        self
    }

    /// Selects the tenant of definitions, new sagas and business keys. The default is empty.
    pub fn with_tenant(mut self, tenant: impl Into<String>) -> Self {
        self.tenant = tenant.into();
        self
    }

    /// Sets the time after which a request is no longer repeated. The default is 30 s. An attempt
    /// may also use the time of [`Start::with_wait`], and 2 s to connect.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Verifies `https` nodes with the authorities of `tls` instead of the system's, and presents
    /// its client certificate. A node's certificate must be valid for the host in its address.
    pub fn with_tls(mut self, tls: ClientTls) -> Self {
        // A new pool keeps out the connections that clones have verified in another way.
        self.http = http::Client::default().with_reuse(REUSE).with_trust(tls);
        self
    }

    /// Stores a definition in Seata's state language. Running sagas keep their version.
    /// # Errors
    /// [`SagaError::Conflict`] if the definition does not load.
    pub async fn define(&self, definition: &str) -> Result<(), SagaError> {
        let path = format!("/saga/v1/machines?tenant={}", percent_encode(&self.tenant));
        let request = Request::new(Method::POST, path, definition.as_bytes().to_vec());
        self.send(request).await.map(drop)
    }

    /// Starts a saga whose variables are the fields of `params`. Repeating the call with the same
    /// arguments returns the first saga, for as long as the nodes remember its ID.
    /// # Errors
    /// [`SagaError::Conflict`] if the definition is unknown, or if another saga has the ID or the
    /// business key. [`SagaError::InvalidRequest`] if `params` is not a struct or a map.
    pub async fn start(
        &self,
        start: &Start,
        params: &(impl Serialize + ?Sized),
    ) -> Result<Saga, SagaError> {
        let body = to_json(&StartBody {
            id: &start.id,
            machine: &start.definition,
            tenant: &self.tenant,
            business_key: start.business_key.as_deref(),
            params,
            wait_ms: start.wait.as_millis(),
        })?;
        let request = Request {
            wait: start.wait,
            ..Request::new(Method::POST, "/saga/v1/sagas".to_owned(), body)
        };
        from_json(&self.send(request).await?)
    }

    /// Returns a saga, or `None` if it is neither live nor in the archive of the responding node.
    /// To learn the outcome of a start for certain, repeat the start.
    /// # Errors
    /// The request is denied, or no node is available.
    pub async fn get(&self, id: &str) -> Result<Option<Saga>, SagaError> {
        let path = format!("/saga/v1/sagas/{}", percent_encode(id));
        match self.send(Request::new(Method::GET, path, Vec::new())).await {
            Ok(body) => from_json(&body).map(Some),
            Err(SagaError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends the signal `name` to the saga with this ID. The value may have up to 64 KiB as JSON.
    /// # Errors
    /// [`SagaError::NotFound`] if the saga or the signal does not exist, and
    /// [`SagaError::Conflict`] if the saga can no longer reach a state that waits for the signal.
    pub async fn signal(
        &self,
        id: &str,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<SignalOutcome, SagaError> {
        let body = to_json(value)?;
        self.send_signal("id", id, name, body).await
    }

    /// Like [`Self::signal`], but selects the saga by its business key in the client's tenant.
    /// # Errors
    /// The errors are those of [`Self::signal`].
    pub async fn signal_by_business_key(
        &self,
        business_key: &str,
        name: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<SignalOutcome, SagaError> {
        let body = to_json(value)?;
        self.send_signal("business_key", business_key, name, body)
            .await
    }

    async fn send_signal(
        &self,
        name_kind: &str,
        saga: &str,
        signal: &str,
        body: Vec<u8>,
    ) -> Result<SignalOutcome, SagaError> {
        let path = format!(
            "/saga/v1/sagas/{}/signals/{}?by={name_kind}&tenant={}",
            percent_encode(saga),
            percent_encode(signal),
            percent_encode(&self.tenant)
        );
        let response = self.send(Request::new(Method::POST, path, body)).await?;
        from_json(&response).map(|receipt: SignalReceipt| receipt.outcome)
    }

    /// Returns the body of a successful response.
    async fn send(&self, request: Request) -> Result<Bytes, SagaError> {
        let exchange = Box::pin(self.send_with_retries(&request));
        if diwan_app_trace::current().is_none() {
            return exchange.await;
        }

        // A receiver derives its span's ID from the sender's, so each request needs its own span.
        let name = format!("HTTP {}", request.method);
        let has_failed =
            |result: &Result<_, _>| !matches!(result, Ok(_) | Err(SagaError::NotFound(_)));
        diwan_app_trace::traced(name, exchange, has_failed).await
    }

    async fn send_with_retries(&self, request: &Request) -> Result<Bytes, SagaError> {
        let started = Instant::now();
        let remaining = || self.timeout.saturating_sub(started.elapsed());
        let mut node = self.preferred_node.load(Relaxed);
        let mut backoff = BACKOFF_MIN;

        loop {
            let timeout = remaining().min(ATTEMPT_TIMEOUT) + request.wait;
            let result = self.send_once(&self.nodes[node], request, timeout).await;
            if !matches!(result, Err(SagaError::Unavailable(_))) {
                return result;
            }

            node = (node + 1) % self.nodes.len();
            self.preferred_node.store(node, Relaxed);
            if remaining() <= backoff {
                return result;
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    async fn send_once(
        &self,
        node: &Origin,
        request: &Request,
        timeout: Duration,
    ) -> Result<Bytes, SagaError> {
        let mut head = diwan_core_http::Request::builder()
            .method(&request.method)
            .uri(&request.path)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = &self.authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        let span = diwan_app_trace::current();
        for (name, value) in span.iter().flat_map(|span| span.to_http()) {
            head = head.header(name, value);
        }

        let address = node.address();
        let limits = Limits::new(timeout, RESPONSE_BYTES_MAX).with_connect_timeout(CONNECT_TIMEOUT);
        let exchange = self.http.send(node, head, request.body.clone(), limits);
        let response = exchange.await.map_err(|error| match error {
            http::Error::Request(_) => SagaError::InvalidRequest(error.to_string()),
            http::Error::TooLarge(_) => SagaError::InvalidResponse(format!("{address}: {error}")),
            _ => SagaError::Unavailable(format!("{address}: {error}")),
        })?;

        let status = response.status();
        if status.is_success() {
            Ok(response.into_body())
        } else {
            Err(SagaError::from_response(address, status, response.body()))
        }
    }
}

/// Omits the password.
impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Client")
            .field("nodes", &self.nodes)
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

impl Request {
    fn new(method: Method, path: String, body: Vec<u8>) -> Self {
        Self {
            method,
            path,
            body: body.into(),
            wait: Duration::ZERO,
        }
    }
}

fn parse_address(address: &str) -> Result<Origin, SagaError> {
    match Origin::parse(address) {
        Ok((origin, path)) if path == "/" => Ok(origin),
        Ok(_) => Err(SagaError::InvalidAddress(format!(
            "{address:?} must not have a path"
        ))),
        Err(error) => Err(SagaError::InvalidAddress(error.to_string())),
    }
}

/// Encodes a path segment or the value of a query parameter.
fn percent_encode(text: &str) -> PercentEncode<'_> {
    const ESCAPED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, ESCAPED)
}

fn to_json(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, SagaError> {
    serde_json::to_vec(value).map_err(|error| SagaError::InvalidRequest(error.to_string()))
}

fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, SagaError> {
    serde_json::from_slice(body).map_err(|error| SagaError::InvalidResponse(error.to_string()))
}
