//! The databases behind one address, and what all sessions share.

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

/// UTF-8 with all characters: what the proxy speaks when it has something to ask itself.
const UTF8MB4: u8 = 45;
const PLAN_CACHE_BYTES: usize = 32 << 20;
/// Between two tries to reach the first database.
const PAUSE: Duration = Duration::from_secs(1);

/// What a proxy is started with beside its configuration.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Where decisions about transactions over several databases are kept, for this proxy alone.
    pub data: Option<PathBuf>,
    /// Where several proxies keep them. Each finishes what dead ones have left, and gets its `worker` there.
    pub logs: Option<SharedLogs>,
    /// Clients may have TLS with this certificate.
    pub tls: Option<ServerTls>,
    /// Makes the keys of SNOWFLAKE differ from those of other proxies: 0 to 1023.
    pub worker: u16,
}

/// Why a proxy does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Transactions need a place.
    #[error(
        "transactions over several databases need a place for their decisions: --data DIR, --log URL or --cluster NODE,.. for several \
         proxies, or `transaction: {{defaultType: LOCAL}}` if half of a transaction may be lost"
    )]
    NoData,
    /// A reload would give a data source's name to another server.
    #[error(
        "the data source {0} would be another server while clients still use this one: stop the proxy once `diwan db tx list` is empty, and start it again"
    )]
    Moved(String),
    /// The place cannot be used.
    #[error(transparent)]
    Log(#[from] OpenError),
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) statements: AtomicU64,
    pub(crate) errors: AtomicU64,
    /// Transactions by how they have ended.
    pub(crate) one_phase: AtomicU64,
    pub(crate) two_phase: AtomicU64,
    pub(crate) rolled_back: AtomicU64,
    /// Nobody knows.
    pub(crate) unknown: AtomicU64,
    pub(crate) committed_late: AtomicU64,
    pub(crate) rolled_back_late: AtomicU64,
    /// Was to be committed, and a server has undone it.
    pub(crate) lost: AtomicU64,
    /// Decided branches that disappeared before their commit was confirmed.
    pub(crate) unconfirmed: AtomicU64,
    /// Decided branches of an earlier run that were absent.
    pub(crate) inherited: AtomicU64,
}

type SchemaRow = Vec<Option<Vec<u8>>>;

/// Where a name of the planner leads.
enum Route {
    Source(usize),
    Group(Replicas),
}

pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    pub(crate) planner: Planner,
    pub(crate) pool: Pool,
    /// None: transactions are LOCAL.
    pub(crate) logs: Option<Arc<Logs>>,
    pub(crate) sessions: Registry,
    pub(crate) counters: Arc<Counters>,
    /// As the databases greet.
    pub(crate) greeting: Greeting,
    /// What its servers take for code.
    pub(crate) dialect: Dialect,
    /// The number of each character set's first collation.
    pub(crate) collations: HashMap<Vec<u8>, u16>,
    routes: HashMap<String, Route>,
    /// Of all primaries since the logs were opened, by their names.
    addresses: HashMap<String, String>,
    /// Of each data source, as it was last read.
    schemas: Mutex<Vec<Vec<SchemaRow>>>,
    /// How often tables were found to be others.
    pub(crate) schema_version: AtomicU64,
    /// Wakes whoever looks after a data source.
    wakes: Vec<Notify>,
    health: Vec<watch::Health>,
}

impl Cluster {
    /// Opens the log, and waits until a database answers. A cluster that takes the place of another one has its logs and its keys, because
    /// that one may have clients for long.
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
        // Decisions name data sources. Whoever finds no branch on one server of that name takes it for committed, and it would be rolled back on
        // the other one.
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
                    "transaction.defaultType is LOCAL: a transaction over several databases may be committed on some of them only"
                );
                None
            }
            _ if !is_first => {
                former_logs
                    .iter()
                    .for_each(|logs| logs.add_databases(&databases));
                former_logs
            }
            // One database needs nobody to decide for it.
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
                // Where proxies share their logs, they have their numbers there.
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

    /// The data source that answers for a name of the planner.
    pub(crate) fn source(&self, name: &str, wish: &ReadPreference) -> Option<usize> {
        match self.routes.get(name)? {
            Route::Source(source) => Some(*source),
            Route::Group(replicas) => {
                Some(replicas.choose(wish, |source| self.health[source].can_answer()))
            }
        }
    }

    /// Whether a data source is a replica that answers for a name of the planner.
    pub(crate) fn is_replica_of(&self, name: &str, source: usize) -> bool {
        matches!(self.routes.get(name), Some(Route::Group(group)) if group.replicas.contains(&source))
    }

    /// What the planner calls a data source: its group if it is the primary, nothing if it is a replica.
    fn logical_name(&self, source: usize) -> Option<&str> {
        let name = &self.settings.sources[source].name;
        let mut groups = self.settings.groups.iter();
        match groups.find(|group| group.primary == *name) {
            Some(group) => Some(&group.name),
            None => (!self.settings.is_replica(name)).then_some(name),
        }
    }

    /// All data sources that have tables of their own.
    pub(crate) fn primaries(&self) -> Vec<usize> {
        self.settings.primaries().collect()
    }

    pub(crate) fn health(&self, source: usize) -> &watch::Health {
        &self.health[source]
    }

    /// Somebody has left a transaction unfinished there.
    pub(crate) fn wake(&self, source: usize) {
        self.wakes[source].notify_one();
    }

    /// Reads what tables there are on a data source, and tells the planner if they are others now.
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
        // Under the lock: an older schema must not come last.
        self.planner.set_schema(schema);
        self.schema_version.fetch_add(1, Relaxed);
        Ok(())
    }

    pub(crate) fn own_kind() -> Kind {
        Kind::new(0, UTF8MB4)
    }
}

/// What the first database says that answers: clients see the same.
async fn first_greeting(settings: &Settings) -> (Greeting, HashMap<Vec<u8>, u16>) {
    loop {
        for (number, source) in settings.sources.iter().enumerate() {
            let greeted = greeted(source).await;
            let greeting = greeted.and_then(|(_, first)| Ok(Greeting::read(&first)?));
            let greeting = match greeting {
                Ok(greeting) => greeting,
                Err(error) => {
                    tracing::warn!(database = source.name, %error, "does not answer");
                    continue;
                }
            };
            match collations(number, settings).await {
                Ok(collations) => return (own(greeting), collations),
                Err(error) => tracing::warn!(%error, "does not answer"),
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
