//! Forwarding of spans and logs to an OTLP/HTTP endpoint.
//!
//! Source: open-telemetry/opentelemetry-proto:docs/specification.md

use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::body::Bytes;
use diwan_storage_spool::{Endpoint, Forwarder, Protocol};
use diwan_wire_otlp::Encoding;

use super::TraceService;

/// A concatenation of protobuf requests is also a request.
const TRACES: Protocol = Protocol {
    signal: "traces",
    headers: &[("content-type", "application/x-protobuf")],
    request_bytes: 1 << 20,
    body: <[Vec<u8>]>::concat,
    is_retried: |status| matches!(status.as_u16(), 429 | 502 | 503 | 504),
    split: diwan_storage_spool::split_between_records,
};
const LOGS: Protocol = Protocol {
    signal: "logs",
    ..TRACES
};
/// Logs are not decoded, so those in JSON are forwarded as they are, one request at a time.
const JSON_LOGS: Protocol = Protocol {
    signal: "json_logs",
    headers: &[("content-type", "application/json")],
    request_bytes: 0,
    ..TRACES
};

pub(super) struct Forwarders {
    pub(super) traces: Forwarder,
    logs: Forwarder,
    json_logs: Forwarder,
}

impl Forwarders {
    pub(super) fn log_forwarder(&self, encoding: Encoding) -> &Forwarder {
        match encoding {
            Encoding::Protobuf => &self.logs,
            Encoding::Json => &self.json_logs,
        }
    }
}

/// Returns once `request` is in the forwarder's buffer.
pub(super) async fn enqueue_request(forwarder: &Forwarder, request: Bytes) {
    let forwarder = forwarder.clone();
    let _ = tokio::task::spawn_blocking(move || forwarder.push(&request)).await;
}

impl TraceService {
    /// Forwards spans and logs to `endpoint`, through buffers of `bytes_max` in `directory`.
    ///
    /// # Errors
    ///
    /// A buffer cannot be opened.
    pub fn with_forwarding(
        mut self,
        directory: &Path,
        bytes_max: u64,
        endpoint: &Endpoint,
    ) -> io::Result<Self> {
        let start = |protocol: &'static Protocol, route| {
            Forwarder::start(
                directory.join(protocol.signal),
                bytes_max,
                endpoint.with_route(route),
                protocol,
            )
        };

        self.forwarders = Some(Arc::new(Forwarders {
            traces: start(&TRACES, "/v1/traces")?,
            logs: start(&LOGS, "/v1/logs")?,
            json_logs: start(&JSON_LOGS, "/v1/logs")?,
        }));
        Ok(self)
    }

    pub(crate) fn forwarders(&self) -> impl Iterator<Item = &Forwarder> {
        self.forwarders
            .iter()
            .flat_map(|forwarders| [&forwarders.traces, &forwarders.logs, &forwarders.json_logs])
    }
}
