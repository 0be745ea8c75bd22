//! One request to a node's administration.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_admin::ApiError;
use diwan_http::client::{Client, Error, Limits, Origin};
use diwan_http::header::HeaderValue;
use diwan_http::{Method, Request};
use serde_json::Value;

use diwan_role::read_barrier::STALE;

/// Sends a request and returns the JSON response. An error contains the node's message.
pub(super) async fn send(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
    timeout: Duration,
) -> Result<Value, String> {
    let failed = |why: &dyn std::fmt::Display| format!("administration at {addr}: {why}");
    let response = exchange(method, addr, path, body, timeout).await;
    let (is_success, body) = response.map_err(|why| failed(&why))?;
    let not_json = |_| failed(&String::from_utf8_lossy(&body));
    if is_success {
        return serde_json::from_slice(&body).map_err(not_json);
    }
    let error: ApiError = serde_json::from_slice(&body).map_err(not_json)?;
    Err(format!("{addr}: {error}"))
}

async fn exchange(
    method: Method,
    addr: SocketAddr,
    path: &str,
    body: String,
    timeout: Duration,
) -> Result<(bool, Bytes), Error> {
    let request = Request::builder().method(method).uri(path);
    // An operator may list everything that a node stores.
    let limits = Limits::new(timeout, usize::MAX);
    let response = Client::default()
        .send(&Origin::plain(addr), request, body.into(), limits)
        .await?;
    if let Some(why) = response.headers().get(STALE) {
        // Who asks again and again is not told the same each time.
        static TOLD: Mutex<Option<HeaderValue>> = Mutex::new(None);
        let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
        if told.replace(why.clone()).as_ref() != Some(why) {
            eprintln!("note: {}", why.to_str().unwrap_or("stale"));
        }
    }
    Ok((response.status().is_success(), response.into_body()))
}

/// GETs a stream and gives `each` its pieces. What is no success is an error with what the node says.
pub(crate) async fn stream(
    addr: SocketAddr,
    path: &str,
    mut each: impl FnMut(Bytes) -> Result<(), String>,
) -> Result<(), String> {
    let failed = |why: &dyn std::fmt::Display| format!("administration at {addr}: {why}");
    let response = Client::default()
        .stream(&Origin::plain(addr), Request::get(path), Bytes::new())
        .await;
    let response = response.map_err(|error| failed(&error))?;
    let is_success = response.status().is_success();
    let mut body = response.into_body();
    let mut refusal = Vec::new();
    while let Some(chunk) = body.chunk().await.map_err(|error| failed(&error))? {
        if is_success {
            each(chunk)?;
        } else {
            refusal.extend_from_slice(&chunk);
        }
    }
    if is_success {
        return Ok(());
    }
    let error = serde_json::from_slice::<ApiError>(&refusal);
    Err(failed(&error.map_or_else(
        |_| "rejected".to_owned(),
        |error| error.message,
    )))
}
