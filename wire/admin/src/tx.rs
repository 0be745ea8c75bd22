//! Distributed transactions, below `/tx/v1`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransactionQuery {
    /// Lists finished transactions from this node's archive, the newest first.
    pub ended: bool,
    /// Selects transactions that wait for a decision or a resource manager.
    pub stuck: bool,
    /// Selects a Seata status, such as `Begin`.
    pub status: String,
    /// Selects the transactions that this application started.
    pub application: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Transaction {
    pub xid: String,
    #[cfg_attr(test, schemars(extend("x-may-exceed-2-53" = true)))]
    pub id: i64,
    /// The ID as a string, because JavaScript and jq round numbers above 2^53.
    pub id_text: String,
    pub name: String,
    pub application: String,
    pub group: String,
    /// Seata's name of the status.
    pub status: String,
    pub begun_ms: u64,
    /// The age of an open transaction, or the duration of a finished one.
    pub age_ms: u64,
    pub timeout_ms: u32,
    pub branches: Branches,
    /// The number of attempts to finish the branches.
    pub tries: u32,
    pub next_try_ms: Option<u64>,
    pub stuck: bool,
    /// The reason why the last attempt failed.
    pub trouble: String,
    /// Present if the transaction has finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
}

/// A transaction's branches: only their number in list responses, and the full list for a single
/// transaction.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Branches {
    Count(usize),
    List(Vec<Branch>),
}

impl Default for Branches {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl Branches {
    pub fn count(&self) -> usize {
        match self {
            Self::Count(count) => *count,
            Self::List(branches) => branches.len(),
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Branch {
    #[cfg_attr(test, schemars(extend("x-may-exceed-2-53" = true)))]
    pub id: i64,
    pub id_text: String,
    /// Branch type: `AT`, `TCC`, `SAGA` or `XA`.
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub resource: String,
    pub client: String,
    /// The locked rows.
    pub lock_key: String,
    /// The application's data.
    pub data: String,
    /// The result of the last phase-two call. Empty if the branch has not been called, or if the
    /// call succeeded.
    pub last_response: String,
    /// Whether the coordinator no longer calls the branch.
    pub finished: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransactionList {
    pub transactions: Vec<Transaction>,
    pub more: bool,
    pub total: Option<usize>,
    /// The number of open transactions, regardless of the filter.
    pub open: usize,
}

/// The part of a transaction to which a decision applies.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DecisionQuery {
    /// Limits `retry`, `stop` or `forget` to one branch.
    pub branch: Option<i64>,
    /// The database of the row that `unlock` releases.
    pub resource: String,
    /// The row that `unlock` releases, as `table:key`.
    pub row: String,
    /// Applies `commit`, `rollback` or `forget` although only a part of the transaction may take
    /// effect. Without it, such a decision is rejected with 409.
    pub allow_partial: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DecisionResult {
    /// The status of the transaction after the decision.
    pub status: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RowLock {
    pub resource: String,
    pub row: String,
    pub xid: Option<String>,
    #[cfg_attr(test, schemars(extend("x-may-exceed-2-53" = true)))]
    pub branch: i64,
    pub branch_text: String,
    /// The application that started the holder's transaction.
    pub application: Option<String>,
    /// The age of the holder's transaction.
    pub age_ms: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LockList {
    pub locks: Vec<RowLock>,
    pub more: bool,
    pub total: Option<usize>,
    /// The number of locked rows, regardless of the filter.
    pub locked: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LockQuery {
    /// Selects the databases whose name contains this string.
    pub resource: Option<String>,
    pub table: Option<String>,
    /// Selects a primary key.
    pub key: Option<String>,
    /// Selects the locks of a transaction.
    pub xid: Option<String>,
}

/// A row whose global lock transactions have competed for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContendedRow {
    pub resource: String,
    /// The row, as `table:key`.
    pub row: String,
    /// The number of requests that found the row locked.
    pub conflicts: u64,
    /// The number of those requests that were rejected. A client may repeat a rejected request.
    pub rejections: u64,
    /// The total time for which requests have waited for the row.
    pub waited_ms: u64,
    /// The time since the last conflict.
    pub idle_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContendedRowList {
    /// The rows with the most conflicts first.
    pub rows: Vec<ContendedRow>,
    pub more: bool,
    pub total: Option<usize>,
}
