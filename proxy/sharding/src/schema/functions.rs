//! Classification of stored functions. A server does not enforce the declared data access of a
//! function, so its body is examined where the proxy's account can read it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::Schema;
use crate::Context;
use crate::lexer::{Kind, Lexed};

/// The functions that acquire, release or inspect a named lock.
pub(crate) const LOCK_FUNCTIONS: [&str; 5] = [
    "GET_LOCK",
    "RELEASE_LOCK",
    "RELEASE_ALL_LOCKS",
    "IS_FREE_LOCK",
    "IS_USED_LOCK",
];

/// Keywords that show that a body changes data, locks rows or uses the session's state.
const SIDE_EFFECTS: [&str; 9] = [
    "UPDATE",
    "DELETE",
    "CALL",
    "SHARE",
    "TEMPORARY",
    "LAST_INSERT_ID",
    "NEXT",
    "NEXTVAL",
    "SETVAL",
];

/// The strongest effect of a function.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FunctionEffect {
    /// The function uses no table.
    #[default]
    Computes,
    Reads,
    Writes,
    /// The function uses a named lock, and may also write.
    Locks,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredFunction {
    /// The data sources that have a function of this name.
    pub sources: Vec<Arc<str>>,
    /// The effect of the function's own statements.
    effect: FunctionEffect,
    /// Lower-case names of the functions that the body calls.
    callees: BTreeSet<String>,
}

impl StoredFunction {
    /// Adds the definition on one data source. `declared_access` is its `SQL_DATA_ACCESS`.
    pub(super) fn add(&mut self, source: &str, declared_access: &str, body: Option<&[u8]>) {
        self.sources.push(source.into());

        let body = body.filter(|body| !body.is_empty());
        let examined = body.and_then(|body| self.examine(body));
        let effect = examined.unwrap_or(match declared_access {
            "no sql" => FunctionEffect::Computes,
            "reads sql data" => FunctionEffect::Reads,
            _ => FunctionEffect::Writes,
        });
        self.effect = self.effect.max(effect);
    }

    /// Records the calls of a body and returns its effect, or `None` if it cannot be tokenised.
    fn examine(&mut self, body: &[u8]) -> Option<FunctionEffect> {
        // The lexer stops at a semicolon, and the catalog has already resolved all escapes.
        let body: Vec<u8> = body
            .iter()
            .map(|&byte| if byte == b';' { b',' } else { byte })
            .collect();
        let context = Context {
            no_backslash_escapes: true,
            ..Context::default()
        };
        let lexed = Lexed::read(&body, &context).ok()?;

        let tokens = 0..lexed.tokens.len();
        let calls = tokens
            .clone()
            .filter(|&at| lexed.is_identifier(at) && lexed.is(at + 1, "("));
        self.callees
            .extend(calls.map(|at| lexed.name(at).to_lowercase()));

        tokens.map(|at| token_effect(&lexed, at)).max()
    }
}

fn token_effect(lexed: &Lexed<'_>, at: usize) -> FunctionEffect {
    // INSERT and REPLACE are also the names of string functions.
    let is_insert = lexed.is_any(at, &["INSERT", "REPLACE"]) && !lexed.is(at + 1, "(");
    let is_qualified_call = lexed.is(at, ".") && lexed.is(at + 2, "(");
    let is_assignment = lexed.kind(at) == Some(Kind::UserVariable)
        && (lexed.is_any(at + 1, &["=", ":="]) || lexed.is(at.saturating_sub(1), "INTO"));

    if lexed.is_any(at, &LOCK_FUNCTIONS) {
        FunctionEffect::Locks
    } else if is_insert || is_qualified_call || is_assignment || lexed.is_any(at, &SIDE_EFFECTS) {
        FunctionEffect::Writes
    } else if lexed.is_any(at, &["SELECT", "TABLE"]) {
        FunctionEffect::Reads
    } else {
        FunctionEffect::Computes
    }
}

impl Schema {
    pub(crate) fn function(&self, name: &str) -> Option<&StoredFunction> {
        self.functions.get(&name.to_lowercase())
    }

    /// Returns the effect of a function, including that of the functions that it calls.
    pub(crate) fn function_effect(&self, function: &StoredFunction) -> FunctionEffect {
        let mut effect = FunctionEffect::Computes;
        let mut visited = HashSet::new();
        let mut pending = vec![function];

        while let Some(function) = pending.pop() {
            effect = effect.max(function.effect);
            let callees = function.callees.iter().filter(|name| visited.insert(*name));
            pending.extend(callees.filter_map(|name| self.functions.get(name)));
        }
        effect
    }
}
