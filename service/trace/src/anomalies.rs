//! Counters of unusual input. Anomalous spans are stored anyway. Their timestamps are checked on
//! ingestion. The other anomalies are counted each time the trace is read.

use diwan_core_metrics::{Counter, Labels, Named};

/// Maximum tolerated clock skew between hosts, in nanoseconds.
pub(crate) const CLOCK_SKEW_NS_MAX: u64 = 60_000_000_000;
/// Duration above which a span is considered anomalous: 30 days, in nanoseconds.
pub(crate) const LONG_SPAN_NS: u64 = 30 * 86_400_000_000_000;

const fn anomaly_counter(labels: Labels<'static>) -> Named<Counter> {
    let help = "Anomalous spans that were stored anyway, by kind of anomaly";
    Named::labelled("diwan_observe_odd_spans", help, labels)
}

pub(crate) static REPAIRED_STRINGS: Named<Counter> = Named::new(
    "diwan_observe_repaired_strings",
    "Received strings in which invalid Unicode was replaced",
);
pub(crate) static DECLINED_LOGS: Named<Counter> = Named::new(
    "diwan_observe_log_records_declined",
    "OTLP log records that were received and not stored",
);

pub(crate) static FUTURE_SPANS: Named<Counter> = anomaly_counter(&[("why", "future")]);
pub(crate) static LONG_SPANS: Named<Counter> = anomaly_counter(&[("why", "long")]);
pub(crate) static DUPLICATE_SPANS: Named<Counter> = anomaly_counter(&[("why", "twice")]);
pub(crate) static ORPHAN_SPANS: Named<Counter> = anomaly_counter(&[("why", "orphan")]);
pub(crate) static CYCLIC_SPANS: Named<Counter> = anomaly_counter(&[("why", "circle")]);
