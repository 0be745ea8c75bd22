//! Execution of the queries that the shards cannot answer independently. `diwan-proxy-sharding`
//! plans them and describes the design.
//!
//! Fragments are read on the session's own connections, so they see its uncommitted changes. The
//! temporary tables are on a separate connection, which is closed unless the query succeeds. The
//! server then drops them, as it does if the proxy is killed.

mod claims;
mod clock;
mod explain;
mod fragments;
mod scratch;
mod writes;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_proxy_sharding::{
    Action, Federation, Format, FragmentRows, Plan, Rejection, RewrittenStatement, Schema,
    Subquery, Value,
};
use diwan_wire_mysql::{OkPacket, Parameter, ServerError};

use super::client::ResponseEnd;
use super::cursor::Cursor;
use super::parameters::{parameter_to_value, rewritten_parameters};
use super::statement::{RelayError, found_rows, relay_response, send_part};
use super::transaction::TransactionScope;
use super::{CommandError, Session};
use crate::backend::{Admission, Backend, BackendError, ResponseStart};
use scratch::RowLiterals;
pub(crate) use scratch::ScratchConnection;

/// Maximum number of subqueries of one statement that are run in advance.
const SUBQUERIES_MAX: usize = 32;

/// Maximum size of the literals that replace one subquery, in bytes.
const LITERALS_BYTES_MAX: usize = 4 << 20;

/// A statement with logical names, and its parameters.
struct LogicalStatement {
    sql: Vec<u8>,
    parameters: Vec<Parameter>,
}

impl LogicalStatement {
    /// Returns a statement that the planner has derived from this one.
    fn derived(&self, written: &RewrittenStatement) -> Self {
        Self {
            sql: written.sql.clone(),
            parameters: rewritten_parameters(&written.parameters, &self.parameters),
        }
    }

    fn values(&self) -> Vec<Value> {
        self.parameters.iter().map(parameter_to_value).collect()
    }
}

/// The reason why a federation has not produced a result.
enum FederationError {
    /// A fragment is unsuitable or the schema is out of date, so another plan may succeed.
    Plan(ServerError),
    Final(CommandError),
}

impl<T: Into<CommandError>> From<T> for FederationError {
    fn from(error: T) -> Self {
        Self::Final(error.into())
    }
}

/// Returns the statement of a subquery with these rows in its place. The inner error means that
/// the rows are unsuitable.
async fn substitute_rows(
    subquery: &Subquery,
    mut cursor: Box<Cursor>,
) -> Result<Result<RewrittenStatement, Rejection>, CommandError> {
    let literals = RowLiterals::new(&cursor.columns);
    let mut rows = Vec::new();
    let mut bytes = 0;

    while rows.len() <= Subquery::ROWS_MAX
        && let Some(row) = cursor.next().await?
    {
        let values = literals.scalar_literals(&row, subquery.accepts_strings)?;
        bytes += values.iter().map(String::len).sum::<usize>();
        if bytes > LITERALS_BYTES_MAX {
            let reason =
                format!("a subquery across shards returns more than {LITERALS_BYTES_MAX} bytes");
            return Ok(Err(Rejection::unsupported(reason, "Select fewer rows")));
        }
        rows.push(values);
    }
    Ok(subquery.substitute(&literals.columns, &rows))
}

impl Session {
    /// Runs a statement that the planner or the merger has rejected. Returns `rejection` if
    /// neither copies nor preceding reads make it possible.
    pub(super) async fn federate(
        &mut self,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
        rejection: ServerError,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let format = if parameters.is_some() {
            Format::Binary
        } else {
            Format::Text
        };

        let statement = LogicalStatement {
            sql: sql.to_vec(),
            parameters: parameters.unwrap_or_default().to_vec(),
        };

        let planner = &self.database.planner;
        if let Some(claim) = planner.claim(sql, &statement.values(), &self.context)? {
            return Box::pin(self.claim_rows(&statement, &claim, format)).await;
        }

        let had_fixed_time = self.variables.has_fixed_time();
        let outcome = match self.write_step(&statement)? {
            Some(step) => Box::pin(self.write_in_steps(statement, step, format)).await,
            None => Box::pin(self.federate_query(statement, format, rejection)).await,
        };
        if !had_fixed_time {
            self.unfreeze_clock();
        }
        outcome
    }

    /// Runs a query and returns its binary rows instead of sending them to the client.
    async fn read_rows(
        &mut self,
        plan: Plan,
        sql: &[u8],
        parameters: &[Parameter],
    ) -> Result<Box<Cursor>, CommandError> {
        let previous = self.start_collecting();
        let outcome = Box::pin(self.run_plan(plan, sql, Some(parameters))).await;
        let rows = self.finish_collecting(previous).await;

        outcome?;
        Ok(rows?)
    }

    async fn federate_query(
        &mut self,
        mut statement: LogicalStatement,
        format: Format,
        rejection: ServerError,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        self.read_temporary_tables(&statement.sql).await?;
        let has_snapshot = self.begin_statement_snapshot();
        let outcome = async {
            let Some(federation) = self.plan_federation(&statement, true)? else {
                return Err(rejection.clone().into());
            };

            if federation.explains {
                return self.explain_federation(statement, format).await;
            }
            if !self.is_autocommit && self.transaction.is_none() {
                self.begin_transaction(false, false);
            }

            self.freeze_clock(&statement.sql).await?;
            if let Some(response) = self.substitute_subqueries(&mut statement, format).await? {
                return Ok(response);
            }
            self.run_on_copies(&statement, format, rejection).await
        };
        let outcome = outcome.await;

        if has_snapshot {
            self.roll_back().await;
        }
        self.context.temporary = None;
        outcome
    }

    fn plan_federation(
        &self,
        statement: &LogicalStatement,
        uses_subqueries: bool,
    ) -> Result<Option<Federation>, Rejection> {
        self.database.planner.federate(
            &statement.sql,
            &statement.values(),
            &self.context,
            uses_subqueries,
        )
    }

    /// Plans a part of the client's statement, to which `sql_select_limit` does not apply.
    fn plan_inner(&mut self, statement: &LogicalStatement) -> Result<Plan, Rejection> {
        let limit = self.context.select_limit.take();
        let plan = self
            .database
            .planner
            .plan(&statement.sql, &statement.values(), &self.context);
        self.context.select_limit = limit;
        plan
    }

    /// Adds the columns of the session's temporary tables that a query uses to the context.
    async fn read_temporary_tables(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        if self.held.values().all(|held| held.pin.is_none()) {
            return Ok(());
        }

        let mut schema = Schema::default();
        for (part, table) in self.database.planner.unknown_tables(sql, &self.context) {
            let mut held = self
                .acquire_connection(self.database.primary(&part.source)?)
                .await?;
            let rows = held.backend.query_rows(&part.sql).await;
            for row in self.hold_and_check(held, rows).await? {
                // The columns are Field, Type, Collation, Null, Key, Default and Extra.
                let values =
                    [0, 1, 2, 3, 4, 6].map(|index| row.get(index).and_then(Option::as_deref));
                schema.add("", &[&[Some(table.as_bytes())], &values[..]].concat());
            }
            self.context.temporary = Some(Arc::new(schema.clone()));
        }
        Ok(())
    }

    /// Replaces uncorrelated subqueries with their values. Returns the response if the shards could
    /// then answer the statement.
    async fn substitute_subqueries(
        &mut self,
        statement: &mut LogicalStatement,
        format: Format,
    ) -> Result<Option<(ResponseEnd, OkPacket)>, CommandError> {
        let mut unsuitable: Vec<RewrittenStatement> = Vec::new();
        for _ in 0..SUBQUERIES_MAX {
            let subqueries = self.database.planner.subqueries(
                &statement.sql,
                &statement.values(),
                &self.context,
            )?;
            let Some(subquery) = subqueries
                .into_iter()
                .find(|candidate| !unsuitable.contains(&candidate.query))
            else {
                break;
            };

            let Some(written) = self.evaluate_subquery(&subquery, statement).await? else {
                unsuitable.push(subquery.query);
                continue;
            };

            *statement = statement.derived(&written);
            let plan =
                self.database
                    .planner
                    .plan(&statement.sql, &statement.values(), &self.context);
            let parameters = (format == Format::Binary).then_some(&statement.parameters[..]);
            if let Ok(response) = self.try_plan(plan, &statement.sql, parameters).await? {
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    /// Runs a subquery, and returns its statement with the value in its place if that is possible.
    async fn evaluate_subquery(
        &mut self,
        subquery: &Subquery,
        statement: &LogicalStatement,
    ) -> Result<Option<RewrittenStatement>, CommandError> {
        let query = statement.derived(&subquery.query);
        let plan = self.plan_inner(&query);
        let previous = self.start_collecting();
        let outcome = self
            .try_plan(plan, &query.sql, Some(&query.parameters))
            .await;
        let cursor = self.finish_collecting(previous).await;
        self.clear_diagnostics();
        if outcome?.is_err() {
            return Ok(None);
        }
        Ok(substitute_rows(subquery, cursor?).await?.ok())
    }

    /// Runs a query on temporary tables. If its plan proves unsuitable, tries one that has no
    /// subquery fragments and the current schema.
    async fn run_on_copies(
        &mut self,
        statement: &LogicalStatement,
        format: Format,
        rejection: ServerError,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let mut failed: Option<(Federation, ServerError)> = None;
        // The separate connection would wait for the session's own table locks.
        for uses_subqueries in [!self.has_table_locks(), false] {
            let Some(federation) = self.plan_federation(statement, uses_subqueries)? else {
                break;
            };
            if failed
                .as_ref()
                .is_some_and(|(before, _)| *before == federation)
            {
                break;
            }

            match self.run_federation(&federation, statement, format).await {
                Ok(response) => return Ok(response),
                Err(FederationError::Final(error)) => return Err(error),
                Err(FederationError::Plan(error)) => failed = Some((federation, error)),
            }
            self.cluster
                .read_schemas(&self.database.primaries(), self.core)
                .await;
        }
        Err(failed.map_or(rejection, |(_, error)| error).into())
    }

    /// Runs a federated query on a connection of the scratch pool, which holds its temporary
    /// tables. Writes the response, except for the final packet.
    async fn run_federation(
        &mut self,
        federation: &Federation,
        statement: &LogicalStatement,
        format: Format,
    ) -> Result<(ResponseEnd, OkPacket), FederationError> {
        self.cluster.counters.federations.fetch_add(1, Relaxed);
        self.acquire_fragment_sources(federation, statement).await?;
        let source = self.database.primary(&federation.query.source)?;
        if federation.reads_real_tables {
            self.check_separate_read(source)?;
        }

        let backend = self
            .cluster
            .scratch
            .check_out(source, self.core, self.kind, &self.variables, || {
                Admission::Queued
            })
            .await;
        let backend = backend.map_err(|error| error.to_client_error())?;

        // `KILL QUERY` must also reach this connection.
        let connection_key = (source, backend.id);
        self.handle.activity().backends.push(connection_key);
        let outcome = self
            .run_on_scratch(
                Box::new(ScratchConnection::new(
                    backend,
                    self.cluster.settings.budget,
                )),
                federation,
                statement,
                format,
            )
            .await;

        let mut activity = self.handle.activity();
        activity.backends.retain(|other| *other != connection_key);
        let (response, backend) = outcome?;
        // An interrupted connection is closed instead of being reused.
        if let Some(backend) = backend.filter(|_| !activity.is_interrupted) {
            self.cluster.scratch.check_in(backend);
        }
        Ok(response)
    }

    /// Verifies that another connection to a data source sees the same tables as the session.
    fn check_separate_read(&self, source: usize) -> Result<(), Rejection> {
        let has_changes = self.held.get(&source).is_some_and(|held| {
            held.branch.is_some() && (held.has_changed || held.backend.has_written())
        });
        let is_snapshot = self.scope() == Some(TransactionScope::Snapshot);
        if !has_changes && !is_snapshot && !self.has_table_locks() && !self.context.locks_reads {
            return Ok(());
        }

        Err(Rejection::unsupported(
            "in a query across shards, a stored function or a view with a division would read tables without the session's changes, locks and snapshot",
            "Read it in a separate statement, or commit first",
        ))
    }

    /// Acquires the connections for all fragments, in data source order and before the connection
    /// for the temporary tables.
    async fn acquire_fragment_sources(
        &mut self,
        federation: &Federation,
        statement: &LogicalStatement,
    ) -> Result<(), CommandError> {
        let mut sources = Vec::new();
        for fragment in &federation.fragments {
            match &fragment.rows {
                FragmentRows::Subquery(query) | FragmentRows::Table { query, .. } => {
                    // With its join keys, a fragment may satisfy an auditor that rejects it now.
                    if let Ok(Plan {
                        action: Action::Run { parts, .. },
                        access,
                        ..
                    }) = self.plan_inner(&statement.derived(query))
                    {
                        sources.extend(self.sources_for(&parts, access)?);
                    }
                }
                FragmentRows::Catalog(read) => sources.extend(
                    self.catalog_parts(read)?
                        .into_iter()
                        .map(|(_, _, source, _)| source),
                ),
            }
        }

        let lanes = self.acquire_lanes(&sources).await?;
        self.return_lanes(lanes);
        Ok(())
    }

    /// Fills the temporary tables and runs the query. Returns the connection if it can be reused.
    async fn run_on_scratch(
        &mut self,
        mut scratch: Box<ScratchConnection>,
        federation: &Federation,
        statement: &LogicalStatement,
        format: Format,
    ) -> Result<((ResponseEnd, OkPacket), Option<Backend>), FederationError> {
        // Prepare the query on the real tables, to get the column names that the client expects.
        let describe_sql = federation
            .describe
            .as_ref()
            .filter(|_| !self.has_table_locks());
        let real_columns = match describe_sql {
            Some(sql) => scratch
                .backend
                .prepare(sql)
                .await
                .map_err(|error| error.to_client_error())?
                .columns
                .to_vec(),
            None => Vec::new(),
        };

        scratch
            .create_tables(federation, &statement.parameters)
            .await
            .map_err(|error| FederationError::Plan(error.to_client_error()))?;
        let mut scratch = self.load_fragments(scratch, federation, statement).await?;

        self.clear_diagnostics();
        let parameters = (format == Format::Binary).then_some(&statement.parameters[..]);
        let start_query = async {
            scratch
                .restore_settings(self.cluster.dialect.is_mariadb)
                .await?;
            send_part(&mut scratch.backend, &federation.query, parameters).await?;
            scratch.backend.read_response_start().await
        };

        // If the client disconnects while the query runs, stop the query on the server.
        let response_start = tokio::select! {
            result = start_query => result.map_err(|error| error.to_client_error())?,
            () = self.client.packets.closed() => {
                let _ = self.cluster.clone().kill_query(scratch.backend.source, scratch.backend.id).await;
                return Err(std::io::Error::from(std::io::ErrorKind::ConnectionAborted).into());
            }
        };

        let response_start = match response_start {
            ResponseStart::Columns(columns) => {
                ResponseStart::Columns(scratch::with_real_names(columns, &real_columns, federation))
            }
            other => other,
        };
        let (ending, done) =
            match relay_response(&mut self.client, &mut scratch.backend, response_start).await {
                Ok(response) => response,
                Err(RelayError::Client(error)) => return Err(error.into()),
                Err(RelayError::Backend(error) | RelayError::NoResponse(error)) => {
                    return Err(error.to_client_error().into());
                }
            };

        self.read_query_effects(&mut scratch.backend, federation, statement, &done)
            .await
            .map_err(|error| error.to_client_error())?;
        Ok(((ending, done), scratch.drop_tables(federation).await))
    }

    /// Copies the state that a federated query has left on its connection to the session: the value
    /// of `FOUND_ROWS()`, the warnings and the user variables.
    async fn read_query_effects(
        &mut self,
        backend: &mut Backend,
        federation: &Federation,
        statement: &LogicalStatement,
        done: &OkPacket,
    ) -> Result<(), BackendError> {
        self.context.found_rows =
            found_rows(federation.found_rows, self.client.rows, Some(backend)).await;
        if done.warnings > 0 {
            let rows = backend.query_rows(b"SHOW WARNINGS").await?;
            self.add_server_warnings(rows);
        }
        if federation.sets_variables {
            backend.changed_variables.clear();
            self.read_back_from(backend, &statement.sql).await?;
        }
        Ok(())
    }
}
