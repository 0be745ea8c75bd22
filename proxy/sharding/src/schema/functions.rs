//! Classification of stored functions, and of the views that call them. A server does not enforce
//! the declared data access of a function, so its body is examined where the proxy's account can
//! read it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::Schema;
use crate::Context;
use crate::lexer::{Lexed, TokenKind};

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
    references: References,
}

/// The lower-case names in the body of a function or the definition of a view.
#[derive(Clone, Debug, Default)]
pub(super) struct References {
    functions: BTreeSet<String>,
    /// All other identifiers, any of which may name a view.
    identifiers: BTreeSet<String>,
}

impl References {
    pub(super) fn add(&mut self, lexed: &Lexed<'_>) {
        for index in (0..lexed.tokens.len()).filter(|&index| lexed.is_identifier(index)) {
            let names = if lexed.token_is(index + 1, "(") {
                &mut self.functions
            } else {
                &mut self.identifiers
            };
            names.insert(lexed.unquoted_name(index).to_lowercase());
        }
    }
}

/// The calls that reading a view causes.
#[derive(Clone, Debug, Default)]
pub(super) struct ViewCalls {
    /// The effect of the built-in functions in the definition.
    effect: FunctionEffect,
    references: References,
    /// The functions that are named with a database, which may be another one.
    qualified_functions: BTreeSet<String>,
    /// Whether the proxy's account cannot read the definition, so that it may call any function.
    is_hidden: bool,
}

impl ViewCalls {
    /// Adds the definition on one data source.
    pub(super) fn add(&mut self, definition: Option<&[u8]>) {
        let definition = definition.filter(|definition| !definition.is_empty());
        let lexed = definition.and_then(|sql| Lexed::read(sql, &Context::default()).ok());
        let Some(lexed) = lexed else {
            self.is_hidden = true;
            return;
        };

        self.references.add(&lexed);
        for name in (1..lexed.tokens.len()).filter(|&index| lexed.token_is(index + 1, "(")) {
            if lexed.token_is_any(name, &LOCK_FUNCTIONS) {
                self.effect = FunctionEffect::Locks;
            } else if lexed.token_is_any(name, &["NEXTVAL", "SETVAL"]) {
                self.effect = self.effect.max(FunctionEffect::Writes);
            } else if lexed.token_is(name - 1, ".") {
                self.qualified_functions
                    .insert(lexed.unquoted_name(name).to_lowercase());
            }
        }
    }
}

impl StoredFunction {
    /// Adds the definition on one data source. `declared_access` is its `SQL_DATA_ACCESS`.
    pub(super) fn add_definition(
        &mut self,
        source: &str,
        declared_access: &str,
        body: Option<&[u8]>,
    ) {
        self.sources.push(source.into());

        let body = body.filter(|body| !body.is_empty());
        let examined = body.and_then(|body| self.examine_body(body));
        let effect = examined.unwrap_or(match declared_access {
            "no sql" => FunctionEffect::Computes,
            "reads sql data" => FunctionEffect::Reads,
            _ => FunctionEffect::Writes,
        });
        self.effect = self.effect.max(effect);
    }

    /// Records the calls of a body and returns its effect, or `None` if it cannot be tokenised.
    fn examine_body(&mut self, body: &[u8]) -> Option<FunctionEffect> {
        with_body_tokens(body, |lexed| {
            self.references.add(lexed);
            (0..lexed.tokens.len())
                .map(|index| token_effect(lexed, index))
                .max()
        })?
    }
}

/// Calls `examine` with the tokens of a stored program's body, unless it cannot be tokenised.
pub(super) fn with_body_tokens<T>(body: &[u8], examine: impl FnOnce(&Lexed<'_>) -> T) -> Option<T> {
    // The lexer stops at a semicolon, and the catalog has already resolved all escapes.
    let body: Vec<u8> = body
        .iter()
        .map(|&byte| if byte == b';' { b',' } else { byte })
        .collect();
    let context = Context {
        no_backslash_escapes: true,
        ..Context::default()
    };
    Some(examine(&Lexed::read(&body, &context).ok()?))
}

fn token_effect(lexed: &Lexed<'_>, index: usize) -> FunctionEffect {
    // INSERT and REPLACE are also the names of string functions.
    let is_insert =
        lexed.token_is_any(index, &["INSERT", "REPLACE"]) && !lexed.token_is(index + 1, "(");
    let is_qualified_call = lexed.token_is(index, ".") && lexed.token_is(index + 2, "(");
    let is_assignment = lexed.kind(index) == Some(TokenKind::UserVariable)
        && (lexed.token_is_any(index + 1, &["=", ":="])
            || lexed.token_is(index.saturating_sub(1), "INTO"));

    if lexed.token_is_any(index, &LOCK_FUNCTIONS) {
        FunctionEffect::Locks
    } else if is_insert
        || is_qualified_call
        || is_assignment
        || lexed.token_is_any(index, &SIDE_EFFECTS)
    {
        FunctionEffect::Writes
    } else if lexed.token_is_any(index, &["SELECT", "TABLE"]) {
        FunctionEffect::Reads
    } else {
        FunctionEffect::Computes
    }
}

impl Schema {
    pub(crate) fn function(&self, name: &str) -> Option<&StoredFunction> {
        self.functions.get(&name.to_lowercase())
    }

    /// Returns the effect of a function, including that of the functions and views that it uses.
    pub(crate) fn function_effect(&self, function: &StoredFunction) -> FunctionEffect {
        function
            .effect
            .max(self.referenced_effect(&function.references))
    }

    /// Finds the views that write or lock when they are read. Call it after the last row is added.
    pub(crate) fn with_view_effects(mut self) -> Self {
        let effects = self.views.iter().filter_map(|(name, view)| {
            let effect = self
                .direct_effect(view)
                .max(self.referenced_effect(&view.references));
            (effect >= FunctionEffect::Writes).then(|| (name.clone(), effect))
        });
        self.view_effects = effects.collect();
        self
    }

    /// Returns the strongest side effect of the views that a statement names.
    pub(crate) fn view_effect(&self, lexed: &Lexed<'_>) -> Option<FunctionEffect> {
        // These statements use a view's definition, but do not evaluate it.
        if self.view_effects.is_empty()
            || lexed.token_is_any(0, &["SHOW", "DESC", "DESCRIBE", "LOCK"])
        {
            return None;
        }

        (0..lexed.tokens.len())
            .filter(|&index| lexed.is_identifier(index))
            .filter_map(|index| {
                self.view_effects
                    .get(&lexed.unquoted_name(index).to_lowercase())
            })
            .copied()
            .max()
    }

    /// Returns the effect of a view that its references do not show.
    fn direct_effect(&self, view: &ViewCalls) -> FunctionEffect {
        if view.is_hidden {
            let effects = self.functions.values().map(|function| function.effect);
            return effects.fold(view.effect, FunctionEffect::max);
        }

        // The body of another database's function is unknown.
        let mut qualified_functions = view.qualified_functions.iter();
        if qualified_functions.all(|name| self.functions.contains_key(name)) {
            view.effect
        } else {
            view.effect.max(FunctionEffect::Writes)
        }
    }

    /// Returns the strongest effect of all functions and views that are reachable from `start`.
    pub(super) fn referenced_effect(&self, start: &References) -> FunctionEffect {
        let mut effect = FunctionEffect::Computes;
        let mut visited_functions = HashSet::new();
        let mut visited_views = HashSet::new();
        let mut pending = vec![start];

        while let Some(references) = pending.pop() {
            for name in &references.functions {
                if let Some(function) = self.functions.get(name)
                    && visited_functions.insert(name)
                {
                    effect = effect.max(function.effect);
                    pending.push(&function.references);
                }
            }
            for name in &references.identifiers {
                if let Some(view) = self.views.get(name)
                    && visited_views.insert(name)
                {
                    effect = effect.max(self.direct_effect(view));
                    pending.push(&view.references);
                }
            }
        }
        effect
    }
}
