//! The set of databases behind one proxy address, and the state that all sessions share.

mod database;
mod deadlocks;
mod health;
mod health_checks;
mod interrupt;
mod period_checks;
mod periods;
mod placement;
mod recovery;
mod replicas;
mod roles;
mod row_check;
mod schemas;
mod server_profile;
mod shared_log_tasks;
mod start;
mod survey;
mod write_gate;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use diwan_core_net::ServerTls;
use diwan_wire_mysql::ServerHandshake;
use parking_lot::{Mutex, RwLock};
use tokio::task::JoinSet;

use crate::Settings;
use crate::backend::{Admission, Backend, BackendError, ConnectionOptions, Pool};
use crate::live::{ChangeError, Lease};
use crate::session::{Dialect, SessionRegistry};
use crate::statistics::Statistics;
use crate::xa::{DecisionLogs, OpenError, SharedLogs};
pub(crate) use database::Database;
pub(crate) use health::{Lag, SourceHealth};
pub(crate) use health_checks::{SERVER_IDENTITY, query_lag};
pub(crate) use periods::{PeriodStatus, period_key};
pub(crate) use placement::{ScanMode, Verification};
pub(crate) use replicas::{ReadPreference, ReplicaGroup};
pub use row_check::{RowReport, check_rows};
use server_profile::SessionDefaults;
pub(crate) use server_profile::has_mode;
pub use survey::{Finding, survey_servers};
pub(crate) use write_gate::contains_word;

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
    /// SNOWFLAKE worker ID, from 0 to 1023. Must be unique among the proxies. The default is
    /// the configuration's `worker-id`, or else 0.
    pub worker: Option<u16>,
    /// The name under which the console and the other proxies show this proxy.
    pub name: String,
}

/// Error that prevents the proxy from starting, or from changing its configuration.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// XA transactions are enabled, but no decision log is configured.
    #[error(
        "transactions across databases require a decision log: use --data DIR, or --log URL \
         or --cluster NODE,.. for several proxies, or set `transaction: {{defaultType: \
         LOCAL}}` if partial commits are acceptable"
    )]
    NoData,
    /// A reload would replace a primary that is still in use.
    #[error(
        "cannot move {0} to another database while its previous one is writable, or to the \
         database of another shard: make the previous server read-only first"
    )]
    Moved(String),
    /// A change of the configuration was rejected, or has not reached all proxies.
    #[error(transparent)]
    Change(#[from] ChangeError),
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
    pub(crate) primary_changes: AtomicU64,
    /// Number of configuration changes that were rejected or not confirmed.
    pub(crate) failed_changes: AtomicU64,
    /// Number of consistent snapshots of several data sources.
    pub(crate) snapshots: AtomicU64,
    /// Time for which those snapshots have paused commits, in microseconds.
    pub(crate) pause_us: AtomicU64,
}

/// One configuration and its connections. A change replaces it, and sessions then move on to the
/// successor. The index of a data source stays the same.
pub(crate) struct Cluster {
    pub(crate) settings: Settings,
    pub(crate) databases: Vec<Arc<Database>>,
    pub(crate) pool: Pool,
    /// Connections outside any transaction, for temporary tables and for reading schemas. A session
    /// that holds one never waits for a connection of `pool`, so the two cannot deadlock.
    pub(crate) scratch: Pool,
    /// XA decision logs, or `None` if transactions are LOCAL or there is only one primary.
    pub(crate) logs: Option<Arc<DecisionLogs>>,
    /// The logs that recovery uses. They stay open after a change to LOCAL transactions.
    pub(crate) recovery_logs: Option<Arc<DecisionLogs>>,
    pub(crate) sessions: Arc<SessionRegistry>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) statistics: Arc<Statistics>,
    /// The result of the last survey of the servers' settings and grants.
    pub(crate) findings: Arc<Mutex<Vec<Finding>>>,
    /// The result of the last check of the tables with periods.
    pub(crate) periods: Arc<Mutex<Vec<PeriodStatus>>>,
    /// Handshake sent to clients, derived from that of the first reachable database.
    pub(crate) greeting: ServerHandshake,
    /// SQL dialect of the servers, which determines the comments that they execute.
    pub(crate) dialect: Dialect,
    pub(crate) defaults: SessionDefaults,
    /// Counter that is incremented on every change of the rules or the schema.
    pub(crate) schema_version: Arc<AtomicU64>,
    pub(crate) lease: Arc<Lease>,
    /// The tables that must not be written, because their rule is being changed.
    suspended: RwLock<Vec<String>>,
    health: Vec<Arc<SourceHealth>>,
    monitors: Mutex<JoinSet<()>>,
    /// Whether a survey has reached all data sources since one of them last failed a check.
    has_surveyed_all: AtomicBool,
    is_retired: AtomicBool,
}

impl Cluster {
    /// Returns whether another configuration has replaced this one.
    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(SeqCst)
    }

    pub(crate) fn health(&self, source: usize) -> &SourceHealth {
        &self.health[source]
    }

    /// Starts the next health check and XA recovery of a data source early.
    pub(crate) fn wake_health_check(&self, source: usize) {
        self.health[source].wake.notify_one();
    }

    /// Closes the pooled connections of a data source, which may be stale.
    pub(crate) fn close_idle(&self, source: usize) {
        self.pool.close_idle(source);
        self.scratch.close_idle(source);
    }

    /// Opens a connection outside the pools.
    pub(crate) async fn connect(&self, source: usize) -> Result<Backend, BackendError> {
        Backend::connect_internal(source, &self.settings.sources[source]).await
    }

    /// Checks out a connection for the proxy's own queries. Return it to [`Self::scratch`].
    pub(crate) async fn check_out_internal(
        &self,
        source: usize,
        core: usize,
    ) -> Result<Backend, BackendError> {
        let variables = Arc::default();
        self.scratch
            .check_out(
                source,
                core,
                ConnectionOptions::INTERNAL,
                &variables,
                || Admission::Queued,
            )
            .await
    }
}
