use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_core_cold::ColdCollect as _;
use diwan_core_net::Address;

use super::balance::HostGroup;
use super::{BalanceInput, Cluster, Host, Metadata};
use crate::config::{ClientContext, HostTlsError, Section};
use crate::lanes::LaneMark;
use crate::route::split_port;

/// A snapshot of a cluster's hosts.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) hosts: Vec<Arc<Host>>,
    /// The labels of each group.
    pub(super) selections: Vec<Metadata>,
    base: LaneHosts,
    lanes: BTreeMap<String, LaneHosts>,
}

/// The hosts of one lane, or of the base.
#[derive(Debug, Default)]
struct LaneHosts {
    /// The eligible hosts for each label selection of the cluster.
    groups: Vec<HostGroup>,
    /// The hosts for a request whose subset has no healthy host.
    fallback: HostGroup,
}

/// A host as described by the configuration, DNS or a registry.
#[derive(Clone, Debug, Default)]
pub(super) struct DiscoveredHost {
    pub(super) address: String,
    /// Resolved address, or `None` if the name does not resolve.
    pub(super) addr: Option<Address>,
    pub(super) weight: u32,
    pub(super) metadata: Metadata,
    pub(super) hostname: Option<String>,
    /// Whether TLS is disabled for this host (`tls_disable`).
    pub(super) is_plain: bool,
}

/// Connection settings that apply to all hosts of a cluster.
#[derive(Clone)]
pub(super) struct HostOptions {
    pub(super) tls: Option<Arc<ClientContext>>,
    pub(super) workers: usize,
}

impl Cluster {
    /// Creates a host, which continues the state of the same address in `before`.
    pub(super) fn build_host(
        &self,
        discovered: DiscoveredHost,
        before: &[Arc<Host>],
    ) -> Result<Arc<Host>, HostTlsError> {
        let address_name = split_port(&discovered.address).0.trim_matches(['[', ']']);
        let name = discovered.hostname.as_deref().unwrap_or(address_name);
        let context = self
            .host_options
            .tls
            .as_ref()
            .filter(|_| !discovered.is_plain);
        let tls = context.map(|context| context.for_host(name)).transpose()?;
        Ok(Arc::new(Host::new(discovered, tls, before, &self.meters)))
    }

    /// Sets the hosts of a cluster that is not yet in use. The previous configuration stays in
    /// effect if the new one is invalid, so no host is marked as removed.
    pub(super) fn set_first_hosts(&self, hosts: Vec<Arc<Host>>) {
        let members = Members::new(hosts, self.subsets.as_ref(), &self.selections.lock());
        self.members.store(Arc::new(members));
    }
}

/// Subset load balancing settings (`lb_subset_config`).
#[derive(Clone, Debug, Default)]
pub(super) struct SubsetConfig {
    /// Sets of label keys by which a route may select hosts, each sorted.
    selectors: Vec<Vec<String>>,
    /// Policy for routes whose subset is empty.
    fallback: SubsetFallback,
}

#[derive(Clone, Debug, Default)]
enum SubsetFallback {
    #[default]
    None,
    Any,
    Labels(Metadata),
}

impl SubsetConfig {
    pub(super) fn read(section: &Section<'_>) -> Option<Self> {
        let selectors = section
            .text_lists("subset_selectors")
            .into_iter()
            .map(|keys| {
                let keys: BTreeSet<_> = keys.into_iter().map(str::to_owned).collect();
                keys.into_iter().collect::<Vec<_>>()
            });
        let selectors: Vec<_> = selectors.collect();

        let default = section
            .section("default_subset")
            .map(|default| default.pairs())
            .unwrap_or_default()
            .into_iter();
        let fallback = match section.number("fall_back_policy").unwrap_or(0) {
            0 => SubsetFallback::None,
            1 => SubsetFallback::Any,
            _ => SubsetFallback::Labels(
                default
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .cold_collect(),
            ),
        };

        (!selectors.is_empty()).then_some(Self {
            selectors,
            fallback,
        })
    }

    /// Returns the indexes of the hosts in a subset. A request without labels may use all hosts
    /// (`mosn/mosn:pkg/upstream/cluster/subset_loadbalancer.go`).
    pub(super) fn select(&self, wanted: &Metadata, hosts: &[Arc<Host>]) -> Vec<usize> {
        let is_subset = self
            .selectors
            .iter()
            .any(|keys| keys.iter().eq(wanted.keys()));
        if is_subset || wanted.is_empty() {
            hosts_with(wanted, hosts)
        } else {
            Vec::new()
        }
    }

    pub(super) fn selects_by(&self, label: &str) -> bool {
        self.selectors.iter().flatten().any(|key| key == label)
    }

    fn select_fallback(&self, hosts: &[Arc<Host>]) -> Vec<usize> {
        match &self.fallback {
            SubsetFallback::None => Vec::new(),
            SubsetFallback::Any => (0..hosts.len()).collect(),
            SubsetFallback::Labels(labels) => hosts_with(labels, hosts),
        }
    }
}

fn hosts_with(labels: &Metadata, hosts: &[Arc<Host>]) -> Vec<usize> {
    let has_labels = |host: &Host| {
        labels
            .iter()
            .all(|(key, value)| host.metadata.get(key) == Some(value))
    };
    (0..hosts.len())
        .filter(|&index| has_labels(&hosts[index]))
        .collect()
}

impl LaneHosts {
    fn new(
        lane: Option<&str>,
        hosts: &[Arc<Host>],
        subsets: Option<&SubsetConfig>,
        selections: &[Metadata],
    ) -> Self {
        // Every group is built here, so no balancer or fallback can leave its lane.
        let group_in_lane = |mut members: Vec<usize>| {
            members.retain(|&index| hosts[index].lane() == lane);
            HostGroup::new(members, hosts)
        };

        let groups = selections.iter().map(|wanted| match subsets {
            Some(subsets) => subsets.select(wanted, hosts),
            None => (0..hosts.len()).collect(),
        });
        let fallback = subsets.map(|subsets| subsets.select_fallback(hosts));

        Self {
            groups: groups.map(group_in_lane).collect(),
            fallback: group_in_lane(fallback.unwrap_or_default()),
        }
    }

    /// Returns a group, or the fallback if the group has no healthy host or does not exist.
    fn usable_group(&self, index: usize, hosts: &[Arc<Host>]) -> &HostGroup {
        let is_usable = |group: &&HostGroup| {
            self.fallback.hosts().is_empty()
                || group.hosts().iter().any(|&host| hosts[host].is_healthy())
        };
        self.groups
            .get(index)
            .filter(is_usable)
            .unwrap_or(&self.fallback)
    }
}

impl Members {
    pub(super) fn new(
        hosts: Vec<Arc<Host>>,
        subsets: Option<&SubsetConfig>,
        selections: &[Metadata],
    ) -> Self {
        let hosts_of = |lane| LaneHosts::new(lane, &hosts, subsets, selections);
        let names = BTreeSet::from_iter(hosts.iter().filter_map(|host| host.lane()));
        let lanes = names
            .into_iter()
            .map(|name| (name.to_owned(), hosts_of(Some(name))));

        Self {
            lanes: lanes.collect(),
            base: hosts_of(None),
            selections: selections.to_vec(),
            hosts,
        }
    }

    /// Returns the hosts of the request's lane, and those of the base if it may use them.
    fn allowed_hosts(&self, mark: Option<&LaneMark>) -> [Option<&LaneHosts>; 2] {
        let lane = mark.and_then(|mark| self.lanes.get(&*mark.name));
        let may_use_base = mark.is_none_or(|mark| !mark.is_strict);
        [lane, may_use_base.then_some(&self.base)]
    }

    pub(crate) fn has_healthy_member(&self, mark: &LaneMark) -> bool {
        let mut hosts = self.hosts.iter();
        hosts.any(|host| host.lane() == Some(&mark.name) && host.is_healthy())
    }

    /// Selects a host of a [group](Cluster::group) for the next request.
    pub(crate) fn choose(
        &self,
        cluster: &Cluster,
        group: usize,
        choice: &BalanceInput<'_>,
    ) -> Option<&Arc<Host>> {
        let choose_among = |candidates: Option<&LaneHosts>| {
            let group = candidates?.usable_group(group, &self.hosts);
            Some(&self.hosts[group.choose(cluster, &self.hosts, choice)?])
        };

        // A member that is avoided or ejected is used only if the base has no host either.
        let [lane, base] = self.allowed_hosts(choice.lane);
        match choose_among(lane) {
            Some(member) if member.is_ready(choice.tick) => Some(member),
            member => choose_among(base).or(member),
        }
    }

    /// Returns the hosts of a group that a request with this mark may use.
    pub(crate) fn hosts_in_group(
        &self,
        group: usize,
        mark: Option<&LaneMark>,
    ) -> impl Iterator<Item = &Arc<Host>> {
        let allowed = self.allowed_hosts(mark).into_iter().flatten();
        let members = allowed.flat_map(move |it| it.usable_group(group, &self.hosts).hosts());
        members.map(|&index| &self.hosts[index])
    }
}
