//! Detection of aggregate and window functions.

use super::{Expression, ExpressionKind, ItemValue, Query, Select};
use crate::lexer::Lexed;

const AGGREGATES: [&str; 21] = [
    "COUNT",
    "SUM",
    "AVG",
    "MIN",
    "MAX",
    "BIT_AND",
    "BIT_OR",
    "BIT_XOR",
    "GROUP_CONCAT",
    "STD",
    "STDDEV",
    "STDDEV_POP",
    "STDDEV_SAMP",
    "VARIANCE",
    "VAR_POP",
    "VAR_SAMP",
    "JSON_ARRAYAGG",
    "JSON_OBJECTAGG",
    "ANY_VALUE",
    "MEDIAN",
    "PERCENTILE_CONT",
];

/// Returns whether an expression contains an aggregate function.
pub(crate) fn has_aggregate(lexed: &Lexed<'_>, value: &Expression) -> bool {
    let is_aggregate = match &value.kind {
        ExpressionKind::Call(call) if !call.window => AGGREGATES
            .iter()
            .any(|name| lexed.token_is(call.name, name)),
        _ => false,
    };
    is_aggregate || value.children().any(|child| has_aggregate(lexed, child))
}

/// Returns whether an expression contains a DISTINCT aggregate.
pub(crate) fn has_distinct_aggregate(lexed: &Lexed<'_>, value: &Expression) -> bool {
    let is_distinct = matches!(&value.kind, ExpressionKind::Call(call) if call.distinct);
    is_distinct && has_aggregate(lexed, value)
        || (value.children()).any(|child| has_distinct_aggregate(lexed, child))
}

/// Returns whether an expression contains a window function.
pub(crate) fn has_window(value: &Expression) -> bool {
    matches!(&value.kind, ExpressionKind::Call(call) if call.window)
        || value.children().any(has_window)
}

impl Select {
    /// Returns the select items that are expressions, skipping `*`.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Expression> {
        self.items.iter().filter_map(|item| match &item.value {
            ItemValue::Expression(value) => Some(value),
            ItemValue::All(_) => None,
        })
    }

    /// Returns whether the SELECT aggregates all rows into one.
    pub(crate) fn aggregates_to_one_row(&self, lexed: &Lexed<'_>) -> bool {
        self.group.is_empty()
            && (self.having.is_some() || self.values().any(|value| has_aggregate(lexed, value)))
    }

    /// Returns whether the SELECT, or the ORDER BY of its query, has a window function.
    pub(crate) fn has_windows(&self, query: &Query) -> bool {
        let order = query.order.iter().map(|order| &order.value);
        self.windows || self.values().chain(order).any(has_window)
    }
}
