//! The HTTP routes that the scheduler calls.
//!
//! Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/server/EmbedServer.java

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq as _;

use crate::Cancelled;
use crate::queues::{Queues, Rejection};
use crate::scheduler::TOKEN_HEADER;

/// The limit of XXL-JOB's own executor.
const BODY_BYTES_MAX: usize = 5 << 20;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("The access token is wrong.")]
    Token,
    #[error("invalid request: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid request, uri-mapping(/{0:.100}) not found.")]
    Path(String),
    #[error("job thread is running or has trigger queue.")]
    Busy,
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JobRequest {
    job_id: i32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogRequest {
    log_id: u64,
    from_line_num: usize,
}

pub(crate) fn router(queues: Arc<Queues>, token: &str) -> Router {
    Router::new()
        .route("/{method}", post(handle_request))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state((queues, Arc::from(token)))
}

async fn handle_request(
    State((queues, token)): State<(Arc<Queues>, Arc<str>)>,
    Path(method): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> impl IntoResponse {
    let token_header = headers
        .get(TOKEN_HEADER)
        .map_or(&[][..], |token_header| token_header.as_bytes());
    // A web page can post to a loopback port that has no token. A scheduler sends no `Origin`.
    let is_allowed = (token.is_empty() || token_header.ct_eq(token.as_bytes()).into())
        && !headers.contains_key(header::ORIGIN);

    let result = if is_allowed {
        dispatch_method(&queues, method, &body)
    } else {
        Err(Error::Token)
    };

    let response = match result {
        // XXL-JOB 3.3 renamed `content` to `data`.
        Ok(content) => json!({ "code": 200, "content": content, "data": content }),
        Err(error) => json!({ "code": 500, "msg": error.to_string() }),
    };
    // Diwan reuses a connection only after this header.
    ([(header::CONNECTION, "keep-alive")], Json(response))
}

fn dispatch_method(queues: &Arc<Queues>, method: String, body: &[u8]) -> Result<Value, Error> {
    let job = || serde_json::from_slice(body).map(|request: JobRequest| request.job_id);
    match &*method {
        "beat" => {}
        "idleBeat" if queues.is_busy(job()?) => return Err(Error::Busy),
        "idleBeat" => {}
        "run" | "trigger" => queues.accept(serde_json::from_slice(body)?)?,
        "kill" => queues.cancel(Some(job()?), Cancelled::Killed),
        "log" => {
            let LogRequest {
                log_id,
                from_line_num,
            } = serde_json::from_slice(body)?;
            let log = queues.logs.read(log_id, from_line_num);
            let is_end = log.is_none();
            let (text, last) = log.unwrap_or(("readLog fail, logFile not exists".to_owned(), 0));
            return Ok(
                json!({ "fromLineNum": from_line_num, "toLineNum": last, "logContent": text, "isEnd": is_end }),
            );
        }
        _ => return Err(Error::Path(method)),
    }
    Ok(Value::Null)
}
