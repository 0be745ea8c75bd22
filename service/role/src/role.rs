//! What a node knows of its roles. Each has a folder beside this file, and a line in `ROLES`.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, PoisonError};

use axum::Router;
use diwan_archive::{Archive, Retention, Status};
use diwan_auth::Authenticator;
use diwan_metrics::Readings;
use diwan_raft::{Configuration, PeerId};
use diwan_runtime::{GroupOptions, NodeHandle};
use diwan_service_host::{Options, Service, Signals, State};

use super::backup::Archives;
use super::group::{barrier, opened, proposer, until_member};
use super::http::HttpPorts;
use super::ports::Ports;
use super::registry::LocalRegistry;
use super::settings::{ConfigError, Keys};
use super::transport::Transport;
use super::{ServeError, io};

pub(crate) type Task<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A role that a node can have.
#[derive(Debug)]
pub(crate) struct Role {
    /// Its table in the configuration; its routes are under `/NAME/v1/`.
    pub(crate) name: &'static str,
    /// What a node is that has it.
    pub(crate) title: &'static str,
    /// The option that turns it off, with its help.
    pub(crate) off: (&'static str, &'static str),
    /// The keys of its table.
    pub(crate) keys: Keys,
    /// The logs that it may have.
    pub(crate) logs: &'static [&'static str],
    /// It came after the first release: clusters from before have no such logs, and their nodes are ready all the same.
    pub(crate) came_later: bool,
    /// Its routes, for whoever asks the administration what there is.
    pub(crate) routes: &'static str,
    /// Reads its table out of the whole file.
    pub(crate) read: fn(&str) -> Result<Box<dyn RoleConfig>, ConfigError>,
}

/// The table of a role, checked.
pub(crate) trait RoleConfig: fmt::Debug + Send {
    fn is_enabled(&self) -> bool;

    /// Ports without any of which it stays off if their defaults are taken, with the keys that say so. Others are looked at when they are bound.
    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        Vec::new()
    }

    /// Whether its log keeps its entries, which none in an engine does.
    fn keeps_entries(&self) -> bool {
        false
    }

    /// Makes its state, before the node starts.
    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError>;
}

/// The node that a role runs on. Cheap enough to clone.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) name: PeerId,
    pub(crate) data: PathBuf,
    /// The size of a segment of the write-ahead log.
    pub(crate) segment_bytes: u32,
    /// Those that logs begin with.
    pub(crate) members: Configuration,
    pub(crate) retention: Retention,
    pub(crate) http: HttpPorts,
    pub(crate) registry: Arc<LocalRegistry>,
    pub(crate) ports: Arc<Ports>,
    pub(crate) transport: Transport,
    /// Those that were made, for backups.
    pub(crate) archives: Archives,
    /// Authenticates the users of the `config` log.
    pub(crate) users: Authenticator,
    /// Whether any port of the node requires a user or an access key.
    pub(crate) has_login: bool,
}

impl Node {
    /// Where that is kept which has ended in a log.
    pub(crate) fn archive(&self, log: &str) -> Result<Archive, ServeError> {
        let path = self.data.join("archive").join(format!("{log}.redb"));
        let archive = Archive::new(path, self.retention).map_err(io("an archive's thread"))?;
        let mut all = self.archives.lock().unwrap_or_else(PoisonError::into_inner);
        all.push((log.to_owned(), archive.clone()));
        Ok(archive)
    }

    /// Prepares a role whose state is a service of `storage/service-host`, in a log of its own. It is started once this node is a member of that.
    pub(crate) fn host<S: Service, R: Running + 'static, F>(
        &self,
        group: &'static str,
        service: S,
        start: impl FnOnce(Self, Options<S>) -> F + Send + 'static,
    ) -> Result<Prepared, ServeError>
    where
        F: Future<Output = Result<R, ServeError>> + Send,
    {
        self.host_with(group, service, |own, _, options| start(own, options))
    }

    /// The same for a role that needs the node itself.
    pub(crate) fn host_with<S: Service, R: Running + 'static, F>(
        &self,
        group: &'static str,
        service: S,
        start: impl FnOnce(Self, NodeHandle, Options<S>) -> F + Send + 'static,
    ) -> Result<Prepared, ServeError>
    where
        F: Future<Output = Result<R, ServeError>> + Send,
    {
        let (options, log) = self.log(group, service)?;
        let own = self.clone();
        Ok(Prepared {
            groups: vec![options],
            reads: vec![group],
            start: Box::new(move |node| {
                Box::pin(async move {
                    let options = log.open(&node).await?;
                    let running = start(own, node, options).await?;
                    Ok(Box::new(running) as Box<dyn Running>)
                })
            }),
        })
    }

    /// A log with a service of `storage/service-host` as its state.
    pub(crate) fn log<S: Service>(
        &self,
        group: &'static str,
        service: S,
    ) -> Result<(GroupOptions, ServiceLog<S>), ServeError> {
        let (state, signals) = State::new(service, Some(self.archive(group)?));
        let replica = state.clone();
        let options = GroupOptions::new(group, self.members.clone(), move || replica.machine());
        let log = ServiceLog {
            group,
            state,
            signals,
        };
        Ok((options, log))
    }
}

/// A log whose node has not started yet.
pub(crate) struct ServiceLog<S: Service> {
    pub(crate) group: &'static str,
    state: State<S>,
    signals: Signals<S>,
}

impl<S: Service> ServiceLog<S> {
    /// What its service runs with, once this node is a member.
    pub(crate) async fn open(self, node: &NodeHandle) -> Result<Options<S>, ServeError> {
        opened(self.state.archive())?;
        until_member(node, self.group).await;
        Ok(Options {
            state: self.state,
            signals: self.signals,
            propose: proposer(node.clone(), self.group),
            barrier: barrier(node.clone(), self.group),
        })
    }
}

/// A role with its state.
pub(crate) struct Prepared {
    pub(crate) groups: Vec<GroupOptions>,
    /// The groups that have to be up to date before its routes answer.
    pub(crate) reads: Vec<&'static str>,
    /// Starts it once the node runs.
    pub(crate) start: Start,
}

pub(crate) type Start =
    Box<dyn FnOnce(NodeHandle) -> Task<'static, Result<Box<dyn Running>, ServeError>> + Send>;

/// A role that runs.
pub(crate) trait Running: Send + Sync {
    /// What the administration serves under `/NAME/v1/`.
    fn routes(&self) -> Router;

    /// Reads its metrics.
    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()>;

    /// How its archives do, by log.
    fn archives(&self) -> Vec<(&'static str, Status)> {
        Vec::new()
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async {})
    }
}
