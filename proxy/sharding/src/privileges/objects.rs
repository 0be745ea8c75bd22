//! Distinction between `database.object` and `table.column` without a syntax tree.
//!
//! A qualifier counts as a database unless a reserved word has started an expression. Unknown
//! syntax is therefore denied instead of being overlooked.

use std::ops::Range;

use crate::lexer::Lexed;
use crate::syntax::At;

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
struct Level {
    clause: Clause,
    has_join: bool,
    is_function_with_from: bool,
    /// Whether the tokens are DDL, in which SET, BY and VALUES can precede further object names.
    is_definition: bool,
}

/// Returns the tokens that qualify a table, function or sequence with its database.
pub(super) fn database_qualifiers(
    lexed: &Lexed<'_>,
    tokens: Range<At>,
    is_mariadb: bool,
) -> Vec<At> {
    let mut qualifiers = Vec::new();
    let mut outer_levels = Vec::new();
    let mut level = Level {
        is_definition: lexed.is_any(tokens.start, &["CREATE", "ALTER"]),
        ..Level::default()
    };

    for at in tokens {
        if lexed.follows(at, &["."]) {
            continue;
        }

        let is_qualifier =
            lexed.is_identifier(at) && lexed.is(at + 1, ".") && !lexed.is(at + 2, "*");
        if is_qualifier {
            // `FROM .name` is an old notation for a table of the default database.
            let is_keyword = lexed.is_any(at, &["FROM", "JOIN", "STRAIGHT_JOIN", "TABLE"]);
            if level.clause == Clause::Objects || is_keyword || is_routine_or_sequence(lexed, at) {
                qualifiers.push(at);
            }
        } else if lexed.is(at, "(") {
            outer_levels.push(level);
            level = level.nested(lexed, at);
        } else if lexed.is(at, ")") {
            level = outer_levels.pop().unwrap_or_default();
        } else {
            level.advance(lexed, at, is_mariadb);
        }
    }

    qualifiers
}

fn is_routine_or_sequence(lexed: &Lexed<'_>, at: At) -> bool {
    let has_three_parts = lexed.is(at + 3, ".");
    let last = if has_three_parts { at + 4 } else { at + 2 };

    lexed.is(last + 1, "(")
        || has_three_parts && ["nextval", "currval"].contains(&&*lexed.name(last).to_lowercase())
        || lexed.follows(at, &["FOR"]) && lexed.follows(at - 1, &["VALUE"])
        || lexed.follows(at, &["("]) && lexed.follows(at - 1, &SEQUENCE_FUNCTIONS)
}

impl Level {
    /// Returns the state after the opening parenthesis at `at`.
    fn nested(self, lexed: &Lexed<'_>, at: At) -> Self {
        let lists_objects =
            self.clause == Clause::Objects && !lexed.follows(at, &["JSON_TABLE", "CHECK"]);
        Self {
            clause: if lists_objects {
                Clause::Objects
            } else {
                Clause::Expression
            },
            has_join: false,
            is_function_with_from: lexed.follows(at, &FUNCTIONS_WITH_FROM),
            is_definition: self.is_definition,
        }
    }

    fn advance(&mut self, lexed: &Lexed<'_>, at: At, is_mariadb: bool) {
        if lexed.is(at, "SELECT") {
            *self = Self {
                clause: Clause::Expression,
                ..Self::default()
            };
        } else if lexed.is(at, "JOIN")
            || lexed.is(at, "STRAIGHT_JOIN") && self.clause != Clause::Expression
        {
            self.has_join = true;
            self.clause = Clause::Objects;
        } else if lexed.is(at, "ON") && self.has_join {
            self.clause = Clause::JoinCondition;
        } else if !self.is_definition && starts_expression(lexed, at, is_mariadb) {
            self.clause = Clause::Expression;
        } else if lexed.is_any(at, &["TABLE", "INTO", "UPDATE", "REFERENCES"])
            || lexed.is(at, "FROM") && !self.is_function_with_from
            || lexed.is(at, ",") && self.clause == Clause::JoinCondition
        {
            self.clause = Clause::Objects;
        }
    }
}

fn starts_expression(lexed: &Lexed<'_>, at: At, is_mariadb: bool) -> bool {
    lexed.is_any(at, &["WHERE", "HAVING", "SET"])
        // `USE INDEX FOR ORDER BY (..)` is part of a list of tables.
        || lexed.is(at, "BY") && !lexed.follows(at.saturating_sub(1), &["FOR"])
        || lexed.is(at, "UPDATE") && lexed.follows(at, &["KEY"])
        // MySQL does not reserve this word, so it can be an alias there.
        || lexed.is(at, "RETURNING") && is_mariadb
}
