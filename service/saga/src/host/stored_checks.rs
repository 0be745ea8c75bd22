//! Checks the stored definitions that move money. A definition is stored without a check, and one
//! that an earlier release accepted may be rejected by this one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::check::{Finding, Severity, Source, advice, check_with, moves_money};
use crate::failure::Superclasses;
use crate::lang::{Digest, Machine, Work, load};

/// The tenant and the name of a definition.
pub(super) type DefinitionKey = (Arc<str>, Arc<str>);
pub(super) type Definitions = BTreeMap<DefinitionKey, Arc<Machine>>;

#[derive(Default)]
pub(super) struct StoredChecks {
    superclasses: Superclasses,
    results: Mutex<BTreeMap<(DefinitionKey, Digest), CheckResult>>,
}

struct CheckResult {
    /// The definition and all that it starts. A new version of one of them requires a new check.
    family: Vec<Arc<Machine>>,
    errors: Vec<String>,
}

impl StoredChecks {
    pub(super) fn new(superclasses: Superclasses) -> Self {
        Self {
            superclasses,
            results: Mutex::default(),
        }
    }

    /// Returns the errors of the rejected definitions among `latest`, and among the `replaced` ones
    /// that sagas still execute. A definition that another one starts is checked as a part of that
    /// one. This can take seconds.
    pub(super) fn rejected_definitions(
        &self,
        latest: &Definitions,
        replaced: &[(Arc<str>, Arc<Machine>)],
    ) -> BTreeMap<DefinitionKey, Vec<String>> {
        let started = started_definitions(latest);
        let current = latest
            .iter()
            .map(|((tenant, _), root)| (tenant, root, false));
        let replaced = replaced.iter().map(|(tenant, root)| (tenant, root, true));

        let mut results = self.results.lock();
        let mut earlier = std::mem::take(&mut *results);
        let mut rejected = BTreeMap::<_, Vec<String>>::new();

        for (tenant, root, is_replaced) in current.chain(replaced) {
            let key = (tenant.clone(), root.name.clone());
            let family = family_of(tenant, root, latest);
            let version = (key.clone(), root.digest);
            if started.contains(&key)
                || results.contains_key(&version)
                || !family.iter().any(|machine| moves_money(machine))
            {
                continue;
            }

            let is_current = |checked: &CheckResult| {
                let digests = checked.family.iter().map(|machine| machine.digest);
                digests.eq(family.iter().map(|machine| machine.digest))
            };
            let checked = earlier
                .remove(&version)
                .filter(is_current)
                .unwrap_or_else(|| self.check_family(&key, family));

            for error in &checked.errors {
                rejected
                    .entry(key.clone())
                    .or_default()
                    .push(if is_replaced {
                        format!("in an earlier version that sagas still execute: {error}")
                    } else {
                        error.clone()
                    });
            }
            results.insert(version, checked);
        }
        rejected
    }

    /// Checks a definition as if it were stored: with the stored definitions that it starts, and as
    /// a part of those that start it.
    pub(super) fn check_text(
        &self,
        tenant: &Arc<str>,
        text: &str,
        mut latest: Definitions,
    ) -> Vec<Finding> {
        let mut sources = vec![Source { file: "", text }];
        let mut relatives = BTreeMap::new();

        if let Ok(machine) = load(text) {
            let name = machine.name.clone();
            latest.retain(|(owner, _), _| owner == tenant);
            latest.insert((tenant.clone(), name.clone()), Arc::new(machine));

            let families = latest
                .values()
                .map(|root| family_of(tenant, root, &latest))
                .filter(|family| family.iter().any(|other| other.name == name));
            relatives.extend(families.flatten().map(|other| (other.name.clone(), other)));
            relatives.remove(&name);
        }
        sources.extend(relatives.values().map(|machine| source_of(machine)));

        let mut findings = check_with(&sources, false, &self.superclasses);
        findings.extend(advice(&sources, &self.superclasses));
        findings.retain(|finding| finding.severity == Severity::Error || is_in_text(finding));
        findings
    }

    fn check_family(
        &self,
        (tenant, name): &DefinitionKey,
        family: Vec<Arc<Machine>>,
    ) -> CheckResult {
        let sources = family.iter().map(|machine| source_of(machine));
        let findings = check_with(&sources.collect::<Vec<_>>(), false, &self.superclasses);

        let errors = findings
            .iter()
            .filter(|item| item.severity == Severity::Error);
        let errors: Vec<String> = errors.map(ToString::to_string).collect();
        if let Some(error) = errors.first() {
            tracing::warn!(%tenant, definition = %name, error, "a stored saga definition can lose money");
        }
        CheckResult { family, errors }
    }
}

fn sub_machine_keys(tenant: &Arc<str>, machine: &Machine) -> impl Iterator<Item = DefinitionKey> {
    machine
        .states
        .iter()
        .filter_map(|state| match &state.task()?.work {
            Work::SubMachine(name) => Some((tenant.clone(), name.clone())),
            _ => None,
        })
}

fn started_definitions(latest: &Definitions) -> BTreeSet<DefinitionKey> {
    let definitions = latest.iter();
    definitions
        .flat_map(|((tenant, _), machine)| sub_machine_keys(tenant, machine))
        .collect()
}

/// Returns a definition, followed by the latest version of each one that it starts.
fn family_of(tenant: &Arc<str>, root: &Arc<Machine>, latest: &Definitions) -> Vec<Arc<Machine>> {
    let mut family = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![root];

    while let Some(machine) = pending.pop() {
        if visited.insert(&machine.name) {
            let children = sub_machine_keys(tenant, machine);
            pending.extend(children.filter_map(|key| latest.get(&key)));
            family.push(machine.clone());
        }
    }
    family
}

fn source_of(machine: &Machine) -> Source<'_> {
    Source {
        file: &machine.name,
        text: &machine.text,
    }
}

/// Returns whether a finding of [`StoredChecks::check_text`] is not in a stored definition.
pub(super) fn is_in_text(finding: &Finding) -> bool {
    finding.place.file.as_deref().is_none_or(str::is_empty)
}
