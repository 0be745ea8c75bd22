//! The connections that a drain covers, and those that it cannot attribute to a process.
//!
//! A process can have two addresses: the one that it registers, and its *source*, which its other
//! clients report. A container that registers its host's address is an example.

use std::collections::BTreeSet;

use diwan_wire_admin::instances::{AppInstance, ConnectionKind, InstanceConnection};

use super::{Drain, DrainPhase, Observation, is_registration, wait_kind};
use crate::join::{HostNames, with_port};
use crate::{APPLICATION_LABEL, FRAMEWORK_LABEL, INSTANCE_LABEL, Identity, join_instances};

#[derive(Default)]
pub(super) struct Gaps {
    /// Connections that receive work and may belong to the drained process.
    pub(super) undrained: BTreeSet<String>,
    pub(super) remarks: BTreeSet<String>,
}

/// Returns false if the two connections certainly belong to different processes.
fn may_share_process(left: &InstanceConnection, right: &InstanceConnection) -> bool {
    let differs = |left: Option<&String>, right: Option<&String>| {
        left.zip(right).is_some_and(|(a, b)| a != b)
    };
    let hints = left.process_hint.as_ref().zip(right.process_hint.as_ref());

    !differs(
        left.labels.get(INSTANCE_LABEL),
        right.labels.get(INSTANCE_LABEL),
    ) && !hints.is_some_and(|(a, b)| a.fact == b.fact && a.value != b.value)
        && (left.host == right.host || !differs(left.peer.as_ref(), right.peer.as_ref()))
}

/// Returns the address that the process at `source` has registered instead, if that is certain.
pub fn registered_elsewhere<'a>(source: &str, observation: &'a Observation) -> Option<&'a str> {
    let connections = observation.connections.iter();
    let registrations = connections.clone().filter(|it| {
        is_registration(it) && (it.host == source || it.source.as_deref() == Some(source))
    });
    let host = &registrations.clone().next()?.host;

    let at_source = connections.filter(|it| it.host() == source);
    let is_one_process = registrations
        .clone()
        .all(|it| it.host == *host && it.host != source)
        && registrations.clone().all(|it| {
            let mut others = registrations.clone().chain(at_source.clone());
            others.all(|other| may_share_process(it, other))
        })
        && matches!(
            &join_instances(at_source.clone().cloned().collect())[..],
            [] | [AppInstance {
                ambiguity: None,
                ..
            }]
        );
    is_one_process.then_some(host)
}

impl Drain {
    /// Extends the drain to the source of its registrations, if no other process is there.
    pub fn join_source(&mut self, observation: &Observation) {
        let is_own =
            |source: &&String| registered_elsewhere(source, observation) == Some(&self.host);
        self.own_source = self.sources.iter().find(is_own).cloned();
    }

    /// Limits the drain to one port of an address that several processes share.
    pub fn limit_to_port(&mut self, port: u16) {
        self.port = Some(port);
    }

    /// Adds namespaces to the limit. An empty set removes the limit.
    pub fn widen_to_namespaces(&mut self, namespaces: BTreeSet<String>) {
        if namespaces.is_empty() || self.namespaces.is_empty() {
            self.namespaces.clear();
        } else {
            self.namespaces.extend(namespaces);
        }
    }

    pub fn covered_connections(&self, observation: &Observation) -> Vec<InstanceConnection> {
        let (covered, _) = self.partition_connections(observation);
        covered.into_iter().cloned().collect()
    }

    /// Returns the addresses at which the drain applies.
    pub(crate) fn covered_hosts(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.host).chain(&self.own_source)
    }

    /// Returns the addresses that an [`Observation`] of the drain must include.
    pub fn observed_hosts(&self) -> impl Iterator<Item = String> {
        std::iter::once(&self.host).chain(&self.sources).cloned()
    }

    /// Returns whether the drain applies to a client at one of its addresses. `names` are the named
    /// processes that are there now.
    pub(crate) fn covers(
        &self,
        client: &(impl Identity + ?Sized),
        names: Option<&BTreeSet<String>>,
    ) -> bool {
        let is_registration = client.label(FRAMEWORK_LABEL).is_some();
        let is_in_namespaces = || {
            let namespace = client.label("namespace");
            is_registration && namespace.is_some_and(|it| self.namespaces.contains(&*it))
        };
        if !self.namespaces.is_empty() && !is_in_namespaces() {
            return false;
        }

        // Only a registration ends the drain, and the next process at the address may have none.
        if self.has_exited && !self.is_held && !is_registration {
            return false;
        }

        let label = client.label(INSTANCE_LABEL);
        if client.host() != self.host {
            // Containers on other hosts can have the same source, so it is released early.
            return self.phase == DrainPhase::Draining
                && !is_registration
                && (label.is_none() || label.as_deref() == self.name.as_deref());
        }
        if self.port.is_some() {
            return client.port() == self.port;
        }

        let has_own_port = client.port().is_some_and(|port| self.ports.contains(&port));
        // Another process may start at the address during the drain.
        let has_other_port = client.port().is_some() && !has_own_port && !self.ports.is_empty();

        let Some(name) = &self.name else {
            // The restarted process may have other ports than the drained one.
            return has_own_port
                || self.phase == DrainPhase::WarmingUp
                || label.is_none() && (!has_other_port || self.is_held);
        };
        if let Some(label) = label {
            // The starter's name is random if the application has no fixed port.
            return label == **name || self.is_held && has_own_port;
        }

        let has_neighbour = names.into_iter().flatten().any(|other| other != name);
        has_own_port
            || self.is_alone && !has_neighbour && !has_other_port
            || client
                .label(APPLICATION_LABEL)
                .is_some_and(|it| it == **name)
    }

    /// `others` are the connections at the covered addresses that the drain does not cover.
    pub(super) fn find_gaps(
        &self,
        observation: &Observation,
        covered: &[&InstanceConnection],
        others: &[&InstanceConnection],
    ) -> Gaps {
        let names = HostNames::collect(covered.iter().chain(others).copied());
        let is_foreign = |it: &&InstanceConnection| {
            names
                .name_of(*it)
                .is_some_and(|name| Some(name) != self.name)
        };
        let is_related = |it: &&InstanceConnection| {
            self.covered_hosts().all(|host| it.host() != *host)
                && (self.sources.contains(&*it.host()) || it.source.as_ref() == Some(&self.host))
        };
        let related = observation.connections.iter().filter(is_related);

        let mut gaps = Gaps::default();
        for connection in others
            .iter()
            .copied()
            .chain(related)
            .filter(|it| !is_foreign(it))
        {
            if wait_kind(connection.kind).is_none() || connection.is_hidden {
                continue;
            }
            let is_possible = covered.iter().all(|it| may_share_process(it, connection));
            if !is_possible && connection.host() != self.host {
                continue;
            }

            let kind = connection.kind.as_str();
            let address = with_port(&connection.host(), connection.port);
            let text = format!("the {kind} {} at {address} is not drained", connection.name);
            // A drain only waits for transactions, so no new work arrives through them.
            if is_possible && connection.kind != ConnectionKind::Transactions {
                gaps.undrained.insert(text);
            } else {
                gaps.remarks.insert(text);
            }
        }

        let peers = covered.iter().filter_map(|it| it.peer.as_ref());
        for peer in peers.filter(|peer| self.covered_hosts().all(|host| host != *peer)) {
            gaps.remarks.insert(format!(
                "the instance connects from {peer}, so the drain does not see its transactions"
            ));
        }
        if self.silent_ms.is_some() && !self.is_held && self.process.is_none() {
            let remark = "the node has disconnected the process, so a restart before its return needs the drain to be undone";
            gaps.remarks.insert(remark.to_owned());
        }
        gaps
    }
}
