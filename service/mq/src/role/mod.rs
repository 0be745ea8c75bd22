//! The role of a message queue: its ports, and the group whose log holds the messages.

mod metrics;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan_auth::Authenticator;
use diwan_metrics::Readings;
use diwan_mq::api::{EntryLog, Messages, PortPolicies, Settings, Users};
use diwan_mq::state::{Addresses, Broker, Checks};
use diwan_net::{ClientAuth, Pem, ServerTls};
use diwan_runtime::NodeHandle;
use diwan_service_host::Options;
use serde::Deserialize;
use tokio::sync::watch;

use super::group::{advertised, members, watch_members};
use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::security::users;
use super::settings::{ConfigError, role_section, within};
use super::{ServeError, io};

/// The groups whose logs hold the messages, the first one all of them unless `mq.logs` says otherwise.
pub(crate) const GROUPS: [&str; 8] = ["mq", "mq-1", "mq-2", "mq-3", "mq-4", "mq-5", "mq-6", "mq-7"];
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub(crate) const ROLE: Role = Role {
    name: "mq",
    title: "a message queue",
    off: ("no-mq", "Queue no messages"),
    keys: Config::KEYS,
    logs: &GROUPS,
    came_later: true,
    routes: "\
GET  /mq/v1/topics                topics, if this node queues messages; /{topic}; PUT, DELETE; /{topic}/messages; POST sends one
GET  /mq/v1/groups                groups of consumers; /{group} with its lag; /dead; POST /reset, /dead/resend, /dead/drop
GET  /mq/v1/messages/{id}         what has become of a message; /mq/v1/transactions?stuck=true
",
    read,
};

role_section! { mq: Config {
    enabled: bool = true,
    name_server: SocketAddr = SocketAddr::new(LOOPBACK, 9876),
    broker: SocketAddr = SocketAddr::new(LOOPBACK, 10911),
    grpc: SocketAddr = SocketAddr::new(LOOPBACK, 8081),
    advertise: Option<String> = None,
    logs: u16 = 1,
    open: bool = false,
    create_topics: bool = true,
    keep_hours: u64 = 72,
    disk_percent: u64 = 75,
    reserve_mb: u64 = 256,
    drop_unconsumed: bool = false,
    keep_unread: bool = false,
    send_once: bool = true,
    users_file: Option<PathBuf> = None,
    login: bool = false,
    client_time_zone: Option<String> = None,
    transaction_check_after_ms: u64 = 6_000,
    transaction_check_every_ms: u64 = 30_000,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Config::read(text)?;
    for (key, addr) in table.ports() {
        let is_guarded = table.login || table.users_file.is_some();
        if !addr.ip().is_loopback() && !table.open && !is_guarded {
            return Err(ConfigError(format!(
                "{key} = {addr}: whoever reaches it reads and sends every message; set mq.login = true and give keys to those who may (`diwan user key`), or mq.open = true if that is meant"
            )));
        }
    }
    within("mq.logs", table.logs.into(), 1, GROUPS.len() as u64)?;
    within("mq.keep_hours", table.keep_hours, 1, 24 * 36_500)?;
    within("mq.disk_percent", table.disk_percent, 1, 100)?;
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
        within(key, ms, 100, 86_400_000)?;
    }
    let users = users("mq.users_file", table.users_file.as_deref())?;
    let users = Users::new(users.0).map_err(|why| ConfigError(format!("mq.users_file: {why}")))?;
    let users = match &table.client_time_zone {
        Some(zone) => users
            .with_client_time_zone(zone)
            .map_err(|error| ConfigError(format!("mq.client_time_zone: {error}")))?,
        None => users,
    };
    let users = match table.login {
        true => users.with_others(),
        false => users,
    };
    Ok(Box::new(Queue { table, users }))
}

#[derive(Debug)]
struct Queue {
    table: Config,
    users: Users,
}

impl RoleConfig for Queue {
    fn is_enabled(&self) -> bool {
        self.table.enabled
    }

    fn keeps_entries(&self) -> bool {
        true
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        let reads = GROUPS[..self.table.logs.into()].to_vec();
        let (mut groups, mut logs) = (Vec::new(), Vec::new());
        for &group in &reads {
            let (mut options, log) = node.log(group, Broker::default())?;
            options.keeps_entries = true;
            groups.push(options);
            logs.push(log);
        }
        let own = node.clone();
        Ok(Prepared {
            groups,
            reads,
            start: Box::new(move |node| {
                Box::pin(async move {
                    let unserved = GROUPS.get(usize::from(self.table.logs));
                    if let Some(log) = unserved.filter(|log| node.has_stored(log)) {
                        let why = format!(
                            "mq.logs = {}, but the data directory has the log {log}, whose messages nobody would get: set it as it was",
                            self.table.logs
                        );
                        return Err(ServeError::Config(ConfigError(why)));
                    }
                    if self.table.login {
                        tokio::spawn(follow_keys(own.users.clone(), self.users.clone()));
                    }
                    let mut all = Vec::new();
                    for (number, log) in (0..).zip(logs) {
                        let group = log.group;
                        let options = log.open(&node).await?;
                        all.push(self.start(&own, &node, (number, group), options).await?);
                    }
                    Messages::join(&all);
                    self.listen(&own, &all)?;
                    Ok(Box::new(Queues(all)) as Box<dyn Running>)
                })
            }),
        })
    }
}

impl Config {
    fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let mut ports = vec![("mq.name_server", self.name_server)];
        for log in 0..self.logs {
            ports.push(("mq.broker", behind(self.broker, log)));
            ports.push(("mq.grpc", behind(self.grpc, log)));
        }
        ports
    }
}

/// Each log has the port behind that of the one before.
fn behind(first: SocketAddr, log: u16) -> SocketAddr {
    SocketAddr::new(first.ip(), first.port().saturating_add(log))
}

/// The same for where clients are sent.
fn advertised_behind(first: String, log: u16) -> String {
    let parts = first.rsplit_once(':');
    match parts.and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?))) {
        Some((host, port)) => format!("{host}:{}", port.saturating_add(log)),
        None => first,
    }
}

impl Queue {
    async fn start(
        &self,
        own: &Node,
        node: &NodeHandle,
        (number, group): (u16, &'static str),
        options: Options<Broker>,
    ) -> Result<Messages, ServeError> {
        let table = &self.table;
        let gone = || io("the log of messages")(ErrorKind::NotFound.into());
        let log = node.entries(group).await.ok_or_else(gone)?;
        let at = |addr| {
            let first = advertised("mq", addr, table.advertise.as_deref(), &own.name);
            advertised_behind(first, number)
        };
        let (tell, all) = watch::channel(members(node, group).await);
        tokio::spawn(watch_members(node.clone(), group, tell));
        let settings = Settings {
            number,
            name_server: (number == 0).then_some(table.name_server),
            broker: behind(table.broker, number),
            grpc: behind(table.grpc, number),
            tls: Some(certificate()?),
            advertised: Addresses {
                broker: at(table.broker),
                grpc: at(table.grpc),
            },
            node: own.name.to_string(),
            members: all,
            broker_name: match number {
                0 => "diwan".to_owned(),
                number => format!("diwan_{number}"),
            },
            cluster: "DefaultCluster".to_owned(),
            creates_topics: table.create_topics,
            keep: Duration::from_secs(3_600 * table.keep_hours),
            disk: (own.data.clone(), table.disk_percent),
            reserve_bytes: table.reserve_mb.saturating_mul(1 << 20),
            segment_bytes: own.segment_bytes.into(),
            even_unconsumed: table.drop_unconsumed,
            keeps_unread: table.keep_unread,
            checks: Checks {
                first_ms: table.transaction_check_after_ms,
                every_ms: table.transaction_check_every_ms,
                ..Checks::default()
            },
            send_once: table.send_once,
            users: self.users.clone(),
        };
        let (node, handle, reader) = (node.clone(), node.clone(), log.clone());
        let log = EntryLog {
            entries: Arc::new(move |index| {
                let entry = log.read(index)?;
                Ok(entry.map(|(time, commands)| (time.0 / 1_000, commands)))
            }),
            shorten: Arc::new(move || node.run(move |node| node.snapshot(group))),
            truncation_points: Arc::new(move || {
                let node = handle.clone();
                Box::pin(async move {
                    let points = node.ask(move |node| node.truncation_points(group));
                    points.await.unwrap_or_default()
                })
            }),
            disk_bytes: Arc::new(move |range| reader.disk_bytes(range)),
        };
        let messages = Messages::start(options, settings, log);
        if let Some(audit) = own.http.audit() {
            messages.on_change(Box::new(
                audit.at(behind(table.broker, number)).changed("RocketMQ"),
            ));
        }
        Ok(messages)
    }

    fn listen(&self, own: &Node, logs: &[Messages]) -> Result<(), ServeError> {
        let table = &self.table;
        let policies = PortPolicies {
            name_server: own.transport.policy("mq.name_server"),
            broker: own.transport.policy("mq.broker"),
            grpc: own.transport.policy("mq.grpc"),
        };
        let listen = |log: &Messages| {
            log.listen_with(policies.clone())
                .map_err(io("the message queue's threads"))
        };
        let listens: Vec<_> = logs.iter().map(listen).collect::<Result<_, _>>()?;
        for (port, listens) in table.ports().into_iter().zip(listens.into_iter().flatten()) {
            own.ports.served("message queue", port, listens)?;
        }
        tracing::info!(name_server = %table.name_server, broker = %table.broker, grpc = %table.grpc, "message queue");
        Ok(())
    }
}

/// Copies the access keys from the user store to the queue whenever they change.
async fn follow_keys(authenticator: Authenticator, keys: Users) {
    let store = authenticator.store().await;
    loop {
        let users = store.users();
        if let Err(why) = keys.set_others(users.message_keys().clone()) {
            tracing::error!(
                why,
                "the new access keys are invalid; keeping the previous ones"
            );
        }
        store.changed(&users).await;
    }
}

/// Clients of the second generation speak TLS unless told otherwise, and take any certificate.
fn certificate() -> Result<ServerTls, ServeError> {
    let failed =
        |error: &dyn ToString| io("a certificate")(std::io::Error::other(error.to_string()));
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]);
    let made = made.map_err(|error| failed(&error))?;
    let pem = Pem {
        chain: Some(made.cert.pem().into_bytes()),
        key: Some(made.signing_key.serialize_pem().into_bytes()),
        alpn: vec![b"h2".to_vec()],
        ca: None,
    };
    ServerTls::from_pem(vec![(None, pem)], ClientAuth::None).map_err(|error| failed(&error))
}

/// The message queue that runs, by its logs.
struct Queues(Vec<Messages>);

impl Running for Queues {
    fn routes(&self) -> Router {
        // The first one speaks for all.
        let first = self.0.first().cloned();
        first.map_or_else(Router::new, Messages::operator)
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(metrics::read(&self.0, readings))
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async {
            for log in &self.0 {
                log.stop().await;
            }
        })
    }
}
