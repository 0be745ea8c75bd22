//! The metrics store on the same node, for the roles that receive or produce samples.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use diwan_core_net::admission::TelemetryMemoryError;
use diwan_wire_otlp::Encoding;
use diwan_wire_otlp::metrics::ExportMetricsServiceResponse;
use diwan_wire_samples::{Batch, Drops, ExportOrigin};

use crate::{MailService, Notifier, Task};

/// Returns the node's own metrics in the OpenMetrics format, or `None` while it shuts down.
pub type OwnMetrics = Box<dyn Fn() -> Task<'static, Option<String>> + Send + Sync>;

/// Returns the name of the cluster's time zone, if it has one.
pub type TimeZoneSource = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The reason why no sample of a request was stored.
#[derive(Debug, thiserror::Error)]
pub enum SamplesError {
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    TooLarge(String),
    /// The sender should retry.
    #[error("{0}")]
    Unavailable(String),
}

impl From<TelemetryMemoryError> for SamplesError {
    fn from(error: TelemetryMemoryError) -> Self {
        match error {
            TelemetryMemoryError::TooLarge { .. } => Self::TooLarge(error.to_string()),
            TelemetryMemoryError::Busy => Self::Unavailable(error.to_string()),
        }
    }
}

/// Returns the origin of an OTLP request with these headers.
pub fn export_origin(headers: &HeaderMap) -> ExportOrigin {
    let user_agent = headers
        .get(header::USER_AGENT)
        .map(|value| value.as_bytes());
    ExportOrigin::from_user_agent(user_agent.unwrap_or_default())
}

/// A running metrics store.
pub trait MetricsService: Send + Sync {
    /// Stores samples durably, and returns those that it has dropped. `source` names their origin
    /// in the status and in metrics.
    fn append(&self, source: &'static str, batch: Batch) -> Task<'_, Result<Drops, SamplesError>>;

    /// Decodes and stores an OTLP export request.
    fn export(
        &self,
        request: Bytes,
        encoding: Encoding,
        origin: ExportOrigin,
    ) -> Task<'_, Result<ExportMetricsServiceResponse, SamplesError>>;
}

/// This node's metrics store.
#[derive(Default)]
pub struct LocalMetrics {
    /// Whether the role is on. It is set before any role starts.
    pub is_enabled: AtomicBool,
    /// The running store. It is set when the store has replayed its log.
    pub service: OnceLock<Arc<dyn MetricsService>>,
    /// The queue of notifications. It is set together with `service`.
    pub notifier: OnceLock<Arc<dyn Notifier>>,
    /// It is set before any role starts.
    pub own: OnceLock<OwnMetrics>,
    /// It is set before any role starts, if the scheduler is on and has a mail server.
    pub mailer: OnceLock<Arc<dyn MailService>>,
    /// The zone of the times in notifications. It is set when the scheduler has started.
    pub time_zone: Arc<OnceLock<TimeZoneSource>>,
}

impl LocalMetrics {
    /// Returns the store, or `None` if the role is off.
    ///
    /// # Errors
    ///
    /// The store is still starting.
    pub fn get(&self) -> Result<Option<&dyn MetricsService>, SamplesError> {
        match self.service.get() {
            None if self.is_enabled.load(Relaxed) => Err(SamplesError::Unavailable(
                "the metrics store is starting".to_owned(),
            )),
            service => Ok(service.map(|store| &**store)),
        }
    }
}
