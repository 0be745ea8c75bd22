//! Writes a large file in synced parts. One sync of a whole segment would fill the disk's queue, and
//! the syncs of all logs on that disk would wait behind it.

use std::fs::File;
use std::io::{self, Write};

/// Number of written bytes after which the file is synced.
const PART_BYTES: usize = 2 << 20;

pub(super) struct PacedFileWriter {
    file: File,
    unsynced: usize,
}

impl PacedFileWriter {
    pub(super) fn new(file: File) -> Self {
        Self { file, unsynced: 0 }
    }

    /// Makes the whole file durable.
    pub(super) fn finish(self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Write for PacedFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= PART_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
