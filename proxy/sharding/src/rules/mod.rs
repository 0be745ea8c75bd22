//! `rules:` of a configuration: which tables lie where, and how their keys find them.

mod binding;
mod read;

use std::collections::HashSet;
use std::sync::Arc;

use diwan_document::Node;

use crate::Schema;
use crate::algorithm::{Algorithm, Naming};

/// Something in a rule that its author should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// In the file that the rule stands in.
    pub line: u32,
    /// What is wrong.
    pub text: String,
    /// Whether nothing runs with it.
    pub is_fatal: bool,
}

/// `!SHARDING`, `!BROADCAST` and `!SINGLE` of one database.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub(crate) sources: Vec<Arc<str>>,
    pub(crate) tables: Vec<ShardedTable>,
    /// In lower case.
    pub(crate) broadcast: HashSet<String>,
    pub(crate) single: Vec<SinglePattern>,
    /// Where new tables go.
    pub(crate) default_source: usize,
}

/// An item of `!SINGLE tables`: `*.*`, `ds_0.*`, `ds_0.t_user`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SinglePattern {
    pub source: Option<usize>,
    /// In lower case.
    pub table: Option<String>,
}

/// A table that lies in several ones.
#[derive(Clone, Debug)]
pub(crate) struct ShardedTable {
    /// As clients call it.
    pub name: String,
    /// Tables with the same number are bound: their nodes are alike, one by one.
    pub binding: usize,
    pub nodes: Vec<DataNode>,
    /// The same, by source.
    pub layout: Vec<SourceTables>,
    /// The names of the layout's sources.
    pub source_names: Vec<Arc<str>>,
    pub by_source: Strategy,
    pub by_table: Strategy,
    pub source_naming: Naming,
    pub table_naming: Naming,
    /// Of `autoTables`: its tables are numbered over all sources.
    pub is_auto: bool,
    pub key: Option<GeneratedKey>,
    /// An auditor wants a shard key in every condition.
    pub needs_key: bool,
}

/// The tables of a sharded one that lie in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceTables {
    pub source: usize,
    pub tables: Vec<Arc<str>>,
    /// Their numbers among the nodes.
    pub nodes: Vec<usize>,
}

/// A table in a source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DataNode {
    pub source: usize,
    pub table: Arc<str>,
}

/// What decides on a source, or on a table in it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Strategy {
    #[default]
    None,
    /// The values of columns, their names in lower case.
    Columns(Vec<String>, Arc<Algorithm>),
    /// What a comment says.
    Hint(Arc<Algorithm>),
}

/// A column whose value is made here if an INSERT has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GeneratedKey {
    pub column: String,
    pub generator: Generator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Generator {
    Snowflake {
        /// The sequence of a millisecond begins between 0 and this.
        vibration_max: u16,
    },
    Uuid,
    /// ShardingSphere's tests have one that always gives the same.
    #[cfg(test)]
    Fixed(u64),
}

impl Rules {
    /// Reads the items of `rules:` that have these three tags; `sources` are the keys of `dataSources`, in their order.
    pub fn read(rules: &[&Node], sources: &[&str]) -> (Self, Vec<Diagnostic>) {
        read::read(rules, sources)
    }

    pub(crate) fn table(&self, name: &str) -> Option<usize> {
        self.tables
            .iter()
            .position(|table| table.name.eq_ignore_ascii_case(name))
    }

    /// Whether one server has everything as clients see it, so that every statement may go there as it is.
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
    /// Groups the nodes once they are final.
    fn lay_out(&mut self, sources: &[Arc<str>]) {
        self.layout.clear();
        for (at, node) in self.nodes.iter().enumerate() {
            // Tables of `autoTables` are numbered over all sources.
            let is_it = |group: &&mut SourceTables| self.is_auto || group.source == node.source;
            match self.layout.iter_mut().find(is_it) {
                Some(group) => {
                    group.tables.push(node.table.clone());
                    group.nodes.push(at);
                }
                None => self.layout.push(SourceTables {
                    source: node.source,
                    tables: vec![node.table.clone()],
                    nodes: vec![at],
                }),
            }
        }
        let names = self
            .layout
            .iter()
            .map(|group| sources[group.source].clone());
        self.source_names = names.collect();
    }

    /// All columns that decide where a row lies, each once, in lower case.
    pub(crate) fn key_columns(&self) -> Vec<&str> {
        let mut columns: Vec<&str> = Vec::new();
        let all = self
            .by_source
            .columns()
            .iter()
            .chain(self.by_table.columns());
        for column in all {
            if !columns.contains(&&**column) {
                columns.push(column);
            }
        }
        columns
    }
}

/// What a planner starts with beside its rules.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The database's name for clients: `name.table` is `table`.
    pub database: String,
    /// The tables that there are.
    pub schema: Schema,
    /// SNOWFLAKE's, 0 to 1023: no two proxies that run at the same time may have the same. None: SNOWFLAKE's keys are refused.
    pub worker: Option<u16>,
    /// Any number that no other run has, for UUIDs.
    pub seed: u128,
    /// Bytes that parsed statements may take.
    pub cache_bytes_max: usize,
}
