//! Describes the registry's clients as connections of application instances.

use std::collections::BTreeSet;

use diwan_core_rollout::{INSTANCE_LABEL, Identity};
use diwan_service_role::ConnectionQuery;
use diwan_wire_admin::instances::InstanceConnection;

use super::connection::ConnectionId;
use super::instance::Owner;
use super::listed_instance::ListedInstance;
use super::origin::OWN;
use super::registry::Registry;
use super::routing::{ListEntry, describe_candidate};
use super::service::ServiceId;

impl Registry {
    /// Returns the registrations of applications. For a query with addresses, it also finds their
    /// unacknowledged pushes and whether they are the last of their services.
    pub fn registrations(&self, query: &ConnectionQuery) -> Vec<InstanceConnection> {
        let at_sources = self.connections.values().filter(|client| {
            query.includes_sources
                && client
                    .own_host()
                    .is_some_and(|host| query.includes_host(&host))
        });
        let from_sources = BTreeSet::from_iter(
            at_sources
                .flat_map(|client| &client.publishers)
                .map(|(service, id)| (*service, id)),
        );
        let services_of_sources =
            BTreeSet::from_iter(from_sources.iter().map(|(service, _)| *service));

        let mut registrations = Vec::new();
        for service_id in self.services.ids() {
            let service = &self.services[service_id];
            if !services_of_sources.contains(&service_id)
                && !service.has_instance(|it| query.includes_host(&it.host()))
            {
                continue;
            }

            let entries = service.list_entries(self.controls.offline());

            for entry in &entries {
                let instance = entry.parse(&service.name).filter(|it| {
                    query.includes_host(&it.host())
                        || from_sources.contains(&(service_id, entry.id))
                });
                let Some(instance) = instance else {
                    continue;
                };
                let owner = service.copy(entry.id, OWN).map(|copy| copy.owner);
                if owner.is_none() && query.omits_copies {
                    continue;
                }

                let mut registration = instance.to_connection();
                let placement = self.routing.place(&instance);
                registration.is_hidden = placement.is_hidden;
                if let Some(Owner::Connection(id)) = owner
                    && let Some(client) = self.connections.get(&id)
                {
                    let peer = client.ip();
                    registration.source =
                        client.own_host().filter(|host| *host != registration.host);
                    registration.socket = peer.map(|_| id.0.to_string());
                    registration.peer = peer.map(|peer| peer.to_string());
                }
                if query.hosts.is_some() {
                    registration.is_last = self.is_last(service_id, &instance, &entries);
                    if placement.is_drained {
                        registration.pending = self.outdated_subscribers(service_id);
                    }
                }
                registrations.push(registration);
            }
        }
        registrations
    }

    /// Returns this node's connected subscribers that have registered no instance.
    pub fn discovery_clients(&self, query: &ConnectionQuery) -> Vec<InstanceConnection> {
        let subscribers = self.connections.iter().filter(|(_, client)| {
            client.address.is_some()
                && !client.is_polling
                && !client.subscribers.is_empty()
                && self.with_own_instance(client, |_| ()).is_none()
        });
        let subscribers = subscribers.map(|(id, client)| InstanceConnection {
            socket: Some(id.0.to_string()),
            ..client.reported_identity()
        });
        subscribers
            .filter(|it| query.includes_host(&it.host))
            .collect()
    }

    /// Returns whether a client has published data.
    pub fn has_instances(&self, connection: ConnectionId) -> bool {
        let client = self.connections.get(&connection);
        client.is_some_and(|client| !client.publishers.is_empty())
    }

    /// Returns whether a client has registered a drained instance.
    pub fn is_drained(&self, connection: ConnectionId) -> bool {
        let client = self.connections.get(&connection);
        let is_drained = |it: &ListedInstance<'_>| self.routing.place(it).is_drained.then_some(());
        client.is_some_and(|client| self.find_in_own_instances(client, is_drained).is_some())
    }

    /// Returns whether no other process could serve the calls of `instance`.
    fn is_last(
        &self,
        service: ServiceId,
        instance: &ListedInstance<'_>,
        entries: &[ListEntry<'_>],
    ) -> bool {
        let own = describe_candidate(&self.routing, instance);
        let can_take_over = |other: ListedInstance<'_>| {
            let is_same_process = other.host() == instance.host()
                && other.label(INSTANCE_LABEL) == instance.label(INSTANCE_LABEL)
                && (other.port() == instance.port()
                    || other.process_hint().fact != instance.process_hint().fact
                    || other.label(INSTANCE_LABEL).is_some());
            let other = describe_candidate(&self.routing, &other);
            !is_same_process && other.is_available && other.placement.can_replace(&own.placement)
        };

        let name = &self.services[service].name;
        let mut others = entries.iter().filter_map(|entry| entry.parse(name));
        own.is_available && !own.placement.is_hidden && !others.any(can_take_over)
    }

    /// Counts this node's clients that have not acknowledged the service's latest list.
    fn outdated_subscribers(&self, id: ServiceId) -> u64 {
        let service = &self.services[id];
        let is_scheduled = service.window.waiting || self.changed.contains(&id);
        let connections = BTreeSet::from_iter(service.subscribers.keys().map(|(it, _)| it));

        // A client that polls gets the list within the callers' cache time.
        let clients = connections
            .into_iter()
            .filter_map(|it| self.connections.get(it));
        let outdated = clients.filter(|client| {
            !client.is_polling
                && (is_scheduled || client.queued.contains(&id) || client.is_inflight(id))
        });
        outdated.count() as u64
    }
}
