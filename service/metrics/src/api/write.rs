//! The routes that accept samples: remote write, and OTLP at the path that Prometheus has for it.
//!
//! Source: prometheus/prometheus:storage/remote/write_handler.go

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use diwan_core_http::server::{DecompressError, content_encoding, decompress, otlp_error};
use diwan_core_net::admission::TelemetryMemory;
use diwan_service_role::{SamplesError, export_origin};
use diwan_wire_otlp::Encoding;
use diwan_wire_samples::remote_write;

use crate::Metrics;
use crate::ingest::from_decode_error;

const SOURCE: &str = "remote_write";
/// The usual memory of a request while it is decoded, as a multiple of its decompressed size.
const REQUEST_EXPANSION: usize = 3;
const V2_MESSAGE_TYPE: &str = "io.prometheus.write.v2.Request";

fn from_decompress_error(error: DecompressError) -> SamplesError {
    match error {
        DecompressError::TooLarge(_) => SamplesError::TooLarge(error.to_string()),
        DecompressError::Malformed(reason) => SamplesError::Malformed(reason),
    }
}

fn samples_error_response(
    error: &SamplesError,
    body: impl FnOnce(StatusCode) -> Response,
) -> Response {
    let (status, retry) = match error {
        SamplesError::Malformed(_) => (StatusCode::BAD_REQUEST, None),
        SamplesError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, None),
        SamplesError::Unavailable(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            Some([(header::RETRY_AFTER, "2")]),
        ),
    };
    (status, retry, body(status)).into_response()
}

fn content_type(headers: &HeaderMap) -> &str {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default()
}

/// Stores a request of remote write 1.0 or 2.0, and reports how much of it was written.
pub(super) async fn handle_remote_write(
    State(metrics): State<Metrics>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let message_type = content_type(&headers)
        .split_once("proto=")
        .map(|(_, name)| name.trim_matches([' ', '"', ';']));
    let decode = match message_type {
        None | Some("prometheus.WriteRequest") => remote_write::decode_v1,
        Some(V2_MESSAGE_TYPE) => remote_write::decode_v2,
        Some(_) => {
            let reason =
                format!("unknown message type: use prometheus.WriteRequest or {V2_MESSAGE_TYPE}\n");
            return (StatusCode::UNSUPPORTED_MEDIA_TYPE, reason).into_response();
        }
    };

    // The protocol prescribes Snappy, so a sender may omit the header.
    let encoding = Some(content_encoding(&headers))
        .filter(|encoding| !encoding.is_empty())
        .unwrap_or("snappy")
        .to_owned();
    let decode = move |memory: &mut TelemetryMemory| {
        let request = decompress(&encoding, body).map_err(from_decompress_error)?;
        memory.grow_to(REQUEST_EXPANSION * request.len())?;
        Ok((decode(&request).map_err(from_decode_error)?, ()))
    };

    let store = async {
        let (decoded, ()) = metrics.run_decoder(SOURCE, decode).await?;
        let samples = decoded.batch.sample_count() as u64 + decoded.batch.drops.total();
        let (histograms, converted) = decoded.batch.converted_histograms;
        let exemplars = decoded.batch.exemplar_count();
        let drops = metrics.store_batch(SOURCE, decoded.batch).await?;
        Ok((
            samples.saturating_sub(converted + drops.total()),
            histograms,
            exemplars,
            drops,
        ))
    };

    match store.await {
        Ok((samples, histograms, exemplars, drops)) => {
            let written_headers = [
                (
                    "x-prometheus-remote-write-samples-written",
                    samples.to_string(),
                ),
                (
                    "x-prometheus-remote-write-histograms-written",
                    histograms.to_string(),
                ),
                (
                    "x-prometheus-remote-write-exemplars-written",
                    exemplars.to_string(),
                ),
            ];

            // The valid samples are stored in both cases. A sender does not repeat after a 400.
            match drops.message() {
                None => (StatusCode::NO_CONTENT, written_headers).into_response(),
                Some(reason) => {
                    (StatusCode::BAD_REQUEST, written_headers, reason + "\n").into_response()
                }
            }
        }
        Err(error) => samples_error_response(&error, |_| format!("{error}\n").into_response()),
    }
}

pub(super) async fn handle_otlp(
    State(metrics): State<Metrics>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let encoding = Encoding::of(content_type(&headers).as_bytes());
    let compression = content_encoding(&headers).to_owned();

    let request = move || decompress(&compression, body).map_err(from_decompress_error);
    let origin = export_origin(&headers);
    match metrics.export_otlp(encoding, origin, request).await {
        Ok(response) => (
            [(header::CONTENT_TYPE, encoding.content_type())],
            encoding.encode(&response),
        )
            .into_response(),
        Err(error) => samples_error_response(&error, |status| otlp_error(&headers, status, &error)),
    }
}
