//! The role of a coordinator of distributed transactions: its port, and the group whose log holds the transactions.

mod metrics;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use diwan_archive::Status;
use diwan_auth::{Login, PasswordFile};
use diwan_log::ProposalError;
use diwan_metrics::Readings;
use diwan_net::ServerOptions;
use diwan_runtime::{GroupOptions, NodeHandle};
use diwan_service_host::SubmitError;
use diwan_tx::api::{self, Barrier, Handle, Nodes, Proposer, TX_CLASS};
use diwan_tx::state::{self, Coordinator, Shared, Signal};
use serde::Deserialize;
use tokio::sync::{mpsc, watch};

use super::group::{advertised, caller, members, opened, watch_members};
use super::read_barrier::{Groups, current};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::security::users;
use super::settings::{ConfigError, role_section};
use super::{ServeError, io};

/// The group whose log holds the transactions. Its members are the coordinator's nodes.
pub(crate) const GROUP: &str = "tx";
/// Another node may wait for its branches' first answers before it answers: longer than those may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) const ROLE: Role = Role {
    name: "tx",
    title: "a coordinator of transactions",
    off: ("no-tx", "Coordinate no distributed transactions"),
    keys: Tx::KEYS,
    logs: &[GROUP],
    came_later: false,
    routes: "\
GET  /tx/v1/transactions          distributed transactions, if this node coordinates them; ?stuck=true, status=, contains=; /{xid}; locks
POST /tx/v1/transactions/{xid}/{what}  retry, commit, rollback, stop, forget, unlock
",
    read,
};

role_section! { tx: Tx {
    enabled: bool = true,
    listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8091)),
    advertise: Option<String> = None,
    allow: Vec<String> = Vec::new(),
    http: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7091)),
    users_file: Option<PathBuf> = None,
    login: bool = false,
} }

#[derive(Debug)]
struct Config {
    table: Tx,
    users: PasswordFile,
}

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Tx::read(text)?;
    let users = users("tx.users_file", table.users_file.as_deref())?;
    if users.0.is_empty() && !table.login && !table.http.ip().is_loopback() {
        return Err(ConfigError(format!(
            "tx.http = {}: whoever reaches it decides transactions; without tx.login or tx.users_file it must be an address of loopback",
            table.http
        )));
    }
    Ok(Box::new(Config { table, users }))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        vec![("tx.listen", self.table.listen)]
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let state = Coordinator::new(state::Config::default(), diwan_runtime::random());
        let (shared, signals) = Shared::new(state, Some(node.archive(GROUP)?));
        let (node, replica) = (node.clone(), shared.clone());
        let group = GroupOptions::new(GROUP, node.members.clone(), move || replica.machine());
        Ok(Prepared {
            groups: vec![group],
            reads: vec![GROUP],
            start: Box::new(move |handle| {
                Box::pin(async move {
                    let coordinator = self.start(&node, &handle, shared, signals).await?;
                    Ok(Box::new(coordinator) as Box<dyn Running>)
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
        shared: Shared,
        signals: mpsc::UnboundedReceiver<Signal>,
    ) -> Result<Handle, ServeError> {
        let Self { table, users } = self;
        let Tx { listen, http, .. } = table;
        let advertise = advertised("tx", listen, table.advertise.as_deref(), &own.name);
        opened(shared.archive())?;
        let (tell, all) = watch::channel(members(node, GROUP).await);
        tokio::spawn(watch_members(node.clone(), GROUP, tell));
        let coordinator = api::start(api::Options {
            listen,
            control: control(&advertise, http),
            advertise,
            server: ServerOptions {
                policy: own.transport.policy("tx.listen"),
                ..api::server_options()
            },
            shared,
            signals,
            propose: proposer(node.clone()),
            barrier: barrier(node.clone()),
            nodes: Some(Nodes {
                name: own.name.to_string(),
                all,
                call: caller(node.clone(), TX_CLASS, CALL_TIMEOUT),
            }),
            decision_timeout: api::DECISION_TIMEOUT,
        })
        .map_err(io(format!(
            "coordinator at {listen} (tx.listen; --no-tx if this node is not to be one)"
        )))?;
        let received = coordinator.clone();
        node.serve(
            TX_CLASS,
            Arc::new(move |content, reply| {
                received.received(content, |answer| reply.send(answer));
            }),
        );
        let questions = middleware::from_fn_with_state(Groups::new(node, &[GROUP]), ask_console);
        let login = Login::new(users, table.login.then(|| own.users.clone()));
        let console = coordinator.clone().console(login).layer(questions);
        let served = own.http.serve("tx.http", http, console).await;
        own.ports
            .served("coordinator over HTTP", ("tx.http", http), served)?;
        tracing::info!(%listen, %http, "coordinator of transactions");
        Ok(coordinator)
    }
}

impl Running for Handle {
    fn routes(&self) -> Router {
        self.clone().operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(&self.status(), readings) })
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let archive = self.state().archive();
        archive
            .map(|one| (GROUP, one.status()))
            .into_iter()
            .collect()
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(self.stop())
    }
}

/// Who leads is said by whoever is asked; all else is to be known.
async fn ask_console(State(groups): State<Groups>, request: Request, next: Next) -> Response {
    match request.uri().path().starts_with("/api/v1/console/") {
        true => current(State(groups), request, next).await,
        false => next.run(request).await,
    }
}

/// The port for HTTP at the address that clients know.
fn control(advertise: &str, http: SocketAddr) -> String {
    let host = advertise
        .rsplit_once(':')
        .map_or(advertise, |(host, _)| host);
    format!("{host}:{}", http.port())
}

/// Proposes here: the edge knows who leads.
fn proposer(node: NodeHandle) -> Proposer {
    Arc::new(move |command, done| {
        node.run(move |node| {
            node.propose(GROUP, command, move |result| {
                done(match result {
                    Ok(committed) => Ok(committed.answer),
                    Err(error @ ProposalError::Unknown) => {
                        Err(SubmitError::Unknown(error.to_string()))
                    }
                    Err(error) => Err(SubmitError::NotDone(error.to_string())),
                });
            });
        });
    })
}

fn barrier(node: NodeHandle) -> Barrier {
    Arc::new(move |done| {
        node.run(move |node| node.read(GROUP, move |result| done(result.is_ok())));
    })
}
