//! Transactions over several databases: all of them commit, or none.
//!
//! # Why it is so
//! - A database that has prepared its branch waits for a decision, also when it is killed. The decision to commit is in a log before the
//!   first database hears of it; what has no decision is rolled back. So whoever opens the log next can finish everything.
//! - A branch's name says which log decides on it and since which opening: proxies do not touch each other's branches, and what an
//!   earlier run has left is known to be left.
//! - A log has one proxy at a time. Where several proxies share the place of their logs (`shared/`), each finishes what dead ones have left
//!   by taking their logs (`logs.rs`).

mod commit;
mod decisions;
mod disk;
mod id;
mod logs;
mod resolution;
mod server;
mod shared;
mod sweep;

pub(crate) use commit::{Outcome, Part, commit, undo};
pub(crate) use decisions::{LogError, Number, Undecided};
pub use disk::OpenError;
pub(crate) use id::Branch;
pub use id::TransactionId;
pub(crate) use logs::Logs;
pub(crate) use resolution::{Participant, Resolution};
pub(crate) use server::Server;
pub(crate) use shared::RESTORED_TERMS;
pub use shared::{LogFuture, LogStore, SharedLogs};
pub(crate) use sweep::{End, end, sweep};

#[cfg(test)]
pub(crate) use decisions::{Decisions, Opened, Request, Writer};
#[cfg(test)]
pub(crate) use server::say;
