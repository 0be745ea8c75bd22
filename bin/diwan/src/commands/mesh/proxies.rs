//! `diwan mesh proxies`: the status of the managed proxies.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::Args;
use diwan_core_terminal::columns;
use diwan_wire_admin::config::ReleaseList;
use diwan_wire_admin::proxies::{CONFIG_GROUP, ProxyQuery, ProxyStatus, ProxyStatusList, data_id};

use crate::options::{Filter, Node};

#[derive(Args)]
pub(super) struct Proxies {
    /// Show the routes and hosts of the proxy with this name
    name: Option<String>,
    /// List only this group of proxies
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// List only the proxies of this namespace
    #[arg(long)]
    namespace: Option<String>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    node: Node,
}

impl Proxies {
    pub(super) fn run(self) -> crate::Result {
        let query = ProxyQuery {
            namespace: self.namespace,
            group: self.group,
            name: self.name,
        };
        let request = self
            .node
            .api("/registry/v1")
            .get(&["proxies"])
            .query(&query)
            .query(&self.filter.query());

        request.print(|list: ProxyStatusList| {
            let mut text = format_overview(&self.node, &list.proxies);
            for proxy in list.proxies {
                for problem in &proxy.problems {
                    let _ = writeln!(text, "{}: {problem}", proxy.name);
                }
                if query.name.is_some() {
                    text += &format_details(proxy);
                }
            }
            text
        })
    }
}

/// Returns a table of the proxies, with the configuration versions that each accepted and rejected.
fn format_overview(node: &Node, proxies: &[ProxyStatus]) -> String {
    // Fetch the release history once for each group of proxies.
    let mut histories: BTreeMap<_, ReleaseList> = BTreeMap::new();
    for proxy in proxies {
        let path = [
            "items",
            &proxy.namespace,
            CONFIG_GROUP,
            &data_id(&proxy.group),
            "releases",
        ];
        let fetch = || {
            node.api("/config/v1")
                .get(&path)
                .fetch()
                .unwrap_or_default()
        };
        histories
            .entry((&proxy.namespace, &proxy.group))
            .or_insert_with(fetch);
    }

    // A version is the number of its release, or the start of its MD5 if the history lacks it.
    let version = |proxy: &ProxyStatus, md5: Option<&str>| {
        let releases = histories[&(&proxy.namespace, &proxy.group)].releases.iter();
        let number = releases
            .filter(|release| Some(&*release.md5) == md5)
            .map(|release| release.number)
            .max();
        number.map_or_else(
            || md5.unwrap_or("-").chars().take(8).collect(),
            |number| format!("#{number}"),
        )
    };

    columns!(for proxy in proxies;
        "NAME" => proxy.name, "NAMESPACE" => proxy.namespace, "GROUP" => proxy.group,
        "IP" => proxy.ip, "ACCEPTED" => version(proxy, proxy.accepted.as_deref()),
        "REJECTED" => version(proxy, proxy.rejected.as_deref()), "ROUTES" => proxy.route_count,
        "HEALTHY" => format!("{}/{}", proxy.healthy_host_count, proxy.host_count),
        "REQUESTS/S" => format!("{:.1}", proxy.requests_per_second),
        "REQUESTS" => proxy.requests, "FAILURES" => proxy.failures)
}

fn format_details(proxy: ProxyStatus) -> String {
    let routes = columns!(for route in proxy.routes;
        "LISTENER" => route.listener, "DOMAINS" => route.domains, "MATCH" => route.condition,
        "TARGET" => route.target);
    let hosts = columns!(for host in proxy.hosts;
        "CLUSTER" => host.cluster, "HOST" => host.address, "WEIGHT" => host.weight,
        "HEALTHY" => if host.healthy { "yes" } else { "no" }, "REQUESTS" => host.requests,
        "FAILURES" => host.failures);

    format!("\n{routes}\n{hosts}")
}
