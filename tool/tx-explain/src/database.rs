//! The queries with which the undo logs, the rows and the prepared XA branches are read.

use std::borrow::Cow;
use std::rc::Rc;

use crate::error::{ExplainError, Result};
use crate::repair::UndoRows;
use crate::rows::{BranchRows, Cells, Row};
use crate::sql::{qualified_table_name, quote_text};
use crate::table::{Column, Table};
use crate::undo_log::{BYTES_MAX, Context, parse_statements};
use crate::value::Value;
use crate::zone::Zones;

/// The mode of the reading session and of the scripts. It accepts every value that a table can
/// hold, including zero dates and a key of 0, and does not pad `CHAR` columns.
const SQL_MODE: &str = "STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO";
const ROWS_PER_QUERY: usize = 100;
/// The format of Seata's XA IDs (`apache/incubator-seata:rm-datasource/src/main/java/org/apache/
/// seata/rm/datasource/xa/XABranchXid.java`).
const XA_FORMAT_ID: &str = "9752";

pub type QueryError = Box<dyn std::error::Error>;
/// The values of a row in the text protocol. NULL is `None`.
pub type ResultRow = Vec<Option<Vec<u8>>>;

/// A read-only session on MySQL or MariaDB, with the character set `utf8mb4`.
pub trait Connection {
    /// Returns the rows of a query, or `None` if its table does not exist.
    ///
    /// # Errors
    /// The server rejects the query for another reason, or the connection fails.
    fn query(&mut self, sql: &str) -> std::result::Result<Option<Vec<ResultRow>>, QueryError>;
}

/// One of an application's databases.
pub struct Database {
    connection: Box<dyn Connection>,
    /// `HOST:PORT/DATABASE`, which is safe to print.
    pub(crate) location: String,
    pub(crate) name: String,
    undo_table: String,
    session_setup: String,
    ignores_table_case: bool,
    zones: Zones,
}

/// The first row of a branch's undo log.
pub(crate) struct UndoHeader {
    context: String,
    /// False for the marker that a client writes when it rolls back a branch without an undo log.
    pub(crate) has_changes: bool,
}

fn text(row: &ResultRow, column: usize) -> Cow<'_, str> {
    let bytes = row.get(column).and_then(Option::as_deref);
    String::from_utf8_lossy(bytes.unwrap_or_default())
}

impl Database {
    /// Prepares the session. `undo_table` is the client's setting `client.undo.logTable`.
    ///
    /// # Errors
    /// A query fails.
    pub fn new(
        mut connection: Box<dyn Connection>,
        location: String,
        undo_table: &str,
        zones: Zones,
    ) -> Result<Self> {
        let mut query = |sql: &str| connection.query(sql).map_err(ExplainError::Query);
        query(&format!("SET NAMES utf8mb4, sql_mode = '{SQL_MODE}'"))?;
        let rows = query("SELECT DATABASE(), @@time_zone, @@lower_case_table_names")?;
        let settings = rows
            .into_iter()
            .flatten()
            .next()
            .ok_or(ExplainError::UnexpectedResult)?;

        let name = text(&settings, 0).into_owned();
        let time_zone = quote_text(&text(&settings, 1));
        Ok(Self {
            connection,
            location,
            undo_table: qualified_table_name(undo_table, &name),
            name,
            session_setup: format!(
                "SET NAMES utf8mb4, time_zone = {time_zone}, sql_mode = '{SQL_MODE}'"
            ),
            ignores_table_case: text(&settings, 2) != "0",
            zones,
        })
    }

    fn query(&mut self, table: &str, sql: &str) -> Result<Vec<ResultRow>> {
        let rows = self.connection.query(sql).map_err(ExplainError::Query)?;
        rows.ok_or_else(|| ExplainError::MissingTable(table.to_owned()))
    }

    fn query_undo_row(
        &mut self,
        columns: &str,
        xid: &str,
        branch_id: i64,
    ) -> Result<Option<ResultRow>> {
        let table = self.undo_table.clone();
        let xid = quote_text(xid);
        let sql =
            format!("SELECT {columns} FROM {table} WHERE xid = {xid} AND branch_id = {branch_id}");
        Ok(self.query(&table, &sql)?.pop())
    }

    pub(crate) fn undo_rows<'a>(&'a self, xid: &'a str, branch_id: i64) -> UndoRows<'a> {
        UndoRows {
            session_setup: &self.session_setup,
            table: &self.undo_table,
            xid,
            branch_id,
        }
    }

    pub(crate) fn find_undo_log(
        &mut self,
        xid: &str,
        branch_id: i64,
    ) -> Result<Option<UndoHeader>> {
        let row = self.query_undo_row("context, log_status", xid, branch_id)?;
        Ok(row.map(|row| UndoHeader {
            context: text(&row, 0).into_owned(),
            has_changes: text(&row, 1) == "0",
        }))
    }

    /// Reads a branch's undo log, and the current values of the rows in it.
    pub(crate) fn read_branch(
        &mut self,
        header: &UndoHeader,
        xid: &str,
        branch_id: i64,
    ) -> Result<BranchRows> {
        let context = Context(&header.context);
        let mut rollback_info = Vec::new();
        for id in [branch_id].into_iter().chain(context.continuation_ids()?) {
            let row = self.query_undo_row("rollback_info", xid, id)?;
            let part = row.and_then(|mut row| row.pop()?);
            rollback_info.append(&mut part.ok_or(ExplainError::MissingPart(id))?);
            if rollback_info.len() > BYTES_MAX {
                return Err(ExplainError::TooLarge);
            }
        }

        let json = context.unpack(rollback_info)?;
        let mut branch = BranchRows::default();
        let mut tables = Vec::new();
        for statement in parse_statements(&json)? {
            let table = self.table(&statement.table_name, &mut tables)?;
            branch.add(&statement, &table, &self.zones)?;
        }

        let mut bytes_read = 0;
        for same_table in branch
            .rows
            .chunk_by_mut(|one, next| Rc::ptr_eq(&one.table, &next.table))
        {
            for rows in same_table.chunks_mut(ROWS_PER_QUERY) {
                bytes_read += self.read_current_values(rows)?;
                if bytes_read > BYTES_MAX {
                    return Err(ExplainError::TooLarge);
                }
            }
        }
        Ok(branch)
    }

    /// Returns a table's definition from `cache`, and first adds it if it is missing.
    fn table(&mut self, written_name: &str, cache: &mut Vec<Rc<Table>>) -> Result<Rc<Table>> {
        let mut name = qualified_table_name(written_name, &self.name);
        if self.ignores_table_case {
            name = name.to_lowercase();
        }
        if let Some(table) = cache.iter().find(|table| table.name == name) {
            return Ok(Rc::clone(table));
        }

        let rows = self.query(&name, &format!("SHOW COLUMNS FROM {name}"))?;
        let column = |row| Column::new(&text(row, 0), &text(row, 1), &text(row, 5));
        let columns = rows.iter().map(column).collect();
        let table = Rc::new(Table { name, columns });
        cache.push(Rc::clone(&table));
        Ok(table)
    }

    /// Fills in `now` for rows of one table, and returns the number of bytes that it has read.
    fn read_current_values(&mut self, rows: &mut [Row]) -> Result<usize> {
        let table = Rc::clone(&rows[0].table);
        let is_needed = |column: &usize| rows.iter().any(|row| row.has_column(*column));
        let columns: Vec<usize> = (0..table.columns.len()).filter(is_needed).collect();

        // The server assigns the results to the keys, because that depends on its collations.
        let mut sql = "SELECT CASE".to_owned();
        for (index, row) in rows.iter().enumerate() {
            sql += &format!(" WHEN {} THEN {index}", row.key);
        }
        sql += " END";
        for column in &columns {
            sql += &format!(", {}", table.columns[*column].read_expression());
        }
        let keys: Vec<&str> = rows.iter().map(|row| &*row.key).collect();
        sql += &format!(" FROM {} WHERE {}", table.name, keys.join(" OR "));

        let mut bytes_read = 0;
        for result in self.query(&table.name, &sql)? {
            let index = text(&result, 0).parse::<usize>().ok();
            let row = index
                .and_then(|index| rows.get_mut(index))
                .ok_or(ExplainError::UnexpectedResult)?;

            let mut cells = Cells::default();
            for (column, bytes) in columns.iter().zip(result.into_iter().skip(1)) {
                bytes_read += bytes.as_ref().map_or(0, Vec::len);
                if row.has_column(*column) {
                    let kind = table.columns[*column].kind;
                    let value = bytes.map_or(Some(Value::Null), |bytes| Value::parse(kind, bytes));
                    cells.set(*column, value.ok_or(ExplainError::UnexpectedResult)?);
                }
            }
            row.now = Some(cells);
        }
        Ok(bytes_read)
    }

    /// Returns whether the server holds a prepared XA transaction for the branch.
    pub(crate) fn is_prepared(&mut self, xid: &str, branch_id: i64) -> Result<bool> {
        let data = format!("{xid}-{branch_id}");
        let prepared = self.query("", "XA RECOVER").map_err(|error| {
            let hint = "MySQL 8 requires the privilege XA_RECOVER_ADMIN";
            ExplainError::Query(format!("XA RECOVER failed ({hint}): {error}").into())
        })?;
        Ok(prepared
            .iter()
            .any(|row| text(row, 0) == XA_FORMAT_ID && text(row, 3) == data))
    }
}

/// Returns a branch's ID for `XA COMMIT` and `XA ROLLBACK`.
pub(crate) fn xa_id(xid: &str, branch_id: i64) -> String {
    // These statements do not accept the name of a character set.
    let literal = quote_text(xid);
    let xid = literal.trim_start_matches("_utf8mb4 ");
    format!("{xid}, '-{branch_id}', {XA_FORMAT_ID}")
}
