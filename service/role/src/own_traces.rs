//! The spans that a node produces itself. The tracer belongs to the SDK, which roles do not link.

use std::net::SocketAddr;
use std::sync::Arc;

/// The node's tracer.
pub trait OwnTraces: Send + Sync {
    /// Sets the bearer token that is sent with spans.
    fn set_token(&self, token: &str);

    /// Starts exporting spans over OTLP to `address`.
    fn connect(&self, address: SocketAddr);

    /// Returns true if spans are exported.
    fn is_on(&self) -> bool;

    fn record(&self, span: FinishedSpan);
}

/// A span of internal work that has finished.
pub struct FinishedSpan {
    /// The span's own IDs, as a W3C `traceparent` header.
    pub traceparent: String,
    pub name: Arc<str>,
    pub start_ms: u64,
    pub end_ms: u64,
    pub failed: bool,
    pub error_message: Option<String>,
    pub attributes: Vec<(&'static str, AttributeValue)>,
}

pub enum AttributeValue {
    Integer(i64),
    Text(String),
}
