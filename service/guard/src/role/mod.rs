//! The token server role: its settings, its listeners and the Raft group that stores the rules.

mod metrics;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use diwan_core_auth::{BrowserPolicy, reject_foreign_pages};
use diwan_core_http::server::Syntax;
use diwan_core_metrics::Readings;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{
    Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task, TlsSupport,
    role_section,
};
use diwan_storage_archive::Status;
use diwan_storage_service_host::Options;

use crate::api::{self, Quota};
use crate::state::Quotas;

/// Name of the Raft group that stores the rules.
const GROUP: &str = "quota";
/// Class name of the token server's inter-node requests.
const NODE_REQUEST_CLASS: &str = "diwan.quota";
/// Timeout for a request to another node.
const CALL_TIMEOUT: Duration = Duration::from_millis(200);
/// Default token listen address, on Sentinel's default port.
const DEFAULT_TOKEN_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 18730);
const DEFAULT_COMMAND_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8719);

/// Descriptor of the token server role, for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "token server",
    off: ("no-quota", "Disable the Sentinel token server"),
    logs: &[GROUP],
    ports: &[
        PortKind::new("quota.listen", TlsSupport::None, &[]),
        PortKind::new("quota.commands", TlsSupport::Offered, &[]).on_loopback_unless(&["open"]),
    ],
    body_rules,
    is_audited,
    admin_body_bytes_max: api::COMMAND_BYTES_MAX,
    shared: &["rules_namespace", "rules_group"],
    ..RoleDescriptor::new("quota", Config::KEYS, read_role)
};

/// Returns the body limit of the routes that do not use the default.
fn body_rules(head: &Parts) -> Option<(usize, Syntax)> {
    let syntax = match head.uri.path() {
        "/guard/report" => Syntax::Json,
        "/setRules" | "/setParamFlowRules" => Syntax::Form,
        path if path.starts_with("/cluster/server/modify") => Syntax::Form,
        _ => return None,
    };
    Some((api::COMMAND_BYTES_MAX, syntax))
}

fn is_audited(_: &axum::http::Method, path: &str) -> bool {
    // Sentinel's commands can change state with any HTTP method, so match on the path only.
    const CHANGES: [&str; 4] = [
        "/setRules",
        "/setParamFlowRules",
        "/cluster/server/modify",
        "/cluster/client/modify",
    ];
    CHANGES.iter().any(|prefix| path.starts_with(prefix))
}

role_section! { quota: Config {
    /// enable the Sentinel token server for cluster flow control
    enabled: bool = true,
    /// Sentinel token server
    listen: SocketAddr = DEFAULT_TOKEN_ADDRESS,
    /// Sentinel command and heartbeat API
    commands: SocketAddr = DEFAULT_COMMAND_ADDRESS,
    /// token address that is advertised to clients when they are redirected to this node
    advertise: Option<String> = None,
    /// networks that may connect to this role's ports; overrides security.allow
    allow: Vec<String> = Vec::new(),
    /// allow clients outside loopback to change rules on the `commands` port
    open: bool = false,
    /// allow applications to register an IP address other than the one they connect from
    trust_addresses: bool = false,
    /// namespace of the configurations from which cluster rules are read
    rules_namespace: String = "public".to_owned(),
    /// group of the configurations from which cluster rules are read; an empty string reads none
    rules_group: String = "SENTINEL_GROUP".to_owned(),
} }

fn read_role(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let config = Config::read(text)?;
    if !config.commands.ip().is_loopback() && !config.open {
        return Err(ConfigError(format!(
            "quota.commands = {}: any client that reaches this address could change every \
             flow rule; set quota.open = true to allow this",
            config.commands
        )));
    }
    Ok(Box::new(config))
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        storage.host(GROUP, Quotas::default(), |node, options| {
            self.start(node, options)
        })
    }
}

impl Config {
    /// Starts the token server, and opens its token port and its port for Sentinel's HTTP commands.
    async fn start(self, node: Node, options: Options<Quotas>) -> Result<Quota, RoleError> {
        let members = node.watch_members(GROUP).await;
        let voters = node.watch_voters(GROUP).await;
        let quota = Quota::start(api::QuotaOptions {
            host: options,
            node: node.name.clone(),
            members,
            voters,
            caller: node.cluster.caller(NODE_REQUEST_CLASS, CALL_TIMEOUT),
            advertise: node.advertised("quota", self.listen, self.advertise.as_deref()),
            trusts_addresses: self.trust_addresses,
            config: node.config.clone(),
        });

        // Rules can also come from a group of the configuration store.
        if !self.rules_group.is_empty() {
            quota.follow_store(self.rules_namespace, self.rules_group);
        }
        diwan_core_cold::spawn(quota.clone().store_statistics(node.metrics.clone()));

        let request_handler = quota.clone();
        node.cluster.serve(
            NODE_REQUEST_CLASS,
            Box::new(move |content, reply| {
                request_handler.handle_node_request(content, reply);
            }),
        );

        let tokens = node
            .ports
            .listen("quota.listen", self.listen)
            .map(|listener| quota.serve_tokens(listener));
        let commands = quota
            .clone()
            .command_routes()
            .layer(from_fn_with_state(self.open, reject_web_pages));
        let commands = node.serve_http("quota.commands", self.commands, commands);

        // Both ports are tried before a failure of either is handled.
        for (key, addr, result) in [
            ("quota.listen", self.listen, tokens),
            ("quota.commands", self.commands, commands.await),
        ] {
            node.ports.served("token server", (key, addr), result)?;
        }

        tracing::info!(tokens = %self.listen, commands = %self.commands, "token server listening");
        Ok(quota)
    }
}

/// Rejects requests that originate from web pages. Sentinel's commands make changes on GET, so even
/// an image tag could send one.
async fn reject_web_pages(State(is_open): State<bool>, request: Request, next: Next) -> Response {
    // A heartbeat's `Host` comes from a reverse lookup, so it can be any alias of 127.0.0.1.
    // Source: alibaba/Sentinel:sentinel-transport/sentinel-transport-simple-http/src/main/java/com/alibaba/csp/sentinel/transport/heartbeat/client/SimpleHttpClient.java
    let is_heartbeat = matches!(
        request.uri().path().trim_matches('/'),
        "registry/machine" | "guard/report"
    );
    let policy = BrowserPolicy {
        serves_pages: false,
        loopback_only: !is_open && !is_heartbeat,
    };
    reject_foreign_pages(State(policy), request, next).await
}

impl Running for Quota {
    fn routes(&self) -> Router {
        self.clone().admin_routes()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::collect_readings(self, readings) })
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let archive = self.archive().map(|archive| (GROUP, archive.status()));
        archive.into_iter().collect()
    }
}
