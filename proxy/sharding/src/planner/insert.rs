//! Planning of INSERT and REPLACE. Each row is routed by its shard key, and missing keys are
//! generated.

use std::collections::BTreeMap;

use super::insert_keys::KeyValue;
use super::place::Placement;
use super::{Request, select};
use crate::constant::{Literal, is_utf8};
use crate::names::{MemberKind, Names, Role, TableLocation};
use crate::rewrite::{Bit, Edit, Rewriter, Written, identifier, string_literal, table_edits};
use crate::route::Route;
use crate::rules::ShardedTable;
use crate::schema;
use crate::syntax::{
    Body, Column, Expression, ExpressionKind, Insert, ItemValue, Query, Rows, Source,
};
use crate::{Access, LastId, Merge, Part, Plan, Rejection, Value};

fn refuse<T>(reason: impl Into<String>, remedy: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// The sharded table that an INSERT writes to.
struct Target<'r, 's> {
    request: &'r Request<'s>,
    table: &'s ShardedTable,
    columns: Option<&'s schema::Table>,
}

impl<'s> Request<'s> {
    pub(super) fn insert(&self, insert: &'s Insert) -> Result<Plan, Rejection> {
        let mut names = self.names();
        let block = names.block(None, Role::Top);
        // Treat the target as nullable, because the rows come from another source.
        names.source(&insert.target, block, true);
        let MemberKind::Table { place, columns, .. } = names.members[0].kind else {
            return refuse("the target of the INSERT is not a table", "");
        };
        names.assignments(&insert.update, block);
        for value in insert.returning.iter().flatten() {
            names.expression(value, block);
        }
        let table = match place {
            TableLocation::Sharded(table) => &self.rules.tables[table],
            _ => {
                self.read_rows(&mut names, insert, block);
                return self.insert_whole(&names, insert, place, columns);
            }
        };
        let target = Target {
            request: self,
            table,
            columns,
        };
        target.check_update(insert)?;
        let Some(given) = self.given_columns(insert, columns) else {
            return refuse(
                format!("the columns of {} are unknown", table.name),
                "List them explicitly: INSERT INTO t (a, b) ..",
            );
        };
        let plan = if let Rows::Query(query) = &insert.rows {
            names.fill_from(query, &given, &table.key_columns());
            target.insert_query(&names, insert, query, &given)?
        } else {
            self.read_rows(&mut names, insert, block);
            target.insert_rows(
                &names,
                insert,
                &given,
                &insert.value_rows().unwrap_or_default(),
            )?
        };
        let is_like_single = table.nodes.len() == 1 && plan.generated_key.is_none();
        Ok(if is_like_single {
            plan.with_last_id(self.server_last_id(insert, columns))
        } else {
            plan
        })
    }

    fn read_rows(&self, names: &mut Names<'s, '_>, insert: &'s Insert, block: usize) {
        match &insert.rows {
            Rows::Values(rows) => {
                let values = rows.iter().flat_map(|(_, values)| values);
                values.for_each(|value| names.expression(value, block));
            }
            Rows::Set(assignments) => names.assignments(assignments, block),
            Rows::Query(query) => {
                names.query(query, None, Role::Top);
            }
        }
    }

    /// Plans an INSERT into a table that is not sharded.
    fn insert_whole(
        &self,
        names: &Names<'s, '_>,
        insert: &Insert,
        place: TableLocation,
        columns: Option<&schema::Table>,
    ) -> Result<Plan, Rejection> {
        if place != TableLocation::Broadcast {
            let placement = self.place(names)?;
            if let (Some(root), Rows::Query(query)) = (placement.root, &insert.rows) {
                select::check_rows(names, query, root)?;
            }
            let plan = self.change(names, placement, Vec::new(), insert.returning.is_some())?;
            return Ok(plan.with_last_id(self.server_last_id(insert, columns)));
        }
        let Some(table) = columns.filter(|_| self.rules.sources.len() > 1) else {
            return Ok(self
                .change_everywhere(names, Vec::new(), false)?
                .with_last_id(self.server_last_id(insert, columns)));
        };
        let (given, rows) = (
            self.given_columns(insert, columns).unwrap_or_default(),
            insert.value_rows(),
        );
        for column in table
            .columns
            .iter()
            .filter(|column| column.has_random_default)
        {
            let at = given
                .iter()
                .position(|name| *name == column.name.to_lowercase());
            let lacks_it = |row: &Vec<&Expression>| {
                at.and_then(|at| row.get(at))
                    .is_none_or(|value| self.is_default(value))
            };
            if at.is_none() || rows.iter().flatten().any(lacks_it) {
                return refuse(
                    format!(
                        "each data source would compute its own default value for {}",
                        column.name
                    ),
                    "Provide a value for the column",
                );
            }
        }
        // The other copies can repeat the first one's keys if those are consecutive.
        let values = self.auto_values(insert, table);
        let generates_keys = values.contains(&KeyValue::Generated);
        let are_consecutive = rows.is_some()
            && !self.may_skip_rows(insert)
            && values.iter().all(|value| *value == KeyValue::Generated);
        if let Some(column) = table
            .auto_increment()
            .filter(|_| generates_keys && !are_consecutive)
        {
            return refuse(
                format!(
                    "each data source would generate its own AUTO_INCREMENT value for {}",
                    column.name
                ),
                "Provide a value for the column in all rows, or in none of a plain INSERT",
            );
        }
        self.change_everywhere(names, Vec::new(), generates_keys)
    }
}

impl<'s> Names<'s, '_> {
    /// Links the target's shard keys to the select items that supply them.
    fn fill_from(&mut self, query: &'s Query, given: &[String], keys: &[&str]) {
        let blocks = self.query(query, None, Role::Top);
        let [block] = blocks[..] else {
            return;
        };
        for key in keys {
            if let Some(item) = given.iter().position(|column| column == key) {
                self.fill((0, key), block, item);
            }
        }
    }
}

impl Target<'_, '_> {
    /// Rejects an ON DUPLICATE KEY UPDATE that could move a row to another shard.
    fn check_update(&self, insert: &Insert) -> Result<(), Rejection> {
        let lexed = self.request.lexed;
        let keys = self.table.key_columns();
        let is_same = |column: &Column, value: &Expression| {
            let value = match &value.kind {
                ExpressionKind::Call(call)
                    if lexed.is_any(call.name, &["VALUES", "VALUE", "LAST_INSERT_ID"]) =>
                {
                    call.arguments.first()
                }
                _ => Some(value),
            };
            let name = |at| lexed.name(at).to_lowercase();
            matches!(value.map(|value| &value.kind), Some(ExpressionKind::Column(other)) if name(other.name) == name(column.name))
        };
        for (column, value) in &insert.update {
            let name = lexed.name(column.name).to_lowercase();
            if keys.contains(&&*name) && !is_same(column, value) {
                return refuse(
                    format!(
                        "ON DUPLICATE KEY UPDATE would move a row of {} to another shard",
                        self.table.name
                    ),
                    format!("Do not assign {name}"),
                );
            }
        }
        Ok(())
    }

    /// Returns the edit that names the columns of an INSERT that is routed by position. The stored
    /// key is then the routed one, even if the columns have moved since the schema was read.
    fn column_list(&self, insert: &Insert) -> Option<Edit> {
        let Source::Table { name, .. } = insert.target else {
            return None;
        };
        if insert.columns.is_some()
            || matches!(insert.rows, Rows::Set(_))
            || self.table.nodes.len() == 1
        {
            return None;
        }

        let visible = self
            .columns?
            .columns
            .iter()
            .filter(|column| !column.is_invisible);
        let names: Vec<String> = visible.map(|column| identifier(&column.name)).collect();
        let list = format!(" ({})", names.join(", "));

        // The schema's names are UTF-8, which a server would misread in another character set.
        let is_readable = list.is_ascii() || is_utf8(self.request.context.collation);
        let end = self.request.lexed.bytes(0, name.name + 1).end;
        is_readable.then(|| Edit::replace(end..end, list))
    }

    fn insert_query(
        &self,
        names: &Names<'_, '_>,
        insert: &Insert,
        query: &Query,
        given: &[String],
    ) -> Result<Plan, Rejection> {
        let request = self.request;
        let generated = self.table.key.as_ref().map(|key| key.column.to_lowercase());
        let counted = self
            .columns
            .map(|table| &table.columns[..])
            .unwrap_or_default();
        let counted = counted.iter().filter(|column| column.is_auto_increment);
        let mut wanted = generated
            .into_iter()
            .chain(counted.map(|column| column.name.to_lowercase()));
        let items = match &query.first {
            Body::Select(select) => &select.items[..],
            Body::Query(_) => &[],
        };
        let is_requested = |at: usize| matches!(items.get(at).map(|item| &item.value), Some(ItemValue::Expression(value)) if request.key_value(Some(value), true) == KeyValue::Generated);
        if let Some(missing) = wanted.find(|column| {
            given
                .iter()
                .position(|name| name == column)
                .is_none_or(is_requested)
        }) && self.table.nodes.len() > 1
        {
            return refuse(
                format!("INSERT .. SELECT has no value for {missing}"),
                "Select a value for it, or insert the rows with VALUES",
            );
        }
        let placement: Placement = request.place(names)?;
        if let Some(root) = placement.root {
            select::check_rows(names, query, root)?;
        }
        let edits = Vec::from_iter(self.column_list(insert));
        request.change(names, placement, edits, insert.returning.is_some())
    }

    fn insert_rows<'e>(
        &self,
        names: &Names<'_, '_>,
        insert: &Insert,
        given: &[String],
        rows: &[Vec<&'e Expression>],
    ) -> Result<Plan, Rejection> {
        let (request, table) = (self.request, self.table);
        let lexed = request.lexed;
        if names.members.len() > 1 && table.nodes.len() > 1 {
            return refuse(
                "a subquery in the values of an INSERT into a sharded table is not supported",
                "Read its value in a separate statement",
            );
        }
        let key = table.key.as_ref();
        let key_at = key.and_then(|key| {
            given
                .iter()
                .position(|column| column.eq_ignore_ascii_case(&key.column))
        });
        self.check_counted(given, rows)?;
        if given.is_empty() && (table.nodes.len() > 1 || key.is_some()) {
            return refuse(
                "cannot route a row that has no values",
                "Provide a value for the shard key",
            );
        }
        let is_auto_increment = key
            .and_then(|key| self.column(&key.column))
            .is_some_and(|column| column.is_auto_increment);
        let old_key = |row: &[&'e Expression]| key_at.and_then(|at| row.get(at)).copied();
        let needs_key = |row: &[&'e Expression]| {
            request.key_value(old_key(row), is_auto_increment) == KeyValue::Generated
        };
        let new_keys = match key {
            Some(key) => request.keys.make_all(
                key.generator,
                request.context.now_ms,
                rows.iter().filter(|row| needs_key(row)).count(),
            )?,
            None => Vec::new(),
        };
        let generated_key = match new_keys.first() {
            Some(Value::Integer(key)) => u64::try_from(*key).ok(),
            _ => None,
        };
        let mut new_keys = new_keys.into_iter();
        // The generated keys of each data node.
        let mut stored: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        let mut edits = request.session_edits()?;
        edits.extend(self.column_list(insert));
        // Pairs of a data node and the indexes of its rows.
        let mut shards: Vec<(usize, Vec<usize>)> = Vec::new();
        for (number, row) in rows.iter().enumerate() {
            if row.len() != given.len() && !matches!(insert.rows, Rows::Set(_)) {
                let text = format!(
                    "Column count doesn't match value count at row {}",
                    number + 1
                );
                return Err(Rejection::new(1136, b"21S01", text, ""));
            }
            let mut own = None;
            if let Some(key) = key.filter(|_| needs_key(row))
                && let Some(value) = new_keys.next()
            {
                let old = old_key(row);
                edits.push(self.key_edit(insert, number, row, old, &key.column, &value));
                own = Some(match value {
                    Value::Text(text) => Literal::Text(text),
                    Value::Integer(value) => Literal::Integer(value),
                    _ => Literal::Null,
                });
            }
            let value = |column: &str| -> Option<Literal> {
                if let (Some(own), Some(key)) = (&own, key)
                    && key.column.eq_ignore_ascii_case(column)
                {
                    return Some(own.clone());
                }
                let at = given.iter().position(|name| name == column)?;
                request.constants().known(row.get(at)?)
            };
            let column = |name: &str| self.column(name);
            let route = Route {
                table,
                hint: request.hint,
                constants: request.constants(),
                column: &column,
            };
            let node = route.node(&value)?;
            if let Some(Literal::Integer(key)) = own {
                stored.entry(node).or_default().push(key.to_string());
            }
            // RETURNING must keep the order of the rows, so only adjacent ones can share a statement.
            let found = match shards.last() {
                Some((last, _)) if insert.returning.is_some() && *last == node => {
                    Ok(shards.len() - 1)
                }
                _ if insert.returning.is_some() => Err(shards.len()),
                _ => shards.binary_search_by_key(&node, |(node, _)| *node),
            };
            match found {
                Ok(at) => shards[at].1.push(number),
                Err(at) => shards.insert(at, (node, vec![number])),
            }
        }
        if let (Some(key), None, Some(columns)) = (key, key_at, &insert.columns) {
            let end = lexed
                .bytes(0, columns.last().map_or(0, |last| last + 1))
                .end;
            edits.push(Edit::replace(end..end, format!(", {}", key.column)));
        }
        let rewriter = Rewriter::new(lexed, table_edits(names), edits);
        let parts = shards.into_iter().map(|(node, numbers)| {
            let node = &table.nodes[node];
            let name = |_: usize| Some(node.table.clone());
            let mut written = Written::default();
            let Rows::Values(all) = &insert.rows else {
                let written = rewriter.write(0..lexed.end, &name);
                return request.part(node.source, written);
            };
            let row = |at: usize| lexed.bytes(all[at].0.from, all[at].0.to);
            rewriter.write_range(0..row(0).start, &name, &mut written);
            for (count, &number) in numbers.iter().enumerate() {
                if count > 0 {
                    written.sql.extend(b", ");
                }
                rewriter.write_range(row(number), &name, &mut written);
            }
            rewriter.write_range(row(all.len() - 1).end..lexed.end, &name, &mut written);
            request.part(node.source, written)
        });
        let parts: Vec<Part> = parts.collect();
        let merge = if insert.returning.is_some() {
            Merge::Returning
        } else {
            Merge::Sum
        };
        let mut plan = request.run(parts, merge, Access::Write);
        plan.generated_key = generated_key;
        if request.may_skip_rows(insert) {
            plan.key_probes = stored
                .iter()
                .filter_map(|(node, keys)| self.key_probe(*node, keys))
                .collect();
        } else if let Some(KeyValue::Explicit(Some(last))) = self
            .columns
            .and_then(|table| request.auto_values(insert, table).pop())
        {
            plan = plan.with_last_id(LastId::Explicit(last));
        }
        Ok(plan)
    }

    /// Returns the query for the smallest of these generated keys that a data node has stored.
    fn key_probe(&self, node: usize, keys: &[String]) -> Option<Part> {
        let (node, column) = (
            &self.table.nodes[node],
            identifier(&self.table.key.as_ref()?.column),
        );
        let mut written = Written::default();
        written.push(format!(
            "SELECT MIN({column}) FROM {} WHERE {column} IN ({})",
            identifier(&node.table),
            keys.join(", ")
        ));
        Some(self.request.part(node.source, written))
    }

    fn column(&self, name: &str) -> Option<&schema::Column> {
        self.columns?.column(name)
    }

    /// Rejects an INSERT that would let each shard generate its own AUTO_INCREMENT values.
    fn check_counted(&self, given: &[String], rows: &[Vec<&Expression>]) -> Result<(), Rejection> {
        let Some(column) = self.columns.and_then(schema::Table::auto_increment) else {
            return Ok(());
        };
        let key = self.table.key.as_ref();
        let is_made = key.is_some_and(|key| key.column.eq_ignore_ascii_case(&column.name));
        let at = given
            .iter()
            .position(|name| name.eq_ignore_ascii_case(&column.name));
        let is_counted = |row: &Vec<&Expression>| {
            let value = at.and_then(|at| row.get(at).copied());
            match self.request.key_value(value, true) {
                KeyValue::Generated => !is_made,
                KeyValue::Unknown => value.is_some_and(|value| self.request.may_request_key(value)),
                KeyValue::Explicit(_) => false,
            }
        };
        if self.table.nodes.len() == 1 || !rows.iter().any(is_counted) {
            return Ok(());
        }
        refuse(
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
        number: usize,
        row: &[&Expression],
        old: Option<&Expression>,
        column: &str,
        value: &Value,
    ) -> Edit {
        let lexed = self.request.lexed;
        let range = |value: &Expression| lexed.bytes(value.span.from, value.span.to);
        let whole = match &insert.rows {
            Rows::Values(rows) => rows[number].0.from..rows[number].0.to,
            _ => 0..lexed.tokens.len(),
        };
        // Use a placeholder if the row has placeholders, and a literal otherwise.
        let next = lexed.parameters.partition_point(|&at| at < whole.start);
        let has_parameters = lexed.parameters.get(next).is_some_and(|&at| at < whole.end);
        let bit = match (has_parameters, value) {
            (true, _) => Bit::Value(value.clone()),
            (false, Value::Text(text)) => Bit::Text(string_literal(text)),
            (false, Value::Integer(value)) => Bit::Text(value.to_string()),
            (false, _) => Bit::Text("NULL".to_owned()),
        };
        if let Some(old) = old {
            return Edit {
                range: range(old),
                with: vec![bit],
            };
        }
        let end = match (&insert.rows, row.last()) {
            (Rows::Values(rows), None) => {
                lexed
                    .bytes(rows[number].0.from, rows[number].0.from + 1)
                    .end
            }
            (_, Some(last)) => range(last).end,
            (_, None) => lexed.end,
        };
        let before = match (&insert.rows, row.is_empty()) {
            (Rows::Set(_), _) => format!(", {column} = "),
            (_, true) => String::new(),
            (_, false) => ", ".to_owned(),
        };
        Edit {
            range: end..end,
            with: vec![Bit::Text(before), bit],
        }
    }
}
