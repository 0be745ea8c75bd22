//! The parts of a node that a role can use.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use diwan_core_auth::Authenticator;
use diwan_storage_archive::Archive;
use diwan_storage_service_host::{Options, Service, Signals, State};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    AdvertisedAddresses, Cluster, ClusterView, Listeners, LocalConfig, LocalMetrics, LocalRegistry,
    LocalRouting, LogSpec, OwnTraces, Prepared, RoleError, Running, Task,
};

/// Interval at which a role checks the members of its logs.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time for which a starting role waits for the lanes and drains.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(5);

/// Access to a node's data directory and archives, for preparing roles before the logs are open.
pub struct Storage {
    pub data: PathBuf,
    pub view: Arc<ClusterView>,
    /// The archives that roles have created, by log. Backups include them.
    pub archives: Arc<Mutex<Vec<(String, Archive)>>>,
    pub registry: Arc<LocalRegistry>,
    pub metrics: Arc<LocalMetrics>,
}

impl Storage {
    /// Creates the archive of a log's finished objects.
    pub fn archive(&self, log: &str) -> Result<Archive, RoleError> {
        let view = self.view.clone();
        let name = log.to_owned();
        let archive = Archive::with_options(diwan_storage_archive::Options {
            path: self.data.join("archive").join(format!("{log}.redb")),
            marker: Some(self.data.join(format!(".archive-{log}.created"))),
            retention: Box::new(move || view.archive_retention(&name)),
        });
        let archive = archive.map_err(RoleError::io("cannot start an archive's thread"))?;
        let mut archives = self.archives.lock();
        archives.push((log.to_owned(), archive.clone()));
        Ok(archive)
    }

    /// Creates a log with an archive, and with `service` as its state machine.
    pub fn log<S: Service>(
        &self,
        name: &'static str,
        service: S,
    ) -> Result<(LogSpec, ServiceLog<S>), RoleError> {
        let (state, signals) = State::new(service, Some(self.archive(name)?));

        let replica = state.clone();
        let spec = LogSpec::new(name, move || replica.machine());
        Ok((
            spec,
            ServiceLog {
                name,
                state,
                signals,
            },
        ))
    }

    /// Prepares a role that has one log. `start` runs once this node is a member of the log.
    pub fn host<S: Service, R: Running + 'static, F>(
        &self,
        name: &'static str,
        service: S,
        start: impl FnOnce(Node, Options<S>) -> F + Send + 'static,
    ) -> Result<Prepared, RoleError>
    where
        F: Future<Output = Result<R, RoleError>> + Send,
    {
        let (spec, log) = self.log(name, service)?;
        Ok(Prepared::new(vec![spec], async |node| {
            let options = log.open(&node).await?;
            start(node, options).await
        }))
    }
}

/// A service's log that is not open yet.
pub struct ServiceLog<S: Service> {
    pub name: &'static str,
    state: State<S>,
    signals: Signals<S>,
}

impl<S: Service> ServiceLog<S> {
    /// Waits until this node is a member of the log, and returns the options of its service host.
    pub async fn open(self, node: &Node) -> Result<Options<S>, RoleError> {
        node.open_archive(self.state.archive())?;
        node.until_member(self.name).await;
        Ok(Options {
            state: self.state,
            signals: self.signals,
            propose: node.cluster.proposer(self.name),
            barrier: node.cluster.barrier(self.name),
        })
    }
}

/// A running node. It is cheap to clone.
#[derive(Clone)]
pub struct Node {
    /// The node's name in the cluster.
    pub name: String,
    pub addresses: Arc<AdvertisedAddresses>,
    /// The URL of the console, with a slash at its end.
    pub console_url: String,
    pub data: PathBuf,
    /// Size of a segment of the write-ahead log, in bytes.
    pub segment_bytes: u32,
    pub cluster: Arc<dyn Cluster>,
    pub view: Arc<ClusterView>,
    pub ports: Arc<dyn Listeners>,
    pub registry: Arc<LocalRegistry>,
    pub routing: Arc<LocalRouting>,
    pub config: Arc<LocalConfig>,
    pub metrics: Arc<LocalMetrics>,
    pub traces: Arc<dyn OwnTraces>,
    /// Authenticates the users of the `config` log.
    pub users: Authenticator,
    /// Whether any port of the node requires a user or an access key.
    pub has_login: bool,
    /// Whether the data directory comes from a release before 0.2 or from a backup.
    pub is_upgraded: bool,
}

impl Node {
    /// Opens an archive. This must wait until the node has locked its data directory.
    pub fn open_archive(&self, archive: Option<&Archive>) -> Result<(), RoleError> {
        let opened = archive.map_or(Ok(()), Archive::open);
        opened.map_err(|error| RoleError::io("cannot open an archive")(io::Error::other(error)))
    }

    /// Waits until this node is a member of `log`.
    pub async fn until_member(&self, log: &'static str) {
        if self.cluster.members(log).await.is_empty() {
            tracing::info!(
                "waiting for this node to join Raft group `{log}`; add it with `diwan raft \
                 add-peer --group {log}`"
            );
        }
        while self.cluster.members(log).await.is_empty() {
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    /// Waits briefly until the registry has read the lanes and drains. A role calls this before it
    /// serves clients, so that a restarted node does not send work to a drained instance.
    pub async fn until_routing_loaded(&self) {
        if self.registry.address.get().is_some() {
            let _ = tokio::time::timeout(ROUTING_TIMEOUT, self.routing.until_loaded()).await;
        }
    }

    /// Returns a channel with the current members of `log`.
    pub async fn watch_members(&self, log: &'static str) -> watch::Receiver<Vec<String>> {
        self.watch_names(move |cluster| cluster.members(log)).await
    }

    /// Returns a channel with the current members of `log` that are not standbys.
    pub async fn watch_voters(&self, log: &'static str) -> watch::Receiver<Vec<String>> {
        self.watch_names(move |cluster| cluster.voters(log)).await
    }

    async fn watch_names(
        &self,
        list_names: impl Fn(&dyn Cluster) -> Task<'_, Vec<String>> + Send + 'static,
    ) -> watch::Receiver<Vec<String>> {
        let cluster = self.cluster.clone();
        let first_names = list_names(&*cluster);
        let (sender, receiver) = watch::channel(first_names.await);

        diwan_core_cold::spawn(async move {
            while !sender.is_closed() {
                tokio::time::sleep(MEMBERS_INTERVAL).await;
                let names = list_names(&*cluster).await;
                sender.send_if_modified(|current| {
                    !names.is_empty() && std::mem::replace(current, names.clone()) != names
                });
            }
        });

        receiver
    }

    /// Returns a channel with the members of all logs except this node.
    pub fn watch_other_nodes(&self) -> watch::Receiver<Vec<String>> {
        let node = self.clone();
        let (sender, receiver) = watch::channel(Vec::new());
        diwan_core_cold::spawn(async move {
            while !sender.is_closed() {
                let mut others = node.cluster.all_members().await;
                others.retain(|name| *name != node.name);
                sender.send_if_modified(|current| {
                    std::mem::replace(current, others.clone()) != others
                });
                tokio::time::sleep(MEMBERS_INTERVAL).await;
            }
        });
        receiver
    }

    /// Handles each call of `class` from another node in a task. If `handle` returns `None`, the
    /// calling node receives an error.
    pub fn serve_nodes<F>(
        &self,
        class: &'static str,
        handle: impl Fn(Bytes) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Option<Bytes>> + Send + 'static,
    {
        let runtime = tokio::runtime::Handle::current();
        let handler = move |request, reply: crate::Reply| {
            let response = handle(request);
            runtime.spawn(async { response.await.map(reply) });
        };

        self.cluster.serve(class, Box::new(handler));
    }

    /// Serves every path at `addr` that no other role serves there. `key` is the port's setting.
    pub async fn serve_http(&self, key: &str, addr: SocketAddr, router: Router) -> io::Result<()> {
        self.ports
            .serve_under(key, addr, &["/"], router)
            .await
            .map(drop)
    }

    /// Returns the address that is advertised to the clients of `role`. `advertise` is the role's
    /// own setting, which takes precedence.
    pub fn advertised(&self, role: &str, listen: SocketAddr, advertise: Option<&str>) -> String {
        if let Some(advertise) = advertise {
            return advertise.to_owned();
        }

        let address = self.addresses.address_of(listen);
        if listen.ip().is_unspecified() && self.addresses.has_no_remote_host() {
            tracing::warn!(
                "{role}.listen is {listen}, but its clients are sent to {address}, which is \
                 reachable only from this host: set advertise or {role}.advertise"
            );
        }
        address
    }
}
