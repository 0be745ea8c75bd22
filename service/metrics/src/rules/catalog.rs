//! The rules that are in effect: those of the stored files, and the built-in alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::file::{self, ParsedGroup, Rule};
use super::state::{StoredFile, fingerprint};

/// The name under which the built-in rules appear as a file.
pub(super) const BUILTIN: &str = "builtin";
pub(super) const BUILTIN_TEXT: &str = include_str!("../../../../deploy/alerts.yml");

pub(super) struct ActiveGroup {
    pub(super) file: String,
    pub(super) group: ParsedGroup,
    /// The key of each rule. It stays the same when the rule's expression, durations, annotations
    /// or position change, so that an edit does not restart the rule's alerts.
    keys: Vec<String>,
}

impl ActiveGroup {
    fn new(file: &str, group: ParsedGroup) -> Self {
        let mut counts = BTreeMap::<String, usize>::new();
        let key = |rule: &Rule| {
            let kind = if rule.alerting.is_some() {
                "alert"
            } else {
                "record"
            };
            let key = format!(
                "{file}\n{}\n{kind} {}\n{:x}",
                group.name,
                rule.name,
                fingerprint(&rule.labels)
            );

            // Rules that are otherwise identical are numbered, so that each has its own key.
            let count = counts.entry(key.clone()).or_default();
            *count += 1;
            format!("{key}\n{count}")
        };

        let keys = group.rules.iter().map(key).collect();
        Self {
            file: file.to_owned(),
            group,
            keys,
        }
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = (&str, &Rule)> {
        self.keys.iter().map(String::as_str).zip(&self.group.rules)
    }
}

#[derive(Default)]
pub(super) struct RuleCatalog {
    pub(super) revision: u64,
    pub(super) groups: Vec<Arc<ActiveGroup>>,
    /// One message for each stored file that this release cannot parse.
    pub(super) warnings: Vec<String>,
}

/// Returns whether `name` is the name of a built-in alert.
pub(super) fn is_builtin(name: &str) -> bool {
    let groups = file::parse_rule_file(BUILTIN_TEXT).unwrap_or_default();
    groups
        .iter()
        .flat_map(|group| &group.rules)
        .any(|rule| rule.name == name)
}

impl RuleCatalog {
    pub(super) fn new(
        revision: u64,
        files: &BTreeMap<String, StoredFile>,
        disabled: BTreeSet<String>,
    ) -> Self {
        let mut catalog = Self {
            revision,
            ..Self::default()
        };
        let mut excluded_builtins = disabled;

        // The built-in file is last, because an alert of the same name in another file replaces it.
        for (name, text) in files
            .iter()
            .map(|(name, file)| (&**name, &*file.text))
            .chain([(BUILTIN, BUILTIN_TEXT)])
        {
            let groups = file::parse_rule_file(text).map_err(|error| {
                catalog
                    .warnings
                    .push(format!("the rule file {name} is ignored: {error}"))
            });

            for mut group in groups.unwrap_or_default() {
                if name == BUILTIN {
                    group
                        .rules
                        .retain(|rule| !excluded_builtins.contains(&rule.name));
                } else {
                    excluded_builtins.extend(
                        group
                            .rules
                            .iter()
                            .filter(|rule| rule.alerting.is_some())
                            .map(|rule| rule.name.clone()),
                    );
                }
                catalog.groups.push(Arc::new(ActiveGroup::new(name, group)));
            }
        }

        catalog
    }
}
