//! The role of a configuration service: its ports, and the group whose log holds the releases.

mod metrics;
mod naming;
mod users;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn_with_state;
use diwan_archive::Status;
use diwan_config::api::{self, Configuration, Nodes, WATCHERS_CLASS};
use diwan_config::state::Configs;
use diwan_metrics::Readings;
use diwan_runtime::NodeHandle;
use diwan_service_host::Options;
use serde::Deserialize;
use tokio::sync::watch;

pub(crate) use diwan_config::api::export::FILE_BYTES_MAX as IMPORT_BYTES_MAX;
pub(crate) use users::users_only;

use super::ServeError;
use super::group::{caller, members, watch_members};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::settings::{ConfigError, role_section};

/// The group whose log holds the releases.
pub(crate) const GROUP: &str = "config";
/// A node that says nothing for so long is left out of an answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const FAREWELL: Duration = Duration::from_millis(50);
/// Nacos' clients find the port for gRPC by the one for HTTP.
/// Source: alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/remote/client/grpc/GrpcSdkClient.java
const GRPC_OFFSET: u16 = 1000;
const NACOS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8848);
const APOLLO: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
const APOLLO_PATHS: [&str; 4] = [
    "/services/config",
    "/configs/",
    "/configfiles/",
    "/notifications/",
];

const NAMING_PATHS: [&str; 3] = ["/nacos/v1/ns/", "/nacos/v2/ns/", "/nacos/v3/client/ns/"];

pub(crate) const ROLE: Role = Role {
    name: "config",
    title: "a configuration service",
    off: ("no-config", "Serve no configuration"),
    keys: Config::KEYS,
    logs: &[GROUP],
    came_later: true,
    routes: "\
GET  /config/v1/items             configurations, if this node serves them; ?contains=; /{namespace}/{group}/{data id}, with /watchers
PUT  /config/v1/items/{namespace}/{group}/{data id}    a new value; DELETE; POST /rollback, /rollout, /promote, /halt
GET  /config/v1/users             who may log in; PUT and DELETE /{name}, /{name}/grants/{namespace}/{group}; /config/v1/access-keys/{application}
",
    read,
};

role_section! { config: Config {
    enabled: bool = true,
    nacos: SocketAddr = NACOS,
    apollo: SocketAddr = APOLLO,
    login: bool = false,
    open: bool = false,
    check_forms: bool = true,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Config::read(text)?;
    for (key, addr) in [("nacos", table.nacos), ("apollo", table.apollo)] {
        if !addr.ip().is_loopback() && !table.open && !table.login {
            return Err(ConfigError(format!(
                "config.{key} = {addr}: whoever reaches it reads and changes every configuration; set config.login = true, or config.open = true if that is meant"
            )));
        }
    }
    Ok(Box::new(table))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        node.host_with(GROUP, Configs::default(), move |own, node, options| {
            self.start(own, node, options)
        })
    }
}

fn grpc(http: SocketAddr) -> SocketAddr {
    SocketAddr::new(http.ip(), http.port().saturating_add(GRPC_OFFSET))
}

impl Config {
    async fn start(
        self,
        own: Node,
        node: NodeHandle,
        options: Options<Configs>,
    ) -> Result<Configuration, ServeError> {
        let (tell, all) = watch::channel(members(&node, GROUP).await);
        tokio::spawn(watch_members(node.clone(), GROUP, tell));
        let configuration = Configuration::start(
            options,
            self.check_forms,
            self.login.then(|| own.users.clone()),
        );
        if let Some(audit) = own.http.audit() {
            configuration.on_change(Box::new(audit.at(grpc(self.nacos)).changed("Nacos")));
        }
        let configuration = configuration.among(Nodes {
            name: own.name.to_string(),
            all,
            call: caller(node.clone(), WATCHERS_CLASS, CALL_TIMEOUT),
        });
        let asked = configuration.clone();
        node.serve(
            WATCHERS_CLASS,
            Arc::new(move |content, reply| {
                if let Some(answer) = asked.asked(&content) {
                    reply.send(answer);
                }
            }),
        );
        users::load(&own, &configuration).await;
        let nacos = self.serve_nacos(&own, &configuration).await;
        let apollo = api::apollo(configuration.clone());
        let apollo = own
            .http
            .serve_under("config.apollo", self.apollo, &APOLLO_PATHS, apollo)
            .await;
        for (key, addr, listens) in [
            ("config.nacos", self.nacos, nacos),
            ("config.apollo", self.apollo, apollo.map(drop)),
        ] {
            own.ports.served("configurations", (key, addr), listens)?;
        }
        tracing::info!(nacos = %self.nacos, apollo = %self.apollo, "configurations");
        Ok(configuration)
    }
}

impl Config {
    /// Both ports of Nacos' clients, for configurations and for services.
    async fn serve_nacos(&self, own: &Node, configuration: &Configuration) -> std::io::Result<()> {
        let listener = own.transport.listen("config.nacos", grpc(self.nacos))?;
        let files = from_fn_with_state(configuration.clone(), api::export::exchange);
        let http = api::nacos(configuration.clone()).layer(files);
        let http = api::guarded(configuration.clone(), http);
        own.http
            .serve_under("config.nacos", self.nacos, &["/nacos/"], http)
            .await?;
        let services = naming::routes(own.registry.clone());
        let services = api::guarded(configuration.clone(), services);
        own.http
            .serve_under("config.nacos", self.nacos, &NAMING_PATHS, services)
            .await?;
        let naming = Arc::new(naming::Registry(own.registry.clone()));
        tokio::spawn(api::serve(listener, configuration.clone(), Some(naming)));
        Ok(())
    }
}

impl Running for Configuration {
    fn routes(&self) -> Router {
        self.clone().operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(self, readings) })
    }

    fn stop(&self) -> Task<'_, ()> {
        Configuration::stop(self);
        // What is on its way to clients leaves before the process does.
        Box::pin(tokio::time::sleep(FAREWELL))
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        Vec::from_iter(self.archive_status().map(|status| (GROUP, status)))
    }
}
