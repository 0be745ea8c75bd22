//! HTTP/2 connections to hosts, which all callers of a worker share.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use diwan_core_http2::Receiver;
use h2::Reason;
use h2::client::{Builder, SendRequest};
use h2::ext::Protocol;
use hyper::http::uri::{PathAndQuery, Scheme};
use hyper::{Method, Uri, Version};
use sha1::{Digest as _, Sha1};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::WEBSOCKET;
use super::stream::{
    IncomingBody, SMALL_FRAME_BYTES_MAX, allocate_headers, append_fields, send_body, to_failure,
    to_header_map,
};
use crate::cluster::{Cluster, Host, Lifetime, SHARED_DEAD_TIMEOUT};
use crate::failure::{Cause, Failure};
use crate::http::message::has_body;
use crate::http::pool::{
    ConnectError, IDLE_TIMEOUT_DEFAULT, RequestError, acquire_pending_permit, connect_to_host,
};
use crate::http::upload::Upload;
use crate::http::{Body, BodySource, HEAD_BYTES_MAX, NextChunk, RequestHead, Response};
use crate::route::path;
use crate::worker::Worker;

/// Maximum unforwarded data of one response, in bytes.
const STREAM_WINDOW: u32 = 4 << 20;
/// Maximum number of streams on one connection. The connection's window covers all their windows,
/// so callers that do not read cannot stall the others.
const STREAMS_MAX: usize = 500;
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * (STREAMS_MAX as u32 + 1);

/// Time for which a connection gets no new stream after it has refused one. gRPC servers count a
/// stream against their limit for a moment after its end, so an immediate retry would be refused
/// again.
const REFUSED_STREAM_BACKOFF: Duration = Duration::from_millis(100);

/// The HTTP/2 connections of a worker, by host ID.
#[derive(Default)]
pub(in crate::http) struct SharedConnections(
    RefCell<HashMap<usize, HostConnections, foldhash::fast::RandomState>>,
);

#[derive(Default)]
struct HostConnections {
    connections: Vec<Rc<Connection>>,
    /// The result of the connection attempt in progress, for which all requests without a slot
    /// wait.
    dialing: Option<watch::Receiver<Option<Result<(), ConnectError>>>>,
}

/// A connection. Each reference besides the pool's is a [`StreamSlot`].
struct Connection {
    sender: RefCell<SendRequest<Bytes>>,
    host: Arc<Host>,
    lifetime: Lifetime,
    /// The time at which the host last refused a stream.
    last_refused_at: Cell<Option<Instant>>,
}

impl Connection {
    /// Returns whether the connection accepts new streams, which ends with GOAWAY.
    fn is_open(&self) -> bool {
        let ready = self
            .sender
            .borrow_mut()
            .poll_ready(&mut Context::from_waker(Waker::noop()));
        !matches!(ready, Poll::Ready(Err(_))) && !self.host.is_removed()
    }

    fn is_over(&self, now: Instant) -> bool {
        self.lifetime.is_over(&self.host, now, IDLE_TIMEOUT_DEFAULT)
    }

    fn has_capacity(self: &Rc<Self>) -> bool {
        self.last_refused_at
            .get()
            .is_none_or(|time| time.elapsed() >= REFUSED_STREAM_BACKOFF)
            && Rc::strong_count(self)
                <= self
                    .sender
                    .borrow()
                    .current_max_send_streams()
                    .min(STREAMS_MAX)
    }
}

impl SharedConnections {
    /// Drops the connections that take no further stream. Each closes after its last response.
    pub(in crate::http) fn sweep(&self, now: Instant) {
        self.0.borrow_mut().retain(|_, host_connections| {
            host_connections.connections.retain(|connection| {
                if Rc::strong_count(connection) > 1 {
                    connection.lifetime.mark_busy(now);
                }
                connection.is_open() && !connection.is_over(now)
            });
            !host_connections.connections.is_empty() || host_connections.dialing.is_some()
        });
    }
}

/// One of the streams that a connection allows.
pub(in crate::http) struct StreamSlot(Rc<Connection>);

impl StreamSlot {
    /// Takes a slot, on a new connection if the others have reached the host's limit.
    pub(in crate::http) async fn acquire(
        worker: &Rc<Worker>,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        now: Instant,
    ) -> Result<Self, ConnectError> {
        loop {
            let mut dialing = {
                let mut by_host = worker.http.http2.0.borrow_mut();
                let host_connections = by_host.entry(host.id).or_default();
                if let Some(connection) = host_connections.connections.iter().find(|connection| {
                    connection.has_capacity() && connection.is_open() && !connection.is_over(now)
                }) {
                    connection.lifetime.set_policy(cluster.pool_policy);
                    connection.lifetime.mark_busy(now);
                    return Ok(Self(connection.clone()));
                }

                let start_dialing = || {
                    let (result, dialing) = watch::channel(None);
                    tokio::task::spawn_local(add_connection(
                        worker.clone(),
                        cluster.clone(),
                        host.clone(),
                        result,
                    ));
                    dialing
                };
                host_connections
                    .dialing
                    .get_or_insert_with(start_dialing)
                    .clone()
            };

            let _waiting = acquire_pending_permit(cluster)?;
            let result = dialing
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|result| result.clone());
            result
                .unwrap_or_else(|| Err(ConnectError::Failed("the proxy is stopping".to_owned())))?;
        }
    }

    pub(in crate::http) async fn send(
        self,
        request: &RequestHead,
        mut body: Body,
    ) -> Result<Response, RequestError> {
        // A clone has no pending stream, so it is always ready.
        let mut sender = self.0.sender.borrow().clone();
        if request.is_websocket && !sender.is_extended_connect_protocol_enabled() {
            return Err(RequestError::lost(
                "the host does not support WebSockets over HTTP/2",
            ));
        }

        let head = build_request_head(request, &self.0.host, body.length()).ok_or_else(|| {
            RequestError::Request(Failure::new(
                Cause::Codec,
                "the host name or the path is not valid in HTTP/2",
            ))
        })?;

        let has_ended = body.is_finished();
        let (mut pending, stream) = sender
            .send_request(head, has_ended)
            .map_err(|_| RequestError::Refused)?;
        let mut transfer = (!has_ended)
            .then_some(async move { send_body(stream, &mut body, Reason::CANCEL).await });

        // The frames of a WebSocket wait until the host has accepted the handshake.
        let mut upload = match transfer.take_if(|_| !request.is_websocket) {
            Some(transfer) => Upload::start(transfer)
                .await
                .map_err(RequestError::Request)?,
            None => Upload::default(),
        };

        let received = poll_fn(|cx| match upload.poll_failure(cx) {
            Poll::Ready(failure) => Poll::Ready(Err(RequestError::Request(failure))),
            Poll::Pending => Pin::new(&mut pending)
                .poll(cx)
                .map_err(|error| to_request_error(&error)),
        });
        let received = received.await;
        if matches!(received, Err(RequestError::Refused)) {
            self.0.last_refused_at.set(Some(Instant::now()));
        }

        let (parts, stream) = received?.into_parts();
        let mut response = Response {
            status: parts.status.as_u16(),
            headers: allocate_headers(&parts.headers),
            ..Response::default()
        };
        append_fields(&mut response.headers, &parts.headers);

        if let Some(transfer) = transfer.filter(|_| parts.status.is_success()) {
            upload = Upload::websocket(transfer);
            accept_websocket(request, &mut response);
        }

        if !stream.is_end_stream()
            && (response.status == 101 || has_body(&request.method, response.status))
        {
            let source = ResponseBody {
                incoming: IncomingBody {
                    stream: Receiver::new(stream),
                    cause: Cause::Lost,
                },
                upload,
                _slot: self,
            };
            response.body = Body::streaming(source, response.headers.number("content-length"));
        }
        Ok(response)
    }
}

/// A host has not processed a stream that it refuses, or that is beyond the last one in its GOAWAY
/// (RFC 9113, 8.7).
fn to_request_error(error: &h2::Error) -> RequestError {
    let unprocessed = if error.is_go_away() {
        Reason::NO_ERROR
    } else {
        Reason::REFUSED_STREAM
    };
    if error.is_remote() && error.reason() == Some(unprocessed) {
        RequestError::Refused
    } else {
        RequestError::Host(to_failure(error, Cause::Lost))
    }
}

/// Converts a request head to HTTP/2. `length` is the size of the body, if known. Returns `None` if
/// the authority or the target is invalid.
fn build_request_head(
    request: &RequestHead,
    host: &Host,
    length: Option<u64>,
) -> Option<hyper::Request<()>> {
    // The path of a Unix socket is not a valid authority.
    let default_authority = if host.address.contains('/') {
        "localhost"
    } else {
        &host.address
    };
    let authority = request
        .headers
        .get("host")
        .filter(|name| !name.is_empty())
        .unwrap_or(default_authority.as_bytes());

    // HTTP/1 callers may send characters that `h2` accepts only in encoded form.
    let target = PathAndQuery::try_from(&request.target)
        .or_else(|_| PathAndQuery::try_from(&*path::encode_target(&request.target)))
        .ok()?;
    let scheme = if host.tls.is_some() {
        Scheme::HTTPS
    } else {
        Scheme::HTTP
    };

    let mut head = hyper::Request::new(());
    *head.uri_mut() = Uri::builder()
        .scheme(scheme)
        .authority(authority)
        .path_and_query(target)
        .build()
        .ok()?;
    *head.version_mut() = Version::HTTP_2;
    *head.method_mut() = request.method.clone();
    *head.headers_mut() = to_header_map(&request.headers, length, &["host", "sec-websocket-key"]);

    // HTTP/2 opens a WebSocket with an extended CONNECT (RFC 8441).
    if request.is_websocket {
        *head.method_mut() = Method::CONNECT;
        head.extensions_mut()
            .insert(Protocol::from_static(WEBSOCKET));
    }
    Some(head)
}

/// Gives a response the form with which HTTP/1 accepts a handshake (RFC 6455, 4.2.2).
fn accept_websocket(request: &RequestHead, response: &mut Response) {
    let key = request.headers.get("sec-websocket-key").unwrap_or_default();
    let digest = Sha1::digest([key, b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"].concat());
    response.status = 101;
    response.headers.set(
        "sec-websocket-accept",
        base64::engine::general_purpose::STANDARD.encode(digest),
    );
}

struct ResponseBody {
    incoming: IncomingBody,
    upload: Upload,
    _slot: StreamSlot,
}

impl BodySource for ResponseBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        match self.upload.poll_failure(cx) {
            Poll::Ready(failure) => Poll::Ready(Err(failure)),
            Poll::Pending => self.incoming.poll_next(cx),
        }
    }

    fn is_finished(&self) -> bool {
        self.incoming.is_finished()
    }
}

/// Opens a connection, adds it to the pool, and drives it until it closes.
async fn add_connection(
    worker: Rc<Worker>,
    cluster: Arc<Cluster>,
    host: Arc<Host>,
    result: watch::Sender<Option<Result<(), ConnectError>>>,
) {
    let handshake_error = |reason: &dyn std::fmt::Display| {
        ConnectError::Failed(format!(
            "HTTP/2 handshake: {reason}; if the host has only HTTP/1, set upstream_protocol to Http1"
        ))
    };

    let connect = async {
        let (socket, open) = connect_to_host(&cluster, &host, &[b"h2"]).await?;
        socket.close_if_dead_for(SHARED_DEAD_TIMEOUT);
        let handshake = Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .data_frame_budget(SMALL_FRAME_BYTES_MAX)
            .enable_push(false)
            .initial_max_send_streams(0)
            .handshake::<_, Bytes>(socket);
        let (sender, mut driver) = handshake.await.map_err(|error| handshake_error(&error))?;

        // The host's limit of streams is known only with its settings.
        let settings = poll_fn(|cx| match Pin::new(&mut driver).poll(cx) {
            Poll::Ready(Ok(())) => Poll::Ready(Err(handshake_error(&"the connection was closed"))),
            Poll::Ready(Err(error)) => Poll::Ready(Err(handshake_error(&error))),
            Poll::Pending if driver.max_concurrent_send_streams() > 0 => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        });
        timeout(cluster.connect_timeout, settings)
            .await
            .map_err(|_| handshake_error(&"the host sent no settings"))??;

        let connection = Connection {
            sender: RefCell::new(sender),
            host: host.clone(),
            lifetime: Lifetime::start(cluster.pool_policy),
            last_refused_at: Cell::new(None),
        };
        if !connection.is_open() {
            return Err(handshake_error(&"the host is going away"));
        }
        Ok((connection, driver, open))
    };

    // Notify the requests that wait for this connection, and add it to the pool.
    let connected = connect.await;
    let (driver, _open) = {
        let mut by_host = worker.http.http2.0.borrow_mut();
        let host_connections = by_host.entry(host.id).or_default();
        host_connections.dialing = None;
        result.send_replace(Some(connected.as_ref().map(drop).map_err(Clone::clone)));
        let Ok((connection, driver, open)) = connected else {
            return;
        };
        host_connections.connections.push(Rc::new(connection));
        (driver, open)
    };

    drop(cluster);
    // The requests on the connection receive its error themselves.
    let _ = driver.await;
}
