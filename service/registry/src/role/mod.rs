//! The registry role: its settings, its listeners and the Raft group that stores the replicated
//! settings.

mod metrics;
mod saved_settings;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan_core_auth::{Login, Principal, RegistryKeys};
use diwan_core_metrics::Readings;
use diwan_core_net::ServerOptions;
use diwan_core_rollout::starter::PlacedService;
use diwan_core_rollout::{Routing, Rules};
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_service_role::{
    Availability, ClusterView, ConnectionQuery, LogSpec, NacosPeer, Node, OwnInstance, PortKind,
    Prepared, RegisteredInstance, RegistryService, Role, RoleDescriptor, RoleError, RulesError,
    Running, Storage, Task, TlsSupport, WithoutMajority, role_section, secrets,
};
use diwan_storage_service_host::{CallError, Caller, PendingCall, Signals};
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_nacos::{Failure, Instance, InstanceRequest, ItemName, Payload, Request};
use diwan_wire_registry::nodes::NODES_CLASS as CLASS;

use crate::api::{self, NodeTransport, OPERATE_CLASS, OperatorAuth, RegistryHttp};
use crate::settings::{Settings, SettingsTable};
use crate::state;

/// Name of the Raft group that stores the settings. Its members are the registry's nodes.
const GROUP: &str = "registry";

/// Descriptor of the registry role, for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "registry",
    off: ("no-registry", "Disable the service registry"),
    logs: &[GROUP],
    came_later: false,
    shared_logins: &["access_keys_file"],
    // Access keys do not protect these ports, because subscribers never sign.
    ports: &[
        PortKind::new("registry.listen", TlsSupport::None, &[])
            .without_majority(WithoutMajority::Pause),
        PortKind::new("registry.session_http", TlsSupport::Offered, &[])
            .without_majority(WithoutMajority::Pause),
        PortKind::new("registry.meta_http", TlsSupport::Full, &[]),
        PortKind::new("registry.mosn", TlsSupport::Offered, &[]),
    ],
    is_audited,
    shared: &["access_keys_file"],
    ..RoleDescriptor::new("registry", Registry::KEYS, parse_role_config)
};

fn is_audited(method: &axum::http::Method, path: &str) -> bool {
    const CHANGES: [&str; 5] = [
        "/api/clientManager/",
        "/api/clients/off",
        "/blacklist/",
        "/datainfoid/",
        "/persistentData/",
    ];
    let is_change =
        CHANGES.iter().any(|prefix| path.starts_with(prefix)) && !path.ends_with("/queryClientOff");
    // The push switch changes state with any HTTP method.
    path.starts_with("/stopPushDataSwitch/") || !method.is_safe() && is_change
}

role_section! { registry: Registry {
    /// enable the service registry
    enabled: bool = true,
    /// SOFARegistry session server (Bolt)
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9600)),
    /// SOFARegistry session HTTP API (server list)
    session_http: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9603)),
    /// SOFARegistry meta HTTP API
    meta_http: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9615)),
    /// address advertised to clients, if it differs from the listen address
    advertise: Option<String> = None,
    /// networks that may connect to this role's ports; overrides security.allow
    allow: Vec<String> = Vec::new(),
    /// MOSN sidecar registry API (loopback only)
    mosn: Option<SocketAddr> = None,
    /// file with access keys; if set, registrations must be signed with an access key
    access_keys_file: Option<PathBuf> = None,
    /// time in milliseconds for which the instances of a broken connection are kept
    grace_ms: u64 = 1500,
    /// time in milliseconds after which an unresponsive node is considered lost
    lease_ms: u64 = 30_000,
    /// maximum time in milliseconds for which instances are retained after an instance list shrinks
    /// suddenly
    guard_ms: u64 = 300_000,
} }

#[derive(Debug)]
struct RegistryRole {
    table: Registry,
    access_keys: Option<RegistryKeys>,
}

/// Reads the keys with which clients sign their registrations.
fn read_access_keys(path: &Path) -> Result<RegistryKeys, ConfigError> {
    let name = "registry.access_keys_file";
    let keys = RegistryKeys::parse(&secrets::read_secret_text(name, path)?);
    keys.map_err(|error| ConfigError(format!("{name} = {path:?}: {error}")))
}

fn parse_role_config(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Registry::read(text)?;
    if let Some(mosn) = table.mosn
        && !mosn.ip().is_loopback()
    {
        return Err(ConfigError(format!(
            "registry.mosn = {mosn}: this API is for applications on this host, so it must \
             use a loopback address such as 127.0.0.1:{}",
            mosn.port()
        )));
    }

    check_in_range("registry.grace_ms", table.grace_ms, 0, 600_000)?;
    check_in_range("registry.lease_ms", table.lease_ms, 5000, 86_400_000)?;
    check_in_range("registry.guard_ms", table.guard_ms, 0, 86_400_000)?;

    let access_keys = table.access_keys_file.as_deref().map(read_access_keys);
    Ok(Box::new(RegistryRole {
        access_keys: access_keys.transpose()?,
        table,
    }))
}

impl Role for RegistryRole {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn required_ports(&self) -> Vec<(&'static str, SocketAddr)> {
        vec![
            ("registry.listen", self.table.listen),
            ("registry.session_http", self.table.session_http),
        ]
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        let (settings, signals) = Settings::new();
        let _ = storage.registry.address.set(self.table.listen);

        let replica = settings.clone();
        let log = LogSpec::new(GROUP, move || replica.machine());
        let prepared = Prepared::new(vec![log], async |node| {
            let http = self.start(&node, settings, signals).await?;
            let _ = node.registry.service.set(Arc::new(http.clone()));
            Ok(http)
        });

        // Discovery must work without a leader.
        Ok(Prepared {
            reads: Vec::new(),
            ..prepared
        })
    }
}

impl RegistryRole {
    /// Starts the registry, connects it to the other nodes, and opens its HTTP ports.
    async fn start(
        self,
        node: &Node,
        settings: Settings,
        signals: Signals<SettingsTable>,
    ) -> Result<RegistryHttp, RoleError> {
        let Self { table, access_keys } = self;
        let listen = table.listen;
        let advertise = node.advertised("registry", listen, table.advertise.as_deref());

        node.until_member(GROUP).await;
        let members = node.watch_members(GROUP).await;
        let voters = node.watch_voters(GROUP).await;
        let propose = node.cluster.proposer(GROUP);
        let barrier = node.cluster.barrier(GROUP);
        let host = settings.start(signals, propose, barrier);

        // Load the settings first, so that the registry does not push while an operator has stopped
        // pushes.
        let saved_path = node.data.join(SAVED_SETTINGS_FILE);
        saved_settings::load_and_keep_saving(saved_path, settings.clone(), host.clone()).await;

        let registry = api::start_registry(api::Options {
            listen,
            advertise: advertise.clone(),
            config: state::Config {
                grace: Duration::from_millis(table.grace_ms),
                lease: Duration::from_millis(table.lease_ms),
                guard_max: Duration::from_millis(table.guard_ms),
                seed: u64::from_ne_bytes(diwan_core_auth::random_bytes()),
                ..state::Config::default()
            },
            server: ServerOptions {
                policy: node.ports.policy("registry.listen"),
                ..ServerOptions::default()
            },
            settings,
            nodes: Some(NodeTransport {
                name: node.name.clone(),
                members: members.clone(),
                voters: voters.clone(),
                caller: Arc::new(FenceAwareCaller {
                    caller: node.cluster.caller(CLASS, CALL_TIMEOUT),
                    view: node.view.clone(),
                }),
            }),
            directory: Some(node.data.join("registry")),
            access_keys,
        })
        .map_err(RoleError::io(format!(
            "cannot start the registry at {listen} (change registry.listen, or pass \
             --no-registry to disable it)"
        )))?;

        serve_node_requests(node, &registry);
        registry.publish_routing_to(node.routing.clone());

        let http = RegistryHttp {
            registry,
            settings: host,
            nodes: Some(NodeTransport {
                name: node.name.clone(),
                members,
                voters,
                caller: node.cluster.caller(OPERATE_CLASS, CALL_TIMEOUT),
            }),
            users: Some(node.users.clone()),
            configs: node.config.clone(),
        };
        http.start_nacos(node.view.clone());

        open_http_ports(node, &table, &http, &advertise).await?;

        tracing::info!(%listen, http = %table.session_http, "registry listening");
        Ok(http)
    }
}

/// Passes the replication messages and admin requests of other nodes to the registry.
fn serve_node_requests(node: &Node, registry: &api::Handle) {
    let replication_handle = registry.clone();
    node.cluster.serve(
        CLASS,
        Box::new(move |content, reply| {
            replication_handle.handle_node_message(content, reply);
        }),
    );

    let admin_handle = registry.clone();
    node.cluster.serve(
        OPERATE_CLASS,
        Box::new(move |content, reply| {
            admin_handle.handle_admin_request(&content, reply);
        }),
    );
}

/// Opens the ports of SOFARegistry's session and meta servers, and MOSN's if it is configured.
async fn open_http_ports(
    node: &Node,
    table: &Registry,
    http: &RegistryHttp,
    advertise: &str,
) -> Result<(), RoleError> {
    let registry = &http.registry;
    let operators = OperatorAuth {
        registry: registry.clone(),
        login: Login::for_cluster_users(&node.users, true),
        always_required: node.has_login,
    };

    let mut ports = vec![
        (
            "registry.session_http",
            table.session_http,
            http.clone().session_routes(&operators),
        ),
        (
            "registry.meta_http",
            table.meta_http,
            http.clone().meta_routes(&operators),
        ),
    ];

    if let Some(addr) = table.mosn {
        let advertised = advertise.parse::<SocketAddr>();
        let ip = advertised.map_or(table.listen.ip(), |advertised| advertised.ip());
        ports.push((
            "registry.mosn",
            addr,
            api::mosn_router(registry.clone(), ip, &node.name),
        ));
    }

    for (key, addr, router) in ports {
        let served = node.serve_http(key, addr, router).await;
        node.ports.served("registry", (key, addr), served)?;
    }
    Ok(())
}

/// Keeps a fenced node from replicating its outdated instances to the members.
struct FenceAwareCaller {
    caller: Arc<dyn Caller>,
    view: Arc<ClusterView>,
}

impl Caller for FenceAwareCaller {
    fn request(&self, to: &str, request: bytes::Bytes) -> PendingCall {
        if self.view.availability(&[GROUP]) == Availability::Fenced {
            return Box::pin(async { Err(CallError::NotSent("this node is fenced".to_owned())) });
        }
        self.caller.request(to, request)
    }
}

impl RegistryService for RegistryHttp {
    fn admin_routes(&self) -> Router {
        self.routes()
    }

    fn nacos_routes(&self) -> Router {
        self.clone().nacos_router()
    }

    fn nacos_request(
        &self,
        peer: NacosPeer,
        caller: Principal,
        request: Request,
    ) -> Task<'_, Result<Payload, Failure>> {
        Box::pin(self.handle_nacos(peer, caller, request))
    }

    fn change_persistent<'a>(
        &'a self,
        caller: &'a Principal,
        request: InstanceRequest,
    ) -> Task<'a, Result<(), Failure>> {
        Box::pin(async {
            self.change_persistent_instance(caller, request)
                .await
                .map(drop)
        })
    }

    fn listed_instances<'a>(
        &'a self,
        caller: &'a Principal,
        service: &'a ItemName,
    ) -> Task<'a, Result<Vec<Instance>, Failure>> {
        Box::pin(self.list_instances_of(caller, service))
    }

    fn service_names(&self) -> Task<'_, Result<Vec<ItemName>, Failure>> {
        Box::pin(self.list_all_services())
    }

    fn nacos_closed(&self, connection: u64, cause: diwan_service_role::CloseCause) {
        use diwan_service_role::CloseCause;
        match cause {
            CloseCause::Client => self.close_nacos(connection),
            CloseCause::Moved => self.close_moved_nacos(connection),
            CloseCause::Silence => self.close_silent_nacos(connection),
        }
    }

    fn instances(&self) -> Task<'_, Option<Vec<RegisteredInstance>>> {
        Box::pin(self.all_instances())
    }

    fn placed_services(&self) -> Task<'_, Option<(Arc<Routing>, Vec<PlacedService>)>> {
        Box::pin(self.list_placed_services())
    }

    fn register_exclusively(&self, instance: OwnInstance) {
        self.registry.register_exclusively(instance);
    }

    fn refresh_routing(&self) -> Task<'_, Result<(), RulesError>> {
        Box::pin(self.load_committed_rules())
    }

    fn replace_rules<'a>(
        &'a self,
        rules: &'a Rules,
        revision: u64,
    ) -> Task<'a, Result<(), RulesError>> {
        Box::pin(self.store_rules(rules, revision))
    }
}

impl Running for RegistryHttp {
    fn routes(&self) -> Router {
        self.clone().admin_routes()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async {
            metrics::record_metrics(&self.registry.status().await, readings);
            self.record_service_metrics(readings).await;
        })
    }

    fn connections<'a>(&'a self, query: &'a ConnectionQuery) -> Task<'a, Vec<InstanceConnection>> {
        Box::pin(self.registry.application_connections(query.clone()))
    }

    fn silent_sockets(&self) -> Task<'_, Vec<String>> {
        Box::pin(self.registry.silent_sockets())
    }

    fn movable_client_count(&self) -> Option<usize> {
        Some(self.registry.connections())
    }

    fn move_clients(&self, order: diwan_service_role::MoveOrder) -> Task<'_, usize> {
        Box::pin(self.registry.move_clients(order))
    }

    fn security_notes(&self) -> Task<'_, Vec<String>> {
        let registrants = &self.registry.registrants;
        let notes = self
            .users
            .as_ref()
            .map(|users| registrants.describe_approvers(users));
        Box::pin(async { notes.unwrap_or_default() })
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(self.registry.stop())
    }
}

const SAVED_SETTINGS_FILE: &str = "registry-settings";

/// Timeout for a request to another node.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
