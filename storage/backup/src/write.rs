//! Writes a backup of a running node.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use diwan_storage_archive::{Archive, ArchiveError, Record};
use diwan_storage_log::RequiredObject;
use diwan_storage_objects::Location;
use diwan_storage_runtime::{
    AttachmentChecksum, CopyError, LogCopy, NodeClock, NodeHandle, attachment_directory,
};

use crate::format::{Entry, Head, Log, PART_BYTES, Part, Total};
use crate::framing::{PartWriter, VERSION_1, VERSION_2};
use crate::objects::{ListedObject, ObjectStoreError, open_tier};
use crate::shared::SharedFile;
use crate::upload::Mark;

/// Maximum time to wait for a group to elect a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for the repair of a snapshot or an archive.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Data to include in a backup.
pub struct Source {
    /// Header of the backup.
    pub head: Head,
    /// Node to back up.
    pub node: NodeHandle,
    /// The clock that dates the [origin](Head::origin) of a scheduled backup.
    pub clock: NodeClock,
    /// Names of the logs.
    pub logs: Vec<String>,
    /// Archive of each log that has one, by log name.
    pub archives: Vec<(String, Archive)>,
    /// Additional append-only files: the path relative to the data directory, and the path to read.
    pub files: Vec<(String, PathBuf)>,
}

/// The receiver of the attachments that a backup refers to instead of including them.
pub struct Sharing<'a> {
    /// The [identifier](crate::Keys::id) of the key with which the copies are encrypted.
    pub key_id: Option<&'a str>,
    /// Makes sure that an intact copy of the file exists before the backup is published.
    pub share: &'a mut dyn FnMut(SharedFile, File) -> io::Result<()>,
}

/// Error that aborts a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(
        "an archive was damaged and lacks records. Back up another member, or accept their loss \
         by deleting {0}"
    )]
    ArchiveIncomplete(PathBuf),
    #[error("cannot include an object of the queue: {0}")]
    ObjectStore(#[from] ObjectStoreError),
    #[error("the object {0} is corrupt")]
    CorruptObject(Location),
    #[error("the queue has segments in object storage, but mq.tier is not set")]
    NoObjectStore,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes a backup that contains every write acknowledged before the call, or the node's
/// [local state](Head::is_local_state). Blocks, so it needs a dedicated thread.
///
/// # Errors
///
/// Fails if a log has no leader, a damaged file cannot be repaired, or the disk or `out` fails. The
/// output then lacks its last part and is rejected as a backup.
pub fn write(source: &Source, sharing: Option<Sharing<'_>>, out: impl Write) -> io::Result<Total> {
    write_backup(source, sharing, out).map_err(|error| match error {
        WriteError::Io(error) => error,
        other => io::Error::other(other),
    })
}

fn write_backup(
    source: &Source,
    sharing: Option<Sharing<'_>>,
    out: impl Write,
) -> Result<Total, WriteError> {
    for log in &source.logs {
        source.node.prepare_copy(log, REPAIR_TIMEOUT)?;
    }
    for (_, archive) in &source.archives {
        wait_for_intact_archive(archive)?;
    }

    // Capture all logs first, so that they reflect nearly the same moment however long the writing
    // takes.
    let (logs, mark) = capture_logs(source)?;
    let mut head = source.head.clone();
    if let Some(origin) = &mut head.origin {
        origin.mark = mark;
    }

    let version = if sharing.is_some() {
        VERSION_2
    } else {
        VERSION_1
    };
    let mut writer = PartWriter::begin(out, version)?;
    writer.write_part(&Part::Head(head))?;
    let content_result = write_content(&mut writer, source, sharing, logs);

    let last_part = match &content_result {
        Ok(total) => Part::End(total.clone()),
        Err(error) => Part::Aborted(error.to_string()),
    };
    let finished = writer.write_part(&last_part).and_then(|()| writer.finish());

    // If both steps failed, the error from writing the content is the one to report.
    let total = content_result?;
    finished?;
    Ok(total)
}

fn capture_logs(source: &Source) -> Result<(Vec<LogCopy>, Mark), CopyError> {
    let started_ms = source.clock.now_ms();
    let mut logs = Vec::new();
    for log in &source.logs {
        logs.extend(if source.head.is_local_state {
            source.node.copy_local_log(log, LEADER_TIMEOUT)?
        } else {
            source.node.copy_log(log, LEADER_TIMEOUT)?
        });
    }

    let indexes = logs.iter().map(|log| (log.group.clone(), log.last.index));
    let mark = Mark {
        started_ms,
        ended_ms: source.clock.now_ms(),
        indexes: indexes.collect(),
    };
    Ok((logs, mark))
}

fn wait_for_intact_archive(archive: &Archive) -> Result<(), WriteError> {
    archive.verify()?;

    let started = Instant::now();
    while let Some(file) = archive.damaged_file() {
        if started.elapsed() > REPAIR_TIMEOUT {
            return Err(WriteError::ArchiveIncomplete(file));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Writes the body of a backup: each log with its archive, then the logs' attachments, and then the
/// other files.
fn write_content(
    writer: &mut PartWriter<impl Write>,
    source: &Source,
    mut sharing: Option<Sharing<'_>>,
    logs: Vec<LogCopy>,
) -> Result<Total, WriteError> {
    let mut total = Total::default();
    // A log with attachments stays captured until they are written, which keeps them from being
    // deleted.
    let mut logs_with_attachments = Vec::new();
    for mut log in logs {
        let archive = source.archives.iter().find(|(name, _)| *name == log.group);
        write_log(
            writer,
            &source.head,
            &mut log,
            archive.is_some(),
            &mut total,
        )?;
        if let Some((_, archive)) = archive {
            write_archive_records(writer, &log, archive, &mut total)?;
        }
        logs_with_attachments.extend(log.keeps_entries.then_some(log));
    }

    for log in logs_with_attachments {
        let directory = attachment_directory(&log.group);
        let mut written_attachments = BTreeSet::new();
        for name in log.attachment_names()? {
            let Some(file) = log.open_attachment(&source.node, &name)? else {
                continue;
            };

            if let Some(sharing) = &mut sharing {
                let shared = SharedFile::describe(&log.group, &name, &file, sharing.key_id)?;
                total.bytes += shared.bytes;
                (sharing.share)(shared.clone(), file)?;
                writer.write_part(&Part::SharedFile(shared))?;
            } else {
                total.bytes += write_file(writer, format!("{directory}/{name}"), file)?;
            }
            written_attachments.insert(name);
        }

        // A self-contained backup also includes the attachments that have moved to the object
        // store.
        if source.head.is_self_contained {
            let objects = log.required_objects.iter();
            let objects: Vec<_> = objects
                .filter(|object| !written_attachments.contains(&object.file))
                .collect();
            total.bytes += write_objects(writer, &source.head, &log.group, &objects)?;
        }
    }

    for (name, path) in &source.files {
        let file = match File::open(path) {
            // Retention has deleted the file in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        total.bytes += write_file(writer, name.clone(), file)?;
        total.files += u64::from(!name.starts_with(crate::AUDIT_DIRECTORY));
    }

    Ok(total)
}

/// Downloads objects and writes them as the attachments that they replace. Returns their size.
fn write_objects(
    writer: &mut PartWriter<impl Write>,
    head: &Head,
    log: &str,
    objects: &[&RequiredObject],
) -> Result<u64, WriteError> {
    if objects.is_empty() {
        return Ok(0);
    }

    let url = head
        .object_store
        .as_ref()
        .ok_or(WriteError::NoObjectStore)?;
    let location: Location = url.parse().map_err(ObjectStoreError::Url)?;
    let bucket = open_tier(location.join(log)).map_err(ObjectStoreError::Io)?;

    let mut bytes = 0;
    for object in objects {
        let mut download = bucket
            .download(&object.name)
            .map_err(ObjectStoreError::Io)?;
        let mut checksum = AttachmentChecksum::default();

        writer.write_part(&Part::File(format!(
            "{}/{}",
            attachment_directory(log),
            object.file
        )))?;
        bytes += for_each_chunk(&mut download, |data| {
            checksum.update(&data);
            writer.write_part(&Part::Data(data.into()))
        })?;

        if !checksum.is_intact() {
            return Err(WriteError::CorruptObject(
                bucket.location().join(&object.name),
            ));
        }
    }
    Ok(bytes)
}

/// Writes a file, and returns its size.
fn write_file(
    writer: &mut PartWriter<impl Write>,
    name: String,
    mut file: File,
) -> io::Result<u64> {
    writer.write_part(&Part::File(name))?;
    for_each_chunk(&mut file, |data| {
        writer.write_part(&Part::Data(data.into()))
    })
}

/// Reads `input` to the end and passes it to `on_chunk` in chunks. Returns the total number of
/// bytes.
fn for_each_chunk(
    input: &mut dyn Read,
    mut on_chunk: impl FnMut(Vec<u8>) -> io::Result<()>,
) -> io::Result<u64> {
    let mut bytes = 0;
    loop {
        let mut chunk = Vec::with_capacity(PART_BYTES);
        input.take(PART_BYTES as u64).read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(bytes);
        }

        bytes += chunk.len() as u64;
        on_chunk(chunk)?;
    }
}

/// Writes one log: its description, its snapshot, and the entries after that snapshot.
fn write_log(
    writer: &mut PartWriter<impl Write>,
    head: &Head,
    log: &mut LogCopy,
    has_archive: bool,
    total: &mut Total,
) -> Result<(), WriteError> {
    // A fenced node may not have applied its last entries, so the reader must derive both lists.
    let has_lists = !head.is_local_state;
    let objects = log.required_objects.iter().cloned().map(ListedObject);
    writer.write_part(&Part::Log(Log {
        name: log.group.clone(),
        keeps_entries: log.keeps_entries,
        term: log.term,
        after: (log.after.index, log.after.term),
        last: (log.last.index, log.last.term),
        has_archive,
        required_files: has_lists.then(|| log.required_files.iter().cloned().collect()),
        required_objects: has_lists.then(|| objects.collect()),
    }))?;

    if let Some(mut state) = log.state.take() {
        total.bytes += for_each_chunk(&mut *state, |data| {
            writer.write_part(&Part::State(data.into()))
        })?;
    }

    let mut next_index = log.after.index + 1;
    while next_index <= log.last.index {
        let entries = log.entries(next_index, PART_BYTES as u64)?;
        let entries = Vec::from_iter(entries.into_iter().map(Entry::from));

        next_index += entries.len() as u64;
        total.entries += entries.len() as u64;
        let commands = entries.iter().filter_map(|entry| entry.command.as_ref());
        total.bytes += commands.map(|command| command.len() as u64).sum::<u64>();
        writer.write_part(&Part::Entries(entries))?;
    }

    total.logs.push((log.group.clone(), log.last.index));
    Ok(())
}

fn write_archive_records(
    writer: &mut PartWriter<impl Write>,
    log: &LogCopy,
    archive: &Archive,
    total: &mut Total,
) -> Result<(), WriteError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut flush = |batch: &mut Vec<Record>| {
        if batch.is_empty() {
            Ok(())
        } else {
            writer.write_part(&Part::Ended(std::mem::take(batch)))
        }
    };

    archive.read_through(log.last.index, |record| {
        bytes += record.value.len();
        total.ended += 1;
        total.bytes += record.value.len() as u64;
        batch.push(record);
        if bytes >= PART_BYTES {
            bytes = 0;
            flush(&mut batch)?;
        }
        Ok::<(), WriteError>(())
    })?;

    if let Some(file) = archive.damaged_file() {
        return Err(WriteError::ArchiveIncomplete(file));
    }
    Ok(flush(&mut batch)?)
}
