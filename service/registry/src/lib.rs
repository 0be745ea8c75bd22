//! The service registry. [`state`] decides who is told what and when, without a clock or a socket; [`api`] brings it to clients;
//! [`settings`] is what all nodes must agree on, and goes through the log.
//!
//! # Why it is so
//! - A node streams its changes by number and keeps the last 100,000: every other node is a cursor, not a queue. One that is further
//!   behind is told slot by slot, by the messages that repair differences, too.
//! - The end of a grace waits for all nodes: each tells how long ago it knew all that the living ones knew. A client that left one
//!   node and came to another just before a partition is not lost from the first one's lists.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod settings;
pub mod state;
