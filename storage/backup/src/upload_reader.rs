//! Reads one upload.

use std::io::{self, Read};

use diwan_storage_raft::LogId;

use crate::digest::Digesting;
use crate::error::BackupError;
use crate::format::{Entry, Log, Part};
use crate::framing::PartReader;
use crate::upload::{UploadHead, UploadedLog};

/// Reads only the header of an upload.
///
/// # Errors
///
/// Fails if the input is not an upload, or its start is corrupt.
pub fn read_upload_head(input: impl Read) -> Result<UploadHead, BackupError> {
    Ok(UploadReader::begin(input)?.head)
}

/// Returns the header and the hash of an upload that has exactly the first entries of `logs`. Returns
/// `None` if it has others, so that it is from another history of the cluster.
///
/// # Errors
///
/// The upload is corrupt, or either side cannot be read.
pub fn compare_upload(
    input: impl Read,
    logs: &[UploadedLog],
) -> Result<Option<(UploadHead, String)>, BackupError> {
    let mut reader = UploadReader::begin(input)?;

    while let Some((name, _, entries)) = reader.read_entries()? {
        let Some(log) = logs.iter().find(|log| log.name == name) else {
            return Ok(None);
        };
        if reader.log_start_index() != log.after.index || !has_entries(log, &entries)? {
            return Ok(None);
        }
    }

    let sha256 = reader.sha256();
    Ok(Some((reader.head, sha256)))
}

fn has_entries(log: &UploadedLog, mut entries: &[Entry]) -> io::Result<bool> {
    while let Some((first, last)) = entries.first().zip(entries.last()) {
        if last.id.index > log.last_index {
            return Ok(false);
        }

        let own = log.reader.entries(first.id.index, last.id.index, u64::MAX);
        let own = Vec::from_iter(own.map_err(io::Error::other)?.into_iter().map(Entry::from));
        match entries.strip_prefix(own.as_slice()) {
            Some(rest) => entries = rest,
            None => return Ok(false),
        }
    }
    Ok(true)
}

/// Reads the parts of one upload, and checks that the entries of each log are consecutive.
pub(crate) struct UploadReader<R> {
    parts: PartReader<Digesting<R>>,
    pub(crate) head: UploadHead,
    /// The current log, and the last entry that was read from it.
    current: Option<(Log, LogId)>,
}

impl<R: Read> UploadReader<R> {
    pub(crate) fn begin(input: R) -> Result<Self, BackupError> {
        let mut parts = PartReader::begin(Digesting::new(input))?;
        let Part::Upload(head) = parts.read_part()? else {
            return Err(BackupError::malformed(0, "the file is not an upload"));
        };

        Ok(Self {
            parts,
            head,
            current: None,
        })
    }

    /// Returns the hash of the upload, after it has been read to its end.
    pub(crate) fn sha256(&self) -> String {
        self.parts.input.sha256()
    }

    /// Returns the index of the entry after which the current log starts in this upload.
    pub(crate) fn log_start_index(&self) -> u64 {
        self.current.as_ref().map_or(0, |(log, _)| log.after.0)
    }

    /// Returns the name of a log, the entry before the next entries, and those entries. Returns
    /// `None` at the end of the upload.
    pub(crate) fn read_entries(
        &mut self,
    ) -> Result<Option<(String, LogId, Vec<Entry>)>, BackupError> {
        loop {
            let offset = self.parts.offset;
            let part = self.parts.read_part()?;
            let current = self.current.as_ref();
            let is_log_complete = current.is_none_or(|(log, last)| last.index == log.last.0);

            match (part, &mut self.current) {
                (Part::Log(log), _) if is_log_complete => {
                    let (index, term) = log.after;
                    self.current = Some((log, LogId { term, index }));
                }
                (Part::End(_), _) if is_log_complete => {
                    self.parts.expect_end()?;
                    return Ok(None);
                }
                (Part::Entries(entries), Some((log, last))) => {
                    let after = *last;
                    for entry in &entries {
                        if last.index.checked_add(1) != Some(entry.id.index) {
                            return Err(BackupError::malformed(
                                offset,
                                "log entries are not consecutive",
                            ));
                        }
                        *last = entry.id;
                    }
                    return Ok(Some((log.name.clone(), after, entries)));
                }
                _ => return Err(BackupError::malformed(offset, "unexpected part")),
            }
        }
    }
}
