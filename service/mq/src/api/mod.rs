//! The client and admin APIs of the message queue: RocketMQ remoting, gRPC and `/mq/v1`.
//!
//! Connections run on the service's own worker threads. The state that they share is protected by
//! locks that are held only briefly.

mod access;
mod admin;
mod batch;
mod clients;
mod command_batcher;
mod commits;
mod debug_log;
mod definitions;
mod delay;
mod deliver;
mod diagnosis;
mod disk_retention;
mod federation;
mod filter;
mod grpc;
mod index;
mod lag;
mod leader;
mod log_version;
mod logs;
mod long_poll;
mod message;
mod offsets;
mod peers;
mod popped;
mod priority;
mod produce;
mod pulls;
mod read_ahead;
mod read_share;
mod readers;
mod remoting;
mod remoting_message;
mod replay_budget;
mod retention_policy;
mod route;
mod routing;
mod scan;
mod signed_date;
mod statistics;
mod storage;
mod subscriptions;
mod system_topics;
mod tier_outage;
mod timed_work;
mod transaction_check;
mod transactions;
mod waiters;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_core_net::admission::Admission;
use diwan_core_net::{PortPolicy, Server, ServerOptions, ServerTls, WithoutTls, Workers, listen};
use diwan_service_role::RetainedEntries;
use diwan_storage_log::ProposalError;
use diwan_storage_service_host::{Host, OnChange, Options, SubmitError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::segment::{FifoCache, SegmentStore, Tier};
use crate::state::{
    Addresses, Broker, CheckSchedule, Command, CommandResult, Event, Name, Rejection, checksum,
};
use clients::RemotingClients;
use deliver::DeliveredMessage;
use waiters::ArrivalNotifiers;

pub use access::Users;
pub use admin::ADMIN_BODY_BYTES_MAX;
pub use delay::{DelayLevels, DelayLevelsError};
pub use federation::Federation;
pub(crate) use filter::fuzz_filter;
pub use lag::Lag;
pub use routing::ConsumerRouting;
pub(crate) use routing::{MEMBERS_CLASS, MEMBERS_TIMEOUT};
pub use storage::StorageUsage;
pub(crate) use storage::TIER_GRACE_HOURS_DEFAULT;

/// Maximum time that a change waits for a leader. It is shorter than the clients' 3 s timeout.
const SUBMIT_TIMEOUT: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between deletions of expired messages.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// Idle timeout of client connections. Clients send a heartbeat every 30 s, and RocketMQ also
/// disconnects them after two minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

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
    /// Names of the current cluster members, without the standbys. The replicated state may also
    /// list nodes that have left, or that belong to the cluster from which a backup was taken.
    pub members: watch::Receiver<Vec<String>>,
    /// Broker name reported to clients.
    pub broker_name: String,
    /// Number of additional broker names in routes, under which other nodes accept sends.
    pub retry_brokers: usize,
    /// The availability of this log on this node.
    pub availability: watch::Receiver<diwan_service_role::Availability>,
    /// The source of the members' retention settings.
    pub view: Arc<diwan_service_role::ClusterView>,
    /// The lanes and drains, which select the consumers that receive messages.
    pub consumer_routing: Arc<ConsumerRouting>,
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
    /// The time after which a subscription that no consumer names is reported.
    pub unused_subscription_after: Duration,
    /// Maximum rate at which a consumer group reads sealed messages, if there is one.
    pub replay_bytes_per_second: Option<std::num::NonZeroU64>,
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
    pub checks: CheckSchedule,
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
    let _ = delay::parse_recall_handle(text);
    if let Some(receipt) = grpc::read_receipt(text) {
        let encoded = grpc::write_receipt(&receipt);
        assert_eq!(grpc::read_receipt(&encoded), Some(receipt));
    }
}

/// Converts the results of a batch of commands. The first rejection fails the whole batch.
fn fail_on_rejection(
    results: Result<Vec<CommandResult>, SubmitError>,
) -> Result<Vec<CommandResult>, ChangeError> {
    let results = results.map_err(|error| match error {
        SubmitError::NotDone(reason) if reason.contains(&*ProposalError::DiskFull.to_string()) => {
            Rejection::DiskFull.into()
        }
        error => ChangeError::Log(error),
    })?;

    for result in &results {
        if let CommandResult::Refused(rejection) = result {
            return Err(rejection.clone().into());
        }
    }
    Ok(results)
}

struct MessageLogState {
    host: Host<Broker>,
    settings: Settings,
    /// Name of the system topic to which consumers address their replies.
    reply_topic: String,
    clients: RemotingClients,
    grpc: grpc::GrpcSessions,
    pulls: pulls::Pulls,
    commits: commits::CommitsInFlight,
    late_commits: transactions::LateCommits,
    finished_checks: timed_work::FinishedChecks,
    /// The number of findings of each consumer group and kind, if this node reports them.
    finding_counts: Mutex<diagnosis::FindingCounts>,
    unreachable_peers: peers::UnreachablePeers,
    waiters: Arc<ArrivalNotifiers>,
    log: Arc<dyn RetainedEntries>,
    store: Arc<SegmentStore>,
    /// Recently read log entries, by index.
    cache: FifoCache<u64, deliver::TimedEntry>,
    readers: readers::ReadLimits,
    replay_budget: Option<replay_budget::ReplayBudget>,
    usage: storage::SharedUsage,
    throttle: Arc<storage::SendThrottle>,
    /// Starts the next review of the objects in the tier early.
    review_requested: tokio::sync::Notify,
    statistics: statistics::Statistics,
    filters: filter::FilterCounters,
    is_low_on_disk: AtomicBool,
    /// Number of messages rejected because of low disk space.
    low_disk_rejections: AtomicU64,
    /// Number of messages that were acknowledged before replication and then lost.
    lost_async_messages: AtomicU64,
    /// Number of requests that received an error response.
    error_responses: Arc<AtomicU64>,
    expired_signatures: AtomicU64,
    /// This node's broker address, which messages and their offset IDs name. Some clients send
    /// failed messages back to it.
    store_host: Mutex<SocketAddr>,
    siblings: logs::SiblingLogs,
    on_change: OnceLock<OnChange>,
    /// Name of the last known leader.
    leader: Arc<Mutex<Option<String>>>,
    servers: Mutex<Vec<Server>>,
}

/// Handle to one message log on this node. Cheap to clone.
#[derive(Clone)]
pub struct MessageLog(Arc<MessageLogState>);

impl MessageLog {
    /// Starts the service. Its background tasks run on the current thread's runtime.
    pub fn start(
        options: Options<Broker>,
        settings: Settings,
        log: Arc<dyn RetainedEntries>,
        tier: Option<Arc<dyn Tier>>,
    ) -> Self {
        let waiters = Arc::new(ArrivalNotifiers::default());
        let leader = Arc::new(Mutex::new(None));
        let options = leader::track_leader(options, settings.node.clone(), leader.clone());

        // The service has no effects. Its events wake long polls and start transaction checks.
        let (checks, due_checks) = tokio::sync::mpsc::unbounded_channel();
        let (resets, reset_groups) = tokio::sync::mpsc::unbounded_channel();
        let event_waiters = waiters.clone();
        let host = diwan_storage_service_host::start(
            options,
            |_, never| match never {},
            move |event| match event {
                Event::Check(position) => drop(checks.send(position)),
                Event::Arrived(topic, queue) => event_waiters.notify_arrival(&topic, queue),
                Event::Reset(group) => drop(resets.send(group)),
            },
        );

        let advertised = settings.advertised.broker.parse();
        let messages = Self(Arc::new(MessageLogState {
            host,
            store_host: Mutex::new(advertised.unwrap_or(settings.broker)),
            reply_topic: format!("{}_REPLY_TOPIC", settings.cluster),
            replay_budget: settings
                .replay_bytes_per_second
                .map(replay_budget::ReplayBudget::new),
            settings,
            clients: RemotingClients::default(),
            grpc: grpc::GrpcSessions::default(),
            pulls: pulls::Pulls::default(),
            commits: commits::CommitsInFlight::default(),
            late_commits: transactions::LateCommits::default(),
            finished_checks: timed_work::FinishedChecks::default(),
            finding_counts: Mutex::default(),
            unreachable_peers: peers::UnreachablePeers::default(),
            waiters,
            store: Arc::new(
                SegmentStore::new(log.attachments().to_owned(), tier).yielding_like(log.clone()),
            ),
            log,
            cache: FifoCache::new(deliver::CACHE_BYTES),
            readers: readers::ReadLimits::default(),
            usage: Mutex::default(),
            throttle: Arc::default(),
            review_requested: tokio::sync::Notify::new(),
            statistics: statistics::Statistics::default(),
            filters: filter::FilterCounters::default(),
            is_low_on_disk: AtomicBool::new(false),
            low_disk_rejections: AtomicU64::new(0),
            lost_async_messages: AtomicU64::new(0),
            error_responses: Arc::default(),
            expired_signatures: AtomicU64::new(0),
            siblings: logs::SiblingLogs::default(),
            on_change: OnceLock::new(),
            leader,
            servers: Mutex::default(),
        }));

        diwan_core_cold::spawn(messages.clone().keep_node_registered());
        diwan_core_cold::spawn(messages.clone().maintain_system_topics());
        diwan_core_cold::spawn(messages.clone().sample_statistics());
        diwan_core_cold::spawn(messages.clone().probe_peers());
        diwan_core_cold::spawn(messages.clone().run_retention());
        diwan_core_cold::spawn(messages.clone().monitor_disk_space());
        diwan_core_cold::spawn(messages.clone().run_sealing());
        diwan_core_cold::spawn(messages.clone().run_garbage_collection());
        diwan_core_cold::spawn(messages.clone().run_tier_reviews());
        diwan_core_cold::spawn(messages.clone().track_subscriptions());
        diwan_core_cold::spawn(messages.clone().detect_pauses());
        diwan_core_cold::spawn(remoting::run_reset_notifications(
            messages.clone(),
            reset_groups,
        ));
        diwan_core_cold::spawn(transaction_check::run_transaction_checks(
            messages.clone(),
            due_checks,
        ));

        messages
    }

    /// Registers the callback that is invoked when a client changes a topic, a group or offsets.
    /// Call this before serving clients.
    pub fn set_change_callback(&self, callback: OnChange) {
        // This is called only once, so `set` cannot fail.
        let _ = self.0.on_change.set(callback);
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
        options.limits.idle_timeout = IDLE_TIMEOUT;
        options.admission = Some(Admission::CLIENT);

        let settings = &self.0.settings;
        let remoting = || remoting::remoting_protocol(self.clone());
        let name_server = settings
            .name_server
            .map(|addr| (addr, remoting(), policies.name_server));
        let ports = [
            (settings.broker, remoting(), policies.broker),
            (
                settings.grpc,
                grpc::grpc_protocol(self.clone()),
                policies.grpc,
            ),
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

        Ok(name_server.into_iter().chain(ports).map(serve).collect())
    }

    fn servers(&self) -> parking_lot::MutexGuard<'_, Vec<Server>> {
        self.0.servers.lock()
    }

    fn settings(&self) -> &Settings {
        &self.0.settings
    }

    fn clients(&self) -> &RemotingClients {
        &self.0.clients
    }

    fn grpc_clients(&self) -> &grpc::GrpcSessions {
        &self.0.grpc
    }

    fn pulls(&self) -> &pulls::Pulls {
        &self.0.pulls
    }

    fn waiters(&self) -> &ArrivalNotifiers {
        &self.0.waiters
    }

    fn store_host(&self) -> SocketAddr {
        *self.0.store_host.lock()
    }

    /// Returns the wall time in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64 {
        self.state().wall_ms()
    }

    /// Recalls a delayed message that has not been delivered yet. Returns its unique ID.
    async fn recall_delayed(&self, topic: &Name, handle: &str) -> Result<String, ChangeError> {
        let parsed = delay::parse_recall_handle(handle)
            .filter(|(handle_topic, ..)| **handle_topic == **topic);
        let (_, due_ms, id) = parsed.ok_or(Rejection::NotWaiting)?;
        let recall = Command::Recall {
            topic: topic.clone(),
            due_ms,
            id: checksum(&id),
        };
        self.submit(recall).await?;
        Ok(id)
    }

    /// Returns this node's replica of the broker state.
    pub fn state(&self) -> &diwan_storage_service_host::State<Broker> {
        self.0.host.state()
    }

    /// Returns the name of the last known leader.
    pub fn leader(&self) -> Option<String> {
        self.0.leader.lock().clone()
    }

    /// Submits a command to the leader and returns its result. A command that was not applied is
    /// retried for about as long as clients wait.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub async fn submit(&self, command: Command) -> Result<CommandResult, ChangeError> {
        debug_log::log_command(&command);

        let results = self.submit_all(vec![command]).await?;
        let unknown = || SubmitError::Unknown("the log returned no result for the command".into());
        Ok(results.into_iter().next().ok_or_else(unknown)?)
    }

    /// Submits commands that are stored consecutively in the log, and returns their results.
    async fn submit_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        fail_on_rejection(self.0.host.submit_all_once(commands, SUBMIT_TIMEOUT).await)
    }

    /// Waits until this node has applied every committed change. Returns false on timeout.
    pub async fn catch_up(&self) -> bool {
        self.0.host.read_barrier(SUBMIT_TIMEOUT).await
    }

    /// Keeps this node's advertised addresses and transaction check settings registered in the
    /// replicated state.
    async fn keep_node_registered(self) {
        let settings = &self.0.settings;
        loop {
            self.catch_up().await;
            let (is_registered, has_current_checks) = {
                let state = self.state().lock();
                let is_registered = state.nodes().get(&settings.node) == Some(&settings.advertised);
                (is_registered, state.check_schedule() == settings.checks)
            };

            let mut commands = Vec::new();
            if !is_registered {
                commands.push(Command::Node {
                    name: settings.node.clone(),
                    at: settings.advertised.clone(),
                });
            }
            if !has_current_checks {
                commands.push(Command::Checks(settings.checks));
            }
            for command in commands {
                if let Err(error) = self.submit(command).await {
                    tracing::debug!(%error, "cannot register this node in the queue's log yet; will retry");
                }
            }

            sleep(if is_registered {
                EXPIRY_INTERVAL
            } else {
                POLL_INTERVAL * 10
            })
            .await;
        }
    }

    /// Closes all client connections and stops the listeners.
    pub async fn stop(&self) {
        grpc::request_reconnection(self);
        let servers = std::mem::take(&mut *self.servers());
        for server in servers {
            server.stop(Duration::from_secs(1)).await;
        }
    }

    /// Returns the numbers of remoting consumers, remoting producers and gRPC clients.
    pub fn client_counts(&self) -> [usize; 3] {
        let (consumers, producers) = self.clients().member_counts();
        [consumers, producers, self.grpc_clients().count()]
    }

    /// Returns whether this node is low on disk space, and the number of messages rejected for low
    /// disk space.
    pub fn low_disk_status(&self) -> (bool, u64) {
        let is_short = self.0.is_low_on_disk.load(Relaxed);
        (is_short, self.0.low_disk_rejections.load(Relaxed))
    }

    /// Returns the number of acknowledged messages on topics with durability `async` that did not
    /// become durable.
    pub fn lost_async_count(&self) -> u64 {
        self.0.lost_async_messages.load(Relaxed)
    }

    /// Returns the number of requests that were malformed or received an error response.
    pub fn error_response_count(&self) -> u64 {
        self.0.error_responses.load(Relaxed)
    }

    /// Returns the number of gRPC calls that were rejected because their signed date was not
    /// recent.
    pub fn expired_signature_count(&self) -> u64 {
        self.0.expired_signatures.load(Relaxed)
    }

    /// Returns the number of open client connections.
    pub fn connection_count(&self) -> usize {
        self.servers().iter().map(Server::connections).sum()
    }
}
