//! One value of `NOW()` for all steps of a statement, on all servers.

use std::sync::Arc;

use diwan_wire_mysql::ServerError;

use super::LogicalStatement;
use super::scratch::RowLiterals;
use crate::session::{CommandError, Session};

impl Session {
    /// Sets the session's `timestamp` to a server's current time, if a statement reads the clock.
    pub(super) async fn freeze_clock(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        if self.variables.has_fixed_time() || !self.database.planner.reads_clock(sql, &self.context)
        {
            return Ok(());
        }

        let query = LogicalStatement {
            sql: b"SELECT @@timestamp".to_vec(),
            parameters: Vec::new(),
        };
        let plan = self.plan_inner(&query)?;
        let found_rows = self.context.found_rows;
        let mut rows = self.read_rows(plan, &query.sql, &[]).await?;
        self.context.found_rows = found_rows;

        let row = rows.next().await?.ok_or_else(|| {
            ServerError::new(1105, b"HY000", "the server did not return its time")
        })?;
        let time = RowLiterals::new(&rows.columns)
            .scalar_literals(&row, false)?
            .concat();
        self.variables = Arc::new(self.variables.with_system("timestamp", time));
        Ok(())
    }

    pub(super) fn unfreeze_clock(&mut self) {
        if self.variables.has_fixed_time() {
            self.variables = Arc::new(self.variables.without_system("timestamp"));
        }
    }
}
