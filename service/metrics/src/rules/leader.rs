//! The tasks of the leader: one for each group, one for each receiver, and one that probes nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_promql::{METRIC_NAME, STALE_MARKER, Sample};
use diwan_core_timer::Backoff;
use diwan_storage_service_host::Host;
use diwan_wire_admin::alerts::ReceiverSettings;
use diwan_wire_samples::Batch;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::catalog::RuleCatalog;
use super::evaluator::LastEvaluation;
use super::notify::delivery::{DeliveryStatus, Robot};
use super::state::{Alerts, Command, RulesLedger, Transition};
use super::{RuleError, RuleIntervals};
use crate::Metrics;
use crate::peers::PeerRequest;
use crate::service::now_ms;

/// Maximum number of rules that are evaluated at the same time.
const CONCURRENT_EVALUATIONS_MAX: usize = 2;
/// Size at which the changes of one evaluation continue in another log entry.
const ENTRY_BYTES: usize = 256 << 10;
/// Pause before a failed write to the log is repeated.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one leadership. None of it is needed by the next leader.
pub(super) struct Leader {
    pub(super) metrics: Metrics,
    pub(super) host: Host<RulesLedger>,
    epoch: u64,
    /// The time at which this node started, which can be long before this leadership.
    pub(super) started_ms: i64,
    pub(super) intervals: RuleIntervals,
    /// Rules have their own permits, so that the queries of dashboards cannot delay them.
    pub(super) evaluators: Arc<Semaphore>,
    /// The result of the last evaluation, by the key of the rule.
    pub(super) rules: Mutex<BTreeMap<String, LastEvaluation>>,
    pub(super) deliveries: Mutex<BTreeMap<String, DeliveryStatus>>,
    /// The chat robots by their URLs.
    pub(super) robots: Mutex<BTreeMap<String, Arc<Robot>>>,
}

impl Leader {
    pub(super) fn new(
        metrics: Metrics,
        host: Host<RulesLedger>,
        epoch: u64,
        started_ms: i64,
        intervals: RuleIntervals,
    ) -> Self {
        let evaluators = Arc::new(Semaphore::new(CONCURRENT_EVALUATIONS_MAX));
        Self {
            metrics,
            host,
            epoch,
            started_ms,
            intervals,
            evaluators,
            rules: Mutex::default(),
            deliveries: Mutex::default(),
            robots: Mutex::default(),
        }
    }

    /// Starts the tasks, and replaces them when the rules or receivers change. It never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut changes = self.metrics.rules.changes.subscribe();
        let mut tasks = JoinSet::new();
        let mut receivers = BTreeMap::new();
        tasks.spawn(self.clone().probe_nodes());
        tasks.spawn(self.clone().await_upgrade());

        loop {
            let catalog = self.metrics.rules.catalog(&self.host).await;
            catalog
                .warnings
                .iter()
                .for_each(|warning| tracing::error!("{warning}"));
            self.update_receivers(&mut receivers, &mut tasks);

            // After an error, the remaining rules are retired like deleted ones.
            if let Err(error) = self.hand_over_rules(&catalog).await {
                tracing::debug!(%error, "cannot pass on the alerts of a rule that has moved");
            }

            let mut groups = JoinSet::new();
            for group in &catalog.groups {
                groups.spawn(self.clone().run_group(group.clone(), catalog.clone()));
            }

            let is_current = || self.host.state().lock().revision == catalog.revision;
            while is_current() && self.retire_rules(&catalog).await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }

            while is_current() {
                let _ = changes.changed().await;
            }

            // The revision has changed, so the groups are restarted with the new catalog.
            groups.shutdown().await;
        }
    }

    /// Writes to the log until the state has noticed that all nodes support its current version.
    async fn await_upgrade(self: Arc<Self>) {
        let mut backoff = Backoff::new(RETRY_INTERVAL, Duration::from_secs(60));
        while !self.host.state().lock().is_upgraded {
            let _ = self.metrics.rules.submit(Command::Tick).await;
            sleep(backoff.next_delay()).await;
        }
    }

    /// Starts and stops the tasks of receivers. That of an unchanged receiver is not interrupted,
    /// because it would then send its current message twice.
    fn update_receivers(
        self: &Arc<Self>,
        running: &mut BTreeMap<String, (ReceiverSettings, AbortHandle)>,
        tasks: &mut JoinSet<()>,
    ) {
        let configured = self.host.state().lock().receivers.clone();
        let is_obsolete = |name: &String, (settings, _): &mut (ReceiverSettings, _)| {
            configured
                .get(name)
                .is_none_or(|stored| stored.settings != *settings)
        };

        for (name, (_, task)) in running.extract_if(.., is_obsolete) {
            task.abort();
            self.deliveries.lock().remove(&name);
        }

        while tasks.try_join_next().is_some() {}

        for (name, receiver) in configured {
            running.entry(name.clone()).or_insert_with(|| {
                let task = tasks.spawn(self.clone().run_delivery(name, receiver.settings.clone()));
                (receiver.settings, task)
            });
        }
    }

    /// Resolves the alerts of the rules that no longer exist, and marks their series as stale.
    async fn retire_rules(&self, catalog: &RuleCatalog) -> Result<(), RuleError> {
        let keys = BTreeSet::from_iter(catalog.rule_keys());

        let time_ms = now_ms();
        let mut batch = Batch::default();
        for (_, last_evaluation) in self
            .rules
            .lock()
            .extract_if(.., |key, _| !keys.contains(&**key))
        {
            last_evaluation.mark_all_stale(time_ms, &mut batch);
        }
        let _ = self.store_samples(batch).await;

        let mut orphaned_alerts = self.host.state().lock().alerts.clone();
        orphaned_alerts.retain(|key, _| !keys.contains(&**key));
        for (key, alerts) in orphaned_alerts {
            self.record_transition(
                &key,
                (catalog.revision, time_ms),
                (Alerts::new(), alerts.into_keys().collect()),
            )
            .await?;
        }

        Ok(())
    }

    /// Writes the changed and the ended alerts of a rule to the log, if there are any.
    pub(super) async fn record_transition(
        &self,
        rule: &str,
        (revision, time_ms): (u64, i64),
        (changed, ended): (Alerts, Vec<u64>),
    ) -> Result<(), RuleError> {
        let template = Transition {
            epoch: self.epoch,
            revision,
            rule: rule.to_owned(),
            time_ms,
            ..Transition::default()
        };

        // Ended alerts are removed first, so that they do not count towards the limit.
        if !ended.is_empty() {
            self.metrics
                .rules
                .submit(Command::Alerts(Transition {
                    ended,
                    ..template.clone()
                }))
                .await?;
        }

        let mut changed = changed.into_iter().peekable();
        while changed.peek().is_some() {
            let mut transition = template.clone();
            let mut bytes = 0;
            while let Some((id, alert)) = changed.next_if(|_| bytes < ENTRY_BYTES) {
                bytes += serde_json::to_vec(&alert).map_or(0, |encoded| encoded.len());
                transition.changed.insert(id, alert);
            }
            self.metrics
                .rules
                .submit(Command::Alerts(transition))
                .await?;
        }

        Ok(())
    }

    pub(super) async fn store_samples(&self, batch: Batch) -> Result<(), RuleError> {
        if batch.sample_count() == 0 && batch.drops.total() == 0 {
            return Ok(());
        }
        let result = self.metrics.store_batch("rules", batch).await;
        let error_message =
            result.map_or_else(|error| Some(error.to_string()), |drops| drops.message());
        error_message.map_or(Ok(()), |reason| Err(RuleError::Store(reason)))
    }

    /// Stores `up` with the value 0 for each node that does not respond. A node stores its own `up`,
    /// so the series would otherwise disappear together with the node.
    async fn probe_nodes(self: Arc<Self>) {
        let mut down_nodes = Vec::new();
        loop {
            sleep(self.intervals.probe).await;

            let members = self.metrics.peers.others.borrow().clone();
            let (responses, _) = self
                .metrics
                .gather_from_all_nodes::<IgnoredAny>(PeerRequest::TargetIds)
                .await;
            let removed_nodes = Vec::from_iter(
                down_nodes
                    .into_iter()
                    .filter(|node| !members.contains(node)),
            );
            down_nodes = Vec::from_iter(
                members
                    .into_iter()
                    .filter(|node| responses.iter().all(|(name, _)| name != node)),
            );

            let mut batch = Batch::default();
            for (node, value) in down_nodes
                .iter()
                .map(|node| (node, 0.0))
                .chain(removed_nodes.iter().map(|node| (node, STALE_MARKER)))
            {
                batch.start(&mut [(METRIC_NAME, "up"), ("job", "diwan"), ("instance", node)]);
                batch.push(Sample {
                    time_ms: now_ms(),
                    value,
                });
            }

            let _ = self.store_samples(batch).await;
        }
    }
}
