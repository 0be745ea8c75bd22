//! Reads a backup in stream order: the header, each log with its parts, the files and the summary.

use std::io::Read;

use crate::attachments::{AttachmentCheck, MachineFactory};
use crate::format::{BackupError, Entry, Head, Log, Part, Reader, Total};

/// Consumer of the content of a backup.
pub(crate) trait Sink {
    type Error: From<BackupError>;

    fn log(&mut self, log: &Log) -> Result<(), Self::Error>;
    fn state(&mut self, data: &[u8]) -> Result<(), Self::Error>;
    fn entries(&mut self, entries: Vec<Entry>) -> Result<(), Self::Error>;
    fn ended(&mut self, records: Vec<diwan_archive::Record>) -> Result<(), Self::Error>;
    fn file(&mut self, path: &str) -> Result<(), Self::Error>;
    fn data(&mut self, data: &[u8]) -> Result<(), Self::Error>;
}

/// Reads a whole backup into a sink and checks that no log entry is missing. Returns the sink, the
/// header and the summary.
pub(crate) fn read<S: Sink>(
    input: impl Read,
    machines: MachineFactory,
    begin: impl FnOnce(&Head) -> Result<S, S::Error>,
) -> Result<(S, Head, Total), S::Error> {
    let mut reader = Reader::begin(input)?;
    let wrong = |at: u64, what: &str| BackupError::Malformed {
        at,
        what: what.to_owned(),
    };
    let Part::Head(head) = reader.part()? else {
        return Err(wrong(reader.at, "the first part is not the header").into());
    };
    let mut sink = begin(&head)?;
    // Index of the last entry read from the current log, and the index at which that log must end.
    let mut entries = None::<(u64, u64)>;
    let mut in_file = false;
    let mut attachments = AttachmentCheck::new(machines, head.is_self_contained);
    loop {
        let at = reader.at;
        let part = reader.part()?;
        let ends_log = matches!(part, Part::Log(_) | Part::File(_) | Part::End(_));
        if ends_log && entries.take().is_some_and(|(read, last)| read != last) {
            return Err(wrong(at, "log entries are missing").into());
        }
        attachments
            .observe(&part)
            .map_err(|error| wrong(at, &format!("a log cannot be replayed: {error}")))?;
        match part {
            Part::Aborted(reason) => return Err(BackupError::Aborted(reason).into()),
            Part::Log(log) => {
                if log.after.0 > log.last.0 {
                    return Err(wrong(at, "a log ends before its snapshot").into());
                }
                in_file = false;
                entries = Some((log.after.0, log.last.0));
                sink.log(&log)?;
            }
            Part::State(data) if entries.is_some() => sink.state(&data)?,
            Part::Entries(all) => {
                let Some((read, last)) = &mut entries else {
                    return Err(wrong(at, "log entries appear outside a log").into());
                };
                for entry in &all {
                    if entry.id.index != *read + 1 || entry.id.index > *last {
                        return Err(wrong(at, "log entries are not consecutive").into());
                    }
                    *read += 1;
                }
                sink.entries(all)?;
            }
            Part::Ended(records) if entries.is_some() => sink.ended(records)?,
            Part::File(path) => {
                in_file = true;
                sink.file(&path)?;
            }
            Part::Data(data) if in_file => sink.data(&data)?,
            Part::End(mut total) => {
                total.defects = attachments.defects();
                total.objects = attachments.objects;
                reader.end()?;
                return Ok((sink, head, total));
            }
            _ => return Err(wrong(at, "unexpected part").into()),
        }
    }
}

struct Nowhere;

impl Sink for Nowhere {
    type Error = BackupError;

    fn log(&mut self, _: &Log) -> Result<(), BackupError> {
        Ok(())
    }
    fn state(&mut self, _: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }
    fn entries(&mut self, _: Vec<Entry>) -> Result<(), BackupError> {
        Ok(())
    }
    fn ended(&mut self, _: Vec<diwan_archive::Record>) -> Result<(), BackupError> {
        Ok(())
    }
    fn file(&mut self, _: &str) -> Result<(), BackupError> {
        Ok(())
    }
    fn data(&mut self, _: &[u8]) -> Result<(), BackupError> {
        Ok(())
    }
}

/// Reads a whole backup and verifies all checksums, and that it has each file that its logs need.
/// [`check_objects`](crate::check_objects) completes the verification.
///
/// # Errors
///
/// Fails if the input is not a backup or is corrupt. The error gives the offset.
pub fn verify(input: impl Read, machines: MachineFactory) -> Result<(Head, Total), BackupError> {
    let (_, head, total) = read(input, machines, |_| Ok(Nowhere))?;
    if !total.defects.is_empty() {
        return Err(BackupError::Incomplete(total.defects));
    }
    Ok((head, total))
}
