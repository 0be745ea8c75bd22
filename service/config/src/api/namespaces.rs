//! Namespaces. A namespace exists if it has a description or a configuration.

use std::collections::BTreeMap;

use diwan_core_auth::Principal;
use serde::{Deserialize, Serialize};

use super::Configuration;
use crate::state::{About, Command, KeptMetadata, Key, Publish};

/// Group of `public` that stores the name and description of each explicitly created namespace, as
/// one configuration per namespace.
pub const NAMESPACES_GROUP: &str = "nacos.namespaces";

/// Returns whether `key` stores the description of a namespace.
pub(super) fn is_description(key: &Key) -> bool {
    key.namespace.is_empty() && key.group == NAMESPACES_GROUP
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NamespaceDescription {
    pub(super) name: String,
    pub(super) description: String,
}

impl NamespaceDescription {
    /// Parses a stored description. Any other content counts as an empty one.
    pub(super) fn parse(content: &str) -> Self {
        serde_json::from_str(content).unwrap_or_default()
    }
}

/// Returns the command that stores `value` as JSON under `key`.
pub(super) fn publish_json_command(
    key: Key,
    value: &impl Serialize,
    expected_md5: Option<String>,
) -> Command {
    Command::Publish(Publish {
        key,
        about: About {
            kind: "json".to_owned(),
            ..About::default()
        },
        kept: KeptMetadata::default(),
        expected_md5,
        gray: None,
        content: serde_json::to_string(value).unwrap_or_default().into(),
    })
}

impl Configuration {
    /// Returns the description of every explicitly created namespace with its version, by ID.
    pub(super) fn namespace_descriptions(&self) -> BTreeMap<String, (NamespaceDescription, u64)> {
        let before_first = Key::start_of("", NAMESPACES_GROUP);

        let unrestricted = Principal::unrestricted();
        let items = self
            .scan_after(&unrestricted, Some(before_first))
            .take_while(|(key, _)| is_description(key));
        let descriptions = items.filter_map(|(key, item)| {
            let description = NamespaceDescription::parse(&item.live.as_ref()?.content);
            Some((key.data_id, (description, item.version())))
        });
        descriptions.collect()
    }

    /// Returns the description of each namespace and the number of its live configurations, as far
    /// as `caller` may read them. The ID of `public` is empty.
    pub(super) fn namespaces(
        &self,
        caller: &Principal,
    ) -> BTreeMap<String, (NamespaceDescription, usize)> {
        let mut namespaces: BTreeMap<String, (NamespaceDescription, usize)> = BTreeMap::new();
        namespaces.entry(String::new()).or_default().0.name = "public".to_owned();
        for (key, item) in self.scan(caller) {
            let Some(live) = &item.live else { continue };
            if is_description(&key) {
                let description = NamespaceDescription::parse(&live.content);
                namespaces.entry(key.data_id).or_default().0 = description;
            } else {
                namespaces.entry(key.namespace).or_default().1 += 1;
            }
        }
        namespaces
    }
}
