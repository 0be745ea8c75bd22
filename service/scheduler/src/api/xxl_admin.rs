//! The XXL-JOB admin API that executors call for registration and result callbacks.
//!
//! Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/AdminBiz.java

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use diwan_auth::constant_time_eq;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::http::Endpoint;
use super::{Jobs, callback};
use crate::state::Command;

/// Header that carries the access token, in both directions.
pub const TOKEN: &str = "xxl-job-access-token";
/// Timeout for committing an executor's request. The Python executor waits 10 s and reports a
/// failure if it is rejected. The Java executor times out after 3 s and retries.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum size of a callback. After an outage, the Java executor sends all buffered results at
/// once, at up to 50 KB each.
pub const CALLBACK_BYTES_MAX: usize = 64 << 20;
/// Maximum length of a run's result message, in bytes.
const MESSAGE_BYTES_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 255;
/// Results of one callback that are submitted at the same time. Each needs a task.
const SUBMITTED_MAX: usize = 1_024;

/// Returns the routes below `/xxl-job-admin`.
pub fn admin(jobs: Jobs) -> Router {
    Router::new()
        .route("/xxl-job-admin/api/{what}", post(answer))
        .layer(DefaultBodyLimit::max(CALLBACK_BYTES_MAX))
        .with_state(jobs)
}

/// Builds a response with HTTP status 200, which some executors require. Executors read the result
/// from `code`.
fn reply(code: u16, message: Option<String>) -> Response {
    let answer = json!({ "code": code, "msg": message, "content": null, "data": null });
    Json(answer).into_response()
}

async fn answer(
    State(jobs): State<Jobs>,
    Path(what): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let token = headers
        .get(TOKEN)
        .map_or(&b""[..], |token| token.as_bytes());
    if !jobs.caller.token.is_empty() && !constant_time_eq(token, &*jobs.caller.token) {
        jobs.refused.fetch_add(1, Relaxed);
        return reply(500, Some("The access token is wrong.".into()));
    }
    let submitted = match &*what {
        "registry" | "registryRemove" => match registration(&body, what == "registry") {
            Ok(command) => Ok(submit(&jobs, [command].into_iter()).await),
            Err(why) => Err(why),
        },
        "callback" => match callback::results(&body) {
            Ok(results) => {
                let commands = results.into_iter();
                let commands = commands.map(|(run, outcome)| Command::Result { run, outcome });
                Ok(submit(&jobs, commands).await)
            }
            Err(why) => Err(why),
        },
        _ => Err(format!("unknown API method {what:?}")),
    };
    submitted.unwrap_or_else(|why| {
        tracing::warn!(%what, %why, "rejected a request from an executor");
        jobs.refused.fetch_add(1, Relaxed);
        reply(500, Some(why))
    })
}

async fn submit(jobs: &Jobs, mut commands: impl Iterator<Item = Command>) -> Response {
    // Commands that are submitted together share a log entry.
    let mut submitted = JoinSet::new();
    loop {
        for command in commands.by_ref().take(SUBMITTED_MAX - submitted.len()) {
            let host = jobs.host.clone();
            submitted.spawn(async move { host.submit_repeatedly(command, CALLBACK_TIMEOUT).await });
        }
        let Some(answer) = submitted.join_next().await else {
            return reply(200, None);
        };
        match answer {
            Ok(Ok(Ok(_))) => {}
            // Acknowledge a stale or duplicate result, or the executor would resend it forever.
            Ok(Ok(Err(why))) => {
                tracing::debug!(%why, "ignored a stale or duplicate result from an executor")
            }
            Ok(Err(why)) => {
                return (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response();
            }
            Err(why) => return (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response(),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    registry_group: String,
    registry_key: String,
    registry_value: String,
}

fn registration(body: &[u8], is_there: bool) -> Result<Command, String> {
    let one: Registration = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let (app, address) = (one.registry_key, one.registry_value);
    if one.registry_group != "EXECUTOR" {
        return Err(format!(
            "registryGroup: {:?} is not EXECUTOR",
            one.registry_group
        ));
    }
    if app.is_empty() || app.len().max(address.len()) > NAME_BYTES_MAX {
        return Err("registryKey and registryValue must have 1 to 255 bytes".into());
    }
    Endpoint::new(&address).map_err(|why| format!("registryValue: {why}"))?;
    Ok(if is_there {
        Command::Register { app, address }
    } else {
        Command::Deregister { app, address }
    })
}

/// Converts a handler's result, which may be any JSON value, to a string.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(super) fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text.shrink_to_fit();
    text
}
