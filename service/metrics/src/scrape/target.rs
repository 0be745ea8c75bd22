//! The description of a target.

use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::LocalMetrics;
use diwan_storage_spool::Endpoint;

use super::client::TargetClient;
use super::stable_hash;
use crate::prometheus_file::{LabelSet, PageSettings};

/// The bounds of the timeout of a target that has none of its own. One slow response makes all its
/// series stale, so a short interval does not shorten the timeout further.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(10);

pub(super) enum ScrapeSource {
    Http(Endpoint, Arc<TargetClient>),
    Own(Arc<LocalMetrics>),
    /// A target of a job that exceeds its `target_limit`. Its scrapes fail without a request.
    OverLimit(Endpoint),
}

pub(super) struct Target {
    /// The name of the job, which relabelling does not change.
    pub(super) pool: String,
    pub(super) source: ScrapeSource,
    /// The labels of the target's series, in the order of their names.
    pub(super) labels: Vec<(String, String)>,
    /// The labels before relabelling.
    pub(super) discovered_labels: LabelSet,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) page: Arc<PageSettings>,
}

impl Target {
    pub(super) fn with_defaults(
        source: ScrapeSource,
        job: &str,
        instance: &str,
        interval: Duration,
    ) -> Self {
        let labels = [("instance", instance), ("job", job)];
        Self {
            pool: job.to_owned(),
            source,
            labels: labels
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            discovered_labels: LabelSet::new(),
            interval,
            timeout: interval.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
            page: Arc::default(),
        }
    }

    /// Returns the hash of the labels and the URL. It is the same in every release, because nodes
    /// compare it during an upgrade.
    pub(super) fn id(&self) -> u64 {
        let labels = self.labels.iter().map(|(name, value)| match &**name {
            "instance" | "job" => format!("{value} "),
            _ => format!("{name:?}={value:?} "),
        });
        stable_hash(&String::from_iter(labels.chain([self.url()])))
    }

    pub(super) fn url(&self) -> String {
        match &self.source {
            ScrapeSource::Http(endpoint, _) | ScrapeSource::OverLimit(endpoint) => endpoint.url(),
            ScrapeSource::Own(_) => "self".to_owned(),
        }
    }

    /// Returns whether the series are named after a loopback address. For a probe, they are named
    /// after the probed site, and any node's exporter can report on it.
    pub(super) fn is_on_loopback(&self) -> bool {
        let instance = self.labels.iter().find(|(name, _)| name == "instance");
        instance.is_some_and(|(_, address)| {
            ["localhost:", "127.0.0.1:", "[::1]:"]
                .iter()
                .any(|host| address.starts_with(host))
        })
    }

    /// Returns the name under which the status counts the target's samples.
    pub(super) fn source_name(&self) -> &'static str {
        match self.source {
            ScrapeSource::Own(_) => "node",
            _ => "scrape",
        }
    }
}
