//! The expressions that have the same value on every server.

use crate::Context;
use crate::lexer::{Lexed, TokenKind};
use crate::planner::Planner;
use crate::syntax::{Column, Expression, ExpressionKind};

/// Functions that every server has, and whose result depends only on their arguments.
const PURE_FUNCTIONS: &[&str] = &[
    "ABS",
    "ADDDATE",
    "CAST",
    "CHAR_LENGTH",
    "COALESCE",
    "CONCAT",
    "DATE",
    "DATE_ADD",
    "DATE_FORMAT",
    "DATE_SUB",
    "DATEDIFF",
    "DAY",
    "EXTRACT",
    "FIND_IN_SET",
    "FLOOR",
    "FROM_UNIXTIME",
    "HOUR",
    "IF",
    "IFNULL",
    "INSTR",
    "JSON_CONTAINS",
    "JSON_EXTRACT",
    "JSON_UNQUOTE",
    "LAST_DAY",
    "LEFT",
    "LENGTH",
    "LOCATE",
    "LOWER",
    "MOD",
    "MONTH",
    "PERIOD_DIFF",
    "QUARTER",
    "REPLACE",
    "RIGHT",
    "ROUND",
    "STR_TO_DATE",
    "SUBDATE",
    "SUBSTR",
    "SUBSTRING",
    "TIMESTAMPADD",
    "TIMESTAMPDIFF",
    "TO_DAYS",
    "TRIM",
    "UPPER",
    "WEEK",
    "WEEKDAY",
    "YEAR",
    "YEARWEEK",
];

/// Functions that read the variable `timestamp`, which the session sets for all steps of a
/// statement.
pub(super) const CLOCK_FUNCTIONS: &[&str] = &[
    "CURDATE",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURTIME",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "NOW",
    "UNIX_TIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];

/// Functions whose first argument is a unit of time, which the parser reads as a column.
const UNIT_FUNCTIONS: &[&str] = &["EXTRACT", "TIMESTAMPADD", "TIMESTAMPDIFF"];

/// Returns the columns of an expression, or `None` if its value may depend on the server that
/// evaluates it. The functions in `allowed` are also accepted.
pub(super) fn portable_columns<'s>(
    lexed: &Lexed<'_>,
    value: &'s Expression,
    allowed: &[&str],
) -> Option<Vec<&'s Column>> {
    let mut columns = Vec::new();
    let mut pending = vec![value];

    while let Some(value) = pending.pop() {
        let mut skipped_arguments = 0;
        match &value.kind {
            ExpressionKind::Column(column) => columns.push(column),
            ExpressionKind::Call(call) => {
                let is_portable = [PURE_FUNCTIONS, CLOCK_FUNCTIONS, allowed]
                    .iter()
                    .any(|names| lexed.token_is_any(call.name, names));
                // A qualified name denotes a stored function.
                if !is_portable || lexed.token_is(call.name.saturating_sub(1), ".") {
                    return None;
                }
                skipped_arguments = usize::from(lexed.token_is_any(call.name, UNIT_FUNCTIONS));
            }
            ExpressionKind::Query(_) | ExpressionKind::Exists(_) | ExpressionKind::InQuery(..) => {
                return None;
            }
            // The parser represents a variable as an expression without children.
            ExpressionKind::Other(items) if items.is_empty() => {
                let is_variable = |index: usize| {
                    matches!(
                        lexed.kind(index),
                        Some(TokenKind::UserVariable | TokenKind::SystemVariable)
                    )
                };
                if (value.span.from..value.span.to).any(is_variable) {
                    return None;
                }
            }
            _ => {}
        }
        pending.extend(value.children().skip(skipped_arguments));
    }
    Some(columns)
}

impl Planner {
    /// Returns whether a statement reads the current time. If it runs in several steps, all of them
    /// must have the same value of the variable `timestamp`.
    pub fn reads_clock(&self, sql: &[u8], context: &Context) -> bool {
        Lexed::read(sql, context).is_ok_and(|lexed| {
            (0..lexed.tokens.len()).any(|index| lexed.token_is_any(index, CLOCK_FUNCTIONS))
        })
    }
}
