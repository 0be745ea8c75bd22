//! The metrics of scheduled jobs.

use diwan_metrics::Readings;

use crate::api::Jobs;

pub(crate) fn read(jobs: &Jobs, readings: &Readings) {
    let (counts, executors, totals) =
        jobs.look(|all| ([all.job_count(), all.open()], all.executors(), all.totals()));
    let [count, open] = counts.map(|count| count as u64);
    let executors = executors.count() as u64;
    let figures = [
        ("jobs", "Scheduled jobs", count),
        ("executors", "Executors that are registered", executors),
        ("open_runs", "Runs without a result", open),
        ("runs_total", "Runs that were decided", totals.decided),
        (
            "runs_succeeded_total",
            "Runs that succeeded",
            totals.succeeded,
        ),
        (
            "runs_failed_total",
            "Runs that failed, each attempt counted",
            totals.failed,
        ),
        (
            "runs_killed_total",
            "Runs that an operator killed",
            totals.killed,
        ),
        (
            "runs_skipped_total",
            "Runs that a busy executor left out, as their job says",
            totals.skipped,
        ),
        (
            "runs_unknown_total",
            "Runs whose result was lost",
            totals.unknown,
        ),
        (
            "missed_total",
            "Times that a job missed due times and had no run for them",
            totals.missed,
        ),
        (
            "alarms_lost_total",
            "Alarms that nobody was told, because too many waited",
            totals.alarms_lost,
        ),
        (
            "requests_refused_total",
            "Registrations and results of executors that this node has refused",
            jobs.refused(),
        ),
        (
            "wrong_answers_total",
            "Calls of this node to executors that had no answer, or a wrong one",
            jobs.wrong_answers(),
        ),
        (
            "distrusted_total",
            "Connections of this node to https:// addresses that ended because it does not trust their certificate, or there was no TLS",
            jobs.distrusted(),
        ),
    ];
    readings.add_all("diwan_scheduler_", figures);
}
