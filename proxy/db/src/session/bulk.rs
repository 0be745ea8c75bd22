//! Bulk execution of a prepared statement. Each parameter row is routed to its shard, and the batch
//! is atomic.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use diwan_proxy_sharding::{Access, Action, Merge};
use diwan_wire_mysql::{BulkExecute, OkPacket, ServerError, read_statement_id};

use super::client::ResponseEnd;
use super::cursor::Cursor;
use super::prepared::invalid_arguments_error;
use super::write::sum_ok_packets;
use super::{CommandError, Session};

const SAVEPOINT: &[u8] = b"diwan_bulk";
/// Maximum number of warnings kept, as with MariaDB's `max_error_count`.
const WARNINGS_MAX: usize = 64;

impl Session {
    /// Handles `COM_STMT_BULK_EXECUTE`.
    pub(super) async fn execute_bulk(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let id = read_statement_id(payload)?;
        let statement = self.prepared.get(id)?;
        let bulk = BulkExecute::read(payload, statement.long_data.len(), &statement.types)
            .map_err(invalid_arguments_error)?;
        statement.types.clone_from(&bulk.types);

        let sql = statement.sql.clone();
        self.bind_statement(id, &sql)?;
        self.handle.begin_activity(Some(&sql));
        self.clear_diagnostics();

        // All rows succeed or fail together: in a transaction of their own, or under a savepoint in
        // the client's transaction.
        let is_implicit = self.transaction.is_none() && self.is_autocommit;
        if is_implicit {
            self.begin_transaction(false, false)
        } else {
            self.create_savepoint(SAVEPOINT).await?
        }

        self.cluster.counters.statements.fetch_add(1, Relaxed);
        // Collect the result rows of all executions, so that the client gets one response.
        let previous_sink = self.start_collecting();
        let outcome = self.run_rows(&sql, bulk).await;
        let returned_rows = self.finish_collecting(previous_sink).await;

        match outcome.and_then(|done| Ok((done, returned_rows?))) {
            Ok((done, returned_rows)) => {
                if is_implicit {
                    self.commit_or_report().await?
                } else {
                    self.rollback_or_release_savepoint(SAVEPOINT, true).await?
                }
                self.finish_bulk(done, returned_rows).await
            }
            Err(error) => {
                if is_implicit {
                    self.roll_back().await;
                } else if self.transaction.is_some() {
                    self.rollback_or_release_savepoint(SAVEPOINT, false).await?;
                }
                Err(error)
            }
        }
    }

    /// Acquires all connections that the batch needs, in data source order. In row order, two
    /// sessions could deadlock, each holding the last connection that the other needs.
    async fn acquire_batch_connections(
        &mut self,
        sql: &[u8],
        mut bulk: BulkExecute<'_>,
    ) -> Result<(), CommandError> {
        let mut sources = BTreeSet::new();
        let source_count = self.database.primaries().len();
        while sources.len() < source_count
            && let Some(row) = bulk.next_row().map_err(invalid_arguments_error)?
        {
            let stored = self.apply_column_rules(sql, &row)?;
            // A write that needs a read first may reach any data source.
            let Ok(plan) = self.plan_statement(&stored.sql, &stored.parameters) else {
                sources.extend(self.database.primaries());
                break;
            };
            let (Access::Write, Action::Run { parts, .. }) = (plan.access, plan.action) else {
                let text = "This command is not supported in the prepared statement protocol yet";
                return Err(ServerError::new(1295, b"HY000", text).into());
            };
            sources.extend(self.sources_for(&parts, Access::Write)?);
            tokio::task::coop::consume_budget().await;
        }

        let lanes = self.acquire_lanes(&Vec::from_iter(sources)).await?;
        self.return_lanes(lanes);
        Ok(())
    }

    async fn run_rows(
        &mut self,
        sql: &[u8],
        mut bulk: BulkExecute<'_>,
    ) -> Result<OkPacket, CommandError> {
        self.acquire_batch_connections(sql, bulk.clone()).await?;
        let mut total = None;
        let before = self.context.last_insert_id;
        let mut first_key = None;

        while let Some(row) = bulk.next_row().map_err(invalid_arguments_error)? {
            let stored = self.apply_column_rules(sql, &row)?;
            let plan = self.plan_statement(&stored.sql, &stored.parameters);
            let outcome = self
                .run_or_federate(plan, &stored.sql, Some(&stored.parameters))
                .await;
            let (_, done) = self.hide_values(&stored, outcome)?;
            total = Some(sum_ok_packets(total.into_iter().chain([done]), &Merge::Sum));
            self.diagnostics.truncate(WARNINGS_MAX);
            first_key =
                first_key.or(Some(self.context.last_insert_id).filter(|key| *key != before));
        }

        self.context.last_insert_id = first_key.unwrap_or(before);
        Ok(total.unwrap_or_default())
    }

    /// Sends the response to a bulk execution. `returned` holds the rows of a `RETURNING` clause.
    async fn finish_bulk(
        &mut self,
        done: OkPacket,
        mut returned: Box<Cursor>,
    ) -> Result<(), CommandError> {
        if returned.columns.is_empty() {
            self.finish_response(ResponseEnd::Ok, done);
            return Ok(());
        }

        self.client.write_columns(&returned.columns).await?;
        while let Some(row) = returned.next().await? {
            self.client.write_row(&row).await?;
        }
        self.finish_response(ResponseEnd::Rows, done);
        Ok(())
    }
}
