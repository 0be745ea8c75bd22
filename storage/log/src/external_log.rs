//! Interface through which a node uses a log in an external log store.

use bytes::Bytes;

use crate::applier::Versions;
use crate::envelope::Kind;
use crate::{Committed, ProposalError, ReadError};

/// Callback for the result of a proposal.
pub type Proposed = Box<dyn FnOnce(Result<Committed, ProposalError>)>;
/// Callback for the result of a read barrier.
pub type Read = Box<dyn FnOnce(Result<(), ReadError>)>;

/// A log that is stored outside the node's own write-ahead log. It is used only on the node's
/// thread.
pub trait ExternalLog {
    /// Proposes an entry. Calls `done` exactly once with the result.
    fn propose(&self, kind: Kind, data: Bytes, done: Proposed);

    /// Calls `done` exactly once, when a read of this node's state machine is linearizable or has
    /// failed.
    fn read(&self, done: Read);

    /// Returns the names of the participating nodes.
    fn members(&self) -> Vec<String>;

    /// Returns whether this node is the leader and has applied all entries of earlier epochs.
    fn leads(&self) -> bool;

    /// Returns the active and supported command versions.
    fn versions(&self) -> Versions;

    /// Returns whether the log's entries carry a wall time.
    fn is_dated(&self) -> bool {
        false
    }

    /// See [`crate::provider::WallTimeline::future_ms`].
    fn future_ms(&self, wall_ms: u64) -> Option<u64> {
        let _ = wall_ms;
        None
    }

    /// Hands leadership to another node if this node is the leader.
    fn hand_over(&self) {}
}
