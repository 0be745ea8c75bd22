//! Protection of the named locks with which proxies coordinate.

use super::{Confinement, Denial};
use crate::Context;
use crate::lexer::TokenKind;
use crate::syntax::TokenIndex;

const RESERVED_PREFIX: &str = "diwan.";

/// Converts a lock name to lower case as MySQL does.
fn normalize_lock_name(name: &[u8]) -> String {
    String::from_utf8_lossy(name)
        .replace('İ', "i")
        .to_lowercase()
}

pub(crate) fn is_reserved_lock_name(name: &[u8]) -> bool {
    normalize_lock_name(name).starts_with(RESERVED_PREFIX)
}

impl Confinement<'_> {
    /// Denies each `GET_LOCK` whose argument could evaluate to a reserved name.
    pub(super) fn check_lock_names(&self, context: &Context) -> Result<(), Denial> {
        let lexed = self.lexed;
        let mut calls = (0..lexed.tokens.len()).filter(|&index| {
            lexed.token_is(index + 1, "(")
                && lexed.is_identifier(index)
                && lexed.unquoted_name(index).eq_ignore_ascii_case("GET_LOCK")
        });

        if calls.all(|call| self.is_unreserved_name(call + 2, context)) {
            return Ok(());
        }
        Err(Denial::Operation(format!(
            "a lock name that could start with '{RESERVED_PREFIX}'; pass a string, a parameter or CONCAT('prefix', ..)"
        )))
    }

    fn is_unreserved_name(&self, argument: TokenIndex, context: &Context) -> bool {
        let lexed = self.lexed;
        let literal_argument = |index: TokenIndex| {
            (lexed.kind(index) == Some(TokenKind::Text) && lexed.token_is(index + 1, ","))
                .then(|| lexed.string_value(index, context))
        };

        // The planner checks the values of parameters in these statements.
        if lexed.parameter_index(argument).is_some() && lexed.token_is(argument + 1, ",") {
            return !self.is_verbatim
                && lexed.token_is(argument - 2, "GET_LOCK")
                && lexed.token_is_any(0, &["SELECT", "DO"]);
        }

        if lexed.token_is(argument, "CONCAT") && lexed.token_is(argument + 1, "(") {
            return literal_argument(argument + 2).is_some_and(|prefix| {
                !is_reserved_lock_name(&prefix)
                    && !RESERVED_PREFIX.starts_with(&normalize_lock_name(&prefix))
            }) && self.ends_argument(argument + 1);
        }

        literal_argument(argument).is_some_and(|name| !is_reserved_lock_name(&name))
    }

    /// Returns whether a comma, and no operator, follows the parentheses that start at `open`.
    fn ends_argument(&self, open: TokenIndex) -> bool {
        let mut depth = 0;
        let close = (open..self.lexed.tokens.len()).find(|&index| {
            depth += i32::from(self.lexed.token_is(index, "("))
                - i32::from(self.lexed.token_is(index, ")"));
            depth == 0
        });
        close.is_some_and(|close| self.lexed.token_is(close + 1, ","))
    }
}
