//! Writes a segment file.

use std::cell::Cell;
use std::io::{self, Write};

use bytes::Bytes;

use super::format::{
    Directory, IndexRow, IndexTable, KeyRow, MAGIC, NONE, PAGE_ROWS, Placement, StoredRun,
};
use crate::state::{IndexRecord, Position, RetainedMessages, RunRecords, part_checksums};

/// Size at which a block ends.
const BLOCK_BYTES: usize = 128 << 10;
/// Size of the messages that are grouped by queue at a time. Because of the grouping, a consumer of
/// one queue reads few messages of other queues.
const WINDOW_BYTES: usize = 8 << 20;

/// A log entry whose messages are written to a segment.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub index: u64,
    /// Store time in milliseconds since the Unix epoch.
    pub stored_ms: u64,
    /// The encoded commands.
    pub data: Bytes,
}

/// Decides which records and messages of a segment are written.
pub(super) struct RetainedSelection<'a> {
    retained: &'a RetainedMessages,
    runs: Vec<StoredRun>,
    records: Vec<IndexRecord>,
    /// The position of every record of the segment, with its new row or `NONE` if it is deleted.
    rows: Vec<(Position, u32)>,
    /// The index in `rows` after the message that was last found.
    next_index: Cell<usize>,
}

impl<'a> RetainedSelection<'a> {
    pub(super) fn new(all_runs: &[RunRecords], retained: &'a RetainedMessages) -> Self {
        let mut runs = Vec::new();
        let count = all_runs.iter().map(|run| run.records.len()).sum();
        let mut records = Vec::with_capacity(count);
        let mut rows = Vec::with_capacity(count);
        for run in all_runs {
            let end = run.start + run.records.len() as u64;
            let first = retained
                .queues
                .get(&(run.topic.clone(), run.queue))
                .map_or(end, |first| (*first).clamp(run.start, end));
            let (deleted, kept) = run.records.split_at((first - run.start) as usize);

            let row = records.len() as u32;
            rows.extend(deleted.iter().map(|record| (record.place, NONE)));
            rows.extend(kept.iter().map(|record| record.place).zip(row..));
            records.extend_from_slice(kept);

            if !kept.is_empty() {
                runs.push(StoredRun {
                    topic: run.topic.clone(),
                    queue: run.queue,
                    offsets: first..end,
                    row,
                });
            }
        }

        rows.sort();
        Self {
            retained,
            runs,
            records,
            rows,
            next_index: Cell::new(0),
        }
    }

    /// Returns `None` if a message is not kept, and otherwise its row in the offset index or `NONE`.
    pub(super) fn row_if_kept(&self, position: Position) -> Option<u32> {
        // Messages are usually requested in the order of their positions, which saves the search.
        let next = self.next_index.get();
        let index = match self.rows.get(next) {
            Some((next_position, _)) if *next_position == position => Ok(next),
            _ => self
                .rows
                .binary_search_by_key(&position, |(position, _)| *position),
        };
        self.next_index.set(index.map_or(next, |index| index + 1));

        match index.ok().map(|index| self.rows[index].1) {
            Some(row) if row != NONE => Some(row),
            None if self.retained.has_late => Some(NONE),
            _ => self.retained.positions.contains(&position).then_some(NONE),
        }
    }
}

/// A destination that tracks the size and the checksum of everything written.
struct ChecksummedOutput<W> {
    destination: W,
    bytes: u64,
    checksum: u32,
}

impl<W: Write> ChecksummedOutput<W> {
    fn write_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.destination.write_all(bytes)
    }

    /// Writes a chunk, and returns its byte offset and size.
    fn write_chunk(&mut self, bytes: &[u8]) -> io::Result<(u64, u32)> {
        let offset = self.bytes;
        self.write_raw(bytes)?;
        self.write_raw(&crc32c::crc32c(bytes).to_le_bytes())?;
        Ok((
            offset,
            u32::try_from(bytes.len()).map_err(io::Error::other)?,
        ))
    }

    fn write_table<R: IndexRow>(&mut self, rows: &[R]) -> io::Result<IndexTable> {
        let mut table = IndexTable {
            at: self.bytes,
            rows: rows.len() as u32,
            first_keys: Vec::new(),
        };

        let mut bytes = Vec::new();
        for page in rows.chunks(PAGE_ROWS as usize) {
            table.first_keys.extend(page[0].sort_key());
            bytes.clear();
            page.iter().for_each(|row| row.write(&mut bytes));
            self.write_chunk(&bytes)?;
        }
        Ok(table)
    }
}

/// A message that waits to be grouped with the others of its queue.
struct WindowMessage {
    /// Row of its record in the offset index, or `NONE`.
    record: u32,
    /// Index in [`SegmentWriter::placements`].
    placement: u32,
    /// Byte offset in [`SegmentWriter::window_bytes`].
    start: u32,
}

/// Builds a file from the messages of a segment.
pub(super) struct SegmentWriter<'a, W> {
    out: ChecksummedOutput<W>,
    selection: RetainedSelection<'a>,
    directory: Directory,
    placements: Vec<Placement>,
    keys: Vec<KeyRow>,
    /// The messages that are not in a block yet.
    window: Vec<WindowMessage>,
    window_bytes: Vec<u8>,
}

impl<'a, W: Write> SegmentWriter<'a, W> {
    pub(super) fn new(name: String, selection: RetainedSelection<'a>, destination: W) -> Self {
        let count = selection.records.len();
        Self {
            out: ChecksummedOutput {
                destination,
                bytes: 0,
                checksum: 0,
            },
            selection,
            directory: Directory {
                name,
                ..Directory::default()
            },
            placements: Vec::with_capacity(count),
            keys: Vec::with_capacity(count),
            window: Vec::new(),
            window_bytes: Vec::with_capacity(WINDOW_BYTES),
        }
    }

    /// Adds a message in the encoding of log entries, unless it is no longer retained.
    pub(super) fn add_message(
        &mut self,
        position: Position,
        stored_ms: u64,
        part: &[u8],
    ) -> io::Result<()> {
        let Some(record) = self.selection.row_if_kept(position) else {
            return Ok(());
        };

        let checksums = part_checksums(part).filter(|checksum| *checksum != 0);
        self.keys
            .extend(checksums.map(|checksum| KeyRow(checksum, position)));
        let placement = Placement {
            position,
            stored_ms,
            record,
            block: NONE,
            offset_in_block: 0,
            bytes: part.len() as u32,
        };

        if self.window_bytes.len() + part.len() > WINDOW_BYTES {
            self.write_window()?;
        }
        self.window.push(WindowMessage {
            record,
            placement: self.placements.len() as u32,
            start: self.window_bytes.len() as u32,
        });
        self.placements.push(placement);
        self.window_bytes.extend_from_slice(part);
        Ok(())
    }

    fn write_window(&mut self) -> io::Result<()> {
        self.window.sort_by_key(|message| message.record);
        let mut block = Vec::with_capacity(2 * BLOCK_BYTES);
        let count = self.window.len();

        for (index, message) in self.window.drain(..).enumerate() {
            let placement = &mut self.placements[message.placement as usize];
            placement.block = self.directory.blocks.len() as u32;
            placement.offset_in_block = block.len() as u32;

            let rest = &self.window_bytes[message.start as usize..];
            block.extend_from_slice(&rest[..placement.bytes as usize]);
            if block.len() >= BLOCK_BYTES || index + 1 == count {
                self.directory.blocks.push(self.out.write_chunk(&block)?);
                block.clear();
            }
        }

        self.directory.message_bytes += self.window_bytes.len() as u64;
        self.window_bytes.clear();
        Ok(())
    }

    /// Writes the indexes. `first_entry` is the first log entry of the segment. It is an error if
    /// a message of a run was not added, because the file would then lose it.
    pub(super) fn finish(mut self, first_entry: u64) -> io::Result<W> {
        self.write_window()?;

        // A message whose bytes are in an earlier segment gets a placement without a block.
        let start = Position::entry(first_entry, 0);
        for (record, row) in self.selection.records.iter().zip(0..) {
            if record.place < start {
                self.placements.push(Placement {
                    position: record.place,
                    stored_ms: 0,
                    record: row,
                    block: NONE,
                    offset_in_block: 0,
                    bytes: 0,
                });
            }
        }

        let placed = self
            .placements
            .iter()
            .filter(|placement| placement.record != NONE);
        let missing = self.selection.records.len().abs_diff(placed.count());
        if missing > 0 {
            return Err(io::Error::other(format!(
                "{missing} of its messages are not in the log"
            )));
        }

        self.placements
            .sort_unstable_by_key(|placement| placement.position);
        self.keys.sort_unstable();
        self.keys.dedup();
        let directory = serde_json::to_vec(&Directory {
            runs: self.selection.runs,
            records: self.out.write_table(&self.selection.records)?,
            placements: self.out.write_table(&self.placements)?,
            keys: self.out.write_table(&self.keys)?,
            ..self.directory
        })?;

        // The footer has the directory's size, the magic bytes and the checksum of the file.
        let (_, directory_bytes) = self.out.write_chunk(&directory)?;
        self.out.write_raw(&directory_bytes.to_le_bytes())?;
        self.out.write_raw(&MAGIC)?;
        self.out.write_raw(&self.out.checksum.to_le_bytes())?;
        Ok(self.out.destination)
    }
}
