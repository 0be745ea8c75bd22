//! The rules that are in effect: those of the stored files, and the built-in alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_core_promql::GapSensitivity;

use super::file::{self, ParsedGroup, Rule};
use super::silences::Silences;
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

/// Returns the parts of a rule's key that do not depend on its place: the hash of its labels, and
/// its kind and name.
pub(super) fn identity_of(rule_key: &str) -> [Option<&str>; 2] {
    let mut parts = rule_key.rsplit('\n').skip(1);
    [parts.next(), parts.next()]
}

#[derive(Default)]
pub(super) struct RuleCatalog {
    pub(super) revision: u64,
    pub(super) groups: Vec<Arc<ActiveGroup>>,
    /// One message for each stored file that this release cannot parse.
    pub(super) warnings: Vec<String>,
    pub(super) silences: Silences,
    /// The expression of each alerting rule and the effect of missing samples on it, by its key.
    pub(super) alert_expressions: BTreeMap<String, (String, GapSensitivity)>,
}

/// Number of levels of recording rules through which the effect of missing samples is followed.
const RECORDING_DEPTH_MAX: usize = 4;

/// Returns whether `name` is the name of a built-in alert.
pub(super) fn is_builtin(name: &str) -> bool {
    let groups = file::parse_rule_file(BUILTIN_TEXT).unwrap_or_default();
    groups
        .iter()
        .flat_map(|group| &group.rules)
        .any(|rule| rule.name == name)
}

impl RuleCatalog {
    /// Parses the stored files and the built-in one. A file that cannot be parsed becomes a
    /// warning.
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

        catalog.analyse_expressions();
        catalog
    }

    /// Determines how missing samples affect each alert, also through the metrics that it reads
    /// from recording rules.
    fn analyse_expressions(&mut self) {
        let rules = || {
            self.groups
                .iter()
                .flat_map(|group| group.rules().map(move |rule| (group, rule)))
        };

        // Groups have no order, so each pass follows the recording rules by one more level.
        let mut recorded = BTreeMap::<&str, GapSensitivity>::new();
        for _ in 0..RECORDING_DEPTH_MAX {
            let recording_rules = rules().filter(|(_, (_, rule))| rule.alerting.is_none());
            recorded = recording_rules
                .map(|(_, (_, rule))| {
                    let sensitivity = rule
                        .query
                        .gap_sensitivity(&|name| recorded.get(name).copied());
                    (&*rule.name, sensitivity)
                })
                .collect();
        }

        for (group, (key, rule)) in rules().filter(|(_, (_, rule))| rule.alerting.is_some()) {
            // The built-in alerts are about the nodes, and must fire when one is missing.
            let sensitivity = if group.file == BUILTIN {
                GapSensitivity::default()
            } else {
                rule.query
                    .gap_sensitivity(&|name| recorded.get(name).copied())
            };
            self.alert_expressions
                .insert(key.to_owned(), (rule.expression.clone(), sensitivity));
        }
    }

    pub(super) fn rule_keys(&self) -> impl Iterator<Item = &str> {
        let groups = self.groups.iter();
        groups.flat_map(|group| group.keys.iter().map(String::as_str))
    }

    pub(super) fn expression_of(&self, rule_key: &str) -> Option<&str> {
        Some(&self.alert_expressions.get(rule_key)?.0)
    }

    pub(super) fn gap_sensitivity_of(&self, rule_key: &str) -> GapSensitivity {
        let entry = self.alert_expressions.get(rule_key);
        entry
            .map(|(_, sensitivity)| *sensitivity)
            .unwrap_or_default()
    }
}
