//! Log entries and their IDs.

use std::sync::Arc;

use bytes::Bytes;

use crate::configuration::Configuration;
use crate::identity::ClusterId;

/// Term and index of a log entry. IDs are ordered by term first, which is how Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// Term of the leader that wrote the entry.
    pub term: u64,
    /// Position in the log, starting at 1.
    pub index: u64,
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Term and index of the entry.
    pub id: LogId,
    /// Content of the entry.
    pub payload: Payload,
}

/// Content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// An entry without content.
    NoOp,
    /// A command for the state machine.
    Data(Bytes),
    /// A new membership. It takes effect as soon as it is appended, before it is committed.
    Configuration(Arc<Configuration>),
    /// The ID for a log that predates IDs. It takes effect when it is committed.
    ClusterId(ClusterId),
}

impl Entry {
    /// Returns the size that the entry counts against byte limits.
    pub fn weight(&self) -> usize {
        self.payload.weight()
    }
}

impl Payload {
    /// Returns the size counted against byte limits: the data plus a fixed overhead.
    pub(crate) fn weight(&self) -> usize {
        const OVERHEAD_BYTES: usize = 48;
        let content_bytes = match self {
            Self::NoOp | Self::ClusterId(_) => 0,
            Self::Data(data) => data.len(),
            Self::Configuration(configuration) => configuration.members().len() * 32,
        };
        OVERHEAD_BYTES + content_bytes
    }
}
