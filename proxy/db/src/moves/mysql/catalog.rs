//! The tables of one database, as `information_schema` describes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_proxy_sharding::Schema;
use diwan_wire_mysql::read_text_row;

use super::Primary;
use crate::moves::MoveError;

const TABLES_QUERY: &str = "SELECT TABLE_NAME, TABLE_TYPE, ENGINE, TABLE_ROWS, DATA_LENGTH \
    FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()";
/// The first eight values are those of the planner's schema.
const COLUMNS_QUERY: &str = "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, COLLATION_NAME, \
    IS_NULLABLE, COLUMN_KEY, EXTRA, COLUMN_DEFAULT, CHARACTER_SET_NAME, GENERATION_EXPRESSION \
    FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() ORDER BY ORDINAL_POSITION";
const INDEXES_QUERY: &str = "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME, NON_UNIQUE, \
    SUB_PART IS NOT NULL OR COLLATION = 'D' FROM information_schema.STATISTICS \
    WHERE TABLE_SCHEMA = DATABASE() ORDER BY SEQ_IN_INDEX";

/// Returns the first `N` values of each row. NULL becomes an empty string.
pub(in crate::moves) fn text_rows<const N: usize>(rows: Vec<Bytes>) -> Vec<[String; N]> {
    let texts = |row: &Bytes| {
        let values = read_text_row(row).unwrap_or_default();
        std::array::from_fn(|index| {
            let value = values.get(index).copied().flatten();
            String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
        })
    };
    rows.iter().map(texts).collect()
}

#[derive(Clone, Debug)]
pub(in crate::moves) struct StoredColumn {
    pub(in crate::moves) name: String,
    pub(in crate::moves) sql_type: String,
    pub(in crate::moves) charset: String,
    pub(in crate::moves) is_nullable: bool,
    pub(in crate::moves) is_generated: bool,
    /// The attributes, such as `auto_increment`, in lower case.
    pub(in crate::moves) extra: String,
    collation: String,
    row: Bytes,
}

impl StoredColumn {
    pub(in crate::moves) fn is_auto_increment(&self) -> bool {
        self.extra.contains("auto_increment")
    }

    /// Returns whether the type may be an ENUM or SET with characters that a definition cannot
    /// show, such as emoji.
    pub(in crate::moves) fn may_hide_members(&self) -> bool {
        self.sql_type.contains('?')
    }

    /// Returns whether equal values have the same bytes.
    pub(in crate::moves) fn is_exact(&self) -> bool {
        self.collation.is_empty() || self.collation.ends_with("_bin")
    }

    /// Returns whether both columns store the same values in the same way.
    fn matches(&self, other: &Self) -> bool {
        // MySQL 8 omits the display width of an integer, and calls utf8 by its full name.
        let collation = |column: &Self| column.collation.replace("utf8mb3", "utf8");
        let is_same_type = self.sql_type == other.sql_type
            || self.type_name().ends_with("int") && self.kind() == other.kind();
        self.name == other.name
            && is_same_type
            && collation(self) == collation(other)
            && (self.is_nullable, self.is_generated) == (other.is_nullable, other.is_generated)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::moves) struct Index {
    /// The columns in lower case. An expression has an empty name.
    pub(in crate::moves) columns: Vec<String>,
    pub(in crate::moves) is_unique: bool,
    /// Whether the index has a prefix of a column, or a descending one.
    pub(in crate::moves) is_irregular: bool,
}

#[derive(Clone, Debug, Default)]
pub(in crate::moves) struct TableInfo {
    pub(in crate::moves) name: String,
    /// The `TABLE_TYPE`, such as `BASE TABLE` or `VIEW`.
    pub(in crate::moves) kind: String,
    pub(in crate::moves) engine: String,
    pub(in crate::moves) rows: u64,
    pub(in crate::moves) bytes: u64,
    pub(in crate::moves) columns: Vec<StoredColumn>,
    pub(in crate::moves) indexes: BTreeMap<String, Index>,
}

impl TableInfo {
    pub(in crate::moves) fn column(&self, name: &str) -> Option<&StoredColumn> {
        let mut columns = self.columns.iter();
        columns.find(|column| column.name.to_lowercase() == name.to_lowercase())
    }

    pub(in crate::moves) fn primary_key(&self) -> Option<&Index> {
        self.indexes.get("PRIMARY")
    }

    /// Describes the first difference that prevents a copy between two tables.
    pub(in crate::moves) fn difference(&self, other: &Self) -> Option<String> {
        let mut pairs = self.columns.iter().zip(&other.columns);
        if let Some((column, _)) = pairs.find(|(own, other)| !own.matches(other)) {
            Some(format!("the column {}", column.name))
        } else if self.columns.len() != other.columns.len() {
            Some("the number of columns".to_owned())
        } else if self.primary_key() != other.primary_key() {
            Some("the primary key".to_owned())
        } else {
            (self.engine != other.engine).then(|| "the engine".to_owned())
        }
    }

    /// Adds the columns to a planner's schema, as those of the table `name` in `source`.
    pub(in crate::moves) fn add_to(&self, schema: &mut Schema, source: &str, name: &str) {
        for column in &self.columns {
            let mut values = read_text_row(&column.row).unwrap_or_default();
            values[0] = Some(name.as_bytes());
            schema.add(source, &values);
        }
    }
}

/// The tables and views of a database, by their lower-case names.
pub(in crate::moves) struct Catalog(pub(in crate::moves) BTreeMap<String, TableInfo>);

impl Catalog {
    pub(in crate::moves) async fn read(primary: &mut Primary) -> Result<Self, MoveError> {
        let mut tables = BTreeMap::new();
        for [name, kind, engine, rows, bytes] in text_rows(primary.query(TABLES_QUERY).await?) {
            let table = TableInfo {
                name: name.clone(),
                kind,
                engine,
                rows: rows.parse().unwrap_or(0),
                bytes: bytes.parse().unwrap_or(0),
                ..TableInfo::default()
            };
            if tables.insert(name.to_lowercase(), table).is_some() {
                let label = &primary.label;
                return Err(MoveError::Refused(format!(
                    "{label} has two tables named {name} that differ only in case: rename one"
                )));
            }
        }

        let rows = primary.query(COLUMNS_QUERY).await?;
        for (texts, row) in text_rows::<10>(rows.clone()).into_iter().zip(rows) {
            let [
                table,
                name,
                sql_type,
                collation,
                nullable,
                _,
                extra,
                _,
                charset,
                expression,
            ] = texts;
            let column = StoredColumn {
                name,
                sql_type,
                charset,
                is_nullable: nullable != "NO",
                is_generated: !expression.is_empty(),
                extra: extra.to_lowercase(),
                collation,
                row,
            };
            if let Some(table) = tables.get_mut(&table.to_lowercase()) {
                table.columns.push(column);
            }
        }

        let rows = text_rows(primary.query(INDEXES_QUERY).await?);
        for [table, name, column, is_repeatable, is_irregular] in rows {
            if let Some(table) = tables.get_mut(&table.to_lowercase()) {
                let index = table.indexes.entry(name).or_default();
                index.columns.push(column.to_lowercase());
                index.is_unique = is_repeatable == "0";
                index.is_irregular |= is_irregular == "1";
            }
        }
        Ok(Self(tables))
    }

    pub(in crate::moves) fn table(&self, name: &str) -> Option<&TableInfo> {
        self.0.get(&name.to_lowercase())
    }
}
