//! Status of databases and transactions for operators, and manual resolution of transactions.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_core_clock::unix_ms;
use diwan_wire_admin::db::{self, ProxyReport, Statements};

use crate::Proxy;
use crate::backend::{Backend, BackendError, PoolCounts};
use crate::cluster::{Cluster, Finding, Lag, PeriodStatus};
use crate::live::EXPIRED;
use crate::statistics::shorten_shape;
use crate::xa::{Branch, BranchOutcome, Resolution, XaServer as _, resolve_branch};

/// Maximum number of transactions in a report to the log store.
const REPORTED_TRANSACTIONS_MAX: usize = 100;
/// Maximum number of shapes, and of slow statements, in such a report.
const REPORTED_STATEMENTS_MAX: usize = 10;

/// Status of a data source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseStatus {
    /// Name of the data source in the configuration.
    pub name: String,
    /// Whether the last health check succeeded.
    pub is_up: bool,
    /// Whether writes are routed to the data source.
    pub is_primary: bool,
    /// Whether the data source is a writable primary whose prepared branches have been resolved.
    pub accepts_writes: bool,
    /// Replication lag in seconds, or `None` if replication has stopped.
    pub lag_seconds: Option<u64>,
    /// Whether the data source is a replica that does not report its lag.
    pub is_lag_unknown: bool,
    /// Connection counts of the pool.
    pub connections: PoolCounts,
}

impl From<DatabaseStatus> for db::Database {
    fn from(status: DatabaseStatus) -> Self {
        Self {
            name: status.name,
            up: status.is_up,
            primary: status.is_primary,
            accepts_writes: status.accepts_writes,
            lag_seconds: status.lag_seconds,
            connections_used: status.connections.in_use,
            connections_idle: status.connections.idle,
        }
    }
}

impl From<OpenTransaction> for db::OpenTransaction {
    fn from(open: OpenTransaction) -> Self {
        Self {
            id: open.id,
            state: open.state.to_owned(),
            databases: open.databases,
        }
    }
}

/// Transaction counters since the proxy started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionTotals {
    /// Transactions committed on a single database.
    pub one_phase: u64,
    /// Transactions committed on several databases with two-phase commit.
    pub two_phase: u64,
    /// Transactions that were rolled back.
    pub rolled_back: u64,
    /// Transactions whose outcome was reported to the client as unknown.
    pub unknown: u64,
    /// Branches that recovery committed after their session had released them.
    pub committed_late: u64,
    /// Branches that recovery rolled back after their session had released them.
    pub rolled_back_late: u64,
    /// Branches that were decided to commit but were rolled back by a server.
    pub lost: u64,
    /// Decided branches that disappeared before their commit was confirmed.
    pub unconfirmed: u64,
    /// Decided branches of an earlier run that were absent and are assumed to be committed.
    pub inherited: u64,
}

/// A transaction that has not finished on all databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Transaction ID as `EPOCH-NUMBER`, prefixed with the log ID if it belongs to another proxy's
    /// log.
    pub id: String,
    /// State of the transaction:
    ///
    /// - `open`: a session is running it.
    /// - `committing`: decided, but not yet committed on all databases.
    /// - `ending`: this proxy's recovery is about to resolve a leftover branch.
    /// - `elsewhere`: owned by a proxy that shares this proxy's log store.
    /// - `foreign`: its decision is in a log that this proxy does not have.
    pub state: &'static str,
    /// Databases known to have an unresolved branch of the transaction.
    pub databases: Vec<String>,
}

/// Error of a manual commit or rollback.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// No reachable database has a prepared branch of the transaction.
    #[error("no reachable database has a prepared branch of {0}")]
    Unknown(String),
    /// A proxy manages the transaction, and the request conflicts with it.
    #[error("cannot resolve {0} manually: {1}")]
    Own(String, &'static str),
    /// A database rejected the request or failed.
    #[error("{0}")]
    Database(String),
}

fn displayed_transaction_id(branch: &Branch, resolution: Option<Resolution>) -> String {
    match resolution {
        None | Some(Resolution::Unknown) => format!("{:016x}-{}", branch.log, branch.id),
        Some(_) => branch.id.to_string(),
    }
}

impl Cluster {
    fn database_statuses(&self) -> Vec<DatabaseStatus> {
        let primaries = self.primaries();
        let status = |source: usize| {
            let health = self.health(source);
            let lag = health.lock_observed_state().lag;
            DatabaseStatus {
                name: self.settings.sources[source].name.clone(),
                is_up: health.is_up(),
                is_primary: primaries.contains(&source),
                accepts_writes: health.accepts_writes(),
                lag_seconds: match lag {
                    Lag::Seconds(seconds) => Some(seconds),
                    Lag::Unknown => Some(0),
                    Lag::Stopped => None,
                },
                is_lag_unknown: lag == Lag::Unknown,
                connections: self.pool.counts(source),
            }
        };

        self.settings.active_sources().map(status).collect()
    }

    fn readiness_problems(&self) -> Vec<String> {
        let grants = self
            .primaries()
            .into_iter()
            .filter_map(|source| self.missing_grant(source));
        // A server that hangs fills the pools of all proxies, and a balancer must not remove them.
        let are_all_up = self.reachable_primaries() == self.primaries();
        let sources = self.settings.active_sources().filter(|_| are_all_up);
        grants
            .chain(sources.filter_map(|source| self.pool.exhaustion(source)))
            .chain((!self.lease.is_valid()).then(|| EXPIRED.to_owned()))
            .collect()
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = self
            .findings
            .lock()
            .iter()
            .map(Finding::to_string)
            .collect();
        warnings.extend(self.periods.lock().iter().filter_map(PeriodStatus::warning));
        warnings
    }

    fn tables_running_out(&self) -> Vec<String> {
        let periods = self.periods.lock();
        let ending = periods.iter().filter(|status| status.warning().is_some());
        ending.map(|status| status.table.clone()).collect()
    }

    /// Returns the costliest shapes and the latest slow statements, with shortened texts.
    fn reported_statements(&self) -> Statements {
        let mut statements = self.statistics.snapshot(REPORTED_STATEMENTS_MAX);
        let shapes = statements.shapes.iter_mut().map(|totals| &mut totals.shape);
        let slow = statements.slow.iter_mut().map(|slow| &mut slow.shape);
        shapes.chain(slow).for_each(shorten_shape);
        statements
    }

    /// Returns the proxy's report to the log store. It uses the results of the last health checks.
    pub(crate) fn build_report(&self, name: &str, epoch: u64) -> ProxyReport {
        let prepared = |source: usize| {
            (
                source,
                self.health(source).lock_observed_state().unresolved.clone(),
            )
        };
        let open = self.open_transactions(self.primaries().into_iter().map(prepared));
        let unfinished = open.into_iter().filter(|open| !open.databases.is_empty());

        ProxyReport {
            name: name.to_owned(),
            epoch,
            reported_ms: unix_ms(),
            running: true,
            clients: self.sessions.all().len(),
            problems: self.readiness_problems(),
            warnings: self.warnings(),
            tables_running_out: self.tables_running_out(),
            statements: self.reported_statements(),
            databases: self
                .database_statuses()
                .into_iter()
                .map(Into::into)
                .collect(),
            transactions: unfinished
                .take(REPORTED_TRANSACTIONS_MAX)
                .map(Into::into)
                .collect(),
            supports_moves: true,
            ..ProxyReport::default()
        }
    }

    /// Combines the transactions of the decision logs with the prepared branches of data sources.
    fn open_transactions(
        &self,
        prepared: impl Iterator<Item = (usize, Vec<Branch>)>,
    ) -> Vec<OpenTransaction> {
        let Some(logs) = &self.recovery_logs else {
            return Vec::new();
        };

        let mut transactions: Vec<OpenTransaction> = Vec::new();
        for (id, databases) in logs.open_transactions() {
            // The log lists databases only for a transaction that has been decided.
            transactions.push(OpenTransaction {
                id: id.to_string(),
                state: if databases.is_empty() {
                    "open"
                } else {
                    "committing"
                },
                databases,
            });
        }

        // Add each prepared branch to its transaction, which the logs may not know.
        for (source, branches) in prepared {
            for branch in branches {
                let resolution = logs.resolution_for(&branch);
                let id = displayed_transaction_id(&branch, resolution);
                let name = self.settings.sources[source].name.clone();
                match transactions.iter_mut().find(|existing| existing.id == id) {
                    Some(existing) if existing.databases.contains(&name) => {}
                    Some(existing) => existing.databases.push(name),
                    None => transactions.push(OpenTransaction {
                        id,
                        state: match resolution {
                            None if logs.belongs_to_peer(&branch) => "elsewhere",
                            None | Some(Resolution::Unknown) => "foreign",
                            Some(_) => "ending",
                        },
                        databases: vec![name],
                    }),
                }
            }
        }
        transactions
    }

    /// Returns the prepared branches of all reachable primaries, each with a connection.
    async fn list_prepared_branches(&self) -> Vec<(Backend, Vec<Branch>)> {
        let mut collected = Vec::new();
        for source in self.reachable_primaries() {
            let listed = async {
                let mut backend = self.connect(source).await?;
                let branches = backend.list_prepared().await?;
                Ok::<_, BackendError>((backend, branches))
            };
            match listed.await {
                Ok(listed) => collected.push(listed),
                Err(error) => {
                    tracing::warn!(%error, "failed to list the prepared transactions of a database")
                }
            }
        }
        collected
    }
}

impl Proxy {
    /// Returns the status of each data source. The list is empty in single-database relay mode.
    #[must_use]
    pub fn databases(&self) -> Vec<DatabaseStatus> {
        self.cluster()
            .map(|cluster| cluster.database_statuses())
            .unwrap_or_default()
    }

    /// Returns the reasons why the proxy is not ready, if there are any.
    #[must_use]
    pub fn readiness_problems(&self) -> Vec<String> {
        self.cluster()
            .map(|cluster| cluster.readiness_problems())
            .unwrap_or_default()
    }

    /// Returns the differences between the servers, the missing grants, and the tables whose
    /// periods are running out.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let Some(live) = self.live_config() else {
            return Vec::new();
        };
        [live.cluster().warnings(), live.move_warnings()].concat()
    }

    /// Returns the statistics of the statements, or `None` in single-database relay mode.
    #[must_use]
    pub fn statements(&self) -> Option<Statements> {
        Some(self.cluster()?.statistics.snapshot(usize::MAX))
    }

    /// Returns the transaction counters.
    #[must_use]
    pub fn transaction_totals(&self) -> TransactionTotals {
        let Some(cluster) = self.cluster() else {
            return TransactionTotals::default();
        };

        let load = |counter: &AtomicU64| counter.load(Relaxed);
        let counters = &cluster.counters;
        TransactionTotals {
            one_phase: load(&counters.one_phase),
            two_phase: load(&counters.two_phase),
            rolled_back: load(&counters.rolled_back),
            unknown: load(&counters.unknown),
            committed_late: load(&counters.committed_late),
            rolled_back_late: load(&counters.rolled_back_late),
            lost: load(&counters.lost),
            unconfirmed: load(&counters.unconfirmed),
            inherited: load(&counters.inherited),
        }
    }

    /// Returns all unfinished transactions, including those of other proxies that have prepared
    /// branches.
    pub async fn open_transactions(&self) -> Vec<OpenTransaction> {
        let Some(cluster) = self.cluster() else {
            return Vec::new();
        };
        let prepared = cluster.list_prepared_branches().await.into_iter();
        cluster.open_transactions(prepared.map(|(backend, branches)| (backend.source, branches)))
    }

    /// Manually commits or rolls back a transaction whose decision log is lost. Returns the number
    /// of branches resolved.
    ///
    /// # Errors
    ///
    /// Fails if a proxy still manages the transaction, if no reachable database has a branch of it,
    /// or if a database fails.
    pub async fn resolve_transaction(
        &self,
        id: &str,
        commits: bool,
    ) -> Result<usize, ResolveError> {
        let unknown = || ResolveError::Unknown(id.to_owned());
        let cluster = self.cluster();
        let cluster = cluster.as_ref();
        let Some((cluster, logs)) =
            cluster.and_then(|cluster| Some((cluster, cluster.recovery_logs.as_ref()?)))
        else {
            return Err(unknown());
        };

        let mut resolved_count = 0;
        for (mut backend, branches) in cluster.list_prepared_branches().await {
            for branch in branches {
                let resolution = logs.resolution_for(&branch);
                if displayed_transaction_id(&branch, resolution) != id {
                    continue;
                }

                // Reject a transaction that is still managed, and an action that contradicts the
                // log.
                let managed_error = |reason| Err(ResolveError::Own(id.to_owned(), reason));
                match resolution {
                    None if logs.belongs_to_peer(&branch) => {
                        return managed_error(
                            "another proxy that shares the decision logs will resolve it",
                        );
                    }
                    Some(Resolution::Live) => {
                        return managed_error(
                            "its session is still active; use KILL to close the session",
                        );
                    }
                    Some(Resolution::Commit) if !commits => {
                        return managed_error("the decision log records a commit");
                    }
                    Some(Resolution::Rollback) if commits => {
                        return managed_error(
                            "no commit decision exists, and some branches may never have been prepared",
                        );
                    }
                    _ => {}
                }

                let outcome = resolve_branch(&mut backend, &branch, commits)
                    .await
                    .map_err(|error| ResolveError::Database(error.to_string()))?;
                if commits && outcome == BranchOutcome::Resolved {
                    logs.confirm_branch(&branch, &backend.name);
                }
                tracing::warn!(transaction = id, database = %backend.name, commits, "transaction branch resolved manually");
                resolved_count += 1;
            }
        }

        match resolved_count {
            0 => Err(unknown()),
            resolved_count => Ok(resolved_count),
        }
    }
}
