//! Merging of the results of ANALYZE, CHECK, CHECKSUM, OPTIMIZE and REPAIR TABLE.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Format;
use crate::LogicalNames;

type Values = Vec<Option<Vec<u8>>>;

/// The distinct messages, or the checksum, of each logical table.
pub(super) struct MaintenanceReport {
    names: Arc<LogicalNames>,
    format: Format,
    rows: VecDeque<Values>,
}

impl MaintenanceReport {
    pub(super) fn new(names: Arc<LogicalNames>, format: Format) -> Self {
        Self {
            names,
            format,
            rows: VecDeque::new(),
        }
    }

    pub(super) fn add_row(&mut self, mut row: Values) {
        let is_checksum = row.len() == 2;
        let text_columns = if is_checksum { 1 } else { row.len() };
        for value in row.iter_mut().take(text_columns).flatten() {
            *value = self.names.message(value);
        }

        if is_checksum && let Some(total) = self.rows.iter_mut().find(|total| total[0] == row[0]) {
            total[1] = add_checksums(total[1].as_deref(), row[1].as_deref(), self.format);
        } else if !self.rows.contains(&row) {
            self.rows.push_back(row);
        }
    }

    pub(super) fn pop_row(&mut self) -> Option<Values> {
        self.rows.pop_front()
    }
}

/// Combines the checksums of two shards. A table's checksum is the 32-bit sum of those of its rows.
fn add_checksums(left: Option<&[u8]>, right: Option<&[u8]>, format: Format) -> Option<Vec<u8>> {
    let decode = |value: &[u8]| match format {
        Format::Text => std::str::from_utf8(value).ok()?.parse().ok(),
        Format::Binary => Some(u32::from_le_bytes(*value.first_chunk()?)),
    };
    let sum = decode(left?)?.wrapping_add(decode(right?)?);

    Some(match format {
        Format::Text => sum.to_string().into_bytes(),
        Format::Binary => u64::from(sum).to_le_bytes().to_vec(),
    })
}
