//! Analysis of conditions: which columns are equal, and which values they can have.

use super::{Constraint, EqualityLink, MemberKind, NameResolver};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind, ItemValue, Query, SelectItem};

/// The rows to which a condition applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConditionScope {
    /// All rows of the query block.
    All,
    /// Only the matched rows of an outer join. The members in this index range form the nullable
    /// side.
    Matched(usize, usize),
}

impl<'s> NameResolver<'s, '_> {
    /// Records the constraints that a condition puts on columns.
    pub(super) fn record_constraints(
        &mut self,
        condition: &'s Expression,
        block: usize,
        scope: ConditionScope,
    ) {
        match &condition.kind {
            ExpressionKind::And(items) => {
                for item in items {
                    self.record_constraints(item, block, scope);
                }
            }

            ExpressionKind::Or(items) => {
                // An OR constrains a column only if every branch constrains that same column.
                let columns: Option<Vec<_>> = items
                    .iter()
                    .map(|item| self.column_equal_to_constants(item, block))
                    .collect();
                if let Some((first, rest)) = columns.as_deref().and_then(<[_]>::split_first)
                    && rest.iter().all(|other| other == first)
                {
                    self.add_constraint(first.clone(), Constraint::Any(items), scope);
                }
            }

            ExpressionKind::Compare(comparison, sides) => {
                self.record_comparison(*comparison, sides, block, scope);
            }

            // The first item is the left side of IN, and the others are its list.
            ExpressionKind::In(items) => match &items[0].kind {
                ExpressionKind::Column(column) => {
                    if let Some(column) = self.resolve_in_block(block, column) {
                        self.add_constraint(column, Constraint::Values(&items[1..]), scope);
                    }
                }
                // `(a, b) IN ((1, 2), ...)` constrains each column to its position in the rows.
                ExpressionKind::Row(columns) => {
                    for (index, column) in columns.iter().enumerate() {
                        let ExpressionKind::Column(column) = &column.kind else {
                            continue;
                        };
                        if let Some(column) = self.resolve_in_block(block, column) {
                            self.add_constraint(
                                column,
                                Constraint::Rows(&items[1..], index),
                                scope,
                            );
                        }
                    }
                }
                _ => {}
            },

            ExpressionKind::InQuery(value, query) => self.record_in_subquery(value, query, block),
            ExpressionKind::Between(sides) => {
                let [value, low, high] = &**sides;
                if let ExpressionKind::Column(column) = &value.kind
                    && let Some(column) = self.resolve_in_block(block, column)
                {
                    // `true` includes the bound, as BETWEEN does.
                    self.add_constraint(column.clone(), Constraint::Low(low, true), scope);
                    self.add_constraint(column, Constraint::High(high, true), scope);
                }
            }
            _ => {}
        }
    }

    /// Resolves a column only if it belongs to this block. A subquery's condition on an outer
    /// column does not restrict the outer rows.
    fn resolve_in_block(&self, block: usize, column: &Column) -> Option<(usize, String)> {
        let resolved = self.resolve_column(block, column)?;
        (self.members[resolved.0].block == block).then_some(resolved)
    }

    /// Returns the column of `column = constant`, `column IN (constants)` or an OR of such
    /// conditions.
    fn column_equal_to_constants(
        &self,
        expression: &Expression,
        block: usize,
    ) -> Option<(usize, String)> {
        match &expression.kind {
            ExpressionKind::Compare(Comparison::Equal, sides) => {
                let column = sides.iter().find_map(|side| match &side.kind {
                    ExpressionKind::Column(column) => Some(column),
                    _ => None,
                })?;
                let is_constant = sides.iter().any(Expression::is_constant);
                is_constant
                    .then(|| self.resolve_in_block(block, column))
                    .flatten()
            }
            ExpressionKind::In(items) => match &items[0].kind {
                ExpressionKind::Column(column) => self.resolve_in_block(block, column),
                _ => None,
            },
            ExpressionKind::Or(items) => {
                let first = self.column_equal_to_constants(items.first()?, block)?;
                let is_same =
                    |item| self.column_equal_to_constants(item, block).as_ref() == Some(&first);
                items.iter().all(is_same).then_some(first)
            }
            _ => None,
        }
    }

    /// Records what a comparison implies: an equality of two columns links them, and a comparison
    /// with a value constrains the column.
    fn record_comparison(
        &mut self,
        comparison: Comparison,
        sides: &'s [Expression; 2],
        block: usize,
        scope: ConditionScope,
    ) {
        let [left, right] = sides;
        match (&left.kind, &right.kind) {
            (ExpressionKind::Column(first), ExpressionKind::Column(second)) => {
                let first = self.resolve_column(block, first);
                let second = self.resolve_column(block, second);
                if let (Comparison::Equal, Some(first), Some(second)) = (comparison, first, second)
                {
                    // A resolved column is a member and a name. It may belong to an outer block, if
                    // this is a correlated subquery.
                    let is_own = |member: usize| self.members[member].block == block;
                    match (is_own(first.0), is_own(second.0)) {
                        (true, true) => {
                            self.link_columns((first.0, &first.1), (second.0, &second.1), scope)
                        }
                        (false, true) => self.link_outer_to_inner(first, second),
                        (true, false) => self.link_outer_to_inner(second, first),
                        (false, false) => {}
                    }
                }
            }

            // `(a, b) = (1, 2)` is treated like an IN list with one row.
            (ExpressionKind::Row(first), ExpressionKind::Row(_))
                if comparison == Comparison::Equal =>
            {
                for (index, column) in first.iter().enumerate() {
                    if let ExpressionKind::Column(column) = &column.kind
                        && let Some(column) = self.resolve_in_block(block, column)
                    {
                        self.add_constraint(
                            column,
                            Constraint::Rows(std::slice::from_ref(right), index),
                            scope,
                        );
                    }
                }
            }

            (ExpressionKind::Column(column), _) => {
                self.record_value_comparison(column, comparison, right, block, scope);
            }
            (_, ExpressionKind::Column(column)) => {
                self.record_value_comparison(column, comparison.swapped(), left, block, scope);
            }
            _ => {}
        }
    }

    fn record_value_comparison(
        &mut self,
        column: &Column,
        comparison: Comparison,
        value: &'s Expression,
        block: usize,
        scope: ConditionScope,
    ) {
        let constraint = match comparison {
            Comparison::Equal => Constraint::Values(std::slice::from_ref(value)),
            Comparison::Less => Constraint::High(value, false),
            Comparison::LessOrEqual => Constraint::High(value, true),
            Comparison::Greater => Constraint::Low(value, false),
            Comparison::GreaterOrEqual => Constraint::Low(value, true),
            Comparison::Different | Comparison::Same => return,
        };

        if let Some(column) = self.resolve_in_block(block, column) {
            self.add_constraint(column, constraint, scope);
        }
    }

    /// Analyses `a.x IN (SELECT b.x ..)`, for which only the rows of `b` with `a`'s value matter.
    fn record_in_subquery(&mut self, value: &Expression, query: &Query, block: usize) {
        let ExpressionKind::Column(column) = &value.kind else {
            return;
        };
        let Some(&inner) = self.subqueries.get(&query.span.from) else {
            return;
        };
        let Some(select) = self.blocks[inner].select else {
            return;
        };

        let is_plain = query.further_operands.is_empty()
            && query.limit.is_none()
            && select.group.is_empty()
            && !select.has_windows(query)
            && !select.aggregates_to_one_row(self.lexed);
        let item = match &select.items[..] {
            [item] if is_plain => item
                .column()
                .and_then(|column| self.resolve_in_block(inner, column)),
            _ => None,
        };

        if let (Some(outer), Some(item)) = (self.resolve_column(block, column), item) {
            self.link_outer_to_inner(outer, item);
        }
    }

    fn add_constraint(
        &mut self,
        column: (usize, String),
        constraint: Constraint<'s>,
        scope: ConditionScope,
    ) {
        let is_strong = match scope {
            ConditionScope::All => true,
            // An outer join keeps the rows of its preserved side regardless of the condition.
            ConditionScope::Matched(from, to) if (from..to).contains(&column.0) => false,
            ConditionScope::Matched(..) => return,
        };
        let variable = self.intern_variable(column.0, &column.1);
        self.constraints.push((variable, constraint, is_strong));
    }

    pub(super) fn link_columns(
        &mut self,
        first: (usize, &str),
        second: (usize, &str),
        scope: ConditionScope,
    ) {
        let is_nullable = |member: usize| match scope {
            ConditionScope::All => false,
            ConditionScope::Matched(from, to) => (from..to).contains(&member),
        };

        let sides = [is_nullable(first.0), is_nullable(second.0)];
        let first = self.intern_variable(first.0, first.1);
        let second = self.intern_variable(second.0, second.1);
        for (from, to, from_nullable, to_nullable) in [
            (first, second, sides[0], sides[1]),
            (second, first, sides[1], sides[0]),
        ] {
            // If both columns are on the preserved side, the condition only determines whether
            // there is a match.
            if scope != ConditionScope::All && !from_nullable && !to_nullable {
                continue;
            }
            self.links[from].push(EqualityLink {
                to,
                weakens: to_nullable && !from_nullable,
                needs_strong: from_nullable && !to_nullable,
            });
        }
    }

    /// Records that a subquery's column equals an outer column.
    fn link_outer_to_inner(&mut self, outer: (usize, String), inner: (usize, String)) {
        let outer = self.intern_variable(outer.0, &outer.1);
        let inner = self.intern_variable(inner.0, &inner.1);
        self.links[outer].push(EqualityLink {
            to: inner,
            weakens: true,
            needs_strong: false,
        });
    }

    /// Records that the `target` column of an INSERT receives select item number `item` of `block`.
    pub(crate) fn record_insert_source(
        &mut self,
        target: (usize, &str),
        block: usize,
        item: usize,
    ) {
        let Some(select) = self.blocks[block].select else {
            return;
        };

        let resolved = match &select.items[..] {
            // `SELECT *` from a single table returns its columns in definition order.
            [
                SelectItem {
                    value: ItemValue::All(None),
                    ..
                },
            ] => self.nth_column(block, item),
            items => match items.get(item).map(|item| &item.value) {
                Some(ItemValue::Expression(value)) if value.is_constant() => {
                    let constraint = Constraint::Values(std::slice::from_ref(value));
                    self.add_constraint(
                        (target.0, target.1.to_owned()),
                        constraint,
                        ConditionScope::All,
                    );
                    return;
                }
                _ => {
                    let column = items.get(item).and_then(SelectItem::column);
                    column.and_then(|column| self.resolve_column(block, column))
                }
            },
        };

        if let Some((member, column)) = resolved {
            self.link_columns((target.0, target.1), (member, &column), ConditionScope::All);
        }
    }

    fn nth_column(&self, block: usize, item: usize) -> Option<(usize, String)> {
        let mut members =
            (0..self.members.len()).filter(|&index| self.members[index].block == block);
        let (member, None) = (members.next()?, members.next()) else {
            return None;
        };

        let MemberKind::Table {
            columns: Some(table),
            ..
        } = &self.members[member].kind
        else {
            return None;
        };

        let column = table
            .columns
            .iter()
            .filter(|column| !column.is_invisible)
            .nth(item)?;
        Some((member, column.name.to_lowercase()))
    }
}
