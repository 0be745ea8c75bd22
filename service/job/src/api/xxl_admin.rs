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
use diwan_storage_service_host::{Service as _, SubmitError};
use diwan_wire_xxl::rpc;
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::{Endpoint, InvalidAddress};
use super::tokens::TokenHolder;
use super::{Jobs, XxlRelease, callback};
use crate::state::{Command, Executor, Rejection, Scheduler, fingerprint};

/// Header that carries the access token, in both directions.
pub const TOKEN_HEADER: &str = "xxl-job-access-token";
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
enum RequestError {
    Invalid(String),
    /// The log is unavailable, so the executor should retry.
    Log(SubmitError),
}

impl RequestError {
    fn invalid(reason: impl ToString) -> Self {
        Self::Invalid(reason.to_string())
    }
}

/// Returns the routes for executors, with and without XXL-JOB's context path.
pub fn executor_api_router(jobs: Jobs, release: XxlRelease) -> Router {
    Router::new()
        .route("/xxl-job-admin/api/{what}", post(handle_executor_request))
        .route("/api/{what}", post(handle_executor_request))
        .route("/xxl-job-admin/api", post(handle_hessian_request))
        .layer(DefaultBodyLimit::max(CALLBACK_BYTES_MAX))
        .layer(Extension(release))
        .with_state(jobs)
}

async fn handle_executor_request(
    State(jobs): State<Jobs>,
    Extension(release): Extension<XxlRelease>,
    Path(method): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let token = headers
        .get(TOKEN_HEADER)
        .or_else(|| headers.get(TOKEN_OF_2_1));
    let token = token.map_or(&b""[..], |token| token.as_bytes());

    let (code, message) = match execute_executor_request(&jobs, &method, token, &body).await {
        Ok(()) => (200, None),
        Err(RequestError::Invalid(reason)) => (500, Some(reason)),
        Err(RequestError::Log(reason)) => {
            return (StatusCode::SERVICE_UNAVAILABLE, reason.to_string()).into_response();
        }
    };

    // Some executors require the HTTP status 200, and read the result from `code`.
    let envelope = json!({ "code": code, "msg": message, "content": null, "data": null });
    Json(release.configured_range().trim_envelope(envelope)).into_response()
}

/// Serves the executors of XXL-JOB 2.1.0.
async fn handle_hessian_request(State(jobs): State<Jobs>, body: Bytes) -> Response {
    let Some(request) = rpc::read_request(&body) else {
        jobs.rejected_requests.fetch_add(1, Relaxed);
        return (
            StatusCode::BAD_REQUEST,
            "the body is not a request of xxl-rpc",
        )
            .into_response();
    };

    let argument = request.argument.to_string();
    let (code, message) = match execute_executor_request(
        &jobs,
        &request.method,
        request.token.as_bytes(),
        argument.as_bytes(),
    )
    .await
    {
        Ok(()) => (200, None),
        Err(RequestError::Invalid(reason)) => (500, Some(reason)),
        Err(RequestError::Log(reason)) => (500, Some(reason.to_string())),
    };

    rpc::write_response(&request.id, code, message.as_deref()).into_response()
}

async fn execute_executor_request(
    jobs: &Jobs,
    method: &str,
    token: &[u8],
    body: &[u8],
) -> Result<(), RequestError> {
    let token_owner = match jobs.identify(token) {
        Some(TokenHolder::Application(app)) => Some(app),
        None if jobs.tokens().is_required() => {
            jobs.rejected_requests.fetch_add(1, Relaxed);
            return Err(RequestError::Invalid("The access token is wrong.".into()));
        }
        Some(TokenHolder::Shared) | None => None,
    };
    let token_owner = token_owner.as_deref();

    let result = match method {
        "registry" | "registryRemove" => {
            let is_registering = method == "registry";
            update_registration(jobs, (token_owner, token), body, is_registering).await
        }
        "callback" => record_results(jobs, token_owner, body).await,
        _ => Err(RequestError::invalid(format!(
            "unknown API method {method:?}"
        ))),
    };

    if let Err(RequestError::Invalid(reason)) = &result {
        tracing::warn!(%method, %reason, "rejected a request from an executor");
        jobs.rejected_requests.fetch_add(1, Relaxed);
    }
    result
}

async fn update_registration(
    jobs: &Jobs,
    (token_owner, token): (Option<&str>, &[u8]),
    body: &[u8],
    is_registering: bool,
) -> Result<(), RequestError> {
    let Executor { app, address } = parse_registration(body).map_err(RequestError::invalid)?;
    if !jobs.with_state(|scheduler| scheduler.app_tokens().admits(token_owner, &app)) {
        let reason = format!("the access token is not that of the application {app:?}");
        return Err(RequestError::Invalid(reason));
    }

    let command = match token_owner {
        _ if !is_registering => Command::Deregister { app, address },
        None => Command::Register { app, address },
        Some(_) => Command::AppRegister {
            app,
            address,
            token: fingerprint(token),
        },
    };
    submit_in_batches(jobs, [command].into_iter()).await
}

async fn record_results(
    jobs: &Jobs,
    token_owner: Option<&str>,
    body: &[u8],
) -> Result<(), RequestError> {
    let results = callback::parse_callback(body).map_err(RequestError::invalid)?;
    // The state machine checks each run's application, because this node may not have the run yet.
    let commands = results.into_iter().map(|(run, outcome)| {
        tracing::debug!(run, code = outcome.code, "received the result of a run");
        match token_owner {
            Some(app) => Command::AppResult {
                app: app.to_owned(),
                run,
                outcome,
            },
            None => Command::Result { run, outcome },
        }
    });
    submit_in_batches(jobs, commands).await
}

/// Commits the commands. A stale or duplicate result is acknowledged too, or the executor would
/// resend it forever. A result with the wrong token is an error, so that the executor keeps it.
async fn submit_in_batches(
    jobs: &Jobs,
    mut commands: impl Iterator<Item = Command>,
) -> Result<(), RequestError> {
    let mut result = Ok(());
    loop {
        let batch = Vec::from_iter(commands.by_ref().take(Scheduler::BATCH_MAX));
        if batch.is_empty() {
            return result;
        }

        let responses = jobs
            .host
            .submit_all_repeatedly(batch, CALLBACK_TIMEOUT)
            .await;
        for response in responses.map_err(RequestError::Log)? {
            if let Err(rejection @ Rejection::WrongToken(_)) = response {
                result = Err(RequestError::invalid(rejection));
            }
        }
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

/// Reason why an executor's registration is invalid.
#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("registryGroup: {0:?} is not EXECUTOR")]
    Group(String),
    #[error("registryKey and registryValue must have 1 to 255 bytes")]
    Length,
    #[error("registryValue: {0}")]
    Address(#[from] InvalidAddress),
}

fn parse_registration(body: &[u8]) -> Result<Executor, RegistrationError> {
    let request: Registration = serde_json::from_slice(body)?;
    let app = request.registry_key;
    let address = request.registry_value;

    if request.registry_group != "EXECUTOR" {
        return Err(RegistrationError::Group(request.registry_group));
    }
    if app.is_empty() || app.len().max(address.len()) > NAME_BYTES_MAX {
        return Err(RegistrationError::Length);
    }

    Endpoint::new(&address)?;
    Ok(Executor { app, address })
}

/// Converts a handler's result, which may be any JSON value, to a string.
pub(super) fn result_to_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
