//! Requests to an external log store, and their responses.
//!
//! Each request concerns one log and is executed atomically in one transaction of the store. A
//! request may arrive late, even after the sender has timed out, and its response may be lost.

use bytes::Bytes;

/// Maximum size of a block or snapshot chunk in the store. etcd rejects requests above 1.5 MiB
/// (`etcd-io/etcd:server/embed/config.go`, `DefaultMaxRequestBytes`).
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// A request to the external log store about one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads the log head linearizably. The response is [`Reply::Head`].
    Look,
    /// Makes `owner` the owner if the log is still in the state `seen`.
    ///
    /// The response is [`Reply::Taken`] with a term higher than all earlier terms of the log, or
    /// [`Reply::Refused`]. After a takeover, the store rejects all requests of earlier owners.
    Take {
        /// State of the log when it was last polled.
        seen: Seen,
        /// New owner: a [`crate::Owner`] as a non-empty string.
        owner: String,
    },
    /// Changes the beat value to show that the owner is alive. The response is [`Reply::Done`], or
    /// [`Reply::Refused`] if `term` is not the owner's term.
    Beat {
        /// The owner's term.
        term: u64,
    },
    /// Clears the owner and changes the beat value. The response is [`Reply::Done`], or
    /// [`Reply::Refused`] if `term` is not the owner's term.
    Resign {
        /// The owner's term.
        term: u64,
    },
    /// Appends a block. The response is [`Reply::Done`] on success.
    ///
    /// The store responds with [`Reply::Refused`] and writes nothing if `term` is not the owner's
    /// term, if `number` is not the next block number, or if the block exists.
    Append {
        /// The owner's term.
        term: u64,
        /// Zero-based block number.
        number: u64,
        /// Encoded block of at most [`VALUE_BYTES_MAX`] bytes.
        block: Bytes,
    },
    /// Reads consecutive blocks linearizably, starting at block `from`.
    ///
    /// The response is [`Reply::Blocks`], which is empty if block `from` does not exist. Otherwise
    /// it has at least one block, even if that exceeds `bytes_max`.
    Read {
        /// Number of the first block.
        from: u64,
        /// Approximate maximum total size of the blocks.
        bytes_max: usize,
    },
    /// Writes a snapshot chunk, replacing any chunk with the same number. The response is
    /// [`Reply::Done`], or [`Reply::Refused`] if `term` is not the owner's term.
    PutPiece {
        /// The owner's term.
        term: u64,
        /// Snapshot ID, higher than those of all earlier snapshots.
        snapshot: u64,
        /// Zero-based chunk number.
        piece: u32,
        /// Chunk of at most [`VALUE_BYTES_MAX`] bytes.
        data: Bytes,
    },
    /// Makes a fully uploaded snapshot the current one. The response is [`Reply::Done`] on success.
    ///
    /// The store responds with [`Reply::Refused`] if `term` is not the owner's term or the current
    /// snapshot is not `over`. The second check prevents a delayed request from reinstating an
    /// older snapshot.
    Seal {
        /// The owner's term.
        term: u64,
        /// Snapshot record that is expected to be current.
        over: Option<String>,
        /// New snapshot record: a [`crate::Snapshot`] as a string.
        snapshot: String,
    },
    /// Reads a snapshot chunk. The response is [`Reply::Piece`].
    GetPiece {
        /// Snapshot ID.
        snapshot: u64,
        /// Zero-based chunk number.
        piece: u32,
    },
    /// Deletes a bounded number of blocks numbered below `below` and of chunks whose snapshot ID is
    /// below `keep`. The response is [`Reply::Cleaned`], or [`Reply::Refused`] if `term` is not the
    /// owner's term.
    Clean {
        /// The owner's term.
        term: u64,
        /// Lowest snapshot ID to keep.
        keep: u64,
        /// Lowest block number to keep.
        below: u64,
    },
}

/// Response of the store to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Current head of the log.
    Head(Head),
    /// The requesting node now owns the log.
    Taken {
        /// Term of the new owner.
        term: u64,
    },
    /// The request was executed.
    Done,
    /// A precondition of the request failed, and nothing was changed.
    Refused,
    /// Blocks, exactly as they were appended.
    Blocks(Vec<Bytes>),
    /// A snapshot chunk, or `None` if it does not exist.
    Piece(Option<Bytes>),
    /// Blocks and chunks were deleted.
    Cleaned {
        /// Whether items remain. Repeating the request deletes more of them.
        more: bool,
    },
}

/// Current ownership, end and snapshot of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Term, beat and next block number.
    pub seen: Seen,
    /// Owner record: a [`crate::Owner`] as a string. `None` if the log never had an owner or the
    /// owner resigned.
    pub owner: Option<String>,
    /// Snapshot record: a [`crate::Snapshot`] as a string.
    pub snapshot: Option<String>,
}

/// Version of a log's state. It changes with every ownership change, beat and append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Seen {
    /// The owner's term. While the log has no owner, the value depends on the store.
    pub term: u64,
    /// Opaque value that changes with each [`Request::Beat`] and [`Request::Take`].
    pub beat: u64,
    /// The number of the next block.
    pub next: u64,
}

/// Error from a request to the external log store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request may have been executed, or may be executed later. Causes are a timeout, a broken
    /// connection or a PostgreSQL serialization failure (40001).
    #[error("request to the external log store failed: {0}")]
    Unknown(String),
    /// The store is full (etcd: NOSPACE; PostgreSQL: 53100).
    ///
    /// The request will not be executed later, but it may have been executed already: etcd applies
    /// the first transaction that exceeds its quota and then reports the error
    /// (`etcd-io/etcd:server/etcdserver/apply/quota.go`, `quotaApplierV3.Txn`).
    #[error("the external log store is full: {0}")]
    NoSpace(String),
    /// The store is a standby or is configured as read-only. The request was not executed and never
    /// will be.
    #[error("the external log store is read-only: {0}")]
    ReadOnly(String),
    /// Authentication or authorization failed. The request was not executed and never will be.
    #[error("cannot access the external log store: {0}")]
    Denied(String),
    /// The request exceeds the store's size limit. It was not executed and never will be.
    #[error("request or response too large for the external log store: {0}")]
    TooLarge(String),
    /// The data under the log's name is not a log of this Diwan version.
    #[error("the stored data is not a log of this Diwan version: {0}")]
    Foreign(String),
}

impl Failure {
    /// Returns whether the request may have been executed or may be executed later.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}
