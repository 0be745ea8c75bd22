use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use diwan_net::Address;

use super::{Section, ServerContext, Snapshot, read_server_tls};
use crate::access_log::{AccessLog, Digests, Entry};
use crate::cluster::Clusters;
use crate::filter::{self, Filter};
use crate::metrics::ShardedMetrics;
use crate::request::Request;
use crate::route::{Router, Target};
use crate::rpc::{self, Codec};

/// Configuration of a listener: its address and the handling of its connections.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) address: Address,
    pub(crate) mode: Mode,
    pub(crate) tls: Option<ServerContext>,
    /// The `stream_filters`, each with its type name.
    pub(crate) filters: Vec<(String, Arc<dyn Filter>)>,
    pub(crate) idle_timeout: Duration,
    pub(crate) access_logs: Arc<[AccessLog]>,
    pub(crate) sheet: Arc<ShardedMetrics>,
}

#[derive(Debug)]
pub(crate) enum Mode {
    /// Routes each request individually.
    Requests { accepts: Accepts, router: String },
    /// Forwards whole TCP connections.
    Tcp {
        target: Target,
        idle_timeout: Option<Duration>,
    },
}

/// The protocols that a listener accepts, detected from a connection's first bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepts {
    pub(crate) calls: Vec<&'static dyn Codec>,
    pub(crate) http: Option<Http>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Http {
    One,
    Two,
    /// HTTP/1 or HTTP/2, whichever the client uses.
    Any,
}

impl Listener {
    /// Returns the listener's router, if it has one.
    pub(crate) fn router<'s>(&self, snapshot: &'s Snapshot) -> Option<&'s Arc<Router>> {
        match &self.mode {
            Mode::Requests { router, .. } => snapshot.routers.get(router),
            Mode::Tcp { .. } => None,
        }
    }

    /// Starts the access log entry of a request, if the listener has access logs.
    pub(crate) fn log_entry(
        &self,
        protocol: &'static str,
        request: &dyn Request,
    ) -> Option<Box<Entry>> {
        if self.access_logs.is_empty() {
            return None;
        }
        let own = (self.name.as_str(), &self.address);
        Some(Box::new(Entry::new(
            &self.access_logs,
            own,
            protocol,
            request,
        )))
    }

    /// Returns the number of copies of a request to send to its route's mirror cluster.
    pub(crate) fn copies(&self) -> u32 {
        self.filters.iter().map(|(_, filter)| filter.copies()).sum()
    }
}

/// Default idle timeout, as `DefaultIdleTimeout` in `mosn/mosn:pkg/types/const.go`.
const IDLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(90);

pub(super) fn read_address(section: &Section<'_>, key: &str, text: &str) -> Option<SocketAddr> {
    // Go treats a missing host as all interfaces.
    let full = match text.strip_prefix(':') {
        Some(port) => format!("0.0.0.0:{port}"),
        None => text.to_owned(),
    };
    let found = full
        .to_socket_addrs()
        .ok()
        .and_then(|mut found| found.next());
    if found.is_none() {
        section.error(key, format!("invalid address {text:?}: expected HOST:PORT"));
    }
    found
}

pub(super) fn read_listener(
    section: &Section<'_>,
    clusters: &Clusters,
    before: Option<&BTreeMap<String, Arc<Listener>>>,
    digests: Option<&Digests>,
    workers: usize,
    add_router: &mut impl FnMut(&Section<'_>),
) -> Option<Listener> {
    section.not_needed(&["default_read_buffer_size", "reuseport"]);
    let kind = section.text("type").unwrap_or_default();
    let address = section.required("address")?;
    let name = section.text("name").unwrap_or(address).to_owned();
    let network = section.text("network").unwrap_or("tcp");
    let address = match network {
        "tcp" => Address::Tcp(read_address(section, "address", address)?),
        "unix" => Address::Unix(address.into()),
        _ => {
            let text =
                format!("{network} is not supported, only tcp and unix: this listener is disabled");
            section.warn("network", text);
            section.take_all();
            return None;
        }
    };
    if !section.flag("bind_port") {
        section.warn("bind_port", "is not true: this listener is disabled");
        section.take_all();
        return None;
    }
    let chains = section.sections("filter_chains");
    if chains.len() > 1 {
        section.warn("filter_chains", "only the first entry has an effect");
        for chain in &chains[1..] {
            chain.take_all();
        }
    }
    let Some(chain) = chains.first() else {
        section.error(
            "filter_chains",
            "is missing: a listener needs a filter chain to handle connections",
        );
        return None;
    };
    let mut mode = None;
    for filter in chain.sections("filters") {
        let kind = filter.text("type").unwrap_or_default();
        let Some(config) = filter.section("config") else {
            continue;
        };
        match kind {
            "proxy" => mode = mode.or(read_proxy(&config)),
            "tcp_proxy" => mode = mode.or(read_tcp(&config, clusters)),
            "connection_manager" => add_router(&config),
            other => {
                filter.warn("type", format!("{other:?} has no effect"));
                config.take_all();
            }
        }
    }
    let Some(mode) = mode else {
        section.warn(
            "filter_chains",
            "has neither proxy nor tcp_proxy: this listener is disabled",
        );
        return None;
    };
    let alpn: &[&str] = match &mode {
        Mode::Requests { accepts, .. } => match accepts.http {
            Some(Http::Two) => &["h2"],
            Some(Http::Any) => &["h2", "http/1.1"],
            _ => &[],
        },
        Mode::Tcp { .. } => &[],
    };
    let filters = section.sections("stream_filters");
    let filters = filters.iter().filter_map(|filter| {
        let kind = filter.required("type")?;
        let config = filter.section("config")?;
        Some((kind.to_owned(), filter::read_filter(kind, &config)?))
    });
    let before = before.and_then(|before| before.get(&name));
    let access_logs = section.sections("access_logs");
    let access_logs = access_logs.iter().filter_map(AccessLog::read);
    let access_logs = access_logs.chain(digests.and_then(|digests| digests.of(kind)));
    let access_logs = access_logs.collect();
    Some(Listener {
        access_logs,
        address,
        mode,
        tls: read_server_tls(chain, section.flag("inspector"), alpn),
        filters: filters.collect(),
        idle_timeout: section
            .duration("connection_idle_timeout")
            .unwrap_or(IDLE_TIMEOUT_DEFAULT),
        sheet: before.map_or_else(
            || ShardedMetrics::new(workers),
            |before| before.sheet.clone(),
        ),
        name,
    })
}

fn read_proxy(section: &Section<'_>) -> Option<Mode> {
    section.not_needed(&["name", "concurrency_num"]);
    let extend = section.section("extend_config");
    let sub_protocol = extend
        .as_ref()
        .and_then(|extend| extend.text("sub_protocol"));
    if let Some(extend) = &extend {
        extend.not_needed(&["http2_use_stream", "enable_bolt_goaway"]);
    }
    let read = |key| {
        let name = section.text(key)?;
        // Up to MOSN 0.25, the protocol is `X` and `sub_protocol` holds the actual name.
        let name = if name == "X" {
            sub_protocol.unwrap_or(name)
        } else {
            name
        };
        let accepts = read_protocols(name);
        if accepts.is_none() {
            section.error(
                key,
                format!(
                    "unknown protocol {name:?}: expected bolt, boltv2, dubbo, Http1, Http2 or Auto"
                ),
            );
        }
        accepts
    };
    let accepts = read("downstream_protocol")?;
    if let Some(upstream) = read("upstream_protocol")
        && !upstream.is_part_of(&accepts)
    {
        section.warn(
            "upstream_protocol",
            "has no effect: requests are forwarded in their original protocol",
        );
    }
    let router = section
        .text("router_config_name")
        .unwrap_or_default()
        .to_owned();
    Some(Mode::Requests { accepts, router })
}

fn read_protocols(name: &str) -> Option<Accepts> {
    let http = match name {
        "Http1" => Some(Http::One),
        "Http2" => Some(Http::Two),
        "Auto" => Some(Http::Any),
        _ => None,
    };
    let mut calls = Vec::new();
    for part in name.split(',') {
        match part.trim() {
            "Auto" => calls.extend(rpc::CODECS),
            "bolt" | "boltv2" => calls.extend([rpc::BOLT, rpc::BOLT_V2]),
            "dubbo" => calls.push(rpc::DUBBO),
            _ => {}
        }
    }
    (http.is_some() || !calls.is_empty()).then_some(Accepts { calls, http })
}

impl PartialEq for Accepts {
    fn eq(&self, other: &Self) -> bool {
        self.is_part_of(other) && other.is_part_of(self) && self.http == other.http
    }
}

impl Accepts {
    fn is_part_of(&self, other: &Self) -> bool {
        let names: Vec<_> = other.calls.iter().map(|codec| codec.name()).collect();
        self.calls.iter().all(|codec| names.contains(&codec.name()))
            && (self.http.is_none() || self.http == other.http || other.http == Some(Http::Any))
    }
}

fn read_tcp(section: &Section<'_>, clusters: &Clusters) -> Option<Mode> {
    section.not_needed(&["stat_prefix"]);
    let routes = section.sections("routes");
    let name = match section.text("cluster") {
        Some(name) => name,
        None => {
            let Some(name) = routes.iter().find_map(|route| route.text("cluster")) else {
                section.error("cluster", "is missing");
                return None;
            };
            name
        }
    };
    let cluster = clusters.get(name).cloned();
    if cluster.is_none() {
        section.warn(
            "cluster",
            format!("unknown cluster {name:?}: connections will be closed"),
        );
    }
    Some(Mode::Tcp {
        target: Target {
            name: name.to_owned(),
            group: 0,
            cluster,
        },
        idle_timeout: section.duration("idle_timeout"),
    })
}
