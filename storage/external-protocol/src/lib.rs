//! Protocol for keeping a replicated log in an external log store: etcd or a PostgreSQL-compatible
//! database.
//!
//! The protocol performs no I/O and reads no clock. It emits [`Request`]s, whose responses may be
//! lost or delayed. Start reading at `Log`.
//!
//! Commands are stored in numbered blocks. One node owns the log for a term. Every transaction that
//! changes the log checks the term, and an append also checks the block number. A former owner
//! therefore cannot change anything, however late its requests arrive. If the response to an append
//! is lost, the owner first reads that block number and resends the same bytes if no block is
//! there. The lease only determines when other nodes try to take over. Safety does not depend on
//! it, except for the optional lease reads.
//!
//! # Design
//!
//! - An owner signals liveness by writing heartbeats ("beats") to the store. etcd's own leases are
//!   not used. Both stores thus share one protocol and one simulator, and only the configuration
//!   determines the lease duration.
//! - Every read waits until the node has applied the log up to the store's current end. This
//!   includes the owner, which may be the last node to learn that its own block was written.

mod block;
pub mod contract;
pub mod fuzz;
mod log;
mod record;
mod request;

pub use block::{Block, BlockError, COMMAND_PREFIX_BYTES, EMPTY_BLOCK_BYTES};
pub use log::{Config, Leadership, Log, LogError, Outcome, Rejection, Status, Step};
pub use record::{ChainError, Owner, Position, RecordError, Snapshot};
pub use request::{Failure, Head, Reply, Request, Seen, VALUE_BYTES_MAX};
