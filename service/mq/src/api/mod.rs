//! The client and admin APIs of the message queue: RocketMQ remoting, gRPC and `/mq/v1`.
//!
//! Connections run on the service's own worker threads. The state that they share is protected by
//! locks that are held only briefly.

mod access;
mod admin;
mod batch;
mod check;
mod clients;
mod delay;
mod deliver;
mod disk_retention;
mod federation;
mod filter;
mod gather;
mod grpc;
mod index;
mod lag;
mod leader;
mod log_version;
mod logs;
mod message;
mod offsets;
mod peers;
mod popped;
mod produce;
mod read_ahead;
mod readers;
mod remoting;
mod retention_policy;
mod route;
mod scan;
mod signed_date;
mod statistics;
mod storage;
mod system_topics;
mod take;
mod tier_outage;
mod transactions;
mod waiters;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use diwan_log::ProposalError;
use diwan_net::admission::Admission;
use diwan_net::{PortPolicy, Server, ServerOptions, ServerTls, WithoutTls, Workers, listen};
use diwan_role::RetainedEntries;
use diwan_service_host::{Host, OnChange, Options, SubmitError};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::segment::{Cache, Store, Tier};
use crate::state::{
    Addresses, Broker, Checks, Command, CommandResult, Event, Name, Rejection, checksum,
};
use clients::Clients;
use deliver::Delivered;
use waiters::Waiters;

pub use access::Users;
pub use admin::ADMIN_BODY_BYTES_MAX;
pub use delay::{DelayLevels, DelayLevelsError};
pub use federation::Federation;
pub(crate) use filter::fuzz_filter;
pub use lag::Lag;
pub(crate) use storage::TIER_GRACE_HOURS_DEFAULT;
pub use storage::Usage;

/// Maximum time that a change waits for a leader. It is shorter than the clients' 3 s timeout.
const SUBMIT_TIMEOUT: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(20);
/// Interval between deletions of expired messages.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// Idle timeout of client connections. Clients send a heartbeat every 30 s, and RocketMQ also
/// disconnects them after two minutes.
const IDLE: Duration = Duration::from_secs(120);

/// The allow list and TLS of each port of the queue.
#[derive(Clone, Debug, Default)]
pub struct PortPolicies {
    /// Policy of the name server's port.
    pub name_server: PortPolicy,
    /// Policy of the broker's remoting port.
    pub broker: PortPolicy,
    /// Policy of the gRPC port.
    pub grpc: PortPolicy,
}

/// Settings of one message log on this node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Index of this log among the node's message logs, starting at 0.
    pub number: u16,
    /// Listen address of the name server. Only one of a node's logs has it, and it serves the
    /// routes of all logs.
    pub name_server: Option<SocketAddr>,
    /// Listen address of the broker, for remoting clients.
    pub broker: SocketAddr,
    /// Listen address for gRPC clients.
    pub grpc: SocketAddr,
    /// TLS configuration for all three listeners. Clients may still connect without TLS.
    pub tls: Option<ServerTls>,
    /// Addresses that are advertised to clients and other nodes.
    pub advertised: Addresses,
    /// Name of this node.
    pub node: String,
    /// Names of the current cluster members. The replicated state may also list nodes that have
    /// left, or that belong to the cluster from which a backup was taken.
    pub members: watch::Receiver<Vec<String>>,
    /// Broker name reported to clients.
    pub broker_name: String,
    /// Number of additional broker names in routes, under which other nodes accept sends.
    pub retry_brokers: usize,
    /// The availability of this log on this node.
    pub availability: watch::Receiver<diwan_role::Availability>,
    /// The source of the members' retention settings.
    pub view: Arc<diwan_role::ClusterView>,
    /// Cluster name reported to clients, together with [`Settings::broker_name`].
    pub cluster: String,
    /// Registration with external name servers, and of other brokers.
    pub federation: Federation,
    /// The delay of each delay level.
    pub delay_levels: DelayLevels,
    /// Whether sending to an unknown topic creates it.
    pub creates_topics: bool,
    /// Retention time of messages.
    pub keep: Duration,
    /// The data directory, whose disk is monitored.
    pub data: PathBuf,
    /// This node's `mq.disk_percent`.
    pub disk_percent: u64,
    /// Minimum free disk space, in bytes. Below it, sends are rejected.
    pub reserve_bytes: u64,
    /// Size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// Size of the newest tiered segments that also stay on the local disk, in bytes.
    pub tier_local_bytes: u64,
    /// This node's `mq.tier_grace_hours`.
    pub tier_grace_hours: u64,
    /// Schedule of transaction checks.
    pub checks: Checks,
    /// Access keys and their permissions. If there are none, authentication is disabled.
    pub users: Users,
}

/// Error from changing the queue's state. After some of these errors, the change may still have
/// been committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The state machine rejected the change.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The log did not accept the change, or the outcome is unknown.
    #[error("{0}")]
    Log(#[from] SubmitError),
    /// A message could not be read.
    #[error("{0}")]
    Read(String),
}

impl From<io::Error> for ChangeError {
    fn from(error: io::Error) -> Self {
        tracing::error!(%error, "cannot read a message");
        Self::Read(error.to_string())
    }
}

/// Fuzzes the parsers of recall handles and receipt handles.
pub(crate) fn fuzz_handles(text: &str) {
    let _ = delay::read_recall_handle(text);
    if let Some(receipt) = grpc::read_receipt(text) {
        let again = grpc::write_receipt(&receipt);
        assert_eq!(grpc::read_receipt(&again), Some(receipt));
    }
}

/// Converts the results of a batch of commands. The first rejection fails the whole batch.
fn changed(
    answers: Result<Vec<CommandResult>, SubmitError>,
) -> Result<Vec<CommandResult>, ChangeError> {
    let answers = answers.map_err(|error| match error {
        SubmitError::NotDone(why) if why.contains(&*ProposalError::DiskFull.to_string()) => {
            Rejection::DiskFull.into()
        }
        error => ChangeError::Log(error),
    })?;
    let answers = answers.into_iter().map(|answer| match answer {
        CommandResult::Refused(refusal) => Err(refusal.into()),
        answer => Ok(answer),
    });
    answers.collect()
}

struct Inner {
    host: Host<Broker>,
    settings: Settings,
    /// Name of the system topic to which consumers address their replies.
    reply_topic: String,
    clients: Clients,
    grpc: grpc::Clients,
    silent: peers::Silent,
    waiters: Arc<Waiters>,
    log: Arc<dyn RetainedEntries>,
    store: Arc<Store>,
    /// Recently read log entries, by index.
    cache: Cache<u64, deliver::Entry>,
    readers: readers::Readers,
    usage: storage::SharedUsage,
    /// Starts the next review of the objects in the tier early.
    review_requested: tokio::sync::Notify,
    statistics: statistics::Statistics,
    filters: filter::FilterCounters,
    is_short_of_room: AtomicBool,
    /// Number of messages rejected because of low disk space.
    refused_for_room: AtomicU64,
    /// Number of messages that were acknowledged before replication and then lost.
    not_kept: AtomicU64,
    /// Number of requests that received an error response.
    refused: Arc<AtomicU64>,
    expired_signatures: AtomicU64,
    /// Broker address embedded in offset message IDs. It is the same on all nodes.
    store_host: Mutex<SocketAddr>,
    siblings: logs::Siblings,
    on_change: OnceLock<OnChange>,
    /// Name of the last known leader.
    leader: Arc<Mutex<Option<String>>>,
    servers: Mutex<Vec<Server>>,
}

/// Handle to one message log on this node. Cheap to clone.
#[derive(Clone)]
pub struct Messages(Arc<Inner>);

impl Messages {
    /// Starts the service. Its background tasks run on the current thread's runtime.
    pub fn start(
        options: Options<Broker>,
        settings: Settings,
        log: Arc<dyn RetainedEntries>,
        tier: Option<Arc<dyn Tier>>,
    ) -> Self {
        let waiters = Arc::new(Waiters::default());
        let leader = Arc::new(Mutex::new(None));
        let options = leader::watch(options, settings.node.clone(), leader.clone());
        let (checks, to_check) = tokio::sync::mpsc::unbounded_channel();
        let woken = waiters.clone();
        let host = diwan_service_host::start(
            options,
            |_, never| match never {},
            move |event| match event {
                Event::Check(place) => drop(checks.send(place)),
                Event::Arrived(topic, queue) => woken.arrived(&topic, queue),
                Event::Reset(_) => woken.all(),
            },
        );
        let advertised = settings.advertised.broker.parse();
        let messages = Self(Arc::new(Inner {
            host,
            store_host: Mutex::new(advertised.unwrap_or(settings.broker)),
            reply_topic: format!("{}_REPLY_TOPIC", settings.cluster),
            settings,
            clients: Clients::default(),
            grpc: grpc::Clients::default(),
            silent: peers::Silent::default(),
            waiters,
            store: Arc::new(Store::new(log.attachments().to_owned(), tier)),
            log,
            cache: Cache::new(deliver::CACHE_BYTES),
            readers: readers::Readers::default(),
            usage: Mutex::default(),
            review_requested: tokio::sync::Notify::new(),
            statistics: statistics::Statistics::default(),
            filters: filter::FilterCounters::default(),
            is_short_of_room: AtomicBool::new(false),
            refused_for_room: AtomicU64::new(0),
            not_kept: AtomicU64::new(0),
            refused: Arc::default(),
            expired_signatures: AtomicU64::new(0),
            siblings: logs::Siblings::default(),
            on_change: OnceLock::new(),
            leader,
            servers: Mutex::default(),
        }));
        tokio::spawn(messages.clone().present());
        tokio::spawn(messages.clone().keep_system_topics());
        tokio::spawn(messages.clone().sample_statistics());
        tokio::spawn(messages.clone().look_for_others());
        tokio::spawn(messages.clone().expire());
        tokio::spawn(messages.clone().watch_room());
        tokio::spawn(messages.clone().keep_sealing());
        tokio::spawn(messages.clone().keep_collecting());
        tokio::spawn(messages.clone().keep_reviewing_tier());
        tokio::spawn(check::run(messages.clone(), to_check));
        messages
    }

    /// Registers the callback that is invoked when a client changes a topic, a group or offsets.
    /// Call this before serving clients.
    pub fn on_change(&self, tell: OnChange) {
        // This is called only once, so `set` cannot fail.
        let _ = self.0.on_change.set(tell);
    }

    /// Starts the listeners. Returns one result per address: the name server (if configured), the
    /// broker and gRPC.
    ///
    /// # Errors
    ///
    /// The worker threads cannot be started.
    pub fn listen(&self) -> io::Result<Vec<io::Result<()>>> {
        self.listen_with(PortPolicies::default())
    }

    /// Like [`listen`](Self::listen), with a policy for each port.
    /// # Errors
    /// The worker threads cannot be started.
    pub fn listen_with(&self, policies: PortPolicies) -> io::Result<Vec<io::Result<()>>> {
        let workers = Workers::start("diwan-mq", None)?;
        let mut options = ServerOptions::default();
        options.limits.idle_timeout = IDLE;
        options.admission = Some(Admission::CLIENT);
        let settings = &self.0.settings;
        let remoting = || remoting::protocol(self.clone());
        let names = settings
            .name_server
            .map(|addr| (addr, remoting(), policies.name_server));
        let ports = [
            (settings.broker, remoting(), policies.broker),
            (settings.grpc, grpc::protocol(self.clone()), policies.grpc),
        ];
        options.tls = settings.tls.clone();
        // TLS is optional for clients.
        options.without_tls = WithoutTls::Serve;
        let serve = |(addr, protocol, policy)| {
            let options = ServerOptions {
                policy,
                ..options.clone()
            };
            let listener = listen(addr, false)?;
            let server = Server::start_on(&workers, listener, vec![protocol], options)?;
            self.servers().push(server);
            Ok(())
        };
        Ok(names.into_iter().chain(ports).map(serve).collect())
    }

    fn servers(&self) -> std::sync::MutexGuard<'_, Vec<Server>> {
        let servers = self.0.servers.lock();
        servers.unwrap_or_else(PoisonError::into_inner)
    }

    fn settings(&self) -> &Settings {
        &self.0.settings
    }

    fn clients(&self) -> &Clients {
        &self.0.clients
    }

    fn grpc_clients(&self) -> &grpc::Clients {
        &self.0.grpc
    }

    fn waiters(&self) -> &Waiters {
        &self.0.waiters
    }

    fn store_host(&self) -> SocketAddr {
        *self
            .0
            .store_host
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the wall time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64 {
        self.state().wall_ms()
    }

    /// Recalls a delayed message that has not been delivered yet. Returns its unique ID.
    async fn recall(&self, topic: &Name, handle: &str) -> Result<String, ChangeError> {
        let read = delay::read_recall_handle(handle).filter(|(its, ..)| **its == **topic);
        let (_, due_ms, id) = read.ok_or(Rejection::NotWaiting)?;
        let recall = Command::Recall {
            topic: topic.clone(),
            due_ms,
            id: checksum(&id),
        };
        self.change(recall).await?;
        Ok(id)
    }

    /// Returns this node's replica of the broker state.
    pub fn state(&self) -> &diwan_service_host::State<Broker> {
        self.0.host.state()
    }

    /// Returns the name of the last known leader.
    pub fn leader(&self) -> Option<String> {
        let leader = self.0.leader.lock();
        leader.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Submits a command to the leader and returns its result. A command that was not applied is
    /// retried for about as long as clients wait.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub async fn change(&self, command: Command) -> Result<CommandResult, ChangeError> {
        let answers = self.change_all(vec![command]).await?;
        let unknown = || SubmitError::Unknown("the log returned no result for the command".into());
        Ok(answers.into_iter().next().ok_or_else(unknown)?)
    }

    /// Submits commands that are stored consecutively in the log, and returns their results.
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        changed(self.0.host.submit_all_once(commands, SUBMIT_TIMEOUT).await)
    }

    /// Waits until this node has applied every committed change. Returns false on timeout.
    pub async fn read(&self) -> bool {
        self.0.host.read(SUBMIT_TIMEOUT).await
    }

    /// Ensures that a topic exists, creating it if automatic creation is allowed.
    async fn topic_to_write(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        let is_there = self.state().lock().topic(name).is_some();
        if is_there {
            Ok(())
        } else {
            Box::pin(self.make_topic(name, queues)).await
        }
    }

    async fn make_topic(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        self.ensure_system_topic(name).await;
        // The topic may have just been created on another node, so catch up with the leader.
        self.read().await;
        if self.state().lock().topic(name).is_some() {
            return Ok(());
        }
        let is_groups = name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
        if !self.0.settings.creates_topics && !is_groups {
            return Err(Rejection::NoTopic(name.clone()).into());
        }
        let queues = if is_groups {
            1
        } else {
            queues.clamp(1, route::AUTO_QUEUES)
        };
        let config = crate::state::TopicConfig::new(name, queues);
        self.change(Command::NewTopic(config.clone())).await?;
        self.read().await;
        if !is_groups {
            for log in self.all() {
                if log.state().lock().topic(name).is_none() {
                    // A failure can be ignored, because the first send to that log creates the
                    // topic.
                    let _ = log.change(Command::NewTopic(config.clone())).await;
                }
            }
        }
        Ok(())
    }

    /// Keeps this node's advertised addresses and transaction check settings registered in the
    /// replicated state.
    async fn present(self) {
        let settings = &self.0.settings;
        loop {
            self.read().await;
            let (known, checks) = {
                let state = self.state().lock();
                let known = state.nodes().get(&settings.node) == Some(&settings.advertised);
                (known, state.checks() == settings.checks)
            };
            let mut commands = Vec::new();
            if !known {
                commands.push(Command::Node {
                    name: settings.node.clone(),
                    at: settings.advertised.clone(),
                });
            }
            if !checks {
                commands.push(Command::Checks(settings.checks));
            }
            for command in commands {
                if let Err(error) = self.change(command).await {
                    tracing::debug!(%error, "cannot register this node in the queue's log yet; will retry");
                }
            }
            sleep(if known { EXPIRE_EVERY } else { PAUSE * 10 }).await;
        }
    }

    /// Closes all client connections and stops the listeners.
    pub async fn stop(&self) {
        grpc::send_elsewhere(self);
        let servers = std::mem::take(&mut *self.servers());
        for server in servers {
            server.stop(Duration::from_secs(1)).await;
        }
    }

    /// Returns the numbers of remoting consumers, remoting producers and gRPC clients.
    pub fn clients_count(&self) -> [usize; 3] {
        let (consumers, producers) = self.clients().count();
        [consumers, producers, self.grpc_clients().count()]
    }

    /// Returns whether this node is low on disk space, and the number of messages rejected for low
    /// disk space.
    pub fn short_of_room(&self) -> (bool, u64) {
        let is_short = self.0.is_short_of_room.load(Relaxed);
        (is_short, self.0.refused_for_room.load(Relaxed))
    }

    /// Returns the number of acknowledged messages on topics with durability `async` that did not
    /// become durable.
    pub fn not_kept(&self) -> u64 {
        self.0.not_kept.load(Relaxed)
    }

    /// Returns the number of requests that were malformed or received an error response.
    pub fn refused(&self) -> u64 {
        self.0.refused.load(Relaxed)
    }

    /// Returns the number of gRPC calls that were rejected because their signed date was not
    /// recent.
    pub fn expired_signatures(&self) -> u64 {
        self.0.expired_signatures.load(Relaxed)
    }

    /// Returns the number of open client connections.
    pub fn connections(&self) -> usize {
        self.servers().iter().map(Server::connections).sum()
    }
}
