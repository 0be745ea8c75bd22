//! Execution of a query with `LIMIT` and `SKIP LOCKED`, so that it locks only the rows that it
//! returns.

use std::collections::HashSet;
use std::sync::Arc;

use diwan_proxy_sharding::{Access, Claim, Format, Plan};
use diwan_wire_mysql::OkPacket;

use super::LogicalStatement;
use super::scratch::RowLiterals;
use crate::session::client::ResponseEnd;
use crate::session::{CommandError, Session};

/// Number of candidates that are read first, in addition to the number of rows that are needed.
const SPARE_CANDIDATES: usize = 64;
/// Maximum number of candidates. If other clients have locked as many rows, fewer are returned.
const CANDIDATES_MAX: usize = 100_000;
/// `ER_LOCK_WAIT_TIMEOUT`.
const LOCK_WAIT_TIMEOUT: u16 = 1205;

impl Session {
    pub(super) async fn claim_rows(
        &mut self,
        statement: &LogicalStatement,
        claim: &Claim,
        format: Format,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        if !self.is_autocommit && self.transaction.is_none() {
            self.begin_transaction(false, false);
        }

        // Outside a transaction, no lock outlasts the statement. Candidates are read on other
        // connections, which would miss this session's changes and wait for its table locks.
        let has_changes = self.held.values().any(|held| held.has_changed);
        let is_stepwise = self.transaction.is_some()
            && !has_changes
            && !self.has_table_locks()
            && claim.count <= CANDIDATES_MAX;
        if !is_stepwise {
            self.context.locks_as_written = true;
            let plan = self.plan_inner(statement);
            self.context.locks_as_written = false;
            return self.run_in_format(plan?, statement, format).await;
        }

        let previous = self.start_collecting();
        let outcome = self.lock_candidates(statement, claim, format).await;
        let rows = self.finish_collecting(previous).await;
        let done = outcome?;
        let mut rows = rows?;

        // Several shards can have a row with the same key.
        self.client.write_columns(&rows.columns).await?;
        while self.client.rows < claim.count as u64
            && let Some(row) = rows.next().await?
        {
            self.client.write_row(&row).await?;
        }
        self.context.found_rows = Some(self.client.rows);
        Ok((ResponseEnd::Rows, done))
    }

    async fn run_in_format(
        &mut self,
        plan: Plan,
        query: &LogicalStatement,
        format: Format,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let parameters = (format == Format::Binary).then_some(&query.parameters[..]);
        self.run_plan(plan, &query.sql, parameters).await
    }

    /// Runs the query for one candidate after another, until enough of them were free and still
    /// matched.
    async fn lock_candidates(
        &mut self,
        statement: &LogicalStatement,
        claim: &Claim,
        format: Format,
    ) -> Result<OkPacket, CommandError> {
        let mut locked_count = 0;
        let mut tried = HashSet::new();
        let mut candidate_count = claim.count + SPARE_CANDIDATES;

        while locked_count < claim.count as u64 {
            let query = statement.derived(&claim.candidates(candidate_count));
            let candidates = self.read_current_keys(&query).await?;
            let is_last_page =
                candidates.len() < candidate_count || candidate_count > CANDIDATES_MAX;

            for key in candidates
                .into_iter()
                .filter(|key| tried.insert(key.clone()))
            {
                let query = statement.derived(&claim.row(Some(&key)));
                let plan = self.plan_inner(&query)?;
                let (_, done) = self.run_in_format(plan, &query, format).await?;
                locked_count += self.client.rows;
                if locked_count >= claim.count as u64 {
                    return Ok(done);
                }
            }
            if is_last_page {
                break;
            }
            candidate_count *= 4;
        }

        // This query supplies the column definitions if there was no candidate.
        let query = statement.derived(&claim.row(None));
        let plan = self.plan_inner(&query)?;
        Ok(self.run_in_format(plan, &query, format).await?.1)
    }

    /// Reads keys outside the transaction. Its snapshot may lack new rows, and a locking read must
    /// not establish one either.
    async fn read_current_keys(
        &mut self,
        query: &LogicalStatement,
    ) -> Result<Vec<Vec<String>>, CommandError> {
        let held = std::mem::take(&mut self.held);
        let backends = self.handle.activity().backends.clone();
        let transaction = self.transaction.take();
        let is_autocommit = std::mem::replace(&mut self.is_autocommit, true);
        let shows_autocommit = std::mem::take(&mut self.shows_autocommit);

        // DDL may be waiting for this session, and the server would let the read wait for that DDL.
        let variables = self.variables.clone();
        if !held.is_empty() {
            self.variables = Arc::new(variables.with_system("lock_wait_timeout", "1"));
        }

        let keys = self.read_keys(query).await;

        self.release_connections();
        self.handle.restore_backends(backends);
        self.held = held;
        self.transaction = transaction;
        self.is_autocommit = is_autocommit;
        self.shows_autocommit = shows_autocommit;
        self.variables = variables;
        self.update_status_flags();

        match keys {
            Err(CommandError::Recoverable(error)) if error.number == LOCK_WAIT_TIMEOUT => {
                self.read_keys(query).await
            }
            keys => keys,
        }
    }

    /// Runs a query on the primaries, and returns each row as a list of literals.
    async fn read_keys(
        &mut self,
        query: &LogicalStatement,
    ) -> Result<Vec<Vec<String>>, CommandError> {
        let mut plan = self.plan_inner(query)?;
        plan.access = Access::Lock;
        let variables = self.use_utf8_results();
        let rows = self.read_rows(plan, &query.sql, &query.parameters).await;
        self.variables = variables;

        let mut rows = rows?;
        let literals = RowLiterals::new(&rows.columns);
        let mut keys = Vec::new();
        while let Some(row) = rows.next().await? {
            keys.push(literals.scalar_literals(&row, true)?);
        }
        Ok(keys)
    }
}
