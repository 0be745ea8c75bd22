//! Dynamic host discovery through periodic DNS resolution or a service registry.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use diwan_net::Address;
use tokio::time::{sleep, timeout};

use super::health::check_health;
use super::service::Service;
use super::subscription::{ListedHost, ServiceName};
use super::{Cluster, Found, Members, Registry};
use crate::metrics::ShardedMetrics;

/// Maximum number of registry subscriptions per cluster. The limit is needed because callers choose
/// the service names.
const SERVICES_MAX: usize = 10_000;
/// Maximum time that a call waits for the first provider list of its service.
const FIRST_LIST: Duration = Duration::from_secs(5);
/// Interval at which a discovery task checks whether its configuration has been replaced.
const STALE: Duration = Duration::from_secs(10);

/// The source of a cluster's host addresses.
pub(super) enum Source {
    File,
    Names(Names),
    /// The providers of one service in a registry.
    Service(Service),
    /// The providers of whichever service a call names, with one derived cluster per service.
    Services {
        registry: Arc<Registry>,
        /// The layout, namespace and group of the services.
        pattern: ServiceName,
        clusters: ArcSwap<HashMap<String, Arc<Cluster>>>,
        /// Lock held while a service is added. The reference is live while this configuration is
        /// current.
        adding: Mutex<Weak<()>>,
    },
}

/// Configured hosts, some of which have a DNS name instead of an address.
pub(super) struct Names {
    pub(super) hosts: Vec<Found>,
    /// Whether to use all addresses of a name instead of only one.
    pub(super) takes_all: bool,
    pub(super) every: Duration,
}

impl Names {
    /// Returns the hosts with their current addresses. A name that fails to resolve keeps its
    /// previous addresses.
    pub(super) fn hosts(
        &self,
        resolved: &BTreeMap<String, Vec<SocketAddr>>,
        before: &Members,
    ) -> Vec<Found> {
        let mut hosts = Vec::new();
        for one in &self.hosts {
            if one.addr.is_some() {
                hosts.push(one.clone());
                continue;
            }
            let old = before.hosts.iter().filter(|old| old.address == one.address);
            let old: Vec<_> = old.filter_map(|old| old.addr.clone()).collect();
            let mut new: Vec<Address> = match resolved.get(&one.address) {
                Some(found) if !found.is_empty() => {
                    found.iter().copied().map(Address::from).collect()
                }
                _ => old.clone(),
            };
            if !self.takes_all {
                // DNS servers rotate their results, so keep the current address while it is still
                // listed.
                if let Some(kept) = new.iter().position(|addr| old.contains(addr)) {
                    new.swap(0, kept);
                }
                new.truncate(1);
            }
            let with = |addr| Found {
                addr,
                ..one.clone()
            };
            if new.is_empty() {
                hosts.push(with(None))
            } else {
                hosts.extend(new.into_iter().map(Some).map(with))
            }
        }
        hosts
    }

    async fn look_up(&self) -> BTreeMap<String, Vec<SocketAddr>> {
        let mut resolved = BTreeMap::new();
        for one in self.hosts.iter().filter(|one| one.addr.is_none()) {
            if let Ok(found) = tokio::net::lookup_host(&one.address).await {
                resolved.insert(one.address.clone(), sorted(found.collect()));
            }
        }
        resolved
    }
}

/// Sorts and deduplicates addresses, with IPv4 first.
pub(super) fn sorted(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    addresses.sort_by_key(|addr| (addr.is_ipv6(), *addr));
    addresses.dedup();
    addresses
}

impl Cluster {
    /// Returns this cluster, or the derived cluster of the named service. Returns `None` if the
    /// service limit is reached.
    pub(crate) fn for_service<'c>(
        self: &'c Arc<Self>,
        name: &str,
    ) -> Option<std::borrow::Cow<'c, Arc<Self>>> {
        use std::borrow::Cow;
        let Source::Services {
            clusters, adding, ..
        } = &self.source
        else {
            return Some(Cow::Borrowed(self));
        };
        if let Some(known) = clusters.load().get(name) {
            return Some(Cow::Owned(known.clone()));
        }
        let current = adding.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = HashMap::clone(&clusters.load());
        if let Some(known) = all.get(name) {
            return Some(Cow::Owned(known.clone()));
        }
        if all.len() >= SERVICES_MAX {
            return None;
        }
        let new = self.service_cluster(name)?;
        tokio::task::spawn_local(new.clone().live(Weak::clone(&current)));
        all.insert(name.to_owned(), new.clone());
        clusters.store(Arc::new(all));
        Some(Cow::Owned(new))
    }

    fn service_cluster(&self, name: &str) -> Option<Arc<Self>> {
        let Source::Services {
            registry, pattern, ..
        } = &self.source
        else {
            return None;
        };
        let service = ServiceName {
            name: name.to_owned(),
            ..pattern.clone()
        };

        Some(Arc::new(Self {
            name: format!("{}/{name}", self.name),
            members: ArcSwap::default(),
            selections: Mutex::new(
                self.selections
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .clone(),
            ),
            subsets: self.subsets.clone(),
            manner: self.manner.clone(),
            source: Source::Service(Service::new(registry.clone(), service)),
            policy: self.policy,
            slow_start: self.slow_start,
            connect_timeout: self.connect_timeout,
            health_check: self.health_check.clone(),
            breaker: self.breaker.with_same_limits(),
            outlier_window_end: 0.into(),
            sheet: ShardedMetrics::new(self.manner.workers),
        }))
    }

    /// Returns the derived clusters of the services called so far.
    pub(crate) fn services(&self) -> Vec<Arc<Self>> {
        match &self.source {
            Source::Services { clusters, .. } => clusters.load().values().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// Carries over the hosts that were discovered from the registry before a reload.
    pub(super) fn renew(&self, before: &Self) {
        if let (Source::Service(service), Source::Service(old)) = (&self.source, &before.source)
            && service.name == old.name
            && let Some(list) = old.listed.borrow().clone()
        {
            // The previous configuration stays in effect if this one is invalid, so no host leaves yet.
            let known = before.members.load_full();
            let hosts = self
                .usable_hosts(service, &list)
                .into_iter()
                .flat_map(|found| self.manner.host(found, &known.hosts));
            let selections = self
                .selections
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            self.members.store(Arc::new(Members::new(
                hosts.collect(),
                self.subsets.as_ref(),
                &selections,
            )));
            service.listed.send_replace(Some(list));
        }

        let Source::Services { clusters, .. } = &self.source else {
            return;
        };
        let mut all = HashMap::new();
        for old in before.services() {
            let Source::Service(service) = &old.source else {
                continue;
            };
            if let Some(new) = self.service_cluster(&service.name.name) {
                new.renew(&old);
                all.insert(service.name.name.clone(), new);
            }
        }
        clusters.store(Arc::new(all));
    }

    /// Activates the cluster when its configuration becomes the `current` one.
    pub(crate) fn begin(&self, current: &Arc<()>) {
        if let Source::Services { adding, .. } = &self.source {
            *adding.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(current);
        }
    }

    fn usable_hosts(&self, service: &Service, list: &[ListedHost]) -> Vec<Found> {
        service.usable_hosts(list, |label| {
            self.subsets
                .as_ref()
                .is_some_and(|subsets| subsets.selects_by(label))
        })
    }

    /// Returns whether the host list is available, even if it is empty.
    pub(crate) fn is_known(&self) -> bool {
        match &self.source {
            Source::Service(service) => service.listed.borrow().is_some(),
            _ => true,
        }
    }

    /// Returns whether every request to this cluster would fail for lack of a healthy host.
    pub(crate) fn lacks_hosts(&self) -> bool {
        !matches!(self.source, Source::Services { .. })
            && !self.members().hosts.iter().any(|host| host.is_healthy())
    }

    /// Waits until the host list is available or the timeout expires.
    pub(crate) async fn known(&self, within: Duration) {
        if let Source::Service(service) = &self.source {
            let mut known = service.listed.subscribe();
            let _ = timeout(within.min(FIRST_LIST), known.wait_for(Option::is_some)).await;
        }
    }

    /// Keeps the hosts up to date and runs their health checks while the configuration is
    /// `current`.
    pub(crate) async fn live(self: Arc<Self>, current: Weak<()>) {
        let mut checked = HashSet::new();
        self.start_health_checks(&current, &mut checked);

        let mut apply = |found| {
            self.set_members(found);
            self.start_health_checks(&current, &mut checked);
        };
        let follow = async {
            match &self.source {
                Source::File | Source::Services { .. } => {}
                Source::Names(names) => self.follow_names(names, apply).await,
                Source::Service(service) => {
                    service
                        .follow(|list| apply(self.usable_hosts(service, list)))
                        .await
                }
            }
        };
        let replaced = async {
            while current.strong_count() > 0 {
                sleep(STALE).await;
            }
        };

        tokio::select! {
            () = follow => {}
            () = replaced => {}
        }
    }

    async fn follow_names(&self, names: &Names, mut apply: impl FnMut(Vec<Found>)) {
        loop {
            sleep(names.every).await;
            let resolved = names.look_up().await;
            let before = self.members.load_full();
            let found = names.hosts(&resolved, &before);

            let old = before.hosts.iter().map(|host| (&host.address, &host.addr));
            if !old.eq(found.iter().map(|host| (&host.address, &host.addr))) {
                tracing::info!(cluster = %self.name, "DNS addresses of the cluster changed");
                apply(found);
            }
        }
    }

    /// Starts the checks of the hosts whose IDs are not yet in `checked`.
    fn start_health_checks(self: &Arc<Self>, current: &Weak<()>, checked: &mut HashSet<usize>) {
        let hosts = self.members().hosts.clone();
        checked.retain(|id| hosts.iter().any(|host| host.id == *id));

        for host in hosts {
            if self.health_check.is_none() {
                host.set_healthy(true);
            } else if checked.insert(host.id) {
                tokio::task::spawn_local(check_health(current.clone(), self.clone(), host));
            }
        }
    }
}
