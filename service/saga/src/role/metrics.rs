//! Prometheus metrics of the saga role.

use diwan_core_metrics::Readings;

use crate::host::Counts;

/// A participant's service name, its concurrency limit and the number of calls that it rejected as
/// busy.
type ParticipantLoad = (String, (usize, u64));

/// Adds the numbers of sagas, and the concurrency limit of each participant, to `readings`.
pub(crate) fn record_metrics(
    counts: &Counts,
    rejected_count: usize,
    participants: &[ParticipantLoad],
    readings: &Readings,
) {
    let figures = [
        (
            "living",
            "Sagas in memory: running, being recovered, waiting for an operator or recently ended",
            counts.living,
        ),
        ("running", "Sagas that are running", counts.running),
        (
            "stuck",
            "Unsuccessful sagas that are being recovered or need an operator",
            counts.stuck,
        ),
        (
            "calls",
            "Calls to saga participants that are in flight",
            counts.calls,
        ),
        (
            "rejected_definitions",
            "Stored saga definitions that move money, and that the checker rejects",
            rejected_count as u64,
        ),
    ];
    readings.add_all("diwan_saga_", figures);

    for (service, (limit, busy_count)) in participants {
        let labels = [("service", &**service)];
        readings.add(
            "diwan_saga_participant_places",
            "Current limit on concurrent calls to a saga participant",
            &labels,
            *limit as f64,
        );
        readings.add(
            "diwan_saga_participant_busy_total",
            "Calls that a saga participant rejected as busy; they are retried",
            &labels,
            *busy_count as f64,
        );
    }
}
