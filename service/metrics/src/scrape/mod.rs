//! Scraping. Each target has a task on one node.
//!
//! The nodes exchange the lists of targets that their settings select. Among the nodes that
//! respond, the one with the highest hash of its name and the target takes it. A target therefore
//! moves when its node fails, and is scraped once although all nodes have the same settings.

mod client;
mod discovery;
mod dns;
mod files;
mod lookup;
mod page;
mod resolve;
mod scraper;
mod settings;
mod target;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_service_role::{LocalMetrics, LocalRegistry};
use diwan_wire_admin::metrics::ScrapeTargetStatus;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use twox_hash::XxHash32;

use crate::Metrics;
use crate::peers::PeerRequest;
use crate::prometheus_file::HttpSettings;
use client::TargetClient;
use discovery::{Discovery, DiscoveryReport};
use files::PermittedFiles;
use lookup::LookupContext;
pub(crate) use resolve::resolve_job;
use scraper::{Assignment, Scraper};
pub use settings::{StaticTarget, TargetError};
use target::{ScrapeSource, Target};

/// Maximum time between two rounds of discovery.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// The time until the next round while a new lookup is running.
const LOOKUP_WAIT: Duration = Duration::from_millis(250);
/// The highest limit on the size of a page. Its samples must fit in one batch.
pub(crate) const PAGE_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Default)]
pub struct ScrapeOptions {
    pub interval: Duration,
    pub targets: Vec<StaticTarget>,
    /// The services whose instances are scraped. `*` selects all.
    pub services: Vec<String>,
    /// An instance is also scraped if it has one of these metadata entries.
    pub metadata: Vec<(String, String)>,
    /// The path of an instance that does not specify one in its metadata.
    pub path: String,
    /// The headers for the instances of the registry, with one on each line.
    pub registry_headers: String,
    pub page_bytes_max: usize,
    /// The directory of the files that `prometheus.yml` may refer to.
    pub directory: PathBuf,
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

impl TargetReport {
    pub(crate) fn into_status(self, node: String) -> ScrapeTargetStatus {
        ScrapeTargetStatus {
            node,
            url: self.scrape_url,
            labels: self.labels,
            health: self.health,
            error: Some(self.last_error).filter(|error| !error.is_empty()),
        }
    }
}

#[derive(Default)]
pub(crate) struct ScrapeTargets {
    pub(crate) discovery: DiscoveryReport,
    /// The IDs of the targets that this node's settings select.
    pub(crate) configured: BTreeSet<u64>,
    /// Whether this node cannot reach a majority. It then discards failed scrapes, so the other
    /// nodes must take its targets, even if they can still reach it.
    pub(crate) is_cut_off: bool,
    /// The interval plus the timeout of the slowest of those targets, by their label `job`.
    job_periods: BTreeMap<String, Duration>,
    /// The targets that this node scrapes.
    reports: BTreeMap<u64, TargetReport>,
}

impl ScrapeTargets {
    /// Returns the time after which the remaining nodes have samples of all targets of `jobs` when
    /// another node has stopped responding. Returns `None` unless all these jobs are scraped.
    pub(crate) fn takeover_time(&self, jobs: &BTreeSet<String>) -> Option<Duration> {
        let longest = jobs.iter().try_fold(Duration::ZERO, |longest, job| {
            Some(longest.max(*self.job_periods.get(job)?))
        })?;
        // A round of discovery also waits for the failed node.
        Some(2 * DISCOVERY_INTERVAL + longest)
    }

    fn configure(&mut self, targets: &BTreeMap<u64, Arc<Target>>) {
        self.configured = targets.keys().copied().collect();
        self.job_periods.clear();
        for target in targets.values() {
            if let Some((_, job)) = target.labels.iter().find(|(name, _)| name == "job") {
                let period = self.job_periods.entry(job.clone()).or_default();
                *period = (target.interval + target.timeout).max(*period);
            }
        }
    }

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

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
fn join_address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The tasks of the targets that this node scrapes, by the IDs of the targets.
type Scrapers = BTreeMap<u64, watch::Sender<Assignment>>;

impl Metrics {
    /// Stores the node's own metrics at each interval.
    pub fn scrape_self(&self, local: Arc<LocalMetrics>, interval: Duration) {
        let source = ScrapeSource::Own(local);
        let target = Arc::new(Target::with_defaults(
            source,
            "diwan",
            &self.peers.own_name,
            interval,
        ));
        let scraper = Scraper::new(self.clone(), target.clone());

        diwan_core_cold::spawn(async {
            let (_sender, assignment) = watch::channel(Assignment::Scrape(target));
            scraper.run(assignment).await;
        });
    }

    /// Removes the targets that belong to other nodes.
    async fn retain_own_targets(&self, targets: &mut BTreeMap<u64, Arc<Target>>) {
        if targets.is_empty() {
            return;
        }

        let (nodes, warnings) = self
            .gather_from_all_nodes::<BTreeSet<u64>>(PeerRequest::TargetIds)
            .await;
        let is_cut_off = !warnings.is_empty() && !self.has_majority_since(Instant::now()).await;
        self.targets.lock().is_cut_off = is_cut_off;

        targets.retain(|id, _| {
            let candidates = nodes.iter().filter(|(_, ids)| ids.contains(id));
            let owner = candidates.max_by_key(|(node, _)| {
                let hash = stable_hash(&format!("{id} {node}"));
                (self.peers.is_voter(node), hash)
            });
            owner.is_none_or(|(node, _)| *node == self.peers.own_name)
        });
    }

    /// Starts, updates and stops tasks, so that this node scrapes its share of `targets`.
    async fn assign_targets(
        &self,
        mut targets: BTreeMap<u64, Arc<Target>>,
        scrapers: &mut Scrapers,
    ) {
        let configured = BTreeSet::from_iter(targets.keys().copied());
        self.targets.lock().configure(&targets);
        self.retain_own_targets(&mut targets).await;

        for (id, scraper) in scrapers.extract_if(.., |id, _| !targets.contains_key(id)) {
            scraper.send_replace(if configured.contains(&id) {
                Assignment::Moved
            } else {
                Assignment::Removed
            });
        }

        for (id, target) in targets {
            match scrapers.entry(id) {
                Entry::Vacant(entry) => {
                    let assignment =
                        entry.insert(watch::Sender::new(Assignment::Scrape(target.clone())));
                    diwan_core_cold::spawn(
                        Scraper::new(self.clone(), target).run(assignment.subscribe()),
                    );
                }
                // Only a new interval interrupts the wait for the next scrape.
                Entry::Occupied(entry) => {
                    entry.get().send_if_modified(|assignment| {
                        let interval = target.interval;
                        let previous = std::mem::replace(assignment, Assignment::Scrape(target));
                        !matches!(previous, Assignment::Scrape(previous) if previous.interval == interval)
                    });
                }
            }
        }
    }

    /// Discovers targets and scrapes those that belong to this node. It never returns.
    pub async fn run_scraping(self, options: ScrapeOptions, registry: Arc<LocalRegistry>) {
        let files = PermittedFiles(options.directory.clone());
        let client = TargetClient::new(
            HttpSettings::default(),
            files.clone(),
            options.page_bytes_max,
        );
        let context = LookupContext {
            metrics: self.clone(),
            files,
        };
        let mut discovery = Discovery::new(context, options.page_bytes_max);
        let mut file_changes = self.prometheus_file.subscribe();
        let mut selected = options.select_targets(&[], &client);
        let mut scrapers = Scrapers::new();

        loop {
            // If the registry cannot be read, its targets stay as they are.
            if let Some(registry) = registry.service.get().filter(|_| options.uses_registry())
                && let Some(instances) = registry.instances().await
            {
                selected = options.select_targets(&instances, &client);
            }

            let file = file_changes.borrow_and_update().clone();
            discovery.refresh(&file).await;
            let is_waiting = discovery.is_waiting();
            let report = discovery.report();
            self.targets.lock().discovery = report;

            let targets = selected
                .iter()
                .chain(discovery.targets())
                .map(|target| (target.id(), target.clone()))
                .collect();
            self.assign_targets(targets, &mut scrapers).await;

            let pause = if is_waiting {
                LOOKUP_WAIT
            } else {
                DISCOVERY_INTERVAL
            };
            let _ = tokio::time::timeout(pause.min(options.interval), file_changes.changed()).await;
        }
    }
}
