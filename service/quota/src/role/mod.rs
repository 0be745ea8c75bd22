//! The role of a token server: its ports, and the group whose log holds the rules.

mod metrics;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use diwan_archive::Status;
use diwan_auth::BrowserPolicy;
use diwan_metrics::Readings;
use diwan_quota::api::{self, Quota};
use diwan_quota::state::Quotas;
use diwan_runtime::NodeHandle;
use diwan_service_host::Options;
use serde::Deserialize;
use tokio::sync::watch;

use super::ServeError;
use super::access::reject_foreign_pages;
use super::group::{advertised, caller, members, watch_members};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::settings::{ConfigError, role_section};

/// The group whose log holds the rules.
const GROUP: &str = "quota";
/// What nodes say to each other goes under it.
const CLASS: &str = "diwan.quota";
/// How long a node has to answer another one.
const CALL_TIMEOUT: Duration = Duration::from_millis(200);
/// Sentinel's.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 18730);
const COMMANDS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8719);

pub(crate) const ROLE: Role = Role {
    name: "quota",
    title: "a token server",
    off: ("no-quota", "Share no limits among Sentinel's clients"),
    keys: Config::KEYS,
    logs: &[GROUP],
    came_later: true,
    routes: "\
GET  /quota/v1/status             limits that applications share, if this node has them; also applications, guarded
GET  /quota/v1/rules              all rules; /{namespace}; PUT replaces an application's, POST /{namespace}/rollback
",
    read,
};

role_section! { quota: Config {
    enabled: bool = true,
    listen: SocketAddr = LISTEN,
    commands: SocketAddr = COMMANDS,
    advertise: Option<String> = None,
    allow: Vec<String> = Vec::new(),
    open: bool = false,
    trust_addresses: bool = false,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Config::read(text)?;
    if !table.commands.ip().is_loopback() && !table.open {
        return Err(ConfigError(format!(
            "quota.commands = {}: whoever reaches it changes every limit; set quota.open = true if that is meant",
            table.commands
        )));
    }
    Ok(Box::new(table))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        node.host_with(GROUP, Quotas::default(), move |own, handle, options| {
            self.start(own, handle, options)
        })
    }
}

impl Config {
    async fn start(
        self,
        own: Node,
        node: NodeHandle,
        options: Options<Quotas>,
    ) -> Result<Quota, ServeError> {
        let (tell, all) = watch::channel(members(&node, GROUP).await);
        tokio::spawn(watch_members(node.clone(), GROUP, tell));
        let quota = Quota::start(api::Options {
            host: options,
            node: own.name.to_string(),
            all,
            call: caller(node.clone(), CLASS, CALL_TIMEOUT),
            advertise: advertised("quota", self.listen, self.advertise.as_deref(), &own.name),
            trusts_addresses: self.trust_addresses,
        });
        let received = quota.clone();
        node.serve(
            CLASS,
            Arc::new(move |content, reply| {
                received.received(content, |answer| reply.send(answer));
            }),
        );
        let tokens = own.transport.listen("quota.listen", self.listen);
        let tokens = tokens.map(|listener| quota.serve_tokens(listener));
        let commands = quota
            .clone()
            .commands()
            .layer(from_fn_with_state(self.open, reject_web_pages));
        let commands = own.http.serve("quota.commands", self.commands, commands);
        for (key, addr, listens) in [
            ("quota.listen", self.listen, tokens),
            ("quota.commands", self.commands, commands.await),
        ] {
            own.ports.served("shared limits", (key, addr), listens)?;
        }
        tracing::info!(tokens = %self.listen, commands = %self.commands, "shared limits");
        Ok(quota)
    }
}

/// Sentinel's commands make changes on GET, so even an image in a web page could send one.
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
        self.clone().operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(self, readings) })
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let archive = self.archive().map(|one| (GROUP, one.status()));
        archive.into_iter().collect()
    }
}
