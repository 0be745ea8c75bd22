//! Lists of IP networks in access rules.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};

use super::{Node, Section, Value};

#[derive(Debug, Default)]
pub(crate) struct Networks(Vec<Network>);

impl Networks {
    /// Reads a list of addresses and networks. MOSN's `tcp_proxy` has objects with an `address` and a
    /// `length` instead of strings.
    pub(crate) fn read(section: &Section<'_>, key: &str) -> Self {
        let first = section.node(key).and_then(Node::first);
        let texts: Vec<String> = if first.is_some_and(|node| matches!(node.value, Value::Map(_))) {
            section.sections(key).iter().map(range_as_text).collect()
        } else {
            section
                .strings(key)
                .into_iter()
                .map(str::to_owned)
                .collect()
        };

        let mut networks = Vec::new();
        for text in texts {
            match Network::read(&text) {
                Some(network) => networks.push(network),
                None => section.error(key, format!("{text:?} is neither an address nor a network")),
            }
        }
        Self(networks)
    }

    /// Reads a list that is optional. Removing its last address must not admit all callers.
    pub(crate) fn read_if_present(section: &Section<'_>, key: &str) -> Option<Self> {
        section.has_key(key).then(|| Self::read(section, key))
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }
}

fn range_as_text(range: &Section<'_>) -> String {
    let address = range.text("address").unwrap_or_default();
    match range.number::<u8>("length") {
        Some(length) => format!("{address}/{length}"),
        None => address.to_owned(),
    }
}

/// A network in the IPv6 address space, where IPv4 addresses have their mapped form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Network(Ipv6Net);

impl Network {
    fn read(text: &str) -> Option<Self> {
        let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
        match text.parse().ok().or_else(address)? {
            IpNet::V4(net) => Ipv6Net::new(net.addr().to_ipv6_mapped(), net.prefix_len() + 96).ok(),
            IpNet::V6(net) => Some(net),
        }
        .map(Self)
    }

    fn contains(self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => self.0.contains(&address.to_ipv6_mapped()),
            IpAddr::V6(address) => self.0.contains(&address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_match_only_addresses_within_their_prefix() {
        let cases = [
            ("10.1.0.0/16", "10.1.255.255", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("127.0.0.9", "127.0.0.9", true),
            ("127.0.0.9", "127.0.0.8", false),
            ("2001:db8::/32", "2001:db8:1::", true),
            ("::/0", "2001:db8::1", true),
            ("::/0", "192.0.2.1", true),
            ("10.1.0.0/16", "::ffff:10.1.0.1", true),
        ];

        for (network, address, expected) in cases {
            let is_contained = Network::read(network)
                .unwrap()
                .contains(address.parse().unwrap());
            assert_eq!(is_contained, expected, "{address} in {network}");
        }

        for invalid in ["10.0.0.0/33", "10.0.0", "", "10.0.0.0/-1"] {
            assert_eq!(Network::read(invalid), None, "{invalid:?}");
        }
    }
}
