//! The derivation of each client's place from the rules and the registered instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use diwan_wire_admin::instances::{AppInstance, ConnectionKind, InstanceConnection};
use diwan_wire_admin::lanes::{LaneRecord, LaneState};
use ipnet::IpNet;

use crate::join::HostNames;
use crate::rules::{LANES_MAX, member_selectors};
use crate::selector::parse_network;
use crate::{
    Drain, DrainPhase, Identity, ROUTES_LANES_LABEL, Rules, Selector, Viewpoint, ZONE_LABEL,
    join_instances,
};

/// The effect of the rules on one client. The default is that of a client which no rule affects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The active lane of which the client is a member.
    pub lane: Option<Arc<str>>,
    /// The lane whose gray configurations the client receives. It may have been promoted.
    pub config_lane: Option<Arc<str>>,
    pub is_strict: bool,
    pub shares_queues: bool,
    /// Whether the client must receive no work: it is drained, aborted or in two lanes.
    pub is_hidden: bool,
    pub is_drained: bool,
    /// The client's zone, if zone affinity is on.
    pub zone: Option<Arc<str>>,
    /// The share of its weight that the client has during a warm-up, in percent.
    pub weight_percent: Option<u8>,
}

impl Placement {
    /// Returns whether the client receives the work that belongs to no lane.
    pub fn is_in_base(&self) -> bool {
        self.lane.is_none() && !self.is_hidden
    }

    /// Returns whether the client would receive the calls or jobs of `other`, if that were gone.
    pub fn can_replace(&self, other: &Self) -> bool {
        !self.is_hidden && (self.lane == other.lane || self.lane.is_none() && !other.is_strict)
    }
}

/// The lanes and the zone that a process has through any of its registrations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Membership {
    /// One bit for each index in [`Rules::lanes`].
    lanes: u64,
    zone: Option<Arc<str>>,
}

/// The processes that have registered at one address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Host {
    names: HostNames,
    by_name: BTreeMap<String, Membership>,
    /// The membership of the only process. It also applies to the connections without a label.
    sole: Option<Membership>,
}

/// The rules in a form in which each role can look up its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    rules: Arc<Rules>,
    revision: u64,
    /// The name and the selectors of each lane.
    lanes: Vec<(Arc<str>, Vec<Selector>)>,
    zone_networks: Vec<(IpNet, Arc<str>)>,
    /// The addresses at which some process is named, in a lane or in a zone.
    hosts: BTreeMap<String, Host>,
    /// The drains by address, each with the current weight of its warm-up.
    drains: BTreeMap<String, Vec<(Drain, Option<u8>)>>,
}

impl Routing {
    /// Derives the routing at `now_ms`. `revision` is the version of the stored `rules`.
    pub fn derive(
        rules: Arc<Rules>,
        revision: u64,
        registrations: Vec<InstanceConnection>,
        now_ms: u64,
    ) -> Self {
        let mut routing = Self {
            revision,
            ..Self::default()
        };

        for record in rules.lanes.iter().take(LANES_MAX) {
            let name = record.lane.name.as_str().into();
            routing.lanes.push((name, member_selectors(&record.lane)));
        }
        for (zone, texts) in &rules.zone_affinity.networks {
            let networks = texts
                .iter()
                .filter_map(|text| parse_network(text))
                .map(|network| (network, zone.as_str().into()));
            routing.zone_networks.extend(networks);
        }
        for drain in &rules.drains {
            for host in drain.covered_hosts() {
                let drains = routing.drains.entry(host.clone()).or_default();
                drains.push((drain.clone(), drain.weight_percent(now_ms)));
            }
        }
        routing.rules = rules;

        let instances = join_instances(registrations);
        for at_host in instances.chunk_by(|left, right| left.host == right.host) {
            routing.add_host(at_host);
        }
        routing
    }

    fn add_host(&mut self, instances: &[AppInstance]) {
        let connections = instances.iter().flat_map(|it| &it.connections);
        let mut host = Host {
            names: HostNames::collect(connections),
            ..Host::default()
        };

        for instance in instances.iter().filter(|it| it.ambiguity.is_none()) {
            let mut membership = Membership::default();
            for registration in &instance.connections {
                membership.lanes |= self.matching_lanes(registration);
                membership.zone = membership.zone.or_else(|| self.own_zone(registration));
            }

            if let Some(name) = &instance.name {
                host.by_name.insert(name.clone(), membership.clone());
            }
            if instances.len() == 1 && membership != Membership::default() {
                host.sole = Some(membership);
            }
        }

        if host != Host::default() {
            self.hosts.insert(instances[0].host.clone(), host);
        }
    }

    pub fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    /// Returns the version of the rules, which grows with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether every client has the default placement.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    fn matching_lanes(&self, client: &(impl Identity + ?Sized)) -> u64 {
        let mut lanes = 0;
        for (index, (_, selectors)) in self.lanes.iter().enumerate() {
            if selectors.iter().any(|selector| selector.matches(client)) {
                lanes |= 1 << index;
            }
        }
        lanes
    }

    fn own_zone(&self, client: &(impl Identity + ?Sized)) -> Option<Arc<str>> {
        if !self.rules.zone_affinity.is_enabled {
            return None;
        }
        if let Some(zone) = client.label(ZONE_LABEL).filter(|zone| !zone.is_empty()) {
            return Some(zone.into());
        }

        let address: IpAddr = client.host().parse().ok()?;
        let mut networks = self.zone_networks.iter();
        let (_, zone) = networks.find(|(network, _)| network.contains(&address))?;
        Some(zone.clone())
    }

    /// Returns the client's own membership, completed with that of its process.
    fn membership(&self, client: &(impl Identity + ?Sized)) -> Membership {
        let host = self.hosts.get(&*client.host());
        let of_process = host.and_then(|host| match host.names.name_of(client) {
            Some(name) => host.by_name.get(&name),
            None => host.sole.as_ref(),
        });

        Membership {
            lanes: self.matching_lanes(client) | of_process.map_or(0, |it| it.lanes),
            zone: self.own_zone(client).or_else(|| of_process?.zone.clone()),
        }
    }

    fn lanes_in(&self, set: u64) -> impl Iterator<Item = (&Arc<str>, &LaneRecord)> {
        let lanes = self.lanes.iter().zip(&self.rules.lanes).enumerate();
        lanes
            .filter(move |(index, _)| set & 1 << index != 0)
            .map(|(_, ((name, _), record))| (name, record))
    }

    /// Returns the lanes of which the client is a member, in whatever state they are.
    pub fn lanes_of(&self, client: &(impl Identity + ?Sized)) -> Vec<&LaneRecord> {
        let lanes = self.lanes_in(self.membership(client).lanes);
        lanes.map(|(_, record)| record).collect()
    }

    /// Returns whether a selector of `lane` matches the client itself, and not only its process.
    pub fn selects(&self, lane: &str, client: &(impl Identity + ?Sized)) -> bool {
        let mut lanes = self.lanes_in(self.matching_lanes(client));
        lanes.any(|(name, _)| **name == *lane)
    }

    pub fn place(&self, client: &(impl Identity + ?Sized)) -> Placement {
        let mut placement = Placement::default();
        if self.is_empty() {
            return placement;
        }

        let membership = self.membership(client);
        placement.zone = membership.zone;
        let (promoted, open): (Vec<_>, Vec<_>) = self
            .lanes_in(membership.lanes)
            .partition(|(_, record)| record.state == LaneState::Promoted);
        placement.config_lane = promoted.last().map(|(name, _)| Arc::clone(name));

        match open[..] {
            [] => {}
            [(name, record)] if record.state == LaneState::Active => {
                placement.lane = Some(name.clone());
                placement.config_lane = Some(name.clone());
                placement.is_strict = record.lane.is_strict;
                placement.shares_queues = record.lane.shares_queues;
            }
            _ => placement.is_hidden = true,
        }

        let host = client.host();
        let names = self.hosts.get(&*host).map(|host| &host.names.names);
        for (drain, weight_percent) in self.drains.get(&*host).into_iter().flatten() {
            if drain.covers(client, names) {
                placement.is_drained |= drain.phase != DrainPhase::WarmingUp;
                placement.weight_percent = *weight_percent;
            }
        }
        placement.is_hidden |= placement.is_drained;
        placement
    }

    pub fn viewpoint_of(&self, subscriber: &(impl Identity + ?Sized)) -> Viewpoint {
        let placement = self.place(subscriber);
        let share_percent_min = self.rules.zone_affinity.share_percent_min;
        let routes_lanes = !self.lanes.is_empty() && subscriber.label(ROUTES_LANES_LABEL).is_some();

        Viewpoint {
            lane: placement.lane.filter(|_| !routes_lanes),
            is_strict: placement.is_strict && !routes_lanes,
            routes_lanes,
            zone: placement.zone.map(|zone| (zone, share_percent_min)),
        }
    }

    /// Returns the viewpoint from which a job's executors are selected. `names` are the job's ID
    /// and name.
    pub fn viewpoint_of_job(&self, names: &[&str]) -> Viewpoint {
        let has_job = |record: &LaneRecord| {
            record.state == LaneState::Active
                && record.lane.jobs.iter().any(|job| names.contains(&&**job))
        };
        let lane = self.lanes_in(u64::MAX).find(|(_, record)| has_job(record));

        Viewpoint {
            lane: lane.map(|(name, _)| name.clone()),
            is_strict: lane.is_some_and(|(_, record)| record.lane.is_strict),
            ..Viewpoint::default()
        }
    }

    /// Returns the services and executor groups that have a member of `lane`, but no instance in
    /// the base.
    pub fn services_without_base(&self, lane: &str, instances: &[AppInstance]) -> BTreeSet<String> {
        let connections = instances.iter().flat_map(|it| &it.connections);
        let providers = connections.filter(|it| {
            it.is_available
                && !it.has_zero_weight
                && matches!(
                    it.kind,
                    ConnectionKind::Registration | ConnectionKind::Executor
                )
        });

        let mut in_lane = BTreeSet::new();
        let mut in_base = BTreeSet::new();
        for provider in providers {
            let service = (
                provider.kind,
                provider.labels.get("namespace"),
                &provider.name,
            );
            let placement = self.place(provider);
            if placement.is_in_base() {
                in_base.insert(service);
            } else if placement.lane.as_deref() == Some(lane) {
                in_lane.insert(service);
            }
        }

        let only_in_lane = in_lane.difference(&in_base);
        only_in_lane.map(|(_, _, name)| name.to_string()).collect()
    }

    /// Returns whether a drain at `host` waits until subscribers have acknowledged their lists.
    pub fn awaits_acknowledgements(&self, host: &str) -> bool {
        let mut drains = self.drains.get(host).into_iter().flatten();
        drains.any(|(drain, _)| drain.awaits_acknowledgements())
    }

    /// Returns the addresses at which a client's placement may differ from that in `previous`, or
    /// `None` if it may differ anywhere.
    pub fn changed_hosts(&self, previous: &Self) -> Option<BTreeSet<String>> {
        if self.rules.lanes != previous.rules.lanes
            || self.rules.zone_affinity != previous.rules.zone_affinity
        {
            return None;
        }

        let mut hosts = differing_keys(&self.hosts, &previous.hosts);
        hosts.append(&mut differing_keys(&self.drains, &previous.drains));
        Some(hosts)
    }
}

fn differing_keys<T: PartialEq>(
    left: &BTreeMap<String, T>,
    right: &BTreeMap<String, T>,
) -> BTreeSet<String> {
    let keys = left.keys().chain(right.keys());
    let differing = keys.filter(|key| left.get(*key) != right.get(*key));
    differing.cloned().collect()
}
