//! The `alternativeKeys` of a table: further columns from which its shard can be derived, as when
//! an order number contains the last digits of its user's ID.

use diwan_core_document::{Node, Value};

use super::ShardedTable;
use super::read::scalar_str;
use crate::groovy::{ExpressionError, Template};

/// A column that selects the same data node as the shard key, in every row in which it is not NULL.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AlternativeKey {
    /// The column's name in lower case.
    pub column: String,
    /// The expression that turns the column's value into a shard key of the same data node.
    pub expression: Template,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AlternativeKeyError {
    #[error("expected an object of the form {{COLUMN: EXPRESSION}}")]
    Malformed,
    #[error("the table's strategies must all use the same single shardingColumn")]
    NoSingleKey,
    #[error("{0} is already the shard key or a generated key")]
    IsKey(String),
    #[error("the expression does not use the column {0}; write it inside ${{..}}")]
    UnusedColumn(String),
    #[error(transparent)]
    Expression(#[from] ExpressionError),
}

impl AlternativeKey {
    /// Returns whether equal values of two keys yield the same shard key.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let uses = [("", &*self.column), ("", &*other.column)];
        self.expression.is_equivalent(&other.expression, uses)
    }
}

impl ShardedTable {
    pub(super) fn set_alternative_keys(&mut self, node: &Node) -> Result<(), AlternativeKeyError> {
        let Value::Map(entries) = &node.value else {
            return Err(AlternativeKeyError::Malformed);
        };
        if self.key_columns().len() != 1 || self.is_hinted() {
            return Err(AlternativeKeyError::NoSingleKey);
        }

        for entry in entries {
            let column = entry.key.to_lowercase();
            let is_generated = self
                .key
                .as_ref()
                .is_some_and(|key| key.column.to_lowercase() == column);
            if is_generated || self.routing_columns().contains(&&*column) {
                return Err(AlternativeKeyError::IsKey(column));
            }

            let text = scalar_str(&entry.node).ok_or(AlternativeKeyError::Malformed)?;
            let expression = Template::read(text.trim())?;
            if !expression.has_variable(&column) && !expression.has_variable(&entry.key) {
                return Err(AlternativeKeyError::UnusedColumn(column));
            }
            self.alternative_keys
                .push(AlternativeKey { column, expression });
        }
        Ok(())
    }

    /// Returns the shard keys and then the alternative keys, in lower case.
    pub(crate) fn routing_columns(&self) -> Vec<&str> {
        let mut columns = self.key_columns();
        columns.extend(self.alternative_keys.iter().map(|key| &*key.column));
        columns
    }

    /// Returns whether the rows that satisfy the alternative keys of `other` also satisfy these.
    pub(crate) fn has_only_alternative_keys_of(&self, other: &Self) -> bool {
        self.alternative_keys
            .iter()
            .all(|key| other.alternative_keys.contains(key))
    }
}
