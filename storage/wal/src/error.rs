//! Errors of the write-ahead log.

use std::io;

use crate::entry::GroupId;

/// Error from the write-ahead log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Durable data is corrupt or missing. The log cannot be opened, or an entry cannot be read.
    #[error(
        "{file} (segment {segment} of the log), byte {offset}: {what}. Acknowledged data is \
         corrupt, so this node must not continue with it. Remove the node with \
         `diwan cluster remove`, move its data directory away, start it with --join, and add it \
         with `diwan cluster add`. It can keep its name. If it is the only member, restore a backup"
    )]
    Corrupt {
        /// Name of the file.
        file: String,
        /// Sequence number of the segment, or 0 if unknown.
        segment: u64,
        /// Byte offset in the file.
        offset: u64,
        /// Description of the corruption.
        what: String,
    },
    /// A segment has an unsupported format version.
    #[error(
        "{file} has format version {found}, but this release reads version {expected}; run \
         the release that wrote it"
    )]
    Version {
        /// Name of the file.
        file: String,
        /// Format version of the file.
        found: u32,
        /// Format version that this release supports.
        expected: u32,
    },
    /// The disk has no space for entries. Nothing was written and the log is intact.
    ///
    /// Reads still work, and batches without entries use the reserve. Free some space or compact
    /// the log; `maintain` detects the free space.
    #[error("the disk is full: entries are rejected until space is freed or the log is compacted")]
    Full,
    /// A write or fdatasync has failed. The state on disk is unknown, so all further calls fail.
    #[error(
        "the log stopped after a failure: {0}. Stop the node, check the disk and restart; \
         recovery keeps all durable data"
    )]
    Failed(String),
    /// A file or directory could not be read, opened or listed.
    #[error("cannot {operation} {file}: {source}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// Name of the file.
        file: String,
        /// Underlying I/O error.
        source: io::Error,
    },
    /// The configured segment size is invalid.
    #[error("segment_bytes {0} is not a multiple of 4096 between 16384 and 1073741824")]
    SegmentBytes(u32),
    /// A batch is too large for a segment.
    #[error(
        "a batch of {bytes} bytes exceeds the segment capacity of {max} bytes; write smaller \
         batches or use larger segments"
    )]
    TooLarge {
        /// The size of the batch on disk.
        bytes: u64,
        /// Maximum size of a batch.
        max: u64,
    },
    /// The caller passed an index beyond the end of the group's log.
    #[error(
        "group {group}: index {index} would leave a gap because the log ends at {last}; nothing was written"
    )]
    Gap {
        /// ID of the group.
        group: GroupId,
        /// The requested index.
        index: u64,
        /// Last index in the group's log.
        last: u64,
    },
    /// The requested index has been compacted.
    #[error("group {group}: index {index} has been compacted; the log starts after {compacted}")]
    Compacted {
        /// ID of the group.
        group: GroupId,
        /// The requested index.
        index: u64,
        /// Last compacted index.
        compacted: u64,
    },
    /// The term passed for a compaction does not match the entry's term.
    #[error("group {group}: index {index} has term {expected}, not {found}; nothing was written")]
    Term {
        /// ID of the group.
        group: GroupId,
        /// The index of the compaction.
        index: u64,
        /// The entry's term.
        expected: u64,
        /// Term passed by the caller.
        found: u64,
    },
    /// The batch is invalid: its entry indexes are not consecutive, or a vote or entry is too long.
    #[error("group {group}: {what}; nothing was written")]
    Misuse {
        /// ID of the group.
        group: GroupId,
        /// Description of the problem.
        what: &'static str,
    },
}

/// Returns whether an error indicates a full disk or an exceeded quota.
pub(crate) fn is_disk_full_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
