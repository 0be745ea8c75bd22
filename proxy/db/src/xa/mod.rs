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

pub(crate) use commit::{CommitBranch, CommitOutcome, commit_transaction, roll_back_xa_branch};
pub(crate) use decisions::{LogError, WorkerAssignment, XaTransaction};
pub use disk::OpenError;
pub(crate) use id::Branch;
pub use id::TransactionId;
pub(crate) use logs::DecisionLogs;
pub(crate) use pause::{CommitPause, PauseError};
pub(crate) use resolution::{Participant, Resolution};
pub(crate) use server::XaServer;
pub use shared::{LogFuture, LogStore, SharedLogs};
pub(crate) use sweep::{BranchOutcome, resolve_branch, sweep_shard};

#[cfg(test)]
pub(crate) use decisions::{Decisions, LogWriter, OpenedLog, WriterRequest};
#[cfg(test)]
pub(crate) use server::run_statements;
#[cfg(test)]
pub(crate) use sweep::sweep_server;
