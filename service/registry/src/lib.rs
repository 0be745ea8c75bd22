//! The service registry, compatible with SOFARegistry and Nacos naming clients.
//!
//! Start with [`state`], which schedules pushes and replication without using a clock or a socket.
//! [`api`] connects it to clients. [`settings`] holds the data that all nodes must agree on, which
//! is replicated through the log.
//!
//! # Design
//!
//! - A node streams its changes by sequence number and keeps the last 100,000, so it needs only a
//!   cursor for each other node instead of a queue. A node that lags further is updated slot by
//!   slot, with the same messages that repair differences.
//! - A grace period ends only after all nodes have caught up. Each node reports how long ago it
//!   last had everything that the live nodes had. A client that moved to another node just before a
//!   partition therefore stays in the first node's lists.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod settings;
pub mod state;
