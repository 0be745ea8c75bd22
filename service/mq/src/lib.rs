//! The message queue, compatible with RocketMQ's remoting and gRPC clients.
//!
//! Start with [`state`], the replicated state machine that holds topics, queues and consumer
//! groups. New messages are in the entries of its log, and older ones are in [`segment`] files.
//! [`api`] implements the client protocols.
//!
//! # Design
//!
//! - A queue is an index of messages. A message's `Position` names the log entry in which it was
//!   first stored, and is its permanent identity.
//! - Delayed delivery, retries and transaction commits reuse the stored bytes. Only the index
//!   grows.
//! - Sealing moves the messages of old entries and their index to a file, so neither the log nor
//!   the memory grows with the number of retained messages.
//! - Every node serves every request. Reads use the node's committed state, and changes are
//!   forwarded to the leader.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod segment;
pub mod state;
