//! A log as those see it who serve its clients, whoever keeps it.

use bytes::Bytes;

use crate::applier::Versions;
use crate::envelope::Kind;
use crate::{Committed, ProposalError, ReadError};

/// Is told how a proposal ended.
pub type Proposed = Box<dyn FnOnce(Result<Committed, ProposalError>)>;
/// Is told how a read ended.
pub type Read = Box<dyn FnOnce(Result<(), ReadError>)>;

/// A log that is kept elsewhere than in a node's own write-ahead log. It is used on the node's thread only.
pub trait ExternalLog {
    /// Proposes what an entry may hold; `done` is told the outcome, exactly once.
    fn propose(&self, kind: Kind, data: Bytes, done: Proposed);

    /// Waits until a read of this node's state machine is linearizable; `done` is told, exactly once.
    fn read(&self, done: Read);

    /// The names of the nodes that take part.
    fn members(&self) -> Vec<String>;

    /// Whether this node leads, and has applied everything that was proposed before.
    fn leads(&self) -> bool;

    /// The versions of the log's commands.
    fn versions(&self) -> Versions;

    /// Whether the log's entries carry a wall time.
    fn is_dated(&self) -> bool {
        false
    }

    /// See [`crate::provider::WallTimeline::future_ms`].
    fn future_ms(&self, wall_ms: u64) -> Option<u64> {
        let _ = wall_ms;
        None
    }

    /// Lets another node lead the log, if this node does.
    fn hand_over(&self) {}
}
