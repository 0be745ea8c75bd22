//! Segment files. A segment is a sequence of blocks, each made of a header, a summary and the
//! columns. After a corrupt header, the reader scans forward for the next valid one.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_core_cold::ColdSort as _;
use prost::Message as _;

use super::StoreCounters;
use super::block::BlockColumns;
use super::index::BlockSummary;

/// Extension of the temporary file that replaces a segment after a merge.
pub(super) const MERGING_EXTENSION: &str = "merging";
const MAGIC: [u8; 4] = *b"DSP1";
/// Size of a block header: the magic, the lengths of the summary and the columns, their checksums,
/// and a checksum of the header.
const HEADER_BYTES: usize = 24;

pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) file: File,
}

/// Summary and position of one block in a segment.
pub(super) struct StoredBlock {
    pub(super) summary: BlockSummary,
    pub(super) offset: u64,
    pub(super) length: u32,
    pub(super) crc: u32,
}

pub(super) fn segment_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:010}.spans"))
}

/// Returns the number and path of each segment, oldest first.
pub(super) fn list_segments(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == MERGING_EXTENSION) {
            // The node stopped before this merge finished.
            std::fs::remove_file(&path)?;
            continue;
        }

        let name = path.file_name().and_then(|name| name.to_str());
        let number = name.and_then(|name| name.strip_suffix(".spans")?.parse().ok());
        segments.extend(number.map(|number| (number, path)));
    }

    segments.cold_sort();
    Ok(segments)
}

/// Encodes a block that will be written at `offset`.
pub(super) fn encode_block(
    columns: &BlockColumns,
    received_ms: u64,
    offset: u64,
) -> (Vec<u8>, StoredBlock) {
    let summary = columns.summarize(received_ms);
    let head = summary.encode_to_vec();
    let body = columns.to_compressed_bytes();
    let crc = crc32c::crc32c(&body);

    let mut bytes = MAGIC.to_vec();
    for number in [
        head.len() as u32,
        body.len() as u32,
        crc32c::crc32c(&head),
        crc,
    ] {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes.extend(&head);

    let block = StoredBlock {
        summary,
        offset: offset + bytes.len() as u64,
        length: body.len() as u32,
        crc,
    };
    bytes.extend(body);
    (bytes, block)
}

/// Parses a block header into the lengths and checksums of the summary and the columns. Returns
/// `None` if it is corrupt.
fn parse_block_header(bytes: &[u8]) -> Option<[u32; 4]> {
    let bytes = bytes.get(..HEADER_BYTES)?;
    let number = |offset: usize| {
        bytes[offset..offset + 4]
            .try_into()
            .map(u32::from_le_bytes)
            .unwrap_or(0)
    };
    let is_intact =
        bytes.starts_with(&MAGIC) && crc32c::crc32c(&bytes[..HEADER_BYTES - 4]) == number(20);
    is_intact.then(|| [4, 8, 12, 16].map(number))
}

/// Opens a segment and reads the summaries of its blocks.
pub(super) fn open_segment(
    number: u64,
    path: PathBuf,
    counters: &StoreCounters,
) -> io::Result<(Arc<Segment>, Vec<StoredBlock>)> {
    let file = File::open(&path)?;
    let metadata = file.metadata()?;
    // The file's modification time replaces the time in a corrupt summary. Using the current time
    // would extend the retention of this and all later segments at every restart.
    let length = metadata.len();
    let written_ms = metadata.mtime().max(0) as u64 * 1_000;

    let mut offset = 0;
    let mut blocks = Vec::new();
    while offset + (HEADER_BYTES as u64) < length {
        let mut bytes = [0; HEADER_BYTES];
        file.read_exact_at(&mut bytes, offset)?;

        let Some([summary_length, columns_length, summary_crc, crc]) = parse_block_header(&bytes)
        else {
            counters.corrupt.fetch_add(1, Relaxed);
            tracing::warn!(segment = %path.display(), offset, "corrupt block header in a span segment: some spans are lost");
            match find_next_header(&file, offset + 1, length)? {
                Some(next) => offset = next,
                None => break,
            }
            continue;
        };

        let columns_offset = offset + HEADER_BYTES as u64 + u64::from(summary_length);
        if columns_offset + u64::from(columns_length) > length {
            // Either the node stopped while writing this block, which was then never acknowledged,
            // or the file was truncated later.
            tracing::warn!(segment = %path.display(), offset, "the span segment ends with an incomplete block, which is skipped");
            break;
        }

        let mut bytes = vec![0; summary_length as usize];
        file.read_exact_at(&mut bytes, offset + HEADER_BYTES as u64)?;
        let summary = if crc32c::crc32c(&bytes) == summary_crc {
            BlockSummary::decode(&*bytes).ok()
        } else {
            // A corrupt summary is rebuilt from the columns, if those are intact.
            let mut bytes = vec![0; columns_length as usize];
            file.read_exact_at(&mut bytes, columns_offset)?;
            let is_intact = crc32c::crc32c(&bytes) == crc;
            let decoded = is_intact
                .then(|| BlockColumns::from_compressed_bytes(&bytes).ok())
                .flatten();
            decoded.map(|columns| columns.summarize(written_ms))
        };

        match summary {
            Some(summary) => blocks.push(StoredBlock {
                summary,
                offset: columns_offset,
                length: columns_length,
                crc,
            }),
            None => drop(counters.corrupt.fetch_add(1, Relaxed)),
        }
        offset = columns_offset + u64::from(columns_length);
    }

    Ok((Arc::new(Segment { number, path, file }), blocks))
}

/// Returns the offset of the next valid block header, starting the search at `from`.
fn find_next_header(file: &File, from: u64, length: u64) -> io::Result<Option<u64>> {
    const SCAN_CHUNK_BYTES: u64 = 1 << 20;
    let mut offset = from;
    while offset < length {
        let mut bytes =
            vec![0; (length - offset).min(SCAN_CHUNK_BYTES + HEADER_BYTES as u64) as usize];
        file.read_exact_at(&mut bytes, offset)?;
        let found = (0..bytes.len()).find(|index| parse_block_header(&bytes[*index..]).is_some());
        if let Some(index) = found {
            return Ok(Some(offset + index as u64));
        }
        offset += SCAN_CHUNK_BYTES;
    }
    Ok(None)
}
