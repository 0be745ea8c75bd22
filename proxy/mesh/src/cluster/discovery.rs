//! Dynamic host discovery through periodic DNS resolution or a service registry.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use diwan_net::Address;
use diwan_rpc::client::{Discovery as _, Provider};
use diwan_rpc::registry::{RegistryClient, RegistryOptions, Servers};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::health::check_health;
use super::{Cluster, Found, Members};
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
        clusters: ArcSwap<HashMap<String, Arc<Cluster>>>,
        /// Lock held while a service is added. The reference is live while this configuration is
        /// current.
        adding: Mutex<Weak<()>>,
    },
}

/// A SOFARegistry-compatible registry, configured in `extends` with the type `registry`.
pub(crate) struct Registry {
    /// HTTP addresses from which the registry's server list is fetched.
    pub(crate) addresses: Vec<String>,
    /// Listen address for local applications that have no registry client of their own.
    pub(crate) applications: Option<SocketAddr>,
    client: OnceLock<Option<RegistryClient>>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addresses.join(","))
    }
}

impl Registry {
    pub(crate) fn new(addresses: Vec<String>, applications: Option<SocketAddr>) -> Self {
        Self {
            addresses,
            applications,
            client: OnceLock::new(),
        }
    }

    /// Returns the registry client. It starts on first use, so that validating a configuration
    /// opens no connection.
    pub(crate) fn client(&self) -> Option<&RegistryClient> {
        let client = self.client.get_or_init(|| {
            let options = RegistryOptions {
                app: Some("diwan-mesh".to_owned()),
                ..RegistryOptions::new(Servers::Ask(self.addresses.clone()))
            };
            match RegistryClient::start(options) {
                Ok(client) => Some(client),
                Err(error) => {
                    tracing::error!(%error, "failed to start the registry client; its services have no hosts");
                    None
                }
            }
        });
        client.as_ref()
    }
}

pub(super) struct Service {
    pub(super) registry: Arc<Registry>,
    pub(super) name: String,
    list: Mutex<Option<watch::Receiver<Arc<[Provider]>>>>,
    is_known: watch::Sender<bool>,
}

impl Service {
    pub(super) fn new(registry: Arc<Registry>, name: String) -> Self {
        Self {
            registry,
            name,
            list: Mutex::default(),
            is_known: watch::Sender::new(false),
        }
    }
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

fn found(providers: &[Provider]) -> Vec<Found> {
    let now = std::time::SystemTime::now();
    let hosts = providers.iter().filter_map(|provider| {
        // A provider with weight 0 must receive no calls.
        let weight = provider.weight_at(now);
        (weight > 0).then(|| Found {
            address: format!("{}:{}", provider.host, provider.addr.port()),
            addr: Some(provider.addr.into()),
            weight: weight.min(1000),
            metadata: provider.attributes.clone(),
            hostname: None,
            is_plain: false,
        })
    });
    hosts.collect()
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
        new.learn();
        tokio::task::spawn_local(new.clone().live(Weak::clone(&current)));
        all.insert(name.to_owned(), new.clone());
        clusters.store(Arc::new(all));
        Some(Cow::Owned(new))
    }

    fn service_cluster(&self, name: &str) -> Option<Arc<Self>> {
        let Source::Services { registry, .. } = &self.source else {
            return None;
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
            source: Source::Service(Service::new(registry.clone(), name.to_owned())),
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
        if let Source::Service(_) = &self.source {
            self.members.store(before.members.load_full());
        }
        let Source::Services { clusters, .. } = &self.source else {
            return;
        };
        let mut all = HashMap::new();
        for old in before.services() {
            let Source::Service(service) = &old.source else {
                continue;
            };
            if let Some(new) = self.service_cluster(&service.name) {
                new.members.store(old.members.load_full());
                all.insert(service.name.clone(), new);
            }
        }
        clusters.store(Arc::new(all));
    }

    /// Activates the cluster when its configuration becomes the `current` one.
    pub(crate) fn begin(&self, current: &Arc<()>) {
        if let Source::Services { adding, .. } = &self.source {
            *adding.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(current);
        }
        self.learn();
    }

    /// Subscribes to the service if necessary, and applies any provider list already received.
    fn learn(&self) {
        let Source::Service(service) = &self.source else {
            return;
        };
        let Some(client) = service.registry.client() else {
            return;
        };
        let mut list = service.list.lock().unwrap_or_else(PoisonError::into_inner);
        let list = list.get_or_insert_with(|| client.subscribe(&service.name));
        if list.has_changed().unwrap_or(false) {
            self.set_members(found(&list.borrow_and_update()));
            service.is_known.send_replace(true);
        }
    }

    /// Returns whether the host list is available, even if it is empty.
    pub(crate) fn is_known(&self) -> bool {
        match &self.source {
            Source::Service(service) => *service.is_known.borrow(),
            _ => true,
        }
    }

    /// Waits until the host list is available or the timeout expires.
    pub(crate) async fn known(&self, within: Duration) {
        if let Source::Service(service) = &self.source {
            let mut known = service.is_known.subscribe();
            let _ = timeout(within.min(FIRST_LIST), known.wait_for(|known| *known)).await;
        }
    }

    /// Keeps the hosts up to date and runs their health checks while the configuration is
    /// `current`.
    pub(crate) async fn live(self: Arc<Self>, current: Weak<()>) {
        let mut checked = HashSet::new();
        while current.strong_count() > 0 {
            let hosts = self.members().hosts.clone();
            checked.retain(|id| hosts.iter().any(|host| host.id == *id));
            for host in hosts {
                if self.health_check.is_none() {
                    host.set_healthy(true);
                } else if checked.insert(host.id) {
                    let checking = check_health(current.clone(), self.clone(), host);
                    tokio::task::spawn_local(checking);
                }
            }
            match &self.source {
                Source::File | Source::Services { .. } => return,
                Source::Names(names) => {
                    sleep(names.every).await;
                    let resolved = names.look_up().await;
                    let before = self.members.load_full();
                    let found = names.hosts(&resolved, &before);
                    let old = before.hosts.iter().map(|host| (&host.address, &host.addr));
                    if !old.eq(found.iter().map(|host| (&host.address, &host.addr))) {
                        tracing::info!(cluster = %self.name, "DNS addresses of the cluster changed");
                        self.set_members(found);
                    }
                }
                Source::Service(service) => {
                    let list = service
                        .list
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .clone();
                    let Some(mut list) = list else { return };
                    match timeout(STALE, list.changed()).await {
                        Ok(Ok(())) => self.learn(),
                        Ok(Err(_)) => return,
                        Err(_) => {}
                    }
                }
            }
        }
    }
}
