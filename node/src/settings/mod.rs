//! A node's settings, read from the command line, the environment and one TOML file.

mod addresses;
mod automatic_ports;
pub(crate) mod backup;
mod cluster_access;
mod console;
pub(crate) mod dev;
mod dotted_keys;
mod environment;
pub mod help;
mod host;
mod keys;
pub(crate) mod login;
pub(crate) mod node_security;
pub(crate) mod oidc;
mod placement;
mod probe;
mod ranges;
pub(crate) mod restored;
mod role_ports;
mod sections;
pub(crate) mod shared;
pub(crate) mod transport;

use std::collections::BTreeSet;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_storage_external_runtime::{Address, AddressError};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::JraftAddress;
use toml::Table;

use crate::roles::ROLES;
use addresses::AddressSettings;
use automatic_ports::ReservedPorts;
use backup::{BackupSettings, KeyFileReader};
pub(crate) use cluster_access::ClusterAccess;
pub use cluster_access::security;
pub(crate) use console::{ConsolePort, load_server_tls};
pub use dev::{DevOptions, DirectoryLoader};
use diwan_service_role::settings::{ConfigError, redacted_toml_error};
use diwan_service_role::{AdvertisedAddresses, Role, RoleDescriptor};
use keys::{all_keys, dotted_key_name, parse_settings_file, settings_tables};
use node_security::Security;
pub(crate) use node_security::read_expiry_time;
pub(crate) use placement::Placement;
pub(crate) use probe::ProbeAccess;
pub(crate) use role_ports::enabled_role_ports;
pub use sections::Format;
pub(crate) use sections::{
    Archive, Backup, ClientSecurity, Clock, Cluster, ConsoleOidc, Engine, File, Limits, Log, Raft,
    Storage, Tls, Wal,
};
use shared::SharedSettings;
use transport::{NodePorts, Transport};

/// A role with its settings, or with `None` if it is disabled.
type ConfiguredRole = (&'static RoleDescriptor, Option<Box<dyn Role>>);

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
    /// Stops the node when its parent process has ended.
    pub exits_with_parent: bool,
    /// Makes the node a development node.
    pub dev: Option<DevOptions>,
    /// Reads `backup.key_file`. Without it, that setting is rejected.
    pub key_file_reader: Option<KeyFileReader>,
}

/// A node's validated settings.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Keys that are set explicitly, as `table.key`.
    pub(crate) explicit_keys: BTreeSet<String>,
    /// The configured values, plus the addresses derived from `bind` or `host`.
    pub(crate) table: Table,
    pub(crate) shared: SharedSettings,
    pub(crate) reserved_ports: ReservedPorts,
    pub(crate) is_dev: bool,
    /// Ports that stay on loopback because they have no authentication, each with the setting that
    /// it lacks.
    pub(crate) kept_local: Vec<(String, String)>,
    /// Roles that are disabled because an external log store does not retain log entries.
    pub(crate) disabled_by_external_store: Vec<&'static str>,
    pub(crate) node: PeerId,
    /// Whether a single node takes a new name without `--rename`, because its address has changed.
    pub(crate) name_follows_address: bool,
    pub(crate) advertised: AdvertisedAddresses,
    pub(crate) placement: Placement,
    /// Whether this node asks the members in `peers` to add it while it has no data.
    pub(crate) auto_join: bool,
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
    /// The settings of scheduled backups, if they are enabled.
    pub(crate) backup: Option<BackupSettings>,
    pub(crate) limits: Limits,
    /// All roles, each with its settings if it is enabled.
    pub(crate) roles: Vec<ConfiguredRole>,
    pub(crate) clock: Clock,
    pub(crate) engine: Engine,
    /// Address and access rules of the probe port.
    pub(crate) probe: Option<(SocketAddr, ProbeAccess)>,
    /// Settings of the console port for remote users.
    pub(crate) console: Option<ConsolePort>,
    /// Address of the external log store, if the node uses one.
    pub(crate) external_store_address: Option<Address>,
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

        let with_file_name = |error| match arguments.config {
            Some(_) => ConfigError(format!("{}: {error}", name.display())),
            None => error,
        };
        parse_settings_file(&text).map_err(with_file_name)?;

        // A variable that is not valid Unicode is ignored.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        match environment::merge_variables(&text, variables)? {
            Some(merged) => Self::from_text(arguments, &merged).map_err(|error| {
                ConfigError(format!(
                    "after applying the DIWAN__ environment variables: {error}"
                ))
            }),
            None => Self::from_text(arguments, &text).map_err(with_file_name),
        }
    }

    /// Combines the command line with the settings in `text`, adds the defaults, and validates the
    /// result. The command line takes precedence.
    pub(crate) fn from_text(arguments: &Overrides, text: &str) -> Result<Self, ConfigError> {
        let (mut file, mut explicit_keys) = parse_settings_file(text)?;
        let mut table: Table = toml::from_str(text).map_err(redacted_toml_error)?;
        // Logins decide which ports `bind` moves off loopback, so their defaults come first.
        let implied = transport::add_defaults(&mut table, &file.security);

        let data = if arguments.dev.is_some() {
            dev::adapt_settings(arguments, &mut table)?;
            dev::new_data_path()
        } else {
            data_directory(arguments, file.data.take())
        };
        let restored = restored::add_defaults(&mut table, &data)?;

        let addresses = AddressSettings::read(arguments, &file)?;
        let kept_local = match addresses.bind {
            Some(bind) => host::add_host_addresses(&mut table, bind),
            None => Vec::new(),
        };

        let dev_options = arguments.dev.as_ref();
        let has_automatic_ports = dev_options.is_some_and(|dev| dev.has_automatic_ports);
        let is_automatic = |key: &str| has_automatic_ports && !explicit_keys.contains(key);
        let mut reserved_ports = ReservedPorts::assign(&mut table, is_automatic)?;

        // If defaults were added to the table, parse it again so that the typed settings have them.
        let has_additions = addresses.bind.is_some()
            || dev_options.is_some()
            || !(implied.is_empty() && restored.is_empty() && reserved_ports.is_empty());
        let completed;
        let text = if has_additions {
            completed = table.to_string();
            file = toml::from_str(&completed).map_err(redacted_toml_error)?;
            &completed
        } else {
            text
        };

        let mut node = addresses.node_name(&data)?;
        let mut listen = addresses.node_listen_address(&node);
        if has_automatic_ports && !addresses.has_node_port() {
            let port = reserved_ports.choose(addresses.bind.unwrap_or(file.admin.ip()), &[])?;
            node = PeerId::new(node.host(), port);
            listen = listen.map(|listen| SocketAddr::new(listen.ip(), port));
        }

        // `--peers` overrides `join` in the file, and `--join` overrides its `peers`.
        let join = arguments.join || file.join && arguments.peers.is_empty();
        let peers = if arguments.peers.is_empty() && !arguments.join {
            &file.peers
        } else {
            &arguments.peers
        };
        let initial = initial_members(&node, peers, join)?;
        let expects_other_members = join || initial.peers.len() > 1;

        check_auto_join(&file)?;

        let admin = reserved_ports.complete(arguments.admin.unwrap_or(file.admin))?;
        // A development node fails instead of using the next free port.
        if arguments.admin.is_some() || dev_options.is_some() {
            explicit_keys.insert("admin".to_owned());
        }
        check_admin_address(admin)?;

        check_group_name(&file.raft.group)?;
        ranges::check_ranges(&file)?;

        let external_store_address = parse_external_store(arguments, &file, join)?;
        let jraft = file
            .raft
            .jraft
            .iter()
            .map(|address| address.parse::<JraftAddress>());
        let jraft = jraft
            .collect::<Result<_, _>>()
            .map_err(|error| ConfigError(format!("raft.jraft: {error}")))?;

        let has_external_store = external_store_address.is_some();
        let key_reader = arguments.key_file_reader;
        let backup = BackupSettings::read(&file.backup, &data, has_external_store, key_reader)?;
        let (roles, disabled_by_external_store) =
            read_roles(arguments, text, &explicit_keys, has_external_store)?;

        // The console uses the client ports' certificate unless it has its own.
        if file.console.certificate.is_none() && file.console.key.is_none() {
            file.console.certificate = file.security.certificate.clone();
            file.console.key = file.security.key.clone();
        }
        let console = ConsolePort::from_settings(&file.console, &file.tls)?;
        let access = ProbeAccess::from_settings(&file.probe)?;
        let probe = arguments
            .probe
            .or(file.probe.listen)
            .map(|probe| reserved_ports.complete(probe))
            .transpose()?;

        let own_ports = NodePorts {
            node: &node,
            listen,
            admin,
            probe,
        };
        let enabled_roles = roles.iter().filter(|(_, config)| config.is_some());
        let mut shared =
            SharedSettings::collect(&table, enabled_roles.clone().map(|(role, _)| *role));
        shared.0.extend(backup::shared_settings(backup.as_ref()));
        let enabled_roles: Vec<&str> = enabled_roles.map(|(role, _)| role.name).collect();
        let transport = Transport::new(&file.security, &table, &own_ports, &enabled_roles)?;

        Ok(Self {
            transport,
            implied,
            restored,
            explicit_keys,
            table,
            shared,
            reserved_ports,
            is_dev: dev_options.is_some(),
            kept_local,
            disabled_by_external_store,
            jraft,
            security: Security::load(&file.cluster, &file.tls)?,
            tls: file.tls,
            advertised: addresses.advertised(&node),
            name_follows_address: addresses.names_the_node()
                && !expects_other_members
                && !has_external_store,
            placement: Placement {
                balances_leaders: file.cluster.balance_leaders,
                ..Placement::from_settings(
                    file.zone.as_deref(),
                    file.cluster.leader_zone.as_deref(),
                )?
            },
            // A node with `--join` may be meant as a standby.
            auto_join: file.cluster.auto_join && !join,
            node,
            data,
            initial,
            listen,
            admin,
            log: file.log,
            raft: file.raft,
            wal: file.wal,
            storage: file.storage,
            backup,
            limits: file.limits,
            roles,
            clock: file.clock,
            engine: file.engine,
            probe: probe.map(|at| (at, access)),
            console,
            external_store_address,
        })
    }
}

/// Returns the data directory from the command line, the settings file, or the defaults.
fn data_directory(arguments: &Overrides, configured: Option<PathBuf>) -> PathBuf {
    // systemd passes a service's state directory in this variable.
    let state_directory = || std::env::var_os("STATE_DIRECTORY").map(PathBuf::from);
    let data = arguments
        .data
        .clone()
        .or(configured)
        .or_else(state_directory);
    data.unwrap_or_else(|| "diwan-data".into())
}

fn check_auto_join(file: &File) -> Result<(), ConfigError> {
    let problem = if file.cluster.token_file.is_none() {
        "cluster.token_file, because the members add only a node that has their token"
    } else if !file.raft.begin_with_all {
        "raft.begin_with_all, because several new nodes could otherwise bootstrap a second cluster"
    } else {
        return Ok(());
    };

    if file.cluster.auto_join {
        return Err(ConfigError(format!("cluster.auto_join needs {problem}")));
    }
    Ok(())
}

fn check_admin_address(admin: SocketAddr) -> Result<(), ConfigError> {
    if !admin.ip().is_loopback() {
        return Err(ConfigError(format!(
            "admin = {admin}: this port has no authentication, so it must be a loopback \
                 address, such as 127.0.0.1:{}",
            admin.port()
        )));
    }
    Ok(())
}

fn parse_external_store(
    arguments: &Overrides,
    file: &File,
    join: bool,
) -> Result<Option<Address>, ConfigError> {
    let url = arguments.log.as_ref().or(file.engine.url.as_ref());
    let address = url
        .map(|url| url.parse())
        .transpose()
        .map_err(|error: AddressError| ConfigError(format!("engine.url or --log: {error}")))?;

    if address.is_some() && join {
        return Err(ConfigError(
            "join cannot be used with an external log store; list all nodes in peers instead"
                .to_owned(),
        ));
    }
    Ok(address)
}

/// Reads the settings of all roles. Also returns the names of the roles that are disabled only
/// because the logs are in an external store.
fn read_roles(
    arguments: &Overrides,
    text: &str,
    explicit_keys: &BTreeSet<String>,
    has_external_store: bool,
) -> Result<(Vec<ConfiguredRole>, Vec<&'static str>), ConfigError> {
    let mut roles = Vec::new();
    let mut disabled_by_external_store = Vec::new();

    for role in ROLES {
        let config = (role.read)(text)?;
        let mut is_enabled = config.is_enabled() && !arguments.off.contains(&role.name);
        if is_enabled && has_external_store && role.keeps_entries {
            let name = role.name;
            if explicit_keys.contains(&format!("{name}.enabled")) {
                return Err(ConfigError(format!(
                    "{name}.enabled = true: this role retains log entries, which requires \
                         logs on local disk instead of an external log store"
                )));
            }
            is_enabled = false;
            disabled_by_external_store.push(name);
        }
        roles.push((role, is_enabled.then_some(config)));
    }

    Ok((roles, disabled_by_external_store))
}

impl Raft {
    pub(crate) fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.election_timeout_ms)
    }
}

/// Returns the initial members of a new cluster according to this node's settings.
fn initial_members(
    node: &PeerId,
    peers: &[String],
    join: bool,
) -> Result<Configuration, ConfigError> {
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
fn check_group_name(name: &str) -> Result<(), ConfigError> {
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

#[cfg(test)]
mod tests;
