//! The set of databases behind one proxy address, and the state that all sessions share.

mod deadlocks;
mod interrupt;
mod numbers;
mod replicas;
mod watch;

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use diwan_mysql::{Capabilities, Greeting, Status};
use diwan_net::ServerTls;
use diwan_sharding::{Options, Planner, SCHEMA_QUERY, Schema};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::backend::{Backend, BackendError, Kind, Pool};
use crate::login::greeted;
use crate::session::{Dialect, Registry};
use crate::xa::{Logs, OpenError, SharedLogs};
use crate::{Settings, TransactionKind};

pub(crate) use replicas::{ReadPreference, Replicas};

/// Collation ID of `utf8mb4`, used for the proxy's internal queries.
const UTF8MB4: u8 = 45;
const PLAN_CACHE_BYTES: usize = 32 << 20;
/// Delay between attempts to reach the first database at startup.
const PAUSE: Duration = Duration::from_secs(1);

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
}

type SchemaRow = Vec<Option<Vec<u8>>>;

/// The data source or replica group to which a logical name of the planner resolves.
enum Route {
    Source(usize),
    Group(Replicas),
}

pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    pub(crate) planner: Planner,
    pub(crate) pool: Pool,
    /// XA decision logs, or `None` if transactions are LOCAL or there is only one primary.
    pub(crate) logs: Option<Arc<Logs>>,
    pub(crate) sessions: Registry,
    pub(crate) counters: Arc<Counters>,
    /// Handshake sent to clients, derived from that of the first reachable database.
    pub(crate) greeting: Greeting,
    /// SQL dialect of the servers, which determines the comments that they execute.
    pub(crate) dialect: Dialect,
    /// Default collation ID of each character set.
    pub(crate) collations: HashMap<Vec<u8>, u16>,
    routes: HashMap<String, Route>,
    /// Addresses of all primaries configured since the logs were opened, by data source name.
    addresses: HashMap<String, String>,
    /// Most recently read schema rows of each data source.
    schemas: Mutex<Vec<Vec<SchemaRow>>>,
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
        let pool = Pool::new(&settings.sources);
        let (greeting, collations) = first_greeting(&settings).await;
        let number = |name: &str| {
            let mut sources = settings.sources.iter();
            sources.position(|source| source.name == name).unwrap_or(0)
        };
        let mut routes = HashMap::new();
        for (at, source) in settings.sources.iter().enumerate() {
            routes.insert(source.name.clone(), Route::Source(at));
        }
        for group in &settings.groups {
            routes.insert(
                group.name.clone(),
                Route::Group(Replicas::new(group, number)),
            );
        }
        let mut seed = [0; 16];
        let _ = SystemRandom::new().fill(&mut seed);
        let planner = Planner::new(
            settings.rules.clone().unwrap_or_default(),
            Options {
                database: settings.database.clone(),
                schema: Schema::default(),
                // With shared logs, the worker ID is allocated through the logs.
                worker: options.logs.is_none().then_some(options.worker),
                seed: u128::from_le_bytes(seed),
                cache_bytes_max: PLAN_CACHE_BYTES,
            },
        );
        let planner = match former {
            Some(former) => planner.with_keys(former.planner.keys()),
            None => planner,
        };
        let count = settings.sources.len();
        let cluster = Arc::new(Self {
            planner,
            pool,
            logs,
            sessions: former.map_or_else(Registry::default, |former| former.sessions.next()),
            counters: former.map_or_else(Arc::default, |former| former.counters.clone()),
            dialect: Dialect::of(&greeting.version),
            greeting,
            collations,
            routes,
            addresses,
            schemas: Mutex::new(vec![Vec::new(); count]),
            schema_version: AtomicU64::new(0),
            wakes: (0..count).map(|_| Notify::new()).collect(),
            health: (0..count).map(|_| watch::Health::default()).collect(),
            settings,
        });
        if let Some(logs) = cluster.logs.as_ref().filter(|_| is_first) {
            numbers::look_after(logs, cluster.planner.keys()).await;
        }
        cluster.watch().await;
        if cluster.logs.is_some() {
            tokio::spawn(deadlocks::watch(Arc::downgrade(&cluster)));
        }
        Ok(cluster)
    }

    /// Returns the data source that should serve a statement for a logical name of the planner.
    pub(crate) fn source(&self, name: &str, wish: &ReadPreference) -> Option<usize> {
        match self.routes.get(name)? {
            Route::Source(source) => Some(*source),
            Route::Group(replicas) => {
                Some(replicas.choose(wish, |source| self.health[source].can_answer()))
            }
        }
    }

    /// Returns whether `source` is a replica in the group `name`.
    pub(crate) fn is_replica_of(&self, name: &str, source: usize) -> bool {
        matches!(self.routes.get(name), Some(Route::Group(group)) if group.replicas.contains(&source))
    }

    /// Returns the planner's name for a data source: the group name for a primary, and `None` for a
    /// replica.
    fn logical_name(&self, source: usize) -> Option<&str> {
        let name = &self.settings.sources[source].name;
        let mut groups = self.settings.groups.iter();
        match groups.find(|group| group.primary == *name) {
            Some(group) => Some(&group.name),
            None => (!self.settings.is_replica(name)).then_some(name),
        }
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

    /// Reads the schema of a data source and updates the planner if it changed.
    pub(crate) async fn read_schema(&self, backend: &mut Backend) -> Result<(), BackendError> {
        if self.logical_name(backend.source).is_none() {
            return Ok(());
        }
        let rows = backend.rows(SCHEMA_QUERY.as_bytes()).await?;
        let mut schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        if schemas[backend.source] == rows {
            return Ok(());
        }
        schemas[backend.source] = rows;
        let mut schema = Schema::default();
        for (source, rows) in schemas.iter().enumerate() {
            let Some(name) = self.logical_name(source) else {
                continue;
            };
            for row in rows {
                let values: Vec<Option<&[u8]>> = row.iter().map(Option::as_deref).collect();
                schema.add(name, &values);
            }
        }
        // Update while holding the lock, so that an older schema cannot overwrite a newer one.
        self.planner.set_schema(schema);
        self.schema_version.fetch_add(1, Relaxed);
        Ok(())
    }

    pub(crate) fn own_kind() -> Kind {
        Kind::new(0, UTF8MB4)
    }
}

/// Returns the handshake and default collations of the first reachable database, to be presented to
/// clients.
async fn first_greeting(settings: &Settings) -> (Greeting, HashMap<Vec<u8>, u16>) {
    loop {
        for (number, source) in settings.sources.iter().enumerate() {
            let greeted = greeted(source).await;
            let greeting = greeted.and_then(|(_, first)| Ok(Greeting::read(&first)?));
            let greeting = match greeting {
                Ok(greeting) => greeting,
                Err(error) => {
                    tracing::warn!(database = source.name, %error, "database is unreachable");
                    continue;
                }
            };
            match collations(number, settings).await {
                Ok(collations) => return (own(greeting), collations),
                Err(error) => tracing::warn!(%error, "failed to read collations from the database"),
            }
        }
        sleep(PAUSE).await;
    }
}

fn own(greeting: Greeting) -> Greeting {
    Greeting {
        status: greeting.status & !Status::IN_TRANSACTION | Status::AUTOCOMMIT,
        capabilities: greeting.capabilities & Capabilities::MYSQL
            | Capabilities::FOUND_ROWS
            | Capabilities::LONG_FLAG
            | Capabilities::DATABASE
            | Capabilities::LOCAL_FILES
            | Capabilities::IGNORE_SPACE
            | Capabilities::PROTOCOL_41
            | Capabilities::TRANSACTIONS
            | Capabilities::SECURE_CONNECTION
            | Capabilities::MULTI_STATEMENTS
            | Capabilities::MULTI_RESULTS
            | Capabilities::PREPARED_MULTI_RESULTS
            | Capabilities::PLUGIN_AUTH
            | Capabilities::ATTRIBUTES
            | Capabilities::PLUGIN_AUTH_COUNTED
            | Capabilities::SESSION_TRACK
            | Capabilities::DEPRECATE_EOF,
        extended: greeting.extended & Capabilities::EXTENDED_BULK,
        ..greeting
    }
}

async fn collations(
    number: usize,
    settings: &Settings,
) -> Result<HashMap<Vec<u8>, u16>, BackendError> {
    let source = &settings.sources[number];
    let mut backend = Backend::connect(number, source, Cluster::own_kind()).await?;
    let sql = b"SELECT CHARACTER_SET_NAME, ID FROM information_schema.COLLATIONS WHERE IS_DEFAULT = 'Yes'";
    let mut collations = HashMap::new();
    for row in backend.rows(sql).await? {
        if let [Some(name), Some(id)] = &row[..]
            && let Ok(Ok(id)) = std::str::from_utf8(id).map(str::parse)
        {
            collations.insert(name.clone(), id);
        }
    }
    Ok(collations)
}
