//! Evaluation of PromQL, Prometheus' query language, over float samples and classic histograms.
//!
//! [`Query::parse`] checks a query, and [`Query::eval_instant`] and [`Query::eval_range`] evaluate
//! it against a [`Storage`]. The crate performs no I/O and reads no clock.
//!
//! An expression is evaluated one series at a time, for all steps at once. Selectors, functions and
//! most aggregations pass each series on immediately, so `sum(rate(x[5m]))` needs memory only for
//! its result.
//!
//! A function such as `rate` marks the metric name for removal, and the name is removed from the
//! final result. Prometheus does the same with its feature `promql-delayed-name-removal`.
//!
//! Source of the semantics: prometheus/prometheus:promql/{engine,functions,quantile}.go

mod aggregate;
mod binary;
mod durations;
mod error;
mod evaluate;
mod functions;
mod go_regex;
mod histogram;
mod labels;
mod math;
mod native_histogram;
mod over_time;
mod partial;
mod query;
mod select;
mod storage;
mod strings;
mod vector;

pub use diwan_wire_samples::{METRIC_NAME, STALE_MARKER, Sample};
pub use durations::parse_duration_ms;
pub use error::{Annotation, QueryError};
pub use go_regex::{RegexError, compile_anchored_regex, translate_go_regex};
pub use labels::Labels;
pub use math::format_value;
pub use partial::{FalseResultRisk, GapSensitivity, RecordedMetrics};
pub use query::{Options, Query, QueryOutcome, Series, Value};
pub use storage::{Matcher, Operator, Storage, Visitor};
