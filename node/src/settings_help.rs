//! What each key of the configuration means, for `--print-config`, `--check-config` and the summary of a node that has started.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use toml::{Table, Value};

use super::ROLES;
use super::environment::variable_of;
use super::settings::{ConfigError, Overrides, Settings, full_name, tables};

/// Keys by table. Of a port it says who connects there.
const MEANINGS: [(&str, &[(&str, &str)]); 23] = [
    (
        "",
        &[
            (
                "data",
                "directory of log and snapshots; $STATE_DIRECTORY, or diwan-data, if left out",
            ),
            (
                "node",
                "name and address for the other nodes, ip:port; that of the directory if left out",
            ),
            (
                "host",
                "this machine's address for other nodes and clients: the node's name and the clients' ports follow from it",
            ),
            (
                "peers",
                "all members of a cluster that begins, this node among them; this node alone if left out",
            ),
            ("join", "begin without members and wait to be added"),
            (
                "listen",
                "address for other nodes, if it is not that of `node`",
            ),
            (
                "admin",
                "administration, health and metrics over HTTP, on loopback only",
            ),
        ],
    ),
    (
        "log",
        &[
            (
                "level",
                "error, warn, info, debug, trace, or by target: info,diwan_net=debug; warn on a terminal if left out",
            ),
            ("format", "text or json"),
        ],
    ),
    (
        "raft",
        &[
            (
                "group",
                "name of the node's own group, the same on all members",
            ),
            (
                "election_timeout_ms",
                "50 to 60,000, the same on all members; 1000 with JRaft's nodes among them",
            ),
            (
                "snapshot_log_bytes",
                "a snapshot after so many bytes of entries",
            ),
            (
                "snapshot_keep_entries",
                "entries kept behind a snapshot for slow followers",
            ),
            (
                "begin_with_all",
                "a cluster begins only with all of peers, all empty; else with a majority",
            ),
            (
                "lease_reads",
                "reads trust the leader's lease; not with JRaft's nodes",
            ),
            (
                "jraft",
                "addresses of JRaft's nodes and clients, which know no token",
            ),
            ("entry_checksums", "entries leave with a checksum"),
        ],
    ),
    (
        "wal",
        &[("segment_bytes", "file size of the log, 16 MiB to 1 GiB")],
    ),
    (
        "limits",
        &[
            ("connections_max", "connections to the node's port"),
            ("in_flight_max", "requests in flight there"),
            (
                "cache_bytes_max",
                "memory for entries of all groups together",
            ),
            (
                "snapshot_bytes_per_second",
                "of snapshots that others pull here; 0 for no limit",
            ),
            ("stop_ms", "a stop that takes longer ends at once"),
            (
                "client_connections_max",
                "connections to all client ports; 0 for 9/16 of the open file limit",
            ),
            (
                "request_memory_bytes_max",
                "memory budget of the requests in flight, 16 MiB to 1 TiB",
            ),
        ],
    ),
    (
        "cluster",
        &[(
            "token_file",
            "file with the cluster's token, the same on all nodes: openssl rand -hex 32",
        )],
    ),
    (
        "tls",
        &[
            (
                "certificate",
                "this node's certificate chain, PEM; the node's port speaks TLS then",
            ),
            ("key", "its key"),
            ("ca", "authority of all nodes' certificates"),
            (
                "require_client_certificate",
                "whoever connects must show a certificate, too",
            ),
        ],
    ),
    (
        "archive",
        &[
            (
                "keep_hours",
                "so long transactions and sagas are kept that have ended",
            ),
            ("entries_max", "and so many at most, for each log"),
        ],
    ),
    (
        "clock",
        &[
            (
                "skew_ms_max",
                "a node whose clock differs more from the majority's uses their time and hands over leadership",
            ),
            (
                "jump_minutes_max",
                "without a majority, a larger jump of the clock is ignored for an hour or until `diwan clock confirm`",
            ),
        ],
    ),
    (
        "engine",
        &[
            (
                "url",
                "keeps the logs: etcd://HOST:PORT/PREFIX or postgres://USER@HOST/DATABASE",
            ),
            ("lease_ms", "a silent owner of a log is replaced after this"),
            ("timeout_ms", "for each answer of the engine"),
            ("lease_reads", "reads trust the owner's lease"),
            (
                "snapshot_log_bytes",
                "a snapshot after so many bytes of blocks",
            ),
            ("snapshot_bytes_max", "no snapshot is larger"),
        ],
    ),
    (
        "probe",
        &[
            (
                "listen",
                "health and metrics for other machines, such as 0.0.0.0:8791; off if left out",
            ),
            (
                "allow",
                "networks that may ask, such as 10.0.0.0/8; all if left out",
            ),
            (
                "metrics_token_file",
                "a token that whoever reads metrics has to send (Authorization: Bearer)",
            ),
        ],
    ),
    (
        "console",
        &[
            (
                "listen",
                "console and administration for people of other machines, who log in (`diwan user add`), such as 0.0.0.0:8790; off if left out",
            ),
            (
                "certificate",
                "its certificate chain, PEM; that of the table `security` or `tls` if left out",
            ),
            ("key", "its key"),
        ],
    ),
    (
        "console.oidc",
        &[
            (
                "issuer",
                "URL of the OpenID Connect provider; single sign-on is off if left out",
            ),
            ("client_id", "the console's client ID at the provider"),
            (
                "client_secret_file",
                "file with the client secret; a public client has none",
            ),
            (
                "public_url",
                "the console's address in users' browsers, such as https://diwan.example.com",
            ),
            (
                "ca_file",
                "authorities of the provider's certificate, PEM; the system's if left out",
            ),
            ("scopes", "scopes to request in addition to openid"),
            (
                "name_claim",
                "claim with the user's name; sub is used if it is missing",
            ),
            (
                "groups_claim",
                "claim with the user's groups; dots select a nested claim",
            ),
            ("admin_groups", "groups whose members get the role admin"),
            (
                "operator_groups",
                "groups whose members get the role operator",
            ),
            ("viewer_groups", "groups whose members get the role viewer"),
        ],
    ),
    (
        "security",
        &[
            (
                "strict",
                "turn the logins on, and refuse to start if a port outside loopback has neither authentication nor an allow list",
            ),
            (
                "allow",
                "networks that may connect to the client ports, such as 10.0.0.0/8; all if left out",
            ),
            (
                "certificate",
                "certificate chain of the client ports, PEM; they accept TLS if it is set",
            ),
            ("key", "private key of the certificate, PEM"),
            (
                "tls_only",
                "reject plaintext clients; true by default in strict mode and with required client certificates",
            ),
            (
                "tls_only_except",
                "ports that accept plaintext even with tls_only, such as probe.listen",
            ),
            (
                "client_ca",
                "authorities that issue the clients' certificates, PEM",
            ),
            (
                "require_client_certificate",
                "with client_ca, reject TLS clients that present no certificate",
            ),
            (
                "client_certificate_except",
                "ports that do not request a client certificate, such as mq.grpc",
            ),
        ],
    ),
    (
        "registry",
        &[
            ("enabled", "be a service registry"),
            ("listen", "clients of SOFARegistry"),
            (
                "allow",
                "networks that may connect to this role's ports; overrides security.allow",
            ),
            (
                "session_http",
                "clients that ask where the registry is, over HTTP",
            ),
            ("meta_http", "SOFARegistry's administration over HTTP"),
            (
                "advertise",
                "where clients are sent to, if it is not where it listens",
            ),
            (
                "mosn",
                "a sidecar's local API, for applications without a registry client; on loopback only",
            ),
            (
                "access_keys_file",
                "registrations have to be signed with one of these keys",
            ),
            (
                "grace_ms",
                "so long a connection that broke keeps its instances",
            ),
            ("lease_ms", "a silent node counts as lost after this"),
            ("guard_ms", "so long a list does not shrink suddenly"),
        ],
    ),
    (
        "tx",
        &[
            ("enabled", "coordinate distributed transactions"),
            ("listen", "Seata's clients"),
            (
                "allow",
                "networks that may connect to this role's ports; overrides security.allow",
            ),
            (
                "advertise",
                "where clients are sent to, if it is not where it listens",
            ),
            (
                "http",
                "Seata's clients that ask where the coordinator is, and its console",
            ),
            (
                "users_file",
                "lines of a name and a password, who may ask over HTTP",
            ),
            ("login", "so may the users of `diwan user`, and nobody else"),
        ],
    ),
    (
        "saga",
        &[
            ("enabled", "run sagas"),
            ("listen", "programs that start sagas, over HTTP"),
            ("keep_ended_ms", "so long an ended saga stays in memory"),
            (
                "logs",
                "over how many logs sagas are spread, the same on all nodes and for ever",
            ),
            ("users_file", "lines of a name and a password, who may ask"),
            ("login", "so may the users of `diwan user`, and nobody else"),
            (
                "types_file",
                "the application's classes, written by diwan saga types",
            ),
            ("services", "which service a name in machines is"),
        ],
    ),
    (
        "config",
        &[
            ("enabled", "serve configurations"),
            (
                "nacos",
                "Nacos' clients; their gRPC is at the port 1000 higher",
            ),
            ("apollo", "Apollo's clients"),
            (
                "login",
                "Nacos' clients must log in, and Apollo's clients must sign their requests",
            ),
            ("open", "whoever reaches it may read and change every value"),
            (
                "check_forms",
                "JSON, YAML and TOML that are none are refused",
            ),
        ],
    ),
    (
        "job",
        &[
            ("enabled", "schedule jobs"),
            ("listen", "XXL-JOB's executors"),
            ("access_token", "the executors' accessToken"),
            (
                "token_manages_jobs",
                "whether that token may also create, change and run jobs",
            ),
            (
                "login",
                "the users of `diwan user` may manage jobs there, and nobody else without the token",
            ),
            (
                "ca_file",
                "PEM file of authorities that https:// addresses of alarms and executors are trusted by, in place of the system's",
            ),
        ],
    ),
    (
        "quota",
        &[
            ("enabled", "share limits"),
            ("listen", "Sentinel's clients that want tokens"),
            (
                "allow",
                "networks that may connect to this role's ports; overrides security.allow",
            ),
            (
                "commands",
                "Sentinel's applications and dashboard, over HTTP",
            ),
            ("advertise", "where other nodes send its clients"),
            ("open", "whoever reaches `commands` may change rules"),
            (
                "trust_addresses",
                "applications may register with another address than they call from",
            ),
        ],
    ),
    (
        "observe",
        &[
            ("enabled", "take and show traces"),
            ("otlp_grpc", "OpenTelemetry's libraries, over gRPC"),
            ("otlp_http", "OpenTelemetry's libraries, over HTTP"),
            ("zipkin", "Zipkin's libraries"),
            ("jaeger", "Jaeger's pages and clients"),
            (
                "lookout",
                "SOFALookout's clients, and Prometheus for their metrics",
            ),
            ("keep_hours", "older spans go"),
            ("bytes_max", "so do the oldest ones beyond it"),
            (
                "login",
                "reading traces and metrics needs a user of `diwan user`",
            ),
            (
                "write_token_file",
                "file with the bearer token that clients need to send spans and metrics",
            ),
        ],
    ),
    (
        "mq",
        &[
            ("enabled", "queue messages"),
            (
                "name_server",
                "RocketMQ's clients that ask where the queue is",
            ),
            ("broker", "RocketMQ's clients"),
            ("grpc", "RocketMQ's clients of the second generation"),
            (
                "advertise",
                "where clients are sent to, if it is not where it listens",
            ),
            (
                "logs",
                "topics have queues in each of so many logs; further ones have the next ports",
            ),
            ("open", "whoever reaches it may read and send every message"),
            ("create_topics", "whoever sends to a topic makes it"),
            ("keep_hours", "how long messages are kept"),
            (
                "disk_percent",
                "above this share of the disk, messages that all groups have consumed go sooner",
            ),
            (
                "reserve_mb",
                "with less room on the disk no messages are taken; consumers go on",
            ),
            (
                "drop_unconsumed",
                "and those that some group has not consumed",
            ),
            (
                "keep_unread",
                "old messages stay that no group reads, dead letters among them",
            ),
            (
                "send_once",
                "a message that is sent again after a lost answer is stored once",
            ),
            (
                "users_file",
                "a line for each access key: the key, its secret, and what it may do",
            ),
            (
                "login",
                "clients sign with keys of `diwan user key`, and whoever does not may do nothing",
            ),
            (
                "client_time_zone",
                "time zone of gRPC clients, such as Asia/Shanghai; their signed dates must be current there or in UTC",
            ),
            (
                "transaction_check_after_ms",
                "producers are asked what became of a transaction",
            ),
            ("transaction_check_every_ms", "and asked again"),
        ],
    ),
    (
        "db",
        &[("enabled", "keep the decisions of database proxies")],
    ),
];

/// What a key is for; of a port, who connects there.
pub(crate) fn meaning(table: &str, key: &str) -> &'static str {
    let of_table = MEANINGS.iter().find(|(name, _)| *name == table);
    let keys = of_table.map_or(&[][..], |(_, keys)| keys);
    let found = keys.iter().find(|(name, _)| *name == key);
    found.map_or("", |(_, meaning)| meaning)
}

/// The tables with their keys, but for those keys that are tables.
fn own_keys() -> impl Iterator<Item = (&'static str, Vec<&'static str>, Table)> {
    let names: BTreeSet<&str> = tables().map(|(table, _)| table).collect();
    tables().map(move |(table, keys)| {
        let own = keys.names.iter().copied();
        let own = own.filter(|key| !names.contains(&*full_name(table, key)));
        (table, own.collect(), (keys.defaults)())
    })
}

/// `--print-config`.
pub fn print() -> String {
    let mut text = "\
# Configuration of `diwan server --config FILE`. A key counts once its # is gone; the command line and the environment
# (DIWAN__TX__LISTEN is tx.listen) count more.
"
    .to_owned();
    for (table, keys, defaults) in own_keys() {
        if !table.is_empty() {
            let title = ROLES.iter().find(|role| role.name == table);
            let title = title.map(|role| format!("  # {}", role.title));
            let _ = write!(text, "\n[{table}]{}\n", title.unwrap_or_default());
        }
        for key in keys {
            let default = defaults.get(key).map(Value::to_string);
            let _ = writeln!(
                text,
                "# {}\n#{key} = {}",
                meaning(table, key),
                default.unwrap_or_default()
            );
        }
    }
    text
}

/// `--check-config`: what counts for this node, and who says so. Everything is read as at a start, and nothing is touched.
/// # Errors
/// The node would not start with it.
pub fn check(arguments: &Overrides) -> Result<Effective, ConfigError> {
    let settings = Settings::read(arguments)?;
    let file = arguments.config.as_deref();
    let file: Table = match file.map(std::fs::read_to_string) {
        Some(Ok(text)) => toml::from_str(&text).unwrap_or_default(),
        _ => Table::new(),
    };
    let file_name = arguments
        .config
        .as_ref()
        .map(|path| path.display().to_string());
    let mut rows = Vec::new();
    for (table, keys, defaults) in own_keys() {
        let role = settings.roles.iter().find(|(role, _)| role.name == table);
        for key in keys {
            let full = full_name(table, key);
            let of = |all: &Table| {
                let mut path = table.split_terminator('.');
                let inner = path.try_fold(all, |outer, name| outer.get(name)?.as_table());
                inner?.get(key).cloned()
            };
            let by_command_line = match &*full {
                "data" => given(arguments.data.is_some(), "--data", settings.data.display()),
                "host" => arguments.host.and_then(|host| given(true, "--host", host)),
                "node" if arguments.node.is_none() && arguments.host.is_some() => {
                    given(of(&settings.table).is_none(), "--host", &settings.node)
                }
                "node" => given(arguments.node.is_some(), "--node", &settings.node),
                "peers" => given(
                    !arguments.peers.is_empty(),
                    "--peers",
                    arguments.peers.join(","),
                ),
                "log.level" => {
                    let set = std::env::var("DIWAN_LOG").unwrap_or_default();
                    given(!set.is_empty(), "DIWAN_LOG", set)
                }
                "join" => given(arguments.join, "--join", true),
                "admin" => given(arguments.admin.is_some(), "--admin", settings.admin),
                "probe.listen" => {
                    let at = arguments.probe.map(|at| at.to_string());
                    given(at.is_some(), "--probe", at.unwrap_or_default())
                }
                "engine.url" => {
                    let shown = settings.engine_at.as_ref().map(ToString::to_string);
                    given(arguments.log.is_some(), "--log", shown.unwrap_or_default())
                }
                _ => match role {
                    Some((role, _)) if key == "enabled" => {
                        let off = arguments.off.contains(&role.name);
                        given(off, &format!("--{}", role.off.0), false)
                    }
                    _ => None,
                },
            };
            let (value, source) = match (by_command_line, of(&settings.table)) {
                (Some((value, option)), _) => (value, option),
                (None, Some(value)) => {
                    let variable = variable_of(table, key);
                    let of_table = variable_of("", table);
                    let source = match () {
                        () if std::env::var_os(&variable).is_some() => variable,
                        () if std::env::var_os(&of_table).is_some() => of_table,
                        () if of(&file).is_some() => file_name.clone().unwrap_or_default(),
                        () if settings.implied.contains(&full) => "[security]".to_owned(),
                        () if arguments.host.is_some() => "--host".to_owned(),
                        () => "host".to_owned(),
                    };
                    (plain(&value), source)
                }
                (None, None) => match (&*full, defaults.get(key)) {
                    ("node", _) => (
                        settings.node.to_string(),
                        "default, or that of the directory".to_owned(),
                    ),
                    ("data", _) => (
                        settings.data.display().to_string(),
                        "default, or STATE_DIRECTORY".to_owned(),
                    ),
                    (_, Some(default)) => (plain(default), "default".to_owned()),
                    (_, None) => ("not set".to_owned(), "default".to_owned()),
                },
            };
            let value = match &*full {
                "job.access_token" if !value.is_empty() => "(not shown)".to_owned(),
                // As it is printed elsewhere, too: without a password.
                "engine.url" => settings
                    .engine_at
                    .as_ref()
                    .map_or(value, ToString::to_string),
                _ => value,
            };
            rows.push(vec![full, value, source]);
        }
    }
    Ok(Effective {
        rows,
        kept_local: settings.kept_local,
    })
}

/// The settings that a node would run with. Secrets are left out.
pub struct Effective {
    /// Key, value and source of each setting.
    pub rows: Vec<Vec<String>>,
    /// Ports that stay on loopback, each with the setting that it lacks.
    pub kept_local: Vec<(String, String)>,
}

/// A text without its quotes.
fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// A value of the command line with its option, if it is there.
fn given(is_there: bool, option: &str, value: impl ToString) -> Option<(String, String)> {
    is_there.then(|| (value.to_string(), option.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_a_meaning_and_every_meaning_a_key() {
        for (table, keys, _) in own_keys() {
            for key in keys {
                assert!(!meaning(table, key).is_empty(), "{table}.{key}");
            }
        }
        for (table, keys) in MEANINGS {
            for (key, _) in keys {
                let known = own_keys().any(|(its, all, _)| its == table && all.contains(key));
                assert!(known, "{table}.{key}");
            }
        }
    }

    /// What is printed is a file that a node takes, and every default in it is one that a node takes, too.
    #[test]
    fn what_is_printed_can_be_read() {
        let printed = print();
        let read = |text: &str| {
            toml::from_str::<Table>(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
        };
        fn has_only_tables(table: &Table) -> bool {
            let mut values = table.values();
            values.all(|value| value.as_table().is_some_and(has_only_tables))
        }
        assert!(has_only_tables(&read(&printed)));
        let set: String = printed
            .lines()
            .filter(|line| !line.starts_with("# ") && !line.ends_with(" = "))
            .map(|line| format!("{}\n", line.trim_start_matches('#')))
            .collect();
        let settings = Settings::from(&Overrides::default(), &set).unwrap();
        assert_eq!(settings.admin.to_string(), "127.0.0.1:8790");
        assert!(settings.roles.iter().all(|(_, config)| config.is_some()));
    }
}
