//! Selection of the logical database for a statement.

use std::sync::Arc;

use diwan_proxy_sharding::Qualifier;
use diwan_wire_mysql::ServerError;

use super::Session;
use crate::cluster::Database;

pub(super) fn contains_name(sql: &[u8], name: &str) -> bool {
    sql.windows(name.len().max(1))
        .any(|part| part.eq_ignore_ascii_case(name.as_bytes()))
}

impl Session {
    /// Sets the default database.
    pub(super) fn select_database(&mut self, database: Option<Arc<Database>>) {
        self.handle.activity().database = database.as_ref().map(|database| database.name.clone());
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
                    .map(|default| default.name.clone())
                    .unwrap_or_default(),
            ),
        };

        if !Arc::ptr_eq(&self.client.names, database.planner.names()) {
            self.client.names = database.planner.names().clone();
        }
        self.database = database;
    }

    /// Enters the logical database whose tables a statement uses, and checks the user's privileges.
    pub(super) fn choose_database(&mut self, sql: &[u8]) -> Result<(), ServerError> {
        self.enter_named_database(sql)?;
        self.authorize(sql)
    }

    fn enter_named_database(&mut self, sql: &[u8]) -> Result<(), ServerError> {
        if self.cluster.databases.len() == 1 {
            return Ok(());
        }

        let fallback = self.fallback_database();
        let is_other = |other: &Arc<Database>| {
            !Arc::ptr_eq(other, &fallback) && contains_name(sql, &other.name)
        };
        let mut chosen: Option<Arc<Database>> = None;
        if self.selected.is_none() || self.cluster.databases.iter().any(is_other) {
            for qualifier in fallback.planner.qualifiers(sql, &self.context) {
                let Some(database) = self.resolve_qualifier(&qualifier)? else {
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
    fn resolve_qualifier(
        &self,
        qualifier: &Qualifier,
    ) -> Result<Option<Arc<Database>>, ServerError> {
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
        Ok(None)
    }
}
