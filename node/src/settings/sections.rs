//! The node's own tables in the settings file, with the help text and the default of each key.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use diwan_service_role::section;
use diwan_service_role::settings::Keys;
use serde::{Deserialize, Serialize};

use super::node_security::TlsMode;

section! { File {
    /// data directory for logs and snapshots; default: $STATE_DIRECTORY, or else diwan-data
    data: Option<PathBuf> = None,
    /// node name, which is also the IP:PORT that other nodes connect to; default: the name stored
    /// in the data directory
    node: Option<String> = None,
    /// IP address of this host for other nodes and clients; sets the defaults of the node name and
    /// the client ports
    host: Option<IpAddr> = None,
    /// IP address on which the node port and the client ports listen, such as 0.0.0.0; default:
    /// host
    bind: Option<IpAddr> = None,
    /// DNS name or IP address to which all roles send their clients; also names the node unless
    /// node or host is set
    advertise: Option<String> = None,
    /// ports that clients reach under another number, each as OUTER:INNER, such as 19876:9876
    published_ports: Vec<String> = Vec::new(),
    /// availability zone or data centre of this node
    zone: Option<String> = None,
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
    backup: Backup = Backup::default(),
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
    /// networks of the load balancers that start each connection with a PROXY protocol header
    proxy_protocol_from: Vec<String> = Vec::new(),
    /// ports on which those load balancers send no PROXY protocol header, such as console.listen
    proxy_protocol_except: Vec<String> = Vec::new(),
    /// networks of the HTTP proxies that add their client's address to X-Forwarded-For
    forwarded_for_from: Vec<String> = Vec::new(),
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
    /// a login (`diwan user put`); disabled if unset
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
    /// also write this node's audit log to standard output, as JSON lines for a collector
    audit_to_stdout: bool = false,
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
    /// existing directory on a separate device, to which the node moves the queue's data when it
    /// starts
    mq_directory: Option<PathBuf> = None,
} }

section! { Backup {
    /// directory or s3://BUCKET/PATH for scheduled backups; set it on all members; disabled if
    /// unset
    destination: Option<String> = None,
    /// time between two scheduled backups
    interval_minutes: u64 = 24 * 60,
    /// number of scheduled backups to keep
    keep: u64 = 7,
    /// time between two uploads of the new log entries, for `diwan restore --until`; 0 disables
    /// them
    upload_interval_seconds: u64 = 15,
    /// time between two checks that the destination can be restored, each of which reads a backup
    /// and its uploads
    verify_interval_minutes: u64 = 24 * 60,
    /// file with the age keys that encrypt scheduled backups and uploads; the first key is used
    key_file: Option<PathBuf> = None,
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
    /// memory budget for queries and ingestion of metrics and traces, from 32 MiB; 0 for a quarter
    /// of the memory that the process may use
    telemetry_memory_bytes_max: usize = 0,
} }

section! { Cluster {
    /// file that contains the cluster token, which must be the same on all nodes; generate one with
    /// `openssl rand -hex 32`
    token_file: Option<PathBuf> = None,
    /// file with a second token that this node accepts from other nodes while the token is rotated
    accepted_token_file: Option<PathBuf> = None,
    /// zone whose nodes lead all groups while they are healthy; must be the same on all members
    leader_zone: Option<String> = None,
    /// spread the leaders of the groups evenly over the members that have this setting
    balance_leaders: bool = false,
    /// have the cluster add this node if it starts without data; needs peers, cluster.token_file
    /// and raft.begin_with_all
    auto_join: bool = false,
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
pub(super) const TABLES: [(&str, Keys); 16] = [
    ("", File::KEYS),
    ("log", Log::KEYS),
    ("raft", Raft::KEYS),
    ("wal", Wal::KEYS),
    ("storage", Storage::KEYS),
    ("backup", Backup::KEYS),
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

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}
