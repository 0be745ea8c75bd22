//! The creation of a cluster, and the handover from the one that it replaces.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use diwan_proxy_sharding::Options;
use futures_util::future::{join, join_all};
use parking_lot::MutexGuard;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::task::JoinSet;

use super::server_profile::wait_for_server_profile;
use super::{
    Cluster, Database, SourceHealth, StartError, StartOptions, deadlocks, health_checks, schemas,
    shared_log_tasks, survey,
};
use crate::backend::Pool;
use crate::live::Lease;
use crate::session::Dialect;
use crate::xa::DecisionLogs;
use crate::{Settings, TransactionKind};

fn source_names(settings: &Settings) -> BTreeSet<String> {
    settings
        .active_sources()
        .map(|source| settings.sources[source].name.clone())
        .collect()
}

/// Fails if the settings need a decision log and the options name none.
fn require_log(settings: &Settings, options: &StartOptions) -> Result<(), StartError> {
    let primaries = settings.sources.iter().filter(|source| !source.is_replica);
    let is_needed = settings.transactions == TransactionKind::Xa && primaries.count() > 1;
    if is_needed && options.logs.is_none() && options.data.is_none() {
        return Err(StartError::NoData);
    }
    Ok(())
}

async fn open_logs(
    settings: &Settings,
    options: &StartOptions,
) -> Result<Option<DecisionLogs>, StartError> {
    Ok(match (&options.logs, &options.data) {
        (Some(shared), _) => {
            Some(DecisionLogs::shared(shared.clone(), source_names(settings)).await)
        }
        (None, Some(data)) => Some(DecisionLogs::on_disk(data)?),
        (None, None) => None,
    })
}

fn logical_databases(
    settings: &Settings,
    options: &StartOptions,
    dialect: Dialect,
    former: Option<&Cluster>,
) -> Vec<Arc<Database>> {
    let mut seed = [0; 16];
    let _ = SystemRandom::new().fill(&mut seed);
    let worker = options.worker.or(settings.worker).unwrap_or(0);
    let common = Options {
        // With shared logs, the worker ID is allocated through the logs.
        worker: options.logs.is_none().then_some(worker),
        seed: u128::from_le_bytes(seed),
        is_mariadb: dialect.is_mariadb,
        ..Options::default()
    };

    // All planners share one key generator, because they have the same worker ID.
    let mut keys = former.map(|former| former.databases[0].planner.keys());
    let mut databases = Vec::new();
    for config in &settings.databases {
        let database = Database::new(config, settings, common.clone(), keys);
        if let Some(earlier) =
            former.and_then(|former| former.find_database(config.name.as_bytes()))
        {
            database.inherit_schemas(earlier);
            inherit_primaries(&database, earlier);
        }
        keys = Some(database.planner.keys());
        databases.push(Arc::new(database));
    }
    databases
}

fn inherit_primaries(database: &Database, former: &Database) {
    let primaries = former.primaries();
    for group in database.groups().filter(|group| group.follows_primary) {
        if let Some(primary) = group
            .members
            .iter()
            .find(|member| primaries.contains(member))
        {
            group.set_primary(*primary);
        }
    }
}

impl Cluster {
    /// Creates a cluster that does not monitor its data sources yet.
    ///
    /// The first cluster opens the decision log, and waits until a database is reachable. Later
    /// ones share the logs, sessions and key generators of `former`.
    pub(crate) async fn new(
        mut settings: Settings,
        options: &StartOptions,
        former: Option<&Self>,
    ) -> Result<Arc<Self>, StartError> {
        require_log(&settings, options)?;
        let (logs, (greeting, defaults)) = if let Some(former) = former {
            settings.keep_indexes(&former.settings.sources);
            (
                former.recovery_logs.clone(),
                (former.greeting.clone(), former.defaults.clone()),
            )
        } else {
            (
                open_logs(&settings, options).await?.map(Arc::new),
                wait_for_server_profile(&settings).await,
            )
        };

        let dialect = Dialect::from_version(&greeting.version);
        let databases = logical_databases(&settings, options, dialect, former);
        // An operator who assigns worker IDs may have given the high ones to other proxies.
        if options.logs.is_some() || options.worker.or(settings.worker).is_none() {
            databases[0].planner.keys().borrow_high_workers();
        }
        if let Some(logs) = logs.as_ref().filter(|_| former.is_none()) {
            shared_log_tasks::start_shared_log_tasks(logs, databases[0].planner.keys()).await;
        }

        // Data sources keep their indexes, and thus their health state. New ones are appended.
        let mut health: Vec<Arc<SourceHealth>> = former
            .map(|former| former.health.clone())
            .unwrap_or_default();
        health.resize_with(settings.sources.len(), Arc::default);
        let alignment = defaults.alignment_statement();
        let new_pool = || {
            Pool::new(
                &settings.sources,
                &alignment,
                health.iter().map(|health| health.breaker.clone()),
            )
        };
        let new_lease = || Arc::new(Lease::new(options.logs.is_some()));

        Ok(Arc::new(Self {
            databases,
            pool: new_pool(),
            scratch: new_pool(),
            // With LOCAL transactions, commits use no log, but recovery still needs it.
            logs: logs
                .clone()
                .filter(|_| settings.transactions == TransactionKind::Xa),
            recovery_logs: logs,
            sessions: former.map_or_else(Arc::default, |former| former.sessions.clone()),
            counters: former.map_or_else(Arc::default, |former| former.counters.clone()),
            statistics: former.map_or_else(Arc::default, |former| former.statistics.clone()),
            findings: former.map_or_else(Arc::default, |former| former.findings.clone()),
            periods: former.map_or_else(Arc::default, |former| former.periods.clone()),
            schema_version: former
                .map_or_else(Arc::default, |former| former.schema_version.clone()),
            lease: former.map_or_else(new_lease, |former| former.lease.clone()),
            dialect,
            greeting,
            defaults,
            suspended: Default::default(),
            health,
            monitors: Default::default(),
            has_surveyed_all: false.into(),
            is_retired: false.into(),
            settings,
        }))
    }

    fn monitors(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.monitors.lock()
    }

    /// Takes over the monitoring from `former`. Returns when each data source has been checked, and
    /// the reachable ones have been recovered and have supplied their schemas.
    pub(crate) async fn activate(self: &Arc<Self>, former: Option<&Self>) {
        if self.settings.transactions == TransactionKind::Local {
            tracing::warn!(
                "transaction.defaultType is LOCAL: a transaction across databases may be \
                 committed on only some of them"
            );
        }

        if let Some(logs) = &self.recovery_logs {
            logs.set_databases(source_names(&self.settings));
        }
        if let Some(former) = former {
            former.monitors().abort_all();
        }
        self.spawn_monitors();

        for source in self.settings.active_sources() {
            let _ = self.health[source]
                .checked
                .subscribe()
                .wait_for(Option::is_some)
                .await;
        }
        // A group's primary is certain only after all members have been checked.
        let mut pending = self.reachable_primaries();
        pending.retain(|source| !self.health[*source].accepts_writes());
        join_all(
            pending
                .into_iter()
                .map(|source| self.health[source].recheck()),
        )
        .await;

        join(self.read_schemas(&self.primaries(), 0), self.survey()).await;
    }

    fn spawn_monitors(self: &Arc<Self>) {
        let mut monitors = self.monitors();
        for source in self.settings.active_sources() {
            monitors.spawn(health_checks::monitor_health(Arc::downgrade(self), source));
            monitors.spawn(schemas::monitor_schema(Arc::downgrade(self), source));
        }

        monitors.spawn(health_checks::remove_expired(Arc::downgrade(self)));
        monitors.spawn(survey::survey_periodically(Arc::downgrade(self)));
        if self.primaries().len() > 1 {
            monitors.spawn(deadlocks::monitor_deadlocks(Arc::downgrade(self)));
        }
    }

    /// Sends the sessions on to `successor`, and ends their work on servers that it has replaced.
    pub(crate) fn retire(&self, successor: &Self) {
        self.is_retired.store(true, SeqCst);
        self.schema_version.fetch_add(1, SeqCst);
        self.pool.retire();
        self.scratch.retire();

        let remaining = successor.primaries();
        for source in self
            .primaries()
            .into_iter()
            .filter(|source| !remaining.contains(source))
        {
            self.health[source].demote();
        }
    }
}
