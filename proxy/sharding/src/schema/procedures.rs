//! Detection of the stored procedures that leave no state on their connection, and of those that
//! run SQL from a string.

use std::collections::{BTreeSet, HashSet};

use super::Schema;
use super::functions::{FunctionEffect, References, with_body_tokens};
use crate::compound::{runs_dynamic_sql, words_in};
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
    runs_dynamic_sql: bool,
    /// The lower-case words in its string literals.
    quoted_words: BTreeSet<String>,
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
        self.runs_dynamic_sql |= runs_dynamic_sql(lexed);
        for index in 0..lexed.tokens.len() {
            if lexed.kind(index) == Some(TokenKind::Text) {
                self.quoted_words.extend(words_in(lexed.text(index)));
            }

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
    /// Returns the words in the strings of a procedure and of those that it calls, if one of them
    /// runs SQL from a string.
    pub(crate) fn dynamic_sql_words(&self, name: &str) -> Option<BTreeSet<String>> {
        let name = name.to_lowercase();
        let mut visited = HashSet::from([&name]);
        let mut pending = vec![&name];
        let mut reached = Vec::new();

        while let Some(name) = pending.pop() {
            if let Some(procedure) = self.procedures.get(name) {
                pending.extend(procedure.calls.iter().filter(|call| visited.insert(call)));
                reached.push(procedure);
            }
        }

        let words = reached.iter().flat_map(|procedure| &procedure.quoted_words);
        reached
            .iter()
            .any(|procedure| procedure.runs_dynamic_sql)
            .then(|| words.cloned().collect())
    }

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
