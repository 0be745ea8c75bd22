//! Outcomes of proposals and reads.

use diwan_storage_raft::ReadError;

/// Outcome of a proposal that the leader appended to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The proposal is committed at this index.
    Committed(u64),
    /// Another entry has replaced the proposal, so it will never be committed.
    NotCommitted,
    /// The leader lost its leadership, or the proposal timed out. It may or may not be committed.
    Unknown,
}

/// Outcome of a read barrier.
pub type ReadOutcome = Result<(), ReadError>;
