//! Applies lanes, drains and zones to the list of each subscriber.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_core_rollout::{
    BASE_LANE, Candidate, Framework, Identity, LANE_LABEL, ROUTES_LANES_LABEL, Routing, Viewpoint,
    ZONE_LABEL, normalize_host, select_providers,
};
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection};

use super::boundary::Now;
use super::connection::{Connection, ConnectionId};
use super::edit::{self, Edit, Parameter};
use super::ids::{RegistId, ServiceName};
use super::listed_instance::{DEFAULT_CELL, ListedInstance};
use super::origin::OWN;
use super::registry::Registry;
use super::service::Service;

/// One item of an instance's data, before the routing selects it for a list.
pub(super) struct ListEntry<'a> {
    pub(super) id: &'a RegistId,
    pub(super) cell: &'a str,
    pub(super) data: Option<String>,
}

impl ListEntry<'_> {
    pub(super) fn parse<'a>(&'a self, service: &'a ServiceName) -> Option<ListedInstance<'a>> {
        ListedInstance::parse(service, self.id, self.cell, self.data.as_deref()?)
    }
}

pub(super) fn describe_candidate(routing: &Routing, instance: &ListedInstance<'_>) -> Candidate {
    Candidate {
        placement: routing.place(instance),
        is_available: instance.is_available() && instance.has_weight(),
        is_routed_by_callers: instance.framework() == Framework::Dubbo,
    }
}

/// Removes the entries that a subscriber must not see, and adds lanes and weights to the others.
pub(super) fn apply_routing(
    routing: &Routing,
    service: &Service,
    viewpoint: &Viewpoint,
    entries: &mut Vec<ListEntry<'_>>,
) {
    if !service.is_routed_by(routing) {
        return;
    }
    let has_had_edits = service.has_had_routing_edits;
    let service = &*service.name;

    let instances = entries.iter().filter_map(|entry| entry.parse(service));
    let candidates =
        Vec::from_iter(instances.map(|instance| describe_candidate(routing, &instance)));
    let selected = select_providers(viewpoint, &candidates);
    let mut decisions = candidates.iter().zip(selected);
    let has_lane = decisions
        .clone()
        .any(|(it, is_selected)| is_selected && it.placement.lane.is_some());

    entries.retain_mut(|entry| {
        let Some(instance) = entry.parse(service) else {
            return true;
        };
        let Some((candidate, true)) = decisions.next() else {
            return false;
        };

        let mut edit = routing_edit(&instance, candidate, viewpoint, has_lane);
        if has_had_edits && instance.is_dubbo_application() {
            let base = (
                LANE_LABEL.to_owned(),
                Parameter::Value(BASE_LANE.to_owned()),
            );
            for (name, value) in [base, instance.scaled_weight(100)] {
                edit.entry(name).or_insert(value);
            }
        }
        if !edit.is_empty() {
            entry.data = entry.data.as_ref().map(|data| edit::with_edit(data, &edit));
        }
        true
    });
}

/// Returns the parameters that the routing gives an instance. `has_lane` states that the list
/// contains a member of a lane.
fn routing_edit(
    instance: &ListedInstance<'_>,
    candidate: &Candidate,
    viewpoint: &Viewpoint,
    has_lane: bool,
) -> Edit {
    let placement = &candidate.placement;
    let mut edit = Edit::from_iter(
        placement
            .weight_percent
            .map(|it| instance.scaled_weight(it)),
    );
    let label = |lane: &str| (LANE_LABEL.to_owned(), Parameter::Value(lane.to_owned()));
    let is_for_dubbo = candidate.is_routed_by_callers && !viewpoint.routes_lanes;

    match &placement.lane {
        // A Dubbo consumer that lacks the derived rule still avoids a provider without weight.
        Some(lane) if is_for_dubbo && viewpoint.lane.as_ref() != Some(lane) => {
            edit.extend([label(lane), instance.scaled_weight(0)]);
        }
        Some(lane) => edit.extend([label(lane)]),
        // A condition of Dubbo's rules never matches a provider that lacks its parameter.
        None if is_for_dubbo && has_lane => edit.extend([label(BASE_LANE)]),
        None => {}
    }
    edit
}

impl Service {
    pub(super) fn is_routed_by(&self, routing: &Routing) -> bool {
        !routing.is_empty() || self.has_had_routing_edits
    }

    /// Returns whether `predicate` holds for one of the applications that provide the service.
    pub(super) fn has_instance(&self, predicate: impl Fn(&ListedInstance<'_>) -> bool) -> bool {
        self.visible_instances().any(|(id, copy)| {
            copy.data.items().flatten().any(|data| {
                ListedInstance::parse(&self.name, id, &copy.cell, &data)
                    .is_some_and(|it| predicate(&it))
            })
        })
    }
}

impl Registry {
    pub fn routing(&self) -> &Arc<Routing> {
        &self.routing
    }

    /// Replaces the routing, and pushes the lists that it changes.
    pub fn set_routing(&mut self, routing: Arc<Routing>, now: Now) {
        let previous = std::mem::replace(&mut self.routing, routing.clone());
        let changed_hosts = routing.changed_hosts(&previous);
        if changed_hosts.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }

        let has_moved = |instance: &ListedInstance<'_>| {
            let hosts = changed_hosts.as_ref();
            hosts.is_none_or(|hosts| hosts.contains(&*instance.host()))
                && routing.place(instance) != previous.place(instance)
        };
        let was_edited = |instance: &ListedInstance<'_>| {
            let placement = previous.place(instance);
            instance.is_dubbo_application()
                && (placement.lane.is_some() || placement.weight_percent.is_some())
        };
        for service in self.services.ids() {
            if self.services[service].has_instance(has_moved) {
                self.services[service].has_had_routing_edits |=
                    self.services[service].has_instance(was_edited);
                self.notify_service_changed(service, now);
            }
        }

        for connection in Vec::from_iter(self.connections.keys().copied()) {
            self.update_viewpoint(connection, now);
        }
    }

    /// Records the address and the labels that a client has reported about itself.
    pub fn identify_client(
        &mut self,
        connection: ConnectionId,
        identity: Arc<InstanceConnection>,
        now: Now,
    ) {
        self.connections.entry(connection).or_default().identity = Some(identity);
        self.update_viewpoint(connection, now);
    }

    /// Marks a connection as standing for a client that only polls.
    pub fn mark_as_polling(&mut self, connection: ConnectionId) {
        self.connections.entry(connection).or_default().is_polling = true;
    }

    pub fn viewpoint(&self, connection: ConnectionId) -> Viewpoint {
        let client = self.connections.get(&connection);
        client
            .map(|client| client.viewpoint.clone())
            .unwrap_or_default()
    }

    /// Derives a client's viewpoint again, and pushes its lists if that has changed.
    pub(super) fn update_viewpoint(&mut self, connection: ConnectionId, now: Now) {
        let Some(client) = self.connections.get(&connection) else {
            return;
        };
        let viewpoint = self.derive_viewpoint(client);
        if viewpoint == client.viewpoint {
            return;
        }

        let services = BTreeSet::from_iter(client.subscribers.iter().map(|(service, _)| *service));
        self.connections.entry(connection).or_default().viewpoint = viewpoint;
        for service in services {
            // A client accepts only a list that is newer than the one that it has.
            let version = self.next_version(now);
            self.services[service].raise_version(version);
            self.queue_push(connection, service);
        }
        self.send_pending_pushes(connection, now);
    }

    /// A client's own registration identifies it better than its address does.
    fn derive_viewpoint(&self, client: &Connection) -> Viewpoint {
        if self.routing.is_empty() {
            return Viewpoint::default();
        }

        let reported = client.reported_identity();
        let is_gateway = reported.labels.contains_key(ROUTES_LANES_LABEL);
        let registered = self.with_own_instance(client, |it| self.routing.viewpoint_of(it));
        match registered {
            Some(viewpoint) if !is_gateway => viewpoint,
            _ => self.routing.viewpoint_of(&reported),
        }
    }

    /// Calls `read` with the first instance that a client has registered.
    pub(super) fn with_own_instance<T>(
        &self,
        client: &Connection,
        read: impl Fn(&ListedInstance<'_>) -> T,
    ) -> Option<T> {
        self.find_in_own_instances(client, |it| Some(read(it)))
    }

    pub(super) fn find_in_own_instances<T>(
        &self,
        client: &Connection,
        read: impl Fn(&ListedInstance<'_>) -> Option<T>,
    ) -> Option<T> {
        client.publishers.iter().find_map(|(service, id)| {
            let service = &self.services[*service];
            let copy = service.copy(id, OWN)?;
            let data = copy.data.items().flatten().next()?;
            ListedInstance::parse(&service.name, id, &copy.cell, &data).and_then(|it| read(&it))
        })
    }

    /// Returns the ID and the edited data of the instances that a subscriber sees. The routing
    /// chooses among those for whose data `is_wanted` is true.
    pub fn routed_instances(
        &self,
        name: &ServiceName,
        viewpoint: &Viewpoint,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<(&RegistId, String)> {
        let Some(service) = self
            .find_service(name)
            .filter(|it| it.is_routed_by(&self.routing))
        else {
            return self.edited_instances(name);
        };

        let mut entries = service.list_entries(self.controls.offline());
        entries.retain(|entry| entry.data.as_deref().is_some_and(&is_wanted));
        apply_routing(&self.routing, service, viewpoint, &mut entries);

        let entries = entries.into_iter();
        entries
            .filter_map(|entry| Some((entry.id, entry.data?)))
            .collect()
    }

    /// Returns whether callers get the instance at an address, as far as lanes and drains decide.
    pub fn routed_addresses(&self, name: &ServiceName) -> impl Fn(&str, u16) -> bool + use<> {
        let mut withheld = BTreeSet::new();
        if let Some(service) = self.find_service(name).filter(|_| !self.routing.is_empty()) {
            let entries = service.list_entries(self.controls.offline());
            let instances = Vec::from_iter(entries.iter().filter_map(|entry| entry.parse(name)));
            let candidates = Vec::from_iter(
                instances
                    .iter()
                    .map(|it| describe_candidate(&self.routing, it)),
            );

            // The members of lanes are of no use to a subscriber in the base.
            let mut subscribers = service
                .subscribers
                .keys()
                .filter_map(|(id, _)| self.connections.get(id));
            let lacks_base = !candidates
                .iter()
                .any(|it| it.is_available && it.placement.is_in_base())
                && subscribers.any(|client| client.viewpoint.lane.is_none());
            for (instance, Candidate { placement, .. }) in instances.iter().zip(candidates) {
                if placement.is_hidden || lacks_base && placement.lane.is_some() {
                    withheld.insert((instance.host().into_owned(), instance.port()));
                }
            }
        }
        move |host, port| {
            withheld.is_empty()
                || !withheld.contains(&(normalize_host(host).into_owned(), Some(port)))
        }
    }

    /// Returns the services over HTTP that have an instance outside the base, each with the data of
    /// all its instances.
    pub fn placed_services(
        &self,
    ) -> impl Iterator<Item = (&ServiceName, Vec<(String, Candidate)>)> {
        let is_placed =
            |it: &ListedInstance<'_>| !it.is_rpc() && !self.routing.place(it).is_in_base();

        self.services
            .ids()
            .take_while(|_| !self.routing.is_empty())
            .map(|id| &self.services[id])
            .filter(move |it| it.has_instance(is_placed))
            .map(|service| {
                let entries = service.list_entries(self.controls.offline()).into_iter();
                let instances = entries.filter_map(|entry| {
                    let instance = entry.parse(&service.name).filter(|it| !it.is_rpc())?;
                    let candidate = describe_candidate(&self.routing, &instance);
                    Some((entry.data?, candidate))
                });
                (&*service.name, instances.collect())
            })
    }

    /// Returns whether a drain waits for the acknowledgements of a service's pushes.
    pub fn awaits_acknowledgements(&self, name: &ServiceName) -> bool {
        let is_awaited = |it: &ListedInstance<'_>| self.routing.awaits_acknowledgements(&it.host());
        !self.routing.rules().drains.is_empty()
            && self
                .find_service(name)
                .is_some_and(|service| service.has_instance(is_awaited))
    }
}

impl Connection {
    /// Returns the address that a connected client reports, or else that from which it connects.
    pub(super) fn own_host(&self) -> Option<String> {
        let peer = self.ip()?;
        Some(
            self.identity
                .as_ref()
                .map_or_else(|| peer.to_string(), |it| it.host().into_owned()),
        )
    }

    /// Returns the client as it describes itself, or else by the address from which it connects.
    pub(super) fn reported_identity(&self) -> InstanceConnection {
        let peer = self.ip().map(|ip| ip.to_string());
        let mut identity = match &self.identity {
            Some(identity) => InstanceConnection::clone(identity),
            None => InstanceConnection {
                host: peer.clone().unwrap_or_default(),
                is_available: true,
                ..InstanceConnection::default()
            },
        };

        identity.kind = ConnectionKind::Discovery;
        identity.peer = peer;
        if let Some(cell) = self.cell.as_deref().filter(|cell| *cell != DEFAULT_CELL) {
            identity
                .labels
                .insert(ZONE_LABEL.to_owned(), cell.to_owned());
        }
        identity
    }
}
