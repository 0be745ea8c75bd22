//! The blocks of keys that SEQUENCE generators hand out. The proxy reserves them.

use std::collections::HashMap;
use std::ops::Range;

use parking_lot::Mutex;

use super::Planner;
use crate::schema::{Column, integer_range};
use crate::{Rejection, Value};

/// The error number of a statement that needs a new block. The error's text is the name of the
/// table. Plan the statement again after [`Planner::add_sequence_block`].
pub const SEQUENCE_EXHAUSTED: u16 = 9002;
/// The SQLSTATE of that error. No server can send it, because it has lower-case letters.
pub const SEQUENCE_EXHAUSTED_STATE: [u8; 5] = *b"block";
/// Number of keys in a block, unless one statement needs more.
const BLOCK_KEYS: u64 = 1000;

/// A table whose block has too few keys for a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SequenceDemand {
    /// Name of the logical table.
    pub table: String,
    /// Name of the generated column.
    pub column: String,
    /// Number of keys to reserve.
    pub keys: u64,
    /// The smallest key that the new block may have.
    pub floor: u64,
    /// Whether this planner has not had a block of the table yet.
    pub is_first: bool,
}

#[derive(Debug, Default)]
struct Sequence {
    block: Range<u64>,
    demand: Option<SequenceDemand>,
}

/// The sequences of one planner, by the name of their table. New rules start with new blocks,
/// because a server may have generated keys in between.
#[derive(Debug, Default)]
pub(crate) struct Sequences(Mutex<HashMap<String, Sequence>>);

/// The keys that one INSERT needs.
pub(super) struct KeyRequest<'a> {
    pub table: &'a str,
    pub column_name: &'a str,
    pub column: Option<&'a Column>,
    pub count: u64,
    pub step: u64,
    /// The keys that the statement provides itself.
    pub explicit: Vec<u64>,
}

impl Sequences {
    /// Returns keys that are `step` apart. As with AUTO_INCREMENT, they are above the explicit keys
    /// that this proxy has seen.
    pub(super) fn take(&self, request: &KeyRequest<'_>) -> Result<Vec<Value>, Rejection> {
        let mut sequences = self.0.lock();
        let sequence = sequences.entry(request.table.to_owned()).or_default();
        let range = request
            .column
            .and_then(|column| integer_range(&column.sql_type));
        let key_max = range.map_or(u64::MAX, |(_, max)| max as u64);
        // A server rejects a larger key, which must not exhaust the sequence.
        for explicit in request.explicit.iter().filter(|key| **key < key_max) {
            sequence.block.start = sequence.block.start.max(explicit + 1);
        }
        if request.count == 0 {
            return Ok(Vec::new());
        }

        if request.column.is_some() && range.is_none() {
            return Err(Rejection::unsupported(
                format!(
                    "{}.{} is not an integer",
                    request.table, request.column_name
                ),
                "Use a SEQUENCE generator only for integer columns",
            ));
        }

        let first = sequence.block.start;
        let span = (request.count - 1) * request.step + 1;
        if first.saturating_add(span - 1) > key_max {
            let text = format!(
                "the sequence of {}.{} has reached the maximum of its type",
                request.table, request.column_name
            );
            // 1467 is ER_AUTOINC_READ_FAILED.
            return Err(Rejection::new(1467, b"HY000", text, "Widen the column"));
        }

        if first.saturating_add(span) > sequence.block.end {
            let pending_keys = sequence.demand.as_ref().map_or(0, |demand| demand.keys);
            // A restart discards the rest of a block, which must be a small part of a narrow type.
            let block_keys = BLOCK_KEYS.min(key_max / BLOCK_KEYS);
            sequence.demand = Some(SequenceDemand {
                table: request.table.to_owned(),
                column: request.column_name.to_owned(),
                keys: pending_keys.max(span).max(block_keys),
                floor: first,
                is_first: sequence.block.end == 0,
            });
            let text = request.table;
            return Err(Rejection::new(
                SEQUENCE_EXHAUSTED,
                &SEQUENCE_EXHAUSTED_STATE,
                text,
                "",
            ));
        }

        sequence.block.start += span;
        let key = |row: u64| Value::Integer((first + row * request.step).into());
        Ok((0..request.count).map(key).collect())
    }
}

impl Planner {
    /// Returns what a table lacks, if a statement has failed with [`SEQUENCE_EXHAUSTED`] since its
    /// last block.
    pub fn sequence_demand(&self, table: &str) -> Option<SequenceDemand> {
        self.sequences.0.lock().get(table)?.demand.clone()
    }

    /// Replaces the block of a table with one that no other proxy has or will get.
    pub fn add_sequence_block(&self, table: &str, block: Range<u64>) {
        let mut sequences = self.sequences.0.lock();
        let sequence = sequences.entry(table.to_owned()).or_default();
        sequence.block = block.start.max(sequence.block.start)..block.end;
        sequence.demand = None;
    }
}
