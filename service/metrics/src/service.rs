//! The state that the routes and the background tasks of the role share.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use diwan_storage_spool::{Endpoint, Forwarder, Protocol};
use diwan_storage_tsdb::{SampleTap, Store};
use diwan_wire_admin::metrics::{Forwarding, NodeMetricsStatus, SourceCounts};
use diwan_wire_samples::{Batch, DropReason, Metadata, remote_write};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::Peers;
use crate::peers::PeerRequest;
use crate::rules::Rules;
use crate::scrape::ScrapeTargets;

/// Number of metrics in the list of the largest ones.
const LARGEST_METRICS_COUNT: usize = 10;
/// Maximum number of requests that are decoded at the same time. It bounds their memory.
const CONCURRENT_DECODERS_MAX: usize = 2;

/// Source: prometheus/docs:docs/specs/prw/remote_write_spec.md
static REMOTE_WRITE: Protocol = Protocol {
    signal: "metrics",
    headers: &[
        ("content-type", "application/x-protobuf"),
        ("content-encoding", "snappy"),
        ("x-prometheus-remote-write-version", "0.1.0"),
    ],
    // The records are compressed, by a factor of up to 20.
    request_bytes: 256 << 10,
    body: |records| {
        let plain = records
            .iter()
            .flat_map(|it| snap::raw::Decoder::new().decompress_vec(it));
        snappy_compress(&Vec::from_iter(plain).concat())
    },
    is_retried: |status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
};

fn snappy_compress(plain: &[u8]) -> Vec<u8> {
    // This fails only above 4 GiB.
    snap::raw::Encoder::new()
        .compress_vec(plain)
        .unwrap_or_default()
}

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
}

pub struct State {
    pub(crate) options: Options,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub(crate) forwarder: Option<Forwarder>,
    pub(crate) metadata: Mutex<BTreeMap<String, Metadata>>,
    pub(crate) sources: Mutex<BTreeMap<&'static str, SourceCounts>>,
    /// The numbers of finished queries, by result.
    pub(crate) queries: Mutex<BTreeMap<&'static str, u64>>,
    pub(crate) targets: Mutex<ScrapeTargets>,
    pub(crate) decoders: Arc<Semaphore>,
    pub(crate) evaluators: Arc<Semaphore>,
    pub(crate) rules: Rules,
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
        let forwarder = options.remote_write.clone();
        let forwarder = forwarder
            .map(|(target, bytes_max)| {
                Forwarder::start(buffer_directory, bytes_max, target, &REMOTE_WRITE)
            })
            .transpose()?;

        let tap = forwarder.clone().map(|forwarder| -> SampleTap {
            Box::new(move |batch: &Batch| {
                remote_write::encode_v1(batch, |request| forwarder.push(&snappy_compress(request)));
            })
        });

        let store = options.store.clone();
        let store = tokio::task::spawn_blocking(|| Store::open(store, tap)).await??;

        // Queries leave half of the processors to the other roles.
        let evaluators = std::thread::available_parallelism().map_or(1, NonZero::get) / 2;
        Ok(Self(Arc::new(State {
            options,
            store,
            peers: peers.with_fail_fast(PeerRequest::TargetIds.encode()),
            forwarder,
            metadata: Mutex::default(),
            sources: Mutex::default(),
            queries: Mutex::default(),
            targets: Mutex::default(),
            decoders: Arc::new(Semaphore::new(CONCURRENT_DECODERS_MAX)),
            evaluators: Arc::new(Semaphore::new(evaluators.clamp(2, 8))),
            rules: Rules::default(),
        })))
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
        let (targets, failing_targets) = self.targets.lock().counts();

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
            largest: self
                .store
                .largest_metrics(LARGEST_METRICS_COUNT)
                .into_iter()
                .collect(),
            targets,
            failing_targets,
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
