//! Read-only views of the registry state for the admin API and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

pub use diwan_wire_admin::registry::{
    InstanceView, RegistryCounts as Counts, ServiceView, SubscriberView,
};
use diwan_wire_registry::Version;
use serde::{Deserialize, Serialize};

use super::boundary::Now;
use super::connection::{Connection, ConnectionId};
use super::history::PushView;
use super::ids::{RegistId, ServiceName};
use super::instance::{InstanceCopy, Owner};
use super::origin::{OWN, SLOTS};
use super::registry::Registry;
use super::service::ServiceId;

/// Time without any acknowledgement after which a client with pushes in flight is considered slow.
const SLOW_AFTER: Duration = Duration::from_secs(5);

/// Push counters since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) pushes: u64,
    pub(super) retries: u64,
}

/// A client connection of this node and its registrations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConnectionView {
    /// Remote address of the client.
    pub address: Option<SocketAddr>,
    /// Service name and registration ID of each published instance.
    pub publishers: Vec<(String, String)>,
    /// Service name and registration ID of each subscription, including watched settings.
    pub subscribers: Vec<(String, String)>,
}

/// An instance's identity and checksum, for comparing two nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceSum {
    /// Service name, as `dataId#@#instanceId#@#group`.
    pub service: String,
    pub regist_id: String,
    /// Checksum of everything that clients see of the instance.
    pub sum: u64,
}

impl Registry {
    /// Returns the counts of connections, registrations, instances and pushes.
    pub fn counts(&self, now: Now) -> Counts {
        let connections = self.connections.values();
        let slow = connections.clone().filter(|item| item.is_slow(now));
        let services = self.services.iter();
        let used = services.clone().filter(|item| !item.is_unused());
        let watchers: usize = services.clone().map(|item| item.watchers.len()).sum();
        let registered: usize = connections.clone().map(|item| item.subscribers.len()).sum();
        let guarded = self.services.ids();

        Counts {
            connections: self.connections.len() as u64,
            publishers: connections.map(|item| item.publishers.len() as u64).sum(),
            subscribers: registered.saturating_sub(watchers) as u64,
            watchers: watchers as u64,
            services: used.count() as u64,
            instances: services
                .clone()
                .map(|item| item.publishers.len() as u64)
                .sum(),
            copies: services
                .clone()
                .flat_map(|item| item.publishers.values())
                .map(|copies| copies.len() as u64)
                .sum(),
            withdrawn: services.map(|item| item.withdrawn.len() as u64).sum(),
            pushes: self.counters.pushes,
            retries: self.counters.retries,
            slow_clients: slow.count() as u64,
            held: guarded.map(|service| self.held_count(service) as u64).sum(),
            malformed: self.malformed,
            pushes_stopped: self.stopped_pushes().is_some(),
            serving: self.is_serving(),
        }
    }

    fn held_count(&self, service: ServiceId) -> usize {
        let service = &self.services[service];
        match service.guard.until {
            None => 0,
            Some(_) => service
                .publishers
                .values()
                .flatten()
                .filter(|copy| copy.owner == Owner::Held)
                .count(),
        }
    }

    /// Returns up to `limit` services whose names contain `text` and that have instances,
    /// subscribers or watchers. Also returns whether there are more.
    pub fn services(&self, text: &str, limit: usize, now: Now) -> (Vec<ServiceView>, bool) {
        let mut matching: Vec<(String, ServiceId)> = Vec::new();
        for id in self.services.ids() {
            let service = &self.services[id];
            let name = service.name.to_string();
            if !service.is_unused() && name.contains(text) {
                matching.push((name, id));
            }
        }

        matching.sort_unstable();
        let more = matching.len() > limit;
        matching.truncate(limit);

        let views = matching
            .into_iter()
            .map(|(name, id)| self.service_view(name, id, now));
        (views.collect(), more)
    }

    /// Returns the services that have instances or subscribers.
    pub fn services_in_use(&self) -> impl Iterator<Item = &ServiceName> {
        let services = self.services.iter();
        let used = services.filter(|service| {
            !service.subscribers.is_empty() || service.visible_instances().next().is_some()
        });
        used.map(|service| &*service.name)
    }

    /// Returns the number of this node's subscribers of a service.
    pub fn subscriber_count(&self, name: &ServiceName) -> usize {
        self.names
            .get(name)
            .map_or(0, |id| self.services[*id].subscribers.len())
    }

    /// Returns the version of a service, or `None` if it has no instances, subscribers or watchers.
    pub fn version_of(&self, name: &ServiceName) -> Option<Version> {
        let service = &self.services[*self.names.get(name)?];
        (!service.is_unused()).then_some(service.version)
    }

    fn service_view(&self, name: String, id: ServiceId, now: Now) -> ServiceView {
        let service = &self.services[id];
        let is_own = |copy: &&InstanceCopy| copy.origin == OWN;
        let guard = service.guard.until;
        ServiceView {
            service: name,
            slot: service.slot,
            version: service.version.0,
            instances: service.visible_instances().count(),
            publishers: service.publishers.values().flatten().filter(is_own).count(),
            subscribers: service.subscribers.len(),
            watchers: service.watchers.len(),
            held: self.held_count(id),
            guard_ms: guard.map(|until| saturating_millis(until.saturating_sub(now.monotonic))),
        }
    }

    /// Returns the services that match a name typed by a user: the full name, or the data ID alone,
    /// with or without SOFARPC's `@DEFAULT`.
    pub fn resolve_abbreviated_name(&self, text: &str) -> Vec<ServiceName> {
        let is_match = |name: &ServiceName| {
            if text.contains("#@#") {
                name.to_string() == text
            } else {
                let data_id = name.data_id.as_str();
                data_id == text || data_id.strip_suffix("@DEFAULT") == Some(text)
            }
        };

        let mut matching: Vec<ServiceName> = self
            .names
            .keys()
            .filter(|name| is_match(name))
            .map(|name| (**name).clone())
            .collect();

        // SOFARPC also subscribes to each service's name in this group, for settings.
        if matching.iter().any(|name| name.group != "SOFA.CONFIG") {
            matching.retain(|name| name.group != "SOFA.CONFIG");
        }

        matching.sort_unstable();
        matching
    }

    /// Returns the instances of a service with their edits, including those that are disabled.
    pub fn instances(&self, name: &ServiceName) -> Vec<InstanceView> {
        let Some(id) = self.names.get(name).copied() else {
            return Vec::new();
        };

        let edits = &self.services[id].edits;
        let apply_edits = |data| edits.apply(data, self.controls.offline());
        let view = |(id, copy): (&RegistId, &InstanceCopy)| {
            let address = match copy.owner {
                Owner::Connection(connection) => self.address(connection),
                _ => None,
            };
            InstanceView {
                regist_id: id.to_string(),
                node: self.origins.get(copy.origin).node.to_string(),
                address,
                cell: copy.cell.to_string(),
                data: copy
                    .data
                    .items()
                    .map(|item| item.map(apply_edits))
                    .collect(),
                version: copy.edition.0,
                timestamp: copy.edition.1,
                state: match copy.owner {
                    Owner::Connection(_) => "connected",
                    Owner::Grace(_) => "grace",
                    Owner::Held => "held",
                    Owner::Node => "elsewhere",
                }
                .into(),
                provisional: copy.provisional,
            }
        };

        self.services[id].visible_instances().map(view).collect()
    }

    /// Returns this node's subscribers of a service, and the watchers of the setting with that
    /// name.
    pub fn subscribers(&self, name: &ServiceName) -> Vec<SubscriberView> {
        let Some(id) = self.names.get(name).copied() else {
            return Vec::new();
        };

        let service = &self.services[id];
        let view = |connection: ConnectionId, id: &RegistId, scope: &'static str, cell: &str| {
            SubscriberView {
                regist_id: id.to_string(),
                address: self.address(connection),
                scope: scope.into(),
                cell: cell.to_owned(),
                state: self.push_state(connection, name).into(),
            }
        };

        let subscribers = service
            .subscribers
            .iter()
            .map(|((connection, id), subscriber)| {
                view(*connection, id, subscriber.scope.name(), &subscriber.cell)
            });
        let watchers = service
            .watchers
            .iter()
            .map(|(connection, id)| view(*connection, id, "config", ""));
        subscribers.chain(watchers).collect()
    }

    fn push_state(&self, connection: ConnectionId, name: &ServiceName) -> &'static str {
        let client = self.connections.get(&connection);
        let (Some(client), Some(service)) = (client, self.names.get(name).copied()) else {
            return "waiting";
        };
        match (
            client.queued.contains(&service),
            client.is_inflight(service),
        ) {
            (true, _) => "waiting",
            (false, true) => "sent",
            (false, false) => "acknowledged",
        }
    }

    fn address(&self, connection: ConnectionId) -> Option<SocketAddr> {
        self.connections.get(&connection)?.address
    }

    /// Returns the recent pushes of a service, oldest first.
    pub fn push_history(&self, name: &ServiceName) -> Vec<PushView> {
        let id = self.names.get(name).copied();
        id.map(|id| self.history.pushes_of(id)).unwrap_or_default()
    }

    /// Returns this node's client connections from these addresses.
    pub fn clients_at(&self, addresses: &BTreeSet<SocketAddr>) -> Vec<ConnectionView> {
        let describe = |(service, id): &(ServiceId, RegistId)| {
            (self.services[*service].name.to_string(), id.to_string())
        };
        let view = |client: &Connection| ConnectionView {
            address: client.address,
            publishers: client.publishers.iter().map(describe).collect(),
            subscribers: client.subscribers.iter().map(describe).collect(),
        };
        let matching = self.connections.values().filter(|client| {
            client
                .address
                .is_some_and(|address| addresses.contains(&address))
        });
        matching.map(view).collect()
    }

    /// Returns the remote addresses of this node's clients.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let connections = self.connections.values();
        connections.filter_map(|client| client.address).collect()
    }

    /// Returns the numbers of publishers, subscribers and watchers among this node's clients, by
    /// service.
    pub fn registration_counts(&self) -> BTreeMap<String, [usize; 3]> {
        let services = self.services.iter().map(|service| {
            let is_own = |copy: &&InstanceCopy| copy.origin == OWN;
            let publishers = service.publishers.values().flatten().filter(is_own).count();
            let subscribers = service.subscribers.len();
            let watchers = service.watchers.len();
            (service, [publishers, subscribers, watchers])
        });
        let used = services.filter(|(_, counts)| *counts != [0; 3]);
        used.map(|(service, counts)| (service.name.to_string(), counts))
            .collect()
    }

    /// Returns the services whose instances the shrink guard retains.
    pub fn guarded_services(&self, now: Now) -> Vec<ServiceView> {
        let services = self.services.ids();
        let guarded = services.filter(|id| self.held_count(*id) > 0);
        let view = |id: ServiceId| self.service_view(self.services[id].name.to_string(), id, now);
        guarded.map(view).collect()
    }

    /// Returns the checksum of each slot over all origins. Nodes with the same state have the same
    /// checksums.
    pub fn slot_sums(&self) -> Vec<u64> {
        let mut sums = vec![0_u64; SLOTS];
        for (_, origin) in self.origins.iter() {
            for (sum, origin_sum) in sums.iter_mut().zip(origin.sums.iter()) {
                *sum = sum.wrapping_add(*origin_sum);
            }
        }
        sums
    }

    /// Returns the visible instances in a slot with their checksums.
    pub fn slot_instances(&self, slot: u8) -> Vec<InstanceSum> {
        let services = self.slots[usize::from(slot)].iter();
        let mut instances: Vec<InstanceSum> = services
            .flat_map(|id| {
                let service = &self.services[*id];
                service.visible_instances().map(|(id, copy)| InstanceSum {
                    service: service.name.to_string(),
                    regist_id: id.to_string(),
                    sum: copy.sum,
                })
            })
            .collect();

        instances.sort_unstable();
        instances
    }
}

impl Connection {
    fn is_slow(&self, now: Now) -> bool {
        let silent = self.unacknowledged_since;
        // Require a push in flight. While pushes are stopped, timed-out ones are not sent again.
        !self.inflight.is_empty() && silent.is_some_and(|since| since + SLOW_AFTER < now.monotonic)
    }
}

fn saturating_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
