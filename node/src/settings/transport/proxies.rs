//! The load balancers and HTTP proxies that may name the client of a connection or request.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use diwan_core_auth::AllowList;
use diwan_core_net::TrustedProxies;
use diwan_service_role::PortKind;

use super::all_ports;
use super::exposure::is_restrictive;
use super::port::into_filter;
use crate::settings::ClientSecurity;
use diwan_service_role::settings::ConfigError;

/// Returns the proxies that the port `kind` trusts.
pub(super) fn trusted_proxies(
    kind: &PortKind,
    security: &ClientSecurity,
) -> Result<TrustedProxies, ConfigError> {
    let proxy_protocol =
        parse_proxy_networks("proxy_protocol_from", &security.proxy_protocol_from)?;
    let forwarded_for = parse_proxy_networks("forwarded_for_from", &security.forwarded_for_from)?;

    let own_addresses: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    if let Some(own) = own_addresses
        .iter()
        .find(|ip| proxy_protocol.contains(**ip))
    {
        return Err(ConfigError(format!(
            "security.proxy_protocol_from includes {own}, from which the node connects to its own \
             ports without a header; let the load balancer connect from another address, such as 127.0.0.2"
        )));
    }

    if !accepts_proxies(kind) {
        return Ok(TrustedProxies::default());
    }
    let is_exempt = security
        .proxy_protocol_except
        .iter()
        .any(|key| key == kind.key);
    Ok(TrustedProxies {
        proxy_protocol: into_filter(proxy_protocol).filter(|_| !is_exempt),
        forwarded_for: into_filter(forwarded_for),
    })
}

pub(super) fn check_exempt_ports(security: &ClientSecurity) -> Result<(), ConfigError> {
    let ports = all_ports().filter(|port| accepts_proxies(port));
    let valid: Vec<&str> = ports.map(|port| port.key).collect();

    let mut names = security.proxy_protocol_except.iter();
    match names.find(|name| !valid.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) => Err(ConfigError(format!(
            "security.proxy_protocol_except: `{name}` is not a port that reads the PROXY protocol. Valid names: {}",
            valid.join(", ")
        ))),
    }
}

/// Load balancers and orchestrators connect to the probe port on their own behalf.
fn accepts_proxies(kind: &PortKind) -> bool {
    kind.key == "console.listen" || kind.is_for_clients() && kind.key != "probe.listen"
}

fn parse_proxy_networks(key: &str, entries: &[String]) -> Result<AllowList, ConfigError> {
    let networks = AllowList::parse(entries)
        .map_err(|error| ConfigError(format!("security.{key}: {error}")))?;

    if !networks.is_empty() && !is_restrictive(networks.networks()) {
        return Err(ConfigError(format!(
            "security.{key} covers every address, so any client could claim another one's; list only the proxies"
        )));
    }
    Ok(networks)
}

#[cfg(test)]
mod tests {
    use crate::settings::{Overrides, Settings};

    #[test]
    fn unsafe_or_ineffective_proxy_settings_are_rejected() {
        for (keys, cause) in [
            ("proxy_protocol_from = ['balancer']", "not an IP address"),
            (
                "proxy_protocol_from = ['127.0.0.0/8']",
                "includes 127.0.0.1",
            ),
            (
                "forwarded_for_from = ['0.0.0.0/1', '128.0.0.0/1']",
                "every address",
            ),
            (
                "proxy_protocol_except = ['node']",
                "Valid names: console.listen",
            ),
            (
                "proxy_protocol_from = ['10.0.0.1']\nproxy_protocol_except = ['job.listen']",
                "share 127.0.0.1:8080",
            ),
        ] {
            let text = format!("[security]\n{keys}");
            let error = Settings::from_text(&Overrides::default(), &text).unwrap_err();
            assert!(error.0.contains(cause), "{keys}: {error}");
        }
    }
}
