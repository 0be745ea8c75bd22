//! Storage of the database proxies' decision logs on cluster nodes: a replicated log store that
//! implements the requests of `diwan-storage-external-protocol`.

/// Frame class of the requests that proxies send to nodes.
pub const NODE_CLASS: &str = "diwan.db";
/// Name of the log that holds the proxies' shared configuration.
pub const CONFIGURATION_LOG: &str = "db-configuration";
/// Prefix of the numbered logs whose snapshot records are the proxies' reports, as JSON.
pub const REPORT_LOG_PREFIX: &str = "db-report-";

pub mod role;
mod state;
mod wire;

pub use state::{NodeLogStatus, NodeLogs, RESTORED_TERMS};
pub use wire::{read_reply, write_request};
