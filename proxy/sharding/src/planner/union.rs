//! Planning of UNION. Each SELECT is routed to its own shards, and all rows are merged.

use super::PlanRequest;
use super::query::RewrittenParts;
use crate::Rejection;
use crate::constant::Literal;
use crate::merge::{ColumnPosition, RowMerge, SortKey};
use crate::names::BlockRole;
use crate::syntax::{
    ExpressionKind, ItemValue, OrderItem, Query, QueryBody, Select, SelectItem, SetOperator,
};

fn reject<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// Returns the ORDER BY and LIMIT clauses that each part of a UNION needs for its merge. If
/// duplicates are removed, the number of rows that a part must supply is unknown.
fn order_and_limit_clauses(merge: &RowMerge, removes_duplicates: bool) -> String {
    let mut suffix = String::new();
    for (key_index, key) in merge.order.iter().enumerate() {
        if let ColumnPosition::Start(index) = key.position {
            let separator = if key_index == 0 { " ORDER BY" } else { "," };
            let direction = if key.descending { " DESC" } else { "" };
            suffix += &format!("{separator} {}{direction}", index + 1);
        }
    }
    if !removes_duplicates && let Some(count) = merge.limit {
        suffix += &format!(" LIMIT {}", merge.offset.saturating_add(count));
    }
    suffix
}

impl<'a> PlanRequest<'a> {
    /// Plans a UNION. Unless it fits into one shard, each branch is planned as a query of its own,
    /// and the merger combines the rows of all their parts.
    pub(super) fn plan_union(&self, query: &'a Query) -> Result<RewrittenParts, Rejection> {
        let mut names = self.name_resolver();
        names.analyze_query(query, None, BlockRole::Top);
        if self
            .select_shards(&names)
            .is_ok_and(|placement| placement.parts.len() == 1)
        {
            return self.rewrite_for_shards(query, 0..self.lexed.end);
        }

        let remedy = "Run the SELECTs separately, or restrict them to the same shard key value";
        if query
            .further_operands
            .iter()
            .any(|(set, _)| *set == SetOperator::Other)
        {
            return reject("INTERSECT or EXCEPT is not supported across shards", remedy);
        }

        // Duplicates are removed up to the last UNION. Rows of a later UNION ALL are kept.
        let is_union = |(set, _): &(SetOperator, QueryBody)| *set == SetOperator::Union;
        let last_distinct_branch = query
            .further_operands
            .iter()
            .rposition(is_union)
            .map(|index| index + 1);
        if !query.with.is_empty()
            || query.locks
            || query.into.is_some()
            || self.explains
            || self.effects.counts_rows
        {
            return reject(
                "UNION with WITH, INTO, SQL_CALC_FOUND_ROWS, locking or EXPLAIN is not supported across shards",
                remedy,
            );
        }

        let mut merge = RowMerge::default();
        let mut parts = Vec::new();
        let bodies = std::iter::once(&query.first)
            .chain(query.further_operands.iter().map(|(_, body)| body));
        for (branch_index, body) in bodies.enumerate() {
            let QueryBody::Query(inner) = body else {
                return reject("this UNION is not supported across shards", remedy);
            };

            let (branch_parts, branch_merge) = self
                .rewrite_for_shards(inner, self.lexed.byte_range(inner.span.from, inner.span.to))?;
            let is_concatenation = branch_merge.as_ref().is_none_or(RowMerge::is_concatenation);
            if !is_concatenation
                || !inner.order.is_empty()
                || inner.limit.is_some()
                || !inner.further_operands.is_empty()
            {
                return reject(
                    "grouping, DISTINCT, ORDER BY or LIMIT in a UNION is not supported across shards",
                    remedy,
                );
            }

            merge.tables.extend(
                branch_merge
                    .map(|branch_merge| branch_merge.tables)
                    .unwrap_or_default(),
            );
            parts.extend(branch_parts);
            if last_distinct_branch == Some(branch_index) {
                merge.distinct_parts = parts.len();
            }
        }

        // After a `*`, the position of a column is unknown, so names cannot be resolved.
        let first_branch = first_select(query).filter(|select| is_star_free(select));
        for order in &query.order {
            merge.order.push(self.union_sort_key(first_branch, order)?);
        }
        if let Some(limit) = query.limit {
            (merge.offset, merge.limit) = self.evaluate_limit(limit)?;
        }

        let suffix = order_and_limit_clauses(&merge, last_distinct_branch.is_some());

        for (_, written) in &mut parts {
            written.sql.extend(suffix.as_bytes());
        }
        Ok((parts, Some(merge)))
    }

    /// Resolves an ORDER BY item of a UNION to a column of its first SELECT.
    fn union_sort_key(
        &self,
        first: Option<&Select>,
        order: &OrderItem,
    ) -> Result<SortKey, Rejection> {
        let items = first.map(|select| &select.items[..]).unwrap_or_default();
        // The item is a position, which starts at 1, or the name of exactly one select item.
        let index = match (self.constants().value(&order.value), &order.value.kind) {
            (Some(Literal::Integer(number)), _) => usize::try_from(number)
                .ok()
                .and_then(|number| number.checked_sub(1)),
            (_, ExpressionKind::Column(column)) if column.table.is_none() => {
                let name = self.lexed.unquoted_name(column.name);
                let has_name = |item: &SelectItem| {
                    let name_token = item
                        .alias
                        .or_else(|| item.column().map(|column| column.name));
                    name_token.is_some_and(|index| {
                        self.lexed.unquoted_name(index).eq_ignore_ascii_case(&name)
                    })
                };
                let mut matching_items = (0..items.len()).filter(|&index| has_name(&items[index]));
                match (matching_items.next(), matching_items.next()) {
                    (Some(index), None) => Some(index),
                    _ => None,
                }
            }
            _ => None,
        };

        match index {
            Some(index) => Ok(SortKey {
                position: ColumnPosition::Start(index),
                weight: None,
                descending: order.descending,
            }),
            None => reject(
                "ORDER BY of a UNION across shards is not a column of its first SELECT",
                "Order by a column name or position",
            ),
        }
    }
}

fn first_select(query: &Query) -> Option<&Select> {
    match &query.first {
        QueryBody::Select(select) => Some(select),
        QueryBody::Query(query) => first_select(query),
    }
}

fn is_star_free(select: &Select) -> bool {
    let is_value = |item: &SelectItem| matches!(item.value, ItemValue::Expression(_));
    select.items.iter().all(is_value)
}
