//! Runs: the parts of a queue whose index records are stored in sealed segments.

use serde::{Deserialize, Serialize};

/// Consecutive messages of one queue whose index records are in the same segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedRun {
    /// Offset of the first message. It is before the queue's start if the run is partly deleted.
    pub start: u64,
    /// Offset after the last message.
    pub end: u64,
    /// The [number](super::Segment::last) of the segment that stores the records.
    pub segment: u64,
    /// The oldest log entry in which one of the messages was first stored.
    pub oldest: u64,
    /// The newest log entry in which one of the messages was first stored.
    pub newest: u64,
    /// Size of the messages that are stored in the same segment as their records, in bytes.
    pub bytes: u64,
    /// The earlier segments that store the other messages, each with their size. Delayed and
    /// transactional messages can enter a queue after their own segment was sealed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late: Vec<(u64, u64)>,
}
