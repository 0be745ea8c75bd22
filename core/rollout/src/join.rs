//! Groups the connections to all roles by the process that has opened them.
//!
//! The address is the key. Where there is evidence of several processes at one address, only a
//! label assigns a connection to a process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use diwan_wire_admin::instances::{AppInstance, InstanceConnection};

use crate::identity::PORTS_LABEL;
use crate::{APPLICATION_LABEL, INSTANCE_LABEL, Identity, normalize_host};

/// An instance as a user names it: `ADDRESS`, `ADDRESS:PORT`, `NAME` or `NAME@ADDRESS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceName {
    /// The label, or a word that is either a label or a host name.
    name: Option<String>,
    host: Option<String>,
    port: Option<u16>,
}

impl InstanceName {
    pub fn parse(text: &str) -> Self {
        let is_address = |text| normalize_host(text).parse::<IpAddr>().is_ok();
        if let Some((host, port)) = text.rsplit_once(':')
            && let Ok(port) = port.parse()
            && !is_address(text)
            && !text.contains('@')
        {
            return Self {
                name: None,
                host: Some(normalize_host(host).into_owned()),
                port: Some(port),
            };
        }

        let (name, host) = match text.rsplit_once('@') {
            Some((name, host)) => (Some(name), Some(host)),
            None if is_address(text) => (None, Some(text)),
            None => (Some(text), None),
        };
        Self {
            name: name.map(str::to_owned),
            host: host.map(|host| normalize_host(host).into_owned()),
            port: None,
        }
    }

    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns the instance's address, if the user has given it.
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    pub fn matches(&self, instance: &AppInstance) -> bool {
        let mut ports = instance.connections.iter().flat_map(claimed_ports);
        self.matches_process(&instance.host, instance.name.as_ref())
            && self
                .port
                .is_none_or(|wanted| ports.any(|port| port == wanted))
    }

    pub(crate) fn matches_process(&self, host: &str, name: Option<&String>) -> bool {
        match (&self.name, self.host()) {
            (Some(word), None) => name == Some(word) || host == word,
            (None, wanted) => wanted == Some(host),
            (wanted, Some(wanted_host)) => name == wanted.as_ref() && host == wanted_host,
        }
    }
}

impl fmt::Display for InstanceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = Vec::from_iter(self.name.as_deref().into_iter().chain(self.host()));
        out.write_str(&with_port(&parts.join("@"), self.port))
    }
}

pub(crate) fn with_port(host: &str, port: Option<u16>) -> String {
    match port {
        Some(port) if host.contains(':') => format!("[{host}]:{port}"),
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

pub(crate) fn instance_id(host: &str, name: Option<&str>) -> String {
    name.map_or_else(|| host.to_owned(), |name| format!("{name}@{host}"))
}

/// The named processes at one address, with their ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostNames {
    pub(crate) names: BTreeSet<String>,
    ports: BTreeMap<u16, String>,
}

impl HostNames {
    pub(crate) fn collect<'a>(connections: impl Iterator<Item = &'a InstanceConnection>) -> Self {
        let mut host = Self::default();
        for connection in connections {
            if let Some(name) = connection.labels.get(INSTANCE_LABEL) {
                host.names.insert(name.clone());
                let ports = claimed_ports(connection).map(|port| (port, name.clone()));
                host.ports.extend(ports);
            }
        }
        host
    }

    /// Returns the process to which a label, a claimed port or an application name assigns `client`.
    pub(crate) fn name_of(&self, client: &(impl Identity + ?Sized)) -> Option<String> {
        if let Some(name) = client.label(INSTANCE_LABEL) {
            return Some(name.into_owned());
        }

        let by_port = client.port().and_then(|port| self.ports.get(&port));
        let by_application = || self.names.get(&*client.label(APPLICATION_LABEL)?);
        by_port.or_else(by_application).cloned()
    }
}

/// Returns the connection's own port and those in its label `diwan.ports`.
pub(crate) fn claimed_ports(connection: &InstanceConnection) -> impl Iterator<Item = u16> {
    let listed = connection
        .labels
        .get(PORTS_LABEL)
        .into_iter()
        .flat_map(|ports| ports.split(','))
        .filter_map(|port| port.trim().parse().ok());
    listed.chain(connection.port)
}

/// Returns the instances in the order of their addresses, without their lanes, zones and drains.
pub fn join_instances(connections: Vec<InstanceConnection>) -> Vec<AppInstance> {
    let mut by_host = BTreeMap::<String, Vec<InstanceConnection>>::new();
    for connection in connections {
        let host = connection.host().into_owned();
        by_host.entry(host).or_default().push(connection);
    }

    by_host
        .into_iter()
        .flat_map(|(host, connections)| join_host(&host, connections))
        .collect()
}

fn join_host(host: &str, connections: Vec<InstanceConnection>) -> Vec<AppInstance> {
    let host_names = HostNames::collect(connections.iter());
    let evidence = find_second_process(&host_names, &connections);

    let mut by_name = BTreeMap::<Option<String>, Vec<InstanceConnection>>::new();
    for connection in connections {
        let name = match evidence {
            Some(_) => host_names.name_of(&connection),
            None => host_names.names.first().cloned(),
        };
        by_name.entry(name).or_default().push(connection);
    }

    let instances = by_name.into_iter().map(|(name, connections)| AppInstance {
        id: instance_id(host, name.as_deref()),
        host: host.to_owned(),
        ambiguity: evidence.clone().filter(|_| name.is_none()),
        name,
        connections,
        ..AppInstance::default()
    });
    instances.collect()
}

/// Describes the evidence that the connections of one address belong to several processes.
fn find_second_process(
    host_names: &HostNames,
    connections: &[InstanceConnection],
) -> Option<String> {
    let mut names = host_names.names.iter();
    if let (Some(first), Some(second)) = (names.next(), names.next()) {
        return Some(format!("it has the instances {first} and {second}"));
    }

    // The first value of each fact, and whether all connections with that fact have the label.
    let mut facts = BTreeMap::<&str, (&str, bool)>::new();
    for connection in connections {
        let is_named = host_names.name_of(connection).is_some();
        for (fact, value) in process_facts(connection) {
            let (first_value, are_all_named) = facts.entry(fact).or_insert((value, is_named));
            *are_all_named &= is_named;
            if *first_value != value && !*are_all_named {
                return Some(format!("the {fact} is both {first_value} and {value}"));
            }
        }
    }
    None
}

fn process_facts(connection: &InstanceConnection) -> impl Iterator<Item = (&str, &str)> {
    let hint = connection
        .process_hint
        .iter()
        .map(|hint| (&*hint.fact, &*hint.value));

    // A process may reach the node on its own host over loopback, and the other nodes directly.
    let is_remote = |peer: &&str| peer.parse().is_ok_and(|peer: IpAddr| !peer.is_loopback());
    let peer = connection.peer.as_deref().filter(is_remote);
    hint.chain(peer.map(|peer| ("source address", peer)))
}
