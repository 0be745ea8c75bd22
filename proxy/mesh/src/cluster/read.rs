//! Parsing of the cluster configuration.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use diwan_net::Address;

use super::discovery::{Names, Source, sorted};
use super::service::Service;
use super::subscription::ServiceName;
use super::{
    Breaker, Cluster, Clusters, Found, HealthCheck, HostOptions, Members, Metadata, Policy,
    Registry, SlowStart, Subsets,
};
use crate::config::{Report, Section, files, read_client_tls, read_metadata, read_tree};
use crate::metrics::ShardedMetrics;

/// Default connect timeout, as in `mosn/mosn:pkg/network/connection.go`.
const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);
/// Default DNS refresh interval, as in MOSN's `strict_dns_cluster.go`.
const DNS_REFRESH_DEFAULT: Duration = Duration::from_secs(5);
const WEIGHT_MAX: u32 = 128;

/// Parses all clusters. Hosts that are unchanged from `before` keep their connections, health and
/// counters.
pub(crate) fn read_clusters(
    report: &Report,
    section: &Section<'_>,
    before: Option<&Clusters>,
    registry: &Arc<Registry>,
    workers: usize,
) -> Clusters {
    let reader = Reader {
        before,
        registry,
        workers,
    };
    let mut clusters = Clusters::new();
    let mut add = |section: &Section<'_>| {
        if let Some(cluster) = reader.cluster(section)
            && let Some(earlier) = clusters.insert(cluster.name.clone(), Arc::new(cluster))
        {
            section.warn(
                "name",
                format!(
                    "duplicate cluster {:?} replaces the earlier definition",
                    earlier.name
                ),
            );
        }
    };
    section.sections("clusters").iter().for_each(&mut add);
    if let Some(folder) = section.text("clusters_configs") {
        match files(folder) {
            Ok(files) => {
                for file in files {
                    let tree = read_tree(report, &file);
                    let root = tree
                        .as_ref()
                        .and_then(|tree| Section::root(report, &file, tree));
                    root.iter().for_each(&mut add);
                }
            }
            Err(error) => section.error("clusters_configs", format!("{folder}: {error}")),
        }
    }
    clusters
}

struct Reader<'b> {
    before: Option<&'b Clusters>,
    registry: &'b Arc<Registry>,
    workers: usize,
}

impl Reader<'_> {
    fn cluster(&self, section: &Section<'_>) -> Option<Cluster> {
        let name = section.required("name")?.to_owned();
        section.not_needed(&[
            "max_request_per_conn",
            "conn_buffer_limit_bytes",
            "cluster_pool_enable",
        ]);
        let before = self.before.and_then(|before| before.get(&name));
        let tls = section.section("tls_context");
        let manner = HostOptions {
            tls: tls.and_then(|tls| read_client_tls(&tls)).map(Arc::new),
            workers: self.workers,
        };
        let (source, found) = self.source(section);
        let known = before.map(|before| before.members());
        let known = known.as_ref().map_or(&[][..], |known| &known.hosts);
        let hosts = found.into_iter().filter_map(|found| {
            let host = manner.host(found, known);
            host.map_err(|error| section.error("tls_context", error))
                .ok()
        });
        let hosts = hosts.collect();
        let subsets = section.section("lb_subset_config");
        let subsets = subsets.and_then(|subsets| Subsets::read(&subsets));
        let slow_start = section.section("slow_start").and_then(|slow| {
            slow.not_needed(&["mode"]);
            let positive = |key| slow.decimal(key).filter(|value| *value > 0.0);
            let (aggression, share_min) = (positive("aggression"), positive("min_weight_percent"));
            Some(SlowStart {
                duration: slow.duration("slow_start_duration")?,
                aggression: aggression.unwrap_or(1.0),
                share_min: share_min.unwrap_or(0.1),
            })
        });
        if let Some(keepalive) = section.section("keepalive") {
            keepalive.not_needed(&["interval", "timeout"]);
        }
        if let Some(config) = section.section("lbconfig") {
            config.not_needed(&["choice_count"]);
        }
        let selections = vec![Metadata::new()];
        let members = Members::new(hosts, subsets.as_ref(), &selections);
        let cluster = Cluster {
            members: ArcSwap::from_pointee(members),
            selections: Mutex::new(selections),
            subsets,
            manner,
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
            breaker: Breaker::read(section),
            outlier_window_end: 0.into(),
            sheet: before.map_or_else(
                || ShardedMetrics::new(self.workers),
                |before| before.sheet.clone(),
            ),
            name,
        };
        if let Some(before) = before {
            cluster.renew(before);
        }
        Some(cluster)
    }

    /// Returns the source of a cluster's hosts and the hosts known so far.
    fn source(&self, section: &Section<'_>) -> (Source, Vec<Found>) {
        let kind = section.text("type").unwrap_or("SIMPLE");
        if kind == "REGISTRY" {
            section.not_needed(&["hosts"]);
            let registry = self.registry.clone();
            let source = match ServiceName::read(section, &registry) {
                Some(pattern) if pattern.name.is_empty() => Source::Services {
                    registry,
                    pattern,
                    clusters: ArcSwap::default(),
                    adding: Mutex::default(),
                },
                Some(name) => Source::Service(Service::new(registry, name)),
                None => Source::File,
            };
            return (source, Vec::new());
        }
        if !matches!(kind, "SIMPLE" | "STATIC" | "DYNAMIC" | "STRICT_DNS" | "EDS") {
            let text = format!("{kind} has no effect: requests are sent to the configured hosts");
            section.warn("type", text);
        }
        let mut names = Names {
            hosts: Vec::new(),
            takes_all: kind == "STRICT_DNS",
            every: section
                .duration("dns_refresh_rate")
                .unwrap_or(DNS_REFRESH_DEFAULT)
                .max(Duration::from_millis(100)),
        };
        let mut resolved = BTreeMap::new();
        for host in section.sections("hosts") {
            let Some(address) = host.required("address") else {
                continue;
            };
            // The port defaults to 80, as in
            // `mosn/mosn:pkg/upstream/cluster/strict_dns_cluster.go`.
            let with_port = if names.takes_all && !address.contains(':') {
                format!("{address}:80")
            } else {
                address.to_owned()
            };
            let address = with_port.as_str();
            let path = address.strip_prefix("unix:").unwrap_or(address);
            let addr = if path.starts_with('/') || path != address {
                Some(Address::Unix(path.into()))
            } else {
                address.parse().ok().map(Address::Tcp)
            };
            if addr.is_none() {
                match resolve(address) {
                    Ok(found) => drop(resolved.insert(address.to_owned(), found)),
                    Err(error) => {
                        host.warn(
                            "address",
                            format!(
                                "cannot resolve {address}, so it receives no requests: {error}"
                            ),
                        );
                    }
                }
            }
            names.hosts.push(Found {
                address: address.to_owned(),
                addr,
                weight: host.number("weight").unwrap_or(1).clamp(1, WEIGHT_MAX),
                metadata: read_metadata(&host, "metadata"),
                hostname: host.text("hostname").map(str::to_owned),
                is_plain: host.flag("tls_disable"),
            });
        }
        let found = names.hosts(&resolved, &Members::default());
        if names.hosts.iter().all(|host| host.addr.is_some()) {
            (Source::File, found)
        } else {
            (Source::Names(names), found)
        }
    }
}

fn read_policy(section: &Section<'_>) -> Policy {
    match section.text("lb_type").unwrap_or("LB_ROUNDROBIN") {
        "LB_RANDOM" => Policy::Random,
        "LB_ROUNDROBIN" | "LB_WEIGHTED_ROUNDROBIN" | "LB_REQUEST_ROUNDROBIN" => Policy::RoundRobin,
        // A worker has one connection per host, so the two policies are treated alike.
        "LB_LEAST_REQUEST" | "LB_LEAST_CONNECTION" => Policy::LeastRequest,
        "LB_PEAK_EWMA" => Policy::PeakEwma,
        "LB_MAGLEV" => Policy::Hash,
        other => {
            section.warn(
                "lb_type",
                format!("{other} has no effect: using round robin"),
            );
            Policy::RoundRobin
        }
    }
}

fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let found = match address.to_socket_addrs() {
        Ok(found) => sorted(found.collect()),
        Err(error) => return Err(error.to_string()),
    };
    if found.is_empty() {
        return Err("the name does not resolve to any address".into());
    }
    Ok(found)
}
