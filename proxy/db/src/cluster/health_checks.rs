//! Periodic health checks of each data source.

use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};

use super::Cluster;
use super::health::{Availability, Lag};
use crate::backend::{Backend, BackendError, is_on};
use crate::live::{LEASE, presence_lock};

/// Interval between checks of a data source, unless its task is woken earlier.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Timeout of the login for a check.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a check's queries, and separately of its XA recovery.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a response after which the statements that wait for a server fail.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// An SQL expression that distinguishes the servers behind one address.
pub(crate) const SERVER_IDENTITY: &str = "CONCAT_WS(' ', @@hostname, @@port, @@server_id)";

#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("the server has not responded in time")]
    Timeout(#[from] Elapsed),
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// Checks a data source until the cluster is dropped.
pub(super) async fn monitor_health(cluster: Weak<Cluster>, source: usize) {
    let mut connection = None;
    while let Some(cluster) = cluster.upgrade() {
        connection = cluster.check_source(source, connection).await;
        let health = cluster.health[source].clone();
        drop(cluster);

        sleep(CHECK_INTERVAL_MIN).await;
        let _ = timeout(CHECK_INTERVAL, health.wake.notified()).await;
    }
}

/// Removes idle connections and old decisions until the cluster is dropped.
pub(super) async fn remove_expired(cluster: Weak<Cluster>) {
    while let Some(cluster) = cluster.upgrade() {
        cluster.pool.close_expired();
        cluster.scratch.close_expired();
        let Some(logs) = cluster.recovery_logs.clone() else {
            drop(cluster);
            sleep(CHECK_INTERVAL).await;
            continue;
        };

        cluster.forget_decisions(&logs);
        let health = cluster.health.clone();
        drop(cluster);
        if timeout(CHECK_INTERVAL, logs.adopts.notified())
            .await
            .is_ok()
        {
            health.iter().for_each(|health| health.wake.notify_one());
        }
    }
}

/// Returns the lag that a replica reports, or `None` if the server is not a replica.
pub(crate) async fn query_lag(
    backend: &mut Backend,
) -> Result<Option<Option<Vec<u8>>>, BackendError> {
    match backend
        .query_column(b"SHOW SLAVE STATUS", "Seconds_Behind_Master")
        .await
    {
        // MySQL 8.4 and later support only the new name of the statement.
        Err(error) if error.error_number() == Some(1064) => {
            backend
                .query_column(b"SHOW REPLICA STATUS", "Seconds_Behind_Source")
                .await
        }
        status => status,
    }
}

impl Cluster {
    /// Checks a data source once, and returns the connection for the next check.
    async fn check_source(&self, source: usize, connection: Option<Backend>) -> Option<Backend> {
        let started = Instant::now();
        let health = &self.health[source];
        let was_up = health.is_up();

        let is_reused = connection.is_some();
        let mut outcome = self.try_check_source(source, connection).await;
        // The server may have restarted with other settings.
        if outcome.is_err() {
            self.has_surveyed_all.store(false, Relaxed);
        }
        // The server may have closed only this connection.
        if is_reused && matches!(outcome, Err(CheckError::Backend(_))) {
            outcome = self.try_check_source(source, None).await;
        }

        match &outcome {
            Ok(_) if was_up => {}
            Ok(_) => tracing::info!(
                database = self.settings.sources[source].name,
                "database is reachable"
            ),
            Err(error) => self.record_failure(source, error, started),
        }

        self.publish_availability(source);
        health.checked.send_replace(Some(started));
        outcome.ok().flatten()
    }

    fn record_failure(&self, source: usize, error: &CheckError, started: Instant) {
        let health = &self.health[source];
        if !health.is_down() {
            tracing::warn!(database = self.settings.sources[source].name, %error, "database is unreachable");
        }
        health.accepts_writes.store(false, Relaxed);

        let mut observed = health.lock_observed_state();
        observed.availability = Availability::Down;
        let unresponsive_since = observed.unresponsive_since.take();
        // A server that returns an error, such as "Too many connections", may still serve the
        // existing connections.
        if !matches!(error, CheckError::Backend(BackendError::Server(_))) {
            observed.unresponsive_since = unresponsive_since.or(Some(started));
            self.close_idle(source);
        }
        drop(observed);

        if unresponsive_since.is_some_and(|since| since.elapsed() > UNRESPONSIVE_TIMEOUT) {
            health.breaker.interrupt_all();
            // A refused connection fails quickly by itself, and succeeds as soon as the server is
            // back.
            if matches!(error, CheckError::Timeout(_)) {
                health.breaker.open();
            }
        }
        self.update_role(source);
    }

    /// Runs one health check of a data source. If it is a writable primary, also recovers its
    /// prepared XA branches and then allows writes to it.
    ///
    /// `connection` is the connection of the previous check. Returns the one for the next check.
    async fn try_check_source(
        &self,
        source: usize,
        connection: Option<Backend>,
    ) -> Result<Option<Backend>, CheckError> {
        let started = Instant::now();
        let health = &self.health[source];
        let mut backend = match connection {
            Some(backend) => backend,
            None => timeout(CONNECT_TIMEOUT, self.connect_for_checks(source)).await??,
        };

        let identity = timeout(CHECK_TIMEOUT, self.observe_server(&mut backend)).await??;
        self.lease.extend(started);
        // Only the undisputed primary needs the remaining steps.
        if !self.update_role(source) {
            return Ok(Some(backend));
        }

        // A read-only server may be a replica by now, whose branches only replication may finish.
        // The next check connects again, because the address may lead to its successor.
        if health.lock_observed_state().availability == Availability::ReadOnly {
            health.accepts_writes.store(false, Relaxed);
            backend.quit().await;
            return Ok(None);
        }

        // If a different server is now behind the address, stop all work on the connections to the
        // former one. Writes resume after the recovery below.
        let former_identity = health
            .lock_observed_state()
            .writer
            .replace(identity.clone());
        if former_identity.is_some_and(|former_identity| former_identity != identity) {
            tracing::warn!(database = %backend.name, server = identity, "the address leads to a new primary");
            health.accepts_writes.store(false, Relaxed);
            health.breaker.interrupt_all();
            self.counters.primary_changes.fetch_add(1, Relaxed);
        }

        if let Some(logs) = &self.recovery_logs {
            timeout(CHECK_TIMEOUT, self.recover_branches(logs, &mut backend)).await??;
        }

        health.lock_observed_state().recovered_at = Some(started);
        // The role may have changed during the recovery, so determine it again.
        health
            .accepts_writes
            .store(self.update_role(source), Relaxed);
        Ok(Some(backend))
    }

    async fn connect_for_checks(&self, source: usize) -> Result<Backend, BackendError> {
        let mut backend = self.connect(source).await?;
        // The server releases the presence lock of a proxy that has stopped.
        backend
            .run_control(&[format!("SET SESSION wait_timeout = {}", LEASE.as_secs())])
            .await?;
        Ok(backend)
    }

    /// Records the state of a server, and returns its identity.
    async fn observe_server(&self, backend: &mut Backend) -> Result<String, BackendError> {
        let source = backend.source;
        let presence = self.lease.proxy_id().map_or("1".to_owned(), |id| {
            format!(
                "IF(IS_FREE_LOCK('{0}'), GET_LOCK('{0}', 0), 1)",
                presence_lock(id)
            )
        });
        let sql = format!(
            "SELECT @@read_only, @@global.max_allowed_packet, {SERVER_IDENTITY}, {presence}"
        );
        let [read_only, packet_bytes_max, identity, _] = backend.query_control_row(&sql).await?;

        let packet_bytes_max = packet_bytes_max.parse().unwrap_or(usize::MAX);
        self.pool.set_command_bytes_max(source, packet_bytes_max);
        self.scratch.set_command_bytes_max(source, packet_bytes_max);

        let lag = if self.primaries().contains(&source) {
            Lag::Seconds(0)
        } else {
            self.measure_lag(backend).await?
        };

        let health = &self.health[source];
        health.breaker.close();
        let mut observed = health.lock_observed_state();
        observed.availability = if is_on(&read_only) {
            Availability::ReadOnly
        } else {
            Availability::Writable
        };
        observed.lag = lag;
        observed.unresponsive_since = None;
        if lag.is_acceptable() {
            observed.current_at = Some(Instant::now());
        }
        Ok(identity)
    }

    async fn measure_lag(&self, backend: &mut Backend) -> Result<Lag, BackendError> {
        let reason = match query_lag(backend).await {
            Ok(Some(seconds)) => {
                let seconds = seconds.and_then(|text| String::from_utf8_lossy(&text).parse().ok());
                return Ok(seconds.map_or(Lag::Stopped, Lag::Seconds));
            }
            Ok(None) => "the server reports no replication".to_owned(),
            Err(BackendError::Server(error)) => error.to_string(),
            Err(error) => return Err(error),
        };

        // A former primary receives no changes until an operator has made it a replica.
        if self.is_expected_writable(backend.source) {
            return Ok(Lag::Stopped);
        }

        if self.health[backend.source].lock_observed_state().lag != Lag::Unknown {
            tracing::warn!(database = %backend.name, reason, "cannot read the lag of a replica; it serves reads even if it is out of date");
        }
        Ok(Lag::Unknown)
    }

    /// Returns whether another proxy is still connected to any reachable data source.
    pub(crate) async fn is_proxy_connected(&self, proxy_id: &str) -> bool {
        let sql = format!("SELECT IS_FREE_LOCK('{}')", presence_lock(proxy_id));
        for source in self
            .settings
            .active_sources()
            .filter(|source| self.health[*source].is_up())
        {
            if self
                .query_once(source, &sql)
                .await
                .is_ok_and(|is_free| is_free == ["0"])
            {
                return true;
            }
        }
        false
    }

    /// Runs a query with one row on a new connection.
    pub(super) async fn query_once<const N: usize>(
        &self,
        source: usize,
        sql: &str,
    ) -> Result<[String; N], CheckError> {
        let mut backend = timeout(CONNECT_TIMEOUT, self.connect(source)).await??;
        let row = timeout(CHECK_TIMEOUT, backend.query_control_row(sql)).await??;
        backend.quit().await;
        Ok(row)
    }
}
