//! Encryption of the values in INSERT and UPDATE. Each value is written to all stored columns.

use std::sync::Arc;

use super::analysis::ProtectionAnalysis;
use super::rules::{ColumnRule, StoredColumn, is_same_name};
use super::scope::{Clause, Relation};
use super::written_masks::WriteKind;
use crate::Rejection;
use crate::rewrite::{EditPart, quote_identifier};
use crate::syntax::{
    Column, Delete, Expression, ExpressionKind, Insert, InsertRows, RowFilter, TokenIndex, Update,
};

/// The rule of each column of an INSERT, if the column is encrypted.
type TargetRules = Vec<Option<Arc<ColumnRule>>>;

fn stored_names(rule: &ColumnRule) -> String {
    let names: Vec<String> = rule
        .stored_columns()
        .map(|stored| quote_identifier(&stored.name))
        .collect();
    names.join(", ")
}

impl ProtectionAnalysis<'_> {
    /// Analyses an INSERT, and rewrites it to store ciphertexts in place of its encrypted columns.
    pub(super) fn analyze_insert(&mut self, insert: &Insert) -> Result<(), Rejection> {
        // The query cannot refer to the target table, so it is analysed first.
        if let InsertRows::Query(query) = &insert.rows {
            self.analyze_query(query)?
                .require_unprotected("copied by INSERT .. SELECT")?;
        }

        self.analyze_source(&insert.target)?;
        self.innermost_scope().clause = Clause::Values;

        self.check_inserted_masks(insert)?;

        let rows_end = match &insert.rows {
            InsertRows::Set(assignments) => {
                self.analyze_assignments(assignments, None, Some(insert))?;
                assignments.last().map(|(_, value)| value.span.to)
            }
            InsertRows::Values(rows) => {
                if rows.iter().any(|(_, values)| !values.is_empty()) {
                    let targets = self.rewrite_column_list(insert)?;
                    for (index, (_, values)) in rows.iter().enumerate() {
                        self.encrypt_row(&targets, values, index + 1)?;
                    }
                }
                rows.last().map(|(span, _)| span.to)
            }
            InsertRows::Query(_) => {
                if let Some(rule) = self.rewrite_column_list(insert)?.iter().flatten().next() {
                    return Err(
                        rule.reject("filled by INSERT .. SELECT", "Insert the rows with VALUES")
                    );
                }
                self.check_update_after_query(&insert.update)?;
                None
            }
        };

        // In MySQL, `AS name` after the rows lets ON DUPLICATE KEY UPDATE refer to the new values.
        let row_alias = rows_end
            .filter(|&index| self.lexed.token_is(index, "AS"))
            .map(|index| index + 1);
        self.analyze_assignments(&insert.update, row_alias, None)?;
        self.analyze_returning(insert.returning.as_deref())
    }

    /// Checks ON DUPLICATE KEY UPDATE after a query. It can read the query's tables, which are no
    /// longer in scope.
    fn check_update_after_query(
        &self,
        assignments: &[(Column, Expression)],
    ) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let may_be_protected = |&index: &TokenIndex| {
            let is_new_value =
                lexed.follows(index, &["("]) && lexed.follows(index - 1, &["VALUES"]);
            lexed.is_identifier(index)
                && !is_new_value
                && self
                    .protected_names
                    .contains(&lexed.unquoted_name(index).to_lowercase())
        };

        let mut tokens = assignments
            .iter()
            .flat_map(|(_, value)| value.span.from..value.span.to);
        tokens
            .find(may_be_protected)
            .map_or(Ok(()), |index| Err(self.unanalysed_error(index)))
    }

    pub(super) fn analyze_update(&mut self, update: &Update) -> Result<(), Rejection> {
        self.analyze_source(&update.source)?;
        self.analyze_filter(&update.filter)?;

        self.innermost_scope().clause = Clause::Values;
        self.analyze_assignments(&update.set, None, None)
    }

    pub(super) fn analyze_delete(&mut self, delete: &Delete) -> Result<(), Rejection> {
        self.mark_visited(delete.targets.iter().map(|table| table.name));
        self.analyze_source(&delete.source)?;
        self.analyze_filter(&delete.filter)?;
        self.analyze_returning(delete.returning.as_deref())
    }

    fn analyze_filter(&mut self, filter: &RowFilter) -> Result<(), Rejection> {
        self.analyze_expressions(&filter.condition)?;
        self.analyze_order(&filter.order)
    }

    /// Rejects protected columns in RETURNING, because a failed decryption could not undo the
    /// write.
    fn analyze_returning(&mut self, values: Option<&[Expression]>) -> Result<(), Rejection> {
        let Some(values) = values else {
            return Ok(());
        };
        let lexed = self.lexed;
        let has_wildcard = (0..lexed.tokens.len())
            .any(|index| lexed.token_is(index, "*") && lexed.follows(index, &["RETURNING", ","]));

        let edit_count = self.edits.len();
        self.analyze_expressions(values)?;
        let is_affected = has_wildcard || self.edits.len() > edit_count;
        match self
            .innermost_scope()
            .relations
            .iter()
            .find_map(Relation::first_rule)
        {
            Some(rule) if is_affected => {
                Err(rule.reject("used in RETURNING", "List only the other columns"))
            }
            _ => Ok(()),
        }
    }

    /// Writes the stored columns into the column list of an INSERT.
    fn rewrite_column_list(&mut self, insert: &Insert) -> Result<TargetRules, Rejection> {
        let Some(names) = &insert.columns else {
            return self.add_column_list();
        };
        // A server treats an empty list like a missing one.
        if names.is_empty()
            && let Some(rule) = self
                .innermost_scope()
                .relations
                .iter()
                .find_map(Relation::first_rule)
        {
            return Err(rule.reject("inserted with an empty column list", "List the columns"));
        }

        let mut targets = Vec::new();
        for &name in names {
            let reference = self.resolve_reference(Column {
                database: None,
                table: None,
                name,
            })?;
            let rule = reference
                .map(|reference| reference.rule)
                .filter(|rule| rule.encryption.is_some());
            if let Some(rule) = &rule {
                self.replace_token(name, vec![EditPart::Text(stored_names(rule))]);
            }
            targets.push(rule);
        }

        Ok(targets)
    }

    fn add_column_list(&mut self) -> Result<TargetRules, Rejection> {
        let target = self
            .innermost_scope()
            .relations
            .first()
            .cloned()
            .unwrap_or_default();
        let table = target.table.filter(|table| table.has_encryption());
        let Some((table, table_token)) = table.zip(target.qualifier) else {
            return Ok(Vec::new());
        };
        if target.fields.is_partial {
            return Err(self.missing_table_error(&table.name));
        }

        let mut names = Vec::new();
        let mut targets = Vec::new();
        for field in target.fields.known {
            let rule = field.rule.filter(|rule| rule.encryption.is_some());
            names.push(
                rule.as_deref()
                    .map_or_else(|| quote_identifier(&field.name), stored_names),
            );
            targets.push(rule);
        }

        self.append_to_token(table_token, format!(" ({})", names.join(", ")));
        Ok(targets)
    }

    fn encrypt_row(
        &mut self,
        targets: &TargetRules,
        values: &[Expression],
        row_number: usize,
    ) -> Result<(), Rejection> {
        if !targets.is_empty() && targets.len() != values.len() {
            let text = format!("Column count doesn't match value count at row {row_number}");
            return Err(Rejection::new(1136, b"21S01", text, ""));
        }

        for (index, value) in values.iter().enumerate() {
            let Some(Some(rule)) = targets.get(index) else {
                self.analyze_expression(value)?;
                continue;
            };

            let mut list = Vec::new();
            for stored in rule.stored_columns() {
                list.extend([
                    self.written_value(rule, stored, value)?,
                    EditPart::Text(", ".to_owned()),
                ]);
            }
            list.pop();
            self.replace_span(value.span, list);
        }

        Ok(())
    }

    /// Analyses assignments. `row_alias` is the name of the new row in ON DUPLICATE KEY UPDATE.
    /// `insert` is given if the assignments define a new row.
    fn analyze_assignments(
        &mut self,
        assignments: &[(Column, Expression)],
        row_alias: Option<TokenIndex>,
        insert: Option<&Insert>,
    ) -> Result<(), Rejection> {
        for (column, value) in assignments {
            let Some(target) = self.resolve_reference(*column)? else {
                self.analyze_expression(value)?;
                continue;
            };
            if target.stored_in.is_none() {
                return Err(target
                    .rule
                    .reject("updated through a derived table", "Update its table"));
            }

            let copied = self.self_assignment_token(*column, value, row_alias);
            if copied.is_some() {
                self.mark_visited(value.span.from..value.span.to);
            } else {
                let kind = insert.map_or(WriteKind::MayOverwrite, |insert| {
                    self.insert_kind(insert, &target.rule.name)
                });
                self.check_written_mask(&target.rule, value, kind)?;
            }
            if target.rule.encryption.is_some() {
                self.rewrite_encrypted_assignment(&target.rule, *column, value, copied)?;
            } else if copied.is_none() {
                self.analyze_expression(value)?;
            }
        }

        Ok(())
    }

    /// Returns the column's token in a value such as `c`, `VALUES(c)` or `new.c` that is assigned
    /// to `c`. Such a value is already in its stored form.
    fn self_assignment_token(
        &self,
        target: Column,
        value: &Expression,
        row_alias: Option<TokenIndex>,
    ) -> Option<TokenIndex> {
        let source = match &value.kind {
            ExpressionKind::Call(call)
                if self
                    .lexed
                    .token_is_any(value.span.from, &["VALUES", "VALUE"])
                    && call.name == value.span.from =>
            {
                let [argument] = &call.arguments[..] else {
                    return None;
                };
                self.bare_column(argument)?
            }
            _ => self.bare_column(value)?,
        };

        let name = |token: Option<TokenIndex>| token.map(|index| self.lexed.unquoted_name(index));
        let is_same_table = name(source.table) == name(target.table)
            || row_alias.is_some() && name(source.table) == name(row_alias);
        let is_same = is_same_table
            && is_same_name(
                &self.lexed.unquoted_name(source.name),
                &self.lexed.unquoted_name(target.name),
            );
        is_same.then_some(source.name)
    }

    /// Replaces an assignment with one for each stored column.
    fn rewrite_encrypted_assignment(
        &mut self,
        rule: &ColumnRule,
        column: Column,
        value: &Expression,
        copied: Option<TokenIndex>,
    ) -> Result<(), Rejection> {
        let mut list = Vec::new();

        for stored in rule.stored_columns() {
            let name = quote_identifier(&stored.name);
            if list.is_empty() {
                self.replace_token(column.name, vec![EditPart::Text(name.clone())]);
            } else {
                let qualifier = self
                    .lexed
                    .byte_range(column.table.unwrap_or(column.name), column.name);
                list.extend([
                    EditPart::Text(", ".to_owned()),
                    EditPart::Copy(qualifier),
                    EditPart::Text(format!("{name} = ")),
                ]);
            }

            match copied {
                Some(index) => list.extend([
                    EditPart::Copy(self.lexed.byte_range(value.span.from, index)),
                    EditPart::Text(name),
                    EditPart::Copy(self.lexed.byte_range(index + 1, value.span.to)),
                ]),
                None => list.push(self.written_value(rule, stored, value)?),
            }
        }

        self.replace_span(value.span, list);
        Ok(())
    }

    fn written_value(
        &self,
        rule: &ColumnRule,
        stored: &StoredColumn,
        value: &Expression,
    ) -> Result<EditPart, Rejection> {
        if self.lexed.token_is(value.span.from, "DEFAULT") && value.span.to == value.span.from + 1 {
            return Ok(self.copy_token(value.span.from));
        }
        let ciphertext = self.encrypt_constant(rule, stored, value)?;

        self.planner
            .check_capacity(rule, stored, ciphertext.as_ref().map_or(0, String::len))?;
        Ok(self.constant_replacement(value, ciphertext))
    }
}
