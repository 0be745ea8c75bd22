//! The configuration service, compatible with Nacos and Apollo clients.
//!
//! Start with [`state`], the replicated state machine that stores releases and decides which one a
//! client receives. [`api`] serves the releases to clients and notifies them of changes.
//!
//! # Design
//!
//! - One data model serves all protocols. A configuration is identified by namespace, group and
//!   data ID, which correspond to Apollo's application, cluster and namespace. Nacos betas and
//!   tags, Apollo gray rules and `diwan config rollout` are all gray releases.
//! - An acknowledged change is readable on the node that acknowledged it, because that node first
//!   waits until it has applied the change. No clocks are compared.

pub mod api;
mod format;
pub mod fuzz;
pub mod role;
pub mod state;

pub use format::{FormatError, check_syntax, find_warning};
