//! Reads that see one moment: `WITH CONSISTENT SNAPSHOT` on all shards, and a single statement on
//! several tables of one server.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_core_random::random;
use diwan_wire_mysql::ServerError;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::databases::contains_name;
use super::pins::Pin;
use super::transaction::TransactionScope;
use super::{CommandError, Session};
use crate::backend::BackendError;
use crate::xa::{CommitPause, PauseError};

/// Time after which no further attempt starts. Recovery finishes a failed proxy's commits earlier.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of the attempt to pause commits, for a server that has stopped responding.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY_MS_MAX: u64 = 100;
const REPEATABLE_READ: &[u8] = b"ISOLATION LEVEL REPEATABLE READ";

impl Session {
    /// Starts a transaction in which no two-phase commit is partly visible.
    pub(super) async fn begin_snapshot(&mut self, is_read_only: bool) -> Result<(), CommandError> {
        // A dump tool takes this lock first. It would block the commits that must finish, and the
        // log position that it protects describes only one of the servers.
        let is_read_lock = |pin: &Pin| pin.reason.to_ascii_uppercase().contains("WITH READ LOCK");
        if self
            .held
            .values()
            .filter_map(|held| held.pin.as_ref())
            .any(is_read_lock)
            && self.snapshot_sources().len() > 1
        {
            self.unlock_tables().await?;
            self.add_warning(
                "The snapshot has released the lock of FLUSH TABLES WITH READ LOCK".into(),
            );
        }

        let characteristics = self.next_characteristics.take();
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        loop {
            self.next_characteristics.clone_from(&characteristics);
            let Err(error) = self.try_snapshot(is_read_only).await else {
                return Ok(());
            };
            self.roll_back().await;
            self.release_connections();
            self.next_characteristics = None;

            tracing::debug!(session = self.handle.id, %error, "an attempt at a consistent snapshot has failed");
            let is_final = matches!(error, PauseError::Backend(BackendError::Server(_)));
            if is_final || Instant::now() > deadline {
                let text = format!("cannot take a consistent snapshot: {error}");
                return Err(ServerError::new(1105, b"HY000", text).into());
            }
            sleep(Duration::from_millis(random() % RETRY_DELAY_MS_MAX)).await;
            self.refresh_configuration().await?;
        }
    }

    /// Returns the reachable primaries of all the user's databases. A dump starts its transaction
    /// before it selects one.
    fn snapshot_sources(&self) -> Vec<usize> {
        let databases = self.cluster.databases_of(&self.user);
        let mut sources: Vec<usize> = databases
            .flat_map(|database| database.primaries())
            .collect();
        sources.retain(|source| self.cluster.health(*source).is_up());
        sources.sort_unstable();
        sources
    }

    /// Makes one attempt to start a transaction with a consistent snapshot of all primaries.
    ///
    /// Two-phase commits are paused while the data sources take their snapshots, so that each
    /// transaction is visible on all of them or on none.
    async fn try_snapshot(&mut self, is_read_only: bool) -> Result<(), PauseError> {
        let cluster = self.cluster.clone();
        let sources = self.snapshot_sources();
        // The connections are acquired first, because paused commits keep theirs.
        self.acquire_all(&sources).await?;

        let mut pause = None;
        if sources.len() > 1 && cluster.logs.is_some() {
            let begin = async {
                let connections =
                    try_join_all(sources.iter().map(|source| cluster.connect(*source))).await?;
                CommitPause::begin(connections).await
            };
            pause = Some(
                timeout(PAUSE_TIMEOUT, begin)
                    .await
                    .map_err(|_| PauseError::Expired)??,
            );
        } else if sources.len() > 1 {
            self.add_warning(
                "The snapshot can include a part of a transaction, because transactions are LOCAL"
                    .into(),
            );
        }

        if pause.is_some() {
            self.require_repeatable_reads();
        }

        self.begin_transaction(is_read_only, true);
        // Acquiring the connections again joins them to the transaction, which takes the snapshots.
        self.acquire_all(&sources).await?;
        self.set_scope(TransactionScope::Snapshot);

        // The snapshots are consistent only if the pause has lasted on every server.
        if let Some(pause) = pause {
            for (source, held) in &mut self.held {
                if sources.contains(source) {
                    pause
                        .verify(&mut held.backend, cluster.may_be_replaced(*source))
                        .await?;
                }
            }
            let pause_us = pause.end().await.as_micros() as u64;
            cluster.counters.pause_us.fetch_add(pause_us, Relaxed);
            cluster.counters.snapshots.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    /// Raises the next transaction's isolation level, because the lower ones keep no snapshot.
    fn require_repeatable_reads(&mut self) {
        let characteristics = self.next_characteristics.as_deref().unwrap_or_default();
        let level = ["transaction_isolation", "tx_isolation"]
            .iter()
            .find_map(|name| self.variables.system_literal(name));
        let level = if contains_name(characteristics, "ISOLATION") {
            characteristics
        } else {
            level.unwrap_or_default()
        };
        if contains_name(level, "SERIALIZABLE") {
            return;
        }

        let other_characteristics = characteristics
            .split(|byte| *byte == b',')
            .filter(|part| !part.is_empty() && !contains_name(part, "ISOLATION"));
        self.next_characteristics = Some(
            other_characteristics
                .chain([REPEATABLE_READ])
                .collect::<Vec<_>>()
                .join(&b','),
        );
    }

    async fn acquire_all(&mut self, sources: &[usize]) -> Result<(), BackendError> {
        for source in sources {
            let held = self.take_connection(*source).await?;
            self.hold_connection(held);
        }
        Ok(())
    }

    /// Gives the queries of one read a common snapshot on each server, unless a transaction or
    /// table locks already determine what they see. Returns whether it has started a transaction.
    pub(super) fn begin_statement_snapshot(&mut self) -> bool {
        if !self.is_autocommit
            || self.transaction.is_some()
            || self.next_characteristics.is_some()
            || self.has_table_locks()
        {
            return false;
        }

        self.next_characteristics = Some(REPEATABLE_READ.to_vec());
        self.begin_transaction(true, false);
        self.set_scope(TransactionScope::Statement);
        true
    }
}
