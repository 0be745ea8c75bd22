//! Merging of rows with equal group keys, including their aggregates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::decimal::{AVERAGE_DIGITS, Decimal};
use super::formula::{Formula, Number, malformed};
use super::row::{Row, computed, write};
use super::value::{BINARY_COLLATION, Double, Sortable, kind};
use super::{
    Column, ColumnPosition, Directed, Format, Function, Grouping, Key, RowMerge, SortKey,
    comparable, directed,
};
use crate::Rejection;

/// Estimated memory overhead per stored value, in bytes.
pub(super) const VALUE_BYTES: usize = 64;

/// Function that resolves sort keys to column indexes.
type Find<'a> = &'a dyn Fn(&[SortKey]) -> Result<Vec<Key>, Rejection>;

pub(super) struct Groups {
    grouping: Kind,
    keys: Vec<Key>,
    functions: Vec<Aggregate>,
    /// Column definitions as the shards sent them.
    columns: Vec<Column>,
    /// Column definitions after aggregation, which may change their types.
    results: Vec<Column>,
    shown: usize,
    format: Format,
    order: Vec<Key>,
    filter: Option<Formula>,
    formulas: Vec<(usize, Formula)>,
    current: Option<(Vec<Directed>, Group)>,
    all: BTreeMap<Vec<Directed>, Group>,
    finished: Option<VecDeque<Vec<u8>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    All,
    Sorted,
    Unsorted,
}

/// An aggregate function with resolved column indexes.
struct Aggregate {
    at: usize,
    function: Function,
    /// Index of the input column: the value, its collation weight, or the sum of an average.
    /// `count` is the count column of an average.
    by: usize,
    count: usize,
}

struct Group {
    row: Option<Row>,
    totals: Vec<Total>,
}

enum Total {
    /// A running sum, count or bitwise aggregate.
    Value(Sortable),
    /// The sort key and raw value of the current minimum or maximum.
    Best(Sortable, Option<Vec<u8>>),
    Average(Sortable, i128),
    Distinct(BTreeSet<Sortable>),
    Text(Option<Vec<u8>>),
}

/// Returns a lower bound of the server's `group_concat_max_len`, beyond which it truncates results.
/// The column length assumes the widest characters of both the client's and the column's character
/// set.
fn concat_bytes(column: &Column) -> usize {
    const LETTER_BYTES_MAX: usize = 4;
    let bytes = column.length as usize;
    match column.collation {
        BINARY_COLLATION => bytes,
        _ => bytes / (LETTER_BYTES_MAX * LETTER_BYTES_MAX),
    }
}

impl Groups {
    /// Creates the grouping state, or returns `None` if the merge does not group rows.
    pub(super) fn new(
        merge: &RowMerge,
        columns: &[Column],
        visible: &mut [Column],
        format: Format,
        find: Find<'_>,
    ) -> Result<Option<Self>, Rejection> {
        let (grouping, keys) = match &merge.grouping {
            Grouping::None => return Ok(None),
            Grouping::All => (Kind::All, &[][..]),
            Grouping::Sorted(keys) => (Kind::Sorted, &keys[..]),
            Grouping::Unsorted(keys) => (Kind::Unsorted, &keys[..]),
        };
        let missing = || {
            Rejection::unsupported(
                "a column needed for an aggregate is missing from the shard's result",
                "",
            )
        };
        let mut results = columns.to_vec();
        let mut functions = Vec::new();
        for (place, function) in &merge.functions {
            let at = place.find(columns).ok_or_else(missing)?;
            let own = &columns[at];
            let find = |place: &ColumnPosition| place.find(columns).ok_or_else(missing);
            let (mut by, mut count) = (at, at);
            match function {
                Function::Min(weight) | Function::Max(weight) | Function::CountDistinct(weight) => {
                    by = comparable(at, weight.as_ref(), columns)?;
                }
                Function::Average(sum, number) => (by, count) = (find(sum)?, find(number)?),
                _ => {}
            }
            let decimals = |more: u8| {
                if own.is_double() {
                    31
                } else {
                    own.decimals + more
                }
            };
            let wide = if own.is_double() {
                kind::DOUBLE
            } else {
                kind::NEWDECIMAL
            };
            match function {
                // For DISTINCT aggregates, the shards return the argument values, so the column
                // type must be changed to that of the aggregate's result.
                Function::CountDistinct(_) => results[at] = computed(own, kind::LONGLONG, 0),
                Function::SumDistinct => results[at] = computed(own, wide, decimals(0)),
                Function::AverageDistinct => {
                    results[at] = computed(own, wide, decimals(AVERAGE_DIGITS as u8))
                }
                _ => {}
            }
            if let Some(shown) = visible.get_mut(at) {
                let name = std::mem::take(&mut shown.name);
                *shown = results[at].clone();
                shown.name = name;
            }
            functions.push(Aggregate {
                at,
                function: function.clone(),
                by,
                count,
            });
        }
        let order = match grouping {
            Kind::Unsorted => find(&merge.order)?,
            Kind::All | Kind::Sorted => Vec::new(),
        };
        let mut formulas = Vec::new();
        for (place, formula) in &merge.formulas {
            formulas.push((place.find(columns).ok_or_else(missing)?, formula.clone()));
        }
        Ok(Some(Self {
            grouping,
            keys: find(keys)?,
            functions,
            columns: columns.to_vec(),
            results,
            shown: visible.len(),
            format,
            order,
            filter: merge.filter.clone(),
            formulas,
            current: None,
            all: BTreeMap::new(),
            finished: None,
        }))
    }

    /// Adds a row. Returns the row of a completed group, if any, and the number of additional bytes
    /// held in memory.
    pub(super) fn add(&mut self, row: Row) -> Result<(Option<Vec<u8>>, usize), Rejection> {
        let key = directed(&self.keys, &self.columns, self.format, |at| row.value(at));
        let key = key.ok_or_else(malformed)?;
        if self.grouping == Kind::Sorted {
            // The input is sorted by the group key, so a new key means that no shard has more rows
            // of the current group.
            let finished = match self.current.take() {
                Some((current, mut group)) if current == key => {
                    let bytes = self.absorb(&mut group, &row)?;
                    self.current = Some((key, group));
                    return Ok((None, bytes));
                }
                Some((_, group)) => self.row(group)?,
                None => None,
            };
            let mut group = self.begin();
            let bytes = self.absorb(&mut group, &row)?;
            group.row = Some(row);
            self.current = Some((key, group));
            return Ok((finished, bytes));
        }
        let (mut group, mut bytes) = match self.all.remove(&key) {
            Some(group) => (group, 0),
            None => (self.begin(), VALUE_BYTES * (self.columns.len() + key.len())),
        };
        bytes += self.absorb(&mut group, &row)?;
        if group.row.is_none() {
            bytes += row.payload.len();
            group.row = Some(row);
        }
        self.all.insert(key, group);
        Ok((None, bytes))
    }

    /// Returns the next output row, after all parts have ended.
    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, Rejection> {
        if self.grouping == Kind::Sorted {
            return match self.current.take() {
                Some((_, group)) => self.row(group),
                None => Ok(None),
            };
        }
        if self.finished.is_none() {
            let mut groups: Vec<Group> = std::mem::take(&mut self.all).into_values().collect();
            // An aggregate query without GROUP BY returns one row even if no shard returns any.
            if groups.is_empty() && self.grouping == Kind::All {
                groups.push(self.begin());
            }
            let mut rows = Vec::with_capacity(groups.len());
            for group in groups {
                let values = self.finish(group)?;
                // HAVING and ORDER BY need the merged aggregates, not a shard's partial ones.
                if !self.passes(&values)? {
                    continue;
                }
                let value = |at: usize| values[at].as_deref();
                let key = directed(&self.order, &self.results, self.format, value);
                rows.push((key.ok_or_else(malformed)?, self.shown(&values)));
            }
            rows.sort_by(|one, other| one.0.cmp(&other.0));
            self.finished = Some(rows.into_iter().map(|(_, row)| row).collect());
        }
        Ok(self.finished.as_mut().and_then(VecDeque::pop_front))
    }

    fn begin(&self) -> Group {
        let total = |step: &Aggregate| match step.function {
            Function::Min(_) | Function::Max(_) => Total::Best(Sortable::Null, None),
            Function::Average(..) => Total::Average(Sortable::Null, 0),
            Function::CountDistinct(_) | Function::SumDistinct | Function::AverageDistinct => {
                Total::Distinct(BTreeSet::new())
            }
            Function::Concat(_) => Total::Text(None),
            Function::Sum => Total::Value(Sortable::Null),
            // Start with the result that the function has for no rows.
            Function::Count | Function::Or | Function::Xor => Total::Value(Sortable::Integer(0)),
            Function::And => Total::Value(Sortable::Integer(i128::from(u64::MAX))),
        };
        Group {
            row: None,
            totals: self.functions.iter().map(total).collect(),
        }
    }

    /// Adds a row to a group's aggregates and returns the number of bytes by which they grew.
    fn absorb(&self, group: &mut Group, row: &Row) -> Result<usize, Rejection> {
        let mut grown = 0;
        for (step, total) in self.functions.iter().zip(&mut group.totals) {
            let read = |at: usize| {
                let value = self.columns[at].sortable(row.value(at), self.format);
                value.ok_or_else(malformed)
            };
            let value = read(step.by)?;
            // Aggregates ignore NULL, which is also what a shard returns for an empty SUM or MIN.
            if value == Sortable::Null {
                continue;
            }
            match total {
                Total::Value(sum) => {
                    *sum = match &step.function {
                        Function::Sum | Function::Count => add(sum, &value),
                        function => bits(function, sum, &value),
                    }
                }
                // Compare by the sort key, but keep the original value for the client.
                Total::Best(best, kept) => {
                    let is_better = match step.function {
                        Function::Min(_) => value < *best,
                        _ => value > *best,
                    };
                    if *best == Sortable::Null || is_better {
                        *best = value;
                        *kept = row.value(step.at).map(<[u8]>::to_vec);
                    }
                }
                // An average of averages would weight the shards equally, so add up their sums and
                // counts and divide once at the end.
                Total::Average(sum, count) => {
                    *sum = add(sum, &value);
                    if let Sortable::Integer(more) = read(step.count)? {
                        *count += more;
                    }
                }
                // The same value can occur in several shards, so per-shard counts cannot be added.
                Total::Distinct(values) => {
                    let bytes = row.value(step.by).map_or(0, <[u8]>::len) + VALUE_BYTES;
                    grown += if values.insert(value) { bytes } else { 0 };
                }
                Total::Text(text) => {
                    let more = row.value(step.at).unwrap_or_default();
                    grown += more.len();
                    match (text.as_mut(), &step.function) {
                        (Some(text), Function::Concat(separator)) => {
                            text.extend(separator);
                            text.extend(more);
                        }
                        _ => *text = Some(more.to_vec()),
                    }
                }
            }
        }
        Ok(grown)
    }

    /// Computes the final values of all columns of a group.
    fn finish(&self, group: Group) -> Result<Vec<Option<Vec<u8>>>, Rejection> {
        let none = || vec![None; self.columns.len()];
        let mut values = group.row.map_or_else(none, |row| row.values());
        for (step, total) in self.functions.iter().zip(group.totals) {
            let column = &self.results[step.at];
            let average = |sum: Sortable, count: i128| match sum {
                _ if count <= 0 => Sortable::Null,
                Sortable::Double(sum) => Sortable::Double(Double(sum.0 / count as f64)),
                sum => {
                    let sum = sum.decimal().unwrap_or_default();
                    let count = Decimal::read(count.to_string().as_bytes()).unwrap_or_default();
                    let quotient = sum.divide(&count).unwrap_or_default();
                    Sortable::Decimal(quotient.with_scale(usize::from(column.decimals)))
                }
            };
            let value = match total {
                // A single server might have truncated this result, and the exact limit is unknown
                // here. Reject it instead of returning a different value.
                Total::Text(Some(text)) if text.len() > concat_bytes(column) => {
                    return Err(Rejection::unsupported(
                        "a GROUP_CONCAT across shards may exceed the server's length limit",
                        "Increase group_concat_max_len, or add a condition on the shard key",
                    ));
                }
                Total::Best(_, value) | Total::Text(value) => {
                    values[step.at] = value;
                    continue;
                }
                Total::Value(value) => value,
                Total::Average(sum, count) => average(sum, count),
                Total::Distinct(found) => {
                    let count = found.len() as i128;
                    let sum = || {
                        found
                            .iter()
                            .fold(Sortable::Null, |sum, value| add(&sum, value))
                    };
                    match step.function {
                        Function::CountDistinct(_) => Sortable::Integer(count),
                        Function::SumDistinct => sum(),
                        _ => average(sum(), count),
                    }
                }
            };
            values[step.at] = column.value(&value, self.format);
        }
        // An expression such as `SUM(a) / COUNT(*)` cannot be merged from per-shard results, so
        // recompute it from the merged aggregates.
        for (at, formula) in &self.formulas {
            let value = match formula
                .value(&|place| self.number(&values, place))?
                .into_value()
            {
                Sortable::Decimal(value) => {
                    Sortable::Decimal(value.with_scale(usize::from(self.results[*at].decimals)))
                }
                value => value,
            };
            let column = &self.results[*at];
            if !column.holds(&value) {
                let name = String::from_utf8_lossy(&column.name);
                let text = format!("BIGINT value is out of range in '{name}'");
                return Err(Rejection::new(1690, b"22003", text, ""));
            }
            values[*at] = column.value(&value, self.format);
        }
        Ok(values)
    }

    /// Returns the client's row for a group, or `None` if HAVING rejects it.
    fn row(&self, group: Group) -> Result<Option<Vec<u8>>, Rejection> {
        let values = self.finish(group)?;
        Ok(self.passes(&values)?.then(|| self.shown(&values)))
    }

    /// Reads an operand of a formula from a group's values.
    fn number(&self, values: &[Option<Vec<u8>>], place: &ColumnPosition) -> Option<Number> {
        let at = place.find(&self.results)?;
        let column = &self.results[at];
        let value = column.sortable(values[at].as_deref(), self.format)?;
        Some(Number::read(column, value))
    }

    fn passes(&self, values: &[Option<Vec<u8>>]) -> Result<bool, Rejection> {
        match &self.filter {
            Some(filter) => filter.holds(&|place| self.number(values, place)),
            None => Ok(true),
        }
    }

    fn shown(&self, values: &[Option<Vec<u8>>]) -> Vec<u8> {
        let values: Vec<Option<&[u8]>> =
            values[..self.shown].iter().map(Option::as_deref).collect();
        write(&values, &self.results, self.format)
    }
}

fn add(sum: &Sortable, value: &Sortable) -> Sortable {
    match (sum, value) {
        (Sortable::Null, value) => value.clone(),
        (Sortable::Integer(sum), Sortable::Integer(value)) => Sortable::Integer(sum + value),
        (Sortable::Double(sum), Sortable::Double(value)) => {
            Sortable::Double(Double(sum.0 + value.0))
        }
        (sum, value) => match (sum.decimal(), value.decimal()) {
            (Some(sum), Some(value)) => Sortable::Decimal(sum.add(&value)),
            _ => sum.clone(),
        },
    }
}

fn bits(function: &Function, sum: &Sortable, value: &Sortable) -> Sortable {
    match (sum, value) {
        (Sortable::Integer(sum), Sortable::Integer(value)) => Sortable::Integer(match function {
            Function::And => sum & value,
            Function::Or => sum | value,
            _ => sum ^ value,
        }),
        (_, value) => value.clone(),
    }
}
