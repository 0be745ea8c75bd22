//! A logical database: its planner, and the data sources behind the names in its rules.

use std::sync::Arc;

use diwan_proxy_sharding::{Keys, Options, Planner};
use diwan_wire_mysql::ServerError;
use parking_lot::Mutex;

use super::schemas::Schemas;
use super::{Cluster, ReadPreference, ReplicaGroup};
use crate::login::database_denied;
use crate::{LogicalDatabase, Settings, User};

/// Maximum size of the statement caches of all logical databases together, in bytes.
const PLAN_CACHE_BYTES: usize = 32 << 20;

/// The data source or replica group to which a name in the rules resolves.
enum Route {
    Source(usize),
    Group(ReplicaGroup),
}

impl Route {
    fn primary(&self) -> usize {
        match self {
            Self::Source(source) => *source,
            Self::Group(group) => group.primary(),
        }
    }
}

pub(crate) struct Database {
    pub(crate) name: String,
    pub(crate) planner: Planner,
    /// Names of the databases on the servers.
    pub(crate) physical: Vec<String>,
    routes: Vec<(Arc<str>, Route)>,
    pub(super) schemas: Mutex<Schemas>,
}

impl Database {
    /// Creates a database. `options` supplies the settings that all planners have in common.
    pub(super) fn new(
        config: &LogicalDatabase,
        settings: &Settings,
        options: Options,
        keys: Option<Keys>,
    ) -> Self {
        // Maps the name of a data source to its index in `settings.sources`.
        let source_index = |name: &str| {
            let entry = config
                .sources
                .iter()
                .find(|(source_name, _)| source_name == name);
            entry.map_or(0, |(_, source_index)| *source_index)
        };
        // A name in the rules refers either to a replica group or to a single data source.
        let route = |name: &Arc<str>| match config.groups.iter().find(|group| *group.name == **name)
        {
            Some(group) => (
                name.clone(),
                Route::Group(ReplicaGroup::new(group, source_index)),
            ),
            None => (name.clone(), Route::Source(source_index(name))),
        };

        let indexes = config.sources.iter().map(|(_, source_index)| *source_index);
        let physical: Vec<String> = indexes
            .map(|source_index| settings.sources[source_index].database.clone())
            .collect();

        let options = Options {
            database: config.name.clone(),
            physical_databases: physical.clone(),
            has_other_databases: settings.databases.len() > 1
                || settings.users.iter().any(User::is_restricted),
            cache_bytes_max: PLAN_CACHE_BYTES / settings.databases.len(),
            ..options
        };

        let planner = Planner::new(config.rules.clone(), options);
        Self {
            name: config.name.clone(),
            planner: match keys {
                Some(keys) => planner.with_keys(keys),
                None => planner,
            },
            physical,
            routes: config.rules.sources().iter().map(route).collect(),
            schemas: Mutex::default(),
        }
    }

    fn find_route(&self, name: &str) -> Option<&Route> {
        let found = self
            .routes
            .iter()
            .find(|(route_name, _)| **route_name == *name);
        found.map(|(_, route)| route)
    }

    /// Returns the primary behind a name of the planner.
    pub(crate) fn primary(&self, name: &str) -> Result<usize, ServerError> {
        let unknown = || ServerError::new(1105, b"HY000", format!("unknown data source {name}"));
        self.find_route(name)
            .map(Route::primary)
            .ok_or_else(unknown)
    }

    /// Returns each name of the planner, with its current primary.
    pub(super) fn shards(&self) -> impl Iterator<Item = (&Arc<str>, usize)> {
        self.routes
            .iter()
            .map(|(name, route)| (name, route.primary()))
    }

    /// Returns the current primaries, in ascending order.
    pub(crate) fn primaries(&self) -> Vec<usize> {
        let mut primaries: Vec<usize> = self.shards().map(|(_, primary)| primary).collect();
        primaries.sort_unstable();
        primaries.dedup();
        primaries
    }

    /// Returns all data sources behind a name of the planner.
    pub(super) fn members(&self, name: &str) -> &[usize] {
        match self.find_route(name) {
            Some(Route::Source(source)) => std::slice::from_ref(source),
            Some(Route::Group(group)) => &group.members,
            None => &[],
        }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &ReplicaGroup> {
        self.routes.iter().filter_map(|(_, route)| match route {
            Route::Source(_) => None,
            Route::Group(group) => Some(group),
        })
    }
}

impl Cluster {
    /// Returns the data source that should serve a statement for a name of a database's planner.
    /// `held` lists the data sources to which the session has a connection.
    pub(crate) fn choose_source(
        &self,
        database: &Database,
        name: &str,
        preference: &ReadPreference,
        held: impl Iterator<Item = usize>,
    ) -> Result<usize, ServerError> {
        match database.find_route(name) {
            Some(Route::Group(replicas)) => {
                let primary = &self.health[replicas.primary()];
                Ok(replicas.choose_source(preference, held, |source| {
                    self.health[source].can_serve_reads(primary)
                }))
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
        let display_name = String::from_utf8_lossy(name);
        match self.find_database(name) {
            _ if !user.may_use(&display_name) => Err(database_denied(user, &display_name)),
            Some(database) => Ok(database.clone()),
            None => Err(ServerError::new(
                1049,
                b"42000",
                format!("Unknown database '{display_name}'"),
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

    /// Returns a data source for a statement without tables, preferably a reachable primary.
    pub(crate) fn any_source(&self, database: &Database) -> usize {
        let primaries = database.primaries();
        let members = database.groups().flat_map(|group| &group.members);
        let reachable = primaries
            .iter()
            .chain(members)
            .find(|source| self.health[**source].is_up());
        *reachable.unwrap_or(&primaries[0])
    }
}
