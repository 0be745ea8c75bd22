//! Metrics of the token server.

use diwan_core_metrics::Readings;

use crate::api::Quota;

/// Adds this node's token server metrics to `readings`.
pub(crate) fn collect_readings(quota: &Quota, readings: &Readings) {
    let totals = quota.totals();
    let clients = quota
        .client_counts()
        .iter()
        .map(|(_, count)| u64::from(*count))
        .sum();

    let values = [
        (
            "clients",
            "Token clients on this node that have announced their namespace",
            clients,
        ),
        (
            "granted_total",
            "Tokens granted to clients of this node",
            totals.granted,
        ),
        (
            "blocked_total",
            "Tokens denied to clients of this node",
            totals.blocked,
        ),
        (
            "undecided_total",
            "Token requests that got no decision, so that the client fell back to its local rules",
            totals.undecided,
        ),
        (
            "garbled_total",
            "Token client connections closed because of malformed frames",
            totals.malformed,
        ),
        (
            "moved_total",
            "Applications redirected from a failed node to a live one",
            totals.redirected,
        ),
    ];

    readings.add_all("diwan_quota_", values);
}
