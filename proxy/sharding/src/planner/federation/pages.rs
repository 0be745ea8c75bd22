//! Application of a query's LIMIT to the first table of its LEFT JOINs.
//!
//! Each row of that table yields at least one result row. If all conditions and the order concern
//! only that table, its first `offset + count` rows therefore suffice.

use super::QueryAnalysis;
use super::filters::{Filters, conjuncts};
use crate::constant::Literal;
use crate::names::MemberKind;
use crate::rewrite::Edit;
use crate::schema::{Table, TypeClass};
use crate::syntax::{
    Column, Expression, ExpressionKind, ItemValue, JoinKind, TableSource, has_aggregate,
};

/// The rows of one table that a query with LIMIT needs.
pub(super) struct Page {
    /// The ORDER BY and LIMIT clauses for the table.
    pub clauses: Vec<u8>,
    /// The edit that removes the query's offset, if the clauses have already applied it.
    pub offset_edit: Option<Edit>,
}

fn has_only_left_joins(source: &TableSource) -> bool {
    match source {
        TableSource::Table { .. } => true,
        TableSource::Join(join) => join.kind == JoinKind::Left && has_only_left_joins(&join.left),
        _ => false,
    }
}

impl QueryAnalysis<'_, '_> {
    /// Returns the offset and count of a block's LIMIT, if it counts the rows of the FROM clause.
    pub(super) fn row_window(&self, block: usize) -> Option<(u64, u64)> {
        let lexed = self.request.lexed;
        let select = self.names.blocks[block].select?;
        let query = self.names.blocks[block].query?;

        // An aggregate in a subquery belongs to this block if it has only this block's columns.
        let has_nested_aggregate = self.names.blocks.iter().enumerate().any(|(index, inner)| {
            inner.parent.is_some()
                && inner.select.is_some_and(|select| {
                    select
                        .values()
                        .any(|value| self.has_outer_aggregate(index, value))
                })
        });

        let combines_rows = !select.group.is_empty()
            || select.distinct.is_some()
            || select.aggregates_to_one_row(lexed)
            || select.has_windows(query)
            || query
                .order
                .iter()
                .any(|key| has_aggregate(lexed, &key.value));
        if combines_rows
            || has_nested_aggregate
            || select.calc_found_rows
            || self.request.effects.sets_variables
        {
            return None;
        }

        let (offset, count) = self.request.evaluate_limit(query.limit?).ok()?;
        Some((offset, count?))
    }

    /// Returns whether a value of a subquery has an aggregate and a column of an outer block.
    fn has_outer_aggregate(&self, block: usize, value: &Expression) -> bool {
        let names = &self.names;
        has_aggregate(names.lexed, value)
            && self.trace.columns.iter().any(|(_, column)| {
                value.span.contains(column.name)
                    && names
                        .resolve_column(block, column)
                        .is_some_and(|(member, _)| names.members[member].block != block)
            })
    }

    /// Returns the column of the FROM clause that an ORDER BY item denotes. A position or an
    /// unqualified name refers to the select list first.
    pub(super) fn sorted_column(&self, block: usize, value: &Expression) -> Option<Column> {
        let lexed = self.request.lexed;
        let items = &self.names.blocks[block].select?.items;
        // The parser also reports `BINARY x` as a column.
        let plain_column = |value: &Expression| match value.kind {
            ExpressionKind::Column(column)
                if !(value.span.from..column.name).any(|index| lexed.token_is(index, "BINARY")) =>
            {
                Some(column)
            }
            _ => None,
        };

        let item = if let ExpressionKind::Constant(index) = value.kind {
            // A position starts at 1. It can be resolved only if it is a literal and no `*`
            // precedes it.
            let Some(Literal::Integer(position)) = self
                .request
                .constants()
                .token_value(index)
                .filter(|_| lexed.parameter_index(index).is_none())
            else {
                return None;
            };
            let mut items_before_star = items
                .iter()
                .take_while(|item| matches!(item.value, ItemValue::Expression(_)));
            items_before_star.nth(usize::try_from(position - 1).ok()?)?
        } else {
            let column = plain_column(value)?;
            if column.table.is_some() {
                return Some(column);
            }

            let name = lexed.unquoted_name(column.name).to_lowercase();
            let Some(item) = self.output_item(block, &name) else {
                // No single select item has this name. It is a table's column, unless it is an
                // alias.
                let is_alias = items
                    .iter()
                    .filter_map(|item| item.alias)
                    .any(|index| lexed.unquoted_name(index).to_lowercase() == name);
                return (!is_alias).then_some(column);
            };
            item
        };

        match &item.value {
            ItemValue::Expression(selected) => plain_column(selected),
            ItemValue::All(table) => Some(Column {
                table: table.map(|table| table.name),
                ..plain_column(value)?
            }),
        }
    }

    /// Returns whether at most one row of a member has given values in the accepted columns. A
    /// primary key is unique across shards only if it contains the shard key or a generated key.
    fn is_unique(&self, member: usize, is_given: impl Fn(&str) -> bool) -> bool {
        let MemberKind::Table {
            columns: Some(table),
            name,
            ..
        } = self.names.members[member].kind
        else {
            return false;
        };

        let key = table.primary_key();
        let is_in_key = |name: &str| {
            table
                .column(name)
                .is_some_and(|column| column.is_in_primary_key && column.class.is_exact())
        };

        let is_global = self.request.sharded_table(name).is_none_or(|rule| {
            let shard_keys = rule.key_columns();
            rule.key.as_ref().is_some_and(|key| is_in_key(&key.column))
                || !shard_keys.is_empty() && shard_keys.into_iter().all(is_in_key)
        });
        is_global
            && !key.is_empty()
            && key
                .iter()
                .all(|column| is_given(&column.name.to_lowercase()))
    }

    /// Returns whether each row of the preceding members matches at most one row of a member.
    pub(super) fn joins_at_most_one_row(&self, joined: usize, filters: &Filters<'_>) -> bool {
        self.is_unique(joined, |column| {
            filters.edges.iter().any(|edge| {
                edge.reduces
                    && edge.own.0 == joined
                    && edge.own.1 == column
                    && edge.other.0 < joined
            })
        })
    }

    /// Returns the page of a member if it is the first table of a suitable block.
    ///
    /// A page is the ORDER BY and LIMIT with which only the needed rows of the table are copied.
    pub(super) fn page_for_member(
        &self,
        member: usize,
        table: &Table,
        filters: &Filters<'_>,
    ) -> Option<Page> {
        let lexed = self.request.lexed;
        let block = self.names.members[member].block;
        let select = self.names.blocks[block].select?;
        let limit = self.names.blocks[block].query?.limit?;

        // Every copied row must reach the result: no join and no later condition may remove it.
        let mut members = self.names.members_of(block);
        let mut conditions = select.condition.iter().flat_map(conjuncts);
        if members.next() != Some(member)
            || !has_only_left_joins(select.from.as_ref()?)
            || !conditions
                .all(|condition| self.is_evaluable_on_shard(condition, block, &mut Some(member)))
        {
            return None;
        }

        let (offset, count) = self.row_window(block)?;
        let mut clauses = self.page_order_clause(member, table)?;

        // If no join multiplies rows, the skipped result rows are the table's first ones.
        let has_only_to_one_joins =
            members.all(|joined| self.joins_at_most_one_row(joined, filters));

        // The copy then skips those rows, and the query's own offset becomes 0.
        let offset_edit = limit
            .offset
            .filter(|_| has_only_to_one_joins)
            .map(|index| Edit::replace(lexed.byte_range(index, index + 1), " 0 "));
        let limit_clause = if has_only_to_one_joins {
            format!(" LIMIT {offset}, {count}")
        } else {
            format!(" LIMIT {}", offset.saturating_add(count))
        };

        clauses.extend(limit_clause.bytes());
        Some(Page {
            clauses,
            offset_edit,
        })
    }

    /// Returns the ORDER BY clause for a member whose columns determine the order of its block.
    fn page_order_clause(&self, member: usize, table: &Table) -> Option<Vec<u8>> {
        let block = self.names.members[member].block;
        let mut clause = Vec::new();
        let mut sorted: Vec<String> = Vec::new();

        for key in &self.names.blocks[block].query?.order {
            if self.is_unique(member, |name| sorted.iter().any(|column| column == name)) {
                break;
            }
            let column = self.sorted_column(block, &key.value)?;
            let (owner, name) = self.resolve_unambiguous(block, &column)?;
            if owner != member || table.column(&name)?.class == TypeClass::Other {
                return None;
            }

            clause.extend(
                if sorted.is_empty() {
                    " ORDER BY "
                } else {
                    ", "
                }
                .bytes(),
            );
            // After a qualifier, even a reserved word needs no quotes.
            clause.extend(&self.request.lexed.sql[self.alias_range(member)?]);
            clause.push(b'.');
            clause.extend(self.request.lexed.text(column.name));
            clause.extend(if key.descending { " DESC" } else { "" }.bytes());
            sorted.push(name);
        }

        Some(clause)
    }
}
