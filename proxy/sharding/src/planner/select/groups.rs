//! Planning of aggregates, GROUP BY and DISTINCT across shards.

use std::ops::Range;

use super::formula::Names;
use super::{Builder, Mode, refuse};
use crate::Rejection;
use crate::lexer::Kind;
use crate::merge::{ColumnPosition, Function, Grouping, SortKey};
use crate::rewrite::{Bit, Edit};
use crate::syntax::{Call, Expression, ExpressionKind, ItemValue, has_aggregate};

impl<'r> Builder<'r, '_, '_> {
    /// Returns the call and its merge function if the expression is an aggregate that can be
    /// merged.
    pub(super) fn aggregate<'e>(&self, value: &'e Expression) -> Option<(&'e Call, Function)> {
        let ExpressionKind::Call(call) = &value.kind else {
            return None;
        };
        let is = |name: &str| self.names.lexed.is(call.name, name);
        let is_plain = call.is_plain && !call.window && (call.star || call.arguments.len() == 1);
        if is("GROUP_CONCAT") && !call.distinct {
            return self
                .separator(call)
                .map(|separator| (call, Function::Concat(separator)));
        }
        if !is_plain
            || call
                .arguments
                .iter()
                .any(|it| has_aggregate(self.names.lexed, it))
        {
            return None;
        }
        let function = match () {
            () if is("COUNT") && call.distinct => Function::CountDistinct(None),
            () if is("SUM") && call.distinct => Function::SumDistinct,
            () if is("AVG") && call.distinct => Function::AverageDistinct,
            () if is("COUNT") => Function::Count,
            () if is("SUM") => Function::Sum,
            () if is("AVG") => {
                Function::Average(ColumnPosition::Start(0), ColumnPosition::Start(0))
            }
            () if is("MIN") => Function::Min(None),
            () if is("MAX") => Function::Max(None),
            () if is("BIT_AND") => Function::And,
            () if is("BIT_OR") => Function::Or,
            () if is("BIT_XOR") => Function::Xor,
            () => return None,
        };
        Some((call, function))
    }

    /// Returns the separator of `GROUP_CONCAT(x)` or `GROUP_CONCAT(x SEPARATOR ' ')`.
    pub(super) fn separator(&self, call: &Call) -> Option<Vec<u8>> {
        let lexed = self.names.lexed;
        match &call.arguments[..] {
            [_] if call.is_plain => Some(b",".to_vec()),
            [value, separator] if lexed.is(value.span.to, "SEPARATOR") => {
                let at = separator.span.from;
                (lexed.kind(at) == Some(Kind::Text)).then(|| lexed.string(at, self.request.context))
            }
            _ => None,
        }
    }

    pub(super) fn order(&mut self, is_distinct: bool) -> Result<(), Rejection> {
        let mut number = 0;
        let query = self.query;
        for order in &query.order {
            let key = self.key(order, "ORDER_BY_DERIVED", &mut number, !is_distinct, false)?;
            self.merge.order.push(key);
        }
        Ok(())
    }

    /// Plans DISTINCT by sorting on all columns, which makes duplicates adjacent.
    pub(super) fn distinct(&mut self) -> Result<(), Rejection> {
        let mut keys = Vec::new();
        let mut missing = Vec::new();
        let select = self.select;
        for (at, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                return refuse(
                    "DISTINCT * is not supported across shards",
                    "List the columns explicitly",
                );
            };
            let Some(place) = self.place(at) else {
                return refuse(
                    "DISTINCT * is not supported across shards",
                    "List the columns explicitly",
                );
            };
            let known = self
                .merge
                .order
                .iter()
                .find(|key| key.place == place)
                .cloned();
            let key = match known {
                Some(key) => key,
                None => {
                    let weight = self.weight(value)?;
                    missing.push((item, value.span));
                    SortKey {
                        place,
                        weight,
                        descending: false,
                    }
                }
            };
            keys.push(key);
        }
        let is_new = |key: &&SortKey| {
            !self
                .merge
                .order
                .iter()
                .any(|other| other.place == key.place)
        };
        let more: Vec<SortKey> = keys.iter().filter(is_new).cloned().collect();
        self.merge.order.extend(more);
        self.merge.grouping = Grouping::Sorted(keys);
        let spans: Vec<Range<usize>> = missing
            .into_iter()
            .map(|(item, span)| match item.alias {
                // Prefer the alias, which is shorter and cannot be confused with another column.
                Some(alias) => self.request.lexed.bytes(alias, alias + 1),
                None => self.bytes(span),
            })
            .collect();
        self.add_order(&spans);
        Ok(())
    }

    /// Adds an ORDER BY clause or extends the existing one.
    pub(super) fn add_order(&mut self, spans: &[Range<usize>]) {
        if spans.is_empty() {
            return;
        }
        let (at, start, end) = match self.query.order.last() {
            None => (self.select.end, " ORDER BY ", " "),
            Some(_) => {
                let last = self
                    .query
                    .order
                    .last()
                    .map_or(0, |order| order.value.span.to);
                let has_direction = ["ASC", "DESC"]
                    .iter()
                    .any(|word| self.names.lexed.is(last, word));
                (last + usize::from(has_direction), ", ", "")
            }
        };
        let at = self.request.lexed.bytes(0, at).end;
        let mut with = vec![Bit::Text(start.to_owned())];
        for (number, span) in spans.iter().enumerate() {
            if number > 0 {
                with.push(Bit::Text(",".to_owned()));
            }
            with.push(Bit::Copy(span.clone()));
            with.push(Bit::Text(" ASC".to_owned()));
        }
        with.push(Bit::Text(end.to_owned()));
        self.edits.push(Edit {
            range: at..at,
            with,
        });
    }

    /// Adds the helper columns that an aggregate needs and returns the completed function.
    pub(super) fn with_parts(
        &mut self,
        value: &Expression,
        function: Function,
    ) -> Result<Function, Rejection> {
        Ok(match function {
            Function::Min(_) => Function::Min(self.weight(value)?),
            Function::Max(_) => Function::Max(self.weight(value)?),
            Function::Average(..) => {
                let ExpressionKind::Call(call) = &value.kind else {
                    return Ok(function);
                };
                let Some(argument) = call.arguments.first() else {
                    return Ok(function);
                };
                let copy = self.bytes(argument.span);
                let averages = self.merge.functions.iter();
                let number = averages
                    .filter(|(_, it)| matches!(it, Function::Average(..)))
                    .count();
                let part = |name: &str| {
                    vec![
                        Bit::Text(format!("{name}(")),
                        Bit::Copy(copy.clone()),
                        Bit::Text(")".to_owned()),
                    ]
                };
                let count = self.derive("AVG_DERIVED_COUNT", number, part("COUNT"));
                let sum = self.derive("AVG_DERIVED_SUM", number, part("SUM"));
                Function::Average(sum, count)
            }
            other => other,
        })
    }

    pub(super) fn aggregates(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        for (at, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                continue;
            };
            if !has_aggregate(self.names.lexed, value) {
                continue;
            }
            let Some(place) = self.place(at) else {
                return refuse(
                    "an aggregate between two * items is not supported across shards",
                    "Move it to the start of the select list",
                );
            };
            self.merge_column(value, place)?;
        }
        Ok(())
    }

    /// Records how a column that contains an aggregate is merged.
    pub(super) fn merge_column(
        &mut self,
        value: &'r Expression,
        place: ColumnPosition,
    ) -> Result<(), Rejection> {
        if !has_aggregate(self.names.lexed, value) {
            return Ok(());
        }
        let plain = self.aggregate(value).filter(|(call, _)| !call.distinct);
        let Some((_, function)) = plain else {
            let Some(formula) = self.formula(value, Names::Columns) else {
                return refuse(
                    "this expression of aggregates is not supported across shards",
                    "Select the plain aggregates and compute the expression in the application",
                );
            };
            let formula = self.with_columns(formula)?;
            self.merge.formulas.push((place, formula));
            return Ok(());
        };
        let function = self.with_parts(value, function)?;
        if let Function::Min(Some(weight)) | Function::Max(Some(weight)) = &function {
            // The sort key of the minimum is the minimum sort key, and likewise for the maximum.
            let same = match function {
                Function::Min(_) => Function::Min(None),
                _ => Function::Max(None),
            };
            let weight = weight.place.clone();
            self.merge.functions.push((weight, same));
        }
        self.merge.functions.push((place, function));
        Ok(())
    }

    /// Rewrites `COUNT(DISTINCT x)` and similar aggregates to select `x`, so that the merger
    /// aggregates the values.
    pub(super) fn distinct_values(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        let mut number = 0;
        for (at, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                return refuse(
                    "* together with a DISTINCT aggregate is not supported across shards",
                    "List the columns explicitly",
                );
            };
            let Some((call, function)) = self.aggregate(value).filter(|(call, _)| call.distinct)
            else {
                self.merge_column(value, ColumnPosition::Start(at))?;
                continue;
            };
            let argument = &call.arguments[0];
            let function = self.once(function, argument)?;
            let mut with = vec![Bit::Copy(self.bytes(argument.span))];
            if item.alias.is_none() {
                with.push(Bit::Text(format!(
                    " AS AGGREGATION_DISTINCT_DERIVED_{number}"
                )));
                let name = self.text(value.span).into_bytes();
                self.merge.names.push((ColumnPosition::Start(at), name));
                number += 1;
            }
            self.edits.push(Edit {
                range: self.bytes(value.span),
                with,
            });
            self.merge
                .functions
                .push((ColumnPosition::Start(at), function));
        }
        if self.splits_groups {
            return Ok(());
        }
        if let Some(first) = select.items.first() {
            let start = self.bytes(first.span).start;
            self.edits.push(Edit::replace(start..start, "DISTINCT "));
        }
        if !select.group.is_empty() {
            // The shards return individual values instead of groups. The sort order keeps each
            // group together.
            self.edits
                .push(Edit::replace(self.bytes(select.group_span), ""));
        }
        Ok(())
    }

    /// Extends GROUP BY with the arguments of DISTINCT aggregates. Each group then has one row per
    /// distinct value, with partial results of the other aggregates.
    pub(super) fn split_groups(&mut self) {
        if !self.splits_groups {
            return;
        }
        let end = self.request.lexed.bytes(0, self.select.end).end;
        let mut with = Vec::new();
        for (number, span) in self.values.iter().enumerate() {
            let is_first = number == 0 && self.select.group.is_empty();
            let before = if is_first { " GROUP BY " } else { ", " };
            with.push(Bit::Text(before.to_owned()));
            with.push(Bit::Copy(self.bytes(*span)));
        }
        // Insert the edit first, so that it precedes an ORDER BY added at the same position.
        let edit = Edit {
            range: end..end,
            with,
        };
        self.edits.insert(0, edit);
    }

    pub(super) fn group(&mut self, mode: Mode) -> Result<(), Rejection> {
        let (select, query) = (self.select, self.query);
        let mut number = 0;
        let mut keys = Vec::new();
        let may_add = mode == Mode::Grouped || self.splits_groups;
        for group in &select.group {
            keys.push(self.key(group, "GROUP_BY_DERIVED", &mut number, may_add, true)?);
        }
        let is_same = query.order.len() == select.group.len()
            && query.order.iter().zip(&select.group).all(|(order, group)| {
                !order.descending
                    && self
                        .text(order.value.span)
                        .eq_ignore_ascii_case(&self.text(group.value.span))
            });
        // If the shards sort by the group key, the merger can stream one group at a time. Any other
        // order requires it to hold all groups in memory.
        if query.order.is_empty() || is_same {
            if !is_same {
                let spans: Vec<Range<usize>> = select
                    .group
                    .iter()
                    .map(|group| self.bytes(group.value.span))
                    .collect();
                self.add_order(&spans);
            }
            self.merge.order.clone_from(&keys);
            self.merge.grouping = Grouping::Sorted(keys);
            return Ok(());
        }
        if !may_add {
            return refuse(
                "a DISTINCT aggregate across shards requires ORDER BY to match GROUP BY",
                "Order by the GROUP BY columns, or group by the shard key",
            );
        }
        let mut number = 0;
        for order in &query.order {
            let key = self.key(order, "ORDER_BY_DERIVED", &mut number, true, false)?;
            self.merge.order.push(key);
        }
        self.merge.grouping = Grouping::Unsorted(keys);
        Ok(())
    }
}
