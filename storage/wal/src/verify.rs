//! Verification of a log's files while the log is in use.

use std::io;

use crate::directory::{Directory, File};
use crate::error::Error;
use crate::files::parse_file_number;
use crate::format::{BATCHES_BEGIN, HEADER_BYTES, HEADER_COPIES, SegmentHeader};
use crate::reader::Reader;
use crate::recovery::ChainTip;
use crate::scan::SegmentScanner;

/// Returns the highest sequence number of the files in a directory, without changing them. Returns
/// `None` if a header is unreadable, which [`Wal::open`](crate::Wal::open) reports.
pub fn newest_segment(directory: &impl Directory) -> Option<u64> {
    let mut newest = 0;
    for name in directory.list().ok()? {
        if parse_file_number(&name).is_some() {
            newest = newest.max(stored_sequence(&directory.open(&name).ok()?)?);
        }
    }
    Some(newest)
}

fn stored_sequence(file: &impl File) -> Option<u64> {
    let sequences = HEADER_COPIES.into_iter().filter_map(|offset| {
        let mut bytes = [0; HEADER_BYTES];
        file.read_at(&mut bytes, offset.into()).ok()?;
        Some(SegmentHeader::decode(&bytes, offset).ok()?.sequence)
    });
    sequences.max()
}

impl<F: File> Reader<F> {
    /// Returns the sequence number and the file name of each segment, the oldest first.
    pub fn segment_files(&self) -> Vec<(u64, String)> {
        let index = self.shared.read();
        let segments = index.segments.0.iter();
        segments
            .map(|segment| (segment.sequence, segment.name.clone()))
            .collect()
    }

    /// Fails if `exists` is false for a file of the log. The log keeps its files open, so it does
    /// not notice their deletion itself.
    pub fn verify_presence(&self, exists: impl Fn(&str) -> bool) -> Result<(), Error> {
        for (segment, file) in self.segment_files() {
            if !exists(&file) && self.scanner_for(segment).is_some() {
                return Err(Error::Corrupt {
                    file,
                    segment,
                    offset: 0,
                    what: "the file is missing".to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Verifies the durable batches of a segment. `on_read` receives the size of each.
    pub fn verify_segment(&self, sequence: u64, on_read: impl FnMut(u64)) -> Result<(), Error> {
        let corrupt_offset = self.find_corruption(sequence, on_read);

        // A segment that has left the log may have been overwritten while it was read.
        let Some((file, _)) = self.scanner_for(sequence) else {
            return Ok(());
        };
        match corrupt_offset {
            Ok(None) => Ok(()),
            Ok(Some(offset)) => Err(Error::Corrupt {
                file,
                segment: sequence,
                offset,
                what: "a synced batch is corrupt".to_owned(),
            }),
            Err(source) => Err(Error::Io {
                operation: "read",
                file,
                source,
            }),
        }
    }

    fn scanner_for(&self, sequence: u64) -> Option<(String, SegmentScanner<F>)> {
        let index = self.shared.read();
        let segment = index
            .segments
            .0
            .iter()
            .find(|segment| segment.sequence == sequence)?;
        Some((segment.name.clone(), SegmentScanner::new(segment)))
    }

    /// Verifies the durable batches of one segment, and returns the offset of the first invalid
    /// one. `on_read` receives the size of each verified batch.
    fn find_corruption(
        &self,
        sequence: u64,
        mut on_read: impl FnMut(u64),
    ) -> io::Result<Option<u64>> {
        let durable = *self.shared.durable.lock();
        let Some((_, mut scan)) = self
            .scanner_for(sequence)
            .filter(|_| sequence <= durable.segment)
        else {
            return Ok(None);
        };

        let mut chain: Option<ChainTip> = None;
        let mut offset = u64::from(BATCHES_BEGIN);
        while let Some(header) = scan.header_at(offset)? {
            let is_next = chain.is_none_or(|chain| chain.is_followed_by(&header));
            if !is_next || scan.verified_body(offset, &header)?.is_none() {
                break;
            }

            chain = Some(ChainTip::from_header(&header));
            offset += header.extent_bytes();
            on_read(header.extent_bytes());
            // Batches after the durable position may still be incomplete, so stop there.
            if sequence == durable.segment && offset >= u64::from(durable.offset) {
                return Ok(None);
            }
        }

        // A closed segment is complete if the next one continues its chain. An invalid first
        // header of the next segment is reported for that segment.
        let next = self
            .scanner_for(sequence + 1)
            .filter(|_| sequence < durable.segment);
        let (Some(chain), Some((_, mut next))) = (chain, next) else {
            return Ok(Some(offset));
        };
        let successor = next.header_at(BATCHES_BEGIN.into())?;
        Ok(successor
            .filter(|header| !chain.is_followed_by(header))
            .map(|_| offset))
    }
}
