//! Comparing and copying persistent instances.

use std::collections::{BTreeMap, BTreeSet};

use super::mirror::is_mirror;
use crate::Error;
use crate::compare::{AgreedDigests, TargetObject};
use crate::open_api::{Cluster, Instance, InstanceName, Registry, Server, ServiceName};
use crate::report::{Finding, Report, State, Step};

/// Metadata key that marks a copied instance. Its value is the digest of what was copied, so a later
/// change on the target is detectable.
pub(super) const COPIED_KEY: &str = "diwan.copied";

pub(super) enum InstanceWrite {
    Copy(Box<InstanceCopy>),
    /// Sets the health of an instance that has no health check.
    Health(InstanceName, bool),
}

pub(super) struct InstanceCopy {
    name: InstanceName,
    /// The instance to register, or `None` to deregister.
    instance: Option<Instance>,
    is_update: bool,
    /// The health check, if the target does not have the cluster yet.
    cluster: Option<Cluster>,
}

/// Hashes everything except the health, which changes without an edit.
fn instance_digest(instance: &Instance) -> String {
    let metadata = Vec::from_iter(
        instance
            .metadata
            .iter()
            .filter(|(key, _)| *key != COPIED_KEY),
    );
    let fields = serde_json::to_vec(&(instance.weight, instance.enabled, metadata));
    format!("{:x}", md5::compute(fields.unwrap_or_default()))
}

fn persistent_instances(registry: &Registry) -> BTreeMap<&InstanceName, &Instance> {
    let instances = registry
        .instances
        .iter()
        .filter(|(_, instance)| !instance.ephemeral);
    instances.map(|(name, instance)| (name, instance)).collect()
}

/// Copies persistent instances to a target.
pub(super) struct InstanceCopier<'a> {
    pub(super) target: &'a Server,
    pub(super) overwrite: bool,
    pub(super) agreed: AgreedDigests<InstanceName>,
    /// Whether to report that the health checks of the two servers disagree. Directly after a copy,
    /// the target has not checked the instance yet.
    pub(super) reports_health: bool,
}

impl InstanceCopier<'_> {
    /// Returns the services of the instances that both sides had.
    pub(super) fn services(&self) -> BTreeSet<ServiceName> {
        self.agreed
            .keys_on_both_sides()
            .map(|name| name.service.clone())
            .collect()
    }

    /// Compares the persistent instances of both servers. Returns a step for each difference, with
    /// a write if the instance may be copied or removed.
    pub(super) fn plan(
        &mut self,
        source: &Registry,
        target: &Registry,
    ) -> Vec<Step<InstanceWrite>> {
        let mut originals = persistent_instances(source);
        originals.retain(|_, instance| !is_mirror(instance));
        let copies = persistent_instances(target);
        let mut names = BTreeSet::from_iter(self.agreed.keys_on_both_sides().cloned());
        names.extend(
            originals
                .keys()
                .chain(copies.keys())
                .map(|entry| (*entry).clone()),
        );

        let mut steps = Vec::new();
        for name in names {
            let original = originals.get(&name).copied();
            let copy = copies.get(&name).copied();
            let source_digest = original.map(instance_digest);
            let target_digest = copy.map(instance_digest);
            // A copy carries the digest that it was written with. It no longer matches after an
            // edit.
            let mark = copy.and_then(|entry| entry.metadata.get(COPIED_KEY));
            // A mirror is left over from a migration in the opposite direction.
            let is_copy = mark == target_digest.as_ref() || copy.is_some_and(is_mirror);
            let on_target = target_digest
                .as_deref()
                .map(|digest| TargetObject { digest, is_copy });

            let state = match self
                .agreed
                .compare(&name, source_digest.as_deref(), on_target)
            {
                None => {
                    let instances = original.zip(copy);
                    steps.extend(
                        instances.and_then(|pair| self.plan_health(&name, pair, source, target)),
                    );
                    continue;
                }
                // The application has moved, and has registered the instance on the target itself.
                Some(State::Removed) if mark.is_none() => State::OnlyOnTarget,
                Some(state) => state,
            };

            let is_permitted = state.needs_copy(self.overwrite) || state == State::Removed;
            let is_mixed = || {
                target
                    .instances
                    .iter()
                    .any(|(other, instance)| other.service == name.service && instance.ephemeral)
            };
            if is_permitted && original.is_some() && is_mixed() {
                let reason = "its service has ephemeral instances on the target".to_owned();
                steps.push(Step::report("instance", &name, State::Failed(reason)));
                continue;
            }

            // The cluster's settings are copied only if the target lacks the cluster.
            let cluster = source
                .cluster_of(&name)
                .filter(|_| target.cluster_of(&name).is_none());
            steps.push(Step {
                finding: Finding::new("instance", &name, state),
                write: is_permitted.then(|| {
                    InstanceWrite::Copy(Box::new(InstanceCopy {
                        name,
                        instance: original.cloned(),
                        is_update: copy.is_some(),
                        cluster: cluster.map(Cluster::with_supported_check),
                    }))
                }),
            });
        }

        steps.extend(compare_health_checks(originals.into_keys(), source, target));
        steps.extend(compare_service_settings(source, target));
        steps
    }

    /// Compares the health of an original and its copy. Without a health check, only a request to
    /// the source changes it, so it is copied.
    fn plan_health(
        &self,
        name: &InstanceName,
        (original, copy): (&Instance, &Instance),
        source: &Registry,
        target: &Registry,
    ) -> Option<Step<InstanceWrite>> {
        if original.healthy == copy.healthy {
            return None;
        }

        let is_unchecked = |registry: &Registry| {
            registry
                .cluster_of(name)
                .is_some_and(|cluster| cluster.check_type() == "NONE")
        };
        if is_unchecked(source) && is_unchecked(target) && copy.metadata.contains_key(COPIED_KEY) {
            return Some(Step {
                finding: Finding::new("health of instance", name, State::Outdated),
                write: Some(InstanceWrite::Health(name.clone(), original.healthy)),
            });
        }

        let side = if original.healthy { "source" } else { "target" };
        let warning = State::Warning(format!("it is healthy only on the {side}"));
        self.reports_health
            .then(|| Step::report("instance", name, warning))
    }

    pub(super) async fn apply(
        &mut self,
        steps: Vec<Step<InstanceWrite>>,
        report: &mut Report,
    ) -> Result<(), Error> {
        for step in steps {
            let result = match step.write {
                Some(InstanceWrite::Copy(copy)) => {
                    step.finding.with_write_result(self.write(*copy).await)
                }
                Some(InstanceWrite::Health(name, is_healthy)) => step
                    .finding
                    .with_write_result(self.target.set_health(&name, is_healthy).await),
                None => Ok(step.finding),
            };
            report.print(result?);
        }
        Ok(())
    }

    async fn write(&mut self, write: InstanceCopy) -> Result<(), Error> {
        let Some(mut instance) = write.instance else {
            self.target.deregister(&write.name, false).await?;
            self.agreed.record(&write.name, None);
            return Ok(());
        };

        let digest = instance_digest(&instance);
        instance
            .metadata
            .insert(COPIED_KEY.to_owned(), digest.clone());
        self.target.register(&write.name, &instance).await?;
        if write.is_update {
            // The mark stays out of the edit, so that an application's own registration removes it.
            instance.metadata.remove(COPIED_KEY);
            self.target.edit(&write.name, &instance).await?;
        }

        self.agreed.record(&write.name, Some(&digest));
        match &write.cluster {
            Some(cluster) => self.target.set_cluster(&write.name, cluster).await,
            None => Ok(()),
        }
    }
}

/// Reports each cluster of persistent instances whose health check differs on the target.
fn compare_health_checks<'a>(
    instances: impl Iterator<Item = &'a InstanceName>,
    source: &Registry,
    target: &Registry,
) -> Vec<Step<InstanceWrite>> {
    let mut states = BTreeMap::new();

    for name in instances {
        let Some(original) = source.cluster_of(name) else {
            continue;
        };
        let expected = original.describe_check();
        let state = match target.cluster_of(name).map(Cluster::describe_check) {
            Some(found) if found == expected => continue,
            _ if !original.is_supported() => State::Omitted(format!(
                "its {} health check, which Diwan lacks; a TCP check replaces it",
                original.check_type()
            )),
            Some(found) => State::Warning(format!(
                "its health check is {expected} on the source, and {found} on the target"
            )),
            None => continue,
        };
        states.insert(format!("{}/{}", name.service, name.cluster), state);
    }

    let steps = states
        .into_iter()
        .map(|(name, state)| Step::report("cluster", &name, state));
    steps.collect()
}

fn compare_service_settings(source: &Registry, target: &Registry) -> Vec<Step<InstanceWrite>> {
    let differing = source
        .settings
        .iter()
        .filter(|(name, settings)| target.settings.get(name) != Some(settings));
    let omission = State::Omitted("its metadata, selector or protection threshold".to_owned());
    differing
        .map(|(name, _)| Step::report("service", name, omission.clone()))
        .collect()
}
