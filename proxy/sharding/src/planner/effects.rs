//! The session state that a statement reads or changes.
//!
//! Sessions share connections, so a server's own value of `LAST_INSERT_ID()` or `FOUND_ROWS()` may
//! belong to another client. Such calls are replaced with the session's values.

use super::PlanRequest;
use crate::Rejection;
use crate::constant::sets_last_insert_id;
use crate::lexer::{Lexed, TokenKind};
use crate::rewrite::{Edit, string_literal};
use crate::schema::{FunctionEffect, LOCK_FUNCTIONS, Schema, StoredFunction};
use crate::syntax::{Span, TokenIndex};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionValue {
    LastInsertId,
    ConnectionId,
    Database,
    FoundRows,
    RowCount,
    WarningCount,
    ErrorCount,
    SelectLimit,
}

const FUNCTIONS: [(&str, SessionValue); 6] = [
    ("LAST_INSERT_ID", SessionValue::LastInsertId),
    ("CONNECTION_ID", SessionValue::ConnectionId),
    ("DATABASE", SessionValue::Database),
    ("SCHEMA", SessionValue::Database),
    ("FOUND_ROWS", SessionValue::FoundRows),
    ("ROW_COUNT", SessionValue::RowCount),
];

const VARIABLES: [(&str, SessionValue); 5] = [
    ("last_insert_id", SessionValue::LastInsertId),
    ("identity", SessionValue::LastInsertId),
    ("warning_count", SessionValue::WarningCount),
    ("error_count", SessionValue::ErrorCount),
    ("sql_select_limit", SessionValue::SelectLimit),
];

/// The result of one pass over a statement's tokens, which also works if it cannot be parsed.
#[derive(Debug, Default)]
pub(super) struct SessionEffects<'a> {
    /// The references to session values.
    pub values: Vec<(Span, SessionValue)>,
    pub takes_lock: bool,
    /// Whether the statement acquires, releases or inspects a named lock.
    pub uses_named_lock: bool,
    pub sets_variables: bool,
    pub sets_last_id: bool,
    /// Whether the statement has SQL_CALC_FOUND_ROWS.
    pub counts_rows: bool,
    /// The calls of stored functions, each with the token of its name.
    pub functions: Vec<(TokenIndex, &'a StoredFunction)>,
    /// The strongest effect of the stored functions, views and sequences that the statement uses.
    pub function_effect: FunctionEffect,
}

fn session_variable(lexed: &Lexed<'_>, index: usize) -> Option<SessionValue> {
    let is_assigned = lexed.token_is(0, "SET")
        && lexed.token_is_any(index.saturating_sub(1), &["SET", ","])
        && lexed.token_is_any(index + 1, &["=", ":="]);
    let full_name = lexed.unquoted_name(index).to_ascii_lowercase();
    let name = full_name
        .trim_start_matches("@@")
        .trim_start_matches("session.")
        .trim_start_matches("local.");
    let entry = VARIABLES
        .iter()
        .find(|(variable_name, _)| *variable_name == name);
    entry.filter(|_| !is_assigned).map(|(_, value)| *value)
}

impl<'a> SessionEffects<'a> {
    /// Collects the side effects of a statement and the session values that it reads. This uses
    /// only its tokens, so it also works for a statement that the parser rejects.
    pub(super) fn scan(lexed: &Lexed<'_>, schema: &'a Schema) -> Self {
        let mut effects = Self::default();
        for (index, token) in lexed.tokens.iter().enumerate() {
            match token.kind {
                // The token before a parenthesis may be the name of a function.
                TokenKind::Sign if index > 0 && lexed.text(index) == b"(" => {
                    effects.record_call(lexed, schema, index - 1)
                }
                TokenKind::Sign => effects.sets_variables |= lexed.text(index) == b":=",
                TokenKind::UserVariable => {
                    effects.sets_variables |= index > 0 && lexed.token_is(index - 1, "INTO")
                }
                TokenKind::SystemVariable => {
                    let span = Span {
                        from: index,
                        to: index + 1,
                    };
                    effects
                        .values
                        .extend(session_variable(lexed, index).map(|value| (span, value)));
                }
                // `NEXT VALUE FOR` advances a sequence.
                TokenKind::Word
                    if lexed.token_is(index, "NEXT") && lexed.token_is(index + 1, "VALUE") =>
                {
                    effects.add_effect(FunctionEffect::Writes)
                }
                TokenKind::Word => {
                    effects.counts_rows |= lexed.token_is(index, "SQL_CALC_FOUND_ROWS")
                }
                _ => {}
            }
        }

        if let Some(effect) = schema.view_effect(lexed) {
            effects.add_effect(effect);
        }
        if effects.sets_last_id {
            // The server has the session's value then, and tracks it within the statement.
            effects
                .values
                .retain(|(_, value)| *value != SessionValue::LastInsertId);
        }
        effects
    }

    /// Returns whether the statement calls a function that a replica must not run.
    pub(super) fn needs_primary(&self) -> bool {
        self.uses_named_lock
            || !self.functions.is_empty()
            || self.function_effect >= FunctionEffect::Writes
    }

    fn add_effect(&mut self, effect: FunctionEffect) {
        self.function_effect = self.function_effect.max(effect);
        self.uses_named_lock |= effect == FunctionEffect::Locks;
        self.takes_lock |= effect == FunctionEffect::Locks;
    }

    /// Records a call if its target is a stored function or a sequence of MariaDB.
    fn record_stored_call(&mut self, lexed: &Lexed<'_>, schema: &'a Schema, name: usize) {
        let is_qualified = name >= 2 && lexed.token_is(name - 1, ".");
        let previous = name.saturating_sub(if is_qualified { 3 } else { 1 });
        if !lexed.is_identifier(name)
            || lexed.token_is_any(previous, &["INTO", "INSERT", "REPLACE", "IGNORE", "CALL"])
        {
            return;
        }

        // The body of another database's function is unknown.
        let is_foreign = is_qualified && !lexed.unquoted_name(name - 2).eq_ignore_ascii_case("sys");
        if schema.has_programs()
            && let Some(function) = schema.function(&lexed.unquoted_name(name))
        {
            self.functions.push((name, function));
            self.add_effect(schema.function_effect(function));
        } else if is_foreign || lexed.token_is_any(name, &["NEXTVAL", "SETVAL"]) {
            self.add_effect(FunctionEffect::Writes);
        }
    }

    /// Examines the token at `name`, which an opening parenthesis follows.
    fn record_call(&mut self, lexed: &Lexed<'_>, schema: &'a Schema, name: usize) {
        self.takes_lock |= lexed.token_is(name, "GET_LOCK");
        self.sets_last_id |= lexed.token_is(name, "LAST_INSERT_ID") && sets_last_insert_id(lexed);
        self.uses_named_lock |= lexed.token_is_any(name, &LOCK_FUNCTIONS);
        self.record_stored_call(lexed, schema, name);

        if lexed.token_is(name + 2, ")") && (name == 0 || !lexed.token_is(name - 1, ".")) {
            let span = Span {
                from: name,
                to: name + 3,
            };
            let entry = FUNCTIONS
                .iter()
                .find(|(function, _)| lexed.token_is(name, function));
            self.values.extend(entry.map(|(_, value)| (span, *value)));
        }
    }
}

impl PlanRequest<'_> {
    /// Returns the edits that replace references to session values with those values, and that
    /// remove the logical database from the calls of stored functions.
    pub(super) fn session_edits(&self) -> Result<Vec<Edit>, Rejection> {
        let context = self.context;
        let edit = |(span, value): &(Span, SessionValue)| {
            let text = match value {
                SessionValue::LastInsertId => context.last_insert_id.to_string(),
                SessionValue::ConnectionId => context.connection_id.to_string(),
                SessionValue::Database => match self.default_database() {
                    "" => "NULL".to_owned(),
                    name => string_literal(name.as_bytes()),
                },
                SessionValue::FoundRows => {
                    let unknown = || {
                        Rejection::unsupported(
                            "FOUND_ROWS() is unknown, because the previous query returned no row after its offset",
                            "Use SQL_CALC_FOUND_ROWS or COUNT(*)",
                        )
                    };
                    context.found_rows.ok_or_else(unknown)?.to_string()
                }
                // The count may be -1, so it is put in parentheses.
                SessionValue::RowCount => format!("({})", context.row_count),
                SessionValue::WarningCount => context.warning_count.to_string(),
                SessionValue::ErrorCount => context.error_count.to_string(),
                SessionValue::SelectLimit => context.select_limit.unwrap_or(u64::MAX).to_string(),
            };

            // The space keeps `AND@@identity` from becoming one word.
            let range = self.lexed.byte_range(span.from, span.to);
            let is_joined =
                range.start > 0 && self.lexed.sql[range.start - 1].is_ascii_alphanumeric();
            Ok(Edit::replace(
                range,
                if is_joined { format!(" {text}") } else { text },
            ))
        };

        // Each edit removes the database's name and the dot after it.
        let qualifiers = self
            .function_qualifiers()
            .map(|index| Ok(Edit::replace(self.lexed.byte_range(index, index + 2), " ")));
        self.effects
            .values
            .iter()
            .map(edit)
            .chain(qualifiers)
            .collect()
    }

    /// Returns the tokens that qualify a stored function with the logical database.
    pub(super) fn function_qualifiers(&self) -> impl Iterator<Item = TokenIndex> {
        let candidates = self
            .effects
            .functions
            .iter()
            .filter_map(|(name, _)| name.checked_sub(2));
        candidates
            .filter(|&index| self.lexed.token_is(index + 1, ".") && self.is_own_database(index))
    }

    /// Returns the value of DATABASE(), or an empty string for NULL.
    pub(super) fn default_database(&self) -> &str {
        self.context
            .default_database
            .as_deref()
            .unwrap_or(self.database)
    }
}
