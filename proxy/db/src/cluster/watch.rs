//! Monitoring of each data source: health checks, replication lag and XA recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Cluster;
use crate::DataSource;
use crate::backend::{Backend, BackendError};
use crate::xa::{Logs, sweep};

/// Interval between checks of a data source, unless its task is woken earlier.
const PERIOD: Duration = Duration::from_secs(3);
/// Number of checks between schema reloads, which detect changes made outside this proxy.
const SCHEMA_PERIODS: u64 = 20;
/// Timeout of the first check, so that an unreachable database does not block startup.
const START_WITHIN: Duration = Duration::from_secs(10);
/// Maximum replication lag at which a replica still serves reads, in seconds.
const LAG_SECONDS_MAX: u64 = 5;

/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`, and `XAER_RMERR`, which MySQL 8 returns for the same cause.
const RECOVER_DENIED: [u16; 2] = [1227, 1401];

/// Health state of a data source.
#[derive(Debug, Default)]
pub(crate) struct Health {
    is_up: AtomicBool,
    /// Replication lag in seconds, or [`u64::MAX`] if replication has stopped.
    lag_seconds: AtomicU64,
    /// Number of prepared branches that belong to another decision log, which this proxy must not
    /// resolve.
    pub(super) foreign: AtomicU64,
    /// Whether the server of a replica does not report its lag.
    is_lag_unknown: AtomicBool,
    /// Whether the data source's account may not run `XA RECOVER`, although recovery needs it.
    lacks_grant: AtomicBool,
}

impl Health {
    pub(crate) fn is_up(&self) -> bool {
        self.is_up.load(Relaxed)
    }

    pub(crate) fn lag_seconds(&self) -> u64 {
        self.lag_seconds.load(Relaxed)
    }

    pub(crate) fn is_lag_unknown(&self) -> bool {
        self.is_lag_unknown.load(Relaxed)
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

    /// Returns a description of the missing grant if two-phase commits on a data source could not
    /// be recovered.
    pub(crate) fn missing_grant(&self, source: usize) -> Option<String> {
        let DataSource { name, user, .. } = &self.settings.sources[source];
        self.health[source].lacks_grant.load(Relaxed).then(|| {
            format!("the account of {name} cannot run XA RECOVER, which two-phase commit requires: GRANT XA_RECOVER_ADMIN ON *.* TO {user}")
        })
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
            self.scratch.close_idle(source);
        }
        if source == 0 {
            self.pool.tidy();
            self.scratch.tidy();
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
        if self.settings.sources[source].is_replica {
            self.measure_lag(&mut backend).await?;
        } else if let Some(logs) = &self.logs {
            self.recover(logs, &mut backend).await?;
        }
        if is_new || look.is_multiple_of(SCHEMA_PERIODS) {
            let found = backend.number(b"SELECT @@max_allowed_packet").await?;
            let bytes_max = found.map_or(usize::MAX, |bytes| bytes as usize);
            self.pool.limit_commands(source, bytes_max);
            self.scratch.limit_commands(source, bytes_max);
            self.read_schema(&mut backend).await?;
        }
        *kept = Some(backend);
        Ok(())
    }

    async fn recover(&self, logs: &Logs, backend: &mut Backend) -> Result<(), BackendError> {
        let (source, swept) = (backend.source, sweep(logs, backend).await);
        let health = &self.health[source];
        let is_denied = swept.as_ref().is_err_and(|error| {
            error
                .number()
                .is_some_and(|it| RECOVER_DENIED.contains(&it))
        });
        // With one primary, every commit has a single phase and leaves nothing to recover.
        let lacks_grant = is_denied && self.settings.primaries().count() > 1;
        if !health.lacks_grant.swap(lacks_grant, Relaxed)
            && let Some(problem) = self.missing_grant(source)
        {
            tracing::error!("the proxy is not ready: {problem}");
        }
        if is_denied {
            return Ok(());
        }
        let swept = swept?;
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

        Ok(())
    }

    /// Updates the lag of a replica. A replica whose lag is unknown continues to serve reads.
    async fn measure_lag(&self, backend: &mut Backend) -> Result<(), BackendError> {
        let mut lag = backend
            .column(b"SHOW SLAVE STATUS", "Seconds_Behind_Master")
            .await;
        // MySQL 8.4 and later support only the new name of the statement.
        if lag
            .as_ref()
            .is_err_and(|error| error.number() == Some(1064))
        {
            lag = backend
                .column(b"SHOW REPLICA STATUS", "Seconds_Behind_Source")
                .await;
        }
        let seconds = match lag {
            Ok(Some(seconds)) => Ok(seconds
                .and_then(|it| String::from_utf8_lossy(&it).parse().ok())
                .unwrap_or(u64::MAX)),
            Ok(None) => Err("the server reports no replication".to_owned()),
            Err(BackendError::Server(error)) => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        let health = &self.health[backend.source];
        if !health.is_lag_unknown.swap(seconds.is_err(), Relaxed)
            && let Err(why) = &seconds
        {
            tracing::warn!(database = %backend.name, why, "cannot read the lag of a replica; it serves reads even if it is out of date");
        }
        health.lag_seconds.store(seconds.unwrap_or(0), Relaxed);
        Ok(())
    }
}
