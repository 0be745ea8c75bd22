//! The check that `CREATE TABLE IF NOT EXISTS` gives new shards the columns of the existing ones.

use diwan_wire_mysql::ServerError;

use super::databases::contains_name;
use super::{CommandError, Session};
use crate::backend::BackendError;

type Rows = Vec<Vec<Option<Vec<u8>>>>;

/// The shards that a statement is about to add to an existing table.
#[derive(Default)]
pub(super) struct NewShards<'a> {
    /// The data source and the quoted name of each.
    tables: Vec<(usize, &'a str)>,
    /// The columns of each existing shard.
    existing: Vec<Rows>,
}

impl Session {
    /// Runs a statement, and returns `None` if the server rejects it.
    async fn optional_rows(
        &mut self,
        source: usize,
        sql: String,
    ) -> Result<Option<Rows>, CommandError> {
        let mut held = self.acquire_connection(source).await?;
        let outcome = match held.backend.query_rows(sql.as_bytes()).await {
            Err(BackendError::Server(_)) => Ok(None),
            outcome => outcome.map(Some),
        };
        self.hold_and_check(held, outcome).await
    }

    /// Returns the name, type, collation, nullability and default of each column of a table.
    async fn query_table_columns(
        &mut self,
        source: usize,
        table: &str,
    ) -> Result<Option<Rows>, CommandError> {
        let rows = self
            .optional_rows(source, format!("SHOW FULL COLUMNS FROM {table}"))
            .await?;
        let essentials = |row: &Vec<_>| {
            [0, 1, 2, 3, 5]
                .map(|index| row.get(index).cloned().flatten())
                .to_vec()
        };
        Ok(rows.map(|rows| rows.iter().map(essentials).collect()))
    }

    pub(super) async fn find_new_shards<'a>(
        &mut self,
        sql: &[u8],
        sources: &[usize],
        tables: &'a [String],
    ) -> Result<NewShards<'a>, CommandError> {
        let mut shards = NewShards::default();
        if !contains_name(sql, "CREATE") || !contains_name(sql, "EXISTS") {
            return Ok(shards);
        }

        // Connections are acquired in data source order, so that sessions cannot deadlock.
        let lanes = self.acquire_lanes(sources).await?;
        self.return_lanes(lanes);

        for (source, table) in sources.iter().zip(tables) {
            match self.query_table_columns(*source, table).await? {
                Some(columns) => shards.existing.push(columns),
                None => shards.tables.push((*source, table)),
            }
        }
        Ok(shards)
    }

    /// Fails if a new shard is unlike the existing ones, and drops it again if it is still empty.
    pub(super) async fn verify_new_shards(
        &mut self,
        shards: NewShards<'_>,
    ) -> Result<(), CommandError> {
        if shards.existing.is_empty() {
            return Ok(());
        }

        let mut outcome = Ok(());
        for (source, table) in shards.tables {
            if self
                .query_table_columns(source, table)
                .await?
                .is_none_or(|columns| shards.existing.contains(&columns))
            {
                continue;
            }

            // The lock prevents an insert between the check and the removal.
            let is_locked = self
                .optional_rows(source, format!("LOCK TABLES {table} WRITE"))
                .await?
                .is_some();
            let rows = self
                .optional_rows(source, format!("SELECT 1 FROM {table} LIMIT 1"))
                .await?;
            if is_locked && rows.is_some_and(|rows| rows.is_empty()) {
                self.optional_rows(source, format!("DROP TABLE {table}"))
                    .await?;
            }
            self.optional_rows(source, "UNLOCK TABLES".into()).await?;

            let text = "the new shards would not have the columns of the existing ones. Use the definition that SHOW CREATE TABLE returns";
            outcome = Err(ServerError::new(1235, b"42000", text).into());
        }
        outcome
    }
}
