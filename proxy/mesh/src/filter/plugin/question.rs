use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::message;
use super::process::{Address, Process};
use crate::http::OnWorker;

const ANSWER_BYTES_MAX: usize = 1 << 20;

type Connections = HashMap<usize, (u64, SendRequest<Full<Bytes>>)>;

thread_local! {
    /// This worker's plugin connections, each with the incarnation of its process.
    static CONNECTIONS: RefCell<Connections> = RefCell::default();
}

/// Calls a plugin with a request's headers and returns its status.
pub(super) async fn ask(
    process: &Arc<Process>,
    headers: &[(String, String)],
    within: Duration,
) -> Result<i32, String> {
    // The call timeout does not cover the time that the plugin takes to start.
    let address = process.address().await?;
    match timeout(within, call(process, &address, headers)).await {
        Ok(answer) => answer,
        Err(_) => Err(format!("no response within {within:?}")),
    }
}

async fn call(
    process: &Arc<Process>,
    address: &Address,
    headers: &[(String, String)],
) -> Result<i32, String> {
    let key = Arc::as_ptr(process).addr();
    let known = CONNECTIONS.with_borrow(|connections| connections.get(&key).cloned());
    let known = known.filter(|(life, sender)| *life == address.life && !sender.is_closed());
    let mut sender = match known {
        Some((_, sender)) => sender,
        None => {
            let sender = connect(address)
                .await
                .map_err(|error| format!("{}: {error}", address.address))?;
            CONNECTIONS.with_borrow_mut(|connections| {
                connections.insert(key, (address.life, sender.clone()));
            });
            sender
        }
    };
    let request = Request::post("http://plugin/proto.Plugin/Call")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::from(message::request(headers)))
        .map_err(|error| error.to_string())?;
    let answer = sender
        .send_request(request)
        .await
        .map_err(|error| error.to_string())?;
    let early = answer.headers().get("grpc-status").cloned();
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX)
        .collect()
        .await;
    let body = body.map_err(|error| error.to_string())?;
    let status = body
        .trailers()
        .and_then(|trailers| trailers.get("grpc-status"))
        .cloned()
        .or(early);
    if let Some(status) = status.filter(|status| status != "0") {
        return Err(format!(
            "gRPC status {}",
            String::from_utf8_lossy(status.as_bytes())
        ));
    }
    message::status(&body.to_bytes()).ok_or_else(|| "the plugin's response is malformed".to_owned())
}

async fn connect(address: &Address) -> Result<SendRequest<Full<Bytes>>, String> {
    let text = |error: std::io::Error| error.to_string();
    if address.is_unix {
        let stream = UnixStream::connect(&address.address).await.map_err(text)?;
        speak(TokioIo::new(stream)).await
    } else {
        let stream = TcpStream::connect(&address.address).await.map_err(text)?;
        speak(TokioIo::new(stream)).await
    }
}

async fn speak<S>(stream: S) -> Result<SendRequest<Full<Bytes>>, String>
where
    S: hyper::rt::Read + hyper::rt::Write + Unpin + 'static,
{
    let (sender, connection) = handshake(OnWorker, stream)
        .await
        .map_err(|error| error.to_string())?;
    tokio::task::spawn_local(async move {
        // Pending calls receive the connection's error themselves.
        let _ = connection.await;
    });
    Ok(sender)
}
