//! One request to a node's administration.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

use diwan_role::read_barrier::STALE;

/// GETs JSON. What is no success is an error with what the node says.
pub(crate) async fn get(addr: SocketAddr, path: &str, timeout: Duration) -> Result<Value, String> {
    ask(Method::GET, addr, path, timeout).await
}

/// The same, with any method.
pub(crate) async fn ask(
    method: Method,
    addr: SocketAddr,
    path: &str,
    timeout: Duration,
) -> Result<Value, String> {
    send(method, addr, path, String::new(), timeout).await
}

/// The same, with a body.
pub(crate) async fn send(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
    timeout: Duration,
) -> Result<Value, String> {
    let response = try_send(method, addr, path, body, timeout).await?;
    response.map_err(|json| format!("{addr}: {}", json["error"].as_str().unwrap_or("refused")))
}

/// Sends a request. The inner error is the body of an unsuccessful response.
pub(crate) async fn try_send(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
    timeout: Duration,
) -> Result<Result<Value, Value>, String> {
    let asked = tokio::time::timeout(timeout, exchange(method, addr, path, body)).await;
    let answer = match asked {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {timeout:?}")),
    };
    let (success, body) = answer.map_err(|why| format!("administration at {addr}: {why}"))?;
    let json: Value = serde_json::from_slice(&body).map_err(|_| {
        format!(
            "administration at {addr}: {}",
            String::from_utf8_lossy(&body)
        )
    })?;
    Ok(if success { Ok(json) } else { Err(json) })
}

async fn respond(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
) -> io::Result<Response<Incoming>> {
    let stream = TcpStream::connect(addr).await?;
    let (mut sender, connection) = handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    tokio::spawn(connection);
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", addr.to_string())
        .body(Full::new(Bytes::from(body)))
        .map_err(io::Error::other)?;
    sender.send_request(request).await.map_err(io::Error::other)
}

async fn exchange(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
) -> io::Result<(bool, Bytes)> {
    let response = respond(method, addr, path, body).await?;
    if let Some(why) = response.headers().get(STALE) {
        // Who asks again and again is not told the same each time.
        static TOLD: Mutex<Option<HeaderValue>> = Mutex::new(None);
        let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
        if told.replace(why.clone()).as_ref() != Some(why) {
            eprintln!("note: {}", why.to_str().unwrap_or("stale"));
        }
    }
    let success = response.status().is_success();
    let body = response
        .into_body()
        .collect()
        .await
        .map_err(io::Error::other)?;
    Ok((success, body.to_bytes()))
}

/// GETs a stream and gives `each` its pieces. What is no success is an error with what the node says.
pub(crate) async fn stream(
    addr: SocketAddr,
    path: &str,
    mut each: impl FnMut(Bytes) -> Result<(), String>,
) -> Result<(), String> {
    let failed = |why: &dyn std::fmt::Display| format!("administration at {addr}: {why}");
    let response = respond(Method::GET, addr, path, String::new()).await;
    let response = response.map_err(|error| failed(&error))?;
    let is_success = response.status().is_success();
    let mut body = response.into_body();
    let mut refusal = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| failed(&error))?;
        match frame.into_data() {
            Ok(piece) if is_success => each(piece)?,
            Ok(piece) => refusal.extend_from_slice(&piece),
            Err(_) => {}
        }
    }
    match is_success {
        true => Ok(()),
        false => {
            let said: Value = serde_json::from_slice(&refusal).unwrap_or_default();
            Err(failed(&said["error"].as_str().unwrap_or("refused")))
        }
    }
}
