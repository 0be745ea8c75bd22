//! A logical database: its planner, and the data sources behind the names in its rules.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use diwan_mysql::ServerError;
use diwan_sharding::{
    DDL_RECORD_PREFIX, Keys, NAMES_QUERY, Options, Planner, SCHEMA_QUERY, Schema,
};

use super::{Cluster, ReadPreference, Replicas};
use crate::backend::{Backend, BackendError};
use crate::login::database_denied;
use crate::{LogicalDatabase, Settings, User};

/// Maximum size of the statement caches of all logical databases together, in bytes.
const PLAN_CACHE_BYTES: usize = 32 << 20;

type Rows = Vec<Vec<Option<Vec<u8>>>>;

/// The data source or replica group to which a name in the rules resolves.
enum Route {
    Source(usize),
    Group(Replicas),
}

impl Route {
    fn primary(&self) -> usize {
        match self {
            Self::Source(source) => *source,
            Self::Group(group) => group.primary,
        }
    }
}

pub(crate) struct Database {
    pub(crate) name: String,
    pub(crate) planner: Planner,
    /// Indexes of the data sources that are not replicas, in ascending order.
    pub(crate) primaries: Vec<usize>,
    /// Names of the databases on the servers.
    pub(crate) physical: Vec<String>,
    routes: Vec<(Arc<str>, Route)>,
    /// The most recent results of the two schema queries, by data source.
    schemas: Mutex<HashMap<usize, [Rows; 2]>>,
}

impl Database {
    /// Creates a database. `options` supplies the settings that all planners have in common.
    pub(super) fn new(
        own: &LogicalDatabase,
        settings: &Settings,
        options: Options,
        keys: Option<Keys>,
    ) -> Self {
        let number = |name: &str| {
            let found = own.sources.iter().find(|(own, _)| own == name);
            found.map_or(0, |(_, number)| *number)
        };
        let route = |name: &Arc<str>| match own.groups.iter().find(|group| *group.name == **name) {
            Some(group) => (name.clone(), Route::Group(Replicas::new(group, number))),
            None => (name.clone(), Route::Source(number(name))),
        };
        let numbers = own.sources.iter().map(|(_, number)| *number);
        let physical: Vec<String> = numbers
            .clone()
            .map(|number| settings.sources[number].database.clone())
            .collect();
        let options = Options {
            database: own.name.clone(),
            physical_databases: physical.clone(),
            has_other_databases: settings.databases.len() > 1
                || settings.users.iter().any(User::is_restricted),
            cache_bytes_max: PLAN_CACHE_BYTES / settings.databases.len(),
            ..options
        };
        let planner = Planner::new(own.rules.clone(), options);
        Self {
            name: own.name.clone(),
            planner: match keys {
                Some(keys) => planner.with_keys(keys),
                None => planner,
            },
            primaries: numbers
                .filter(|&number| !settings.sources[number].is_replica)
                .collect(),
            physical,
            routes: own.rules.sources().iter().map(route).collect(),
            schemas: Mutex::default(),
        }
    }

    fn route(&self, name: &str) -> Option<&Route> {
        let found = self.routes.iter().find(|(own, _)| **own == *name);
        found.map(|(_, route)| route)
    }

    /// Returns the primary behind a name of the planner.
    pub(crate) fn primary(&self, name: &str) -> Result<usize, ServerError> {
        let unknown = || ServerError::new(1105, b"HY000", format!("unknown data source {name}"));
        self.route(name).map(Route::primary).ok_or_else(unknown)
    }

    /// Returns whether `source` is a replica in the group `name`.
    pub(crate) fn is_replica_of(&self, name: &str, source: usize) -> bool {
        matches!(self.route(name), Some(Route::Group(group)) if group.replicas.contains(&source))
    }

    /// Returns the number of DDL statements that have changed only some of their shards.
    pub(crate) fn unfinished_ddl(&self) -> usize {
        let schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        let tables = schemas
            .values()
            .flat_map(|[columns, _]| columns.chunk_by(|one, other| one.first() == other.first()));
        let names = tables.filter_map(|columns| columns[0].first()?.as_ref());
        names
            .filter(|name| name.starts_with(DDL_RECORD_PREFIX.as_bytes()))
            .count()
    }

    /// Stores the schema of a data source, and returns whether it has changed.
    fn update_schema(&self, source: usize, results: [Rows; 2]) -> bool {
        let mut schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        if schemas.get(&source) == Some(&results) {
            return false;
        }
        schemas.insert(source, results);
        let mut schema = Schema::default();
        for (name, route) in &self.routes {
            let results = schemas.get(&route.primary()).into_iter().flatten();
            for (rows, add) in results.zip([Schema::add, Schema::add_name]) {
                for row in rows {
                    add(
                        &mut schema,
                        name,
                        &row.iter().map(Option::as_deref).collect::<Vec<_>>(),
                    );
                }
            }
        }
        // Update while holding the lock, so that an older schema cannot overwrite a newer one.
        self.planner.set_schema(schema);
        true
    }
}

impl Cluster {
    /// Returns the data source that should serve a statement for a name of a database's planner.
    pub(crate) fn source(
        &self,
        database: &Database,
        name: &str,
        wish: &ReadPreference,
    ) -> Result<usize, ServerError> {
        match database.route(name) {
            Some(Route::Group(replicas)) => {
                Ok(replicas.choose(wish, |source| self.health[source].can_answer()))
            }
            _ => database.primary(name),
        }
    }

    pub(crate) fn find_database(&self, name: &[u8]) -> Option<&Arc<Database>> {
        self.databases
            .iter()
            .find(|database| database.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns the logical databases that a user may use.
    pub(crate) fn databases_of(&self, user: &User) -> impl Iterator<Item = &Arc<Database>> {
        self.databases
            .iter()
            .filter(|database| user.may_use(&database.name))
    }

    /// Returns the database that a user selects by name.
    pub(crate) fn open_database(
        &self,
        user: &User,
        name: &[u8],
    ) -> Result<Arc<Database>, ServerError> {
        let shown = String::from_utf8_lossy(name);
        match self.find_database(name) {
            _ if !user.may_use(&shown) => Err(database_denied(user, &shown)),
            Some(database) => Ok(database.clone()),
            None => Err(ServerError::new(
                1049,
                b"42000",
                format!("Unknown database '{shown}'"),
            )),
        }
    }

    /// Returns the default database after a login. A proxy's only database needs no selection.
    pub(crate) fn initial_database(
        &self,
        user: &User,
        name: &[u8],
    ) -> Result<Option<Arc<Database>>, ServerError> {
        if name.is_empty() {
            return Ok(self
                .databases_of(user)
                .next()
                .filter(|_| self.databases.len() == 1)
                .cloned());
        }
        self.open_database(user, name).map(Some)
    }

    /// Reads the schema of a data source and updates the planner if it changed.
    pub(crate) async fn read_schema(&self, backend: &mut Backend) -> Result<(), BackendError> {
        let owner = self
            .databases
            .iter()
            .find(|database| database.primaries.contains(&backend.source));
        let Some(database) = owner else { return Ok(()) };
        let columns = backend.rows(SCHEMA_QUERY.as_bytes()).await?;
        let names = backend.rows(NAMES_QUERY.as_bytes()).await?;
        if database.update_schema(backend.source, [columns, names]) {
            self.schema_version.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    /// Reads the schemas of these data sources again, on connections without a session's settings.
    pub(crate) async fn read_schemas(&self, sources: &[usize], core: usize) {
        for (at, &source) in sources.iter().enumerate() {
            if sources[..at].contains(&source) {
                continue;
            }
            let read = async {
                let mut backend = self
                    .scratch
                    .take(source, core, Self::own_kind(), &Arc::default())
                    .await?;
                self.read_schema(&mut backend).await?;
                self.scratch.give(backend);
                Ok::<_, BackendError>(())
            };
            // On failure, the monitoring task reads the schema later.
            if let Err(error) = read.await {
                tracing::warn!(%error, "failed to read the database schema; will retry later");
            }
        }
    }
}
