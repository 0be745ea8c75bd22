//! Detection of the stored procedures that leave no state on their connection.

use std::collections::{BTreeSet, HashSet};

use super::Schema;
use super::functions::{FunctionEffect, References, with_body_tokens};
use crate::lexer::{Lexed, TokenKind};

/// Keywords that show that a body may leave state on its connection.
const STATEFUL_WORDS: [&str; 5] = ["TEMPORARY", "GET_LOCK", "PREPARE", "EXECUTE", "FLUSH"];

#[derive(Clone, Debug, Default)]
pub(super) struct StoredProcedure {
    /// Whether the procedure's own statements may leave state, or cannot be read.
    may_leave_state: bool,
    /// The lower-case names of the procedures that it calls.
    calls: BTreeSet<String>,
    references: References,
}

impl StoredProcedure {
    /// Adds the definition on one data source.
    pub(super) fn add_definition(&mut self, body: Option<&[u8]>) {
        let examined = body
            .filter(|body| !body.is_empty())
            .and_then(|body| with_body_tokens(body, |lexed| self.examine(lexed)));
        self.may_leave_state |= examined.is_none();
    }

    fn examine(&mut self, lexed: &Lexed<'_>) {
        self.references.add(lexed);
        for index in 0..lexed.tokens.len() {
            let is_call = lexed.token_is(index, "CALL");
            if is_call {
                self.calls
                    .insert(lexed.unquoted_name(index + 1).to_lowercase());
            }

            // The body of another database's program is unknown.
            let is_qualified_call = is_call && lexed.token_is(index + 2, ".")
                || lexed.token_is(index, ".") && lexed.token_is(index + 2, "(");
            self.may_leave_state |= is_qualified_call
                || lexed.token_is_any(index, &STATEFUL_WORDS)
                || lexed.kind(index) == Some(TokenKind::UserVariable);
        }
    }
}

impl Schema {
    /// Returns whether a procedure, and each program that it calls, is known to leave no state.
    pub(crate) fn is_stateless_procedure(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let mut visited = HashSet::from([&name]);
        let mut pending = vec![&name];

        while let Some(name) = pending.pop() {
            let Some(procedure) = self.procedures.get(name) else {
                return false;
            };
            if procedure.may_leave_state
                || self.referenced_effect(&procedure.references) == FunctionEffect::Locks
            {
                return false;
            }
            pending.extend(procedure.calls.iter().filter(|call| visited.insert(call)));
        }
        true
    }
}
