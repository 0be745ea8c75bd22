//! Passes queries on to the server of `metrics.remote_query`.

use axum::body::Bytes;
use axum::http::request::Builder;
use axum::http::{Method, StatusCode, header};
use diwan_core_http::client::{Client, Limits};
use diwan_core_http::server::StreamedJson;
use diwan_core_net::admission::{TelemetryMemory, TelemetryWork};
use diwan_storage_spool::Endpoint;
use serde_json::Value;

use super::{ErrorResponse, Parameters, SuccessResponse};
use crate::Metrics;
use crate::download::{DownloadError, download_response};
use crate::evaluate::to_query_error;

const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Size of the parts in which a response is passed on.
const PART_BYTES: usize = 64 << 10;

/// The body of a successful response, with the memory that is reserved for it.
pub(super) struct RemoteResponse {
    pub(super) body: Bytes,
    pub(super) memory: TelemetryMemory,
}

impl From<RemoteResponse> for SuccessResponse {
    fn from(RemoteResponse { mut body, memory }: RemoteResponse) -> Self {
        let json = StreamedJson::new(move |out| {
            out.extend_from_slice(&body.split_to(body.len().min(PART_BYTES)));
            !body.is_empty()
        });
        Self(json).holding(memory)
    }
}

/// Returns the request for a known route. `label` is the name in the route of a label's values.
fn build_request(
    remote: &Endpoint,
    (route, label): (&str, Option<&str>),
    parameters: &Parameters,
) -> Result<(Builder, Bytes), ErrorResponse> {
    let form = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(&parameters.0)
        .finish();
    let mut endpoint = remote.with_route(&format!("/api/v1/{route}"));

    let Some(name) = label else {
        let request = endpoint
            .request(Method::POST)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        return Ok((request, form.into()));
    };

    // Any other character could leave the route. Clients escape such names.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if name.is_empty() || !name.bytes().all(is_plain) {
        return Err(ErrorResponse::invalid_parameter(
            "name",
            "invalid label name",
        ));
    }

    // Prometheus accepts only GET on this route.
    let separator = if endpoint.path.contains('?') {
        '&'
    } else {
        '?'
    };
    endpoint.path = format!("{}{separator}{form}", endpoint.path);
    Ok((endpoint.request(Method::GET), Bytes::new()))
}

impl Metrics {
    /// Sends a request to `remote`. Its errors about the query are passed on as they are.
    pub(super) async fn forward_query(
        &self,
        remote: &Endpoint,
        route: (&str, Option<&str>),
        parameters: &Parameters,
    ) -> Result<RemoteResponse, ErrorResponse> {
        let bad_gateway = |reason: &dyn std::fmt::Display| {
            let address = remote.origin.address();
            ErrorResponse::new(
                StatusCode::BAD_GATEWAY,
                format_args!("metrics.remote_query at {address}: {reason}"),
            )
        };

        let request = build_request(remote, route, parameters)?;
        let limits = Limits::new(self.options.query_timeout, RESPONSE_BYTES_MAX);
        let mut memory = self.reserve_memory(TelemetryWork::Query);
        let client = Client::default();
        let response = download_response(&client, &remote.origin, request, limits, &mut memory);
        let (head, body) = match response.await {
            Ok(response) => response.into_parts(),
            Err(DownloadError::Memory(error)) => return Err(to_query_error(error).into()),
            Err(DownloadError::Http(error)) => return Err(bad_gateway(&error)),
        };

        let status = head.status;
        if status.is_success() && body.trim_ascii_start().starts_with(b"{") {
            return Ok(RemoteResponse { body, memory });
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
}
