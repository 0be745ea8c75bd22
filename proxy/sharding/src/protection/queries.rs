//! Tracking of protected columns through select lists, derived tables and set operations.

use super::analysis::ProtectionAnalysis;
use super::expressions::check_comparable;
use super::rules::is_same_name;
use super::scope::{Clause, Field, Fields, Relation, Scope};
use crate::Rejection;
use crate::lexer::TokenKind;
use crate::names::{NameResolver, locate_table};
use crate::rewrite::{EditPart, quote_identifier};
use crate::syntax::{
    Column, CommonTableExpression, Expression, ExpressionKind, ItemValue, Join, OrderItem, Query,
    QueryBody, Select, SelectItem, TableName, TableSource, TokenIndex,
};

/// Maximum number of result columns. Nested wildcards could otherwise multiply them without bound.
const COLUMNS_MAX: usize = 4096;
/// Maximum length of the name that a server derives from an expression, in characters.
const COLUMN_NAME_CHARS_MAX: usize = 255;

impl ProtectionAnalysis<'_> {
    /// Analyses a query and returns its result columns.
    pub(super) fn analyze_query(&mut self, query: &Query) -> Result<Fields, Rejection> {
        let outer_common_tables = self.common_tables.len();
        for common in &query.with {
            self.analyze_common_table(common)?;
        }

        self.scopes.push(Scope::default());
        let fields = self.analyze_body(&query.first)?;
        for (_, body) in &query.further_operands {
            check_set_operation(&fields, &self.analyze_body(body)?)?;
        }
        if query.into.is_some() {
            fields.require_unprotected("stored in a variable")?;
        }

        self.innermost_scope().selected.clone_from(&fields.known);
        self.innermost_scope().clause = Clause::AfterSelect;
        self.analyze_order(&query.order)?;
        self.mark_visited(query.locked.iter().map(|table| table.name));

        self.scopes.pop();
        self.common_tables.truncate(outer_common_tables);
        Ok(fields)
    }

    fn analyze_body(&mut self, body: &QueryBody) -> Result<Fields, Rejection> {
        match body {
            QueryBody::Select(select) => self.analyze_select(select),
            QueryBody::Query(query) => self.analyze_query(query),
        }
    }

    fn analyze_common_table(&mut self, common: &CommonTableExpression) -> Result<(), Rejection> {
        // Whether one name hides another depends on the server's case sensitivity.
        let name = self.lexed.unquoted_name(common.name);
        let is_repeated = self
            .common_tables
            .iter()
            .any(|(other, _)| is_same_name(other, &name));
        if is_repeated
            || self
                .planner
                .rule_for_token(self.protection, self.lexed, common.name)
                .is_some()
        {
            return Err(self.unanalysed_error(common.name));
        }

        let fields = self.analyze_derived_table(&common.query, &common.columns)?;
        if common.recursive {
            fields.require_unprotected("returned by a recursive query")?;
        }
        self.mark_visited([common.name]);
        self.common_tables.push((name, fields));
        Ok(())
    }

    fn analyze_derived_table(
        &mut self,
        query: &Query,
        column_names: &[TokenIndex],
    ) -> Result<Fields, Rejection> {
        let mut fields = self.analyze_query(query)?;
        for (field, &index) in fields.known.iter_mut().zip(column_names) {
            field.name = self.lexed.unquoted_name(index);
        }

        self.mark_visited(column_names.iter().copied());
        self.protect_names(&fields);
        Ok(fields)
    }

    fn protect_names(&mut self, fields: &Fields) {
        let protected = fields.known.iter().filter(|field| field.rule.is_some());
        self.protected_names
            .extend(protected.map(|field| field.name.to_lowercase()));
    }

    /// Adds the tables of a FROM clause to the innermost scope.
    pub(super) fn analyze_source(&mut self, source: &TableSource) -> Result<(), Rejection> {
        let relation = match source {
            TableSource::Nothing => return Ok(()),
            TableSource::Join(join) => return self.analyze_join(join),
            TableSource::Table { name, alias, .. } => Relation {
                qualifier: alias.or(Some(name.name)),
                ..self.table_relation(*name)?
            },

            TableSource::JsonTable { document, alias } => {
                self.analyze_expression(document)?;
                Relation {
                    qualifier: *alias,
                    fields: Fields::unknown(),
                    table: None,
                }
            }

            TableSource::Derived {
                query,
                alias,
                columns,
                is_lateral,
            } => {
                // Unless it is LATERAL, a derived table cannot see the other tables of its FROM
                // clause.
                let hidden_relations =
                    (!is_lateral).then(|| std::mem::take(&mut self.innermost_scope().relations));
                let fields = self.analyze_derived_table(query, columns)?;
                self.innermost_scope()
                    .relations
                    .extend(hidden_relations.into_iter().flatten());
                Relation {
                    qualifier: *alias,
                    fields,
                    table: None,
                }
            }
        };

        self.mark_visited(relation.qualifier);
        self.innermost_scope().relations.push(relation);
        Ok(())
    }

    /// Returns the columns that a table name provides, under their logical names and with their
    /// rules. The name may denote a common table expression.
    fn table_relation(&mut self, name: TableName) -> Result<Relation, Rejection> {
        self.mark_visited(name.database.into_iter().chain([name.name]));
        let table_name = self.lexed.unquoted_name(name.name);
        let common = self
            .common_tables
            .iter()
            .find(|(common, _)| is_same_name(common, &table_name));
        if let Some((_, fields)) = common.filter(|_| name.database.is_none()) {
            return Ok(Relation {
                fields: fields.clone(),
                ..Relation::default()
            });
        }

        let planner = self.planner;
        let table = planner.rule_for_table(self.protection, self.lexed, name);
        let (_, definition) = match table {
            Some(table) => locate_table(&planner.rules, self.schema, &table.name),
            None => NameResolver::new(self.lexed, &planner.rules, self.schema, &planner.database)
                .table_location(name),
        };

        // The columns that store one encrypted value appear as a single logical column.
        let stored_columns = definition.iter().flat_map(|definition| &definition.columns);
        let known_fields = stored_columns
            .filter(|column| !column.is_invisible)
            .filter_map(|column| {
                let name = table.map_or(Some(&*column.name), |table| {
                    table.logical_column(&column.name)
                })?;
                let rule = table.and_then(|table| table.column(name));
                Some(Field {
                    name: name.to_owned(),
                    rule: rule.cloned(),
                })
            });
        let fields = Fields {
            known: known_fields.collect(),
            is_partial: definition.is_none(),
        };

        // Without its cipher column, an encrypted column would silently be missing from `*`.
        for rule in table.iter().flat_map(|table| &table.columns) {
            let is_missing = |name: &str| {
                definition.is_some_and(|table| {
                    !table
                        .columns
                        .iter()
                        .any(|column| is_same_name(&column.name, name))
                })
            };
            if let Some(missing) = rule
                .stored_columns()
                .find(|stored_columns| is_missing(&stored_columns.name))
            {
                return Err(rule.reject(
                    &format!("stored, because the table has no column {}", missing.name),
                    "Add that column",
                ));
            }
        }

        Ok(Relation {
            qualifier: None,
            fields,
            table: table.cloned(),
        })
    }

    fn analyze_join(&mut self, join: &Join) -> Result<(), Rejection> {
        self.analyze_source(&join.left)?;
        self.analyze_source(&join.right)?;
        self.innermost_scope().merges_columns |= join.natural || !join.using.is_empty();

        if join.natural
            && let Some(rule) = self
                .innermost_scope()
                .relations
                .iter()
                .find_map(Relation::first_rule)
        {
            return Err(rule.reject("part of a NATURAL JOIN", "Join with ON"));
        }

        for &name in &join.using {
            if let Some(reference) = self.resolve_reference(Column {
                database: None,
                table: None,
                name,
            })? {
                return Err(reference.rule.reject("listed in USING", "Join with ON"));
            }
        }

        self.analyze_expressions(&join.on)
    }

    fn analyze_select(&mut self, select: &Select) -> Result<Fields, Rejection> {
        self.select_count += 1;
        if let Some(source) = &select.from {
            self.analyze_source(source)?;
        }
        self.analyze_expressions(&select.condition)?;

        self.innermost_scope().clause = Clause::Values;
        let fields = self.analyze_select_list(&select.items)?;
        if select.into.is_some() {
            fields.require_unprotected("stored in a variable")?;
        }

        self.innermost_scope().clause = Clause::AfterSelect;
        for group in &select.group {
            if self
                .lexed
                .token_is_any(group.value.span.to, &["ASC", "DESC"])
            {
                self.analyze_order(std::slice::from_ref(group))?;
            } else {
                self.analyze_operand(&group.value)?;
            }
        }

        self.analyze_expressions(&select.having)?;
        Ok(fields)
    }

    /// Analyses a select list, and returns its result columns with the rule of each protected one.
    fn analyze_select_list(&mut self, items: &[SelectItem]) -> Result<Fields, Rejection> {
        let mut fields = Fields::default();
        let mut computed_items = Vec::new();

        for item in items {
            self.mark_visited(item.alias);
            match &item.value {
                ItemValue::All(table) => {
                    self.expand_wildcard(item, table.map(|table| table.name), &mut fields)?
                }
                ItemValue::Expression(value) if self.bare_column(value).is_some() => {
                    fields.known.push(self.analyze_select_item(item, value)?);
                }
                ItemValue::Expression(value) => {
                    let name = item
                        .alias
                        .map(|index| self.lexed.unquoted_name(index))
                        .unwrap_or_default();
                    fields.known.push(Field { name, rule: None });
                    computed_items.push((item, value));
                }
            }
            if fields.known.len() > COLUMNS_MAX {
                // 1117 is ER_TOO_MANY_FIELDS.
                return Err(Rejection::new(1117, b"HY000", "Too many columns", ""));
            }
        }

        if let Some(rule) = fields.first_rule().filter(|_| fields.is_partial) {
            return Err(rule.reject(
                "selected together with unknown columns",
                "List the columns instead of *",
            ));
        }
        self.protect_names(&fields);

        // Expressions come last, because their subqueries can refer to the aliases of columns.
        self.innermost_scope().selected.clone_from(&fields.known);
        for (item, value) in computed_items {
            self.analyze_select_item(item, value)?;
        }
        Ok(fields)
    }

    /// Analyses a select item, and preserves its name if it is rewritten.
    fn analyze_select_item(
        &mut self,
        item: &SelectItem,
        value: &Expression,
    ) -> Result<Field, Rejection> {
        let edit_count = self.edits.len();
        let rule = self.analyze_operand(value)?;

        let name = match item
            .alias
            .or(self.bare_column(value).map(|column| column.name))
        {
            Some(index) => self.lexed.unquoted_name(index),
            None => {
                let text = &self.lexed.sql[self.lexed.byte_range(item.span.from, item.span.to)];
                String::from_utf8_lossy(text)
                    .chars()
                    .take(COLUMN_NAME_CHARS_MAX)
                    .collect()
            }
        };

        if item.alias.is_none() && self.edits.len() > edit_count {
            self.append_to_token(item.span.to - 1, format!(" AS {}", quote_identifier(&name)));
        }
        Ok(Field { name, rule })
    }

    /// Adds the columns of `*` or `table.*` to `fields`. Those of a protected table are listed in
    /// the statement, so that their positions are right even if the table has been altered.
    fn expand_wildcard(
        &mut self,
        item: &SelectItem,
        qualifier: Option<TokenIndex>,
        fields: &mut Fields,
    ) -> Result<(), Rejection> {
        self.mark_visited(item.span.from..item.span.to);
        let mut relations = self.innermost_scope().relations.clone();
        relations.retain(|relation| self.has_qualifier(relation, qualifier));

        // USING and NATURAL merge and reorder columns, so their positions are then unknown.
        let has_merged_columns = qualifier.is_none() && self.innermost_scope().merges_columns;
        let is_ambiguous = has_merged_columns || qualifier.is_some() && relations.len() > 1;
        if let Some(rule) = relations
            .iter()
            .find_map(Relation::first_rule)
            .filter(|_| is_ambiguous)
        {
            return Err(rule.reject(
                "selected with * from this join",
                "List the columns, or join with ON",
            ));
        }
        fields.is_partial |= is_ambiguous;

        let mut column_list = Vec::new();
        for relation in &relations {
            let qualifier = relation
                .qualifier
                .ok_or_else(|| self.unanalysed_error(item.span.from))?;
            for column in self.expand_relation(relation, fields)? {
                let separator = if column_list.is_empty() { " " } else { ", " };
                column_list.extend([
                    EditPart::Text(separator.to_owned()),
                    self.copy_token(qualifier),
                    EditPart::Text(format!(".{column}")),
                ]);
            }
        }

        if relations.iter().any(|relation| relation.table.is_some()) {
            self.replace_span(item.span, column_list);
        }
        Ok(())
    }

    /// Adds the columns of a relation to `fields`, and returns their unqualified select items.
    fn expand_relation(
        &mut self,
        relation: &Relation,
        fields: &mut Fields,
    ) -> Result<Vec<String>, Rejection> {
        let Some(table) = &relation.table else {
            fields.known.extend_from_slice(&relation.fields.known);
            fields.is_partial |= relation.fields.is_partial;
            return Ok(vec!["*".to_owned()]);
        };

        if relation.fields.is_partial {
            return Err(self.missing_table_error(&table.name));
        }

        let mut items = Vec::new();
        for Field { name, rule } in &relation.fields.known {
            items.push(
                match rule.as_ref().and_then(|rule| rule.column_for_reads()) {
                    Some(stored) => format!(
                        "{} AS {}",
                        quote_identifier(&stored.name),
                        quote_identifier(name)
                    ),
                    None => quote_identifier(name),
                },
            );
            rule.iter().for_each(|rule| self.record_use(rule));
            fields.known.push(Field {
                name: name.clone(),
                rule: rule.clone().filter(|rule| rule.changes_values()),
            });
        }
        Ok(items)
    }

    pub(super) fn missing_table_error(&self, name: &str) -> Rejection {
        Rejection::new(
            1146,
            b"42S02",
            format!("Table '{}.{name}' doesn't exist", self.planner.database),
            "",
        )
    }

    /// Analyses an ORDER BY clause. The order of ciphertexts is unrelated to that of their values.
    pub(super) fn analyze_order(&mut self, order: &[OrderItem]) -> Result<(), Rejection> {
        for OrderItem { value, .. } in order {
            let mut rules = Vec::from_iter(self.analyze_operand(value)?);

            if let ExpressionKind::Constant(index) = value.kind {
                // A server may also treat a parameter as the position of a column.
                let is_parameter = self.lexed.kind(index) == Some(TokenKind::Parameter);
                let position = self.lexed.unquoted_name(index).parse::<usize>().ok();
                let selected = self.innermost_scope().selected.iter().zip(1..);
                let sorted = selected.filter(|(_, field_position)| {
                    is_parameter || position == Some(*field_position)
                });
                rules.extend(sorted.filter_map(|(field, _)| field.rule.clone()));
            }

            if let Some(rule) = rules.iter().find(|rule| rule.read_encryptor().is_some()) {
                return Err(rule.reject("sorted", "Sort the rows in the application"));
            }
        }
        Ok(())
    }
}

/// Verifies that two operands of UNION, INTERSECT or EXCEPT need the same conversions.
fn check_set_operation(first: &Fields, other: &Fields) -> Result<(), Rejection> {
    if first.is_partial || other.is_partial || first.known.len() != other.known.len() {
        first.require_unprotected("combined with different columns")?;
        return other.require_unprotected("combined with different columns");
    }

    let mut pairs = first.known.iter().zip(&other.known);
    pairs.try_for_each(|(field, other)| {
        check_comparable(field.rule.as_deref(), other.rule.as_deref())
    })
}
