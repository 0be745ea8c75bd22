//! The patterns with which rules select hosts and values.

use std::net::IpAddr;

use diwan_core_document::Node;
use ipnet::IpNet;
use regex_lite::Regex;

use super::{RuleError, items_at, text_at};

pub(super) const ANY_HOST: &str = "0.0.0.0";

/// Matches a pattern whose last `*` stands for any text, like Dubbo's `isMatchGlobPattern`.
pub(super) fn matches_glob(pattern: &str, value: &str) -> bool {
    match pattern.rsplit_once('*') {
        Some((prefix, suffix)) => value.starts_with(prefix) && value.ends_with(suffix),
        None => pattern == value,
    }
}

/// Matches a host and a port against `10.0.0.1:20880`, `10.0.*.1-9` or `10.0.0.0/8`.
pub(super) fn matches_address(pattern: &str, host: &str, port: u16) -> bool {
    if let Ok(network) = pattern.parse::<IpNet>() {
        return host
            .parse()
            .is_ok_and(|host: IpAddr| network.contains(&host));
    }

    let has_port = |(hosts, _): &(&str, &str)| !hosts.contains(':') || hosts.ends_with(']');
    let (hosts, ports) = pattern
        .rsplit_once(':')
        .filter(has_port)
        .unwrap_or((pattern, "*"));
    if ports != "*" && ports.parse() != Ok(port) {
        return false;
    }

    let hosts = hosts.trim_matches(['[', ']']);
    let matches_part = |(pattern, part): (&str, &str)| match pattern.split_once('-') {
        Some((first, last)) => {
            let [first, last, part] = [first, last, part].map(|number| number.parse::<u8>().ok());
            first.is_some() && first <= part && part <= last
        }
        None => pattern == "*" || pattern == part,
    };
    let has_four_parts = [hosts, host]
        .iter()
        .all(|text| text.split('.').count() == 4);
    ["*", ANY_HOST, host].contains(&hosts)
        || has_four_parts && hosts.split('.').zip(host.split('.')).all(matches_part)
}

/// A condition on a string, in a rule of version 3.
pub(super) enum StringMatch {
    Exact(String),
    Prefix(String),
    Regex(Regex),
    Any,
    Empty,
    NotEmpty,
}

impl StringMatch {
    pub(super) fn parse(node: &Node) -> Result<Self, RuleError> {
        let kinds = ["exact", "prefix", "regex", "wildcard", "empty", "noempty"];
        let found = kinds
            .into_iter()
            .find_map(|kind| Some((kind, text_at(node, kind)?)));
        let expected = || RuleError::at_node(node, format!("expected one of {}", kinds.join(", ")));
        let (kind, pattern) = found.ok_or_else(expected)?;

        Ok(match kind {
            "prefix" => Self::Prefix(pattern),
            "regex" => {
                let regex = Regex::new(&format!("^(?:{pattern})$"));
                Self::Regex(regex.map_err(|error| RuleError::at_node(node, error.to_string()))?)
            }
            "wildcard" if pattern == "*" => Self::Any,
            "empty" => Self::Empty,
            "noempty" => Self::NotEmpty,
            _ => Self::Exact(pattern),
        })
    }

    pub(super) fn matches(&self, value: Option<&str>) -> bool {
        match (self, value) {
            (Self::Empty, value) => value.is_none_or(str::is_empty),
            (_, None) => false,
            (Self::Exact(wanted), Some(value)) => value == wanted,
            (Self::Prefix(prefix), Some(value)) => value.starts_with(prefix),
            (Self::Regex(regex), Some(value)) => regex.is_match(value),
            (Self::Any, Some(_)) => true,
            (Self::NotEmpty, Some(value)) => !value.is_empty(),
        }
    }
}

/// Conditions on parameters, all of which must hold.
#[derive(Default)]
pub(super) struct ParameterMatch(Vec<(String, StringMatch)>);

impl ParameterMatch {
    /// Parses the list `key` of `node`.
    pub(super) fn parse(node: &Node, key: &str) -> Result<Self, RuleError> {
        let condition = |item: &Node| match (text_at(item, "key"), item.get("value")) {
            (Some(key), Some(value)) => Ok((key, StringMatch::parse(value)?)),
            _ => Err(RuleError::at_node(item, "expected `key` and `value`")),
        };
        items_at(node, key)
            .iter()
            .map(condition)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn matches<'p>(&self, parameter: impl Fn(&str) -> Option<&'p String>) -> bool {
        self.0
            .iter()
            .all(|(key, wanted)| wanted.matches(parameter(key).map(String::as_str)))
    }
}
