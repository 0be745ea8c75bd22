//! Span ingestion over HTTP, in the OTLP and Zipkin formats.
//!
//! Sources: open-telemetry/opentelemetry-proto:docs/specification.md;
//! openzipkin/zipkin-api:zipkin2-api.yaml

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use diwan_otlp::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use prost::Message as _;
use serde_json::json;
use tonic::Code;

use super::body::{BYTES_MAX, plain};
use super::{Observe, Protocol, Refused};
use crate::store::{Batch, Rejections};

const PROTOBUF: &str = "application/x-protobuf";

impl Observe {
    /// Returns the routes of OTLP over HTTP.
    pub fn otlp(&self) -> Router {
        let unknown = async || {
            (
                StatusCode::NOT_FOUND,
                "not found: this node accepts only traces, at /v1/traces\n",
            )
        };
        Router::new()
            .route("/v1/traces", post(otlp))
            .route("/diwan/v1/kept", post(super::kept::exchange))
            .fallback(unknown)
            .layer(DefaultBodyLimit::max(BYTES_MAX))
            .with_state(self.clone())
    }

    /// Returns the routes of the Zipkin collector API.
    pub fn zipkin(&self) -> Router {
        Router::new()
            .route("/api/v2/spans", post(zipkin))
            .route("/health", get(async || Json(json!({ "status": "UP" }))))
            .layer(DefaultBodyLimit::max(BYTES_MAX))
            .with_state(self.clone())
    }
}

/// Request body. An oversized body reaches the handler, which rejects and counts it as malformed.
type Body = Result<Bytes, BytesRejection>;

fn sent(headers: &HeaderMap, body: Body) -> Result<Bytes, String> {
    plain(headers, body.map_err(|why| why.body_text())?)
}

fn is_protobuf(headers: &HeaderMap) -> bool {
    let kind = headers
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.starts_with(PROTOBUF) || kind.starts_with("application/protobuf"))
}

/// Returns the export response. It reports a partial success if some spans were rejected.
pub(super) fn response(refusals: Rejections) -> ExportTraceServiceResponse {
    let partial_success = (refusals.spans > 0).then_some(ExportTracePartialSuccess {
        rejected_spans: refusals.spans as i64,
        error_message: refusals.why,
    });
    ExportTraceServiceResponse { partial_success }
}

/// Body of an error response (`google.rpc.Status`).
///
/// Source: googleapis/googleapis:google/rpc/{status,error_details}.proto
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub(super) code: i32,
    #[prost(string, tag = "2")]
    pub(super) message: String,
    #[prost(message, optional, tag = "3")]
    details: Option<Any>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Time that a client should wait before it retries, in seconds.
const RETRY_SECONDS: u8 = 2;

impl Refused {
    /// Converts the error to a gRPC status.
    pub(super) fn status(&self) -> RpcStatus {
        let retry = Any {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
            // Encoded `RetryInfo`: field 1 is a duration, whose field 1 is the seconds.
            value: vec![0x0a, 2, 0x08, RETRY_SECONDS],
        };
        let (code, details) = match self {
            Self::Malformed(_) => (Code::InvalidArgument, None),
            Self::Store(_) => (Code::Unavailable, Some(retry)),
        };
        RpcStatus {
            code: code.into(),
            message: self.to_string(),
            details,
        }
    }

    /// Converts the error to an HTTP response with the given body.
    fn response(&self, body: impl IntoResponse) -> Response {
        let retry = [(header::RETRY_AFTER, RETRY_SECONDS.to_string())];
        match self {
            Self::Malformed(_) => (StatusCode::BAD_REQUEST, body).into_response(),
            Self::Store(_) => (StatusCode::SERVICE_UNAVAILABLE, retry, body).into_response(),
        }
    }
}

async fn otlp(State(observe): State<Observe>, headers: HeaderMap, body: Body) -> Response {
    let is_protobuf = is_protobuf(&headers);
    let read = sent(&headers, body).and_then(|body| {
        if is_protobuf {
            return Batch::read(&body);
        }
        let request = diwan_otlp::read_json(&body).map_err(|error| error.to_string())?;
        Ok(Batch::new(request.resource_spans))
    });
    let taken = observe.take(Protocol::OtlpHttp, read).await;
    match taken {
        Ok(refusals) => {
            let response = response(refusals);
            if is_protobuf {
                ([(header::CONTENT_TYPE, PROTOBUF)], response.encode_to_vec()).into_response()
            } else {
                Json(response).into_response()
            }
        }
        Err(refused) => {
            let status = refused.status();
            if is_protobuf {
                refused.response(([(header::CONTENT_TYPE, PROTOBUF)], status.encode_to_vec()))
            } else {
                refused.response(Json(
                    json!({ "code": status.code, "message": status.message }),
                ))
            }
        }
    }
}

async fn zipkin(State(observe): State<Observe>, headers: HeaderMap, body: Body) -> Response {
    let is_protobuf = is_protobuf(&headers);
    let read = sent(&headers, body).and_then(|body| {
        let spans = if is_protobuf {
            diwan_otlp::read_zipkin_protobuf(body)
        } else {
            diwan_otlp::read_zipkin_json(&body)
        };
        spans.map(Batch::new).map_err(|error| error.to_string())
    });
    match observe.take(Protocol::Zipkin, read).await {
        Ok(_) => StatusCode::ACCEPTED.into_response(),
        Err(refused) => refused.response(format!("{refused}\n")),
    }
}
