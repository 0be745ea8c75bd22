//! Connects `object_store` to Diwan's HTTP client.

use std::time::Duration;

use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

/// No request transfers more than one part of an object.
const LIMITS: Limits =
    Limits::new(Duration::from_secs(30), 64 << 20).with_connect_timeout(Duration::from_secs(3));

#[derive(Clone, Debug)]
pub(crate) struct HttpTransport(Client);

impl Default for HttpTransport {
    fn default() -> Self {
        Self(Client::default().with_reuse(ReusePolicy {
            // Amazon S3 closes a connection after 20 s without a request.
            idle_timeout: Duration::from_secs(10),
            needs_keep_alive_header: false,
        }))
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
        let url = Origin::parse(&head.uri.to_string());
        let (origin, path) =
            url.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;

        let mut request = http::Request::builder().method(head.method).uri(path);
        if let Some(headers) = request.headers_mut() {
            *headers = head.headers;
        }

        let body = body.collect().await?.to_bytes();
        match self.0.send(&origin, request, body, LIMITS).await {
            Ok(response) => Ok(response.map(Into::into)),
            // The kind tells `object_store` whether it may repeat a request that is not idempotent.
            Err(error) if error.was_not_sent() => {
                Err(HttpError::new(HttpErrorKind::Connect, error))
            }
            Err(error) => Err(HttpError::new(HttpErrorKind::Interrupted, error)),
        }
    }
}
