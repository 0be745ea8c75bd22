//! Restores a backup into a new data directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_archive::{Archive, Record, Retention};
use diwan_storage_log::LogTime;
use diwan_storage_log::provider::{Envelope, Kind};
use diwan_storage_objects::Location;
use diwan_storage_raft::{Configuration, Entry as RaftEntry, LogId, Payload, PeerId, SnapshotMeta};
use diwan_storage_runtime::{NewSnapshot, StartError, Stopped, is_half_copied};

use crate::attachments::MachineFactory;
use crate::download_cache::DownloadCache;
use crate::error::BackupError;
use crate::format::{Entry, Head, Log, Total};
use crate::objects::{ObjectCheck, check_objects};
use crate::read::{ReadBackup, ReadOptions, Sink, read_backup};
use crate::roll_forward::{UploadSink, Uploads, continue_backup};
use crate::shared::SharedFiles;

/// The end of the name of a cluster that starts [paused](RestoreOptions::is_paused).
pub const PAUSED_TAG: &str = "-paused";
/// The directory in which a restore leaves the lines of the audit log, for the node to import in
/// the order of the files' names. It is relative to the data directory.
pub const AUDIT_DIRECTORY: &str = "audit/restored";
/// The file with the audit lines of the uploads. It sorts after the numbered files of the backup.
const UPLOADED_AUDIT_FILE: &str = "uploads.jsonl";
/// Maximum number of records queued in an archive between two syncs.
const RECORDS_PER_SYNC_MAX: usize = 4_096;

/// Error from a restore. A node does not start from a partially restored directory, and a new
/// attempt keeps only the [downloads](DownloadCache).
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is unreadable or corrupt.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The target directory is not empty.
    #[error("{0} is not empty and was left unchanged; restore the backup into an empty directory")]
    NotEmpty(PathBuf),
    /// The data directory could not be created or written.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// A file operation failed.
    #[error("{path}: {error}")]
    Io {
        /// Path of the data directory.
        path: PathBuf,
        /// Underlying I/O error.
        error: io::Error,
    },
    /// The node name in the backup is not a valid address.
    #[error("the backup has the invalid node name {0:?}; specify a name with --node IP:PORT")]
    Node(String),
}

/// Options of a restore.
#[derive(Clone, Copy)]
pub struct RestoreOptions<'a> {
    /// Name of the restored node. The default is the name in the backup.
    pub node: Option<&'a PeerId>,
    /// Returns, for a log name, a command to append. That command tells the state machine that its
    /// state is an old copy and that clients may have seen later changes.
    pub last_command: LastCommand,
    /// Returns, for the name of a file that a self-contained backup has instead of an object, the
    /// command after which the state machine uses that file.
    pub file_command: FileCommand,
    /// The location of the objects, if it is not the one that the backup names.
    pub object_store: Option<&'a Location>,
    /// The state machines of the logs that have attachments.
    pub machines: MachineFactory,
    /// Whether to restore a backup that has [defects](Total::defects).
    pub accepts_loss: bool,
    /// The files that a scheduled backup refers to.
    pub shared_files: SharedFiles<'a>,
    /// The uploads that continue a scheduled backup.
    pub uploads: Option<Uploads<'a>>,
    /// Whether the new cluster contacts no other system until an operator resumes it.
    pub is_paused: bool,
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// Name of the restored node.
    pub node: PeerId,
    /// Header of the backup.
    pub head: Head,
    /// Summary of the backup, with the defects that were accepted.
    pub total: Total,
    /// The outcome of the check of the objects, or `None` if its failure was accepted.
    pub objects: Option<ObjectCheck>,
    /// With uploads, the time before which the copy has every acknowledged write, in milliseconds
    /// since the Unix epoch.
    pub reached_ms: Option<u64>,
}

/// Restores a backup into the empty directory `path`.
///
/// The node becomes the only member of a new cluster.
///
/// # Errors
///
/// Fails if the backup is corrupt, its objects are missing or cannot be checked, the directory is not
/// empty or a write fails.
pub fn restore_backup(
    input: impl Read,
    path: &Path,
    options: RestoreOptions<'_>,
) -> Result<Restored, RestoreError> {
    let create_sink = |head: &Head| RestoreSink::begin(path, head, options);
    let read_options = ReadOptions {
        machines: options.machines,
        shared_files: options.shared_files,
        will_be_continued: options.uploads.is_some(),
    };
    let ReadBackup {
        sink: mut restoring,
        head,
        mut total,
        ends,
        mut attachments,
    } = read_backup(input, &read_options, create_sink)?;
    restoring.end_log()?;
    restoring.end_file()?;

    let reached_ms = options
        .uploads
        .map(|uploads| {
            continue_backup(
                (&head, &mut total),
                ends,
                &mut attachments,
                uploads,
                &mut restoring,
            )
        })
        .transpose()?;
    restoring.end_file()?;
    attachments.finish(&mut total)?;

    let objects = match check_objects(&head, &total, options.object_store) {
        Ok(check) => Some(check),
        Err(BackupError::Incomplete(defects)) => {
            total.defects.extend(defects);
            None
        }
        Err(error) if options.accepts_loss => {
            total.defects.push(error.to_string());
            None
        }
        Err(error) => return Err(error.into()),
    };
    if !total.defects.is_empty() && !options.accepts_loss {
        return Err(BackupError::Incomplete(total.defects).into());
    }

    crate::settings::store_settings(path, &head.settings).map_err(restoring.io_error_mapper())?;
    for log in std::mem::take(&mut restoring.logs).values() {
        restoring.append_last_entries(log)?;
    }
    restoring.stopped.finish()?;
    DownloadCache::delete(path);
    Ok(Restored {
        node: restoring.node,
        head,
        total,
        objects,
        reached_ms,
    })
}

type LastCommand = fn(&str) -> Option<Bytes>;
type FileCommand = fn(&str) -> Option<Bytes>;

struct RestoreSink {
    last_command: LastCommand,
    /// It is set only for a self-contained backup.
    file_command: Option<FileCommand>,
    path: PathBuf,
    node: PeerId,
    stopped: Stopped,
    /// The logs that have been read, by name.
    logs: BTreeMap<String, Log>,
    /// The log that is being read.
    log: Option<Log>,
    state: Option<NewSnapshot>,
    archive: Option<Archive>,
    file: Option<File>,
}

impl RestoreSink {
    /// Prepares the data directory at `path` for a restore. It must be missing or empty, or hold an
    /// unfinished earlier copy.
    fn begin(path: &Path, head: &Head, options: RestoreOptions<'_>) -> Result<Self, RestoreError> {
        let node = match options.node {
            Some(node) => node.clone(),
            None => head
                .node
                .parse()
                .map_err(|_| RestoreError::Node(head.node.clone()))?,
        };

        let io_error = |error| RestoreError::Io {
            path: path.to_owned(),
            error,
        };
        match fs::read_dir(path) {
            Ok(mut directory_entries) => {
                // The file system's own entry does not count as content.
                let is_used = directory_entries.any(|entry| {
                    !entry.is_ok_and(|entry| {
                        entry.file_name() == diwan_storage_runtime::OF_FILE_SYSTEM
                    })
                });
                if is_used && !is_half_copied(path) {
                    return Err(RestoreError::NotEmpty(path.to_owned()));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io_error(error)),
        }

        let mut stopped = Stopped::begin(path, &node)?;
        stopped.begin_tagged_cluster(if options.is_paused { PAUSED_TAG } else { "" })?;
        // Remove what an unfinished copy has left outside the logs.
        for leftover in ["archive", "audit", "observe"].map(|name| path.join(name)) {
            if leftover.exists() {
                fs::remove_dir_all(&leftover).map_err(io_error)?;
            }
        }

        Ok(Self {
            last_command: options.last_command,
            file_command: head.is_self_contained.then_some(options.file_command),
            path: path.to_owned(),
            node,
            stopped,
            logs: BTreeMap::new(),
            log: None,
            state: None,
            archive: None,
            file: None,
        })
    }

    fn io_error_mapper(&self) -> impl Fn(io::Error) -> RestoreError + use<> {
        let path = self.path.clone();
        move |error| RestoreError::Io {
            path: path.clone(),
            error,
        }
    }

    fn members(&self) -> Configuration {
        Configuration::of(vec![self.node.clone()])
    }

    /// Finishes the snapshot and the archive of the current log.
    fn end_log(&mut self) -> Result<(), RestoreError> {
        self.end_state()?;
        if let Some(archive) = self.archive.take() {
            archive.settle();
            if archive.status().lost > 0 {
                return Err(self.io_error_mapper()(io::Error::other(
                    "cannot write the archive records",
                )));
            }
        }

        if let Some(log) = self.log.take() {
            self.logs.insert(log.name.clone(), log);
        }
        Ok(())
    }

    /// Appends the commands for a log's included objects, its last command, and a configuration
    /// with this node as the only member.
    fn append_last_entries(&mut self, log: &Log) -> Result<(), RestoreError> {
        // A timestamp of 0 leaves the log time unchanged.
        let stamped = |command: Bytes| Envelope::write(LogTime(0), Kind::Command, &command);
        let objects = log.required_objects.iter().flatten();
        let file_commands = objects.filter_map(|object| self.file_command?(&object.0.file));
        let commands = file_commands
            .chain((self.last_command)(&log.name))
            .map(stamped);
        let members = Payload::Configuration(Arc::new(self.members()));
        let payloads = commands.map(Payload::Data).chain([members]);

        let term = log.term.max(log.last.1);
        let entries = (log.last.0 + 1..)
            .zip(payloads)
            .map(|(index, payload)| RaftEntry {
                id: LogId { term, index },
                payload,
            });
        let entries = entries.collect();
        Ok(self.stopped.append(&log.name, entries)?)
    }

    fn end_state(&mut self) -> Result<(), RestoreError> {
        let finished = self.state.take().map_or(Ok(()), NewSnapshot::finish);
        finished.map_err(self.io_error_mapper())
    }

    fn end_file(&mut self) -> Result<(), RestoreError> {
        let synced = self.file.take().map_or(Ok(()), |file| file.sync_all());
        synced.map_err(self.io_error_mapper())
    }
}

fn to_raft_entries(entries: Vec<Entry>) -> Vec<RaftEntry> {
    let entries = entries.into_iter().map(|entry| RaftEntry {
        id: entry.id,
        payload: entry.command.map_or(Payload::NoOp, Payload::Data),
    });
    entries.collect()
}

impl Sink for RestoreSink {
    type Error = RestoreError;

    fn begin_log(&mut self, log: &Log) -> Result<(), RestoreError> {
        self.end_log()?;

        if log.keeps_entries {
            self.stopped.keep_entries(&log.name)?;
        }

        let after = LogId {
            index: log.after.0,
            term: log.after.1,
        };
        if after.index > 0 {
            let meta = SnapshotMeta {
                last: after,
                configuration: self.members(),
            };
            let state = self.stopped.snapshot(&log.name, meta);
            self.state = Some(state.map_err(self.io_error_mapper())?);
        }

        self.stopped.begin_log(&log.name, log.term, after)?;
        if log.has_archive {
            let path = self.path.join("archive").join(format!("{}.redb", log.name));
            let unlimited = Retention {
                keep_ms: u64::MAX,
                entries_max: u64::MAX,
            };
            self.archive = Some(Archive::new(path, unlimited).map_err(self.io_error_mapper())?);
        }

        self.log = Some(log.clone());
        Ok(())
    }

    fn write_state(&mut self, data: &[u8]) -> Result<(), RestoreError> {
        let written = self
            .state
            .as_mut()
            .map_or(Ok(()), |state| state.write_all(data));
        written.map_err(self.io_error_mapper())
    }

    fn write_entries(&mut self, entries: Vec<Entry>) -> Result<(), RestoreError> {
        self.end_state()?;
        let Some(log) = &self.log else { return Ok(()) };
        Ok(self.stopped.append(&log.name, to_raft_entries(entries))?)
    }

    fn write_records(&mut self, records: Vec<Record>) -> Result<(), RestoreError> {
        let Some(archive) = &self.archive else {
            return Ok(());
        };

        for (number, record) in records.into_iter().enumerate() {
            archive.add(diwan_storage_archive::Entry {
                place: record.place,
                id: record.id,
                ended_ms: record.ended_ms,
                value: Box::new(move || record.value),
            });
            // Wait regularly, because the archive drops records when its queue is full.
            if number % RECORDS_PER_SYNC_MAX == RECORDS_PER_SYNC_MAX - 1 {
                archive.settle();
            }
        }

        archive.settle();
        Ok(())
    }

    fn begin_file(&mut self, path: &str) -> Result<(), RestoreError> {
        self.end_log()?;
        self.end_file()?;

        let path = self.path.join(path);
        let parent = path.parent().unwrap_or(&self.path);
        let file = fs::create_dir_all(parent).and_then(|()| File::create_new(&path));
        self.file = Some(file.map_err(self.io_error_mapper())?);

        // The file's name must also survive a power failure.
        for directory in parent
            .ancestors()
            .take_while(|ancestor| *ancestor != self.path)
        {
            File::open(directory)
                .and_then(|ancestor| ancestor.sync_all())
                .map_err(self.io_error_mapper())?;
        }
        Ok(())
    }

    fn write_file_data(&mut self, data: &[u8]) -> Result<(), RestoreError> {
        let written = self
            .file
            .as_mut()
            .map_or(Ok(()), |file| file.write_all(data));
        written.map_err(self.io_error_mapper())
    }
}

impl UploadSink for RestoreSink {
    type Error = RestoreError;

    fn append_entries(&mut self, name: &str, entries: Vec<Entry>) -> Result<(), RestoreError> {
        let Some((log, last)) = self.logs.get_mut(name).zip(entries.last()) else {
            return Ok(());
        };
        log.last = (last.id.index, last.id.term);

        // A node's term must be at least that of its last entry.
        if last.id.term > log.term {
            log.term = last.id.term;
            self.stopped.begin_log(name, log.term, LogId::default())?;
        }
        Ok(self.stopped.append(name, to_raft_entries(entries))?)
    }

    fn append_audit_lines(&mut self, lines: Vec<String>) -> Result<(), RestoreError> {
        if self.file.is_none() && !lines.is_empty() {
            self.begin_file(&format!("{AUDIT_DIRECTORY}/{UPLOADED_AUDIT_FILE}"))?;
        }
        let content = String::from_iter(lines.iter().flat_map(|line| [line, "\n"]));
        self.write_file_data(content.as_bytes())
    }
}
