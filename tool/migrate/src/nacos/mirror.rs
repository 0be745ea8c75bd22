//! Mirroring of one server's instances on the other, as ephemeral instances with heartbeats.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::persistent::COPIED_KEY;
use crate::Error;
use crate::open_api::{Instance, InstanceName, Registry, Server, ServiceName, map_concurrently};
use crate::report::{Finding, Report, State};

/// Metadata key that marks a mirrored instance.
const MIRRORED_KEY: &str = "diwan.mirrored";
/// The timeouts of the original do not fit the heartbeats of its mirror.
const TIMEOUT_KEYS: [&str; 3] = [
    "preserved.heart.beat.interval",
    "preserved.heart.beat.timeout",
    "preserved.ip.delete.timeout",
];
/// An instance becomes unhealthy after 15 s without a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);

fn is_mirror(instance: &Instance) -> bool {
    instance.metadata.contains_key(MIRRORED_KEY)
}

/// Returns the mirrors that a server needs, given the other server's instances and its own.
fn wanted_mirrors<'a>(
    remote_instances: impl Iterator<Item = &'a (InstanceName, Instance)>,
    local_registry: &Registry,
) -> BTreeMap<InstanceName, Instance> {
    fn address(name: &InstanceName) -> (&ServiceName, &str, u16) {
        (&name.service, &name.ip, name.port)
    }

    let registered = local_registry
        .instances
        .iter()
        .filter(|(_, entry)| !is_mirror(entry));
    let registered = BTreeSet::from_iter(registered.map(|(name, _)| address(name)));

    let originals = remote_instances.filter(|(name, entry)| {
        let is_original = !is_mirror(entry) && !entry.metadata.contains_key(COPIED_KEY);
        is_original && entry.healthy && entry.enabled && !registered.contains(&address(name))
    });

    let mirrors = originals.cloned().map(|(name, mut instance)| {
        instance.ephemeral = true;
        instance
            .metadata
            .retain(|key, _| !TIMEOUT_KEYS.contains(&&**key));
        instance
            .metadata
            .insert(MIRRORED_KEY.to_owned(), "true".to_owned());
        (name, instance)
    });
    mirrors.collect()
}

/// The mirrored instances on one server.
pub(super) struct Mirror<'a> {
    server: &'a Server,
    /// The type of these instances in findings.
    kind: &'static str,
    registered: RefCell<BTreeMap<InstanceName, Instance>>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(server: &'a Server, kind: &'static str) -> Self {
        let registered = RefCell::default();
        Self {
            server,
            kind,
            registered,
        }
    }

    pub(super) fn services(&self) -> BTreeSet<ServiceName> {
        let registered = self.registered.borrow();
        registered
            .keys()
            .map(|entry| entry.service.clone())
            .collect()
    }

    /// Registers and deregisters mirrors so that they match `remote_instances`. `local_registry` is
    /// this server's list.
    pub(super) async fn update(
        &self,
        remote_instances: impl Iterator<Item = &(InstanceName, Instance)>,
        local_registry: &Registry,
        may_remove: bool,
        report: &mut Report,
    ) -> Result<(), Error> {
        let desired_mirrors = wanted_mirrors(remote_instances, local_registry);
        let current_mirrors = self.registered.borrow().clone();

        for (name, instance) in &desired_mirrors {
            let state = match current_mirrors.get(name) {
                None => State::Missing,
                Some(registered) if registered != instance => State::Outdated,
                Some(_) => continue,
            };
            let result = self.server.register(name, instance).await;
            if result.is_ok() {
                self.registered
                    .borrow_mut()
                    .insert(name.clone(), instance.clone());
            }
            report.print(Finding::new(self.kind, name, state).with_write_result(result)?);
        }

        // Remove the mirrors whose original is gone.
        for name in current_mirrors
            .keys()
            .filter(|entry| may_remove && !desired_mirrors.contains_key(entry))
        {
            self.registered.borrow_mut().remove(name);
            // An application that has moved here over HTTP has replaced the mirror at its address.
            let listed = || {
                local_registry
                    .instances
                    .iter()
                    .filter(|(listed, _)| listed == name)
            };
            let is_replaced =
                listed().next().is_some() && !listed().any(|(_, entry)| is_mirror(entry));
            if !is_replaced {
                let result = self.server.deregister(name, true).await;
                report.print(
                    Finding::new(self.kind, name, State::Removed).with_write_result(result)?,
                );
            }
        }

        Ok(())
    }

    /// Sends heartbeats. They continue while the other server is unreachable, so that its instances
    /// stay listed.
    pub(super) async fn keep_alive(&self, mut report: Report) -> Infallible {
        let mut ticks = interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let names = Vec::from_iter(self.registered.borrow().keys().cloned());
            // The rejection of one heartbeat must not keep the others from being sent.
            let results = map_concurrently(names, async |name| match self.renew(&name).await {
                Err(error) if !error.concerns_one_object() => Err(error),
                result => Ok(result),
            });
            let result = results
                .await
                .and_then(|outcomes| outcomes.into_iter().collect());
            report.record_attempt(&format!("renew a {}", self.kind), result);
        }
    }

    async fn renew(&self, name: &InstanceName) -> Result<(), Error> {
        if self.server.send_heartbeat(name).await? {
            return Ok(());
        }
        let instance = self.registered.borrow().get(name).cloned();
        match instance {
            Some(instance) => self.server.register(name, &instance).await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_instance(port: u16, key: &str) -> (InstanceName, Instance) {
        let [namespace, group, name, ip, cluster] =
            ["public", "g", "orders", "127.0.0.1", "DEFAULT"].map(str::to_owned);
        let service = ServiceName {
            namespace,
            group,
            name,
        };

        let instance = Instance {
            weight: 1.0,
            healthy: true,
            enabled: true,
            ephemeral: true,
            metadata: BTreeMap::from([(key.to_owned(), "1".to_owned())]),
        };

        (
            InstanceName {
                service,
                ip,
                port,
                cluster,
            },
            instance,
        )
    }

    #[test]
    fn only_callable_originals_that_the_server_lacks_are_mirrored() {
        let keys = [
            TIMEOUT_KEYS[1],
            "zone",
            MIRRORED_KEY,
            COPIED_KEY,
            "disabled",
            "unhealthy",
            "moved",
        ];

        let mut remote_instances =
            Vec::from_iter((0..).zip(keys).map(|(port, key)| test_instance(port, key)));
        remote_instances[4].1.enabled = false;
        remote_instances[5].1.healthy = false;
        let local_registry = Registry {
            instances: vec![test_instance(1, MIRRORED_KEY), test_instance(6, "moved")],
            ..Registry::default()
        };

        let mirrors = wanted_mirrors(remote_instances.iter(), &local_registry);
        let keys = mirrors
            .values()
            .map(|entry| Vec::from_iter(entry.metadata.keys()));
        assert_eq!(
            Vec::from_iter(keys),
            [vec![MIRRORED_KEY], vec![MIRRORED_KEY, "zone"]]
        );
    }
}
