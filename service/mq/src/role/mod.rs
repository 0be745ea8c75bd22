//! The message queue role: its settings, its listeners and the Raft groups that store the messages.

mod access_keys;
mod federation;
mod metrics;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan_core_metrics::Readings;
use diwan_core_net::{ClientAuth, Pem, ServerTls};
use diwan_service_role::secrets::read_password_file;
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_service_role::{
    ConnectionQuery, Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage,
    Task, TimedWork, TlsSupport, WithoutMajority, role_section,
};
use diwan_storage_objects::{Bucket, Location};
use diwan_storage_service_host::{Options, Service as _};
use diwan_wire_admin::instances::InstanceConnection;

use crate::api::{
    ConsumerRouting, DelayLevels, Federation, MEMBERS_CLASS, MEMBERS_TIMEOUT, MessageLog,
    PortPolicies, Settings, TIER_GRACE_HOURS_DEFAULT, Users,
};
use crate::segment::Tier;
use crate::state::{Addresses, Broker, CheckSchedule, Command};

/// Names of the Raft groups that store messages. The first `mq.logs` of them are used.
const LOG_NAMES: [&str; 8] = ["mq", "mq-1", "mq-2", "mq-3", "mq-4", "mq-5", "mq-6", "mq-7"];
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Descriptor of the message queue role, for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "message queue",
    off: ("no-mq", "Disable the message queue"),
    logs: &LOG_NAMES,
    strict_defaults: &[("login", true)],
    shared_logins: &["login"],
    own_logins: &["users_file"],
    ports: &[
        queue_port("mq.name_server"),
        queue_port("mq.broker"),
        queue_port("mq.grpc"),
    ],
    keeps_entries: true,
    after_restore: Some(|_| Broker::encode(&[Command::Restored])),
    admin_body_bytes_max: crate::api::ADMIN_BODY_BYTES_MAX,
    shared: &[
        "keep_hours",
        "drop_unconsumed",
        "keep_unread",
        "unused_subscription_hours",
        "release_unused_subscriptions",
        "disk_percent",
        "tier",
        "tier_grace_hours",
        "login",
        "users_file",
        "cluster",
        "broker_name",
        "retry_brokers",
        "logs",
        "delay_levels",
        "transaction_check_after_ms",
        "transaction_check_every_ms",
    ],
    ..RoleDescriptor::new("mq", Config::KEYS, read_role)
};

const fn queue_port(key: &'static str) -> PortKind {
    PortKind::new(key, TlsSupport::Full, &[&["mq.login", "mq.users_file"]])
        .without_majority(WithoutMajority::Close)
        .on_loopback_unless(&["login", "users_file", "open"])
}

role_section! { mq: Config {
    /// enable the message queue
    enabled: bool = true,
    /// RocketMQ NameServer
    name_server: SocketAddr = SocketAddr::new(LOOPBACK, 9876),
    /// RocketMQ broker (remoting protocol)
    broker: SocketAddr = SocketAddr::new(LOOPBACK, 10911),
    /// RocketMQ 5 gRPC API
    grpc: SocketAddr = SocketAddr::new(LOOPBACK, 8081),
    /// address advertised to clients, if it differs from the listen address
    advertise: Option<String> = None,
    /// number of logs over which queues are spread; each additional log uses the next broker and
    /// gRPC port
    logs: u16 = 1,
    /// cluster name that clients and `mqadmin -c` see
    cluster: String = "DefaultCluster".to_owned(),
    /// broker name that clients see; it must differ between broker groups that share name servers
    broker_name: String = "diwan".to_owned(),
    /// number of additional broker names under which routes list all queues on other nodes, so that
    /// producers retry there immediately when the leader fails
    retry_brokers: u8 = 0,
    /// external name servers, as HOST:PORT, with which every node registers as a broker
    register_with: Vec<String> = Vec::new(),
    /// file with one line, an access key and its secret, that signs the registrations
    register_key_file: Option<PathBuf> = None,
    /// time in milliseconds for which a newly joined name server lists this cluster's queues as
    /// read-only, so that broadcasting consumers find them before producers do
    join_read_only_ms: u64 = 90_000,
    /// let other brokers register with this node's name server, if they connect from
    /// accept_brokers_from or sign with an admin access key
    accept_brokers: bool = false,
    /// networks from which brokers may register without an access key
    accept_brokers_from: Vec<String> = Vec::new(),
    /// list this cluster's queues as read-only in routes, so that producers move to other
    /// broker groups
    drain: bool = false,
    /// delay of each delay level, as in RocketMQ's messageDelayLevel
    delay_levels: String = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".to_owned(),
    /// allow clients outside loopback to read and send every message without a key
    open: bool = false,
    /// create a topic automatically when a producer first sends to it
    create_topics: bool = true,
    /// retention time of messages, in hours
    keep_hours: u64 = 72,
    /// disk usage in percent above which messages that all groups have consumed are deleted early
    disk_percent: u64 = 75,
    /// minimum free disk space in MiB; below it, sends are rejected and consumers continue
    reserve_mb: u64 = 256,
    /// maximum rate at which a consumer group reads the sealed messages of one log from this node;
    /// 0 for no limit
    replay_bytes_per_second: u64 = 0,
    /// object storage to which sealed segments move, as s3://BUCKET/PREFIX; credentials come from
    /// the AWS_* environment variables
    tier: Option<String> = None,
    /// size in MiB of the newest tiered segments that also stay on the local disk
    tier_local_mb: u64 = 512,
    /// time in hours for which an object stays in the tier after its last message was deleted, so
    /// that earlier backups can still be restored
    tier_grace_hours: u64 = TIER_GRACE_HOURS_DEFAULT,
    /// delete messages older than keep_hours even if a consumer group has not consumed them
    drop_unconsumed: bool = false,
    /// keep expired messages that no group reads, including dead letters
    keep_unread: bool = false,
    /// time in hours after which a subscription that no consumer names is reported as unused
    unused_subscription_hours: u64 = 72,
    /// let messages expire even if an unused subscription has not consumed them
    release_unused_subscriptions: bool = false,
    /// no effect; every send is stored, including a producer's retry
    send_once: bool = true,
    /// file with one access key per line: the key, its secret and its permissions
    users_file: Option<PathBuf> = None,
    /// require clients to sign their requests with access keys created by `diwan user key`
    login: bool = false,
    /// time zone of gRPC clients, such as Asia/Shanghai; their signed dates must be current there
    /// or in UTC
    client_time_zone: Option<String> = None,
    /// delay in milliseconds before a producer is first asked for the outcome of a transaction
    transaction_check_after_ms: u64 = 6_000,
    /// interval in milliseconds between further checks of an undecided transaction
    transaction_check_every_ms: u64 = 30_000,
} }

/// Parses and validates the `mq` settings, and returns the role that starts the queue.
fn read_role(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Config::read(text)?;
    for (key, addr) in table.ports() {
        let is_guarded = table.login || table.users_file.is_some();
        if !addr.ip().is_loopback() && !table.open && !is_guarded {
            return Err(ConfigError(format!(
                "{key} = {addr}: any client that reaches this address could read and send \
                 every message; set mq.login = true and create access keys with `diwan user \
                 key`, or set mq.open = true to allow this"
            )));
        }
    }

    check_in_range("mq.logs", table.logs.into(), 1, LOG_NAMES.len() as u64)?;
    check_in_range("mq.retry_brokers", table.retry_brokers.into(), 0, 8)?;
    // `24 * 36_500` hours are 100 years.
    check_in_range("mq.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
    check_in_range(
        "mq.tier_grace_hours",
        table.tier_grace_hours,
        0,
        24 * 36_500,
    )?;
    check_in_range(
        "mq.unused_subscription_hours",
        table.unused_subscription_hours,
        1,
        24 * 36_500,
    )?;
    check_in_range("mq.disk_percent", table.disk_percent, 1, 100)?;
    let checks = [
        (
            "mq.transaction_check_after_ms",
            table.transaction_check_after_ms,
        ),
        (
            "mq.transaction_check_every_ms",
            table.transaction_check_every_ms,
        ),
    ];
    for (key, ms) in checks {
        check_in_range(key, ms, 100, 86_400_000)?;
    }

    let users = read_users(&table)?;

    let delay_levels = table.delay_levels.parse();
    let delay_levels =
        delay_levels.map_err(|error| ConfigError(format!("mq.delay_levels: {error}")))?;

    let tier = table
        .tier
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|error| ConfigError(format!("mq.tier: {error}")))?;

    Ok(Box::new(QueueRole {
        federation: federation::parse_federation_settings(&table)?,
        tier,
        table,
        users,
        delay_levels,
    }))
}

/// Returns the access keys of `mq.users_file`. With `mq.login`, keys can also be added at run time.
fn read_users(table: &Config) -> Result<Users, ConfigError> {
    let users = read_password_file("mq.users_file", table.users_file.as_deref())?;
    let users =
        Users::new(users.0).map_err(|error| ConfigError(format!("mq.users_file: {error}")))?;
    let users = match &table.client_time_zone {
        Some(zone) => users
            .with_client_time_zone(zone)
            .map_err(|error| ConfigError(format!("mq.client_time_zone: {error}")))?,
        None => users,
    };
    Ok(if table.login {
        users.with_runtime_keys()
    } else {
        users
    })
}

#[derive(Debug)]
struct QueueRole {
    table: Config,
    users: Users,
    tier: Option<Location>,
    delay_levels: DelayLevels,
    federation: Federation,
}

impl Role for QueueRole {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        let names = LOG_NAMES[..self.table.logs.into()].iter();
        let logs = names.map(|name| storage.log(name, Broker::default()));
        let (specs, logs): (_, Vec<_>) = logs.collect::<Result<_, _>>()?;

        Ok(Prepared::new(specs, async move |node| {
            let unserved = LOG_NAMES.get(usize::from(self.table.logs));
            if let Some(log) = unserved.filter(|log| node.cluster.has_stored(log)) {
                let message = format!(
                    "mq.logs = {}, but the data directory has the log {log}, whose messages would not be delivered: restore the previous value",
                    self.table.logs
                );
                return Err(ConfigError(message).into());
            }

            let caller = node.cluster.caller(MEMBERS_CLASS, MEMBERS_TIMEOUT);
            let routing = Arc::new(ConsumerRouting::new(node.routing.clone(), caller));
            let mut started_logs = Vec::new();
            for (number, log) in (0..).zip(logs) {
                let group = log.name;
                let options = log.open(&node).await?;
                let log = self.start_log(&node, (number, group), options, routing.clone());
                started_logs.push(log.await?);
            }

            MessageLog::link_logs(&started_logs);
            if let Some(first) = started_logs.first().cloned() {
                first.start_group_tasks();
                node.cluster.serve(
                    MEMBERS_CLASS,
                    Box::new(move |request, reply| reply(first.handle_members_request(&request))),
                );
            }

            let keys_loaded = async {
                if self.table.login {
                    access_keys::start_copying(&node.users, &self.users).await;
                }
            };
            tokio::join!(keys_loaded, node.until_routing_loaded());
            self.listen(&node, &started_logs)?;

            // A paused copy must not attract the clients of the original's name servers.
            let logs = started_logs.clone();
            diwan_core_cold::spawn(async move {
                node.view.until_resumed().await;
                logs.iter().for_each(MessageLog::start_federation_tasks);
            });
            Ok(RunningQueue(started_logs))
        }))
    }
}

impl Config {
    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let mut ports = vec![("mq.name_server", self.name_server)];
        for log in 0..self.logs {
            ports.push(("mq.broker", listen_address_of_log(self.broker, log)));
            ports.push(("mq.grpc", listen_address_of_log(self.grpc, log)));
        }
        ports
    }
}

/// Returns the listen address of log number `log`. The logs use consecutive ports, starting at
/// `first`.
fn listen_address_of_log(first: SocketAddr, log: u16) -> SocketAddr {
    SocketAddr::new(first.ip(), first.port().saturating_add(log))
}

/// Returns the advertised address of log number `log`. The logs use consecutive ports, starting at
/// `first`, or at `listen_port` if that is only a host.
fn advertised_address_of_log(first: &str, listen_port: u16, log: u16) -> String {
    let parts = first.rsplit_once(':');
    let with_port = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = with_port.unwrap_or((first, listen_port));
    format!("{host}:{}", port.saturating_add(log))
}

impl QueueRole {
    /// Starts the service for log `number`, which the Raft group `group` replicates. Each log is a
    /// broker with its own name and ports. Only the first also runs the name server.
    async fn start_log(
        &self,
        node: &Node,
        (number, group): (u16, &'static str),
        options: Options<Broker>,
        consumer_routing: Arc<ConsumerRouting>,
    ) -> Result<MessageLog, RoleError> {
        let table = &self.table;
        let log_not_found =
            || RoleError::io("cannot open the message queue's log")(ErrorKind::NotFound.into());
        let log = node
            .cluster
            .entries(group)
            .await
            .ok_or_else(log_not_found)?;

        let advertise = |first: SocketAddr| match &table.advertise {
            Some(advertise) => advertised_address_of_log(advertise, first.port(), number),
            None => node.advertised("mq", listen_address_of_log(first, number), None),
        };
        let members = node.watch_voters(group).await;

        // The log's directory is a link if it has been moved to its own device.
        let moved_directory = log.attachments().parent().filter(|path| path.is_symlink());
        let data = moved_directory.unwrap_or(&node.data);

        let settings = Settings {
            number,
            name_server: (number == 0).then_some(table.name_server),
            broker: listen_address_of_log(table.broker, number),
            grpc: listen_address_of_log(table.grpc, number),
            tls: Some(self_signed_tls()?),
            advertised: Addresses {
                broker: advertise(table.broker),
                grpc: advertise(table.grpc),
            },
            node: node.name.clone(),
            members,
            broker_name: match number {
                0 => table.broker_name.clone(),
                number => format!("{}_{number}", table.broker_name),
            },
            retry_brokers: table.retry_brokers.into(),
            availability: node.view.watch_availability(group),
            view: node.view.clone(),
            consumer_routing,
            cluster: table.cluster.clone(),
            federation: self.federation.clone(),
            delay_levels: self.delay_levels.clone(),
            creates_topics: table.create_topics,
            keep: Duration::from_secs(3_600 * table.keep_hours),
            unused_subscription_after: Duration::from_secs(3_600 * table.unused_subscription_hours),
            replay_bytes_per_second: table.replay_bytes_per_second.try_into().ok(),
            data: data.to_owned(),
            disk_percent: table.disk_percent,
            reserve_bytes: table.reserve_mb.saturating_mul(1 << 20),
            segment_bytes: node.segment_bytes.into(),
            tier_local_bytes: table.tier_local_mb.saturating_mul(1 << 20),
            tier_grace_hours: table.tier_grace_hours,
            checks: CheckSchedule {
                first_ms: table.transaction_check_after_ms,
                every_ms: table.transaction_check_every_ms,
                ..CheckSchedule::default()
            },
            users: self.users.clone(),
        };

        // Each log has its own prefix in the bucket.
        let tier = self
            .tier
            .as_ref()
            .map(|tier| Bucket::open(tier.join(group)));
        let tier = tier
            .transpose()
            .map_err(RoleError::io("cannot use mq.tier"))?;
        let tier = tier.map(|bucket| Arc::new(bucket) as Arc<dyn Tier>);

        let messages = MessageLog::start(options, settings, log, tier);
        messages.set_change_callback(
            node.ports
                .audit(listen_address_of_log(table.broker, number), "RocketMQ"),
        );
        Ok(messages)
    }

    fn listen(&self, node: &Node, logs: &[MessageLog]) -> Result<(), RoleError> {
        let table = &self.table;
        let policies = PortPolicies {
            name_server: node.ports.policy("mq.name_server"),
            broker: node.ports.policy("mq.broker"),
            grpc: node.ports.policy("mq.grpc"),
        };

        let listen = |log: &MessageLog| {
            log.listen_with(policies.clone()).map_err(RoleError::io(
                "cannot start the message queue's worker threads",
            ))
        };

        let results: Vec<_> = logs.iter().map(listen).collect::<Result<_, _>>()?;
        for (port, results) in table.ports().into_iter().zip(results.into_iter().flatten()) {
            node.ports.served("message queue", port, results)?;
        }

        tracing::info!(name_server = %table.name_server, broker = %table.broker, grpc = %table.grpc, "message queue listening");
        Ok(())
    }
}

/// Generates a self-signed certificate. RocketMQ gRPC clients use TLS by default and accept any
/// certificate.
fn self_signed_tls() -> Result<ServerTls, RoleError> {
    let tls_error = |error: &dyn ToString| {
        RoleError::io("cannot generate the message queue's TLS certificate")(std::io::Error::other(
            error.to_string(),
        ))
    };

    let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])
        .map_err(|error| tls_error(&error))?;
    let pem = Pem {
        chain: Some(generated.cert.pem().into_bytes()),
        key: Some(generated.signing_key.serialize_pem().into_bytes()),
        alpn: vec![b"h2".to_vec()],
        ca: None,
    };
    ServerTls::from_pem(vec![(None, pem)], ClientAuth::None).map_err(|error| tls_error(&error))
}

/// The running message queue, with one handle per log.
struct RunningQueue(Vec<MessageLog>);

impl Running for RunningQueue {
    fn timed_work(&self) -> Vec<&dyn TimedWork> {
        self.0.iter().map(|log| log as &dyn TimedWork).collect()
    }

    fn routes(&self) -> Router {
        // The first log's routes cover all logs.
        let first = self.0.first().cloned();
        first.map_or_else(Router::new, MessageLog::admin_routes)
    }

    fn problems(&self) -> Task<'_, Vec<String>> {
        let is_full = self.0.iter().any(MessageLog::is_majority_low_on_disk);
        let problem = "the queue rejects sends, because most nodes have less free disk space than \
                       mq.reserve_mb; free some space, and sends resume automatically; \
                       `diwan mq group list` shows the groups whose lag keeps messages on the disk";
        Box::pin(async move { Vec::from_iter(is_full.then(|| problem.to_owned())) })
    }

    fn connections<'a>(&'a self, query: &'a ConnectionQuery) -> Task<'a, Vec<InstanceConnection>> {
        Box::pin(async move {
            match self.0.first() {
                Some(first) => first.consumer_connections(query).await,
                None => Vec::new(),
            }
        })
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        federation::collect_federation_metrics(&self.0, readings);
        Box::pin(metrics::collect_readings(&self.0, readings))
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async {
            // Leave the external routes while the listeners still serve clients.
            if let Some(first) = self.0.first() {
                first.federation().stop_registering().await;
            }
            for log in &self.0 {
                log.stop().await;
            }
        })
    }
}
