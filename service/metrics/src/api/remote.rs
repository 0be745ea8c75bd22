//! Passes queries on to the server of `metrics.remote_query`.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Method, StatusCode, header};
use diwan_core_http::client::{Client, Limits};
use diwan_storage_spool::Endpoint;
use serde_json::Value;

use super::{ErrorResponse, Parameters, SuccessResponse};

const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Sends a request for a known route. `label` is the name in the route of a label's values.
pub(super) async fn forward_query(
    remote: &Endpoint,
    (route, label): (&str, Option<&str>),
    parameters: &Parameters,
    timeout: Duration,
) -> Result<SuccessResponse, ErrorResponse> {
    let form = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(&parameters.0)
        .finish();

    let (request, body) = match label {
        None => {
            let request = remote
                .with_route(&format!("/api/v1/{route}"))
                .request(Method::POST);
            (
                request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded"),
                form.into(),
            )
        }
        // Any other character could leave the route. Clients escape such names.
        Some(name)
            if name.is_empty()
                || !name
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'_') =>
        {
            return Err(ErrorResponse::invalid_parameter(
                "name",
                "invalid label name",
            ));
        }
        // Prometheus accepts only GET on this route.
        Some(_) => {
            let mut endpoint = remote.with_route(&format!("/api/v1/{route}"));
            let separator = if endpoint.path.contains('?') {
                '&'
            } else {
                '?'
            };
            endpoint.path = format!("{}{separator}{form}", endpoint.path);
            (endpoint.request(Method::GET), Bytes::new())
        }
    };

    let bad_gateway = |reason: &dyn std::fmt::Display| {
        ErrorResponse::new(
            StatusCode::BAD_GATEWAY,
            format_args!(
                "metrics.remote_query at {}: {reason}",
                remote.origin.address()
            ),
        )
    };

    let limits = Limits::new(timeout, RESPONSE_BYTES_MAX);
    let response = Client::default()
        .send(&remote.origin, request, body, limits)
        .await
        .map_err(|it| bad_gateway(&it))?;
    let status = response.status();
    let body = response.into_body();

    if status.is_success() && body.trim_ascii_start().starts_with(b"{") {
        return Ok(SuccessResponse(body));
    }

    let error =
        serde_json::from_slice::<Value>(&body[..body.len().min(1 << 20)]).unwrap_or_default();
    match (status.as_u16(), error["error"].as_str()) {
        (400 | 422 | 503, Some(message)) => Err(ErrorResponse::new(status, message)),
        _ => Err(bad_gateway(&format_args!(
            "unexpected response with status {status}"
        ))),
    }
}
