//! Releases of a configuration and the audiences of gray releases.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Metadata of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct About {
    /// Content format, such as `yaml`, `properties` or `json`. Empty if unspecified.
    #[serde(rename = "type")]
    pub kind: String,
    /// Tags for searching, as given by the publisher.
    pub tags: String,
    pub description: String,
    /// Name of the application that owns the configuration.
    pub application: String,
    /// Data key with which the client encrypted the content. The key itself is encrypted.
    pub encrypted_data_key: String,
    /// User name or IP address of the publisher.
    pub author: String,
}

/// The fields of a configuration's metadata that a publish leaves unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptMetadata {
    pub tags: bool,
    pub description: bool,
    pub application: bool,
    pub kind: bool,
    /// The key is kept only for the content that it has encrypted.
    pub encrypted_data_key: bool,
}

impl KeptMetadata {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Copies the kept fields of `previous` to `about`, which describes `content`. They are empty
    /// if there is no release.
    pub(crate) fn copy_fields(self, previous: Option<&Release>, content: &str, about: &mut About) {
        let has_same_content = previous.is_some_and(|release| *release.content == *content);
        let none = About::default();
        let previous = previous.map_or(&none, |release| &release.about);

        for (is_kept, value, field) in [
            (self.kind, &previous.kind, &mut about.kind),
            (
                self.encrypted_data_key && has_same_content,
                &previous.encrypted_data_key,
                &mut about.encrypted_data_key,
            ),
            (self.tags, &previous.tags, &mut about.tags),
            (
                self.description,
                &previous.description,
                &mut about.description,
            ),
            (
                self.application,
                &previous.application,
                &mut about.application,
            ),
        ] {
            if is_kept {
                field.clone_from(value);
            }
        }
    }
}

/// A published version of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Sequence number within the configuration, starting at 1.
    pub number: u64,
    /// Global revision at which the release was published.
    pub revision: u64,
    /// Time of publication, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// MD5 of the content. Clients compare it to detect changes.
    pub md5: String,
    /// Metadata of the release.
    pub about: About,
    /// The deletion of the configuration, if it happened while this release was live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
    #[serde(skip, default = "empty")]
    pub content: Arc<str>,
}

/// The deletion of a configuration's live value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Global revision of the deletion.
    pub revision: u64,
    /// Time of the deletion, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Release {
    /// Returns whether this release was published or deleted at `revision`.
    pub fn changed_at_revision(&self, revision: u64) -> bool {
        self.revision == revision
            || self
                .deletion
                .is_some_and(|deletion| deletion.revision == revision)
    }
}

/// Returns the placeholder for content that is read separately after deserialisation.
pub(super) fn empty() -> Arc<str> {
    "".into()
}

/// Returns the MD5 of `content` in lower-case hexadecimal, the form that clients use.
pub fn md5_of(content: &str) -> String {
    format!("{:x}", md5::compute(content))
}

/// Identity of a client, used to match it against the audiences of gray releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// IP address that the client reports, or its peer address if it reports none.
    pub ip: String,
    /// Name of the client's application.
    pub application: String,
    /// Labels that the client reports, such as `zone` and `tag`.
    pub labels: BTreeMap<String, String>,
}

/// The set of clients that receive a gray release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    /// A percentage of the clients. Raising the percentage keeps every client that is already
    /// included.
    Percent(u8),
    /// Clients with one of these IP addresses.
    Ips(BTreeSet<IpAddr>),
    /// Clients that report a label with a given value.
    Label {
        /// Label name, such as `tag` or `zone`.
        name: String,
        /// Value that the label must have.
        value: String,
    },
}

impl Audience {
    /// Returns the precedence of this audience. The lowest rank wins if several gray releases
    /// match.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::Ips(_) => 0,
            Self::Label { .. } => 1,
            Self::Percent(_) => 2,
        }
    }

    /// Returns whether `client` is in the audience. `key` salts the hash, so that a percentage
    /// selects different clients for each configuration.
    pub fn includes(&self, client: &Client, key: &str) -> bool {
        match self {
            Self::Percent(percent) => {
                let name = format!("{}\0{}\0{key}", client.ip, client.application);
                let [high_byte, low_byte, ..] = md5::compute(name).0;
                u16::from_be_bytes([high_byte, low_byte]) % 100 < u16::from(*percent)
            }
            Self::Ips(ips) => client.ip.parse().is_ok_and(|ip| ips.contains(&ip)),
            Self::Label { name, value } => client.labels.get(name) == Some(value),
        }
    }
}

/// A gray release: a release that only a subset of the clients receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrayRelease {
    pub audience: Audience,
    pub release: Release,
}
