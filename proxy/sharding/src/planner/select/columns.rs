//! Resolution of sort keys to result columns, adding helper columns where needed.

use super::{MergeBuilder, reject};
use crate::Rejection;
use crate::constant::Literal;
use crate::lexer::TokenKind;
use crate::merge::{ColumnPosition, Function, Grouping, SortKey, Weight};
use crate::names::MemberKind;
use crate::rewrite::{Edit, EditPart};
use crate::schema::TypeClass;
use crate::syntax::{
    Column, Expression, ExpressionKind, ItemValue, OrderItem, SelectItem, has_aggregate, has_window,
};

impl<'r> MergeBuilder<'r, '_, '_> {
    /// Returns the position of a select item, counted from the start, or from the end if a `*`
    /// precedes it.
    pub(super) fn item_position(&self, item: usize) -> Option<ColumnPosition> {
        let is_all = |item: &SelectItem| matches!(item.value, ItemValue::All(_));
        if !self.select.items[..item].iter().any(is_all) {
            return Some(ColumnPosition::Start(item));
        }
        let rest = &self.select.items[item..];
        // The position is adjusted once the number of helper columns is known.
        (!rest.iter().any(is_all)).then(|| ColumnPosition::End(rest.len() - 1))
    }

    /// Appends a helper column and returns its provisional position, which `finish_helper_columns`
    /// resolves.
    pub(super) fn add_helper_column(
        &mut self,
        name: &str,
        number: usize,
        mut value: Vec<EditPart>,
    ) -> ColumnPosition {
        value.insert(0, EditPart::Text(" , ".to_owned()));
        value.push(EditPart::Text(format!(" AS {name}_{number}")));
        self.helper_columns.push(value);
        ColumnPosition::End(usize::MAX - self.helper_columns.len() + 1)
    }

    /// Resolves all provisional positions and adds the helper columns to the statement.
    pub(super) fn finish_helper_columns(&mut self) {
        // `End(n)` counts from the last column. The helper column with index i has the provisional
        // position `usize::MAX - i`, while a select item moves away from the end by all helpers.
        let helper_count = self.helper_columns.len();
        let resolve = |position: &mut ColumnPosition| {
            if let ColumnPosition::End(index) = position {
                *index = if *index > usize::MAX / 2 {
                    helper_count - 1 - (usize::MAX - *index)
                } else {
                    *index + helper_count
                };
            }
        };

        let keys = self
            .merge
            .order
            .iter_mut()
            .chain(match &mut self.merge.grouping {
                Grouping::Sorted(keys) | Grouping::Unsorted(keys) => keys.iter_mut(),
                Grouping::None | Grouping::All => [].iter_mut(),
            });
        for key in keys {
            resolve(&mut key.position);
            key.weight
                .iter_mut()
                .for_each(|weight| resolve(&mut weight.position));
        }

        for (position, function) in &mut self.merge.functions {
            resolve(position);
            match function {
                Function::Min(weight) | Function::Max(weight) | Function::CountDistinct(weight) => {
                    weight
                        .iter_mut()
                        .for_each(|weight| resolve(&mut weight.position));
                }
                Function::Average(sum, count) => {
                    resolve(sum);
                    resolve(count);
                }
                _ => {}
            }
        }

        for (position, formula) in &mut self.merge.formulas {
            resolve(position);
            formula.visit_positions(&resolve);
        }
        if let Some(filter) = &mut self.merge.filter {
            filter.visit_positions(&resolve);
        }

        // Append the helper columns to the select list. The client does not see them.
        self.merge.hidden = helper_count;
        let Some(last_item) = self.select.items.last() else {
            return;
        };
        let end = self.byte_range(last_item.span).end;
        let replacement: Vec<EditPart> = std::mem::take(&mut self.helper_columns)
            .into_iter()
            .flatten()
            .collect();
        if !replacement.is_empty() {
            self.edits.push(Edit {
                range: end..end,
                replacement,
            });
        }
    }

    /// Returns the type class that determines how an expression is sorted, or `None` if it is
    /// unknown. `Double` stands for any computed number.
    pub(super) fn value_class(&self, value: &Expression) -> Option<TypeClass> {
        match &value.kind {
            ExpressionKind::Column(column) => {
                let (member, name) = self.names.resolve_column(self.block, column)?;
                Some(
                    self.names
                        .member_column_definition(member, &name)?
                        .class
                        .clone(),
                )
            }

            ExpressionKind::Call(call) => match self.mergeable_aggregate(value)? {
                // MIN and MAX compare ENUM and SET values as strings.
                (_, Function::Min(_) | Function::Max(_)) => self
                    .value_class(call.arguments.first()?)
                    .filter(|class| *class != TypeClass::Listed),
                (_, Function::Concat(_)) => None,
                _ => Some(TypeClass::Double),
            },

            ExpressionKind::Constant(index) => {
                let kind = self.names.lexed.kind(*index)?;
                matches!(
                    kind,
                    TokenKind::Integer | TokenKind::Decimal | TokenKind::Float
                )
                .then_some(TypeClass::Double)
            }
            ExpressionKind::And(_) | ExpressionKind::Or(_) | ExpressionKind::Compare(..) => {
                Some(TypeClass::Double)
            }

            // Arithmetic yields a number, except for date arithmetic with INTERVAL.
            ExpressionKind::Other(items) => {
                let lexed = self.names.lexed;
                let is_calculated = |pair: &[Expression]| {
                    let index = pair[0].span.to;
                    let is_sign = ["+", "-", "*", "/", "%", "DIV", "MOD"]
                        .iter()
                        .any(|sign| lexed.token_is(index, sign));
                    is_sign
                        && !lexed.token_is(pair[0].span.from, "INTERVAL")
                        && !lexed.token_is(pair[1].span.from, "INTERVAL")
                };
                (items.len() > 1 && items.windows(2).all(is_calculated))
                    .then_some(TypeClass::Double)
            }
            _ => None,
        }
    }

    /// Returns whether a value is a TIMESTAMP column, or its minimum or maximum.
    fn is_timestamp(&self, value: &Expression) -> bool {
        match &value.kind {
            ExpressionKind::Column(column) => self
                .names
                .column_definition(self.block, column)
                .is_some_and(|column| column.is_timestamp()),
            ExpressionKind::Call(call) => {
                self.names.lexed.token_is_any(call.name, &["MIN", "MAX"])
                    && call
                        .arguments
                        .first()
                        .is_some_and(|argument| self.is_timestamp(argument))
            }
            _ => false,
        }
    }

    /// Adds a helper column with the collation sort key of a string, which only a server can
    /// compute.
    pub(super) fn add_weight_column(
        &mut self,
        value: &Expression,
    ) -> Result<Option<Weight>, Rejection> {
        let class = self.value_class(value);
        let is_instant = self.is_timestamp(value);

        // In the pattern, `#` stands for the expression.
        let pattern = match class {
            // Local times repeat when daylight saving time ends. The zero value has no Unix time.
            _ if is_instant => "IFNULL(UNIX_TIMESTAMP(#), # + 0)",
            Some(TypeClass::Text {
                is_unpadded: true, ..
            }) => "WEIGHT_STRING(#)",
            // Emulate PAD SPACE: trailing spaces are ignored, and a longer string compares against
            // a space.
            Some(TypeClass::Text { .. }) => "WEIGHT_STRING(CONCAT(RTRIM(#), ' '))",
            // Only the server can determine an expression's collation, and whether it has PAD
            // SPACE.
            None => {
                "WEIGHT_STRING(IF(CONCAT(#) = CONCAT(#, ' '), CONCAT(RTRIM(#), ' '), CONCAT(#)))"
            }
            // ENUM and SET values sort by their position in the definition.
            Some(TypeClass::Listed) => "(# + 0)",
            Some(TypeClass::Other) => {
                let text = self.span_text(value.span);
                return reject(
                    format!(
                        "cannot order by {text} across shards, because its type has a special order"
                    ),
                    "Order by a number, string or time value",
                );
            }
            Some(_) => return Ok(None),
        };

        // The sort key is the same for all rows of a group, but ONLY_FULL_GROUP_BY requires an
        // aggregate around it.
        let is_grouped = self.splits_groups || !self.select.group.is_empty() && !self.drops_group;
        let pattern = if is_grouped && !has_aggregate(self.names.lexed, value) && !has_window(value)
        {
            format!("MAX({pattern})")
        } else {
            pattern.to_owned()
        };

        let mut edit_parts = Vec::new();
        for text in pattern.split('#') {
            edit_parts.extend([
                EditPart::Text(text.to_owned()),
                EditPart::Copy(self.byte_range(value.span)),
            ]);
        }
        // The last piece of the pattern is not followed by the expression.
        edit_parts.pop();
        Ok(Some(Weight {
            position: self.add_helper_column(
                "WEIGHT_DERIVED",
                self.helper_columns.len(),
                edit_parts,
            ),
            is_instant,
        }))
    }

    /// Returns the select item to which an ORDER BY or GROUP BY expression refers.
    pub(super) fn find_select_item(&self, value: &Expression, is_group: bool) -> Option<usize> {
        let column = match &value.kind {
            ExpressionKind::Column(column) => Some(column),
            _ => None,
        };
        let by_alias = column
            .filter(|column| column.table.is_none())
            .and_then(|column| {
                let name = self.names.lexed.unquoted_name(column.name);
                let has_alias = |item: &SelectItem| {
                    item.alias.is_some_and(|index| {
                        self.names
                            .lexed
                            .unquoted_name(index)
                            .eq_ignore_ascii_case(&name)
                    })
                };
                self.select.items.iter().position(has_alias)
            });

        let resolved = column.and_then(|column| self.names.resolve_column(self.block, column));
        let by_column = resolved.as_ref().and_then(|resolved| {
            self.select.items.iter().position(|item| {
                let other = item
                    .column()
                    .and_then(|column| self.names.resolve_column(self.block, column));
                other.as_ref() == Some(resolved)
            })
        });

        // ORDER BY prefers aliases, whereas GROUP BY prefers table columns.
        let is_column = resolved.as_ref().is_some_and(|(member, name)| {
            self.names.member_column_definition(*member, name).is_some()
        });
        let by_name = if is_group && is_column {
            by_column
        } else {
            by_alias.or(by_column)
        };
        // Any other expression matches a select item with the same text.
        by_name.or_else(|| {
            let text = self.span_text(value.span);
            self.select.items.iter().position(|item| match &item.value {
                ItemValue::Expression(other) => {
                    self.span_text(other.span).eq_ignore_ascii_case(&text)
                }
                ItemValue::All(_) => false,
            })
        })
    }

    /// Returns the position of a column that a `*` in the select list includes.
    pub(super) fn position_in_star(&self, column: &Column) -> Option<ColumnPosition> {
        let (member, name) = self.names.resolve_column(self.block, column)?;
        let qualifier = &self.names.members[member].name;
        let includes_column = |item: &SelectItem| match &item.value {
            ItemValue::All(None) => true,
            ItemValue::All(Some(table)) => self
                .names
                .lexed
                .unquoted_name(table.name)
                .eq_ignore_ascii_case(qualifier),
            ItemValue::Expression(_) => false,
        };

        let is_known = self
            .names
            .member_column_definition(member, &name)
            .is_none_or(|column| !column.is_invisible);
        // A table without an alias has a different name in each shard, so it cannot identify the
        // column.
        let has_alias = !matches!(
            self.names.members[member].kind,
            MemberKind::Table {
                has_alias: false,
                ..
            }
        );
        let table = (has_alias && self.names.members.len() > 1).then(|| qualifier.clone());

        let is_only = self
            .names
            .members
            .iter()
            .filter(|member| member.block == self.block)
            .count()
            == 1;
        let is_unambiguous = is_only || table.is_some();
        (is_known && is_unambiguous && self.select.items.iter().any(includes_column))
            .then_some(ColumnPosition::Name(table, name))
    }

    /// Returns the sort key for an ORDER BY or GROUP BY item, adding a helper column if it is not
    /// selected.
    ///
    /// A helper column is named after `helper_name` and `helper_number`, which is then incremented.
    /// Unless `may_add` is set, the item must be selected. `is_group` is true for GROUP BY.
    pub(super) fn resolve_sort_key(
        &mut self,
        order: &'r OrderItem,
        helper_name: &str,
        helper_number: &mut usize,
        may_add: bool,
        is_group: bool,
    ) -> Result<SortKey, Rejection> {
        let value = &order.value;
        let descending = order.descending;
        if matches!(value.kind, ExpressionKind::Constant(index) if self.names.lexed.parameter_index(index).is_some())
        {
            return reject(
                "ORDER BY or GROUP BY a parameter is ambiguous, because some servers treat it \
                 as a column position",
                "Use the column name",
            );
        }

        // An integer is a column position, as in `ORDER BY 2`.
        if let Some(Literal::Integer(position)) = self.request.constants().value(value) {
            return self.sort_key_at_position(position, descending);
        }

        // The key may be a select item, or one of the columns of a `*`.
        self.check_unambiguous_name(value, is_group)?;
        let item = self.find_select_item(value, is_group);
        if let Some((item, position)) =
            item.and_then(|item| Some((item, self.item_position(item)?)))
        {
            let weight = match &self.select.items[item].value {
                ItemValue::Expression(value) => self.add_weight_column(value)?,
                ItemValue::All(_) => None,
            };
            return Ok(SortKey {
                position,
                weight,
                descending,
            });
        }

        if let ExpressionKind::Column(column) = &value.kind
            && let Some(position) = self.position_in_star(column)
        {
            let weight = self.add_weight_column(value)?;
            return Ok(SortKey {
                position,
                weight,
                descending,
            });
        }

        if !may_add {
            return reject(
                format!(
                    "DISTINCT is ordered by {}, which is not selected",
                    self.span_text(value.span)
                ),
                "Add it to the select list",
            );
        }

        // Otherwise it needs a helper column, which an earlier key may already have added.
        let text = self.span_text(value.span);
        if let Some((_, key)) = self
            .helper_sort_keys
            .iter()
            .find(|(added, _)| *added == text)
        {
            return Ok(SortKey {
                descending,
                ..key.clone()
            });
        }

        self.check_aliases(value)?;
        let position = self.add_helper_column(
            helper_name,
            *helper_number,
            vec![EditPart::Copy(self.byte_range(value.span))],
        );
        *helper_number += 1;
        if self.merge.grouping != Grouping::None {
            self.plan_column_merge(value, position.clone())?;
        }
        let key = SortKey {
            position,
            weight: self.add_weight_column(value)?,
            descending,
        };
        self.helper_sort_keys.push((text, key.clone()));
        Ok(key)
    }

    /// Returns the sort key for an item such as `ORDER BY 2`, whose position starts at 1.
    fn sort_key_at_position(
        &mut self,
        position: i128,
        descending: bool,
    ) -> Result<SortKey, Rejection> {
        let position = usize::try_from(position)
            .ok()
            .and_then(|position| position.checked_sub(1));
        let Some(position) = position else {
            return reject("invalid column position in ORDER BY or GROUP BY", "");
        };

        // After a `*`, the position no longer identifies a select item.
        let item = self
            .select
            .items
            .get(position)
            .filter(|_| self.item_position(position) == Some(ColumnPosition::Start(position)));
        let weight = match item.map(|item| &item.value) {
            Some(ItemValue::Expression(value)) => self.add_weight_column(value)?,
            _ => None,
        };
        Ok(SortKey {
            position: ColumnPosition::Start(position),
            weight,
            descending,
        })
    }

    /// Rejects a name that matches several columns, because servers resolve it differently.
    fn check_unambiguous_name(&self, value: &Expression, is_group: bool) -> Result<(), Rejection> {
        let ExpressionKind::Column(column) = &value.kind else {
            return Ok(());
        };
        let name = self.names.lexed.unquoted_name(column.name);

        let has_name = |item: &&SelectItem| {
            let resolved = item
                .alias
                .or_else(|| item.column().map(|column| column.name));
            resolved.is_some_and(|index| {
                self.names
                    .lexed
                    .unquoted_name(index)
                    .eq_ignore_ascii_case(&name)
            })
        };

        let matching_items = self.select.items.iter().filter(has_name);
        let is_ambiguous =
            matching_items.count() > 1 || is_group && self.is_column_and_alias(column);
        if column.table.is_none() && is_ambiguous {
            reject(
                format!(
                    "several columns are called {name}, so the sort order across shards is ambiguous"
                ),
                "Give them distinct aliases, or order by column position",
            )
        } else {
            Ok(())
        }
    }

    /// Returns whether a name is both a table column and the alias of a different expression.
    pub(super) fn is_column_and_alias(&self, column: &Column) -> bool {
        let name = self.names.lexed.unquoted_name(column.name);
        let resolved = self.names.resolve_column(self.block, column);
        let is_column = resolved.as_ref().is_some_and(|(member, name)| {
            self.names.member_column_definition(*member, name).is_some()
        });

        let shadows_column = |item: &SelectItem| {
            let alias = item
                .alias
                .map(|index| self.names.lexed.unquoted_name(index));
            let aliased = item
                .column()
                .and_then(|column| self.names.resolve_column(self.block, column));
            alias.is_some_and(|alias| alias.eq_ignore_ascii_case(&name)) && aliased != resolved
        };
        column.table.is_none() && is_column && self.select.items.iter().any(shadows_column)
    }

    /// Rejects an expression that uses a select alias, because a helper column cannot refer to one.
    pub(super) fn check_aliases(&self, value: &Expression) -> Result<(), Rejection> {
        if let ExpressionKind::Column(column) = &value.kind {
            let name = self.names.lexed.unquoted_name(column.name);
            let is_alias = |item: &SelectItem| {
                item.alias.is_some_and(|index| {
                    self.names
                        .lexed
                        .unquoted_name(index)
                        .eq_ignore_ascii_case(&name)
                })
            };
            let resolved = self.names.resolve_column(self.block, column);
            let is_column = resolved.is_some_and(|(member, name)| {
                self.names.member_column_definition(member, &name).is_some()
            });

            if column.table.is_none() && !is_column && self.select.items.iter().any(is_alias) {
                return reject(
                    format!("the sort order uses the alias {name} inside an expression"),
                    "Add that expression to the select list and order by it",
                );
            }
        }
        value
            .children()
            .try_for_each(|child| self.check_aliases(child))
    }
}
