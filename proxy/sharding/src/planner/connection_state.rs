//! The state that a statement leaves on its connection, so that the session can tell when it has
//! ended.

use super::{PlanRequest, Planner};
use crate::Context;
use crate::lexer::{Lexed, TokenKind};
use crate::schema::FunctionEffect;

/// The functions whose result depends only on their arguments, and that lock names commonly use.
const NAME_FUNCTIONS: [&str; 10] = [
    "CONCAT",
    "CONCAT_WS",
    "MD5",
    "SHA1",
    "SHA2",
    "CRC32",
    "LEFT",
    "LOWER",
    "UPPER",
    "CAST",
];

/// State that exists only on one server connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// A named lock, with the constant SQL expression of its name.
    NamedLock(Vec<u8>),
    /// A temporary table, with its name as the statement has spelled it.
    TemporaryTable(Vec<u8>),
    /// State whose end cannot be detected.
    Unknown,
}

impl Planner {
    /// Returns the state that a statement with [`crate::Plan::pins_connection`] may have left.
    /// `sql` has literals instead of parameters.
    pub fn connection_states(&self, sql: &[u8], context: &Context) -> Vec<ConnectionState> {
        let states =
            self.with_request(sql, &[], context, |request| Ok(request.connection_states()));
        states
            .ok()
            .flatten()
            .unwrap_or_else(|| vec![ConnectionState::Unknown])
    }
}

impl PlanRequest<'_> {
    fn connection_states(&self) -> Option<Vec<ConnectionState>> {
        let lexed = self.lexed;
        if self.effects.function_effect == FunctionEffect::Locks {
            return None;
        }

        let calls = (0..lexed.tokens.len())
            .filter(|&index| lexed.token_is(index, "GET_LOCK") && lexed.token_is(index + 1, "("));
        let mut states = calls
            .map(|call| constant_argument(lexed, call + 2).map(ConnectionState::NamedLock))
            .collect::<Option<Vec<_>>>()?;

        if lexed.token_is(0, "CALL") {
            let name = if self.is_own_database(1) && lexed.token_is(2, ".") {
                3
            } else {
                1
            };
            let is_stateless = !lexed.token_is(name + 1, ".")
                && self
                    .schema
                    .is_stateless_procedure(&lexed.unquoted_name(name));
            return is_stateless.then_some(states);
        }

        if lexed.token_is(0, "CREATE") {
            states.push(ConnectionState::TemporaryTable(created_table(lexed)?));
        } else if !lexed.token_is(0, "DROP") && states.is_empty() {
            return None;
        }
        Some(states)
    }
}

/// Returns the text of the argument that starts at token `from`, if its value is constant.
fn constant_argument(lexed: &Lexed<'_>, from: usize) -> Option<Vec<u8>> {
    let mut depth = 0_usize;
    for index in from..lexed.tokens.len() {
        match (lexed.kind(index)?, lexed.text(index)) {
            (TokenKind::Sign, b",") if depth == 0 => {
                return Some(lexed.sql[lexed.byte_range(from, index)].to_vec());
            }
            (TokenKind::Sign, b"(") => depth += 1,
            (TokenKind::Sign, b")") => depth = depth.checked_sub(1)?,
            (TokenKind::Sign | TokenKind::Text | TokenKind::Integer | TokenKind::Bits, _) => {}
            (TokenKind::Word, word) => {
                let is_call =
                    lexed.token_is_any(index, &NAME_FUNCTIONS) && lexed.token_is(index + 1, "(");
                let is_charset = word.starts_with(b"_")
                    && matches!(lexed.kind(index + 1)?, TokenKind::Text | TokenKind::Bits);
                if !is_call && !is_charset && !lexed.token_is_any(index, &["AS", "CHAR"]) {
                    return None;
                }
            }
            _ => return None,
        }
    }
    None
}

/// Returns the name in `CREATE TEMPORARY TABLE [IF NOT EXISTS] name`, unless it has a qualifier.
fn created_table(lexed: &Lexed<'_>) -> Option<Vec<u8>> {
    let keyword = (0..lexed.tokens.len()).find(|&index| lexed.token_is(index, "TABLE"))?;
    let name = keyword
        + if lexed.token_is(keyword + 1, "IF") {
            4
        } else {
            1
        };
    (lexed.is_identifier(name) && !lexed.token_is(name + 1, ".")).then(|| lexed.text(name).to_vec())
}
