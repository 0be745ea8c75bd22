//! The rules for the AUTO_INCREMENT column of an INSERT, and its effect on LAST_INSERT_ID().

use super::PlanRequest;
use crate::constant::Literal;
use crate::lexer::TokenKind;
use crate::schema::{Column, Table};
use crate::syntax::{Expression, Insert, InsertRows};
use crate::{LastId, Plan, Value};

/// The value that a row gives to a key column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyValue {
    /// The row omits the column or requests a new key with NULL, DEFAULT or 0.
    Generated,
    /// A constant. The number is `None` if it is not a positive integer.
    Explicit(Option<u64>),
    /// An expression that only a server can evaluate.
    Unknown,
}

impl KeyValue {
    /// Returns the value if it is a positive integer.
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Self::Explicit(number) => number,
            Self::Generated | Self::Unknown => None,
        }
    }
}

impl Table {
    pub(super) fn auto_increment_column(&self) -> Option<&Column> {
        self.columns.iter().find(|column| column.is_auto_increment)
    }
}

impl Insert {
    /// Returns the values of each row, or `None` for INSERT .. SELECT.
    pub(super) fn value_rows(&self) -> Option<Vec<Vec<&Expression>>> {
        match &self.rows {
            InsertRows::Values(rows) => {
                Some(rows.iter().map(|(_, row)| row.iter().collect()).collect())
            }
            InsertRows::Set(set) => Some(vec![set.iter().map(|(_, value)| value).collect()]),
            InsertRows::Query(_) => None,
        }
    }
}

impl Plan {
    /// Sets the effect on LAST_INSERT_ID(), unless the statement also changes it in another way.
    pub(super) fn with_last_id(mut self, last_id: LastId) -> Self {
        if self.last_id != LastId::OnServer {
            self.last_id = last_id;
        }
        self
    }
}

impl PlanRequest<'_> {
    /// Returns the lower-case names of the columns that an INSERT provides, if they are known.
    pub(super) fn given_columns(
        &self,
        insert: &Insert,
        table: Option<&Table>,
    ) -> Option<Vec<String>> {
        let name = |index: usize| self.lexed.unquoted_name(index).to_lowercase();
        Some(match (&insert.columns, &insert.rows) {
            (Some(columns), _) => columns.iter().map(|&index| name(index)).collect(),
            (None, InsertRows::Set(set)) => {
                set.iter().map(|(column, _)| name(column.name)).collect()
            }
            (None, _) => {
                let visible = table?.columns.iter().filter(|column| !column.is_invisible);
                visible.map(|column| column.name.to_lowercase()).collect()
            }
        })
    }

    /// Returns whether a value is the keyword DEFAULT.
    pub(super) fn is_default(&self, value: &Expression) -> bool {
        value.span.to == value.span.from + 1 && self.lexed.token_is(value.span.from, "DEFAULT")
    }

    /// Classifies the value of a key column. Only an AUTO_INCREMENT column treats 0 like NULL.
    pub(super) fn classify_key_value(
        &self,
        value: Option<&Expression>,
        is_auto_increment: bool,
    ) -> KeyValue {
        let Some(value) = value.filter(|value| !self.is_default(value)) else {
            return KeyValue::Generated;
        };
        match self.constants().known_value(value) {
            Some(Literal::Null) => KeyValue::Generated,
            Some(literal) => match literal.as_integer() {
                Some(0) if is_auto_increment && !self.context.no_auto_value_on_zero => {
                    KeyValue::Generated
                }
                // The server may convert such a value to 0.
                None if is_auto_increment => KeyValue::Unknown,
                number => KeyValue::Explicit(number.and_then(|number| u64::try_from(number).ok())),
            },
            None => KeyValue::Unknown,
        }
    }

    /// Returns whether a value of unknown type could request a new key. A calculation or a function
    /// call is assumed not to.
    pub(super) fn may_request_key(&self, value: &Expression) -> bool {
        self.lexed.kind(value.span.from) == Some(TokenKind::UserVariable)
            || self.constants().known_value(value).is_some()
    }

    /// Classifies the AUTO_INCREMENT value of each row. The result is empty if the table has no
    /// such column.
    pub(super) fn auto_increment_values(&self, insert: &Insert, table: &Table) -> Vec<KeyValue> {
        let Some(column) = table.auto_increment_column() else {
            return Vec::new();
        };

        let given = self.given_columns(insert, Some(table)).unwrap_or_default();
        let index = given
            .iter()
            .position(|name| *name == column.name.to_lowercase());
        let value = |row: &Vec<&Expression>| {
            self.classify_key_value(index.and_then(|index| row.get(index).copied()), true)
        };

        match insert.value_rows() {
            Some(rows) => rows.iter().map(value).collect(),
            None if index.is_none() => vec![KeyValue::Generated],
            None => vec![KeyValue::Unknown],
        }
    }

    /// Returns whether an INSERT may store fewer rows than it has, without failing.
    pub(super) fn may_skip_rows(&self, insert: &Insert) -> bool {
        !insert.update.is_empty() || (1..4).any(|index| self.lexed.token_is(index, "IGNORE"))
    }

    /// Returns the effect on LAST_INSERT_ID() of an INSERT whose keys one server generates.
    pub(super) fn server_last_id(&self, insert: &Insert, table: Option<&Table>) -> LastId {
        let Some(table) = table else {
            return LastId::OnServer;
        };

        let values = self.auto_increment_values(insert, table);
        // After an update, the OK packet has the existing row's key. A result set has no key.
        let is_reported = insert.update.is_empty() && insert.returning.is_none();
        if values.is_empty()
            || is_reported && values.iter().all(|value| *value == KeyValue::Generated)
        {
            LastId::Reported
        } else if values
            .iter()
            .all(|value| matches!(value, KeyValue::Explicit(_)))
        {
            LastId::Unchanged
        } else {
            LastId::OnServer
        }
    }
}

/// Returns whether the generated integer keys of a statement are not all `step` apart.
pub(super) fn has_gaps(keys: &[Option<Value>], step: u16) -> bool {
    let generated = keys.iter().flatten();
    generated.clone().zip(generated.skip(1)).any(|pair| {
        matches!(pair, (Value::Integer(key), Value::Integer(next)) if next - key != step.max(1).into())
    })
}
