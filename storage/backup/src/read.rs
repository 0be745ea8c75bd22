//! Reads a backup in stream order: the header, each log with its parts, the files and the summary.

use std::io::Read;

use diwan_storage_raft::LogId;

use crate::attachments::{AttachmentCheck, MachineFactory};
use crate::error::BackupError;
use crate::format::{Entry, Head, Log, Part, Total};
use crate::framing::PartReader;
use crate::roll_forward::{LogEnd, LogEnds, UploadSink, Uploads, continue_backup};
use crate::shared::{SharedFile, SharedFileState, SharedFiles};

/// Consumer of the content of a backup.
pub(crate) trait Sink {
    type Error: From<BackupError>;

    fn begin_log(&mut self, log: &Log) -> Result<(), Self::Error>;
    fn write_state(&mut self, data: &[u8]) -> Result<(), Self::Error>;
    fn write_entries(&mut self, entries: Vec<Entry>) -> Result<(), Self::Error>;
    fn write_records(
        &mut self,
        records: Vec<diwan_storage_archive::Record>,
    ) -> Result<(), Self::Error>;
    fn begin_file(&mut self, path: &str) -> Result<(), Self::Error>;
    fn write_file_data(&mut self, data: &[u8]) -> Result<(), Self::Error>;
}

/// The inputs that the reader of a backup needs besides its stream.
pub(crate) struct ReadOptions<'a> {
    pub(crate) machines: MachineFactory,
    pub(crate) shared_files: SharedFiles<'a>,
    /// Whether uploaded entries will follow the backup.
    pub(crate) will_be_continued: bool,
}

/// A backup that has been read to its end.
pub(crate) struct ReadBackup<S> {
    pub(crate) sink: S,
    pub(crate) head: Head,
    pub(crate) total: Total,
    pub(crate) ends: LogEnds,
    /// The caller must finish this check, which completes `total`.
    pub(crate) attachments: AttachmentCheck,
}

/// Reads only the header of a backup.
///
/// # Errors
///
/// Fails if the input is not a backup, or its start is corrupt.
pub fn read_head(input: impl Read) -> Result<Head, BackupError> {
    read_first_part(&mut PartReader::begin(input)?)
}

fn read_first_part(reader: &mut PartReader<impl Read>) -> Result<Head, BackupError> {
    match reader.read_part()? {
        Part::Head(head) => Ok(head),
        Part::Upload(_) => Err(BackupError::NotBackup),
        _ => Err(BackupError::malformed(
            reader.offset,
            "the first part is not the header",
        )),
    }
}

/// Reads a whole backup into a sink and checks that no log entry is missing.
pub(crate) fn read_backup<S: Sink>(
    input: impl Read,
    options: &ReadOptions<'_>,
    begin: impl FnOnce(&Head) -> Result<S, S::Error>,
) -> Result<ReadBackup<S>, S::Error> {
    let malformed = BackupError::malformed;
    let mut reader = PartReader::begin(input)?;
    let head = read_first_part(&mut reader)?;
    let mut sink = begin(&head)?;

    // Index of the last entry read from the current log, and the index at which that log must end.
    let mut log_progress = None::<(u64, u64)>;
    let mut in_file = false;
    let mut ends = LogEnds::new();
    let mut log_name = String::new();
    let mut attachments = AttachmentCheck::new(
        options.machines,
        head.is_self_contained,
        options.will_be_continued,
    );

    loop {
        let offset = reader.offset;
        let part = reader.read_part()?;

        let ends_log = matches!(
            part,
            Part::Log(_) | Part::File(_) | Part::SharedFile(_) | Part::End(_)
        );
        if ends_log
            && log_progress
                .take()
                .is_some_and(|(read_index, last_index)| read_index != last_index)
        {
            return Err(malformed(offset, "log entries are missing").into());
        }
        attachments.observe(&part).map_err(BackupError::Replay)?;

        // A part is valid only inside the log or file that an earlier part has started.
        match part {
            Part::Aborted(reason) => return Err(BackupError::Aborted(reason).into()),
            Part::Log(log) => {
                if log.after.0 > log.last.0 {
                    return Err(malformed(offset, "a log ends before its snapshot").into());
                }
                in_file = false;
                log_progress = Some((log.after.0, log.last.0));
                sink.begin_log(&log)?;

                let (index, term) = log.last;
                let id = LogId { term, index };
                ends.insert(log.name.clone(), LogEnd { id, command: None });
                log_name = log.name;
            }
            Part::State(data) if log_progress.is_some() => sink.write_state(&data)?,
            Part::Entries(batch) => {
                let Some((read_index, last_index)) = &mut log_progress else {
                    return Err(malformed(offset, "log entries appear outside a log").into());
                };
                for entry in &batch {
                    if entry.id.index != *read_index + 1 || entry.id.index > *last_index {
                        return Err(malformed(offset, "log entries are not consecutive").into());
                    }
                    *read_index += 1;
                }
                ends.extend(batch.last().map(|last| (log_name.clone(), last.into())));
                sink.write_entries(batch)?;
            }
            Part::Ended(records) if log_progress.is_some() => sink.write_records(records)?,
            Part::File(path) => {
                in_file = true;
                sink.begin_file(&path)?;
            }
            Part::Data(data) if in_file => sink.write_file_data(&data)?,
            Part::SharedFile(file) => {
                in_file = false;
                let state = read_shared_file(&file, options.shared_files, &mut sink)?;
                attachments.observe_shared_file(file, state);
            }
            Part::End(total) => {
                reader.expect_end()?;
                return Ok(ReadBackup {
                    sink,
                    head,
                    total,
                    ends,
                    attachments,
                });
            }
            _ => return Err(malformed(offset, "unexpected part").into()),
        }
    }
}

/// Passes the copy of a shared file to `sink`, as if the backup contained it.
fn read_shared_file<S: Sink>(
    file: &SharedFile,
    shared_files: SharedFiles<'_>,
    sink: &mut S,
) -> Result<SharedFileState, S::Error> {
    let store = match shared_files {
        SharedFiles::Unavailable => return Err(BackupError::NoDirectory(file.name.clone()).into()),
        SharedFiles::Verified => return Ok(SharedFileState::Intact),
        SharedFiles::In(store) => store,
    };

    // A missing copy must not leave an empty file.
    let mut has_begun = false;
    file.read(store, |chunk| {
        if !std::mem::replace(&mut has_begun, true) {
            sink.begin_file(&file.path)?;
        }
        sink.write_file_data(&chunk)
    })
}

struct DiscardSink;

impl Sink for DiscardSink {
    type Error = BackupError;

    fn begin_log(&mut self, _: &Log) -> Result<(), BackupError> {
        Ok(())
    }
    fn write_state(&mut self, _: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }
    fn write_entries(&mut self, _: Vec<Entry>) -> Result<(), BackupError> {
        Ok(())
    }
    fn write_records(&mut self, _: Vec<diwan_storage_archive::Record>) -> Result<(), BackupError> {
        Ok(())
    }
    fn begin_file(&mut self, _: &str) -> Result<(), BackupError> {
        Ok(())
    }
    fn write_file_data(&mut self, _: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }
}

impl UploadSink for DiscardSink {
    type Error = BackupError;

    fn append_entries(&mut self, _: &str, _: Vec<Entry>) -> Result<(), BackupError> {
        Ok(())
    }
    fn append_audit_lines(&mut self, _: Vec<String>) -> Result<(), BackupError> {
        Ok(())
    }
}

/// Reads a whole backup and verifies all checksums, and that it has each file that its logs need.
/// [`check_objects`](crate::check_objects) completes the verification.
///
/// # Errors
///
/// Fails if the input is not a backup or is corrupt. The error gives the offset.
pub fn verify_backup(
    input: impl Read,
    machines: MachineFactory,
    shared_files: SharedFiles<'_>,
) -> Result<(Head, Total), BackupError> {
    let (head, total, _) = verify_files(input, machines, shared_files, None)?;
    Ok((head, total))
}

/// Like [`verify_backup`], but also reads the uploads as a restore does. The last value is the time
/// that the restore would [reach](crate::Restored::reached_ms).
///
/// # Errors
///
/// Fails if the restore would fail because of these files.
pub fn verify_until(
    input: impl Read,
    machines: MachineFactory,
    uploads: Uploads<'_>,
) -> Result<(Head, Total, Option<u64>), BackupError> {
    verify_files(
        input,
        machines,
        SharedFiles::In(uploads.store),
        Some(uploads),
    )
}

fn verify_files(
    input: impl Read,
    machines: MachineFactory,
    shared_files: SharedFiles<'_>,
    uploads: Option<Uploads<'_>>,
) -> Result<(Head, Total, Option<u64>), BackupError> {
    let options = ReadOptions {
        machines,
        shared_files,
        will_be_continued: uploads.is_some(),
    };
    let ReadBackup {
        mut sink,
        head,
        mut total,
        ends,
        mut attachments,
    } = read_backup(input, &options, |_| Ok(DiscardSink))?;

    let reached_ms = uploads
        .map(|uploads| {
            continue_backup(
                (&head, &mut total),
                ends,
                &mut attachments,
                uploads,
                &mut sink,
            )
        })
        .transpose()?;
    attachments.finish(&mut total)?;
    if !total.defects.is_empty() {
        return Err(BackupError::Incomplete(total.defects));
    }
    Ok((head, total, reached_ms))
}
