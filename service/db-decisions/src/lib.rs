//! Storage of the database proxies' decision logs on cluster nodes: a replicated log store that
//! implements the requests of `diwan-storage-external-protocol`.

/// Frame class of the requests that proxies send to nodes.
pub const NODE_CLASS: &str = "diwan.db";
/// Name of the log that holds the proxies' shared configuration.
pub const CONFIGURATION_LOG: &str = "db-configuration";
/// Name of the log through which a proxy sends `KILL` to the others.
pub const KILL_LOG: &str = "db-kills";
/// Name of the log that holds the end of each `SEQUENCE` generator's last block.
pub const SEQUENCE_LOG: &str = "db-sequences";
/// Prefix of the numbered logs whose snapshot records are the proxies' reports, as JSON.
pub const REPORT_LOG_PREFIX: &str = "db-report-";
/// Description of the metric `diwan_db_periods_running_out`, which proxies and nodes both export.
pub const RUNNING_OUT_HELP: &str =
    "Whether the periods of an INTERVAL table end soon or cannot be extended (1) or not (0)";

pub mod role;
mod state;
mod wire;

pub use state::{NodeLogStatus, NodeLogs, RESTORED_TERMS};
pub use wire::{read_reply, write_request};
