//! Messages for their clients. Connections live on threads of this service; what they have in common is behind locks that nobody holds for
//! long.

mod access;
mod admin;
mod check;
mod clients;
mod compactor;
mod delay;
mod deliver;
mod disk_retention;
mod filter;
mod gather;
mod grpc;
mod lag;
mod leader;
mod logs;
mod message;
mod offsets;
mod peers;
mod produce;
mod remoting;
mod route;
mod scan;
mod signed_date;
mod take;
mod waiters;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_log::ProposalError;
use diwan_net::admission::Admission;
use diwan_net::{PortPolicy, Server, ServerOptions, ServerTls, WithoutTls, Workers, listen};
use diwan_service_host::{Host, OnChange, Options, SubmitError};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use crate::state::{
    Addresses, Broker, Checks, Command, CommandResult, Event, Name, Rejection, checksum,
};
use clients::Clients;
use deliver::{Cache, Delivered};
use waiters::Waiters;

pub use access::Users;
pub use lag::Lag;

/// How long a change waits for a leader. Clients give up after 3 s.
const SUBMIT_TIMEOUT: Duration = Duration::from_millis(2_500);
const PAUSE: Duration = Duration::from_millis(20);
/// How often old messages go.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// Clients are heard every 30 s; the original gives them up after two minutes.
const IDLE: Duration = Duration::from_secs(120);

/// Reads an entry of the log: its time in milliseconds since 1970, and the commands in it.
pub type Entries = Arc<dyn Fn(u64) -> io::Result<Option<(u64, Bytes)>> + Send + Sync>;

/// The indexes after which a log can be truncated, in ascending order.
pub type TruncationPoints = Pin<Box<dyn Future<Output = Vec<u64>> + Send>>;

/// What is wanted of the log beside commands.
#[derive(Clone)]
pub struct EntryLog {
    /// Reads its entries.
    pub entries: Entries,
    /// Gives back what nothing refers to any more, soon.
    pub shorten: Arc<dyn Fn() + Send + Sync>,
    /// Returns the last deleted entry, followed by the index of each later snapshot.
    pub truncation_points: Arc<dyn Fn() -> TruncationPoints + Send + Sync>,
    /// Returns the disk space of a range of entries.
    pub disk_bytes: Arc<dyn Fn(Range<u64>) -> u64 + Send + Sync>,
}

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

/// How a node serves messages.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Which of the node's logs of messages it is, from 0 on.
    pub number: u16,
    /// Where clients ask for routes; one of several logs does it for all.
    pub name_server: Option<SocketAddr>,
    /// Where they send and pull.
    pub broker: SocketAddr,
    /// Where clients of the second generation do.
    pub grpc: SocketAddr,
    /// For clients that speak TLS, on any of these.
    pub tls: Option<ServerTls>,
    /// Where others find these.
    pub advertised: Addresses,
    /// This node's name.
    pub node: String,
    /// Those of all nodes now: the log remembers others, which have left or belong to the cluster that a backup was taken of.
    pub members: watch::Receiver<Vec<String>>,
    /// What brokers and clusters are called.
    pub broker_name: String,
    /// See [`Settings::broker_name`].
    pub cluster: String,
    /// Whether whoever sends to a topic makes it.
    pub creates_topics: bool,
    /// How long messages are kept.
    pub keep: Duration,
    /// Where they lie, and the share of that disk above which those go sooner that all groups have consumed, in percent.
    pub disk: (PathBuf, u64),
    /// With less room on it no messages are taken.
    pub reserve_bytes: u64,
    /// The size of a segment of the log.
    pub segment_bytes: u64,
    /// Whether they go even if some group has not consumed them.
    pub even_unconsumed: bool,
    /// Whether those stay in whose queue no group has an offset.
    pub keeps_unread: bool,
    /// When producers are asked what became of a transaction.
    pub checks: Checks,
    /// Whether a producer's repetition of a message is recognised.
    pub send_once: bool,
    /// Who may do what; nobody: all may do everything.
    pub users: Users,
}

/// Why a change has not been made, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It does not fit what is there.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The log did not take it, or nobody knows.
    #[error("{0}")]
    Log(#[from] SubmitError),
    /// What is in the log cannot be read.
    #[error("{0}")]
    Read(String),
}

impl From<io::Error> for ChangeError {
    fn from(error: io::Error) -> Self {
        tracing::error!(%error, "a message cannot be read");
        Self::Read(error.to_string())
    }
}

/// Reads what clients carry about, as the fuzz target wants it.
pub(crate) fn fuzz_handles(text: &str) {
    let _ = delay::read_recall_handle(text);
    if let Some(receipt) = grpc::read_receipt(text) {
        let again = grpc::write_receipt(&receipt);
        assert_eq!(grpc::read_receipt(&again), Some(receipt));
    }
}

/// What came of commands: the first that was refused speaks for all.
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
    clients: Clients,
    grpc: grpc::Clients,
    silent: peers::Silent,
    waiters: Arc<Waiters>,
    log: EntryLog,
    cache: Cache,
    scans: Arc<Semaphore>,
    usage: compactor::Usage,
    traffic: lag::Traffic,
    is_short_of_room: AtomicBool,
    /// Messages that were refused because there was hardly any.
    refused_for_room: AtomicU64,
    /// Messages that were answered when only this node had them, and were lost.
    not_kept: AtomicU64,
    /// Requests that were answered with an error.
    refused: Arc<AtomicU64>,
    expired_signatures: AtomicU64,
    /// Part of the ids by which clients ask for messages: the same on all nodes.
    store_host: Mutex<SocketAddr>,
    siblings: logs::Siblings,
    on_change: OnceLock<OnChange>,
    /// The node that leads.
    leader: Arc<Mutex<Option<String>>>,
    servers: Mutex<Vec<Server>>,
}

/// All messages on this node. Cheap to clone.
#[derive(Clone)]
pub struct Messages(Arc<Inner>);

impl Messages {
    /// Starts the service; what belongs to the log runs on this thread's runtime.
    pub fn start(options: Options<Broker>, settings: Settings, log: EntryLog) -> Self {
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
            settings,
            clients: Clients::default(),
            grpc: grpc::Clients::default(),
            silent: peers::Silent::default(),
            waiters,
            log,
            cache: Cache::default(),
            scans: Arc::new(Semaphore::new(scan::CONCURRENT_MAX)),
            usage: compactor::Usage::default(),
            traffic: lag::Traffic::default(),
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
        tokio::spawn(messages.clone().look_for_others());
        tokio::spawn(messages.clone().expire());
        tokio::spawn(messages.clone().watch_room());
        tokio::spawn(messages.clone().watch_log_size());
        tokio::spawn(messages.clone().copy_forward());
        tokio::spawn(check::run(messages.clone(), to_check));
        messages
    }

    /// Whom to tell of topics, groups and offsets that clients change; said before they are served.
    pub fn on_change(&self, tell: OnChange) {
        // Nobody does so twice.
        let _ = self.0.on_change.set(tell);
    }

    /// Serves clients. What came of listening at each address: the name server's if it has one, the broker's, that of gRPC.
    /// # Errors
    /// There are no threads for it.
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
        // Clients may speak TLS, and need not.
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

    /// Milliseconds since 1970.
    fn now_ms(&self) -> u64 {
        self.state().wall_ms()
    }

    /// Takes a message back that waits for its time. Its producer's id.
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

    /// The state on this node.
    pub fn state(&self) -> &diwan_service_host::State<Broker> {
        self.0.host.state()
    }

    /// The node that leads, or did so last.
    pub fn leader(&self) -> Option<String> {
        let leader = self.0.leader.lock();
        leader.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes a change on whichever node leads. What was not done is tried again for as long as clients wait.
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, command: Command) -> Result<CommandResult, ChangeError> {
        let answers = self.change_all(vec![command]).await?;
        let unknown = || SubmitError::Unknown("there is no answer".into());
        Ok(answers.into_iter().next().ok_or_else(unknown)?)
    }

    /// The same for changes that stand side by side in the log.
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        changed(self.0.host.submit_all_once(commands, SUBMIT_TIMEOUT).await)
    }

    /// Waits until this node has what is committed now. Whether it has.
    pub async fn read(&self) -> bool {
        self.0.host.read(SUBMIT_TIMEOUT).await
    }

    /// A topic, which is made if it may be.
    async fn topic_to_write(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        let is_there = self.state().lock().topic(name).is_some();
        if is_there {
            Ok(())
        } else {
            Box::pin(self.make_topic(name, queues)).await
        }
    }

    async fn make_topic(&self, name: &Name, queues: u32) -> Result<(), ChangeError> {
        // It may have been made on another node a moment ago.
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
                    // Whoever sends there makes it.
                    let _ = log.change(Command::NewTopic(config.clone())).await;
                }
            }
        }
        Ok(())
    }

    /// Tells the others where this node's clients find it, and the log what the settings say.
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
                    tracing::debug!(%error, "the log does not know this node yet");
                }
            }
            sleep(if known { EXPIRE_EVERY } else { PAUSE * 10 }).await;
        }
    }

    /// Ends all connections and stops.
    pub async fn stop(&self) {
        grpc::send_elsewhere(self);
        let servers = std::mem::take(&mut *self.servers());
        for server in servers {
            server.stop(Duration::from_secs(1)).await;
        }
    }

    /// Members of groups of consumers, of producers, and clients of the second generation.
    pub fn clients_count(&self) -> [usize; 3] {
        let (consumers, producers) = self.clients().count();
        [consumers, producers, self.grpc_clients().count()]
    }

    /// Whether this node's disk has hardly any room, and how many messages were refused for that reason.
    pub fn short_of_room(&self) -> (bool, u64) {
        let is_short = self.0.is_short_of_room.load(Relaxed);
        (is_short, self.0.refused_for_room.load(Relaxed))
    }

    /// Messages of topics with durability `async` that were answered and did not become durable.
    pub fn not_kept(&self) -> u64 {
        self.0.not_kept.load(Relaxed)
    }

    /// Requests that were answered with an error, or could not be read.
    pub fn refused(&self) -> u64 {
        self.0.refused.load(Relaxed)
    }

    /// The number of gRPC calls that were rejected because their signed date was not recent.
    pub fn expired_signatures(&self) -> u64 {
        self.0.expired_signatures.load(Relaxed)
    }

    /// Connections of clients.
    pub fn connections(&self) -> usize {
        self.servers().iter().map(Server::connections).sum()
    }
}
