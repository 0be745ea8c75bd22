//! The rows that each repair leaves, and the SQL script that writes them.

use crate::rows::{Cells, Row, Version, matches, overwritten};
use crate::sql::{is_printable, quote_identifier, quote_text};
use crate::table::{Column, ColumnKind};
use crate::value::Value;

/// The variable that is true if the undo log and all rows are as they were read.
const UNCHANGED: &str = "@unchanged";

/// Returns the row as the branch has left it.
pub(crate) fn discard_outside_change(row: &Row) -> Version {
    overwritten(row.now.clone(), &row.after)
}

/// Returns the row with only those values rolled back that have not been changed from outside.
pub(crate) fn keep_outside_change(row: &Row) -> Version {
    merge(row, &|_, _, _, _| None)
}

/// Like [`keep_outside_change`], but subtracts the branch's increment from each changed number.
pub(crate) fn subtract_increment(row: &Row) -> Version {
    merge(row, &|column, before, after, now| {
        let difference = now.without_increment(before, after);
        difference.filter(|_| column.kind == ColumnKind::Exact)
    })
}

/// Returns a new value from the values before, after and now, or `None` to keep the current one.
type Resolve<'a> = &'a dyn Fn(&Column, &Value, &Value, &Value) -> Option<Value>;

fn merge(row: &Row, resolve: Resolve) -> Version {
    if !row.is_dirty() {
        return overwritten(row.now.clone(), &row.before);
    }
    let (Some(before), Some(after), Some(now)) = (&row.before, &row.after, &row.now) else {
        return row.now.clone();
    };

    let mut merged = now.clone();
    for (column, before) in &before.0 {
        let (Some(after), Some(now)) = (after.get(*column), now.get(*column)) else {
            continue;
        };
        // Like the client, treat a value that equals the before image as already rolled back.
        if before.matches(now) {
            continue;
        }
        if after.matches(now) {
            merged.set(*column, before.clone());
        } else if let Some(value) = resolve(&row.table.columns[*column], before, after, now) {
            merged.set(*column, value);
        }
    }
    Some(merged)
}

/// The rows of one branch in the table `undo_log`.
pub(crate) struct UndoRows<'a> {
    /// The statement that sets up a session like the one that has read the rows.
    pub(crate) session_setup: &'a str,
    pub(crate) table: &'a str,
    pub(crate) xid: &'a str,
    pub(crate) branch_id: i64,
}

/// The effect of a script on the undo log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UndoLog {
    Keep,
    Delete,
}

/// The reason why no script can be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoScript {
    #[error("a row was deleted, and the undo log has only some of its columns")]
    PartialRow,
    #[error("a name has a backslash or a control character, so its SQL cannot be printed safely")]
    UnprintableName,
}

impl UndoRows<'_> {
    /// Returns a script that changes each row to its target.
    ///
    /// It first locks and checks all rows, so a stale script changes none of them.
    pub(crate) fn script(
        &self,
        rows: &[Row],
        targets: &[Version],
        undo_log: UndoLog,
    ) -> Result<String, NoScript> {
        let Self {
            table, branch_id, ..
        } = self;
        let xid = quote_text(self.xid);
        let mut lines = vec![
            format!("{};", self.session_setup),
            "START TRANSACTION;".to_owned(),
            format!(
                "SELECT COUNT(*) = 1 INTO {UNCHANGED} FROM {table} WHERE xid = {xid} AND \
                 branch_id = {branch_id} AND log_status = 0 FOR UPDATE;"
            ),
        ];

        // The reverse order satisfies the foreign keys that the branch has satisfied.
        let mut writes = Vec::new();
        for (row, target) in rows.iter().zip(targets).rev() {
            let needs_write = !matches(target, &row.now);
            if needs_write || row.is_dirty() {
                lines.push(format!(
                    "SELECT {UNCHANGED} AND COUNT(*) = {} INTO {UNCHANGED} FROM {} WHERE {} FOR \
                     UPDATE;",
                    u8::from(row.now.is_some()),
                    row.table.name,
                    guard(row),
                ));
            }
            if needs_write {
                writes.extend(write_statement(row, target)?);
            }
        }
        lines.append(&mut writes);

        if undo_log == UndoLog::Delete {
            lines.push(format!(
                "DELETE FROM {table} WHERE {UNCHANGED} AND xid = {xid} AND (branch_id = \
                 {branch_id} OR context = 'branchId={branch_id}');"
            ));
        }
        lines.push("COMMIT;".to_owned());
        lines.push(format!(
            "SELECT IF({UNCHANGED}, 'repaired', 'STALE: nothing was changed, explain again') AS \
             result;"
        ));

        if lines.iter().all(|line| is_printable(line)) {
            Ok(lines.join("\n"))
        } else {
            Err(NoScript::UnprintableName)
        }
    }
}

/// Returns the condition that selects a row only while it has its current values.
fn guard(row: &Row) -> String {
    let mut condition = row.key.clone();
    let cells = row.now.iter().flat_map(|cells| &cells.0);
    for (index, value) in cells.filter(|(index, _)| !row.key_columns.contains(index)) {
        let column = &row.table.columns[*index];
        let expression = column.read_expression();
        condition += &match value {
            Value::Null => format!(" AND {} IS NULL", quote_identifier(&column.name)),
            // The stored number has more digits than the server has sent.
            Value::Float(text) | Value::Double(text) => {
                format!(" AND {expression} = {}", quote_text(text))
            }
            _ => format!(" AND {expression} = {}", value.literal()),
        };
    }
    condition
}

fn write_statement(row: &Row, target: &Version) -> Result<Option<String>, NoScript> {
    let table = &row.table.name;
    let condition = format!("{UNCHANGED} AND {}", guard(row));
    match (&row.now, target) {
        (_, None) => Ok(Some(format!("DELETE FROM {table} WHERE {condition};"))),
        (None, Some(target)) => insert_statement(row, target).map(Some),
        (Some(now), Some(target)) => {
            let mut assignments = Vec::new();
            for (index, value) in &target.0 {
                let column = &row.table.columns[*index];
                // Without an assignment, the server would set the current time.
                if !column.is_generated && (column.is_auto_updated || !now.has(*index, value)) {
                    assignments.push(format!(
                        "{} = {}",
                        quote_identifier(&column.name),
                        value.literal()
                    ));
                }
            }
            let list = assignments.join(", ");
            Ok((!list.is_empty()).then(|| format!("UPDATE {table} SET {list} WHERE {condition};")))
        }
    }
}

fn insert_statement(row: &Row, target: &Cells) -> Result<String, NoScript> {
    let mut names = Vec::new();
    let mut values = Vec::new();
    for (index, column) in row.table.columns.iter().enumerate() {
        if !column.is_generated {
            names.push(quote_identifier(&column.name));
            values.push(target.get(index).ok_or(NoScript::PartialRow)?.literal());
        }
    }
    Ok(format!(
        "INSERT INTO {} ({}) SELECT {} FROM DUAL WHERE {UNCHANGED};",
        row.table.name,
        names.join(", "),
        values.join(", "),
    ))
}
