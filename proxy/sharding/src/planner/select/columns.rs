//! Resolution of sort keys to result columns, adding helper columns where needed.

use super::{Builder, refuse};
use crate::Rejection;
use crate::constant::Literal;
use crate::lexer::Kind;
use crate::merge::{ColumnPosition, Function, Grouping, SortKey, Weight};
use crate::names::MemberKind;
use crate::rewrite::{Bit, Edit};
use crate::schema::Class;
use crate::syntax::{
    Column, Expression, ExpressionKind, Item, ItemValue, Order, has_aggregate, has_window,
};

impl<'r> Builder<'r, '_, '_> {
    /// Returns the position of a select item, counted from the start, or from the end if a `*`
    /// precedes it.
    pub(super) fn place(&self, item: usize) -> Option<ColumnPosition> {
        let is_all = |item: &Item| matches!(item.value, ItemValue::All(_));
        if !self.select.items[..item].iter().any(is_all) {
            return Some(ColumnPosition::Start(item));
        }
        let rest = &self.select.items[item..];
        // The position is adjusted once the number of helper columns is known.
        (!rest.iter().any(is_all)).then(|| ColumnPosition::End(rest.len() - 1))
    }

    /// Appends a helper column and returns its provisional position, which `finish_derived`
    /// resolves.
    pub(super) fn derive(
        &mut self,
        name: &str,
        number: usize,
        mut value: Vec<Bit>,
    ) -> ColumnPosition {
        value.insert(0, Bit::Text(" , ".to_owned()));
        value.push(Bit::Text(format!(" AS {name}_{number}")));
        self.derived.push(value);
        ColumnPosition::End(usize::MAX - self.derived.len() + 1)
    }

    /// Resolves all provisional positions and adds the helper columns to the statement.
    pub(super) fn finish_derived(&mut self) {
        let count = self.derived.len();
        let fix = |place: &mut ColumnPosition| {
            if let ColumnPosition::End(at) = place {
                *at = if *at > usize::MAX / 2 {
                    count - 1 - (usize::MAX - *at)
                } else {
                    *at + count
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
            fix(&mut key.place);
            key.weight
                .iter_mut()
                .for_each(|weight| fix(&mut weight.place));
        }
        for (place, function) in &mut self.merge.functions {
            fix(place);
            match function {
                Function::Min(weight) | Function::Max(weight) | Function::CountDistinct(weight) => {
                    weight.iter_mut().for_each(|weight| fix(&mut weight.place));
                }
                Function::Average(sum, count) => {
                    fix(sum);
                    fix(count);
                }
                _ => {}
            }
        }
        for (place, formula) in &mut self.merge.formulas {
            fix(place);
            formula.places(&fix);
        }
        if let Some(filter) = &mut self.merge.filter {
            filter.places(&fix);
        }
        self.merge.hidden = count;
        let Some(last) = self.select.items.last() else {
            return;
        };
        let end = self.bytes(last.span).end;
        let with: Vec<Bit> = std::mem::take(&mut self.derived)
            .into_iter()
            .flatten()
            .collect();
        if !with.is_empty() {
            self.edits.push(Edit {
                range: end..end,
                with,
            });
        }
    }

    pub(super) fn class(&self, value: &Expression) -> Option<Class> {
        match &value.kind {
            ExpressionKind::Column(column) => {
                let (member, name) = self.names.column(self.block, column)?;
                Some(self.names.definition(member, &name)?.class.clone())
            }
            ExpressionKind::Call(call) => match self.aggregate(value)? {
                // MIN and MAX compare ENUM and SET values as strings.
                (_, Function::Min(_) | Function::Max(_)) => self
                    .class(call.arguments.first()?)
                    .filter(|class| *class != Class::Listed),
                (_, Function::Concat(_)) => None,
                _ => Some(Class::Double),
            },
            ExpressionKind::Constant(at) => {
                let kind = self.names.lexed.kind(*at)?;
                matches!(kind, Kind::Integer | Kind::Decimal | Kind::Float).then_some(Class::Double)
            }
            ExpressionKind::And(_) | ExpressionKind::Or(_) | ExpressionKind::Compare(..) => {
                Some(Class::Double)
            }
            // Arithmetic yields a number, except for date arithmetic with INTERVAL.
            ExpressionKind::Other(items) => {
                let lexed = self.names.lexed;
                let is_calculated = |pair: &[Expression]| {
                    let at = pair[0].span.to;
                    let is_sign = ["+", "-", "*", "/", "%", "DIV", "MOD"]
                        .iter()
                        .any(|sign| lexed.is(at, sign));
                    is_sign
                        && !lexed.is(pair[0].span.from, "INTERVAL")
                        && !lexed.is(pair[1].span.from, "INTERVAL")
                };
                (items.len() > 1 && items.windows(2).all(is_calculated)).then_some(Class::Double)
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
                self.names.lexed.is_any(call.name, &["MIN", "MAX"])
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
    pub(super) fn weight(&mut self, value: &Expression) -> Result<Option<Weight>, Rejection> {
        let class = self.class(value);
        let is_instant = self.is_timestamp(value);
        let pattern = match class {
            // Local times repeat when daylight saving time ends. The zero value has no Unix time.
            _ if is_instant => "IFNULL(UNIX_TIMESTAMP(#), # + 0)",
            Some(Class::Text {
                is_unpadded: true, ..
            }) => "WEIGHT_STRING(#)",
            // Emulate PAD SPACE: trailing spaces are ignored, and a longer string compares against
            // a space.
            Some(Class::Text { .. }) => "WEIGHT_STRING(CONCAT(RTRIM(#), ' '))",
            // Only the server can determine an expression's collation, and whether it has PAD SPACE.
            None => {
                "WEIGHT_STRING(IF(CONCAT(#) = CONCAT(#, ' '), CONCAT(RTRIM(#), ' '), CONCAT(#)))"
            }
            // ENUM and SET values sort by their position in the definition.
            Some(Class::Listed) => "(# + 0)",
            Some(Class::Other) => {
                let text = self.text(value.span);
                return refuse(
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
        let mut bits = Vec::new();
        for text in pattern.split('#') {
            bits.extend([
                Bit::Text(text.to_owned()),
                Bit::Copy(self.bytes(value.span)),
            ]);
        }
        bits.pop();
        Ok(Some(Weight {
            place: self.derive("WEIGHT_DERIVED", self.derived.len(), bits),
            is_instant,
        }))
    }

    /// Returns the select item to which an ORDER BY or GROUP BY expression refers.
    pub(super) fn item(&self, value: &Expression, is_group: bool) -> Option<usize> {
        let column = match &value.kind {
            ExpressionKind::Column(column) => Some(column),
            _ => None,
        };
        let alias = column
            .filter(|column| column.table.is_none())
            .and_then(|column| {
                let name = self.names.lexed.name(column.name);
                let is_it = |item: &Item| {
                    item.alias
                        .is_some_and(|at| self.names.lexed.name(at).eq_ignore_ascii_case(&name))
                };
                self.select.items.iter().position(is_it)
            });
        let own = column.and_then(|column| self.names.column(self.block, column));
        let by_column = own.as_ref().and_then(|own| {
            self.select.items.iter().position(|item| {
                let other = item
                    .column()
                    .and_then(|column| self.names.column(self.block, column));
                other.as_ref() == Some(own)
            })
        });
        // ORDER BY prefers aliases, whereas GROUP BY prefers table columns.
        let is_column = own
            .as_ref()
            .is_some_and(|(member, name)| self.names.definition(*member, name).is_some());
        let named = if is_group && is_column {
            by_column
        } else {
            alias.or(by_column)
        };
        named.or_else(|| {
            let text = self.text(value.span);
            self.select.items.iter().position(|item| match &item.value {
                ItemValue::Expression(other) => self.text(other.span).eq_ignore_ascii_case(&text),
                ItemValue::All(_) => false,
            })
        })
    }

    /// Returns the position of a column that a `*` in the select list includes.
    pub(super) fn in_star(&self, column: &Column) -> Option<ColumnPosition> {
        let (member, name) = self.names.column(self.block, column)?;
        let qualifier = &self.names.members[member].name;
        let has = |item: &Item| match &item.value {
            ItemValue::All(None) => true,
            ItemValue::All(Some(table)) => self
                .names
                .lexed
                .name(table.name)
                .eq_ignore_ascii_case(qualifier),
            ItemValue::Expression(_) => false,
        };
        let is_known = self
            .names
            .definition(member, &name)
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
            .filter(|it| it.block == self.block)
            .count()
            == 1;
        let is_clear = is_only || table.is_some();
        (is_known && is_clear && self.select.items.iter().any(has))
            .then_some(ColumnPosition::Name(table, name))
    }

    /// Returns the sort key for an ORDER BY or GROUP BY item, adding a helper column if it is not
    /// selected.
    pub(super) fn key(
        &mut self,
        order: &'r Order,
        name: &str,
        number: &mut usize,
        may_add: bool,
        is_group: bool,
    ) -> Result<SortKey, Rejection> {
        let value = &order.value;
        let descending = order.descending;
        if matches!(value.kind, ExpressionKind::Constant(at) if self.names.lexed.parameter(at).is_some())
        {
            return refuse(
                "ORDER BY or GROUP BY a parameter is ambiguous, because some servers treat it \
                 as a column position",
                "Use the column name",
            );
        }
        if let Some(Literal::Integer(position)) = self.request.constants().value(value) {
            let position = usize::try_from(position)
                .ok()
                .and_then(|position| position.checked_sub(1));
            let Some(position) = position else {
                return refuse("invalid column position in ORDER BY or GROUP BY", "");
            };
            let item = self
                .select
                .items
                .get(position)
                .filter(|_| self.place(position) == Some(ColumnPosition::Start(position)));
            let weight = match item.map(|item| &item.value) {
                Some(ItemValue::Expression(value)) => self.weight(value)?,
                _ => None,
            };
            return Ok(SortKey {
                place: ColumnPosition::Start(position),
                weight,
                descending,
            });
        }
        self.check_name(value, is_group)?;
        let item = self.item(value, is_group);
        if let Some((item, place)) = item.and_then(|item| Some((item, self.place(item)?))) {
            let weight = match &self.select.items[item].value {
                ItemValue::Expression(value) => self.weight(value)?,
                ItemValue::All(_) => None,
            };
            return Ok(SortKey {
                place,
                weight,
                descending,
            });
        }
        if let ExpressionKind::Column(column) = &value.kind
            && let Some(place) = self.in_star(column)
        {
            let weight = self.weight(value)?;
            return Ok(SortKey {
                place,
                weight,
                descending,
            });
        }
        if !may_add {
            return refuse(
                format!(
                    "DISTINCT is ordered by {}, which is not selected",
                    self.text(value.span)
                ),
                "Add it to the select list",
            );
        }
        let text = self.text(value.span);
        if let Some((_, key)) = self.added.iter().find(|(added, _)| *added == text) {
            return Ok(SortKey {
                descending,
                ..key.clone()
            });
        }
        self.check_aliases(value)?;
        let place = self.derive(name, *number, vec![Bit::Copy(self.bytes(value.span))]);
        *number += 1;
        if self.merge.grouping != Grouping::None {
            self.merge_column(value, place.clone())?;
        }
        let key = SortKey {
            place,
            weight: self.weight(value)?,
            descending,
        };
        self.added.push((text, key.clone()));
        Ok(key)
    }

    /// Rejects a name that matches several columns, because servers resolve it differently.
    fn check_name(&self, value: &Expression, is_group: bool) -> Result<(), Rejection> {
        let ExpressionKind::Column(column) = &value.kind else {
            return Ok(());
        };
        let name = self.names.lexed.name(column.name);
        let is_called = |item: &&Item| {
            let own = item
                .alias
                .or_else(|| item.column().map(|column| column.name));
            own.is_some_and(|at| self.names.lexed.name(at).eq_ignore_ascii_case(&name))
        };
        let called = self.select.items.iter().filter(is_called);
        let is_unclear = called.count() > 1 || is_group && self.is_two_things(column);
        if column.table.is_none() && is_unclear {
            refuse(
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
    pub(super) fn is_two_things(&self, column: &Column) -> bool {
        let name = self.names.lexed.name(column.name);
        let own = self.names.column(self.block, column);
        let is_column = own
            .as_ref()
            .is_some_and(|(member, name)| self.names.definition(*member, name).is_some());
        let is_other = |item: &Item| {
            let alias = item.alias.map(|at| self.names.lexed.name(at));
            let meant = item
                .column()
                .and_then(|column| self.names.column(self.block, column));
            alias.is_some_and(|alias| alias.eq_ignore_ascii_case(&name)) && meant != own
        };
        column.table.is_none() && is_column && self.select.items.iter().any(is_other)
    }

    /// Rejects an expression that uses a select alias, because a helper column cannot refer to one.
    pub(super) fn check_aliases(&self, value: &Expression) -> Result<(), Rejection> {
        if let ExpressionKind::Column(column) = &value.kind {
            let name = self.names.lexed.name(column.name);
            let is_alias = |item: &Item| {
                item.alias
                    .is_some_and(|at| self.names.lexed.name(at).eq_ignore_ascii_case(&name))
            };
            let own = self.names.column(self.block, column);
            let is_column =
                own.is_some_and(|(member, name)| self.names.definition(member, &name).is_some());
            if column.table.is_none() && !is_column && self.select.items.iter().any(is_alias) {
                return refuse(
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
