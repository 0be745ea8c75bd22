//! Offline access to the logs of a stopped node, for copying, restoring and renaming.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use diwan_storage_raft::{
    Configuration, Entry, HardState, LogId, PeerId, SnapshotMeta, Start, Write,
};
use diwan_storage_replica::companion_group_id;
use diwan_storage_replica::store::{self, StoreError};
use diwan_storage_wal::{Batch, GroupId, OsDirectory, Reader, RecoveredGroup, Wal};

use crate::directory::{DataDirectory, DirectoryError};
use crate::error::StartError;
use crate::snapshot::{self, DATA_FILE, SnapshotSource};
use crate::start::{group_directory_name, group_id, random};

/// The locked data directory of a stopped node. No node can start from it while this value exists.
pub struct Stopped {
    directory: DataDirectory,
    logs: RecoveredWal,
    /// Write-ahead log of the groups that retain their entries, if any.
    entries: Option<RecoveredWal>,
}

/// A write-ahead log and the group states recovered from it.
struct RecoveredWal {
    wal: Wal<OsDirectory>,
    groups: BTreeMap<GroupId, RecoveredGroup>,
}

impl RecoveredWal {
    fn open(path: PathBuf) -> Result<Self, StartError> {
        let files = OsDirectory::open(path).map_err(|error| StartError::Io {
            what: "cannot open the write-ahead log directory".to_owned(),
            error,
        })?;

        let options = diwan_storage_wal::Options {
            salt: random(),
            ..diwan_storage_wal::Options::default()
        };
        let (wal, recovery) = Wal::open(files, options)?;
        Ok(Self {
            wal,
            groups: recovery.groups,
        })
    }
}

/// The log of one group in a stopped node's data directory.
pub struct StoppedLog {
    name: String,
    id: GroupId,
    start: Start,
    reader: Reader<<OsDirectory as diwan_storage_wal::Directory>::File>,
    directory: PathBuf,
}

/// Writer for a snapshot in a stopped node's directory. The snapshot takes effect when `finish` is
/// called.
pub struct NewSnapshot {
    file: snapshot::DataFile,
    meta: SnapshotMeta,
    directory: PathBuf,
}

impl Stopped {
    /// Opens and locks the data directory of an existing node.
    ///
    /// # Errors
    ///
    /// Fails if `path` is not a data directory, is in use or is corrupt.
    pub fn open(path: &Path) -> Result<Self, StartError> {
        let node = DataDirectory::node_of(path)?;
        Self::from_directory(DataDirectory::lock(path, &node)?)
    }

    /// Opens or creates a directory that will receive logs for `node`, deleting the remains of an
    /// earlier attempt. No node can start from it until [`Stopped::finish`] is called.
    ///
    /// # Errors
    ///
    /// Fails if the directory already has logs, belongs to another node or is in use.
    pub fn begin(path: &Path, node: &PeerId) -> Result<Self, StartError> {
        // An unfinished copy may have been made for another node. Lock it under that name, and
        // rename it below.
        let owner = crate::node_of(path);
        let is_new = owner.is_none();
        let previous_owner = owner.filter(|_| crate::is_half_copied(path));
        let name = previous_owner.unwrap_or_else(|| node.to_string());

        let mut directory = DataDirectory::lock_allowing_incomplete_copy(path, &name)?;
        if is_new {
            // Mark the copy first, because creating the log's files may fail on a full disk.
            directory.mark_copy_started()?;
        }

        let wal = path.join("wal");
        let groups = path.join("groups");
        if directory.is_half_copied() {
            directory.rename(&node.to_string())?;
            let clear = || {
                let entries = path.join("entries");
                for leftover in [&wal, &groups, &entries]
                    .into_iter()
                    .filter(|leftover| leftover.exists())
                {
                    fs::remove_dir_all(leftover)?;
                }
                fs::create_dir(&wal)
            };
            clear().map_err(|error| StartError::Io {
                what: path.display().to_string(),
                error,
            })?;
        }

        let mut stopped = Self::from_directory(directory)?;
        if !stopped.logs.groups.is_empty() || groups.exists() {
            return Err(DirectoryError::HasLogs(path.to_owned()).into());
        }

        stopped.directory.mark_copy_started()?;
        Ok(stopped)
    }

    /// Opens a directory that contains an unfinished copy.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`Stopped::open`].
    pub fn half_copied(path: &Path, node: &PeerId) -> Result<Self, StartError> {
        Self::from_directory(DataDirectory::lock_allowing_incomplete_copy(
            path,
            &node.to_string(),
        )?)
    }

    fn from_directory(directory: DataDirectory) -> Result<Self, StartError> {
        let entries = if directory.has_entries_log() {
            Some(RecoveredWal::open(directory.entries_directory()?)?)
        } else {
            None
        };
        Ok(Self {
            logs: RecoveredWal::open(directory.path().join("wal"))?,
            entries,
            directory,
        })
    }

    /// Directs this group's writes to the write-ahead log for groups that retain their entries.
    ///
    /// # Errors
    ///
    /// Fails if that log cannot be opened.
    pub fn keep_entries(&mut self, group: &str) -> Result<(), StartError> {
        let entries = match &mut self.entries {
            Some(entries) => entries,
            none => none.insert(RecoveredWal::open(self.directory.entries_directory()?)?),
        };
        entries.groups.entry(group_id(group)).or_default();
        Ok(())
    }

    /// Returns the write-ahead log that stores a group.
    fn wal_of(&self, id: GroupId) -> &RecoveredWal {
        let entries = self
            .entries
            .as_ref()
            .filter(|entries| entries.groups.contains_key(&id));
        entries.unwrap_or(&self.logs)
    }

    /// Returns whether the directory belongs to `peer`.
    pub fn is(&self, peer: &PeerId) -> bool {
        self.directory.node().parse().as_ref() == Ok(peer)
    }

    /// Returns whether the directory has logs of any group outside `groups`.
    pub fn has_others(&self, groups: &[String]) -> bool {
        let listed: Vec<GroupId> = groups.iter().map(|group| group_id(group)).collect();
        let is_listed =
            |id: &GroupId| listed.contains(id) || listed.contains(&companion_group_id(*id));
        !self.logs.groups.keys().all(is_listed)
    }

    /// Returns a group's log as it was when the directory was opened.
    ///
    /// # Errors
    ///
    /// Fails if the log or its snapshot is corrupt.
    pub fn log(&self, group: &str) -> Result<StoppedLog, StartError> {
        let directory = self.group_directory(group);
        let id = group_id(group);
        let entries = self.entries.as_ref();
        let keeps_entries = entries.is_some_and(|entries| entries.groups.contains_key(&id));
        let newest = snapshot::recover_snapshots(&directory, keeps_entries)?.pop();

        let logs = self.wal_of(id);
        let reader = logs.wal.reader();
        let start = store::build_start_state(&reader, id, &logs.groups, newest);
        Ok(StoppedLog {
            name: group.to_owned(),
            id,
            start: start.map_err(|error| group_error(group, error))?,
            reader,
            directory,
        })
    }

    /// Starts writing a snapshot for a group.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot file cannot be created.
    pub fn snapshot(&self, group: &str, meta: SnapshotMeta) -> io::Result<NewSnapshot> {
        let directory = self.group_directory(group);
        let temporary = snapshot::create_temporary_directory(
            &directory,
            meta.last.index,
            SnapshotSource::Taken,
        )?;
        Ok(NewSnapshot {
            file: snapshot::DataFile::create(&temporary)?,
            meta,
            directory,
        })
    }

    /// Initializes a group's log in `term`, starting after the entry `after` that its snapshot
    /// covers.
    ///
    /// # Errors
    ///
    /// Fails if the write-ahead log cannot be written.
    pub fn begin_log(&mut self, group: &str, term: u64, after: LogId) -> Result<(), StartError> {
        self.write_to_wal(
            group,
            &Write {
                hard_state: Some(HardState {
                    term,
                    ..HardState::default()
                }),
                reset: (after.index > 0).then_some(after),
                ..Write::default()
            },
        )
    }

    /// Appends entries to a group's log.
    ///
    /// # Errors
    ///
    /// Fails if the entries would leave a gap or cannot be written.
    pub fn append(&mut self, group: &str, entries: Vec<Entry>) -> Result<(), StartError> {
        self.write_to_wal(
            group,
            &Write {
                append: entries,
                ..Write::default()
            },
        )
    }

    fn write_to_wal(&mut self, group: &str, write: &Write) -> Result<(), StartError> {
        let mut batch = Batch::new();
        let id = group_id(group);
        store::add_to_batch(&mut batch, id, write);
        let entries = self
            .entries
            .as_mut()
            .filter(|entries| entries.groups.contains_key(&id));
        entries.unwrap_or(&mut self.logs).wal.write(&mut batch)?;
        Ok(())
    }

    /// Syncs all writes to disk.
    ///
    /// # Errors
    ///
    /// Fails if the sync fails.
    pub fn synced(&mut self) -> Result<(), StartError> {
        for logs in std::iter::once(&mut self.logs).chain(&mut self.entries) {
            logs.wal.sync()?;
        }
        Ok(())
    }

    /// Assigns a new random cluster name, so that members of any other cluster are rejected
    /// regardless of their logs and names.
    ///
    /// # Errors
    ///
    /// Fails if the `node` file cannot be written.
    pub fn begin_cluster(&mut self) -> Result<(), StartError> {
        self.begin_tagged_cluster("")
    }

    /// Like [`Stopped::begin_cluster`], with a name that ends in `tag`. Each node that joins the
    /// cluster receives that name before any entry.
    ///
    /// # Errors
    ///
    /// Fails if the `node` file cannot be written.
    pub fn begin_tagged_cluster(&mut self, tag: &str) -> Result<(), StartError> {
        let name = format!("{:016x}{tag}", random());
        Ok(self.directory.set_cluster(&name)?)
    }

    /// Returns the cluster's suffix in the directory at `path`, without opening its logs. Returns
    /// `None` if there is none, or if the directory is in use or unusable.
    pub fn cluster_suffix_of(path: &Path) -> Option<String> {
        let node = DataDirectory::node_of(path).ok()?;
        let directory = DataDirectory::lock(path, &node).ok()?;
        directory.cluster().map(str::to_owned)
    }

    /// Syncs all writes and marks the directory as complete, so that a node can start from it.
    ///
    /// # Errors
    ///
    /// Fails if a write or sync fails.
    pub fn finish(mut self) -> Result<(), StartError> {
        self.synced()?;
        if self.entries.is_some() {
            self.directory.mark_entries_copied();
        }
        Ok(self.directory.mark_log_created()?)
    }

    /// Syncs all writes and changes the node name stored in the directory.
    pub(crate) fn rename(mut self, node: &PeerId) -> Result<(), StartError> {
        self.synced()?;
        Ok(self.directory.rename(&node.to_string())?)
    }

    pub(crate) fn node(&self) -> &str {
        self.directory.node()
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    fn group_directory(&self, group: &str) -> PathBuf {
        self.directory
            .path()
            .join("groups")
            .join(group_directory_name(group))
    }
}

impl StoppedLog {
    /// Returns the node's stored term.
    pub fn term(&self) -> u64 {
        self.start.hard_state.term
    }

    /// Returns the ID of the last entry, or zero if there is none.
    pub fn last(&self) -> LogId {
        let last = self.start.log.last.max(self.after());
        match self.reader.term(self.id, last) {
            Some(term) => LogId { term, index: last },
            None => self
                .start
                .snapshot
                .as_ref()
                .map_or(LogId::default(), |snapshot| snapshot.last),
        }
    }

    /// Returns the latest configuration, or `None` if the log has never had a leader.
    pub fn members(&self) -> Option<&Configuration> {
        self.start.members()
    }

    /// Returns the last index in the newest snapshot, or 0 if there is none.
    pub fn after(&self) -> u64 {
        let snapshot = self.start.snapshot.as_ref();
        snapshot.map_or(0, |snapshot| snapshot.last.index)
    }

    /// Returns the metadata and state of the newest snapshot, after verifying its checksum.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is corrupt or unreadable.
    pub fn snapshot(&self) -> Result<Option<(&SnapshotMeta, BufReader<fs::File>)>, StartError> {
        let Some(meta) = &self.start.snapshot else {
            return Ok(None);
        };

        let index = meta.last.index;
        let opened = snapshot::verify_checksum(&self.directory, index)
            .and_then(|()| snapshot::open_data_file(&self.directory, index));
        match opened {
            Ok(state) => Ok(Some((meta, state))),
            Err(error) => Err(StartError::Snapshot {
                path: snapshot::snapshot_path(&self.directory, index).join(DATA_FILE),
                what: error.to_string(),
            }),
        }
    }

    /// Reads entries from index `from`, up to about `bytes_max` bytes but at least one. Returns no
    /// entries past the end.
    ///
    /// # Errors
    ///
    /// Fails if the entries are corrupt or unreadable.
    pub fn entries(&self, from: u64, bytes_max: u64) -> Result<Vec<Entry>, StartError> {
        if from > self.start.log.last {
            return Ok(Vec::new());
        }
        store::read_back(&self.reader, self.id, from, self.start.log.last, bytes_max)
            .map_err(|error| group_error(&self.name, error))
    }
}

fn group_error(group: &str, error: StoreError) -> StartError {
    StartError::Store {
        group: group.to_owned(),
        error,
    }
}

impl io::Write for NewSnapshot {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewSnapshot {
    /// Syncs the snapshot and makes it the group's current one.
    ///
    /// # Errors
    ///
    /// Fails if a write or sync fails.
    pub fn finish(self) -> io::Result<()> {
        let checksum = self.file.sync()?;
        snapshot::commit_single_file(&self.directory, &self.meta, checksum, SnapshotSource::Taken)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use diwan_storage_raft::Payload;

    use super::*;

    const GROUP: &str = "orders";

    fn data_entry(index: u64) -> Entry {
        Entry {
            id: LogId { term: 3, index },
            payload: Payload::Data(index.to_be_bytes().to_vec().into()),
        }
    }

    #[test]
    fn copied_directory_is_usable_only_after_finish() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("data");
        let node: PeerId = "127.0.0.1:1".parse().unwrap();
        let is_half_copied_error = |error| {
            let is_half_copied =
                |error: &DirectoryError| matches!(error, DirectoryError::HalfCopied(_));
            matches!(error, StartError::Directory(error) if is_half_copied(&error))
        };

        assert!(matches!(
            Stopped::open(&path),
            Err(StartError::Directory(DirectoryError::NoNode(_)))
        ));

        // An interrupted copy cannot be opened.
        let mut interrupted = Stopped::begin(&path, &node).unwrap();
        let snapshot_end = LogId { term: 2, index: 6 };
        interrupted.begin_log(GROUP, 4, LogId::default()).unwrap();
        interrupted
            .append(GROUP, vec![data_entry(1), data_entry(2)])
            .unwrap();
        interrupted.synced().unwrap();
        drop(interrupted);
        assert!(Stopped::open(&path).is_err_and(is_half_copied_error));

        // A second attempt replaces it with a snapshot and two entries.
        let mut copy = Stopped::begin(&path, &node).unwrap();
        let members = Configuration::of(vec![node.clone()]);
        let meta = SnapshotMeta {
            last: snapshot_end,
            configuration: members.clone(),
        };
        let mut state = copy.snapshot(GROUP, meta.clone()).unwrap();
        state.write_all(b"state").unwrap();
        state.finish().unwrap();
        copy.begin_log(GROUP, 4, snapshot_end).unwrap();
        copy.append(GROUP, vec![data_entry(7), data_entry(8)])
            .unwrap();
        copy.finish().unwrap();

        let copied = Stopped::open(&path).unwrap();
        assert!(copied.is(&node));
        let log = copied.log(GROUP).unwrap();
        assert_eq!((log.term(), log.last()), (4, LogId { term: 3, index: 8 }));
        assert_eq!((log.after(), log.members()), (6, Some(&members)));
        assert_eq!(
            log.entries(7, 1000).unwrap(),
            [data_entry(7), data_entry(8)]
        );
        assert_eq!(log.entries(9, 1000).unwrap(), []);

        let (stored_meta, mut state) = log.snapshot().unwrap().unwrap();
        let mut text = String::new();
        io::Read::read_to_string(&mut state, &mut text).unwrap();
        assert_eq!((stored_meta, &*text), (&meta, "state"));

        // An unknown log is empty, and a finished directory accepts no further copy.
        assert!(copied.log("stock").unwrap().members().is_none());
        drop(copied);
        assert!(matches!(
            Stopped::begin(&path, &node),
            Err(StartError::Directory(DirectoryError::HasLogs(_)))
        ));

        // A corrupt snapshot must not be copied.
        let data = path
            .join("groups")
            .join(GROUP)
            .join("snapshot-00000000000000000006");
        fs::write(data.join(DATA_FILE), "State").unwrap();
        let damaged = Stopped::open(&path).unwrap();
        assert!(matches!(
            damaged.log(GROUP).unwrap().snapshot(),
            Err(StartError::Snapshot { .. })
        ));
    }
}
