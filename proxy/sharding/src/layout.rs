//! The physical tables behind a logical one, and the routing of stored rows to them.

use crate::constant::{Constants, Literal};
use crate::hint::Hint;
use crate::lexer::Lexed;
use crate::placement::has_same_routing;
use crate::route::TableRouter;
use crate::rules::{Generator, Rules, ShardedTable};
use crate::schema::{Column, TypeClass};
use crate::{Context, Rejection, Schema};

/// Prefix of the tables that a move keeps on the servers. Clients do not see them.
pub const MOVE_TABLE_PREFIX: &str = "diwan_move_";

/// The place of a logical table according to the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableLayout {
    /// The data source and the name of each physical table. The list is empty if no rule places the
    /// table.
    pub nodes: Vec<(String, String)>,
    /// Whether each physical table has only a part of the rows.
    pub is_split: bool,
    /// Lower-case names of the columns that select the physical table of a row.
    pub shard_keys: Vec<String>,
    /// The column whose values the proxy generates.
    pub generated_key: Option<String>,
    /// Whether those values are SNOWFLAKE keys, which need 64 bits.
    pub has_snowflake_keys: bool,
    /// Whether a hint selects the physical table of a row.
    pub is_hinted: bool,
    /// Whether `createAhead` adds physical tables over time.
    pub is_created_ahead: bool,
}

impl Rules {
    fn sharded_table(&self, name: &str) -> Option<&ShardedTable> {
        Some(&self.tables[self.table_index(name)?])
    }

    /// Returns the data source in which a table without a rule is created.
    pub fn default_source(&self) -> &str {
        &self.sources[self.default_source]
    }

    /// Returns the name of the sharded table that has this data node.
    pub fn table_of_node(&self, source: &str, physical: &str) -> Option<&str> {
        let has_node = |table: &&ShardedTable| {
            table.nodes.iter().any(|node| {
                *self.sources[node.source] == *source && node.table.eq_ignore_ascii_case(physical)
            })
        };
        self.tables.iter().find(has_node).map(|table| &*table.name)
    }

    /// Returns the place of a logical table.
    pub fn table_layout(&self, name: &str) -> TableLayout {
        let node = |source: usize, table: &str| (self.sources[source].to_string(), table.into());
        let Some(table) = self.sharded_table(name) else {
            let lowercase_name = name.to_lowercase();
            let nodes = if self.broadcast.contains(&lowercase_name) {
                (0..self.sources.len())
                    .map(|source| node(source, name))
                    .collect()
            } else {
                self.single
                    .iter()
                    .find(|pattern| pattern.table.as_ref() == Some(&lowercase_name))
                    .and_then(|pattern| Some(vec![node(pattern.source?, name)]))
                    .unwrap_or_default()
            };
            return TableLayout {
                nodes,
                ..TableLayout::default()
            };
        };

        let is_split = table.nodes.len() > 1;
        let shard_keys = table.key_columns().into_iter().filter(|_| is_split);
        let generator = table.key.as_ref().map(|key| key.generator);
        TableLayout {
            nodes: table
                .nodes
                .iter()
                .map(|data_node| node(data_node.source, &data_node.table))
                .collect(),
            is_split,
            shard_keys: shard_keys.map(str::to_owned).collect(),
            generated_key: table.key.as_ref().map(|key| key.column.clone()),
            has_snowflake_keys: matches!(generator, Some(Generator::Snowflake { .. })),
            is_hinted: is_split && table.is_hinted(),
            is_created_ahead: table.create_ahead.is_some(),
        }
    }

    /// Returns whether both rules send each row of a sharded table to the node with the same index.
    pub fn routes_like(&self, other: &Self, table: &str) -> bool {
        let tables = self.sharded_table(table).zip(other.sharded_table(table));
        tables.is_some_and(|(own, other)| has_same_routing(own, other))
    }

    /// Returns whether two tables send equal keys to the node with the same index.
    pub fn are_sharded_alike(&self, first: &str, second: &str) -> bool {
        let tables = self.sharded_table(first).zip(self.sharded_table(second));
        tables.is_some_and(|(first, second)| first.is_sharded_like(second))
    }

    /// Returns the router of a table that is split, or `None` for any other table. `schema` has its
    /// columns under its logical name, in the data source with an empty name.
    pub fn row_router(&self, name: &str, schema: &Schema) -> Option<RowRouter> {
        let table = self.sharded_table(name)?;
        let columns = schema.table("", name).map(|table| table.columns.clone());
        (table.nodes.len() > 1).then(|| RowRouter {
            table: table.clone(),
            columns: columns.unwrap_or_default(),
        })
    }
}

/// Selects the data nodes of the stored rows of one table.
#[derive(Clone, Debug)]
pub struct RowRouter {
    table: ShardedTable,
    columns: Vec<Column>,
}

impl RowRouter {
    /// Returns the lower-case names of the shard keys, followed by those of the alternative keys.
    pub fn routing_columns(&self) -> Vec<&str> {
        self.table.routing_columns()
    }

    /// Returns the index of a row's data node. `value` returns the text of a column, or `None` for
    /// NULL.
    ///
    /// # Errors
    ///
    /// Fails if an INSERT of the row would be rejected.
    pub fn route<'v>(&self, value: &dyn Fn(&str) -> Option<&'v [u8]>) -> Result<usize, Rejection> {
        route_stored_row(&self.table, &self.columns, value)
    }
}

/// Routes a row as an INSERT would.
pub(crate) fn route_stored_row<'v>(
    table: &ShardedTable,
    columns: &[Column],
    value: &dyn Fn(&str) -> Option<&'v [u8]>,
) -> Result<usize, Rejection> {
    let column = |name: &str| {
        columns
            .iter()
            .find(|column| column.name.eq_ignore_ascii_case(name))
    };
    let literal = |name: &str| {
        let Some(text) = value(name) else {
            return Some(Literal::Null);
        };
        match column(name)?.class {
            TypeClass::Integer { .. } => str::from_utf8(text)
                .ok()?
                .parse()
                .ok()
                .map(Literal::Integer),
            _ => Some(Literal::Text(text.to_vec())),
        }
    };

    // There is no statement, so the router gets an empty one.
    let context = &Context::default();
    let router = TableRouter {
        table,
        hint: &Hint::default(),
        constants: Constants {
            lexed: &Lexed::read(b"", context)?,
            parameters: &[],
            context,
        },
        column: &|name| column(name),
    };
    router.node_for_row(&literal)
}
