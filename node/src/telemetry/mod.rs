//! The node's own log lines, metrics and traces.

pub mod logging;
pub(crate) mod metrics;
pub(crate) mod own_traces;
