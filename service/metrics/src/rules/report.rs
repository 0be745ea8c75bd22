//! The state of the rules, alerts and receivers for the APIs and for the node's own metrics.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use diwan_core_metrics::Readings;
use diwan_wire_admin::alerts::{
    ActiveAlert, Evaluation, ReceiverStatus, RuleGroup, RuleKind, RuleStatus, RulesReport,
};

use super::catalog::ActiveGroup;
use super::evaluator::LastEvaluation;
use super::file::Rule;
use super::state::{Alert, Alerts};
use super::{Leadership, LogMembership, RuleError};
use crate::Metrics;

const NO_LEADER_WARNING: &str = "the leader of the log `metrics` is unknown or has not responded, so the \
                         alerts may be outdated";

/// Formats a time in RFC 3339. An absent time is Go's zero time, as in Prometheus.
pub(super) fn format_timestamp(time_ms: Option<i64>) -> String {
    let time = time_ms.and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
    time.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |it| it.to_string())
}

fn rule_status(
    rule: &Rule,
    logged: Option<&Alerts>,
    last_evaluation: Option<&LastEvaluation>,
) -> RuleStatus {
    let alerts = logged.into_iter().flatten().map(|(id, logged)| {
        let alert = last_evaluation.map_or_else(
            || Alert::clone(logged),
            |it| it.tracked.with_latest_values(*id, logged),
        );
        let Alert {
            labels,
            annotations,
            value,
            active_ms,
            fired_ms,
            keep_firing_since_ms,
        } = alert;
        ActiveAlert {
            labels,
            annotations,
            value,
            active_ms,
            fired_ms,
            keep_firing_since_ms,
        }
    });

    let mut alerts = Vec::from_iter(alerts);
    alerts.sort_by(|left, right| left.labels.cmp(&right.labels));

    let alerting = rule.alerting.as_ref();
    let annotations = alerting.into_iter().flat_map(|it| &it.annotations);
    RuleStatus {
        kind: if alerting.is_some() {
            RuleKind::Alerting
        } else {
            RuleKind::Recording
        },
        name: rule.name.clone(),
        query: rule.expression.clone(),
        for_ms: alerting.map_or(0, |it| it.for_ms),
        keep_firing_for_ms: alerting.map_or(0, |it| it.keep_firing_for_ms),
        labels: rule.labels.clone(),
        annotations: annotations
            .map(|(name, template)| (name.clone(), template.source.clone()))
            .collect(),
        evaluation: last_evaluation
            .filter(|it| it.time_ms > 0)
            .map(|it| Evaluation {
                time_ms: it.time_ms,
                duration_us: it.duration.as_micros() as u64,
                error: it.error.clone(),
            }),
        alerts,
    }
}

/// Responds to another node's request for the report.
pub(super) async fn serve_report(metrics: Metrics) -> Option<Bytes> {
    let report = metrics.local_report(metrics.rules.member().ok()?).await;
    serde_json::to_vec(&report).ok().map(Bytes::from)
}

impl Metrics {
    /// Returns the leader's report, or this node's copy of the log with a warning.
    pub(super) async fn rules_report(&self) -> Result<RulesReport, RuleError> {
        let member = self.rules.member()?;
        let leadership = self.rules.leadership.lock().clone();
        if let Leadership::Remote(leader) = leadership {
            let response = member.caller.request(&leader, Bytes::new()).await;
            if let Some(report) = response
                .ok()
                .and_then(|body| serde_json::from_slice(&body).ok())
            {
                return Ok(report);
            }
        }
        Ok(self.local_report(member).await)
    }

    async fn local_report(
        &self,
        LogMembership {
            host, intervals, ..
        }: &LogMembership,
    ) -> RulesReport {
        let catalog = self.rules.catalog(host).await;
        let mut report = RulesReport {
            warnings: catalog.warnings.clone(),
            ..RulesReport::default()
        };

        let alerts = {
            let ledger = host.state().lock();
            report.disabled = ledger.disabled.iter().cloned().collect();
            report
                .receivers
                .extend(ledger.receivers.iter().map(|(name, it)| ReceiverStatus {
                    name: name.clone(),
                    kind: it.settings.kind,
                    selector: it.settings.selector.clone(),
                    queued: ledger.queued_from(it.position).len() as u64,
                    delivery: Default::default(),
                }));
            ledger.alerts.clone()
        };

        let leadership = self.rules.leadership.lock().clone();
        let last_evaluations = if let Leadership::Local(leader) = &leadership {
            report.leader = Some(self.peers.own_name.clone());
            for receiver in &mut report.receivers {
                receiver.delivery = leader
                    .deliveries
                    .lock()
                    .get(&receiver.name)
                    .cloned()
                    .unwrap_or_default();
            }
            Some(leader.rules.lock())
        } else {
            report.warnings.push(NO_LEADER_WARNING.to_owned());
            None
        };

        let describe_group = |active: &ActiveGroup| RuleGroup {
            file: active.file.clone(),
            name: active.group.name.clone(),
            interval_ms: active.group.interval_ms.unwrap_or(intervals.evaluation_ms),
            limit: active.group.limit as u64,
            rules: active
                .rules()
                .map(|(key, rule)| {
                    rule_status(
                        rule,
                        alerts.get(key),
                        last_evaluations.as_ref().and_then(|it| it.get(key)),
                    )
                })
                .collect(),
        };

        report.groups = catalog.groups.iter().map(|it| describe_group(it)).collect();
        report
    }

    /// Adds the metrics of rules and notifications. The gauges are zero except on the leader.
    pub(crate) fn read_rule_metrics(&self, readings: &Readings) {
        let counters = &self.rules.counters;
        let leadership = self.rules.leadership.lock().clone();

        let mut pending = 0;
        let mut firing = 0;
        let mut queued = 0;
        let mut failing_rules = 0;
        let mut failing_receivers = 0;
        if let Leadership::Local(leader) = leadership {
            failing_rules = leader
                .rules
                .lock()
                .values()
                .filter(|it| it.error.is_some())
                .count() as u64;
            failing_receivers = leader
                .deliveries
                .lock()
                .values()
                .filter(|it| it.error.is_some())
                .count() as u64;
            let ledger = leader.host.state().lock();
            queued = ledger.queued_from(0).len() as u64;
            for alert in ledger.alerts.values().flat_map(Alerts::values) {
                *(if alert.fired_ms.is_some() {
                    &mut firing
                } else {
                    &mut pending
                }) += 1;
            }
        }

        let figures = [
            (
                "alerts_pending",
                "Alerts that are pending, on the leader",
                pending,
            ),
            (
                "alerts_firing",
                "Alerts that are firing, on the leader",
                firing,
            ),
            (
                "rules_failing",
                "Rules whose last evaluation failed",
                failing_rules,
            ),
            (
                "rule_intervals_missed_total",
                "Evaluations of groups that were skipped because the previous one was too slow",
                counters.missed_evaluations.load(Relaxed),
            ),
            (
                "receivers_failing",
                "Receivers whose last message was not delivered",
                failing_receivers,
            ),
            (
                "notifications_queued",
                "Notifications that wait for a receiver, on the leader",
                queued,
            ),
            (
                "notifications_dropped_total",
                "Notifications that were dropped because the queue was full",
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
