//! Encryption of the values in INSERT and UPDATE. Each value is written to all stored columns.

use std::sync::Arc;

use super::analysis::Analysis;
use super::rules::{ColumnRule, StoredColumn, is_same_name};
use super::scope::{Clause, Relation};
use crate::Rejection;
use crate::rewrite::{Bit, identifier};
use crate::syntax::{At, Column, Delete, Expression, ExpressionKind, Filter, Insert, Rows, Update};

/// The rule of each column of an INSERT, if the column is encrypted.
type Targets = Vec<Option<Arc<ColumnRule>>>;

fn stored_names(rule: &ColumnRule) -> String {
    let names: Vec<String> = rule
        .stored_columns()
        .map(|stored| identifier(&stored.name))
        .collect();
    names.join(", ")
}

impl Analysis<'_> {
    pub(super) fn insert(&mut self, insert: &Insert) -> Result<(), Rejection> {
        // The query cannot refer to the target table, so it is analysed first.
        if let Rows::Query(query) = &insert.rows {
            self.query(query)?
                .require_clear("copied by INSERT .. SELECT")?;
        }
        self.source(&insert.target)?;
        self.scope().clause = Clause::Values;

        let rows_end = match &insert.rows {
            Rows::Set(assignments) => {
                self.assignments(assignments, None)?;
                assignments.last().map(|(_, value)| value.span.to)
            }
            Rows::Values(rows) => {
                if rows.iter().any(|(_, values)| !values.is_empty()) {
                    let targets = self.targets(insert)?;
                    for (index, (_, values)) in rows.iter().enumerate() {
                        self.row(&targets, values, index + 1)?;
                    }
                }
                rows.last().map(|(span, _)| span.to)
            }
            Rows::Query(_) => {
                if let Some(rule) = self.targets(insert)?.iter().flatten().next() {
                    return Err(
                        rule.reject("filled by INSERT .. SELECT", "Insert the rows with VALUES")
                    );
                }
                self.check_update_after_query(&insert.update)?;
                None
            }
        };

        let row_alias = rows_end
            .filter(|&at| self.lexed.is(at, "AS"))
            .map(|at| at + 1);
        self.assignments(&insert.update, row_alias)?;
        self.returning(insert.returning.as_deref())
    }

    /// Checks ON DUPLICATE KEY UPDATE after a query. It can read the query's tables, which are no
    /// longer in scope.
    fn check_update_after_query(
        &self,
        assignments: &[(Column, Expression)],
    ) -> Result<(), Rejection> {
        let lexed = self.lexed;
        let may_be_protected = |&at: &At| {
            let is_new_value = lexed.follows(at, &["("]) && lexed.follows(at - 1, &["VALUES"]);
            lexed.is_identifier(at)
                && !is_new_value
                && self
                    .protected_names
                    .contains(&lexed.name(at).to_lowercase())
        };

        let mut tokens = assignments
            .iter()
            .flat_map(|(_, value)| value.span.from..value.span.to);
        tokens
            .find(may_be_protected)
            .map_or(Ok(()), |at| Err(self.unanalysed(at)))
    }

    pub(super) fn update(&mut self, update: &Update) -> Result<(), Rejection> {
        self.source(&update.source)?;
        self.filter(&update.filter)?;

        self.scope().clause = Clause::Values;
        self.assignments(&update.set, None)
    }

    pub(super) fn delete(&mut self, delete: &Delete) -> Result<(), Rejection> {
        self.visit(delete.targets.iter().map(|table| table.name));
        self.source(&delete.source)?;
        self.filter(&delete.filter)?;
        self.returning(delete.returning.as_deref())
    }

    fn filter(&mut self, filter: &Filter) -> Result<(), Rejection> {
        self.expressions(&filter.condition)?;
        self.order(&filter.order)
    }

    /// Rejects protected columns in RETURNING, because a failed decryption could not undo the write.
    fn returning(&mut self, values: Option<&[Expression]>) -> Result<(), Rejection> {
        let Some(values) = values else {
            return Ok(());
        };
        let lexed = self.lexed;
        let has_wildcard = (0..lexed.tokens.len())
            .any(|at| lexed.is(at, "*") && lexed.follows(at, &["RETURNING", ","]));

        let edit_count = self.edits.len();
        self.expressions(values)?;
        let is_affected = has_wildcard || self.edits.len() > edit_count;
        match self.scope().relations.iter().find_map(Relation::first_rule) {
            Some(rule) if is_affected => {
                Err(rule.reject("used in RETURNING", "List only the other columns"))
            }
            _ => Ok(()),
        }
    }

    /// Writes the stored columns into the column list of an INSERT.
    fn targets(&mut self, insert: &Insert) -> Result<Targets, Rejection> {
        let Some(names) = &insert.columns else {
            return self.implicit_targets();
        };
        // A server treats an empty list like a missing one.
        if names.is_empty()
            && let Some(rule) = self.scope().relations.iter().find_map(Relation::first_rule)
        {
            return Err(rule.reject("inserted with an empty column list", "List the columns"));
        }

        let mut targets = Vec::new();
        for &name in names {
            let reference = self.resolve(Column {
                database: None,
                table: None,
                name,
            })?;
            let rule = reference
                .map(|reference| reference.rule)
                .filter(|rule| rule.encryption.is_some());
            if let Some(rule) = &rule {
                self.replace_token(name, vec![Bit::Text(stored_names(rule))]);
            }
            targets.push(rule);
        }
        Ok(targets)
    }

    fn implicit_targets(&mut self) -> Result<Targets, Rejection> {
        let target = self.scope().relations.first().cloned().unwrap_or_default();
        let table = target.table.filter(|table| table.has_encryption());
        let Some((table, table_token)) = table.zip(target.qualifier) else {
            return Ok(Vec::new());
        };
        if target.fields.is_partial {
            return Err(self.missing_table(&table.name));
        }

        let mut names = Vec::new();
        let mut targets = Vec::new();
        for field in target.fields.known {
            let rule = field.rule.filter(|rule| rule.encryption.is_some());
            names.push(
                rule.as_deref()
                    .map_or_else(|| identifier(&field.name), stored_names),
            );
            targets.push(rule);
        }

        self.append_to_token(table_token, format!(" ({})", names.join(", ")));
        Ok(targets)
    }

    fn row(
        &mut self,
        targets: &Targets,
        values: &[Expression],
        number: usize,
    ) -> Result<(), Rejection> {
        if !targets.is_empty() && targets.len() != values.len() {
            let text = format!("Column count doesn't match value count at row {number}");
            return Err(Rejection::new(1136, b"21S01", text, ""));
        }

        for (index, value) in values.iter().enumerate() {
            let Some(Some(rule)) = targets.get(index) else {
                self.expression(value)?;
                continue;
            };

            let mut list = Vec::new();
            for stored in rule.stored_columns() {
                list.extend([
                    self.written_value(rule, stored, value)?,
                    Bit::Text(", ".to_owned()),
                ]);
            }
            list.pop();
            self.replace(value.span, list);
        }
        Ok(())
    }

    /// Analyses assignments. `row_alias` is the name of the new row in ON DUPLICATE KEY UPDATE.
    fn assignments(
        &mut self,
        assignments: &[(Column, Expression)],
        row_alias: Option<At>,
    ) -> Result<(), Rejection> {
        for (column, value) in assignments {
            let Some(target) = self.resolve(*column)? else {
                self.expression(value)?;
                continue;
            };
            if target.stored_in.is_none() {
                return Err(target
                    .rule
                    .reject("updated through a derived table", "Update its table"));
            }

            let copied = self.same_column(*column, value, row_alias);
            if copied.is_some() {
                self.visit(value.span.from..value.span.to);
            }
            if target.rule.encryption.is_some() {
                self.encrypted_assignment(&target.rule, *column, value, copied)?;
            } else if copied.is_none() {
                self.expression(value)?;
            }
        }
        Ok(())
    }

    /// Returns the column's token in a value such as `c`, `VALUES(c)` or `new.c` that is assigned
    /// to `c`. Such a value is already in its stored form.
    fn same_column(&self, target: Column, value: &Expression, row_alias: Option<At>) -> Option<At> {
        let source = match &value.kind {
            ExpressionKind::Call(call)
                if self.lexed.is_any(value.span.from, &["VALUES", "VALUE"])
                    && call.name == value.span.from =>
            {
                let [argument] = &call.arguments[..] else {
                    return None;
                };
                self.bare_column(argument)?
            }
            _ => self.bare_column(value)?,
        };

        let name = |token: Option<At>| token.map(|at| self.lexed.name(at));
        let is_same_table = name(source.table) == name(target.table)
            || row_alias.is_some() && name(source.table) == name(row_alias);
        let is_same = is_same_table
            && is_same_name(&self.lexed.name(source.name), &self.lexed.name(target.name));
        is_same.then_some(source.name)
    }

    /// Replaces an assignment with one for each stored column.
    fn encrypted_assignment(
        &mut self,
        rule: &ColumnRule,
        column: Column,
        value: &Expression,
        copied: Option<At>,
    ) -> Result<(), Rejection> {
        let mut list = Vec::new();

        for stored in rule.stored_columns() {
            let name = identifier(&stored.name);
            if list.is_empty() {
                self.replace_token(column.name, vec![Bit::Text(name.clone())]);
            } else {
                let qualifier = self
                    .lexed
                    .bytes(column.table.unwrap_or(column.name), column.name);
                list.extend([
                    Bit::Text(", ".to_owned()),
                    Bit::Copy(qualifier),
                    Bit::Text(format!("{name} = ")),
                ]);
            }

            match copied {
                Some(at) => list.extend([
                    Bit::Copy(self.lexed.bytes(value.span.from, at)),
                    Bit::Text(name),
                    Bit::Copy(self.lexed.bytes(at + 1, value.span.to)),
                ]),
                None => list.push(self.written_value(rule, stored, value)?),
            }
        }

        self.replace(value.span, list);
        Ok(())
    }

    fn written_value(
        &self,
        rule: &ColumnRule,
        stored: &StoredColumn,
        value: &Expression,
    ) -> Result<Bit, Rejection> {
        if self.lexed.is(value.span.from, "DEFAULT") && value.span.to == value.span.from + 1 {
            return Ok(self.copy_token(value.span.from));
        }
        let ciphertext = self.ciphertext(rule, stored, value)?;

        self.planner
            .check_capacity(rule, stored, ciphertext.as_ref().map_or(0, String::len))?;
        Ok(self.stored_value(value, ciphertext))
    }
}
