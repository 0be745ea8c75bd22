//! Configuration items, below `/config/v1/items`.

mod import;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use import::{
    AccountImport, AccountImportReport, ConfigImport, ConfigImportQuery, ConfigImportReport,
    ImportOutcome, ImportedGray, ImportedItem, ImportedNamespace, ImportedPermission,
    ImportedRelease, ImportedRole, ImportedUser,
};

/// The metadata of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReleaseMetadata {
    /// The format of the content, such as `yaml`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Comma-separated tags.
    pub tags: String,
    pub description: String,
    pub application: String,
    /// The key with which a Nacos client has encrypted the content.
    pub encrypted_data_key: String,
    pub author: String,
}

/// The clients that receive a gray release.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    /// A percentage of the clients.
    Percent(u8),
    /// The clients at these IP addresses.
    Ips(Vec<String>),
    /// The clients with this label.
    Label { name: String, value: String },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Release {
    /// Release number. The releases of an item are numbered from 1.
    pub number: u64,
    pub revision: u64,
    /// Time of publication, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub md5: String,
    pub about: ReleaseMetadata,
    pub bytes: usize,
    /// Content of the release. Omitted in list responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// A release that only some clients receive.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GrayRelease {
    pub audience: Audience,
    pub release: Release,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigItem {
    /// Full name of the item: `NAMESPACE/GROUP/DATA-ID`.
    pub name: String,
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    pub revision: u64,
    /// Release that clients receive by default. Null if the item was deleted or has only gray
    /// releases.
    pub live: Option<Release>,
    pub grays: BTreeMap<String, GrayRelease>,
    /// Previous releases. Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier: Option<Vec<Release>>,
}

impl ConfigItem {
    /// Returns the previous, live and gray releases by number.
    pub fn releases(&self) -> BTreeMap<u64, &Release> {
        let grays = self.grays.values().map(|gray| &gray.release);
        let releases = self.earlier.iter().flatten().chain(&self.live).chain(grays);
        releases.map(|release| (release.number, release)).collect()
    }

    /// Returns the content of the live release.
    pub fn into_content(self) -> Option<String> {
        self.live?.content
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigItemList {
    pub items: Vec<ConfigItem>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PublishRequest {
    pub content: String,
    /// The format of the content, such as `yaml`. If omitted, the item keeps its format.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Comma-separated tags. If omitted, the item keeps its tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<String>,
    /// If omitted, the item keeps its description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// If omitted, the item keeps its application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// The key with which a Nacos client has encrypted the content. If omitted, unchanged content
    /// keeps its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted_data_key: Option<String>,
    #[serde(default)]
    pub author: String,
    /// Publishes only if the current content has this MD5.
    pub expected_md5: Option<String>,
    /// Clients that receive the release. If set, the release is a gray release.
    pub audience: Option<Audience>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PublishResponse {
    pub revision: u64,
    /// The reason why an application may fail to load the published content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<SyntaxProblem>,
}

/// The parameters of `rollback`, `rollout`, `promote` and `halt`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReleaseAction {
    /// The release that `rollback` restores. The default is the previous one.
    pub number: Option<u64>,
    pub author: String,
    /// The new audience of `rollout`.
    pub audience: Option<Audience>,
    /// Name of the gray release. The default is `rollout`; releases made through the Nacos API are
    /// named `beta` or `tag_TAG`.
    pub gray: Option<String>,
    /// Makes `rollback` fail unless the live release has this MD5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_md5: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WatcherQuery {
    /// A gray release audience as JSON. The response reports for each client whether it belongs to
    /// this audience.
    pub audience: String,
}

/// A client that watches an item.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Watcher {
    pub node: String,
    pub ip: String,
    pub application: String,
    pub labels: BTreeMap<String, String>,
    /// The MD5 of the client's content.
    pub md5: String,
    /// Number of the release whose content the client has.
    pub release: Option<u64>,
    /// Whether the client has the latest release that applies to it.
    pub is_current: bool,
    /// Whether the client belongs to the audience of the query.
    pub gets_it: Option<bool>,
    /// The name of the gray release that applies to the client.
    pub gray: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnreachableNode {
    pub node: String,
    pub error: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WatcherList {
    pub watchers: Vec<Watcher>,
    pub more: bool,
    pub total: Option<usize>,
    /// Unreachable nodes, whose clients are missing from the list.
    pub silent: Vec<UnreachableNode>,
    /// The number of matching clients that have the latest release that applies to them.
    pub current: usize,
    /// The number of matching clients in the audience of the query.
    pub selected: Option<usize>,
    /// The progress of each gray release among the matching clients.
    pub grays: BTreeMap<String, GrayProgress>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct GrayProgress {
    /// The number of clients to which the gray release applies.
    pub clients: usize,
    /// The number of those clients that have it.
    pub current: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ItemQuery {
    /// Selects a namespace. `public` is the default namespace.
    pub namespace: Option<String>,
    pub group: Option<String>,
    /// Selects the items whose content contains this string.
    pub content: Option<String>,
    /// Selects a format, such as `yaml`.
    pub format: Option<String>,
    pub application: Option<String>,
    /// Selects the items that have a gray release.
    pub gray: bool,
    /// `name`, `data_id`, `group`, `format`, `application`, `author` or `time`. The prefix `-`
    /// reverses the order.
    pub sort: String,
}

/// The releases that all clients have received, the newest first and without their content.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReleaseList {
    pub releases: Vec<Release>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CheckSyntax {
    /// The format of the content, such as `yaml`.
    #[serde(rename = "type")]
    pub kind: String,
    pub content: String,
    /// The item's data ID. Spring selects the parser by its extension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_id: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SyntaxCheck {
    /// The first syntax error. Null if the content is valid or its format has no check.
    pub error: Option<SyntaxProblem>,
    /// A problem that does not prevent a publish, but on which Spring fails, such as a duplicate
    /// key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<SyntaxProblem>,
}

/// A syntax error. Lines and columns are numbered from 1.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SyntaxProblem {
    pub line: usize,
    pub column: usize,
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListenerQuery {
    /// The IP address of the clients.
    pub ip: String,
}

/// An item that a client watches.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ListenedItem {
    /// Full name of the item: `NAMESPACE/GROUP/DATA-ID`.
    pub name: String,
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    /// The MD5 of the client's content.
    pub md5: String,
    /// Number of the release whose content the client has.
    pub release: Option<u64>,
    /// Whether the client has the live release or a gray release.
    pub is_current: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ListenedList {
    pub items: Vec<ListenedItem>,
    pub more: bool,
    pub total: Option<usize>,
}
