//! Consistent copies of a group's log, taken while the node is running.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use diwan_storage_log::RequiredObject;
use diwan_storage_raft::{Entry, LogId};
use diwan_storage_replica::store;
use diwan_storage_wal::{GroupId, OsFile, Reader};

use crate::handle::NodeHandle;
use crate::integrity::{Damage, verify_attachment};
use crate::node::{Node, Task};
use crate::start::group_directory_name;
use crate::{attachments, snapshot};

/// Delay between retries while waiting for a leader, a snapshot or an entry.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum time to wait for an applied entry to become readable from disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// Error from copying a log.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// No leader could confirm that this node is up to date.
    #[error(
        "log {0}: no leader is known, so this node cannot confirm that it is up to date; try \
         again once `diwan cluster status` shows a leader"
    )]
    NoLeader(String),
    /// This node is not a member, so its log may be incomplete.
    #[error(
        "log {0}: this node is not a member; use a node that is, or finish `diwan cluster add`"
    )]
    NoMember(String),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// The log or snapshot could not be read. The error's kind is `InvalidData` for a damaged file
    /// that was not repaired, and `TimedOut` if this node lags and is not catching up.
    #[error("log {0}: {1}")]
    Io(String, io::Error),
}

// The enum is exhaustive in earlier releases, so further causes cannot have their own variants.
impl CopyError {
    pub(crate) fn damaged(group: &str, damage: &Damage) -> Self {
        let error = io::Error::new(io::ErrorKind::InvalidData, damage.to_string());
        Self::Io(group.to_owned(), error)
    }

    fn lagging(group: &str) -> Self {
        let message = "this node lags behind the leader and is not catching up, for example because \
                       its disk is full; use another node, or see `diwan cluster status`";
        let error = io::Error::new(io::ErrorKind::TimedOut, message);
        Self::Io(group.to_owned(), error)
    }
}

/// Returns the directory of a group's attachments, relative to the data directory.
pub fn attachment_directory(group: &str) -> String {
    format!(
        "groups/{}/{}",
        group_directory_name(group),
        attachments::DIRECTORY
    )
}

/// The last entry that a copy includes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyEnd {
    Applied,
    Durable,
}

/// A reader of a group's entries. It does not keep the log from being compacted.
pub struct LogReader {
    group: String,
    wal: Reader<OsFile>,
    id: GroupId,
}

impl LogReader {
    /// Reads the entries `from..=last`, up to about `bytes_max` bytes but at least one. Blocks
    /// until the first one is on disk.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if the log no longer has the first entry.
    pub fn entries(&self, from: u64, last: u64, bytes_max: u64) -> Result<Vec<Entry>, CopyError> {
        if from > last {
            return Ok(Vec::new());
        }

        let io_error = |error| CopyError::Io(self.group.clone(), error);
        let started = Instant::now();
        loop {
            let read = store::read_back(&self.wal, self.id, from, last, bytes_max);
            let entries = read.map_err(|error| io_error(io::Error::other(error)))?;
            if entries.first().is_some_and(|first| first.id.index == from) {
                return Ok(entries);
            }

            if started.elapsed() > DISK_TIMEOUT {
                let message = format!(
                    "entry {from} is no longer available because a snapshot replaced the log; try again"
                );
                return Err(io_error(io::Error::other(message)));
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

/// A view of a group's log, which consists of a snapshot and the entries after it. The log is not
/// compacted while this value exists.
pub struct LogCopy {
    /// Name of the group.
    pub group: String,
    /// Whether the group retains entries that its state refers to.
    pub keeps_entries: bool,
    /// The node's current term.
    pub term: u64,
    /// ID of the last entry in the snapshot. Zero if there is no snapshot.
    pub after: LogId,
    /// Reader for the snapshot's state. It returns an error at the end if the snapshot is corrupt.
    pub state: Option<Box<dyn Read + Send>>,
    /// ID of the last entry in the copy.
    pub last: LogId,
    /// Names of the attachments that the state needs after the last entry. The list is empty in a
    /// [local copy](NodeHandle::copy_local_log), whose last entries may not have been applied.
    pub required_files: BTreeSet<String>,
    /// The objects in object storage that the state needs after the last entry. The list is empty
    /// in a local copy.
    pub required_objects: Vec<RequiredObject>,
    directory: PathBuf,
    reader: LogReader,
    tasks: tokio::sync::mpsc::UnboundedSender<Task>,
}

impl LogCopy {
    /// Returns the stored attachments, unverified: the path of each relative to the data directory,
    /// and the path from which to read it.
    ///
    /// # Errors
    ///
    /// The files cannot be listed.
    pub fn attachments(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let paths = attachments::list_sizes(&self.directory)?
            .into_keys()
            .map(|name| {
                let inner = format!("{}/{name}", attachments::DIRECTORY);
                let relative = format!("groups/{}/{inner}", group_directory_name(&self.group));
                (relative, self.directory.join(inner))
            });
        Ok(paths.collect())
    }

    /// Returns the names of the attachments that are stored or required.
    ///
    /// # Errors
    ///
    /// The files cannot be listed.
    pub fn attachment_names(&self) -> io::Result<BTreeSet<String>> {
        let stored = attachments::list_sizes(&self.directory)?.into_keys();
        Ok(stored.chain(self.required_files.iter().cloned()).collect())
    }

    /// Verifies and opens an attachment, and repairs it through `node` if necessary. Returns `None`
    /// for a damaged or deleted file that the state does not need.
    ///
    /// # Errors
    ///
    /// A required file is damaged, and no member has supplied a good copy.
    pub fn open_attachment(
        &self,
        node: &NodeHandle,
        name: &str,
    ) -> Result<Option<File>, CopyError> {
        let path = attachments::attachment_path(&self.directory, name);
        let open = || verify_attachment(&path, drop).and_then(|_| File::open(&path));
        let file = open().ok();
        if file.is_some() || !self.required_files.contains(name) {
            return Ok(file);
        }

        node.inspect_attachment(&self.group, name);
        open().map(Some).map_err(|error| {
            let error = io::Error::new(error.kind(), format!("{}: {error}", path.display()));
            node.damage.get(&path).map_or_else(
                || CopyError::Io(self.group.clone(), error),
                |damage| CopyError::damaged(&self.group, &damage),
            )
        })
    }

    /// Reads entries from index `from`, up to about `bytes_max` bytes but at least one. Returns no
    /// entries past the end.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if a snapshot from the leader has replaced the log in the
    /// meantime.
    pub fn entries(&self, from: u64, bytes_max: u64) -> Result<Vec<Entry>, CopyError> {
        self.reader.entries(from, self.last.index, bytes_max)
    }
}

impl Drop for LogCopy {
    fn drop(&mut self) {
        let group = std::mem::take(&mut self.group);
        let _ = self.tasks.send(Box::new(move |node| {
            if let Some(group_index) = node.group_index_of(&group) {
                node.with_group(group_index, |hosted| hosted.snapshots.open_copies -= 1);
            }
        }));
    }
}

impl NodeHandle {
    /// Returns a copy of a group's log that includes every write acknowledged before the call, or
    /// `None` if this node does not host the group. Blocks, so it needs a dedicated thread.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a member, no leader is known within `timeout`, this node lags and
    /// applies no entry for `timeout`, or the snapshot cannot be opened.
    pub fn copy_log(&self, group: &str, timeout: Duration) -> Result<Option<LogCopy>, CopyError> {
        let host = self.of(group);
        let started = Instant::now();

        loop {
            let (sender, receiver) = mpsc::channel();
            let name = group.to_owned();
            host.run(move |node| match node.status(&name) {
                None => drop(sender.send(Ok(()))),
                Some(status) if !status.configuration.contains(&node.id) => {
                    drop(sender.send(Err(CopyError::NoMember(name))));
                }
                Some(_) => node.read(&name.clone(), move |result| {
                    let _ = sender.send(result.map(drop).map_err(|_| CopyError::NoLeader(name)));
                }),
            });

            match host.receive_while_applying(group, &receiver, timeout) {
                Err(CopyError::NoLeader(_)) if started.elapsed() < timeout => {
                    std::thread::sleep(RETRY_DELAY);
                    continue;
                }
                result => result?,
            }

            return self.capture_log(group, CopyEnd::Applied, timeout);
        }
    }

    /// Waits for the result of a read. A read has no deadline once the leader has confirmed its
    /// index, so it would wait forever on a node that cannot store entries.
    fn receive_while_applying(
        &self,
        group: &str,
        read: &mpsc::Receiver<Result<(), CopyError>>,
        timeout: Duration,
    ) -> Result<(), CopyError> {
        let mut applied = self.applied_index(group, timeout);
        loop {
            match read.recv_timeout(timeout) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => return Err(CopyError::Stopped),
                Err(RecvTimeoutError::Timeout) => {}
            }

            let previous = std::mem::replace(&mut applied, self.applied_index(group, timeout));
            if applied <= previous {
                return Err(CopyError::lagging(group));
            }
        }
    }

    /// Returns `None` if the group's thread does not respond within `timeout`.
    fn applied_index(&self, group: &str, timeout: Duration) -> Option<u64> {
        let (sender, receiver) = mpsc::channel();
        let name = group.to_owned();
        self.run(move |node| {
            let _ = sender.send(node.status(&name).map(|status| status.applied));
        });
        receiver.recv_timeout(timeout).ok()?
    }

    /// Like [`copy_log`](Self::copy_log), but needs no leader. The copy has every entry on this
    /// node's disk, including those that were never committed.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot cannot be opened within `timeout`.
    pub fn copy_local_log(
        &self,
        group: &str,
        timeout: Duration,
    ) -> Result<Option<LogCopy>, CopyError> {
        self.capture_log(group, CopyEnd::Durable, timeout)
    }

    fn capture_log(
        &self,
        group: &str,
        end: CopyEnd,
        timeout: Duration,
    ) -> Result<Option<LogCopy>, CopyError> {
        let host = self.of(group);
        let started = Instant::now();

        loop {
            let (sender, receiver) = mpsc::channel();
            let name = group.to_owned();
            host.run(move |node| drop(sender.send(node.begin_copy(&name, end))));

            match receiver.recv().map_err(|_| CopyError::Stopped)? {
                // A newer snapshot is replacing the current one.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && started.elapsed() < timeout =>
                {
                    std::thread::sleep(RETRY_DELAY);
                }
                result => return result.map_err(|error| CopyError::Io(group.to_owned(), error)),
            }
        }
    }

    /// Returns the ID of the entry `index`, and a reader for the entries after it. Returns `None`
    /// if the log does not reach that entry or has been compacted beyond it.
    pub async fn read_log_after(&self, group: &str, index: u64) -> Option<(LogId, LogReader)> {
        let host = self.of(group);
        let name = group.to_owned();

        let opened = host.query(move |node| {
            let group_index = node.group_index_of(&name)?;
            let meta = node.with_group(group_index, |hosted| {
                hosted.group.raft().snapshot_meta(index)
            })?;
            Some((meta.last, node.log_reader(group_index)))
        });
        opened.await?
    }

    /// Deletes the entries up to `index_max` that a snapshot covers, except the last `keep` of
    /// them. It is meant for a group whose `snapshot_keep_entries` is unlimited, and does nothing
    /// if the group's state refers to its entries.
    pub fn compact_log(&self, group: &str, index_max: u64, keep: u64) {
        let name = group.to_owned();
        self.of(group).run(move |node| {
            let Some(group_index) = node.group_index_of(&name) else {
                return;
            };

            node.with_group(group_index, |hosted| {
                let snapshots = &hosted.snapshots;
                if snapshots.keeps_entries || snapshots.is_loading || snapshots.open_copies > 0 {
                    return;
                }

                let index = snapshots.newest_index().saturating_sub(keep).min(index_max);
                if index > hosted.group.raft().status().compacted.index {
                    hosted.group.raft_mut().compact(index, 0);
                }
            });
        });
    }
}

impl Node {
    fn log_reader(&self, group_index: usize) -> LogReader {
        let wal = self.wal_reader_of(group_index);
        self.with_group(group_index, |hosted| LogReader {
            group: hosted.name.clone(),
            wal,
            id: hosted.wal_id,
        })
    }

    /// Captures a group's log up to `end`.
    fn begin_copy(&self, group: &str, end: CopyEnd) -> io::Result<Option<LogCopy>> {
        let Some(group_index) = self.group_index_of(group) else {
            return Ok(None);
        };

        let reader = self.log_reader(group_index);
        let tasks = self.task_sender();
        self.with_group(group_index, |hosted| {
            let raft = hosted.group.raft();
            let last_index = match end {
                CopyEnd::Applied => raft.applied_index(),
                CopyEnd::Durable => raft.applied_index().max(raft.status().stable),
            };
            let last_meta = raft.snapshot_meta(last_index);
            let Some(last_meta) = last_meta.filter(|_| !hosted.snapshots.is_loading) else {
                return Err(io::ErrorKind::NotFound.into());
            };

            let compacted_index = raft.status().compacted.index;
            let mut required_files = BTreeSet::new();
            let mut required_objects = Vec::new();
            if end == CopyEnd::Applied {
                required_files.extend(hosted.required_files());
                required_objects = hosted.machine.required_objects();
            }

            let snapshots = &mut hosted.snapshots;
            let offered = snapshots.snapshot_to_offer().map(|meta| meta.last);
            // If the state refers to log entries, use the snapshot only if the log starts after it.
            // Otherwise the copy would lack those entries.
            let offered =
                offered.filter(|last| !snapshots.keeps_entries || last.index <= compacted_index);
            let state =
                offered.map(|last| snapshot::open_verified_state(&snapshots.directory, last.index));
            let state = state.transpose()?;

            // The copy is counted until it is dropped, which keeps the log from being compacted.
            snapshots.open_copies += 1;
            Ok(Some(LogCopy {
                group: hosted.name.clone(),
                keeps_entries: snapshots.keeps_entries,
                term: hosted.group.raft().status().term,
                after: offered.unwrap_or_default(),
                state,
                last: last_meta.last,
                required_files,
                required_objects,
                directory: hosted.snapshots.directory.clone(),
                reader,
                tasks,
            }))
        })
    }
}
