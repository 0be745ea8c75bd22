//! Decision logs in a store that several proxies share: etcd, PostgreSQL or the nodes of a Diwan
//! cluster.
//!
//! # Design
//!
//! Each proxy has its own log, identified by its worker ID, so proxies never wait for each other.
//! Another proxy takes over a log only when its owner is unresponsive. The takeover fences the old
//! owner, so the decisions cannot change during recovery.

mod decision_log;
mod driver;
mod store;

pub(super) use driver::{WORKER_MASK, log_name, open_shared_log};
pub use store::{LogFuture, LogStore, SharedLogs};
