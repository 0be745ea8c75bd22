//! The periodic evaluation of a group on the leader.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use diwan_core_net::admission::TelemetryWork;
use diwan_core_promql::{Labels, METRIC_NAME, Query, STALE_MARKER, Sample, Value};
use diwan_wire_samples::Batch;

use super::RuleError;
use super::alerting::{EvaluationScope, TrackedAlerts, instantiate_alerts};
use super::catalog::{ActiveGroup, BUILTIN, RuleCatalog};
use super::file::Rule;
use super::leader::Leader;
use super::silences::Silences;
use super::state::{Alert, Alerts, Rejection, fingerprint};
use super::template::{TemplateEnvironment, TemplateError, VectorElement};
use crate::evaluate::{EvaluationTimes, QueryContext};
use crate::service::now_ms;

/// Maximum number of series in the result of an alerting rule or of a template's query.
const ALERTS_PER_RULE_MAX: usize = 2_000;
/// Maximum number of series in the result of a recording rule.
const SERIES_PER_RULE_MAX: usize = 100_000;

/// The result of a rule's last evaluation.
#[derive(Default)]
pub(super) struct LastEvaluation {
    pub(super) time_ms: i64,
    pub(super) duration: Duration,
    pub(super) error: Option<String>,
    pub(super) tracked: Arc<TrackedAlerts>,
    /// The keys of the series that the last successful evaluation has written.
    pub(super) series: Arc<BTreeSet<String>>,
}

fn mark_stale(
    previous: &BTreeSet<String>,
    current: &BTreeSet<String>,
    time_ms: i64,
    batch: &mut Batch,
) {
    for key in previous.difference(current) {
        batch.start_key(key);
        batch.push(Sample {
            time_ms,
            value: STALE_MARKER,
        });
    }
}

impl LastEvaluation {
    /// Adds a stale marker for each series that the rule has written.
    pub(super) fn mark_all_stale(&self, time_ms: i64, batch: &mut Batch) {
        mark_stale(
            &self.series,
            &BTreeSet::new(),
            time_ms.max(self.time_ms + 1),
            batch,
        );
    }
}

/// One evaluation of a group.
struct GroupEvaluation {
    group: Arc<ActiveGroup>,
    catalog: Arc<RuleCatalog>,
    time_ms: i64,
    /// The nodes that have not responded. Later rules of the round do not wait for them again.
    missing_nodes: BTreeSet<String>,
}

enum RuleOutput {
    Samples(Box<Batch>),
    Alerts(BTreeMap<u64, Alert>),
}

fn evaluate_as_vector(
    context: &QueryContext<'_>,
    query: &Query,
    time_ms: i64,
    limit: usize,
) -> Result<Vec<VectorElement>, RuleError> {
    match context
        .evaluate(query, EvaluationTimes::Instant(time_ms))?
        .value
    {
        Value::Scalar(value) => Ok(vec![VectorElement {
            labels: Labels::default(),
            value,
        }]),
        Value::Vector(series) if series.len() > limit => Err(RuleError::Limit(series.len(), limit)),
        Value::Vector(series) => Ok(series
            .into_iter()
            .filter_map(|series| {
                Some(VectorElement {
                    value: series.samples.first()?.value,
                    labels: series.labels,
                })
            })
            .collect()),
        Value::String(_) | Value::Matrix(_) => Err(RuleError::NotVector),
    }
}

/// Returns the samples of a recording rule: those of its result, with the rule's name and labels.
fn recorded_samples(
    rule: &Rule,
    elements: Vec<VectorElement>,
    time_ms: i64,
) -> Result<Batch, RuleError> {
    let mut batch = Batch::default();
    for VectorElement { mut labels, value } in elements {
        labels.set(METRIC_NAME, &*rule.name);
        rule.labels
            .iter()
            .for_each(|(name, value)| labels.set(&**name, &**value));
        batch.start(&mut Vec::from_iter(labels.iter()));
        batch.push(Sample { time_ms, value });
        batch
            .check_size()
            .map_err(|error| RuleError::Store(error.to_string()))?;
    }
    Ok(batch)
}

/// Runs the query of a rule, and applies the rule's labels and templates to the result.
fn evaluate_rule_query(
    context: &QueryContext<'_>,
    rule: &Rule,
    time_ms: i64,
    group_limit: usize,
) -> Result<RuleOutput, RuleError> {
    let limit = match (group_limit, &rule.alerting) {
        (0, Some(_)) => ALERTS_PER_RULE_MAX,
        (0, None) => SERIES_PER_RULE_MAX,
        (limit, Some(_)) => limit.min(ALERTS_PER_RULE_MAX),
        (limit, None) => limit.min(SERIES_PER_RULE_MAX),
    };
    let elements = evaluate_as_vector(context, &rule.query, time_ms, limit)?;

    let Some(alerting) = &rule.alerting else {
        let batch = recorded_samples(rule, elements, time_ms)?;
        return Ok(RuleOutput::Samples(Box::new(batch)));
    };

    // Most templates send the same query for every alert.
    let last_query = RefCell::new(None::<(String, Vec<VectorElement>)>);
    let query = |text: &str| {
        if let Some((_, result)) = last_query
            .borrow()
            .as_ref()
            .filter(|(cached_text, _)| cached_text == text)
        {
            return Ok(result.clone());
        }
        let result = Query::parse(text)
            .map_err(RuleError::from)
            .and_then(|parsed| evaluate_as_vector(context, &parsed, time_ms, ALERTS_PER_RULE_MAX));
        let result = result.map_err(|error| TemplateError(error.to_string()))?;
        last_query.replace(Some((text.to_owned(), result.clone())));
        Ok(result)
    };

    instantiate_alerts(
        &rule.name,
        alerting,
        &elements,
        &TemplateEnvironment {
            time_ms,
            query: &query,
            external_labels: &context.metrics.external_labels(),
            external_url: &context.metrics.notification_context().console_url,
        },
    )
    .map(RuleOutput::Alerts)
}

/// Returns the alerts that are not in the rule's result if it sees only the samples of the last
/// `gap_age_ms`. A node that has been missing for that long cannot have replaced those samples.
fn find_unconfirmed_alerts(
    context: &QueryContext<'_>,
    rule: &Rule,
    alerts: &BTreeMap<u64, Alert>,
    time_ms: i64,
    gap_age_ms: i64,
) -> BTreeSet<u64> {
    let has_gap = !context.failed_nodes.borrow().is_empty();
    if !has_gap || alerts.is_empty() || gap_age_ms >= context.lookback_ms.get() {
        return BTreeSet::new();
    }

    context.lookback_ms.set(gap_age_ms.max(1));
    let confirmed = match evaluate_rule_query(context, rule, time_ms, 0) {
        Ok(RuleOutput::Alerts(confirmed)) => confirmed,
        _ => BTreeMap::new(),
    };
    alerts
        .keys()
        .copied()
        .filter(|id| !confirmed.contains_key(id))
        .collect()
}

/// Adds a sample of `ALERTS_WITHHELD` for each withheld alert that is not silenced. It has the
/// labels of the alert, so that `DiwanAlertsWithheld` reaches the same receivers.
fn add_withheld_samples(
    tracked: &TrackedAlerts,
    silences: &Silences,
    external_labels: &super::state::StringPairs,
    time_ms: i64,
    batch: &mut Batch,
) {
    let alerts = tracked
        .withheld
        .iter()
        .filter_map(|id| tracked.alerts.get(id));
    for alert in
        alerts.filter(|alert| !silences.is_silenced([&alert.labels, external_labels], time_ms))
    {
        let mut labels = alert.labels.clone();
        labels.remove("alertname");
        labels.insert("withheld_alert".to_owned(), alert.name().to_owned());
        labels.insert(METRIC_NAME.to_owned(), "ALERTS_WITHHELD".to_owned());

        batch.start(&mut Vec::from_iter(labels));
        batch.push(Sample {
            time_ms,
            value: 1.0,
        });
    }
}

/// Returns the samples of the metric `ALERTS`.
fn alert_samples(alerts: &Alerts, time_ms: i64) -> Batch {
    let mut batch = Batch::default();
    for alert in alerts.values() {
        let labels = alert
            .labels
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .filter(|(name, _)| *name != "alertstate");
        batch.start(&mut Vec::from_iter(
            labels.chain([(METRIC_NAME, "ALERTS"), ("alertstate", alert.state())]),
        ));
        batch.push(Sample {
            time_ms,
            value: 1.0,
        });
    }

    batch
}

fn series_keys(batch: &Batch) -> BTreeSet<String> {
    batch.series().map(|series| series.key.to_owned()).collect()
}

impl Leader {
    /// Evaluates a group at each interval. It never returns.
    pub(super) async fn run_group(
        self: Arc<Self>,
        group: Arc<ActiveGroup>,
        catalog: Arc<RuleCatalog>,
    ) {
        let interval_ms = group
            .group
            .interval_ms
            .unwrap_or_else(|| self.intervals.evaluation_ms_for(&self.host));
        // The times depend only on the group, so they stay regular when the leader changes.
        let group_id = fingerprint(&[(group.file.clone(), group.group.name.clone())].into());
        let offset_ms = (group_id % interval_ms as u64) as i64;

        let counters = &self.metrics.rules.counters;
        let mut time_ms = 0;
        loop {
            let now_ms = now_ms();
            // A timer can fire just before the wall clock reaches its time.
            let after_ms = if time_ms - now_ms < interval_ms {
                now_ms.max(time_ms)
            } else {
                now_ms
            };
            time_ms = after_ms + interval_ms - (after_ms - offset_ms).rem_euclid(interval_ms);
            tokio::time::sleep(Duration::from_millis((time_ms - now_ms) as u64)).await;

            let start = Instant::now();
            self.evaluate_group(GroupEvaluation {
                group: group.clone(),
                catalog: catalog.clone(),
                time_ms,
                missing_nodes: BTreeSet::new(),
            })
            .await;

            let missed_intervals = start.elapsed().as_millis() as u64 / interval_ms as u64;
            counters
                .missed_evaluations
                .fetch_add(missed_intervals, Relaxed);
        }
    }

    /// Evaluates the rules of a group in order, and records the result of each.
    async fn evaluate_group(&self, mut round: GroupEvaluation) {
        let counters = &self.metrics.rules.counters;
        let group = round.group.clone();

        for (index, (key, rule)) in group.rules().enumerate() {
            let start = Instant::now();
            let error = match self.evaluate_rule(&mut round, index, key).await {
                // The rules or the leader have changed, so this task is about to be replaced.
                Err(RuleError::Rejected(Rejection::Outdated)) => return,
                result => result.err().map(|error| error.to_string()),
            };

            let counter = match error {
                Some(_) => &counters.failed_evaluations,
                None => &counters.evaluations,
            };
            counter.fetch_add(1, Relaxed);

            let mut rules = self.rules.lock();
            let last_evaluation = rules.entry(key.to_owned()).or_default();
            if let (None, Some(error)) = (&last_evaluation.error, &error) {
                tracing::warn!(
                    file = group.file,
                    rule = rule.name,
                    error,
                    "cannot evaluate a rule"
                );
            }
            last_evaluation.time_ms = round.time_ms;
            last_evaluation.duration = start.elapsed();
            last_evaluation.error = error;
        }
    }

    /// Evaluates one rule. If its query fails, its alerts stay as they are.
    async fn evaluate_rule(
        &self,
        round: &mut GroupEvaluation,
        index: usize,
        key: &str,
    ) -> Result<(), RuleError> {
        let last_evaluation = self
            .rules
            .lock()
            .get(key)
            .map(|last| (last.tracked.clone(), last.series.clone()));
        let (mut tracked, mut previous_keys) = last_evaluation.unwrap_or_default();

        // The query skips the nodes that earlier rules have found missing, and adds to them.
        let group = round.group.clone();
        let missing_nodes = round.missing_nodes.clone();
        let query_ms = round.time_ms - group.group.query_offset_ms;
        let query_offset = Duration::from_millis(group.group.query_offset_ms.unsigned_abs());
        let gap_age_ms = tracked.gap_age_ms(round.time_ms) - group.group.query_offset_ms;
        let read = move |context: &QueryContext<'_>| {
            context.failed_nodes.replace(missing_nodes);
            let rule = &group.group.rules[index];
            context.jobs.replace(Some(BTreeSet::new()));
            let output = evaluate_rule_query(context, rule, query_ms, group.group.limit);
            let jobs = context.jobs.take().unwrap_or_default();
            let takeover = context.metrics.targets.lock().takeover_time(&jobs);
            let unconfirmed = match &output {
                Ok(RuleOutput::Alerts(alerts)) if group.file != BUILTIN => {
                    find_unconfirmed_alerts(context, rule, alerts, query_ms, gap_age_ms)
                }
                _ => BTreeSet::new(),
            };
            Ok((output, unconfirmed, takeover, context.failed_nodes.take()))
        };

        let (output, unconfirmed, takeover, missing_nodes) = self
            .metrics
            .run_query(
                &self.evaluators,
                TelemetryWork::Rule,
                self.metrics.options.query_timeout,
                read,
            )
            .await?;
        round.missing_nodes = missing_nodes;

        // An alerting rule writes its changes to the log, and its samples are those of `ALERTS`.
        let mut batch = match (output?, &round.group.group.rules[index].alerting) {
            (RuleOutput::Alerts(alerts), Some(alerting)) => {
                let logged = self
                    .host
                    .state()
                    .lock()
                    .alerts
                    .get(key)
                    .cloned()
                    .unwrap_or_default();
                let scope = EvaluationScope {
                    time_ms: round.time_ms,
                    missing_nodes: &round.missing_nodes,
                    sensitivity: round.catalog.gap_sensitivity_of(key),
                    unconfirmed: &unconfirmed,
                    loss_ms: self.metrics.last_loss_ms(),
                    takeover: takeover.map(|time| time + query_offset),
                    started_ms: self.started_ms,
                };
                tracked = Arc::new(tracked.advance(alerting, &logged, alerts, &scope));
                self.record_transition(
                    key,
                    (round.catalog.revision, round.time_ms),
                    tracked.differences_from_log(&logged),
                )
                .await?;
                // The log also has the alerts for which an earlier leader has written samples.
                Arc::make_mut(&mut previous_keys)
                    .extend(series_keys(&alert_samples(&logged, query_ms)));

                let mut batch = alert_samples(&tracked.alerts, query_ms);
                add_withheld_samples(
                    &tracked,
                    &round.catalog.silences,
                    &self.metrics.external_labels(),
                    query_ms,
                    &mut batch,
                );
                batch
            }
            (RuleOutput::Samples(batch), _) => {
                // A series may be absent only because its samples are on a missing node.
                if !round.missing_nodes.is_empty() {
                    previous_keys = Arc::default();
                }
                *batch
            }
            (RuleOutput::Alerts(_), None) => Batch::default(),
        };

        let current_keys = series_keys(&batch);

        // Each series has one sample, so fewer keys than samples means that two series have the
        // same labels.
        if current_keys.len() < batch.sample_count() {
            return Err(RuleError::Duplicate);
        }

        // The series of the previous evaluation that the rule no longer produces end now.
        mark_stale(&previous_keys, &current_keys, query_ms, &mut batch);
        {
            let mut rules = self.rules.lock();
            let last_evaluation = rules.entry(key.to_owned()).or_default();
            (last_evaluation.tracked, last_evaluation.series) = (tracked, Arc::new(current_keys));
        }

        self.store_samples(batch).await
    }
}
