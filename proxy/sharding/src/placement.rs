//! The conditions under which new rules find all rows that were stored under the old ones.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::Planner;
use crate::layout::route_stored_row;
use crate::names::{TableLocation, locate_table};
use crate::protection::ColumnHandover;
use crate::rewrite::quote_identifier;
use crate::rules::{ShardedTable, Strategy};

/// A query on one physical table, whose result decides whether a change of rules is safe.
#[derive(Clone, Debug)]
pub struct PlacementCheck {
    /// Name of the logical table.
    pub table: String,
    /// The data source's name in the new rules, or its old name if it is being removed.
    pub source: Arc<str>,
    /// Name of the physical table.
    pub physical: String,
    /// The query, to which a locking clause can be appended.
    pub query: String,
    /// The condition on the query's result.
    pub requirement: Requirement,
    /// Whether a write under the old rules could violate the requirement after the check.
    pub conflicts_with_writes: bool,
    handover: Option<ColumnHandover>,
}

/// The condition of a [`PlacementCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// There is no row, because the new rules do not read the table.
    Empty,
    /// The new rules route the shard keys in each row to the data node with this index.
    RoutesTo(usize),
    /// The result is the same on all data sources of the new rules.
    EqualCopies,
    /// The two columns of each row represent the same value, under the old and the new encryption.
    Encrypted,
}

fn strategy_extends(new: &Strategy, old: &Strategy) -> bool {
    match (new, old) {
        (Strategy::Columns(new_columns, new), Strategy::Columns(old_columns, old)) => {
            new_columns == old_columns && new.extends(old)
        }
        _ => new == old,
    }
}

/// Returns whether the rules alone show that each key keeps its data node, if that still exists.
pub(crate) fn has_same_routing(new: &ShardedTable, old: &ShardedTable) -> bool {
    // A sole target accepts every key, whatever the algorithm returns.
    let has_sole_table = old.layout.iter().any(|group| group.tables.len() == 1);
    let splits_table = has_sole_table
        && new.layout.iter().any(|group| group.tables.len() > 1)
        && new.layout != old.layout;
    let splits_source = old.layout.len() == 1 && new.layout.len() > 1;

    !splits_table
        && !splits_source
        && new.is_auto == old.is_auto
        && new.has_only_alternative_keys_of(old)
        && new.source_naming == old.source_naming
        && new.table_naming == old.table_naming
        && strategy_extends(&new.by_source, &old.by_source)
        && strategy_extends(&new.by_table, &old.by_table)
}

impl Planner {
    /// Returns the checks that must pass before this planner replaces `former`. `successors` maps
    /// the old name of each remaining data source to its new name.
    pub fn placement_checks(
        &self,
        former: &Self,
        successors: &HashMap<Arc<str>, Arc<str>>,
    ) -> Vec<PlacementCheck> {
        let schema = former.schema();
        let sharded = former.rules.tables.iter().map(|table| &*table.name);
        let nodes = former.rules.tables.iter().flat_map(|table| &table.nodes);
        let physical: BTreeSet<String> = nodes.map(|node| node.table.to_lowercase()).collect();
        let unsharded = schema
            .table_names()
            .filter(|name| !physical.contains(&name.to_lowercase()));

        let tables: BTreeSet<&str> = sharded.chain(unsharded).collect();
        let mut checks = Vec::new();
        for table in tables {
            checks.extend(self.table_checks(table, former, successors));
            checks.extend(self.added_node_checks(table, former));
            checks.extend(self.encryption_checks(table, former));
        }
        checks
    }

    /// Returns the checks which prove that the rules find every stored row, and the reasons why
    /// other tables cannot pass such a check.
    pub fn row_checks(&self) -> (Vec<PlacementCheck>, Vec<String>) {
        let schema = self.schema();
        let sources = &self.rules.sources;
        let mut checks = Vec::new();
        let mut problems = Vec::new();

        // The shard of a hinted row does not depend on its values.
        let is_checkable = |table: &&ShardedTable| table.nodes.len() > 1 && !table.is_hinted();
        for table in self.rules.tables.iter().filter(is_checkable) {
            for (index, node) in table.nodes.iter().enumerate() {
                let requirement = Requirement::RoutesTo(index);
                checks.push(self.new_check(
                    &table.name,
                    &sources[node.source],
                    &node.table,
                    requirement,
                ));
            }
        }

        for name in schema.table_names().collect::<BTreeSet<_>>() {
            if let Some(table) = self.table_of_shard(name) {
                // A copy of a whole database also has the shards that belong to another one.
                for (source, source_name) in sources.iter().enumerate() {
                    let mut nodes = self.rules.tables.iter().flat_map(|table| &table.nodes);
                    let is_node = nodes
                        .any(|node| node.source == source && node.table.eq_ignore_ascii_case(name));
                    if !is_node && schema.table(source_name, name).is_some() {
                        checks.push(self.new_check(
                            &table.name,
                            source_name,
                            name,
                            Requirement::Empty,
                        ));
                    }
                }
                continue;
            }

            match locate_table(&self.rules, &schema, name).0 {
                TableLocation::Broadcast => {
                    checks.push(self.new_check(name, &sources[0], name, Requirement::EqualCopies));
                }
                TableLocation::Several => {
                    problems.push(format!(
                        "{name}: the table is in several data sources and has no rule"
                    ));
                }
                _ => {}
            }
        }
        (checks, problems)
    }

    /// Returns the sharded table that has this logical or physical name.
    fn table_of_shard(&self, name: &str) -> Option<&ShardedTable> {
        let logical = String::from_utf8_lossy(self.names.logical_table(name.as_bytes()));
        Some(&self.rules.tables[self.rules.table_index(&logical)?])
    }

    /// Returns the error for a server's message about a missing table, if that is only one shard of
    /// an existing table. The logical name alone would mislead.
    pub fn missing_shard_message(&self, message: &[u8]) -> Option<String> {
        let message = std::str::from_utf8(message).ok()?;
        let (_, physical) = message.split('\'').nth(1)?.split_once('.')?;
        let table = self.table_of_shard(physical)?;

        let schema = self.schema();
        let has_other_shard = table.nodes.iter().any(|node| {
            !node.table.eq_ignore_ascii_case(physical)
                && schema
                    .table(&self.rules.sources[node.source], &node.table)
                    .is_some()
        });
        has_other_shard.then(|| {
            format!("{message}. It is a shard of {0}: create it with CREATE TABLE IF NOT EXISTS {0} (..)", table.name)
        })
    }

    fn encryption_checks(&self, table: &str, former: &Self) -> Vec<PlacementCheck> {
        let schema = self.schema();
        let (location, definition) = locate_table(&self.rules, &schema, table);

        let mut checks = Vec::new();
        for handover in self
            .rules
            .protection
            .handovers(&former.rules.protection, table)
        {
            let Some(columns) = definition.and_then(|definition| handover.select_list(definition))
            else {
                continue;
            };
            for (source, physical) in self.physical_tables(table, location) {
                checks.push(PlacementCheck {
                    query: format!("SELECT {columns} FROM {}", quote_identifier(physical)),
                    handover: Some(handover.clone()),
                    ..self.new_check(
                        table,
                        &self.rules.sources[source],
                        physical,
                        Requirement::Encrypted,
                    )
                });
            }
        }
        checks
    }

    /// Returns whether queries use the same stored columns and keys as those of `former`.
    pub fn has_encryption_of(&self, former: &Self) -> bool {
        self.rules
            .protection
            .reads_same_columns(&former.rules.protection)
    }

    /// Returns the checks of existing tables that become data nodes, such as a copy of another one.
    fn added_node_checks(&self, table: &str, former: &Self) -> Vec<PlacementCheck> {
        let Some((new, old)) = self
            .rules
            .table_index(table)
            .zip(former.rules.table_index(table))
        else {
            return Vec::new();
        };
        let old_nodes = former.rules.tables[old].nodes.iter();
        let old_nodes: BTreeSet<_> = old_nodes
            .map(|node| (&former.rules.sources[node.source], &node.table))
            .collect();

        let mut checks = Vec::new();
        for (index, node) in self.rules.tables[new].nodes.iter().enumerate() {
            let source = &self.rules.sources[node.source];
            if !old_nodes.contains(&(source, &node.table))
                && self.schema().table(source, &node.table).is_some()
            {
                checks.push(PlacementCheck {
                    conflicts_with_writes: false,
                    ..self.new_check(table, source, &node.table, Requirement::RoutesTo(index))
                });
            }
        }
        checks
    }

    /// Returns the data source and the name of each physical table that can have a table's rows.
    fn physical_tables<'a>(
        &'a self,
        table: &'a str,
        location: TableLocation,
    ) -> Vec<(usize, &'a str)> {
        match location {
            TableLocation::Sharded(index) => self.rules.tables[index]
                .nodes
                .iter()
                .map(|node| (node.source, &*node.table))
                .collect(),
            TableLocation::Single(source) => vec![(source, table)],
            _ => (0..self.rules.sources.len())
                .map(|source| (source, table))
                .collect(),
        }
    }

    /// Returns the checks which prove that this planner finds the existing rows of `table`, which
    /// were stored under the rules of `former`. `successors` maps the old name of each remaining
    /// data source to its new name.
    fn table_checks(
        &self,
        table: &str,
        former: &Self,
        successors: &HashMap<Arc<str>, Arc<str>>,
    ) -> Vec<PlacementCheck> {
        let (old_location, _) = locate_table(&former.rules, &former.schema(), table);
        let (new_location, _) = locate_table(&self.rules, &self.schema(), table);

        match (old_location, new_location) {
            (TableLocation::Sharded(_), _) => {}
            // A broadcast table needs equal copies, which it has if it gains no data source.
            (_, TableLocation::Broadcast) => {
                let has_copy = |source: &Arc<str>| successors.values().any(|kept| kept == source);
                if matches!(old_location, TableLocation::Broadcast)
                    && self.rules.sources.iter().all(has_copy)
                {
                    return Vec::new();
                }
                return vec![self.new_check(
                    table,
                    &self.rules.sources[0],
                    table,
                    Requirement::EqualCopies,
                )];
            }
            (TableLocation::Single(_), _) | (_, TableLocation::Sharded(_)) => {}
            // The table is not sharded, and had no single data source that could be checked.
            _ => return Vec::new(),
        }

        // Each old physical table is either read as before, or its rows must still be routed to it,
        // or it must be empty.
        let mut checks = Vec::new();
        for (source, physical) in former.physical_tables(table, old_location) {
            let old_name = &former.rules.sources[source];
            let new_name = successors.get(old_name);
            let new_source = new_name.and_then(|name| self.rules.source_index(name));

            let requirement = match new_location {
                TableLocation::Single(single_source)
                    if Some(single_source) == new_source && physical == table =>
                {
                    continue;
                }
                TableLocation::Sharded(index) => {
                    let rule = &self.rules.tables[index];
                    let is_same_routing = match old_location {
                        TableLocation::Sharded(old_index) => {
                            has_same_routing(rule, &former.rules.tables[old_index])
                        }
                        _ => false,
                    };
                    match rule.nodes.iter().position(|node| {
                        Some(node.source) == new_source && *node.table == *physical
                    }) {
                        Some(_) if is_same_routing && new_name == Some(old_name) => continue,
                        Some(node) => Requirement::RoutesTo(node),
                        None => Requirement::Empty,
                    }
                }
                _ => Requirement::Empty,
            };
            checks.push(self.new_check(table, new_name.unwrap_or(old_name), physical, requirement));
        }
        checks
    }

    fn new_check(
        &self,
        table: &str,
        source: &Arc<str>,
        physical: &str,
        requirement: Requirement,
    ) -> PlacementCheck {
        let keys = self
            .rules
            .table_index(table)
            .map(|index| self.rules.tables[index].routing_columns());
        let keys: Vec<String> = keys.into_iter().flatten().map(quote_identifier).collect();

        let query = match requirement {
            Requirement::EqualCopies => {
                format!("SELECT COUNT(*) FROM {}", quote_identifier(physical))
            }
            Requirement::RoutesTo(_) if !keys.is_empty() => {
                format!(
                    "SELECT {} FROM {}",
                    keys.join(", "),
                    quote_identifier(physical)
                )
            }
            _ => format!("SELECT 1 FROM {} LIMIT 1", quote_identifier(physical)),
        };

        PlacementCheck {
            table: table.to_owned(),
            source: source.clone(),
            physical: physical.to_owned(),
            query,
            requirement,
            conflicts_with_writes: true,
            handover: None,
        }
    }

    /// Describes how a row of a check's query violates its requirement, if it does.
    pub fn placement_violation(
        &self,
        check: &PlacementCheck,
        row: &[Option<Vec<u8>>],
    ) -> Option<String> {
        let location = format!("{}.{}", check.source, check.physical);
        if let Some(handover) = &check.handover {
            return handover
                .describe_mismatch(row)
                .map(|cause| format!("in {location}, {cause}"));
        }

        // Unless the check is about routing, any row is a violation.
        let (Requirement::RoutesTo(expected_node), Some(index)) =
            (check.requirement, self.rules.table_index(&check.table))
        else {
            return Some(format!(
                "{location} has rows, and the new rules would not read them"
            ));
        };

        let table = &self.rules.tables[index];
        let keys = table.routing_columns();
        let schema = self.schema();
        let columns = schema
            .table(&check.source, &check.physical)
            .map_or(&[][..], |table| &table.columns);

        // The row holds the shard keys as text, in the order of `keys`.
        let key_value = |name: &str| {
            row.get(keys.iter().position(|key| *key == name)?)?
                .as_deref()
        };

        match route_stored_row(table, columns, &key_value) {
            Ok(node) if node == expected_node => None,
            Ok(node) => {
                let node = &table.nodes[node];
                let key: Vec<_> = row
                    .iter()
                    .flatten()
                    .map(|text| String::from_utf8_lossy(text))
                    .collect();
                Some(format!(
                    "the key {} is in {location}, but would belong in {}.{}",
                    key.join(", "),
                    self.rules.sources[node.source],
                    node.table
                ))
            }
            Err(rejection) => Some(format!(
                "a row of {location} cannot be routed: {}",
                rejection.reason
            )),
        }
    }
}
