//! Reads the indexes and messages of one segment file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use super::cache::Cache;
use super::error::SegmentError;
use super::format::{
    CHECKSUM_BYTES, Directory, FOOTER_BYTES, KeyRow, PAGE_ROWS, Placement, Row, Table, directory_of,
};
use super::tier::Tier;
use crate::state::{Position, Record, RunRecords};

/// Whether a lookup may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Use only data in memory, and otherwise fail with [`SegmentError::NotCached`].
    Cached,
    /// Also read the local disk, but fail in the same way if the object store is needed.
    Local,
    /// Read the disk or the object store if necessary.
    Blocking,
}

/// Verified chunks by the ID of their open file and their byte offset.
pub(super) type Chunks = Arc<Cache<(u64, u64), Bytes>>;

pub(super) enum Source {
    Local(File),
    /// The object store, and the name of the object.
    Tiered(Arc<dyn Tier>, String),
}

impl Source {
    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let length = (range.end - range.start) as usize;
        let bytes = match self {
            Self::Local(file) => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, range.start)?;
                bytes.into()
            }
            Self::Tiered(tier, object) => tier.read(object, range)?,
        };
        if bytes.len() == length {
            Ok(bytes)
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }
}

/// An open segment file.
pub(super) struct SegmentFile {
    /// A number that is unique to this open file. Files of the same segment can differ.
    id: u64,
    source: Source,
    bytes: u64,
    chunks: Chunks,
    pub(super) directory: Directory,
}

impl SegmentFile {
    pub(super) fn open(
        name: String,
        source: Source,
        bytes: u64,
        chunks: Chunks,
    ) -> Result<Self, SegmentError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let mut file = Self {
            id: NEXT_ID.fetch_add(1, Relaxed),
            source,
            bytes,
            chunks,
            directory: Directory {
                name,
                ..Directory::default()
            },
        };
        let footer = file.read(bytes.saturating_sub(FOOTER_BYTES)..bytes)?;
        let extent = directory_of(bytes, &footer).ok_or_else(|| file.corrupt("invalid footer"))?;
        let directory = serde_json::from_slice::<Directory>(&file.read_chunk(extent)?);
        let directory = directory.map_err(|_| file.corrupt("invalid directory"))?;
        if directory.name != file.directory.name {
            return Err(file.corrupt("it has the content of another segment"));
        }
        file.directory = directory;
        Ok(file)
    }

    pub(super) fn is_local(&self) -> bool {
        matches!(self.source, Source::Local(_))
    }

    /// Returns the approximate memory use of the directory.
    pub(super) fn memory_bytes(&self) -> usize {
        self.directory.blocks.len() * 32 + self.directory.runs.len() * 96
    }

    pub(super) fn corrupt(&self, why: &'static str) -> SegmentError {
        SegmentError::Corrupt(self.directory.name.clone(), why)
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes, SegmentError> {
        let read = self.source.read(range);
        read.map_err(|error| SegmentError::from_io(&self.directory.name, error))
    }

    fn read_chunk(&self, (at, bytes): (u64, u32)) -> Result<Bytes, SegmentError> {
        let end = at.saturating_add(u64::from(bytes) + CHECKSUM_BYTES);
        if end > self.bytes {
            return Err(self.corrupt("it is truncated"));
        }
        let mut chunk = self.read(at..end)?;
        let checksum = chunk.split_off(bytes as usize);
        if checksum[..] != crc32c::crc32c(&chunk).to_le_bytes() {
            return Err(self.corrupt("a checksum does not match"));
        }
        Ok(chunk)
    }

    fn chunk(&self, extent: Option<(u64, u32)>, access: Access) -> Result<Bytes, SegmentError> {
        let extent = extent.ok_or_else(|| self.corrupt("invalid index"))?;
        match self.chunks.get(&(self.id, extent.0)) {
            Some(chunk) => Ok(chunk),
            None if access == Access::Cached => Err(SegmentError::NotCached),
            None if access == Access::Local && !self.is_local() => Err(SegmentError::NotCached),
            None => {
                let chunk = self.read_chunk(extent)?;
                let key = (self.id, extent.0);
                self.chunks.add(key, chunk.clone(), chunk.len() + 128);
                Ok(chunk)
            }
        }
    }

    fn rows<R: Row>(
        &self,
        table: &Table,
        rows: Range<u32>,
        access: Access,
    ) -> Result<Vec<R>, SegmentError> {
        let mut found = Vec::new();
        while found.len() < rows.len() {
            let (row, before) = (rows.start + found.len() as u32, found.len());
            let page = self.chunk(table.page::<R>(row / PAGE_ROWS), access)?;
            let page = page.chunks_exact(R::BYTES).skip((row % PAGE_ROWS) as usize);
            found.extend(page.take(rows.len() - before).map(R::read));
            if found.len() == before {
                return Err(self.corrupt("invalid index"));
            }
        }
        Ok(found)
    }

    /// Returns the last `count` rows with a sort key, in descending order.
    fn search<R: Row>(
        &self,
        table: &Table,
        key: u64,
        count: usize,
        access: Access,
    ) -> Result<Vec<R>, SegmentError> {
        let mut found = Vec::new();
        for number in (0..table.first_keys.partition_point(|first| *first <= key)).rev() {
            let page = self.chunk(table.page::<R>(number as u32), access)?;
            let row = |nth: usize| R::read(&page[nth * R::BYTES..][..R::BYTES]);
            let (mut low, mut high) = (0, page.len() / R::BYTES);
            while low < high {
                let middle = low.midpoint(high);
                if row(middle).key() <= Some(key) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }
            let same = (0..low)
                .rev()
                .map(row)
                .take_while(|it| it.key() == Some(key));
            found.extend(same.take(count - found.len()));
            if found.len() == count || table.first_keys[number] < key {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the records of a queue's offsets.
    pub(super) fn records(
        &self,
        (topic, queue): (&str, u32),
        offsets: Range<u64>,
        access: Access,
    ) -> Result<Vec<Record>, SegmentError> {
        let runs = &self.directory.runs;
        let at = runs.binary_search_by(|run| (&*run.topic, run.queue).cmp(&(topic, queue)));
        let rows = at.ok().and_then(|at| {
            let run = Some(&runs[at]).filter(|run| offsets.end <= run.offsets.end)?;
            let row = |offset: u64| {
                let nth = offset.checked_sub(run.offsets.start)?;
                run.row.checked_add(nth.try_into().ok()?)
            };
            Some(row(offsets.start)?..row(offsets.end)?)
        });
        let rows = rows.ok_or_else(|| self.corrupt("it lacks records of a queue"))?;
        self.rows(&self.directory.records, rows, access)
    }

    pub(super) fn all_records(&self) -> Result<Vec<RunRecords>, SegmentError> {
        let runs = self.directory.runs.iter().map(|run| {
            let queue = (&*run.topic, run.queue);
            Ok(RunRecords {
                topic: run.topic.clone(),
                queue: run.queue,
                start: run.offsets.start,
                records: self.records(queue, run.offsets.clone(), Access::Blocking)?,
            })
        });
        runs.collect()
    }

    pub(super) fn all_placements(&self) -> Result<Vec<Placement>, SegmentError> {
        let table = &self.directory.placements;
        self.rows(table, 0..table.rows, Access::Blocking)
    }

    pub(super) fn placement(
        &self,
        place: Position,
        access: Access,
    ) -> Result<Option<Placement>, SegmentError> {
        let found = self.search(&self.directory.placements, place.0, 1, access)?;
        Ok(found.first().copied())
    }

    /// Returns the block that contains a message.
    pub(super) fn block(&self, of: &Placement, access: Access) -> Result<Bytes, SegmentError> {
        let extent = self.directory.blocks.get(of.block as usize);
        self.chunk(extent.copied(), access)
    }

    /// Returns the newest `count` messages that have a key or a unique ID with this checksum.
    pub(super) fn by_checksum(
        &self,
        checksum: u32,
        count: usize,
        access: Access,
    ) -> Result<Vec<Position>, SegmentError> {
        let rows = self.search(&self.directory.keys, checksum.into(), count, access)?;
        Ok(rows.into_iter().map(|KeyRow(_, place)| place).collect())
    }
}
