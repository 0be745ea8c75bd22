//! Management of unused segment files: preallocating, preparing, reserving and deleting them.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use crate::directory::{Directory, File};
use crate::error::is_disk_full_error;
use crate::format::{ChecksumSeed, HEADER_COPIES, SegmentHeader};
use crate::index::Segment;
use crate::wal::Options;

/// Name of the file being preallocated. After a crash, it is deleted.
pub(crate) const UNFINISHED_FILE: &str = "unfinished";
const SEGMENT_SUFFIX: &str = ".segment";
/// Number of bytes preallocated between two checks of the budget.
const FILL_BYTES: u32 = 128 << 10;
/// Number of bytes preallocated per write while a caller waits for the whole file.
const FILL_AT_ONCE_BYTES: u32 = 4 << 20;

/// Parses the number in a segment file's name.
pub(crate) fn parse_file_number(name: &str) -> Option<u64> {
    name.strip_suffix(SEGMENT_SUFFIX)?.parse().ok()
}

/// A fully preallocated file that is not part of the log.
#[derive(Debug)]
pub(crate) struct SpareFile<F> {
    pub name: String,
    pub file: Arc<F>,
    pub bytes: u32,
}

struct UnfinishedFile<F> {
    file: F,
    filled: u32,
}

pub(crate) struct SegmentFiles<D: Directory> {
    pub directory: D,
    pub options: Options,
    /// Segments that follow the tail. Their headers are written and synced.
    pub next: VecDeque<Segment<D::File>>,
    pub spares: Vec<SpareFile<D::File>>,
    /// Files that left the log, each with the new head. They cannot be reused until that head is
    /// durable, because recovery may still need them.
    pub retired: VecDeque<(u64, SpareFile<D::File>)>,
    unfinished: Option<UnfinishedFile<D::File>>,
    pub next_file_number: u64,
    /// Whether the last attempt to preallocate a file found the disk full.
    pub is_disk_full: bool,
}

impl<D: Directory> SegmentFiles<D> {
    pub(crate) fn new(directory: D, options: Options) -> SegmentFiles<D> {
        SegmentFiles {
            directory,
            options,
            next: VecDeque::new(),
            spares: Vec::new(),
            retired: VecDeque::new(),
            unfinished: None,
            next_file_number: 1,
            is_disk_full: false,
        }
    }

    /// Returns the number of files available as further segments.
    pub(crate) fn ready_count(&self) -> usize {
        self.next.len() + self.spares.len()
    }

    pub(crate) fn is_filling(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Returns the disk space used by files that are not part of the log.
    pub(crate) fn unused_bytes(&self) -> u64 {
        let next = self.next.iter().map(|segment| u64::from(segment.bytes));
        let spares = self.spares.iter().map(|spare| u64::from(spare.bytes));
        let leaving = self.retired.iter().map(|(_, file)| u64::from(file.bytes));
        let unfinished = self
            .unfinished
            .as_ref()
            .map_or(0, |_| u64::from(self.options.segment_bytes));
        next.sum::<u64>() + spares.sum::<u64>() + leaving.sum::<u64>() + unfinished
    }

    /// Continues preallocating a spare within the budget and returns the bytes written. Sets
    /// `is_disk_full` if the disk is full. A later call resumes where this one stopped.
    pub(crate) fn preallocate(&mut self, budget_bytes: u64) -> io::Result<u64> {
        let mut spent = 0;
        match self.preallocate_within(budget_bytes, &mut spent) {
            Ok(()) => self.is_disk_full = false,
            Err(error) if is_disk_full_error(&error) => self.is_disk_full = true,
            Err(error) => return Err(error),
        }
        Ok(spent)
    }

    /// Fills a new file with zeros, until `spent` reaches the budget. A complete file gets its
    /// headers and its final name, and becomes a spare.
    fn preallocate_within(&mut self, budget_bytes: u64, spent: &mut u64) -> io::Result<()> {
        let segment_bytes = self.options.segment_bytes;
        if self.unfinished.is_none() {
            let file = self.directory.create(UNFINISHED_FILE)?;
            self.unfinished = Some(UnfinishedFile { file, filled: 0 });
        }

        let Some(unfinished) = &mut self.unfinished else {
            return Ok(());
        };

        let zeros = vec![0; FILL_BYTES.min(segment_bytes) as usize];
        while unfinished.filled < segment_bytes {
            if *spent >= budget_bytes {
                // Sync each part, because one large sync would delay the batches waiting behind it.
                return unfinished.file.sync();
            }

            let bytes_left = segment_bytes - unfinished.filled;
            let offset = unfinished.filled.into();
            // Without a budget, use larger writes.
            let is_bulk = budget_bytes == u64::MAX && bytes_left >= FILL_AT_ONCE_BYTES;
            let bytes = if is_bulk || diwan_core_directories::is_data_temporary() {
                let bytes = FILL_AT_ONCE_BYTES.min(bytes_left);
                unfinished.file.write_zeros_at(bytes, offset)?;
                bytes
            } else {
                let bytes = FILL_BYTES.min(bytes_left);
                unfinished.file.write_at(&zeros[..bytes as usize], offset)?;
                bytes
            };
            unfinished.filled += bytes;
            *spent += u64::from(bytes);
        }

        // Sequence number 0 marks a spare.
        let header = SegmentHeader {
            segment_bytes,
            sequence: 0,
            salt: self.options.salt,
        };
        for copy in HEADER_COPIES {
            unfinished
                .file
                .write_at(&header.encode(copy), copy.into())?;
        }
        unfinished.file.sync()?;

        let name = format!("{:08}{SEGMENT_SUFFIX}", self.next_file_number);
        self.directory.rename(UNFINISHED_FILE, &name)?;
        self.directory.sync()?;
        self.next_file_number += 1;

        if let Some(UnfinishedFile { file, .. }) = self.unfinished.take() {
            self.spares.push(SpareFile {
                name,
                file: Arc::new(file),
                bytes: segment_bytes,
            });
        }
        Ok(())
    }

    /// Writes the headers of a spare so that it becomes segment `sequence`. Returns false if there
    /// is no spare.
    pub(crate) fn prepare_segment(&mut self, sequence: u64) -> io::Result<bool> {
        let Some(spare) = self.spares.pop() else {
            return Ok(false);
        };

        let salt = self.options.salt;
        let header = SegmentHeader {
            segment_bytes: spare.bytes,
            sequence,
            salt,
        };
        for copy in HEADER_COPIES {
            spare.file.write_at(&header.encode(copy), copy.into())?;
            spare.file.sync()?;
        }

        self.next.push_back(Segment {
            sequence,
            name: spare.name,
            file: spare.file,
            seed: ChecksumSeed::for_segment(salt, sequence),
            bytes: spare.bytes,
            live_bytes: 0,
        });
        Ok(true)
    }

    /// Turns files that left the log into spares once the head after them is durable.
    pub(crate) fn release_durable_leavers(&mut self, durable_head: u64) {
        while let Some((head, _)) = self.retired.front()
            && *head <= durable_head
        {
            if let Some((_, spare)) = self.retired.pop_front() {
                self.spares.push(spare);
            }
        }
    }

    /// Deletes a spare file and syncs the directory.
    pub(crate) fn delete_spare(&mut self, spare: SpareFile<D::File>) -> io::Result<()> {
        self.directory.remove(&spare.name)?;
        self.directory.sync()
    }
}
