//! The registry's role: its ports, and the group of its settings.

mod metrics;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use diwan_auth::{Login, RegistryKeys};
use diwan_metrics::Readings;
use diwan_net::ServerOptions;
use diwan_registry::api::{self, Http, Nodes, OPERATE_CLASS, Operators};
use diwan_registry::settings::{Settings, Table};
use diwan_registry::state;
use diwan_registry_wire::nodes::NODES_CLASS as CLASS;
use diwan_runtime::{GroupOptions, NodeHandle};
use diwan_service_host::Signals;
use serde::Deserialize;
use tokio::sync::watch;

use super::group::{advertised, barrier, caller, members, proposer, until_member, watch_members};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::security::access_keys;
use super::settings::{ConfigError, role_section, within};
use super::{ServeError, io};

/// The group whose log holds the settings. Its members are the registry's nodes.
const GROUP: &str = "registry";

pub(crate) const ROLE: Role = Role {
    name: "registry",
    title: "a registry",
    off: ("no-registry", "Be no service registry"),
    keys: Registry::KEYS,
    logs: &[GROUP],
    came_later: false,
    routes: "\
GET  /registry/v1/nodes           the service registry, if this node is one; also services, instances, subscribers,
                                  push-history ?service=, diff ?one=NODE&other=NODE, switch, offline, keys, guard
POST /registry/v1/switch          ?push=open or close; offline, online ?ip=; keys; guard/release ?service=
DELETE /registry/v1/keys          ?name=
",
    read,
};

role_section! { registry: Registry {
    enabled: bool = true,
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9600)),
    session_http: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9603)),
    meta_http: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9615)),
    advertise: Option<String> = None,
    allow: Vec<String> = Vec::new(),
    mosn: Option<SocketAddr> = None,
    access_keys_file: Option<PathBuf> = None,
    grace_ms: u64 = 1500,
    lease_ms: u64 = 30_000,
    guard_ms: u64 = 300_000,
} }

#[derive(Debug)]
struct Config {
    table: Registry,
    access_keys: Option<RegistryKeys>,
}

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Registry::read(text)?;
    if let Some(mosn) = table.mosn
        && !mosn.ip().is_loopback()
    {
        return Err(ConfigError(format!(
            "registry.mosn = {mosn}: it is for applications of this machine, so it must be an address of loopback, such as 127.0.0.1:{}",
            mosn.port()
        )));
    }
    within("registry.grace_ms", table.grace_ms, 0, 600_000)?;
    within("registry.lease_ms", table.lease_ms, 5000, 86_400_000)?;
    within("registry.guard_ms", table.guard_ms, 0, 86_400_000)?;
    let access_keys = table.access_keys_file.as_deref().map(access_keys);
    Ok(Box::new(Config {
        access_keys: access_keys.transpose()?,
        table,
    }))
}

/// This node's registry, for its other roles.
#[derive(Default)]
pub(crate) struct LocalRegistry {
    /// The registry's Bolt address. It is not set if the role is off.
    pub(crate) address: OnceLock<SocketAddr>,
    /// Once it runs.
    pub(crate) http: OnceLock<Http>,
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        vec![
            ("registry.listen", self.table.listen),
            ("registry.session_http", self.table.session_http),
        ]
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let (settings, signals) = Settings::new();
        let (node, replica) = (node.clone(), settings.clone());
        let _ = node.registry.address.set(self.table.listen);
        let group = GroupOptions::new(GROUP, node.members.clone(), move || replica.machine());
        Ok(Prepared {
            groups: vec![group],
            reads: Vec::new(),
            start: Box::new(move |handle| {
                Box::pin(async move {
                    let http = self.start(&node, &handle, settings, signals).await?;
                    let _ = node.registry.http.set(http.clone());
                    Ok(Box::new(http) as Box<dyn Running>)
                })
            }),
        })
    }
}

impl Config {
    async fn start(
        self,
        own: &Node,
        node: &NodeHandle,
        settings: Settings,
        signals: Signals<Table>,
    ) -> Result<Http, ServeError> {
        let Self { table, access_keys } = self;
        let listen = table.listen;
        let advertise = advertised("registry", listen, table.advertise.as_deref(), &own.name);
        until_member(node, GROUP).await;
        let (tell, all) = watch::channel(members(node, GROUP).await);
        tokio::spawn(watch_members(node.clone(), GROUP, tell));
        let propose = proposer(node.clone(), GROUP);
        let barrier = barrier(node.clone(), GROUP);
        let host = settings.start(signals, propose, barrier);
        // Nothing is to be pushed that an operator has stopped.
        if !host.read(SETTINGS_TIMEOUT).await {
            tracing::warn!(
                "the registry begins without its settings: nobody leads the group `{GROUP}`"
            );
        }
        let registry = api::start(api::Options {
            listen,
            advertise: advertise.clone(),
            config: state::Config {
                grace: Duration::from_millis(table.grace_ms),
                lease: Duration::from_millis(table.lease_ms),
                guard_max: Duration::from_millis(table.guard_ms),
                seed: diwan_runtime::random(),
                ..state::Config::default()
            },
            server: ServerOptions {
                policy: own.transport.policy("registry.listen"),
                ..ServerOptions::default()
            },
            settings,
            nodes: Some(Nodes {
                name: own.name.to_string(),
                all: all.clone(),
                call: caller(node.clone(), CLASS, CALL_TIMEOUT),
            }),
            directory: Some(own.data.join("registry")),
            access_keys,
        })
        .map_err(io(format!(
            "registry at {listen} (registry.listen; --no-registry if this node is not to be one)"
        )))?;
        let received = registry.clone();
        node.serve(
            CLASS,
            Arc::new(move |content, reply| {
                received.received(content, |answer| reply.send(answer));
            }),
        );
        let asked = registry.clone();
        node.serve(
            OPERATE_CLASS,
            Arc::new(move |content, reply| {
                asked.asked(&content, |answer| reply.send(answer));
            }),
        );
        let http = Http {
            registry: registry.clone(),
            settings: host,
            nodes: Some(Nodes {
                name: own.name.to_string(),
                all,
                call: caller(node.clone(), OPERATE_CLASS, CALL_TIMEOUT),
            }),
        };
        let operators = Operators {
            registry: registry.clone(),
            login: Login::shared(&own.users, true),
            always_required: own.has_login,
        };
        let mut ports = vec![
            (
                "registry.session_http",
                table.session_http,
                http.clone().session(&operators),
            ),
            (
                "registry.meta_http",
                table.meta_http,
                http.clone().meta(&operators),
            ),
        ];
        if let Some(addr) = table.mosn {
            let advertised = advertise.parse::<SocketAddr>();
            let ip = advertised.map_or(listen.ip(), |advertised| advertised.ip());
            ports.push((
                "registry.mosn",
                addr,
                api::mosn(registry.clone(), ip, &own.name.to_string()),
            ));
        }
        for (key, addr, router) in ports {
            let served = own.http.serve(key, addr, router).await;
            own.ports
                .served("registry over HTTP", (key, addr), served)?;
        }
        tracing::info!(%listen, http = %table.session_http, "registry");
        Ok(http)
    }
}

impl Running for Http {
    fn routes(&self) -> Router {
        self.clone().operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(&self.registry.status().await, readings) })
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(self.registry.stop())
    }
}

/// A registry that begins looks so long for its settings: a node without a majority has to serve, too.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);

/// A node that says nothing for so long is asked again.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
