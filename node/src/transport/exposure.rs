//! Decides whether a port is exposed. Strict mode and `diwan security check` share this code.

use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::catalog::own_allow_key;
use super::port::Port;
use diwan_role::TlsSupport;

/// The verdict on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Only processes on the node's host can connect.
    Loopback,
    /// The port is authenticated and accepts only TLS.
    Protected,
    /// An allow list limits the port's clients.
    Restricted,
    /// The port is authenticated, but credentials and data can cross the network in plaintext.
    Unencrypted,
    /// The port has neither authentication nor an allow list. Strict mode refuses to start.
    Open,
}

impl Status {
    /// Returns true if the operator should change the port's settings.
    pub fn is_exposed(self) -> bool {
        matches!(self, Self::Unencrypted | Self::Open)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loopback => "loopback",
            Self::Protected => "protected",
            Self::Restricted => "restricted",
            Self::Unencrypted => "UNENCRYPTED",
            Self::Open => "OPEN",
        })
    }
}

/// The use of TLS on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    /// The port does not use the operator's certificate.
    Off,
    /// The port accepts TLS and plaintext.
    Optional,
    /// The port accepts only TLS.
    Required,
}

/// The response of `GET /security/v1/ports`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub strict: bool,
    pub ports: Vec<PortReport>,
}

/// The protection of one listening socket.
#[derive(Debug, Serialize, Deserialize)]
pub struct PortReport {
    /// The setting that contains the address.
    pub key: String,
    pub address: SocketAddr,
    /// The settings that make clients authenticate. It is empty if some requests need no credential.
    pub authentication: Vec<String>,
    pub tls: Tls,
    pub allow: Vec<String>,
    pub status: Status,
    /// The change that protects an exposed port.
    pub fix: Option<String>,
}

/// Assesses `port` as bound to `address`.
pub(crate) fn assess(port: &Port, address: SocketAddr) -> PortReport {
    let is_authenticated = !port.authentication.is_empty();
    let status = if address.ip().to_canonical().is_loopback() {
        Status::Loopback
    } else if is_authenticated && port.tls == Tls::Required {
        Status::Protected
    } else if restricts(port.allow.networks()) {
        Status::Restricted
    } else if is_authenticated {
        Status::Unencrypted
    } else {
        Status::Open
    };
    let allow = port.allow.networks().iter();
    PortReport {
        key: port.kind.key.to_owned(),
        address,
        authentication: port.authentication.iter().map(|&key| key.into()).collect(),
        tls: port.tls,
        allow: allow.map(ToString::to_string).collect(),
        status,
        fix: status.is_exposed().then(|| fix(port, status)),
    }
}

/// Returns false if the list is empty, or covers all IPv4 or all IPv6 addresses.
fn restricts(networks: &[IpNet]) -> bool {
    let merged = IpNet::aggregate(&networks.to_vec());
    !merged.is_empty() && merged.iter().all(|network| network.prefix_len() > 0)
}

fn fix(port: &Port, status: Status) -> String {
    let key = port.kind.key;
    if port.kind.tls == TlsSupport::Separate {
        let tls = "tls.certificate, tls.key and tls.ca";
        return match (status, port.tls) {
            (Status::Open, Tls::Off) => format!("set cluster.token_file, or {tls}"),
            (Status::Open, _) => "set cluster.token_file or tls.require_client_certificate".into(),
            _ => format!("set {tls}"),
        };
    }
    let allow_key = own_allow_key(port.kind).unwrap_or_else(|| "security.allow".to_owned());
    let allow = if port.allow.is_empty() {
        format!("list the clients' networks in {allow_key}")
    } else {
        format!("narrow {allow_key}, which admits every address")
    };
    let protect = match (status, port.tls) {
        (Status::Open, _) if port.missing_authentication.is_empty() => return allow,
        (Status::Open, _) => format!("set {}", port.missing_authentication.join(" and ")),
        (_, Tls::Off) => "set security.certificate, security.key and security.tls_only".to_owned(),
        _ if port.is_tls_only_exempt => format!("remove {key} from security.tls_only_except"),
        _ => "set security.tls_only".to_owned(),
    };
    format!("{protect}, or {allow}")
}
