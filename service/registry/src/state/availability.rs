//! The availability of single services, for metrics with a bounded number of series.

use diwan_core_rollout::Identity as _;

use super::edit;
use super::ids::{RegistId, ServiceName};
use super::instance::Owner;
use super::listed_instance::ListedInstance;
use super::registry::Registry;
use super::service::Service;

/// The services that get their own series.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MonitoredServices {
    /// Services that have had an instance since the node started.
    pub published: Vec<ServiceName>,
    /// Services without an available instance, each with the number of this node's subscribers.
    /// Some never had an instance. After a restart, only stored samples can tell which.
    pub awaited: Vec<(ServiceName, usize)>,
    /// Number of entries that the limit has removed from the two lists.
    pub omitted: usize,
}

/// The order in which services are kept if there are too many.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Lost,
    Subscribed,
    Unsubscribed,
    Unused,
}

impl Registry {
    /// Returns the instances that can receive calls. The shrink guard keeps disconnected instances
    /// in the lists, but they do not count here, because that would hide an outage.
    fn available_instances<'a>(
        &'a self,
        service: &'a Service,
    ) -> impl Iterator<Item = &'a RegistId> {
        let is_routed = self.routed_addresses(&service.name);
        let available = service.visible_instances().filter(move |(id, copy)| {
            let mut copies = service.publishers[*id].iter();
            let mut items = copy
                .data
                .items()
                .flatten()
                .map(|data| service.edits.apply(data, self.controls.offline()));
            copies.any(|copy| copy.owner != Owner::Held)
                && items.any(|data| {
                    let instance = ListedInstance::parse(&service.name, id, &copy.cell, &data);
                    edit::is_available(&data)
                        && instance
                            .is_none_or(|it| is_routed(&it.host(), it.port().unwrap_or_default()))
                })
        });
        available.map(|(id, _)| id)
    }

    /// Returns the number of a service's instances that are connected, enabled, healthy and routed.
    pub fn available_instance_count(&self, name: &ServiceName) -> usize {
        let service = self.names.get(name).map(|id| &self.services[*id]);
        service.map_or(0, |service| self.available_instances(service).count())
    }

    /// Selects up to `limit` services for each list, first those that have lost their instances.
    /// A node that is still starting selects none, because its instance lists are incomplete.
    pub fn monitored_services(
        &self,
        limit: usize,
        is_eligible: impl Fn(&ServiceName) -> bool,
    ) -> MonitoredServices {
        if !self.is_serving() {
            return MonitoredServices::default();
        }

        let mut published = Vec::new();
        let mut awaited = Vec::new();
        for service in self
            .services
            .iter()
            .filter(|service| is_eligible(&service.name))
        {
            let is_subscribed = !service.subscribers.is_empty();
            let is_awaited = is_subscribed && self.available_instances(service).next().is_none();
            if is_awaited {
                awaited.push(service);
            }

            let priority = if is_awaited {
                Priority::Lost
            } else if is_subscribed {
                Priority::Subscribed
            } else if service.publishers.is_empty() {
                Priority::Unused
            } else {
                Priority::Unsubscribed
            };
            if service.has_had_instances {
                published.push((priority, service));
            }
        }

        // The sorts are stable, so the selection changes little between scrapes.
        published.sort_by_key(|(priority, _)| *priority);
        awaited.sort_by_key(|service| !service.has_had_instances);
        let omitted = published.len().saturating_sub(limit) + awaited.len().saturating_sub(limit);

        let name_of = |service: &Service| ServiceName::clone(&service.name);
        let published = published.into_iter().take(limit);
        let awaited = awaited.into_iter().take(limit);
        MonitoredServices {
            published: published.map(|(_, service)| name_of(service)).collect(),
            awaited: awaited
                .map(|service| (name_of(service), service.subscribers.len()))
                .collect(),
            omitted,
        }
    }
}
