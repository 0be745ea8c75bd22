//! The client's prepared statements. The proxy assigns their IDs.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_mysql::{Execute, Malformed, Parameter, Prepared, ServerError, read_statement};
use diwan_sharding::{Access, Action, Column, Format, RouteTemplate};
use foldhash::fast::RandomState;

use super::binding::{Binding, Execution};
use super::comments::resolved;
use super::cursor::Cursor;
use super::result_filter::ResultFilter;
use super::{CommandError, Session};
use crate::packets::MESSAGE_BYTES_MAX;

/// Maximum number of prepared statements per session. MariaDB's `max_prepared_stmt_count` has the
/// same value but applies to all connections together.
const STATEMENTS_MAX: usize = 16_382;
/// Maximum number of open cursors per session. Beyond it, rows are sent immediately, as for a
/// statement that cannot have a cursor.
const CURSORS_MAX: usize = 32;
/// Statement ID that means the most recently prepared statement. MariaDB clients use it to avoid
/// waiting for the real ID.
const LAST: u32 = u32::MAX;

pub(super) struct Statement {
    pub(super) sql: Bytes,
    pub(super) binding: Binding,
    has_columns: bool,
    pub(super) types: Vec<(u8, bool)>,
    /// Data received for each parameter through `COM_STMT_SEND_LONG_DATA`.
    pub(super) long: Vec<Option<Vec<u8>>>,
    /// Error from a rejected chunk of long data, reported on the next execution.
    refused: Option<ServerError>,
}

/// The interface of a statement, as its client sees it.
pub(super) struct Description {
    /// Definitions of the result columns.
    pub(super) columns: Vec<Vec<u8>>,
    placeholders: usize,
}

/// The prepared statements of a session.
#[derive(Default)]
pub(crate) struct All {
    last: u32,
    known: HashMap<u32, Statement, RandomState>,
    /// The template of the statement that is about to be planned.
    pub(super) template: Option<Arc<RouteTemplate>>,
    /// Open cursors by statement ID.
    pub(super) cursors: HashMap<u32, Box<Cursor>, RandomState>,
}

impl All {
    /// Resolves a statement ID from the client, which may refer to the last prepared statement.
    pub(super) fn number(&self, said: u32) -> u32 {
        if said == LAST { self.last } else { said }
    }

    pub(super) fn get(&mut self, said: u32) -> Result<&mut Statement, ServerError> {
        let number = self.number(said);
        self.known.get_mut(&number).ok_or_else(|| {
            let text = format!("Unknown prepared statement handler ({number}) given to EXECUTE");
            ServerError::new(1243, b"HY000", text)
        })
    }
}

pub(super) fn wrong_arguments(malformed: Malformed) -> ServerError {
    let text = format!("Incorrect arguments to mysqld_stmt_execute: {malformed}");
    ServerError::new(1210, b"HY000", text)
}

impl Session {
    /// Handles `COM_STMT_PREPARE`.
    pub(crate) async fn prepare(&mut self, sql: Bytes) -> Result<(), CommandError> {
        // Allocate an ID even if preparing fails. Otherwise `LAST` would run the previous statement
        // with the parameters meant for this one.
        let all = &mut self.prepared;
        all.last = all.last.wrapping_add(1);
        while all.last == 0 || all.last == LAST || all.known.contains_key(&all.last) {
            all.last = all.last.wrapping_add(1);
        }
        if all.known.len() >= STATEMENTS_MAX {
            let text = format!("Can't create more than {STATEMENTS_MAX} prepared statements");
            return Err(ServerError::new(1461, b"42000", text).into());
        }
        let sql = match resolved(&sql, self.cluster.dialect, &self.context) {
            Cow::Borrowed(_) => sql,
            Cow::Owned(meant) => meant.into(),
        };
        self.choose_database(&sql)?;
        let Description {
            columns,
            placeholders,
        } = self.describe(&sql).await?;
        // Describe parameters as MariaDB does, which also has no type for them yet.
        let parameter = Column {
            name: b"?".to_vec(),
            collation: 63,
            kind: diwan_mysql::Kind::NULL,
            flags: 128,
            ..Column::default()
        };
        let parameters = vec![parameter.write(); placeholders];
        let (Ok(parameter_count), Ok(column_count)) = (
            u16::try_from(parameters.len()),
            u16::try_from(columns.len()),
        ) else {
            let text = "Prepared statement contains too many placeholders";
            return Err(ServerError::new(1390, b"HY000", text).into());
        };
        let statement = Statement {
            binding: self.new_binding(&sql),
            sql,
            has_columns: !columns.is_empty(),
            types: Vec::new(),
            long: vec![None; placeholders],
            refused: None,
        };
        let all = &mut self.prepared;
        all.known.insert(all.last, statement);
        let answer = Prepared {
            statement: all.last,
            columns: column_count,
            parameters: parameter_count,
            warnings: 0,
        };
        self.client.packets.write(&answer.write());
        self.client.definitions(&parameters);
        self.client.definitions(&columns);
        Ok(())
    }

    /// Determines the parameters and result columns of a statement without running it.
    pub(super) async fn describe(&mut self, sql: &[u8]) -> Result<Description, CommandError> {
        let stored = self.protect(sql, &[])?;
        let planned = self.database.planner.prepare(&stored.sql, &self.context)?;
        let placeholders = stored.placeholders.unwrap_or(planned.parameters);
        let Some((source, describing)) = &planned.describe else {
            return Ok(Description {
                columns: Vec::new(),
                placeholders,
            });
        };

        let mut held = self.acquire(self.database.primary(source)?).await?;
        let prepared = held.backend.prepare(describing).await;
        let definitions = self.keep_after(held, prepared).await?.columns;

        let columns = match stored.result {
            Some(rules) => ResultFilter::new(rules, Format::Binary).columns(&definitions)?,
            None => definitions
                .iter()
                .map(|definition| definition.to_vec())
                .collect(),
        };
        Ok(Description {
            columns,
            placeholders,
        })
    }

    /// Handles `COM_STMT_EXECUTE`.
    pub(crate) async fn execute(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let number = self.prepared.number(read_statement(payload)?);
        self.prepared.cursors.remove(&number);
        let statement = self.prepared.get(number)?;
        let execute = Execute::read(payload, &statement.long, &statement.types);
        statement.long.fill(None);
        if let Some(refused) = statement.refused.take() {
            return Err(refused.into());
        }
        let execute = execute.map_err(wrong_arguments)?;
        if let Some(types) = execute.types {
            statement.types = types;
        }
        let sql = statement.sql.clone();
        let wants_cursor = execute.flags & Execute::CURSOR != 0 && statement.has_columns;
        self.visible.begin(Some(&sql));
        let execution = self.bind(number, &sql)?;

        let parameters = &execute.parameters[..];
        if wants_cursor && Box::pin(self.try_cursor(number, &sql, parameters)).await? {
            return Ok(());
        }
        match execution {
            Execution::Protected => return self.protected_statement(&sql, Some(parameters)).await,
            Execution::Repeated(template) => self.prepared.template = template,
            Execution::First | Execution::Second => {}
        }

        let outcome = self.statement(&sql, Some(parameters)).await;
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

        let stored = self.protect(sql, parameters)?;
        let plan = self.plan(&stored.sql, &stored.parameters);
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
        let Ok(number) = read_statement(payload) else {
            return;
        };
        let (Ok(statement), Some(&[low, high])) = (self.prepared.get(number), payload.get(5..7))
        else {
            return;
        };
        let has = statement.long.iter().flatten().map(Vec::len).sum::<usize>();
        let piece = &payload[7..];
        let parameter = usize::from(u16::from_le_bytes([low, high]));
        match statement.long.get_mut(parameter) {
            Some(long) if has + piece.len() <= MESSAGE_BYTES_MAX => {
                long.get_or_insert_default().extend_from_slice(piece);
            }
            Some(_) => {
                let text = format!("Long data parameters exceed {MESSAGE_BYTES_MAX} bytes");
                statement.refused = Some(ServerError::new(1153, b"08S01", text));
            }
            None => {
                let text = format!("Long data was sent for unknown parameter {parameter}");
                statement.refused = Some(ServerError::new(1210, b"HY000", text));
            }
        }
    }

    /// Handles `COM_STMT_RESET`.
    pub(crate) fn reset_statement(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let number = self.prepared.number(read_statement(payload)?);
        self.prepared.cursors.remove(&number);
        let statement = self.prepared.get(number)?;
        statement.long.fill(None);
        statement.refused = None;
        Ok(())
    }

    /// Handles `COM_STMT_CLOSE`, which has no response.
    pub(crate) fn close_statement(&mut self, payload: &[u8]) {
        if let Ok(number) = read_statement(payload) {
            let number = self.prepared.number(number);
            self.prepared.cursors.remove(&number);
            self.prepared.known.remove(&number);
        }
    }
}
