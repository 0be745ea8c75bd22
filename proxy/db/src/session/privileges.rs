//! Enforcement of the user's privileges on each statement.

use diwan_proxy_sharding::{Denial, Qualifier};
use diwan_wire_mysql::ServerError;

use super::Session;
use super::databases::contains_name;
use crate::login::database_denied;

impl Session {
    /// Verifies that the user may run a statement in the current logical database.
    pub(super) fn authorize(&self, sql: &[u8]) -> Result<(), ServerError> {
        let user = &self.user;
        let database = &self.database;
        if !user.is_restricted() {
            return self.check_physical_names(sql);
        }
        if !user.may_use(&database.name) {
            return Err(database_denied(user, &database.name));
        }

        let outcome = database
            .planner
            .authorize(sql, &self.context, &database.physical);
        outcome.map_err(|denial| match denial {
            Denial::Database(name) => database_denied(user, &name),
            Denial::Unreadable(rejection) => {
                ServerError::new(rejection.number, &rejection.state, rejection.to_string())
            }
            Denial::Operation(_) => {
                let text = format!(
                    "Access denied; user '{}'@'{}' is restricted to its databases and {denial}",
                    user.name, user.host
                );
                ServerError::new(1227, b"42000", text)
            }
        })
    }

    /// Rejects the physical name of another logical database that has encrypted or masked columns,
    /// because its rules would not apply.
    fn check_physical_names(&self, sql: &[u8]) -> Result<(), ServerError> {
        let current = &self.database;
        let protected = self
            .cluster
            .databases
            .iter()
            .filter(|other| other.planner.has_protected_columns());

        for other in protected {
            let other_names = other
                .physical
                .iter()
                .filter(|name| **name != current.name && !current.physical.contains(name));
            for physical in other_names.filter(|name| contains_name(sql, name)) {
                let is_physical = |qualifier: &Qualifier| matches!(qualifier, Qualifier::Named(name) | Qualifier::Possible(name) if name.eq_ignore_ascii_case(physical));
                if current
                    .planner
                    .qualifiers(sql, &self.context)
                    .iter()
                    .any(is_physical)
                {
                    let text = format!(
                        "{physical} has encrypted or masked columns. Use its logical name, {}",
                        other.name
                    );
                    return Err(ServerError::new(1235, b"42000", text));
                }
            }
        }
        Ok(())
    }
}
