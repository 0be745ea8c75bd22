//! Bulk execution of a prepared statement. Each parameter row is routed to its shard, and the batch
//! is atomic.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use diwan_mysql::{Bulk, Done, ServerError, read_statement};
use diwan_sharding::{Access, Action, Merge};

use super::client::Ending;
use super::cursor::Cursor;
use super::prepared::wrong_arguments;
use super::write::sum;
use super::{CommandError, Session};

const SAVEPOINT: &[u8] = b"diwan_bulk";
/// Maximum number of warnings kept, as with MariaDB's `max_error_count`.
const NOTES_MAX: usize = 64;

impl Session {
    /// Handles `COM_STMT_BULK_EXECUTE`.
    pub(super) async fn execute_bulk(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let id = read_statement(payload)?;
        let statement = self.prepared.get(id)?;
        let bulk = Bulk::read(payload, statement.long.len(), &statement.types);
        let bulk = bulk.map_err(wrong_arguments)?;
        statement.types.clone_from(&bulk.types);
        let sql = statement.sql.clone();
        self.bind(id, &sql)?;
        self.visible.begin(Some(&sql));
        self.forget_notes();
        let is_own = self.transaction.is_none() && self.commits_itself;
        if is_own {
            self.begin(false, false)
        } else {
            self.save(SAVEPOINT).await?
        }
        self.cluster.counters.statements.fetch_add(1, Relaxed);
        let previous = self.collect();
        let answered = self.run_rows(&sql, bulk).await;
        let returned = self.collected(previous).await;
        match answered.and_then(|done| Ok((done, returned?))) {
            Ok((done, returned)) => {
                if is_own {
                    self.commit_or_tell().await?
                } else {
                    self.back_to(SAVEPOINT, true).await?
                }
                self.finish_bulk(done, returned).await
            }
            Err(trouble) => {
                if is_own {
                    self.roll_back().await;
                } else if self.transaction.is_some() {
                    self.back_to(SAVEPOINT, false).await?;
                }
                Err(trouble)
            }
        }
    }

    /// Acquires all connections that the batch needs, in data source order. In row order, two
    /// sessions could deadlock, each holding the last connection that the other needs.
    async fn take_all(&mut self, sql: &[u8], mut bulk: Bulk<'_>) -> Result<(), CommandError> {
        let mut sources = BTreeSet::new();
        let source_count = self.database.primaries().len();
        while sources.len() < source_count
            && let Some(row) = bulk.row().map_err(wrong_arguments)?
        {
            let stored = self.protect(sql, &row)?;
            // A write that needs a read first may reach any data source.
            let Ok(plan) = self.plan(&stored.sql, &stored.parameters) else {
                sources.extend(self.database.primaries());
                break;
            };
            let (Access::Write, Action::Run { parts, .. }) = (plan.access, plan.action) else {
                let text = "This command is not supported in the prepared statement protocol yet";
                return Err(ServerError::new(1295, b"HY000", text).into());
            };
            sources.extend(self.sources(&parts, Access::Write)?);
            tokio::task::coop::consume_budget().await;
        }
        let lanes = self.lanes(&Vec::from_iter(sources)).await?;
        self.put_back(lanes);
        Ok(())
    }

    async fn run_rows(&mut self, sql: &[u8], mut bulk: Bulk<'_>) -> Result<Done, CommandError> {
        self.take_all(sql, bulk.clone()).await?;
        let (mut total, before) = (None, self.context.last_insert_id);
        let mut first_key = None;
        while let Some(row) = bulk.row().map_err(wrong_arguments)? {
            let stored = self.protect(sql, &row)?;
            let plan = self.plan(&stored.sql, &stored.parameters);
            let outcome = self
                .run_or_federate(plan, &stored.sql, Some(&stored.parameters))
                .await;
            let (_, done) = self.hide_values(&stored, outcome)?;
            total = Some(sum(total.into_iter().chain([done]), &Merge::Sum));
            self.notes.truncate(NOTES_MAX);
            first_key =
                first_key.or(Some(self.context.last_insert_id).filter(|key| *key != before));
        }
        self.context.last_insert_id = first_key.unwrap_or(before);
        Ok(total.unwrap_or_default())
    }

    /// Sends the response to a bulk execution. `returned` holds the rows of a `RETURNING` clause.
    async fn finish_bulk(
        &mut self,
        done: Done,
        mut returned: Box<Cursor>,
    ) -> Result<(), CommandError> {
        if returned.columns.is_empty() {
            self.finish(Ending::Ok, done);
            return Ok(());
        }
        self.client.columns(&returned.columns).await?;
        while let Some(row) = returned.next().await? {
            self.client.row(&row).await?;
        }
        self.finish(Ending::Rows, done);
        Ok(())
    }
}
