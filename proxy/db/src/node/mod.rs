//! Logs of proxies that the nodes of a cluster keep: an engine as `diwan-external-protocol` wants it, whose state is replicated.

/// The class of the frames that proxies send nodes.
pub const NODE_CLASS: &str = "diwan.db";

mod state;
mod wire;

pub use state::{NodeLogStatus, NodeLogs};
pub use wire::{read_reply, write_request};
