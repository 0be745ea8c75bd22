//! Monitoring of each data source: health checks, replication lag and XA recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Cluster;
use crate::backend::{Backend, BackendError};
use crate::xa::sweep;

/// Interval between checks of a data source, unless its task is woken earlier.
const PERIOD: Duration = Duration::from_secs(3);
/// Number of checks between schema reloads, which detect changes made outside this proxy.
const SCHEMA_PERIODS: u64 = 20;
/// Timeout of the first check, so that an unreachable database does not block startup.
const START_WITHIN: Duration = Duration::from_secs(10);
/// Maximum replication lag at which a replica still serves reads, in seconds.
const LAG_SECONDS_MAX: u64 = 5;

/// Health state of a data source.
#[derive(Debug, Default)]
pub(crate) struct Health {
    is_up: AtomicBool,
    /// Replication lag in seconds, or [`u64::MAX`] if replication has stopped.
    lag_seconds: AtomicU64,
    /// Number of prepared branches that belong to another decision log, which this proxy must not
    /// resolve.
    pub(super) foreign: AtomicU64,
}

impl Health {
    pub(crate) fn is_up(&self) -> bool {
        self.is_up.load(Relaxed)
    }

    pub(crate) fn lag_seconds(&self) -> u64 {
        self.lag_seconds.load(Relaxed)
    }

    /// Returns whether the data source may serve reads.
    pub(crate) fn can_answer(&self) -> bool {
        self.is_up() && self.lag_seconds() <= LAG_SECONDS_MAX
    }
}

impl Cluster {
    /// Checks all data sources once, then keeps checking them in the background until the cluster
    /// is dropped.
    pub(super) async fn watch(self: &Arc<Self>) {
        let mut first = JoinSet::new();
        for source in 0..self.settings.sources.len() {
            let cluster = self.clone();
            first.spawn(async move {
                let mut backend = None;
                let looked = timeout(START_WITHIN, cluster.look(source, &mut backend, 0)).await;
                if looked.is_err() {
                    backend = None;
                }
                (source, backend)
            });
        }
        while let Some(looked) = first.join_next().await {
            let Ok((source, mut backend)) = looked else {
                continue;
            };
            let cluster = Arc::downgrade(self);
            tokio::spawn(async move {
                for look in 1.. {
                    let Some(cluster) = cluster.upgrade() else {
                        return;
                    };
                    let adopts = async {
                        match &cluster.logs {
                            Some(logs) => logs.adopts.notified().await,
                            None => std::future::pending().await,
                        }
                    };
                    tokio::select! {
                        () = adopts => {}
                        () = cluster.wakes[source].notified() => {}
                        () = sleep(PERIOD) => {}
                    }
                    cluster.look(source, &mut backend, look).await;
                }
            });
        }
    }

    /// Checks a data source once and updates its health state.
    async fn look(&self, source: usize, backend: &mut Option<Backend>, look: u64) {
        let health = &self.health[source];
        let outcome = self.try_look(source, backend, look).await;
        let is_up = outcome.is_ok();
        if health.is_up.swap(is_up, Relaxed) != is_up || look == 0 {
            let name = &self.settings.sources[source].name;
            match &outcome {
                Ok(()) => tracing::info!(database = name, "database is reachable"),
                Err(error) => tracing::warn!(database = name, %error, "database is unreachable"),
            }
        }
        if !is_up {
            *backend = None;
            // The pooled connections will be stale when the database recovers.
            self.pool.close_idle(source);
        }
        if source == 0 {
            self.pool.tidy();
            if let Some(logs) = &self.logs {
                logs.tidy();
            }
        }
    }

    async fn try_look(
        &self,
        source: usize,
        kept: &mut Option<Backend>,
        look: u64,
    ) -> Result<(), BackendError> {
        let is_new = kept.is_none();
        let mut backend = match kept.take() {
            Some(backend) => backend,
            None => {
                let settings = &self.settings.sources[source];
                Backend::connect(source, settings, Self::own_kind()).await?
            }
        };
        let health = &self.health[source];
        let is_replica = self.logical_name(source).is_none();
        if is_replica {
            health.lag_seconds.store(lag(&mut backend).await?, Relaxed);
        } else if let Some(logs) = &self.logs {
            let swept = sweep(logs, &mut backend).await?;
            let counters = &self.counters;
            counters.committed_late.fetch_add(swept.committed, Relaxed);
            counters
                .rolled_back_late
                .fetch_add(swept.rolled_back, Relaxed);
            counters.lost.fetch_add(swept.lost, Relaxed);
            counters.unconfirmed.fetch_add(swept.unconfirmed, Relaxed);
            counters.inherited.fetch_add(swept.inherited, Relaxed);
            if health.foreign.swap(swept.foreign, Relaxed) < swept.foreign {
                tracing::warn!(
                    database = self.settings.sources[source].name,
                    branches = swept.foreign,
                    "database has prepared transactions of a proxy with a different decision \
                     log; run `diwan db tx list` to see them"
                );
            }
        }
        if is_new || look.is_multiple_of(SCHEMA_PERIODS) {
            let found = backend.rows(b"SELECT @@max_allowed_packet").await?;
            let found = found.first().and_then(|row| row.first()?.as_deref());
            let found = found.and_then(|bytes| std::str::from_utf8(bytes).ok()?.parse().ok());
            let bytes_max = found.unwrap_or(usize::MAX);
            self.pool.limit_commands(source, bytes_max);
            self.read_schema(&mut backend).await?;
        }
        *kept = Some(backend);
        Ok(())
    }
}

/// Returns the replication lag in seconds. Returns 0 if the server is not a replica or rejects the
/// status query.
async fn lag(backend: &mut Backend) -> Result<u64, BackendError> {
    let told = backend.column(b"SHOW SLAVE STATUS", b"Seconds_Behind_Master");
    let told = match told.await {
        // MySQL 8.4 and later support only the new name of the statement.
        Err(BackendError::Server(_)) => {
            let told = backend.column(b"SHOW REPLICA STATUS", b"Seconds_Behind_Source");
            told.await
        }
        told => told,
    };
    match told {
        Ok(None) => Ok(0),
        Ok(Some(None)) => Ok(u64::MAX),
        Ok(Some(Some(seconds))) => {
            let seconds = String::from_utf8_lossy(&seconds).parse();
            Ok(seconds.unwrap_or(u64::MAX))
        }
        Err(BackendError::Server(error)) => {
            tracing::debug!(database = %backend.name, %error, "failed to read the replication lag; assuming none");
            Ok(0)
        }
        Err(error) => Err(error),
    }
}
