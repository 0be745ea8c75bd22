//! Edits, which change how subscribers see an instance without changing its registration.
//!
//! They apply to data of the form `host:port?name=value&...`, which SOFARPC publishes and as which
//! Nacos instances are stored. Other data is passed on unchanged.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::boundary::Now;
use super::ids::ServiceName;
use super::registry::Registry;

/// Parameter with the Nacos cluster of an instance. It is absent for the default cluster.
pub const CLUSTER: &str = "nacos.cluster";
/// Flag of an instance that must not receive traffic.
pub const DISABLED: &str = "nacos.disabled";
/// Flag of an instance that has missed its heartbeats or failed its health check.
pub const UNHEALTHY: &str = "nacos.unhealthy";
/// Parameter with the Nacos weight of an instance.
pub const WEIGHT: &str = "nacos.weight";

/// The instances of a service to which an edit applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EditTarget {
    /// Address of the instances, as `host:port`.
    pub address: String,
    /// Value of the parameter [`CLUSTER`], or empty if the instances do not have it.
    pub cluster: String,
}

/// The state that an edit gives a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parameter {
    Absent,
    /// The parameter is present and has no value.
    Flag,
    Value(String),
}

/// Replacements for the parameters of an instance. Names and values are already percent-encoded.
pub type Edit = BTreeMap<String, Parameter>;

/// Splits an instance's data into its address and its parameters.
pub fn split_instance_data(
    data: &str,
) -> (&str, impl Iterator<Item = (&str, Option<&str>)> + Clone) {
    let (head, query) = data.split_once('?').unwrap_or((data, ""));
    let address = head.split_once("://").map_or(head, |(_, rest)| rest);
    let pairs = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| match pair.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (pair, None),
        });
    (address.trim_end_matches('/'), pairs)
}

/// Returns `data` with the parameters of `edit`.
pub fn with_edit(data: &str, edit: &Edit) -> String {
    let kept = split_instance_data(data)
        .1
        .filter(|(name, _)| !edit.contains_key(*name));
    let added = edit.iter().filter_map(|(name, new)| match new {
        Parameter::Absent => None,
        Parameter::Flag => Some((name.as_str(), None)),
        Parameter::Value(value) => Some((name.as_str(), Some(value.as_str()))),
    });

    let head = data.split_once('?').map_or(data, |(head, _)| head);
    let mut text = head.to_owned();
    for (index, (name, value)) in kept.chain(added).enumerate() {
        text.push(if index == 0 { '?' } else { '&' });
        text.push_str(name);
        if let Some(value) = value {
            text.push('=');
            text.push_str(value);
        }
    }

    text
}

/// Returns whether an instance may receive traffic. SOFARegistry's clients have no such flags, so
/// their lists omit the other instances.
pub fn is_available(data: &str) -> bool {
    let is_flag = |(name, value): (&str, Option<&str>)| {
        value.is_none() && (name == DISABLED || name == UNHEALTHY)
    };
    !data.contains("nacos.") || !split_instance_data(data).1.any(is_flag)
}

/// Returns whether the host in an instance's data is one of `ips`.
pub(super) fn is_on_any_host(data: &str, ips: &BTreeSet<IpAddr>) -> bool {
    let ip = || {
        let (host, _) = split_instance_data(data).0.rsplit_once(':')?;
        host.trim_matches(['[', ']']).parse::<IpAddr>().ok()
    };
    !ips.is_empty() && ip().is_some_and(|ip| ips.contains(&ip.to_canonical()))
}

/// The edits of one service.
#[derive(Debug, Default)]
pub(super) struct Edits(BTreeMap<EditTarget, Edit>);

impl Edits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns an instance's data with its edit. An instance on an `offline` host is disabled.
    pub(super) fn apply(&self, data: String, offline: &BTreeSet<IpAddr>) -> String {
        let mut edit = self.find(&data).map(Cow::Borrowed);
        if is_on_any_host(&data, offline) {
            let edit = edit.get_or_insert_default().to_mut();
            edit.insert(DISABLED.to_owned(), Parameter::Flag);
        }
        match edit {
            Some(edit) => with_edit(&data, &edit),
            None => data,
        }
    }

    fn find(&self, data: &str) -> Option<&Edit> {
        if self.0.is_empty() {
            return None;
        }
        let (address, mut parameters) = split_instance_data(data);
        let cluster = parameters.find_map(|(name, value)| value.filter(|_| name == CLUSTER));
        self.0.get(&EditTarget {
            address: address.to_owned(),
            cluster: cluster.unwrap_or_default().to_owned(),
        })
    }
}

impl Registry {
    /// Replaces the edit of a service's instances at `target`, and notifies the subscribers. An
    /// empty edit removes it. Edits are not replicated between nodes.
    pub fn set_edit(&mut self, name: &ServiceName, target: EditTarget, edit: Edit, now: Now) {
        let service = self.find_or_add_service(name);
        let edits = &mut self.services[service].edits.0;
        let is_changed = if edit.is_empty() {
            edits.remove(&target).is_some()
        } else {
            edits.insert(target, edit.clone()) != Some(edit)
        };
        if is_changed {
            self.notify_service_changed(service, now);
        }
    }

    /// Notifies the subscribers of a service after a change that the API layer applies to its list.
    pub fn refresh(&mut self, name: &ServiceName, now: Now) {
        if let Some(&service) = self.names.get(name) {
            self.notify_service_changed(service, now);
        }
    }

    /// Notifies the subscribers of all services that have an instance on one of these hosts.
    pub(super) fn refresh_hosts(&mut self, ips: &BTreeSet<IpAddr>, now: Now) {
        for service in self.services.ids() {
            let copies = self.services[service].visible_instances();
            let mut data = copies.flat_map(|(_, copy)| copy.data.items().flatten());
            let is_affected = data.any(|data| is_on_any_host(&data, ips));
            drop(data);
            if is_affected {
                self.notify_service_changed(service, now);
            }
        }
    }
}
