//! Atomic commit of transactions across databases, using XA two-phase commit.
//!
//! # Design
//!
//! - A prepared branch waits for a decision, even across a database crash. The decision to commit
//!   is logged before any database receives it, and a branch without a decision is rolled back
//!   (presumed abort). The next owner of the log can therefore resolve every branch.
//! - A branch's XID contains the ID and epoch of its decision log. Proxies thus leave each other's
//!   branches alone and recognise those of an earlier run.
//! - A log has one owner at a time. When proxies share a log store (`shared/`), they recover the
//!   transactions of a failed proxy by adopting its log (`logs.rs`).

mod commit;
mod decisions;
mod disk;
mod id;
mod logs;
mod pause;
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
pub(crate) use pause::{CommitPause, PauseError};
pub(crate) use resolution::{Participant, Resolution};
pub(crate) use server::Server;
pub use shared::{LogFuture, LogStore, SharedLogs};
pub(crate) use sweep::{End, end, sweep_shard};

#[cfg(test)]
pub(crate) use decisions::{Decisions, Opened, Request, Writer};
#[cfg(test)]
pub(crate) use server::say;
#[cfg(test)]
pub(crate) use sweep::sweep;
