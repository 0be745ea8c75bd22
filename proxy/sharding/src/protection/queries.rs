//! Tracking of protected columns through select lists, derived tables and set operations.

use super::analysis::Analysis;
use super::expressions::check_comparable;
use super::rules::is_same_name;
use super::scope::{Clause, Field, Fields, Relation, Scope};
use crate::Rejection;
use crate::lexer::Kind;
use crate::names::{Names, place};
use crate::rewrite::{Bit, identifier};
use crate::syntax::{
    At, Body, Column, Common, Expression, ExpressionKind, Item, ItemValue, Join, Order, Query,
    Select, Source, TableName,
};

/// Maximum number of result columns. Nested wildcards could otherwise multiply them without bound.
const COLUMNS_MAX: usize = 4096;
/// Maximum length of the name that a server derives from an expression, in characters.
const TITLE_LETTERS_MAX: usize = 255;

impl Analysis<'_> {
    /// Analyses a query and returns its result columns.
    pub(super) fn query(&mut self, query: &Query) -> Result<Fields, Rejection> {
        let outer_common_tables = self.common_tables.len();
        for common in &query.with {
            self.common_table(common)?;
        }

        self.scopes.push(Scope::default());
        let fields = self.body(&query.first)?;
        for (_, body) in &query.others {
            check_set_operation(&fields, &self.body(body)?)?;
        }
        if query.into.is_some() {
            fields.require_clear("stored in a variable")?;
        }

        self.scope().selected.clone_from(&fields.known);
        self.scope().clause = Clause::AfterSelect;
        self.order(&query.order)?;
        self.visit(query.locked.iter().map(|table| table.name));

        self.scopes.pop();
        self.common_tables.truncate(outer_common_tables);
        Ok(fields)
    }

    fn body(&mut self, body: &Body) -> Result<Fields, Rejection> {
        match body {
            Body::Select(select) => self.select(select),
            Body::Query(query) => self.query(query),
        }
    }

    fn common_table(&mut self, common: &Common) -> Result<(), Rejection> {
        // Whether one name hides another depends on the server's case sensitivity.
        let name = self.lexed.name(common.name);
        let is_repeated = self
            .common_tables
            .iter()
            .any(|(other, _)| is_same_name(other, &name));
        if is_repeated
            || self
                .planner
                .rule_of_token(self.lexed, common.name)
                .is_some()
        {
            return Err(self.unanalysed(common.name));
        }

        let fields = self.derived_table(&common.query, &common.columns)?;
        if common.recursive {
            fields.require_clear("returned by a recursive query")?;
        }
        self.visit([common.name]);
        self.common_tables.push((name, fields));
        Ok(())
    }

    fn derived_table(&mut self, query: &Query, column_names: &[At]) -> Result<Fields, Rejection> {
        let mut fields = self.query(query)?;
        for (field, &at) in fields.known.iter_mut().zip(column_names) {
            field.name = self.lexed.name(at);
        }

        self.visit(column_names.iter().copied());
        self.protect_names(&fields);
        Ok(fields)
    }

    fn protect_names(&mut self, fields: &Fields) {
        let protected = fields.known.iter().filter(|field| field.rule.is_some());
        self.protected_names
            .extend(protected.map(|field| field.name.to_lowercase()));
    }

    /// Adds the tables of a FROM clause to the innermost scope.
    pub(super) fn source(&mut self, source: &Source) -> Result<(), Rejection> {
        let relation = match source {
            Source::Nothing => return Ok(()),
            Source::Join(join) => return self.join(join),
            Source::Table { name, alias, .. } => Relation {
                qualifier: alias.or(Some(name.name)),
                ..self.table(*name)?
            },
            Source::JsonTable { document, alias } => {
                self.expression(document)?;
                Relation {
                    qualifier: *alias,
                    fields: Fields::unknown(),
                    table: None,
                }
            }
            Source::Derived {
                query,
                alias,
                columns,
                is_lateral,
            } => {
                let invisible = (!is_lateral).then(|| std::mem::take(&mut self.scope().relations));
                let fields = self.derived_table(query, columns)?;
                self.scope()
                    .relations
                    .extend(invisible.into_iter().flatten());
                Relation {
                    qualifier: *alias,
                    fields,
                    table: None,
                }
            }
        };

        self.visit(relation.qualifier);
        self.scope().relations.push(relation);
        Ok(())
    }

    fn table(&mut self, name: TableName) -> Result<Relation, Rejection> {
        self.visit(name.database.into_iter().chain([name.name]));
        let text = self.lexed.name(name.name);
        let common = self
            .common_tables
            .iter()
            .find(|(common, _)| is_same_name(common, &text));
        if let Some((_, fields)) = common.filter(|_| name.database.is_none()) {
            return Ok(Relation {
                fields: fields.clone(),
                ..Relation::default()
            });
        }

        let planner = self.planner;
        let table = planner.rule_of_table(self.lexed, name);
        let (_, definition) = match table {
            Some(table) => place(&planner.rules, self.schema, &table.name),
            None => {
                Names::new(self.lexed, &planner.rules, self.schema, &planner.database).place(name)
            }
        };

        let stored = definition.iter().flat_map(|definition| &definition.columns);
        let known = stored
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
            known: known.collect(),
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
                .find(|stored| is_missing(&stored.name))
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

    fn join(&mut self, join: &Join) -> Result<(), Rejection> {
        self.source(&join.left)?;
        self.source(&join.right)?;
        self.scope().merges_columns |= join.natural || !join.using.is_empty();

        if join.natural
            && let Some(rule) = self.scope().relations.iter().find_map(Relation::first_rule)
        {
            return Err(rule.reject("part of a NATURAL JOIN", "Join with ON"));
        }
        for &name in &join.using {
            if let Some(reference) = self.resolve(Column {
                database: None,
                table: None,
                name,
            })? {
                return Err(reference.rule.reject("listed in USING", "Join with ON"));
            }
        }
        self.expressions(&join.on)
    }

    fn select(&mut self, select: &Select) -> Result<Fields, Rejection> {
        self.select_count += 1;
        if let Some(source) = &select.from {
            self.source(source)?;
        }
        self.expressions(&select.condition)?;

        self.scope().clause = Clause::Values;
        let fields = self.select_list(&select.items)?;
        if select.into.is_some() {
            fields.require_clear("stored in a variable")?;
        }

        self.scope().clause = Clause::AfterSelect;
        for group in &select.group {
            if self.lexed.is_any(group.value.span.to, &["ASC", "DESC"]) {
                self.order(std::slice::from_ref(group))?;
            } else {
                self.operand(&group.value)?;
            }
        }
        self.expressions(&select.having)?;
        Ok(fields)
    }

    fn select_list(&mut self, items: &[Item]) -> Result<Fields, Rejection> {
        let mut fields = Fields::default();
        let mut computed = Vec::new();

        for item in items {
            self.visit(item.alias);
            match &item.value {
                ItemValue::All(table) => {
                    self.wildcard(item, table.map(|table| table.name), &mut fields)?
                }
                ItemValue::Expression(value) if self.bare_column(value).is_some() => {
                    fields.known.push(self.item(item, value)?);
                }
                ItemValue::Expression(value) => {
                    let name = item.alias.map(|at| self.lexed.name(at)).unwrap_or_default();
                    fields.known.push(Field { name, rule: None });
                    computed.push((item, value));
                }
            }
            if fields.known.len() > COLUMNS_MAX {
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
        self.scope().selected.clone_from(&fields.known);
        for (item, value) in computed {
            self.item(item, value)?;
        }
        Ok(fields)
    }

    /// Analyses a select item, and preserves its name if it is rewritten.
    fn item(&mut self, item: &Item, value: &Expression) -> Result<Field, Rejection> {
        let edit_count = self.edits.len();
        let rule = self.operand(value)?;

        let name = match item
            .alias
            .or(self.bare_column(value).map(|column| column.name))
        {
            Some(at) => self.lexed.name(at),
            None => {
                let text = &self.lexed.sql[self.lexed.bytes(item.span.from, item.span.to)];
                String::from_utf8_lossy(text)
                    .chars()
                    .take(TITLE_LETTERS_MAX)
                    .collect()
            }
        };
        if item.alias.is_none() && self.edits.len() > edit_count {
            self.append_to_token(item.span.to - 1, format!(" AS {}", identifier(&name)));
        }
        Ok(Field { name, rule })
    }

    /// Adds the columns of `*` or `table.*` to `fields`. Those of a protected table are listed in the
    /// statement, so that their positions are right even if the table has been altered.
    fn wildcard(
        &mut self,
        item: &Item,
        qualifier: Option<At>,
        fields: &mut Fields,
    ) -> Result<(), Rejection> {
        self.visit(item.span.from..item.span.to);
        let mut relations = self.scope().relations.clone();
        relations.retain(|relation| self.has_qualifier(relation, qualifier));

        let is_merged = qualifier.is_none() && self.scope().merges_columns;
        let is_unclear = is_merged || qualifier.is_some() && relations.len() > 1;
        if let Some(rule) = relations
            .iter()
            .find_map(Relation::first_rule)
            .filter(|_| is_unclear)
        {
            return Err(rule.reject(
                "selected with * from this join",
                "List the columns, or join with ON",
            ));
        }
        fields.is_partial |= is_unclear;

        let mut list = Vec::new();
        for relation in &relations {
            let qualifier = relation
                .qualifier
                .ok_or_else(|| self.unanalysed(item.span.from))?;
            for column in self.expand(relation, fields)? {
                let separator = if list.is_empty() { " " } else { ", " };
                list.extend([
                    Bit::Text(separator.to_owned()),
                    self.copy_token(qualifier),
                    Bit::Text(format!(".{column}")),
                ]);
            }
        }
        if relations.iter().any(|relation| relation.table.is_some()) {
            self.replace(item.span, list);
        }
        Ok(())
    }

    /// Adds the columns of a relation to `fields`, and returns their unqualified select items.
    fn expand(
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
            return Err(self.missing_table(&table.name));
        }

        let mut items = Vec::new();
        for Field { name, rule } in &relation.fields.known {
            items.push(match rule.as_ref().and_then(|rule| rule.read_column()) {
                Some(stored) => format!("{} AS {}", identifier(&stored.name), identifier(name)),
                None => identifier(name),
            });
            rule.iter().for_each(|rule| self.note_use(rule));
            fields.known.push(Field {
                name: name.clone(),
                rule: rule.clone().filter(|rule| rule.changes_values()),
            });
        }
        Ok(items)
    }

    pub(super) fn missing_table(&self, name: &str) -> Rejection {
        Rejection::new(
            1146,
            b"42S02",
            format!("Table '{}.{name}' doesn't exist", self.planner.database),
            "",
        )
    }

    /// Analyses an ORDER BY clause. The order of ciphertexts is unrelated to that of their values.
    pub(super) fn order(&mut self, order: &[Order]) -> Result<(), Rejection> {
        for Order { value, .. } in order {
            let mut rules = Vec::from_iter(self.operand(value)?);

            if let ExpressionKind::Constant(at) = value.kind {
                // A server may also treat a parameter as the position of a column.
                let is_parameter = self.lexed.kind(at) == Some(Kind::Parameter);
                let position = self.lexed.name(at).parse::<usize>().ok();
                let selected = self.scope().selected.iter().zip(1..);
                let sorted = selected.filter(|(_, own)| is_parameter || position == Some(*own));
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
        first.require_clear("combined with different columns")?;
        return other.require_clear("combined with different columns");
    }

    let mut pairs = first.known.iter().zip(&other.known);
    pairs.try_for_each(|(one, other)| check_comparable(one.rule.as_deref(), other.rule.as_deref()))
}
