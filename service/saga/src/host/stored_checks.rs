//! Checks the stored definitions that move money. A definition is stored without a check, and one
//! that an earlier release accepted may be rejected by this one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::check::{Severity, Source, check_with, moves_money};
use crate::failure::Superclasses;
use crate::lang::{Machine, Work};

/// The tenant and the name of a definition.
pub(super) type DefinitionKey = (Arc<str>, Arc<str>);

#[derive(Default)]
pub(super) struct StoredChecks {
    pub(super) superclasses: Superclasses,
    results: Mutex<BTreeMap<DefinitionKey, CheckResult>>,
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

    /// Returns the errors of the rejected definitions among `latest`. A definition that another one
    /// starts is checked as a part of that one. This can take seconds.
    pub(super) fn rejected_definitions(
        &self,
        latest: &BTreeMap<DefinitionKey, Arc<Machine>>,
    ) -> BTreeMap<DefinitionKey, Vec<String>> {
        let started: BTreeSet<DefinitionKey> = latest
            .iter()
            .flat_map(|((tenant, _), machine)| sub_machine_keys(tenant, machine))
            .collect();
        let mut results = self.results.lock();
        let mut earlier = std::mem::take(&mut *results);

        for key in latest.keys().filter(|key| !started.contains(key)) {
            let family = family_of(key, latest);
            if !family.iter().any(|machine| moves_money(machine)) {
                continue;
            }

            let is_current = |checked: &CheckResult| {
                let addresses = checked.family.iter().map(Arc::as_ptr);
                addresses.eq(family.iter().map(Arc::as_ptr))
            };
            let checked = earlier.remove(key).filter(is_current);
            results.insert(
                key.clone(),
                checked.unwrap_or_else(|| self.check_family(key, family)),
            );
        }

        let rejected = results.iter().filter(|(_, item)| !item.errors.is_empty());
        rejected
            .map(|(key, item)| (key.clone(), item.errors.clone()))
            .collect()
    }

    fn check_family(
        &self,
        (tenant, name): &DefinitionKey,
        family: Vec<Arc<Machine>>,
    ) -> CheckResult {
        let sources = family.iter().map(|machine| Source {
            file: &machine.name,
            text: &machine.text,
        });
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

fn family_of(
    root: &DefinitionKey,
    latest: &BTreeMap<DefinitionKey, Arc<Machine>>,
) -> Vec<Arc<Machine>> {
    let mut family = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![root.clone()];

    while let Some(key) = pending.pop() {
        if let Some(machine) = latest.get(&key).filter(|_| visited.insert(key.clone())) {
            pending.extend(sub_machine_keys(&key.0, machine));
            family.push(machine.clone());
        }
    }
    family
}
