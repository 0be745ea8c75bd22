//! Errors from starting a node and from fetching a snapshot.

use std::io;
use std::path::PathBuf;

use diwan_storage_replica::wire::WireError;
use diwan_wire_jraft::MetaError;

use crate::directory::DirectoryError;
use crate::peers::PeerError;

/// Error from starting a node or opening its data.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The write-ahead log cannot be opened or written.
    #[error("write-ahead log: {0}")]
    Wal(#[from] diwan_storage_wal::Error),
    /// A group's state cannot be recovered from disk.
    #[error("group {group}: {error}")]
    Store {
        /// Name of the group.
        group: String,
        /// Underlying error.
        error: diwan_storage_replica::store::StoreError,
    },
    /// Two groups have the same ID, because their names are equal or have the same hash.
    #[error(
        "groups `{first}` and `{second}` have the same ID {id:016x} in the write-ahead log; \
         rename one of them"
    )]
    GroupIds {
        /// Name of the first group.
        first: String,
        /// Name of the second group.
        second: String,
        /// The conflicting group ID.
        id: u64,
    },
    /// A snapshot is corrupt or unreadable.
    #[error(
        "snapshot {path}: {what}; if this is the only member, restore a backup. Otherwise remove \
         this member, move its data directory away and add it again"
    )]
    Snapshot {
        /// Path of the snapshot.
        path: PathBuf,
        /// Description of the problem.
        what: String,
    },
    /// A group uses a command version that this binary does not support.
    #[error("group {group}: {why}")]
    Version {
        /// Name of the group.
        group: String,
        /// Message with the required version and the remedy.
        why: String,
    },
    /// An operation on a socket, thread or file failed.
    #[error("{what}: {error}")]
    Io {
        /// The resource or operation that failed.
        what: String,
        /// Underlying I/O error.
        error: io::Error,
    },
}

/// Error from fetching a snapshot. The leader will offer the snapshot again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("invalid snapshot URI `{0}`: expected remote://ip:port/reader")]
    Uri(String),
    #[error("the snapshot's file list exceeds {0} bytes")]
    ListTooLong(usize),
    #[error(transparent)]
    List(#[from] MetaError),
    #[error("invalid snapshot file list: {0}")]
    Meta(#[from] WireError),
    #[error("the fetched snapshot differs from the offered one")]
    OtherSnapshot,
    #[error(
        "the snapshot has files other than `data`: {0:?}; enable \
         `GroupOptions::snapshot_files` to accept them"
    )]
    OtherFiles(Vec<String>),
    #[error("a fetched snapshot file has checksum {found}, expected {wanted}")]
    Checksum { wanted: String, found: String },
    #[error("{code} {message}")]
    Refused { code: i32, message: String },
    #[error("expected a snapshot chunk, received {0}")]
    Unexpected(&'static str),
    #[error("received an empty snapshot chunk before the end of the file")]
    EmptyPiece,
    #[error("the sender has throttled the snapshot transfer for {0:?}")]
    Throttled(std::time::Duration),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl StartError {
    /// Returns whether the error was caused by a full disk.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Wal(diwan_storage_wal::Error::Full))
    }
}
