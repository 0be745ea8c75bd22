//! The settings that must be the same on all members of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use diwan_service_role::RoleDescriptor;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::{Archive, dotted_key_name};

/// Prefix of a value that stands for a secret or for the content of a file with secrets.
const DIGEST_PREFIX: &str = "sha256:";
/// Value of a setting that is not set and has no default.
const UNSET: &str = "unset";

/// The cluster-wide settings of a node's enabled roles, by their dotted names.
///
/// A value is in TOML syntax. Only a digest and [`UNSET`] do not parse as TOML.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedSettings(pub(crate) BTreeMap<String, String>);

impl SharedSettings {
    /// Collects the values from `file`, the complete configuration.
    pub(super) fn collect<'a>(
        file: &Table,
        enabled_roles: impl Iterator<Item = &'a RoleDescriptor>,
    ) -> Self {
        let archive = ("archive", Archive::KEYS, Archive::KEYS.names, &[][..]);
        let roles = enabled_roles.map(|role| (role.name, role.keys, role.shared, role.secrets));

        let mut values = BTreeMap::new();
        for (table, keys, shared_keys, secret_keys) in roles.chain([archive]) {
            let defaults = (keys.defaults)();
            for key in shared_keys {
                let configured = file.get(table).and_then(|table| table.get(key));
                let value = match configured.or(defaults.get(*key)) {
                    None => UNSET.to_owned(),
                    Some(Value::String(path)) if key.ends_with("_file") => {
                        // The role has already reported a file that cannot be read.
                        digest_of_lines(&std::fs::read_to_string(path).unwrap_or_default())
                    }
                    Some(Value::String(secret)) if secret_keys.contains(key) => {
                        digest_of_lines(secret)
                    }
                    Some(value) => value.to_string(),
                };
                values.insert(dotted_key_name(table, key), value);
            }
        }
        Self(values)
    }
}

/// Hashes a string without regard to the order of its lines, comments, spacing and line ends.
fn digest_of_lines(text: &str) -> String {
    let lines: BTreeSet<String> = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
        .filter(|line| !line.is_empty() && !line.starts_with("# "))
        .collect();

    let hash = digest(&SHA256, Vec::from_iter(lines).join("\n").as_bytes());
    format!("{DIGEST_PREFIX}{}", STANDARD_NO_PAD.encode(hash))
}

/// Describes each setting that has different values on `nodes`. Digests are not shown.
pub(crate) fn describe_differences<'a>(
    nodes: impl IntoIterator<Item = (&'a String, &'a SharedSettings)>,
) -> Vec<String> {
    let mut nodes_by_value = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for (node, settings) in nodes {
        for (key, value) in &settings.0 {
            let values = nodes_by_value.entry(key).or_default();
            values.entry(value).or_default().push(node);
        }
    }
    nodes_by_value.retain(|_, values| values.len() > 1);

    let describe = |(key, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        let variants = values.iter().zip(1..).map(|((value, nodes), number)| {
            if value.starts_with(DIGEST_PREFIX) {
                format!("secret {number} on {}", nodes.join(" and "))
            } else {
                format!("{value} on {}", nodes.join(" and "))
            }
        });
        format!(
            "{key} differs between the members: {}; give all of them the same value",
            Vec::from_iter(variants).join(", ")
        )
    };
    nodes_by_value.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Overrides, Settings};

    fn differences_between(first: &str, second: &str) -> Vec<String> {
        let read = |text| {
            Settings::from_text(&Overrides::default(), text)
                .unwrap()
                .shared
        };
        let names = ["a".to_owned(), "b".to_owned()];
        describe_differences(names.iter().zip(&[read(first), read(second)]))
    }

    #[test]
    fn every_shared_key_is_a_setting() {
        for role in crate::roles::ROLES {
            for key in role.shared {
                assert!(role.keys.names.contains(key), "{}.{key}", role.name);
            }
        }
    }

    #[test]
    fn defaults_local_settings_and_disabled_roles_do_not_differ() {
        for other in [
            "mq.keep_hours = 72",
            "mq.reserve_mb = 1",
            "mq = { enabled = false, keep_hours = 1 }",
        ] {
            assert_eq!(differences_between("", other), [""; 0], "{other}");
        }
    }

    #[test]
    fn a_difference_names_its_values_but_no_secret() {
        let found = differences_between("", "mq.keep_hours = 2160\njob.access_token = 'hunter2'");

        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("job.access_token differs"));
        assert!(!found[0].contains("hunter2") && !found[0].contains(DIGEST_PREFIX));
        assert!(found[1].starts_with("mq.keep_hours differs"));
        assert!(found[1].contains("2160 on b, 72 on a"));
    }

    #[test]
    fn the_layout_of_a_users_file_does_not_change_its_digest() {
        let clean = digest_of_lines("ann one\nbob two\n");

        assert_eq!(digest_of_lines("\u{feff}bob  two\r\n\r\nann one"), clean);
        assert_ne!(digest_of_lines("ann one\nbob three\n"), clean);
    }
}
