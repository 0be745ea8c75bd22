//! Distributed tracing for applications, compatible with SOFATracer.
//!
//! RPC calls and functions with [`#[diwan::traced]`](macro@crate::traced) record spans, which the
//! [`Tracer`] exports to a node. A [`SpanContext`] identifies a call within its trace, and travels
//! in the headers of other protocols:
//!
//! ```
//! use diwan::trace::{self, SpanContext};
//!
//! let request = std::sync::Arc::new(SpanContext::root(0));
//! let headers = trace::within(&request, || trace::current().map(|span| span.child().to_http()));
//!
//! assert_eq!(headers.unwrap()[0], ("SOFA-TraceId", request.trace().to_owned()));
//! ```

pub use diwan_app_trace::{
    AttributeValue, CallDetails, CommaDigest, CommaStatistic, Counts, Digest, Ended, Kind,
    LogFormat, Operation, Options, ResultCode, SpanContext, TraceLayer, TracedService, Tracer,
    TracingLayer, current, entered, in_span, set, traced, within,
};

#[doc(hidden)]
pub use diwan_app_trace::{
    ERROR_MESSAGE, LogTailer, TailCounts, TailSampler, set_request_span_finder, set_token,
    traced_at, traced_recorded,
};

// Former names.
#[doc(hidden)]
pub use diwan_app_trace::{
    LogTailer as Follower, TailCounts as Followed, TailSampler as Keeper,
    set_request_span_finder as requests_are_found_by,
};

#[doc(hidden)]
pub mod fuzz {
    pub use diwan_app_trace::fuzz::{fuzz_logs, seeds};
}
