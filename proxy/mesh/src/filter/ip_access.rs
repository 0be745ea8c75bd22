use std::net::{IpAddr, SocketAddr};

use super::{Filter, Phase, Verdict};
use crate::config::{Networks, Section};
use crate::edge::is_forwarding_header;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::Route;

/// The `ip_access` filter, which allows or denies callers by IP address.
#[derive(Debug)]
pub(super) struct IpAccess {
    allow_others: bool,
    forwarded: Option<ForwardedHeader>,
    rules: Vec<(bool, Networks)>,
}

/// The header that carries the caller's address when other proxies are in front of this one.
#[derive(Debug)]
struct ForwardedHeader {
    name: String,
    /// The number of proxies that append an address. Without it, a list of addresses is rejected.
    trusted_hops: Option<usize>,
    /// The peers whose header is believed. `None` stands for all.
    trusted_proxies: Option<Networks>,
}

/// Rejects a `header` that the filter `forwarded` replaces, after which it names the balancer.
pub(crate) fn reject_forwarding_header(section: &Section<'_>) {
    if section
        .text("header")
        .is_some_and(|name| is_forwarding_header(name.as_bytes()))
    {
        section.error("header", "is replaced by the filter forwarded: remove header and trusted_hops, and move trusted_proxies to that filter");
    }
}

impl IpAccess {
    pub(super) fn read(section: &Section<'_>) -> Self {
        section.mark_as_restriction();
        let allows = |section: &Section<'_>, key| match section.text(key) {
            Some("deny") => false,
            None | Some("allow") => true,
            Some(other) => {
                section.error(key, format!("{other:?} is neither allow nor deny"));
                false
            }
        };

        let rule_sections = section.sections("ips");
        let rules = rule_sections
            .iter()
            .map(|rule| (allows(rule, "action"), Networks::read(rule, "addrs")));
        let forwarded = section.text("header").map(|name| ForwardedHeader {
            name: name.to_owned(),
            trusted_hops: section.number("trusted_hops"),
            trusted_proxies: Networks::read_if_present(section, "trusted_proxies"),
        });

        Self {
            allow_others: allows(section, "default_action"),
            forwarded,
            rules: rules.collect(),
        }
    }

    fn allows(&self, address: IpAddr) -> bool {
        let matching_rule = self
            .rules
            .iter()
            .find(|(_, networks)| networks.contains(address));
        matching_rule.map_or(self.allow_others, |(allow, _)| *allow)
    }
}

impl ForwardedHeader {
    /// Returns the caller's address, or `None` if the header does not establish it.
    fn caller_address(&self, request: &dyn Request) -> Option<IpAddr> {
        let peer = request.peer().ip();
        let proxies = self.trusted_proxies.as_ref();
        if self.trusted_hops == Some(0) || proxies.is_some_and(|proxies| !proxies.contains(peer)) {
            return Some(peer);
        }

        // The caller can write the start of the list itself, so entries are counted from the end.
        let lines = request.header_values(&self.name);
        let entries: Vec<&str> = lines.iter().flat_map(|line| line.split(',')).collect();
        let entry = match (self.trusted_hops, &entries[..]) {
            (Some(hops), _) => entries[entries.len().checked_sub(hops)?],
            (None, [only]) => only,
            (None, []) if proxies.is_none() => return Some(peer),
            (None, _) => return None,
        };

        let with_port = entry
            .trim()
            .parse::<SocketAddr>()
            .map(|address| address.ip());
        with_port.or_else(|_| entry.trim().parse()).ok()
    }
}

impl Filter for IpAccess {
    fn phase(&self) -> Phase {
        Phase::BeforeRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        let caller = match &self.forwarded {
            Some(header) => header.caller_address(request),
            None => Some(request.client_address()),
        };

        let reason = match caller {
            Some(address) if self.allows(address) => return Verdict::Continue,
            Some(address) => format!("access denied for {address}"),
            None => "access denied: the forwarded address is invalid or does not fit trusted_hops"
                .to_owned(),
        };
        Verdict::Reject(Failure::new(Cause::Denied, reason).with_context(request.target()))
    }
}
