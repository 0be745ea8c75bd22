//! The conditions and join keys with which the shards can reduce the rows of a table.

use super::Analysis;
use crate::lexer::Kind;
use crate::names::Scope;
use crate::schema::{self, Class};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind};

/// Functions that every server has, and whose result depends only on their arguments.
const PURE_FUNCTIONS: [&str; 32] = [
    "ABS",
    "CAST",
    "CHAR_LENGTH",
    "COALESCE",
    "CONCAT",
    "DATE",
    "DATE_ADD",
    "DATE_FORMAT",
    "DATE_SUB",
    "DATEDIFF",
    "DAY",
    "FIND_IN_SET",
    "FLOOR",
    "IF",
    "IFNULL",
    "INSTR",
    "JSON_CONTAINS",
    "JSON_EXTRACT",
    "JSON_UNQUOTE",
    "LEFT",
    "LENGTH",
    "LOWER",
    "MOD",
    "MONTH",
    "REPLACE",
    "RIGHT",
    "ROUND",
    "SUBSTR",
    "SUBSTRING",
    "TRIM",
    "UPPER",
    "YEAR",
];

/// A member and the lower-case name of one of its columns.
pub(super) type MemberColumn = (usize, String);

/// An equality between columns of two members.
pub(super) struct Edge {
    pub own: MemberColumn,
    pub other: MemberColumn,
    /// Whether the query needs only those rows of `own` that have a match in `other`.
    pub reduces: bool,
}

/// The usable parts of all WHERE and ON conditions of a query.
#[derive(Default)]
pub(super) struct Filters<'s> {
    /// Pairs of a member and a condition that its needed rows satisfy.
    pub conditions: Vec<(usize, &'s Expression)>,
    pub edges: Vec<Edge>,
    /// The columns that are compared with values of other members, and so need an index.
    pub compared: Vec<MemberColumn>,
}

fn conjuncts<'s>(condition: &'s Expression, all: &mut Vec<&'s Expression>) {
    match &condition.kind {
        ExpressionKind::And(items) => items.iter().for_each(|item| conjuncts(item, all)),
        _ => all.push(condition),
    }
}

/// Returns whether a literal of one column's value compares with the other column as the two
/// columns compare with each other.
fn are_alike(one: &schema::Column, other: &schema::Column) -> bool {
    let is_exact_number =
        |class: &Class| matches!(class, Class::Integer { .. } | Class::Decimal(_));
    match (&one.class, &other.class) {
        _ if [one, other]
            .iter()
            .any(|column| column.sql_type.starts_with("year") || column.sql_type == "json") =>
        {
            false
        }
        (Class::Text { .. }, Class::Text { .. }) => one.collation == other.collation,
        (Class::Binary | Class::Time { .. }, _) => one.class == other.class,
        (one, other) => is_exact_number(one) && is_exact_number(other),
    }
}

impl<'s> Analysis<'_, 's> {
    /// Resolves a column only if no other member could provide it.
    fn resolve(&self, block: usize, column: &Column) -> Option<MemberColumn> {
        let names = &self.names;
        let (member, name) = names.column(block, column)?;
        let neighbours = (0..names.members.len())
            .filter(|&at| names.members[at].block == names.members[member].block);
        let providers = neighbours.filter(|&at| names.has_column(at, &name) != Some(false));
        let is_unique = column.table.is_some() || providers.count() == 1;
        (is_unique && names.has_column(member, &name) == Some(true)).then_some((member, name))
    }

    /// Returns whether a shard can evaluate an expression with the columns of `member` alone. Sets
    /// `member` if it is `None`.
    fn is_local(&self, value: &Expression, block: usize, member: &mut Option<usize>) -> bool {
        let lexed = self.request.lexed;
        let is_allowed = match &value.kind {
            ExpressionKind::Column(column) => self
                .resolve(block, column)
                .is_some_and(|(found, _)| *member.get_or_insert(found) == found),
            ExpressionKind::Call(call) => {
                lexed.is_any(call.name, &PURE_FUNCTIONS)
                    && !lexed.is(call.name.saturating_sub(1), ".")
            }
            ExpressionKind::Query(_) | ExpressionKind::Exists(_) | ExpressionKind::InQuery(..) => {
                false
            }
            ExpressionKind::Other(items) if items.is_empty() => !(value.span.from..value.span.to)
                .any(|at| {
                    matches!(
                        lexed.kind(at),
                        Some(Kind::UserVariable | Kind::SystemVariable)
                    )
                }),
            _ => true,
        };
        is_allowed
            && value
                .children()
                .all(|child| self.is_local(child, block, member))
    }

    /// Returns whether a condition on one member cannot be true if all its columns are NULL.
    fn rejects_null(&self, condition: &Expression) -> bool {
        let is_column = |value: &Expression| matches!(value.kind, ExpressionKind::Column(_));
        match &condition.kind {
            ExpressionKind::Compare(comparison, sides) => {
                *comparison != Comparison::Same && sides.iter().any(is_column)
            }
            ExpressionKind::In(items) => is_column(&items[0]),
            ExpressionKind::Between(sides) => is_column(&sides[0]),
            ExpressionKind::And(items) => items.iter().any(|item| self.rejects_null(item)),
            ExpressionKind::Or(items) => items.iter().all(|item| self.rejects_null(item)),
            ExpressionKind::Other(items) => items.first().is_some_and(|first| {
                is_column(first) && self.request.lexed.is(first.span.to, "LIKE")
            }),
            _ => false,
        }
    }

    /// Returns whether removing the rows of `member` that fail a condition keeps the result.
    ///
    /// On the nullable side of an outer join, removing a row can create a row of NULLs. The
    /// condition must then reject that one too, unless it is the join's own condition.
    fn may_reduce(&self, member: usize, block: usize, scope: Scope, rejects_null: bool) -> bool {
        let own = &self.names.members[member];
        own.block == block
            && match scope {
                Scope::All => rejects_null || !own.nullable,
                Scope::Matched(from, to) => {
                    (from..to).contains(&member) && (rejects_null || to == from + 1)
                }
            }
    }

    pub(super) fn filters(&self) -> Filters<'s> {
        let mut filters = Filters::default();
        for &(block, condition, scope) in &self.trace.conditions {
            let mut all = Vec::new();
            conjuncts(condition, &mut all);
            for condition in all {
                let mut member = None;
                if !self.is_local(condition, block, &mut member) {
                    self.add_compared(condition, block, &mut filters.compared);
                    filters
                        .edges
                        .extend(self.edges(condition, block, scope).into_iter().flatten());
                } else if let Some(member) = member
                    && self.may_reduce(member, block, scope, self.rejects_null(condition))
                {
                    filters.conditions.push((member, condition));
                }
            }
        }
        filters
    }

    /// Collects the columns for which a server could use an index to evaluate a join condition.
    fn add_compared(&self, condition: &Expression, block: usize, all: &mut Vec<MemberColumn>) {
        if self.is_local(condition, block, &mut None) {
            return;
        }
        for child in condition.children() {
            match (&condition.kind, &child.kind) {
                (ExpressionKind::And(_) | ExpressionKind::Or(_), _) => {
                    self.add_compared(child, block, all)
                }
                (
                    ExpressionKind::Compare(..)
                    | ExpressionKind::In(_)
                    | ExpressionKind::Between(_),
                    ExpressionKind::Column(column),
                ) => all.extend(self.resolve(block, column)),
                _ => {}
            }
        }
    }

    /// Returns whether a column has a name that a USING clause lists.
    pub(super) fn is_in_using(&self, name: &str) -> bool {
        let lexed = self.request.lexed;
        let starts =
            (0..lexed.tokens.len()).filter(|&at| lexed.is(at, "USING") && lexed.is(at + 1, "("));
        let mut listed =
            starts.flat_map(|at| (at + 2..lexed.tokens.len()).take_while(|&at| !lexed.is(at, ")")));
        listed.any(|at| lexed.is_identifier(at) && lexed.name(at).eq_ignore_ascii_case(name))
    }

    /// Returns both directions of a condition of the form `a.x = b.y`.
    fn edges(&self, condition: &Expression, block: usize, scope: Scope) -> Option<[Edge; 2]> {
        let ExpressionKind::Compare(Comparison::Equal, sides) = &condition.kind else {
            return None;
        };
        let [ExpressionKind::Column(one), ExpressionKind::Column(other)] =
            [&sides[0].kind, &sides[1].kind]
        else {
            return None;
        };
        let (one, other) = (self.resolve(block, one)?, self.resolve(block, other)?);
        let definitions = [&one, &other].map(|(member, name)| self.names.definition(*member, name));
        let is_usable = matches!(definitions, [Some(one), Some(other)] if are_alike(one, other));
        let edge = |own: &MemberColumn, other: &MemberColumn| Edge {
            reduces: is_usable && self.may_reduce(own.0, block, scope, true),
            own: own.clone(),
            other: other.clone(),
        };
        Some([edge(&one, &other), edge(&other, &one)])
    }
}
