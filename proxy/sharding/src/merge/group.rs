//! Merging of rows with equal group keys, including their aggregates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::decimal::{DIV_PRECISION_INCREMENT, Decimal};
use super::formula::{Formula, Number, malformed_value_error};
use super::row::{Row, computed_column, encode_row};
use super::value::{BINARY_COLLATION, Double, SortableValue, kind};
use super::{
    Column, ColumnPosition, DirectedValue, Format, Function, Grouping, ResolvedKey, RowMerge,
    SortKey, comparison_column, row_sort_key,
};
use crate::Rejection;

/// Estimated memory overhead per stored value, in bytes.
pub(super) const VALUE_BYTES: usize = 64;

/// Function that resolves sort keys to column indexes.
type ResolveKeys<'a> = &'a dyn Fn(&[SortKey]) -> Result<Vec<ResolvedKey>, Rejection>;

pub(super) struct Groups {
    grouping: GroupingKind,
    keys: Vec<ResolvedKey>,
    functions: Vec<Aggregate>,
    /// Column definitions as the shards sent them.
    columns: Vec<Column>,
    /// Column definitions after aggregation, which may change their types.
    results: Vec<Column>,
    visible_count: usize,
    format: Format,
    order: Vec<ResolvedKey>,
    filter: Option<Formula>,
    formulas: Vec<(usize, Formula)>,
    current: Option<(Vec<DirectedValue>, Group)>,
    groups_by_key: BTreeMap<Vec<DirectedValue>, Group>,
    finished: Option<VecDeque<Vec<u8>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum GroupingKind {
    All,
    Sorted,
    Unsorted,
}

/// An aggregate function with resolved column indexes.
struct Aggregate {
    index: usize,
    function: Function,
    /// Index of the input column: the value, its collation weight, or the sum of an average.
    /// `count` is the count column of an average.
    input_index: usize,
    count: usize,
}

impl Aggregate {
    /// Finds the columns of the aggregate at `position`, and of its inputs.
    fn resolve(
        position: &ColumnPosition,
        function: &Function,
        columns: &[Column],
    ) -> Result<Self, Rejection> {
        let index = resolve_position(position, columns)?;
        let (input_index, count) = match function {
            Function::Min(weight) | Function::Max(weight) | Function::CountDistinct(weight) => {
                (comparison_column(index, weight.as_ref(), columns)?, index)
            }
            Function::Average(sum, count) => (
                resolve_position(sum, columns)?,
                resolve_position(count, columns)?,
            ),
            _ => (index, index),
        };

        Ok(Self {
            index,
            function: function.clone(),
            input_index,
            count,
        })
    }
}

fn resolve_position(position: &ColumnPosition, columns: &[Column]) -> Result<usize, Rejection> {
    position.resolve(columns).ok_or_else(|| {
        Rejection::unsupported(
            "a column needed for an aggregate is missing from the shard's result",
            "",
        )
    })
}

/// Returns the result column of a DISTINCT aggregate, or `None` for any other function. For those
/// aggregates the shards return the argument values, so `column` has the argument's type.
fn distinct_result_column(function: &Function, column: &Column) -> Option<Column> {
    /// The `decimals` of a floating-point column without a fixed precision.
    const NOT_FIXED_DECIMALS: u8 = 31;

    let sum_column = |extra_digits: u8| {
        if column.is_double() {
            computed_column(column, kind::DOUBLE, NOT_FIXED_DECIMALS)
        } else {
            computed_column(column, kind::NEWDECIMAL, column.decimals + extra_digits)
        }
    };

    match function {
        Function::CountDistinct(_) => Some(computed_column(column, kind::LONGLONG, 0)),
        Function::SumDistinct => Some(sum_column(0)),
        Function::AverageDistinct => Some(sum_column(DIV_PRECISION_INCREMENT as u8)),
        _ => None,
    }
}
struct Group {
    row: Option<Row>,
    totals: Vec<Accumulator>,
}

enum Accumulator {
    /// A running sum, count or bitwise aggregate.
    Value(SortableValue),
    /// The sort key and raw value of the current minimum or maximum.
    Best(SortableValue, Option<Vec<u8>>),
    Average(SortableValue, i128),
    Distinct(BTreeSet<SortableValue>),
    Text(Option<Vec<u8>>),
}

/// Returns a lower bound of the server's `group_concat_max_len`, beyond which it truncates results.
/// The column length assumes the widest characters of both the client's and the column's character
/// set.
fn group_concat_bytes_max(column: &Column) -> usize {
    const LETTER_BYTES_MAX: usize = 4;
    let bytes = column.length as usize;
    match column.collation {
        BINARY_COLLATION => bytes,
        _ => bytes / (LETTER_BYTES_MAX * LETTER_BYTES_MAX),
    }
}

impl Groups {
    /// Creates the grouping state, or returns `None` if the merge does not group rows.
    ///
    /// `columns` describes the rows of the shards. `visible` describes the client's result, and is
    /// updated to the types of the aggregates.
    pub(super) fn new(
        merge: &RowMerge,
        columns: &[Column],
        visible: &mut [Column],
        format: Format,
        resolve_keys: ResolveKeys<'_>,
    ) -> Result<Option<Self>, Rejection> {
        let (grouping, keys) = match &merge.grouping {
            Grouping::None => return Ok(None),
            Grouping::All => (GroupingKind::All, &[][..]),
            Grouping::Sorted(keys) => (GroupingKind::Sorted, &keys[..]),
            Grouping::Unsorted(keys) => (GroupingKind::Unsorted, &keys[..]),
        };

        let mut results = columns.to_vec();
        let mut functions = Vec::new();
        for (position, function) in &merge.functions {
            let aggregate = Aggregate::resolve(position, function, columns)?;
            let index = aggregate.index;
            if let Some(result_column) = distinct_result_column(function, &columns[index]) {
                results[index] = result_column;
            }

            if let Some(visible_column) = visible.get_mut(index) {
                let name = std::mem::take(&mut visible_column.name);
                *visible_column = results[index].clone();
                visible_column.name = name;
            }

            functions.push(aggregate);
        }

        let order = match grouping {
            GroupingKind::Unsorted => resolve_keys(&merge.order)?,
            GroupingKind::All | GroupingKind::Sorted => Vec::new(),
        };
        let mut formulas = Vec::new();
        for (position, formula) in &merge.formulas {
            formulas.push((resolve_position(position, columns)?, formula.clone()));
        }

        Ok(Some(Self {
            grouping,
            keys: resolve_keys(keys)?,
            functions,
            columns: columns.to_vec(),
            results,
            visible_count: visible.len(),
            format,
            order,
            filter: merge.filter.clone(),
            formulas,
            current: None,
            groups_by_key: BTreeMap::new(),
            finished: None,
        }))
    }

    /// Adds a row. Returns the row of a completed group, if any, and the number of additional bytes
    /// held in memory.
    pub(super) fn add_row(&mut self, row: Row) -> Result<(Option<Vec<u8>>, usize), Rejection> {
        let key = row_sort_key(&self.keys, &self.columns, self.format, |index| {
            row.value(index)
        });
        let key = key.ok_or_else(malformed_value_error)?;

        if self.grouping == GroupingKind::Sorted {
            // The input is sorted by the group key, so a new key means that no shard has more rows
            // of the current group.
            let finished = match self.current.take() {
                Some((current, mut group)) if current == key => {
                    let bytes = self.accumulate(&mut group, &row)?;
                    self.current = Some((key, group));
                    return Ok((None, bytes));
                }
                Some((_, group)) => self.output_row(group)?,
                None => None,
            };

            let mut group = self.new_group();
            let bytes = self.accumulate(&mut group, &row)?;
            group.row = Some(row);
            self.current = Some((key, group));
            return Ok((finished, bytes));
        }

        // Unsorted input: all groups stay in memory until the end.
        let (mut group, mut bytes) = match self.groups_by_key.remove(&key) {
            Some(group) => (group, 0),
            None => (
                self.new_group(),
                VALUE_BYTES * (self.columns.len() + key.len()),
            ),
        };
        bytes += self.accumulate(&mut group, &row)?;
        // A group's first row supplies the values of the columns that are not aggregates.
        if group.row.is_none() {
            bytes += row.payload.len();
            group.row = Some(row);
        }

        self.groups_by_key.insert(key, group);
        Ok((None, bytes))
    }

    /// Returns the next output row, after all parts have ended.
    pub(super) fn next_row(&mut self) -> Result<Option<Vec<u8>>, Rejection> {
        if self.grouping == GroupingKind::Sorted {
            return match self.current.take() {
                Some((_, group)) => self.output_row(group),
                None => Ok(None),
            };
        }

        if self.finished.is_none() {
            let mut groups: Vec<Group> = std::mem::take(&mut self.groups_by_key)
                .into_values()
                .collect();
            // An aggregate query without GROUP BY returns one row even if no shard returns any.
            if groups.is_empty() && self.grouping == GroupingKind::All {
                groups.push(self.new_group());
            }

            let mut rows = Vec::with_capacity(groups.len());
            for group in groups {
                let values = self.final_values(group)?;
                // HAVING and ORDER BY need the merged aggregates, not a shard's partial ones.
                if !self.passes_having(&values)? {
                    continue;
                }
                let value = |index: usize| values[index].as_deref();
                let key = row_sort_key(&self.order, &self.results, self.format, value);
                rows.push((
                    key.ok_or_else(malformed_value_error)?,
                    self.encode_visible_row(&values),
                ));
            }

            rows.sort_by(|left, right| left.0.cmp(&right.0));
            self.finished = Some(rows.into_iter().map(|(_, row)| row).collect());
        }

        Ok(self.finished.as_mut().and_then(VecDeque::pop_front))
    }

    fn new_group(&self) -> Group {
        let total = |aggregate: &Aggregate| match aggregate.function {
            Function::Min(_) | Function::Max(_) => Accumulator::Best(SortableValue::Null, None),
            Function::Average(..) => Accumulator::Average(SortableValue::Null, 0),
            Function::CountDistinct(_) | Function::SumDistinct | Function::AverageDistinct => {
                Accumulator::Distinct(BTreeSet::new())
            }
            Function::Concat(_) => Accumulator::Text(None),
            Function::Sum => Accumulator::Value(SortableValue::Null),
            // Start with the result that the function has for no rows.
            Function::Count | Function::Or | Function::Xor => {
                Accumulator::Value(SortableValue::Integer(0))
            }
            Function::And => Accumulator::Value(SortableValue::Integer(i128::from(u64::MAX))),
        };

        Group {
            row: None,
            totals: self.functions.iter().map(total).collect(),
        }
    }

    /// Adds a row to a group's aggregates and returns the number of bytes by which they grew.
    fn accumulate(&self, group: &mut Group, row: &Row) -> Result<usize, Rejection> {
        let mut added_bytes = 0;
        for (aggregate, total) in self.functions.iter().zip(&mut group.totals) {
            let read = |index: usize| {
                let value = self.columns[index].decode_value(row.value(index), self.format);
                value.ok_or_else(malformed_value_error)
            };
            let value = read(aggregate.input_index)?;
            // Aggregates ignore NULL, which is also what a shard returns for an empty SUM or MIN.
            if value == SortableValue::Null {
                continue;
            }

            match total {
                Accumulator::Value(sum) => {
                    *sum = match &aggregate.function {
                        Function::Sum | Function::Count => add_values(sum, &value),
                        function => combine_bits(function, sum, &value),
                    }
                }

                // Compare by the sort key, but keep the original value for the client.
                Accumulator::Best(best, raw_value) => {
                    let is_better = match aggregate.function {
                        Function::Min(_) => value < *best,
                        _ => value > *best,
                    };
                    if *best == SortableValue::Null || is_better {
                        *best = value;
                        *raw_value = row.value(aggregate.index).map(<[u8]>::to_vec);
                    }
                }

                // An average of averages would weight the shards equally, so add up their sums and
                // counts and divide once at the end.
                Accumulator::Average(sum, count) => {
                    *sum = add_values(sum, &value);
                    if let SortableValue::Integer(shard_count) = read(aggregate.count)? {
                        *count += shard_count;
                    }
                }

                // The same value can occur in several shards, so per-shard counts cannot be added.
                Accumulator::Distinct(values) => {
                    let bytes =
                        row.value(aggregate.input_index).map_or(0, <[u8]>::len) + VALUE_BYTES;
                    added_bytes += if values.insert(value) { bytes } else { 0 };
                }

                Accumulator::Text(text) => {
                    let text_part = row.value(aggregate.index).unwrap_or_default();
                    added_bytes += text_part.len();
                    match (text.as_mut(), &aggregate.function) {
                        (Some(text), Function::Concat(separator)) => {
                            text.extend(separator);
                            text.extend(text_part);
                        }
                        _ => *text = Some(text_part.to_vec()),
                    }
                }
            }
        }

        Ok(added_bytes)
    }

    /// Computes the final values of all columns of a group.
    fn final_values(&self, group: Group) -> Result<Vec<Option<Vec<u8>>>, Rejection> {
        let null_row = || vec![None; self.columns.len()];
        let mut values = group.row.map_or_else(null_row, |row| row.values());

        for (aggregate, accumulator) in self.functions.iter().zip(group.totals) {
            let column = &self.results[aggregate.index];
            // The average of no values is NULL. A decimal one gets the scale of its column.
            let average = |sum: SortableValue, count: i128| match sum {
                _ if count <= 0 => SortableValue::Null,
                SortableValue::Double(sum) => SortableValue::Double(Double(sum.0 / count as f64)),
                sum => {
                    let sum = sum.to_decimal().unwrap_or_default();
                    let count = Decimal::read(count.to_string().as_bytes()).unwrap_or_default();
                    let quotient = sum.divide(&count).unwrap_or_default();
                    SortableValue::Decimal(quotient.with_scale(usize::from(column.decimals)))
                }
            };

            let value = match accumulator {
                // A single server might have truncated this result, and the exact limit is unknown
                // here. Reject it instead of returning a different value.
                Accumulator::Text(Some(text)) if text.len() > group_concat_bytes_max(column) => {
                    return Err(Rejection::unsupported(
                        "a GROUP_CONCAT across shards may exceed the server's length limit",
                        "Increase group_concat_max_len, or add a condition on the shard key",
                    ));
                }
                Accumulator::Best(_, value) | Accumulator::Text(value) => {
                    values[aggregate.index] = value;
                    continue;
                }
                Accumulator::Value(value) => value,
                Accumulator::Average(sum, count) => average(sum, count),
                Accumulator::Distinct(distinct_values) => {
                    let count = distinct_values.len() as i128;
                    let sum = || {
                        distinct_values
                            .iter()
                            .fold(SortableValue::Null, |sum, value| add_values(&sum, value))
                    };
                    match aggregate.function {
                        Function::CountDistinct(_) => SortableValue::Integer(count),
                        Function::SumDistinct => sum(),
                        _ => average(sum(), count),
                    }
                }
            };

            values[aggregate.index] = column.encode_value(&value, self.format);
        }

        self.apply_formulas(&mut values)?;
        Ok(values)
    }

    /// Recomputes the expressions on aggregates in a group's `values`. An expression such as
    /// `SUM(a) / COUNT(*)` cannot be merged from per-shard results.
    fn apply_formulas(&self, values: &mut [Option<Vec<u8>>]) -> Result<(), Rejection> {
        for (index, formula) in &self.formulas {
            let value = match formula
                .evaluate(&|position| self.read_operand(values, position))?
                .into_value()
            {
                SortableValue::Decimal(value) => SortableValue::Decimal(
                    value.with_scale(usize::from(self.results[*index].decimals)),
                ),
                value => value,
            };

            let column = &self.results[*index];
            if !column.is_in_range(&value) {
                let name = String::from_utf8_lossy(&column.name);
                let text = format!("BIGINT value is out of range in '{name}'");
                return Err(Rejection::new(1690, b"22003", text, ""));
            }
            values[*index] = column.encode_value(&value, self.format);
        }
        Ok(())
    }

    /// Returns the client's row for a group, or `None` if HAVING rejects it.
    fn output_row(&self, group: Group) -> Result<Option<Vec<u8>>, Rejection> {
        let values = self.final_values(group)?;
        Ok(self
            .passes_having(&values)?
            .then(|| self.encode_visible_row(&values)))
    }

    /// Reads an operand of a formula from a group's values.
    fn read_operand(
        &self,
        values: &[Option<Vec<u8>>],
        position: &ColumnPosition,
    ) -> Option<Number> {
        let index = position.resolve(&self.results)?;
        let column = &self.results[index];
        let value = column.decode_value(values[index].as_deref(), self.format)?;
        Some(Number::read(column, value))
    }

    fn passes_having(&self, values: &[Option<Vec<u8>>]) -> Result<bool, Rejection> {
        match &self.filter {
            Some(filter) => filter.holds(&|position| self.read_operand(values, position)),
            None => Ok(true),
        }
    }

    fn encode_visible_row(&self, values: &[Option<Vec<u8>>]) -> Vec<u8> {
        let values: Vec<Option<&[u8]>> = values[..self.visible_count]
            .iter()
            .map(Option::as_deref)
            .collect();
        encode_row(&values, &self.results, self.format)
    }
}

fn add_values(sum: &SortableValue, value: &SortableValue) -> SortableValue {
    match (sum, value) {
        (SortableValue::Null, value) => value.clone(),
        (SortableValue::Integer(sum), SortableValue::Integer(value)) => {
            SortableValue::Integer(sum + value)
        }
        (SortableValue::Double(sum), SortableValue::Double(value)) => {
            SortableValue::Double(Double(sum.0 + value.0))
        }
        (sum, value) => match (sum.to_decimal(), value.to_decimal()) {
            (Some(sum), Some(value)) => SortableValue::Decimal(sum.add(&value)),
            _ => sum.clone(),
        },
    }
}

fn combine_bits(function: &Function, sum: &SortableValue, value: &SortableValue) -> SortableValue {
    match (sum, value) {
        (SortableValue::Integer(sum), SortableValue::Integer(value)) => {
            SortableValue::Integer(match function {
                Function::And => sum & value,
                Function::Or => sum | value,
                _ => sum ^ value,
            })
        }
        (_, value) => value.clone(),
    }
}
