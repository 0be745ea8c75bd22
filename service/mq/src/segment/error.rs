//! Errors from reading segments.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The reason why a segment could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// Neither the disk nor the object store has the segment.
    #[error("segment {0} is missing")]
    Missing(String),
    /// A checksum does not match, or the content is invalid.
    #[error("segment {0} is corrupt: {1}")]
    Corrupt(String, &'static str),
    /// The disk or the object store has failed. A later attempt may succeed.
    #[error("segment {0} is unavailable: {1}")]
    Unavailable(String, io::Error),
    /// The data is not in memory, and the caller has requested [`Access::Cached`](super::Access).
    #[error("the segment's data is not cached")]
    NotCached,
}

impl SegmentError {
    /// Returns the name of the file whose repair may cure this error.
    pub fn file_name(&self) -> Option<String> {
        match self {
            Self::Missing(name) | Self::Corrupt(name, _) | Self::Unavailable(name, _) => {
                Some(format!("{name}{}", super::store::EXTENSION))
            }
            Self::NotCached => None,
        }
    }

    pub(super) fn from_io(name: &str, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::Missing(name.to_owned()),
            io::ErrorKind::UnexpectedEof => Self::Corrupt(name.to_owned(), "it is truncated"),
            _ => Self::Unavailable(name.to_owned(), error),
        }
    }
}

impl From<SegmentError> for io::Error {
    fn from(error: SegmentError) -> Self {
        Self::other(error)
    }
}

/// The number of failed reads of each kind.
#[derive(Debug, Default)]
pub struct ErrorCounts([AtomicU64; 3]);

impl ErrorCounts {
    /// Counts an error.
    pub fn add(&self, error: &SegmentError) {
        let kind = match error {
            SegmentError::Missing(_) => 0,
            SegmentError::Corrupt(..) => 1,
            SegmentError::Unavailable(..) => 2,
            SegmentError::NotCached => return,
        };
        self.0[kind].fetch_add(1, Relaxed);
    }

    /// Counts a read whose caller has stopped waiting as `unavailable`.
    pub fn add_timeout(&self) {
        self.0[2].fetch_add(1, Relaxed);
    }

    /// Returns the name and the count of each kind.
    pub fn counts_by_kind(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.0.iter().map(|count| count.load(Relaxed));
        ["missing", "corrupt", "unavailable"]
            .into_iter()
            .zip(counts)
    }
}
