//! Planning of DDL, which runs on all shards of a table.

use std::sync::Arc;

use super::PlanRequest;
use crate::lexer::TokenKind;
use crate::logical_names::{new_constraint_name, stored_names};
use crate::merge::RowMerge;
use crate::names::TableLocation;
use crate::rewrite::{Edit, quote_identifier};
use crate::syntax::{DdlStatement, DdlVerb, NameUse, TableName};
use crate::{Access, Merge, Part, Plan, Rejection};

fn reject<T>(reason: impl Into<String>, remedy: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::unsupported(reason, remedy))
}

/// One target of a DDL statement: a data source and, for sharded tables, the data node index.
struct DdlTarget {
    source: usize,
    node: Option<usize>,
}

impl PlanRequest<'_> {
    /// Returns the data source of each shard or copy of a table, with its name if that differs.
    pub(super) fn physical_tables(&self, name: TableName) -> Vec<(usize, Option<Arc<str>>)> {
        match self.location(name) {
            TableLocation::Sharded(table) => self.rules.tables[table]
                .nodes
                .iter()
                .map(|node| (node.source, Some(node.table.clone())))
                .collect(),
            location => self
                .sources_at(location)
                .into_iter()
                .map(|source| (source, None))
                .collect(),
        }
    }

    fn sources_at(&self, location: TableLocation) -> Vec<usize> {
        match location {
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

    pub(super) fn plan_definition(&self, definition: &DdlStatement) -> Result<Plan, Rejection> {
        if let Some(plan) = self.plan_rename()? {
            return Ok(plan);
        }
        if definition.verb == DdlVerb::Maintain {
            return self.plan_maintenance(definition);
        }

        let (parts, tables) = match self.definition_parts(definition, Vec::new()) {
            // DROP TABLE can list tables that are sharded differently, so drop them one by one.
            Err(_) if definition.verb == DdlVerb::Drop && definition.tables.len() > 1 => {
                self.parts_per_table(definition)?
            }
            result => result?,
        };

        // These statements can simply be repeated after a failure.
        let is_repeatable = definition.verb == DdlVerb::Truncate
            || definition.is_temporary
            || self.lexed.token_is_any(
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
            ..self.plan_from_parts(parts, merge, Access::Define)
        })
    }

    /// Plans ANALYZE, CHECK, CHECKSUM, OPTIMIZE or REPAIR TABLE.
    fn plan_maintenance(&self, definition: &DdlStatement) -> Result<Plan, Rejection> {
        let (parts, _) = self.parts_per_table(definition)?;
        let merge = RowMerge {
            maintenance_names: Some(self.planner.names.clone()),
            ..RowMerge::default()
        };

        // All maintenance statements except CHECKSUM TABLE commit implicitly.
        let access = if self.lexed.token_is(0, "CHECKSUM") {
            Access::Lock
        } else {
            Access::Define
        };
        Ok(self.plan_from_parts(parts, Merge::Rows(Arc::new(merge)), access))
    }

    fn parts_per_table(
        &self,
        definition: &DdlStatement,
    ) -> Result<(Vec<Part>, Vec<String>), Rejection> {
        let first_token = |name: &TableName| name.database.unwrap_or(name.name);
        let from = first_token(&definition.tables[0]);
        let to = definition.tables[definition.tables.len() - 1].name + 1;

        let mut parts = Vec::new();
        let mut tables = Vec::new();
        for name in &definition.tables {
            let other_tables = [
                self.lexed.byte_range(from, first_token(name)),
                self.lexed.byte_range(name.name + 1, to),
            ];
            let removals = other_tables
                .into_iter()
                .filter(|range| !range.is_empty())
                .map(|range| Edit::replace(range, ""));
            let single_table = DdlStatement {
                tables: vec![*name],
                ..definition.clone()
            };

            let (mut table_parts, table_names) =
                self.definition_parts(&single_table, removals.collect())?;
            // Checksums are added up, so only one copy of a broadcast table may contribute.
            if self.lexed.token_is(0, "CHECKSUM")
                && self.location(*name) == TableLocation::Broadcast
            {
                table_parts.truncate(1);
            }
            parts.extend(table_parts);
            tables.extend(table_names);
        }

        Ok((parts, tables))
    }

    /// Returns the statement for each shard, and the quoted name of the first table in each.
    fn definition_parts(
        &self,
        definition: &DdlStatement,
        common_edits: Vec<Edit>,
    ) -> Result<(Vec<Part>, Vec<String>), Rejection> {
        if let Some(template) = definition.template {
            return self.create_like_parts(definition, template);
        }

        self.check_copy_or_rename(definition)?;

        // The first table with several data nodes determines the shards for all others.
        let all_tables = definition.tables.iter().chain(&definition.references);
        let leading_table = all_tables
            .map(|&name| self.location(name))
            .find_map(|location| match location {
                TableLocation::Sharded(table) if self.rules.tables[table].nodes.len() > 1 => {
                    Some(table)
                }
                _ => None,
            });

        let shards = match leading_table {
            Some(table) => self.sharded_targets(table),
            None => self.unsharded_targets(definition),
        };

        let runs_on_several_shards = shards.len() > 1
            && matches!(
                definition.verb,
                DdlVerb::Drop | DdlVerb::Alter | DdlVerb::Create | DdlVerb::Truncate
            );
        if runs_on_several_shards {
            self.check_sharded_alike(definition, leading_table)?;
        }

        let mut parts = Vec::new();
        let mut tables = Vec::new();
        for shard in &shards {
            let mut edits = common_edits.clone();
            for &name in definition.tables.iter().chain(&definition.references) {
                edits.extend(self.name_edit(name, self.physical_name_in_shard(shard, name)?));
            }

            let physical_name = self
                .physical_name_in_shard(shard, definition.tables[0])?
                .unwrap_or_else(|| self.lexed.unquoted_name(definition.tables[0].name).into());
            edits.extend(self.stored_name_edits(definition, shard, &physical_name));

            parts.push(self.new_part(shard.source, self.edited_statement(edits)));
            tables.push(quote_identifier(&physical_name));
        }

        Ok((parts, tables))
    }

    /// Rejects DDL that copies rows or renames a table, if it involves a sharded table or a table
    /// with several copies.
    fn check_copy_or_rename(&self, definition: &DdlStatement) -> Result<(), Rejection> {
        let Some(index) = definition.copy_or_rename_token else {
            return Ok(());
        };

        let main_location = self.location(definition.tables[0]);
        let names_distributed = self.names_distributed_table(index);
        let is_distributed = matches!(
            main_location,
            TableLocation::Sharded(_) | TableLocation::Broadcast
        ) || names_distributed;
        if is_distributed && self.rules.sources.len() > 1
            || main_location.is_sharded()
            || names_distributed && !definition.is_view
        {
            let word = String::from_utf8_lossy(self.lexed.text(index)).into_owned();
            return reject(
                format!(
                    "{word} is not supported in DDL that involves a sharded or broadcast table"
                ),
                "List the columns explicitly, and add a rule for the new table",
            );
        }
        Ok(())
    }

    /// Returns one target for each data node of a sharded table.
    fn sharded_targets(&self, table: usize) -> Vec<DdlTarget> {
        let nodes = self.rules.tables[table].nodes.iter().enumerate();
        nodes
            .map(|(index, node)| DdlTarget {
                source: node.source,
                node: Some(index),
            })
            .collect()
    }

    /// Returns the data sources of a statement in which no table has several data nodes.
    fn unsharded_targets(&self, definition: &DdlStatement) -> Vec<DdlTarget> {
        let mut locations = definition.tables.iter().map(|&name| self.location(name));
        let fixed_location = locations.find(|location| {
            matches!(
                location,
                TableLocation::Sharded(_) | TableLocation::Single(_)
            )
        });

        // A new view or copy belongs to the data source of the tables that it reads. Temporary
        // tables are always in the default data source, because the schema does not list them.
        let read_location = definition
            .copy_or_rename_token
            .filter(|_| !definition.is_temporary)
            .into_iter()
            .flat_map(|index| index..self.lexed.tokens.len());
        let read_location = read_location
            .map(|index| self.location_of_token(index))
            .find(|location| matches!(location, TableLocation::Single(_)));

        let location = fixed_location
            .or(read_location)
            .unwrap_or_else(|| self.location(definition.tables[0]));
        self.sources_at(location)
            .into_iter()
            .map(|source| DdlTarget { source, node: None })
            .collect()
    }

    /// Verifies that all tables of a statement have the same shards: they are all bound to
    /// `leading_table`, or are all broadcast tables.
    fn check_sharded_alike(
        &self,
        definition: &DdlStatement,
        leading_table: Option<usize>,
    ) -> Result<(), Rejection> {
        for &name in &definition.tables {
            let location = self.location(name);
            let is_sharded_alike = match (location, leading_table) {
                (TableLocation::Sharded(table), Some(leading_table)) => {
                    self.rules.tables[table].binding == self.rules.tables[leading_table].binding
                }
                (TableLocation::Broadcast, None) => true,
                _ => false,
            };
            if !is_sharded_alike {
                return reject(
                    format!(
                        "{} is not sharded like the other tables of the statement",
                        self.lexed.unquoted_name(name.name)
                    ),
                    "Use a separate statement for each table",
                );
            }
        }
        Ok(())
    }

    /// Returns the edits that replace the names of indexes and constraints by the names that they
    /// have in the table `physical_name` of a shard.
    fn stored_name_edits(
        &self,
        definition: &DdlStatement,
        shard: &DdlTarget,
        physical_name: &str,
    ) -> Vec<Edit> {
        let mut edits = Vec::new();
        for &(index, usage) in &definition.names {
            let name = self.lexed.unquoted_name(index);
            let stored = self.stored_name(&name, usage, definition.tables[0], shard, physical_name);
            if stored != name {
                let is_plain =
                    self.lexed.kind(index) == Some(TokenKind::Word) && !stored.contains('-');
                edits.push(Edit::replace(
                    self.lexed.byte_range(index, index + 1),
                    if is_plain {
                        stored
                    } else {
                        quote_identifier(&stored)
                    },
                ));
            }
        }
        edits
    }

    /// Returns the name of an index or constraint in the physical table `physical_name` of a shard.
    fn stored_name(
        &self,
        name: &str,
        usage: NameUse,
        table: TableName,
        shard: &DdlTarget,
        physical_name: &str,
    ) -> String {
        let logical = self.lexed.unquoted_name(table.name);
        let node = shard.node.unwrap_or(0);
        let stored_table = self
            .schema
            .table(&self.rules.sources[shard.source], physical_name);
        let exists = |name: &String| {
            stored_table.is_some_and(|table| table.names.contains(&name.to_lowercase()))
        };

        if usage != NameUse::NewConstraint
            && let Some(stored) = stored_names(name, &logical, physical_name, node)
                .into_iter()
                .find(exists)
        {
            return stored;
        }

        if usage == NameUse::Index || physical_name.eq_ignore_ascii_case(&logical) {
            return name.to_owned();
        }

        let neighbours = self
            .physical_tables(table)
            .into_iter()
            .filter(|(source, _)| *source == shard.source);
        new_constraint_name(name, physical_name, node, neighbours.count() == 1)
    }

    /// Returns whether any token from `from` on names a sharded or broadcast table.
    fn names_distributed_table(&self, from: usize) -> bool {
        (from..self.lexed.tokens.len()).any(|index| {
            matches!(
                self.location_of_token(index),
                TableLocation::Sharded(_) | TableLocation::Broadcast
            )
        })
    }

    /// Returns a table's physical name in a shard, or `None` if the name is unchanged.
    fn physical_name_in_shard(
        &self,
        shard: &DdlTarget,
        name: TableName,
    ) -> Result<Option<Arc<str>>, Rejection> {
        let location = self.location(name);
        let reject_other_source = || {
            reject(
                format!(
                    "{} is not in data source {}, which holds another table of the statement",
                    self.lexed.unquoted_name(name.name),
                    self.rules.sources[shard.source]
                ),
                "A foreign key or DDL statement cannot span data sources",
            )
        };

        match location {
            TableLocation::Sharded(table) => {
                let nodes = &self.rules.tables[table].nodes;
                let node = match (shard.node, nodes.len()) {
                    (_, 1) => 0,
                    (Some(node), _) => node,
                    (None, _) => return reject_other_source(),
                };
                match nodes.get(node).filter(|node| node.source == shard.source) {
                    Some(node) => Ok(Some(node.table.clone())),
                    None => reject_other_source(),
                }
            }
            TableLocation::Single(source) if source != shard.source => reject_other_source(),
            _ => Ok(None),
        }
    }

    /// Returns the edit that replaces a table's name and removes its database qualifier.
    pub(super) fn name_edit(&self, name: TableName, table: Option<Arc<str>>) -> Option<Edit> {
        let name_range = self.lexed.byte_range(name.name, name.name + 1);
        if self.name_resolver().is_in_other_database(name) {
            return None;
        }

        let start = name.database.map_or(name_range.start, |index| {
            self.lexed.byte_range(index, index + 1).start
        });

        let text = String::from_utf8_lossy(self.lexed.text(name.name)).into_owned();
        let text = match (table, self.lexed.kind(name.name)) {
            (Some(table), Some(TokenKind::Name)) => {
                format!("{}{table}{}", &text[..1], &text[text.len() - 1..])
            }
            (Some(table), _) => table.to_string(),
            (None, _) if name.database.is_none() => return None,
            (None, _) => text,
        };
        Some(Edit::replace(start..name_range.end, text))
    }
}
