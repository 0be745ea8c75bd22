//! Planning of INSERT and REPLACE. Each row is routed by its shard key, and missing keys are
//! generated.

use std::collections::BTreeMap;

use super::place::Placement;
use super::{Request, select};
use crate::constant::Literal;
use crate::names::{MemberKind, Names, Role, TableLocation};
use crate::rewrite::{Bit, Edit, Rewriter, Written, table_edits};
use crate::route::Route;
use crate::rules::ShardedTable;
use crate::schema;
use crate::syntax::{Column, Expression, ExpressionKind, Insert, Query, Rows};
use crate::{Access, Merge, Part, Plan, Rejection, Value};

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
        for (_, value) in &insert.update {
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
        let given = target.columns(insert)?;
        match &insert.rows {
            Rows::Query(query) => {
                names.fill_from(query, &given, &table.key_columns());
                target.insert_query(&names, query, &given)
            }
            Rows::Values(rows) => {
                let rows: Vec<Vec<&Expression>> =
                    rows.iter().map(|row| row.1.iter().collect()).collect();
                self.read_rows(&mut names, insert, block);
                target.insert_rows(&names, insert, &given, &rows)
            }
            Rows::Set(assignments) => {
                let row = assignments.iter().map(|(_, value)| value).collect();
                self.read_rows(&mut names, insert, block);
                target.insert_rows(&names, insert, &given, &[row])
            }
        }
    }

    fn read_rows(&self, names: &mut Names<'s, '_>, insert: &'s Insert, block: usize) {
        match &insert.rows {
            Rows::Values(rows) => {
                let values = rows.iter().flat_map(|(_, values)| values);
                values.for_each(|value| names.expression(value, block));
            }
            Rows::Set(assignments) => {
                assignments
                    .iter()
                    .for_each(|(_, value)| names.expression(value, block));
            }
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
            return self.change(names, placement, Access::Write);
        }
        let has_column = |name: &str| match (&insert.columns, &insert.rows) {
            (Some(columns), _) => columns
                .iter()
                .any(|&at| self.lexed.name(at).eq_ignore_ascii_case(name)),
            (None, Rows::Set(set)) => set
                .iter()
                .any(|(column, _)| self.lexed.name(column.name).eq_ignore_ascii_case(name)),
            (None, _) => true,
        };
        let columns = columns.map(|table| &table.columns[..]).unwrap_or_default();
        let counted = columns.iter().find(|column| column.is_auto_increment);
        if let Some(column) = counted.filter(|column| !has_column(&column.name))
            && self.rules.sources.len() > 1
        {
            return refuse(
                format!(
                    "each data source would generate its own AUTO_INCREMENT value for {}",
                    column.name
                ),
                "Provide a value for the column",
            );
        }
        self.change_everywhere(names)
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
    /// Returns the lower-case names of the columns that the INSERT provides.
    fn columns(&self, insert: &Insert) -> Result<Vec<String>, Rejection> {
        let lexed = self.request.lexed;
        if let Some(columns) = &insert.columns {
            return Ok(columns
                .iter()
                .map(|&at| lexed.name(at).to_lowercase())
                .collect());
        }
        if let Rows::Set(set) = &insert.rows {
            return Ok(set
                .iter()
                .map(|(column, _)| lexed.name(column.name).to_lowercase())
                .collect());
        }
        let Some(table) = self.columns else {
            return refuse(
                format!("the columns of {} are unknown", self.table.name),
                "List them explicitly: INSERT INTO t (a, b) ..",
            );
        };
        let visible = table.columns.iter().filter(|column| !column.is_invisible);
        Ok(visible.map(|column| column.name.to_lowercase()).collect())
    }

    /// Rejects an ON DUPLICATE KEY UPDATE that could move a row to another shard.
    fn check_update(&self, insert: &Insert) -> Result<(), Rejection> {
        let lexed = self.request.lexed;
        let keys = self.table.key_columns();
        let is_same = |column: &Column, value: &Expression| {
            let value = match &value.kind {
                ExpressionKind::Call(call) if lexed.is(call.name, "VALUES") => {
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

    fn insert_query(
        &self,
        names: &Names<'_, '_>,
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
        if let Some(missing) = wanted.find(|column| !given.contains(column))
            && self.table.nodes.len() > 1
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
        request.change(names, placement, Access::Write)
    }

    fn insert_rows(
        &self,
        names: &Names<'_, '_>,
        insert: &Insert,
        given: &[String],
        rows: &[Vec<&Expression>],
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
        self.check_counted(given)?;
        if given.is_empty() && (table.nodes.len() > 1 || key.is_some()) {
            return refuse(
                "cannot route a row that has no values",
                "Provide a value for the shard key",
            );
        }
        let mut generated_key = None;
        let mut edits = request.call_edits(names)?;
        let mut shards: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (number, row) in rows.iter().enumerate() {
            if row.len() != given.len() && !matches!(insert.rows, Rows::Set(_)) {
                let text = format!(
                    "Column count doesn't match value count at row {}",
                    number + 1
                );
                return Err(Rejection::new(1136, b"21S01", text, ""));
            }
            let is_asked = |value: &&Expression| {
                request.constants().value(value) == Some(Literal::Null)
                    || value.span.to == value.span.from + 1 && lexed.is(value.span.from, "DEFAULT")
            };
            let old = key_at.and_then(|at| row.get(at)).copied();
            let mut own = None;
            if let Some(key) = key.filter(|_| old.is_none_or(|value| is_asked(&value))) {
                let value = request.keys.make(key.generator, request.context.now_ms)?;
                if let Value::Integer(value) = value {
                    generated_key = generated_key.or(u64::try_from(value).ok());
                }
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
                request.constants().value(row.get(at)?)
            };
            let column = |name: &str| self.column(name);
            let route = Route {
                table,
                hint: request.hint,
                constants: request.constants(),
                column: &column,
            };
            shards.entry(route.node(&value)?).or_default().push(number);
        }
        if let (Some(key), None, Some(columns)) = (key, key_at, &insert.columns) {
            let end = lexed
                .bytes(0, columns.last().map_or(0, |last| last + 1))
                .end;
            edits.push(Edit::replace(end..end, format!(", {}", key.column)));
        }
        if insert.returning && shards.len() > 1 {
            return refuse(
                "RETURNING across shards is not supported",
                "Insert the rows one by one",
            );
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
        Ok(Plan {
            generated_key,
            ..request.run(parts, Merge::Sum, Access::Write)
        })
    }

    fn column(&self, name: &str) -> Option<&schema::Column> {
        let mut columns = self.columns?.columns.iter();
        columns.find(|column| column.name.eq_ignore_ascii_case(name))
    }

    /// Rejects an INSERT that would let each shard generate its own AUTO_INCREMENT values.
    fn check_counted(&self, given: &[String]) -> Result<(), Rejection> {
        let columns = self
            .columns
            .map(|table| &table.columns[..])
            .unwrap_or_default();
        let Some(column) = columns.iter().find(|column| column.is_auto_increment) else {
            return Ok(());
        };
        let is_made = self
            .table
            .key
            .as_ref()
            .is_some_and(|key| key.column.eq_ignore_ascii_case(&column.name));
        let is_given = given
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&column.name));
        if is_made || is_given || self.table.nodes.len() == 1 {
            Ok(())
        } else {
            refuse(
                format!(
                    "each shard of {} would generate its own AUTO_INCREMENT value for {}",
                    self.table.name, column.name
                ),
                "Configure a keyGenerateStrategy for the column, or provide a value",
            )
        }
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
            (false, Value::Text(text)) => Bit::Text(format!("'{}'", String::from_utf8_lossy(text))),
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
