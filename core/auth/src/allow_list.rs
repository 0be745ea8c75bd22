//! Lists of IP networks in CIDR notation.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

/// An entry of an allow list is neither a network nor an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an IP address or a network such as 10.0.0.0/8")]
pub struct InvalidNetwork(pub String);

/// A list of IP networks. It is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList(Arc<[IpNet]>);

impl AllowList {
    /// Parses networks (`10.0.0.0/8`) and single addresses (`10.0.0.7`).
    ///
    /// # Errors
    /// Returns the first entry that is neither.
    pub fn parse<S: AsRef<str>>(
        entries: impl IntoIterator<Item = S>,
    ) -> Result<Self, InvalidNetwork> {
        let networks = entries.into_iter().map(|entry| {
            let entry = entry.as_ref().trim();
            entry
                .parse::<IpNet>()
                .or_else(|_| entry.parse::<IpAddr>().map(IpNet::from))
                .map_err(|_| InvalidNetwork(entry.to_owned()))
        });
        networks.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the listed networks.
    pub fn networks(&self) -> &[IpNet] {
        &self.0
    }

    /// Returns true if the list has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a listed network contains `ip`. An IPv4-mapped IPv6 address counts as IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.0.iter().any(|network| network.contains(&ip))
    }

    /// Returns true if a client at `ip` may connect. An empty list admits every client.
    pub fn admits(&self, ip: IpAddr) -> bool {
        self.is_empty() || self.contains(ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_their_addresses() {
        for (network, ip, expected) in [
            ("10.0.0.0/8", "10.200.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.0.0.1", true),
            ("10.1.2.3/8", "10.200.0.1", true),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("10.0.0.7", "10.0.0.7", true),
            ("10.0.0.7", "10.0.0.8", false),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "10.0.0.1", false),
            ("::/0", "fe80::1", true),
        ] {
            let list = AllowList::parse([network]).unwrap();
            assert_eq!(list.admits(ip.parse().unwrap()), expected, "{network} {ip}");
        }
    }

    #[test]
    fn an_empty_list_admits_every_client_and_contains_none() {
        let ip = "192.0.2.1".parse().unwrap();
        assert!(AllowList::default().admits(ip));
        assert!(!AllowList::default().contains(ip));
    }

    #[test]
    fn error_names_the_invalid_entry() {
        for entry in [
            "",
            "10.0.0.0/33",
            "10.0.0/8",
            "host",
            "::/129",
            "10.0.0.0/-1",
        ] {
            let error = AllowList::parse(["::1", entry]).unwrap_err();
            assert_eq!(error, InvalidNetwork(entry.to_owned()));
        }
    }
}
