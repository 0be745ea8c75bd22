//! Case-insensitive lookup of stored names, which Apollo's clients rely on.
//!
//! Keys are sorted case-sensitively, and a scan would be too slow for every request. The search
//! therefore extends a prefix letter by letter, and abandons each prefix that no stored name has.

use super::Configuration;
use crate::state::Key;

/// Returns the stored names that equal `name` except for the case of ASCII letters, in sorted order.
/// `first_name_from` returns the first stored name that is not less than its argument.
fn find_spellings(name: &str, first_name_from: impl Fn(&str) -> Option<String>) -> Vec<String> {
    // Each prefix is paired with the first stored name that starts with it.
    let mut prefixes = vec![(String::new(), String::new())];

    for character in name.chars() {
        let mut cases = vec![
            character.to_ascii_uppercase(),
            character.to_ascii_lowercase(),
        ];
        cases.dedup();

        let mut longer_prefixes = Vec::new();
        for (prefix, first_name) in &prefixes {
            for case in &cases {
                let prefix = format!("{prefix}{case}");
                let first_name = if *first_name >= prefix {
                    Some(first_name.clone())
                } else {
                    first_name_from(&prefix)
                };
                let first_name = first_name.filter(|first_name| first_name.starts_with(&prefix));
                longer_prefixes.extend(first_name.map(|first_name| (prefix, first_name)));
            }
        }

        prefixes = longer_prefixes;
        if prefixes.is_empty() {
            break;
        }
    }

    prefixes.retain(|(prefix, first_name)| prefix == first_name && !prefix.is_empty());
    prefixes.into_iter().map(|(prefix, _)| prefix).collect()
}

impl Configuration {
    fn first_key_from_parts(&self, namespace: &str, group: &str, data_id: &str) -> Option<Key> {
        self.first_key_from(&Key {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            data_id: data_id.to_owned(),
        })
    }

    /// Returns the stored spellings of a namespace.
    pub(super) fn namespace_spellings(&self, namespace: &str) -> Vec<String> {
        find_spellings(namespace, |lower_bound| {
            Some(self.first_key_from_parts(lower_bound, "", "")?.namespace)
        })
    }

    /// Returns the stored keys of `key`'s namespace that differ from it only in letter case.
    pub(super) fn key_spellings(&self, key: &Key) -> Vec<Key> {
        let first_key_from = |group: &str, data_id: &str| {
            let found = self.first_key_from_parts(&key.namespace, group, data_id);
            found.filter(|found| found.namespace == key.namespace)
        };

        let mut keys = Vec::new();
        for group in find_spellings(&key.group, |lower_bound| {
            Some(first_key_from(lower_bound, "")?.group)
        }) {
            let data_ids = find_spellings(&key.data_id, |lower_bound| {
                let found =
                    first_key_from(&group, lower_bound).filter(|found| found.group == group);
                Some(found?.data_id)
            });
            keys.extend(data_ids.into_iter().map(|data_id| Key {
                namespace: key.namespace.clone(),
                group: group.clone(),
                data_id,
            }));
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_search_finds_the_same_names_as_a_scan(
            stored in prop::collection::btree_set("[aAbB._]{1,3}", 0..80),
            name in "[aAbB._]{1,3}",
        ) {
            let stored: BTreeSet<String> = stored;
            let found = find_spellings(&name, |from| stored.range(from.to_owned()..).next().cloned());
            let scanned = stored.iter().filter(|it| it.eq_ignore_ascii_case(&name));
            prop_assert_eq!(found, Vec::from_iter(scanned.cloned()));
        }
    }
}
