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
    /// False for a proxy of a release without moves, which would not take part in a switch.
    pub supports_moves: bool,
    /// The progress of a move, if this proxy runs it.
    pub move_status: Option<MoveStatus>,
    /// Up to 10 sessions whose transactions a switch is waiting for.
    pub open_sessions: Vec<String>,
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

/// The progress of a move of a logical database, and the response to `GET /move` at a proxy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveStatus {
    pub database: String,
    /// Name of the proxy that runs the move.
    pub proxy: String,
    pub phase: MovePhase,
    /// Whether clients use the new tables. Changes are then copied to the old ones.
    pub is_switched: bool,
    pub tables: usize,
    /// Number of rows that the current copy or verification has read.
    pub rows_done: u64,
    /// The servers' estimate of the number of rows that it must read.
    pub rows_total: u64,
    pub remaining_seconds: Option<u64>,
    pub rows_per_second_max: u64,
    /// Age of the oldest change that may not have been copied yet.
    pub lag_ms: Option<u64>,
    /// Number of changed rows that are locked or cannot be stored, and will be copied later.
    pub pending_rows: u64,
    /// The end of the last verification, if one has finished since the last copy.
    pub verified_ms: Option<u64>,
    /// Number of rows that differed in that verification.
    pub differences: u64,
    /// The reason why the copy is pausing.
    pub yields_to: Option<String>,
    /// The causes that stop the move or block a switch. They contain no values of rows.
    pub problems: Vec<String>,
    /// Examples of the affected rows. Only the proxy that runs the move has them, and it sends them
    /// only to administrators.
    pub examples: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MovePhase {
    #[default]
    Starting,
    Copying,
    Following,
    Verifying,
    /// A problem has interrupted the move. The proxy tries again every few seconds.
    Stopped,
}

/// The body of `POST /move/{plan|start|status|verify|switch|revert|finish}` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveRequest {
    /// Name and password of users with `admin: true`. The proxy must accept one of them.
    pub logins: Vec<(String, String)>,
    /// Name and text of each file of the new configuration, for `plan` and `start`.
    pub files: Vec<(String, String)>,
    /// For `start`: the maximum number of rows that the move reads per second.
    pub rows_per_second_max: Option<u64>,
    /// For `start`: whether an existing move copies all rows again.
    pub copies_again: bool,
    /// For `switch` and `revert`: the maximum time for which transactions are held.
    pub deadline_ms: u64,
    /// For `switch` and `revert`: whether sessions that are still open at half of the deadline are
    /// closed.
    pub kills_sessions: bool,
    /// For `finish`: whether the move may end while clients use the old tables.
    pub cancels: bool,
}

/// The response to `POST /move/plan` and `POST /move/start` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MovePlan {
    pub database: String,
    pub tables: Vec<PlannedTable>,
    /// The causes for which the move is refused.
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
    /// The recorded statements that the new rules would make slower or reject.
    pub statements: Vec<PlannedStatement>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedTable {
    pub name: String,
    /// The physical tables that have the rows now, as `DATA_SOURCE.TABLE`.
    pub from: Vec<String>,
    pub to: Vec<String>,
    /// The servers' estimate of the number of rows.
    pub rows: u64,
    pub bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedStatement {
    pub shape: String,
    pub calls: u64,
    pub is_rejected: bool,
    /// A description of how the new rules would run the statement, or why they would reject it.
    pub effect: String,
}

/// The response to `POST /move/switch` and `POST /move/revert` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveSwitched {
    /// The time from the request to hold transactions until all proxies had the new rules.
    pub pause_ms: u64,
}

/// The response to `POST /move/finish` at a proxy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveFinished {
    /// For each database with tables that are no longer used: its address, and the statement that
    /// drops them.
    pub unused_tables: Vec<(String, String)>,
}
