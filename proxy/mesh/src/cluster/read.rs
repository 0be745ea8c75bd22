//! Parsing of the cluster configuration.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use diwan_core_net::Address;
use parking_lot::Mutex;

use super::discovery::{DnsHosts, HostSource, sort_addresses};
use super::service::Service;
use super::subscription::ServiceName;
use super::{
    BalancePolicy, CircuitBreaker, Cluster, ClusterMeters, Clusters, DiscoveredHost, HealthCheck,
    HostOptions, Members, Metadata, PoolPolicy, Registry, SlowStart, SubsetConfig,
};
use crate::config::{LoadContext, Section, read_client_tls, read_metadata, read_tree};

/// Default connect timeout, as in `mosn/mosn:pkg/network/connection.go`.
const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);
/// Default DNS refresh interval, as in MOSN's `strict_dns_cluster.go`.
const DNS_REFRESH_DEFAULT: Duration = Duration::from_secs(5);
const WEIGHT_MAX: u32 = 128;

fn read_slow_start(config: &Section<'_>) -> Option<SlowStart> {
    config.accept_unused(&["mode"]);
    let positive = |key| config.decimal(key).filter(|value| *value > 0.0);
    let aggression = positive("aggression");
    let share_min = positive("min_weight_percent");
    Some(SlowStart {
        duration: config.duration("slow_start_duration")?,
        aggression: aggression.unwrap_or(1.0),
        share_min: share_min.unwrap_or(0.1),
    })
}

/// Parses an entry of `hosts`. If its address is a DNS name, returns a host without an `addr`, and
/// resolves the name into `resolved` unless `previous` has it.
fn read_host(
    host: &Section<'_>,
    is_strict_dns: bool,
    previous: &Members,
    resolved: &mut BTreeMap<String, Vec<SocketAddr>>,
) -> Option<DiscoveredHost> {
    let address = host.required_text("address")?;
    // The port defaults to 80, as in `mosn/mosn:pkg/upstream/cluster/strict_dns_cluster.go`.
    let with_port = if is_strict_dns && !address.contains(':') {
        format!("{address}:80")
    } else {
        address.to_owned()
    };
    let address = with_port.as_str();

    // A Unix socket is an absolute path, or any path with the prefix `unix:`.
    let path = address.strip_prefix("unix:").unwrap_or(address);
    let addr = if path.starts_with('/') || path != address {
        Some(Address::Unix(path.into()))
    } else {
        address.parse().ok().map(Address::Tcp)
    };

    if addr.is_none() && !previous.hosts.iter().any(|old| old.address == address) {
        match resolve_address(address) {
            Ok(discovered) => drop(resolved.insert(address.to_owned(), discovered)),
            Err(error) => {
                // The standard library keeps only the message of `EAI_AGAIN`, from glibc or musl.
                let message = error.to_string();
                if message.contains("Temporary failure") || message.contains("Try again") {
                    host.context.has_dns_outage.set(true);
                }
                host.warn(
                    "address",
                    format!("cannot resolve {address}, so it receives no requests: {error}"),
                );
            }
        }
    }

    Some(DiscoveredHost {
        address: address.to_owned(),
        addr,
        weight: host.number("weight").unwrap_or(1).clamp(1, WEIGHT_MAX),
        metadata: read_metadata(host, "metadata"),
        hostname: host.text("hostname").map(str::to_owned),
        is_plain: host.flag("tls_disable"),
    })
}

/// Parses all clusters. Hosts that are unchanged from `previous` keep their connections, health and
/// counters.
pub(crate) fn read_clusters(
    context: &LoadContext,
    section: &Section<'_>,
    previous: Option<&Clusters>,
    registry: &Arc<Registry>,
    workers: usize,
) -> Clusters {
    let reader = ClusterReader {
        previous,
        registry,
        workers,
    };

    let mut clusters = Clusters::new();
    let mut add_cluster = |section: &Section<'_>| {
        if let Some(cluster) = reader.read_cluster(section)
            && let Some(replaced) = clusters.insert(cluster.name.clone(), Arc::new(cluster))
        {
            section.warn(
                "name",
                format!(
                    "duplicate cluster {:?} replaces the earlier definition",
                    replaced.name
                ),
            );
        }
    };

    section
        .sections("clusters")
        .iter()
        .for_each(&mut add_cluster);
    // Each file in this directory defines one more cluster.
    if let Some(directory) = section.text("clusters_configs") {
        match context.sources.list_config_files(directory) {
            Ok(paths) => {
                for file in paths {
                    let tree = read_tree(context, &file);
                    let root = tree
                        .as_ref()
                        .and_then(|tree| Section::root(context, &file, tree));
                    root.iter().for_each(&mut add_cluster);
                }
            }
            Err(error) => section.error("clusters_configs", format!("{directory}: {error}")),
        }
    }

    clusters
}

struct ClusterReader<'b> {
    previous: Option<&'b Clusters>,
    registry: &'b Arc<Registry>,
    workers: usize,
}

impl ClusterReader<'_> {
    /// Parses one cluster. If the previous configuration has a cluster of the same name, the new
    /// one continues its metrics and reuses its unchanged hosts.
    fn read_cluster(&self, section: &Section<'_>) -> Option<Cluster> {
        let name = section.required_text("name")?.to_owned();
        section.accept_unused(&[
            "max_request_per_conn",
            "conn_buffer_limit_bytes",
            "cluster_pool_enable",
        ]);

        let previous = self.previous.and_then(|previous| previous.get(&name));
        let tls = section.section("tls_context");
        let host_options = HostOptions {
            tls: tls.and_then(|tls| read_client_tls(&tls)).map(Arc::new),
            workers: self.workers,
        };

        let previous_members = previous
            .map(|previous| previous.members.load_full())
            .unwrap_or_default();
        let (source, discovered) = self.read_host_source(section, &previous_members);

        let subsets = section
            .section("lb_subset_config")
            .and_then(|subsets| SubsetConfig::read(&subsets));
        let slow_start = section
            .section("slow_start")
            .and_then(|config| read_slow_start(&config));

        if let Some(keepalive) = section.section("keepalive") {
            keepalive.accept_unused(&["interval", "timeout"]);
        }
        if let Some(config) = section.section("lbconfig") {
            config.accept_unused(&["choice_count"]);
        }

        let cluster = Cluster {
            members: ArcSwap::default(),
            // The only group of hosts so far is the one without labels. Routes add theirs later.
            selections: Mutex::new(vec![Metadata::new()]),
            subsets,
            host_options,
            source,
            policy: read_policy(section),
            slow_start,
            connect_timeout: section
                .duration("connect_timeout")
                .unwrap_or(CONNECT_TIMEOUT_DEFAULT),
            health_check: section
                .section("health_check")
                .and_then(|check| HealthCheck::read(&check))
                .map(Arc::new),
            breaker: CircuitBreaker::read(section),
            pool_policy: PoolPolicy::read(section),
            state: previous.map(|old| old.state.clone()).unwrap_or_default(),
            meters: previous.map_or_else(
                || ClusterMeters::new(self.workers),
                |old| old.meters.clone(),
            ),
            name,
        };

        let hosts = discovered.into_iter().filter_map(|discovered| {
            let host = cluster.build_host(discovered, &previous_members.hosts);
            host.map_err(|error| section.error("tls_context", error.to_string()))
                .ok()
        });
        cluster.set_first_hosts(hosts.collect());
        if let Some(previous) = previous {
            cluster.inherit_hosts(previous);
        }
        Some(cluster)
    }

    /// Returns the source of a cluster's hosts and the hosts known so far.
    fn read_host_source(
        &self,
        section: &Section<'_>,
        previous: &Members,
    ) -> (HostSource, Vec<DiscoveredHost>) {
        let kind = section.text("type").unwrap_or("SIMPLE");
        if kind == "REGISTRY" {
            section.accept_unused(&["hosts"]);
            let registry = self.registry.clone();
            let source = match ServiceName::read(section, &registry) {
                // Without a service name, each call selects the service that it names.
                Some(pattern) if pattern.name.is_empty() => HostSource::Services {
                    registry,
                    pattern,
                    clusters: ArcSwap::default(),
                    adding: Mutex::default(),
                },
                Some(name) => HostSource::Service(Service::new(registry, name)),
                None => HostSource::File,
            };
            return (source, Vec::new());
        }

        if !matches!(kind, "SIMPLE" | "STATIC" | "DYNAMIC" | "STRICT_DNS" | "EDS") {
            let text = format!("{kind} has no effect: requests are sent to the configured hosts");
            section.warn("type", text);
        }

        let mut dns_hosts = DnsHosts {
            hosts: Vec::new(),
            uses_all_addresses: kind == "STRICT_DNS",
            refresh_interval: section
                .duration("dns_refresh_rate")
                .unwrap_or(DNS_REFRESH_DEFAULT)
                .max(Duration::from_millis(100)),
        };

        let mut resolved = BTreeMap::new();
        for host in section.sections("hosts") {
            dns_hosts.hosts.extend(read_host(
                &host,
                dns_hosts.uses_all_addresses,
                previous,
                &mut resolved,
            ));
        }

        let discovered = dns_hosts.resolved_hosts(&resolved, previous);
        // Only a cluster with DNS names needs to be refreshed.
        if dns_hosts.hosts.iter().all(|host| host.addr.is_some()) {
            (HostSource::File, discovered)
        } else {
            (HostSource::Names(dns_hosts), discovered)
        }
    }
}

fn read_policy(section: &Section<'_>) -> BalancePolicy {
    match section.text("lb_type").unwrap_or("LB_ROUNDROBIN") {
        "LB_RANDOM" => BalancePolicy::Random,
        "LB_ROUNDROBIN" | "LB_WEIGHTED_ROUNDROBIN" | "LB_REQUEST_ROUNDROBIN" => {
            BalancePolicy::RoundRobin
        }
        // A worker has one connection per host, so the two policies are treated alike.
        "LB_LEAST_REQUEST" | "LB_LEAST_CONNECTION" => BalancePolicy::LeastRequest,
        "LB_PEAK_EWMA" => BalancePolicy::PeakEwma,
        "LB_MAGLEV" => BalancePolicy::Hash,
        other => {
            section.warn(
                "lb_type",
                format!("{other} has no effect: using round robin"),
            );
            BalancePolicy::RoundRobin
        }
    }
}

/// The reason why a host's DNS name has no address.
#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error(transparent)]
    Lookup(#[from] std::io::Error),
    #[error("the name does not resolve to any address")]
    NoAddress,
}

fn resolve_address(address: &str) -> Result<Vec<SocketAddr>, ResolveError> {
    let addresses = sort_addresses(address.to_socket_addrs()?.collect());
    if addresses.is_empty() {
        return Err(ResolveError::NoAddress);
    }
    Ok(addresses)
}
