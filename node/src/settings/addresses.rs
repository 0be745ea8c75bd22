//! The settings that decide where a node listens, what it is called, and where its clients are
//! sent.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::Path;

use diwan_service_role::AdvertisedAddresses;
use diwan_service_role::settings::ConfigError;
use diwan_storage_raft::PeerId;

use super::{File, Overrides};

/// Default port for traffic between nodes.
const NODE_PORT: u16 = 8701;
const HOST_NAME_BYTES_MAX: usize = 253;

/// The validated address settings.
pub(super) struct AddressSettings {
    /// The address of the client ports that have no address of their own.
    pub(super) bind: Option<IpAddr>,
    host: Option<IpAddr>,
    /// The advertised host. An IPv6 address is in brackets.
    advertise: Option<String>,
    /// The outer number of each mapped port, by its inner number.
    published_ports: BTreeMap<u16, u16>,
    node: Option<PeerId>,
    listen: Option<SocketAddr>,
}

impl AddressSettings {
    pub(super) fn read(arguments: &Overrides, file: &File) -> Result<Self, ConfigError> {
        let node = match (&arguments.node, &file.node) {
            (Some(node), _) => Some(node.clone()),
            (None, Some(name)) => Some(parse_node_name(name)?),
            (None, None) => None,
        };
        let advertise = file
            .advertise
            .as_deref()
            .map(parse_advertised_host)
            .transpose()?;

        let mut host = arguments.host.or(file.host);
        if let Some(host) = host.filter(IpAddr::is_unspecified) {
            return Err(ConfigError(format!(
                "host = {host}: this address is advertised to other nodes and clients, so it must be a \
                 specific address that they can reach. To listen on all addresses, set bind and advertise"
            )));
        }

        if let Some(bind) = file.bind
            && host.is_none()
            && advertise.is_none()
            && node.is_none()
        {
            if bind.is_unspecified() {
                return Err(ConfigError(format!(
                    "bind = {bind}: also set advertise to the DNS name or IP address at which \
                     clients reach this node"
                )));
            }
            host = Some(bind);
        }

        Ok(Self {
            bind: file.bind.or(host),
            host,
            advertise,
            published_ports: parse_published_ports(&file.published_ports)?,
            node,
            listen: file.listen,
        })
    }

    /// Returns whether the node's name is derived from its address.
    pub(super) fn names_the_node(&self) -> bool {
        self.node.is_none() && (self.host.is_some() || self.advertise.is_some())
    }

    /// Returns whether the settings name the port for traffic between nodes.
    pub(super) fn has_node_port(&self) -> bool {
        self.node.is_some() || self.listen.is_some()
    }

    /// Returns the configured name, or else the one of the address or of the data directory.
    pub(super) fn node_name(&self, data: &Path) -> Result<PeerId, ConfigError> {
        if let Some(node) = &self.node {
            return Ok(node.clone());
        }
        if let Some(host) = self.host {
            return Ok(PeerId::new(&format_host(host), NODE_PORT));
        }
        if let Some(host) = &self.advertise {
            let port = self.published_ports.get(&self.inner_node_port());
            return Ok(PeerId::new(
                host,
                port.copied().unwrap_or(self.inner_node_port()),
            ));
        }

        match diwan_storage_runtime::node_of(data) {
            Some(name) => parse_node_name(&name),
            None => Ok(PeerId::new("127.0.0.1", NODE_PORT)),
        }
    }

    fn inner_node_port(&self) -> u16 {
        self.listen.map_or(NODE_PORT, |listen| listen.port())
    }

    /// Returns the address of the node port, or `None` if it is the address in the node's name.
    pub(super) fn node_listen_address(&self, node: &PeerId) -> Option<SocketAddr> {
        if self.listen.is_some() {
            return self.listen;
        }

        let is_named_by_advertise = self.names_the_node() && self.host.is_none();
        if is_named_by_advertise {
            // Like the client ports, the node port stays on loopback without `bind`.
            let bind = self.bind.unwrap_or([127, 0, 0, 1].into());
            return Some(SocketAddr::new(bind, NODE_PORT));
        }

        let bind = self.bind.filter(|bind| Some(*bind) != self.host)?;
        let mut mappings = self.published_ports.iter();
        let mapping = mappings.find(|(_, outer)| **outer == node.port());
        let port = mapping.map_or(node.port(), |(inner, _)| *inner);
        Some(SocketAddr::new(bind, port))
    }

    pub(super) fn advertised(&self, node: &PeerId) -> AdvertisedAddresses {
        // `host` and `bind` differ if the node listens on all addresses, or behind NAT.
        let outer_host = self.host.filter(|host| Some(*host) != self.bind);
        AdvertisedAddresses {
            host: self.advertise.clone().or(outer_host.map(format_host)),
            node_host: node.host().to_owned(),
            is_bound_to_loopback: self.bind.is_none_or(|bind| bind.is_loopback()),
            published_ports: self.published_ports.clone(),
        }
    }
}

fn parse_node_name(name: &str) -> Result<PeerId, ConfigError> {
    name.parse::<PeerId>()
        .map_err(|error| ConfigError(error.to_string()))
}

/// Formats `ip` so that a port can follow it.
fn format_host(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

fn parse_advertised_host(text: &str) -> Result<String, ConfigError> {
    let error = |reason| Err(ConfigError(format!("advertise = {text:?}: {reason}")));
    let host = text.trim();

    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        if ip.is_unspecified() {
            return error("clients cannot connect to this address; it belongs in bind");
        }
        return Ok(format_host(ip));
    }

    // Compose allows underscores in the names of services.
    let is_valid_character = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_valid_label = |label: &str| !label.is_empty() && label.chars().all(is_valid_character);
    let mut labels = host.strip_suffix('.').unwrap_or(host).split('.');
    if host.len() > HOST_NAME_BYTES_MAX || !labels.all(is_valid_label) {
        return error("use a DNS name or an IP address without a port; published_ports maps ports");
    }
    if host.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return error("this is not a valid IP address");
    }
    Ok(host.to_owned())
}

fn parse_published_ports(mappings: &[String]) -> Result<BTreeMap<u16, u16>, ConfigError> {
    let parse_port = |text: &str| Some(text.trim().parse::<NonZeroU16>().ok()?.get());

    let mut outer_by_inner = BTreeMap::new();
    for mapping in mappings {
        let error = |reason| ConfigError(format!("published_ports: {mapping:?} {reason}"));
        let ports = mapping
            .split_once(':')
            .and_then(|(outer, inner)| parse_port(outer).zip(parse_port(inner)));
        let (outer, inner) =
            ports.ok_or_else(|| error("is not OUTER:INNER, such as 19876:9876"))?;

        let is_outer_used = outer_by_inner.values().any(|used| *used == outer);
        if is_outer_used || outer_by_inner.insert(inner, outer).is_some() {
            return Err(error("repeats a port of an earlier entry"));
        }
    }
    Ok(outer_by_inner)
}

#[cfg(test)]
mod tests {
    use crate::settings::{Overrides, Settings};

    /// Returns the node's name, its listen address, and the bound and the advertised address of the
    /// transaction coordinator.
    fn describe_addresses(text: &str) -> String {
        let settings = Settings::from_text(&Overrides::default(), text).unwrap();
        let listen = settings
            .listen
            .map_or("-".into(), |listen| listen.to_string());
        let coordinator = settings
            .table
            .get("tx")
            .and_then(|tx| tx["listen"].as_str());
        let coordinator = coordinator.unwrap_or("127.0.0.1:8091");
        let advertised = settings.advertised.address_of(coordinator.parse().unwrap());
        format!("{} {listen} {coordinator} {advertised}", settings.node)
    }

    #[test]
    fn bind_and_advertise_set_the_addresses_of_the_node_and_its_roles() {
        for (text, expected) in [
            (
                "host = '10.0.0.1'",
                "10.0.0.1:8701 - 10.0.0.1:8091 10.0.0.1:8091",
            ),
            (
                "bind = '10.0.0.1'",
                "10.0.0.1:8701 - 10.0.0.1:8091 10.0.0.1:8091",
            ),
            ("host = '::1'", "[::1]:8701 - [::1]:8091 [::1]:8091"),
            (
                "bind = '0.0.0.0'; advertise = 'a.example'",
                "a.example:8701 0.0.0.0:8701 0.0.0.0:8091 a.example:8091",
            ),
            (
                "bind = '::'; advertise = 'fd00::1'",
                "[fd00::1]:8701 [::]:8701 [::]:8091 [fd00::1]:8091",
            ),
            (
                "bind = '0.0.0.0'; host = '10.0.0.1'",
                "10.0.0.1:8701 0.0.0.0:8701 0.0.0.0:8091 10.0.0.1:8091",
            ),
            (
                "host = '10.0.0.1'; advertise = 'a'",
                "10.0.0.1:8701 - 10.0.0.1:8091 a:8091",
            ),
            (
                "bind = '0.0.0.0'; node = 'inner:1'",
                "inner:1 0.0.0.0:1 0.0.0.0:8091 inner:8091",
            ),
            (
                "bind = '0.0.0.0'; node = 'inner:1'; advertise = 'a'",
                "inner:1 0.0.0.0:1 0.0.0.0:8091 a:8091",
            ),
            (
                "bind = '0.0.0.0'; advertise = 'a'; published_ports = ['1:8701', '2:8091']",
                "a:1 0.0.0.0:8701 0.0.0.0:8091 a:2",
            ),
            (
                "bind = '0.0.0.0'; node = 'a:1'; published_ports = ['1:8701']",
                "a:1 0.0.0.0:8701 0.0.0.0:8091 a:8091",
            ),
            (
                "advertise = 'a'",
                "a:8701 127.0.0.1:8701 127.0.0.1:8091 a:8091",
            ),
            (
                "bind = '0.0.0.0'; advertise = 'a'; tx.listen = '127.0.0.1:1'",
                "a:8701 0.0.0.0:8701 127.0.0.1:1 127.0.0.1:1",
            ),
        ] {
            assert_eq!(
                describe_addresses(&text.replace("; ", "\n")),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_with_their_cause() {
        for (text, cause) in [
            ("bind = '0.0.0.0'", "also set advertise"),
            ("advertise = '0.0.0.0'", "it belongs in bind"),
            ("advertise = ''", "use a DNS name"),
            ("advertise = 'a:8701'", "without a port"),
            ("advertise = 'http://a'", "use a DNS name"),
            ("advertise = '$(POD).diwan'", "use a DNS name"),
            ("advertise = '10.0.0.256'", "not a valid IP address"),
            ("published_ports = ['9876']", "OUTER:INNER"),
            ("published_ports = ['0:9876']", "OUTER:INNER"),
            ("published_ports = ['1:9876', '2:9876']", "repeats a port"),
            ("published_ports = ['1:9876', '1:8091']", "repeats a port"),
        ] {
            let error = Settings::from_text(&Overrides::default(), text).unwrap_err();
            assert!(error.0.contains(cause), "{text}: {error}");
        }
    }
}
