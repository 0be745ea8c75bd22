//! Fuzzy watches, which report the configurations or services whose names match a pattern.
//!
//! Source: alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/utils/FuzzyGroupKeyPattern.java

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::message::messages;

messages! {
    /// Request to start, to synchronise or to end a fuzzy watch.
    FuzzyWatch {
        /// The pattern, as `NAMESPACE>>GROUP>>NAME`.
        group_key_pattern: String,
        /// The matching names that the client has.
        received_group_keys: BTreeSet<String>,
        /// `WATCH` or `CANCEL_WATCH`.
        watch_type: String,
        /// Whether the client waits for the end of the first list.
        #[serde(alias = "isInitializing")]
        initializing: bool,
    }
}

/// The kind of the names that a fuzzy watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FuzzyKind {
    Config,
    Service,
}

/// The name of a configuration or a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemName {
    /// The namespace. The default one is `public`.
    pub namespace: String,
    pub group: String,
    pub name: String,
}

/// A namespace, with patterns for the group and the name that may start or end with `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FuzzyPattern(ItemName);

impl FuzzyPattern {
    pub fn parse(text: &str) -> Option<Self> {
        let (namespace, rest) = text.split_once(">>")?;
        let (group, name) = rest.split_once(">>")?;
        Some(Self(ItemName {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            name: name.to_owned(),
        }))
    }

    pub fn namespace(&self) -> &str {
        &self.0.namespace
    }

    pub fn matches(&self, item: &ItemName) -> bool {
        self.0.namespace == item.namespace
            && matches_part(&self.0.group, &item.group)
            && matches_part(&self.0.name, &item.name)
    }
}

/// Clients filter notifications by the same rules, so a `*` in the middle must match nothing.
fn matches_part(pattern: &str, part: &str) -> bool {
    let text = pattern.replace('*', "");
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => part.contains(&text),
        (true, false) => part.ends_with(&text),
        (false, true) => part.starts_with(&text),
        (false, false) => text == pattern && part == pattern,
    }
}

/// The class and the content of a request to a client.
pub type FuzzyPush = (&'static str, Value);

impl FuzzyKind {
    /// Returns a name as clients store it.
    pub fn format_key(
        self,
        ItemName {
            namespace,
            group,
            name,
        }: &ItemName,
    ) -> String {
        match self {
            Self::Config => format!("{name}+{group}+{namespace}"),
            Self::Service => format!("{namespace}@@{group}@@{name}"),
        }
    }

    pub fn response_class(self) -> &'static str {
        match self {
            Self::Config => "ConfigFuzzyWatchResponse",
            Self::Service => "NamingFuzzyWatchResponse",
        }
    }

    /// Returns the push for a name that has appeared or disappeared.
    pub fn change_push(self, key: &str, exists: bool) -> FuzzyPush {
        match self {
            Self::Config => {
                let change = if exists {
                    "CONFIG_CHANGED"
                } else {
                    "DELETE_CONFIG"
                };
                let content = json!({ "groupKey": key, "changeType": change });
                ("ConfigFuzzyWatchChangeNotifyRequest", content)
            }
            Self::Service => {
                let change = if exists {
                    "ADD_SERVICE"
                } else {
                    "DELETE_SERVICE"
                };
                let content = json!({
                    "serviceKey": key,
                    "changedType": change,
                    "syncType": "FUZZY_WATCH_RESOURCE_CHANGED",
                });
                ("NamingFuzzyWatchChangeNotifyRequest", content)
            }
        }
    }

    /// Returns the pushes that bring the client of `watch` up to date with `keys`.
    pub fn sync_pushes(self, watch: &FuzzyWatch, keys: &BTreeSet<String>) -> Vec<FuzzyPush> {
        const BATCH_LENGTH: usize = 100;
        let (class, key_field, change) = match self {
            Self::Config => ("ConfigFuzzyWatchSyncRequest", "groupKey", "ADD_CONFIG"),
            Self::Service => ("NamingFuzzyWatchSyncRequest", "serviceKey", "ADD_SERVICE"),
        };
        let sync_push = |sync_type: &str, batch: &[&String], [number, count]: [usize; 2]| {
            let contexts = batch
                .iter()
                .map(|key| json!({ key_field: key, "changedType": change }));
            let content = json!({
                "groupKeyPattern": watch.group_key_pattern,
                "syncType": sync_type,
                "contexts": Vec::from_iter(contexts),
                "currentBatch": number,
                "totalBatch": count,
            });
            (class, content)
        };

        // The Java client adds every service of a batch, so removals are sent as changes.
        let removed = watch.received_group_keys.difference(keys);
        let mut pushes = Vec::from_iter(removed.map(|key| self.change_push(key, false)));

        let sync_type = if watch.initializing {
            "FUZZY_WATCH_INIT_NOTIFY"
        } else {
            "FUZZY_WATCH_DIFF_SYNC_NOTIFY"
        };
        let added = Vec::from_iter(keys.difference(&watch.received_group_keys));
        let batch_count = added.len().div_ceil(BATCH_LENGTH);
        for (index, batch) in added.chunks(BATCH_LENGTH).enumerate() {
            pushes.push(sync_push(sync_type, batch, [index + 1, batch_count]));
        }

        if watch.initializing {
            pushes.push(sync_push("FINISH_FUZZY_WATCH_INIT_NOTIFY", &[], [0, 0]));
        }
        pushes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_counts_only_at_an_end() {
        for (pattern, expected) in [
            ("*", true),
            ("order.yaml", true),
            ("order*", true),
            ("*.yaml", true),
            ("*der*", true),
            ("order", false),
            ("or*yaml", false),
            ("*.json", false),
        ] {
            assert_eq!(matches_part(pattern, "order.yaml"), expected, "{pattern}");
        }
    }
}
