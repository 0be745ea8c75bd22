//! Table metadata read from the database servers.

mod functions;
mod limits;
mod procedures;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::Rules;
use functions::ViewCalls;
pub(crate) use functions::{FunctionEffect, LOCK_FUNCTIONS, StoredFunction};
pub(crate) use limits::{declared_type, integer_range, type_length};
use procedures::StoredProcedure;

/// Query for table metadata. Run it on every data source with the text protocol and pass the rows
/// to [`Schema::add`], at startup and after each [`crate::Plan::changes_schema`].
pub const SCHEMA_QUERY: &str = "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, COLLATION_NAME, IS_NULLABLE, \
     COLUMN_KEY, EXTRA, COLUMN_DEFAULT FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() ORDER BY TABLE_NAME, ORDINAL_POSITION";

/// Query for the names of indexes, constraints, stored programs and views.
/// Pass its rows to [`Schema::add_name`], after those of [`SCHEMA_QUERY`].
///
/// The third column is 1 for a CHECK constraint, 2 for a function, 3 for a view and 4 for a
/// procedure. The last two
/// are the declared data access of a function, and the body of a function or view.
pub const NAMES_QUERY: &str = "\
    SELECT DISTINCT CAST(TABLE_NAME AS BINARY), CAST(INDEX_NAME AS BINARY), 0, NULL, NULL \
    FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CAST(TABLE_NAME AS BINARY), CAST(CONSTRAINT_NAME AS BINARY), CONSTRAINT_TYPE = 'CHECK', NULL, NULL \
    FROM information_schema.TABLE_CONSTRAINTS WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT NULL, CAST(ROUTINE_NAME AS BINARY), IF(ROUTINE_TYPE = 'FUNCTION', 2, 4), \
    CAST(SQL_DATA_ACCESS AS BINARY), CAST(ROUTINE_DEFINITION AS BINARY) \
    FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() \
    UNION ALL SELECT CAST(TABLE_NAME AS BINARY), CAST(TABLE_NAME AS BINARY), 3, NULL, CAST(VIEW_DEFINITION AS BINARY) \
    FROM information_schema.VIEWS WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT NULL, CAST(TRIGGER_NAME AS BINARY), 0, NULL, NULL \
    FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = DATABASE() ORDER BY 1, 2, 3";

/// Functions that return a different value on each server, even at the same timestamp.
pub(crate) const RANDOM_FUNCTIONS: [&str; 5] =
    ["RAND", "UUID", "UUID_SHORT", "SYSDATE", "RANDOM_BYTES"];

/// Metadata of the tables in all data sources.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    /// The names of all tables, as the servers spell them.
    table_names: HashSet<String>,
    /// The data sources that are down.
    unavailable: Vec<Arc<str>>,
    /// A data source whose tables are unknown, because it has been down since the start.
    pub unread: Option<Arc<str>>,
    sources: HashMap<Arc<str>, HashMap<String, Table>>,
    /// The data source of each procedure, function and trigger, by its lower-case name.
    programs: HashMap<String, Arc<str>>,
    /// The stored functions, by their lower-case names.
    functions: HashMap<String, StoredFunction>,
    /// The stored procedures, by their lower-case names.
    procedures: HashMap<String, StoredProcedure>,
    /// The views, by their lower-case names.
    views: HashMap<String, ViewCalls>,
    /// The views that write or lock when they are read.
    view_effects: HashMap<String, FunctionEffect>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    pub columns: Vec<Column>,
    /// Lower-case names of the indexes and constraints.
    pub names: HashSet<String>,
    /// Whether this is a view with a division, whose values have more digits than their type shows.
    pub has_quotients: bool,
}

impl Table {
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.columns
            .iter()
            .find(|column| column.name.eq_ignore_ascii_case(name))
    }

    pub(crate) fn primary_key(&self) -> Vec<&Column> {
        self.columns
            .iter()
            .filter(|column| column.is_in_primary_key)
            .collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub name: String,
    pub class: TypeClass,
    /// The type as in a column definition, such as `decimal(10,2) unsigned`.
    pub sql_type: String,
    /// The collation's name. Empty for columns that hold no text.
    pub collation: String,
    pub is_nullable: bool,
    pub is_in_primary_key: bool,
    /// Whether the column is NULL in a row that omits it.
    pub defaults_to_null: bool,
    /// Whether the default value differs on each server, as `UUID()` does.
    pub has_random_default: bool,
    pub is_auto_increment: bool,
    /// Whether the column is omitted from `SELECT *` and from an INSERT without a column list.
    pub is_invisible: bool,
}

impl Column {
    /// Returns whether this is the key that `sql_generate_invisible_primary_key` adds. Applications
    /// do not use it, so it need not be unique across shards.
    pub(crate) fn is_row_id(&self) -> bool {
        self.is_invisible && self.is_auto_increment && self.name == "my_row_id"
    }

    pub(crate) fn is_timestamp(&self) -> bool {
        self.sql_type.starts_with("timestamp")
    }
}

/// Type class of a column, which determines how its values are compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TypeClass {
    /// An integer type. Java represents narrow ones as Integer and the others as Long.
    Integer {
        is_narrow: bool,
    },
    /// A decimal type with this scale.
    Decimal(u32),
    Double,
    Text {
        /// Whether equal values have the same bytes, apart from trailing spaces. Either the
        /// collation ensures that, or a rule promises it.
        is_exact: bool,
        /// Whether trailing spaces are significant (NO PAD).
        is_unpadded: bool,
    },
    Binary,
    /// DATE, or DATETIME and TIMESTAMP if `has_clock` is set. `digits` is the fractional seconds
    /// precision.
    Time {
        has_clock: bool,
        digits: u8,
    },
    /// ENUM and SET, which sort by position in their definition.
    Listed,
    /// TIME and BIT.
    Plain,
    /// JSON, UUID and other types with a special sort order.
    Other,
}

impl TypeClass {
    /// Classifies a column by its SQL type, such as `int(10) unsigned`, and its collation.
    pub(crate) fn from_sql_type(kind: &str, collation: Option<&str>) -> Self {
        let kind = kind.to_ascii_lowercase();
        let name = kind.split(['(', ' ']).next().unwrap_or_default();
        let is_unsigned = kind.contains("unsigned");

        match name {
            "tinyint" | "smallint" | "mediumint" | "year" => Self::Integer { is_narrow: true },
            // An unsigned INT does not fit into a Java Integer.
            "int" | "integer" => Self::Integer {
                is_narrow: !is_unsigned,
            },
            "bigint" => Self::Integer { is_narrow: false },
            "decimal" | "numeric" => {
                let scale = kind
                    .split([',', ')'])
                    .nth(1)
                    .and_then(|scale| scale.trim().parse().ok());
                Self::Decimal(scale.unwrap_or(0))
            }
            "double" | "float" | "real" => Self::Double,
            "date" => Self::Time {
                has_clock: false,
                digits: 0,
            },
            "datetime" | "timestamp" => Self::Time {
                has_clock: true,
                digits: kind
                    .split(['(', ')'])
                    .nth(1)
                    .and_then(|digits| digits.parse().ok())
                    .unwrap_or(0),
            },
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
                let collation = collation.unwrap_or_default().to_ascii_lowercase();
                Self::Text {
                    is_exact: collation.ends_with("_bin") || collation == "binary",
                    // MySQL's `0900` collations are NO PAD without saying so in their name.
                    is_unpadded: collation.contains("nopad") || collation.contains("_0900_"),
                }
            }
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
                Self::Binary
            }
            "enum" | "set" => Self::Listed,
            "time" | "bit" => Self::Plain,
            _ => Self::Other,
        }
    }

    /// Returns whether equal values have identical bytes and therefore map to the same shard.
    pub(crate) fn is_exact(&self) -> bool {
        !matches!(
            self,
            Self::Text {
                is_exact: false,
                ..
            } | Self::Other
        )
    }
}

impl Schema {
    /// Adds one row of a data source's [`SCHEMA_QUERY`] result: eight values, with `None` for NULL.
    /// Rows without a table or column name are ignored.
    pub fn add(&mut self, source: &str, row: &[Option<&[u8]>]) {
        let text = |index: usize| {
            let value = row.get(index).copied().flatten().unwrap_or_default();
            String::from_utf8_lossy(value).into_owned()
        };

        let table = text(0);
        let name = text(1);
        if table.is_empty() || name.is_empty() {
            return;
        }

        let extra = text(6).to_ascii_lowercase();
        let collation = text(3);
        let default = text(7).to_ascii_uppercase();
        let is_called = |function: &&str| default.contains(&format!("{function}("));
        let column = Column {
            class: TypeClass::from_sql_type(&text(2), Some(&collation)),
            name,
            sql_type: text(2),
            collation,
            is_nullable: text(4) != "NO",
            is_in_primary_key: text(5) == "PRI",
            // MariaDB reports this default as the text `NULL`.
            defaults_to_null: text(4) != "NO"
                && row
                    .get(7)
                    .copied()
                    .flatten()
                    .is_none_or(|default| default == b"NULL")
                && !extra.contains("generated"),
            has_random_default: RANDOM_FUNCTIONS.iter().any(is_called),
            is_auto_increment: extra.contains("auto_increment"),
            is_invisible: extra.contains("invisible"),
        };

        let tables = self.sources.entry(source.into()).or_default();
        tables
            .entry(table.to_lowercase())
            .or_default()
            .columns
            .push(column);
        self.table_names.insert(table);
    }

    /// Adds one row of a data source's [`NAMES_QUERY`] result.
    pub fn add_name(&mut self, source: &str, row: &[Option<&[u8]>]) {
        // The values of the row's third column.
        const CHECK_CONSTRAINT: &str = "1";
        const FUNCTION: &str = "2";
        const VIEW: &str = "3";
        const PROCEDURE: &str = "4";

        let text =
            |index: usize| Some(String::from_utf8_lossy(row.get(index).copied()??).to_lowercase());
        let Some(name) = text(1) else { return };
        let kind = text(2);

        // A row without a table is a stored program.
        let Some(table) = text(0) else {
            if kind.as_deref() == Some(FUNCTION) {
                let function = self.functions.entry(name.clone()).or_default();
                function.add_definition(
                    source,
                    &text(3).unwrap_or_default(),
                    row.get(4).copied().flatten(),
                );
            } else if kind.as_deref() == Some(PROCEDURE) {
                let procedure = self.procedures.entry(name.clone()).or_default();
                procedure.add_definition(row.get(4).copied().flatten());
            }
            self.programs.entry(name).or_insert_with(|| source.into());
            return;
        };

        let tables = self.sources.get_mut(source);
        let Some(table) = tables.and_then(|tables| tables.get_mut(&table)) else {
            return;
        };
        if kind.as_deref() == Some(VIEW) {
            table.has_quotients = text(4).is_some_and(|definition| definition.contains(" / "));
            let view = self.views.entry(name).or_default();
            view.add(row.get(4).copied().flatten());
            return;
        }

        // MariaDB stores JSON as LONGTEXT, with a CHECK constraint that has the column's name.
        for column in &mut table.columns {
            if kind.as_deref() == Some(CHECK_CONSTRAINT)
                && column.name.to_lowercase() == name
                && (&*column.sql_type, &*column.collation) == ("longtext", "utf8mb4_bin")
            {
                column.sql_type = "json".to_owned();
                column.collation.clear();
            }
        }

        table.names.insert(name);
    }

    /// Marks the string shard keys of the tables that have `exactShardingKey`.
    pub(crate) fn with_exact_keys(mut self, rules: &Rules) -> Self {
        for rule in rules
            .tables
            .iter()
            .filter(|rule| rule.has_exact_key == Some(true))
        {
            let keys = rule.routing_columns();
            for node in &rule.nodes {
                let tables = self.sources.get_mut(&rules.sources[node.source]);
                let table = tables.and_then(|tables| tables.get_mut(&node.table.to_lowercase()));

                for column in table.into_iter().flat_map(|table| &mut table.columns) {
                    if let TypeClass::Text { is_exact, .. } = &mut column.class {
                        *is_exact |= keys.contains(&&*column.name.to_lowercase());
                    }
                }
            }
        }

        self
    }

    /// Returns the data source that has a procedure, function or trigger.
    pub(crate) fn program_source(&self, name: &str) -> Option<&str> {
        self.programs
            .get(&name.to_lowercase())
            .map(|source| &**source)
    }

    pub(crate) fn has_programs(&self) -> bool {
        !self.programs.is_empty()
    }

    /// Names the data sources that are down. Reads that have a choice avoid them.
    pub fn set_unavailable(&mut self, sources: impl IntoIterator<Item = Arc<str>>) {
        self.unavailable = sources.into_iter().collect();
    }

    pub(crate) fn is_available(&self, source: &str) -> bool {
        !self.unavailable.iter().any(|name| **name == *source)
    }

    pub(crate) fn table_names(&self) -> impl Iterator<Item = &str> {
        self.table_names.iter().map(String::as_str)
    }

    /// Looks up a table in a data source, ignoring case.
    pub(crate) fn table(&self, source: &str, name: &str) -> Option<&Table> {
        let tables = self.sources.get(source)?;
        tables
            .get(name)
            .or_else(|| tables.get(&name.to_lowercase()))
    }
}
