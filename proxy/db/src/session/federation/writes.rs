//! Execution of the writes that need a read first: those with a subquery across shards, with LIMIT,
//! or with a shard key that depends on the current time.

use diwan_proxy_sharding::{
    Format, LimitedWrite, Plan, Rejection, RewrittenStatement, Subquery, WriteStep,
};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError};

use super::scratch::RowLiterals;
use super::{LogicalStatement, SUBQUERIES_MAX, substitute_rows};
use crate::session::client::ResponseEnd;
use crate::session::{CommandError, Session};

impl Session {
    pub(super) fn write_step(
        &self,
        statement: &LogicalStatement,
    ) -> Result<Option<WriteStep>, Rejection> {
        self.database
            .planner
            .write_step(&statement.sql, &statement.values(), &self.context)
    }

    /// Runs the reads of a write, starting with `step`, and then the write, in one transaction.
    pub(super) async fn write_in_steps(
        &mut self,
        mut statement: LogicalStatement,
        step: WriteStep,
        format: Format,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let is_implicit = self.transaction.is_none() && self.is_autocommit;
        if self.transaction.is_none() {
            self.begin_transaction(false, false);
        }

        let found_rows = self.context.found_rows;
        let outcome = async {
            self.freeze_clock(&statement.sql).await?;
            let plan = self.plan_after_reads(&mut statement, step).await?;
            self.context.found_rows = found_rows;
            self.clear_diagnostics();

            let parameters = (format == Format::Binary).then_some(&statement.parameters[..]);
            self.run_plan(plan, &statement.sql, parameters).await
        };
        let outcome = outcome.await;

        if is_implicit && outcome.is_ok() {
            self.commit_or_report().await?;
        } else if is_implicit {
            self.roll_back().await;
        }
        outcome
    }

    async fn plan_after_reads(
        &mut self,
        statement: &mut LogicalStatement,
        mut step: WriteStep,
    ) -> Result<Plan, CommandError> {
        for _ in 0..SUBQUERIES_MAX {
            let written = match step {
                WriteStep::Limit(write) => {
                    return self
                        .divide_limit(*write, &statement.sql, &statement.parameters)
                        .await;
                }
                WriteStep::Value(subquery) => self.read_locked_value(&subquery, statement).await?,
            };

            *statement = statement.derived(&written);
            step = match self.plan_inner(statement) {
                Ok(plan) => return Ok(plan),
                Err(rejection) => self.write_step(statement)?.ok_or(rejection)?,
            };
        }

        let reason = format!("the statement needs more than {SUBQUERIES_MAX} separate reads");
        Err(Rejection::unsupported(reason, "Split it into smaller statements").into())
    }

    /// Locks the rows that a write with LIMIT selects, and returns the plan that changes them.
    async fn divide_limit(
        &mut self,
        mut write: LimitedWrite,
        sql: &[u8],
        parameters: &[Parameter],
    ) -> Result<Plan, CommandError> {
        let mut rows = self
            .read_rows(write.selection.clone(), sql, parameters)
            .await?;
        let literals = RowLiterals::new(&rows.columns);

        while let Some(row) = rows.next().await? {
            let shard = literals.scalar_literals(&row, false)?.concat();
            write.count_row(&shard).ok_or_else(|| {
                ServerError::new(1105, b"HY000", "a shard returned an invalid shard number")
            })?;
        }
        Ok(write.into_plan())
    }

    /// Runs a subquery with shared locks, as a server does within a write. Returns the statement
    /// with the result in its place.
    async fn read_locked_value(
        &mut self,
        subquery: &Subquery,
        statement: &LogicalStatement,
    ) -> Result<RewrittenStatement, CommandError> {
        let query = statement.derived(&subquery.query);
        let select_limit = self.context.select_limit.take();
        let variables = self.use_utf8_results();
        let previous = self.start_collecting();
        self.context.locks_reads = true;

        let plan = self.plan_inner(&query);
        let outcome = match self
            .try_plan(plan, &query.sql, Some(&query.parameters))
            .await
        {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(rejection)) => {
                Box::pin(self.federate_query(query, Format::Binary, rejection)).await
            }
            Err(error) => Err(error),
        };

        self.context.locks_reads = false;
        self.context.select_limit = select_limit;
        self.variables = variables;
        let rows = self.finish_collecting(previous).await;
        outcome?;

        Ok(substitute_rows(subquery, rows?).await??)
    }
}
