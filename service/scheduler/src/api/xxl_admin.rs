//! The XXL-JOB admin API that executors call for registration and result callbacks.
//!
//! Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/AdminBiz.java

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use bytes::Bytes;
use diwan_auth::constant_time_eq;
use diwan_service_host::{Service as _, SubmitError};
use diwan_xxl::rpc;
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::Endpoint;
use super::{Jobs, XxlRelease, callback};
use crate::state::{Command, Scheduler};

/// Header that carries the access token, in both directions.
pub const TOKEN: &str = "xxl-job-access-token";
/// Name of the token header in XXL-JOB 2.1.1 and 2.1.2.
const TOKEN_OF_2_1: &str = "xxl-rpc-access-token";
/// Timeout for committing an executor's request. The Python executor waits 10 s and reports a
/// failure if it is rejected. The Java executor times out after 3 s and retries.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum size of a callback. After an outage, the Java executor sends all buffered results at
/// once, at up to 50 KB each.
pub const CALLBACK_BYTES_MAX: usize = 64 << 20;
const NAME_BYTES_MAX: usize = 255;

/// The context path of XXL-JOB up to 3.4.0. Later releases have none.
pub(crate) const CONTEXT_PATH: &str = "/xxl-job-admin";

/// The reason why an executor's request has failed.
enum Failure {
    Invalid(String),
    /// The log is unavailable, so the executor should retry.
    Log(SubmitError),
}

/// Returns the routes for executors, with and without XXL-JOB's context path.
pub fn admin(jobs: Jobs, release: XxlRelease) -> Router {
    Router::new()
        .route("/xxl-job-admin/api/{what}", post(respond))
        .route("/api/{what}", post(respond))
        .route("/xxl-job-admin/api", post(respond_in_hessian))
        .layer(DefaultBodyLimit::max(CALLBACK_BYTES_MAX))
        .layer(Extension(release))
        .with_state(jobs)
}

async fn respond(
    State(jobs): State<Jobs>,
    Extension(release): Extension<XxlRelease>,
    Path(what): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let token = headers.get(TOKEN).or_else(|| headers.get(TOKEN_OF_2_1));
    let token = token.map_or(&b""[..], |token| token.as_bytes());
    let (code, message) = match execute(&jobs, &what, token, &body).await {
        Ok(()) => (200, None),
        Err(Failure::Invalid(why)) => (500, Some(why)),
        Err(Failure::Log(why)) => {
            return (StatusCode::SERVICE_UNAVAILABLE, why.to_string()).into_response();
        }
    };
    // Some executors require the HTTP status 200, and read the result from `code`.
    let envelope = json!({ "code": code, "msg": message, "content": null, "data": null });
    Json(release.configured().trim_envelope(envelope)).into_response()
}

/// Serves the executors of XXL-JOB 2.1.0.
async fn respond_in_hessian(State(jobs): State<Jobs>, body: Bytes) -> Response {
    let Some(request) = rpc::read_request(&body) else {
        jobs.refused.fetch_add(1, Relaxed);
        return (
            StatusCode::BAD_REQUEST,
            "the body is not a request of xxl-rpc",
        )
            .into_response();
    };
    let argument = request.argument.to_string();
    let (code, message) = match execute(
        &jobs,
        &request.method,
        request.token.as_bytes(),
        argument.as_bytes(),
    )
    .await
    {
        Ok(()) => (200, None),
        Err(Failure::Invalid(why)) => (500, Some(why)),
        Err(Failure::Log(why)) => (500, Some(why.to_string())),
    };
    rpc::write_response(&request.id, code, message.as_deref()).into_response()
}

async fn execute(jobs: &Jobs, what: &str, token: &[u8], body: &[u8]) -> Result<(), Failure> {
    let expected = jobs.caller.token();
    if !expected.is_empty() && !constant_time_eq(token, expected) {
        jobs.refused.fetch_add(1, Relaxed);
        return Err(Failure::Invalid("The access token is wrong.".into()));
    }
    let submitted = match what {
        "registry" | "registryRemove" => match registration(body, what == "registry") {
            Ok(command) => Ok(submit(jobs, [command].into_iter()).await),
            Err(why) => Err(why),
        },
        "callback" => match callback::results(body) {
            Ok(results) => {
                let commands = results
                    .into_iter()
                    .map(|(run, outcome)| Command::Result { run, outcome });
                Ok(submit(jobs, commands).await)
            }
            Err(why) => Err(why),
        },
        _ => Err(format!("unknown API method {what:?}")),
    };
    let submitted = submitted.map_err(|why| {
        tracing::warn!(%what, %why, "rejected a request from an executor");
        jobs.refused.fetch_add(1, Relaxed);
        Failure::Invalid(why)
    });
    submitted?.map_err(Failure::Log)
}

/// Commits the commands. A stale or duplicate result is acknowledged too, or the executor would
/// resend it forever.
async fn submit(
    jobs: &Jobs,
    mut commands: impl Iterator<Item = Command>,
) -> Result<(), SubmitError> {
    loop {
        let batch = Vec::from_iter(commands.by_ref().take(Scheduler::BATCH_MAX));
        if batch.is_empty() {
            return Ok(());
        }
        jobs.host
            .submit_all_repeatedly(batch, CALLBACK_TIMEOUT)
            .await?;
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    #[serde(alias = "registGroup")]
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
