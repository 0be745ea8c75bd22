//! The role of a host of sagas: its port, the groups whose logs hold them, and the way to participants.

mod beans;
mod concurrency;
mod invoke;
mod metrics;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::{Router, middleware};
use diwan_archive::Status;
use diwan_auth::{Login, PasswordFile};
use diwan_java::Types;
use diwan_metrics::Readings;
use diwan_role::read_barrier::{Groups, current};
use diwan_role::secrets::users;
use diwan_role::settings::{ConfigError, within};
use diwan_role::{
    LogSpec, Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task,
    TlsSupport, role_section,
};
use diwan_trace::SpanContext;
use tokio::sync::mpsc;

use crate::engine;
use crate::host::{self, HostError, Hosts, Shared, Signal, TRACE_HEADER};
use beans::Beans;
use invoke::Participants;

/// While nobody leads the first log it is asked again after this.
const PAUSE: Duration = Duration::from_millis(200);

/// The groups whose logs hold the sagas, the first one all of them unless `saga.logs` says otherwise. Their members are the hosts.
const GROUPS: [&str; 16] = [
    "saga", "saga-1", "saga-2", "saga-3", "saga-4", "saga-5", "saga-6", "saga-7", "saga-8",
    "saga-9", "saga-10", "saga-11", "saga-12", "saga-13", "saga-14", "saga-15",
];

const ROUTES: &str = "\
GET  /saga/v1/machines            sagas, if this node runs them: their machines; POST loads one
GET  /saga/v1/sagas               those that run; POST starts one; /{id}
POST /saga/v1/sagas/{id}/{what}   what an operator decides
";

/// The entry for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "a host of sagas",
    off: ("no-saga", "Run no sagas"),
    logs: &GROUPS,
    came_later: false,
    strict_defaults: &[("login", true)],
    shared_logins: &["login"],
    own_logins: &["users_file"],
    ports: &[PortKind::new(
        "saga.listen",
        TlsSupport::Full,
        &[&["saga.login", "saga.users_file"]],
    )
    .on_loopback_unless(&["login", "users_file"])],
    is_audited,
    routes: ROUTES,
    ..RoleDescriptor::new("saga", Saga::KEYS, read)
};

fn is_audited(is_read: bool, path: &str) -> bool {
    // Starting a saga is an application's call, and is not audited.
    !is_read && (path.starts_with("/saga/v1/machines") || path.starts_with("/saga/v1/sagas/"))
}

role_section! { saga: Saga {
    /// run sagas
    enabled: bool = true,
    /// applications that start sagas, over HTTP
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8792)),
    /// time for which a finished saga stays in memory
    keep_ended_ms: u64 = 60_000,
    /// number of logs over which sagas are spread; the same on all nodes, and cannot be changed
    logs: usize = 1,
    /// file with a name and a password per line, for logins over HTTP
    users_file: Option<PathBuf> = None,
    /// require a login, and accept the users of `diwan user`
    login: bool = false,
    /// the application's classes, written by diwan saga types
    types_file: Option<PathBuf> = None,
    /// maps the service names in saga definitions to RPC services
    services: BTreeMap<String, String> = BTreeMap::new(),
} }

#[derive(Debug)]
struct Config {
    table: Saga,
    users: PasswordFile,
}

fn router(hosts: &Hosts) -> Router {
    hosts
        .clone()
        .router()
        .layer(middleware::map_request(translate_trace))
}

/// Whichever headers say in which trace a saga is started, its log has one form of it.
async fn translate_trace(mut request: Request) -> Request {
    let came = SpanContext::from_headers(request.headers());
    if let Some(trace) = came.and_then(|came| came.to_text().parse().ok()) {
        request.headers_mut().insert(TRACE_HEADER, trace);
    }
    request
}

fn read(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Saga::read(text)?;
    within("saga.logs", table.logs as u64, 1, GROUPS.len() as u64)?;
    let users = users("saga.users_file", table.users_file.as_deref())?;
    Ok(Box::new(Config { table, users }))
}

/// A log of sagas.
struct Log {
    group: &'static str,
    shared: Shared,
    signals: mpsc::UnboundedReceiver<Signal>,
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn required_ports(&self) -> Vec<(&'static str, SocketAddr)> {
        vec![("saga.listen", self.table.listen)]
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        let types = self
            .table
            .types_file
            .as_deref()
            .map(diwan_generic::read_types);
        let types = types.transpose();
        let types =
            types.map_err(|why| RoleError::io("saga.types_file")(std::io::Error::other(why)))?;
        let bounds = engine::Config {
            retention_ms: self.table.keep_ended_ms,
            ..engine::Config::default()
        };
        let (mut logs, mut specs) = (Vec::new(), Vec::new());
        for &group in &GROUPS[..self.table.logs] {
            let (shared, signals) = Shared::new(bounds.clone(), Some(storage.archive(group)?));
            let replica = shared.clone();
            specs.push(LogSpec::new(group, move || replica.machine()));
            logs.push(Log {
                group,
                shared,
                signals,
            });
        }
        Ok(Prepared::new(specs, async |node| {
            self.start(&node, logs, types.unwrap_or_default()).await
        }))
    }
}

impl Config {
    async fn start(
        self,
        node: &Node,
        logs: Vec<Log>,
        types: Types,
    ) -> Result<RunningSagas, RoleError> {
        let names: Vec<&'static str> = logs.iter().map(|log| log.group).collect();
        let groups = Groups::new(&*node.cluster, &names);
        let beans = Beans {
            table: Arc::new(self.table.services),
            registry: node.registry.clone(),
        };
        let registry = node.registry.address.get().copied();
        let sagas = logs.iter().map(|log| log.shared.clone()).collect();
        let participants = Arc::new(Participants::new(registry, beans, types, sagas));
        let mut hosts = Vec::new();
        for log in logs {
            node.open_archive(log.shared.archive())?;
            let proposer = node.cluster.proposer(log.group);
            hosts.push(host::start_on(
                proposer,
                log.shared,
                log.signals,
                participants.clone(),
            ));
        }
        let hosts = Hosts::new(hosts);
        tokio::spawn(agree(hosts.clone(), node.clone()));
        tokio::spawn(know_java(hosts.clone(), participants.clone()));
        let questions = middleware::from_fn_with_state(groups, current);
        let addr = self.table.listen;
        let login = Login::new(self.users, self.table.login.then(|| node.users.clone()));
        if !addr.ip().is_loopback() && !login.is_enabled() {
            tracing::warn!(listen = %addr, "whoever reaches this port starts sagas and decides about them: set saga.login, or name users in saga.users_file");
        }
        let router = login.require_by_method(router(&hosts).layer(questions));
        let served = node.serve_http("saga.listen", addr, router).await;
        served.map_err(RoleError::io(format!(
            "sagas at {addr} (saga.listen; --no-saga if this node is to run none)"
        )))?;
        tracing::info!(listen = %addr, "sagas");
        Ok(RunningSagas {
            hosts,
            participants,
        })
    }
}

struct RunningSagas {
    hosts: Hosts,
    participants: Arc<Participants>,
}

impl Running for RunningSagas {
    fn routes(&self) -> Router {
        router(&self.hosts)
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        let (counts, rooms) = (self.hosts.counts(), self.participants.rooms());
        Box::pin(async move { metrics::read(&counts, &rooms, readings) })
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let hosts = self.hosts.iter().zip(GROUPS);
        let kept =
            |(host, group): (&host::Host, _)| Some((group, host.shared().archive()?.status()));
        hosts.filter_map(kept).collect()
    }
}

/// Values of Java have their own forms once the programs of all members know them.
async fn know_java(hosts: Hosts, participants: Arc<Participants>) {
    while !hosts.iter().all(|host| host.shared().knows_java()) {
        tokio::time::sleep(PAUSE).await;
    }
    participants.know_java();
}

/// A node with another number of logs ends.
async fn agree(hosts: Hosts, node: Node) {
    loop {
        match hosts.agree().await {
            Ok(()) => return,
            Err(HostError::Refused(why)) => return node.cluster.fail(why),
            Err(HostError::Log(_) | HostError::Archive(_)) => tokio::time::sleep(PAUSE).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_saga_is_in_the_trace_of_whatever_headers_came() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        for (name, value) in [
            ("traceparent", format!("00-{trace}-{span}-01")),
            ("b3", format!("{trace}-{span}-1")),
            ("sftc_head", format!("tcid%3D{trace}%26spid%3D{span}%26")),
        ] {
            let request = Request::builder().header(name, value).body("".into());
            let translated = translate_trace(request.unwrap()).await;
            let text = translated.headers()[TRACE_HEADER].to_str().unwrap();
            let read = SpanContext::from_text(text).unwrap();
            assert_eq!((read.trace(), read.span()), (trace, span), "{name}");
        }
        let untraced = translate_trace(Request::default()).await;
        assert!(untraced.headers().is_empty());
    }
}
