//! Planning of UNION. Each SELECT is routed to its own shards, and all rows are merged.

use super::Request;
use super::query::Parts;
use crate::Rejection;
use crate::constant::Literal;
use crate::merge::{ColumnPosition, RowMerge, SortKey};
use crate::names::Role;
use crate::syntax::{Body, ExpressionKind, Item, ItemValue, Order, Query, Select, Set};

fn refuse<T>(reason: impl Into<String>, remedy: &str) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

impl<'a> Request<'a> {
    pub(super) fn union(&self, query: &'a Query) -> Result<Parts, Rejection> {
        let mut names = self.names();
        names.query(query, None, Role::Top);
        if self
            .place(&names)
            .is_ok_and(|placement| placement.parts.len() == 1)
        {
            return self.parts(query, 0..self.lexed.end);
        }
        let remedy = "Run the SELECTs separately, or restrict them to the same shard key value";
        if query.others.iter().any(|(set, _)| *set == Set::Other) {
            return refuse("INTERSECT or EXCEPT is not supported across shards", remedy);
        }
        // Duplicates are removed up to the last UNION. Rows of a later UNION ALL are kept.
        let is_union = |(set, _): &(Set, Body)| *set == Set::Union;
        let distinct = query.others.iter().rposition(is_union).map(|at| at + 1);
        if !query.with.is_empty()
            || query.locks
            || query.into.is_some()
            || self.explains
            || self.effects.counts_rows
        {
            return refuse(
                "UNION with WITH, INTO, SQL_CALC_FOUND_ROWS, locking or EXPLAIN is not supported across shards",
                remedy,
            );
        }
        let mut merge = RowMerge::default();
        let mut parts = Vec::new();
        let bodies = std::iter::once(&query.first).chain(query.others.iter().map(|(_, body)| body));
        for (number, body) in bodies.enumerate() {
            let Body::Query(inner) = body else {
                return refuse("this UNION is not supported across shards", remedy);
            };
            let (more, own) =
                self.parts(inner, self.lexed.bytes(inner.span.from, inner.span.to))?;
            let is_plain = own.as_ref().is_none_or(RowMerge::is_plain);
            if !is_plain
                || !inner.order.is_empty()
                || inner.limit.is_some()
                || !inner.others.is_empty()
            {
                return refuse(
                    "grouping, DISTINCT, ORDER BY or LIMIT in a UNION is not supported across shards",
                    remedy,
                );
            }
            merge
                .tables
                .extend(own.map(|own| own.tables).unwrap_or_default());
            parts.extend(more);
            if distinct == Some(number) {
                merge.distinct_parts = parts.len();
            }
        }
        let first = first_select(query).filter(|select| is_star_free(select));
        for order in &query.order {
            merge.order.push(self.union_key(first, order)?);
        }
        if let Some(limit) = query.limit {
            (merge.offset, merge.limit) = self.limit(limit)?;
        }
        let mut suffix = String::new();
        for (number, key) in merge.order.iter().enumerate() {
            if let ColumnPosition::Start(at) = key.place {
                let before = if number == 0 { " ORDER BY" } else { "," };
                let direction = if key.descending { " DESC" } else { "" };
                suffix += &format!("{before} {}{direction}", at + 1);
            }
        }
        if distinct.is_none()
            && let Some(count) = merge.limit
        {
            suffix += &format!(" LIMIT {}", merge.offset.saturating_add(count));
        }
        for (_, written) in &mut parts {
            written.sql.extend(suffix.as_bytes());
        }
        Ok((parts, Some(merge)))
    }

    /// Resolves an ORDER BY item of a UNION to a column of its first SELECT.
    fn union_key(&self, first: Option<&Select>, order: &Order) -> Result<SortKey, Rejection> {
        let items = first.map(|select| &select.items[..]).unwrap_or_default();
        let at = match (self.constants().value(&order.value), &order.value.kind) {
            (Some(Literal::Integer(number)), _) => usize::try_from(number)
                .ok()
                .and_then(|number| number.checked_sub(1)),
            (_, ExpressionKind::Column(column)) if column.table.is_none() => {
                let name = self.lexed.name(column.name);
                let is_called = |item: &Item| {
                    let own = item
                        .alias
                        .or_else(|| item.column().map(|column| column.name));
                    own.is_some_and(|at| self.lexed.name(at).eq_ignore_ascii_case(&name))
                };
                let mut called = (0..items.len()).filter(|&at| is_called(&items[at]));
                match (called.next(), called.next()) {
                    (Some(at), None) => Some(at),
                    _ => None,
                }
            }
            _ => None,
        };
        match at {
            Some(at) => Ok(SortKey {
                place: ColumnPosition::Start(at),
                weight: None,
                descending: order.descending,
            }),
            None => refuse(
                "ORDER BY of a UNION across shards is not a column of its first SELECT",
                "Order by a column name or position",
            ),
        }
    }
}

fn first_select(query: &Query) -> Option<&Select> {
    match &query.first {
        Body::Select(select) => Some(select),
        Body::Query(query) => first_select(query),
    }
}

fn is_star_free(select: &Select) -> bool {
    let is_value = |item: &Item| matches!(item.value, ItemValue::Expression(_));
    select.items.iter().all(is_value)
}
