//! A coordinator for distributed transactions that works with unmodified Seata clients.
//!
//! Start with [`state`], the replicated state machine that makes all decisions. [`api`] connects it
//! to clients.
//!
//! # Design
//!
//! - The requests from one turn of the coordinator's thread form one log entry. They are written
//!   and synced together, so a transaction costs a few microseconds under load.
//! - Every node accepts clients, and the leader decides. Requests are forwarded as operations, and
//!   phase-two calls go through the node that holds the connection. Idempotent requests are retried
//!   until there is a leader.
//! - There is a single log, because transactions share row locks. Sagas share none and can use
//!   several logs.

pub mod api;
pub mod role;
pub mod state;
