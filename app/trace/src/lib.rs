//! Spans of an application's calls. A [`SpanContext`] says which trace a call belongs to, in SOFATracer's ids; [`Tracer`] takes the record of
//! each call that has ended, and tells a node of those that matter.
//!
//! # Why it is so
//! - Whether a trace is kept is decided when its calls have ended: before, nobody knows which one fails. So each process holds the spans of
//!   the last seconds, and the node tells all of them which traces one of them keeps.
//! - A span costs its thread no allocation and no lock, and no more readings of the clock than the record of the call has: it is written into a
//!   ring of the thread's own, and what it says beside it. Whoever reads the rings puts both together.

#![warn(missing_docs)]

mod attributes;
mod carrier;
mod comma;
mod context;
mod current;
mod details;
mod digest;
mod export;
mod follow;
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

pub use attributes::AttributeValue;
pub use comma::{CommaDigest, CommaStatistic};
pub use context::{ERROR_MESSAGE, SpanContext};
pub use current::{current, entered, in_span, requests_are_found_by, set, within};
pub use details::CallDetails;
pub use digest::Digest;
pub use export::set_token;
pub use follow::{Followed, Follower};
pub use keep::Keeper;
pub use layer::TracingLayer;
pub use lines::LogFormat;
pub use operation::{Operation, traced, traced_at, traced_recorded};
pub use request::{TraceLayer, TracedService};
pub use tracer::{Counts, Ended, Kind, Options, ResultCode, Tracer};
