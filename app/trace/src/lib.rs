//! Distributed tracing for applications, compatible with SOFATracer.
//!
//! Start with [`SpanContext`], which identifies a call within its trace, and [`Tracer`], which
//! collects ended spans and exports the relevant ones to a node.
//!
//! # Design
//!
//! - Sampling happens after calls have ended, because only then is it known which ones failed. Each
//!   process buffers its recent spans, and the node tells all processes which traces any of them
//!   keeps.
//! - Recording a span does not allocate or lock, and it reuses the call's timestamps. The span and
//!   its attributes are written to per-thread rings, and the exporter thread joins them.

#![warn(missing_docs)]

mod attributes;
mod carrier;
mod comma_format;
mod context;
mod current;
mod details;
mod digest;
mod export;
mod follow;
#[doc(hidden)]
pub mod fuzz;
mod ids;
mod keep;
mod layer;
mod lines;
mod logs;
mod names;
mod number_format;
mod operation;
mod packed;
mod request;
mod ring;
mod ring_buffer;
mod span;
mod tracer;
mod unwind_safety;

pub use attributes::AttributeValue;
pub use comma_format::{CommaDigest, CommaStatistic};
pub use context::{ERROR_MESSAGE, SpanContext};
pub use current::{current, entered, in_span, set, set_request_span_finder, within};
pub use details::CallDetails;
pub use digest::Digest;
pub use export::set_token;
pub use follow::{LogTailer, TailCounts};
pub use keep::TailSampler;
pub use layer::TracingLayer;
pub use lines::LogFormat;
pub use operation::{Operation, traced, traced_at, traced_recorded};
pub use request::{TraceLayer, TracedService};
pub use tracer::{Counts, Ended, Kind, Options, ResultCode, Tracer};
