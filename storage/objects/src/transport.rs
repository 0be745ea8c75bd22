//! Connects `object_store` to Diwan's HTTP client, and repeats requests during an outage.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use http::{Response, StatusCode};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;

use crate::proxy::proxy_for;

/// No request transfers more than one part of an object.
const LIMITS: Limits =
    Limits::new(Duration::from_secs(30), 64 << 20).with_connect_timeout(Duration::from_secs(3));
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Receives the reason for each repetition of a request.
pub type RetryObserver = fn(&str);

#[derive(Clone, Debug)]
pub(crate) struct HttpTransport {
    client: Client,
    retry_period: Duration,
    on_retry: Option<RetryObserver>,
}

impl Default for HttpTransport {
    fn default() -> Self {
        Self::new(Duration::ZERO, None)
    }
}

impl HttpTransport {
    pub(crate) fn new(retry_period: Duration, on_retry: Option<RetryObserver>) -> Self {
        Self {
            client: Client::default().with_reuse(ReusePolicy {
                // Amazon S3 closes a connection after 20 s without a request.
                idle_timeout: Duration::from_secs(10),
                needs_keep_alive_header: false,
            }),
            retry_period,
            on_retry,
        }
    }
}

impl HttpConnector for HttpTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for HttpTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let (origin, path) = Origin::parse(&head.uri.to_string())
            .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let proxy = proxy_for(&origin, &|name| std::env::var(name).ok())
            .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let client = self.client.clone().with_proxy(proxy);
        let body = body.collect().await?.to_bytes();

        let started = Instant::now();
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let mut request = http::Request::builder().method(&head.method).uri(&path);
            if let Some(headers) = request.headers_mut() {
                headers.clone_from(&head.headers);
            }
            let result = client.send(&origin, request, body.clone(), LIMITS).await;
            let has_responded = note_response(&origin, result.is_ok());

            // No request of this client has a condition, so each one can be repeated.
            let retry_reason = match &result {
                Ok(response) => is_transient(response).then(|| response.status().to_string()),
                Err(error) => has_responded.then(|| error.to_string()),
            };
            let Some(reason) = retry_reason.filter(|_| started.elapsed() < self.retry_period)
            else {
                return result
                    .map(|response| response.map(Into::into))
                    .map_err(|error| {
                        // The kind tells `object_store` whether it may repeat the request.
                        let kind = if error.was_not_sent() {
                            HttpErrorKind::Connect
                        } else {
                            HttpErrorKind::Interrupted
                        };
                        HttpError::new(kind, error)
                    });
            };

            if let Some(on_retry) = self.on_retry {
                on_retry(&format!("{}: {reason}", origin.address()));
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }
}

/// Returns whether a server has ever responded to this process. Until then, its address may simply
/// be wrong.
fn note_response(origin: &Origin, is_response: bool) -> bool {
    static RESPONSIVE: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

    let mut responsive = RESPONSIVE.lock();
    let has_responded = responsive.contains(origin.address());
    if is_response && !has_responded {
        responsive.insert(origin.address().to_owned());
    }
    has_responded
}

/// Returns whether Amazon's documentation asks the client to repeat the request.
fn is_transient(response: &Response<Bytes>) -> bool {
    match response.status() {
        StatusCode::NOT_IMPLEMENTED => false,
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::BAD_REQUEST | StatusCode::CONFLICT => {
            let body = String::from_utf8_lossy(response.body());
            body.contains(">RequestTimeout<") || body.contains(">OperationAborted<")
        }
        status => status.is_server_error(),
    }
}
