//! The Raft groups of one node, as pure as the core under them: [`Group`] keeps what belongs to one group beside its
//! [`diwan_raft::Raft`] (proposals that wait for their outcome, reads that wait to be applied); [`WriteQueue`] brings the
//! writes of all into the log that they share; [`Budget`] bounds what all hold in memory together; [`Liveness`] watches the
//! other nodes; [`wire`] maps the core's messages to JRaft's and back, [`batch`] puts many into one frame, and [`hello`] proves on
//! a new connection that both sides know the cluster's token. Sockets, files and threads are the runtime's, or the simulator's.
//!
//! # Why it is so
//! - Nodes of ours speak JRaft's messages among themselves, too: one protocol, tested by every mixed group. Only their frame is
//!   another, for many at once; JRaft's own ping tells who understands it, so that nothing unknown is ever sent to a JRaft node.
//!   Nodes with a token greet each other first, but not an address that a group lists as JRaft's.
//! - A full disk keeps what does not fit waiting instead of failing it: the core need not take anything back, and all that waits is
//!   unacknowledged. Terms and votes overtake it, for they must never be written after a newer one.
//! - Silent groups trust the ping of nodes, not of groups. A node's answer names its start: one that was started anew has forgotten
//!   that it led.

#![warn(missing_docs)]

pub mod batch;
mod budget;
#[doc(hidden)]
pub mod fuzz;
mod group;
mod hard_state;
pub mod hello;
pub mod identity;
mod liveness;
mod outcome;
mod queue;
pub mod store;
mod throttle;
pub mod wire;

pub use budget::{Budget, Held, Limits};
pub use group::{Apply, Group, GroupReady, PROPOSAL_TIMEOUT};
pub use hard_state::companion;
pub use liveness::Liveness;
pub use outcome::{Outcome, ReadOutcome};
pub use queue::{Flushed, WriteQueue};
pub use throttle::Throttle;
