//! Serves an axum router on a port. Unlike `axum::serve`, it limits connections and closes idle
//! ones. With the feature `body-rules`, it also reads request bodies within the process's memory
//! budget.

#[cfg(feature = "body-rules")]
mod bodies;
#[cfg(feature = "body-rules")]
mod cors;
#[cfg(feature = "body-rules")]
mod decompress;
#[cfg(feature = "body-rules")]
mod streamed;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse as _, Response};
use diwan_core_net::admission::http2::{BodyWithSlot, PrefaceDeadline, StreamAdmission};
#[cfg(feature = "server-http2")]
use diwan_core_net::admission::http2::{HEADER_BYTES_MAX, STREAMS_MAX, WINDOW_BYTES};
use diwan_core_net::admission::{ConnectionPool, STREAM_MEMORY};
use diwan_core_net::{ClientStream, HttpPeer, Incoming, Listener, OverTls, RequestRejection};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tower::ServiceExt as _;

#[cfg(feature = "body-rules")]
pub use bodies::{
    BodyRules, DEFAULT_BYTES_MAX, Syntax, default_rules, otlp_error, serve, with_body_rules,
};
#[cfg(feature = "body-rules")]
pub use cors::CorsPolicy;
#[cfg(feature = "body-rules")]
pub use decompress::{
    DECOMPRESSED_BYTES_MAX, DecompressError, content_encoding, decompress, decompress_within,
};
#[cfg(feature = "body-rules")]
pub use streamed::{StreamedJson, accepts_gzip};

/// Timeout for receiving the head of the next request. It exceeds the idle timeout of most clients,
/// such as Go's 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of a request line with its headers, and of a connection's read buffer.
const HEAD_BYTES_MAX: usize = 96 << 10;

/// Serves the connections that fit into `pool` until the future is dropped. `router` must limit
/// request bodies. On a node it must also charge them to the memory budget: see `with_body_rules`.
pub async fn serve_with_pool(
    pool: &'static ConnectionPool,
    listener: impl Into<Listener>,
    router: Router,
) {
    let listener = listener.into();
    loop {
        let incoming = listener.accept_http(pool).await;
        spawn_connection(incoming, router.clone());
    }
}

// The two callers of `serve_requests` are neither generic nor `async`, so that no other crate
// compiles hyper's server again.
#[inline(never)]
fn spawn_connection(incoming: Incoming, router: Router) {
    tokio::spawn(async move {
        if let Some((stream, peer)) = incoming.negotiate_http().await {
            let tls = stream.is_tls().then_some(OverTls);
            serve_requests(stream, peer, tls, router).await;
        }
    });
}

/// Serves one connection. Handlers find the client's address as `ConnectInfo<SocketAddr>`.
#[inline(never)]
pub fn serve_connection(
    stream: ClientStream,
    peer: HttpPeer,
    router: Router,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(serve_requests(stream, peer, None, router))
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: HttpPeer,
    tls: Option<OverTls>,
    router: Router,
) {
    let stream = PrefaceDeadline::new(stream, IDLE_TIMEOUT);
    let streams = StreamAdmission::new(&STREAM_MEMORY);

    let from = peer.address();
    let service = service_fn(move |mut request: Request<_>| {
        let forwarded_for = request.headers().get_all("x-forwarded-for").into_iter();
        let client = peer.identify_request(forwarded_for.map(HeaderValue::as_bytes));

        let handling = client.map_err(Rejection::Client).and_then(|client| {
            let is_stream = request.version() == Version::HTTP_2;
            let slot = is_stream
                .then(|| streams.admit(&request).map(Arc::new))
                .transpose()
                .map_err(|_| Rejection::TooManyStreams)?;

            request.extensions_mut().insert(ConnectInfo(client));
            if let Some(tls) = tls {
                request.extensions_mut().insert(tls);
                add_host_header(&mut request);
            }
            let request = request.map(|body| BodyWithSlot::new(body, slot.clone()));
            Ok((router.clone().oneshot(request), slot))
        });
        async move {
            let (response, slot) = match handling {
                Ok((response, slot)) => (response.await, slot),
                Err(rejection) => (Ok(rejection_response(rejection)), None),
            };
            response.map(|response| response.map(|body| BodyWithSlot::new(body, slot)))
        }
    });

    let mut http = Builder::new(TokioExecutor::new());
    http.http1()
        .timer(TokioTimer::new())
        .max_buf_size(HEAD_BYTES_MAX)
        .header_read_timeout(IDLE_TIMEOUT);
    #[cfg(feature = "server-http2")]
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(IDLE_TIMEOUT);

    // An application's own routes may use WebSockets.
    let connection = http.serve_connection_with_upgrades(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%from, %error, "HTTP connection closed with an error");
    }
}

/// The reason why a request does not reach the router.
enum Rejection {
    Client(RequestRejection),
    TooManyStreams,
}

fn rejection_response(rejection: Rejection) -> Response {
    let Rejection::Client(rejection) = rejection else {
        // A body would keep the stream open until the client reads it. gRPC clients report this
        // status as `UNAVAILABLE`.
        let retry = [(header::RETRY_AFTER, "1")];
        return (StatusCode::SERVICE_UNAVAILABLE, retry).into_response();
    };

    let status = match rejection {
        RequestRejection::InvalidForwardedFor => StatusCode::BAD_REQUEST,
        RequestRejection::AddressNotAllowed => StatusCode::FORBIDDEN,
    };
    (status, format!("{rejection}\n")).into_response()
}

/// TLS clients often negotiate HTTP/2, which sends `:authority` instead of the `Host` header that
/// handlers read.
fn add_host_header<B>(request: &mut Request<B>) {
    if !request.headers().contains_key(header::HOST)
        && let Some(authority) = request.uri().authority()
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(header::HOST, host);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_closed_but_pending_requests_are_not() {
        let slow_handler = async || {
            sleep(IDLE_TIMEOUT * 2).await;
            "late"
        };

        let complete_request = "GET / HTTP/1.1\r\n\r\n";
        for (sent, expected_body, idle_periods) in [
            ("", "", 1),
            (&complete_request[..9], "", 1),
            ("PRI * HTTP/2", "", 1),
            (complete_request, "late", 3),
        ] {
            let (mut client, server) = tokio::io::duplex(1024);
            let router = Router::new().fallback(slow_handler);
            let peer = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
            tokio::spawn(serve_requests(server, peer.into(), None, router));

            let started = Instant::now();
            let mut received = String::new();
            client.write_all(sent.as_bytes()).await.unwrap();
            client.read_to_string(&mut received).await.unwrap();
            assert!(received.ends_with(expected_body), "{sent}: {received}");
            assert_eq!(started.elapsed(), IDLE_TIMEOUT * idle_periods, "{sent}");
        }
    }
}
