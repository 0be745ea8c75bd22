//! Execution of DistSQL statements, which only administrators may run.

use diwan_proxy_sharding::{
    Action, DistSql, Format, Plan, TABLE_RULE_COLUMNS, describe_table_rules, write_yaml,
};
use diwan_wire_mysql::{OkPacket, ServerError};

use super::client::ResponseEnd;
use super::{CommandError, Session};
use crate::config::export_database;
use crate::{ChangeError, StartError};

/// The error number of a failed change. Its message names physical tables deliberately.
pub(super) const CHANGE_FAILED: u16 = 9001;

impl Session {
    /// Executes a DistSQL statement, which inspects or changes the proxy's rules, and writes its
    /// response. Only administrators may use DistSQL.
    pub(super) async fn run_distsql(&mut self, statement: DistSql) -> Result<(), CommandError> {
        if !self.user.is_admin {
            let text = "Access denied; DistSQL requires a user with `admin: true`";
            return Err(ServerError::new(1227, b"42000", text).into());
        }

        self.clear_diagnostics();
        // The text can contain a password, and a suspension of its tables must not wait for it.
        self.handle.begin_activity(Some(b"DistSQL"));

        let live = self.live.clone();
        match statement {
            DistSql::Preview(sql) => {
                let mut routes = self.preview_routes(sql.trim_ascii());
                while let Err(error) = &routes
                    && self.reserve_missing_keys(error).await?
                {
                    routes = self.preview_routes(sql.trim_ascii());
                }
                let rows = routes?;
                self.send_strings(&["data_source_name", "actual_sql"], rows)
                    .await
            }
            DistSql::Export(database) => {
                let root =
                    export_database(&self.cluster.settings.files, &self.database_name(database)?);
                self.send_strings(&["result"], vec![vec![write_yaml(&root)]])
                    .await
            }
            DistSql::ShowRules { table, database } => {
                let root =
                    export_database(&self.cluster.settings.files, &self.database_name(database)?);
                let mut rows = describe_table_rules(&root);
                // The first column is the table name.
                rows.retain(|row| {
                    table
                        .as_ref()
                        .is_none_or(|table| table.eq_ignore_ascii_case(&row[0]))
                });
                self.send_strings(&TABLE_RULE_COLUMNS, rows).await
            }
            DistSql::Refresh => {
                self.run_change(async move { live.refresh_schema().await })
                    .await
            }
            DistSql::Change(change) => {
                // The verification of the rows would wait for the session's own locks.
                if self.has_table_locks() {
                    let text =
                        "Can't execute the given command because you have active locked tables";
                    return Err(ServerError::new(1192, b"HY000", text).into());
                }
                let database = self.database_name(None)?;
                self.commit_or_report().await?;
                self.run_change(async move { live.apply_rule_change(&database, &change).await })
                    .await
            }
        }
    }

    /// Returns the configured name of the database of a `FROM` clause, or of the default database.
    fn database_name(&self, name: Option<String>) -> Result<String, ServerError> {
        let database = match name {
            Some(name) => self.cluster.open_database(&self.user, name.as_bytes())?,
            None => self
                .selected
                .clone()
                .ok_or_else(|| ServerError::new(1046, b"3D000", "No database selected"))?,
        };
        Ok(database.name.clone())
    }

    fn preview_routes(&mut self, sql: &[u8]) -> Result<Vec<Vec<Vec<u8>>>, CommandError> {
        self.choose_database(sql)?;
        let stored = self.apply_column_rules(sql, &[])?;
        let plan = self
            .plan_statement(&stored.sql, &[])
            .map_err(|mut rejection| {
                if rejection.number == 1235 {
                    rejection.remedy =
                        "If it is a query that runs on temporary tables, EXPLAIN shows its steps"
                            .into();
                }
                rejection
            })?;

        let Plan {
            action: Action::Run { parts, .. },
            access,
            ..
        } = plan
        else {
            return Ok(Vec::new());
        };

        let sources = self.sources_for(&parts, access)?;
        let names = sources
            .into_iter()
            .map(|source| self.cluster.settings.sources[source].name.clone());
        Ok(names
            .zip(parts)
            .map(|(name, part)| vec![name.into_bytes(), part.sql])
            .collect())
    }

    async fn send_strings(
        &mut self,
        columns: &[&str],
        rows: Vec<Vec<impl Into<Vec<u8>>>>,
    ) -> Result<(), CommandError> {
        let columns: Vec<_> = columns.iter().map(|name| (*name, false)).collect();
        let rows: Vec<Vec<_>> = rows
            .into_iter()
            .map(|row| row.into_iter().map(|text| Some(text.into())).collect())
            .collect();

        self.client
            .write_table(&columns, &rows, Format::Text)
            .await?;
        self.finish_response(ResponseEnd::Rows, OkPacket::default());
        Ok(())
    }

    /// Runs a change in the background, where it completes even if the client disconnects.
    async fn run_change(
        &mut self,
        change: impl Future<Output = Result<(), StartError>> + Send + 'static,
    ) -> Result<(), CommandError> {
        match self
            .live
            .runtime
            .spawn(change)
            .await
            .map_err(std::io::Error::other)?
        {
            Ok(()) => {
                self.finish_response(ResponseEnd::Ok, OkPacket::default());
                Ok(())
            }
            Err(StartError::Change(ChangeError::Statement(rejection))) => Err(rejection.into()),
            Err(error) => Err(ServerError::new(CHANGE_FAILED, b"HY000", error.to_string()).into()),
        }
    }
}
