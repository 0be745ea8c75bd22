//! The step from the result of an alerting rule's query to its alerts. It performs no I/O.
//!
//! Source of the states: prometheus/prometheus:rules/alerting.go

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_promql::{FalseResultRisk, GapSensitivity, METRIC_NAME, format_value};

use super::RuleError;
use super::file::AlertingFields;
use super::state::{Alert, Alerts, StringPairs, fingerprint};
use super::template::{Template, TemplateEnvironment, VectorElement};

/// Maximum size of the labels of an alert, and of its annotations.
pub(super) const PAIRS_BYTES_MAX: usize = 4 << 10;
/// The time for which an alert is kept after a gap in the data. A client that exports once a minute
/// needs two exports before `rate` has a result again.
pub(super) const GRACE_MS: i64 = 180_000;

/// The circumstances in which this leader last saw the condition of an alert.
#[derive(Clone, Debug, Default)]
struct LastObservation {
    time_ms: i64,
    /// The nodes that did not respond then. The alert evidently does not depend on their samples.
    missing_nodes: BTreeSet<String>,
    /// The time before which the absence of the condition does not end the alert.
    held_until_ms: i64,
    /// The first evaluation without the condition, while the alert is held.
    absent_since_ms: Option<i64>,
}

/// The leader's view of the alerts of one rule.
#[derive(Clone, Debug, Default)]
pub(super) struct TrackedAlerts {
    /// The alerts, with the value and annotations of the last evaluation.
    pub(super) alerts: Alerts,
    observations: BTreeMap<u64, LastObservation>,
    /// The alerts that would be firing if the samples of all nodes were available.
    pub(super) withheld: BTreeSet<u64>,
    /// The first and the last evaluation of the most recent period in which nodes were missing.
    gap_ms: Option<(i64, i64)>,
    /// The nodes that the last evaluation lacked.
    missing_nodes: BTreeSet<String>,
    /// The last evaluation that lacked a further node.
    widened_ms: Option<i64>,
}

/// The circumstances of one evaluation of a rule.
pub(super) struct EvaluationScope<'a> {
    pub(super) time_ms: i64,
    /// The nodes whose samples the result lacks.
    pub(super) missing_nodes: &'a BTreeSet<String>,
    pub(super) sensitivity: GapSensitivity,
    /// The alerts that rest on samples from before the gap. A missing node may have newer ones.
    pub(super) unconfirmed: &'a BTreeSet<u64>,
    /// The last time at which the samples of a node were lost for good.
    pub(super) loss_ms: Option<i64>,
    /// If the rule reads only scraped series, the time that other nodes need to continue them.
    pub(super) takeover: Option<Duration>,
    /// The time at which this node started.
    pub(super) started_ms: i64,
}

/// Shortens the values so that they fit in [`PAIRS_BYTES_MAX`]. Short values are kept whole.
pub(super) fn truncate_values(pairs: &mut StringPairs) {
    let mut remaining_bytes = PAIRS_BYTES_MAX.saturating_sub(pairs.keys().map(String::len).sum());
    let mut values = Vec::from_iter(pairs.values_mut());
    values.sort_by_key(|value| std::cmp::Reverse(value.len()));
    while let Some(value) = values.pop() {
        let mut length = value.len().min(remaining_bytes / (values.len() + 1));
        while !value.is_char_boundary(length) {
            length -= 1;
        }
        value.truncate(length);
        remaining_bytes -= length;
    }
}

/// Returns a new pending alert for each element of a result.
pub(super) fn instantiate_alerts(
    name: &str,
    rule: &AlertingFields,
    elements: &[VectorElement],
    environment: &TemplateEnvironment<'_>,
) -> Result<BTreeMap<u64, Alert>, RuleError> {
    let mut alerts = BTreeMap::new();
    for element in elements {
        // As in Prometheus, a failing template does not suppress the alert.
        let expand = |(name, template): (&String, &Template)| {
            let text = template.expand(element, environment);
            (
                name.clone(),
                text.unwrap_or_else(|error| format!("<error expanding template: {error}>")),
            )
        };

        let mut labels = StringPairs::from_iter(
            element
                .labels
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
        labels.extend(rule.labels.iter().map(expand));
        labels.insert("alertname".to_owned(), name.to_owned());
        labels.retain(|name, value| name != METRIC_NAME && !value.is_empty());

        if labels
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum::<usize>()
            > PAIRS_BYTES_MAX
        {
            return Err(RuleError::LabelsTooLarge);
        }

        let mut annotations = rule.annotations.iter().map(expand).collect();
        truncate_values(&mut annotations);
        let alert = Alert {
            labels,
            annotations,
            value: format_value(element.value),
            ..Alert::default()
        };

        if alerts.insert(fingerprint(&alert.labels), alert).is_some() {
            return Err(RuleError::Duplicate);
        }
    }

    Ok(alerts)
}

impl TrackedAlerts {
    /// Returns the period in which nodes were missing, unless it has ended long enough ago for
    /// their senders to have caught up.
    fn recent_gap_ms(&self, time_ms: i64) -> Option<(i64, i64)> {
        self.gap_ms
            .filter(|(_, last_ms)| time_ms - last_ms < GRACE_MS)
    }

    /// Returns the recent gap, extended to this evaluation if nodes are missing now.
    fn current_gap_ms(&self, scope: &EvaluationScope<'_>) -> Option<(i64, i64)> {
        let recent_gap = self.recent_gap_ms(scope.time_ms);
        if scope.missing_nodes.is_empty() {
            return recent_gap;
        }
        let first_ms = recent_gap.map_or(scope.time_ms, |(first_ms, _)| first_ms);
        Some((first_ms, scope.time_ms))
    }

    /// Returns the time since which nodes have been missing, if some are missing at `time_ms`.
    pub(super) fn gap_age_ms(&self, time_ms: i64) -> i64 {
        let recent_gap = self.recent_gap_ms(time_ms);
        recent_gap.map_or(0, |(first_ms, _)| time_ms - first_ms)
    }

    /// Returns the time from which a pending alert counts towards `for`. Time without the
    /// condition is excluded. Otherwise two short incidents would add up to an alert.
    fn resumed_active_ms(&self, id: u64, logged: &Alert, time_ms: i64) -> i64 {
        let observation = self
            .observations
            .get(&id)
            .filter(|_| logged.fired_ms.is_none());
        let absent_since_ms = observation.and_then(|observation| observation.absent_since_ms);
        logged.active_ms + absent_since_ms.map_or(0, |since_ms| time_ms - since_ms)
    }

    /// Returns whether the gap alone could have made the rule's condition true.
    fn is_result_doubtful(&self, scope: &EvaluationScope<'_>) -> bool {
        let GapSensitivity {
            risk,
            period,
            range,
            ..
        } = scope.sensitivity;
        let is_within = |duration: Duration, event_ms: Option<i64>| {
            event_ms.is_some_and(|event_ms| {
                i128::from(scope.time_ms - event_ms) < duration.as_millis() as i128
            })
        };

        // The remaining nodes scrape all targets, so the samples after their takeover are complete.
        if let Some(takeover) = scope.takeover
            && !is_within(
                takeover.saturating_add(range),
                self.widened_ms.max(scope.loss_ms),
            )
        {
            return false;
        }

        match risk {
            FalseResultRisk::None => false,
            FalseResultRisk::Distortion => {
                let first_ms = self.gap_ms.map(|(first_ms, _)| first_ms);
                !scope.missing_nodes.is_empty() && is_within(period, first_ms)
            }
            FalseResultRisk::Absence => self.gap_ms.is_some() || is_within(period, scope.loss_ms),
        }
    }

    /// Returns the alerts after an evaluation. `logged` are the alerts in the log, and `current`
    /// are those in the result.
    pub(super) fn advance(
        &self,
        rule: &AlertingFields,
        logged: &Alerts,
        current: BTreeMap<u64, Alert>,
        scope: &EvaluationScope<'_>,
    ) -> Self {
        let EvaluationScope {
            time_ms,
            missing_nodes,
            ..
        } = *scope;
        let mut next = Self {
            gap_ms: self.current_gap_ms(scope),
            missing_nodes: missing_nodes.clone(),
            widened_ms: if missing_nodes.is_subset(&self.missing_nodes) {
                self.widened_ms
            } else {
                Some(time_ms)
            },
            ..Self::default()
        };
        let is_doubtful = next.is_result_doubtful(scope);

        // After a restart, the result can rest on samples from before the downtime, in which the
        // duration of a pending alert may have passed.
        let is_starting = (0..rule.for_ms.min(GRACE_MS)).contains(&(time_ms - scope.started_ms));

        // An alert in the result fires once its duration has passed, unless a gap may have caused it.
        for (id, mut alert) in current {
            let previous = logged.get(&id);
            alert.active_ms = previous.map_or(time_ms, |logged_alert| {
                self.resumed_active_ms(id, logged_alert, time_ms)
            });
            alert.fired_ms = previous.and_then(|logged_alert| logged_alert.fired_ms);
            if alert.fired_ms.is_none() && time_ms - alert.active_ms >= rule.for_ms && !is_starting
            {
                let began_in_gap = next
                    .gap_ms
                    .is_some_and(|(first_ms, _)| alert.active_ms >= first_ms);
                if is_doubtful || began_in_gap && scope.unconfirmed.contains(&id) {
                    next.withheld.insert(id);
                } else {
                    alert.fired_ms = Some(time_ms);
                }
            }

            next.alerts.insert(id, Arc::new(alert));
            next.observations.insert(
                id,
                LastObservation {
                    time_ms,
                    missing_nodes: missing_nodes.clone(),
                    held_until_ms: i64::MIN,
                    absent_since_ms: None,
                },
            );
        }

        // An alert that has left the result ends, unless a gap or `keep_firing_for` holds it.
        for (id, previous) in logged {
            if next.alerts.contains_key(id) {
                continue;
            }
            // An alert without an observation comes from an earlier leader or from before a restart.
            let mut observation = self.observations.get(id).cloned().unwrap_or_default();
            if !self.observations.contains_key(id)
                || !missing_nodes.is_subset(&observation.missing_nodes)
            {
                observation.held_until_ms = time_ms + GRACE_MS;
            }

            if let Some(loss_ms) = scope
                .loss_ms
                .filter(|loss_ms| *loss_ms > observation.time_ms)
            {
                observation.held_until_ms = observation.held_until_ms.max(loss_ms + GRACE_MS);
            }

            observation.absent_since_ms.get_or_insert(time_ms);

            let mut alert = self.with_latest_values(*id, previous);
            if time_ms >= observation.held_until_ms {
                let since_ms = *alert.keep_firing_since_ms.get_or_insert(time_ms);
                if alert.fired_ms.is_none() || time_ms - since_ms >= rule.keep_firing_for_ms {
                    continue;
                }
            }

            next.alerts.insert(*id, Arc::new(alert));
            next.observations.insert(*id, observation);
        }

        next
    }

    /// Returns an alert of the log with its latest value and annotations.
    pub(super) fn with_latest_values(&self, id: u64, logged: &Alert) -> Alert {
        let latest = self.alerts.get(&id).map_or(logged, |tracked| tracked);
        Alert {
            value: latest.value.clone(),
            annotations: latest.annotations.clone(),
            ..logged.clone()
        }
    }

    /// Returns the alerts whose state differs from the log, and the IDs of those that have ended.
    /// A new value or annotation alone is not a difference.
    pub(super) fn differences_from_log(&self, logged: &Alerts) -> (Alerts, Vec<u64>) {
        let state =
            |alert: &Arc<Alert>| (alert.active_ms, alert.fired_ms, alert.keep_firing_since_ms);
        let mut changed = self.alerts.clone();
        changed.retain(|id, alert| logged.get(id).map(state) != Some(state(alert)));
        (
            changed,
            logged
                .keys()
                .copied()
                .filter(|id| !self.alerts.contains_key(id))
                .collect(),
        )
    }
}
