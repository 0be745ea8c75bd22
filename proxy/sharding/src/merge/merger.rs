//! The state machine that merges the rows of a plan's parts, one step at a time.

use std::collections::{BTreeSet, BinaryHeap, HashSet};
use std::sync::Arc;

use super::group::{Groups, VALUE_BYTES};
use super::maintenance::MaintenanceReport;
use super::row::{self, Row};
use super::{
    Column, DirectedValue, Format, Grouping, ResolvedKey, RowMerge, SortKey, Step,
    comparison_column, row_sort_key,
};
use crate::{LogicalNames, Rejection, is_internal_table};

struct BufferedRow {
    key: Vec<DirectedValue>,
    part: usize,
    row: Row,
}

impl Ord for BufferedRow {
    /// Reverses the order so that the max-heap yields the smallest row. Ties are broken by part
    /// index.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (&other.key, other.part).cmp(&(&self.key, self.part))
    }
}

impl PartialOrd for BufferedRow {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for BufferedRow {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BufferedRow {}

/// Merges the result sets of a plan's parts, buffering as few rows as possible. A sorted merge
/// holds one row per part.
///
/// A part may stay unread for a long time, so its server needs a sufficient `net_write_timeout`.
pub struct Merger {
    format: Format,
    /// Column definitions common to all parts, including helper columns.
    common_columns: Vec<Column>,
    /// Column definitions of parts whose binary rows must be converted to wider numeric types.
    columns_to_convert: Vec<Option<Vec<Column>>>,
    /// Column definitions sent to the client.
    columns: Vec<Column>,
    order: Vec<ResolvedKey>,
    /// Unfinished parts with no buffered row. The last one is read next.
    parts_to_read: Vec<usize>,
    /// The next row of each part, ordered by sort key.
    heap: BinaryHeap<BufferedRow>,
    ready: Option<(usize, Row)>,
    groups: Option<Groups>,
    names: Vec<(Vec<u8>, Vec<u8>)>,
    renames_values: bool,
    like: Option<Vec<u8>>,
    describe_names: Option<Arc<LogicalNames>>,
    report: Option<MaintenanceReport>,
    /// Sorted, deduplicated rows with replaced table names.
    renamed_rows: BTreeSet<Vec<Option<Vec<u8>>>>,
    distinct_parts: usize,
    seen: HashSet<Vec<u8>>,
    offset: u64,
    rows_left: Option<u64>,
    bytes: usize,
    bytes_max: usize,
}

fn malformed_row_error(part: usize) -> Rejection {
    Rejection::new(
        2027,
        b"HY000",
        format!("part {part} of the query returned a malformed row"),
        "",
    )
}

/// Returns columns that can hold the values of every part.
fn common_columns(columns: &[Vec<Column>]) -> Result<Vec<Column>, Rejection> {
    let mut common = columns.first().cloned().unwrap_or_default();
    for (part, part_columns) in columns.iter().enumerate() {
        let mut pairs = common.iter_mut().zip(part_columns);
        let is_alike = pairs.all(|(column, part_column)| column.widen(part_column));
        if part_columns.len() != common.len() || !is_alike {
            return Err(Rejection::unsupported(
                format!("parts 0 and {part} of the query returned different column types"),
                "Use the same column types in all shards and UNION branches",
            ));
        }
    }
    Ok(common)
}

/// Returns the first `visible_count` columns, with the table and column names that the client
/// expects.
fn visible_columns(merge: &RowMerge, common: &[Column], visible_count: usize) -> Vec<Column> {
    let mut visible = common[..visible_count].to_vec();
    for column in &mut visible {
        for (physical, logical) in &merge.tables {
            for table in [&mut column.table, &mut column.original_table] {
                if table.eq_ignore_ascii_case(physical.as_bytes()) {
                    *table = logical.clone().into_bytes();
                }
            }
        }
    }

    for (position, name) in &merge.names {
        if let Some(column) = position
            .resolve(common)
            .and_then(|index| visible.get_mut(index))
        {
            column.name.clone_from(name);
        }
    }
    visible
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
        let common = common_columns(columns)?;

        // Binary rows are encoded by type, so those of a part with other types must be converted.
        let columns_to_convert = columns
            .iter()
            .map(|part_columns| {
                let mut pairs = part_columns.iter().zip(&common);
                let has_other_type =
                    pairs.any(|(column, common_column)| column.kind != common_column.kind);
                (format == Format::Binary && has_other_type).then(|| part_columns.clone())
            })
            .collect();

        let visible_count = common.len().saturating_sub(merge.hidden);
        // Duplicates are detected by comparing row bytes. Reject columns whose collation could make
        // different bytes equal.
        if merge.distinct_parts > 0 {
            for index in 0..visible_count {
                comparison_column(index, None, &common)?;
            }
        }

        let mut visible = visible_columns(merge, &common, visible_count);

        let resolve_keys = |keys: &[SortKey]| -> Result<Vec<ResolvedKey>, Rejection> {
            keys.iter()
                .map(|key| key.resolve(&common, visible_count))
                .collect()
        };
        let groups = Groups::new(merge, &common, &mut visible, format, &resolve_keys)?;
        // Unsorted groups are sorted after aggregation, so the input order does not matter.
        let order = match merge.grouping {
            Grouping::None | Grouping::Sorted(_) => resolve_keys(&merge.order)?,
            Grouping::All | Grouping::Unsorted(_) => Vec::new(),
        };

        let names = merge.tables.iter().map(|(physical, logical)| {
            (physical.clone().into_bytes(), logical.clone().into_bytes())
        });
        Ok(Self {
            format,
            common_columns: common,
            columns_to_convert,
            columns: visible,
            order,
            parts_to_read: (0..columns.len()).rev().collect(),
            heap: BinaryHeap::new(),
            ready: None,
            groups,
            names: names.collect(),
            renames_values: merge.renames_values,
            like: merge.like.clone(),
            describe_names: merge.describe_names.clone(),
            report: merge
                .maintenance_names
                .clone()
                .map(|names| MaintenanceReport::new(names, format)),
            renamed_rows: BTreeSet::new(),
            distinct_parts: merge.distinct_parts,
            seen: HashSet::new(),
            offset: merge.offset,
            rows_left: merge.limit,
            bytes: 0,
            bytes_max,
        })
    }

    /// Returns the column definitions to send to the client.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn reserve_memory(&mut self, bytes: usize) -> Result<(), Rejection> {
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
        let row = match self.columns_to_convert.get(part) {
            Some(Some(columns)) => row::convert_binary_row(row, columns, &self.common_columns),
            _ => Row::read(row, &self.common_columns, self.format),
        };

        let row = row.ok_or_else(|| malformed_row_error(part))?;

        // Without an order, the part stays in `parts_to_read`, so the parts are read one after
        // another and no row is buffered.
        if self.order.is_empty() {
            self.ready = Some((part, row));
            return Ok(());
        }

        let key = row_sort_key(&self.order, &self.common_columns, self.format, |index| {
            row.value(index)
        });
        let key = key.ok_or_else(|| malformed_row_error(part))?;
        self.parts_to_read
            .retain(|&parts_to_read| parts_to_read != part);
        self.reserve_memory(row.payload.len())?;
        self.heap.push(BufferedRow { key, part, row });
        Ok(())
    }

    /// Signals that a part has no more rows.
    pub fn end(&mut self, part: usize) {
        self.parts_to_read
            .retain(|&parts_to_read| parts_to_read != part);
    }

    /// Advances the merge and returns the next step.
    ///
    /// # Errors
    ///
    /// Fails if values cannot be merged, for example if a sum is out of range.
    pub fn step(&mut self) -> Result<Step, Rejection> {
        loop {
            if self.rows_left == Some(0) {
                return Ok(Step::Done);
            }

            // K-way merge: the smallest row is known only when every unfinished part has a row in
            // the heap. After a pop, that row's part must be read again.
            let next = match self.ready.take() {
                Some(row) => Some(row),
                None => match self.parts_to_read.last() {
                    Some(&part) => return Ok(Step::Need(part)),
                    None => self.heap.pop().map(|buffered| {
                        self.bytes -= buffered.row.payload.len();
                        self.parts_to_read.push(buffered.part);
                        (buffered.part, buffered.row)
                    }),
                },
            };

            // Each kind of merge returns a step, or `None` if it needs the next row first.
            let step = if let Some(report) = &mut self.report {
                match next {
                    Some((_, row)) => {
                        report.add_row(row.values());
                        None
                    }
                    None => Some(
                        report
                            .pop_row()
                            .map_or(Step::Done, |values| self.row_step(&values)),
                    ),
                }
            } else if self.renames_values {
                self.step_renamed(next)?
            } else if let Some(groups) = &mut self.groups {
                let (finished, added_bytes) = match next {
                    Some((_, row)) => groups.add_row(row)?,
                    None => match groups.next_row()? {
                        Some(row) => (Some(row), 0),
                        None => return Ok(Step::Done),
                    },
                };
                self.reserve_memory(added_bytes)?;
                match finished {
                    Some(row) => self.filter_row(0, row)?,
                    None => None,
                }
            } else {
                self.step_ungrouped(next)?
            };

            if let Some(step) = step {
                return Ok(step);
            }
        }
    }

    /// Handles the next row of a result whose values are renamed, or the end of the input. Renaming
    /// changes the order and creates duplicates, so all rows are collected before the first one is
    /// returned.
    fn step_renamed(&mut self, next: Option<(usize, Row)>) -> Result<Option<Step>, Rejection> {
        if let Some((_, row)) = next {
            self.collect_renamed_row(&row)?;
            return Ok(None);
        }

        Ok(match self.renamed_rows.pop_first() {
            Some(values) => self
                .apply_offset_and_limit()
                .then(|| self.row_step(&values)),
            None => Some(Step::Done),
        })
    }

    /// Handles the next row of a result without groups, or the end of the input.
    fn step_ungrouped(&mut self, next: Option<(usize, Row)>) -> Result<Option<Step>, Rejection> {
        let Some((part, row)) = next else {
            return Ok(Some(Step::Done));
        };

        let row = match &self.describe_names {
            Some(names) => self.with_logical_names(&row, names),
            None => row.into_visible_payload(&self.columns, self.format),
        };
        self.filter_row(part, row)
    }

    /// Returns the step that outputs a row, unless it is a duplicate or is skipped by the offset.
    fn filter_row(&mut self, part: usize, row: Vec<u8>) -> Result<Option<Step>, Rejection> {
        let is_output = self.is_first_occurrence(part, &row)? && self.apply_offset_and_limit();
        Ok(is_output.then_some(Step::Row(row)))
    }

    /// Returns the step that outputs a row with these values.
    fn row_step(&self, values: &[Option<Vec<u8>>]) -> Step {
        let values: Vec<_> = values.iter().map(Option::as_deref).collect();
        Step::Row(row::encode_row(&values, &self.columns, self.format))
    }

    /// Returns false if the row is a duplicate that must be removed.
    fn is_first_occurrence(&mut self, part: usize, row: &[u8]) -> Result<bool, Rejection> {
        // In a UNION, the parts after the last DISTINCT operator keep their duplicates.
        if part >= self.distinct_parts {
            return Ok(true);
        }
        let is_first = self.seen.insert(row.to_vec());
        if is_first {
            self.reserve_memory(row.len() + VALUE_BYTES)?;
        }
        Ok(is_first)
    }

    /// Applies OFFSET and LIMIT to one row, and returns whether to emit it.
    fn apply_offset_and_limit(&mut self) -> bool {
        // OFFSET can only be applied to the merged rows, because no shard knows how many rows of
        // other shards precede its own.
        if self.offset > 0 {
            self.offset -= 1;
            return false;
        }
        if let Some(rows_left) = &mut self.rows_left {
            *rows_left -= 1;
        }
        true
    }

    /// Translates a row of SHOW CREATE TABLE or SHOW INDEX, whose first value is the table's name.
    fn with_logical_names(&self, row: &Row, names: &LogicalNames) -> Vec<u8> {
        let table = row.value(0).unwrap_or_default();
        let logical = |(index, column): (usize, &Column)| {
            let value = row.value(index)?;
            Some(match &column.name[..] {
                _ if index == 0 => names.logical_table(value).to_vec(),
                b"Key_name" => names
                    .logical_constraint(value, table)
                    .unwrap_or_else(|| value.to_vec()),
                b"Create Table" | b"Create View" => names.definition(value),
                _ => value.to_vec(),
            })
        };

        let values: Vec<_> = self.columns.iter().enumerate().map(logical).collect();
        let values: Vec<_> = values.iter().map(Option::as_deref).collect();
        row::encode_row(&values, &self.columns, self.format)
    }

    fn collect_renamed_row(&mut self, row: &Row) -> Result<(), Rejection> {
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
        if !is_internal_table(first)
            && self
                .like
                .as_ref()
                .is_none_or(|pattern| matches_like_pattern(first, pattern))
        {
            self.reserve_memory(row.payload.len())?;
            self.renamed_rows.insert(values);
        }
        Ok(())
    }
}

/// Matches a LIKE pattern: `%` matches any sequence, `_` matches one byte, and a backslash escapes
/// them.
fn matches_like_pattern(value: &[u8], pattern: &[u8]) -> bool {
    let mut text_index = 0;
    let mut pattern_index = 0;
    // Backtracking point: the pattern position after the last `%`, and the end of the text that it
    // has matched.
    let mut backtrack: Option<(usize, usize)> = None;

    while text_index < value.len() {
        let escaped =
            pattern.get(pattern_index) == Some(&b'\\') && pattern_index + 1 < pattern.len();
        let sign = pattern.get(pattern_index + usize::from(escaped));
        let is_same = sign.is_some_and(|sign| sign.eq_ignore_ascii_case(&value[text_index]));
        if sign == Some(&b'%') && !escaped {
            backtrack = Some((pattern_index + 1, text_index));
            pattern_index += 1;
        } else if is_same || sign == Some(&b'_') && !escaped {
            pattern_index += 1 + usize::from(escaped);
            text_index += 1;
        } else if let Some((next, from)) = backtrack {
            backtrack = Some((next, from + 1));
            (pattern_index, text_index) = (next, from + 1);
        } else {
            return false;
        }
    }

    pattern[pattern_index..].iter().all(|&sign| sign == b'%')
}
