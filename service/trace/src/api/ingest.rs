//! Ingestion over HTTP: spans in the OTLP and Zipkin formats, and the metrics and logs of OTLP.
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
use diwan_core_http::server::{
    DECOMPRESSED_BYTES_MAX, DecompressError, content_encoding, otlp_error,
};
use diwan_service_role::export_origin;
use diwan_wire_otlp::metrics::ExportMetricsServiceResponse;
use diwan_wire_otlp::{
    Encoding, ExportLogsPartialSuccess, ExportLogsServiceResponse, ExportTracePartialSuccess,
    ExportTraceServiceResponse, MessageType,
};
use diwan_wire_samples::ExportOrigin;
use serde_json::json;

use super::{CompressedBody, IngestError, IngestProtocol, REQUEST_BYTES_MAX, TraceService};
use crate::anomalies;
use crate::store::SpanBatch;

/// Time that a client should wait before it retries, in seconds.
pub(super) const RETRY_SECONDS: u8 = 2;
const LOGS_NOT_STORED_MESSAGE: &str =
    "this node does not store logs: set OTEL_LOGS_EXPORTER=none, or observe.forward on the node";

impl TraceService {
    /// Returns the routes of OTLP over HTTP.
    pub fn otlp_http_routes(&self) -> Router {
        let not_found = async |headers: HeaderMap| {
            let reason = "not found: use /v1/traces, /v1/metrics or /v1/logs";
            otlp_error(&headers, StatusCode::NOT_FOUND, reason)
        };
        let wrong_method = async |headers: HeaderMap| {
            otlp_error(&headers, StatusCode::METHOD_NOT_ALLOWED, "use POST")
        };

        Router::new()
            .route("/v1/traces", post(export_traces))
            .route("/v1/metrics", post(export_metrics))
            .route("/v1/logs", post(export_logs))
            .route("/diwan/v1/kept", post(super::kept::handle_kept_exchange))
            .fallback(not_found)
            .method_not_allowed_fallback(wrong_method)
            .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
            .with_state(self.clone())
    }

    /// Returns the routes of the Zipkin collector API.
    pub fn zipkin_routes(&self) -> Router {
        Router::new()
            .route("/api/v2/spans", post(ingest_zipkin_spans))
            .route("/health", get(async || Json(json!({ "status": "UP" }))))
            .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
            .with_state(self.clone())
    }
}

/// Request body. An oversized body reaches the handler, which rejects and counts it.
type BodyResult = Result<Bytes, BytesRejection>;

fn compressed_body(headers: &HeaderMap, body: BodyResult) -> Result<CompressedBody, IngestError> {
    let body = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => DecompressError::TooLarge(DECOMPRESSED_BYTES_MAX).into(),
        _ => IngestError::Malformed(rejection.body_text()),
    });
    Ok(CompressedBody {
        bytes: body?,
        encoding: content_encoding(headers).to_owned(),
    })
}

fn request_encoding(headers: &HeaderMap) -> Encoding {
    let kind = headers.get(header::CONTENT_TYPE);
    Encoding::of(kind.map_or(&[], |kind| kind.as_bytes()))
}

/// Decodes a request. If that fails because of invalid strings, it decodes a repaired copy.
pub(super) fn read_repaired<T>(
    request: Bytes,
    format: (Encoding, MessageType),
    read: impl Fn(Bytes) -> Result<T, diwan_wire_otlp::Error>,
) -> Result<T, IngestError> {
    let read = diwan_wire_otlp::read_repaired(request, format, read);
    let (decoded, strings) = read.map_err(|error| IngestError::Malformed(error.to_string()))?;
    anomalies::REPAIRED_STRINGS.add(strings);
    Ok(decoded)
}

/// Decodes an OTLP trace request.
fn read_spans(request: Bytes, encoding: Encoding) -> Result<SpanBatch, IngestError> {
    read_repaired(
        request,
        (encoding, MessageType::Request),
        |request| match encoding {
            Encoding::Protobuf => SpanBatch::from_protobuf(&request),
            Encoding::Json => Ok(SpanBatch::new(
                diwan_wire_otlp::read_json(&request)?.resource_spans,
            )),
        },
    )
}

impl TraceService {
    /// Stores the spans of an OTLP request. The response reports a partial success if some were
    /// rejected.
    pub(super) async fn ingest_otlp_spans(
        &self,
        protocol: IngestProtocol,
        body: Result<CompressedBody, IngestError>,
        encoding: Encoding,
    ) -> Result<ExportTraceServiceResponse, IngestError> {
        let decode = move |request| read_spans(request, encoding);
        let (rejections, _) = self.ingest_spans(protocol, body, decode).await?;

        let partial_success = (rejections.spans > 0).then_some(ExportTracePartialSuccess {
            rejected_spans: rejections.spans as i64,
            error_message: rejections.reason,
        });
        Ok(ExportTraceServiceResponse { partial_success })
    }

    /// Forwards a log request. Without a target, it reports all records as rejected.
    ///
    /// The Java agent exports logs by default, and warns after every export that gets an error
    /// status.
    pub(super) async fn ingest_logs(
        &self,
        body: Result<CompressedBody, IngestError>,
        encoding: Encoding,
    ) -> Result<ExportLogsServiceResponse, IngestError> {
        let count = move |bytes: Bytes| {
            diwan_wire_otlp::count_log_records(&bytes, encoding).map(|count| (count, bytes))
        };
        let decode = move |request| read_repaired(request, (encoding, MessageType::Plain), count);
        let ((records, request), _memory) = self.decode_request(body?, decode).await?;

        let mut partial_success = None;
        match &self.forwarders {
            _ if records == 0 => {}
            Some(forwarders) => {
                super::forward::enqueue_request(forwarders.log_forwarder(encoding), request).await
            }
            None => {
                anomalies::DECLINED_LOGS.add(records);
                partial_success = Some(ExportLogsPartialSuccess {
                    rejected_log_records: records,
                    error_message: LOGS_NOT_STORED_MESSAGE.to_owned(),
                });
            }
        }

        Ok(ExportLogsServiceResponse { partial_success })
    }

    pub(super) async fn ingest_metrics(
        &self,
        body: Result<CompressedBody, IngestError>,
        encoding: Encoding,
        origin: ExportOrigin,
    ) -> Result<ExportMetricsServiceResponse, IngestError> {
        // The metrics store decodes the request, and reserves its own memory for that.
        let (request, mut memory) = self.decode_request(body?, Ok).await?;
        memory.shrink_to(request.len());

        let store = self.samples.get()?.ok_or(IngestError::NoMetrics)?;
        Ok(store.export(request, encoding, origin).await?)
    }
}

impl IngestError {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Malformed(_) => StatusCode::BAD_REQUEST,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::NoMetrics => StatusCode::NOT_FOUND,
        }
    }

    /// Adds the status and the retry delay to a response.
    fn to_response(&self, body: impl IntoResponse) -> Response {
        let retry = [(header::RETRY_AFTER, RETRY_SECONDS.to_string())];
        let retry = matches!(self, Self::Unavailable(_)).then_some(retry);
        (self.status(), retry, body).into_response()
    }

    /// Converts the error to a plain text response.
    pub(super) fn into_text_response(self) -> Response {
        self.to_response(format!("{self}\n"))
    }
}

fn otlp_response(headers: &HeaderMap, encoded: Result<Vec<u8>, IngestError>) -> Response {
    match encoded {
        Ok(body) => (
            [(
                header::CONTENT_TYPE,
                request_encoding(headers).content_type(),
            )],
            body,
        )
            .into_response(),
        Err(error) => error.to_response(otlp_error(headers, error.status(), &error)),
    }
}

async fn export_traces(
    State(observe): State<TraceService>,
    headers: HeaderMap,
    body: BodyResult,
) -> Response {
    let encoding = request_encoding(&headers);
    let body = compressed_body(&headers, body);
    let response = observe
        .ingest_otlp_spans(IngestProtocol::OtlpHttp, body, encoding)
        .await;
    otlp_response(
        &headers,
        response.map(|response| encoding.encode(&response)),
    )
}

async fn export_metrics(
    State(observe): State<TraceService>,
    headers: HeaderMap,
    body: BodyResult,
) -> Response {
    let encoding = request_encoding(&headers);
    let response = observe
        .ingest_metrics(
            compressed_body(&headers, body),
            encoding,
            export_origin(&headers),
        )
        .await;
    otlp_response(
        &headers,
        response.map(|response| encoding.encode(&response)),
    )
}

async fn export_logs(
    State(observe): State<TraceService>,
    headers: HeaderMap,
    body: BodyResult,
) -> Response {
    let encoding = request_encoding(&headers);
    let response = observe
        .ingest_logs(compressed_body(&headers, body), encoding)
        .await;
    otlp_response(
        &headers,
        response.map(|response| encoding.encode(&response)),
    )
}

async fn ingest_zipkin_spans(
    State(observe): State<TraceService>,
    headers: HeaderMap,
    body: BodyResult,
) -> Response {
    let encoding = request_encoding(&headers);
    let read = move |request: Bytes| match encoding {
        Encoding::Protobuf => diwan_wire_otlp::read_zipkin_protobuf(request),
        Encoding::Json => diwan_wire_otlp::read_zipkin_json(&request),
    };

    let format = (encoding, MessageType::ZipkinSpans);
    let decode = move |request| read_repaired(request, format, read).map(SpanBatch::new);
    let body = compressed_body(&headers, body);

    match observe
        .ingest_spans(IngestProtocol::Zipkin, body, decode)
        .await
    {
        // Zipkin has no partial success, so the client learns only of a complete failure.
        Ok((rejections, false)) if rejections.spans > 0 => {
            IngestError::Malformed(rejections.reason).into_text_response()
        }
        Ok(_) => StatusCode::ACCEPTED.into_response(),
        Err(error) => error.into_text_response(),
    }
}
