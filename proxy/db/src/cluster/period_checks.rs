//! The inspection of the tables of periods that exist on the servers, but not yet in the rules.
//!
//! A table with rows is always added, because an earlier run has stored them. An empty one is added
//! only if it has its template's definition, because it may have missed DDL.

use diwan_proxy_sharding::{NewTable, PeriodPlan, TableState, TableStates};

use super::{Cluster, Database};
use crate::backend::BackendError;
use crate::session::quote_identifier;

/// The fields of `SHOW FULL COLUMNS`: name, type, collation, nullability, default and extra.
const COLUMN_FIELDS: [usize; 6] = [0, 1, 2, 3, 5, 6];
/// The fields of `SHOW INDEX`: uniqueness, position, column and prefix length.
const INDEX_FIELDS: [usize; 4] = [1, 3, 4, 7];

type Row = Vec<Option<Vec<u8>>>;

/// The parts of a definition that a copy keeps. A server may rewrite the text of a copy, and the
/// names of indexes and constraints differ between periods.
#[derive(PartialEq)]
struct Definition {
    columns: Vec<Row>,
    index_parts: Vec<Row>,
    constraint_count: usize,
}

fn select_fields(rows: &[Row], fields: &[usize]) -> Vec<Row> {
    let select = |row: &Row| {
        fields
            .iter()
            .map(|field| row.get(*field)?.clone())
            .collect()
    };
    rows.iter().map(select).collect()
}

fn quoted(table: &str) -> String {
    String::from_utf8_lossy(&quote_identifier(table.as_bytes())).into_owned()
}

impl Cluster {
    /// Returns the plans of a database's tables with `createAhead`, or none if a server fails.
    pub(super) async fn inspect_periods(&self, database: &Database, now: &str) -> Vec<PeriodPlan> {
        let mut states = TableStates::new();
        for plan in database.planner.period_plans(now, &states) {
            let mut is_in_use = false;
            let tables = plan.pending.into_iter().rev();
            for table in tables.filter(|table| table.state == TableState::Unchecked) {
                let state = if is_in_use {
                    Ok(TableState::InUse)
                } else {
                    self.inspect_table(database, &table).await
                };
                match state {
                    Ok(state) => {
                        is_in_use = state == TableState::InUse;
                        states.insert((table.source, table.name), state);
                    }
                    Err(error) => {
                        tracing::warn!(table = %table.name, %error, "cannot inspect the table of a period");
                        return Vec::new();
                    }
                }
            }
        }
        database.planner.period_plans(now, &states)
    }

    async fn inspect_table(
        &self,
        database: &Database,
        table: &NewTable,
    ) -> Result<TableState, BackendError> {
        let source = database.primary(&table.source)?;
        let sql = format!("SELECT 1 FROM {} LIMIT 1", quoted(&table.name));
        let [rows] = self.query_catalog(source, 0, [&sql]).await?;
        if !rows.is_empty() {
            return Ok(TableState::InUse);
        }

        let definition = self.query_definition(source, &table.name).await?;
        if definition == self.query_definition(source, &table.template).await? {
            Ok(TableState::Ready)
        } else {
            Ok(TableState::Different)
        }
    }

    async fn query_definition(
        &self,
        source: usize,
        table: &str,
    ) -> Result<Definition, BackendError> {
        let queries = ["FULL COLUMNS FROM", "INDEX FROM", "CREATE TABLE"]
            .map(|subject| format!("SHOW {subject} {}", quoted(table)));
        let queries = queries.each_ref().map(String::as_str);
        let [columns, indexes, created] = self.query_catalog(source, 0, queries).await?;

        let mut index_parts = select_fields(&indexes, &INDEX_FIELDS);
        index_parts.sort();
        let text = created.first().and_then(|row| row.get(1)?.as_deref());
        let lines = text.unwrap_or_default().split(|byte| *byte == b'\n');
        Ok(Definition {
            columns: select_fields(&columns, &COLUMN_FIELDS),
            index_parts,
            constraint_count: lines
                .filter(|line| line.starts_with(b"  CONSTRAINT "))
                .count(),
        })
    }
}
