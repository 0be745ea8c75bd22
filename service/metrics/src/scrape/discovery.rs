//! Keeps the lookups of `prometheus.yml` running, and collects the targets of its jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use super::client::TargetClient;
use super::lookup::{LookupContext, LookupState};
use super::resolve::{JobTargets, resolve_job};
use super::target::Target;
use crate::prometheus_file::{DiscoverySource, LabelSet, PrometheusFile, ScrapeJob};

/// Maximum number of errors in a report.
const ERRORS_MAX: usize = 100;

/// The results of discovery other than the active targets.
#[derive(Clone, Default)]
pub(crate) struct DiscoveryReport {
    /// The labels of some dropped targets, with the names of their jobs.
    pub(crate) dropped: Vec<(String, LabelSet)>,
    pub(crate) dropped_counts: BTreeMap<String, usize>,
    pub(crate) errors: Vec<String>,
}

/// A job with the results of its lookups, and the targets that follow from them.
struct ResolvedJob {
    job: Arc<ScrapeJob>,
    lookups: Vec<Arc<LookupState>>,
    targets: JobTargets,
}

pub(super) struct Discovery {
    context: LookupContext,
    page_bytes_max: usize,
    /// The state of each lookup, which is `None` at first. Dropping a receiver stops its task.
    lookups: Vec<(DiscoverySource, watch::Receiver<Option<Arc<LookupState>>>)>,
    jobs: BTreeMap<String, ResolvedJob>,
}

impl Discovery {
    pub(super) fn new(context: LookupContext, page_bytes_max: usize) -> Self {
        Self {
            context,
            page_bytes_max,
            lookups: Vec::new(),
            jobs: BTreeMap::new(),
        }
    }

    /// Returns the state of a lookup, and starts the lookup if it is new.
    fn lookup_state(&mut self, source: &DiscoverySource) -> Option<Arc<LookupState>> {
        if let Some((_, state)) = self.lookups.iter().find(|(running, _)| running == source) {
            return state.borrow().clone();
        }

        let (output, state) = watch::channel(None);
        diwan_core_cold::spawn(self.context.clone().repeat_lookup(source.clone(), output));
        self.lookups.push((source.clone(), state));
        None
    }

    /// Returns whether a lookup has not finished for the first time yet.
    pub(super) fn is_waiting(&self) -> bool {
        self.lookups
            .iter()
            .any(|(_, state)| state.borrow().is_none())
    }

    async fn refresh_job(&mut self, job: &Arc<ScrapeJob>) {
        let states = Vec::from_iter(job.sources.iter().map(|source| self.lookup_state(source)));

        // A changed job keeps its former targets until its new lookups have results.
        let Some(lookups) = Option::<Vec<_>>::from_iter(states) else {
            return;
        };
        let is_current = |resolved: &ResolvedJob| {
            let mut pairs = resolved.lookups.iter().zip(&lookups);
            Arc::ptr_eq(&resolved.job, job) && pairs.all(|(old, new)| Arc::ptr_eq(old, new))
        };
        if self.jobs.get(&job.name).is_some_and(is_current) {
            return;
        }

        let job = job.clone();
        let client = TargetClient::new(
            job.http.clone(),
            self.context.files.clone(),
            self.page_bytes_max,
        );
        let resolve = move || {
            let discovered = lookups.iter().flat_map(|state| state.groups());
            let targets = resolve_job(&job, job.static_groups.iter().chain(discovered), &client);
            ResolvedJob {
                job,
                lookups,
                targets,
            }
        };
        if let Ok(resolved) = tokio::task::spawn_blocking(resolve).await {
            self.jobs.insert(resolved.job.name.clone(), resolved);
        }
    }

    /// Updates the targets from the file and the latest results of its lookups.
    pub(super) async fn refresh(&mut self, file: &PrometheusFile) {
        self.lookups
            .retain(|(source, _)| file.jobs.iter().any(|job| job.sources.contains(source)));
        let names = BTreeSet::from_iter(file.jobs.iter().map(|job| &job.name));
        self.jobs.retain(|name, _| names.contains(name));

        for job in &file.jobs {
            self.refresh_job(job).await;
        }
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Arc<Target>> {
        self.jobs
            .values()
            .flat_map(|resolved| &resolved.targets.active)
    }

    /// Returns the dropped targets, and the errors of all lookups and targets.
    pub(super) fn report(&self) -> DiscoveryReport {
        let mut report = DiscoveryReport::default();
        for (name, resolved) in &self.jobs {
            let targets = &resolved.targets;
            let lookup_errors = resolved.lookups.iter().flat_map(|state| &state.errors);
            for error in lookup_errors.chain(&targets.errors) {
                report.errors.push(format!("job {name}: {error}"));
            }
            for labels in &targets.dropped {
                report.dropped.push((name.clone(), labels.clone()));
            }
            report
                .dropped_counts
                .insert(name.clone(), targets.dropped_count);
        }

        // Prometheus accepts this too, and the series of such targets overwrite each other.
        let mut urls = BTreeMap::new();
        for target in self.targets() {
            if let Some(other) = urls
                .insert(&target.labels, target)
                .filter(|other| other.url() != target.url())
            {
                report.errors.push(format!(
                    "job {}: {} and {} have the same labels, so they share their series",
                    target.pool,
                    other.url(),
                    target.url()
                ));
            }
        }

        if !self.context.metrics.peers.others.borrow().is_empty() {
            for target in self.targets().filter(|target| target.is_on_loopback()) {
                report.errors.push(format!(
                    "job {}: {} is another host for each node, so its series mix these hosts",
                    target.pool,
                    target.url()
                ));
            }
        }

        report.errors.truncate(ERRORS_MAX);
        report
    }
}
