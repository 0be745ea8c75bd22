//! The metrics of shared limits.

use diwan_metrics::Readings;

use crate::api::Quota;

pub(crate) fn read(quota: &Quota, readings: &Readings) {
    let totals = quota.totals();
    let clients = quota
        .clients()
        .iter()
        .map(|(_, count)| u64::from(*count))
        .sum();
    let figures = [
        (
            "clients",
            "Clients that have said their application",
            clients,
        ),
        (
            "granted_total",
            "Tokens given to clients of this node",
            totals.granted,
        ),
        (
            "blocked_total",
            "Tokens refused to clients of this node",
            totals.blocked,
        ),
        (
            "undecided_total",
            "Questions that clients had to decide by themselves",
            totals.undecided,
        ),
        (
            "garbled_total",
            "Connections that ended because their bytes meant nothing",
            totals.garbled,
        ),
        (
            "moved_total",
            "Applications that were sent from a dead node to a living one",
            totals.moved,
        ),
    ];
    readings.add_all("diwan_quota_", figures);
}
