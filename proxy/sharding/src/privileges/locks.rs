//! Protection of the named locks with which proxies coordinate.

use super::{Confinement, Denial};
use crate::Context;
use crate::lexer::Kind;
use crate::syntax::At;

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
        let mut calls = (0..lexed.tokens.len()).filter(|&at| {
            lexed.is(at + 1, "(")
                && lexed.is_identifier(at)
                && lexed.name(at).eq_ignore_ascii_case("GET_LOCK")
        });

        if calls.all(|call| self.is_unreserved_name(call + 2, context)) {
            return Ok(());
        }
        Err(Denial::Operation(format!(
            "a lock name that could start with '{RESERVED_PREFIX}'; pass a string, a parameter or CONCAT('prefix', ..)"
        )))
    }

    fn is_unreserved_name(&self, argument: At, context: &Context) -> bool {
        let lexed = self.lexed;
        let literal_argument = |at: At| {
            (lexed.kind(at) == Some(Kind::Text) && lexed.is(at + 1, ","))
                .then(|| lexed.string(at, context))
        };

        // The planner checks the values of parameters in these statements.
        if lexed.parameter(argument).is_some() && lexed.is(argument + 1, ",") {
            return !self.is_verbatim
                && lexed.is(argument - 2, "GET_LOCK")
                && lexed.is_any(0, &["SELECT", "DO"]);
        }

        if lexed.is(argument, "CONCAT") && lexed.is(argument + 1, "(") {
            return literal_argument(argument + 2).is_some_and(|prefix| {
                !is_reserved_lock_name(&prefix)
                    && !RESERVED_PREFIX.starts_with(&normalize_lock_name(&prefix))
            }) && self.ends_argument(argument + 1);
        }

        literal_argument(argument).is_some_and(|name| !is_reserved_lock_name(&name))
    }

    /// Returns whether a comma, and no operator, follows the parentheses that start at `open`.
    fn ends_argument(&self, open: At) -> bool {
        let mut depth = 0;
        let close = (open..self.lexed.tokens.len()).find(|&at| {
            depth += i32::from(self.lexed.is(at, "(")) - i32::from(self.lexed.is(at, ")"));
            depth == 0
        });
        close.is_some_and(|close| self.lexed.is(close + 1, ","))
    }
}
