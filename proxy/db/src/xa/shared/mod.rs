//! Decisions in logs that several proxies share: etcd, PostgreSQL or a cluster's nodes keep them.
//!
//! # Why it is so
//! - Each proxy has a log of its own, by its number, and another one takes the log only when its owner is silent. So proxies never wait
//!   for each other, and what a dead one has decided cannot change any more when somebody finishes it.

mod decision_log;
mod driver;
mod store;

pub(crate) use driver::RESTORED_TERMS;
pub(super) use driver::{WORKER_MASK, log_name, open};
pub use store::{LogFuture, LogStore, SharedLogs};
