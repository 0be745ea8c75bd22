//! Comparing and copying persistent instances.

use std::collections::{BTreeMap, BTreeSet};

use crate::Error;
use crate::compare::{AgreedDigests, TargetObject};
use crate::open_api::{Cluster, Instance, InstanceName, Registry, Server, ServiceName};
use crate::report::{Finding, Report, State, Step};

/// Metadata key that marks a copied instance. Its value is the digest of what was copied, so a later
/// change on the target is detectable.
pub(super) const COPIED_KEY: &str = "diwan.copied";

pub(super) struct InstanceWrite {
    name: InstanceName,
    /// The instance to register, or `None` to deregister.
    instance: Option<Instance>,
    is_update: bool,
    /// The health check, if the target does not have the cluster yet.
    cluster: Option<Cluster>,
}

/// Hashes everything except the health, which each server determines itself.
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
        let originals = persistent_instances(source);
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
            let is_copy = mark == target_digest.as_ref();
            let on_target = target_digest
                .as_deref()
                .map(|digest| TargetObject { digest, is_copy });

            let state = match self
                .agreed
                .compare(&name, source_digest.as_deref(), on_target)
            {
                None => continue,
                // The application has moved, and has registered the instance on the target itself.
                Some(State::Removed) if mark.is_none() => State::OnlyOnTarget,
                Some(state) => state,
            };

            let is_permitted = state.needs_copy(self.overwrite) || state == State::Removed;
            let key = (name.service.clone(), name.cluster.clone());
            let cluster = source.clusters.get(&key);
            steps.push(Step {
                finding: Finding::new("instance", &name, state),
                write: is_permitted.then(|| InstanceWrite {
                    name,
                    instance: original.cloned(),
                    is_update: copy.is_some(),
                    // The cluster's settings are copied only if the target lacks the cluster.
                    cluster: cluster
                        .filter(|_| !target.clusters.contains_key(&key))
                        .cloned(),
                }),
            });
        }
        steps
    }

    pub(super) async fn apply(
        &mut self,
        steps: Vec<Step<InstanceWrite>>,
        report: &mut Report,
    ) -> Result<(), Error> {
        for step in steps {
            let result = match step.write {
                Some(write) => step.finding.with_write_result(self.write(write).await),
                None => Ok(step.finding),
            };
            report.print(result?);
        }
        Ok(())
    }

    async fn write(&mut self, write: InstanceWrite) -> Result<(), Error> {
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
