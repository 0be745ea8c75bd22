//! The JSON objects that describe a release.
//!
//! Sources: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/model for versions 1
//! and 2, and alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/config/model for version 3.

use std::net::IpAddr;

use serde::Serialize;

use super::call::ApiVersion;
use crate::state::{Item, Key, Release};

/// Returns the numeric ID of a configuration, which batch operations use.
///
/// Nacos uses a row number, which stays the same when the content changes. A hash of the key is
/// also stable, and needs no state. Bit 52 is the highest bit, so that JavaScript can represent the
/// ID and no revision equals it.
pub(super) fn config_id(key: &Key) -> u64 {
    let hash = u128::from_be_bytes(md5::compute(key.to_string()).0);
    (hash >> 76) as u64 | 1 << 52
}

/// Returns the content type that clients receive.
pub(super) fn content_type(release: &Release) -> &str {
    match &*release.about.kind {
        "" => "text",
        kind => kind,
    }
}

/// Returns the publisher's IP address, which is recorded if the publisher has no name.
pub(super) fn author_ip(release: &Release) -> Option<&str> {
    Some(&*release.about.author).filter(|author| author.parse::<IpAddr>().is_ok())
}

/// The group and namespace of a configuration, which version 3 has renamed.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum ConfigLocation<'a> {
    V1 {
        group: &'a str,
        tenant: &'a str,
    },
    V3 {
        group_name: &'a str,
        namespace_id: &'a str,
    },
}

/// The fields that all descriptions of a release have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReleaseSummary<'a> {
    id: String,
    data_id: &'a str,
    #[serde(flatten)]
    location: ConfigLocation<'a>,
    app_name: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    md5: &'a str,
    content: Option<&'a str>,
    encrypted_data_key: &'a str,
}

impl<'a> ReleaseSummary<'a> {
    pub(super) fn new(version: ApiVersion, key: &'a Key, release: &'a Release) -> Self {
        let group = &*key.group;
        let namespace = version.display_namespace(&key.namespace);

        Self {
            id: config_id(key).to_string(),
            data_id: &key.data_id,
            location: match version {
                ApiVersion::V3 => ConfigLocation::V3 {
                    group_name: group,
                    namespace_id: namespace,
                },
                _ => ConfigLocation::V1 {
                    group,
                    tenant: namespace,
                },
            },
            app_name: &release.about.application,
            kind: content_type(release),
            md5: &release.md5,
            content: Some(&release.content),
            encrypted_data_key: &release.about.encrypted_data_key,
        }
    }

    pub(super) fn with_id(self, id: u64) -> Self {
        let id = id.to_string();
        Self { id, ..self }
    }

    pub(super) fn with_content(self, is_included: bool) -> Self {
        let content = self.content.filter(|_| is_included);
        Self { content, ..self }
    }
}

/// A release with all of its metadata.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReleaseDetails<'a> {
    #[serde(flatten)]
    summary: ReleaseSummary<'a>,
    /// Time of the oldest release that is still replicated.
    create_time: u64,
    modify_time: u64,
    create_user: &'a str,
    create_ip: Option<&'a str>,
    desc: &'a str,
    config_tags: &'a str,
}

impl<'a> ReleaseDetails<'a> {
    pub(super) fn new(
        version: ApiVersion,
        key: &'a Key,
        item: &Item,
        release: &'a Release,
    ) -> Self {
        Self {
            summary: ReleaseSummary::new(version, key, release),
            create_time: item.releases().next().unwrap_or(release).at_ms,
            modify_time: release.at_ms,
            create_user: &release.about.author,
            create_ip: author_ip(release),
            desc: &release.about.description,
            config_tags: &release.about.tags,
        }
    }

    pub(super) fn with_content(self, is_included: bool) -> Self {
        let summary = self.summary.with_content(is_included);
        Self { summary, ..self }
    }
}
