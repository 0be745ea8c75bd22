//! The session settings on which the proxy depends. Each new or reset connection gets them,
//! whatever the server's own defaults are.

use std::collections::HashMap;
use std::sync::Arc;

use super::connection::{Backend, BackendError};
use super::variables::Variables;
use crate::DataSource;

/// Statement that enables session state tracking, so that the server reports changes of variables,
/// schema and transaction state. It also makes the server wait for an hour instead of a minute for
/// its result to be read, because the proxy may read the results of other shards first. For the same
/// reason, a connection may be idle for as long as the proxy lets a session be.
const ENABLE_SESSION_TRACKING: &str = "SET SESSION net_write_timeout = 3600, \
    wait_timeout = 28800, session_track_system_variables = '*', session_track_schema = ON, \
    session_track_transaction_info = 'STATE'";

/// Statement for the settings that the proxy implements for its sessions, and that a server must
/// therefore not apply. MySQL reports autocommit in a new connection's status even if it is off.
const DISABLE_PROXY_FEATURES: &str = "SET SESSION autocommit = 1, completion_type = 'NO_CHAIN', \
    sql_select_limit = 18446744073709551615, sql_auto_is_null = 0";

/// Statement without which MySQL rejects temporary tables in an XA transaction. It requires the
/// SESSION_VARIABLES_ADMIN privilege, and everything else works without it.
pub(crate) const DISABLE_XA_DETACH: &str = "SET xa_detach_on_prepare = OFF";

const CHARSET_VARIABLES: [&[u8]; 3] = [
    b"character_set_client",
    b"character_set_results",
    b"collation_connection",
];

/// The statements that prepare the connections to one data source.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionProfile {
    statements: Arc<[String]>,
    /// Whether sessions share the connections, which are then reset between them.
    pub(super) is_pooled: bool,
}

impl ConnectionProfile {
    /// Returns the profile of the proxy's own queries, which keeps the server's other settings.
    pub(crate) fn internal(source: &DataSource) -> Self {
        Self::new(source, None)
    }

    /// Returns a profile that runs `alignment` last, after the assignments of the URL.
    pub(crate) fn new(source: &DataSource, alignment: Option<&str>) -> Self {
        let mut all = vec![ENABLE_SESSION_TRACKING.to_owned()];
        if !source.session_variables.is_empty() {
            all.push(format!("SET {}", source.session_variables));
        }
        all.push(DISABLE_PROXY_FEATURES.to_owned());
        all.extend(alignment.map(str::to_owned));
        Self {
            statements: all.into(),
            is_pooled: alignment.is_some(),
        }
    }
}

impl Backend {
    /// Records the variables that the server's `init_connect` has set on a new connection. A reset
    /// does not run it again.
    pub(super) async fn record_initial_variables(&mut self) -> Result<(), BackendError> {
        if self.query_number(b"SELECT LENGTH(@@init_connect)").await? == Some(0) {
            return Ok(());
        }

        let global_rows = self.query_rows(b"SHOW GLOBAL VARIABLES").await?;
        let global_values: HashMap<_, _> = global_rows
            .iter()
            .filter_map(|row| row.split_first())
            .collect();
        for row in self.query_rows(b"SHOW SESSION VARIABLES").await? {
            let [key @ Some(name), Some(value)] = &row[..] else {
                continue;
            };

            // A reset restores the global values and the login's character set. The `_database`
            // variables describe the default database.
            let is_changed = global_values
                .get(key)
                .is_some_and(|global| **global != row[1..]);
            if is_changed && !name.ends_with(b"_database") || CHARSET_VARIABLES.contains(&&name[..])
            {
                let mut variable = Variables::default();
                variable.set_system(name, value);
                let statement = variable.set_statement_from(&Variables::default());
                self.initial_statements.extend(statement.flatten());
            }
        }
        Ok(())
    }

    /// Returns `auto_increment_increment`. The session must not have set that variable.
    pub(crate) async fn key_step(&mut self) -> Option<u64> {
        if self.key_step.is_none() {
            let step = self
                .query_number(b"SELECT @@auto_increment_increment")
                .await;
            self.key_step = step.ok().flatten();
        }
        self.key_step
    }

    pub(super) async fn apply_profile(&mut self) -> Result<(), BackendError> {
        let statements = self.profile.statements.clone();
        self.run_control(&statements).await?;
        if let Err(error @ BackendError::Lost { .. }) = self.run_control(&[DISABLE_XA_DETACH]).await
        {
            return Err(error);
        }
        self.changed_variables.clear();
        Ok(())
    }
}
