//! The logical view of `information_schema`.
//!
//! Each data source reports its own physical tables. One shard represents each logical table, and
//! the sizes of the other shards are added to its row in `TABLES`.

use std::collections::{HashMap, HashSet};

use crate::LogicalNames;
use crate::rewrite::string_literal;
use crate::rules::Rules;

/// Prefix of the tables in which the proxy records unfinished DDL. Clients do not see them listed.
pub const DDL_RECORD_PREFIX: &str = "diwan_ddl_";
/// Name of the table in which the proxies reserve the keys of SEQUENCE generators.
pub const SEQUENCE_TABLE: &str = "diwan_sequence";

/// Returns whether a table belongs to the proxy, and is hidden from clients.
pub fn is_internal_table(name: &[u8]) -> bool {
    name.starts_with(DDL_RECORD_PREFIX.as_bytes())
        || name.starts_with(crate::MOVE_TABLE_PREFIX.as_bytes())
        || name == SEQUENCE_TABLE.as_bytes()
}

/// A view of `information_schema` that describes the objects of a database.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub name: &'static str,
    pub schema_column: &'static str,
    /// The column with the table's name, or an empty string.
    pub table_column: &'static str,
}

const fn catalog_view(
    name: &'static str,
    schema_column: &'static str,
    table_column: &'static str,
) -> View {
    View {
        name,
        schema_column,
        table_column,
    }
}

const fn table_view(name: &'static str) -> View {
    catalog_view(name, "TABLE_SCHEMA", "TABLE_NAME")
}

static VIEWS: [View; 22] = [
    table_view("TABLES"),
    table_view("TABLES_EXTENSIONS"),
    table_view("COLUMNS"),
    table_view("COLUMNS_EXTENSIONS"),
    table_view("STATISTICS"),
    table_view("KEY_COLUMN_USAGE"),
    table_view("TABLE_CONSTRAINTS"),
    table_view("PARTITIONS"),
    table_view("VIEWS"),
    table_view("ST_GEOMETRY_COLUMNS"),
    table_view("TABLE_PRIVILEGES"),
    table_view("COLUMN_PRIVILEGES"),
    catalog_view("REFERENTIAL_CONSTRAINTS", "CONSTRAINT_SCHEMA", "TABLE_NAME"),
    catalog_view(
        "TABLE_CONSTRAINTS_EXTENSIONS",
        "CONSTRAINT_SCHEMA",
        "TABLE_NAME",
    ),
    catalog_view("CHECK_CONSTRAINTS", "CONSTRAINT_SCHEMA", ""),
    catalog_view("COLUMN_STATISTICS", "SCHEMA_NAME", "TABLE_NAME"),
    catalog_view("SCHEMATA", "SCHEMA_NAME", ""),
    catalog_view("SCHEMATA_EXTENSIONS", "SCHEMA_NAME", ""),
    catalog_view("ROUTINES", "ROUTINE_SCHEMA", ""),
    catalog_view("PARAMETERS", "SPECIFIC_SCHEMA", ""),
    catalog_view("TRIGGERS", "TRIGGER_SCHEMA", "EVENT_OBJECT_TABLE"),
    catalog_view("EVENTS", "EVENT_SCHEMA", ""),
];

/// Columns of `TABLES` whose values are added up over all shards.
const SIZE_COLUMNS: [&str; 4] = ["TABLE_ROWS", "DATA_LENGTH", "INDEX_LENGTH", "DATA_FREE"];

pub(crate) fn find_view(name: &str) -> Option<&'static View> {
    VIEWS
        .iter()
        .find(|view| view.name.eq_ignore_ascii_case(name))
}

/// The rows of a view of `information_schema` that a query needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogRead {
    pub(crate) view: &'static View,
    /// The logical databases to which the query is restricted, if any.
    pub(crate) databases: Option<Vec<String>>,
    /// The logical tables to which the query is restricted, if any.
    pub(crate) tables: Option<Vec<String>>,
}

type Row = Vec<Option<Vec<u8>>>;

/// The logical rows of a view, collected from the data sources of one or more databases.
#[derive(Debug, Default)]
pub struct CatalogRows {
    rows: Vec<Row>,
    /// The index of the row of each database and table in `TABLES`, or of each database in
    /// `SCHEMATA`.
    positions: HashMap<Row, usize>,
    seen: HashSet<Row>,
}

impl CatalogRows {
    /// Returns the collected rows.
    pub fn into_rows(self) -> Vec<Row> {
        self.rows
    }
}

/// The role of a physical table in the logical view.
#[derive(PartialEq)]
enum ShardRole {
    Representative,
    Additional,
    Hidden,
}

fn shard_role(rules: &Rules, names: &LogicalNames, source: usize, table: &[u8]) -> ShardRole {
    let logical = String::from_utf8_lossy(names.logical_table(table));
    let is_this_node = |node: &crate::rules::DataNode| {
        node.source == source && node.table.as_bytes().eq_ignore_ascii_case(table)
    };

    match rules.table_index(&logical) {
        Some(index) => match rules.tables[index].nodes.iter().position(is_this_node) {
            Some(0) => ShardRole::Representative,
            Some(_) => ShardRole::Additional,
            None => ShardRole::Hidden,
        },
        None if is_internal_table(logical.as_bytes()) => ShardRole::Hidden,
        None if source > 0 && rules.broadcast.contains(&logical.to_lowercase()) => {
            ShardRole::Hidden
        }
        None => ShardRole::Representative,
    }
}

fn parse_number(value: Option<&Vec<u8>>) -> Option<u64> {
    std::str::from_utf8(value?).ok()?.parse().ok()
}

impl CatalogRead {
    /// Returns the query that each data source of a database runs, or `None` if the database has
    /// no matching rows.
    pub(crate) fn source_query(&self, rules: &Rules, database: &str) -> Option<String> {
        let View {
            name,
            schema_column,
            table_column,
        } = self.view;

        let mut sql = format!("SELECT * FROM information_schema.{name} WHERE {schema_column} ");
        if name.starts_with("SCHEMATA") {
            return Some(sql + "IN (DATABASE(), 'information_schema')");
        }

        let is_this_database =
            |requested: &String| requested.trim_end().eq_ignore_ascii_case(database);
        if self
            .databases
            .as_ref()
            .is_some_and(|requested| !requested.iter().any(is_this_database))
        {
            return None;
        }

        sql += "= DATABASE()";
        // The query selects logical tables, so ask for their physical ones.
        if let Some(tables) = &self.tables {
            let mut physical_tables = Vec::new();
            for table in tables {
                let nodes = rules
                    .table_index(table)
                    .map(|index| &rules.tables[index].nodes[..]);

                // Only `TABLES` needs all shards, because it adds up their sizes.
                let shards_max = if *name == "TABLES" { usize::MAX } else { 1 };
                let nodes = nodes.unwrap_or_default().iter().take(shards_max);
                physical_tables.extend(nodes.map(|node| string_literal(node.table.as_bytes())));
                physical_tables.push(string_literal(table.as_bytes()));
            }
            physical_tables.sort();
            physical_tables.dedup();
            sql += &format!(" AND {table_column} IN ({})", physical_tables.join(", "));
        }

        Some(sql)
    }

    /// Converts one row of a data source to logical names, and adds it to `collected`. `columns`
    /// has the view's column names.
    ///
    /// The shards of a table appear as one table: `TABLES` adds up their sizes, while the other
    /// views use the rows of one representative shard.
    pub(crate) fn add_row(
        &self,
        (rules, names): (&Rules, &LogicalNames),
        source: usize,
        columns: &[String],
        mut row: Row,
        collected: &mut CatalogRows,
    ) {
        let column_index = |name: &str| columns.iter().position(|column| column == name);
        let value = |row: &Row, name: &str| row.get(column_index(name)?).cloned().flatten();
        let table = value(&row, "TABLE_NAME").or_else(|| value(&row, "EVENT_OBJECT_TABLE"));
        let referenced_table = value(&row, "REFERENCED_TABLE_NAME");

        let role = table.as_ref().map_or(ShardRole::Representative, |table| {
            shard_role(rules, names, source, table)
        });
        let is_tables = self.view.name == "TABLES";
        if role == ShardRole::Hidden || role == ShardRole::Additional && !is_tables {
            return;
        }

        for (column, value) in columns.iter().zip(&mut row) {
            let Some(value) = value else { continue };
            let logical_value = match (&**column, &table) {
                ("TABLE_NAME" | "REFERENCED_TABLE_NAME" | "EVENT_OBJECT_TABLE", _) => {
                    Some(names.logical_table(value).to_vec())
                }
                ("CONSTRAINT_NAME" | "INDEX_NAME", Some(table)) => {
                    names.logical_constraint(value, table)
                }
                ("COLUMN_NAME", Some(table)) if self.view.name.starts_with("COLUMNS") => {
                    match rules
                        .protection
                        .logical_column(names.logical_table(table), value)
                    {
                        // The column is an internal one of an encrypted column, so its row is
                        // hidden.
                        None => return,
                        logical_value => logical_value,
                    }
                }
                ("CONSTRAINT_NAME", None) => names.logical_constraint_of_any_table(value),
                ("UNIQUE_CONSTRAINT_NAME", _) => referenced_table
                    .as_ref()
                    .and_then(|table| names.logical_constraint(value, table)),
                ("VIEW_DEFINITION", _) => Some(names.definition(value)),
                (column, _) if column.ends_with("_SCHEMA") || column == "SCHEMA_NAME" => {
                    Some(names.logical_database(value).to_vec())
                }
                _ => None,
            };
            if let Some(logical_value) = logical_value {
                *value = logical_value;
            }
        }

        // In most views, identical rows from several data sources are kept once.
        if !is_tables && !self.view.name.starts_with("SCHEMATA") {
            if collected.seen.insert(row.clone()) {
                collected.rows.push(row);
            }
            return;
        }

        // A table or database has one row, to which further shards add their sizes.
        let key = vec![
            value(&row, self.view.schema_column),
            value(&row, "TABLE_NAME"),
        ];
        let Some(&index) = collected.positions.get(&key) else {
            collected.positions.insert(key, collected.rows.len());
            return collected.rows.push(row);
        };

        for column in SIZE_COLUMNS.iter().filter_map(|name| column_index(name)) {
            let sizes =
                [&collected.rows[index], &row].map(|row| parse_number(row.get(column)?.as_ref()));
            if let [Some(total), Some(size)] = sizes {
                collected.rows[index][column] =
                    Some(total.saturating_add(size).to_string().into_bytes());
            }
        }
    }
}
