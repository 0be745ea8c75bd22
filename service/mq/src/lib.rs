//! The message queue. [`state`] has topics, queues and groups, and goes through a log that keeps its entries: a message's bytes are there and
//! nowhere else. [`api`] speaks to RocketMQ's clients of both generations.
//!
//! # Why it is so
//! - A queue is an index into the log: 20 bytes per message. Consumers read from the entries that the log has written anyway.
//! - What is delivered later, once more, or once its transaction is committed, is the same bytes again: only the index grows.
//! - The log is deleted only from its start, so long-lived messages are copied forward. A message's
//!   `Position` is its permanent identity, and a separate map holds the location of its newest copy.
//! - Every node serves everything. Reading needs what is committed, which each has; what changes something goes to the leader by itself.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod state;
