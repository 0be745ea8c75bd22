//! The configuration that is in effect, and its changes on all proxies.
//!
//! # Design
//!
//! - A reload or a DistSQL statement produces a new [`Cluster`]. Sessions move to it before their
//!   next statement, even inside a transaction.
//! - If the new rules could misplace rows, writes to those tables are suspended on all proxies, and
//!   the rows are read (`change.rs`).
//! - Proxies that share a log store keep the configuration there (`shared_config.rs`). They report
//!   the epoch that they have applied (`members.rs`), and serve only under a lease (`lease.rs`).
//! - One proxy runs a move (`moves/`). Its switch holds the transactions of all (`gate.rs`).

mod change;
mod error;
mod follow;
mod gate;
mod kills;
mod lease;
mod members;
mod moves;
mod periods;
mod record;
mod sequences;
mod shared_config;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use diwan_service_db_decisions::CONFIGURATION_LOG;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::config::ConfigFile;
use crate::{Settings, SharedLogs, StartError, StartOptions};
pub use error::ChangeError;
use gate::{Hold, TransactionGate};
pub(crate) use lease::{EXPIRED, LEASE, Lease, presence_lock};
use members::Member;
use moves::MoveHandle;
use shared_config::ConfigVersion;
use stored::StoredConfig;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that this proxy has applied.
#[derive(Clone, Default)]
struct AppliedConfig {
    version: ConfigVersion,
    stored: StoredConfig,
}

pub(crate) struct LiveConfig {
    cluster: RwLock<Arc<Cluster>>,
    options: StartOptions,
    lease: Arc<Lease>,
    applied: Mutex<AppliedConfig>,
    /// The version of its own files that this proxy has loaded last.
    loaded_files: Mutex<Vec<ConfigFile>>,
    /// Lock that is held while this proxy changes the configuration.
    changing: Mutex<()>,
    /// Lock that is held while this proxy changes the shared `KILL` requests.
    editing_kills: Mutex<()>,
    reservations: sequences::Reservations,
    pub(crate) gate: TransactionGate,
    moves: MoveHandle,
    /// Wakes the task that follows the shared configuration.
    published: Arc<Notify>,
    tasks: Mutex<JoinSet<()>>,
    /// The runtime for background work, which must not delay the sessions of a worker.
    pub(crate) runtime: Handle,
}

async fn read_shared_config(logs: &SharedLogs) -> Result<AppliedConfig, ChangeError> {
    logs.open(CONFIGURATION_LOG).await?;
    let version = shared_config::read_version(logs).await?;
    let stored = match version.configuration {
        0 => StoredConfig::default(),
        _ => shared_config::read_configuration(logs, &version).await?,
    };
    Ok(AppliedConfig { version, stored })
}

/// Returns the stored configuration, which has no files if there is none.
async fn read_stored_config(options: &StartOptions) -> Result<AppliedConfig, ChangeError> {
    while let Some(logs) = &options.logs {
        match read_shared_config(logs).await {
            Err(error @ (ChangeError::Store(_) | ChangeError::Concurrent)) => {
                tracing::warn!(%error, "cannot read the shared configuration; will retry");
                sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }

    let stored = match &options.data {
        Some(directory) => StoredConfig::read(directory)?.unwrap_or_default(),
        None => StoredConfig::default(),
    };

    // The last run may have ended in a switch, so clients wait until the mover has checked that.
    let hold = stored.moving.as_ref().map(|record| Hold {
        term: 0,
        database: record.database.clone(),
        deadline_ms: 0,
        kills_sessions: false,
    });
    let version = ConfigVersion {
        hold,
        ..ConfigVersion::default()
    };
    Ok(AppliedConfig { version, stored })
}

/// Fails if a starting proxy lacks a shared database, and so probably belongs to another
/// deployment.
fn require_databases(shared: &StoredConfig, local: &Settings) -> Result<(), ChangeError> {
    for database in shared
        .settings()
        .iter()
        .flat_map(|settings| &settings.databases)
    {
        if !local
            .databases
            .iter()
            .any(|local| local.name.eq_ignore_ascii_case(&database.name))
        {
            return Err(ChangeError::MissingDatabase(database.name.clone()));
        }
    }
    Ok(())
}

impl LiveConfig {
    /// Starts with the stored configuration, unless the files of `settings` are newer.
    pub(crate) async fn start(
        mut settings: Settings,
        options: &StartOptions,
    ) -> Result<Arc<Self>, StartError> {
        let files = settings.files.clone();
        let applied = read_stored_config(options).await?;
        if applied.stored.includes(&files) && applied.stored.files != files {
            tracing::warn!("using the stored configuration, which is newer than the files");
            settings = applied.stored.settings()?;
        } else if options.logs.is_some() && settings.verifies_changes {
            require_databases(&applied.stored, &settings)?;
        }

        applied.stored.complete(&mut settings);
        let cluster = Cluster::new(settings, options, None).await?;
        cluster.activate(None).await;
        cluster.suspend_writes(&applied.version.suspended).await;

        let gate = TransactionGate::default();
        applied
            .version
            .hold
            .iter()
            .for_each(|hold| gate.close(hold));
        let (orders, received_orders) = mpsc::channel(1);

        let live = Arc::new(Self {
            lease: cluster.lease.clone(),
            cluster: RwLock::new(cluster),
            options: options.clone(),
            applied: Mutex::new(applied),
            loaded_files: Mutex::new(files.clone()),
            changing: Mutex::default(),
            editing_kills: Mutex::default(),
            reservations: Default::default(),
            gate,
            moves: MoveHandle {
                orders,
                status: Default::default(),
            },
            published: Arc::default(),
            tasks: Mutex::default(),
            runtime: Handle::current(),
        });

        if let Some(logs) = &options.logs {
            let mut tasks = live.tasks.lock().await;
            tasks.spawn(follow::follow_shared_config(
                Arc::downgrade(&live),
                logs.clone(),
            ));
            tasks.spawn(kills::follow_kills(Arc::downgrade(&live), logs.clone()));
            tasks.spawn(follow::evict_expired_peers_periodically(
                Arc::downgrade(&live),
                logs.clone(),
            ));
        }

        // The other proxies respect a suspension only if its owner is in their list.
        while live.lease.wait_until_valid().await.is_err() {}

        // A hold blocks all changes, and only a mover ends it.
        let supervisor = moves::supervise_moves(Arc::downgrade(&live), received_orders);
        live.tasks.lock().await.spawn(supervisor);

        // If the files are newer, publish them like any other change, and retry temporary failures.
        while !live.applied.lock().await.stored.includes(&files) {
            match live.reload(files.clone()).await {
                Ok(()) => {}
                Err(StartError::Change(
                    error @ (ChangeError::Concurrent
                    | ChangeError::Unconfirmed(_)
                    | ChangeError::Store(_)
                    | ChangeError::InDoubt(_)),
                )) => {
                    tracing::warn!(%error, "the files are not in effect on all proxies yet");
                    sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    live.leave().await;
                    return Err(error);
                }
            }
        }

        live.start_periods().await;
        Ok(live)
    }

    pub(crate) fn cluster(&self) -> Arc<Cluster> {
        self.cluster.read().clone()
    }

    /// Returns the ID that distinguishes this proxy from the others, if it has one.
    pub(crate) fn worker_id(&self) -> Option<u16> {
        let cluster = self.cluster();
        let logs = cluster.recovery_logs.as_ref();
        let assigned = logs.and_then(|logs| Some(logs.own_log().number?.worker));
        assigned.or(self.options.worker)
    }

    fn proxy_id(&self) -> &str {
        self.lease.proxy_id().unwrap_or_default()
    }

    /// Puts a version into effect. `stored` is its configuration, if that has changed.
    async fn apply_version(
        &self,
        applied: &mut AppliedConfig,
        version: ConfigVersion,
        stored: Option<StoredConfig>,
    ) -> Result<(), StartError> {
        let current = self.cluster();
        version.hold.iter().for_each(|hold| self.gate.close(hold));
        match &stored {
            // The first configuration that is stored is usually the one that the proxy runs.
            Some(stored)
                if !applied.stored.files.is_empty()
                    || stored.files != current.settings.files
                    || !stored.periods.is_empty() =>
            {
                let successor =
                    Cluster::new(stored.settings()?, &self.options, Some(&current)).await?;
                successor.activate(Some(&current)).await;
                successor.suspend_writes(&version.suspended).await;

                *self.cluster.write() = successor.clone();
                current.retire(&successor);
                tracing::info!(epoch = version.epoch, "applied a new configuration");
            }
            _ => {
                current.suspend_writes(&version.suspended).await;
                // A shared version may include the DDL of another proxy, and a switch that has
                // failed has renamed tables.
                if (self.options.logs.is_some() || applied.version.hold.is_some())
                    && !version.has_schema_of(&applied.version)
                    && !current.read_schemas(&current.primaries(), 0).await
                {
                    return Err(ChangeError::Schema.into());
                }
            }
        }

        if version.hold.is_none() {
            self.gate.open();
        }
        applied.version = version;
        if let Some(stored) = stored {
            applied.stored = stored;
        }
        Ok(())
    }

    /// Releases the lease and the decision logs, so that other proxies need not wait for them.
    pub(crate) async fn leave(&self) {
        self.tasks.lock().await.shutdown().await;
        self.lease.revoke();

        if let Some(logs) = &self.options.logs {
            let resign = async {
                let members = Member::list(logs).await.ok()?;
                let own_entry = members
                    .iter()
                    .find(|member| member.proxy_id == self.proxy_id())?;
                own_entry.evict(logs).await.ok()
            };
            let _ = timeout(LEAVE_TIMEOUT, resign).await;
        }

        if let Some(logs) = &self.cluster().recovery_logs {
            logs.release_all().await;
        }
    }
}
