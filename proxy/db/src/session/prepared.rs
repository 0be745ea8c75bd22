//! The client's prepared statements. The proxy assigns their IDs.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use diwan_proxy_sharding::{Access, Action, Column, Format, RouteTemplate};
use diwan_wire_mysql::{
    ExecuteRequest, MalformedPacket, Parameter, PrepareResponse, ServerError, read_statement_id,
};
use foldhash::fast::RandomState;

use super::binding::{Execution, StatementBinding};
use super::comments::resolve_executable_comments;
use super::cursor::Cursor;
use super::limits::StatementLimits;
use super::result_filter::ResultFilter;
use super::{CommandError, Session};
use crate::packets::MESSAGE_BYTES_MAX;
use crate::statistics::ShapeTotals;

/// Maximum number of prepared statements per session. MariaDB's `max_prepared_stmt_count` has the
/// same value but applies to all connections together.
const STATEMENTS_MAX: usize = 16_382;
/// Maximum number of open cursors per session. Beyond it, rows are sent immediately, as for a
/// statement that cannot have a cursor.
const CURSORS_MAX: usize = 32;
/// Statement ID that means the most recently prepared statement. MariaDB clients use it to avoid
/// waiting for the real ID.
const LAST_STATEMENT_ID: u32 = u32::MAX;

pub(super) struct PreparedStatement {
    pub(super) sql: Bytes,
    pub(super) binding: StatementBinding,
    pub(super) limits: StatementLimits,
    /// The statistics of the statement's shape, unless they have been evicted.
    pub(super) totals: Weak<ShapeTotals>,
    has_columns: bool,
    pub(super) types: Vec<(u8, bool)>,
    /// Data received for each parameter through `COM_STMT_SEND_LONG_DATA`.
    pub(super) long_data: Vec<Option<Vec<u8>>>,
    /// Error from a rejected chunk of long data, reported on the next execution.
    long_data_error: Option<ServerError>,
}

/// The interface of a statement, as its client sees it.
pub(super) struct StatementDescription {
    /// Definitions of the result columns.
    pub(super) columns: Vec<Vec<u8>>,
    placeholders: usize,
}

/// The prepared statements of a session.
#[derive(Default)]
pub(crate) struct PreparedStatements {
    last_id: u32,
    by_id: HashMap<u32, PreparedStatement, RandomState>,
    /// The template of the statement that is about to be planned.
    pub(super) template: Option<Arc<RouteTemplate>>,
    /// Open cursors by statement ID.
    pub(super) cursors: HashMap<u32, Box<Cursor>, RandomState>,
}

impl PreparedStatements {
    /// Resolves a statement ID from the client, which may refer to the last prepared statement.
    pub(super) fn resolve_id(&self, client_id: u32) -> u32 {
        if client_id == LAST_STATEMENT_ID {
            self.last_id
        } else {
            client_id
        }
    }

    pub(super) fn get(&mut self, client_id: u32) -> Result<&mut PreparedStatement, ServerError> {
        let statement_id = self.resolve_id(client_id);
        self.by_id.get_mut(&statement_id).ok_or_else(|| {
            let text =
                format!("Unknown prepared statement handler ({statement_id}) given to EXECUTE");
            ServerError::new(1243, b"HY000", text)
        })
    }
}

pub(super) fn invalid_arguments_error(malformed: MalformedPacket) -> ServerError {
    let text = format!("Incorrect arguments to mysqld_stmt_execute: {malformed}");
    ServerError::new(1210, b"HY000", text)
}

impl Session {
    /// Handles `COM_STMT_PREPARE`.
    /// The proxy keeps the statement's text under an ID of its own, and responds with the
    /// definitions of its parameters and columns.
    pub(crate) async fn prepare_statement(&mut self, sql: Bytes) -> Result<(), CommandError> {
        // Allocate an ID even if preparing fails. Otherwise `LAST_STATEMENT_ID` would run the
        // previous statement with the parameters meant for this one.
        let statements = &mut self.prepared;
        statements.last_id = statements.last_id.wrapping_add(1);
        while statements.last_id == 0
            || statements.last_id == LAST_STATEMENT_ID
            || statements.by_id.contains_key(&statements.last_id)
        {
            statements.last_id = statements.last_id.wrapping_add(1);
        }

        if statements.by_id.len() >= STATEMENTS_MAX {
            let text = format!("Can't create more than {STATEMENTS_MAX} prepared statements");
            // 1461 is ER_MAX_PREPARED_STMT_COUNT_REACHED.
            return Err(ServerError::new(1461, b"42000", text).into());
        }

        let (limits, inner) = self.split_limits(&sql);
        let sql = sql.slice_ref(inner);
        let sql = match resolve_executable_comments(&sql, self.cluster.dialect, &self.context) {
            Cow::Borrowed(_) => sql,
            Cow::Owned(resolved_sql) => resolved_sql.into(),
        };
        self.choose_database(&sql)?;
        let StatementDescription {
            columns,
            placeholders,
        } = self.describe_statement(&sql).await?;

        // Describe parameters as MariaDB does, which also has no type for them yet.
        let parameter = Column {
            name: b"?".to_vec(),
            collation: 63, // binary
            kind: diwan_wire_mysql::ColumnType::NULL,
            flags: 128, // BINARY_FLAG
            ..Column::default()
        };
        let parameters = vec![parameter.write(); placeholders];
        let too_many_placeholders = |_| {
            let text = "Prepared statement contains too many placeholders";
            // 1390 is ER_PS_MANY_PARAM. The protocol has only 16 bits for each count.
            ServerError::new(1390, b"HY000", text)
        };
        let parameter_count = u16::try_from(parameters.len()).map_err(too_many_placeholders)?;
        let column_count = u16::try_from(columns.len()).map_err(too_many_placeholders)?;

        let statement = PreparedStatement {
            binding: self.new_binding(&sql),
            sql,
            limits,
            totals: Weak::new(),
            has_columns: !columns.is_empty(),
            types: Vec::new(),
            long_data: vec![None; placeholders],
            long_data_error: None,
        };
        let statements = &mut self.prepared;
        statements.by_id.insert(statements.last_id, statement);

        let response = PrepareResponse {
            statement: statements.last_id,
            columns: column_count,
            parameters: parameter_count,
            warnings: 0,
        };
        self.client.packets.write(&response.write());
        self.client.write_definitions(&parameters);
        self.client.write_definitions(&columns);
        Ok(())
    }

    /// Determines the parameters and result columns of a statement without running it.
    pub(super) async fn describe_statement(
        &mut self,
        sql: &[u8],
    ) -> Result<StatementDescription, CommandError> {
        let stored = self.apply_column_rules(sql, &[])?;
        let planned = self.database.planner.prepare(&stored.sql, &self.context)?;
        let placeholders = stored.placeholders.unwrap_or(planned.parameters);
        let Some((source, describing)) = &planned.describe else {
            return Ok(StatementDescription {
                columns: Vec::new(),
                placeholders,
            });
        };

        let mut held = self
            .acquire_connection(self.database.primary(source)?)
            .await?;
        let prepared = held.backend.prepare(describing).await;
        let definitions = self.hold_and_check(held, prepared).await?.columns;

        let columns = match stored.result {
            Some(rules) => ResultFilter::new(rules, Format::Binary).filter_columns(&definitions)?,
            None => definitions
                .iter()
                .map(|definition| definition.to_vec())
                .collect(),
        };
        Ok(StatementDescription {
            columns,
            placeholders,
        })
    }

    /// Handles `COM_STMT_EXECUTE`.
    pub(crate) async fn execute_statement(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let statement_id = self.prepared.resolve_id(read_statement_id(payload)?);
        self.prepared.cursors.remove(&statement_id);
        let statement = self.prepared.get(statement_id)?;
        let execute = ExecuteRequest::read(payload, &statement.long_data, &statement.types);
        statement.long_data.fill(None);
        if let Some(long_data_error) = statement.long_data_error.take() {
            return Err(long_data_error.into());
        }

        let execute = execute.map_err(invalid_arguments_error)?;
        if let Some(types) = execute.types {
            statement.types = types;
        }

        let sql = statement.sql.clone();
        let wants_cursor = execute.flags & ExecuteRequest::CURSOR != 0 && statement.has_columns;
        self.handle.begin_activity(Some(&sql));
        let execution = self.bind_statement(statement_id, &sql)?;

        let parameters = &execute.parameters[..];
        if wants_cursor && Box::pin(self.try_cursor(statement_id, &sql, parameters)).await? {
            return Ok(());
        }
        match execution {
            Execution::Protected => {
                return self.run_protected_statement(&sql, Some(parameters)).await;
            }
            Execution::Repeated(template) => self.prepared.template = template,
            Execution::First | Execution::Second => {}
        }

        let outcome = self.run_statement(&sql, Some(parameters)).await;
        self.prepared.template = None;
        outcome
    }

    /// Runs a statement into a cursor. Returns false, without running it, if it cannot have one.
    async fn try_cursor(
        &mut self,
        id: u32,
        sql: &[u8],
        parameters: &[Parameter],
    ) -> Result<bool, CommandError> {
        if self.prepared.cursors.len() >= CURSORS_MAX {
            return Ok(false);
        }

        let stored = self.apply_column_rules(sql, parameters)?;
        let plan = self.plan_statement(&stored.sql, &stored.parameters);
        if let Ok(plan) = &plan
            && !matches!(
                (plan.access, &plan.action),
                (Access::Read | Access::Lock, Action::Run { .. })
            )
        {
            return Ok(false);
        }

        let cursor = self.open_cursor(plan, stored).await?;
        self.prepared
            .cursors
            .extend(cursor.map(|cursor| (id, cursor)));
        Ok(true)
    }

    /// Handles `COM_STMT_SEND_LONG_DATA`. The command has no response, so errors are reported when
    /// the statement is executed.
    pub(crate) fn add_long_data(&mut self, payload: &[u8]) {
        let Ok(statement_id) = read_statement_id(payload) else {
            return;
        };
        let (Ok(statement), Some(&[low, high])) =
            (self.prepared.get(statement_id), payload.get(5..7))
        else {
            return;
        };

        let received_bytes = statement
            .long_data
            .iter()
            .flatten()
            .map(Vec::len)
            .sum::<usize>();
        let chunk = &payload[7..];
        let parameter = usize::from(u16::from_le_bytes([low, high]));
        match statement.long_data.get_mut(parameter) {
            Some(long_data) if received_bytes + chunk.len() <= MESSAGE_BYTES_MAX => {
                long_data.get_or_insert_default().extend_from_slice(chunk);
            }
            Some(_) => {
                let text = format!("Long data parameters exceed {MESSAGE_BYTES_MAX} bytes");
                statement.long_data_error = Some(ServerError::new(1153, b"08S01", text));
            }
            None => {
                let text = format!("Long data was sent for unknown parameter {parameter}");
                statement.long_data_error = Some(ServerError::new(1210, b"HY000", text));
            }
        }
    }

    /// Handles `COM_STMT_RESET`.
    pub(crate) fn reset_statement(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let statement_id = self.prepared.resolve_id(read_statement_id(payload)?);
        self.prepared.cursors.remove(&statement_id);
        let statement = self.prepared.get(statement_id)?;
        statement.long_data.fill(None);
        statement.long_data_error = None;
        Ok(())
    }

    /// Handles `COM_STMT_CLOSE`, which has no response.
    pub(crate) fn close_statement(&mut self, payload: &[u8]) {
        if let Ok(statement_id) = read_statement_id(payload) {
            let statement_id = self.prepared.resolve_id(statement_id);
            self.prepared.cursors.remove(&statement_id);
            self.prepared.by_id.remove(&statement_id);
        }
    }
}
