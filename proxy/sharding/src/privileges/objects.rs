//! Distinction between `database.object` and `table.column` without a syntax tree.
//!
//! A qualifier counts as a database unless a reserved word has started an expression. Unknown
//! syntax is therefore denied instead of being overlooked.

use std::ops::Range;

use crate::lexer::Lexed;
use crate::syntax::TokenIndex;

/// Functions in whose arguments FROM does not introduce a table.
const FUNCTIONS_WITH_FROM: [&str; 5] = ["EXTRACT", "TRIM", "SUBSTRING", "SUBSTR", "MID"];

/// MariaDB's functions whose first argument is a sequence.
const SEQUENCE_FUNCTIONS: [&str; 3] = ["NEXTVAL", "LASTVAL", "SETVAL"];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Clause {
    #[default]
    Objects,
    Expression,
    /// An ON condition, after which a comma continues the list of tables.
    JoinCondition,
}

/// The state of one level of parentheses.
#[derive(Clone, Copy, Default)]
struct NestingLevel {
    clause: Clause,
    has_join: bool,
    is_function_with_from: bool,
    /// Whether the tokens are DDL, in which SET, BY and VALUES can precede further object names.
    is_definition: bool,
}

/// Returns the tokens that qualify a table, function or sequence with its database.
pub(super) fn database_qualifiers(
    lexed: &Lexed<'_>,
    tokens: Range<TokenIndex>,
    is_mariadb: bool,
) -> Vec<TokenIndex> {
    let mut qualifiers = Vec::new();
    let mut outer_levels = Vec::new();
    let mut level = NestingLevel {
        is_definition: lexed.token_is_any(tokens.start, &["CREATE", "ALTER"]),
        ..NestingLevel::default()
    };

    for index in tokens {
        if lexed.follows(index, &["."]) {
            continue;
        }

        let is_qualifier = lexed.is_identifier(index)
            && lexed.token_is(index + 1, ".")
            && !lexed.token_is(index + 2, "*");
        if is_qualifier {
            // `FROM .name` is an old notation for a table of the default database.
            let is_keyword = lexed.token_is_any(index, &["FROM", "JOIN", "STRAIGHT_JOIN", "TABLE"]);
            if level.clause == Clause::Objects || is_keyword || is_routine_or_sequence(lexed, index)
            {
                qualifiers.push(index);
            }
        } else if lexed.token_is(index, "(") {
            outer_levels.push(level);
            level = level.nested(lexed, index);
        } else if lexed.token_is(index, ")") {
            level = outer_levels.pop().unwrap_or_default();
        } else {
            level.advance(lexed, index, is_mariadb);
        }
    }

    qualifiers
}

fn is_routine_or_sequence(lexed: &Lexed<'_>, index: TokenIndex) -> bool {
    let has_three_parts = lexed.token_is(index + 3, ".");
    let last = if has_three_parts {
        index + 4
    } else {
        index + 2
    };

    lexed.token_is(last + 1, "(")
        || has_three_parts
            && ["nextval", "currval"].contains(&&*lexed.unquoted_name(last).to_lowercase())
        || lexed.follows(index, &["FOR"]) && lexed.follows(index - 1, &["VALUE"])
        || lexed.follows(index, &["("]) && lexed.follows(index - 1, &SEQUENCE_FUNCTIONS)
}

impl NestingLevel {
    /// Returns the state after the opening parenthesis at `index`.
    fn nested(self, lexed: &Lexed<'_>, index: TokenIndex) -> Self {
        let lists_objects =
            self.clause == Clause::Objects && !lexed.follows(index, &["JSON_TABLE", "CHECK"]);
        Self {
            clause: if lists_objects {
                Clause::Objects
            } else {
                Clause::Expression
            },
            has_join: false,
            is_function_with_from: lexed.follows(index, &FUNCTIONS_WITH_FROM),
            is_definition: self.is_definition,
        }
    }

    fn advance(&mut self, lexed: &Lexed<'_>, index: TokenIndex, is_mariadb: bool) {
        if lexed.token_is(index, "SELECT") {
            *self = Self {
                clause: Clause::Expression,
                ..Self::default()
            };
        } else if lexed.token_is(index, "JOIN")
            || lexed.token_is(index, "STRAIGHT_JOIN") && self.clause != Clause::Expression
        {
            self.has_join = true;
            self.clause = Clause::Objects;
        } else if lexed.token_is(index, "ON") && self.has_join {
            self.clause = Clause::JoinCondition;
        } else if !self.is_definition && starts_expression(lexed, index, is_mariadb) {
            self.clause = Clause::Expression;
        } else if lexed.token_is_any(index, &["TABLE", "INTO", "UPDATE", "REFERENCES"])
            || lexed.token_is(index, "FROM") && !self.is_function_with_from
            || lexed.token_is(index, ",") && self.clause == Clause::JoinCondition
        {
            self.clause = Clause::Objects;
        }
    }
}

fn starts_expression(lexed: &Lexed<'_>, index: TokenIndex, is_mariadb: bool) -> bool {
    lexed.token_is_any(index, &["WHERE", "HAVING", "SET"])
        // `USE INDEX FOR ORDER BY (..)` is part of a list of tables.
        || lexed.token_is(index, "BY") && !lexed.follows(index.saturating_sub(1), &["FOR"])
        || lexed.token_is(index, "UPDATE") && lexed.follows(index, &["KEY"])
        // MySQL does not reserve this word, so it can be an alias there.
        || lexed.token_is(index, "RETURNING") && is_mariadb
}
