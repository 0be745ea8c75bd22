//! The creation of the physical tables of future periods, and the time for which the existing ones
//! last.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_proxy_sharding::{NewTable, PeriodOutlook, TableState, TableStates};
use diwan_wire_mysql::ServerError;

use super::{Cluster, Database};
use crate::Settings;
use crate::backend::{BackendError, concat_bytes};
use crate::session::quote_identifier;

/// The state of a table with periods.
#[derive(Clone, Debug)]
pub(crate) struct PeriodStatus {
    /// The logical table, as `DATABASE.TABLE`.
    pub(crate) table: String,
    pub(crate) outlook: PeriodOutlook,
    /// The reason why `createAhead` cannot add a period.
    pub(crate) obstacle: Option<String>,
}

/// The result of one attempt to create the tables of a table with `createAhead`.
pub(crate) struct PeriodProgress {
    pub(crate) table: String,
    /// The start of the last period whose tables are complete.
    pub(crate) ready_until: String,
    pub(crate) obstacle: Option<String>,
}

/// Returns the name under which a table's periods are stored and reported.
pub(crate) fn period_key(database: &str, table: &str) -> String {
    format!("{database}.{table}").to_lowercase()
}

impl PeriodStatus {
    pub(crate) fn warning(&self) -> Option<String> {
        let remedy = match &self.obstacle {
            Some(obstacle) => obstacle,
            None if self.outlook.is_running_out => {
                "add tables and data nodes or set createAhead, and check datetime-upper"
            }
            None => return None,
        };
        let table = &self.table;
        let end = &self.outlook.end;
        Some(format!(
            "{table} has no table for rows from {end}: {remedy}"
        ))
    }
}

/// Returns the statement that creates `table`, from the `SHOW CREATE TABLE` of its template.
///
/// `CREATE TABLE .. LIKE` would omit the foreign keys. The names of constraints contain that of
/// their table, and a foreign key refers to the same period of a bound table.
fn definition_for(table: &NewTable, template_definition: &str) -> String {
    let NewTable {
        suffix,
        template_suffix,
        ..
    } = table;

    let lines = template_definition.lines().skip(1).map(|line| {
        if !line.trim_start().starts_with("CONSTRAINT ") {
            return line.to_owned();
        }
        let (name, body) = line.split_at(line.find(" CHECK (").unwrap_or(line.len()));
        let renamed = name
            .replace(&*table.template, &table.name)
            .replace(&format!("{template_suffix}` ("), &format!("{suffix}` ("));
        renamed + body
    });

    let name = String::from_utf8_lossy(&quote_identifier(table.name.as_bytes())).into_owned();
    let start = format!("CREATE TABLE IF NOT EXISTS {name} (");
    lines.fold(start, |sql, line| sql + "\n" + &line)
}

impl Cluster {
    pub(crate) fn databases_with_periods(&self) -> impl Iterator<Item = &Arc<Database>> {
        let databases = self.databases.iter().zip(&self.settings.databases);
        databases.filter_map(|(database, config)| config.rules.has_periods().then_some(database))
    }

    /// Returns the local time of a database's first reachable server.
    async fn local_time(&self, database: &Database) -> Option<String> {
        let mut primaries = database.primaries().into_iter();
        let source = primaries.find(|source| !self.health[*source].is_down())?;
        let [rows] = self.query_catalog(source, 0, ["SELECT NOW()"]).await.ok()?;
        String::from_utf8(rows.into_iter().flatten().next()??).ok()
    }

    /// Returns the settings with the periods that `createAhead` has already created.
    pub(super) async fn settings_with_stored_periods(&self) -> Settings {
        let mut settings = self.settings.clone();
        for (database, config) in self.databases.iter().zip(&mut settings.databases) {
            let now = self.local_time(database).await.unwrap_or_default();
            let plans = self.inspect_periods(database, &now).await;
            config.rules.extend_periods(|table| {
                let plan = plans.iter().find(|plan| plan.table == table)?;
                Some(&plan.ready_until)
            });
        }
        settings
    }

    /// Creates the missing tables of the periods that `createAhead` requires.
    pub(crate) async fn create_period_tables(&self, database: &Database) -> Vec<PeriodProgress> {
        let Some(now) = self.local_time(database).await else {
            return Vec::new();
        };
        let unchecked = database.planner.period_plans(&now, &TableStates::new());
        let mut errors = BTreeMap::new();

        // DDL that is in progress may not have changed the template yet, or may be dropping it.
        if unchecked.iter().any(|plan| !plan.pending.is_empty())
            && self.read_schemas(&database.primaries(), 0).await
            && database.unfinished_ddl_count() == 0
        {
            let plans = self.inspect_periods(database, &now).await;
            let pending = plans.into_iter().flat_map(|plan| plan.pending);
            for table in pending.filter(|table| table.state == TableState::Missing) {
                if let Err(error) = self.create_table(database, &table).await {
                    errors.insert((table.source, table.name), error);
                }
            }
            self.read_schemas(&database.primaries(), 0).await;
        }

        let describe = |table: &NewTable| {
            let NewTable {
                source,
                name,
                template,
                ..
            } = table;
            match (table.state, errors.get(&(source.clone(), name.clone()))) {
                (TableState::Different, _) => {
                    format!("{source}.{name} is empty and differs from {template}; drop it")
                }
                (_, Some(error)) => format!("cannot create {source}.{name}: {error}"),
                (_, None) => format!("{source}.{name} waits for unfinished DDL or for a server"),
            }
        };
        self.inspect_periods(database, &now)
            .await
            .into_iter()
            .map(|plan| PeriodProgress {
                obstacle: plan.pending.first().map(describe),
                table: plan.table,
                ready_until: plan.ready_until,
            })
            .collect()
    }

    async fn create_table(
        &self,
        database: &Database,
        table: &NewTable,
    ) -> Result<(), BackendError> {
        let source = database.primary(&table.source)?;
        if !self.health[source].accepts_writes() {
            return Err(BackendError::Unavailable {
                name: table.source.clone(),
                reason: "it does not accept writes".into(),
            });
        }

        // In the default mode, the definition has all options and quotes names with backticks. A
        // foreign key may refer to a table that is created next.
        let mut backend = self.connect(source).await?;
        let setup = "SET NAMES utf8mb4, sql_mode = 'NO_ENGINE_SUBSTITUTION', \
            sql_quote_show_create = 1, foreign_key_checks = 0, lock_wait_timeout = 5";
        backend.run_control(&[setup]).await?;

        let template = quote_identifier(table.template.as_bytes());
        let sql = concat_bytes(&[b"SHOW CREATE TABLE ", &template]);
        let column = backend.query_column(&sql, "Create Table").await?;
        let definition = String::from_utf8(column.flatten().unwrap_or_default()).map_err(|_| {
            let text = "its template has a binary default value; create it on the server";
            ServerError::new(1105, b"HY000", text)
        })?;
        let sql = definition_for(table, &definition);
        backend.run_control(&[sql]).await?;

        tracing::info!(database = %table.source, table = %table.name, "created the table of a period");
        backend.quit().await;
        Ok(())
    }

    /// Records for how long the tables with periods last, and logs the warnings that are new.
    pub(crate) async fn update_period_statuses(&self, mut obstacles: BTreeMap<String, String>) {
        let mut statuses = Vec::new();
        for database in self.databases_with_periods() {
            let Some(now) = self.local_time(database).await else {
                return;
            };
            for outlook in database.planner.period_outlooks(&now) {
                let table = period_key(&database.name, &outlook.table);
                statuses.push(PeriodStatus {
                    obstacle: obstacles.remove(&table),
                    table,
                    outlook,
                });
            }
        }

        let mut known = self.periods.lock();
        for warning in statuses.iter().filter_map(PeriodStatus::warning) {
            if known
                .iter()
                .all(|status| status.warning().as_ref() != Some(&warning))
            {
                tracing::warn!("{warning}");
            }
        }
        *known = statuses;
    }
}
