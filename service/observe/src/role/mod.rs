//! The `observe` role: settings and ports for span ingestion and trace queries. The role has no
//! replicated log. Each node stores the spans that it receives.

mod access;
mod cors;
mod metrics;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use diwan_http::server::Syntax;
use diwan_http::server::serve_in;
use diwan_metrics::Readings;
use diwan_net::admission::CLIENT_CONNECTIONS;
use diwan_role::settings::{ConfigError, within};
use diwan_role::{
    Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task, TlsSupport,
    role_section, secrets,
};
use diwan_spool::Endpoint;

use crate::api::{NODES_CLASS, Nodes, Observe};
use crate::store::{Retention, Store};
use access::Access;

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Timeout of a query to another node. After it, the result is marked as incomplete.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which the IDs of kept traces are fetched from other nodes.
const LEARN_EVERY: Duration = Duration::from_secs(1);

/// Default addresses. The ports are those that OpenTelemetry, Zipkin, Jaeger and SOFALookout
/// clients use by default.
const OTLP_GRPC: SocketAddr = local(4317);
const OTLP_HTTP: SocketAddr = local(4318);
const ZIPKIN: SocketAddr = local(9411);
const JAEGER: SocketAddr = local(16686);
const LOOKOUT: SocketAddr = local(7200);

const ROUTES: &str = "GET  /observe/v1/status           trace store status of all nodes: spans received, and spans dropped by reason
GET  /observe/v1/services         calls, errors and latency of each service in the last minute
GET  /observe/v1/traces           ?service=&operation=&error&slow=1s&since=1h&where=amount>1000&limit=; /{id}: the spans of one trace
";

/// The entry for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "trace store",
    off: ("no-observe", "Disable the trace store"),
    strict_defaults: &[("login", true)],
    shared_logins: &["login"],
    ports: &[
        PortKind::new("observe.otlp_grpc", TlsSupport::Full, &[WRITE_TOKEN]),
        PortKind::new("observe.otlp_http", TlsSupport::Full, &[WRITE_TOKEN]),
        PortKind::new("observe.zipkin", TlsSupport::Full, &[WRITE_TOKEN]),
        PortKind::new("observe.jaeger", TlsSupport::Full, &[&["observe.login"]]),
        PortKind::new(
            "observe.lookout",
            TlsSupport::Full,
            &[WRITE_TOKEN, &["observe.login"]],
        ),
        PortKind::new(OWN_TRACES, TlsSupport::Loopback, &[]),
    ],
    body_rules,
    routes: ROUTES,
    shared: &["login", "write_token_file"],
    ..RoleDescriptor::new("observe", Config::KEYS, read)
};

/// The loopback port to which a node sends its own spans. It has no setting.
const OWN_TRACES: &str = "observe.own_traces";
const WRITE_TOKEN: &[&str] = &["observe.write_token_file"];

/// Returns the body limit of the routes that do not use the default.
fn body_rules(head: &Parts) -> Option<(usize, Syntax)> {
    let syntax = match head.uri.path() {
        "/v1/traces" | "/v1/logs" | "/v1/metrics" => Syntax::Otlp,
        "/api/v2/spans" | "/datas" => Syntax::CheckedByRoute,
        "/diwan/v1/kept" => Syntax::Json,
        _ => return None,
    };
    Some((crate::api::REQUEST_BYTES_MAX, syntax))
}

role_section! { observe: Config {
    /// receive, store and serve traces
    enabled: bool = true,
    /// OpenTelemetry OTLP over gRPC
    otlp_grpc: SocketAddr = OTLP_GRPC,
    /// OpenTelemetry OTLP over HTTP
    otlp_http: SocketAddr = OTLP_HTTP,
    /// Zipkin collector API
    zipkin: SocketAddr = ZIPKIN,
    /// Jaeger query API
    jaeger: SocketAddr = JAEGER,
    /// SOFALookout metrics API and Prometheus export
    lookout: SocketAddr = LOOKOUT,
    /// retention time of spans, in hours
    keep_hours: u64 = 72,
    /// the oldest spans are deleted when the store exceeds this size
    bytes_max: u64 = 2 << 30,
    /// require a login (see `diwan user`) to read traces and metrics
    login: bool = false,
    /// file with the bearer token that clients need to send spans and metrics
    write_token_file: Option<PathBuf> = None,
    /// origins of the web pages that may send spans; `*` matches any text
    cors_origins: Vec<String> = vec!["*".to_owned()],
    /// base URL of an OTLP/HTTP endpoint that receives all spans and logs
    forward: Option<String> = None,
    /// size of the disk buffer for `forward`, for spans and for logs each
    forward_buffer_bytes: u64 = 512 << 20,
    /// file with the headers that are sent to `forward`, one on each line
    forward_headers_file: Option<PathBuf> = None,
} }

fn read(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Config::read(text)?;
    within("observe.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
    within("observe.bytes_max", table.bytes_max, 16 << 20, 1 << 50)?;
    within(
        "observe.forward_buffer_bytes",
        table.forward_buffer_bytes,
        1 << 20,
        1 << 50,
    )?;
    access::write_token(&table)?;
    table.forward_endpoint()?;
    Ok(Box::new(table))
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, _: &Storage) -> Result<Prepared, RoleError> {
        Ok(Prepared::new(Vec::new(), |node| self.start(node)))
    }
}

impl Config {
    fn forward_endpoint(&self) -> Result<Option<Endpoint>, ConfigError> {
        let headers = self.forward_headers_file.as_deref();
        let headers = secrets::optional_text("observe.forward_headers_file", headers)?;
        let endpoint = self
            .forward
            .as_deref()
            .map(|url| Endpoint::parse(url, &headers));
        let endpoint = endpoint
            .map(|it| it?.other_than(self.otlp_http))
            .transpose();
        endpoint.map_err(|why| ConfigError(format!("observe.forward: {why}")))
    }

    fn forwarding(&self, observe: Observe, node: &Node) -> Result<Observe, RoleError> {
        let Some(endpoint) = self.forward_endpoint()? else {
            return Ok(observe);
        };
        let directory = node.data.join("forward");
        let started = observe.forwarding(&directory, self.forward_buffer_bytes, &endpoint);
        started.map_err(RoleError::io(format!("buffer in {}", directory.display())))
    }

    async fn start(self, node: Node) -> Result<Observe, RoleError> {
        let directory = node.data.join("observe");
        let retention = Retention {
            keep: Duration::from_secs(self.keep_hours * 3_600),
            bytes_max: self.bytes_max,
        };
        let what = format!("trace store in {}", directory.display());
        let opening = tokio::task::spawn_blocking(move || Store::open(directory, retention));
        let store = opening.await.map_err(io::Error::other).flatten();
        let observe = Observe::new(store.map_err(RoleError::io(what))?);
        let observe = observe.with_metrics(node.metrics.clone());
        let observe = among_nodes(self.forwarding(observe, &node)?, &node);
        let access = Access::new(&self, &node)?;
        let http = |key, addr, router| {
            node.serve_http(
                key,
                addr,
                cors::allow(&self.cors_origins, access.guard(router)),
            )
        };
        let ports = [
            (
                "observe.otlp_grpc",
                self.otlp_grpc,
                grpc(&node, self.otlp_grpc, access.guard(observe.otlp_grpc())),
            ),
            (
                "observe.otlp_http",
                self.otlp_http,
                http("observe.otlp_http", self.otlp_http, observe.otlp()).await,
            ),
            (
                "observe.zipkin",
                self.zipkin,
                http("observe.zipkin", self.zipkin, observe.zipkin()).await,
            ),
            (
                "observe.jaeger",
                self.jaeger,
                http("observe.jaeger", self.jaeger, observe.jaeger()).await,
            ),
            (
                "observe.lookout",
                self.lookout,
                http("observe.lookout", self.lookout, observe.lookout()).await,
            ),
        ];
        for (key, addr, listens) in ports {
            node.ports.served("trace store", (key, addr), listens)?;
        }
        if node.ports.requires_tls("observe.otlp_http") {
            // The node's own exporter has no TLS, so it gets a separate port on loopback.
            let router = access.guard(observe.otlp());
            let served = node.ports.serve_under(OWN_TRACES, local(0), &["/"], router);
            node.traces
                .connect(served.await.map_err(RoleError::io(OWN_TRACES))?);
        } else if !node.ports.is_in_use("observe.otlp_http") {
            node.traces.connect(self.otlp_http);
        }
        tracing::info!(otlp_grpc = %self.otlp_grpc, otlp_http = %self.otlp_http, zipkin = %self.zipkin, jaeger = %self.jaeger, lookout = %self.lookout, "trace store listening");
        Ok(observe)
    }
}

/// Connects the service to the cluster, so that it queries other nodes and serves their requests.
fn among_nodes(observe: Observe, node: &Node) -> Observe {
    let observe = observe.among(Nodes {
        others: node.watch_other_nodes(),
        caller: node.cluster.caller(NODES_CLASS, CALL_TIMEOUT),
    });
    let learning = observe.clone();
    tokio::spawn(async move {
        let mut known = HashMap::new();
        loop {
            tokio::time::sleep(LEARN_EVERY).await;
            learning.learn_from_others(&mut known).await;
        }
    });
    let served = observe.clone();
    node.serve_nodes(NODES_CLASS, move |request| {
        let served = served.clone();
        async move { served.received_from_node(&request).await }
    });
    observe
}

fn grpc(node: &Node, addr: SocketAddr, router: Router) -> io::Result<()> {
    let listener = node.ports.listen("observe.otlp_grpc", addr)?;
    let router = diwan_role::unless_suspended(node.ports.policy("observe.otlp_grpc"), router);
    tokio::spawn(serve_in(&CLIENT_CONNECTIONS, listener, router));
    Ok(())
}

impl Running for Observe {
    fn routes(&self) -> Router {
        self.operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(self, readings) })
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async { self.store().stop() })
    }
}
