//! Analysis of conditions: which columns are equal, and which values they can have.

use super::{Limit, Link, MemberKind, Names};
use crate::syntax::{Column, Comparison, Expression, ExpressionKind, Item, ItemValue, Query};

/// The rows to which a condition applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All rows of the query block.
    All,
    /// Only the matched rows of an outer join. The members in this index range form the nullable
    /// side.
    Matched(usize, usize),
}

impl<'s> Names<'s, '_> {
    /// Records the constraints that a condition puts on columns.
    pub(super) fn restrict(&mut self, condition: &'s Expression, block: usize, scope: Scope) {
        match &condition.kind {
            ExpressionKind::And(items) => {
                for item in items {
                    self.restrict(item, block, scope);
                }
            }
            ExpressionKind::Or(items) => {
                // An OR constrains a column only if every branch constrains that same column.
                let column = items.iter().map(|item| self.equality(item, block));
                let columns: Option<Vec<_>> = column.collect();
                if let Some((first, rest)) = columns.as_deref().and_then(<[_]>::split_first)
                    && rest.iter().all(|other| other == first)
                {
                    self.limit(first.clone(), Limit::Any(items), scope);
                }
            }
            ExpressionKind::Compare(comparison, sides) => {
                self.compare(*comparison, sides, block, scope);
            }
            ExpressionKind::In(items) => match &items[0].kind {
                ExpressionKind::Column(column) => {
                    if let Some(column) = self.own_column(block, column) {
                        self.limit(column, Limit::Values(&items[1..]), scope);
                    }
                }
                ExpressionKind::Row(columns) => {
                    for (at, column) in columns.iter().enumerate() {
                        let ExpressionKind::Column(column) = &column.kind else {
                            continue;
                        };
                        if let Some(column) = self.own_column(block, column) {
                            self.limit(column, Limit::Rows(&items[1..], at), scope);
                        }
                    }
                }
                _ => {}
            },
            ExpressionKind::InQuery(value, query) => self.in_query(value, query, block),
            ExpressionKind::Between(sides) => {
                let [value, low, high] = &**sides;
                if let ExpressionKind::Column(column) = &value.kind
                    && let Some(column) = self.own_column(block, column)
                {
                    self.limit(column.clone(), Limit::Low(low, true), scope);
                    self.limit(column, Limit::High(high, true), scope);
                }
            }
            _ => {}
        }
    }

    /// Resolves a column only if it belongs to this block. A subquery's condition on an outer
    /// column does not restrict the outer rows.
    fn own_column(&self, block: usize, column: &Column) -> Option<(usize, String)> {
        let found = self.column(block, column)?;
        (self.members[found.0].block == block).then_some(found)
    }

    /// Returns the column of `column = constant`, `column IN (constants)` or an OR of such
    /// conditions.
    fn equality(&self, expression: &Expression, block: usize) -> Option<(usize, String)> {
        match &expression.kind {
            ExpressionKind::Compare(Comparison::Equal, sides) => {
                let column = sides.iter().find_map(|side| match &side.kind {
                    ExpressionKind::Column(column) => Some(column),
                    _ => None,
                })?;
                let is_constant = sides.iter().any(Expression::is_constant);
                is_constant
                    .then(|| self.own_column(block, column))
                    .flatten()
            }
            ExpressionKind::In(items) => match &items[0].kind {
                ExpressionKind::Column(column) => self.own_column(block, column),
                _ => None,
            },
            ExpressionKind::Or(items) => {
                let first = self.equality(items.first()?, block)?;
                let is_same = |item| self.equality(item, block).as_ref() == Some(&first);
                items.iter().all(is_same).then_some(first)
            }
            _ => None,
        }
    }

    fn compare(
        &mut self,
        comparison: Comparison,
        sides: &'s [Expression; 2],
        block: usize,
        scope: Scope,
    ) {
        let [left, right] = sides;
        match (&left.kind, &right.kind) {
            (ExpressionKind::Column(one), ExpressionKind::Column(other)) => {
                let (one, other) = (self.column(block, one), self.column(block, other));
                if let (Comparison::Equal, Some(one), Some(other)) = (comparison, one, other) {
                    let is_own = |member: usize| self.members[member].block == block;
                    match (is_own(one.0), is_own(other.0)) {
                        (true, true) => self.link((one.0, &one.1), (other.0, &other.1), scope),
                        (false, true) => self.enter(one, other),
                        (true, false) => self.enter(other, one),
                        (false, false) => {}
                    }
                }
            }
            (ExpressionKind::Row(one), ExpressionKind::Row(_))
                if comparison == Comparison::Equal =>
            {
                for (at, column) in one.iter().enumerate() {
                    if let ExpressionKind::Column(column) = &column.kind
                        && let Some(column) = self.own_column(block, column)
                    {
                        self.limit(column, Limit::Rows(std::slice::from_ref(right), at), scope);
                    }
                }
            }
            (ExpressionKind::Column(column), _) => {
                self.compare_value(column, comparison, right, block, scope);
            }
            (_, ExpressionKind::Column(column)) => {
                self.compare_value(column, comparison.turned(), left, block, scope);
            }
            _ => {}
        }
    }

    fn compare_value(
        &mut self,
        column: &Column,
        comparison: Comparison,
        value: &'s Expression,
        block: usize,
        scope: Scope,
    ) {
        let limit = match comparison {
            Comparison::Equal => Limit::Values(std::slice::from_ref(value)),
            Comparison::Less => Limit::High(value, false),
            Comparison::LessOrEqual => Limit::High(value, true),
            Comparison::Greater => Limit::Low(value, false),
            Comparison::GreaterOrEqual => Limit::Low(value, true),
            Comparison::Different | Comparison::Same => return,
        };
        if let Some(column) = self.own_column(block, column) {
            self.limit(column, limit, scope);
        }
    }

    /// Analyses `a.x IN (SELECT b.x ..)`, for which only the rows of `b` with `a`'s value matter.
    fn in_query(&mut self, value: &Expression, query: &Query, block: usize) {
        let ExpressionKind::Column(column) = &value.kind else {
            return;
        };
        let Some(&inner) = self.subqueries.get(&query.span.from) else {
            return;
        };
        let Some(select) = self.blocks[inner].select else {
            return;
        };
        let is_plain = query.others.is_empty()
            && query.limit.is_none()
            && select.group.is_empty()
            && !select.has_windows(query)
            && !select.is_one_row(self.lexed);
        let item = match &select.items[..] {
            [item] if is_plain => item
                .column()
                .and_then(|column| self.own_column(inner, column)),
            _ => None,
        };
        if let (Some(outer), Some(item)) = (self.column(block, column), item) {
            self.enter(outer, item);
        }
    }

    fn limit(&mut self, column: (usize, String), limit: Limit<'s>, scope: Scope) {
        let is_strong = match scope {
            Scope::All => true,
            // An outer join keeps the rows of its preserved side regardless of the condition.
            Scope::Matched(from, to) if (from..to).contains(&column.0) => false,
            Scope::Matched(..) => return,
        };
        let variable = self.variable(column.0, &column.1);
        self.limits.push((variable, limit, is_strong));
    }

    pub(super) fn link(&mut self, one: (usize, &str), other: (usize, &str), scope: Scope) {
        let is_missing = |member: usize| match scope {
            Scope::All => false,
            Scope::Matched(from, to) => (from..to).contains(&member),
        };
        let sides = [is_missing(one.0), is_missing(other.0)];
        let (one, other) = (self.variable(one.0, one.1), self.variable(other.0, other.1));
        for (from, to, from_missing, to_missing) in [
            (one, other, sides[0], sides[1]),
            (other, one, sides[1], sides[0]),
        ] {
            // If both columns are on the preserved side, the condition only determines whether
            // there is a match.
            if scope != Scope::All && !from_missing && !to_missing {
                continue;
            }
            self.links[from].push(Link {
                to,
                weakens: to_missing && !from_missing,
                needs_strong: from_missing && !to_missing,
            });
        }
    }

    /// Records that a subquery's column equals an outer column.
    fn enter(&mut self, outer: (usize, String), inner: (usize, String)) {
        let (outer, inner) = (
            self.variable(outer.0, &outer.1),
            self.variable(inner.0, &inner.1),
        );
        self.links[outer].push(Link {
            to: inner,
            weakens: true,
            needs_strong: false,
        });
    }

    /// Records that the `target` column of an INSERT receives select item number `item` of `block`.
    pub(crate) fn fill(&mut self, target: (usize, &str), block: usize, item: usize) {
        let Some(select) = self.blocks[block].select else {
            return;
        };
        let found = match &select.items[..] {
            // `SELECT *` from a single table returns its columns in definition order.
            [
                Item {
                    value: ItemValue::All(None),
                    ..
                },
            ] => self.nth_column(block, item),
            items => match items.get(item).map(|item| &item.value) {
                Some(ItemValue::Expression(value)) if value.is_constant() => {
                    let limit = Limit::Values(std::slice::from_ref(value));
                    self.limit((target.0, target.1.to_owned()), limit, Scope::All);
                    return;
                }
                _ => {
                    let column = items.get(item).and_then(Item::column);
                    column.and_then(|column| self.column(block, column))
                }
            },
        };
        if let Some((member, column)) = found {
            self.link((target.0, target.1), (member, &column), Scope::All);
        }
    }

    fn nth_column(&self, block: usize, item: usize) -> Option<(usize, String)> {
        let mut members = (0..self.members.len()).filter(|&at| self.members[at].block == block);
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
