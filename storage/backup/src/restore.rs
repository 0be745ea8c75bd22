//! Makes a data directory of a backup.

use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use diwan_archive::{Archive, Record, Retention};
use diwan_log::LogTime;
use diwan_log::provider::{Envelope, Kind};
use diwan_raft::{Configuration, Entry as RaftEntry, LogId, Payload, PeerId, SnapshotMeta};
use diwan_runtime::{NewSnapshot, StartError, Stopped, is_half_copied};

use crate::format::{BackupError, Entry, Head, Log, Total};
use crate::read::{Sink, read};

/// What an archive is given at once.
const ENDED_MAX: usize = 4_096;

/// Why nothing was restored. No node starts with a directory that is half restored; the next try begins anew.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// There is something already.
    #[error(
        "{0} is not empty: a backup is restored into an empty directory, and nothing was touched there"
    )]
    NotEmpty(PathBuf),
    /// The directory.
    #[error(transparent)]
    Directory(#[from] StartError),
    /// The disk.
    #[error("{path}: {error}")]
    Io {
        /// Where.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// A node's name that is none.
    #[error("the backup is of node {0:?}, which is no name: give the new one (--node IP:PORT)")]
    Node(String),
}

/// Makes a node's data directory of a backup, in an empty directory. The node, which has the name of the one that was backed up if no
/// other is given, is the only member of a new cluster. `last_command` says, by a log's name, what tells its state that it is an old copy:
/// the world has seen what came after it.
/// # Errors
/// The backup is damaged, the directory is not empty, or the disk fails.
pub fn restore(
    input: impl Read,
    path: &Path,
    node: Option<&PeerId>,
    last_command: LastCommand,
) -> Result<(PeerId, Head, Total), RestoreError> {
    let began = |head: &Head| Restoring::begin(path, node, head, last_command);
    let (mut restoring, head, total) = read(input, began)?;
    restoring.end_log()?;
    restoring.end_file()?;
    restoring.stopped.finish()?;
    Ok((restoring.node, head, total))
}

type LastCommand = fn(&str) -> Option<Bytes>;

struct Restoring {
    last_command: LastCommand,
    path: PathBuf,
    node: PeerId,
    stopped: Stopped,
    log: Option<Log>,
    state: Option<NewSnapshot>,
    archive: Option<Archive>,
    file: Option<File>,
}

impl Restoring {
    fn begin(
        path: &Path,
        node: Option<&PeerId>,
        head: &Head,
        last_command: LastCommand,
    ) -> Result<Self, RestoreError> {
        let node = match node {
            Some(node) => node.clone(),
            None => {
                let named = head.node.parse();
                named.map_err(|_| RestoreError::Node(head.node.clone()))?
            }
        };
        let at = |error| RestoreError::Io {
            path: path.to_owned(),
            error,
        };
        match fs::read_dir(path) {
            Ok(mut inside) => {
                let is_used = inside.any(|one| {
                    !one.is_ok_and(|one| one.file_name() == diwan_runtime::OF_FILE_SYSTEM)
                });
                if is_used && !is_half_copied(path) {
                    return Err(RestoreError::NotEmpty(path.to_owned()));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(at(error)),
        }
        let mut stopped = Stopped::begin(path, &node)?;
        stopped.begin_cluster()?;
        for half in ["archive", "observe"].map(|name| path.join(name)) {
            if half.exists() {
                fs::remove_dir_all(&half).map_err(at)?;
            }
        }
        Ok(Self {
            last_command,
            path: path.to_owned(),
            node,
            stopped,
            log: None,
            state: None,
            archive: None,
            file: None,
        })
    }

    fn io(&self) -> impl Fn(io::Error) -> RestoreError + use<> {
        let path = self.path.clone();
        move |error| RestoreError::Io {
            path: path.clone(),
            error,
        }
    }

    fn members(&self) -> Configuration {
        Configuration::of(vec![self.node.clone()])
    }

    /// The last entry says who the member is.
    fn end_log(&mut self) -> Result<(), RestoreError> {
        self.end_state()?;
        if let Some(archive) = self.archive.take() {
            archive.settle();
            if archive.status().lost > 0 {
                return Err(self.io()(io::Error::other(
                    "what has ended could not be written",
                )));
            }
        }
        let Some(log) = self.log.take() else {
            return Ok(());
        };
        // Without a time: the log's stays as it is.
        let stamped = |command: Bytes| Envelope::write(LogTime(0), Kind::Command, &command);
        let command = (self.last_command)(&log.name).map(stamped);
        let members = Payload::Configuration(Arc::new(self.members()));
        let payloads = command.map(Payload::Data).into_iter().chain([members]);
        let term = log.term.max(log.last.1);
        let entries = (log.last.0 + 1..)
            .zip(payloads)
            .map(|(index, payload)| RaftEntry {
                id: LogId { term, index },
                payload,
            });
        Ok(self.stopped.append(&log.name, entries.collect())?)
    }

    fn end_state(&mut self) -> Result<(), RestoreError> {
        let finished = self.state.take().map_or(Ok(()), NewSnapshot::finish);
        finished.map_err(self.io())
    }

    fn end_file(&mut self) -> Result<(), RestoreError> {
        let synced = self.file.take().map_or(Ok(()), |file| file.sync_all());
        synced.map_err(self.io())
    }
}

impl Sink for Restoring {
    type Error = RestoreError;

    fn log(&mut self, log: &Log) -> Result<(), RestoreError> {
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
            self.state = Some(state.map_err(self.io())?);
        }
        self.stopped.begin_log(&log.name, log.term, after)?;
        if log.has_archive {
            let path = self.path.join("archive").join(format!("{}.redb", log.name));
            let all = Retention {
                keep_ms: u64::MAX,
                entries_max: u64::MAX,
            };
            self.archive = Some(Archive::new(path, all).map_err(self.io())?);
        }
        self.log = Some(log.clone());
        Ok(())
    }

    fn state(&mut self, data: &[u8]) -> Result<(), RestoreError> {
        let written = self
            .state
            .as_mut()
            .map_or(Ok(()), |state| state.write_all(data));
        written.map_err(self.io())
    }

    fn entries(&mut self, entries: Vec<Entry>) -> Result<(), RestoreError> {
        self.end_state()?;
        let Some(log) = &self.log else { return Ok(()) };
        let entries = entries.into_iter().map(|entry| RaftEntry {
            id: entry.id,
            payload: entry.command.map_or(Payload::NoOp, Payload::Data),
        });
        Ok(self.stopped.append(&log.name, entries.collect())?)
    }

    fn ended(&mut self, records: Vec<Record>) -> Result<(), RestoreError> {
        let Some(archive) = &self.archive else {
            return Ok(());
        };
        for (number, record) in records.into_iter().enumerate() {
            archive.add(diwan_archive::Entry {
                place: record.place,
                id: record.id,
                ended_ms: record.ended_ms,
                value: Box::new(move || record.value),
            });
            // More than it can hold back would be lost.
            if number % ENDED_MAX == ENDED_MAX - 1 {
                archive.settle();
            }
        }
        archive.settle();
        Ok(())
    }

    fn file(&mut self, path: &str) -> Result<(), RestoreError> {
        self.end_log()?;
        self.end_file()?;
        let path = self.path.join(path);
        let folder = path.parent().unwrap_or(&self.path);
        let file = fs::create_dir_all(folder).and_then(|()| File::create_new(&path));
        self.file = Some(file.map_err(self.io())?);
        Ok(())
    }

    fn data(&mut self, data: &[u8]) -> Result<(), RestoreError> {
        let written = self
            .file
            .as_mut()
            .map_or(Ok(()), |file| file.write_all(data));
        written.map_err(self.io())
    }
}
