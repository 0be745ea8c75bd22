//! Routes of a single node: its status, audit log, backups, logins and key-value store.

use serde::{Deserialize, Serialize};

use crate::ApiError;

/// The health of a node and its roles.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeStatus {
    pub node: String,
    pub version: String,
    /// The result of `/readyz`.
    pub ready: bool,
    /// A one-line summary of the cluster's health.
    pub cluster: String,
    /// Problems of the node or its cluster. The list is empty if both are healthy.
    pub problems: Vec<String>,
    pub roles: Vec<RoleStatus>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RoleStatus {
    pub name: String,
    /// State of the role: `running`, `starting` or `off`.
    pub state: String,
    /// The addresses on which the role serves its clients.
    pub addresses: Vec<String>,
}

/// A page of the audit log: the newest matching changes in chronological order. `offset` counts
/// back from the newest change.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AuditLog {
    pub changes: Vec<AuditEntry>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AuditEntry {
    /// Time of the change, in RFC 3339 format.
    pub time: String,
    pub who: Option<String>,
    pub from: String,
    /// The HTTP method, or the name of another protocol.
    pub method: String,
    pub what: String,
    /// The HTTP status of the response.
    pub outcome: u16,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupQuery {
    /// With the value `true`, includes the node's traces.
    pub traces: String,
}

/// The user who is logged in.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Identity {
    pub name: Option<String>,
    pub role: Option<String>,
    /// The namespaces to which a viewer is limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StoreResult {
    pub done: bool,
    /// The index of the log entry.
    pub index: u64,
}

/// Error response of a failed write to the key-value store.
#[derive(Debug, Serialize)]
pub struct StoreError {
    #[serde(flatten)]
    pub error: ApiError,
    /// Outcome of the write: `refused`, `not committed` or `unknown`.
    pub outcome: &'static str,
}
