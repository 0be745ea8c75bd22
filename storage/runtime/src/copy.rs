//! Copies of a group's log, taken from a node that runs and goes on.

use std::io::{self, Read};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use diwan_raft::{Entry, LogId};
use diwan_replica::store;
use diwan_wal::{GroupId, OsFile, Reader};

use crate::node::{Node, Task};
use crate::snapshot;
use crate::start::NodeHandle;

/// What is not there yet is looked for again after this.
const PAUSE: Duration = Duration::from_millis(20);
/// Entries that are applied are on the disk soon after.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// Why there is no copy.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Nobody vouches for what this node knows.
    #[error(
        "log {0}: no leader is known, so that this node cannot tell what was acknowledged; try again once `diwan cluster status` names one"
    )]
    NoLeader(String),
    /// Others may have what this node lacks.
    #[error(
        "log {0}: this node is no member of it; ask one that is, or finish `diwan cluster add`"
    )]
    NoMember(String),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// The disk.
    #[error("log {0}: {1}")]
    Io(String, io::Error),
}

/// A group's log with all that was acknowledged before the copy was asked for: a snapshot, and the entries behind it. The log keeps those as
/// long as this lives.
pub struct LogCopy {
    /// The group.
    pub group: String,
    /// It keeps entries that its state refers to.
    pub keeps_entries: bool,
    /// The highest term that the node knows.
    pub term: u64,
    /// The last entry that the snapshot holds; zero if there is none.
    pub after: LogId,
    /// The state in the snapshot; its end is an error if it is damaged.
    pub state: Option<Box<dyn Read + Send>>,
    /// The last entry.
    pub last: LogId,
    reader: Reader<OsFile>,
    id: GroupId,
    tasks: tokio::sync::mpsc::UnboundedSender<Task>,
}

impl LogCopy {
    /// Entries from index `from` on, about so many bytes of them and at least one; none after the last one.
    /// # Errors
    /// The disk, or the node was brought up to date by a snapshot meanwhile, which replaced its log.
    pub fn entries(&self, from: u64, bytes_max: u64) -> Result<Vec<Entry>, CopyError> {
        if from > self.last.index {
            return Ok(Vec::new());
        }
        let failed = |error| CopyError::Io(self.group.clone(), error);
        let began = Instant::now();
        loop {
            let read = store::read_back(&self.reader, self.id, from, self.last.index, bytes_max);
            let entries = read.map_err(|error| failed(io::Error::other(error)))?;
            if entries.first().is_some_and(|first| first.id.index == from) {
                return Ok(entries);
            }
            if began.elapsed() > DISK_TIMEOUT {
                let why = format!(
                    "entry {from} is not there any more: the log was replaced by a snapshot; try again"
                );
                return Err(failed(io::Error::other(why)));
            }
            std::thread::sleep(PAUSE);
        }
    }
}

impl Drop for LogCopy {
    fn drop(&mut self) {
        let group = std::mem::take(&mut self.group);
        let _ = self.tasks.send(Box::new(move |node| {
            if let Some(place) = node.place_of(&group) {
                node.with_group(place, |hosted| hosted.snapshots.copies -= 1);
            }
        }));
    }
}

impl NodeHandle {
    /// Copies a group's log with all that was acknowledged before. It waits for a leader and for the disk: not for a thread that has other work.
    /// None if the group is not here.
    /// # Errors
    /// This node is no member of the group, no leader is known within `timeout`, or the disk.
    pub fn copy_log(&self, group: &str, timeout: Duration) -> Result<Option<LogCopy>, CopyError> {
        let began = Instant::now();
        loop {
            let (tell, told) = mpsc::channel();
            let name = group.to_owned();
            self.run(move |node| match node.status(&name) {
                None => drop(tell.send(Ok(()))),
                Some(status) if !status.configuration.contains(&node.id) => {
                    drop(tell.send(Err(CopyError::NoMember(name))));
                }
                Some(_) => node.read(&name.clone(), move |result| {
                    let _ = tell.send(result.map(drop).map_err(|_| CopyError::NoLeader(name)));
                }),
            });
            match told.recv().map_err(|_| CopyError::Stopped)? {
                Err(CopyError::NoLeader(_)) if began.elapsed() < timeout => {
                    std::thread::sleep(PAUSE);
                    continue;
                }
                current => current?,
            }
            let (tell, told) = mpsc::channel();
            let name = group.to_owned();
            self.run(move |node| drop(tell.send(node.begin_copy(&name))));
            match told.recv().map_err(|_| CopyError::Stopped)? {
                // A newer snapshot is taking its place.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && began.elapsed() < timeout =>
                {
                    std::thread::sleep(PAUSE);
                }
                copied => return copied.map_err(|error| CopyError::Io(group.to_owned(), error)),
            }
        }
    }
}

impl Node {
    /// What this node has applied of a group now.
    fn begin_copy(&self, group: &str) -> io::Result<Option<LogCopy>> {
        let Some(place) = self.place_of(group) else {
            return Ok(None);
        };
        let (reader, tasks) = (self.reader_of(place), self.tasks());
        self.with_group(place, |hosted| {
            let raft = hosted.group.raft();
            let applied = raft.snapshot_meta(raft.applied_index());
            let Some(applied) = applied.filter(|_| !hosted.snapshots.loading) else {
                return Err(io::ErrorKind::NotFound.into());
            };
            let begin = raft.status().compacted.index;
            let snapshots = &mut hosted.snapshots;
            let offered = snapshots.offered().map(|meta| meta.last);
            // A snapshot does not stand for entries that its state refers to.
            let offered = offered.filter(|last| !snapshots.keeps_entries || last.index <= begin);
            let state =
                offered.map(|last| snapshot::open_checked(&snapshots.directory, last.index));
            let state = state.transpose()?;
            snapshots.copies += 1;
            Ok(Some(LogCopy {
                group: hosted.name.clone(),
                keeps_entries: snapshots.keeps_entries,
                term: hosted.group.raft().status().term,
                after: offered.unwrap_or_default(),
                state,
                last: applied.last,
                reader,
                id: hosted.wal_id,
                tasks,
            }))
        })
    }
}
