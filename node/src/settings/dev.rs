//! The settings that a development node rejects, and its own defaults.

use std::path::PathBuf;

use diwan_service_role::settings::ConfigError;
use toml::{Table, Value};

use super::Overrides;
use super::dotted_keys::{get_value, set_value};

/// The start of the name of a temporary directory with the data of a development node.
pub(crate) const DIRECTORY_PREFIX: &str = "diwan-dev-";

const STORED_DATA: &str = "its data is temporary";
const CLUSTER: &str = "it never joins a cluster";

/// The settings through which a node reaches lasting data or other servers' clients.
const REJECTED_KEYS: [(&str, &str); 9] = [
    ("data", STORED_DATA),
    ("storage.mq_directory", STORED_DATA),
    ("engine.url", STORED_DATA),
    ("backup.destination", STORED_DATA),
    ("mq.tier", STORED_DATA),
    ("peers", CLUSTER),
    ("join", CLUSTER),
    ("cluster.auto_join", CLUSTER),
    ("mq.register_with", CLUSTER),
];

const DEFAULTS: [(&str, i64); 4] = [
    ("wal.segment_bytes", 16 << 20),
    ("storage.scrub_interval_s", 0),
    // A developer's disk is often nearly full, which must not cost a test its messages.
    ("mq.disk_percent", 100),
    ("mq.reserve_mb", 16),
];

/// The options of `diwan server --dev`.
#[derive(Clone, Debug)]
pub struct DevOptions {
    /// Whether the node chooses free ports instead of the default ones.
    pub has_automatic_ports: bool,
    pub ports_file: Option<PathBuf>,
    /// The directory to apply, and the function that does it.
    pub directory: Option<(PathBuf, DirectoryLoader)>,
}

/// Applies a directory through the admin API at an address, and starts to follow its changes.
pub type DirectoryLoader = fn(PathBuf, std::net::SocketAddr) -> Result<(), ConfigError>;

/// Rejects the settings that a development node cannot have, and adds its defaults to `file`.
pub(super) fn adapt_settings(arguments: &Overrides, file: &mut Table) -> Result<(), ConfigError> {
    let reject = |name: &str, reason: &str| {
        Err(ConfigError(format!(
            "a development node does not accept {name}, because {reason}"
        )))
    };

    for (option, is_set, reason) in [
        ("--data", arguments.data.is_some(), STORED_DATA),
        ("--log", arguments.log.is_some(), STORED_DATA),
        ("--peers", !arguments.peers.is_empty(), CLUSTER),
        ("--join", arguments.join, CLUSTER),
    ] {
        if is_set {
            return reject(option, reason);
        }
    }
    for (key, reason) in REJECTED_KEYS {
        if get_value(file, key).is_some_and(is_in_effect) {
            return reject(&format!("the setting {key}"), reason);
        }
    }

    for (key, value) in DEFAULTS {
        if get_value(file, key).is_none() {
            set_value(file, key, value.into());
        }
    }
    Ok(())
}

fn is_in_effect(value: &Value) -> bool {
    value.as_bool() != Some(false) && !value.as_array().is_some_and(Vec::is_empty)
}

/// Returns the path of a data directory that does not exist yet.
pub(super) fn new_data_path() -> PathBuf {
    let name = format!("{DIRECTORY_PREFIX}{:016x}", diwan_storage_runtime::random());
    std::env::temp_dir().join(name).join("data")
}
