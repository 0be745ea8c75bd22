//! Distributed tracing for applications, compatible with SOFATracer.
//!
//! [`diwan_app_trace`] has an overview.

pub use diwan_app_trace::{
    AttributeValue, CallDetails, CommaDigest, CommaStatistic, Counts, Digest, Ended, Kind,
    LogFormat, Operation, Options, ResultCode, SpanContext, TraceLayer, TracedService, Tracer,
    TracingLayer, current, entered, in_span, set, traced, within,
};

#[doc(hidden)]
pub use diwan_app_trace::{
    ERROR_MESSAGE, Followed, Follower, Keeper, requests_are_found_by, set_token, traced_at,
    traced_recorded,
};

#[doc(hidden)]
pub mod fuzz {
    pub use diwan_app_trace::fuzz::{fuzz_logs, seeds};
}
