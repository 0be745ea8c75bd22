use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::header::HeaderValue;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::message;
use super::process::{Address, Process, UnavailableError};
use crate::http::WorkerExecutor;

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Error from calling a plugin.
#[derive(Debug, thiserror::Error)]
pub(super) enum PluginCallError {
    #[error(transparent)]
    Unavailable(#[from] UnavailableError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("{address}: {source}")]
    Connect {
        address: String,
        source: ConnectError,
    },
    #[error(transparent)]
    InvalidRequest(#[from] hyper::http::Error),
    #[error(transparent)]
    Send(#[from] hyper::Error),
    /// The response body was interrupted or too large.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("gRPC status {}", String::from_utf8_lossy(.0.as_bytes()))]
    GrpcStatus(HeaderValue),
    #[error("the plugin's response is malformed")]
    MalformedResponse,
}

/// Error from opening an HTTP/2 connection to a plugin.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    #[error(transparent)]
    Handshake(#[from] hyper::Error),
}

type Connections = HashMap<usize, (u64, SendRequest<Full<Bytes>>)>;

thread_local! {
    /// This worker's plugin connections, each with the incarnation of its process.
    static CONNECTIONS: RefCell<Connections> = RefCell::default();
}

/// Calls a plugin with a request's headers and returns its status.
pub(super) async fn call_plugin(
    process: &Arc<Process>,
    headers: &[(String, String)],
    time_limit: Duration,
) -> Result<i32, PluginCallError> {
    // The call timeout does not cover the time that the plugin takes to start.
    let address = process.wait_for_address().await?;
    match timeout(time_limit, send_call(process, &address, headers)).await {
        Ok(result) => result,
        Err(_) => Err(PluginCallError::Timeout(time_limit)),
    }
}

/// Sends a request's headers to a plugin process in a gRPC call, and returns the status that the
/// plugin responds with.
async fn send_call(
    process: &Arc<Process>,
    address: &Address,
    headers: &[(String, String)],
) -> Result<i32, PluginCallError> {
    // Each thread keeps one connection per plugin. A restart of the plugin invalidates it.
    let key = Arc::as_ptr(process).addr();
    let cached = CONNECTIONS
        .with_borrow(|connections| connections.get(&key).cloned())
        .filter(|(incarnation, sender)| *incarnation == address.incarnation && !sender.is_closed());
    let mut sender = match cached {
        Some((_, sender)) => sender,
        None => {
            let sender =
                connect_to_plugin(address)
                    .await
                    .map_err(|source| PluginCallError::Connect {
                        address: address.address.clone(),
                        source,
                    })?;
            CONNECTIONS.with_borrow_mut(|connections| {
                connections.insert(key, (address.incarnation, sender.clone()));
            });
            sender
        }
    };

    let request = Request::post("http://plugin/proto.Plugin/Call")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::from(message::encode_request(headers)))?;

    let response = sender.send_request(request).await?;

    // A gRPC error without a body carries its status in the headers instead of the trailers.
    let header_status = response.headers().get("grpc-status").cloned();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await;
    let body = body.map_err(PluginCallError::Body)?;

    let status = body
        .trailers()
        .and_then(|trailers| trailers.get("grpc-status"))
        .cloned()
        .or(header_status);
    if let Some(status) = status.filter(|status| status != "0") {
        return Err(PluginCallError::GrpcStatus(status));
    }

    message::decode_status(&body.to_bytes()).ok_or(PluginCallError::MalformedResponse)
}

async fn connect_to_plugin(address: &Address) -> Result<SendRequest<Full<Bytes>>, ConnectError> {
    if address.is_unix {
        let stream = UnixStream::connect(&address.address).await?;
        start_http2(TokioIo::new(stream)).await
    } else {
        let stream = TcpStream::connect(&address.address).await?;
        start_http2(TokioIo::new(stream)).await
    }
}

async fn start_http2<S>(stream: S) -> Result<SendRequest<Full<Bytes>>, ConnectError>
where
    S: hyper::rt::Read + hyper::rt::Write + Unpin + 'static,
{
    let (sender, connection) = handshake(WorkerExecutor, stream).await?;
    tokio::task::spawn_local(async move {
        // Pending calls receive the connection's error themselves.
        let _ = connection.await;
    });
    Ok(sender)
}
