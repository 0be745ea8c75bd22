//! Prometheus metrics of the saga role.

use std::sync::atomic::Ordering::Relaxed;

use diwan_core_metrics::Readings;

use crate::host::Hosts;

/// A participant's service name, its concurrency limit and the number of calls that it rejected as
/// busy.
type ParticipantLoad = (String, (usize, u64));

/// Adds the numbers of sagas, and the concurrency limit of each participant, to `readings`.
pub(crate) fn record_metrics(
    hosts: &Hosts,
    rejected_count: usize,
    participants: &[ParticipantLoad],
    readings: &Readings,
) {
    let (counts, waiting) = hosts.counts_with_waiting();
    let remember_statuses = || {
        hosts
            .iter()
            .map(|host| host.shared().lock().remember_status())
    };
    let is_shortened = remember_statuses().any(|status| status.shortened_ms.is_some());

    let figures = [
        (
            "living",
            "Sagas in memory: running, being recovered, waiting for an operator or recently ended",
            counts.living,
        ),
        ("running", "Sagas that are running", counts.running),
        ("waiting", "Running sagas that wait for a signal", waiting),
        (
            "signals_rejected_total",
            "Signals that this node received and that no saga accepted",
            hosts.rejected_signals.load(Relaxed),
        ),
        (
            "remembered",
            "Finished sagas whose IDs and business keys are remembered",
            remember_statuses().map(|status| status.count).sum(),
        ),
        (
            "remember_shortened",
            "1 if saga.remember_max shortens the time for which finished sagas are remembered",
            u64::from(is_shortened),
        ),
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
