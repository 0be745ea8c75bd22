//! The selectors that name the members of a lane.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

use crate::Identity;

/// A set of instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// All instances in a network. A single address is the smallest network.
    Network(IpNet),
    /// The instance that receives calls at an address and port.
    Endpoint(SocketAddr),
    /// The instances that have all of these labels.
    Labels(BTreeMap<String, String>),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IP address, ADDRESS:PORT, a network or NAME=VALUE")]
pub struct SelectorError(String);

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let text = text.trim();
        if let Some(network) = parse_network(text) {
            return Ok(Self::Network(network));
        }
        if let Ok(endpoint) = text.parse::<SocketAddr>() {
            let address = endpoint.ip().to_canonical();
            return Ok(Self::Endpoint(SocketAddr::new(address, endpoint.port())));
        }

        let mut labels = BTreeMap::new();
        for pair in text.split(',') {
            let (name, value) = pair.split_once('=').unwrap_or_default();
            let name = name.trim().to_owned();
            let value = value.trim().to_owned();
            if name.is_empty() || value.is_empty() || labels.insert(name, value).is_some() {
                return Err(SelectorError(text.chars().take(100).collect()));
            }
        }
        Ok(Self::Labels(labels))
    }
}

/// Parses a network in CIDR notation, or a single address.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(address.to_canonical().into()),
        Err(_) => text.parse::<IpNet>().ok().map(|network| network.trunc()),
    }
}

pub(crate) fn networks_overlap(left: &IpNet, right: &IpNet) -> bool {
    left.contains(right) || right.contains(left)
}

impl Selector {
    pub fn matches(&self, client: &(impl Identity + ?Sized)) -> bool {
        let address = || client.host().parse::<IpAddr>().ok();
        match self {
            Self::Network(network) => address().is_some_and(|address| network.contains(&address)),
            Self::Endpoint(endpoint) => {
                client.port() == Some(endpoint.port()) && address() == Some(endpoint.ip())
            }
            Self::Labels(labels) => labels
                .iter()
                .all(|(name, value)| read_label(client, name).is_some_and(|it| it == **value)),
        }
    }

    /// Returns whether one selector includes the other, whichever instances exist.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Network(left), Self::Network(right)) => networks_overlap(left, right),
            (Self::Network(network), Self::Endpoint(endpoint))
            | (Self::Endpoint(endpoint), Self::Network(network)) => {
                network.contains(&endpoint.ip())
            }
            (Self::Labels(left), Self::Labels(right)) => {
                is_subset(left, right) || is_subset(right, left)
            }
            _ => self == other,
        }
    }

    /// Returns the address if the selector names exactly one, without a port.
    pub(crate) fn single_address(&self) -> Option<IpAddr> {
        match self {
            Self::Network(network) if network.prefix_len() == network.max_prefix_len() => {
                Some(network.addr())
            }
            _ => None,
        }
    }
}

/// The starter adds a prefix to its labels for Dubbo, where `version` or `group` would change the
/// service. The labels that the node derives from an authorised name cannot be replaced that way.
fn read_label<'a>(client: &'a (impl Identity + ?Sized), name: &str) -> Option<Cow<'a, str>> {
    if ["namespace", "service"].contains(&name) {
        return client.label(name);
    }
    let prefixed = client.label(&["diwan.label.", name].concat());
    prefixed.or_else(|| client.label(name))
}

fn is_subset(part: &BTreeMap<String, String>, whole: &BTreeMap<String, String>) -> bool {
    part.iter()
        .all(|(name, value)| whole.get(name) == Some(value))
}
