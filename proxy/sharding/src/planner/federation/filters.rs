//! The conditions and join keys with which the shards can reduce the rows of a table.

use super::QueryAnalysis;
use super::portable::portable_columns;
use crate::names::ConditionScope;
use crate::schema::{self, TypeClass};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind};

/// A member and the lower-case name of one of its columns.
pub(super) type MemberColumn = (usize, String);

/// An equality between columns of two members.
pub(super) struct JoinEdge {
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
    pub edges: Vec<JoinEdge>,
    /// The columns that are compared with values of other members, and so need an index.
    pub compared: Vec<MemberColumn>,
}

pub(super) fn conjuncts(condition: &Expression) -> Vec<&Expression> {
    match &condition.kind {
        ExpressionKind::And(items) => items.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

/// Returns whether a literal of one column's value compares with the other column as the two
/// columns compare with each other.
pub(super) fn have_compatible_types(first: &schema::Column, second: &schema::Column) -> bool {
    let is_exact_number =
        |class: &TypeClass| matches!(class, TypeClass::Integer { .. } | TypeClass::Decimal(_));
    match (&first.class, &second.class) {
        _ if [first, second]
            .iter()
            .any(|column| column.sql_type.starts_with("year") || column.sql_type == "json") =>
        {
            false
        }
        (TypeClass::Text { .. }, TypeClass::Text { .. }) => first.collation == second.collation,
        (TypeClass::Binary | TypeClass::Time { .. }, _) => first.class == second.class,
        (first, second) => is_exact_number(first) && is_exact_number(second),
    }
}

impl<'s> QueryAnalysis<'_, 's> {
    /// Resolves a column only if no other member could provide it.
    pub(super) fn resolve_unambiguous(
        &self,
        block: usize,
        column: &Column,
    ) -> Option<MemberColumn> {
        let names = &self.names;
        let (member, name) = names.resolve_column(block, column)?;
        let mut others = names
            .members_of(names.members[member].block)
            .filter(|&other| other != member && names.has_column(other, &name) != Some(false));

        // USING merges two columns into the left one, unless it belongs to a RIGHT JOIN.
        let is_merged = |other: usize| {
            !names.members[member].nullable
                && self
                    .trace
                    .shared_columns
                    .iter()
                    .any(|shared| shared.name == name && shared.members == [member, other])
        };

        let is_unique = column.table.is_some() || others.all(is_merged);
        let exists = names
            .has_column(member, &name)
            .unwrap_or_else(|| self.provides_column(member, &name));
        (is_unique && exists).then_some((member, name))
    }

    /// Returns whether a shard can evaluate an expression with the columns of `member` alone. Sets
    /// `member` if it is `None`.
    pub(super) fn is_evaluable_on_shard(
        &self,
        value: &Expression,
        block: usize,
        member: &mut Option<usize>,
    ) -> bool {
        portable_columns(self.request.lexed, value, &["MATCH"]).is_some_and(|columns| {
            columns.into_iter().all(|column| {
                self.resolve_unambiguous(block, column)
                    .is_some_and(|(owner, _)| *member.get_or_insert(owner) == owner)
            })
        })
    }

    /// Returns whether a condition on one member cannot be true if all its columns are NULL.
    fn rejects_null(&self, condition: &Expression) -> bool {
        let is_column = |value: &Expression| matches!(value.kind, ExpressionKind::Column(_));
        match &condition.kind {
            ExpressionKind::Compare(comparison, sides) => {
                *comparison != Comparison::Same && sides.iter().any(is_column)
            }
            ExpressionKind::Call(_) => self.names.is_search(condition),
            ExpressionKind::In(items) => is_column(&items[0]),
            ExpressionKind::Between(sides) => is_column(&sides[0]),
            ExpressionKind::And(items) => items.iter().any(|item| self.rejects_null(item)),
            ExpressionKind::Or(items) => items.iter().all(|item| self.rejects_null(item)),
            ExpressionKind::Other(items) => items.first().is_some_and(|first| {
                is_column(first) && self.request.lexed.token_is(first.span.to, "LIKE")
            }),
            _ => false,
        }
    }

    /// Returns whether removing the rows of `member` that fail a condition keeps the result.
    ///
    /// On the nullable side of an outer join, removing a row can create a row of NULLs. The
    /// condition must then reject that one too, unless it is the join's own condition.
    fn may_reduce(
        &self,
        member: usize,
        block: usize,
        scope: ConditionScope,
        rejects_null: bool,
    ) -> bool {
        let from_member = &self.names.members[member];
        from_member.block == block
            && match scope {
                ConditionScope::All => rejects_null || !from_member.nullable,
                ConditionScope::Matched(from, to) => {
                    (from..to).contains(&member) && (rejects_null || to == from + 1)
                }
            }
    }

    pub(super) fn collect_filters(&self) -> Filters<'s> {
        let mut filters = Filters::default();
        for &(block, condition, scope) in &self.trace.conditions {
            for condition in conjuncts(condition) {
                let mut member = None;
                if !self.is_evaluable_on_shard(condition, block, &mut member) {
                    self.add_compared_columns(condition, block, &mut filters.compared);
                    filters.edges.extend(
                        self.condition_edges(condition, block, scope)
                            .into_iter()
                            .flatten(),
                    );
                } else if let Some(member) = member
                    && self.may_reduce(member, block, scope, self.rejects_null(condition))
                {
                    filters.conditions.push((member, condition));
                }
            }
        }

        for shared in &self.trace.shared_columns {
            let block = self.names.members[shared.members[0]].block;
            let columns = shared.members.map(|member| (member, shared.name.clone()));
            filters.compared.extend(columns.clone());
            filters
                .edges
                .extend(self.equality_edges(columns, block, shared.scope));
        }

        filters
    }

    /// Collects the columns for which a server could use an index to evaluate a join condition.
    fn add_compared_columns(
        &self,
        condition: &Expression,
        block: usize,
        compared: &mut Vec<MemberColumn>,
    ) {
        if self.is_evaluable_on_shard(condition, block, &mut None) {
            return;
        }

        for child in condition.children() {
            match (&condition.kind, &child.kind) {
                (ExpressionKind::And(_) | ExpressionKind::Or(_), _) => {
                    self.add_compared_columns(child, block, compared)
                }
                (
                    ExpressionKind::Compare(..)
                    | ExpressionKind::In(_)
                    | ExpressionKind::Between(_),
                    ExpressionKind::Column(column),
                ) => compared.extend(self.resolve_unambiguous(block, column)),
                _ => {}
            }
        }
    }

    /// Returns whether a column has a name that a USING clause lists.
    pub(super) fn is_in_using(&self, name: &str) -> bool {
        let lexed = self.request.lexed;
        let starts = (0..lexed.tokens.len())
            .filter(|&index| lexed.token_is(index, "USING") && lexed.token_is(index + 1, "("));
        let mut listed = starts.flat_map(|index| {
            (index + 2..lexed.tokens.len()).take_while(|&index| !lexed.token_is(index, ")"))
        });
        listed.any(|index| {
            lexed.is_identifier(index) && lexed.unquoted_name(index).eq_ignore_ascii_case(name)
        })
    }

    /// Returns both directions of a condition of the form `a.x = b.y`.
    fn condition_edges(
        &self,
        condition: &Expression,
        block: usize,
        scope: ConditionScope,
    ) -> Option<[JoinEdge; 2]> {
        let ExpressionKind::Compare(Comparison::Equal, sides) = &condition.kind else {
            return None;
        };
        let [
            ExpressionKind::Column(first),
            ExpressionKind::Column(second),
        ] = [&sides[0].kind, &sides[1].kind]
        else {
            return None;
        };
        let columns = [
            self.resolve_unambiguous(block, first)?,
            self.resolve_unambiguous(block, second)?,
        ];
        Some(self.equality_edges(columns, block, scope))
    }

    fn equality_edges(
        &self,
        [first, second]: [MemberColumn; 2],
        block: usize,
        scope: ConditionScope,
    ) -> [JoinEdge; 2] {
        let definitions = [&first, &second].map(|column| {
            let (member, name) = self.base_column(column.clone());
            self.names.member_column_definition(member, &name)
        });

        let is_usable = matches!(definitions, [Some(first), Some(second)] if have_compatible_types(first, second));
        let edge = |own: &MemberColumn, second: &MemberColumn| JoinEdge {
            reduces: is_usable && self.may_reduce(own.0, block, scope, true),
            own: self.base_column(own.clone()),
            other: self.base_column(second.clone()),
        };
        [edge(&first, &second), edge(&second, &first)]
    }
}
