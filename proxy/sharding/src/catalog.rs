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

/// A view of `information_schema` that describes the objects of a database.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub name: &'static str,
    pub schema_column: &'static str,
    /// The column with the table's name, or an empty string.
    pub table_column: &'static str,
}

const fn view(name: &'static str, schema_column: &'static str, table_column: &'static str) -> View {
    View {
        name,
        schema_column,
        table_column,
    }
}

const fn of_tables(name: &'static str) -> View {
    view(name, "TABLE_SCHEMA", "TABLE_NAME")
}

static VIEWS: [View; 22] = [
    of_tables("TABLES"),
    of_tables("TABLES_EXTENSIONS"),
    of_tables("COLUMNS"),
    of_tables("COLUMNS_EXTENSIONS"),
    of_tables("STATISTICS"),
    of_tables("KEY_COLUMN_USAGE"),
    of_tables("TABLE_CONSTRAINTS"),
    of_tables("PARTITIONS"),
    of_tables("VIEWS"),
    of_tables("ST_GEOMETRY_COLUMNS"),
    of_tables("TABLE_PRIVILEGES"),
    of_tables("COLUMN_PRIVILEGES"),
    view("REFERENTIAL_CONSTRAINTS", "CONSTRAINT_SCHEMA", "TABLE_NAME"),
    view(
        "TABLE_CONSTRAINTS_EXTENSIONS",
        "CONSTRAINT_SCHEMA",
        "TABLE_NAME",
    ),
    view("CHECK_CONSTRAINTS", "CONSTRAINT_SCHEMA", ""),
    view("COLUMN_STATISTICS", "SCHEMA_NAME", "TABLE_NAME"),
    view("SCHEMATA", "SCHEMA_NAME", ""),
    view("SCHEMATA_EXTENSIONS", "SCHEMA_NAME", ""),
    view("ROUTINES", "ROUTINE_SCHEMA", ""),
    view("PARAMETERS", "SPECIFIC_SCHEMA", ""),
    view("TRIGGERS", "TRIGGER_SCHEMA", "EVENT_OBJECT_TABLE"),
    view("EVENTS", "EVENT_SCHEMA", ""),
];

/// Columns of `TABLES` whose values are added up over all shards.
const SIZES: [&str; 4] = ["TABLE_ROWS", "DATA_LENGTH", "INDEX_LENGTH", "DATA_FREE"];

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
enum Shard {
    Representative,
    Further,
    Hidden,
}

fn shard(rules: &Rules, names: &LogicalNames, source: usize, table: &[u8]) -> Shard {
    let logical = String::from_utf8_lossy(names.table(table));
    let is_it = |node: &crate::rules::DataNode| {
        node.source == source && node.table.as_bytes().eq_ignore_ascii_case(table)
    };
    match rules.table(&logical) {
        Some(at) => match rules.tables[at].nodes.iter().position(is_it) {
            Some(0) => Shard::Representative,
            Some(_) => Shard::Further,
            None => Shard::Hidden,
        },
        None if logical.starts_with(DDL_RECORD_PREFIX) => Shard::Hidden,
        None if source > 0 && rules.broadcast.contains(&logical.to_lowercase()) => Shard::Hidden,
        None => Shard::Representative,
    }
}

fn number(value: Option<&Vec<u8>>) -> Option<u64> {
    std::str::from_utf8(value?).ok()?.parse().ok()
}

impl CatalogRead {
    /// Returns the query that each data source of a database runs, or `None` if the database has
    /// no matching rows.
    pub(crate) fn query(&self, rules: &Rules, database: &str) -> Option<String> {
        let View {
            name,
            schema_column,
            table_column,
        } = self.view;
        let mut sql = format!("SELECT * FROM information_schema.{name} WHERE {schema_column} ");
        if name.starts_with("SCHEMATA") {
            return Some(sql + "IN (DATABASE(), 'information_schema')");
        }
        let is_it = |wanted: &String| wanted.trim_end().eq_ignore_ascii_case(database);
        if self
            .databases
            .as_ref()
            .is_some_and(|wanted| !wanted.iter().any(is_it))
        {
            return None;
        }
        sql += "= DATABASE()";
        if let Some(tables) = &self.tables {
            let mut physical = Vec::new();
            for table in tables {
                let nodes = rules.table(table).map(|at| &rules.tables[at].nodes[..]);
                let count = if *name == "TABLES" { usize::MAX } else { 1 };
                let nodes = nodes.unwrap_or_default().iter().take(count);
                physical.extend(nodes.map(|node| string_literal(node.table.as_bytes())));
                physical.push(string_literal(table.as_bytes()));
            }
            physical.sort();
            physical.dedup();
            sql += &format!(" AND {table_column} IN ({})", physical.join(", "));
        }
        Some(sql)
    }

    /// Adds one row of a data source to `all`. `columns` has the view's column names.
    pub(crate) fn add(
        &self,
        (rules, names): (&Rules, &LogicalNames),
        source: usize,
        columns: &[String],
        mut row: Row,
        all: &mut CatalogRows,
    ) {
        let find = |name: &str| columns.iter().position(|column| column == name);
        let value = |row: &Row, name: &str| row.get(find(name)?).cloned().flatten();
        let table = value(&row, "TABLE_NAME").or_else(|| value(&row, "EVENT_OBJECT_TABLE"));
        let referenced = value(&row, "REFERENCED_TABLE_NAME");
        let role = table.as_ref().map_or(Shard::Representative, |table| {
            shard(rules, names, source, table)
        });
        let is_tables = self.view.name == "TABLES";
        if role == Shard::Hidden || role == Shard::Further && !is_tables {
            return;
        }
        for (column, value) in columns.iter().zip(&mut row) {
            let Some(value) = value else { continue };
            let logical = match (&**column, &table) {
                ("TABLE_NAME" | "REFERENCED_TABLE_NAME" | "EVENT_OBJECT_TABLE", _) => {
                    Some(names.table(value).to_vec())
                }
                ("CONSTRAINT_NAME" | "INDEX_NAME", Some(table)) => names.constraint(value, table),
                ("COLUMN_NAME", Some(table)) if self.view.name.starts_with("COLUMNS") => {
                    match rules.protection.logical_column(names.table(table), value) {
                        None => return,
                        logical => logical,
                    }
                }
                ("CONSTRAINT_NAME", None) => names.any_constraint(value),
                ("UNIQUE_CONSTRAINT_NAME", _) => referenced
                    .as_ref()
                    .and_then(|table| names.constraint(value, table)),
                ("VIEW_DEFINITION", _) => Some(names.definition(value)),
                (column, _) if column.ends_with("_SCHEMA") || column == "SCHEMA_NAME" => {
                    Some(names.database(value).to_vec())
                }
                _ => None,
            };
            if let Some(logical) = logical {
                *value = logical;
            }
        }
        if !is_tables && !self.view.name.starts_with("SCHEMATA") {
            if all.seen.insert(row.clone()) {
                all.rows.push(row);
            }
            return;
        }
        let key = vec![
            value(&row, self.view.schema_column),
            value(&row, "TABLE_NAME"),
        ];
        let Some(&at) = all.positions.get(&key) else {
            all.positions.insert(key, all.rows.len());
            return all.rows.push(row);
        };
        for column in SIZES.iter().filter_map(|name| find(name)) {
            let sizes = [&all.rows[at], &row].map(|row| number(row.get(column)?.as_ref()));
            if let [Some(one), Some(other)] = sizes {
                all.rows[at][column] = Some(one.saturating_add(other).to_string().into_bytes());
            }
        }
    }
}
