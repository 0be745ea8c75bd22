//! Trace storage and queries for services in any language.
//!
//! Start with [`api`], which receives spans from OpenTelemetry and Zipkin libraries and serves them
//! to Jaeger clients. [`store`] keeps the spans on this node's disk. [`trace`] assembles the spans
//! from several applications into one tree.
//!
//! # Design
//!
//! - Spans are not written to a replicated log, because they are numerous and each has little
//!   value. An acknowledged span is on the disk of the node that received it.
//! - Queued spans are written and synced together, as a columnar block with a dictionary. A summary
//!   of each block is kept in memory.
//! - A span ID that a client span and a server span share is split when the trace is read, because
//!   only then are both spans available.

pub mod activity;
mod anomalies;
pub mod api;
pub mod role;
pub mod store;
pub mod trace;

use std::sync::Arc;

use diwan_wire_otlp::{InstrumentationScope, Resource, Span};

/// A span together with its resource and instrumentation scope.
#[derive(Clone, Debug, PartialEq)]
pub struct SpanEntry {
    /// Resource (service instance) that sent the span.
    pub resource: Arc<Resource>,
    /// Instrumentation library that created the span.
    pub scope: Arc<InstrumentationScope>,
    /// Span data.
    pub span: Span,
}
