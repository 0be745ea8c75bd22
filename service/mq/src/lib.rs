//! The message queue, compatible with RocketMQ's remoting and gRPC clients.
//!
//! Start with [`state`], the replicated state machine that holds topics, queues and consumer
//! groups. Its log retains entries, and these are the only copy of a message's bytes. [`api`]
//! implements the client protocols.
//!
//! # Design
//!
//! - A queue is an index into the log, with 20 bytes per message. Consumers read directly from the
//!   log's entries.
//! - Delayed delivery, retries and transaction commits reuse the stored bytes. Only the index
//!   grows.
//! - The log is deleted only from its start, so compaction copies old messages forward. A message's
//!   `Position` is its permanent identity, and a separate map holds the location of its newest
//!   copy.
//! - Every node serves every request. Reads use the node's committed state, and changes are
//!   forwarded to the leader.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod state;
