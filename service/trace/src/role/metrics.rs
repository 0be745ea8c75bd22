//! Prometheus metrics of the trace store.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_core_metrics::Readings;

use crate::api::{IngestProtocol, TraceService};

/// Adds the metrics of ingestion, of the span store and of forwarding.
pub(crate) fn collect_readings(observe: &TraceService, readings: &Readings) {
    let counters = observe.store().counters();
    let size = observe.store().size();

    for (protocol, name) in IngestProtocol::ALL {
        let (requests, malformed) = observe.request_counters().counts_for(protocol);
        let labels = [("protocol", name)];
        readings.add(
            "diwan_observe_requests_total",
            "Ingestion requests received, by protocol",
            &labels,
            requests as f64,
        );
        readings.add(
            "diwan_observe_malformed_total",
            "Ingestion requests that could not be decoded, by protocol",
            &labels,
            malformed as f64,
        );
    }

    let count = |counter: &AtomicU64| counter.load(Relaxed);
    for (reason, counter) in [
        ("invalid", &counters.invalid),
        ("busy", &counters.busy),
        ("disk", &counters.disk),
    ] {
        readings.add(
            "diwan_observe_spans_dropped_total",
            "Spans that were rejected, by reason",
            &[("reason", reason)],
            count(counter) as f64,
        );
    }

    let figures = [
        (
            "spans_stored_total",
            "Spans written to disk",
            count(&counters.stored),
        ),
        (
            "blocks_written_total",
            "Blocks of spans written to disk",
            count(&counters.blocks),
        ),
        (
            "shortened_total",
            "Span attributes, events and strings that were dropped or truncated because they exceeded a limit",
            count(&counters.shortened),
        ),
        (
            "segments_expired_total",
            "Segment files deleted because of the age or size limit",
            count(&counters.expired),
        ),
        (
            "damaged_total",
            "Corrupt blocks found in segment files",
            count(&counters.corrupt),
        ),
        ("spans", "Spans currently stored", size.spans),
        (
            "bytes",
            "Size of the stored spans on disk, in bytes",
            size.bytes,
        ),
    ];
    readings.add_all("diwan_observe_", figures);

    observe
        .forwarders()
        .for_each(|forwarder| forwarder.read_metrics(readings));
}
