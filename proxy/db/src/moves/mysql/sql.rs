//! The text of the statements that read and write rows.

use diwan_wire_mysql::read_text_row;

use super::json::inexact_numbers;
use crate::moves::shard::{Physical, ReadMode, Scan};
use crate::moves::table::{Column, ValueKind};

pub(crate) fn quote_name(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns the next AUTO_INCREMENT value in the result of `SHOW CREATE TABLE`, or 0 if it has none.
/// MySQL caches the value in `information_schema`.
pub(crate) fn key_counter(definition: &str) -> u64 {
    let options = definition
        .lines()
        .find(|line| line.starts_with(") ENGINE="));
    options
        .and_then(|line| {
            line.split(' ')
                .find_map(|option| option.strip_prefix("AUTO_INCREMENT="))
        })
        .and_then(|number| number.parse().ok())
        .unwrap_or(0)
}

/// Returns an expression whose text has a column's whole value.
fn select_expression(column: &Column) -> String {
    let name = quote_name(&column.name);
    match column.kind {
        // The addition removes the padding of ZEROFILL.
        ValueKind::Integer { .. } | ValueKind::Decimal | ValueKind::Year | ValueKind::Enum => {
            format!("{name} + 0")
        }
        ValueKind::Bits => format!("CAST({name} AS UNSIGNED)"),
        // The text of a FLOAT has only six digits. MariaDB neither prints nor parses a negative
        // zero, but stores one after an underflow.
        ValueKind::Float => {
            format!("IF({name} = 0 AND ATAN2({name}, -1) < 0, -1e-60, {name} * 1e0)")
        }
        ValueKind::Double => format!("{name} * 1e0"),
        _ => name,
    }
}

fn push_string(sql: &mut Vec<u8>, introducer: &str, value: &[u8]) {
    sql.extend_from_slice(introducer.as_bytes());
    sql.push(b'\'');
    let mut rest = value;
    while let Some(special) = memchr::memchr2(b'\'', b'\\', rest) {
        sql.extend_from_slice(&rest[..special]);
        sql.extend_from_slice(&[b'\\', rest[special]]);
        rest = &rest[special + 1..];
    }
    sql.extend_from_slice(rest);
    sql.push(b'\'');
}

fn push_json(sql: &mut Vec<u8>, json: &[u8]) {
    let numbers = inexact_numbers(json);
    if numbers.is_empty() {
        return push_string(sql, "", json);
    }

    push_string(sql, "JSON_REPLACE(", json);
    for (path, literal) in numbers {
        push_string(sql, ",", &path);
        sql.push(b',');
        sql.extend_from_slice(literal.as_bytes());
    }
    sql.push(b')');
}

/// Appends a literal that stores a value unchanged.
fn push_value(sql: &mut Vec<u8>, column: &Column, value: Option<&[u8]>) {
    let Some(value) = value else {
        return sql.extend_from_slice(b"NULL");
    };
    match column.kind {
        ValueKind::Integer { .. }
        | ValueKind::Decimal
        | ValueKind::Year
        | ValueKind::Enum
        | ValueKind::Bits => sql.extend_from_slice(value),
        ValueKind::Float | ValueKind::Double => {
            sql.extend_from_slice(value);
            // Without an exponent the literal would be a DECIMAL, which has no negative zero.
            if !value.contains(&b'e') {
                sql.extend_from_slice(b"e0");
            }
        }
        ValueKind::Text { .. } | ValueKind::Binary { .. } => push_string(sql, "_binary", value),
        ValueKind::Json => push_json(sql, value),
        _ => push_string(sql, "", value),
    }
}

/// Appends a literal that the server compares in the order of the column's index.
fn push_operand(sql: &mut Vec<u8>, column: &Column, value: Option<&[u8]>) {
    match (&column.kind, value) {
        (ValueKind::Text { charset }, Some(text)) => {
            sql.extend_from_slice(format!("_{charset} X'{}'", hex::encode(text)).as_bytes());
        }
        _ => push_value(sql, column, value),
    }
}

fn push_comparison(sql: &mut Vec<u8>, column: &Column, operator: &str, value: Option<&[u8]>) {
    sql.extend_from_slice(format!("{} {operator} ", quote_name(&column.name)).as_bytes());
    push_operand(sql, column, value);
}

/// Appends the elements of a list with a separator between them.
fn push_list<T>(
    sql: &mut Vec<u8>,
    separator: &str,
    items: impl IntoIterator<Item = T>,
    mut push: impl FnMut(&mut Vec<u8>, T),
) {
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            sql.extend_from_slice(separator.as_bytes());
        }
        push(sql, item);
    }
}

fn values_of(row: &[u8]) -> Vec<Option<&[u8]>> {
    read_text_row(row).unwrap_or_default()
}

impl Physical<'_> {
    fn select(&self) -> Vec<u8> {
        let mut columns: Vec<String> = self.table.columns.iter().map(select_expression).collect();
        // These values are only compared.
        columns.extend(
            self.table
                .compared_columns
                .iter()
                .map(|name| quote_name(name)),
        );
        let columns = columns.join(", ");
        let name = quote_name(&self.name);
        format!("SELECT {columns} FROM {name} FORCE INDEX (PRIMARY)").into_bytes()
    }

    /// Appends a condition for the rows whose keys have exactly these bytes. A collation alone
    /// would also match the row of another shard whose key differs only in case.
    fn push_key_condition(&self, sql: &mut Vec<u8>, keys: &[&[u8]]) {
        let columns = &self.table.columns[..self.table.key_columns];
        sql.extend_from_slice(b" WHERE ");

        if let [column] = columns
            && matches!(column.kind, ValueKind::Integer { .. })
        {
            sql.extend_from_slice(format!("{} IN (", quote_name(&column.name)).as_bytes());
            push_list(sql, ",", keys, |sql, key| {
                push_value(sql, column, values_of(key).pop().flatten());
            });
            return sql.push(b')');
        }

        push_list(sql, " OR ", keys, |sql, key| {
            let values = columns.iter().zip(values_of(key));
            push_list(sql, " AND ", values, |sql, (column, value)| {
                push_comparison(sql, column, if value.is_some() { "=" } else { "IS" }, value);
                if let (ValueKind::Text { .. }, Some(text)) = (&column.kind, value) {
                    let name = quote_name(&column.name);
                    let bytes = hex::encode(text);
                    let exact = format!(" AND CAST({name} AS BINARY) = X'{bytes}'");
                    sql.extend_from_slice(exact.as_bytes());
                }
            });
        });
    }

    pub(super) fn scan_statement(&self, scan: &Scan<'_>, is_mariadb: bool) -> Vec<u8> {
        let primary_key = &self.table.columns[..self.table.primary_key_columns];
        let mut sql = self.select();

        // MariaDB uses no index for a comparison of rows.
        if let Some(after) = scan.after {
            let values = values_of(after);
            sql.extend_from_slice(b" WHERE ");
            push_list(&mut sql, " OR ", 0..primary_key.len(), |sql, last| {
                push_list(sql, " AND ", 0..=last, |sql, index| {
                    let operator = if index == last { ">" } else { "=" };
                    let value = values.get(index).copied().flatten();
                    push_comparison(sql, &primary_key[index], operator, value);
                });
            });
        }

        let order: Vec<String> = primary_key
            .iter()
            .map(|key| quote_name(&key.name))
            .collect();
        let order = order.join(", ");
        let limit = scan.limit;
        let lock = locking_clause(scan.mode, is_mariadb);
        sql.extend_from_slice(format!(" ORDER BY {order} LIMIT {limit}{lock}").as_bytes());
        sql
    }

    pub(super) fn read_statement(
        &self,
        keys: &[&[u8]],
        mode: ReadMode,
        is_mariadb: bool,
    ) -> Vec<u8> {
        let mut sql = self.select();
        self.push_key_condition(&mut sql, keys);
        sql.extend_from_slice(locking_clause(mode, is_mariadb).as_bytes());
        sql
    }

    pub(super) fn delete_statement(&self, keys: &[&[u8]]) -> Vec<u8> {
        let mut sql = format!("DELETE FROM {}", quote_name(&self.name)).into_bytes();
        self.push_key_condition(&mut sql, keys);
        sql
    }

    /// Returns INSERTs of at most `bytes_max` bytes each, unless a single row is larger.
    pub(super) fn insert_statements(
        &self,
        rows: &[bytes::Bytes],
        bytes_max: usize,
    ) -> Vec<Vec<u8>> {
        let columns = &self.table.columns;
        let names: Vec<String> = columns
            .iter()
            .map(|column| quote_name(&column.name))
            .collect();
        let head = format!(
            "INSERT INTO {} ({}) VALUES ",
            quote_name(&self.name),
            names.join(", ")
        );

        let mut statements: Vec<Vec<u8>> = Vec::new();
        let mut values = Vec::new();
        for row in rows {
            values.clear();
            values.push(b'(');
            let pairs = columns.iter().zip(values_of(row));
            push_list(&mut values, ",", pairs, |sql, (column, value)| {
                push_value(sql, column, value);
            });
            values.push(b')');

            match statements.last_mut() {
                Some(sql) if sql.len() + values.len() < bytes_max => {
                    sql.push(b',');
                    sql.extend_from_slice(&values);
                }
                _ => statements.push([head.as_bytes(), &values].concat()),
            }
        }
        statements
    }
}

pub(in crate::moves) fn locking_clause(mode: ReadMode, is_mariadb: bool) -> &'static str {
    match mode {
        ReadMode::Committed => "",
        ReadMode::Waiting => " LOCK IN SHARE MODE",
        ReadMode::Locking if is_mariadb => " LOCK IN SHARE MODE NOWAIT",
        ReadMode::Locking => " FOR SHARE NOWAIT",
    }
}
