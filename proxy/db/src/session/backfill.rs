//! Execution of `BACKFILL ENCRYPTED COLUMNS`, in short transactions on one shard at a time.

use diwan_proxy_sharding::{Backfill, Column, Plan, Value};
use diwan_wire_mysql::{ColumnType, OkPacket, Parameter, ServerError, read_binary_row};

use super::client::ResponseEnd;
use super::parameters::{UNSIGNED, parameter_to_value};
use super::{CommandError, Session};

/// Maximum number of consecutive batches that change no row. Concurrent writes can cause one.
const STALLS_MAX: u32 = 3;

/// Returns the last value of a row as a string.
fn last_text(row: &[Parameter]) -> String {
    match row.last().map(parameter_to_value) {
        Some(Value::Text(text)) => String::from_utf8_lossy(&text).into_owned(),
        _ => String::new(),
    }
}

impl Session {
    /// Encrypts all pending values, and reports their number as the affected rows.
    pub(super) async fn run_backfill(
        &mut self,
        backfills: Vec<Backfill>,
    ) -> Result<(), CommandError> {
        if !self.user.is_admin {
            return Err(ServerError::new(
                1227,
                b"42000",
                "Access denied; BACKFILL requires an admin user",
            )
            .into());
        }

        self.clear_diagnostics();
        self.commit_or_report().await?;

        let mut done = OkPacket::default();
        for backfill in backfills {
            let outcome = self.backfill_table(backfill).await;
            self.roll_back().await;
            self.release_connections();
            done.affected_rows += outcome?;
        }

        self.finish_response(ResponseEnd::Ok, done);
        Ok(())
    }

    async fn backfill_table(&mut self, mut backfill: Backfill) -> Result<u64, CommandError> {
        backfill.primary_key = self.column_names(backfill.primary_key_query()).await?;
        backfill.timestamps = self.column_names(backfill.timestamps_query()).await?;

        let mut total = 0;
        let mut stalls = 0;
        let mut last_row = Vec::new();
        while stalls < STALLS_MAX {
            // The last query starts at the first row again, so it proves that none is pending.
            let continues = !last_row.is_empty();
            let mut rows = self
                .binary_rows(backfill.batch_query(continues)?, &last_row)
                .await?;
            if rows.is_empty() && !continues {
                return Ok(total);
            }

            let changed = self.encrypt_batch(&backfill, &rows).await?;
            total += changed;
            stalls = if changed == 0 { stalls + 1 } else { 0 };
            last_row = rows.pop().unwrap_or_default();
        }

        let text = "BACKFILL cannot change some rows. Use SET NAMES utf8mb4, and check the table's triggers";
        Err(ServerError::new(1105, b"HY000", text).into())
    }

    async fn encrypt_batch(
        &mut self,
        backfill: &Backfill,
        rows: &[Vec<Parameter>],
    ) -> Result<u64, CommandError> {
        if self.transaction.is_none() {
            self.begin_transaction(false, false);
        }

        let mut changed = 0;
        for row in rows {
            let plan = backfill.update(&self.database.planner, &last_text(row))?;
            let (_, done) = self.run_plan(plan, b"", Some(row)).await?;
            changed += done.affected_rows;
        }

        self.commit_or_report().await?;
        Ok(changed)
    }

    async fn column_names(&mut self, query: Plan) -> Result<Vec<String>, CommandError> {
        let rows = self.binary_rows(query, &[]).await?;
        Ok(rows.iter().map(|row| last_text(row)).collect())
    }

    /// Runs a query, and returns its values in a form that can be passed to another statement.
    async fn binary_rows(
        &mut self,
        query: Plan,
        parameters: &[Parameter],
    ) -> Result<Vec<Vec<Parameter>>, CommandError> {
        let previous = self.start_collecting();
        let outcome = self.run_plan(query, b"", Some(parameters)).await;
        let mut cursor = self.finish_collecting(previous).await?;
        outcome?;

        let columns = cursor
            .columns
            .iter()
            .filter_map(|definition| Column::read(definition));
        let types: Vec<_> = columns
            .map(|column| (parameter_type(&column), column.flags & UNSIGNED != 0))
            .collect();
        let mut rows = Vec::new();
        while let Some(row) = cursor.next().await? {
            rows.push(read_binary_row(&row, &types)?);
        }
        Ok(rows)
    }
}

/// Returns the type with which a server accepts a column's values unchanged as parameters.
fn parameter_type(column: &Column) -> u8 {
    const BLOB: u8 = 252;
    const BINARY_COLLATION: u16 = 63;

    match column.kind {
        ColumnType::INT24 => ColumnType::LONG,
        ColumnType::YEAR => ColumnType::SHORT,
        BLOB.. if column.collation == BINARY_COLLATION => BLOB,
        BLOB.. => ColumnType::VAR_STRING,
        kind => kind,
    }
}
