//! Scraping. Each target has a task on one node.
//!
//! The nodes exchange the lists of targets that their settings select. Among the nodes that
//! respond, the one with the highest hash of its name and the target takes it. A target therefore
//! moves when its node fails, and is scraped once although all nodes have the same settings.

mod discovery;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::{LocalMetrics, LocalRegistry};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use twox_hash::XxHash32;

use crate::Metrics;
use crate::peers::PeerRequest;
pub use discovery::{StaticTarget, TargetError};
use target::{ScrapeSource, ScrapeTarget, StopReason};

/// Maximum time between two rounds of discovery.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub struct ScrapeOptions {
    pub interval: Duration,
    pub targets: Vec<StaticTarget>,
    /// The services whose instances are scraped. `*` selects all.
    pub services: Vec<String>,
    /// An instance is also scraped if it has one of these metadata entries.
    pub metadata: Vec<(String, String)>,
    /// The path of an instance that does not specify one in its metadata.
    pub path: String,
}

/// The state of a target, in the format of Prometheus' route `targets`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TargetReport {
    discovered_labels: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
    pub(crate) scrape_pool: String,
    pub(crate) scrape_url: String,
    global_url: String,
    last_error: String,
    last_scrape: String,
    last_scrape_duration: f64,
    health: String,
    scrape_interval: String,
    scrape_timeout: String,
}

#[derive(Default)]
pub(crate) struct ScrapeTargets {
    /// The IDs of the targets that this node's settings select.
    pub(crate) configured: BTreeSet<u64>,
    /// The targets that this node scrapes.
    reports: BTreeMap<u64, TargetReport>,
}

impl ScrapeTargets {
    pub(crate) fn reports(&self) -> Vec<TargetReport> {
        self.reports.values().cloned().collect()
    }

    /// Returns the numbers of all targets and of those whose last scrape failed.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let failing = self
            .reports
            .values()
            .filter(|report| report.health == "down");
        (self.reports.len() as u64, failing.count() as u64)
    }
}

/// Returns a hash that is the same on every node and in every release.
fn stable_hash(text: &str) -> u64 {
    let [high, low] = [0, 1].map(|seed| u64::from(XxHash32::oneshot(seed, text.as_bytes())));
    high << 32 | low
}

impl Metrics {
    /// Stores the node's own metrics at each interval.
    pub fn scrape_self(&self, local: Arc<LocalMetrics>, interval: Duration) {
        let labels = [("instance", &*self.peers.own_name), ("job", "diwan")];
        let target = ScrapeTarget::new(ScrapeSource::Own(local), &labels);
        tokio::spawn(target.run(self.clone(), interval, std::future::pending()));
    }

    /// Discovers targets and scrapes those that belong to this node. It never returns.
    pub async fn run_scraping(self, options: ScrapeOptions, registry: Arc<LocalRegistry>) {
        let mut running = BTreeMap::<u64, oneshot::Sender<StopReason>>::new();
        loop {
            // If the registry cannot be read, its targets stay as they are.
            if let Some(mut targets) = discovery::discover_targets(&options, &registry).await {
                let configured = BTreeSet::from_iter(targets.keys().copied());
                self.targets.lock().configured.clone_from(&configured);

                let (nodes, _) = self
                    .gather_from_all_nodes::<BTreeSet<u64>>(PeerRequest::TargetIds)
                    .await;
                targets.retain(|id, _| {
                    let candidates = nodes.iter().filter(|(_, ids)| ids.contains(id));
                    let owner =
                        candidates.max_by_key(|(node, _)| stable_hash(&format!("{id} {node}")));
                    owner.is_none_or(|(node, _)| *node == self.peers.own_name)
                });

                for (id, stop) in running.extract_if(.., |id, _| !targets.contains_key(id)) {
                    let _ = stop.send(if configured.contains(&id) {
                        StopReason::Moved
                    } else {
                        StopReason::Removed
                    });
                }

                for (id, target) in targets {
                    running.entry(id).or_insert_with(|| {
                        let (stop, stopped) = oneshot::channel();
                        let stop_reason = async { stopped.await.unwrap_or(StopReason::Moved) };
                        tokio::spawn(target.run(self.clone(), options.interval, stop_reason));
                        stop
                    });
                }
            }

            tokio::time::sleep(DISCOVERY_INTERVAL.min(options.interval)).await;
        }
    }
}
