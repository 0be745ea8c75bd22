//! The metrics of traces.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_metrics::Readings;

use crate::api::{Observe, Protocol};

pub(crate) fn read(observe: &Observe, readings: &Readings) {
    let (counters, size) = (observe.store().counters(), observe.store().size());
    for (protocol, name) in Protocol::ALL {
        let (requests, malformed) = observe.received().of(protocol);
        let labels = [("protocol", name)];
        readings.add(
            "diwan_observe_requests_total",
            "Requests with spans",
            &labels,
            requests as f64,
        );
        readings.add(
            "diwan_observe_malformed_total",
            "Requests that could not be read",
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
            "Spans that were refused, by reason",
            &[("reason", reason)],
            count(counter) as f64,
        );
    }
    let figures = [
        (
            "spans_stored_total",
            "Spans written to the disk",
            count(&counters.stored),
        ),
        (
            "blocks_written_total",
            "Blocks they were written in",
            count(&counters.blocks),
        ),
        (
            "shortened_total",
            "Attributes, events and texts that were too many or too long",
            count(&counters.shortened),
        ),
        (
            "segments_expired_total",
            "Files removed for their age or size",
            count(&counters.expired),
        ),
        (
            "damaged_total",
            "Damaged places in files",
            count(&counters.damaged),
        ),
        ("spans", "Spans that are kept", size.spans),
        ("bytes", "Bytes they take", size.bytes),
    ];
    readings.add_all("diwan_observe_", figures);
}
