//! Storage for the rows of a dump. They move to a temporary file once they exceed a few megabytes.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use diwan_wire_sql_dump::{DumpError, Row};
use tempfile::SpooledTempFile;

use super::schema::Table;
use crate::import::SourceError;

const MEMORY_BYTES_MAX: usize = 4 << 20;

/// The effect of a row whose unique key an earlier row has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OnDuplicate {
    #[default]
    Fail,
    Ignore,
    Replace,
}

/// The location of a row in the spool and in the dump.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredRow {
    offset: u64,
    length: usize,
    pub(super) line: usize,
    pub(super) table: Table,
    pub(super) on_duplicate: OnDuplicate,
}

impl StoredRow {
    pub(super) fn new(table: Table, line: usize, on_duplicate: OnDuplicate) -> Self {
        Self {
            offset: 0,
            length: 0,
            line,
            table,
            on_duplicate,
        }
    }

    pub(super) fn error(&self, reason: impl std::fmt::Display) -> SourceError {
        DumpError::Invalid(self.line, format!("{}: {reason}", self.table.name())).into()
    }

    /// Returns the value of a column that must not be `NULL`.
    pub(super) fn required<'a>(&self, row: &'a Row, column: &str) -> Result<&'a str, SourceError> {
        let value = row.get(column).map(String::as_str);
        value.ok_or_else(|| self.error(format!("the row has no value for {column}")))
    }

    /// Returns whether this row takes the place of `earlier`, which has the same unique key.
    pub(super) fn replaces(&self, earlier: &Self) -> Result<bool, SourceError> {
        match self.on_duplicate {
            OnDuplicate::Fail => Err(self.error(format!(
                "the row has the same key as the one in line {}",
                earlier.line
            ))),
            OnDuplicate::Ignore => Ok(false),
            OnDuplicate::Replace => Ok(true),
        }
    }
}

/// Returns the value of a column, which is empty for `NULL`.
pub(super) fn column_value<'a>(row: &'a Row, column: &str) -> &'a str {
    row.get(column).map_or("", String::as_str)
}

pub(super) struct Spool(SpooledTempFile);

impl Default for Spool {
    fn default() -> Self {
        Self(SpooledTempFile::new(MEMORY_BYTES_MAX))
    }
}

impl Spool {
    /// Appends `row`, and makes `location` refer to it.
    pub(super) fn write(&mut self, location: &mut StoredRow, row: &Row) -> Result<(), SourceError> {
        let mut bytes = Vec::new();
        for part in row.iter().flat_map(|(column, value)| [column, value]) {
            bytes.extend_from_slice(&part.len().to_ne_bytes());
            bytes.extend_from_slice(part.as_bytes());
        }

        location.length = bytes.len();
        location.offset = self
            .0
            .seek(SeekFrom::End(0))
            .map_err(SourceError::TemporaryFile)?;
        self.0.write_all(&bytes).map_err(SourceError::TemporaryFile)
    }

    pub(super) fn read(&mut self, location: &StoredRow) -> Result<Row, SourceError> {
        let mut bytes = vec![0; location.length];
        let result = self
            .0
            .seek(SeekFrom::Start(location.offset))
            .and_then(|_| self.0.read_exact(&mut bytes));
        let row = result.and_then(|()| decode_row(&bytes).ok_or(io::ErrorKind::InvalidData.into()));
        row.map_err(SourceError::TemporaryFile)
    }
}

fn decode_row(mut bytes: &[u8]) -> Option<Row> {
    let mut row = Row::new();
    while !bytes.is_empty() {
        let mut read_part = || {
            let (length, rest) = bytes.split_first_chunk()?;
            let (part, rest) = rest.split_at_checked(usize::from_ne_bytes(*length))?;
            bytes = rest;
            String::from_utf8(part.to_vec()).ok()
        };
        row.insert(read_part()?, read_part()?);
    }
    Some(row)
}
