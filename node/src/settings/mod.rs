//! A node's settings, read from the command line, the environment and one TOML file.

pub mod help;
mod host;
mod restored;
pub(crate) mod shared;

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_external::{Address, AddressError};
use diwan_raft::{Configuration, PeerId};
use diwan_runtime::JraftAddress;
use toml::Table;

use crate::logging::Format;
use crate::probe::Access;
use crate::security::{Security, TlsMode};
use crate::transport::{self, NodePorts, Transport};
use crate::{ROLES, console_port, environment};
use diwan_role::settings::{ConfigError, Keys, malformed, within};
use diwan_role::{Role, RoleDescriptor, section};
use shared::SharedSettings;

/// Settings from the command line. They take precedence over the file and the environment.
#[derive(Debug, Default)]
pub struct Overrides {
    pub data: Option<PathBuf>,
    pub node: Option<PeerId>,
    pub host: Option<IpAddr>,
    /// Renames a single node to `node` or `host`, and keeps its data.
    pub rename: bool,
    pub peers: Vec<String>,
    pub join: bool,
    /// URL of an external log store.
    pub log: Option<String>,
    /// Names of the roles that are turned off.
    pub off: Vec<&'static str>,
    pub admin: Option<SocketAddr>,
    pub probe: Option<SocketAddr>,
    /// Path of the settings file.
    pub config: Option<PathBuf>,
    /// Stops the node when standard input is closed.
    pub lifeline: bool,
}

/// A node's validated settings.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Keys that are set explicitly, as `table.key`.
    pub(crate) given: BTreeSet<String>,
    /// The configured values, plus the addresses derived from `--host`.
    pub(crate) table: Table,
    pub(crate) shared: SharedSettings,
    /// Ports that stay on loopback because they have no authentication, each with the setting that
    /// it lacks.
    pub(crate) kept_local: Vec<(String, String)>,
    /// Roles that are disabled because an external log store does not retain log entries.
    pub(crate) off_by_engine: Vec<&'static str>,
    pub(crate) node: PeerId,
    pub(crate) data: PathBuf,
    pub(crate) initial: Configuration,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) admin: SocketAddr,
    pub(crate) log: Log,
    pub(crate) raft: Raft,
    pub(crate) jraft: Vec<JraftAddress>,
    pub(crate) security: Security,
    pub(crate) tls: Tls,
    /// The allow lists and TLS of the client ports.
    pub(crate) transport: Transport,
    /// Keys whose default was changed by the `[security]` table, as `table.key`.
    pub(crate) implied: BTreeSet<String>,
    /// Keys whose default comes from a restored backup, as `table.key`.
    pub(crate) restored: BTreeSet<String>,
    pub(crate) wal: Wal,
    pub(crate) storage: Storage,
    pub(crate) limits: Limits,
    /// All roles, each with its settings if it is enabled.
    pub(crate) roles: Vec<(&'static RoleDescriptor, Option<Box<dyn Role>>)>,
    pub(crate) archive: Archive,
    pub(crate) clock: Clock,
    pub(crate) engine: Engine,
    /// Address and access rules of the probe port.
    pub(crate) probe: Option<(SocketAddr, Access)>,
    /// Settings of the console port for remote users.
    pub(crate) console: Option<console_port::Port>,
    /// Address of the external log store, if the node uses one.
    pub(crate) engine_at: Option<Address>,
}

section! { File {
    /// data directory for logs and snapshots; default: $STATE_DIRECTORY, or else diwan-data
    data: Option<PathBuf> = None,
    /// node name, which is also the IP:PORT that other nodes connect to; default: the name stored
    /// in the data directory
    node: Option<String> = None,
    /// IP address of this host for other nodes and clients; sets the defaults of the node name and
    /// the client ports
    host: Option<IpAddr> = None,
    /// all initial members of a new cluster, including this node; default: this node alone
    peers: Vec<String> = Vec::new(),
    /// start with no members and wait to be added to an existing cluster
    join: bool = false,
    /// address to bind for traffic between nodes, if it differs from `node`
    listen: Option<SocketAddr> = None,
    /// HTTP address of the admin API, console, health checks and metrics; must be a loopback
    /// address
    admin: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8790)),
    log: Log = Log::default(),
    raft: Raft = Raft::default(),
    wal: Wal = Wal::default(),
    storage: Storage = Storage::default(),
    limits: Limits = Limits::default(),
    cluster: Cluster = Cluster::default(),
    tls: Tls = Tls::default(),
    archive: Archive = Archive::default(),
    clock: Clock = Clock::default(),
    engine: Engine = Engine::default(),
    probe: Probe = Probe::default(),
    console: Console = Console::default(),
    security: ClientSecurity = ClientSecurity::default(),
} }

section! { ClientSecurity {
    /// enable logins, and fail to start if a non-loopback port has neither authentication nor an
    /// allow list
    strict: bool = false,
    /// networks that may connect to the client ports, such as 10.0.0.0/8; default: all
    allow: Vec<String> = Vec::new(),
    /// certificate chain of the client ports (PEM file); setting it enables TLS
    certificate: Option<PathBuf> = None,
    /// private key of the client ports' certificate (PEM file)
    key: Option<PathBuf> = None,
    /// reject plaintext clients; default: true if a certificate is set and either strict mode is on
    /// or client certificates are required
    tls_only: bool = false,
    /// ports that accept plaintext even with tls_only, such as probe.listen
    tls_only_except: Vec<String> = Vec::new(),
    /// CA certificates for verifying client certificates (PEM file)
    client_ca: Option<PathBuf> = None,
    /// with client_ca, reject TLS clients that present no certificate
    require_client_certificate: bool = true,
    /// ports that do not request a client certificate, such as mq.grpc
    client_certificate_except: Vec<String> = Vec::new(),
} }

section! { Console {
    /// HTTPS address of the console and admin API for remote users, such as 0.0.0.0:8790; requires
    /// a login (`diwan user add`); disabled if unset
    listen: Option<SocketAddr> = None,
    /// certificate chain of the console (PEM file); default: security.certificate, or else
    /// tls.certificate
    certificate: Option<PathBuf> = None,
    /// private key of the console's certificate (PEM file)
    key: Option<PathBuf> = None,
    oidc: ConsoleOidc = ConsoleOidc::default(),
} }

section! { ConsoleOidc {
    /// URL of the OpenID Connect provider; single sign-on is disabled if unset
    issuer: Option<String> = None,
    /// the console's client ID at the provider
    client_id: Option<String> = None,
    /// file that contains the client secret; omit it for a public client
    client_secret_file: Option<PathBuf> = None,
    /// the console's address in users' browsers, such as https://diwan.example.com
    public_url: Option<String> = None,
    /// CA certificates for verifying the provider (PEM file); default: the system's trust store
    ca_file: Option<PathBuf> = None,
    /// scopes to request in addition to openid
    scopes: Vec<String> = vec!["profile".to_owned()],
    /// claim with the user's name; sub is used if it is missing
    name_claim: String = "preferred_username".to_owned(),
    /// claim with the user's groups; dots select a nested claim
    groups_claim: String = "groups".to_owned(),
    /// groups whose members get the admin role
    admin_groups: Vec<String> = Vec::new(),
    /// groups whose members get the operator role
    operator_groups: Vec<String> = Vec::new(),
    /// groups whose members get the viewer role
    viewer_groups: Vec<String> = Vec::new(),
} }

section! { Probe {
    /// address that serves health checks and metrics to other hosts, such as 0.0.0.0:8791; disabled
    /// if unset
    listen: Option<SocketAddr> = None,
    /// networks that may connect to the probe port, such as 10.0.0.0/8; default: all
    allow: Vec<String> = Vec::new(),
    /// file with the bearer token that is required to read metrics
    metrics_token_file: Option<PathBuf> = None,
} }

section! { Engine {
    /// external log store to use instead of built-in Raft: etcd://HOST:PORT/PREFIX or
    /// postgres://USER@HOST/DATABASE
    url: Option<String> = None,
    /// time after which another node takes over a log from an unresponsive owner
    lease_ms: u64 = 3000,
    /// timeout of each request to etcd or PostgreSQL
    timeout_ms: u64 = 2000,
    /// serve reads under the owner's lease, without a request to the external log store
    lease_reads: bool = false,
    /// take a snapshot after this many bytes have been appended to a log
    snapshot_log_bytes: u64 = 64 << 20,
    /// maximum size of a snapshot
    snapshot_bytes_max: u64 = 1 << 30,
} }

section! { Log {
    /// log level: error, warn, info, debug or trace, optionally per target (info,diwan_net=debug);
    /// default on a terminal: warn
    level: String = "info".to_owned(),
    /// log format: text or json
    format: Format = Format::Text,
} }

section! { Raft {
    /// name of the node's own Raft group; must be the same on all members
    group: String = "system".to_owned(),
    /// election timeout, 50 to 60,000; must be the same on all members; use 1000 if the group
    /// includes JRaft nodes
    election_timeout_ms: u64 = 400,
    /// take a snapshot after this many bytes of log entries
    snapshot_log_bytes: u64 = 64 << 20,
    /// number of entries to keep after a snapshot, so that slow followers can catch up from the log
    snapshot_keep_entries: u64 = 1000,
    /// bootstrap a new cluster only when all peers are reachable and empty; otherwise a majority is
    /// enough
    begin_with_all: bool = false,
    /// serve reads under the leader's lease, without contacting a majority; do not use with JRaft
    /// nodes
    lease_reads: bool = false,
    /// addresses of JRaft nodes and clients, which are accepted without the cluster token
    jraft: Vec<String> = Vec::new(),
    /// add a checksum to each entry sent to other nodes
    entry_checksums: bool = false,
} }

section! { Archive {
    /// retention time of finished transactions and sagas
    keep_hours: u64 = 7 * 24,
    /// maximum number of archived transactions or sagas per log
    entries_max: u64 = 1_000_000,
} }

section! { Clock {
    /// maximum clock skew; beyond it, a node uses the majority's time and hands over leadership
    skew_ms_max: u64 = 5_000,
    /// largest clock jump accepted without a majority; a larger jump is ignored for an hour or
    /// until `diwan clock confirm`
    jump_minutes_max: u64 = 6 * 60,
} }

section! { Wal {
    /// size of a write-ahead log segment file, 16 MiB to 1 GiB
    segment_bytes: u32 = 64 << 20,
} }

section! { Storage {
    /// time between two passes of the scrub, which verifies the checksums of the stored files; 0
    /// turns the scrub off
    scrub_interval_s: u64 = 24 * 3_600,
    /// maximum rate at which the scrub reads files
    scrub_bytes_per_second: u64 = 16 << 20,
} }

section! { Limits {
    /// maximum number of connections to the node port
    connections_max: usize = 20_000,
    /// maximum number of requests in flight on the node port
    in_flight_max: usize = 100_000,
    /// maximum memory for cached log entries, once for the queue and once for all other logs
    cache_bytes_max: usize = 32 << 20,
    /// rate limit for sending snapshots to other nodes; 0 for no limit
    snapshot_bytes_per_second: u64 = 0,
    /// timeout of a graceful shutdown, after which the node exits immediately
    stop_ms: u64 = 10_000,
    /// maximum number of connections across all client ports; 0 for 9/16 of the open file limit
    client_connections_max: usize = 0,
    /// memory budget for requests in flight, 16 MiB to 1 TiB
    request_memory_bytes_max: usize = 256 << 20,
} }

section! { Cluster {
    /// file that contains the cluster token, which must be the same on all nodes; generate one with
    /// `openssl rand -hex 32`
    token_file: Option<PathBuf> = None,
    /// file with a second token that this node accepts from other nodes while the token is rotated
    accepted_token_file: Option<PathBuf> = None,
} }

section! { Tls {
    /// certificate chain of this node (PEM file); setting it enables TLS on the node port
    certificate: Option<PathBuf> = None,
    /// private key of this node's certificate (PEM file)
    key: Option<PathBuf> = None,
    /// CA certificate that issued the certificates of all nodes (PEM file)
    ca: Option<PathBuf> = None,
    /// require a certificate from connecting peers (mutual TLS)
    require_client_certificate: bool = true,
    /// required, or a step of introducing TLS in a running cluster: offered accepts both TLS and
    /// plaintext but connects with plaintext, and preferred accepts both but connects with TLS
    mode: TlsMode = TlsMode::Required,
} }

/// The node's own settings tables and their keys, excluding those of roles. The first entry is the
/// top level of the file.
const TABLES: [(&str, Keys); 15] = [
    ("", File::KEYS),
    ("log", Log::KEYS),
    ("raft", Raft::KEYS),
    ("wal", Wal::KEYS),
    ("storage", Storage::KEYS),
    ("limits", Limits::KEYS),
    ("cluster", Cluster::KEYS),
    ("tls", Tls::KEYS),
    ("archive", Archive::KEYS),
    ("clock", Clock::KEYS),
    ("engine", Engine::KEYS),
    ("probe", Probe::KEYS),
    ("console", Console::KEYS),
    ("console.oidc", ConsoleOidc::KEYS),
    ("security", ClientSecurity::KEYS),
];

/// Returns all settings tables with their keys. The first is the top level of the file, whose keys
/// include the other tables.
pub(crate) fn tables() -> impl Iterator<Item = (&'static str, Keys)> {
    let roles = ROLES.iter().map(|role| (role.name, role.keys));
    TABLES.into_iter().chain(roles)
}

/// Returns every valid key with its table. A table's name is a key of the top level.
pub(crate) fn keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    let keys = tables().flat_map(|(table, keys)| keys.accepted().map(move |key| (table, key)));
    keys.chain(ROLES.iter().map(|role| ("", role.name)))
}

impl Settings {
    pub(crate) fn read(arguments: &Overrides) -> Result<Self, ConfigError> {
        let (text, name) = match &arguments.config {
            Some(path) => {
                let text = std::fs::read_to_string(path)
                    .map_err(|error| ConfigError(format!("{}: {error}", path.display())))?;
                // Some editors start a file with a byte order mark.
                let text = text
                    .strip_prefix('\u{feff}')
                    .map(str::to_owned)
                    .unwrap_or(text);
                (text, path.as_path())
            }
            None => (String::new(), Path::new("")),
        };
        let named = |error| match arguments.config {
            Some(_) => ConfigError(format!("{}: {error}", name.display())),
            None => error,
        };
        parse(&text).map_err(named)?;
        // A variable that is not valid Unicode is ignored.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        match environment::merge(&text, variables)? {
            Some(merged) => Self::from(arguments, &merged).map_err(|error| {
                ConfigError(format!(
                    "after applying the DIWAN__ environment variables: {error}"
                ))
            }),
            None => Self::from(arguments, &text).map_err(named),
        }
    }

    pub(crate) fn from(arguments: &Overrides, text: &str) -> Result<Self, ConfigError> {
        let (mut file, mut given) = parse(text)?;
        let mut table: Table = toml::from_str(text).map_err(malformed)?;
        // Logins decide which ports `host` moves off loopback, so their defaults come first.
        let implied = transport::add_defaults(&mut table, &file.security);
        // systemd passes a service's state directory in this variable.
        let of_service = || std::env::var_os("STATE_DIRECTORY").map(PathBuf::from);
        let data = arguments
            .data
            .clone()
            .or(file.data.take())
            .or_else(of_service);
        let data = data.unwrap_or_else(|| "diwan-data".into());
        let restored = restored::add_defaults(&mut table, &data)?;
        let host = arguments.host.or(file.host);
        let kept_local = match host {
            None => Vec::new(),
            Some(host) if host.is_unspecified() => {
                return Err(ConfigError(format!(
                    "host = {host}: this address is advertised to other nodes and clients, so \
                     it must be a specific address that they can reach"
                )));
            }
            Some(host) => host::add(&mut table, host),
        };
        let completed;
        let text = if host.is_some() || !implied.is_empty() || !restored.is_empty() {
            completed = table.to_string();
            file = toml::from_str(&completed).map_err(malformed)?;
            &completed
        } else {
            text
        };
        let wrong = |what: &dyn fmt::Display| ConfigError(what.to_string());
        let node = match (&arguments.node, &file.node) {
            (Some(node), _) => node.clone(),
            (None, Some(node)) => node.parse().map_err(|error| wrong(&error))?,
            (None, None) => match (host, diwan_runtime::node_of(&data)) {
                (Some(host), _) => host::node(host),
                (None, Some(node)) => node.parse().map_err(|error| wrong(&error))?,
                (None, None) => PeerId::new("127.0.0.1", host::NODE_PORT),
            },
        };
        let join = arguments.join || file.join && arguments.peers.is_empty();
        let peers = if arguments.peers.is_empty() {
            &file.peers
        } else {
            &arguments.peers
        };
        let initial = initial(&node, peers, join)?;
        let admin = arguments.admin.unwrap_or(file.admin);
        if arguments.admin.is_some() {
            given.insert("admin".to_owned());
        }
        if !admin.ip().is_loopback() {
            return Err(ConfigError(format!(
                "admin = {admin}: this port has no authentication, so it must be a loopback \
                 address, such as 127.0.0.1:{}",
                admin.port()
            )));
        }
        check_group(&file.raft.group)?;
        within(
            "raft.election_timeout_ms",
            file.raft.election_timeout_ms,
            50,
            60_000,
        )?;
        within(
            "raft.snapshot_log_bytes",
            file.raft.snapshot_log_bytes,
            1 << 10,
            1 << 40,
        )?;
        // The largest batch must fit into a segment.
        within(
            "wal.segment_bytes",
            file.wal.segment_bytes.into(),
            16 << 20,
            1 << 30,
        )?;
        if !file.wal.segment_bytes.is_multiple_of(4096) {
            return Err(ConfigError(
                "wal.segment_bytes: must be a multiple of 4096".to_owned(),
            ));
        }
        within(
            "limits.connections_max",
            file.limits.connections_max as u64,
            1,
            1 << 24,
        )?;
        within(
            "limits.in_flight_max",
            file.limits.in_flight_max as u64,
            1,
            1 << 30,
        )?;
        within(
            "limits.request_memory_bytes_max",
            file.limits.request_memory_bytes_max as u64,
            16 << 20,
            1 << 40,
        )?;
        within(
            "limits.cache_bytes_max",
            file.limits.cache_bytes_max as u64,
            1 << 20,
            1 << 40,
        )?;
        within(
            "archive.keep_hours",
            file.archive.keep_hours,
            1,
            24 * 36_500,
        )?;
        within(
            "clock.skew_ms_max",
            file.clock.skew_ms_max,
            1_000,
            86_400_000,
        )?;
        within(
            "clock.jump_minutes_max",
            file.clock.jump_minutes_max,
            1,
            1 << 30,
        )?;
        within("archive.entries_max", file.archive.entries_max, 1, 1 << 40)?;
        within(
            "storage.scrub_interval_s",
            file.storage.scrub_interval_s,
            0,
            1 << 30,
        )?;
        within(
            "storage.scrub_bytes_per_second",
            file.storage.scrub_bytes_per_second,
            1 << 20,
            1 << 40,
        )?;
        within("limits.stop_ms", file.limits.stop_ms, 0, 600_000)?;
        within("engine.lease_ms", file.engine.lease_ms, 100, 600_000)?;
        within("engine.timeout_ms", file.engine.timeout_ms, 50, 600_000)?;
        within(
            "engine.snapshot_log_bytes",
            file.engine.snapshot_log_bytes,
            1 << 10,
            1 << 40,
        )?;
        let url = arguments.log.as_ref().or(file.engine.url.as_ref());
        let engine_at = url.map(|url| url.parse()).transpose();
        let engine_at = engine_at
            .map_err(|error: AddressError| ConfigError(format!("engine.url or --log: {error}")))?;
        if engine_at.is_some() && join {
            return Err(ConfigError(
                "join cannot be used with an external log store; list all nodes in peers instead"
                    .to_owned(),
            ));
        }
        let jraft = file.raft.jraft.iter().map(|address| address.parse());
        let jraft: Result<_, _> = jraft.collect();
        let jraft = jraft.map_err(|error: diwan_runtime::JraftAddressError| {
            ConfigError(format!("raft.jraft: {error}"))
        })?;
        let (mut roles, mut off_by_engine) = (Vec::new(), Vec::new());
        for role in ROLES {
            let config = (role.read)(text)?;
            let mut is_on = config.is_enabled() && !arguments.off.contains(&role.name);
            if is_on && engine_at.is_some() && role.keeps_entries {
                let name = role.name;
                if given.contains(&format!("{name}.enabled")) {
                    return Err(ConfigError(format!(
                        "{name}.enabled = true: this role retains log entries, which requires \
                         logs on local disk instead of an external log store"
                    )));
                }
                is_on = false;
                off_by_engine.push(name);
            }
            roles.push((role, is_on.then_some(config)));
        }
        if file.console.certificate.is_none() && file.console.key.is_none() {
            file.console.certificate = file.security.certificate.clone();
            file.console.key = file.security.key.clone();
        }
        let console = console_port::Port::read(&file.console, &file.tls)?;
        let access = Access::read(&file.probe)?;
        let probe = arguments.probe.or(file.probe.listen);
        let own_ports = NodePorts {
            node: &node,
            listen: file.listen,
            admin,
            probe,
        };
        let on = roles.iter().filter(|(_, config)| config.is_some());
        let shared = SharedSettings::collect(&table, on.clone().map(|(role, _)| *role));
        let on: Vec<&str> = on.map(|(role, _)| role.name).collect();
        let transport = Transport::new(&file.security, &table, &own_ports, &on)?;
        Ok(Self {
            transport,
            implied,
            restored,
            given,
            table,
            shared,
            kept_local,
            off_by_engine,
            jraft,
            security: Security::load(&file.cluster, &file.tls)?,
            tls: file.tls,
            node,
            data,
            initial,
            listen: file.listen,
            admin,
            log: file.log,
            raft: file.raft,
            wal: file.wal,
            storage: file.storage,
            limits: file.limits,
            roles,
            archive: file.archive,
            clock: file.clock,
            engine: file.engine,
            probe: probe.map(|at| (at, access)),
            console,
            engine_at,
        })
    }
}

/// Reads the cluster token and the TLS configuration from a node's settings file, for a process
/// that is not a node.
pub fn security(path: &Path) -> Result<Security, ConfigError> {
    let read = || {
        let text = std::fs::read_to_string(path).map_err(|error| ConfigError(error.to_string()))?;
        let (file, _) = parse(&text)?;
        Security::load(&file.cluster, &file.tls)
    };
    read().map_err(|error| ConfigError(format!("{}: {error}", path.display())))
}

impl Raft {
    pub(crate) fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms)
    }
}

/// Returns the initial members of a new cluster according to this node's settings.
fn initial(node: &PeerId, peers: &[String], join: bool) -> Result<Configuration, ConfigError> {
    if join {
        return match peers {
            [] => Ok(Configuration::default()),
            _ => Err(ConfigError(
                "join and peers are mutually exclusive: a joining node gets the member list from the leader".to_owned(),
            )),
        };
    }
    let mut members: Vec<PeerId> = Vec::new();
    for peer in peers.iter().filter(|peer| !peer.is_empty()) {
        let peer: PeerId = peer
            .parse()
            .map_err(|error| ConfigError(format!("peers: {error}")))?;
        if members.contains(&peer) {
            return Err(ConfigError(format!("peers: {peer} is listed twice")));
        }
        members.push(peer);
    }
    if members.is_empty() {
        members.push(node.clone());
    }
    if !members.contains(node) {
        return Err(ConfigError(format!(
            "peers: this node, {node}, is not listed; to add it to a running cluster, start it with --join"
        )));
    }
    Ok(Configuration::of(members))
}

/// Validates a group name. JRaft accepts the same names.
fn check_group(name: &str) -> Result<(), ConfigError> {
    let plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '-' | '_');
    if name.starts_with(|char: char| char.is_ascii_alphabetic())
        && name.chars().all(plain)
        && name.len() <= 100
    {
        return Ok(());
    }
    Err(ConfigError(format!(
        "raft.group = {name:?}: the name must be a letter followed by up to 99 letters, digits, - or _"
    )))
}

/// Parses the settings file. Also returns the keys that it sets, as `table.key`.
fn parse(text: &str) -> Result<(File, BTreeSet<String>), ConfigError> {
    let mut given = BTreeSet::new();
    let document = toml::de::DeTable::parse(text).map_err(malformed)?;
    check_table(text, "", document.get_ref(), &mut given)?;
    let file = toml::from_str(text).map_err(malformed)?;
    Ok((file, given))
}

/// Returns the dotted name of a key.
pub(crate) fn full_name(table: &str, key: &str) -> String {
    match table {
        "" => key.to_owned(),
        table => format!("{table}.{key}"),
    }
}

/// Checks the keys of a table and of the tables in it, and adds their names to `given`.
fn check_table(
    text: &str,
    table: &str,
    content: &toml::de::DeTable<'_>,
    given: &mut BTreeSet<String>,
) -> Result<(), ConfigError> {
    for (key, value) in content {
        check_key(text, table, key)?;
        let name = full_name(table, key.get_ref());
        match value.get_ref().as_table() {
            Some(inner) if tables().any(|(known, _)| known == name) => {
                check_table(text, &name, inner, given)?;
            }
            _ => drop(given.insert(name)),
        }
    }
    Ok(())
}

/// Rejects an unknown key, and suggests the most similar valid key.
fn check_key(
    text: &str,
    table: &str,
    key: &toml::Spanned<toml::de::DeString<'_>>,
) -> Result<(), ConfigError> {
    let name: &str = key.get_ref();
    if keys().any(|known| known == (table, name)) {
        return Ok(());
    }
    let line = text[..key.span().start].matches('\n').count() + 1;
    // Prefer the same key in another table to a different key in this table.
    let nearest = keys().min_by_key(|(its_table, key)| {
        (strsim::damerau_levenshtein(key, name), *its_table != table)
    });
    let (its_table, nearest) = nearest.unwrap_or_default();
    Err(ConfigError(format!(
        "line {line}: unknown key `{}`; did you mean `{}`?",
        full_name(table, name),
        full_name(its_table, nearest)
    )))
}

#[cfg(test)]
mod tests;
