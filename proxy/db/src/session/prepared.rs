//! The client's prepared statements. The proxy assigns their IDs.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_mysql::{Execute, Malformed, Prepared, ServerError, read_statement};
use diwan_sharding::{Access, Action, Column};

use super::comments::resolved;
use super::cursor::Cursor;
use super::{CommandError, Session};
use crate::cluster::Database;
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
    /// The database for which the statement was prepared. A later `USE` does not change it.
    pub(super) database: Arc<Database>,
    has_columns: bool,
    pub(super) types: Vec<(u8, bool)>,
    /// Data received for each parameter through `COM_STMT_SEND_LONG_DATA`.
    pub(super) long: Vec<Option<Vec<u8>>>,
    /// Error from a rejected chunk of long data, reported on the next execution.
    refused: Option<ServerError>,
}

/// The prepared statements of a session.
#[derive(Default)]
pub(crate) struct All {
    last: u32,
    known: HashMap<u32, Statement>,
    /// Open cursors by statement ID.
    pub(super) cursors: HashMap<u32, Box<Cursor>>,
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
        let planned = self.database.planner.prepare(&sql, &self.context)?;
        let mut columns = Vec::new();
        if let Some((source, describing)) = &planned.describe {
            let mut held = self.acquire(self.database.primary(source)?).await?;
            let prepared = held.backend.prepare(describing).await;
            columns = self.keep_after(held, prepared).await?.columns;
        }
        // Describe parameters as MariaDB does, which also has no type for them yet.
        let parameter = Column {
            name: b"?".to_vec(),
            collation: 63,
            kind: diwan_mysql::Kind::NULL,
            flags: 128,
            ..Column::default()
        };
        let parameters = vec![parameter.write(); planned.parameters];
        let (Ok(parameter_count), Ok(column_count)) = (
            u16::try_from(parameters.len()),
            u16::try_from(columns.len()),
        ) else {
            let text = "Prepared statement contains too many placeholders";
            return Err(ServerError::new(1390, b"HY000", text).into());
        };
        let all = &mut self.prepared;
        let statement = Statement {
            sql,
            database: self.database.clone(),
            has_columns: !columns.is_empty(),
            types: Vec::new(),
            long: vec![None; planned.parameters],
            refused: None,
        };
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

    /// Handles `COM_STMT_EXECUTE`.
    pub(crate) async fn execute(&mut self, payload: &[u8]) -> Result<(), CommandError> {
        let number = self.prepared.number(read_statement(payload)?);
        self.prepared.cursors.remove(&number);
        let statement = self.prepared.get(number)?;
        let none = vec![None; statement.long.len()];
        let long = std::mem::replace(&mut statement.long, none);
        if let Some(refused) = statement.refused.take() {
            return Err(refused.into());
        }
        let execute = Execute::read(payload, &long, &statement.types).map_err(wrong_arguments)?;
        if let Some(types) = execute.types {
            statement.types = types;
        }
        let (sql, database) = (statement.sql.clone(), statement.database.clone());
        let wants_cursor = execute.flags & Execute::CURSOR != 0 && statement.has_columns;
        self.visible.begin(Some(&sql));
        self.enter_database(database);
        if wants_cursor && self.prepared.cursors.len() < CURSORS_MAX {
            let plan = self.plan(&sql, &execute.parameters);
            if plan.as_ref().map_or(true, |plan| {
                matches!(
                    (plan.access, &plan.action),
                    (Access::Read | Access::Lock, Action::Run { .. })
                )
            }) {
                let cursor = Box::pin(self.open_cursor(plan, &sql, &execute.parameters)).await?;
                self.prepared.cursors.extend(cursor.map(|it| (number, it)));
                return Ok(());
            }
        }
        self.statement(&sql, Some(&execute.parameters)).await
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
