//! Mirroring of one server's instances on the other.
//!
//! A mirror is ephemeral or persistent like its original, because the first instance of a service
//! decides which of the two Nacos accepts for it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

use super::persistent::COPIED_KEY;
use crate::Error;
use crate::open_api::{
    Cluster, Instance, InstanceName, Registry, Server, ServiceName, map_concurrently,
};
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
/// Time after a registration during which a server may still list the previous state.
const SETTLING_TIME: Duration = Duration::from_secs(3);

pub(super) fn is_mirror(instance: &Instance) -> bool {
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
    let ephemeral = registered.clone().filter(|(_, entry)| entry.ephemeral);
    let ephemeral_services = BTreeSet::from_iter(ephemeral.map(|(name, _)| &name.service));
    let registered = BTreeSet::from_iter(registered.map(|(name, _)| address(name)));

    let originals = remote_instances.filter(|(name, entry)| {
        let is_original = !is_mirror(entry) && !entry.metadata.contains_key(COPIED_KEY);
        is_original && entry.healthy && entry.enabled && !registered.contains(&address(name))
    });

    let mirrors = originals.cloned().map(|(name, mut instance)| {
        instance.ephemeral |= ephemeral_services.contains(&name.service);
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

/// Describes how a listed mirror differs from what was registered, which is the state of its
/// original. `is_settled` is false while the list may be outdated.
fn find_disagreement(
    registered: &Instance,
    listed: &Instance,
    is_settled: bool,
) -> Option<&'static str> {
    let has_metadata = registered
        .metadata
        .iter()
        .all(|(key, value)| listed.metadata.get(key) == Some(value));

    if !listed.enabled {
        Some("it is disabled, but its original still receives calls; disable the original")
    } else if !is_settled {
        None
    } else if (listed.weight - registered.weight).abs() > 0.01 || !has_metadata {
        Some("its weight or metadata was edited, which does not reach its original")
    } else if !listed.healthy {
        Some("it is unhealthy, but its original is healthy")
    } else {
        None
    }
}

/// Returns whether only an instance that is not a mirror has this name.
fn is_replaced(name: &InstanceName, registry: &Registry) -> bool {
    let mut listed = registry
        .instances
        .iter()
        .filter(|(listed, _)| listed == name)
        .peekable();
    listed.peek().is_some() && listed.all(|(_, entry)| !is_mirror(entry))
}

#[derive(Clone)]
struct Registration {
    instance: Instance,
    at: Instant,
}

/// The mirrored instances on one server.
pub(super) struct Mirror<'a> {
    server: &'a Server,
    /// The type of these instances in findings.
    kind: &'static str,
    registered: RefCell<BTreeMap<InstanceName, Registration>>,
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

    /// Takes over the persistent mirrors of an earlier run, because they do not expire.
    pub(super) fn adopt_persistent(&self, local_registry: &Registry) {
        let mut registered = self.registered.borrow_mut();
        for (name, instance) in &local_registry.instances {
            if is_mirror(instance) && !instance.ephemeral {
                registered
                    .entry(name.clone())
                    .or_insert_with(|| Registration {
                        instance: instance.clone(),
                        at: Instant::now(),
                    });
            }
        }
    }

    /// Registers and deregisters mirrors so that they match `remote_instances`, and reports those
    /// that were changed on this server. `local_registry` is this server's list.
    pub(super) async fn update(
        &self,
        remote_instances: impl Iterator<Item = &(InstanceName, Instance)>,
        remote_registry: &Registry,
        local_registry: &Registry,
        may_remove: bool,
        report: &mut Report,
    ) -> Result<(), Error> {
        let desired_mirrors = wanted_mirrors(remote_instances, local_registry);
        let current_mirrors = self.registered.borrow().clone();
        let listed = local_registry
            .instances
            .iter()
            .filter(|(_, entry)| is_mirror(entry));
        let listed_mirrors = BTreeMap::from_iter(listed.map(|(name, entry)| (name, entry)));

        for (name, instance) in &desired_mirrors {
            let current = current_mirrors.get(name);
            let is_settled = current.is_some_and(|current| current.at.elapsed() >= SETTLING_TIME);
            let state = match (current, listed_mirrors.get(name)) {
                (None, _) => State::Missing,
                (Some(current), _) if current.instance != *instance => State::Outdated,
                // A heartbeat restores an ephemeral mirror.
                (Some(_), None) if is_settled && !instance.ephemeral => State::Missing,
                (Some(_), listed) => {
                    if let Some(text) =
                        listed.and_then(|listed| find_disagreement(instance, listed, is_settled))
                    {
                        report.print(Finding::new(
                            self.kind,
                            name,
                            State::Warning(text.to_owned()),
                        ));
                    }
                    continue;
                }
            };

            let is_new_cluster = !instance.ephemeral && local_registry.cluster_of(name).is_none();
            let cluster = remote_registry.cluster_of(name).filter(|_| is_new_cluster);
            let result = self.register(name, instance, cluster).await;
            report.print(Finding::new(self.kind, name, state).with_write_result(result)?);
        }

        // Remove the mirrors whose original is gone.
        for (name, current) in &current_mirrors {
            if !may_remove || desired_mirrors.contains_key(name) {
                continue;
            }

            self.registered.borrow_mut().remove(name);
            // An application that has moved here over HTTP has replaced the mirror at its address.
            if is_replaced(name, local_registry)
                || self.is_replaced_now(name, &current.instance).await?
            {
                continue;
            }
            let result = self
                .server
                .deregister(name, current.instance.ephemeral)
                .await;
            report.print(Finding::new(self.kind, name, State::Removed).with_write_result(result)?);
        }

        Ok(())
    }

    /// Checks again just before a persistent mirror is written. An application registers a
    /// persistent instance only once, so it would not repair a mistake.
    async fn is_replaced_now(&self, name: &InstanceName, mirror: &Instance) -> Result<bool, Error> {
        Ok(!mirror.ephemeral && is_replaced(name, &self.server.read_service(&name.service).await?))
    }

    async fn register(
        &self,
        name: &InstanceName,
        instance: &Instance,
        cluster: Option<&Cluster>,
    ) -> Result<(), Error> {
        if self.is_replaced_now(name, instance).await? {
            return Err(Error::ConcurrentChange);
        }

        let previous = self
            .registered
            .borrow()
            .get(name)
            .map(|current| current.instance.ephemeral);
        if previous == Some(!instance.ephemeral) {
            self.registered.borrow_mut().remove(name);
            self.server.deregister(name, !instance.ephemeral).await?;
        }

        self.server.register(name, instance).await?;
        let registration = Registration {
            instance: instance.clone(),
            at: Instant::now(),
        };
        self.registered
            .borrow_mut()
            .insert(name.clone(), registration);

        match cluster {
            Some(cluster) => self.server.set_cluster(name, cluster).await,
            None => Ok(()),
        }
    }

    /// Sends heartbeats. They continue while the other server is unreachable, so that its instances
    /// stay listed.
    pub(super) async fn keep_alive(&self, mut report: Report) -> Infallible {
        let mut ticks = interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut ephemeral = self.registered.borrow().clone();
            ephemeral.retain(|_, current| current.instance.ephemeral);
            let names = ephemeral.into_keys();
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
        let current = self.registered.borrow().get(name).cloned();
        match current {
            Some(current) => self.server.register(name, &current.instance).await,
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
    fn an_edit_of_a_mirror_is_a_disagreement_once_the_list_is_current() {
        let (_, registered) = test_instance(1, "zone");
        for (edit, is_immediate) in [
            ((|mirror| mirror.enabled = false) as fn(&mut Instance), true),
            (|mirror| mirror.weight = 0.0, false),
            (|mirror| mirror.metadata.clear(), false),
            (|mirror| mirror.healthy = false, false),
        ] {
            let mut listed = registered.clone();
            assert_eq!(find_disagreement(&registered, &listed, true), None);

            edit(&mut listed);
            assert!(find_disagreement(&registered, &listed, true).is_some());
            assert_eq!(
                find_disagreement(&registered, &listed, false).is_some(),
                is_immediate
            );
        }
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
