//! Writes a large file without delaying the syncs of the logs on the same disk.
//!
//! The file bypasses the page cache, because allocating its pages takes more CPU time than the
//! write. It is synced in parts, because the sync of a log also flushes everything else that the
//! device has cached.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_core_platform::set_direct_io;

/// Maximum size of one write.
const PART_BYTES: usize = 1 << 20;
/// Size of one write with [`Pace::Gentle`].
const GENTLE_PART_BYTES: usize = 256 << 10;
/// Alignment of the memory, the offset and the size that direct I/O needs.
const ALIGNMENT: usize = 4 << 10;
/// Maximum number of bytes between two syncs.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;
/// Time after which a gentle writer becomes fast. On a slow disk, the log would otherwise grow for
/// minutes.
const GENTLE_TIME_MAX: Duration = Duration::from_secs(1);

/// The share of the disk that a writer takes.
#[derive(Clone, Copy)]
pub(super) enum Pace {
    /// Syncs each part, and then leaves the disk alone for as long as that took.
    Gentle,
    /// Does not pause, so that it keeps up with the log. Its parts are small while it yields.
    Fast,
}

/// Returns the bytes after which a writer must sync, or `None` if it need not yield.
pub(super) type YieldingPart = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

pub(super) struct PacedFileWriter {
    file: File,
    yielding_part: YieldingPart,
    gentle_until: Instant,
    is_direct: bool,
    /// Padding up to `start`, and then the bytes of the current part. It is never reallocated.
    buffer: Vec<u8>,
    start: usize,
    /// Size of the current part when it is complete.
    part_bytes: usize,
    /// The number of unsynced bytes at which the file is synced after the current part.
    sync_bytes: usize,
    unsynced_bytes: usize,
}

impl PacedFileWriter {
    /// `file` must be empty.
    pub(super) fn new(file: File, pace: Pace, yielding_part: YieldingPart) -> Self {
        let mut buffer = Vec::<u8>::with_capacity(ALIGNMENT + PART_BYTES);
        let start = buffer.as_ptr().align_offset(ALIGNMENT);
        buffer.resize(start, 0);

        let gentle_time = match pace {
            Pace::Gentle => GENTLE_TIME_MAX,
            Pace::Fast => Duration::ZERO,
        };
        let mut writer = Self {
            file,
            yielding_part,
            gentle_until: Instant::now() + gentle_time,
            is_direct: false,
            buffer,
            start,
            part_bytes: 0,
            sync_bytes: 0,
            unsynced_bytes: 0,
        };
        writer.choose_next_part();

        // Some file systems have no direct I/O.
        let _ = writer.set_direct(true);
        writer
    }

    /// Writes the rest, and makes the whole file durable.
    pub(super) fn finish(mut self) -> io::Result<()> {
        // The size of the last part is not aligned.
        self.set_direct(false)?;
        self.write_part()?;
        diwan_core_directories::sync_all(&self.file)
    }

    fn set_direct(&mut self, is_direct: bool) -> io::Result<()> {
        set_direct_io(&self.file, is_direct)?;
        self.is_direct = is_direct;
        Ok(())
    }

    fn choose_next_part(&mut self) {
        self.sync_bytes = if Instant::now() < self.gentle_until {
            GENTLE_PART_BYTES
        } else {
            let bytes = (self.yielding_part)().unwrap_or(u64::MAX);
            bytes.min(UNSYNCED_BYTES_MAX as u64) as usize
        };
        self.part_bytes = self
            .sync_bytes
            .clamp(1, PART_BYTES)
            .next_multiple_of(ALIGNMENT);
    }

    fn write_part(&mut self) -> io::Result<()> {
        let started = Instant::now();
        let is_gentle = started < self.gentle_until;

        let mut position = self.start;
        while position < self.buffer.len() {
            match self.file.write(&self.buffer[position..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => position += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The file system has larger blocks, or a full disk cut a write short.
                Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                    self.set_direct(false)?;
                }
                Err(error) => return Err(error),
            }
        }

        self.unsynced_bytes += self.buffer.len() - self.start;
        self.buffer.truncate(self.start);
        if self.unsynced_bytes >= self.sync_bytes {
            diwan_core_directories::sync_data(&self.file)?;
            self.unsynced_bytes = 0;
        }

        if is_gentle {
            std::thread::sleep(started.elapsed());
        }
        self.choose_next_part();
        Ok(())
    }
}

impl Write for PacedFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.start + self.part_bytes {
            self.write_part()?;
        }

        let end = self.start + self.part_bytes;
        let count = bytes.len().min(end - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    /// Does nothing, because only [`PacedFileWriter::finish`] may write an incomplete part.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    /// The other logs become active and idle while a file is written.
    fn changing_parts() -> YieldingPart {
        let parts = [None, Some(256 << 10), Some(300_001), Some(4 << 20), Some(1)];
        let next = parking_lot::Mutex::new(parts.into_iter().cycle());
        Arc::new(move || next.lock().next().flatten())
    }

    #[test]
    fn the_file_has_exactly_the_written_bytes_with_and_without_direct_io() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("segment");

        for (is_direct, pace) in [(true, Pace::Fast), (false, Pace::Gentle)] {
            for size in [0, 1, ALIGNMENT, PART_BYTES, 3 * PART_BYTES + 7] {
                let content: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
                let mut writer =
                    PacedFileWriter::new(File::create(&path).unwrap(), pace, changing_parts());
                if !is_direct {
                    writer.set_direct(false).unwrap();
                }

                for chunk in content.chunks(100_003) {
                    writer.write_all(chunk).unwrap();
                }
                writer.finish().unwrap();
                assert!(std::fs::read(&path).unwrap() == content, "{size} bytes");
            }
        }
    }
}
