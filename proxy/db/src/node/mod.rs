//! Storage of the proxies' decision logs on cluster nodes: a replicated log store that implements
//! the requests of `diwan-external-protocol`.

/// Frame class of the requests that proxies send to nodes.
pub const NODE_CLASS: &str = "diwan.db";

mod state;
mod wire;

pub use state::{NodeLogStatus, NodeLogs};
pub use wire::{read_reply, write_request};
