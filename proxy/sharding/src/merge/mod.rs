//! Several parts' rows become the rows of one answer.

mod column;
mod decimal;
mod formula;
mod group;
mod row;
mod value;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashSet};

pub use column::Column;

use crate::Rejection;
pub(crate) use formula::{Formula, Operation};
use group::Groups;
use row::Row;
use value::Sortable;

/// How rows are merged. The planner makes it; a [`Merger`] follows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RowMerge {
    /// Columns at the end that are for merging alone.
    pub(crate) hidden: usize,
    /// The order that each part's rows have, and the answer's.
    pub(crate) order: Vec<SortKey>,
    pub(crate) grouping: Grouping,
    /// What the columns of a group become. Those without a function are the first row's.
    pub(crate) functions: Vec<(ColumnPosition, Function)>,
    /// Columns that are made of other ones once those are merged.
    pub(crate) formulas: Vec<(ColumnPosition, Formula)>,
    /// HAVING: what a group must be to count.
    pub(crate) filter: Option<Formula>,
    /// Of equal rows the first is left, if they are groups, or come from one of the first so many parts.
    pub(crate) distinct_parts: usize,
    pub(crate) offset: u64,
    pub(crate) limit: Option<u64>,
    /// Columns that are called otherwise in the parts.
    pub(crate) names: Vec<(ColumnPosition, Vec<u8>)>,
    /// Tables that are called otherwise there: `t_order_0` is `t_order`.
    pub(crate) tables: Vec<(String, String)>,
    /// Values are changed so, too; rows are put in order, and no two are the same: SHOW TABLES.
    pub(crate) renames_values: bool,
    /// A pattern of LIKE for the first column.
    pub(crate) like: Option<Vec<u8>>,
}

/// Which rows become one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Grouping {
    /// None do.
    #[default]
    None,
    /// All: there is one row, whether there are any or none.
    All,
    /// Those with the same keys, which are next to each other in the order.
    Sorted(Vec<SortKey>),
    /// Those with the same keys. The order is made when all are there.
    Unsorted(Vec<SortKey>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SortKey {
    pub place: ColumnPosition,
    /// A column with the sort key of the first's collation, if that is a text.
    pub weight: Option<Weight>,
    pub descending: bool,
}

impl RowMerge {
    /// Whether the parts' rows are the answer's, in any order.
    pub(crate) fn is_plain(&self) -> bool {
        let tables = self.tables.clone();
        *self
            == Self {
                tables,
                ..Self::default()
            }
    }
}

/// A column with the sort key of a text in another column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Weight {
    pub place: ColumnPosition,
    /// It is right only if spaces at the end of the text do not count.
    pub must_be_padded: bool,
}

/// A column of the parts' rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnPosition {
    /// Counted from the first.
    Start(usize),
    /// Counted from the last, which is 0.
    End(usize),
    /// In what a `*` gives. The table is its alias.
    Name(Option<String>, String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    Sum,
    Count,
    /// The second place has the sort key of a text.
    Min(Option<Weight>),
    Max(Option<Weight>),
    /// The sum and the count.
    Average(ColumnPosition, ColumnPosition),
    And,
    Or,
    Xor,
    /// GROUP_CONCAT with its separator.
    Concat(Vec<u8>),
    /// Of DISTINCT values, which rows have one by one; the place has the sort key of a text.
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

/// How rows are written: by COM_QUERY or by COM_STMT_EXECUTE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Texts.
    Text,
    /// Binary.
    Binary,
}

/// What a [`Merger`] wants or has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The client's next row: a packet's payload.
    Row(Vec<u8>),
    /// Read one row from this part and give it to [`Merger::push`], or say [`Merger::end`]. Others may wait, unread.
    Need(usize),
    /// There are no more rows. Parts that have not ended are no longer needed.
    Done,
}

/// A key with its direction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Directed {
    Ascending(Sortable),
    Descending(Reverse<Sortable>),
}

/// A sort key whose column is known.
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
    /// The smallest comes out of a heap first; rows that are equal, in the order of their parts.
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

/// Merges the result sets of a plan's parts, holding as few rows as the merge allows: for sorted answers one row of each part.
///
/// A part may wait long for its turn: let its server be patient (`net_write_timeout`).
pub struct Merger {
    format: Format,
    /// What the parts' rows have.
    sent: Vec<Column>,
    /// The same for parts whose numbers take other bytes.
    others: Vec<Option<Vec<Column>>>,
    /// What the client gets.
    columns: Vec<Column>,
    order: Vec<Key>,
    /// Parts that have not ended and have no row here, the next one last.
    missing: Vec<usize>,
    /// The part that a row is expected of.
    heap: BinaryHeap<Waiting>,
    ready: Option<(usize, Row)>,
    groups: Option<Groups>,
    names: Vec<(Vec<u8>, Vec<u8>)>,
    renames_values: bool,
    like: Option<Vec<u8>>,
    /// Rows with renamed values.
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
        format!("part {part} sent a malformed row"),
        "",
    )
}

impl Merger {
    /// `columns` are the definitions that each part has sent, `bytes_max` is what rows may take in memory.
    /// # Errors
    /// The parts' columns differ, or cannot be merged.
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
                    format!("the answers of part 0 and part {part} have columns of other types"),
                    "Make them equal",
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
        // What is grouped in any order is put in order afterwards.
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
            listed: BTreeSet::new(),
            distinct_parts: merge.distinct_parts,
            seen: HashSet::new(),
            offset: merge.offset,
            left: merge.limit,
            bytes: 0,
            bytes_max,
        })
    }

    /// The definitions that the client gets.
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
                    "merging the answers takes more than {} bytes",
                    self.bytes_max
                ),
                "Ask for fewer groups or shorter rows, or order by what is grouped",
            ))
        } else {
            Ok(())
        }
    }

    /// Takes a row of a part: the packet's payload.
    /// # Errors
    /// The row is malformed, or memory is over.
    pub fn push(&mut self, part: usize, row: Vec<u8>) -> Result<(), Rejection> {
        let row = match self.others.get(part) {
            Some(Some(columns)) => row::converted(row, columns, &self.sent),
            _ => Row::read(row, &self.sent, self.format),
        };
        let row = row.ok_or_else(|| malformed(part))?;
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

    /// A part has no more rows.
    pub fn end(&mut self, part: usize) {
        self.missing.retain(|&missing| missing != part);
    }

    /// What comes next.
    /// # Errors
    /// Values cannot be merged, such as a sum out of range.
    pub fn step(&mut self) -> Result<Step, Rejection> {
        loop {
            if self.left == Some(0) {
                return Ok(Step::Done);
            }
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
                        let row = row.visible(&self.columns, self.format);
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

    /// Whether no equal row came before it, where that matters.
    fn is_first(&mut self, part: usize, row: &[u8]) -> Result<bool, Rejection> {
        if part >= self.distinct_parts {
            return Ok(true);
        }
        let is_first = self.seen.insert(row.to_vec());
        if is_first {
            self.take(row.len() + group::VALUE_BYTES)?;
        }
        Ok(is_first)
    }

    /// Whether a row is behind the offset.
    fn counts(&mut self) -> bool {
        if self.offset > 0 {
            self.offset -= 1;
            return false;
        }
        if let Some(left) = &mut self.left {
            *left -= 1;
        }
        true
    }

    fn list(&mut self, row: &Row) -> Result<(), Rejection> {
        let mut values = row.values();
        values.truncate(self.columns.len());
        for value in values.iter_mut().flatten() {
            for (physical, logical) in &self.names {
                if replace_name(value, physical, logical) {
                    break;
                }
            }
        }
        let first = values
            .first()
            .and_then(Option::as_deref)
            .unwrap_or_default();
        if self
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

/// A value that is a table's name, or the name in quotes in a longer one.
fn replace_name(value: &mut Vec<u8>, physical: &[u8], logical: &[u8]) -> bool {
    if value.eq_ignore_ascii_case(physical) {
        *value = logical.to_vec();
        return true;
    }
    let quoted = [b"`", physical, b"`"].concat();
    let found = value
        .windows(quoted.len())
        .position(|part| part.eq_ignore_ascii_case(&quoted));
    if let Some(at) = found {
        value.splice(at + 1..at + 1 + physical.len(), logical.iter().copied());
    }
    found.is_some()
}

/// `%` stands for anything, `_` for one byte, a backslash before them for themselves.
fn is_like(value: &[u8], pattern: &[u8]) -> bool {
    let (mut at, mut by) = (0, 0);
    // Where the last `%` was, and what it stands for so far.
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

/// A row's key. None: a value is malformed.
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
    /// Only the first columns are the client's, and have numbers.
    fn find(&self, columns: &[Column], shown: usize) -> Result<Key, Rejection> {
        if let ColumnPosition::Start(at) = self.place
            && at >= shown
        {
            let text = format!("Unknown column '{}' in 'order clause'", at + 1);
            return Err(Rejection::new(1054, b"42S22", text, ""));
        }
        let at = self.place.find(columns).ok_or_else(|| {
            Rejection::unsupported(
                "a column to order by is not in the answer",
                "Select it by its name",
            )
        })?;
        let at = comparable(at, self.weight.as_ref(), columns)?;
        Ok(Key {
            at,
            descending: self.descending,
        })
    }
}

/// The column by which the values of one are compared: itself, or that with its sort keys.
pub(crate) fn comparable(
    at: usize,
    weight: Option<&Weight>,
    columns: &[Column],
) -> Result<usize, Rejection> {
    let column = &columns[at];
    if column.has_plain_order() {
        return Ok(at);
    }
    let found = weight.and_then(|weight| Some((weight, weight.place.find(columns)?)));
    match found {
        Some((weight, at)) if !weight.must_be_padded || column.is_padded() => Ok(at),
        _ => {
            let name = String::from_utf8_lossy(&column.name);
            Err(Rejection::unsupported(
                format!("the order of {name} over several shards depends on its collation"),
                "Name a column of a table there",
            ))
        }
    }
}
