//! Planning of aggregates, GROUP BY and DISTINCT across shards.

use std::ops::Range;

use super::formula::NameScope;
use super::{MergeBuilder, MergeMode, reject};
use crate::Rejection;
use crate::lexer::TokenKind;
use crate::merge::{ColumnPosition, Function, Grouping, SortKey};
use crate::rewrite::{Edit, EditPart};
use crate::syntax::{Call, Expression, ExpressionKind, ItemValue, has_aggregate};

impl<'r> MergeBuilder<'r, '_, '_> {
    /// Returns the call and its merge function if the expression is an aggregate that can be
    /// merged.
    pub(super) fn mergeable_aggregate<'e>(
        &self,
        value: &'e Expression,
    ) -> Option<(&'e Call, Function)> {
        let ExpressionKind::Call(call) = &value.kind else {
            return None;
        };

        let has_name = |name: &str| self.names.lexed.token_is(call.name, name);
        let is_plain = call.is_plain && !call.window && (call.star || call.arguments.len() == 1);
        // GROUP_CONCAT is handled first, because it may have several arguments and a SEPARATOR.
        if has_name("GROUP_CONCAT") && !call.distinct {
            return self
                .concat_separator(call)
                .map(|separator| (call, Function::Concat(separator)));
        }

        if !is_plain
            || call
                .arguments
                .iter()
                .any(|argument| has_aggregate(self.names.lexed, argument))
        {
            return None;
        }

        // The column positions and weights are placeholders, which the caller fills in.
        let function = match () {
            () if has_name("COUNT") && call.distinct => Function::CountDistinct(None),
            () if has_name("SUM") && call.distinct => Function::SumDistinct,
            () if has_name("AVG") && call.distinct => Function::AverageDistinct,
            () if has_name("COUNT") => Function::Count,
            () if has_name("SUM") => Function::Sum,
            () if has_name("AVG") => {
                Function::Average(ColumnPosition::Start(0), ColumnPosition::Start(0))
            }
            () if has_name("MIN") => Function::Min(None),
            () if has_name("MAX") => Function::Max(None),
            () if has_name("BIT_AND") => Function::And,
            () if has_name("BIT_OR") => Function::Or,
            () if has_name("BIT_XOR") => Function::Xor,
            () => return None,
        };
        Some((call, function))
    }

    /// Returns the separator of `GROUP_CONCAT(x)` or `GROUP_CONCAT(x SEPARATOR ' ')`.
    pub(super) fn concat_separator(&self, call: &Call) -> Option<Vec<u8>> {
        let lexed = self.names.lexed;
        match &call.arguments[..] {
            [_] if call.is_plain => Some(b",".to_vec()),
            [value, separator] if lexed.token_is(value.span.to, "SEPARATOR") => {
                let index = separator.span.from;
                (lexed.kind(index) == Some(TokenKind::Text))
                    .then(|| lexed.string_value(index, self.request.context))
            }
            _ => None,
        }
    }

    pub(super) fn plan_order(&mut self, is_distinct: bool) -> Result<(), Rejection> {
        let mut number = 0;
        let query = self.query;
        for order in &query.order {
            let key =
                self.resolve_sort_key(order, "ORDER_BY_DERIVED", &mut number, !is_distinct, false)?;
            self.merge.order.push(key);
        }
        Ok(())
    }

    /// Plans DISTINCT by sorting on all columns, which makes duplicates adjacent.
    pub(super) fn plan_distinct(&mut self) -> Result<(), Rejection> {
        let mut keys = Vec::new();
        let mut unsorted_items = Vec::new();
        let select = self.select;
        for (index, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                return reject(
                    "DISTINCT * is not supported across shards",
                    "List the columns explicitly",
                );
            };
            let Some(position) = self.item_position(index) else {
                return reject(
                    "DISTINCT * is not supported across shards",
                    "List the columns explicitly",
                );
            };

            // Reuse the key of a column that ORDER BY already sorts by.
            let order_key = self
                .merge
                .order
                .iter()
                .find(|key| key.position == position)
                .cloned();
            let key = match order_key {
                Some(key) => key,
                None => {
                    let weight = self.add_weight_column(value)?;
                    unsorted_items.push((item, value.span));
                    SortKey {
                        position,
                        weight,
                        descending: false,
                    }
                }
            };
            keys.push(key);
        }

        // The other columns follow the client's order, both in the merge and on the shards.
        let is_new = |key: &&SortKey| {
            !self
                .merge
                .order
                .iter()
                .any(|other| other.position == key.position)
        };
        let new_keys: Vec<SortKey> = keys.iter().filter(is_new).cloned().collect();
        self.merge.order.extend(new_keys);
        self.merge.grouping = Grouping::Sorted(keys);

        let spans: Vec<Range<usize>> = unsorted_items
            .into_iter()
            .map(|(item, span)| match item.alias {
                // Prefer the alias, which is shorter and cannot be confused with another column.
                Some(alias) => self.request.lexed.byte_range(alias, alias + 1),
                None => self.byte_range(span),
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

        let (index, start, end) = match self.query.order.last() {
            None => (self.select.end, " ORDER BY ", " "),
            Some(_) => {
                let last = self
                    .query
                    .order
                    .last()
                    .map_or(0, |order| order.value.span.to);
                let has_direction = ["ASC", "DESC"]
                    .iter()
                    .any(|word| self.names.lexed.token_is(last, word));
                (last + usize::from(has_direction), ", ", "")
            }
        };
        let index = self.request.lexed.byte_range(0, index).end;

        let mut replacement = vec![EditPart::Text(start.to_owned())];
        for (number, span) in spans.iter().enumerate() {
            if number > 0 {
                replacement.push(EditPart::Text(",".to_owned()));
            }
            replacement.push(EditPart::Copy(span.clone()));
            replacement.push(EditPart::Text(" ASC".to_owned()));
        }
        replacement.push(EditPart::Text(end.to_owned()));

        self.edits.push(Edit {
            range: index..index,
            replacement,
        });
    }

    /// Adds the helper columns that an aggregate needs and returns the completed function.
    pub(super) fn add_aggregate_helpers(
        &mut self,
        value: &Expression,
        function: Function,
    ) -> Result<Function, Rejection> {
        Ok(match function {
            Function::Min(_) => Function::Min(self.add_weight_column(value)?),
            Function::Max(_) => Function::Max(self.add_weight_column(value)?),
            Function::Average(..) => {
                let ExpressionKind::Call(call) = &value.kind else {
                    return Ok(function);
                };
                let Some(argument) = call.arguments.first() else {
                    return Ok(function);
                };

                let copy = self.byte_range(argument.span);
                let averages = self.merge.functions.iter();
                let number = averages
                    .filter(|(_, other)| matches!(other, Function::Average(..)))
                    .count();
                let part = |name: &str| {
                    vec![
                        EditPart::Text(format!("{name}(")),
                        EditPart::Copy(copy.clone()),
                        EditPart::Text(")".to_owned()),
                    ]
                };

                let count = self.add_helper_column("AVG_DERIVED_COUNT", number, part("COUNT"));
                let sum = self.add_helper_column("AVG_DERIVED_SUM", number, part("SUM"));
                Function::Average(sum, count)
            }
            other => other,
        })
    }

    pub(super) fn plan_aggregates(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        for (index, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                continue;
            };
            if !has_aggregate(self.names.lexed, value) {
                continue;
            }
            let Some(position) = self.item_position(index) else {
                return reject(
                    "an aggregate between two * items is not supported across shards",
                    "Move it to the start of the select list",
                );
            };
            self.plan_column_merge(value, position)?;
        }
        Ok(())
    }

    /// Records how a column that contains an aggregate is merged.
    pub(super) fn plan_column_merge(
        &mut self,
        value: &'r Expression,
        position: ColumnPosition,
    ) -> Result<(), Rejection> {
        if !has_aggregate(self.names.lexed, value) {
            return Ok(());
        }

        let plain = self
            .mergeable_aggregate(value)
            .filter(|(call, _)| !call.distinct);
        let Some((_, function)) = plain else {
            let Some(formula) = self.translate_expression(value, NameScope::Columns) else {
                return reject(
                    "this expression of aggregates is not supported across shards",
                    "Select the plain aggregates and compute the expression in the application",
                );
            };
            let formula = self.assign_columns(formula)?;
            self.merge.formulas.push((position, formula));
            return Ok(());
        };

        let function = self.add_aggregate_helpers(value, function)?;
        if let Function::Min(Some(weight)) | Function::Max(Some(weight)) = &function {
            // The sort key of the minimum is the minimum sort key, and likewise for the maximum.
            let weight_function = match function {
                Function::Min(_) => Function::Min(None),
                _ => Function::Max(None),
            };
            let weight = weight.position.clone();
            self.merge.functions.push((weight, weight_function));
        }

        self.merge.functions.push((position, function));
        Ok(())
    }

    /// Rewrites `COUNT(DISTINCT x)` and similar aggregates to select `x`, so that the merger
    /// aggregates the values.
    pub(super) fn plan_distinct_aggregates(&mut self) -> Result<(), Rejection> {
        let select = self.select;
        let mut alias_number = 0;
        for (index, item) in select.items.iter().enumerate() {
            let ItemValue::Expression(value) = &item.value else {
                return reject(
                    "* together with a DISTINCT aggregate is not supported across shards",
                    "List the columns explicitly",
                );
            };

            let Some((call, function)) = self
                .mergeable_aggregate(value)
                .filter(|(call, _)| call.distinct)
            else {
                self.plan_column_merge(value, ColumnPosition::Start(index))?;
                continue;
            };

            let argument = &call.arguments[0];
            let function = self.register_distinct_argument(function, argument)?;
            let mut replacement = vec![EditPart::Copy(self.byte_range(argument.span))];
            // Without an alias, the merger must restore the name that the client expects.
            if item.alias.is_none() {
                replacement.push(EditPart::Text(format!(
                    " AS AGGREGATION_DISTINCT_DERIVED_{alias_number}"
                )));
                let name = self.span_text(value.span).into_bytes();
                self.merge.names.push((ColumnPosition::Start(index), name));
                alias_number += 1;
            }

            self.edits.push(Edit {
                range: self.byte_range(value.span),
                replacement,
            });
            self.merge
                .functions
                .push((ColumnPosition::Start(index), function));
        }

        // With split groups, GROUP BY already makes the values distinct.
        if self.splits_groups {
            return Ok(());
        }
        if let Some(first) = select.items.first() {
            let start = self.byte_range(first.span).start;
            self.edits.push(Edit::replace(start..start, "DISTINCT "));
        }

        if !select.group.is_empty() {
            // The shards return individual values instead of groups. The sort order keeps each
            // group together.
            self.edits
                .push(Edit::replace(self.byte_range(select.group_span), ""));
        }
        Ok(())
    }

    /// Extends GROUP BY with the arguments of DISTINCT aggregates. Each group then has one row per
    /// distinct value, with partial results of the other aggregates.
    pub(super) fn split_groups(&mut self) {
        if !self.splits_groups {
            return;
        }
        let end = self.request.lexed.byte_range(0, self.select.end).end;

        let mut replacement = Vec::new();
        for (number, span) in self.distinct_arguments.iter().enumerate() {
            let is_first = number == 0 && self.select.group.is_empty();
            let separator = if is_first { " GROUP BY " } else { ", " };
            replacement.push(EditPart::Text(separator.to_owned()));
            replacement.push(EditPart::Copy(self.byte_range(*span)));
        }
        // Insert the edit first, so that it precedes an ORDER BY added at the same position.
        let edit = Edit {
            range: end..end,
            replacement,
        };
        self.edits.insert(0, edit);
    }

    /// Plans the merge of the groups of GROUP BY, and the order in which they are returned.
    pub(super) fn plan_group_by(&mut self, mode: MergeMode) -> Result<(), Rejection> {
        let select = self.select;
        let query = self.query;
        let mut helper_number = 0;
        let mut keys = Vec::new();
        // A helper column must not change which rows `SELECT DISTINCT` treats as equal.
        let may_add = mode == MergeMode::Grouped || self.splits_groups;
        for group in &select.group {
            keys.push(self.resolve_sort_key(
                group,
                "GROUP_BY_DERIVED",
                &mut helper_number,
                may_add,
                true,
            )?);
        }

        let is_ordered_by_group = query.order.len() == select.group.len()
            && query.order.iter().zip(&select.group).all(|(order, group)| {
                !order.descending
                    && self
                        .span_text(order.value.span)
                        .eq_ignore_ascii_case(&self.span_text(group.value.span))
            });

        // If the shards sort by the group key, the merger can stream one group at a time. Any other
        // order requires it to hold all groups in memory.
        if query.order.is_empty() || is_ordered_by_group {
            if !is_ordered_by_group {
                let spans: Vec<Range<usize>> = select
                    .group
                    .iter()
                    .map(|group| self.byte_range(group.value.span))
                    .collect();
                self.add_order(&spans);
            }
            self.merge.order.clone_from(&keys);
            self.merge.grouping = Grouping::Sorted(keys);
            return Ok(());
        }

        if !may_add {
            return reject(
                "a DISTINCT aggregate across shards requires ORDER BY to match GROUP BY",
                "Order by the GROUP BY columns, or group by the shard key",
            );
        }

        let mut helper_number = 0;
        for order in &query.order {
            let key =
                self.resolve_sort_key(order, "ORDER_BY_DERIVED", &mut helper_number, true, false)?;
            self.merge.order.push(key);
        }
        self.merge.grouping = Grouping::Unsorted(keys);
        Ok(())
    }
}
