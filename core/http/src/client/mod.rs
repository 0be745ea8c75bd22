//! An HTTP/1 client with timeouts, a limit on response size, TLS and optional connection reuse.
//!
//! It follows no redirects and repeats no request. [`Error::was_not_sent`] tells a caller whether a
//! repetition is safe.

mod connection;
mod origin;
mod pool;
mod proxy;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
#[cfg(feature = "client-tls")]
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
#[cfg(feature = "client-tls")]
use diwan_core_net::ClientTls;
use hyper::header::{CONTENT_LENGTH, HOST};
use hyper::http::request::Builder;
use hyper::{Method, Request, Response};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use connection::Body;
use connection::Connection;
pub use origin::{Origin, UrlError};
use pool::Pool;
pub use pool::ReusePolicy;
pub use proxy::Proxy;

/// The reason why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The path or a header is invalid.
    #[error(transparent)]
    Request(#[from] hyper::http::Error),
    /// The name was not resolved, or the TCP connection failed.
    #[error(transparent)]
    Connect(io::Error),
    #[error("no connection within {0:?}")]
    ConnectTimeout(Duration),
    /// There are no certificate authorities with which to verify the server.
    #[error("{0}")]
    NoAuthorities(String),
    /// The server is not trusted or does not support TLS.
    #[error(transparent)]
    Handshake(io::Error),
    /// The connection closed before any part of the request was written.
    #[error(transparent)]
    Closed(hyper::Error),
    /// The connection failed after the request was started, or the response is not HTTP.
    #[error(transparent)]
    Response(hyper::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("response too large: the limit is {0} bytes")]
    TooLarge(usize),
}

impl Error {
    /// Returns true if the server certainly has not received the request.
    pub fn was_not_sent(&self) -> bool {
        !matches!(
            self,
            Self::Response(_) | Self::Timeout(_) | Self::TooLarge(_)
        )
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Connect(error) => error,
            Error::ConnectTimeout(_) | Error::Timeout(_) => {
                Self::new(io::ErrorKind::TimedOut, error)
            }
            error => Self::other(error),
        }
    }
}

/// The limits of one request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time for name resolution, TCP and TLS. If it is `None`, these count towards `timeout`.
    pub connect_timeout: Option<Duration>,
    /// Time for sending the request and receiving the whole response.
    pub timeout: Duration,
    /// Maximum size of the response body.
    pub response_bytes_max: usize,
}

impl Limits {
    /// Returns limits with one timeout for the whole exchange, including the connection.
    pub const fn new(timeout: Duration, response_bytes_max: usize) -> Self {
        Self {
            connect_timeout: None,
            timeout,
            response_bytes_max,
        }
    }

    /// Gives the connection a timeout of its own.
    #[must_use]
    pub const fn with_connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }
}

/// An HTTP client. Clones share their idle connections.
///
/// By default it opens a connection for each request and trusts the system's authorities.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pool: Option<Arc<Pool>>,
    title_case_headers: bool,
    proxy: Option<Arc<Proxy>>,
    /// The name that a certificate must have instead of the host of the URL.
    #[cfg(feature = "client-tls")]
    server_name: Option<Arc<str>>,
    /// The system's authorities are loaded on first use.
    #[cfg(feature = "client-tls")]
    trust: Arc<OnceLock<Result<ClientTls, String>>>,
}

impl Client {
    /// Keeps connections open for further requests.
    #[must_use]
    pub fn with_reuse(mut self, reuse: ReusePolicy) -> Self {
        self.pool = Some(Arc::new(Pool::new(reuse)));
        self
    }

    /// Writes `Content-Length` instead of `content-length`, for servers that compare header names
    /// case-sensitively.
    #[must_use]
    pub fn with_title_case_headers(mut self) -> Self {
        self.title_case_headers = true;
        self
    }

    /// Sends all requests through `proxy`, if there is one.
    #[must_use]
    pub fn with_proxy(mut self, proxy: Option<Proxy>) -> Self {
        self.proxy = proxy.map(Arc::new);
        self
    }

    /// Verifies each server's certificate against `name`, if there is one.
    #[cfg(feature = "client-tls")]
    #[must_use]
    pub fn with_server_name(mut self, name: Option<&str>) -> Self {
        self.server_name = name.map(Arc::from);
        self
    }

    /// Trusts the authorities of `trust` instead of the system's.
    #[cfg(feature = "client-tls")]
    #[must_use]
    pub fn with_trust(mut self, trust: ClientTls) -> Self {
        self.trust = Arc::new(OnceLock::from(Ok(trust)));
        self
    }

    /// Sends a request and reads its whole response. The URI of `request` is a path with an
    /// optional query. `Host` and `Content-Length` are added if they are missing.
    /// # Errors
    /// There is no complete response within `limits`. An error status is not an error.
    pub async fn send(
        &self,
        origin: &Origin,
        request: Builder,
        body: Bytes,
        limits: Limits,
    ) -> Result<Response<Bytes>, Error> {
        let request = self.prepare_request(origin, request, body)?;

        let mut connection = match &self.pool {
            Some(pool) => pool.take(origin).await,
            None => None,
        };
        if let (None, Some(limit)) = (&connection, limits.connect_timeout) {
            let connected = Box::pin(timeout(limit, self.connect(origin))).await;
            connection = Some(connected.map_err(|_| Error::ConnectTimeout(limit))??);
        }

        let exchange = async {
            let connection = match connection {
                Some(connection) => connection,
                None => self.connect(origin).await?,
            };
            let (head, mut body) = connection.send(request).await?.into_parts();
            let bytes = body.read_to_end(limits.response_bytes_max).await?;
            if let Some(pool) = &self.pool {
                pool.put(origin, body.connection, &head.headers);
            }
            Ok(Response::from_parts(head, bytes))
        };

        let response = timeout(limits.timeout, exchange).await;
        response.map_err(|_| Error::Timeout(limits.timeout))?
    }

    /// Sends a request on a new connection and returns the response before its body has arrived.
    /// It applies no limits, because it is meant for downloads of unknown size and duration.
    /// # Errors
    /// There is no response.
    pub async fn stream(
        &self,
        origin: &Origin,
        request: Builder,
        body: Bytes,
    ) -> Result<Response<Body>, Error> {
        let request = self.prepare_request(origin, request, body)?;
        self.connect(origin).await?.send(request).await
    }

    fn prepare_request(
        &self,
        origin: &Origin,
        request: Builder,
        body: Bytes,
    ) -> Result<Request<Bytes>, Error> {
        let mut request = complete_request(origin, request, body)?;
        if let Some(proxy) = self.proxy.as_ref().filter(|_| !origin.is_tls()) {
            proxy.address_request(origin, &mut request)?;
        }
        Ok(request)
    }

    /// The box keeps the future of a request on an open connection small. Without it, each crate
    /// that sends a request would also compile the connections of hyper and rustls again.
    #[inline(never)]
    fn connect<'a>(
        &'a self,
        origin: &'a Origin,
    ) -> Pin<Box<dyn Future<Output = Result<Connection, Error>> + Send + 'a>> {
        Box::pin(self.open_connection(origin))
    }

    async fn open_connection(&self, origin: &Origin) -> Result<Connection, Error> {
        let address = self
            .proxy
            .as_ref()
            .map_or(origin.address(), |proxy| &proxy.address);
        let mut stream = TcpStream::connect(address).await.map_err(Error::Connect)?;
        let _ = stream.set_nodelay(true);

        if origin.is_tls() {
            if let Some(proxy) = &self.proxy {
                proxy
                    .open_tunnel(origin, &mut stream)
                    .await
                    .map_err(Error::Connect)?;
            }
            // The state of a handshake is large, and plaintext requests should not carry it.
            Box::pin(self.start_tls(origin, stream)).await
        } else {
            Connection::new(stream, self.title_case_headers).await
        }
    }

    #[cfg(feature = "client-tls")]
    async fn start_tls(&self, origin: &Origin, stream: TcpStream) -> Result<Connection, Error> {
        let load_system_roots =
            || ClientTls::from_system_roots("localhost").map_err(|reason| reason.to_string());
        let trust = self
            .trust
            .get_or_init(load_system_roots)
            .as_ref()
            .map_err(|reason| Error::NoAuthorities(reason.clone()))?;
        let tls = trust
            .to_server(self.server_name.as_deref().unwrap_or(origin.server_name()))
            .map_err(|error| Error::Connect(io::Error::other(error)))?;
        let stream = tls.connect(stream).await.map_err(Error::Handshake)?;
        Connection::new(stream, self.title_case_headers).await
    }

    #[cfg(not(feature = "client-tls"))]
    async fn start_tls(&self, _: &Origin, _: TcpStream) -> Result<Connection, Error> {
        Err(Error::NoAuthorities("this build has no TLS".to_owned()))
    }
}

/// Like [`Client::send`] on a new connection with title-case headers, but blocks the calling
/// thread. It does not need a Tokio runtime.
/// # Errors
/// There is no complete response within `limits`. An error status is not an error.
pub fn send_blocking(
    origin: &Origin,
    request: Builder,
    body: Bytes,
    limits: Limits,
) -> Result<Response<Bytes>, Error> {
    let send = move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().map_err(Error::Connect)?;
        let client = Client::default().with_title_case_headers();
        runtime.block_on(client.send(origin, request, body, limits))
    };

    if tokio::runtime::Handle::try_current().is_err() {
        return send();
    }

    // Tokio panics if a thread that already drives a runtime starts another one.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, send);
        let result = thread.map_err(Error::Connect)?.join();
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn complete_request(
    origin: &Origin,
    mut request: Builder,
    body: Bytes,
) -> Result<Request<Bytes>, Error> {
    let lacks = |request: &Builder, name| {
        let headers = request.headers_ref();
        headers.is_some_and(|headers| !headers.contains_key(name))
    };

    if lacks(&request, HOST) {
        request = request.header(HOST, origin.host_header());
    }
    // Hyper leaves out the length of an empty body, but some servers require it for a POST.
    let is_post = request.method_ref() == Some(&Method::POST);
    if is_post && body.is_empty() && lacks(&request, CONTENT_LENGTH) {
        request = request.header(CONTENT_LENGTH, 0);
    }
    Ok(request.body(body)?)
}
