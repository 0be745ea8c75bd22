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
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use axum::Json;
use diwan_core_cold::ColdSort as _;
use diwan_core_metrics::Readings;
use diwan_core_net::{Listener, PortPolicy};
use diwan_storage_raft::PeerId;
use diwan_wire_admin::security::{PortReport, PortStatus, SecurityReport, Tls};
use diwan_wire_admin::server::{ApiRequest, Reply};
use toml::{Table, Value};

pub(crate) use defaults::add_defaults;

use super::admin::Admin;
use super::settings::{ClientSecurity, settings_tables};
use crate::ConfigError;
pub(crate) use catalog::all_ports;
use certificate::Certificate;
use diwan_service_role::TlsSupport;
use exposure::assess_port;
pub(crate) use port::is_set;
use port::{Port, setting_value};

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
    ports: Arc<[Port]>,
    certificate: Option<Certificate>,
    is_strict: bool,
    /// Ports that strict mode tolerates although they are not encrypted.
    warnings: Arc<[PortReport]>,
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

    /// Logs the warnings of strict mode, and starts watching the certificate files.
    pub(crate) fn start(&self) {
        for port in &*self.warnings {
            let fix = port.fix.as_deref().unwrap_or_default();
            tracing::warn!(key = port.key, address = %port.address, "the port is not encrypted: {fix}");
        }
        if let Some(certificate) = self.certificate.clone() {
            diwan_core_cold::spawn(certificate.reload_on_change());
        }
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

    /// Adds the connection counters of the ports that have TLS or an allow list.
    pub(crate) fn read_metrics(&self, readings: &Readings) {
        let is_measured = |port: &&Port| {
            let is_open_console =
                port.kind.key == "console.listen" && !port.policy.addresses().is_empty();
            port.kind.is_for_clients() || is_open_console
        };

        for port in self.ports.iter().filter(is_measured) {
            let counters = port.policy.counters();
            let add = |name, help, label, counter: &AtomicU64| {
                let labels = [("port", port.kind.key), label];
                readings.add(name, help, &labels, counter.load(Relaxed) as f64);
            };

            let add_rejections = |reason, counter| {
                let help = "Connections rejected by a port's allow list or TLS settings";
                add(
                    "diwan_port_rejections_total",
                    help,
                    ("reason", reason),
                    counter,
                );
            };
            let add_connections = |transport, counter| {
                let help = "Connections accepted by a port that offers TLS";
                add(
                    "diwan_port_connections_total",
                    help,
                    ("transport", transport),
                    counter,
                );
            };

            if !port.allow.is_empty() {
                add_rejections("allow_list", &counters.rejected_address);
            }
            if port.policy.proxies().proxy_protocol.is_some() {
                add_rejections("proxy_header", &counters.rejected_proxy_header);
            }
            if port.policy.proxies().forwarded_for.is_some() {
                add_rejections("forwarded_for", &counters.rejected_forwarded_for);
            }
            if port.tls != Tls::Off {
                add_rejections("plaintext", &counters.rejected_plaintext);
                add_rejections("handshake", &counters.rejected_handshake);
                add_connections("tls", &counters.tls);
                add_connections("plaintext", &counters.plaintext);
            }
        }
    }
}

impl Transport {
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

/// Handles `GET /security/v1/ports`.
pub(crate) async fn list_ports(admin: Admin, call: ApiRequest) -> Reply<SecurityReport> {
    let query = call.list_query()?;
    let mut notes = Vec::new();
    for role in admin.roles.iter().filter_map(|role| role.running.get()) {
        notes.extend(role.security_notes().await);
    }

    let bound = admin.transport.bound_ports();
    let page = query.page(bound.filter(|port| query.matches(&port.key)).collect());
    Ok(Json(SecurityReport {
        strict: admin.transport.is_strict,
        ports: page.items,
        notes,
        more: page.more,
        total: page.total,
    }))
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
            let value = setting_value(file, key).or(default);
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
