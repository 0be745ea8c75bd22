//! Merging of the rows of several shards into one result set.

mod column;
mod decimal;
mod formula;
mod group;
mod maintenance;
mod row;
mod value;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashSet};
use std::sync::Arc;

pub use column::Column;
pub(crate) use column::{read_text, write_text};
pub use row::write_row;
pub(crate) use value::{ENUM, SET, kind};

use crate::{DDL_RECORD_PREFIX, LogicalNames, Rejection};
pub(crate) use formula::{Formula, Operation};
use group::Groups;
use maintenance::MaintenanceReport;
use row::Row;
use value::Sortable;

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
    pub(crate) described: Option<Arc<LogicalNames>>,
    /// Names to translate in the result of a statement such as ANALYZE TABLE.
    pub(crate) maintained: Option<Arc<LogicalNames>>,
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
    pub place: ColumnPosition,
    /// Helper column with the collation sort key, if the value is a string.
    pub weight: Option<Weight>,
    pub descending: bool,
}

impl RowMerge {
    /// Returns whether the parts' rows can simply be concatenated in any order.
    pub(crate) fn is_plain(&self) -> bool {
        let (tables, is_uniform) = (self.tables.clone(), self.is_uniform);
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
    pub place: ColumnPosition,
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
pub(crate) enum Directed {
    Ascending(Sortable),
    Descending(Reverse<Sortable>),
}

/// A sort key with a resolved column index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    at: usize,
    descending: bool,
}

struct Waiting {
    key: Vec<Directed>,
    part: usize,
    row: Row,
}

impl Ord for Waiting {
    /// Reverses the order so that the max-heap yields the smallest row. Ties are broken by part
    /// index.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (&other.key, other.part).cmp(&(&self.key, self.part))
    }
}

impl PartialOrd for Waiting {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Waiting {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Waiting {}

/// Merges the result sets of a plan's parts, buffering as few rows as possible. A sorted merge
/// holds one row per part.
///
/// A part may stay unread for a long time, so its server needs a sufficient `net_write_timeout`.
pub struct Merger {
    format: Format,
    /// Column definitions common to all parts, including helper columns.
    sent: Vec<Column>,
    /// Column definitions of parts whose binary rows must be converted to wider numeric types.
    others: Vec<Option<Vec<Column>>>,
    /// Column definitions sent to the client.
    columns: Vec<Column>,
    order: Vec<Key>,
    /// Unfinished parts with no buffered row. The last one is read next.
    missing: Vec<usize>,
    /// The next row of each part, ordered by sort key.
    heap: BinaryHeap<Waiting>,
    ready: Option<(usize, Row)>,
    groups: Option<Groups>,
    names: Vec<(Vec<u8>, Vec<u8>)>,
    renames_values: bool,
    like: Option<Vec<u8>>,
    described: Option<Arc<LogicalNames>>,
    report: Option<MaintenanceReport>,
    /// Sorted, deduplicated rows with replaced table names.
    listed: BTreeSet<Vec<Option<Vec<u8>>>>,
    distinct_parts: usize,
    seen: HashSet<Vec<u8>>,
    offset: u64,
    left: Option<u64>,
    bytes: usize,
    bytes_max: usize,
}

fn malformed(part: usize) -> Rejection {
    Rejection::new(
        2027,
        b"HY000",
        format!("part {part} of the query returned a malformed row"),
        "",
    )
}

impl Merger {
    /// Creates a merger. `columns` holds each part's column definitions, and `bytes_max` limits the
    /// memory for buffered rows.
    ///
    /// # Errors
    ///
    /// Fails if the parts' columns are incompatible or cannot be merged.
    pub fn new(
        merge: &RowMerge,
        columns: &[Vec<Column>],
        format: Format,
        bytes_max: usize,
    ) -> Result<Self, Rejection> {
        let mut first = columns.first().cloned().unwrap_or_default();
        for (part, other) in columns.iter().enumerate() {
            let mut pairs = first.iter_mut().zip(other);
            let is_alike = pairs.all(|(one, other)| one.widen(other));
            if other.len() != first.len() || !is_alike {
                return Err(Rejection::unsupported(
                    format!("parts 0 and {part} of the query returned different column types"),
                    "Use the same column types in all shards and UNION branches",
                ));
            }
        }
        let other = |columns: &Vec<Column>| {
            let mut pairs = columns.iter().zip(&first);
            let is_other = pairs.any(|(own, sent)| own.kind != sent.kind);
            (format == Format::Binary && is_other).then(|| columns.clone())
        };
        let others = columns.iter().map(other).collect();
        let shown = first.len().saturating_sub(merge.hidden);
        // Duplicates are detected by comparing row bytes. Reject columns whose collation could make
        // different bytes equal.
        if merge.distinct_parts > 0 {
            for at in 0..shown {
                comparable(at, None, &first)?;
            }
        }
        let mut visible = first[..shown].to_vec();
        for column in &mut visible {
            for (physical, logical) in &merge.tables {
                for table in [&mut column.table, &mut column.original_table] {
                    if table.eq_ignore_ascii_case(physical.as_bytes()) {
                        *table = logical.clone().into_bytes();
                    }
                }
            }
        }
        for (place, name) in &merge.names {
            if let Some(column) = place.find(&first).and_then(|at| visible.get_mut(at)) {
                column.name.clone_from(name);
            }
        }
        let keys = |keys: &[SortKey]| -> Result<Vec<Key>, Rejection> {
            keys.iter().map(|key| key.find(&first, shown)).collect()
        };
        let groups = Groups::new(merge, &first, &mut visible, format, &keys)?;
        // Unsorted groups are sorted after aggregation, so the input order does not matter.
        let order = match merge.grouping {
            Grouping::None | Grouping::Sorted(_) => keys(&merge.order)?,
            Grouping::All | Grouping::Unsorted(_) => Vec::new(),
        };
        let names = merge.tables.iter().map(|(physical, logical)| {
            (physical.clone().into_bytes(), logical.clone().into_bytes())
        });
        Ok(Self {
            format,
            sent: first,
            others,
            columns: visible,
            order,
            missing: (0..columns.len()).rev().collect(),
            heap: BinaryHeap::new(),
            ready: None,
            groups,
            names: names.collect(),
            renames_values: merge.renames_values,
            like: merge.like.clone(),
            described: merge.described.clone(),
            report: merge
                .maintained
                .clone()
                .map(|names| MaintenanceReport::new(names, format)),
            listed: BTreeSet::new(),
            distinct_parts: merge.distinct_parts,
            seen: HashSet::new(),
            offset: merge.offset,
            left: merge.limit,
            bytes: 0,
            bytes_max,
        })
    }

    /// Returns the column definitions to send to the client.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn take(&mut self, bytes: usize) -> Result<(), Rejection> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            Err(Rejection::new(
                1038,
                b"HY001",
                format!(
                    "merging the results needs more than {} bytes of memory",
                    self.bytes_max
                ),
                "Select fewer groups or shorter rows, or order by the GROUP BY columns",
            ))
        } else {
            Ok(())
        }
    }

    /// Supplies the packet payload of a part's next row.
    ///
    /// # Errors
    ///
    /// Fails if the row is malformed or the memory limit is exceeded.
    pub fn push(&mut self, part: usize, row: Vec<u8>) -> Result<(), Rejection> {
        let row = match self.others.get(part) {
            Some(Some(columns)) => row::converted(row, columns, &self.sent),
            _ => Row::read(row, &self.sent, self.format),
        };
        let row = row.ok_or_else(|| malformed(part))?;
        // Without an order, the part stays in `missing`, so the parts are read one after another
        // and no row is buffered.
        if self.order.is_empty() {
            self.ready = Some((part, row));
            return Ok(());
        }
        let key = directed(&self.order, &self.sent, self.format, |at| row.value(at));
        let key = key.ok_or_else(|| malformed(part))?;
        self.missing.retain(|&missing| missing != part);
        self.take(row.payload.len())?;
        self.heap.push(Waiting { key, part, row });
        Ok(())
    }

    /// Signals that a part has no more rows.
    pub fn end(&mut self, part: usize) {
        self.missing.retain(|&missing| missing != part);
    }

    /// Advances the merge and returns the next step.
    ///
    /// # Errors
    ///
    /// Fails if values cannot be merged, for example if a sum is out of range.
    pub fn step(&mut self) -> Result<Step, Rejection> {
        loop {
            if self.left == Some(0) {
                return Ok(Step::Done);
            }
            // K-way merge: the smallest row is known only when every unfinished part has a row in
            // the heap. After a pop, that row's part must be read again.
            let next = match self.ready.take() {
                Some(row) => Some(row),
                None => match self.missing.last() {
                    Some(&part) => return Ok(Step::Need(part)),
                    None => self.heap.pop().map(|waiting| {
                        self.bytes -= waiting.row.payload.len();
                        self.missing.push(waiting.part);
                        (waiting.part, waiting.row)
                    }),
                },
            };
            if let Some(report) = &mut self.report {
                if let Some((_, row)) = next {
                    report.add(row.values());
                    continue;
                }
                return Ok(report.pop().map_or(Step::Done, |values| {
                    let values: Vec<_> = values.iter().map(Option::as_deref).collect();
                    Step::Row(row::write(&values, &self.columns, self.format))
                }));
            }
            // Renaming changes the order and creates duplicates, so all rows are collected before
            // the first one is returned.
            if self.renames_values {
                match next {
                    Some((_, row)) => self.list(&row)?,
                    None => match self.listed.pop_first() {
                        Some(values) if self.counts() => {
                            let values: Vec<_> = values.iter().map(Option::as_deref).collect();
                            return Ok(Step::Row(row::write(&values, &self.columns, self.format)));
                        }
                        Some(_) => {}
                        None => return Ok(Step::Done),
                    },
                }
                continue;
            }
            let Some(groups) = &mut self.groups else {
                match next {
                    None => return Ok(Step::Done),
                    Some((part, row)) => {
                        let row = match &self.described {
                            Some(names) => self.with_logical_names(&row, names),
                            None => row.visible(&self.columns, self.format),
                        };
                        if self.is_first(part, &row)? && self.counts() {
                            return Ok(Step::Row(row));
                        }
                        continue;
                    }
                }
            };
            let (finished, grown) = match next {
                Some((_, row)) => groups.add(row)?,
                None => match groups.next()? {
                    Some(row) => (Some(row), 0),
                    None => return Ok(Step::Done),
                },
            };
            self.take(grown)?;
            if let Some(row) = finished
                && self.is_first(0, &row)?
                && self.counts()
            {
                return Ok(Step::Row(row));
            }
        }
    }

    /// Returns false if the row is a duplicate that must be removed.
    fn is_first(&mut self, part: usize, row: &[u8]) -> Result<bool, Rejection> {
        // In a UNION, the parts after the last DISTINCT operator keep their duplicates.
        if part >= self.distinct_parts {
            return Ok(true);
        }
        let is_first = self.seen.insert(row.to_vec());
        if is_first {
            self.take(row.len() + group::VALUE_BYTES)?;
        }
        Ok(is_first)
    }

    /// Applies OFFSET and LIMIT to one row, and returns whether to emit it.
    fn counts(&mut self) -> bool {
        // OFFSET can only be applied to the merged rows, because no shard knows how many rows of
        // other shards precede its own.
        if self.offset > 0 {
            self.offset -= 1;
            return false;
        }
        if let Some(left) = &mut self.left {
            *left -= 1;
        }
        true
    }

    /// Translates a row of SHOW CREATE TABLE or SHOW INDEX, whose first value is the table's name.
    fn with_logical_names(&self, row: &Row, names: &LogicalNames) -> Vec<u8> {
        let table = row.value(0).unwrap_or_default();
        let logical = |(at, column): (usize, &Column)| {
            let value = row.value(at)?;
            Some(match &column.name[..] {
                _ if at == 0 => names.table(value).to_vec(),
                b"Key_name" => names
                    .constraint(value, table)
                    .unwrap_or_else(|| value.to_vec()),
                b"Create Table" | b"Create View" => names.definition(value),
                _ => value.to_vec(),
            })
        };
        let values: Vec<_> = self.columns.iter().enumerate().map(logical).collect();
        let values: Vec<_> = values.iter().map(Option::as_deref).collect();
        row::write(&values, &self.columns, self.format)
    }

    fn list(&mut self, row: &Row) -> Result<(), Rejection> {
        let mut values = row.values();
        values.truncate(self.columns.len());
        if let Some(Some(table)) = values.first_mut()
            && let Some((_, logical)) = self
                .names
                .iter()
                .find(|(physical, _)| table.eq_ignore_ascii_case(physical))
        {
            table.clone_from(logical);
        }
        let first = values
            .first()
            .and_then(Option::as_deref)
            .unwrap_or_default();
        if !first.starts_with(DDL_RECORD_PREFIX.as_bytes())
            && self
                .like
                .as_ref()
                .is_none_or(|pattern| is_like(first, pattern))
        {
            self.take(row.payload.len())?;
            self.listed.insert(values);
        }
        Ok(())
    }
}

/// Matches a LIKE pattern: `%` matches any sequence, `_` matches one byte, and a backslash escapes
/// them.
fn is_like(value: &[u8], pattern: &[u8]) -> bool {
    let (mut at, mut by) = (0, 0);
    // Backtracking point: the pattern position after the last `%`, and the end of the text that it
    // has matched.
    let mut again: Option<(usize, usize)> = None;
    while at < value.len() {
        let escaped = pattern.get(by) == Some(&b'\\') && by + 1 < pattern.len();
        let sign = pattern.get(by + usize::from(escaped));
        let is_same = sign.is_some_and(|sign| sign.eq_ignore_ascii_case(&value[at]));
        if sign == Some(&b'%') && !escaped {
            again = Some((by + 1, at));
            by += 1;
        } else if is_same || sign == Some(&b'_') && !escaped {
            by += 1 + usize::from(escaped);
            at += 1;
        } else if let Some((next, from)) = again {
            again = Some((next, from + 1));
            (by, at) = (next, from + 1);
        } else {
            return false;
        }
    }
    pattern[by..].iter().all(|&sign| sign == b'%')
}

/// Returns a row's sort key, or `None` if a value is malformed.
pub(crate) fn directed<'v>(
    keys: &[Key],
    columns: &[Column],
    format: Format,
    value: impl Fn(usize) -> Option<&'v [u8]>,
) -> Option<Vec<Directed>> {
    let key = |key: &Key| {
        let value = columns[key.at].sortable(value(key.at), format)?;
        Some(if key.descending {
            Directed::Descending(Reverse(value))
        } else {
            Directed::Ascending(value)
        })
    };
    keys.iter().map(key).collect()
}

impl ColumnPosition {
    pub(crate) fn find(&self, columns: &[Column]) -> Option<usize> {
        match self {
            Self::Start(at) => Some(*at),
            Self::End(at) => columns.len().checked_sub(at + 1),
            Self::Name(table, name) => columns.iter().position(|column| {
                let is_named = |own: &[u8], name: &str| own.eq_ignore_ascii_case(name.as_bytes());
                is_named(&column.name, name)
                    && table
                        .as_ref()
                        .is_none_or(|table| is_named(&column.table, table))
            }),
        }
        .filter(|&at| at < columns.len())
    }
}

impl SortKey {
    /// Resolves the key's column. A numeric position may refer only to the client's own columns,
    /// which are the first `shown`.
    fn find(&self, columns: &[Column], shown: usize) -> Result<Key, Rejection> {
        if let ColumnPosition::Start(at) = self.place
            && at >= shown
        {
            let text = format!("Unknown column '{}' in 'order clause'", at + 1);
            return Err(Rejection::new(1054, b"42S22", text, ""));
        }
        let at = self.place.find(columns).ok_or_else(|| {
            Rejection::unsupported(
                "an ORDER BY column is missing from the shard's result",
                "Select the column by name",
            )
        })?;
        let at = comparable(at, self.weight.as_ref(), columns)?;
        Ok(Key {
            at,
            descending: self.descending,
        })
    }
}

/// Returns the index of the column used to compare column `at`: the column itself, or its collation
/// sort key.
pub(crate) fn comparable(
    at: usize,
    weight: Option<&Weight>,
    columns: &[Column],
) -> Result<usize, Rejection> {
    let column = &columns[at];
    // A string has the binary collation if `character_set_results` is binary, so prefer its sort key.
    if column.has_plain_order()
        && weight.is_none_or(|weight| !weight.is_instant && !column.is_string())
    {
        return Ok(at);
    }
    // Servers order JSON values by their type and content, for which there is no sort key.
    let weight = weight.filter(|_| column.kind != kind::JSON);
    weight
        .and_then(|weight| weight.place.find(columns))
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
