//! Statistics of the write-ahead log.

/// Current sizes of the log, and counters since it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Size of the live entries, hard states and compaction points, including record headers.
    pub live_bytes: u64,
    /// Total size of the log's files, including spares.
    pub disk_bytes: u64,
    /// Number of segments in use.
    pub segments: u64,
    /// Number of files ready to become segments. One of them is the reserve for batches without
    /// entries.
    pub spares: u64,
    /// Number of batches written, including those for rewriting.
    pub batches: u64,
    /// Total size of the written batches, including padding.
    pub written_bytes: u64,
    /// Number of completed syncs.
    pub syncs: u64,
    /// Number of records rewritten from old segments.
    pub rewrites: u64,
    /// Total size of the batches for rewriting.
    pub rewritten_bytes: u64,
    /// Number of segments that left the log.
    pub segments_freed: u64,
    /// Number of segment files created.
    pub files_made: u64,
    /// Number of segment files deleted.
    pub files_removed: u64,
    /// Number of times that a write waited for a segment to be created or prepared.
    pub stalls: u64,
    /// Number of batches rejected because the disk was full.
    pub refused_full: u64,
    /// Whether the disk has no space for another segment file.
    pub full: bool,
    /// Number of torn batches discarded during recovery.
    pub torn_batches: u64,
    /// Total size of the torn batches.
    pub torn_bytes: u64,
}
