//! The set of databases behind one proxy address, and the state that all sessions share.

mod database;
mod deadlocks;
mod interrupt;
mod numbers;
mod replicas;
mod server_profile;
mod watch;

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use diwan_mysql::Greeting;
use diwan_net::ServerTls;
use diwan_sharding::Options;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::Notify;

use crate::backend::{Kind, Pool};
use crate::session::{Dialect, Registry};
use crate::xa::{Logs, OpenError, SharedLogs};
use crate::{Settings, TransactionKind};
pub(crate) use database::Database;
pub(crate) use replicas::{ReadPreference, Replicas};
pub(crate) use server_profile::has_mode;
use server_profile::{Defaults, first_profile};

/// Collation ID of `utf8mb4`, used for the proxy's internal queries.
const UTF8MB4: u8 = 45;
/// Startup options that are not part of the ShardingSphere configuration.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Directory of the XA decision log, for use by this proxy only.
    pub data: Option<PathBuf>,
    /// Decision logs shared by several proxies. Each proxy recovers the transactions of failed
    /// peers and gets its `worker` ID from these logs.
    pub logs: Option<SharedLogs>,
    /// Certificate that enables TLS for clients.
    pub tls: Option<ServerTls>,
    /// SNOWFLAKE worker ID, from 0 to 1023. Must be unique among the proxies.
    pub worker: u16,
}

/// Error that prevents the proxy from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// XA transactions are enabled, but no decision log is configured.
    #[error(
        "transactions across databases require a decision log: use --data DIR, or --log URL \
         or --cluster NODE,.. for several proxies, or set `transaction: {{defaultType: \
         LOCAL}}` if partial commits are acceptable"
    )]
    NoData,
    /// A reload would change the server address of an existing data source.
    #[error(
        "cannot change the address of data source {0} while clients may still use it: wait \
         until `diwan db tx list` is empty, then restart the proxy"
    )]
    Moved(String),
    /// The decision log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) statements: AtomicU64,
    pub(crate) errors: AtomicU64,
    /// Number of transactions committed in one phase.
    pub(crate) one_phase: AtomicU64,
    pub(crate) two_phase: AtomicU64,
    pub(crate) rolled_back: AtomicU64,
    /// Number of transactions whose outcome is unknown.
    pub(crate) unknown: AtomicU64,
    pub(crate) committed_late: AtomicU64,
    pub(crate) rolled_back_late: AtomicU64,
    /// Number of branches that were decided to commit but were rolled back by a server.
    pub(crate) lost: AtomicU64,
    /// Decided branches that disappeared before their commit was confirmed.
    pub(crate) unconfirmed: AtomicU64,
    /// Decided branches of an earlier run that were absent.
    pub(crate) inherited: AtomicU64,
    /// Number of queries that ran on temporary tables.
    pub(crate) federations: AtomicU64,
    /// Number of rows copied into temporary tables.
    pub(crate) copied_rows: AtomicU64,
    /// Number of queries that exceeded the budget for temporary tables.
    pub(crate) over_budget: AtomicU64,
}

pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    pub(crate) databases: Vec<Arc<Database>>,
    pub(crate) pool: Pool,
    /// Connections outside any transaction, for temporary tables and for reading schemas. A session
    /// that holds one never waits for a connection of `pool`, so the two cannot deadlock.
    pub(crate) scratch: Pool,
    /// XA decision logs, or `None` if transactions are LOCAL or there is only one primary.
    pub(crate) logs: Option<Arc<Logs>>,
    pub(crate) sessions: Registry,
    pub(crate) counters: Arc<Counters>,
    /// Handshake sent to clients, derived from that of the first reachable database.
    pub(crate) greeting: Greeting,
    /// SQL dialect of the servers, which determines the comments that they execute.
    pub(crate) dialect: Dialect,
    pub(crate) defaults: Defaults,
    /// Addresses of all primaries configured since the logs were opened, by data source name.
    addresses: HashMap<String, String>,

    /// Counter that is incremented on every detected schema change.
    pub(crate) schema_version: AtomicU64,
    /// Wakes the monitoring task of each data source.
    wakes: Vec<Notify>,
    health: Vec<watch::Health>,
}

impl Cluster {
    /// Opens the decision log and waits until a database is reachable.
    ///
    /// After a reload, the new cluster shares the logs and key generators of `former`, which may
    /// still serve clients for a long time.
    pub(crate) async fn start(
        settings: Settings,
        options: &StartOptions,
        former: Option<&Self>,
    ) -> Result<Arc<Self>, StartError> {
        let databases = settings.primaries();
        let databases = databases.map(|it| settings.sources[it].name.clone());
        let databases: BTreeSet<String> = databases.collect();
        let former_logs = former.and_then(|former| former.logs.clone());
        let is_first = former_logs.is_none();
        // Decisions identify data sources by name. If a name moved to another server, recovery
        // would find no branch there and treat it as committed, while the branch on the old server
        // would be rolled back.
        let mut addresses = former
            .filter(|_| !is_first)
            .map(|former| former.addresses.clone())
            .unwrap_or_default();
        for source in settings.primaries().map(|it| &settings.sources[it]) {
            let before = addresses.insert(source.name.clone(), source.address.clone());
            if before.is_some_and(|before| before != source.address) {
                return Err(StartError::Moved(source.name.clone()));
            }
        }
        let logs = match (settings.transactions, &options.logs, &options.data) {
            (TransactionKind::Local, ..) => {
                tracing::warn!(
                    "transaction.defaultType is LOCAL: a transaction across databases may be \
                     committed on only some of them"
                );
                None
            }
            _ if !is_first => {
                former_logs
                    .iter()
                    .for_each(|logs| logs.add_databases(&databases));
                former_logs
            }
            // A single database needs no transaction coordinator.
            (_, None, None) if settings.primaries().count() == 1 => None,
            (_, None, None) => return Err(StartError::NoData),
            (_, None, Some(data)) => Some(Arc::new(Logs::on_disk(data)?)),
            (_, Some(shared), _) => {
                let logs = Logs::shared(shared.clone(), databases).await;
                Some(Arc::new(logs))
            }
        };
        let (greeting, defaults) = first_profile(&settings).await;
        let dialect = Dialect::of(&greeting.version);
        let mut seed = [0; 16];
        let _ = SystemRandom::new().fill(&mut seed);
        let common = Options {
            // With shared logs, the worker ID is allocated through the logs.
            worker: options.logs.is_none().then_some(options.worker),
            seed: u128::from_le_bytes(seed),
            is_mariadb: dialect.is_mariadb,
            ..Options::default()
        };
        // All planners share one key generator, because they have the same worker ID.
        let mut keys = former.map(|former| former.databases[0].planner.keys());
        let mut databases = Vec::new();
        for own in &settings.databases {
            let database = Database::new(own, &settings, common.clone(), keys);
            keys = Some(database.planner.keys());
            databases.push(Arc::new(database));
        }
        let count = settings.sources.len();
        let cluster = Arc::new(Self {
            databases,
            pool: Pool::new(&settings.sources),
            scratch: Pool::new(&settings.sources),
            logs,
            sessions: former.map_or_else(Registry::default, |former| former.sessions.next()),
            counters: former.map_or_else(Arc::default, |former| former.counters.clone()),
            dialect,
            greeting,
            defaults,
            addresses,
            schema_version: AtomicU64::new(0),
            wakes: (0..count).map(|_| Notify::new()).collect(),
            health: (0..count).map(|_| watch::Health::default()).collect(),
            settings,
        });
        if let Some(logs) = cluster.logs.as_ref().filter(|_| is_first) {
            numbers::look_after(logs, cluster.databases[0].planner.keys()).await;
        }
        cluster.watch().await;
        if cluster.logs.is_some() {
            tokio::spawn(deadlocks::watch(Arc::downgrade(&cluster)));
        }
        Ok(cluster)
    }

    /// Returns the indexes of all data sources that are not replicas.
    pub(crate) fn primaries(&self) -> Vec<usize> {
        self.settings.primaries().collect()
    }

    pub(crate) fn health(&self, source: usize) -> &watch::Health {
        &self.health[source]
    }

    /// Wakes the monitoring task of a data source so that it resolves an unfinished branch.
    pub(crate) fn wake(&self, source: usize) {
        self.wakes[source].notify_one();
    }

    pub(crate) fn own_kind() -> Kind {
        Kind::new(0, UTF8MB4)
    }
}
