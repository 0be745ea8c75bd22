//! Replaces the port 0 with a free port, before any role advertises its address.
//!
//! The kernel's choice would not do, because clients derive further ports from some addresses. A
//! chosen TCP port is also unbound until its role starts, so a node reserves it against other nodes
//! by binding the UDP port with the same number.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use diwan_service_role::settings::ConfigError;
use toml::{Table, Value};

use super::dotted_keys::{get_value, set_value};
use super::settings_tables;
use super::transport::all_ports;

/// These ports are above the default ports and those of the demo, and below the ephemeral ports.
const CANDIDATES: Range<u16> = 27_100..29_000;
/// Nacos' clients add this to the HTTP port to get the gRPC port.
const NACOS_GRPC_OFFSET: i16 = 1_000;
/// RocketMQ's clients up to 4.4 add this to the broker's port. No other listener may answer there.
const ROCKETMQ_VIP_OFFSET: i16 = -2;

/// Ports that no other node chooses while this value exists.
#[derive(Debug, Default)]
pub(crate) struct ReservedPorts {
    sockets: Vec<UdpSocket>,
    /// The ports that the settings name.
    configured: BTreeSet<u16>,
}

impl ReservedPorts {
    /// Chooses a port for each listener in `file` whose port is 0, or whose key is `is_automatic`.
    pub(super) fn assign(
        file: &mut Table,
        is_automatic: impl Fn(&str) -> bool,
    ) -> Result<Self, ConfigError> {
        let listeners = all_ports()
            .filter(|port| port.key != "node")
            .filter_map(|port| Some((port.key, address_of(file, port.key)?)));
        let (automatic, fixed): (Vec<_>, Vec<_>) =
            listeners.partition(|(key, address)| address.port() == 0 || is_automatic(key));

        let mut reserved = Self {
            sockets: Vec::new(),
            configured: fixed.iter().map(|(_, address)| address.port()).collect(),
        };
        for (key, mut address) in automatic {
            address.set_port(reserved.choose(address.ip(), &derived_offsets(file, key))?);
            set_value(file, key, address.to_string().into());
        }
        Ok(reserved)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sockets.is_empty()
    }

    /// Returns `address`, with a free port if its own is 0.
    pub(super) fn complete(&mut self, address: SocketAddr) -> Result<SocketAddr, ConfigError> {
        match address.port() {
            0 => Ok(SocketAddr::new(
                address.ip(),
                self.choose(address.ip(), &[])?,
            )),
            _ => Ok(address),
        }
    }

    /// Reserves a port, together with those at `offsets` from it.
    pub(super) fn choose(&mut self, ip: IpAddr, offsets: &[i16]) -> Result<u16, ConfigError> {
        // A random start keeps the clients of a stopped node from reaching its successor.
        let start = (diwan_storage_runtime::random() % CANDIDATES.len() as u64) as usize;
        for port in CANDIDATES.cycle().skip(start).take(CANDIDATES.len()) {
            let derived = offsets
                .iter()
                .map(|offset| port.saturating_add_signed(*offset));
            let ports = derived.chain([port]);
            let sockets: Option<Vec<_>> = ports.map(|port| self.reserve(ip, port)).collect();
            if let Some(sockets) = sockets {
                self.sockets.extend(sockets);
                return Ok(port);
            }
        }

        Err(ConfigError(format!(
            "there is no free port between {} and {}",
            CANDIDATES.start, CANDIDATES.end
        )))
    }

    fn reserve(&self, ip: IpAddr, port: u16) -> Option<UdpSocket> {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        // The role reports any other error, with the key of its port.
        let is_in_use =
            TcpListener::bind((ip, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        (!is_in_use && !self.configured.contains(&port)).then_some(reservation)
    }
}

/// Returns the distances from the port of `key` to the other ports that belong to it.
fn derived_offsets(file: &Table, key: &str) -> Vec<i16> {
    let queue_logs = get_value(file, "mq.logs").and_then(Value::as_integer);
    let further_logs = 1..queue_logs.unwrap_or(1).clamp(1, 64) as i16;
    match key {
        "config.nacos" => vec![NACOS_GRPC_OFFSET],
        "mq.broker" => further_logs.chain([ROCKETMQ_VIP_OFFSET]).collect(),
        "mq.grpc" => further_logs.collect(),
        _ => Vec::new(),
    }
}

/// Returns the configured or the default address of a listener.
fn address_of(file: &Table, key: &str) -> Option<SocketAddr> {
    let (table, name) = key.split_once('.').unwrap_or(("", key));
    let (_, keys) = settings_tables().find(|(candidate, _)| *candidate == table)?;
    let defaults = (keys.defaults)();

    let value = get_value(file, key).or(defaults.get(name))?;
    value.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_have_not_started_yet_get_distinct_ports() {
        let mut ports = BTreeSet::new();
        let mut nodes = Vec::new();
        for _ in 0..5 {
            let mut file: Table = toml::from_str("mq.logs = 3").unwrap();
            nodes.push(ReservedPorts::assign(&mut file, |_| true).unwrap());

            for key in all_ports().map(|port| port.key) {
                let Some(address) = address_of(&file, key) else {
                    continue;
                };
                for offset in derived_offsets(&file, key).into_iter().chain([0]) {
                    let port = address.port().saturating_add_signed(offset);
                    assert!(ports.insert(port), "{key} repeats {port}");
                }
            }
        }
    }

    #[test]
    fn only_the_port_zero_is_replaced_by_default() {
        let text = "tx.listen = '127.0.0.2:0'\ntx.http = '127.0.0.1:7000'";
        let mut file: Table = toml::from_str(text).unwrap();
        let _reserved = ReservedPorts::assign(&mut file, |_| false).unwrap();

        let chosen = address_of(&file, "tx.listen").unwrap();
        assert_eq!(chosen.ip().to_string(), "127.0.0.2");
        assert!(CANDIDATES.contains(&chosen.port()));
        assert_eq!(address_of(&file, "tx.http").unwrap().port(), 7000);
        assert_eq!(address_of(&file, "mq.broker").unwrap().port(), 10911);
    }
}
