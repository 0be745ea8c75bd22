//! The rows that each repair leaves, and the SQL script that writes them.

use std::cmp::Reverse;

use crate::rows::{Cells, Row, Version, matches, overwritten};
use crate::sql::{is_printable, quote_identifier, quote_text};
use crate::table::{Column, ColumnKind};
use crate::value::Value;

/// The variable that counts the script's checks that have passed. A check that fails with an error
/// is not counted, so a script that is pasted into a client is as safe as one that stops at errors.
const PASSED: &str = "@passed";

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
        let is_number = matches!(
            column.kind,
            ColumnKind::Exact | ColumnKind::Float | ColumnKind::Double
        );
        now.without_increment(before, after).filter(|_| is_number)
    })
}

/// Returns the names of the columns in which [`subtract_increment`] leaves the branch's change.
pub(crate) fn columns_without_increment(row: &Row) -> Vec<&str> {
    let (Some(before), Some(after), Some(now)) = (&row.before, &row.after, &row.now) else {
        return Vec::new();
    };
    let target = subtract_increment(row).unwrap_or_default();

    let kept = before.0.iter().filter(|(column, before)| {
        let is_changed = after.get(*column).is_some_and(|after| after != before);
        is_changed && !now.has(*column, before) && target.get(*column) == now.get(*column)
    });
    kept.map(|(column, _)| &*row.table.columns[*column].name)
        .collect()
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
    /// It first locks and checks all rows, so a stale script changes none of them. It commits only
    /// if all rows then have their targets, which a constraint, a cascade or a trigger can prevent.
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
        let undo_row = format!("{table} WHERE xid = {xid} AND branch_id = {branch_id}");
        let mut lines = vec![
            format!("{}, autocommit = 0, {PASSED} = 0;", self.session_setup),
            check_statement(&format!("{undo_row} AND log_status = 0"), true),
        ];

        let mut changes = Vec::from_iter(rows.iter().zip(targets));
        changes.retain(|(row, target)| row.is_dirty() || !matches(target, &row.now));
        for (row, _) in &changes {
            lines.push(check_row(row, &row.now, current_condition));
        }
        let checks_before = lines.len() - 1;
        let is_unchanged = format!("{PASSED} = {checks_before}");

        // The reverse order satisfies the foreign keys that the branch has satisfied. A row is
        // deleted at the place of its insertion, and otherwise written at that of its last change.
        changes.reverse();
        changes.sort_by_key(|(row, target)| match target {
            Some(_) => Reverse(row.last_statement),
            None => Reverse(row.first_statement),
        });
        for (row, target) in &changes {
            if !matches(target, &row.now) {
                lines.extend(write_statement(row, target, &is_unchanged)?);
            }
        }
        if undo_log == UndoLog::Delete {
            lines.push(format!(
                "DELETE FROM {table} WHERE {is_unchanged} AND xid = {xid} AND (branch_id = \
                 {branch_id} OR context = 'branchId={branch_id}');"
            ));
        }

        lines.push(format!("SET @unchanged = {is_unchanged};"));
        lines.push(check_statement(&undo_row, undo_log == UndoLog::Keep));
        for (row, target) in &changes {
            lines.push(check_row(row, target, target_condition));
        }
        let is_repaired = format!("{PASSED} = {}", 2 * checks_before);
        lines.extend([
            format!("SET @end = IF({is_repaired}, 'COMMIT', 'DO 0');"),
            "PREPARE finish FROM @end;".to_owned(),
            "EXECUTE finish;".to_owned(),
            format!("SET {PASSED} = {PASSED} - @@error_count;"),
            "ROLLBACK;".to_owned(),
            "SET autocommit = 1;".to_owned(),
            format!(
                "SELECT IF({is_repaired}, 'repaired', IF(@unchanged, 'FAILED: nothing was changed, \
                 because of an error, a constraint or a trigger', 'STALE: nothing was changed, explain \
                 again')) AS result;"
            ),
        ]);

        if lines.iter().all(|line| is_printable(line)) {
            Ok(lines.join("\n"))
        } else {
            Err(NoScript::UnprintableName)
        }
    }
}

/// Returns a statement that locks the selected row, and counts a check if its existence is as
/// expected.
fn check_statement(selection: &str, exists: bool) -> String {
    let count = u8::from(exists);
    format!("SELECT {PASSED} + (COUNT(*) = {count}) INTO {PASSED} FROM {selection} FOR UPDATE;")
}

/// Returns a statement that checks whether a row has a version.
fn check_row(row: &Row, version: &Version, condition: fn(&Column, &Value) -> String) -> String {
    let mut selection = format!("{} WHERE {}", row.table.name, row.key);
    for (index, value) in version.iter().flat_map(|cells| &cells.0) {
        let column = &row.table.columns[*index];
        if !row.key_columns.contains(index) && !column.is_generated {
            selection += &format!(" AND {}", condition(column, value));
        }
    }
    check_statement(&selection, version.is_some())
}

/// Returns the condition that a column still has a value that was read from it.
fn current_condition(column: &Column, value: &Value) -> String {
    let expression = column.read_expression();
    match value {
        Value::Null => format!("{} IS NULL", quote_identifier(&column.name)),
        // The stored number has more digits than the server has sent.
        Value::Float(text) | Value::Double(text) => format!("{expression} = {}", quote_text(text)),
        _ => format!("{expression} = {}", value.literal()),
    }
}

/// Returns the condition that a column has a value that may come from an undo log.
fn target_condition(column: &Column, value: &Value) -> String {
    let name = quote_identifier(&column.name);
    match value {
        Value::Flag(_) => format!("({} <> 0) = {}", column.read_expression(), value.literal()),
        Value::Float(number) => format!("ABS({name} - {number}) <= ABS({number}) * 1e-5"),
        Value::Double(number) => format!("ABS({name} - {number}) <= ABS({number}) * 1e-14"),
        _ => current_condition(column, value),
    }
}

fn write_statement(
    row: &Row,
    target: &Version,
    is_unchanged: &str,
) -> Result<Option<String>, NoScript> {
    let table = &row.table.name;
    let condition = format!("{is_unchanged} AND {}", row.key);
    match (&row.now, target) {
        (_, None) => Ok(Some(format!("DELETE FROM {table} WHERE {condition};"))),
        (None, Some(target)) => insert_statement(row, target, is_unchanged).map(Some),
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

fn insert_statement(row: &Row, target: &Cells, is_unchanged: &str) -> Result<String, NoScript> {
    let mut names = Vec::new();
    let mut values = Vec::new();
    for (index, column) in row.table.columns.iter().enumerate() {
        if !column.is_generated {
            names.push(quote_identifier(&column.name));
            values.push(target.get(index).ok_or(NoScript::PartialRow)?.literal());
        }
    }
    Ok(format!(
        "INSERT INTO {} ({}) SELECT {} FROM DUAL WHERE {is_unchanged};",
        row.table.name,
        names.join(", "),
        values.join(", "),
    ))
}
