//! Planning of DDL, which runs on all shards of a table.

use std::sync::Arc;

use super::Request;
use crate::lexer::Kind;
use crate::logical_names::{new_constraint, stored_names};
use crate::merge::RowMerge;
use crate::names::TableLocation;
use crate::rewrite::{Edit, identifier};
use crate::syntax::{Definition, NameUse, TableName, Verb};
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
    /// Returns the data source of each shard or copy of a table, with its name if that differs.
    pub(super) fn physical_tables(&self, name: TableName) -> Vec<(usize, Option<Arc<str>>)> {
        match self.location(name) {
            TableLocation::Sharded(table) => self.rules.tables[table]
                .nodes
                .iter()
                .map(|node| (node.source, Some(node.table.clone())))
                .collect(),
            place => self
                .sources(place)
                .into_iter()
                .map(|source| (source, None))
                .collect(),
        }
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
            TableLocation::Several => vec![self.rules.default_source],
            TableLocation::Unknown => vec![self.unknown_table_source()],
        }
    }

    pub(super) fn define(&self, definition: &Definition) -> Result<Plan, Rejection> {
        if let Some(plan) = self.rename()? {
            return Ok(plan);
        }
        if definition.verb == Verb::Maintain {
            return self.maintain(definition);
        }

        let (parts, tables) = match self.definition_parts(definition, Vec::new()) {
            // DROP TABLE can list tables that are sharded differently, so drop them one by one.
            Err(_) if definition.verb == Verb::Drop && definition.tables.len() > 1 => {
                self.separate_parts(definition)?
            }
            found => found?,
        };

        // These statements can simply be repeated after a failure.
        let is_repeatable = definition.verb == Verb::Truncate
            || definition.is_temporary
            || self.lexed.is_any(
                self.lexed.tokens.len().saturating_sub(2),
                &["DISABLE", "ENABLE"],
            );
        let is_sharded = self.location(definition.tables[0]).is_sharded();
        let merge = if is_repeatable {
            Merge::Same
        } else {
            Merge::Definitions { tables, is_sharded }
        };
        Ok(Plan {
            changes_schema: true,
            guard: self.check_definition(definition)?,
            pins_connection: definition.is_temporary,
            ..self.run(parts, merge, Access::Define)
        })
    }

    /// Plans ANALYZE, CHECK, CHECKSUM, OPTIMIZE or REPAIR TABLE.
    fn maintain(&self, definition: &Definition) -> Result<Plan, Rejection> {
        let (parts, _) = self.separate_parts(definition)?;
        let merge = RowMerge {
            maintained: Some(self.planner.names.clone()),
            ..RowMerge::default()
        };

        // All maintenance statements except CHECKSUM TABLE commit implicitly.
        let access = if self.lexed.is(0, "CHECKSUM") {
            Access::Lock
        } else {
            Access::Define
        };
        Ok(self.run(parts, Merge::Rows(Arc::new(merge)), access))
    }

    fn separate_parts(
        &self,
        definition: &Definition,
    ) -> Result<(Vec<Part>, Vec<String>), Rejection> {
        let first_token = |name: &TableName| name.database.unwrap_or(name.name);
        let (from, to) = (
            first_token(&definition.tables[0]),
            definition.tables[definition.tables.len() - 1].name + 1,
        );
        let (mut parts, mut tables) = (Vec::new(), Vec::new());
        for name in &definition.tables {
            let others = [
                self.lexed.bytes(from, first_token(name)),
                self.lexed.bytes(name.name + 1, to),
            ];
            let removals = others
                .into_iter()
                .filter(|range| !range.is_empty())
                .map(|range| Edit::replace(range, ""));
            let alone = Definition {
                tables: vec![*name],
                ..definition.clone()
            };
            let (mut more_parts, more_tables) =
                self.definition_parts(&alone, removals.collect())?;
            // Checksums are added up, so only one copy of a broadcast table may contribute.
            if self.lexed.is(0, "CHECKSUM") && self.location(*name) == TableLocation::Broadcast {
                more_parts.truncate(1);
            }
            parts.extend(more_parts);
            tables.extend(more_tables);
        }
        Ok((parts, tables))
    }

    /// Returns the statement for each shard, and the quoted name of the first table in each.
    fn definition_parts(
        &self,
        definition: &Definition,
        common_edits: Vec<Edit>,
    ) -> Result<(Vec<Part>, Vec<String>), Rejection> {
        if let Some(template) = definition.template {
            return self.like_parts(definition, template);
        }

        let all = definition.tables.iter().chain(&definition.references);
        let main = self.location(definition.tables[0]);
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
        let divided = all
            .map(|&name| self.location(name))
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
                let places = definition.tables.iter().map(|&name| self.location(name));
                let sharded = places.clone().find(|place| {
                    matches!(place, TableLocation::Sharded(_) | TableLocation::Single(_))
                });
                // A new view or copy belongs to the data source of the tables that it reads. Temporary
                // tables are always in the default data source, because the schema does not list them.
                let read = definition
                    .other
                    .filter(|_| !definition.is_temporary)
                    .into_iter()
                    .flat_map(|at| at..self.lexed.tokens.len());
                let read = read
                    .map(|at| self.location_of_token(at))
                    .find(|place| matches!(place, TableLocation::Single(_)));
                let sources = self.sources(sharded.or(read).unwrap_or(main));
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
            let place = self.location(name);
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
        let (mut parts, mut tables) = (Vec::new(), Vec::new());
        for shard in &shards {
            let mut edits = common_edits.clone();
            for &name in definition.tables.iter().chain(&definition.references) {
                edits.extend(self.name_edit(name, self.table_in(shard, name)?));
            }
            let own = self.table_in(shard, definition.tables[0])?;
            let own = own.unwrap_or_else(|| self.lexed.name(definition.tables[0].name).into());
            for &(at, usage) in &definition.names {
                let name = self.lexed.name(at);
                let stored = self.stored_name(&name, usage, definition.tables[0], shard, &own);
                if stored != name {
                    let is_plain = self.lexed.kind(at) == Some(Kind::Word) && !stored.contains('-');
                    edits.push(Edit::replace(
                        self.lexed.bytes(at, at + 1),
                        if is_plain {
                            stored
                        } else {
                            identifier(&stored)
                        },
                    ));
                }
            }
            parts.push(self.part(shard.source, self.edited(edits)));
            tables.push(identifier(&own));
        }
        Ok((parts, tables))
    }

    /// Returns the name of an index or constraint in the physical table `own` of a shard.
    fn stored_name(
        &self,
        name: &str,
        usage: NameUse,
        table: TableName,
        shard: &Shard,
        own: &str,
    ) -> String {
        let (logical, node) = (self.lexed.name(table.name), shard.node.unwrap_or(0));
        let known = self.schema.table(&self.rules.sources[shard.source], own);
        let exists =
            |name: &String| known.is_some_and(|table| table.names.contains(&name.to_lowercase()));
        if usage != NameUse::NewConstraint
            && let Some(found) = stored_names(name, &logical, own, node)
                .into_iter()
                .find(exists)
        {
            return found;
        }
        if usage == NameUse::Index || own.eq_ignore_ascii_case(&logical) {
            return name.to_owned();
        }
        let neighbours = self
            .physical_tables(table)
            .into_iter()
            .filter(|(source, _)| *source == shard.source);
        new_constraint(name, own, node, neighbours.count() == 1)
    }

    /// Returns whether any token from `from` on names a sharded or broadcast table.
    fn names_divided(&self, from: usize) -> bool {
        (from..self.lexed.tokens.len()).any(|at| {
            matches!(
                self.location_of_token(at),
                TableLocation::Sharded(_) | TableLocation::Broadcast
            )
        })
    }

    /// Returns a table's physical name in a shard, or `None` if the name is unchanged.
    fn table_in(&self, shard: &Shard, name: TableName) -> Result<Option<Arc<str>>, Rejection> {
        let place = self.location(name);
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
    pub(super) fn name_edit(&self, name: TableName, table: Option<Arc<str>>) -> Option<Edit> {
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
}
