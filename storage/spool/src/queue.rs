//! A queue of records in numbered files. When it exceeds its size, the oldest file is deleted.
//!
//! Records survive the end of the process. They are not synced, because the store that accepted
//! them has its own copy. After a crash, the records of the oldest file can be delivered again.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::{fs, io};

use crate::tracking::remove_if_present;
use crate::{RecordReader, RecordWriter, is_corruption};

/// Maximum size at which a new file is started.
const FILE_BYTES: u64 = 8 << 20;
/// The file that holds the position of the first undelivered record.
const POSITION_FILE: &str = "position";

/// The number of a file, and an offset in it.
pub(crate) type Position = (u64, u64);

#[derive(Debug)]
pub(crate) struct Queue {
    directory: PathBuf,
    bytes_max: u64,
    /// The number and size of each file, oldest first.
    files: VecDeque<(u64, u64)>,
    /// The last file, if this process has created it.
    writer: Option<RecordWriter>,
    /// The position of the first undelivered record.
    first_undelivered: Position,
}

impl Queue {
    pub(crate) fn open(directory: PathBuf, bytes_max: u64) -> io::Result<Self> {
        diwan_core_directories::create_durably(&directory)?;

        let mut files = Vec::new();
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if let Ok(number) = entry.file_name().to_string_lossy().parse() {
                files.push((number, entry.metadata()?.len()));
            }
        }
        files.sort_unstable();

        let saved = fs::read_to_string(directory.join(POSITION_FILE))
            .unwrap_or_default()
            .split_once(' ')
            .and_then(|(file, offset)| file.parse().ok().zip(offset.parse().ok()));

        Ok(Self {
            directory,
            bytes_max,
            files: files.into(),
            writer: None,
            first_undelivered: saved.unwrap_or_default(),
        })
    }

    fn file_path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:08}"))
    }

    /// Returns the offset of the first undelivered record of a file.
    fn undelivered_offset(&self, number: u64) -> u64 {
        if number == self.first_undelivered.0 {
            self.first_undelivered.1
        } else {
            0
        }
    }

    /// Returns the size of the undelivered records.
    pub(crate) fn undelivered_bytes(&self) -> u64 {
        let undelivered =
            |(number, bytes): &(u64, u64)| bytes.saturating_sub(self.undelivered_offset(*number));
        self.files.iter().map(undelivered).sum()
    }

    /// Appends a record. Returns the size of the records that were deleted to make space.
    pub(crate) fn push(&mut self, record: &[u8]) -> io::Result<u64> {
        let file_bytes = FILE_BYTES.min(self.bytes_max / 8);
        let writer = match &mut self.writer {
            Some(writer) if writer.bytes() < file_bytes => writer,
            _ => {
                let number = self
                    .files
                    .back()
                    .map_or(0, |(number, _)| *number)
                    .max(self.first_undelivered.0)
                    + 1;
                let writer = RecordWriter::open(&self.file_path(number), 0)?;
                self.files.push_back((number, 0));
                self.writer.insert(writer)
            }
        };

        writer.append(record)?;
        if let Some((_, bytes)) = self.files.back_mut() {
            *bytes = writer.bytes();
        }

        let bytes_before = self.undelivered_bytes();
        while self.files.len() > 1
            && self.files.iter().map(|(_, bytes)| bytes).sum::<u64>() > self.bytes_max
        {
            self.delete_oldest()?;
        }
        Ok(bytes_before - self.undelivered_bytes())
    }

    fn delete_oldest(&mut self) -> io::Result<()> {
        let Some((number, _)) = self.files.pop_front() else {
            return Ok(());
        };
        remove_if_present(&self.file_path(number))
    }

    /// Returns the first undelivered records of a file, and the offset after them.
    fn read_records(&self, number: u64, bytes_max: usize) -> io::Result<(Vec<Vec<u8>>, u64)> {
        let path = self.file_path(number);
        let mut reader = RecordReader::open(&path, self.undelivered_offset(number))?;

        let mut records = Vec::new();
        let mut bytes = 0;
        let mut end = 0;
        while let Some(record) = reader.next_record()? {
            bytes += record.len();
            if bytes > bytes_max && !records.is_empty() {
                break;
            }
            records.push(record);
            end = reader.position();
        }

        if reader.corrupt_count() > 0 {
            tracing::error!(path = %path.display(), "skipped corrupt records in a buffer file");
        }
        Ok((records, end))
    }

    /// Returns the oldest records and the position after them. They stay within `bytes_max`, unless
    /// the first one alone is larger.
    pub(crate) fn peek(&mut self, bytes_max: usize) -> io::Result<(Vec<Vec<u8>>, Position)> {
        while let Some(&(number, _)) = self.files.front() {
            let (records, end) = match self.read_records(number, bytes_max) {
                Err(error) if is_corruption(&error) => {
                    tracing::error!(path = %self.file_path(number).display(), %error, "the records of a buffer file are lost");
                    if self.files.len() == 1 {
                        self.writer = None;
                    }
                    (Vec::new(), 0)
                }
                read => read?,
            };

            if !records.is_empty() {
                return Ok((records, (number, end)));
            } else if self.files.len() == 1 && self.writer.is_some() {
                break;
            }
            self.delete_oldest()?;
        }
        Ok((Vec::new(), self.first_undelivered))
    }

    /// Marks the records before `end` as delivered.
    pub(crate) fn mark_delivered(&mut self, end: Position) {
        self.first_undelivered = end;
        // If this fails, some records are delivered again after a restart.
        let _ = fs::write(
            self.directory.join(POSITION_FILE),
            format!("{} {}", end.0, end.1),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_file_does_not_block_later_records() {
        let directory = tempfile::tempdir().unwrap();
        let mut queue = Queue::open(directory.path().to_owned(), 1 << 20).unwrap();
        queue.push(b"lost").unwrap();
        fs::remove_file(queue.file_path(1)).unwrap();
        assert!(queue.peek(100).unwrap().0.is_empty());

        queue.push(b"later").unwrap();
        assert_eq!(queue.peek(100).unwrap().0, [b"later"]);
    }
}
