//! Limits that a whole cluster shares. [`state`] keeps the rules, in the log; [`share`] decides who may grant tokens and how many; [`api`]
//! speaks to Sentinel's clients, to its dashboard and to the other nodes.
//!
//! # Why it is so
//! - Tokens are not in the log: a disk takes longer than a client waits. Only the log's leader grants them, from memory, and only while a
//!   majority has told it within the last moments that it knows no newer leader.
//! - A new leader does not know what the one before has granted. It learns from a majority when that one can have granted last, and
//!   begins when that is as long ago as a rule looks back. So a limit holds whoever dies, sleeps or is cut off, and whenever.
//! - Other nodes ask the leader for their clients. Where a limit is high they get some more than was asked for, to be given out
//!   within the next moments without asking; what is left of it then is lost until the window has passed.

pub mod api;
pub mod fuzz;
pub mod role;
pub mod share;
pub mod state;
