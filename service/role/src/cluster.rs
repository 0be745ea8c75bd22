//! A role's access to its logs and to the other nodes.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::LogTime;
use diwan_storage_service_host::{Barrier, Caller, Proposer};

use crate::{Epoch, Task};

/// Sends the response to a call from another node. Dropping it reports a failure to the caller.
pub type Reply = Box<dyn FnOnce(Bytes) + Send>;

/// Handles a call from another node. It runs on a network thread and must not block.
pub type Handler = Box<dyn Fn(Bytes, Reply) + Send + Sync>;

/// The logs and peers of a node, whether Raft or an external store keeps the logs.
pub trait Cluster: Send + Sync {
    /// Returns the members of `log`, with the standbys last. The list is empty while this node is
    /// not one of them.
    fn members(&self, log: &'static str) -> Task<'_, Vec<String>>;

    /// Returns the members of `log` that are not standbys. Clients are routed only to these.
    fn voters(&self, log: &'static str) -> Task<'_, Vec<String>>;

    /// Returns the members of all logs, sorted.
    fn all_members(&self) -> Task<'_, Vec<String>>;

    fn proposer(&self, log: &'static str) -> Arc<dyn Proposer>;

    fn barrier(&self, log: &'static str) -> Arc<dyn Barrier>;

    /// Returns a client for the handler that other nodes have registered under `class`.
    fn caller(&self, class: &'static str, timeout: Duration) -> Arc<dyn Caller>;

    /// Registers the handler for calls from other nodes under `class`.
    fn serve(&self, class: &'static str, handler: Handler);

    /// Returns true if the data directory contains `log`, even if no role has opened it.
    fn has_stored(&self, log: &str) -> bool;

    /// Returns the entries of a log whose role has `keeps_entries`.
    fn entries(&self, log: &'static str) -> Task<'_, Option<Arc<dyn RetainedEntries>>>;

    /// Stops the node with an error.
    fn fail(&self, reason: String);
}

/// The entries of a log that doubles as a store.
pub trait RetainedEntries: Send + Sync {
    /// Returns the time and commands of an entry, or `None` if the entry is not on disk.
    fn read(&self, index: u64) -> io::Result<Option<(LogTime, Bytes)>>;

    /// Requests a snapshot, after which unreferenced entries are deleted.
    fn shorten(&self);

    /// Returns the index of the last deleted entry, followed by the index of each later snapshot.
    fn truncation_points(&self) -> Task<'static, Vec<u64>>;

    /// Returns the index of the last entry that is durable on this node. A node can apply an entry
    /// earlier, when the other members have committed it.
    fn durable_index(&self) -> Task<'static, u64>;

    /// Returns the disk space of a range of entries, in bytes.
    fn disk_bytes(&self, range: Range<u64>) -> u64;

    /// Returns the directory for files that the state refers to. New members and backups copy them.
    /// Each file must end with the CRC-32C of its other bytes.
    fn attachments(&self) -> &Path;

    /// Returns the bytes after which the writer of a large file should sync, so that the node's
    /// other logs do not wait. Returns `None` while those are idle, or on another device.
    fn yielding_part_bytes(&self) -> Option<u64>;

    /// Returns whether another log of the node has written recently.
    fn are_other_logs_active(&self) -> bool;

    /// Verifies an attachment, and downloads it from another member if it is corrupt or missing.
    /// Returns whether the state needs the file and the file is intact afterwards.
    fn repair_attachment(&self, name: String) -> Task<'_, bool>;

    /// Downloads an attachment that this node cannot create. Returns whether a member had it.
    fn download_attachment(&self, name: String) -> Task<'_, bool>;

    /// Returns the index up to which a repair needs the state to release the log's entries.
    fn truncation_target(&self) -> Task<'_, Option<u64>>;

    /// Returns whether a backup is reading the log, so that its attachments must not change.
    fn is_being_copied(&self) -> Task<'static, bool>;

    /// Returns whether the scrub has reported the file at `path` as damaged.
    fn is_damaged(&self, path: &Path) -> bool;

    /// Returns the cluster's epoch, or `None` if the node has stopped. A new member has the epoch
    /// only after it has contacted the leader.
    fn epoch(&self) -> Task<'_, Option<Epoch>>;
}
