//! Merging of the rows of several shards into one result set.

mod column;
mod decimal;
mod formula;
mod group;
mod maintenance;
mod merger;
mod row;
mod value;

use std::cmp::Reverse;
use std::sync::Arc;

pub use column::Column;
pub(crate) use column::{read_length_encoded, write_length_encoded};
pub use merger::Merger;
pub use row::write_row;
pub(crate) use value::{ENUM, SET, kind};

use crate::{LogicalNames, Rejection};
pub(crate) use formula::{Formula, Operation};
use value::SortableValue;

/// Instructions for merging rows, created by the planner and executed by a [`Merger`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RowMerge {
    /// Number of trailing helper columns that are not sent to the client.
    pub(crate) hidden: usize,
    /// Sort order of each part's rows and of the merged result.
    pub(crate) order: Vec<SortKey>,
    pub(crate) grouping: Grouping,
    /// Aggregate function of each column. Other columns use the value of the group's first row.
    pub(crate) functions: Vec<(ColumnPosition, Function)>,
    /// Columns that are computed from other columns after aggregation.
    pub(crate) formulas: Vec<(ColumnPosition, Formula)>,
    /// The HAVING condition, applied to merged groups.
    pub(crate) filter: Option<Formula>,
    /// Number of leading parts whose rows are deduplicated. Any non-zero value also deduplicates
    /// groups.
    pub(crate) distinct_parts: usize,
    pub(crate) offset: u64,
    pub(crate) limit: Option<u64>,
    /// Client-visible names of columns that the parts name differently.
    pub(crate) names: Vec<(ColumnPosition, Vec<u8>)>,
    /// Pairs of physical and logical table names, such as `t_order_0` and `t_order`.
    pub(crate) tables: Vec<(String, String)>,
    /// Whether table names are also replaced in values, with the rows then sorted and deduplicated,
    /// as for SHOW TABLES.
    pub(crate) renames_values: bool,
    /// LIKE pattern that filters the first column.
    pub(crate) like: Option<Vec<u8>>,
    /// Names to translate in rows that describe one table, as those of SHOW INDEX do.
    pub(crate) describe_names: Option<Arc<LogicalNames>>,
    /// Names to translate in the result of a statement such as ANALYZE TABLE.
    pub(crate) maintenance_names: Option<Arc<LogicalNames>>,
    /// Whether all parts are the same SELECT on different shards, and so have the same columns.
    pub(crate) is_uniform: bool,
}

/// Strategy for combining rows into groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Grouping {
    /// Rows are not grouped.
    #[default]
    None,
    /// All rows form one group, which yields one row even for empty input.
    All,
    /// Rows with equal keys are adjacent in the sort order, so groups can be streamed.
    Sorted(Vec<SortKey>),
    /// Groups are collected in memory and sorted after all rows have arrived.
    Unsorted(Vec<SortKey>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SortKey {
    pub position: ColumnPosition,
    /// Helper column with the collation sort key, if the value is a string.
    pub weight: Option<Weight>,
    pub descending: bool,
}

impl RowMerge {
    /// Returns whether the parts' rows can simply be concatenated in any order.
    pub(crate) fn is_concatenation(&self) -> bool {
        let tables = self.tables.clone();
        let is_uniform = self.is_uniform;
        *self
            == Self {
                tables,
                is_uniform,
                ..Self::default()
            }
    }

    /// Returns whether the parts are read one after another and have the same columns. A part then
    /// needs to start only when the previous ones have ended.
    pub fn is_sequential(&self) -> bool {
        self.is_uniform && self.order.is_empty() && self.grouping == Grouping::None
    }
}

/// A helper column that holds the collation sort key of a string column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Weight {
    pub position: ColumnPosition,
    /// Whether the key is the Unix time of a TIMESTAMP instead.
    pub is_instant: bool,
}

/// Position of a column in the parts' rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnPosition {
    /// Index counted from the first column.
    Start(usize),
    /// Index counted from the last column, which is 0.
    End(usize),
    /// A column within a `*` expansion, identified by optional table alias and name.
    Name(Option<String>, String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    Sum,
    Count,
    /// MIN, with the collation sort key column for strings.
    Min(Option<Weight>),
    Max(Option<Weight>),
    /// AVG, computed from a sum column and a count column.
    Average(ColumnPosition, ColumnPosition),
    And,
    Or,
    Xor,
    /// GROUP_CONCAT with its separator.
    Concat(Vec<u8>),
    /// COUNT(DISTINCT), for which the shards return each value as a row. Strings need a collation
    /// sort key column.
    CountDistinct(Option<Weight>),
    SumDistinct,
    AverageDistinct,
}

impl Function {
    pub(crate) fn is_distinct(&self) -> bool {
        matches!(
            self,
            Self::CountDistinct(_) | Self::SumDistinct | Self::AverageDistinct
        )
    }
}

/// Row encoding of a result set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The text protocol of COM_QUERY.
    Text,
    /// The binary protocol of COM_STMT_EXECUTE.
    Binary,
}

/// The next output or input request of a [`Merger`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The packet payload of the client's next row.
    Row(Vec<u8>),
    /// The merger needs the next row of this part. Pass it to [`Merger::push`], or call
    /// [`Merger::end`] if there is none.
    Need(usize),
    /// The result is complete. Any remaining rows of the parts are not needed.
    Done,
}

/// A sort value wrapped so that it compares in its sort direction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DirectedValue {
    Ascending(SortableValue),
    Descending(Reverse<SortableValue>),
}

/// A sort key with a resolved column index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResolvedKey {
    index: usize,
    descending: bool,
}

/// Returns a row's sort key, or `None` if a value is malformed.
pub(crate) fn row_sort_key<'v>(
    keys: &[ResolvedKey],
    columns: &[Column],
    format: Format,
    value: impl Fn(usize) -> Option<&'v [u8]>,
) -> Option<Vec<DirectedValue>> {
    let key = |key: &ResolvedKey| {
        let value = columns[key.index].decode_value(value(key.index), format)?;
        Some(if key.descending {
            DirectedValue::Descending(Reverse(value))
        } else {
            DirectedValue::Ascending(value)
        })
    };
    keys.iter().map(key).collect()
}

impl ColumnPosition {
    pub(crate) fn resolve(&self, columns: &[Column]) -> Option<usize> {
        match self {
            Self::Start(index) => Some(*index),
            Self::End(index) => columns.len().checked_sub(index + 1),
            Self::Name(table, name) => columns.iter().position(|column| {
                let is_named =
                    |actual: &[u8], name: &str| actual.eq_ignore_ascii_case(name.as_bytes());
                is_named(&column.name, name)
                    && table
                        .as_ref()
                        .is_none_or(|table| is_named(&column.table, table))
            }),
        }
        .filter(|&index| index < columns.len())
    }
}

impl SortKey {
    /// Resolves the key's column. A numeric position may refer only to the client's own columns,
    /// which are the first `visible_count`.
    fn resolve(&self, columns: &[Column], visible_count: usize) -> Result<ResolvedKey, Rejection> {
        if let ColumnPosition::Start(index) = self.position
            && index >= visible_count
        {
            let text = format!("Unknown column '{}' in 'order clause'", index + 1);
            return Err(Rejection::new(1054, b"42S22", text, ""));
        }

        let index = self.position.resolve(columns).ok_or_else(|| {
            Rejection::unsupported(
                "an ORDER BY column is missing from the shard's result",
                "Select the column by name",
            )
        })?;
        let index = comparison_column(index, self.weight.as_ref(), columns)?;
        Ok(ResolvedKey {
            index,
            descending: self.descending,
        })
    }
}

/// Returns the index of the column used to compare column `index`: the column itself, or its
/// collation sort key.
pub(crate) fn comparison_column(
    index: usize,
    weight: Option<&Weight>,
    columns: &[Column],
) -> Result<usize, Rejection> {
    let column = &columns[index];
    // A string has the binary collation if `character_set_results` is binary, so prefer its sort
    // key.
    if column.has_plain_order()
        && weight.is_none_or(|weight| !weight.is_instant && !column.is_string())
    {
        return Ok(index);
    }

    // Servers order JSON values by their type and content, for which there is no sort key.
    let weight = weight.filter(|_| column.kind != kind::JSON);
    weight
        .and_then(|weight| weight.position.resolve(columns))
        .ok_or_else(|| {
            let name = String::from_utf8_lossy(&column.name);
            Rejection::unsupported(
                format!(
                    "cannot order {name} across shards, because the order depends on its collation"
                ),
                "Use a plain table column instead",
            )
        })
}
