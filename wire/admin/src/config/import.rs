//! The import of configurations and accounts from another server, below `/config/v1/import`.

use serde::{Deserialize, Serialize};

use super::{Audience, ReleaseMetadata};
use crate::namespaces::TransferStatus;

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigImportQuery {
    /// Publishes the content of items that already exist. Users are never overwritten.
    pub overwrite: bool,
    /// Reports what would happen, and writes nothing.
    pub dry_run: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigImport {
    pub namespaces: Vec<ImportedNamespace>,
    pub items: Vec<ImportedItem>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedNamespace {
    pub id: String,
    /// The display name.
    pub name: String,
    pub description: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedItem {
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    /// The current release. Null if the item was deleted or has only gray releases.
    pub live: Option<ImportedRelease>,
    /// The previous releases, oldest first. They are stored only if the item has never existed.
    pub earlier: Vec<ImportedRelease>,
    pub grays: Vec<ImportedGray>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedRelease {
    pub content: String,
    pub about: ReleaseMetadata,
    /// Time of publication, in milliseconds since the Unix epoch. The default is now.
    pub at_ms: Option<u64>,
    /// Time at which the item was deleted, if that happened while this release was current.
    pub deleted_at_ms: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportedGray {
    /// Name of the gray release: `beta` or `tag_TAG`.
    pub name: String,
    pub audience: Audience,
    pub release: ImportedRelease,
}

/// The result of an import for one object. In a dry run, it is the predicted result.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportOutcome {
    pub status: TransferStatus,
    pub written: bool,
    /// The number of previous releases that were written.
    pub earlier_written: usize,
    /// The number of gray releases or permissions that were written.
    pub parts_written: usize,
    /// The reason why the object is invalid.
    pub error: Option<String>,
    /// The parts of the object that were not written, each with the reason.
    pub omissions: Vec<String>,
    /// The reason why an application may fail to load the content.
    pub warning: Option<String>,
}

/// The outcomes, in the order of the request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigImportReport {
    pub namespaces: Vec<ImportOutcome>,
    pub items: Vec<ImportOutcome>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AccountImport {
    pub users: Vec<ImportedUser>,
    pub roles: Vec<ImportedRole>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedUser {
    pub name: String,
    /// The bcrypt hash of the password.
    pub password_hash: String,
    pub admin: bool,
}

/// A role of Nacos.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedRole {
    pub name: String,
    /// Names of the users who have the role. Only users that this import creates receive it.
    pub members: Vec<String>,
    pub permissions: Vec<ImportedPermission>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImportedPermission {
    /// The pattern `NAMESPACE:GROUP:KIND/NAME`.
    pub resource: String,
    /// `r`, `w` or `rw`.
    pub action: String,
}

/// The outcomes, in the order of the request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AccountImportReport {
    pub users: Vec<ImportOutcome>,
    pub roles: Vec<ImportOutcome>,
}
