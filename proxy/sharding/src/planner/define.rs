//! Planning of DDL and SHOW. DDL runs on all shards of a table, whereas one shard serves a SHOW.

use std::sync::Arc;

use super::Request;
use crate::lexer::Kind;
use crate::merge::{ColumnPosition as At, RowMerge};
use crate::names::TableLocation;
use crate::rewrite::{Edit, Rewriter};
use crate::syntax::{Definition, Inspected, Inspection, TableName, Verb};
use crate::{Access, Merge, Part, Plan, Rejection};

fn refuse<T>(reason: impl Into<String>, remedy: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// One target of a DDL statement: a data source and, for sharded tables, the data node index.
struct Shard {
    source: usize,
    node: Option<usize>,
}

impl Request<'_> {
    fn table_place(&self, name: TableName) -> TableLocation {
        let names = self.names();
        names.place(name).0
    }

    fn sources(&self, place: TableLocation) -> Vec<usize> {
        match place {
            TableLocation::Sharded(table) => self.rules.tables[table]
                .nodes
                .iter()
                .map(|node| node.source)
                .collect(),
            TableLocation::Broadcast => (0..self.rules.sources.len()).collect(),
            TableLocation::Single(source) => vec![source],
            TableLocation::Several | TableLocation::Unknown => vec![self.rules.default_source],
        }
    }

    pub(super) fn define(&self, definition: &Definition) -> Result<Plan, Rejection> {
        let mut all = definition.tables.iter().chain(&definition.references);
        let main = self.table_place(definition.tables[0]);
        if let Some(at) = definition.other {
            let names_divided = self.names_divided(at);
            let is_divided = matches!(main, TableLocation::Sharded(_) | TableLocation::Broadcast)
                || names_divided;
            if is_divided && self.rules.sources.len() > 1
                || main.is_sharded()
                || names_divided && !definition.is_view
            {
                let word = String::from_utf8_lossy(self.lexed.text(at)).into_owned();
                return refuse(
                    format!(
                        "{word} is not supported in DDL that involves a sharded or broadcast table"
                    ),
                    "List the columns explicitly, and add a rule for the new table",
                );
            }
        }
        // The first table with several data nodes determines the shards for all others.
        let divided =
            all.clone()
                .map(|&name| self.table_place(name))
                .find_map(|place| match place {
                    TableLocation::Sharded(table) if self.rules.tables[table].nodes.len() > 1 => {
                        Some(table)
                    }
                    _ => None,
                });
        let shards: Vec<Shard> = match (divided, main) {
            (Some(table), _) => {
                let nodes = self.rules.tables[table].nodes.iter().enumerate();
                let shard = |(at, node): (usize, &crate::rules::DataNode)| Shard {
                    source: node.source,
                    node: Some(at),
                };
                nodes.map(shard).collect()
            }
            (None, main) => {
                let places = definition.tables.iter().map(|&name| self.table_place(name));
                let sharded = places.clone().find(|place| {
                    matches!(place, TableLocation::Sharded(_) | TableLocation::Single(_))
                });
                let sources = self.sources(sharded.unwrap_or(main));
                sources
                    .into_iter()
                    .map(|source| Shard { source, node: None })
                    .collect()
            }
        };
        let repeats = shards.len() > 1
            && matches!(
                definition.verb,
                Verb::Drop | Verb::Alter | Verb::Create | Verb::Truncate
            );
        for &name in &definition.tables {
            let place = self.table_place(name);
            let follows = match (place, divided) {
                (TableLocation::Sharded(table), Some(divided)) => {
                    self.rules.tables[table].binding == self.rules.tables[divided].binding
                }
                (TableLocation::Broadcast, None) => true,
                _ => false,
            };
            if repeats && !follows {
                return refuse(
                    format!(
                        "{} is not sharded like the other tables of the statement",
                        self.lexed.name(name.name)
                    ),
                    "Use a separate statement for each table",
                );
            }
        }
        let has_sharded = all.any(|&name| self.table_place(name).is_sharded());
        let mut parts = Vec::with_capacity(shards.len());
        for shard in &shards {
            let mut edits = Vec::new();
            let mut own = String::new();
            for (number, &name) in definition
                .tables
                .iter()
                .chain(&definition.references)
                .enumerate()
            {
                let table = self.table_in(shard, name)?;
                if number == 0 {
                    own = table
                        .as_deref()
                        .map_or_else(|| self.lexed.name(name.name), ToOwned::to_owned);
                }
                edits.extend(self.name_edit(name, table));
            }
            if has_sharded && main != TableLocation::Broadcast {
                for &at in &definition.constraints {
                    let text = String::from_utf8_lossy(self.lexed.text(at)).into_owned();
                    let text = match self.lexed.kind(at) {
                        Some(Kind::Name) => format!(
                            "{}_{own}{}",
                            &text[..text.len() - 1],
                            &text[text.len() - 1..]
                        ),
                        _ => format!("{text}_{own}"),
                    };
                    edits.push(Edit::replace(self.lexed.bytes(at, at + 1), text));
                }
            }
            let written =
                Rewriter::new(self.lexed, edits, Vec::new()).write(0..self.lexed.end, &|_| None);
            parts.push(self.part(shard.source, written));
        }
        if definition.verb == Verb::Maintain {
            let merge = match parts.len() {
                1 => Merge::Pass,
                _ => Merge::Rows(Arc::new(RowMerge::default())),
            };
            // All maintenance statements except CHECKSUM TABLE commit implicitly.
            let access = if self.lexed.is(0, "CHECKSUM") {
                Access::Lock
            } else {
                Access::Define
            };
            return Ok(self.run(parts, merge, access));
        }
        Ok(Plan {
            changes_schema: true,
            pins_connection: definition.is_temporary,
            ..self.run(parts, Merge::Same, Access::Define)
        })
    }

    /// Returns whether any token from `from` on names a sharded or broadcast table.
    fn names_divided(&self, from: usize) -> bool {
        (from..self.lexed.tokens.len()).any(|at| {
            matches!(self.lexed.kind(at), Some(Kind::Word | Kind::Name))
                && matches!(
                    self.table_place(TableName {
                        database: None,
                        name: at
                    }),
                    TableLocation::Sharded(_) | TableLocation::Broadcast
                )
        })
    }

    /// Returns a table's physical name in a shard, or `None` if the name is unchanged.
    fn table_in(&self, shard: &Shard, name: TableName) -> Result<Option<Arc<str>>, Rejection> {
        let place = self.table_place(name);
        let away = || {
            refuse(
                format!(
                    "{} is not in data source {}, which holds another table of the statement",
                    self.lexed.name(name.name),
                    self.rules.sources[shard.source]
                ),
                "A foreign key or DDL statement cannot span data sources",
            )
        };
        match place {
            TableLocation::Sharded(table) => {
                let nodes = &self.rules.tables[table].nodes;
                let node = match (shard.node, nodes.len()) {
                    (_, 1) => 0,
                    (Some(node), _) => node,
                    (None, _) => return away(),
                };
                match nodes.get(node).filter(|node| node.source == shard.source) {
                    Some(node) => Ok(Some(node.table.clone())),
                    None => away(),
                }
            }
            TableLocation::Single(source) if source != shard.source => away(),
            _ => Ok(None),
        }
    }

    /// Returns the edit that replaces a table's name and removes its database qualifier.
    fn name_edit(&self, name: TableName, table: Option<Arc<str>>) -> Option<Edit> {
        let own = self.lexed.bytes(name.name, name.name + 1);
        if self.names().is_foreign(name) {
            return None;
        }
        let start = name
            .database
            .map_or(own.start, |at| self.lexed.bytes(at, at + 1).start);
        let text = String::from_utf8_lossy(self.lexed.text(name.name)).into_owned();
        let text = match (table, self.lexed.kind(name.name)) {
            (Some(table), Some(Kind::Name)) => {
                format!("{}{table}{}", &text[..1], &text[text.len() - 1..])
            }
            (Some(table), _) => table.to_string(),
            (None, _) if name.database.is_none() => return None,
            (None, _) => text,
        };
        Some(Edit::replace(start..own.end, text))
    }

    pub(super) fn inspect(&self, inspection: &Inspection) -> Result<Plan, Rejection> {
        let mut edits: Vec<Edit> = Vec::new();
        if let Some(span) = inspection.database {
            let name = self.lexed.name(span.to - 1);
            if name.eq_ignore_ascii_case(self.database) {
                edits.push(Edit::replace(self.lexed.bytes(span.from, span.to), ""));
            }
        }
        if inspection.kind == Inspected::Tables {
            return self.show_tables(inspection, edits);
        }
        let Some(table) = inspection.table else {
            let written =
                Rewriter::new(self.lexed, edits, Vec::new()).write(0..self.lexed.end, &|_| None);
            let part = self.part(self.rules.default_source, written);
            return Ok(self.run(vec![part], Merge::Pass, Access::Read));
        };
        let place = self.table_place(table);
        let source = self.sources(place)[0];
        let physical = match place {
            TableLocation::Sharded(table) => Some(self.rules.tables[table].nodes[0].table.clone()),
            _ => None,
        };
        edits.extend(self.name_edit(table, physical.clone()));
        let written =
            Rewriter::new(self.lexed, edits, Vec::new()).write(0..self.lexed.end, &|_| None);
        let merge = match (inspection.kind, physical) {
            (Inspected::Create, Some(physical)) => Merge::Rows(Arc::new(RowMerge {
                tables: vec![(physical.to_string(), self.lexed.name(table.name))],
                renames_values: true,
                ..RowMerge::default()
            })),
            _ => Merge::Pass,
        };
        Ok(self.run(vec![self.part(source, written)], merge, Access::Read))
    }

    /// Plans SHOW TABLES for all data sources, showing the shards of a table under its logical
    /// name.
    fn show_tables(
        &self,
        inspection: &Inspection,
        mut edits: Vec<Edit>,
    ) -> Result<Plan, Rejection> {
        let mut merge = RowMerge {
            renames_values: true,
            ..RowMerge::default()
        };
        let mut title = format!("Tables_in_{}", self.database);
        if let Some(filter) = inspection.filter {
            let is_like = self.lexed.is(filter.from, "LIKE") && filter.to == filter.from + 2;
            if !is_like {
                return refuse(
                    "SHOW TABLES with WHERE is not supported across data sources",
                    "Use LIKE instead",
                );
            }
            // The pattern applies to logical names, which the servers do not have, so the merger
            // evaluates it.
            let pattern = self.lexed.string(filter.from + 1, self.context);
            title = format!("{title} ({})", String::from_utf8_lossy(&pattern));
            merge.like = Some(pattern);
            edits.push(Edit::replace(self.lexed.bytes(filter.from, filter.to), ""));
        }
        merge.names.push((At::Start(0), title.into_bytes()));
        for table in &self.rules.tables {
            for node in &table.nodes {
                merge
                    .tables
                    .push((node.table.to_string(), table.name.clone()));
            }
        }
        let written =
            Rewriter::new(self.lexed, edits, Vec::new()).write(0..self.lexed.end, &|_| None);
        let parts = (0..self.rules.sources.len()).map(|source| self.part(source, written.clone()));
        let parts: Vec<Part> = parts.collect();
        Ok(self.run(parts, Merge::Rows(Arc::new(merge)), Access::Read))
    }
}
