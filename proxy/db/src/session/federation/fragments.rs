//! Reading of a federation's fragments from the shards.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_proxy_sharding::{CatalogRead, CatalogRows, Federation, FragmentRows, JoinKeys, Part};
use diwan_wire_mysql::ServerError;

use super::{FederationError, LogicalStatement, ScratchConnection};
use crate::backend::Variables;
use crate::cluster::Database;
use crate::session::client::RowSink;
use crate::session::{CommandError, Session};

/// Number of join keys in one query for a fragment.
const BATCH_KEYS: usize = 10_000;

const USE_UTC: &str = "SET @diwan_zone = @@time_zone, time_zone = '+00:00'";
const RESTORE_TIME_ZONE: &str = "SET time_zone = @diwan_zone";

/// One query on `information_schema`: its logical database, its index among the queries of that
/// database, and its data source.
type CatalogPart = (Arc<Database>, usize, usize, Part);

/// Returns whether a collation belongs to utf8mb4. Source: information_schema.COLLATIONS of MySQL 8
fn is_utf8mb4(collation: u8) -> bool {
    matches!(collation, 45 | 46 | 224..=247 | 255)
}

impl Session {
    /// Fills the temporary tables. Meanwhile, the shards send text as utf8mb4, which can represent
    /// the values of every column.
    pub(super) async fn load_fragments(
        &mut self,
        scratch: Box<ScratchConnection>,
        federation: &Federation,
        statement: &LogicalStatement,
    ) -> Result<Box<ScratchConnection>, FederationError> {
        let original = self.use_utf8_results();
        let outcome = self
            .load_each_fragment(scratch, federation, statement)
            .await;
        self.variables = original;
        outcome
    }

    /// Makes the servers send text as utf8mb4, and returns the variables to restore afterwards.
    pub(super) fn use_utf8_results(&mut self) -> Arc<Variables> {
        const RESULTS: &str = "character_set_results";
        let mut original = self.variables.clone();
        let current = original.system_literal(RESULTS).map(<[u8]>::to_vec);
        if current
            .as_ref()
            .map_or(!is_utf8mb4(self.kind.charset), |name| name != b"'utf8mb4'")
        {
            self.variables = Arc::new(original.with_system(RESULTS, "'utf8mb4'"));
            // MariaDB accepts the ID of a collation only if it is the default of its character set.
            let login_value = match original.system_literal("character_set_client") {
                None if self.cluster.dialect.is_mariadb => "@@character_set_client".to_owned(),
                _ => self.kind.charset.to_string(),
            };
            // With an explicit value, a connection can return to it inside a transaction.
            original = Arc::new(
                original.with_system(RESULTS, current.unwrap_or_else(|| login_value.into_bytes())),
            );
        }
        original
    }

    /// Fills the temporary tables of a federation on `scratch`, in the order of its fragments, and
    /// returns that connection.
    async fn load_each_fragment(
        &mut self,
        mut scratch: Box<ScratchConnection>,
        federation: &Federation,
        statement: &LogicalStatement,
    ) -> Result<Box<ScratchConnection>, FederationError> {
        for fragment in &federation.fragments {
            scratch.begin_table(fragment);
            match &fragment.rows {
                FragmentRows::Subquery(query) => {
                    scratch = self.copy_rows(scratch, &statement.derived(query)).await?;
                    scratch.check_local_times(&fragment.table).await?;
                }
                FragmentRows::Table {
                    query,
                    keys,
                    page,
                    has_timestamps,
                    ..
                } => {
                    // If a join restricts the rows, they are read with one query per batch of keys.
                    let conditions = key_conditions(&mut scratch, keys.as_ref()).await?;
                    // The query returns TIMESTAMP values in UTC, so they must also be inserted in
                    // UTC.
                    if *has_timestamps {
                        scratch.configure(USE_UTC).await?;
                    }

                    for condition in conditions {
                        // One more row than the budget allows is enough to exceed it.
                        let limit = format!(" LIMIT {}", scratch.rows_left().saturating_add(1));
                        let mut batch = statement.derived(query);
                        batch.sql.extend(condition.bytes());
                        batch
                            .sql
                            .extend(page.as_deref().unwrap_or(limit.as_bytes()));
                        scratch = self.copy_rows(scratch, &batch).await?;
                    }

                    if *has_timestamps {
                        scratch.configure(RESTORE_TIME_ZONE).await?;
                    }
                }
                FragmentRows::Catalog(read) => {
                    for row in self.read_catalog(read).await?.into_rows() {
                        scratch.push_texts(&row).await;
                    }
                    self.finish_rows(&mut scratch).await?;
                }
            }
        }
        Ok(scratch)
    }

    /// Runs a query and inserts its rows into the current temporary table.
    async fn copy_rows(
        &mut self,
        scratch: Box<ScratchConnection>,
        query: &LogicalStatement,
    ) -> Result<Box<ScratchConnection>, FederationError> {
        let plan = self.plan_inner(query)?;

        let previous = self.client.sink.replace(RowSink::Table(scratch));
        // The binary protocol has the exact values of FLOAT columns.
        let outcome = self
            .run_plan(plan, &query.sql, Some(&query.parameters))
            .await;
        let Some(RowSink::Table(mut scratch)) = std::mem::replace(&mut self.client.sink, previous)
        else {
            return Err(ServerError::new(1105, b"HY000", "the temporary table was lost").into());
        };

        match outcome {
            // The merge was rejected or needed too much memory, or a column no longer exists.
            Err(CommandError::Recoverable(error)) if [1235, 1038, 1054].contains(&error.number) => {
                return Err(FederationError::Plan(error));
            }
            outcome => outcome?,
        };

        self.finish_rows(&mut scratch).await?;
        Ok(scratch)
    }

    async fn finish_rows(
        &mut self,
        scratch: &mut ScratchConnection,
    ) -> Result<(), FederationError> {
        let outcome = scratch.finish_rows().await;
        let counters = &self.cluster.counters;
        let copied_rows = scratch.take_new_rows();
        self.work.copied_rows += copied_rows;
        counters.copied_rows.fetch_add(copied_rows, Relaxed);
        counters
            .over_budget
            .fetch_add(scratch.is_over_budget().into(), Relaxed);
        outcome
    }

    /// Returns the queries that read a view of `information_schema` for the user's databases.
    pub(super) fn catalog_parts(
        &self,
        read: &CatalogRead,
    ) -> Result<Vec<CatalogPart>, ServerError> {
        let mut collected = Vec::new();
        for database in self.cluster.databases_of(&self.user) {
            for (index, part) in database.planner.catalog_parts(read).into_iter().enumerate() {
                collected.push((
                    database.clone(),
                    index,
                    database.primary(&part.source)?,
                    part,
                ));
            }
        }
        Ok(collected)
    }

    async fn read_catalog(&mut self, read: &CatalogRead) -> Result<CatalogRows, CommandError> {
        let mut collected = CatalogRows::default();
        for (database, index, source, part) in self.catalog_parts(read)? {
            let mut held = self.acquire_connection(source).await?;
            let add = |columns: &[String], row| {
                database
                    .planner
                    .add_catalog_row(read, index, columns, row, &mut collected)
            };
            let outcome = held.backend.for_each_row(&part.sql, add).await;
            self.hold_and_check(held, outcome).await?;
        }
        Ok(collected)
    }
}

/// Returns the condition to add to each of a fragment's queries. Without usable join keys,
/// there is one empty condition.
async fn key_conditions(
    scratch: &mut ScratchConnection,
    keys: Option<&JoinKeys>,
) -> Result<Vec<String>, FederationError> {
    let Some(keys) = keys else {
        return Ok(vec![String::new()]);
    };
    Ok(
        match scratch
            .query_literals(&keys.query)
            .await
            .map_err(|error| error.to_client_error())?
        {
            Some(values) => values
                .chunks(BATCH_KEYS)
                .map(|batch| format!(" AND {} IN ({})", keys.column, batch.join(", ")))
                .collect(),
            None => vec![String::new()],
        },
    )
}
