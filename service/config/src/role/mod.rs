//! The configuration role: its settings, its listeners and the Raft group that stores the releases.

mod local;
mod metrics;
mod naming;
mod paths;
mod users;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan_core_metrics::Readings;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{
    Availability, ConnectionQuery, Node, PortKind, Prepared, Role, RoleDescriptor, RoleError,
    Running, Storage, Task, TlsSupport, role_section,
};
use diwan_storage_archive::Status;
use diwan_storage_service_host::{Options, Service as _};
use diwan_wire_admin::instances::InstanceConnection;

use crate::api::{
    self, ClusterNodes, Configuration, Endpoints, Keyring, NODE_CLASS, WATCHERS_CLASS,
};
use crate::state::{Command, Configs};
use paths::{NAMING_PATHS, body_rules, is_audited};

pub use users::users_only_role;

/// Name of the Raft group that stores the releases.
const GROUP: &str = "config";
/// Timeout for querying another node for its watchers.
const WATCHERS_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for other queries to a node. An Apollo client waits for them, for at most 5 s.
const NODE_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum retention time of archived releases. It equals the default of Nacos.
///
/// Source:
/// alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/dump/DefaultHistoryConfigCleaner.java
const HISTORY_KEEP_MS_MIN: u64 = 30 * 24 * 3_600_000;
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_millis(50);
/// Offset from the Nacos HTTP port to the gRPC port. Nacos clients derive the gRPC port this way.
///
/// Source:
/// alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/remote/client/grpc/GrpcSdkClient.java
const GRPC_PORT_OFFSET: u16 = 1000;
const NACOS_DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8848);
const APOLLO_DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
const APOLLO_PATHS: [&str; 5] = [
    "/services/config",
    "/configs/",
    "/configfiles/",
    "/notifications/",
    "/v3/console/health/",
];

/// Descriptor of the configuration role, for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "configuration service",
    off: ("no-config", "Disable the configuration service"),
    logs: &[GROUP],
    strict_defaults: &[("login", true)],
    shared_logins: &["login"],
    ports: &[
        PortKind::new("config.nacos", TlsSupport::Full, &[&["config.login"]])
            .on_loopback_unless(&["login", "open"]),
        PortKind::new("config.apollo", TlsSupport::Full, &[&["config.login"]])
            .on_loopback_unless(&["login", "open"]),
    ],
    body_rules,
    after_restore: Some(|wall_ms| Configs::encode(&[Command::Restored { wall_ms }])),
    is_audited,
    admin_body_bytes_max: api::ADMIN_BODY_BYTES_MAX,
    shared: &["login", "context_path"],
    ..RoleDescriptor::new("config", Config::KEYS, parse_role_config)
};

role_section! { config: Config {
    /// enable the configuration service
    enabled: bool = true,
    /// Nacos HTTP API (gRPC on this port + 1000)
    nacos: SocketAddr = NACOS_DEFAULT_ADDRESS,
    /// path under which the Nacos HTTP API is served, in addition to /nacos
    context_path: String = "/nacos".to_owned(),
    /// Apollo config service API
    apollo: SocketAddr = APOLLO_DEFAULT_ADDRESS,
    /// Nacos HTTP address in the other nodes' server lists, as HOST:PORT, if it differs from the
    /// listen address
    advertise: Option<String> = None,
    /// Apollo address in the other nodes' server lists, as HOST:PORT, if it differs from the listen
    /// address
    advertise_apollo: Option<String> = None,
    /// list all live nodes in /services/config and /nacos/serverlist; turn it off behind a load balancer
    list_peers: bool = true,
    /// require Nacos clients to log in and Apollo clients to sign their requests
    login: bool = false,
    /// allow clients outside loopback to read and change every value without a login
    open: bool = false,
    /// reject JSON, YAML, TOML and XML values that do not parse
    validate_format | "check_forms": bool = true,
    /// file with the keys that encrypt secrets, one per line; the first encrypts new values
    secret_key_file: Option<PathBuf> = None,
} }

fn parse_role_config(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let config = Config::read(text)?;

    for (key, addr) in [("nacos", config.nacos), ("apollo", config.apollo)] {
        if !addr.ip().is_loopback() && !config.open && !config.login {
            return Err(ConfigError(format!(
                "config.{key} = {addr}: any client that reaches this address could read and \
                 change every configuration; set config.login = true, or set config.open = \
                 true to allow this"
            )));
        }
    }

    for (key, address) in [
        ("advertise", &config.advertise),
        ("advertise_apollo", &config.advertise_apollo),
    ] {
        let Some(address) = address else { continue };
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        if host.is_empty() || host.contains('/') || port.parse::<u16>().is_err() {
            return Err(ConfigError(format!(
                "config.{key} = {address:?}: use HOST:PORT"
            )));
        }
    }

    let context = &config.context_path;
    let is_valid =
        |character: char| character.is_ascii_alphanumeric() || "/-_.".contains(character);
    if !context.starts_with('/') || !context.chars().all(is_valid) {
        return Err(ConfigError(format!(
            "config.context_path = {context:?}: use a path that starts with /, such as /nacos"
        )));
    }

    Ok(Box::new(config))
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        if let Some(file) = &self.secret_key_file {
            Keyring::read(file).map_err(RoleError::Config)?;
        }
        let _ = storage.registry.nacos.set(self.nacos);
        storage
            .view
            .set_archive_keep_min(GROUP, HISTORY_KEEP_MS_MIN);
        storage.host(GROUP, Configs::default(), |node, options| {
            self.start(node, options)
        })
    }
}

fn grpc_address(http: SocketAddr) -> SocketAddr {
    SocketAddr::new(http.ip(), http.port().saturating_add(GRPC_PORT_OFFSET))
}

/// Returns the address at which clients reach a port of this node.
fn client_address(node: &Node, listen: SocketAddr, advertise: Option<&str>) -> String {
    advertise.map_or_else(|| node.addresses.address_of(listen), str::to_owned)
}

/// Nacos' clients derive the gRPC port from the HTTP port, so a mapping must keep their distance.
fn warn_about_mapped_grpc_port(node: &Node, http: SocketAddr) {
    let inner = grpc_address(http).port();
    let expected = node
        .addresses
        .port_of(http.port())
        .saturating_add(GRPC_PORT_OFFSET);
    if node.addresses.port_of(inner) != expected {
        tracing::warn!(
            "Nacos' clients connect to port {expected} for gRPC: publish it, and add \
             \"{expected}:{inner}\" to published_ports"
        );
    }
}

/// Waits until this node's copy of the log is current, and then makes it available. It is safe to
/// cancel the wait.
async fn load_and_enable(node: &Node, configuration: &Configuration) {
    users::load_users(node, configuration).await;
    configuration.mark_loaded();
    local::register_local_service(node, configuration);
}

impl Config {
    /// Starts the configuration service, opens its Nacos and Apollo ports, and registers the
    /// handlers for queries from other nodes.
    async fn start(
        self,
        node: Node,
        options: Options<Configs>,
    ) -> Result<Configuration, RoleError> {
        warn_about_mapped_grpc_port(&node, self.nacos);
        let members = node.watch_members(GROUP).await;
        let voters = node.watch_voters(GROUP).await;
        let mut configuration = Configuration::start(
            options,
            self.validate_format,
            self.login
                .then(|| users::authenticator_with_saved_users(&node)),
        )
        .with_availability(node.view.watch_availability(GROUP))
        .with_registry(node.registry.clone());
        if let Some(file) = self.secret_key_file.clone() {
            configuration = configuration
                .with_key_file(file)
                .map_err(RoleError::Config)?;
        }
        let configuration = configuration.with_routing(node.routing.clone());
        configuration.announce_through(&node);
        configuration.on_change(node.ports.audit(grpc_address(self.nacos), "Nacos"));

        let configuration = configuration.with_nodes(ClusterNodes {
            name: node.name.clone(),
            names: members,
            voters,
            caller: node.cluster.caller(WATCHERS_CLASS, WATCHERS_QUERY_TIMEOUT),
            node_caller: node.cluster.caller(NODE_CLASS, NODE_QUERY_TIMEOUT),
            endpoints: Endpoints {
                nacos: client_address(&node, self.nacos, self.advertise.as_deref()),
                apollo: client_address(&node, self.apollo, self.advertise_apollo.as_deref()),
            },
            lists_peers: self.list_peers,
        });

        // Other nodes ask for this node's watchers to list those of the whole cluster.
        let watchers_source = configuration.clone();
        node.cluster.serve(
            WATCHERS_CLASS,
            Box::new(move |content, reply| {
                if let Some(response) = watchers_source.handle_watchers_query(&content) {
                    reply(response);
                }
            }),
        );

        let mut availability = node.view.watch_availability(GROUP);
        // Without a majority, the ports open before the log is loaded and serve only discovery.
        let is_loaded = tokio::select! {
            () = load_and_enable(&node, &configuration) => true,
            _ = availability.wait_for(|current| *current != Availability::Serving) => false,
        };
        node.until_routing_loaded().await;
        self.open_ports(&node, &configuration).await?;
        if !is_loaded {
            load_and_enable(&node, &configuration).await;
        }

        // Other nodes list this one only after its ports are open.
        let service = configuration.clone();
        let runtime = tokio::runtime::Handle::current();
        node.cluster.serve(
            NODE_CLASS,
            Box::new(move |content, reply| {
                let service = service.clone();
                runtime.spawn(async move {
                    if let Some(response) = service.handle_node_query(&content).await {
                        reply(response);
                    }
                });
            }),
        );

        tracing::info!(nacos = %self.nacos, apollo = %self.apollo, "configuration service listening");
        Ok(configuration)
    }
}

impl Config {
    async fn open_ports(
        &self,
        node: &Node,
        configuration: &Configuration,
    ) -> Result<(), RoleError> {
        let nacos = self.serve_nacos(node, configuration).await;
        let apollo =
            configuration.with_availability_check(api::apollo_router(configuration.clone()));
        let apollo = apollo.merge(api::nacos_console_probes(configuration.clone()));
        let apollo = node
            .ports
            .serve_under("config.apollo", self.apollo, &APOLLO_PATHS, apollo)
            .await;

        for (key, addr, listen_result) in [
            ("config.nacos", self.nacos, nacos),
            ("config.apollo", self.apollo, apollo.map(drop)),
        ] {
            node.ports
                .served("configuration service", (key, addr), listen_result)?;
        }
        Ok(())
    }

    /// Starts the Nacos HTTP and gRPC listeners, which serve both configuration and naming
    /// requests.
    async fn serve_nacos(&self, node: &Node, configuration: &Configuration) -> std::io::Result<()> {
        let listener = node
            .ports
            .listen("config.nacos", grpc_address(self.nacos))?;

        let http = configuration.with_availability_check(api::nacos_router(configuration.clone()));
        let http = api::with_login(configuration.clone(), http)
            .merge(api::nacos_public_router(configuration.clone()));
        let bound = node
            .ports
            .serve_under("config.nacos", self.nacos, &["/nacos/"], http)
            .await?;

        let context = self.context_path.clone();
        let rewrite = Box::new(move |path: &str| paths::canonical_path(&context, path));
        node.ports.rewrite_paths(bound, rewrite).await;

        let services = naming::naming_routes(node.registry.clone());
        let services = api::with_login(configuration.clone(), services);
        node.ports
            .serve_under("config.nacos", self.nacos, &NAMING_PATHS, services)
            .await?;

        let naming = Arc::new(naming::NamingForwarder(node.registry.clone()));
        diwan_core_cold::spawn(api::serve_grpc(
            listener,
            configuration.clone(),
            Some(naming),
        ));
        Ok(())
    }
}

impl Running for Configuration {
    fn routes(&self) -> Router {
        self.clone().admin_router()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::collect_metrics(self, readings) })
    }

    fn problems(&self) -> Task<'_, Vec<String>> {
        Box::pin(self.describe_missing_keys())
    }

    fn connections<'a>(&'a self, query: &'a ConnectionQuery) -> Task<'a, Vec<InstanceConnection>> {
        Box::pin(async { self.application_connections(query) })
    }

    fn movable_client_count(&self) -> Option<usize> {
        Some(self.connection_count())
    }

    fn move_clients(&self, order: diwan_service_role::MoveOrder) -> Task<'_, usize> {
        Box::pin(async move { self.reset_connections(&order) })
    }

    fn stop(&self) -> Task<'_, ()> {
        Configuration::stop(self);
        // Give the pending reset requests time to reach the clients before the process exits.
        Box::pin(tokio::time::sleep(SHUTDOWN_GRACE_PERIOD))
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        Vec::from_iter(self.archive_status().map(|status| (GROUP, status)))
    }
}
