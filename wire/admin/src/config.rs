//! Configuration items, below `/config/v1/items`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The metadata of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    /// This percentage of the clients.
    Percent(u8),
    /// The clients at these IP addresses.
    Ips(Vec<String>),
    /// The clients with this label.
    Label { name: String, value: String },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Release {
    /// The releases of an item are numbered from 1.
    pub number: u64,
    pub revision: u64,
    /// The time of publication, in milliseconds since 1970.
    pub at_ms: u64,
    pub md5: String,
    pub about: ReleaseMetadata,
    pub bytes: usize,
    /// Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// A release that only some clients receive.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GrayRelease {
    pub audience: Audience,
    pub release: Release,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigItem {
    /// `NAMESPACE/GROUP/DATA-ID`.
    pub name: String,
    pub namespace: String,
    pub group: String,
    pub data_id: String,
    pub revision: u64,
    /// Null if the item was deleted or has only gray releases.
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
        let all = self.earlier.iter().flatten().chain(&self.live).chain(grays);
        all.map(|release| (release.number, release)).collect()
    }

    /// Returns the content of the live release.
    pub fn into_content(self) -> Option<String> {
        self.live?.content
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConfigItemList {
    pub items: Vec<ConfigItem>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PublishRequest {
    pub content: String,
    #[serde(flatten)]
    pub about: ReleaseMetadata,
    /// Publishes only if the current content has this MD5.
    pub expected_md5: Option<String>,
    /// Makes this a gray release.
    pub audience: Option<Audience>,
}

/// The parameters of `rollback`, `rollout`, `promote` and `halt`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReleaseAction {
    /// The release that `rollback` restores. The default is the previous one.
    pub number: Option<u64>,
    pub author: String,
    /// The new audience of `rollout`.
    pub audience: Option<Audience>,
    /// The gray release. The default is `rollout`; Nacos names its own `beta` and `tag_TAG`.
    pub gray: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WatcherQuery {
    /// An audience as JSON. The response tells for each client whether it belongs to it.
    pub audience: String,
}

/// A client that watches an item.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Watcher {
    pub node: String,
    pub ip: String,
    pub application: String,
    pub labels: BTreeMap<String, String>,
    /// The MD5 of the client's content.
    pub md5: String,
    /// The number of the release with that MD5.
    pub release: Option<u64>,
    /// Whether the client has the content that is meant for it.
    pub is_current: bool,
    /// Whether the client belongs to the audience of the query.
    pub gets_it: Option<bool>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct UnreachableNode {
    pub node: String,
    pub error: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WatcherList {
    pub watchers: Vec<Watcher>,
    pub more: bool,
    pub total: Option<usize>,
    /// The nodes whose clients are missing from the list.
    pub silent: Vec<UnreachableNode>,
}
