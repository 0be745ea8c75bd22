//! Basic types of the log: groups, entries, hard state and positions.

use std::fmt;

use bytes::Bytes;

/// ID of one of the groups that share the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct GroupId(pub u64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An entry of a group's log. The WAL does not interpret `kind` and `data`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Index of the entry. Indexes start at 1 and have no gaps.
    pub index: u64,
    /// Term of the leader that created the entry.
    pub term: u64,
    /// Type tag defined by the caller.
    pub kind: u8,
    /// Content defined by the caller.
    pub data: Bytes,
}

/// Term and vote, which a member must persist before it responds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HardState {
    /// The current term.
    pub term: u64,
    /// Opaque ID of the candidate voted for in `term`, at most 255 bytes.
    pub vote: Bytes,
}

/// An index and the term of the entry there. `(0, 0)` is the point before the first entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogPoint {
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
}

/// A position in the WAL, always at a batch boundary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position {
    /// The sequence number of the segment.
    pub segment: u64,
    /// Byte offset in the segment's file.
    pub offset: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}
