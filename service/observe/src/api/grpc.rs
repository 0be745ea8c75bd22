//! OTLP over gRPC. Messages are decoded here so that their decompressed size can be limited.
//!
//! Source:
//! open-telemetry/opentelemetry-proto:opentelemetry/proto/collector/trace/v1/trace_service.proto

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use diwan_net::admission::{BodyError, CLIENT_MEMORY, GrpcReader};
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use tonic::Status;

use super::body::{BYTES_MAX, decompress};
use super::ingest::response;
use super::{Observe, Protocol, Refused};
use crate::store::Batch;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const STATUS: HeaderName = HeaderName::from_static("grpc-status");

impl Observe {
    /// Returns the routes of OTLP over gRPC. They read their bodies within the memory budget.
    pub fn otlp_grpc(&self) -> Router {
        Router::new()
            .route(EXPORT, post(export))
            .fallback(async || {
                Status::unimplemented("this node accepts only the OTLP trace service")
                    .into_http::<Body>()
            })
            .with_state(self.clone())
    }
}

async fn export(State(observe): State<Observe>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let mut reader = GrpcReader::new(body, BYTES_MAX, &CLIENT_MEMORY);
    let (plain, _reservation) = match reader.next().await {
        Ok(Some(message)) if message.is_compressed => {
            let encoding = head.headers.get("grpc-encoding");
            let encoding = encoding.and_then(|name| name.to_str().ok()).unwrap_or("");
            (
                decompress(encoding, message.bytes),
                Some(message.reservation),
            )
        }
        Ok(Some(message)) => (Ok(message.bytes), Some(message.reservation)),
        Ok(None) => (Err("the gRPC request contains no message".to_owned()), None),
        Err(error @ BodyError::Incomplete(_)) => (Err(error.to_string()), None),
        Err(error) => {
            let code = i32::from(error.grpc_status()).into();
            return Status::new(code, error.to_string()).into_http();
        }
    };
    let read = plain.and_then(|message| Batch::read(&message));
    match observe.take(Protocol::OtlpGrpc, read).await {
        Ok(refusals) => answer(&response(refusals).encode_to_vec()),
        Err(refused) => refusal(&refused),
    }
}

fn answer(message: &[u8]) -> Response {
    let mut framed = vec![0];
    framed.extend((message.len() as u32).to_be_bytes());
    framed.extend(message);
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS, HeaderValue::from_static("0"));
    let body = Full::new(Bytes::from(framed)).with_trailers(std::future::ready(Some(Ok(trailers))));
    (
        [(header::CONTENT_TYPE, "application/grpc")],
        Body::new(body),
    )
        .into_response()
}

/// Returns a gRPC error response, which consists of headers only.
fn refusal(refused: &Refused) -> Response {
    let status = refused.status();
    let details = status.encode_to_vec().into();
    Status::with_details(status.code.into(), status.message, details).into_http()
}
