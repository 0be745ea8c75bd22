//! Decides whether a port is exposed. Strict mode and `diwan security check` share this code.

use std::net::SocketAddr;

use diwan_wire_admin::security::{PortReport, PortStatus, Tls};
use ipnet::IpNet;

use super::catalog::own_allow_key;
use super::port::Port;
use diwan_service_role::TlsSupport;

/// Assesses `port` as bound to `address`.
pub(crate) fn assess_port(port: &Port, address: SocketAddr) -> PortReport {
    let is_authenticated = !port.authentication.is_empty();
    let status = if address.ip().to_canonical().is_loopback() {
        PortStatus::Loopback
    } else if is_authenticated && port.tls == Tls::Required {
        PortStatus::Protected
    } else if is_restrictive(port.allow.networks()) {
        PortStatus::Restricted
    } else if is_authenticated {
        PortStatus::Unencrypted
    } else {
        PortStatus::Open
    };

    let allow = port.allow.networks().iter();
    PortReport {
        key: port.kind.key.to_owned(),
        address,
        authentication: port.authentication.iter().map(|&key| key.into()).collect(),
        tls: port.tls,
        allow: allow.map(ToString::to_string).collect(),
        status,
        fix: status.is_exposed().then(|| suggest_fix(port, status)),
    }
}

/// Returns false if the list is empty, or covers all IPv4 or all IPv6 addresses.
pub(super) fn is_restrictive(networks: &[IpNet]) -> bool {
    let merged = IpNet::aggregate(&networks.to_vec());
    !merged.is_empty() && merged.iter().all(|network| network.prefix_len() > 0)
}

fn suggest_fix(port: &Port, status: PortStatus) -> String {
    let key = port.kind.key;
    if port.kind.tls == TlsSupport::Separate {
        let tls = "tls.certificate, tls.key and tls.ca";
        return match (status, port.tls) {
            (_, Tls::Optional) => "set tls.mode to required".into(),
            (PortStatus::Open, Tls::Off) => format!("set cluster.token_file, or {tls}"),
            (PortStatus::Open, _) => {
                "set cluster.token_file or tls.require_client_certificate".into()
            }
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
        (PortStatus::Open, _) if port.missing_authentication.is_empty() => return allow,
        (PortStatus::Open, _) => format!("set {}", port.missing_authentication.join(" and ")),
        (_, Tls::Off) => "set security.certificate, security.key and security.tls_only".to_owned(),
        _ if port.is_tls_only_exempt => format!("remove {key} from security.tls_only_except"),
        _ => "set security.tls_only".to_owned(),
    };
    format!("{protect}, or {allow}")
}
