//! The `rules:` section of a configuration: the location of each table and its sharding strategies.

mod alternative_keys;
mod binding;
mod periods;
pub(crate) mod read;
mod suggestions;

use std::collections::HashSet;
use std::sync::Arc;

use diwan_core_document::Node;

use crate::Schema;
use crate::algorithm::{Algorithm, NamingScheme};
use crate::protection::Protection;
pub(crate) use alternative_keys::AlternativeKey;
pub use periods::{NewTable, PeriodOutlook, PeriodPlan, TableState, TableStates};

/// An error or warning about a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Line number in the rule's file.
    pub line: u32,
    /// Description of the problem.
    pub text: String,
    /// Whether the problem prevents the rules from being used.
    pub is_fatal: bool,
}

/// The routing, encryption and masking rules of one logical database.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub(crate) sources: Vec<Arc<str>>,
    pub(crate) tables: Vec<ShardedTable>,
    /// Names of the broadcast tables, in lower case.
    pub(crate) broadcast: HashSet<String>,
    pub(crate) single: Vec<SinglePattern>,
    /// Index of the data source in which new single tables are created.
    pub(crate) default_source: usize,
    pub(crate) protection: Protection,
}

/// An entry of `!SINGLE tables`, such as `*.*`, `ds_0.*` or `ds_0.t_user`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SinglePattern {
    pub source: Option<usize>,
    /// Table name in lower case, or `None` for `*`.
    pub table: Option<String>,
}

/// A logical table that is split into several physical tables.
#[derive(Clone, Debug)]
pub(crate) struct ShardedTable {
    /// Logical name that clients use.
    pub name: String,
    /// Binding group ID. The data nodes of tables in the same group correspond by index.
    pub binding: usize,
    pub nodes: Vec<DataNode>,
    /// The data nodes grouped by data source.
    pub layout: Vec<SourceTables>,
    /// Data source name of each group in `layout`.
    pub source_names: Vec<Arc<str>>,
    pub by_source: Strategy,
    pub by_table: Strategy,
    pub alternative_keys: Vec<AlternativeKey>,
    pub source_naming: NamingScheme,
    pub table_naming: NamingScheme,
    /// Whether the table is in `autoTables`, whose physical tables are numbered across all sources.
    pub is_auto: bool,
    pub key: Option<GeneratedKey>,
    /// Whether an auditor requires a condition on the shard key.
    pub needs_key: bool,
    /// The value of `exactShardingKey`: whether each row is in the shard of the key that finds it.
    pub has_exact_key: Option<bool>,
    /// The value of `createAhead`: the number of future periods whose tables the proxy creates.
    pub create_ahead: Option<u16>,
}

/// The physical tables of a sharded table in one data source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceTables {
    pub source: usize,
    pub tables: Vec<Arc<str>>,
    /// Data node index of each table.
    pub nodes: Vec<usize>,
}

/// A physical table in a data source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DataNode {
    pub source: usize,
    pub table: Arc<str>,
}

/// Strategy that selects a data source, or a table within it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Strategy {
    #[default]
    None,
    /// Shards by the values of these columns, whose names are in lower case.
    Columns(Vec<String>, Arc<Algorithm>),
    /// Shards by a value from a hint comment.
    Hint(Arc<Algorithm>),
}

/// A column whose value the proxy generates if an INSERT omits it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GeneratedKey {
    pub column: String,
    pub generator: Generator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Generator {
    Snowflake {
        /// Maximum sequence number with which a millisecond starts (`max-vibration-offset`).
        vibration_max: u16,
        /// UTC offset of the midnight at which the timestamps start (`epoch-utc-offset`).
        offset_minutes: Option<i16>,
    },
    Uuid,
    /// Consecutive integers from blocks that the proxy reserves.
    Sequence,
    /// A generator that returns a constant, as in ShardingSphere's tests.
    #[cfg(test)]
    Fixed(u64),
}

impl Rules {
    /// Parses the routing, encryption and masking items of `rules:`. `sources` holds the
    /// keys of `dataSources`, in order.
    pub fn read(rules: &[&Node], sources: &[&str]) -> (Self, Vec<Diagnostic>) {
        read::read_rules(rules, sources)
    }

    /// Returns the names of the data sources and groups to which the rules refer.
    pub fn sources(&self) -> &[Arc<str>] {
        &self.sources
    }

    pub(crate) fn source_index(&self, name: &str) -> Option<usize> {
        self.sources.iter().position(|source| **source == *name)
    }

    pub(crate) fn table_index(&self, name: &str) -> Option<usize> {
        self.tables
            .iter()
            .position(|table| table.name.eq_ignore_ascii_case(name))
    }

    /// Returns whether any column is encrypted or masked.
    pub fn has_protected_columns(&self) -> bool {
        !self.protection.is_empty()
    }

    /// Returns whether there is one data source and no sharded table, so that statements need no
    /// rewriting.
    pub fn is_plain(&self) -> bool {
        self.sources.len() == 1 && self.tables.is_empty()
    }
}

impl Strategy {
    pub(crate) fn columns(&self) -> &[String] {
        match self {
            Self::Columns(columns, _) => columns,
            _ => &[],
        }
    }
}

impl ShardedTable {
    /// Groups the data nodes by source. Call this once the nodes are final.
    fn group_nodes_by_source(&mut self, sources: &[Arc<str>]) {
        self.layout.clear();
        for (index, node) in self.nodes.iter().enumerate() {
            // `autoTables` are numbered across all sources, so they form one group.
            let is_same_group =
                |group: &&mut SourceTables| self.is_auto || group.source == node.source;
            match self.layout.iter_mut().find(is_same_group) {
                Some(group) => {
                    group.tables.push(node.table.clone());
                    group.nodes.push(index);
                }
                None => self.layout.push(SourceTables {
                    source: node.source,
                    tables: vec![node.table.clone()],
                    nodes: vec![index],
                }),
            }
        }

        let names = self
            .layout
            .iter()
            .map(|group| sources[group.source].clone());
        self.source_names = names.collect();
    }

    /// Returns whether the shard of a row depends on the Java hash code of its key.
    pub(crate) fn is_hashed(&self) -> bool {
        [&self.by_source, &self.by_table]
            .into_iter()
            .any(|strategy| match strategy {
                Strategy::Columns(_, algorithm) => match &**algorithm {
                    Algorithm::HashModulo { .. } => true,
                    Algorithm::Inline(template) => template.is_hashed,
                    _ => false,
                },
                _ => false,
            })
            || self
                .alternative_keys
                .iter()
                .any(|key| key.expression.is_hashed)
    }

    /// Returns whether a hint selects the data source or the table of a row.
    pub(crate) fn is_hinted(&self) -> bool {
        matches!(self.by_source, Strategy::Hint(_)) || matches!(self.by_table, Strategy::Hint(_))
    }

    /// Returns whether equal keys select the data node with the same index in both tables.
    pub(crate) fn is_sharded_like(&self, other: &Self) -> bool {
        let mut aligned = other.clone();
        binding::align_nodes(self, &mut aligned).is_ok() && aligned.nodes == other.nodes
    }

    /// Returns the distinct shard key columns, in lower case.
    pub(crate) fn key_columns(&self) -> Vec<&str> {
        let mut columns: Vec<&str> = Vec::new();
        let all_columns = self
            .by_source
            .columns()
            .iter()
            .chain(self.by_table.columns());
        for column in all_columns {
            if !columns.contains(&&**column) {
                columns.push(column);
            }
        }
        columns
    }
}

/// Settings of a planner other than its rules.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Logical database name. A qualifier with this name is removed from table names.
    pub database: String,
    /// Names of the physical databases of the data sources.
    pub physical_databases: Vec<String>,
    /// Whether the proxy serves further logical databases, or must hide those of the servers.
    pub has_other_databases: bool,
    /// Whether the servers are MariaDB.
    pub is_mariadb: bool,
    /// Initial table metadata.
    pub schema: Schema,
    /// SNOWFLAKE worker ID from 0 to 1023, unique among running proxies. With `None`, SNOWFLAKE key
    /// generation fails.
    pub worker: Option<u16>,
    /// Seed for UUIDs, which must differ between runs.
    pub seed: u128,
    /// Maximum size of the statement cache, in bytes.
    pub cache_bytes_max: usize,
}
