//! The layout of a segment file. Numbers are little-endian.
//!
//! A file is a sequence of *chunks* and a footer. Each chunk is followed by its CRC-32C, so it can
//! be read and verified alone.
//!
//! 1. Blocks of messages in the encoding of log entries. Messages of the same queue are adjacent.
//! 2. The offset index: the [`IndexRecord`] of each message, run after run.
//! 3. The position and time index: one [`Placement`] per message, sorted by position.
//! 4. The key index: one [`KeyRow`] per key and unique ID, sorted by checksum.
//! 5. The [`Directory`], as JSON.
//!
//! A restored or recovered cluster inserts its name before the directory when it uploads a file.
//! Readers ignore these bytes.
//!
//! Each index is a table that is divided into chunks of [`PAGE_ROWS`] rows. The footer is `u32
//! directory bytes, "DMQ1", u32 CRC-32C of everything before`.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::state::{IndexRecord, Name, Position};

pub(super) const MAGIC: [u8; 4] = *b"DMQ1";
pub(super) const FOOTER_BYTES: u64 = 12;
pub(super) const CHECKSUM_BYTES: u64 = 4;
pub(super) const PAGE_ROWS: u32 = 1_024;
/// The row or block number that means "none".
pub(super) const NONE: u32 = u32::MAX;

/// The table of contents of a file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Directory {
    /// The [name](crate::state::Segment::name) of the segment, which reveals a file that is stored under a wrong name.
    pub(super) name: String,
    /// Size of all messages.
    pub(super) message_bytes: u64,
    /// Byte offset and size of each block, without its checksum.
    pub(super) blocks: Vec<(u64, u32)>,
    /// The runs, sorted by topic and queue.
    pub(super) runs: Vec<StoredRun>,
    pub(super) records: IndexTable,
    pub(super) placements: IndexTable,
    pub(super) keys: IndexTable,
}

/// The part of the offset index that belongs to one queue.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredRun {
    pub(super) topic: Name,
    pub(super) queue: u32,
    pub(super) offsets: Range<u64>,
    /// Row of the first record.
    pub(super) row: u32,
}

impl Directory {
    /// Returns the run and the queue offset of a row of the offset index.
    pub(super) fn run_and_offset_of_row(&self, row: u32) -> Option<(&StoredRun, u64)> {
        let next_run = self.runs.partition_point(|run| run.row <= row);
        let run = self.runs.get(next_run.checked_sub(1)?)?;
        let offset = run
            .offsets
            .start
            .checked_add(row.checked_sub(run.row)?.into())?;
        run.offsets.contains(&offset).then_some((run, offset))
    }
}

/// The location of an index in its file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct IndexTable {
    /// Byte offset of the first page.
    pub(super) at: u64,
    pub(super) rows: u32,
    /// The sort key of the first row of each page. It is empty for the offset index.
    pub(super) first_keys: Vec<u64>,
}

impl IndexTable {
    /// Returns the byte offset and size of a page, without its checksum.
    pub(super) fn page_extent<R: IndexRow>(&self, page: u32) -> Option<(u64, u32)> {
        let rows = self.rows.checked_sub(page.checked_mul(PAGE_ROWS)?)?;
        let stride = u64::from(PAGE_ROWS) * R::BYTES as u64 + CHECKSUM_BYTES;
        let offset = self.at.checked_add(u64::from(page) * stride)?;
        (rows > 0).then_some((offset, rows.min(PAGE_ROWS) * R::BYTES as u32))
    }
}

/// A row of an index.
pub(super) trait IndexRow: Copy {
    const BYTES: usize;

    fn write(self, out: &mut Vec<u8>);

    /// Decodes exactly [`IndexRow::BYTES`] bytes.
    fn read(bytes: &[u8]) -> Self;

    /// Returns the value by which the table is sorted, if it is sorted.
    fn sort_key(self) -> Option<u64>;
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes([
        bytes[offset],
        bytes[offset + 1],
        bytes[offset + 2],
        bytes[offset + 3],
    ])
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from(u32_at(bytes, offset)) | u64::from(u32_at(bytes, offset + 4)) << 32
}

impl IndexRow for IndexRecord {
    const BYTES: usize = IndexRecord::BYTES;

    fn write(self, out: &mut Vec<u8>) {
        out.extend(self.encode());
    }

    fn read(bytes: &[u8]) -> Self {
        Self::decode(bytes).unwrap_or_default()
    }

    fn sort_key(self) -> Option<u64> {
        None
    }
}

/// The location of a message in its file, and its store time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    pub(super) position: Position,
    /// Store time in milliseconds since the Unix epoch.
    pub(super) stored_ms: u64,
    /// The message's row in the offset index, or [`NONE`] if it is in no run of this segment.
    pub(super) record: u32,
    /// The block with the message, or [`NONE`] if an earlier segment stores it.
    pub(super) block: u32,
    /// Byte offset of the message in its block.
    pub(super) offset_in_block: u32,
    pub(super) bytes: u32,
}

impl IndexRow for Placement {
    const BYTES: usize = 32;

    fn write(self, out: &mut Vec<u8>) {
        out.extend(self.position.0.to_le_bytes());
        out.extend(self.stored_ms.to_le_bytes());
        for number in [self.record, self.block, self.offset_in_block, self.bytes] {
            out.extend(number.to_le_bytes());
        }
    }

    fn read(bytes: &[u8]) -> Self {
        Self {
            position: Position(u64_at(bytes, 0)),
            stored_ms: u64_at(bytes, 8),
            record: u32_at(bytes, 16),
            block: u32_at(bytes, 20),
            offset_in_block: u32_at(bytes, 24),
            bytes: u32_at(bytes, 28),
        }
    }

    fn sort_key(self) -> Option<u64> {
        Some(self.position.0)
    }
}

/// The checksum of a key or a unique ID, and the position of a message that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRow(pub(super) u32, pub(super) Position);

impl IndexRow for KeyRow {
    const BYTES: usize = 12;

    fn write(self, out: &mut Vec<u8>) {
        out.extend(self.0.to_le_bytes());
        out.extend(self.1.0.to_le_bytes());
    }

    fn read(bytes: &[u8]) -> Self {
        Self(u32_at(bytes, 0), Position(u64_at(bytes, 4)))
    }

    fn sort_key(self) -> Option<u64> {
        Some(self.0.into())
    }
}

/// Returns the byte offset and size of the directory of a file with this size and footer.
pub(super) fn directory_extent(file_bytes: u64, footer: &[u8]) -> Option<(u64, u32)> {
    if footer.len() as u64 != FOOTER_BYTES || footer[4..8] != MAGIC {
        return None;
    }
    let bytes = u32_at(footer, 0);
    let offset = file_bytes.checked_sub(FOOTER_BYTES + CHECKSUM_BYTES + u64::from(bytes))?;
    Some((offset, bytes))
}

/// Fuzzes the decoders of footers, directories and rows.
pub(crate) fn fuzz_file(data: &[u8]) {
    fn assert_row_round_trips<R: IndexRow>(data: &[u8]) {
        for bytes in data.chunks_exact(R::BYTES) {
            let mut encoded = Vec::new();
            R::read(bytes).write(&mut encoded);
            assert_eq!(encoded, bytes);
        }
    }

    assert_row_round_trips::<IndexRecord>(data);
    assert_row_round_trips::<Placement>(data);
    assert_row_round_trips::<KeyRow>(data);

    let footer = &data[data.len().saturating_sub(FOOTER_BYTES as usize)..];
    let directory = directory_extent(data.len() as u64, footer);
    assert!(directory.is_none_or(|(offset, bytes)| offset + u64::from(bytes) < data.len() as u64));

    if let Ok(directory) = serde_json::from_slice::<Directory>(data) {
        for number in [0, 1, PAGE_ROWS, NONE] {
            let _ = directory.run_and_offset_of_row(number);
            let _ = directory.placements.page_extent::<Placement>(number);
        }
    }
}
