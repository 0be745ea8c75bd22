//! What a node is told: the command line, and one TOML file for the rest.

pub mod help;
mod host;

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
use crate::security::Security;
use crate::transport::{self, NodePorts, Transport};
use crate::{ROLES, console_port, environment};
use diwan_role::settings::{ConfigError, Keys, malformed, within};
use diwan_role::{Role, RoleDescriptor, section};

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

/// A node's configuration, checked.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The keys that stand in the file, as `table.key`.
    pub(crate) given: BTreeSet<String>,
    /// All of them, and the addresses that follow from `--host`.
    pub(crate) table: Table,
    /// Keys whose ports stay on loopback because nobody has to log in there, with what would change that.
    pub(crate) kept_local: Vec<(String, String)>,
    /// Roles that are off because an engine does not keep their logs' entries.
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
    pub(crate) wal: Wal,
    pub(crate) limits: Limits,
    /// All there are, with the tables of those that it is to have.
    pub(crate) roles: Vec<(&'static RoleDescriptor, Option<Box<dyn Role>>)>,
    pub(crate) archive: Archive,
    pub(crate) clock: Clock,
    pub(crate) engine: Engine,
    /// Where other machines ask for health and metrics, and which.
    pub(crate) probe: Option<(SocketAddr, Access)>,
    /// Where people of other machines log in at the console.
    pub(crate) console: Option<console_port::Port>,
    /// The engine's address, if the logs are kept in one.
    pub(crate) engine_at: Option<Address>,
}

section! { File {
    /// directory of log and snapshots; $STATE_DIRECTORY, or diwan-data, if left out
    data: Option<PathBuf> = None,
    /// name and address for the other nodes, ip:port; that of the directory if left out
    node: Option<String> = None,
    /// this machine's address for other nodes and clients: the node's name and the clients' ports
    /// follow from it
    host: Option<IpAddr> = None,
    /// all members of a cluster that begins, this node among them; this node alone if left out
    peers: Vec<String> = Vec::new(),
    /// begin without members and wait to be added
    join: bool = false,
    /// address for other nodes, if it is not that of `node`
    listen: Option<SocketAddr> = None,
    /// admin API, health and metrics over HTTP, on loopback only
    admin: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8790)),
    log: Log = Log::default(),
    raft: Raft = Raft::default(),
    wal: Wal = Wal::default(),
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
    /// turn the logins on, and refuse to start if a port outside loopback has neither
    /// authentication nor an allow list
    strict: bool = false,
    /// networks that may connect to the client ports, such as 10.0.0.0/8; all if left out
    allow: Vec<String> = Vec::new(),
    /// certificate chain of the client ports, PEM; they accept TLS if it is set
    certificate: Option<PathBuf> = None,
    /// private key of the certificate, PEM
    key: Option<PathBuf> = None,
    /// reject plaintext clients; true by default in strict mode and with required client
    /// certificates
    tls_only: bool = false,
    /// ports that accept plaintext even with tls_only, such as probe.listen
    tls_only_except: Vec<String> = Vec::new(),
    /// authorities that issue the clients' certificates, PEM
    client_ca: Option<PathBuf> = None,
    /// with client_ca, reject TLS clients that present no certificate
    require_client_certificate: bool = true,
    /// ports that do not request a client certificate, such as mq.grpc
    client_certificate_except: Vec<String> = Vec::new(),
} }

section! { Console {
    /// console and admin API for remote users, who log in (`diwan user add`), such as 0.0.0.0:8790;
    /// off if left out
    listen: Option<SocketAddr> = None,
    /// its certificate chain, PEM; that of the table `security` or `tls` if left out
    certificate: Option<PathBuf> = None,
    /// its key
    key: Option<PathBuf> = None,
    oidc: ConsoleOidc = ConsoleOidc::default(),
} }

section! { ConsoleOidc {
    /// URL of the OpenID Connect provider; single sign-on is off if left out
    issuer: Option<String> = None,
    /// the console's client ID at the provider
    client_id: Option<String> = None,
    /// file with the client secret; a public client has none
    client_secret_file: Option<PathBuf> = None,
    /// the console's address in users' browsers, such as https://diwan.example.com
    public_url: Option<String> = None,
    /// authorities of the provider's certificate, PEM; the system's if left out
    ca_file: Option<PathBuf> = None,
    /// scopes to request in addition to openid
    scopes: Vec<String> = vec!["profile".to_owned()],
    /// claim with the user's name; sub is used if it is missing
    name_claim: String = "preferred_username".to_owned(),
    /// claim with the user's groups; dots select a nested claim
    groups_claim: String = "groups".to_owned(),
    /// groups whose members get the role admin
    admin_groups: Vec<String> = Vec::new(),
    /// groups whose members get the role operator
    operator_groups: Vec<String> = Vec::new(),
    /// groups whose members get the role viewer
    viewer_groups: Vec<String> = Vec::new(),
} }

section! { Probe {
    /// health and metrics for other machines, such as 0.0.0.0:8791; off if left out
    listen: Option<SocketAddr> = None,
    /// networks that may ask, such as 10.0.0.0/8; all if left out
    allow: Vec<String> = Vec::new(),
    /// file with the bearer token that is required to read metrics
    metrics_token_file: Option<PathBuf> = None,
} }

section! { Engine {
    /// keeps the logs: etcd://HOST:PORT/PREFIX or postgres://USER@HOST/DATABASE
    url: Option<String> = None,
    /// an unresponsive owner of a log is replaced after this time
    lease_ms: u64 = 3000,
    /// timeout of each request to etcd or PostgreSQL
    timeout_ms: u64 = 2000,
    /// reads trust the owner's lease
    lease_reads: bool = false,
    /// a snapshot is taken after this many bytes of blocks
    snapshot_log_bytes: u64 = 64 << 20,
    /// no snapshot is larger
    snapshot_bytes_max: u64 = 1 << 30,
} }

section! { Log {
    /// error, warn, info, debug, trace, or by target: info,diwan_net=debug; warn on a terminal if
    /// left out
    level: String = "info".to_owned(),
    /// text or json
    format: Format = Format::Text,
} }

section! { Raft {
    /// name of the node's own group, the same on all members
    group: String = "system".to_owned(),
    /// 50 to 60,000, the same on all members; 1000 with JRaft's nodes among them
    election_timeout_ms: u64 = 400,
    /// a snapshot is taken after this many bytes of entries
    snapshot_log_bytes: u64 = 64 << 20,
    /// entries kept behind a snapshot for slow followers
    snapshot_keep_entries: u64 = 1000,
    /// a cluster begins only with all of peers, all empty; else with a majority
    begin_with_all: bool = false,
    /// reads trust the leader's lease; not with JRaft's nodes
    lease_reads: bool = false,
    /// addresses of JRaft's nodes and clients, which know no token
    jraft: Vec<String> = Vec::new(),
    /// entries leave with a checksum
    entry_checksums: bool = false,
} }

section! { Archive {
    /// retention of finished transactions and sagas
    keep_hours: u64 = 7 * 24,
    /// maximum number of them for each log
    entries_max: u64 = 1_000_000,
} }

section! { Clock {
    /// a node whose clock differs more from the majority's uses their time and hands over
    /// leadership
    skew_ms_max: u64 = 5_000,
    /// without a majority, a larger jump of the clock is ignored for an hour or until `diwan clock
    /// confirm`
    jump_minutes_max: u64 = 6 * 60,
} }

section! { Wal {
    /// file size of the log, 16 MiB to 1 GiB
    segment_bytes: u32 = 64 << 20,
} }

section! { Limits {
    /// connections to the node's port
    connections_max: usize = 20_000,
    /// requests in flight there
    in_flight_max: usize = 100_000,
    /// memory for entries of all groups together
    cache_bytes_max: usize = 32 << 20,
    /// of snapshots that others pull here; 0 for no limit
    snapshot_bytes_per_second: u64 = 0,
    /// a stop that takes longer ends at once
    stop_ms: u64 = 10_000,
    /// connections to all client ports; 0 for 9/16 of the open file limit
    client_connections_max: usize = 0,
    /// memory budget of the requests in flight, 16 MiB to 1 TiB
    request_memory_bytes_max: usize = 256 << 20,
} }

section! { Cluster {
    /// file with the cluster's token, the same on all nodes: openssl rand -hex 32
    token_file: Option<PathBuf> = None,
} }

section! { Tls {
    /// this node's certificate chain, PEM; the node's port speaks TLS then
    certificate: Option<PathBuf> = None,
    /// its key
    key: Option<PathBuf> = None,
    /// authority of all nodes' certificates
    ca: Option<PathBuf> = None,
    /// peers that connect must also present a certificate
    require_client_certificate: bool = true,
} }

/// The tables of the file and their keys, beside those of the roles; the first one is the file itself.
const TABLES: [(&str, Keys); 14] = [
    ("", File::KEYS),
    ("log", Log::KEYS),
    ("raft", Raft::KEYS),
    ("wal", Wal::KEYS),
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

/// All tables of the file with their keys; the first one is the file itself, which has the others among its keys.
pub(crate) fn tables() -> impl Iterator<Item = (&'static str, Keys)> {
    let roles = ROLES.iter().map(|role| (role.name, role.keys));
    TABLES.into_iter().chain(roles)
}

/// Every key there is, with its table; that of a table is a key of the file.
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
                // Some editors begin a file with a mark.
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
        // What is not Unicode names no key.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        match environment::merge(&text, variables)? {
            Some(merged) => Self::from(arguments, &merged)
                .map_err(|error| ConfigError(format!("with the DIWAN__ variables: {error}"))),
            None => Self::from(arguments, &text).map_err(named),
        }
    }

    pub(crate) fn from(arguments: &Overrides, text: &str) -> Result<Self, ConfigError> {
        let (mut file, mut given) = parse(text)?;
        let mut table: Table = toml::from_str(text).map_err(malformed)?;
        // Logins decide which ports `host` moves off loopback, so their defaults come first.
        let implied = transport::add_defaults(&mut table, &file.security);
        let host = arguments.host.or(file.host);
        let kept_local = match host {
            None => Vec::new(),
            Some(host) if host.is_unspecified() => {
                return Err(ConfigError(format!(
                    "host = {host}: others are sent there, so it must be an address of this machine that they reach"
                )));
            }
            Some(host) => host::add(&mut table, host),
        };
        let completed;
        let text = if host.is_some() || !implied.is_empty() {
            completed = table.to_string();
            file = toml::from_str(&completed).map_err(malformed)?;
            &completed
        } else {
            text
        };
        let wrong = |what: &dyn fmt::Display| ConfigError(what.to_string());
        // systemd names the directory of a service.
        let of_service = || std::env::var_os("STATE_DIRECTORY").map(PathBuf::from);
        let data = arguments.data.clone().or(file.data).or_else(of_service);
        let data = data.unwrap_or_else(|| "diwan-data".into());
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
                "admin = {admin}: whoever reaches it rules the node, so it must be an address of loopback, such as 127.0.0.1:{}",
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
                "join is for logs of this node's own: with an engine, name all nodes in peers"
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
                        "{name}.enabled = true: its log keeps its entries, which needs logs on this node's own disk, not in an engine"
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
        let on: Vec<&str> = on.map(|(role, _)| role.name).collect();
        let transport = Transport::new(&file.security, &table, &own_ports, &on)?;
        Ok(Self {
            transport,
            implied,
            given,
            table,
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

/// The token and TLS that a file names, for one that is no node.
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

/// The members that a cluster begins with, as this node sees it.
fn initial(node: &PeerId, peers: &[String], join: bool) -> Result<Configuration, ConfigError> {
    if join {
        return match peers {
            [] => Ok(Configuration::default()),
            _ => Err(ConfigError(
                "join and peers exclude each other: a node that joins learns the members from their leader".to_owned(),
            )),
        };
    }
    let mut members: Vec<PeerId> = Vec::new();
    for peer in peers.iter().filter(|peer| !peer.is_empty()) {
        let peer: PeerId = peer
            .parse()
            .map_err(|error| ConfigError(format!("peers: {error}")))?;
        if members.contains(&peer) {
            return Err(ConfigError(format!("peers: {peer} stands there twice")));
        }
        members.push(peer);
    }
    if members.is_empty() {
        members.push(node.clone());
    }
    if !members.contains(node) {
        return Err(ConfigError(format!(
            "peers: this node, {node}, is not among them; to add it to a cluster that runs, start it with --join"
        )));
    }
    Ok(Configuration::of(members))
}

/// JRaft accepts the same names.
fn check_group(name: &str) -> Result<(), ConfigError> {
    let plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '-' | '_');
    if name.starts_with(|char: char| char.is_ascii_alphabetic())
        && name.chars().all(plain)
        && name.len() <= 100
    {
        return Ok(());
    }
    Err(ConfigError(format!(
        "raft.group = {name:?}: a name is a letter, then up to 99 letters, digits, - and _"
    )))
}

/// The file, and the keys that stand in it, those of tables as `table.key`.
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

/// Refuses a key that nobody reads, and says which one may have been meant.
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
    // A key in the wrong table is nearer than another key in the right one.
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
