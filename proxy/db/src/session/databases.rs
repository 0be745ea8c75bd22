//! Selection of the logical database for a statement, and enforcement of the user's privileges.

use std::sync::Arc;

use diwan_mysql::ServerError;
use diwan_sharding::Qualifier;

use super::Session;
use crate::cluster::Database;
use crate::login::database_denied;

/// The servers' own databases that every user may read.
const PUBLIC: [&str; 2] = ["information_schema", "performance_schema"];

/// The servers' own databases that a user with a list of databases may not use.
const PRIVATE: [&str; 2] = ["mysql", "sys"];

fn mentions(sql: &[u8], name: &str) -> bool {
    sql.windows(name.len().max(1))
        .any(|part| part.eq_ignore_ascii_case(name.as_bytes()))
}

impl Session {
    /// Sets the default database.
    pub(super) fn select(&mut self, database: Option<Arc<Database>>) {
        self.visible.activity().database = database.as_ref().map(|database| database.name.clone());
        self.selected = database;
        self.enter_database(self.fallback_database());
    }

    /// Returns the database for statements that name none.
    fn fallback_database(&self) -> Arc<Database> {
        let permitted = || self.cluster.databases_of(&self.user).next();
        self.selected
            .as_ref()
            .or_else(permitted)
            .unwrap_or(&self.cluster.databases[0])
            .clone()
    }

    /// Makes `database` the one that plans and runs the current statement.
    pub(super) fn enter_database(&mut self, database: Arc<Database>) {
        self.context.default_database = match &self.selected {
            Some(selected) if Arc::ptr_eq(selected, &database) => None,
            selected => Some(
                selected
                    .as_ref()
                    .map(|it| it.name.clone())
                    .unwrap_or_default(),
            ),
        };
        if !Arc::ptr_eq(&self.client.names, database.planner.names()) {
            self.client.names = database.planner.names().clone();
        }
        self.database = database;
    }

    /// Enters the logical database whose tables a statement uses.
    pub(super) fn choose_database(&mut self, sql: &[u8]) -> Result<(), ServerError> {
        let is_restricted = self.user.databases.is_some();
        if self.cluster.databases.len() == 1 && !is_restricted {
            return Ok(());
        }
        let fallback = self.fallback_database();
        let is_other =
            |other: &Arc<Database>| !Arc::ptr_eq(other, &fallback) && mentions(sql, &other.name);
        let mut chosen: Option<Arc<Database>> = None;
        if is_restricted || self.selected.is_none() || self.cluster.databases.iter().any(is_other) {
            for qualifier in fallback.planner.qualifiers(sql, &self.context) {
                let Some(database) = self.resolve(&qualifier)? else {
                    continue;
                };
                if let Some(other) = chosen
                    .replace(database.clone())
                    .filter(|other| !Arc::ptr_eq(other, &database))
                {
                    let text = format!(
                        "one statement cannot use both {} and {}. Query the databases separately",
                        other.name, database.name
                    );
                    return Err(ServerError::new(1235, b"42000", text));
                }
            }
        }
        self.enter_database(chosen.unwrap_or(fallback));
        Ok(())
    }

    /// Returns the logical database that a qualifier denotes, if it denotes one.
    fn resolve(&self, qualifier: &Qualifier) -> Result<Option<Arc<Database>>, ServerError> {
        let (Qualifier::Named(name) | Qualifier::Possible(name)) = qualifier else {
            let missing = || ServerError::new(1046, b"3D000", "No database selected");
            return self.selected.clone().map(Some).ok_or_else(missing);
        };
        if self.cluster.find_database(name.as_bytes()).is_some() {
            return self
                .cluster
                .open_database(&self.user, name.as_bytes())
                .map(Some);
        }
        let is_it = |other: &str| other.eq_ignore_ascii_case(name);
        let is_behind =
            |database: &Arc<Database>| database.physical.iter().any(|physical| is_it(physical));
        let is_database = matches!(qualifier, Qualifier::Named(_))
            || PRIVATE.into_iter().any(is_it)
            || self.cluster.databases.iter().any(is_behind);
        let is_permitted = self.user.databases.is_none()
            || PUBLIC.into_iter().any(is_it)
            || self.cluster.databases_of(&self.user).any(is_behind);
        if is_database && !is_permitted {
            Err(database_denied(&self.user, name))
        } else {
            Ok(None)
        }
    }
}
