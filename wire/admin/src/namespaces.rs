//! Namespaces of configuration items and operations on many items, below `/config/v1/namespaces`.

use serde::{Deserialize, Serialize};

/// A namespace. It exists if it was created explicitly or has an item.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Namespace {
    /// The ID that clients use. The default namespace is `public`.
    pub id: String,
    /// The display name.
    pub name: String,
    pub description: String,
    /// The number of items that the caller may read.
    pub configs: usize,
    /// Whether each change needs a second user's approval.
    pub protected: bool,
    /// Whether `${secret:NAME}` is replaced in its configurations.
    pub secrets: bool,
    /// The value for `expected_version`. It is 0 for a namespace without a name or description.
    pub version: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NamespaceList {
    pub namespaces: Vec<Namespace>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PutNamespace {
    /// The display name. An empty one stands for the ID. If omitted, the current one is kept.
    pub name: Option<String>,
    /// If omitted, the current description is kept.
    pub description: Option<String>,
    /// Fails if the namespace exists.
    pub create: bool,
}

/// The handling of items that exist in the target namespace with other content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ConflictPolicy {
    /// Nothing is written.
    #[default]
    Abort,
    Skip,
    Overwrite,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransferQuery {
    pub policy: ConflictPolicy,
    /// Reports what would happen, and writes nothing.
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CloneItems {
    pub items: Vec<CloneItem>,
}

/// An item whose live release is copied.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CloneItem {
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    /// The group of the copy. The default is the source's.
    pub to_group: Option<String>,
    /// The data ID of the copy. The default is the source's.
    pub to_data_id: Option<String>,
}

/// The relation of an entry to the target namespace before the transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum TransferStatus {
    #[default]
    New,
    /// The target has the same content.
    Same,
    /// The target has other content.
    Conflict,
    /// The name, the size or the encoding is invalid.
    Invalid,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransferEntry {
    pub group: String,
    pub data_id: String,
    pub status: TransferStatus,
    pub written: bool,
    /// The reason why the entry is invalid.
    pub error: Option<String>,
    /// The reason why an application may fail to load the content, which is copied nevertheless.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The result of an import or a clone.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TransferReport {
    pub entries: Vec<TransferEntry>,
    /// The number of published items.
    pub written: usize,
    /// The number of items that were proposed instead.
    pub proposed: usize,
    /// Whether the namespace is protected, so that the items can only be proposed.
    pub needs_approval: bool,
    /// Whether an invalid entry, or a conflict under the policy `abort`, stops the transfer.
    pub aborted: bool,
    /// The files of the archive that are not configurations.
    pub unrecognized: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExportQuery {
    pub group: Option<String>,
    /// Selects items as a comma-separated list of `GROUP/DATA-ID`.
    pub items: Option<String>,
}
