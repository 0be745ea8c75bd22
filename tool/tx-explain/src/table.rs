//! The definition of an application's table.

use crate::error::{ExplainError, Result};
use crate::sql::quote_identifier;

pub(crate) struct Table {
    /// The quoted name with its database.
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
}

pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) kind: ColumnKind,
    pub(crate) is_generated: bool,
    /// Whether the column has `ON UPDATE CURRENT_TIMESTAMP`.
    pub(crate) is_auto_updated: bool,
}

/// A group of SQL types whose values are compared and written in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnKind {
    /// An integer or a decimal.
    Exact,
    Bit,
    Year,
    Float,
    Double,
    /// A date, a time or both.
    Temporal,
    Binary,
    Text,
}

impl Table {
    pub(crate) fn column_index(&self, name: &str) -> Result<usize> {
        let name = name.trim_matches('`');
        let mut columns = self.columns.iter();
        let index = columns.position(|column| column.name.eq_ignore_ascii_case(name));
        index.ok_or_else(|| ExplainError::MissingColumn {
            table: self.name.clone(),
            column: name.to_owned(),
        })
    }
}

impl Column {
    /// Creates a column from the fields `Field`, `Type` and `Extra` of `SHOW COLUMNS`.
    pub(crate) fn new(name: &str, sql_type: &str, extra: &str) -> Self {
        let kind = match sql_type.split(['(', ' ']).next().unwrap_or_default() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => {
                ColumnKind::Exact
            }
            "bit" => ColumnKind::Bit,
            "year" => ColumnKind::Year,
            "float" => ColumnKind::Float,
            "double" => ColumnKind::Double,
            "date" | "time" | "datetime" | "timestamp" => ColumnKind::Temporal,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" | "enum"
            | "set" | "json" | "uuid" | "inet4" | "inet6" => ColumnKind::Text,
            _ => ColumnKind::Binary,
        };

        let extra = extra.to_ascii_lowercase();
        Self {
            name: name.to_owned(),
            kind,
            is_generated: extra.contains("virtual generated") || extra.contains("stored generated"),
            is_auto_updated: extra.contains("on update"),
        }
    }

    /// Returns the expression with which the column is read. Its result is compared byte for byte,
    /// whatever the column's character set and collation are.
    pub(crate) fn read_expression(&self) -> String {
        let name = quote_identifier(&self.name);
        match self.kind {
            ColumnKind::Exact | ColumnKind::Year | ColumnKind::Temporal => name,
            ColumnKind::Bit => format!("CAST({name} AS UNSIGNED)"),
            ColumnKind::Binary => format!("CAST({name} AS BINARY)"),
            ColumnKind::Float | ColumnKind::Double | ColumnKind::Text => {
                format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY)")
            }
        }
    }
}
