//! Rewrites that move conditions and limits into derived tables, where they can reduce fragments.

use super::filters::{MemberColumn, conjuncts};
use super::portable::portable_columns;
use super::{FRAGMENTS_MAX, QueryAnalysis};
use crate::names::{BlockRole, MemberKind};
use crate::rewrite::{Edit, EditPart, RewrittenStatement};
use crate::schema::TypeClass;
use crate::syntax::{
    Column, Expression, ExpressionKind, ItemValue, Query, QueryBody, Select, SelectItem, Span,
};

/// A derived table that is one SELECT without LIMIT and has a single reader.
struct DerivedTable<'s> {
    member: usize,
    block: usize,
    select: &'s Select,
    query: &'s Query,
}

impl<'s> QueryAnalysis<'_, 's> {
    /// Returns an equivalent statement in which one derived table has fewer rows. Each rewrite
    /// moves something inwards, so repeating it terminates.
    pub(super) fn push_down(&self) -> Option<RewrittenStatement> {
        let members = self.names.members.len();
        if members > 2 * FRAGMENTS_MAX {
            return None;
        }

        let mut tables = (0..members)
            .rev()
            .filter_map(|member| self.derived_table(member));
        let edits = tables.find_map(|table| {
            self.move_conditions(&table)
                .or_else(|| self.copy_limit(&table))
        })?;

        let mut written = self.request.start_with_hints();
        let whole_statement = Span {
            from: 0,
            to: self.request.lexed.tokens.len(),
        };
        self.request
            .copy_tokens(whole_statement, edits, &mut written);
        Some(written)
    }

    fn derived_table(&self, member: usize) -> Option<DerivedTable<'s>> {
        if self.request.effects.sets_variables || self.names.repeated_common_table.is_some() {
            return None;
        }

        let lexed = self.request.lexed;
        let block = self.names.derived_block(member)?;
        let inner = &self.names.blocks[block];
        let select = inner.select?;
        let query = inner.query?;

        // A column list, before a common table expression or after an alias, renames the columns.
        let start = query.span.from;
        let has_column_list = if lexed.token_is(start.saturating_sub(2), "AS") {
            lexed.token_is(start.saturating_sub(3), ")")
        } else {
            lexed.token_is(
                query.span.to + 2 + usize::from(lexed.token_is(query.span.to + 1, "AS")),
                "(",
            )
        };
        let is_wrapped = self.trace.queries.iter().any(
            |(outer, _)| matches!(&outer.first, QueryBody::Query(first) if first.span == query.span),
        );

        let is_plain = inner.role == BlockRole::Derived
            && inner.parent.is_none()
            && select.from.is_some()
            && query.limit.is_none()
            && !select.rollup;
        (is_plain && !has_column_list && !is_wrapped).then_some(DerivedTable {
            member,
            block,
            select,
            query,
        })
    }

    /// Returns the select item of a block that certainly yields the column `name`.
    pub(super) fn output_item(&self, block: usize, name: &str) -> Option<&'s SelectItem> {
        let lexed = self.request.lexed;
        let providers: Vec<usize> = self
            .names
            .members_of(block)
            .filter(|&member| self.provides_column(member, name))
            .collect();

        let mut matching = self.names.blocks[block]
            .select?
            .items
            .iter()
            .filter(|item| match item.value {
                ItemValue::Expression(_) => {
                    let title = item.alias.or(item.column().map(|column| column.name));
                    title.is_some_and(|index| lexed.unquoted_name(index).to_lowercase() == name)
                }
                ItemValue::All(table) => providers.iter().any(|&member| {
                    table.is_none_or(|table| {
                        lexed.unquoted_name(table.name).to_lowercase()
                            == self.names.members[member].name
                    })
                }),
            });
        matching.next().filter(|_| matching.next().is_none())
    }

    pub(super) fn provides_column(&self, member: usize, name: &str) -> bool {
        match (
            &self.names.members[member].kind,
            self.names.has_column(member, name),
        ) {
            (MemberKind::Table { columns, .. }, _) => columns
                .and_then(|table| table.column(name))
                .is_some_and(|column| !column.is_invisible),
            (_, Some(is_present)) => is_present,
            // Repeated common table expressions could make this search exponential.
            (_, None) if self.names.repeated_common_table.is_some() => false,
            (_, None) => self
                .names
                .derived_block(member)
                .is_some_and(|block| self.output_item(block, name).is_some()),
        }
    }

    /// Follows a column through derived tables that neither combine nor limit rows, so that join
    /// keys can be read from, and applied to, the table inside.
    pub(super) fn base_column(&self, column: MemberColumn) -> MemberColumn {
        let lexed = self.request.lexed;
        let inner = || {
            let table = self.derived_table(column.0)?;
            let select = table.select;
            if !select.group.is_empty()
                || select.distinct.is_some()
                || select.aggregates_to_one_row(lexed)
                || select.has_windows(table.query)
            {
                return None;
            }

            let item = self.output_item(table.block, &column.1)?;
            match item.value {
                ItemValue::All(_) => Some((self.names.only_member(table.block)?, column.1.clone())),
                ItemValue::Expression(_) => self.resolve_unambiguous(table.block, item.column()?),
            }
        };

        match inner() {
            Some(inner) => self.base_column(inner),
            None => column,
        }
    }

    /// Returns the select item of a derived table to which a column of its reader refers.
    fn referenced_item(&self, table: &DerivedTable<'s>, column: &Column) -> Option<&'s SelectItem> {
        let lexed = self.request.lexed;
        let member = &self.names.members[table.member];
        let name = lexed.unquoted_name(column.name).to_lowercase();

        let is_member_column = match column.table {
            Some(qualifier) => lexed.unquoted_name(qualifier).to_lowercase() == member.name,
            None => self.names.members_of(member.block).all(|other| {
                other == table.member || self.names.has_column(other, &name) == Some(false)
            }),
        };
        self.output_item(table.block, &name)
            .filter(|_| is_member_column)
    }

    /// Returns the text that denotes a column of the reader in the derived table's WHERE clause.
    fn inner_column(&self, table: &DerivedTable<'s>, column: &Column) -> Option<Vec<EditPart>> {
        let lexed = self.request.lexed;
        let item = self.referenced_item(table, column)?;
        let merges_rows = !table.select.group.is_empty() || table.select.distinct.is_some();
        if merges_rows && !self.identifies_group(table, item.column()?) {
            return None;
        }

        match &item.value {
            ItemValue::All(_) => Some(vec![
                EditPart::Copy(lexed.byte_range(item.span.from, item.span.to - 1)),
                EditPart::Copy(lexed.byte_range(column.name, column.name + 1)),
            ]),
            ItemValue::Expression(value) => item.column().map(|_| {
                vec![EditPart::Copy(
                    lexed.byte_range(value.span.from, value.span.to),
                )]
            }),
        }
    }

    /// Returns whether a column has an identical value in all rows of a group. Strings that are
    /// equal under their collation can still differ.
    fn identifies_group(&self, table: &DerivedTable<'s>, column: &Column) -> bool {
        let names = &self.names;
        let definition = names.column_definition(table.block, column);
        let is_exact = definition.is_some_and(|column| {
            matches!(
                column.class,
                TypeClass::Integer { .. } | TypeClass::Decimal(_) | TypeClass::Time { .. }
            )
        });
        let is_grouped = table.select.group.iter().any(|group| {
            matches!(&group.value.kind, ExpressionKind::Column(other) if names.resolve_column(table.block, other) == names.resolve_column(table.block, column))
        });

        is_exact && (is_grouped || table.select.group.is_empty())
    }

    /// Translates a condition of the reader, if it uses only plain columns of the derived table.
    fn inner_condition(
        &self,
        table: &DerivedTable<'s>,
        condition: &Expression,
    ) -> Option<Vec<EditPart>> {
        let lexed = self.request.lexed;
        let mut columns =
            portable_columns(lexed, condition, &[]).filter(|columns| !columns.is_empty())?;
        columns.sort_by_key(|column| column.name);

        let mut rest = lexed.byte_range(condition.span.from, condition.span.to);
        let mut bits = vec![EditPart::Text(" AND (".to_owned())];
        for column in columns {
            let range = lexed.byte_range(
                column.database.or(column.table).unwrap_or(column.name),
                column.name + 1,
            );
            bits.extend([
                EditPart::Copy(rest.start..range.start),
                EditPart::Text(" ".to_owned()),
            ]);
            bits.extend(self.inner_column(table, column)?);
            bits.push(EditPart::Text(" ".to_owned()));
            rest.start = range.end;
        }

        bits.extend([EditPart::Copy(rest), EditPart::Text(")".to_owned())]);
        Some(bits)
    }

    /// Returns the edits that move conditions of the reader's WHERE clause into a derived table.
    fn move_conditions(&self, table: &DerivedTable<'s>) -> Option<Vec<Edit>> {
        let lexed = self.request.lexed;
        let reader = &self.names.blocks[self.names.members[table.member].block];
        // Filtering earlier must not change the result, as it could below an outer join, a window
        // or an aggregate over all rows.
        if self.names.members[table.member].nullable
            || reader.parent.is_some()
            || table.select.has_windows(table.query)
            || table.select.aggregates_to_one_row(lexed)
        {
            return None;
        }

        // Each moved condition is replaced by TRUE in the reader.
        let mut edits = Vec::new();
        let mut moved_parts = Vec::new();
        for condition in conjuncts(reader.select?.condition.as_ref()?) {
            if let Some(inner_parts) = self.inner_condition(table, condition) {
                edits.push(Edit::replace(
                    lexed.byte_range(condition.span.from, condition.span.to),
                    " TRUE ",
                ));
                moved_parts.extend(inner_parts);
            }
        }

        if moved_parts.is_empty() {
            return None;
        }

        // Append the conditions to the derived table's WHERE clause, or give it one.
        let (end, opening) = match &table.select.condition {
            Some(existing) => {
                let range = lexed.byte_range(existing.span.from, existing.span.to);
                edits.push(Edit::replace(range.start..range.start, "("));
                (range.end, ")")
            }
            None => (
                lexed.byte_range(0, table.select.condition_position).end,
                " WHERE TRUE",
            ),
        };
        moved_parts.insert(0, EditPart::Text(opening.to_owned()));
        edits.push(Edit {
            range: end..end,
            replacement: moved_parts,
        });
        Some(edits)
    }

    /// Returns the edit that gives a derived table the order and limit of a reader that only
    /// selects a page of its rows.
    fn copy_limit(&self, table: &DerivedTable<'s>) -> Option<Vec<Edit>> {
        let lexed = self.request.lexed;
        let block = self.names.members[table.member].block;
        let reader = &self.names.blocks[block];
        let (offset, count) = self.row_window(block)?;
        // The derived table must be the reader's only table.
        self.names.only_member(block)?;

        let order = &reader.query?.order;
        let has_filter = reader.select?.condition.as_ref().is_some_and(|condition| {
            portable_columns(lexed, condition, &[]).is_none_or(|columns| !columns.is_empty())
        });
        let has_two_orders = !order.is_empty() && !table.query.order.is_empty();
        // With a LIMIT, a server stores the derived table and rounds its quotients.
        if has_filter || has_two_orders || self.has_hidden_digits(table.query) {
            return None;
        }

        // Each sort key must be a column of the derived table.
        let mut replacement = Vec::new();
        for key in order {
            let column = self.sorted_column(block, &key.value)?;
            self.referenced_item(table, &column)?;
            replacement.push(EditPart::Text(
                if replacement.is_empty() {
                    " ORDER BY "
                } else {
                    ", "
                }
                .to_owned(),
            ));
            replacement.push(EditPart::Copy(
                lexed.byte_range(column.name, column.name + 1),
            ));
            replacement.extend(key.descending.then(|| EditPart::Text(" DESC".to_owned())));
        }

        // The reader still applies its offset, so the derived table also returns the skipped rows.
        replacement.push(EditPart::Text(format!(
            " LIMIT {}",
            offset.saturating_add(count)
        )));

        let end = lexed.byte_range(0, table.query.limit_position).end;
        Some(vec![Edit {
            range: end..end,
            replacement,
        }])
    }
}
