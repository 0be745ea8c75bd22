//! The node's own metrics about rules and notifications.

use std::sync::atomic::Ordering::Relaxed;

use diwan_core_metrics::Readings;

use super::Leadership;
use super::leader::Leader;
use super::state::Alerts;
use crate::Metrics;

/// The gauges, which are zero except on the leader.
#[derive(Default)]
struct LeaderGauges {
    pending: u64,
    firing: u64,
    queued: u64,
    failing_rules: u64,
    failing_receivers: u64,
}

impl Leader {
    fn read_gauges(&self) -> LeaderGauges {
        let mut gauges = LeaderGauges::default();
        for evaluation in self.rules.lock().values() {
            gauges.failing_rules += u64::from(evaluation.error.is_some());
        }

        for status in self.deliveries.lock().values() {
            gauges.failing_receivers += u64::from(status.delivery.error.is_some());
            gauges.queued += status.pending;
        }

        for alert in self
            .host
            .state()
            .lock()
            .alerts
            .values()
            .flat_map(Alerts::values)
        {
            match alert.fired_ms {
                Some(_) => gauges.firing += 1,
                None => gauges.pending += 1,
            }
        }
        gauges
    }
}

impl Metrics {
    /// Adds the metrics of rules and notifications.
    pub(crate) fn read_rule_metrics(&self, readings: &Readings) {
        let counters = &self.rules.counters;
        let leadership = self.rules.leadership.lock().clone();
        let gauges = match leadership {
            Leadership::Local(leader) => leader.read_gauges(),
            _ => LeaderGauges::default(),
        };

        let figures = [
            (
                "alerts_pending",
                "Alerts that are pending, on the leader",
                gauges.pending,
            ),
            (
                "alerts_firing",
                "Alerts that are firing, on the leader",
                gauges.firing,
            ),
            (
                "rules_failing",
                "Rules whose last evaluation failed",
                gauges.failing_rules,
            ),
            (
                "rule_intervals_missed_total",
                "Evaluations of groups that were skipped because the previous one was too slow",
                counters.missed_evaluations.load(Relaxed),
            ),
            (
                "receivers_failing",
                "Receivers with a message that is being retried",
                gauges.failing_receivers,
            ),
            (
                "notifications_queued",
                "Notifications that wait for a receiver, on the leader",
                gauges.queued,
            ),
            (
                "notifications_dropped_total",
                "Alarms and resolutions that were given up because of their age or number",
                counters.dropped_notifications.load(Relaxed),
            ),
        ];
        readings.add_all("diwan_metrics_", figures);

        for (result, count) in [
            ("ok", &counters.evaluations),
            ("error", &counters.failed_evaluations),
        ] {
            let help = "Evaluations of rules, by result";
            readings.add(
                "diwan_metrics_rule_evaluations_total",
                help,
                &[("result", result)],
                count.load(Relaxed) as f64,
            );
        }

        for (result, count) in [
            ("delivered", &counters.delivered_messages),
            ("retried", &counters.retried_messages),
            ("rejected", &counters.rejected_messages),
        ] {
            let help = "Attempts to send a message to a receiver, by result";
            readings.add(
                "diwan_metrics_messages_total",
                help,
                &[("result", result)],
                count.load(Relaxed) as f64,
            );
        }
    }
}
