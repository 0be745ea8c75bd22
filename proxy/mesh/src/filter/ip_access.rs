use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};

use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::Route;

/// The `ip_access` filter, which allows or denies callers by IP address.
#[derive(Debug)]
pub(super) struct IpAccess {
    allow_others: bool,
    /// Header that carries the caller's address when another proxy is in front of this one.
    header: Option<String>,
    rules: Vec<(bool, Vec<Network>)>,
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

impl IpAccess {
    pub(super) fn read(section: &Section<'_>) -> Self {
        let allows = |section: &Section<'_>, key| match section.text(key) {
            Some("deny") => false,
            None | Some("allow") => true,
            Some(other) => {
                section.error(key, format!("{other:?} is neither allow nor deny"));
                false
            }
        };
        let rules = section.sections("ips");
        let rules = rules.iter().map(|rule| {
            let networks = rule.strings("addrs").into_iter().filter_map(|text| {
                let network = Network::read(text);
                if network.is_none() {
                    rule.error(
                        "addrs",
                        format!("{text:?} is neither an address nor a network"),
                    );
                }
                network
            });
            (allows(rule, "action"), networks.collect())
        });
        let rules = rules.collect();
        Self {
            allow_others: allows(section, "default_action"),
            header: section.text("header").map(str::to_owned),
            rules,
        }
    }

    fn allows(&self, address: IpAddr) -> bool {
        let found = self
            .rules
            .iter()
            .find(|(_, networks)| networks.iter().any(|network| network.contains(address)));
        found.map_or(self.allow_others, |(allow, _)| *allow)
    }
}

impl Filter for IpAccess {
    fn phase(&self) -> Phase {
        Phase::BeforeRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        let named = self.header.as_ref().and_then(|name| request.header(name));
        // In a list added by a chain of proxies, the first address is the original caller.
        let named = named
            .as_deref()
            .and_then(|text| text.split(',').next()?.trim().parse().ok());
        let address = named.unwrap_or_else(|| request.peer().ip());
        if self.allows(address) {
            return Verdict::Continue;
        }
        let text = format!("{}: access denied for {address}", request.target());
        Verdict::Refuse(Failure::new(Cause::Denied, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_their_addresses_and_no_others() {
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
            let found = Network::read(network)
                .unwrap()
                .contains(address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {network}");
        }
        for wrong in ["10.0.0.0/33", "10.0.0", "", "10.0.0.0/-1"] {
            assert_eq!(Network::read(wrong), None, "{wrong:?}");
        }
    }
}
