//! The I/O-free parts of a node that hosts many Raft groups. The runtime or the simulator provides
//! sockets, files and threads.
//!
//! - [`Group`] wraps a [`diwan_storage_raft::Raft`] and tracks its pending proposals and reads.
//!   Start reading here.
//! - [`WriteQueue`] writes the changes of all groups to their shared write-ahead log.
//! - [`Budget`] limits the memory that all groups use together.
//! - [`Liveness`] tracks which other nodes respond.
//! - [`wire`] converts between core messages and JRaft messages.
//! - [`batch`] packs many messages into one frame.
//! - [`hello`] authenticates new connections with the cluster token.
//!
//! # Design
//!
//! - Diwan nodes also use JRaft's messages among themselves, so there is one protocol and every
//!   mixed group tests it. Only the framing differs, to allow batches. JRaft's ping reveals which
//!   nodes support batches, so a JRaft node never receives an unknown frame. Nodes with a token
//!   perform a handshake first, except with addresses that a group lists as JRaft nodes.
//! - When the disk is full, entries wait instead of failing. They are unacknowledged, and the core
//!   does not have to undo anything. Terms and votes overtake the waiting entries, because an old
//!   vote must never be written after a newer one.
//! - Quiescent groups rely on pings between nodes rather than per-group heartbeats. A ping response
//!   includes the node's incarnation, because a restarted node is no longer the leader.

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

pub use budget::{Budget, Limits, ResourceUsage};
pub use group::{CommittedEntry, Group, GroupReady, PROPOSAL_TIMEOUT};
pub use hard_state::companion_group_id;
pub use liveness::Liveness;
pub use outcome::{Outcome, ReadOutcome};
pub use queue::{FlushOutcome, WriteQueue};
pub use throttle::Throttle;
