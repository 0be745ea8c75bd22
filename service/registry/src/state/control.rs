//! Operator controls that stop pushes and ignore the registrations of selected clients or services.
//!
//! They are stored as replicated settings under SOFARegistry's names, so that all nodes apply the
//! same controls.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::boundary::{Now, Setting};
use super::connection::ConnectionId;
use super::ids::{RegistId, ServiceName};
use super::instance::Owner;
use super::origin::OWN;
use super::registry::Registry;
use super::service::ServiceId;

/// A replicated setting that controls the behaviour of the registry nodes.
///
/// Source: sofastack/sofa-registry:server/common/model/.../constants/ValueConstants.java
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Control {
    /// Stops all pushes if its value is `true`.
    StopPush,
    /// Clients that still receive pushes while pushes are stopped. See [`GrayOpen`].
    GrayOpen,
    /// Clients that are barred from publishing or subscribing. See [`BlackList`].
    BlackList,
    /// Clients that an operator has disabled. See [`ClientsOff`].
    ClientsOff,
    /// Full names of the services whose registrations are ignored.
    Services,
}

impl Control {
    /// All controls.
    pub const ALL: [Self; 5] = [
        Self::StopPush,
        Self::GrayOpen,
        Self::BlackList,
        Self::ClientsOff,
        Self::Services,
    ];

    /// Returns the name of the setting that stores this control.
    pub fn name(self) -> ServiceName {
        let data_id = match self {
            Self::StopPush => "session.stop.push.data.switch",
            Self::GrayOpen => "session.push.switch.gray.open",
            Self::BlackList => "session.blacklist.data",
            Self::ClientsOff => "registry.client.off.list",
            Self::Services => "session.dataid.blacklist",
        };
        ServiceName::new(data_id, Some("9600"), Some("CONFIG"))
    }

    fn from_setting_name(name: &ServiceName) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|control| control.name() == *name)
    }
}

/// The clients that still receive pushes while pushes are stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrayOpen {
    /// IP addresses of the clients.
    pub ips: BTreeSet<IpAddr>,
}

/// Client addresses by match type. `IP_FULL` is the only supported type.
pub type Patterns = BTreeMap<String, BTreeSet<IpAddr>>;

/// The client blacklist, in SOFARegistry's format:
/// `{"FORBIDDEN_PUB":{"IP_FULL":["1.1.1.1"]},"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["1.1.1.1"]}}`.
///
/// Source: sofastack/sofa-registry:server/server/meta/.../resource/BlacklistDataResource.java
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BlackList {
    /// Clients whose publications are acknowledged but ignored.
    #[serde(rename = "FORBIDDEN_PUB")]
    pub publish: Patterns,
    /// Clients whose existing subscriptions are removed when they are listed. Their later
    /// subscriptions are accepted.
    #[serde(rename = "FORBIDDEN_SUB_BY_PREFIX")]
    pub subscribe: Patterns,
}

impl BlackList {
    /// Parses a blacklist from JSON.
    ///
    /// # Errors
    ///
    /// The JSON is malformed or uses a match type other than `IP_FULL`.
    pub fn parse(text: &str) -> Result<Self, ControlError> {
        let list: Self = serde_json::from_str(text)
            .map_err(|error| ControlError::Malformed(error.to_string()))?;
        let mut match_types = list.publish.keys().chain(list.subscribe.keys());
        match match_types.find(|match_type| *match_type != IP_FULL) {
            Some(match_type) => Err(ControlError::Way(match_type.clone())),
            None => Ok(list),
        }
    }
}

const IP_FULL: &str = "IP_FULL";

/// The disabled clients. The list persists across restarts of clients and nodes.
///
/// Source: sofastack/sofa-registry:server/common/model/.../metaserver/ClientManagerAddress.java
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientsOff {
    /// Addresses of the clients whose publications are acknowledged but ignored.
    pub client_off_address: BTreeSet<IpAddr>,
    /// Addresses that were removed from the list without closing their connections.
    pub reduces: BTreeSet<IpAddr>,
}

/// Error for an invalid control setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The value is not JSON of the expected shape.
    #[error("invalid JSON for this setting: {0}")]
    Malformed(String),
    /// The blacklist uses an unsupported address match type.
    #[error("unsupported address match type `{0}`: use {IP_FULL}")]
    Way(String),
}

/// The operator controls that are in effect on this node.
#[derive(Debug, Default)]
pub(super) struct Controls {
    stopped: bool,
    open_to: BTreeSet<IpAddr>,
    forbidden: BlackList,
    off: ClientsOff,
    services: BTreeSet<ServiceName>,
    /// Changed settings that have not been applied yet.
    pending: Vec<(Control, Setting)>,
    /// Connections that the API layer must close.
    closing: BTreeSet<ConnectionId>,
}

impl Controls {
    /// Queues a changed setting if it is a control.
    pub(super) fn queue_setting(&mut self, name: &ServiceName, setting: &Setting) {
        if let Some(control) = Control::from_setting_name(name) {
            self.pending.push((control, setting.clone()));
        }
    }

    /// Returns the hosts that an operator has taken offline.
    pub(super) fn offline(&self) -> &BTreeSet<IpAddr> {
        &self.off.client_off_address
    }

    fn is_listed(patterns: &Patterns, ip: IpAddr) -> bool {
        patterns.get(IP_FULL).is_some_and(|ips| ips.contains(&ip))
    }

    fn accepts_publications_from(&self, ip: IpAddr) -> bool {
        !self.off.client_off_address.contains(&ip) && !Self::is_listed(&self.forbidden.publish, ip)
    }
}

fn parse_control<T: Default + for<'a> Deserialize<'a>>(
    setting: &Setting,
) -> Result<T, ControlError> {
    let parsed = setting.json();
    parsed.map_err(|error| ControlError::Malformed(error.to_string()))
}

impl Registry {
    /// Registers a client connection with its remote address, against which blacklists are matched.
    pub fn connected_from(&mut self, connection: ConnectionId, address: SocketAddr) {
        self.connections.entry(connection).or_default().address = Some(address);
    }

    /// Takes the connections that must be closed. Their clients reconnect and register again.
    pub fn take_connections_to_close(&mut self) -> Vec<ConnectionId> {
        std::mem::take(&mut self.controls.closing)
            .into_iter()
            .collect()
    }

    /// Returns `None` if pushes are enabled. Otherwise returns the addresses that still receive
    /// them.
    pub fn stopped_pushes(&self) -> Option<&BTreeSet<IpAddr>> {
        let controls = &self.controls;
        controls.stopped.then_some(&controls.open_to)
    }

    /// Removes the current instances of the clients at these addresses. Their later registrations
    /// are accepted.
    ///
    /// Source:
    /// sofastack/sofa-registry:server/server/session/.../resource/ClientManagerResource.java
    pub fn remove_instances_from(&mut self, ips: &BTreeSet<IpAddr>, now: Now) {
        for connection in self.connections_matching(|ip| ips.contains(&ip)) {
            self.remove_publishers(connection, now);
        }
    }

    /// Closes the connections from these addresses, so that their clients register their removed
    /// instances again.
    pub fn close_connections_from(&mut self, ips: &BTreeSet<IpAddr>) {
        let connections = self.connections_matching(|ip| ips.contains(&ip));
        self.controls.closing.extend(connections);
    }

    /// Closes all connections, so that all clients register again.
    pub fn close_all_connections(&mut self) {
        let connections = self.connections.keys().copied();
        self.controls.closing.extend(connections);
    }

    /// Removes all registrations of the connection from `address`, but keeps it open. Returns false
    /// if there is no such connection.
    ///
    /// Source: sofastack/sofa-registry:server/server/session/.../resource/ClientsOpenResource.java
    pub fn clear_registrations_at(&mut self, address: SocketAddr, now: Now) -> bool {
        let mut connections = self.connections.iter();
        let found = connections.find(|(_, candidate)| candidate.address == Some(address));
        let Some((&connection, _)) = found else {
            return false;
        };
        self.remove_publishers(connection, now);
        self.remove_subscribers(connection);
        true
    }

    /// Returns whether an operator has taken a host offline.
    pub fn is_offline(&self, ip: IpAddr) -> bool {
        self.controls.offline().contains(&ip.to_canonical())
    }

    pub(super) fn may_push_to(&self, connection: ConnectionId) -> bool {
        let controls = &self.controls;
        let is_open = |ip: IpAddr| controls.open_to.contains(&ip);
        !controls.stopped || self.ip(connection).is_some_and(is_open)
    }

    pub(super) fn accepts_publications_from(&self, connection: ConnectionId) -> bool {
        let controls = &self.controls;
        if controls.off.client_off_address.is_empty() && controls.forbidden.publish.is_empty() {
            return true;
        }
        let ip = self.ip(connection);
        ip.is_none_or(|ip| controls.accepts_publications_from(ip))
    }

    /// Returns whether a service is blacklisted. If so, marks the connection so that it is closed
    /// when the blacklist shrinks.
    pub(super) fn is_silenced(&mut self, service: &ServiceName, connection: ConnectionId) -> bool {
        let silenced = self.controls.services.contains(service);
        if silenced && let Some(connection) = self.connections.get_mut(&connection) {
            connection.silenced = true;
        }
        silenced
    }

    fn ip(&self, connection: ConnectionId) -> Option<IpAddr> {
        self.connections.get(&connection)?.ip()
    }

    fn connections_matching(&self, predicate: impl Fn(IpAddr) -> bool) -> Vec<ConnectionId> {
        let connections = self.connections.iter();
        let matching =
            connections.filter(|(_, connection)| connection.ip().is_some_and(&predicate));
        matching.map(|(id, _)| *id).collect()
    }

    /// Applies the control settings that have changed.
    pub(super) fn apply_pending_controls(&mut self, now: Now) {
        for (control, setting) in std::mem::take(&mut self.controls.pending) {
            if self.apply_control(control, &setting, now).is_err() {
                // The previous valid value stays in effect.
                self.malformed += 1;
            }
        }
    }

    /// Applies the new value of one of the settings with which operators restrict clients.
    fn apply_control(
        &mut self,
        control: Control,
        setting: &Setting,
        now: Now,
    ) -> Result<(), ControlError> {
        match control {
            Control::StopPush => {
                self.controls.stopped = setting.value.as_deref() == Some("true");
                self.send_all_pending_pushes(now);
            }
            Control::GrayOpen => {
                self.controls.open_to = parse_control::<GrayOpen>(setting)?.ips;
                self.send_all_pending_pushes(now);
            }
            Control::BlackList => {
                let blacklist = match setting.value.as_deref() {
                    None | Some("") => BlackList::default(),
                    Some(text) => BlackList::parse(text)?,
                };
                self.replace_blacklist(blacklist, now);
            }
            Control::ClientsOff => self.replace_disabled_clients(parse_control(setting)?, now),
            Control::Services => {
                let names: Vec<String> = parse_control(setting)?;
                self.replace_blacklisted_services(&names, now);
            }
        }

        Ok(())
    }

    /// Replaces the addresses that may not publish or subscribe. Newly listed clients lose their
    /// registrations, and those that are no longer listed are disconnected, so that they register
    /// again.
    fn replace_blacklist(&mut self, blacklist: BlackList, now: Now) {
        let old = std::mem::replace(&mut self.controls.forbidden, blacklist);

        let is_in = |list: &BlackList, ip| {
            Controls::is_listed(&list.publish, ip) || Controls::is_listed(&list.subscribe, ip)
        };
        let new = &self.controls.forbidden;
        // As in SOFARegistry, a client that is added to either list loses all of its
        // registrations.
        let listed = self.connections_matching(|ip| is_in(new, ip) && !is_in(&old, ip));
        let reopened = self.connections_matching(|ip| is_in(&old, ip) && !is_in(new, ip));
        let silenced = self.connections_matching(|ip| {
            Controls::is_listed(&new.publish, ip) && !Controls::is_listed(&old.publish, ip)
        });

        for connection in listed {
            self.remove_subscribers(connection);
            self.remove_publishers(connection, now);
        }
        for connection in silenced {
            self.remove_publishers(connection, now);
        }

        self.controls.closing.extend(reopened);
    }

    /// Replaces the addresses whose instances are disabled. A client that is enabled again is
    /// disconnected, so that it publishes again, unless it is listed in `reduces`.
    fn replace_disabled_clients(&mut self, clients_off: ClientsOff, now: Now) {
        let old = std::mem::replace(&mut self.controls.off, clients_off);

        let old = &old.client_off_address;
        let new = &self.controls.off;
        let off = &new.client_off_address;
        let newly_listed = self.connections_matching(|ip| off.contains(&ip) && !old.contains(&ip));
        let reopened = self.connections_matching(|ip| {
            old.contains(&ip) && !off.contains(&ip) && !new.reduces.contains(&ip)
        });
        let changed = old.symmetric_difference(off).copied().collect();

        for connection in newly_listed {
            self.remove_publishers(connection, now);
        }

        // An instance on an offline host is also hidden if it was registered from another
        // host or without a connection.
        self.refresh_hosts(&changed, now);
        self.controls.closing.extend(reopened);
    }

    /// Replaces the services that may not be published, and removes the instances of the newly
    /// listed ones.
    fn replace_blacklisted_services(&mut self, names: &[String], now: Now) {
        let new = names.iter().map(|name| ServiceName::parse(name)).collect();
        let old = std::mem::replace(&mut self.controls.services, new);

        let newly_listed = self.controls.services.difference(&old);
        let newly_listed: Vec<ServiceName> = newly_listed.cloned().collect();
        let newly_listed: BTreeSet<ServiceId> = newly_listed
            .iter()
            .map(|name| self.find_or_add_service(name))
            .collect();

        for connection in self.connections.keys().copied().collect::<Vec<_>>() {
            self.remove_publishers_matching(
                connection,
                |service| newly_listed.contains(&service),
                now,
            );
        }

        // If a service is allowed again, the clients whose publications were dropped must
        // reconnect to repeat them.
        if !old.is_subset(&self.controls.services) {
            let silenced = self
                .connections
                .iter()
                .filter(|(_, client)| client.silenced);
            self.controls.closing.extend(silenced.map(|(id, _)| *id));
        }
    }

    fn remove_publishers(&mut self, connection: ConnectionId, now: Now) {
        self.remove_publishers_matching(connection, |_| true, now);
    }

    fn remove_publishers_matching(
        &mut self,
        connection: ConnectionId,
        predicate: impl Fn(ServiceId) -> bool,
        now: Now,
    ) {
        let Some(client) = self.connections.get_mut(&connection) else {
            return;
        };

        let is_removed = |publisher: &(ServiceId, RegistId)| predicate(publisher.0);
        let (removed, kept): (BTreeSet<_>, _) = std::mem::take(&mut client.publishers)
            .into_iter()
            .partition(is_removed);
        client.publishers = kept;
        client.silenced |= !removed.is_empty();

        for (service, id) in removed {
            let copy = self.services[service].copy(&id, OWN);
            // The instance may have been registered again over another connection.
            if copy.is_some_and(|copy| copy.owner == Owner::Connection(connection)) {
                self.remove_copy(service, &id, OWN, None, now);
            }
        }
    }

    fn remove_subscribers(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get_mut(&connection) else {
            return;
        };
        for (service, id) in std::mem::take(&mut client.subscribers) {
            self.services[service].remove_subscriber(connection, id);
        }
    }
}
