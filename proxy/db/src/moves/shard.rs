//! The operations that a move needs from the databases and from the proxies.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::table::{Key, Table};
use super::{MoveError, Side};

/// A position in the binary log of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    /// A name that distinguishes the server from its replicas and successors.
    pub(crate) server: String,
    pub(crate) file: String,
    pub(crate) offset: u64,
}

/// The result of one read of a binary log.
pub(crate) struct Changes {
    pub(crate) keys: Vec<Key>,
    /// The position from which a new connection would miss none of the later changes.
    pub(crate) resume_at: LogPosition,
    /// Whether the read has reached the requested position.
    pub(crate) is_complete: bool,
}

/// A physical table whose changes are copied.
pub(crate) struct WatchedTable<'a> {
    pub(crate) physical: Physical<'a>,
    /// The table's and the node's index in the keys.
    pub(crate) indexes: (usize, usize),
}

/// A physical table under its current name.
#[derive(Clone)]
pub(crate) struct Physical<'a> {
    pub(crate) table: &'a Table,
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// Reads the committed rows without locks.
    Committed,
    /// Takes shared locks, and fails with [`MoveError::Locked`] instead of waiting for one. It can
    /// thus never be part of a deadlock.
    Locking,
    /// Waits briefly for a shared lock. Use it for a single row.
    Waiting,
}

/// A read of the next rows in the order of the primary key.
pub(crate) struct Scan<'a> {
    /// The key of the last row that has been read.
    pub(crate) after: Option<&'a [u8]>,
    pub(crate) limit: usize,
    pub(crate) mode: ReadMode,
}

/// The result of a [`Scan`].
pub(crate) struct Chunk {
    pub(crate) rows: Vec<Bytes>,
    /// Whether the read has reached the end of the table. Only the last chunk can be empty.
    pub(crate) is_last: bool,
}

/// A connection to the primary of one shard of one side.
pub(crate) trait Shard {
    /// Returns the end of the binary log. Fails if the server is no longer writable.
    async fn log_end(&mut self) -> Result<LogPosition, MoveError>;

    /// Reads a limited number of changed keys, up to `until`. The first call starts at `from`, and
    /// later ones continue.
    async fn read_changes(
        &mut self,
        from: &LogPosition,
        until: &LogPosition,
        watched: &[WatchedTable<'_>],
    ) -> Result<Changes, MoveError>;

    /// Closes the binary log, so that the next read starts at its own position.
    fn close_log(&mut self);

    /// Returns the next rows.
    async fn scan(&mut self, table: &Physical<'_>, scan: Scan<'_>) -> Result<Chunk, MoveError>;

    /// Returns the rows whose keys have exactly these bytes.
    async fn read(
        &mut self,
        table: &Physical<'_>,
        keys: &[&[u8]],
        mode: ReadMode,
    ) -> Result<Vec<Bytes>, MoveError>;

    /// Deletes the rows with these keys and inserts `rows`, in one transaction.
    async fn write(
        &mut self,
        table: &Physical<'_>,
        deleted: &[&[u8]],
        rows: &[Bytes],
    ) -> Result<(), MoveError>;

    async fn table_names(&mut self) -> Result<Vec<String>, MoveError>;

    /// Renames tables atomically. Waits briefly for the transactions that use them.
    async fn rename(&mut self, names: &[(String, String)]) -> Result<(), MoveError>;

    async fn load_checkpoint(&mut self) -> Result<Option<String>, MoveError>;

    async fn store_checkpoint(&mut self, checkpoint: &str) -> Result<(), MoveError>;

    /// Returns the IDs of the proxies' prepared XA branches on the server.
    async fn prepared_branches(&mut self) -> Result<Vec<String>, MoveError>;

    /// Returns the next AUTO_INCREMENT value of a table, or 0 if it has none.
    async fn key_counter(&mut self, table: &str) -> Result<u64, MoveError>;

    async fn set_key_counter(&mut self, table: &str, value: u64) -> Result<(), MoveError>;

    /// Returns the name and the lag of the replica that is furthest behind. Replicas that are down
    /// or stopped do not count.
    async fn replica_lag(&mut self) -> Option<(String, Duration)>;

    /// Returns the name of a running replica that does not have a table yet.
    async fn replica_without(&mut self, table: &str) -> Option<String>;
}

/// The surroundings of one mover, which has one term.
pub(crate) trait Environment {
    type Shard: Shard;

    /// Connects to a shard, after closing the connection of any other mover to it.
    async fn connect(&self, side: Side, shard: &str) -> Result<Self::Shard, MoveError>;

    /// Fails unless this mover's term and record are still the current ones.
    async fn confirm_term(&self) -> Result<(), MoveError>;

    /// Makes all proxies hold new transactions, and waits until the open ones have finished.
    async fn hold_transactions(&self, deadline: Instant) -> Result<(), MoveError>;

    /// Ends a hold, if there is one.
    async fn release_transactions(&self) -> Result<(), MoveError>;

    /// Makes the other side active, with `run` as its run, unless the term has ended. After an
    /// error the outcome is unknown until a new term has started.
    async fn commit_switch(&self, run: u64) -> Result<(), MoveError>;
}
