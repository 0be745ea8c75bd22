//! Configuration push. [`state`] decides, in the log, which release of a configuration is whose; [`api`] brings it to the clients of
//! Nacos and Apollo, and tells them when it changes.
//!
//! # Why it is so
//! - One model serves all wires: a configuration is named by namespace, group and data id, which are Apollo's application, cluster and
//!   namespace. Nacos' beta and tag, Apollo's gray rules and `diwan config rollout` are one thing: a release for some clients.
//! - What is acknowledged can be read: the node that answers waits until its own copy of the log has the change. No clock is compared.

pub mod api;
mod format;
pub mod fuzz;
pub mod role;
pub mod state;

pub use format::{FormError, check};
