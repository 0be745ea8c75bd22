//! Reading batches from one segment file, sequentially or while searching past corruption.

use std::io;
use std::sync::Arc;

use crate::directory::File;
use crate::format::{
    BATCH_HEADER_BYTES, BATCHES_BEGIN, BLOCK_BYTES, BatchHeader, ChecksumSeed, Record,
    extend_digest, verified_record_checksum,
};
use crate::index::Segment;

const WINDOW_BYTES: u64 = 1 << 20;

/// A buffered window into a segment file, which grows to fit the largest batch.
pub(crate) struct SegmentScanner<F> {
    file: Arc<F>,
    seed: ChecksumSeed,
    bytes: u64,
    window: Vec<u8>,
    window_offset: u64,
}

impl<F: File> SegmentScanner<F> {
    pub(crate) fn new(segment: &Segment<F>) -> SegmentScanner<F> {
        SegmentScanner {
            file: segment.file.clone(),
            seed: segment.seed,
            bytes: segment.bytes.into(),
            window: Vec::new(),
            window_offset: 0,
        }
    }

    /// Returns a byte range, which must be within the segment.
    fn read_range(&mut self, offset: u64, bytes: u64) -> io::Result<&[u8]> {
        let end = self.window_offset + self.window.len() as u64;
        if offset < self.window_offset || offset + bytes > end {
            let ahead = bytes.max(WINDOW_BYTES).min(self.bytes - offset);
            if self.window.len() != ahead as usize {
                self.window = vec![0; ahead as usize];
            }
            self.window_offset = offset;
            if let Err(error) = self.file.read_at(&mut self.window, offset) {
                self.window.clear();
                return Err(error);
            }
        }

        let from = (offset - self.window_offset) as usize;
        Ok(&self.window[from..from + bytes as usize])
    }

    /// Returns the batch header at `offset` if it is valid and the batch fits in the segment.
    pub(crate) fn header_at(&mut self, offset: u64) -> io::Result<Option<BatchHeader>> {
        if offset < u64::from(BATCHES_BEGIN) || offset + u64::from(BLOCK_BYTES) > self.bytes {
            return Ok(None);
        }
        let seed = self.seed;
        let bytes = self.read_range(offset, BATCH_HEADER_BYTES as u64)?;
        let header = BatchHeader::decode(bytes, seed, offset as u32);
        Ok(header.filter(|header| offset + header.extent_bytes() <= self.bytes))
    }

    /// Returns the records of a batch if all checksums and the padding are valid.
    pub(crate) fn verified_body(
        &mut self,
        offset: u64,
        header: &BatchHeader,
    ) -> io::Result<Option<&[u8]>> {
        let seed = self.seed;
        let extent = self.read_range(offset, header.extent_bytes())?;
        let end = BATCH_HEADER_BYTES + header.body_bytes as usize;
        let body = &extent[BATCH_HEADER_BYTES..end];

        let mut position = 0;
        let mut batch_digest = 0;
        let mut count = 0_u32;
        while let Some((_, bytes)) = Record::decode(&body[position..]) {
            let record_offset = offset as u32 + (BATCH_HEADER_BYTES + position) as u32;
            let Some(checksum) =
                verified_record_checksum(&body[position..position + bytes], seed, record_offset)
            else {
                return Ok(None);
            };
            batch_digest = extend_digest(batch_digest, checksum);
            position += bytes;
            count += 1;
        }

        let is_complete =
            position == body.len() && count == header.records && batch_digest == header.digest;
        let is_zero_padded = extent[end..].iter().all(|&byte| byte == 0);
        Ok((is_complete && is_zero_padded).then_some(body))
    }

    /// Finds the next valid batch header at or after `offset`, without verifying the batch's body.
    pub(crate) fn next_header(&mut self, offset: u64) -> io::Result<Option<(u64, BatchHeader)>> {
        let mut offset = offset.max(BATCHES_BEGIN.into());
        while offset + u64::from(BLOCK_BYTES) <= self.bytes {
            if let Some(header) = self.header_at(offset)? {
                return Ok(Some((offset, header)));
            }
            offset += u64::from(BLOCK_BYTES);
        }
        Ok(None)
    }
}
