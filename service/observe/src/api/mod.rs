//! What others see: spans come in by OTLP and Zipkin, and are shown as Jaeger does.

mod admin;
mod body;
mod fuzz;
mod grpc;
mod ingest;
mod jaeger;
mod jaeger_filter;
mod jaeger_v3;
mod kept;
mod lookout;
mod nodes;
mod snappy;
mod times;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

pub use body::BYTES_MAX as REQUEST_BYTES_MAX;
pub use fuzz::{edge_seeds, fuzz_edge};
pub use nodes::{NODES_CLASS, Nodes, PeerPosition, STALE};

use crate::activity::{Activity, Sent};
use crate::store::{Batch, Rejections, Store, StoreError};

/// How spans come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// OTLP over gRPC.
    OtlpGrpc,
    /// OTLP over HTTP.
    OtlpHttp,
    /// Zipkin v2.
    Zipkin,
    /// SOFALookout, which has metrics.
    Lookout,
}

impl Protocol {
    /// All there are, with their names.
    pub const ALL: [(Self, &str); 4] = [
        (Self::OtlpGrpc, "otlp_grpc"),
        (Self::OtlpHttp, "otlp_http"),
        (Self::Zipkin, "zipkin"),
        (Self::Lookout, "lookout"),
    ];
}

/// Requests by how they came, and those that made no sense.
#[derive(Debug, Default)]
pub struct Received {
    requests: [AtomicU64; 4],
    malformed: [AtomicU64; 4],
}

impl Received {
    /// Requests, and those of them that could not be read.
    pub fn of(&self, protocol: Protocol) -> (u64, u64) {
        let place = protocol as usize;
        (
            self.requests[place].load(Relaxed),
            self.malformed[place].load(Relaxed),
        )
    }
}

/// The traces of a node, for everybody. Cheap to clone.
#[derive(Clone)]
pub struct Observe {
    store: Store,
    received: Arc<Received>,
    kept: Arc<kept::KeptTraces>,
    activity: Arc<Activity>,
    metrics: Arc<lookout::Metrics>,
    /// The others of its cluster.
    nodes: Option<Nodes>,
    /// Those of them that did not answer the last question.
    silent: Arc<Mutex<BTreeSet<String>>>,
}

impl Observe {
    /// Shows what there is in a store, and adds to it.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            received: Arc::default(),
            kept: Arc::default(),
            activity: Arc::default(),
            metrics: Arc::default(),
            nodes: None,
            silent: Arc::default(),
        }
    }

    /// What it keeps.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// What has come since the start.
    pub fn received(&self) -> &Received {
        &self.received
    }

    /// Takes spans that were read, or counts that they were not.
    async fn take(
        &self,
        protocol: Protocol,
        read: Result<Batch, String>,
    ) -> Result<Rejections, Refused> {
        self.received.requests[protocol as usize].fetch_add(1, Relaxed);
        match read {
            Ok(batch) => {
                let senders = batch
                    .calls()
                    .map(|(resource, spans)| Sent::new(resource, &spans));
                let senders: Vec<Sent> = senders.collect();
                let refusals = self.store.add_batch(batch).await?;
                for sent in senders {
                    self.activity.count(&sent);
                    self.kept.ask_for(sent.failed);
                }
                Ok(refusals)
            }
            Err(why) => {
                self.received.malformed[protocol as usize].fetch_add(1, Relaxed);
                Err(Refused::Malformed(why))
            }
        }
    }

    /// Asks the store where nobody waits for the thread.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Option<T> {
        let store = self.store.clone();
        tokio::task::spawn_blocking(move || question(&store))
            .await
            .ok()
    }
}

/// Why a request was not carried out.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("{0}")]
    Malformed(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}
