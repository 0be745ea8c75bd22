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
use diwan::trace::SpanContext;
use diwan_archive::Status;
use diwan_auth::{Login, PasswordFile};
use diwan_metrics::Readings;
use diwan_runtime::{GroupOptions, NodeHandle};
use diwan_saga::engine;
use diwan_saga::host::{self, HostError, Hosts, Shared, Signal, TRACE_HEADER};
use serde::Deserialize;
use tokio::sync::mpsc;

use super::group::{opened, proposer};
use super::read_barrier::{Groups, current};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::security::users;
use super::settings::{ConfigError, role_section, within};
use super::{ServeError, io};
use beans::Beans;
use diwan_java::Types;
use invoke::Participants;

/// While nobody leads the first log it is asked again after this.
const PAUSE: Duration = Duration::from_millis(200);

/// The groups whose logs hold the sagas, the first one all of them unless `saga.logs` says otherwise. Their members are the hosts.
const GROUPS: [&str; 16] = [
    "saga", "saga-1", "saga-2", "saga-3", "saga-4", "saga-5", "saga-6", "saga-7", "saga-8",
    "saga-9", "saga-10", "saga-11", "saga-12", "saga-13", "saga-14", "saga-15",
];

pub(crate) const ROLE: Role = Role {
    name: "saga",
    title: "a host of sagas",
    off: ("no-saga", "Run no sagas"),
    keys: Saga::KEYS,
    logs: &GROUPS,
    came_later: false,
    routes: "\
GET  /saga/v1/machines            sagas, if this node runs them: their machines; POST loads one
GET  /saga/v1/sagas               those that run; POST starts one; /{id}
POST /saga/v1/sagas/{id}/{what}   what an operator decides
",
    read,
};

role_section! { saga: Saga {
    enabled: bool = true,
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8792)),
    keep_ended_ms: u64 = 60_000,
    logs: usize = 1,
    users_file: Option<PathBuf> = None,
    login: bool = false,
    types_file: Option<PathBuf> = None,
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

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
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

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        vec![("saga.listen", self.table.listen)]
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let types = self
            .table
            .types_file
            .as_deref()
            .map(diwan_generic::read_types);
        let types = types.transpose();
        let types = types.map_err(|why| io("saga.types_file")(std::io::Error::other(why)))?;
        let bounds = engine::Config {
            retention_ms: self.table.keep_ended_ms,
            ..engine::Config::default()
        };
        let reads = GROUPS[..self.table.logs].to_vec();
        let (mut logs, mut groups) = (Vec::new(), Vec::new());
        for &group in &reads {
            let (shared, signals) = Shared::new(bounds.clone(), Some(node.archive(group)?));
            let (members, replica) = (node.members.clone(), shared.clone());
            groups.push(GroupOptions::new(group, members, move || replica.machine()));
            logs.push(Log {
                group,
                shared,
                signals,
            });
        }
        let node = node.clone();
        Ok(Prepared {
            groups,
            reads,
            start: Box::new(move |handle| {
                Box::pin(async move {
                    let types = types.unwrap_or_default();
                    let sagas = self.start(&node, &handle, logs, types).await?;
                    Ok(Box::new(sagas) as Box<dyn Running>)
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
        logs: Vec<Log>,
        types: Types,
    ) -> Result<RunningSagas, ServeError> {
        let names: Vec<&'static str> = logs.iter().map(|log| log.group).collect();
        let groups = Groups::new(node, &names);
        let beans = Beans {
            table: Arc::new(self.table.services),
            registry: own.registry.clone(),
        };
        let registry = own.registry.address.get().copied();
        let sagas = logs.iter().map(|log| log.shared.clone()).collect();
        let participants = Arc::new(Participants::new(registry, beans, types, sagas));
        let mut hosts = Vec::new();
        for log in logs {
            opened(log.shared.archive())?;
            hosts.push(host::start(host::Options {
                shared: log.shared,
                signals: log.signals,
                propose: in_words(proposer(node.clone(), log.group)),
                invoker: participants.clone(),
            }));
        }
        let hosts = Hosts::new(hosts);
        tokio::spawn(agree(hosts.clone(), node.clone()));
        tokio::spawn(know_java(hosts.clone(), participants.clone()));
        let questions = middleware::from_fn_with_state(groups, current);
        let addr = self.table.listen;
        let login = Login::new(self.users, self.table.login.then(|| own.users.clone()));
        if !addr.ip().is_loopback() && !login.is_enabled() {
            tracing::warn!(listen = %addr, "whoever reaches this port starts sagas and decides about them: set saga.login, or name users in saga.users_file");
        }
        let router = login.require_by_method(router(&hosts).layer(questions));
        let served = own.http.serve("saga.listen", addr, router).await;
        served.map_err(io(format!(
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

/// Why a command has no answer, as the sagas' host is told it.
fn in_words(propose: diwan_service_host::Proposer) -> host::Proposer {
    Arc::new(move |entry| {
        let proposal = propose(entry, None);
        Box::pin(async { proposal.await.map_err(|why| why.to_string()) })
    })
}

/// Values of Java have their own forms once the programs of all members know them.
async fn know_java(hosts: Hosts, participants: Arc<Participants>) {
    while !hosts.iter().all(|host| host.shared().knows_java()) {
        tokio::time::sleep(PAUSE).await;
    }
    participants.know_java();
}

/// A node with another number of logs ends.
async fn agree(hosts: Hosts, node: NodeHandle) {
    loop {
        match hosts.agree().await {
            Ok(()) => return,
            Err(HostError::Refused(why)) => return node.run(move |node| node.fail(why)),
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
