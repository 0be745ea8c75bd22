//! The table definitions of the shards, and the detection of DDL that other clients have run.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_proxy_sharding::{
    DDL_RECORD_PREFIX, NAMES_QUERY, SCHEMA_QUERY, Schema, is_internal_table,
};
use futures_util::future::join_all;
use parking_lot::MutexGuard;
use tokio::time::{Instant, sleep};

use super::{Cluster, Database};
use crate::backend::BackendError;

/// Query for the server's counters of DDL statements, which is much cheaper than the schema.
const DDL_COUNTERS: &str =
    "SHOW GLOBAL STATUS WHERE Variable_name REGEXP '^Com_(alter|create|drop|rename)_'";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the schema is read repeatedly after a counter has changed. A server counts a
/// statement when it starts, not when it finishes.
const DDL_DURATION: Duration = Duration::from_secs(10);
/// Maximum age of a schema, whatever the counters show.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(60);
/// Ratio of the pause between two reads to the duration of one. It bounds the load on the server.
const PAUSE_FACTOR: u32 = 10;

type Rows = Vec<Vec<Option<Vec<u8>>>>;

/// The results of the two schema queries on one shard.
#[derive(Clone)]
struct ShardSchema {
    results: [Rows; 2],
    started: Instant,
    /// The earliest time for a read that is based only on a suspicion.
    paused_until: Instant,
}

/// The inputs of a planner's schema, by the planner's names of the shards.
#[derive(Clone, Default)]
pub(super) struct Schemas {
    shards: HashMap<Arc<str>, ShardSchema>,
    unavailable: BTreeSet<Arc<str>>,
}

/// Returns whether a row of a schema describes a table of a move or of the sequences.
fn is_hidden(row: &[Option<Vec<u8>>]) -> bool {
    let table = row.first().and_then(Option::as_deref).unwrap_or_default();
    is_internal_table(table) && !table.starts_with(DDL_RECORD_PREFIX.as_bytes())
}

impl Database {
    fn schemas(&self) -> MutexGuard<'_, Schemas> {
        self.schemas.lock()
    }

    /// Returns the number of DDL statements that have changed only some of their shards.
    pub(crate) fn unfinished_ddl_count(&self) -> usize {
        let schemas = self.schemas();
        let tables = schemas.shards.values().flat_map(|shard| {
            shard.results[0].chunk_by(|left, other| left.first() == other.first())
        });
        let names = tables.filter_map(|columns| columns[0].first()?.as_ref());
        names
            .filter(|name| name.starts_with(DDL_RECORD_PREFIX.as_bytes()))
            .count()
    }

    /// Returns the names of a shard's tables, or `None` if its schema has never been read.
    pub(super) fn tables_of(&self, shard: &str) -> Option<BTreeSet<Vec<u8>>> {
        let schemas = self.schemas();
        let columns = schemas.shards.get(shard)?.results[0].iter();
        Some(
            columns
                .filter_map(|column| column.first()?.clone())
                .collect(),
        )
    }

    /// Copies the schemas of an earlier configuration, for the shards that cannot be read now.
    pub(super) fn inherit_schemas(&self, former: &Self) {
        let mut schemas = self.schemas();
        *schemas = former.schemas().clone();
        schemas.shards.retain(|name, _| self.primary(name).is_ok());
        self.update_planner(&schemas);
    }

    /// Passes the schema to the planner. The caller's lock keeps the updates in order.
    fn update_planner(&self, schemas: &Schemas) {
        let mut schema = Schema::default();
        for (name, _) in self.shards() {
            let results = schemas
                .shards
                .get(name)
                .into_iter()
                .flat_map(|shard| &shard.results);
            for (rows, add) in results.zip([Schema::add, Schema::add_name]) {
                for row in rows.iter().filter(|row| !is_hidden(row)) {
                    add(
                        &mut schema,
                        name,
                        &row.iter().map(Option::as_deref).collect::<Vec<_>>(),
                    );
                }
            }
        }

        schema.unread = self
            .shards()
            .map(|(name, _)| name)
            .find(|name| !schemas.shards.contains_key(*name))
            .cloned();
        schema.set_unavailable(schemas.unavailable.clone());
        self.planner.set_schema(schema);
    }
}

/// Keeps the schema of a data source current while it is a primary, until the cluster is dropped.
pub(super) async fn monitor_schema(cluster: Weak<Cluster>, source: usize) {
    let mut counters = Rows::new();
    let mut changed_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(cluster) = cluster.upgrade() else {
            return;
        };

        if !cluster.reachable_primaries().contains(&source) {
            counters.clear();
            continue;
        }

        if let Ok([current]) = cluster.query_catalog(source, 0, [DDL_COUNTERS]).await
            && current != counters
        {
            counters = current;
            changed_at = Instant::now();
        }

        let is_suspect = |schema: &ShardSchema| {
            schema.started < changed_at + DDL_DURATION || schema.started.elapsed() > SCHEMA_AGE_MAX
        };
        if cluster.is_read_due(source, is_suspect) {
            cluster.read_schemas(&[source], 0).await;
        }
    }
}

impl Cluster {
    /// Returns the shards whose primary is `source`.
    fn shards_on(&self, source: usize) -> Vec<(&Database, &Arc<str>)> {
        let mut shards = Vec::new();
        for database in &self.databases {
            let hosted = database.shards().filter(|(_, primary)| *primary == source);
            shards.extend(hosted.map(|(name, _)| (&**database, name)));
        }
        shards
    }

    fn is_read_due(&self, source: usize, is_suspect: impl Fn(&ShardSchema) -> bool) -> bool {
        let is_due =
            |schema: &ShardSchema| schema.paused_until <= Instant::now() && is_suspect(schema);
        self.shards_on(source)
            .iter()
            .any(|(database, name)| database.schemas().shards.get(*name).is_none_or(is_due))
    }

    /// Reads a database's schema after an error that an outdated one can cause.
    pub(crate) async fn read_suspect_schemas(&self, database: &Database, core: usize) {
        let mut sources = database.primaries();
        sources.retain(|source| self.is_read_due(*source, |_| true));
        self.read_schemas(&sources, core).await;
    }

    /// Reads the schemas of the primaries in `sources` that are not down, and returns whether that
    /// has succeeded. The monitoring tasks read the others later.
    pub(crate) async fn read_schemas(&self, sources: &[usize], core: usize) -> bool {
        let mut sources = BTreeSet::from_iter(sources.iter().copied());
        sources.retain(|source| !self.health[*source].is_down());

        let outcomes = join_all(
            sources
                .into_iter()
                .map(|source| self.read_schema(source, core)),
        )
        .await;

        for error in outcomes.iter().filter_map(|outcome| outcome.as_ref().err()) {
            tracing::warn!(%error, "failed to read the database schema; will retry later");
        }
        outcomes.iter().all(Result::is_ok)
    }

    async fn read_schema(&self, source: usize, core: usize) -> Result<(), BackendError> {
        let started = Instant::now();
        let schema = ShardSchema {
            results: self
                .query_catalog(source, core, [SCHEMA_QUERY, NAMES_QUERY])
                .await?,
            started,
            paused_until: started + (started.elapsed() * PAUSE_FACTOR).min(SCHEMA_AGE_MAX),
        };

        for (database, name) in self.shards_on(source) {
            let mut schemas = database.schemas();
            // A concurrent read that has started later may have seen more DDL.
            if schemas
                .shards
                .get(name)
                .is_some_and(|other| other.started > started)
            {
                continue;
            }

            let former = schemas.shards.insert(name.clone(), schema.clone());
            if former.is_none_or(|former| former.results != schema.results) {
                database.update_planner(&schemas);
                self.schema_version.fetch_add(1, Relaxed);
            }
        }
        Ok(())
    }

    /// Runs queries on a connection without a session's settings.
    pub(super) async fn query_catalog<const N: usize>(
        &self,
        source: usize,
        core: usize,
        queries: [&str; N],
    ) -> Result<[Rows; N], BackendError> {
        let mut backend = self.check_out_internal(source, core).await?;
        let mut results = [const { Rows::new() }; N];
        for (rows, sql) in results.iter_mut().zip(queries) {
            *rows = backend.query_rows(sql.as_bytes()).await?;
        }

        self.scratch.check_in(backend);
        Ok(results)
    }

    /// Informs the planner whether a primary is down, so that it prefers other shards where it can.
    pub(super) fn publish_availability(&self, source: usize) {
        for (database, name) in self.shards_on(source) {
            let mut schemas = database.schemas();
            let has_changed = if self.health[source].is_down() {
                schemas.unavailable.insert(name.clone())
            } else {
                schemas.unavailable.remove(name)
            };

            if has_changed {
                database.update_planner(&schemas);
                self.schema_version.fetch_add(1, Relaxed);
            }
        }
    }
}
