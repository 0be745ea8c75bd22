//! OTLP over gRPC. Messages are decoded here so that their decompressed size can be limited.
//!
//! Source:
//! open-telemetry/opentelemetry-proto:opentelemetry/proto/collector/trace/v1/trace_service.proto

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;

use diwan_core_net::admission::{BodyError, CLIENT_MEMORY, GrpcReader};
use diwan_service_role::export_origin;
use diwan_wire_otlp::{Encoding, RpcStatus};
use diwan_wire_triple::{frame_message, names, success_trailers};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use tonic::Status;

use super::ingest::RETRY_SECONDS;
use super::{CompressedBody, IngestError, IngestProtocol, REQUEST_BYTES_MAX, TraceService};

const TRACES_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const METRICS_PATH: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
const LOGS_PATH: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";

impl TraceService {
    /// Returns the routes of OTLP over gRPC. They read their bodies within the memory budget.
    pub fn otlp_grpc_routes(&self) -> Router {
        let reason = "this node accepts only the OTLP services for traces, metrics and logs";
        let unimplemented = async move || Status::unimplemented(reason).into_http::<Body>();
        Router::new()
            .route(TRACES_PATH, post(export_traces))
            .route(METRICS_PATH, post(export_metrics))
            .route(LOGS_PATH, post(export_logs))
            .fallback(unimplemented)
            .with_state(self.clone())
    }
}

/// Reads the request's message and passes it to `handle`, while its memory is reserved.
pub(super) async fn handle_unary<T: Message>(
    request: Request,
    handle: impl AsyncFnOnce(Result<CompressedBody, IngestError>) -> Result<T, IngestError>,
) -> Response {
    let (head, body) = request.into_parts();
    let mut reader = GrpcReader::new(body, REQUEST_BYTES_MAX, &CLIENT_MEMORY);
    reader.expect_message();
    let malformed = |reason: String| (Err(IngestError::Malformed(reason)), None);

    let (payload, _reservation) = match reader.next().await {
        Ok(Some(message)) => {
            let encoding = head
                .headers
                .get("grpc-encoding")
                .filter(|_| message.is_compressed);
            let encoding = encoding.and_then(|name| name.to_str().ok()).unwrap_or("");
            let body = CompressedBody {
                bytes: message.bytes,
                encoding: encoding.to_owned(),
            };
            (Ok(body), Some(message.reservation))
        }
        Ok(None) => malformed("the gRPC request contains no message".to_owned()),
        Err(error @ BodyError::Incomplete(_)) => malformed(error.to_string()),
        Err(error) => return body_error_response(&error),
    };

    match handle(payload).await {
        Ok(response) => success_response(&response.encode_to_vec()),
        Err(error) => error_response(&error),
    }
}

async fn export_traces(State(observe): State<TraceService>, request: Request) -> Response {
    let store = async move |message: Result<CompressedBody, IngestError>| {
        observe
            .ingest_otlp_spans(IngestProtocol::OtlpGrpc, message, Encoding::Protobuf)
            .await
    };
    handle_unary(request, store).await
}

async fn export_metrics(State(observe): State<TraceService>, request: Request) -> Response {
    let origin = export_origin(request.headers());
    handle_unary(
        request,
        async move |message: Result<CompressedBody, IngestError>| {
            observe
                .ingest_metrics(message, Encoding::Protobuf, origin)
                .await
        },
    )
    .await
}

async fn export_logs(State(observe): State<TraceService>, request: Request) -> Response {
    handle_unary(
        request,
        async move |message: Result<CompressedBody, IngestError>| {
            observe.ingest_logs(message, Encoding::Protobuf).await
        },
    )
    .await
}

pub(super) fn success_response(message: &[u8]) -> Response {
    let framed = frame_message(|out| out.extend_from_slice(message));
    let trailers = std::future::ready(Some(Ok(success_trailers())));
    let body = Full::new(framed).with_trailers(trailers);

    ([(header::CONTENT_TYPE, names::GRPC)], Body::new(body)).into_response()
}

pub(super) fn body_error_response(error: &BodyError) -> Response {
    let code = i32::from(error.grpc_status()).into();
    Status::new(code, error.to_string()).into_http()
}

/// Returns a gRPC error response, which consists of headers only.
pub(super) fn error_response(error: &IngestError) -> Response {
    let mut status = RpcStatus::new(error.status().as_u16(), error);
    if matches!(error, IngestError::Unavailable(_)) {
        status = status.with_retry(RETRY_SECONDS);
    }
    let details = status.encode_to_vec().into();
    Status::with_details(status.code.into(), status.message, details).into_http()
}
