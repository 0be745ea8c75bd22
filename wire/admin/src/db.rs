//! Database proxies: `/db/v1` on a node, and the admin port of `diwan db`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProxyList {
    pub proxies: Vec<ProxyLog>,
    /// The latest report of each proxy. The filter applies to their names, and the limit does not.
    pub reports: Vec<ProxyReport>,
    pub more: bool,
    pub total: Option<usize>,
}

/// The log in which one proxy stores its commit decisions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProxyLog {
    pub log: String,
    pub owner: Option<String>,
    pub term: u64,
    pub blocks: u64,
    pub bytes: u64,
}

/// The state that a proxy reports to its log store every few seconds.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProxyReport {
    /// The proxy's host name and its address for clients.
    pub name: String,
    /// The version of the rules and the schema that the proxy has applied.
    pub epoch: u64,
    pub reported_ms: u64,
    /// False if the proxy has left or has stopped reporting. The other fields are then out of date.
    pub running: bool,
    pub clients: usize,
    /// The reasons why the proxy is not ready.
    pub problems: Vec<String>,
    /// Differences between the servers, missing grants, and periods that are running out.
    pub warnings: Vec<String>,
    pub databases: Vec<Database>,
    /// Up to 100 transactions that are prepared or decided, but have not finished.
    pub transactions: Vec<OpenTransaction>,
    /// The tables whose periods end soon or cannot be extended, as `DATABASE.TABLE`.
    pub tables_running_out: Vec<String>,
    /// The 10 costliest shapes and the 10 latest slow statements, each cut at 300 characters.
    pub statements: Statements,
}

/// The response to `GET /status` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProxyStatus {
    pub clients: ClientCounts,
    pub databases: Vec<Database>,
    pub transactions: TransactionCounts,
    /// The reasons why the proxy is not ready.
    pub problems: Vec<String>,
    /// Differences between the servers, missing grants, and periods that are running out.
    pub warnings: Vec<String>,
}

/// The response to `GET /statements` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Statements {
    /// The shapes, with the highest total time first.
    pub shapes: Vec<StatementShape>,
    /// The latest slow statements, with the newest first.
    pub slow: Vec<SlowStatement>,
    pub slow_total: u64,
    /// Number of shapes that were removed because the table was full.
    pub evicted_shapes: u64,
}

/// The totals of the statements that differ only in their values.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StatementShape {
    pub database: String,
    /// The text of the statements, with `?` for each value.
    pub shape: String,
    pub calls: u64,
    pub errors: u64,
    pub total_us: u64,
    pub max_us: u64,
    /// Number of shards reached, summed over all calls.
    pub shards: u64,
    /// Number of rows copied into temporary tables, summed over all calls.
    pub copied_rows: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SlowStatement {
    pub finished_ms: u64,
    pub database: String,
    pub user: String,
    pub shape: String,
    pub duration_us: u64,
    pub shards: u64,
    pub copied_rows: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClientCounts {
    pub open: u64,
    pub logins: u64,
    pub refused: u64,
    pub commands: u64,
    pub errors: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Database {
    pub name: String,
    pub up: bool,
    pub primary: bool,
    pub accepts_writes: bool,
    pub lag_seconds: Option<u64>,
    pub connections_used: usize,
    pub connections_idle: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransactionCounts {
    pub one_phase: u64,
    pub two_phase: u64,
    pub rolled_back: u64,
    pub unknown: u64,
    pub lost: u64,
    pub unconfirmed: u64,
}

/// An element of the response to `GET /tx` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OpenTransaction {
    pub id: String,
    pub state: String,
    pub databases: Vec<String>,
}

/// The response to `POST /tx/{id}/{commit|rollback}` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Resolved {
    pub branches: usize,
}
