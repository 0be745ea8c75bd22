//! The `[security]` table: TLS and allow lists on the client ports, and strict mode.
//!
//! Every listener of a node gets its [`PortPolicy`] from [`Transport`]. The policies record the
//! bound addresses, so the port report describes the sockets that are really open.

mod catalog;
mod certificate;
mod defaults;
mod exposure;
mod port;
mod proxies;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use diwan_core_cold::ColdSort as _;
use diwan_core_net::{Listener, PortPolicy};
use diwan_storage_raft::PeerId;
use diwan_wire_admin::security::{PortReport, PortStatus, Tls};
use toml::{Table, Value};

pub(crate) use defaults::add_defaults;

use super::dotted_keys::get_value;
use super::{ClientSecurity, settings_tables};
pub(crate) use catalog::all_ports;
use certificate::Certificate;
use diwan_service_role::TlsSupport;
use diwan_service_role::settings::ConfigError;
use exposure::assess_port;
pub(crate) use port::{Port, is_set};

/// The addresses that the command line can override.
pub(crate) struct NodePorts<'a> {
    pub(crate) node: &'a PeerId,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) admin: SocketAddr,
    pub(crate) probe: Option<SocketAddr>,
}

/// The transport policies of all ports of a node. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transport {
    pub(crate) ports: Arc<[Port]>,
    pub(crate) certificate: Option<Certificate>,
    pub(crate) is_strict: bool,
    /// Ports that strict mode tolerates although they are not encrypted.
    pub(crate) warnings: Arc<[PortReport]>,
}

impl Transport {
    /// Derives the policies from `file`, the complete configuration. `roles` are the enabled roles.
    ///
    /// # Errors
    /// The settings are invalid, or strict mode finds an open port.
    pub(crate) fn new(
        security: &ClientSecurity,
        file: &Table,
        node_ports: &NodePorts,
        roles: &[&str],
    ) -> Result<Self, ConfigError> {
        check_port_names("tls_only_except", &security.tls_only_except)?;
        check_port_names(
            "client_certificate_except",
            &security.client_certificate_except,
        )?;

        proxies::check_exempt_ports(security)?;

        let certificate = Certificate::load(security)?;
        let port = |kind| Port::new(kind, security, certificate.as_ref(), file);
        let ports: Arc<[Port]> = all_ports().map(port).collect::<Result<_, _>>()?;

        let planned = |port| Some((port, planned_address(port, file, node_ports, roles)?));
        let planned: Vec<_> = ports.iter().filter_map(planned).collect();
        check_shared_sockets(&planned)?;
        let warnings = if security.strict {
            check_strict(&planned)?
        } else {
            Vec::new()
        };

        Ok(Self {
            ports,
            certificate,
            is_strict: security.strict,
            warnings: warnings.into(),
        })
    }

    fn port(&self, key: &str) -> &Port {
        let port = self.ports.iter().find(|port| port.kind.key == key);
        // A default policy would silently leave the port unprotected.
        port.unwrap_or_else(|| panic!("{key} is missing from the catalog of ports"))
    }

    /// Returns the policy of the port whose address is in the setting `key`.
    pub(crate) fn policy(&self, key: &str) -> PortPolicy {
        self.port(key).policy.clone()
    }

    /// Listens on `address` with the policy of the setting `key`.
    pub(crate) fn listen(&self, key: &str, address: SocketAddr) -> io::Result<Listener> {
        Listener::bind(address, self.policy(key))
    }

    /// Returns true if the port of the setting `key` rejects plaintext.
    pub(crate) fn requires_tls(&self, key: &str) -> bool {
        self.port(key).tls == Tls::Required
    }

    /// Describes each address on which the node listens.
    pub(crate) fn bound_ports(&self) -> impl Iterator<Item = PortReport> {
        self.ports.iter().flat_map(|port| {
            let mut addresses = port.policy.addresses();
            addresses.cold_sort();
            addresses
                .into_iter()
                .map(|address| assess_port(port, address))
        })
    }
}

/// Returns the address that the node will bind for `port`, or `None` if the port is off.
fn planned_address(
    port: &Port,
    file: &Table,
    node_ports: &NodePorts,
    roles: &[&str],
) -> Option<SocketAddr> {
    let key = port.kind.key;
    let table = port.kind.table();
    match key {
        "node" => node_ports.listen.or_else(|| {
            // A host name may not resolve yet, so it counts as an address outside loopback.
            let ip = match node_ports.node.host().trim_matches(['[', ']']) {
                "localhost" => Ipv4Addr::LOCALHOST.into(),
                host => host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            };
            Some(SocketAddr::new(ip, node_ports.node.port()))
        }),
        "admin" => Some(node_ports.admin),
        "probe.listen" => node_ports.probe,
        _ if table == "console" || roles.contains(&table) => {
            let defaults = (settings_tables()
                .find(|(name, _)| *name == table)?
                .1
                .defaults)();
            let default = defaults.get(key.split_once('.')?.1);
            let value = get_value(file, key).or(default);
            value.and_then(Value::as_str)?.parse().ok()
        }
        _ => None,
    }
}

fn check_port_names(setting: &str, names: &[String]) -> Result<(), ConfigError> {
    let with_tls =
        all_ports().filter(|port| matches!(port.tls, TlsSupport::Full | TlsSupport::Offered));
    let valid: Vec<&str> = with_tls.map(|port| port.key).collect();
    match names.iter().find(|name| !valid.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) => Err(ConfigError(format!(
            "security.{setting}: `{name}` is not a client port with TLS. Valid names: {}",
            valid.join(", ")
        ))),
    }
}

/// Checks that roles that share a socket have the same transport settings, because a socket has
/// only one policy.
fn check_shared_sockets(planned: &[(&Port, SocketAddr)]) -> Result<(), ConfigError> {
    let can_share = |port: &Port| port.kind.is_for_clients() && port.kind.key != "probe.listen";
    let clients = planned
        .iter()
        .filter(|(port, address)| can_share(port) && address.port() != 0);

    for (index, (current, address)) in clients.clone().enumerate() {
        let mut sharing = clients
            .clone()
            .take(index)
            .filter(|(_, other_address)| other_address == address);
        if let Some((other, _)) = sharing.find(|(other, _)| !current.has_same_transport(other)) {
            return Err(ConfigError(format!(
                "{} and {} share {address}, but their allow lists, TLS or PROXY protocol settings differ. Give them the same settings or different addresses",
                other.kind.key, current.kind.key
            )));
        }
    }
    Ok(())
}

/// Fails if a non-loopback port has neither authentication nor an allow list. Otherwise returns the
/// ports that are authenticated but not encrypted.
fn check_strict(planned: &[(&Port, SocketAddr)]) -> Result<Vec<PortReport>, ConfigError> {
    let reports = planned
        .iter()
        .map(|(port, address)| assess_port(port, *address));
    let exposed = reports.filter(|report| report.status.is_exposed());
    let (open, unencrypted): (Vec<_>, _) =
        exposed.partition(|report| report.status == PortStatus::Open);
    if open.is_empty() {
        return Ok(unencrypted);
    }

    let mut message = "security.strict: these ports are outside loopback and have neither authentication nor an allow list:".to_owned();
    for port in open {
        let fix = port.fix.unwrap_or_default();
        message += &format!("\n  {} ({}): {fix}", port.key, port.address);
    }
    Err(ConfigError(message))
}
