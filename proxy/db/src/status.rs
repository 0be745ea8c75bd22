//! What operators see of databases and transactions, and how they end one by hand.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::Proxy;
use crate::backend::{Backend, BackendError, PoolCounts};
use crate::cluster::Cluster;
use crate::xa::{Branch, End, Resolution, Server as _, end};

/// A data source as the proxy sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseStatus {
    /// What the configuration calls it.
    pub name: String,
    /// Whether it answered when it was last looked at.
    pub is_up: bool,
    /// How far a replica is behind its primary; None if it does not follow.
    pub lag_seconds: Option<u64>,
    /// Connections to it.
    pub connections: PoolCounts,
}

/// How transactions have ended since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionTotals {
    /// On one database.
    pub one_phase: u64,
    /// On several.
    pub two_phase: u64,
    /// Not at all.
    pub rolled_back: u64,
    /// The client was told that it is not known.
    pub unknown: u64,
    /// Branches that were committed after their session had ended.
    pub committed_late: u64,
    /// Branches that were rolled back after their session had ended.
    pub rolled_back_late: u64,
    /// Branches that were to be committed, and that a server has undone.
    pub lost: u64,
    /// Decided branches that disappeared before their commit was confirmed.
    pub unconfirmed: u64,
    /// Decided branches of an earlier run that were absent and are assumed to be committed.
    pub inherited: u64,
}

/// A transaction that is not over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its name: `EPOCH-NUMBER`, and before it the log's if that is another proxy's.
    pub id: String,
    /// `open`: its session has it. `committing`: decided, and not yet done everywhere. `elsewhere`: a proxy that shares
    /// this one's logs has it. `foreign`: another log decides on it.
    pub state: &'static str,
    /// Databases that have a part of it to end, as far as is known.
    pub databases: Vec<String>,
}

/// Why a transaction is not ended by hand.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// There is no such transaction on any database that answers.
    #[error("no database that answers has a prepared branch of {0}")]
    Unknown(String),
    /// It is being ended.
    #[error("{0} is the proxy's own: {1}")]
    Own(String, &'static str),
    /// A database says no.
    #[error("{0}")]
    Database(String),
}

fn name_of(branch: &Branch, own: Option<Resolution>) -> String {
    match own {
        None | Some(Resolution::Unknown) => format!("{:016x}-{}", branch.log, branch.id),
        Some(_) => branch.id.to_string(),
    }
}

impl Cluster {
    /// Prepared branches on all databases that answer.
    async fn prepared(&self) -> Vec<(Backend, Vec<Branch>)> {
        let mut all = Vec::new();
        for source in self.primaries() {
            let settings = &self.settings.sources[source];
            let found = async {
                let mut backend = Backend::connect(source, settings, Self::own_kind()).await?;
                let branches = backend.branches().await?;
                Ok::<_, BackendError>((backend, branches))
            };
            match found.await {
                Ok(found) => all.push(found),
                Err(error) => tracing::warn!(%error, "its transactions are not known"),
            }
        }
        all
    }
}

impl Proxy {
    /// The databases behind the proxy; none if there is one that answers everything itself.
    #[must_use]
    pub fn databases(&self) -> Vec<DatabaseStatus> {
        let Some(cluster) = self.cluster() else {
            return Vec::new();
        };
        let sources = cluster.settings.sources.iter().enumerate();
        sources
            .map(|(number, source)| {
                let health = cluster.health(number);
                let lag = health.lag_seconds();
                DatabaseStatus {
                    name: source.name.clone(),
                    is_up: health.is_up(),
                    lag_seconds: (lag != u64::MAX).then_some(lag),
                    connections: cluster.pool.counts(number),
                }
            })
            .collect()
    }

    /// How transactions have ended.
    #[must_use]
    pub fn transaction_totals(&self) -> TransactionTotals {
        let Some(cluster) = self.cluster() else {
            return TransactionTotals::default();
        };
        let of = |counter: &AtomicU64| counter.load(Relaxed);
        let counters = &cluster.counters;
        TransactionTotals {
            one_phase: of(&counters.one_phase),
            two_phase: of(&counters.two_phase),
            rolled_back: of(&counters.rolled_back),
            unknown: of(&counters.unknown),
            committed_late: of(&counters.committed_late),
            rolled_back_late: of(&counters.rolled_back_late),
            lost: of(&counters.lost),
            unconfirmed: of(&counters.unconfirmed),
            inherited: of(&counters.inherited),
        }
    }

    /// All transactions that are not over, those of other proxies included that have prepared something.
    pub async fn open_transactions(&self) -> Vec<OpenTransaction> {
        let cluster = self.cluster();
        let cluster = cluster.as_ref();
        let Some((cluster, logs)) =
            cluster.and_then(|cluster| Some((cluster, cluster.logs.as_ref()?)))
        else {
            return Vec::new();
        };
        let mut all: Vec<OpenTransaction> = Vec::new();
        for (id, databases) in logs.open_transactions() {
            all.push(OpenTransaction {
                id: id.to_string(),
                state: if databases.is_empty() {
                    "open"
                } else {
                    "committing"
                },
                databases,
            });
        }
        for (backend, branches) in cluster.prepared().await {
            for branch in branches {
                let fate = logs.fate(&branch);
                let id = name_of(&branch, fate);
                let name = backend.name.to_string();
                match all.iter_mut().find(|known| known.id == id) {
                    Some(known) if known.databases.contains(&name) => {}
                    Some(known) => known.databases.push(name),
                    None => all.push(OpenTransaction {
                        id,
                        state: match fate {
                            None if logs.is_of_neighbour(&branch) => "elsewhere",
                            None | Some(Resolution::Unknown) => "foreign",
                            Some(_) => "ending",
                        },
                        databases: vec![name],
                    }),
                }
            }
        }
        all
    }

    /// Ends a transaction that no proxy ends any more, because its log is lost. How many branches there were.
    /// # Errors
    /// It is this proxy's own affair, or no database has anything of it.
    pub async fn resolve(&self, id: &str, commits: bool) -> Result<usize, ResolveError> {
        let unknown = || ResolveError::Unknown(id.to_owned());
        let cluster = self.cluster();
        let cluster = cluster.as_ref();
        let Some((cluster, logs)) =
            cluster.and_then(|cluster| Some((cluster, cluster.logs.as_ref()?)))
        else {
            return Err(unknown());
        };
        let mut ended = 0;
        for (mut backend, branches) in cluster.prepared().await {
            for branch in branches {
                let fate = logs.fate(&branch);
                if name_of(&branch, fate) != id {
                    continue;
                }
                let own = |why| Err(ResolveError::Own(id.to_owned(), why));
                match fate {
                    None if logs.is_of_neighbour(&branch) => {
                        return own("a proxy that shares its logs ends it");
                    }
                    Some(Resolution::Live) => {
                        return own("its session ends it; KILL ends the session");
                    }
                    Some(Resolution::Commit) if !commits => {
                        return own("it was promised to be committed");
                    }
                    Some(Resolution::Rollback) if commits => {
                        return own(
                            "nobody has decided to commit it, and a part of it may never have been prepared",
                        );
                    }
                    _ => {}
                }
                let outcome = end(&mut backend, &branch, commits).await;
                let outcome = outcome.map_err(|error| ResolveError::Database(error.to_string()))?;
                if commits && outcome == End::AsWanted {
                    logs.finish(&branch, &backend.name);
                }
                tracing::warn!(transaction = id, database = %backend.name, commits, "ended by hand");
                ended += 1;
            }
        }
        match ended {
            0 => Err(unknown()),
            ended => Ok(ended),
        }
    }
}
