//! The role that keeps traces: ports for those who send spans and those who look at them. It has no log: each node keeps what it is sent.

mod access;
mod metrics;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan::trace::{Options, Tracer};
use diwan_metrics::Readings;
use diwan_net::admission::CLIENT_CONNECTIONS;
use diwan_observe::api::{NODES_CLASS, Nodes, Observe};
use diwan_observe::store::{Retention, Store};
use diwan_runtime::NodeHandle;
use serde::Deserialize;
use tokio::sync::watch;

use super::group::caller;
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::settings::{ConfigError, role_section, within};
use super::transport::OWN_TRACES;
use super::{ServeError, all_logs, io as failed};
use access::Access;
use diwan_http::server::serve_in;

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Another node adds what it has within this, or the answer says that it did not.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How often it is looked who the others are.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);
/// How often it is asked which traces programs of other nodes keep.
const LEARN_EVERY: Duration = Duration::from_secs(1);

/// Those that OpenTelemetry's, Zipkin's, Jaeger's and SOFALookout's clients look for.
const OTLP_GRPC: SocketAddr = local(4317);
const OTLP_HTTP: SocketAddr = local(4318);
const ZIPKIN: SocketAddr = local(9411);
const JAEGER: SocketAddr = local(16686);
const LOOKOUT: SocketAddr = local(7200);

pub(crate) const ROLE: Role = Role {
    name: "observe",
    title: "a store of traces",
    off: ("no-observe", "Take and show no traces"),
    keys: Config::KEYS,
    logs: &[],
    came_later: true,
    routes: "\
GET  /observe/v1/status           traces of all nodes, if this one keeps any: what came, what was dropped and why
GET  /observe/v1/services         what services did in the last minute: calls, errors, how long they took
GET  /observe/v1/traces           ?service=&operation=&error&slow=1s&since=1h&where=amount>1000&limit=; /{id}: its spans in order
",
    read,
};

role_section! { observe: Config {
    enabled: bool = true,
    otlp_grpc: SocketAddr = OTLP_GRPC,
    otlp_http: SocketAddr = OTLP_HTTP,
    zipkin: SocketAddr = ZIPKIN,
    jaeger: SocketAddr = JAEGER,
    lookout: SocketAddr = LOOKOUT,
    keep_hours: u64 = 72,
    bytes_max: u64 = 2 << 30,
    login: bool = false,
    write_token_file: Option<PathBuf> = None,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Config::read(text)?;
    within("observe.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
    within("observe.bytes_max", table.bytes_max, 16 << 20, 1 << 50)?;
    access::write_token(&table)?;
    Ok(Box::new(table))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let own = node.clone();
        Ok(Prepared {
            groups: Vec::new(),
            reads: Vec::new(),
            start: Box::new(move |node| {
                Box::pin(async move {
                    let running = self.start(own, node).await?;
                    Ok(Box::new(running) as Box<dyn Running>)
                })
            }),
        })
    }
}

impl Config {
    async fn start(self, own: Node, node: NodeHandle) -> Result<Observe, ServeError> {
        let directory = own.data.join("observe");
        let retention = Retention {
            keep: Duration::from_secs(self.keep_hours * 3_600),
            bytes_max: self.bytes_max,
        };
        let what = format!("traces in {}", directory.display());
        let opening = tokio::task::spawn_blocking(move || Store::open(directory, retention));
        let store = opening.await.map_err(io::Error::other).flatten();
        let observe = Observe::new(store.map_err(failed(what))?);
        let observe = among_nodes(observe, own.name.to_string(), &node);
        let access = Access::new(&self, &own.users).map_err(ServeError::Config)?;
        let http = |key, addr, router| own.http.serve(key, addr, access.guard(router));
        let ports = [
            (
                "observe.otlp_grpc",
                self.otlp_grpc,
                grpc(&own, self.otlp_grpc, access.guard(observe.otlp_grpc())),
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
            own.ports.served("traces", (key, addr), listens)?;
        }
        if own.transport.requires_tls("observe.otlp_http") {
            // The node's own exporter has no TLS, so it gets a separate port on loopback.
            let router = access.guard(observe.otlp());
            let served = own.http.serve_under(OWN_TRACES, local(0), &["/"], router);
            trace_own_calls(served.await.map_err(failed(OWN_TRACES))?);
        } else if !own.ports.taken().contains("observe.otlp_http") {
            trace_own_calls(self.otlp_http);
        }
        tracing::info!(otlp_grpc = %self.otlp_grpc, otlp_http = %self.otlp_http, zipkin = %self.zipkin, jaeger = %self.jaeger, lookout = %self.lookout, "traces");
        Ok(observe)
    }
}

/// The node's calls are in traces, too: it is who calls the participants of sagas.
fn trace_own_calls(otlp_http: SocketAddr) {
    let ip = match otlp_http.ip() {
        ip if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        ip => ip,
    };
    let to = SocketAddr::new(ip, otlp_http.port()).to_string();
    if let Err(error) = Tracer::global().connect(Options::new(to, "diwan")) {
        tracing::warn!(%error, "calls of this node are in no trace");
    }
}

/// Asks the other nodes, and answers them.
fn among_nodes(observe: Observe, own: String, node: &NodeHandle) -> Observe {
    let (tell, others) = watch::channel(Vec::new());
    let observe = observe.among(Nodes {
        others,
        call: caller(node.clone(), NODES_CLASS, CALL_TIMEOUT),
    });
    tokio::spawn(watch_others(own, node.clone(), tell));
    let learning = observe.clone();
    tokio::spawn(async move {
        let mut known = HashMap::new();
        loop {
            tokio::time::sleep(LEARN_EVERY).await;
            learning.learn_from_others(&mut known).await;
        }
    });
    let (received, runtime) = (observe.clone(), tokio::runtime::Handle::current());
    node.serve(
        NODES_CLASS,
        Arc::new(move |content, reply| {
            let received = received.clone();
            runtime.spawn(async move {
                // Otherwise it is told that there was a failure.
                if let Some(answer) = received.received_from_node(&content).await {
                    reply.send(answer);
                }
            });
        }),
    );
    observe
}

/// All members of any group but this one.
async fn watch_others(own: String, node: NodeHandle, tell: watch::Sender<Vec<String>>) {
    while !tell.is_closed() {
        let members = node.ask(|node| {
            let groups = node.metrics().groups.into_iter().map(|group| group.name);
            let logs = all_logs().map(str::to_owned).chain(groups);
            let members = logs.flat_map(|log| node.members(&log));
            members.collect::<BTreeSet<String>>()
        });
        let members = members.await.unwrap_or_default().into_iter();
        let others: Vec<String> = members.filter(|name| *name != own).collect();
        tell.send_if_modified(|known| std::mem::replace(known, others.clone()) != others);
        tokio::time::sleep(MEMBERS_EVERY).await;
    }
}

fn grpc(own: &Node, addr: SocketAddr, router: Router) -> io::Result<()> {
    let listener = own.transport.listen("observe.otlp_grpc", addr)?;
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
