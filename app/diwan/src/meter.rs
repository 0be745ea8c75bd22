//! Application metrics with Prometheus output.
//!
//! [`diwan_core_metrics`] has an overview.

pub use diwan_core_metrics::{
    Counter, Exemplar, Format, Gauge, Histogram, HistogramState, Labels, Meter, Metric, Named,
    Readings, Text, Timer,
};

#[doc(hidden)]
pub use diwan_core_metrics::{CallMeter, Side};
