//! Planning of INSERT and REPLACE. Each row is routed by its shard key, and missing keys are
//! generated.

use std::collections::BTreeMap;

use super::insert_keys::{KeyValue, has_gaps};
use super::sequences::KeyRequest;
use super::shard_selection::Placement;
use super::{PlanRequest, select};
use crate::constant::{Literal, is_utf8, stored_key};
use crate::names::{BlockRole, MemberKind, NameResolver, TableLocation};
use crate::rewrite::{
    Edit, EditPart, Rewriter, RewrittenStatement, quote_identifier, string_literal, table_edits,
};
use crate::route::TableRouter;
use crate::rules::{Generator, ShardedTable};
use crate::schema;
use crate::syntax::{
    Column, Expression, ExpressionKind, Insert, InsertRows, ItemValue, Query, QueryBody,
    TableSource,
};
use crate::{Access, LastId, Merge, Part, Plan, Rejection, Value};

fn reject<T>(reason: impl Into<String>, remedy: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// The sharded table that an INSERT writes to.
struct InsertTarget<'r, 's> {
    request: &'r PlanRequest<'s>,
    table: &'s ShardedTable,
    columns: Option<&'s schema::Table>,
}

impl<'s> PlanRequest<'s> {
    /// Plans an INSERT or REPLACE, according to the kind of its table and the source of its rows.
    pub(super) fn plan_insert(&self, insert: &'s Insert) -> Result<Plan, Rejection> {
        let mut names = self.name_resolver();
        let block = names.add_block(None, BlockRole::Top);
        // Treat the target as nullable, because the rows come from another source.
        names.analyze_source(&insert.target, block, true);
        let MemberKind::Table {
            location, columns, ..
        } = names.members[0].kind
        else {
            return reject("the target of the INSERT is not a table", "");
        };

        names.analyze_assignments(&insert.update, block);
        for value in insert.returning.iter().flatten() {
            names.analyze_expression(value, block);
        }

        let table = match location {
            TableLocation::Sharded(table) => &self.rules.tables[table],
            _ => {
                self.analyze_rows(&mut names, insert, block);
                return self.plan_unsharded_insert(&names, insert, location, columns);
            }
        };

        let target = InsertTarget {
            request: self,
            table,
            columns,
        };

        let Some(given_columns) = self.given_columns(insert, columns) else {
            return reject(
                format!("the columns of {} are unknown", table.name),
                "List them explicitly: INSERT INTO t (a, b) ..",
            );
        };

        target.check_duplicate_key_update(insert, &given_columns)?;

        let plan = if let InsertRows::Query(query) = &insert.rows {
            names.link_keys_to_select(query, &given_columns, &table.key_columns());
            target.plan_insert_select(&names, insert, query, &given_columns)?
        } else {
            self.analyze_rows(&mut names, insert, block);
            target.plan_insert_values(
                &names,
                insert,
                &given_columns,
                &insert.value_rows().unwrap_or_default(),
            )?
        };

        // With one data node and no key from the proxy, the server determines `LAST_INSERT_ID()`.
        let is_like_single = table.nodes.len() == 1 && plan.generated_key.is_none();
        Ok(if is_like_single {
            plan.with_last_id(self.server_last_id(insert, columns))
        } else {
            plan
        })
    }

    fn analyze_rows(&self, names: &mut NameResolver<'s, '_>, insert: &'s Insert, block: usize) {
        match &insert.rows {
            InsertRows::Values(rows) => {
                let values = rows.iter().flat_map(|(_, values)| values);
                values.for_each(|value| names.analyze_expression(value, block));
            }
            InsertRows::Set(assignments) => names.analyze_assignments(assignments, block),
            InsertRows::Query(query) => {
                names.analyze_query(query, None, BlockRole::Top);
            }
        }
    }

    /// Plans an INSERT into a table that is not sharded.
    fn plan_unsharded_insert(
        &self,
        names: &NameResolver<'s, '_>,
        insert: &Insert,
        location: TableLocation,
        columns: Option<&schema::Table>,
    ) -> Result<Plan, Rejection> {
        if location != TableLocation::Broadcast {
            let placement = self.select_shards(names)?;
            if let (Some(root), InsertRows::Query(query)) = (placement.root, &insert.rows) {
                select::check_insert_select(names, query, root)?;
            }
            let plan =
                self.plan_change(names, placement, Vec::new(), insert.returning.is_some())?;
            return Ok(plan.with_last_id(self.server_last_id(insert, columns)));
        }

        // The remaining checks ensure that all copies of a broadcast table get the same rows. They
        // need several copies and a known schema.
        let Some(table) = columns.filter(|_| self.rules.sources.len() > 1) else {
            return Ok(self
                .plan_for_all_sources(names, Vec::new(), false)?
                .with_last_id(self.server_last_id(insert, columns)));
        };

        let given_columns = self.given_columns(insert, columns).unwrap_or_default();
        let rows = insert.value_rows();
        for column in table
            .columns
            .iter()
            .filter(|column| column.has_random_default)
        {
            let index = given_columns
                .iter()
                .position(|name| *name == column.name.to_lowercase());
            let lacks_value = |row: &Vec<&Expression>| {
                index
                    .and_then(|index| row.get(index))
                    .is_none_or(|value| self.is_default(value))
            };
            if index.is_none() || rows.iter().flatten().any(lacks_value) {
                return reject(
                    format!(
                        "each data source would compute its own default value for {}",
                        column.name
                    ),
                    "Provide a value for the column",
                );
            }
        }

        // The other copies can repeat the first one's keys if those are consecutive.
        let values = self.auto_increment_values(insert, table);
        let generates_keys = values.contains(&KeyValue::Generated);
        let are_consecutive = rows.is_some()
            && !self.may_skip_rows(insert)
            && values.iter().all(|value| *value == KeyValue::Generated);
        if let Some(column) = table
            .auto_increment_column()
            .filter(|_| generates_keys && !are_consecutive)
        {
            return reject(
                format!(
                    "each data source would generate its own AUTO_INCREMENT value for {}",
                    column.name
                ),
                "Provide a value for the column in all rows, or in none of a plain INSERT",
            );
        }

        self.plan_for_all_sources(names, Vec::new(), generates_keys)
    }
}

impl<'s> NameResolver<'s, '_> {
    /// Links the target's shard keys to the select items that supply them.
    fn link_keys_to_select(&mut self, query: &'s Query, given_columns: &[String], keys: &[&str]) {
        let blocks = self.analyze_query(query, None, BlockRole::Top);
        let [block] = blocks[..] else {
            return;
        };
        for key in keys {
            if let Some(item) = given_columns.iter().position(|column| column == key) {
                self.record_insert_source((0, key), block, item);
            }
        }
    }
}

impl InsertTarget<'_, '_> {
    /// Rejects an ON DUPLICATE KEY UPDATE that could move a row to another shard.
    fn check_duplicate_key_update(
        &self,
        insert: &Insert,
        given_columns: &[String],
    ) -> Result<(), Rejection> {
        let lexed = self.request.lexed;
        let keys = self.table.routing_columns();

        let is_same = |column: &Column, value: &Expression| {
            let value = match &value.kind {
                ExpressionKind::Call(call)
                    if lexed.token_is_any(call.name, &["VALUES", "VALUE", "LAST_INSERT_ID"]) =>
                {
                    call.arguments.first()
                }
                _ => Some(value),
            };
            let name = |index| lexed.unquoted_name(index).to_lowercase();
            matches!(value.map(|value| &value.kind), Some(ExpressionKind::Column(other)) if name(other.name) == name(column.name))
        };

        // A constant that every row also inserts has the effect of `VALUES(column)`.
        let is_repeated = |name: &str, value: &Expression| {
            let key = |value: &Expression| {
                let literal = self.request.constants().value(value)?;
                Some(match literal {
                    Literal::Null => None,
                    _ => Some(stored_key(&literal, self.column(name), false).ok()?),
                })
            };
            let position = given_columns.iter().position(|column| column == name);
            let (Some(position), Some(rows), Some(assigned)) =
                (position, insert.value_rows(), key(value))
            else {
                return false;
            };
            // A row that requests a new key does not store its constant.
            let is_generated = self
                .table
                .key
                .as_ref()
                .is_some_and(|key| key.column.eq_ignore_ascii_case(name))
                && self.request.classify_key_value(Some(value), true) == KeyValue::Generated;
            !is_generated
                && rows.iter().all(|row| {
                    row.get(position).and_then(|value| key(value)).as_ref() == Some(&assigned)
                })
        };

        for (column, value) in &insert.update {
            let name = lexed.unquoted_name(column.name).to_lowercase();
            if keys.contains(&&*name) && !is_same(column, value) && !is_repeated(&name, value) {
                return reject(
                    format!(
                        "ON DUPLICATE KEY UPDATE would move a row of {} to another shard",
                        self.table.name
                    ),
                    format!("Do not assign {name}, or assign VALUES({name})"),
                );
            }
        }

        Ok(())
    }

    /// Returns the edit that names the columns of an INSERT that is routed by position. The stored
    /// key is then the routed one, even if the columns have moved since the schema was read.
    fn column_list_edit(&self, insert: &Insert) -> Option<Edit> {
        let TableSource::Table { name, .. } = insert.target else {
            return None;
        };
        if insert.columns.is_some()
            || matches!(insert.rows, InsertRows::Set(_))
            || self.table.nodes.len() == 1
        {
            return None;
        }

        let visible = self
            .columns?
            .columns
            .iter()
            .filter(|column| !column.is_invisible);
        // A generated key that no row can provide is appended to each row.
        let key = self.table.key.as_ref();
        let invisible_key = key
            .and_then(|key| self.column(&key.column))
            .filter(|column| column.is_invisible);
        let names: Vec<String> = visible
            .chain(invisible_key)
            .map(|column| quote_identifier(&column.name))
            .collect();
        let list = format!(" ({})", names.join(", "));

        // The schema's names are UTF-8, which a server would misread in another character set.
        let is_readable = list.is_ascii() || is_utf8(self.request.context.collation);
        let end = self.request.lexed.byte_range(0, name.name + 1).end;
        is_readable.then(|| Edit::replace(end..end, list))
    }

    /// Plans `INSERT .. SELECT` into a sharded table. It runs on the shards, so the selected rows
    /// must be in the shard that receives them, and must already have their keys.
    fn plan_insert_select(
        &self,
        names: &NameResolver<'_, '_>,
        insert: &Insert,
        query: &Query,
        given_columns: &[String],
    ) -> Result<Plan, Rejection> {
        let request = self.request;
        if !self.table.alternative_keys.is_empty() && self.table.nodes.len() > 1 {
            return reject(
                format!(
                    "INSERT .. SELECT cannot verify the alternativeKeys of {}",
                    self.table.name
                ),
                "Insert the rows with VALUES",
            );
        }

        let generated_key_column = self.table.key.as_ref().map(|key| key.column.to_lowercase());
        let auto_increment_columns = self
            .columns
            .map(|table| &table.columns[..])
            .unwrap_or_default();
        let auto_increment_columns = auto_increment_columns
            .iter()
            .filter(|column| column.is_auto_increment && !column.is_row_id());
        let mut generated_columns = generated_key_column
            .into_iter()
            .chain(auto_increment_columns.map(|column| column.name.to_lowercase()));

        let items = match &query.first {
            QueryBody::Select(select) => &select.items[..],
            QueryBody::Query(_) => &[],
        };
        let requests_generated_value = |index: usize| match items.get(index).map(|item| &item.value)
        {
            Some(ItemValue::Expression(value)) => {
                request.classify_key_value(Some(value), true) == KeyValue::Generated
            }
            _ => false,
        };

        // With several shards, the SELECT must supply a value for each generated column.
        if let Some(missing) = generated_columns.find(|column| {
            given_columns
                .iter()
                .position(|name| name == column)
                .is_none_or(requests_generated_value)
        }) && self.table.nodes.len() > 1
        {
            return reject(
                format!("INSERT .. SELECT has no value for {missing}"),
                "Select a value for it, or insert the rows with VALUES",
            );
        }

        let placement: Placement = request.select_shards(names)?;
        if let Some(root) = placement.root {
            select::check_insert_select(names, query, root)?;
        }

        let edits = Vec::from_iter(self.column_list_edit(insert));
        request.plan_change(names, placement, edits, insert.returning.is_some())
    }

    /// Plans an INSERT with `VALUES` or `SET` into a sharded table: generates the missing keys,
    /// routes each row, and writes one statement for the rows of each data node.
    fn plan_insert_values(
        &self,
        names: &NameResolver<'_, '_>,
        insert: &Insert,
        given_columns: &[String],
        rows: &[Vec<&Expression>],
    ) -> Result<Plan, Rejection> {
        let request = self.request;
        let table = self.table;
        let lexed = request.lexed;

        self.check_values(names, given_columns, rows)?;

        let key = table.key.as_ref();
        let key_index = key.and_then(|key| {
            given_columns
                .iter()
                .position(|column| column.eq_ignore_ascii_case(&key.column))
        });
        let new_keys = self.generate_keys(rows, key_index)?;
        // As in MySQL, the insert ID is the first generated key.
        let generated_key = match new_keys.iter().flatten().next() {
            Some(Value::Integer(key)) => u64::try_from(*key).ok(),
            _ => None,
        };
        let has_key_gaps = has_gaps(&new_keys, request.context.key_step);
        let mut new_keys = new_keys.into_iter();

        // The generated keys of each data node.
        let mut keys_by_node: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        let mut edits = request.session_edits()?;
        edits.extend(self.column_list_edit(insert));
        // Pairs of a data node and the indexes of its rows.
        let mut shards: Vec<(usize, Vec<usize>)> = Vec::new();

        for (row_index, row) in rows.iter().enumerate() {
            if row.len() != given_columns.len() && !matches!(insert.rows, InsertRows::Set(_)) {
                let text = format!(
                    "Column count doesn't match value count at row {}",
                    row_index + 1
                );
                // 1136 is ER_WRONG_VALUE_COUNT_ON_ROW.
                return Err(Rejection::new(1136, b"21S01", text, ""));
            }

            let mut key_literal = None;
            if let Some((key, value)) = key.zip(new_keys.next().flatten()) {
                let old_value = key_index.and_then(|index| row.get(index)).copied();
                edits.push(self.key_edit(insert, row_index, row, old_value, &key.column, &value));
                key_literal = Some(match value {
                    Value::Text(text) => Literal::Text(text),
                    Value::Integer(value) => Literal::Integer(value),
                    _ => Literal::Null,
                });
            }

            let node = self.route_row(given_columns, row, key_literal.as_ref())?;
            if let Some(Literal::Integer(key)) = key_literal {
                keys_by_node.entry(node).or_default().push(key.to_string());
            }
            add_row_to_shard(&mut shards, node, row_index, insert.returning.is_some());
        }

        // If the keys were appended to the rows, the column list also needs their column.
        if let (Some(key), None, Some(columns)) = (key, key_index, &insert.columns) {
            let end = lexed
                .byte_range(0, columns.last().map_or(0, |last| last + 1))
                .end;
            edits.push(Edit::replace(end..end, format!(", {}", key.column)));
        }

        let rewriter = Rewriter::new(lexed, table_edits(names), edits);
        let parts: Vec<Part> = shards
            .iter()
            .map(|(node, row_indexes)| self.part_with_rows(insert, &rewriter, *node, row_indexes))
            .collect();
        let merge = if insert.returning.is_some() {
            Merge::Returning
        } else {
            Merge::Sum
        };

        let mut plan = request.plan_from_parts(parts, merge, Access::Write);
        plan.generated_key = generated_key;
        plan.has_key_gaps = has_key_gaps;

        // The reported ID depends on the rows that are stored, or else on the last explicit key.
        if request.may_skip_rows(insert) {
            plan.key_probes = keys_by_node
                .iter()
                .filter_map(|(node, keys)| self.key_probe(*node, keys))
                .collect();
        } else if let Some(KeyValue::Explicit(Some(last))) = self
            .columns
            .and_then(|table| request.auto_increment_values(insert, table).pop())
        {
            plan = plan.with_last_id(LastId::Explicit(last));
        }
        Ok(plan)
    }

    /// Rejects the rows of an INSERT that cannot be routed or given a key.
    fn check_values(
        &self,
        names: &NameResolver<'_, '_>,
        given_columns: &[String],
        rows: &[Vec<&Expression>],
    ) -> Result<(), Rejection> {
        let table = self.table;
        if names.members.len() > 1 && table.nodes.len() > 1 {
            return reject(
                "a subquery in the values of an INSERT into a sharded table is not supported",
                "Read its value in a separate statement",
            );
        }

        self.check_auto_increment(given_columns, rows)?;
        if given_columns.is_empty() && (table.nodes.len() > 1 || table.key.is_some()) {
            return reject(
                "cannot route a row that has no values",
                "Provide a value for the shard key",
            );
        }
        Ok(())
    }

    /// Returns a new key for each row that needs one, and `None` for the others. The result is
    /// empty if the table has no key generator. `key_index` is the position of the key in the rows.
    fn generate_keys(
        &self,
        rows: &[Vec<&Expression>],
        key_index: Option<usize>,
    ) -> Result<Vec<Option<Value>>, Rejection> {
        let request = self.request;
        let Some(key) = &self.table.key else {
            return Ok(Vec::new());
        };

        let is_auto_increment = self
            .column(&key.column)
            .is_some_and(|column| column.is_auto_increment);
        let key_value = |row: &[&Expression]| {
            let value = key_index.and_then(|index| row.get(index)).copied();
            request.classify_key_value(value, is_auto_increment)
        };
        let needs_key = |row: &[&Expression]| key_value(row) == KeyValue::Generated;

        let key_count = rows.iter().filter(|row| needs_key(row)).count();
        let context = request.context;
        let keys = if key.generator == Generator::Sequence {
            request.planner.sequences.take(&KeyRequest {
                table: &self.table.name,
                column_name: &key.column,
                column: self.column(&key.column),
                count: key_count as u64,
                step: context.key_step.max(1).into(),
                explicit: rows
                    .iter()
                    .filter_map(|row| key_value(row).number())
                    .collect(),
            })?
        } else {
            request.keys.generate_batch(
                key.generator,
                context.now_ms,
                key_count,
                context.key_step,
            )?
        };

        let mut keys = keys.into_iter();
        Ok(rows
            .iter()
            .map(|row| if needs_key(row) { keys.next() } else { None })
            .collect())
    }

    /// Returns the data node of a row. `new_key` is the key that was generated for it, which may be
    /// a shard key.
    fn route_row(
        &self,
        given_columns: &[String],
        row: &[&Expression],
        new_key: Option<&Literal>,
    ) -> Result<usize, Rejection> {
        let request = self.request;
        let table = self.table;
        let value = |column: &str| -> Option<Literal> {
            if let Some((new_key, key)) = new_key.zip(table.key.as_ref())
                && key.column.eq_ignore_ascii_case(column)
            {
                return Some(new_key.clone());
            }
            let index = given_columns.iter().position(|name| name == column);
            match index.and_then(|index| row.get(index)) {
                Some(value) if !request.is_default(value) => request.constants().known_value(value),
                _ => self
                    .column(column)?
                    .defaults_to_null
                    .then_some(Literal::Null),
            }
        };

        let column = |name: &str| self.column(name);
        let router = TableRouter {
            table,
            hint: request.hint,
            constants: request.constants(),
            column: &column,
        };
        router.node_for_row(&value)
    }

    /// Returns the statement for one data node, which has only the rows with these indexes.
    fn part_with_rows(
        &self,
        insert: &Insert,
        rewriter: &Rewriter<'_>,
        node: usize,
        row_indexes: &[usize],
    ) -> Part {
        let request = self.request;
        let lexed = request.lexed;
        let node = &self.table.nodes[node];
        let name = |_: usize| Some(node.table.clone());
        let InsertRows::Values(value_rows) = &insert.rows else {
            let written = rewriter.write(0..lexed.end, &name);
            return request.new_part(node.source, written);
        };

        // Copy the text before the first row, the selected rows, and the text after the last row.
        let mut written = RewrittenStatement::default();
        let row = |index: usize| lexed.byte_range(value_rows[index].0.from, value_rows[index].0.to);
        rewriter.write_range(0..row(0).start, &name, &mut written);
        for (count, &row_index) in row_indexes.iter().enumerate() {
            if count > 0 {
                written.sql.extend(b", ");
            }
            rewriter.write_range(row(row_index), &name, &mut written);
        }
        rewriter.write_range(
            row(value_rows.len() - 1).end..lexed.end,
            &name,
            &mut written,
        );
        request.new_part(node.source, written)
    }

    /// Returns the query for the smallest of these generated keys that a data node has stored.
    fn key_probe(&self, node: usize, keys: &[String]) -> Option<Part> {
        let node = &self.table.nodes[node];
        let column = quote_identifier(&self.table.key.as_ref()?.column);
        let mut written = RewrittenStatement::default();
        written.push_sql(format!(
            "SELECT MIN({column}) FROM {} WHERE {column} IN ({})",
            quote_identifier(&node.table),
            keys.join(", ")
        ));
        Some(self.request.new_part(node.source, written))
    }

    fn column(&self, name: &str) -> Option<&schema::Column> {
        self.columns?.column(name)
    }

    /// Rejects an INSERT that would let each shard generate its own AUTO_INCREMENT values.
    fn check_auto_increment(
        &self,
        given_columns: &[String],
        rows: &[Vec<&Expression>],
    ) -> Result<(), Rejection> {
        let column = self.columns.and_then(schema::Table::auto_increment_column);
        let Some(column) = column.filter(|column| !column.is_row_id()) else {
            return Ok(());
        };

        let key = self.table.key.as_ref();
        let is_generated_by_proxy =
            key.is_some_and(|key| key.column.eq_ignore_ascii_case(&column.name));
        let index = given_columns
            .iter()
            .position(|name| name.eq_ignore_ascii_case(&column.name));
        let uses_auto_increment = |row: &Vec<&Expression>| {
            let value = index.and_then(|index| row.get(index).copied());
            match self.request.classify_key_value(value, true) {
                KeyValue::Generated => !is_generated_by_proxy,
                KeyValue::Unknown => value.is_some_and(|value| self.request.may_request_key(value)),
                KeyValue::Explicit(_) => false,
            }
        };

        if self.table.nodes.len() == 1 || !rows.iter().any(uses_auto_increment) {
            return Ok(());
        }
        reject(
            format!(
                "each shard of {} would generate its own AUTO_INCREMENT value for {}",
                self.table.name, column.name
            ),
            "Configure a keyGenerateStrategy for the column, or provide a positive integer",
        )
    }

    /// Returns the edit that puts a generated key into a row, replacing NULL or DEFAULT or
    /// appending it.
    fn key_edit(
        &self,
        insert: &Insert,
        row_index: usize,
        row: &[&Expression],
        old_value: Option<&Expression>,
        column: &str,
        value: &Value,
    ) -> Edit {
        let lexed = self.request.lexed;
        let range = |value: &Expression| lexed.byte_range(value.span.from, value.span.to);
        let row_tokens = match &insert.rows {
            InsertRows::Values(rows) => rows[row_index].0.from..rows[row_index].0.to,
            _ => 0..lexed.tokens.len(),
        };

        // Use a placeholder if the row has placeholders, and a literal otherwise.
        let first_parameter = lexed
            .parameters
            .partition_point(|&index| index < row_tokens.start);
        let has_parameters = lexed
            .parameters
            .get(first_parameter)
            .is_some_and(|&index| index < row_tokens.end);
        let key_part = match (has_parameters, value) {
            (true, _) => EditPart::Value(value.clone()),
            (false, Value::Text(text)) => EditPart::Text(string_literal(text)),
            (false, Value::Integer(value)) => EditPart::Text(value.to_string()),
            (false, _) => EditPart::Text("NULL".to_owned()),
        };

        if let Some(old_value) = old_value {
            return Edit {
                range: range(old_value),
                replacement: vec![key_part],
            };
        }

        // The row has no value for the key, so append it, directly after `(` if the row is empty.
        let end = match (&insert.rows, row.last()) {
            (InsertRows::Values(rows), None) => {
                lexed
                    .byte_range(rows[row_index].0.from, rows[row_index].0.from + 1)
                    .end
            }
            (_, Some(last)) => range(last).end,
            (_, None) => lexed.end,
        };
        let separator = match (&insert.rows, row.is_empty()) {
            (InsertRows::Set(_), _) => format!(", {column} = "),
            (_, true) => String::new(),
            (_, false) => ", ".to_owned(),
        };
        Edit {
            range: end..end,
            replacement: vec![EditPart::Text(separator), key_part],
        }
    }
}

/// Adds a row to the list of its data node in `shards`, which is sorted by node.
///
/// With `keeps_order`, which RETURNING requires, only adjacent rows can share a statement, and the
/// list is in the order of the rows instead.
fn add_row_to_shard(
    shards: &mut Vec<(usize, Vec<usize>)>,
    node: usize,
    row_index: usize,
    keeps_order: bool,
) {
    let shard_position = match shards.last() {
        Some((last, _)) if keeps_order && *last == node => Ok(shards.len() - 1),
        _ if keeps_order => Err(shards.len()),
        _ => shards.binary_search_by_key(&node, |(node, _)| *node),
    };
    match shard_position {
        Ok(index) => shards[index].1.push(row_index),
        Err(index) => shards.insert(index, (node, vec![row_index])),
    }
}
