//! The state that the routes and the background tasks of the role share.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_cold::ColdCollect as _;
use diwan_core_net::admission::{MemoryBudget, TelemetryMemory, TelemetryWork};
use diwan_storage_spool::{Endpoint, Forwarder};
use diwan_storage_tsdb::Store;
use diwan_wire_admin::metrics::{Forwarding, NodeMetricsStatus, SourceCounts};
use diwan_wire_samples::{DropReason, METRIC_NAME, Metadata};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::Peers;
use crate::deltas::RecentRequests;
use crate::forward::{REMOTE_WRITE, forwarding_tap};
use crate::lost_stores::KnownStores;
use crate::majority::LastProbe;
use crate::peers::PeerRequest;
use crate::prometheus_file::{LabelSet, PrometheusFile, read_local_copy};
use crate::rules::Rules;
use crate::scrape::ScrapeTargets;

/// Number of metrics, and of jobs, in the lists of the largest ones.
pub(crate) const LARGEST_COUNT: usize = 10;
/// Maximum number of requests that are decoded at the same time. It bounds their memory.
const CONCURRENT_DECODERS_MAX: usize = 2;

pub(crate) fn now_ms() -> i64 {
    diwan_core_clock::unix_ms() as i64
}

#[derive(Clone, Debug)]
pub struct Options {
    pub store: diwan_storage_tsdb::Options,
    pub query_timeout: Duration,
    /// Maximum number of stored samples that one query reads.
    pub query_samples_max: u64,
    /// The target of all samples, and the size of the buffer for it.
    pub remote_write: Option<(Endpoint, u64)>,
    /// The server that executes the queries instead of this cluster.
    pub remote_query: Option<Endpoint>,
    /// The attributes of an OTLP resource that become labels of all its series.
    pub promoted_attributes: Vec<String>,
    /// The budget to which queries and ingestion are charged.
    pub memory: &'static MemoryBudget,
}

pub struct State {
    pub(crate) options: Options,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub(crate) last_probe: LastProbe,
    pub(crate) known_stores: Mutex<KnownStores>,
    pub(crate) forwarder: Option<Forwarder>,
    pub(crate) metadata: Mutex<BTreeMap<String, Metadata>>,
    pub(crate) sources: Mutex<BTreeMap<&'static str, SourceCounts>>,
    /// The numbers of finished queries, by result.
    pub(crate) queries: Mutex<BTreeMap<&'static str, u64>>,
    pub(crate) targets: Mutex<ScrapeTargets>,
    pub(crate) decoders: Arc<Semaphore>,
    pub(crate) evaluators: Arc<Semaphore>,
    pub(crate) rules: Rules,
    pub(crate) recent_deltas: Mutex<RecentRequests>,
    pub(crate) prometheus_file: watch::Sender<Arc<PrometheusFile>>,
}

/// The metrics service of a node. It is cheap to clone.
#[derive(Clone)]
pub struct Metrics(Arc<State>);

impl std::ops::Deref for Metrics {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl Metrics {
    /// Opens the store, and starts to forward samples if that is configured.
    ///
    /// # Errors
    ///
    /// The store or the buffer cannot be opened.
    pub async fn open(options: Options, peers: Peers) -> io::Result<Self> {
        let buffer_directory = options.store.directory.join("remote-write");
        let forwarder = options
            .remote_write
            .clone()
            .map(|(target, bytes_max)| {
                Forwarder::start(buffer_directory, bytes_max, target, &REMOTE_WRITE)
            })
            .transpose()?;

        let directory = options.store.directory.clone();
        let file = tokio::task::spawn_blocking(move || read_local_copy(&directory)).await?;
        let prometheus_file = watch::Sender::new(Arc::new(file));
        let tap = forwarder
            .clone()
            .map(|forwarder| forwarding_tap(forwarder, prometheus_file.subscribe()));

        let store = options.store.clone();
        let store = tokio::task::spawn_blocking(|| Store::open(store, tap)).await??;

        let directory = options.store.directory.clone();
        let own_name = peers.own_name.clone();
        let known_stores =
            tokio::task::spawn_blocking(move || KnownStores::open(&directory, &own_name)).await?;

        // Queries leave half of the processors to the other roles.
        let evaluators = std::thread::available_parallelism().map_or(1, NonZero::get) / 2;
        Ok(Self(Arc::new(State {
            options,
            store,
            peers: peers.with_fail_fast(PeerRequest::probe()),
            last_probe: LastProbe::default(),
            known_stores: Mutex::new(known_stores),
            forwarder,
            metadata: Mutex::default(),
            sources: Mutex::default(),
            queries: Mutex::default(),
            targets: Mutex::default(),
            decoders: Arc::new(Semaphore::new(CONCURRENT_DECODERS_MAX)),
            evaluators: Arc::new(Semaphore::new(evaluators.clamp(2, 8))),
            rules: Rules::default(),
            recent_deltas: Mutex::default(),
            prometheus_file,
        })))
    }

    pub(crate) fn external_labels(&self) -> Arc<LabelSet> {
        self.prometheus_file.borrow().external_labels.clone()
    }

    /// Returns an empty reservation in the node's budget for metrics and traces.
    pub(crate) fn reserve_memory(&self, work: TelemetryWork) -> TelemetryMemory {
        TelemetryMemory::new(self.options.memory, work)
    }

    /// Stops the store. Later appends fail.
    pub async fn close(&self) {
        let store = self.store.clone();
        let _ = tokio::task::spawn_blocking(move || store.close()).await;
    }

    /// Returns the status of this node. It blocks while a batch is being added.
    pub(crate) fn status(&self) -> NodeMetricsStatus {
        let size = self.store.size();
        let counters = self.store.counters();
        let count = |counter: &std::sync::atomic::AtomicU64| {
            counter.load(std::sync::atomic::Ordering::Relaxed)
        };

        let dropped = DropReason::ALL
            .map(|(reason, name)| (name.to_owned(), count(&counters.dropped[reason as usize])));
        let largest_values = |label| {
            self.store
                .largest_values(label, LARGEST_COUNT)
                .into_iter()
                .cold_collect()
        };
        let (targets, failing_targets) = self.targets.lock().counts();
        let discovery_errors = self.targets.lock().discovery.errors.clone();

        NodeMetricsStatus {
            node: self.peers.own_name.clone(),
            series: size.series,
            samples: size.samples,
            bytes: size.bytes,
            blocks: size.blocks,
            corrupt: size.corrupt,
            stored: count(&counters.stored),
            dropped: dropped.into(),
            sources: self
                .sources
                .lock()
                .iter()
                .map(|(name, counts)| ((*name).to_owned(), counts.clone()))
                .collect(),
            largest: largest_values(METRIC_NAME),
            largest_jobs: largest_values("job"),
            largest_labels: self
                .store
                .largest_labels(LARGEST_COUNT)
                .into_iter()
                .cold_collect(),
            targets,
            failing_targets,
            discovery_errors,
            remote_write: self
                .forwarder
                .as_ref()
                .map(Forwarder::status)
                .map(|status| Forwarding {
                    queued_bytes: status.queued_bytes,
                    dropped_bytes: status.dropped_bytes,
                    rejected_requests: status.rejected_requests,
                    error: status.error,
                }),
        }
    }
}
