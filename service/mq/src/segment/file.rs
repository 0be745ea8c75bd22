//! Reads the indexes and messages of one segment file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use super::cache::FifoCache;
use super::error::SegmentError;
use super::format::{
    CHECKSUM_BYTES, Directory, FOOTER_BYTES, IndexRow, IndexTable, KeyRow, PAGE_ROWS, Placement,
    directory_extent,
};
use super::streams::StreamDetector;
use super::tier::Tier;
use crate::state::{IndexRecord, Position, RunRecords};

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

pub(super) const BLOCK_CACHE_BYTES: usize = 32 << 20;
const PAGE_CACHE_BYTES: usize = 16 << 20;
/// Approximate memory use of a cache entry without its chunk.
const CACHE_ENTRY_BYTES: usize = 128;
/// Size of the first read of an object. It usually covers the footer and the directory.
const TAIL_BYTES: u64 = 32 << 10;

/// The byte offset and the size of a chunk, without its checksum.
pub(super) type Extent = (u64, u32);

/// The verified chunks of all open files, by the ID of their file and their byte offset.
pub(super) struct ChunkCache {
    blocks: FifoCache<(u64, u64), Bytes>,
    /// Index pages have their own cache, because a replay would evict them before their last use.
    pages: FifoCache<(u64, u64), Bytes>,
    pub(super) streams: StreamDetector,
}

impl Default for ChunkCache {
    fn default() -> Self {
        Self {
            blocks: FifoCache::new(BLOCK_CACHE_BYTES),
            pages: FifoCache::new(PAGE_CACHE_BYTES),
            streams: StreamDetector::default(),
        }
    }
}

pub(super) enum FileSource {
    Local(File),
    /// The object store, and the name of the object.
    Tiered(Arc<dyn Tier>, String),
}

impl FileSource {
    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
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
    source: FileSource,
    bytes: u64,
    pub(super) chunks: Arc<ChunkCache>,
    pub(super) directory: Directory,
}

impl SegmentFile {
    pub(super) fn open(
        name: String,
        source: FileSource,
        bytes: u64,
        chunks: Arc<ChunkCache>,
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

        let tail_start = bytes.saturating_sub(TAIL_BYTES);
        let tail = file.read_range(tail_start..bytes)?;
        let footer = &tail[tail.len().saturating_sub(FOOTER_BYTES as usize)..];
        let extent = directory_extent(bytes, footer)
            .ok_or_else(|| file.corruption_error("invalid footer"))?;
        let directory = match extent.0.checked_sub(tail_start) {
            Some(start) => file.verify_chunk(&tail.slice(start as usize..), extent)?,
            None => file.read_chunk(extent)?,
        };

        let directory = serde_json::from_slice::<Directory>(&directory)
            .map_err(|_| file.corruption_error("invalid directory"))?;
        if directory.name != file.directory.name {
            return Err(file.corruption_error("it has the content of another segment"));
        }
        file.directory = directory;
        Ok(file)
    }

    pub(super) fn is_local(&self) -> bool {
        matches!(self.source, FileSource::Local(_))
    }

    /// Returns the approximate memory use of the directory.
    pub(super) fn memory_bytes(&self) -> usize {
        self.directory.blocks.len() * 32 + self.directory.runs.len() * 96
    }

    pub(super) fn corruption_error(&self, reason: &'static str) -> SegmentError {
        SegmentError::Corrupt(self.directory.name.clone(), reason)
    }

    pub(super) fn read_range(&self, range: Range<u64>) -> Result<Bytes, SegmentError> {
        let result = self.source.read_range(range);
        result.map_err(|error| SegmentError::from_io(&self.directory.name, error))
    }

    /// Returns the bytes of the file that a chunk and its checksum occupy.
    pub(super) fn chunk_range(&self, (offset, bytes): Extent) -> Result<Range<u64>, SegmentError> {
        let end = offset.saturating_add(u64::from(bytes) + CHECKSUM_BYTES);
        if end > self.bytes {
            return Err(self.corruption_error("it is truncated"));
        }
        Ok(offset..end)
    }

    /// Returns the chunk at the start of `data`, which must also contain the chunk's checksum.
    pub(super) fn verify_chunk(
        &self,
        data: &Bytes,
        (_, bytes): Extent,
    ) -> Result<Bytes, SegmentError> {
        let chunk = data.slice(..bytes as usize);
        if !data[chunk.len()..].starts_with(&crc32c::crc32c(&chunk).to_le_bytes()) {
            return Err(self.corruption_error("a checksum does not match"));
        }
        Ok(chunk)
    }

    fn read_chunk(&self, extent: Extent) -> Result<Bytes, SegmentError> {
        self.verify_chunk(&self.read_range(self.chunk_range(extent)?)?, extent)
    }

    fn cache_for(&self, (offset, _): Extent) -> &FifoCache<(u64, u64), Bytes> {
        if offset < self.directory.records.at {
            &self.chunks.blocks
        } else {
            &self.chunks.pages
        }
    }

    pub(super) fn cached_chunk(&self, extent: Extent) -> Option<Bytes> {
        self.cache_for(extent).get(&(self.id, extent.0))
    }

    pub(super) fn add_to_cache(&self, extent: Extent, chunk: Bytes) {
        let bytes = chunk.len() + CACHE_ENTRY_BYTES;
        self.cache_for(extent)
            .add((self.id, extent.0), chunk, bytes);
    }

    fn load_chunk(&self, extent: Option<Extent>, access: Access) -> Result<Bytes, SegmentError> {
        let extent = extent.ok_or_else(|| self.corruption_error("invalid index"))?;
        match self.cached_chunk(extent) {
            Some(chunk) => Ok(chunk),
            None if access == Access::Cached => Err(SegmentError::NotCached),
            None if access == Access::Local && !self.is_local() => Err(SegmentError::NotCached),
            None => {
                let chunk = self.read_chunk(extent)?;
                self.add_to_cache(extent, chunk.clone());
                Ok(chunk)
            }
        }
    }

    fn read_rows<R: IndexRow>(
        &self,
        table: &IndexTable,
        rows: Range<u32>,
        access: Access,
    ) -> Result<Vec<R>, SegmentError> {
        let mut found = Vec::new();
        while found.len() < rows.len() {
            let row = rows.start + found.len() as u32;
            let count_before = found.len();
            let chunk = self.load_chunk(table.page_extent::<R>(row / PAGE_ROWS), access)?;
            let page = chunk
                .chunks_exact(R::BYTES)
                .skip((row % PAGE_ROWS) as usize);
            found.extend(page.take(rows.len() - count_before).map(R::read));
            if found.len() == count_before {
                return Err(self.corruption_error("invalid index"));
            }
        }
        Ok(found)
    }

    /// Returns the last `count` rows with a sort key, in descending order.
    fn search_rows<R: IndexRow>(
        &self,
        table: &IndexTable,
        key: u64,
        count: usize,
        access: Access,
    ) -> Result<Vec<R>, SegmentError> {
        let mut found = Vec::new();

        for number in (0..table.first_keys.partition_point(|first| *first <= key)).rev() {
            let page = self.load_chunk(table.page_extent::<R>(number as u32), access)?;
            let row = |index: usize| R::read(&page[index * R::BYTES..][..R::BYTES]);

            let mut low = 0;
            let mut high = page.len() / R::BYTES;
            while low < high {
                let middle = low.midpoint(high);
                if row(middle).sort_key() <= Some(key) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }

            let equal_rows = (0..low)
                .rev()
                .map(row)
                .take_while(|candidate| candidate.sort_key() == Some(key));
            found.extend(equal_rows.take(count - found.len()));
            if found.len() == count || table.first_keys[number] < key {
                break;
            }
        }

        Ok(found)
    }

    /// Returns the records of a queue's offsets.
    pub(super) fn read_records(
        &self,
        (topic, queue): (&str, u32),
        offsets: Range<u64>,
        access: Access,
    ) -> Result<Vec<IndexRecord>, SegmentError> {
        let runs = &self.directory.runs;
        let index = runs.binary_search_by(|run| (&*run.topic, run.queue).cmp(&(topic, queue)));
        let rows = index.ok().and_then(|index| {
            let run = Some(&runs[index]).filter(|run| offsets.end <= run.offsets.end)?;
            let row = |offset: u64| {
                let index = offset.checked_sub(run.offsets.start)?;
                run.row.checked_add(index.try_into().ok()?)
            };
            Some(row(offsets.start)?..row(offsets.end)?)
        });

        let rows = rows.ok_or_else(|| self.corruption_error("it lacks records of a queue"))?;
        self.read_rows(&self.directory.records, rows, access)
    }

    pub(super) fn all_records(&self) -> Result<Vec<RunRecords>, SegmentError> {
        let runs = self.directory.runs.iter().map(|run| {
            let queue = (&*run.topic, run.queue);
            Ok(RunRecords {
                topic: run.topic.clone(),
                queue: run.queue,
                start: run.offsets.start,
                records: self.read_records(queue, run.offsets.clone(), Access::Blocking)?,
            })
        });
        runs.collect()
    }

    pub(super) fn all_placements(&self) -> Result<Vec<Placement>, SegmentError> {
        let table = &self.directory.placements;
        self.read_rows(table, 0..table.rows, Access::Blocking)
    }

    pub(super) fn find_placement(
        &self,
        position: Position,
        access: Access,
    ) -> Result<Option<Placement>, SegmentError> {
        let found = self.search_rows(&self.directory.placements, position.0, 1, access)?;
        Ok(found.first().copied())
    }

    /// Returns the block that contains a message. For a consumer that reads an object sequentially,
    /// it also fetches the next blocks of the message's queue.
    pub(super) fn read_block(
        &self,
        placement: &Placement,
        access: Access,
    ) -> Result<Bytes, SegmentError> {
        let extent = self.directory.blocks.get(placement.block as usize).copied();
        let needs_request = access == Access::Blocking
            && !self.is_local()
            && extent.is_some_and(|extent| self.cached_chunk(extent).is_none());
        if needs_request {
            self.prefetch(placement)?;
        }

        self.load_chunk(extent, access)
    }

    /// Returns the newest `count` messages that have a key or a unique ID with this checksum.
    pub(super) fn find_by_checksum(
        &self,
        checksum: u32,
        count: usize,
        access: Access,
    ) -> Result<Vec<Position>, SegmentError> {
        let rows = self.search_rows(&self.directory.keys, checksum.into(), count, access)?;
        Ok(rows
            .into_iter()
            .map(|KeyRow(_, position)| position)
            .collect())
    }
}
