//! The coordinator of distributed transactions, to which Seata's clients speak unchanged. [`state`] decides, and goes through the log;
//! [`api`] brings it to clients.
//!
//! # Why it is so
//! - Requests of one turn of the coordinator's thread are one entry of the log: decided, written and synced together, so that a
//!   transaction costs a few microseconds when there are many.
//! - Any node takes clients, the leading one decides. Requests travel as the operations that they are, calls leave through the node
//!   that has the connection, and what can be repeated without harm is repeated until somebody leads.
//! - There is one log: transactions share row locks. Sagas do not, and may have many.

pub mod api;
pub mod role;
pub mod state;
