//! Reads a backup in stream order: the header, each log with its parts, the files and the summary.

use std::io::Read;

use crate::attachments::{AttachmentCheck, MachineFactory};
use crate::format::{BackupError, Entry, Head, Log, Part, PartReader, Total};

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

/// Reads a whole backup into a sink and checks that no log entry is missing. Returns the sink, the
/// header and the summary.
pub(crate) fn read_backup<S: Sink>(
    input: impl Read,
    machines: MachineFactory,
    begin: impl FnOnce(&Head) -> Result<S, S::Error>,
) -> Result<(S, Head, Total), S::Error> {
    let mut reader = PartReader::begin(input)?;
    let malformed = |offset: u64, description: &str| BackupError::Malformed {
        at: offset,
        what: description.to_owned(),
    };

    let Part::Head(head) = reader.read_part()? else {
        return Err(malformed(reader.offset, "the first part is not the header").into());
    };
    let mut sink = begin(&head)?;

    // Index of the last entry read from the current log, and the index at which that log must end.
    let mut log_progress = None::<(u64, u64)>;
    let mut in_file = false;
    let mut attachments = AttachmentCheck::new(machines, head.is_self_contained);

    loop {
        let offset = reader.offset;
        let part = reader.read_part()?;

        let ends_log = matches!(part, Part::Log(_) | Part::File(_) | Part::End(_));
        if ends_log
            && log_progress
                .take()
                .is_some_and(|(read_index, last_index)| read_index != last_index)
        {
            return Err(malformed(offset, "log entries are missing").into());
        }
        attachments
            .observe(&part)
            .map_err(|error| malformed(offset, &format!("a log cannot be replayed: {error}")))?;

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
                sink.write_entries(batch)?;
            }
            Part::Ended(records) if log_progress.is_some() => sink.write_records(records)?,
            Part::File(path) => {
                in_file = true;
                sink.begin_file(&path)?;
            }
            Part::Data(data) if in_file => sink.write_file_data(&data)?,
            Part::End(mut total) => {
                total.defects = attachments.defects();
                total.objects = attachments.objects;
                reader.expect_end()?;
                return Ok((sink, head, total));
            }
            _ => return Err(malformed(offset, "unexpected part").into()),
        }
    }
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

/// Reads a whole backup and verifies all checksums, and that it has each file that its logs need.
/// [`check_objects`](crate::check_objects) completes the verification.
///
/// # Errors
///
/// Fails if the input is not a backup or is corrupt. The error gives the offset.
pub fn verify_backup(
    input: impl Read,
    machines: MachineFactory,
) -> Result<(Head, Total), BackupError> {
    let (_, head, total) = read_backup(input, machines, |_| Ok(DiscardSink))?;
    if !total.defects.is_empty() {
        return Err(BackupError::Incomplete(total.defects));
    }
    Ok((head, total))
}
