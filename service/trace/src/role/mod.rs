//! The `observe` role: settings and ports for span ingestion and trace queries. The role has no
//! replicated log. Each node stores the spans that it receives.

mod access;

mod metrics;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use diwan_core_http::server::CorsPolicy;
use diwan_core_http::server::Syntax;
use diwan_core_http::server::serve_with_pool;
use diwan_core_metrics::Readings;
use diwan_core_net::admission::CLIENT_CONNECTIONS;
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_service_role::{
    Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task, TlsSupport,
    role_section, secrets,
};
use diwan_storage_spool::Endpoint;

use crate::api::{NODES_CLASS, PeerNodes, TraceService};
use crate::store::{Retention, SpanStore};
use access::PortAccess;

const fn loopback_address(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Timeout of a query to another node. After it, the result is marked as incomplete.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which the IDs of kept traces are fetched from other nodes.
const KEPT_IDS_FETCH_INTERVAL: Duration = Duration::from_secs(1);

/// Default addresses. The ports are those that OpenTelemetry, Zipkin, Jaeger and SOFALookout
/// clients use by default.
const OTLP_GRPC: SocketAddr = loopback_address(4317);
const OTLP_HTTP: SocketAddr = loopback_address(4318);
const ZIPKIN: SocketAddr = loopback_address(9411);
const JAEGER: SocketAddr = loopback_address(16686);
const LOOKOUT: SocketAddr = loopback_address(7200);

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
        PortKind::new(SKYWALKING_KEY, TlsSupport::Full, &[WRITE_TOKEN]),
        PortKind::new("observe.jaeger", TlsSupport::Full, &[&["observe.login"]]),
        PortKind::new(
            "observe.lookout",
            TlsSupport::Full,
            &[WRITE_TOKEN, &["observe.login"]],
        ),
        PortKind::new(OWN_TRACES, TlsSupport::Loopback, &[]),
    ],
    body_rules,
    shared: &["login", "write_token_file"],
    ..RoleDescriptor::new("observe", Config::KEYS, read_role)
};

/// The loopback port to which a node sends its own spans. It has no setting.
const OWN_TRACES: &str = "observe.own_traces";
const SKYWALKING_KEY: &str = "observe.skywalking";
/// The variables of `observe.log_url`, which the console replaces.
const LOG_URL_VARIABLES: [&str; 7] = [
    "trace_id", "span_id", "service", "start", "end", "start_ms", "end_ms",
];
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
    /// gRPC port of SkyWalking's agents, usually 11800
    skywalking: Option<SocketAddr> = None,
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
    /// URL of a span's logs, with variables such as `${trace_id}`
    log_url: Option<String> = None,
    /// base URL of an OTLP/HTTP endpoint that receives all spans and logs
    forward: Option<String> = None,
    /// size of the disk buffer for `forward`, for spans and for logs each
    forward_buffer_bytes: u64 = 512 << 20,
    /// file with the headers that are sent to `forward`, one on each line
    forward_headers_file: Option<PathBuf> = None,
} }

fn read_role(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Config::read(text)?;
    check_in_range("observe.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
    check_in_range("observe.bytes_max", table.bytes_max, 16 << 20, 1 << 50)?;
    check_in_range(
        "observe.forward_buffer_bytes",
        table.forward_buffer_bytes,
        1 << 20,
        1 << 50,
    )?;

    access::write_token(&table)?;
    table.forward_endpoint()?;
    table.log_url.as_deref().map(check_log_url).transpose()?;
    Ok(Box::new(table))
}

fn check_log_url(template: &str) -> Result<(), ConfigError> {
    if !template.starts_with("http://") && !template.starts_with("https://") {
        return Err(ConfigError(
            "observe.log_url must start with http:// or https://".to_owned(),
        ));
    }

    let mut names = template
        .split("${")
        .skip(1)
        .map(|rest| rest.split_once('}').unzip().0.unwrap_or("…"));
    match names.find(|name| !LOG_URL_VARIABLES.contains(name)) {
        Some(name) => Err(ConfigError(format!(
            "observe.log_url: unknown variable ${{{name}}}; use {}",
            LOG_URL_VARIABLES.join(", ")
        ))),
        None => Ok(()),
    }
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
        let headers = secrets::read_optional_secret_text("observe.forward_headers_file", headers)?;
        let endpoint = self
            .forward
            .as_deref()
            .map(|url| Endpoint::parse(url, &headers));
        let endpoint = endpoint
            .map(|parsed| parsed?.reject_own_port(self.otlp_http))
            .transpose();
        endpoint.map_err(|reason| ConfigError(format!("observe.forward: {reason}")))
    }

    fn enable_forwarding(
        &self,
        observe: TraceService,
        node: &Node,
    ) -> Result<TraceService, RoleError> {
        let Some(endpoint) = self.forward_endpoint()? else {
            return Ok(observe);
        };
        let directory = node.data.join("forward");
        let started = observe.with_forwarding(&directory, self.forward_buffer_bytes, &endpoint);
        started.map_err(RoleError::io(format!("buffer in {}", directory.display())))
    }

    /// Opens the span store, serves the ports, and directs the node's own traces to it.
    async fn start(self, node: Node) -> Result<TraceService, RoleError> {
        let directory = node.data.join("observe");
        let retention = Retention {
            keep: Duration::from_secs(self.keep_hours * 3_600),
            bytes_max: self.bytes_max,
        };

        let description = format!("trace store in {}", directory.display());
        let opening = tokio::task::spawn_blocking(move || SpanStore::open(directory, retention));
        let store = opening.await.map_err(io::Error::other).flatten();
        let observe = TraceService::new(store.map_err(RoleError::io(description))?)
            .with_metrics(node.metrics.clone())
            .with_log_url(self.log_url.as_deref());
        let observe = connect_to_peers(self.enable_forwarding(observe, &node)?, &node);

        let access = PortAccess::new(&self, &node)?;
        let serve_http = |key, addr, router| {
            node.serve_http(
                key,
                addr,
                cors_policy(&self.cors_origins).apply(access.guard(router)),
            )
        };

        let ports = [
            (
                "observe.otlp_grpc",
                self.otlp_grpc,
                serve_grpc(
                    &node,
                    "observe.otlp_grpc",
                    self.otlp_grpc,
                    access.guard(observe.otlp_grpc_routes()),
                ),
            ),
            (
                "observe.otlp_http",
                self.otlp_http,
                serve_http(
                    "observe.otlp_http",
                    self.otlp_http,
                    observe.otlp_http_routes(),
                )
                .await,
            ),
            (
                "observe.zipkin",
                self.zipkin,
                serve_http("observe.zipkin", self.zipkin, observe.zipkin_routes()).await,
            ),
            (
                "observe.jaeger",
                self.jaeger,
                serve_http("observe.jaeger", self.jaeger, observe.jaeger_routes()).await,
            ),
            (
                "observe.lookout",
                self.lookout,
                serve_http("observe.lookout", self.lookout, observe.lookout_routes()).await,
            ),
        ];

        let skywalking = self.skywalking.map(|addr| {
            let router = access.guard(observe.skywalking_routes());
            (
                SKYWALKING_KEY,
                addr,
                serve_grpc(&node, SKYWALKING_KEY, addr, router),
            )
        });
        for (key, addr, result) in ports.into_iter().chain(skywalking) {
            node.ports.served("trace store", (key, addr), result)?;
        }

        if node.ports.requires_tls("observe.otlp_http") {
            // The node's own exporter has no TLS, so it gets a separate port on loopback.
            let router = access.guard(observe.otlp_http_routes());
            let served = node
                .ports
                .serve_under(OWN_TRACES, loopback_address(0), &["/"], router);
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
fn connect_to_peers(observe: TraceService, node: &Node) -> TraceService {
    let observe = observe.with_peers(PeerNodes {
        others: node.watch_other_nodes(),
        caller: node.cluster.caller(NODES_CLASS, CALL_TIMEOUT),
    });

    let fetcher = observe.clone();
    diwan_core_cold::spawn(async move {
        let mut positions = HashMap::new();
        loop {
            tokio::time::sleep(KEPT_IDS_FETCH_INTERVAL).await;
            fetcher.fetch_kept_ids_from_peers(&mut positions).await;
        }
    });

    let peer_handler = observe.clone();
    node.serve_nodes(NODES_CLASS, move |request| {
        let peer_handler = peer_handler.clone();
        async move { peer_handler.handle_peer_request(&request).await }
    });

    observe
}

fn serve_grpc(node: &Node, key: &'static str, addr: SocketAddr, router: Router) -> io::Result<()> {
    let listener = node.ports.listen(key, addr)?;
    let router = diwan_service_role::reject_while_suspended(node.ports.policy(key), router);
    diwan_core_cold::spawn(serve_with_pool(&CLIENT_CONNECTIONS, listener, router));
    Ok(())
}

impl Running for TraceService {
    fn routes(&self) -> Router {
        self.admin_routes()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::collect_readings(self, readings) })
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async { self.store().stop() })
    }
}

/// Lets the SDKs in the pages of `origins` send their telemetry.
fn cors_policy(origins: &[String]) -> CorsPolicy {
    CorsPolicy {
        origins: origins.to_vec(),
        covers_path: |path| {
            ["/v1/traces", "/v1/logs", "/v1/metrics", "/api/v2/spans"].contains(&path)
        },
        methods: "POST",
        // `navigator.sendBeacon` always includes credentials. These routes ignore cookies.
        allows_credentials: true,
    }
}
