//! The parts of a node's settings file that a command needs to reach the members.

use std::path::Path;

use diwan_service_role::settings::ConfigError;
use diwan_storage_raft::PeerId;

use super::keys::parse_settings_file;
use super::node_security::Security;

/// Reads the cluster token and the TLS configuration from a node's settings file, for a process
/// that is not a node.
pub fn security(path: &Path) -> Result<Security, ConfigError> {
    let read = || {
        let text = std::fs::read_to_string(path).map_err(|error| ConfigError(error.to_string()))?;
        let (file, _) = parse_settings_file(&text)?;
        Security::load(&file.cluster, &file.tls)
    };
    read().map_err(|error| ConfigError(format!("{}: {error}", path.display())))
}

/// The settings with which a process that is not a node reaches the members' node ports.
pub(crate) struct ClusterAccess {
    pub(crate) peers: Vec<PeerId>,
    pub(crate) system_group: String,
    pub(crate) security: Security,
}

impl ClusterAccess {
    pub(crate) fn read(path: &Path) -> Result<Self, ConfigError> {
        let error = |reason: &dyn ToString| {
            ConfigError(format!("{}: {}", path.display(), reason.to_string()))
        };
        let text = std::fs::read_to_string(path).map_err(|reason| error(&reason))?;
        let (file, _) = parse_settings_file(&text).map_err(|reason| error(&reason))?;
        if file.peers.is_empty() {
            return Err(error(&"peers is not set"));
        }

        let peers: Result<_, _> = file
            .peers
            .iter()
            .map(|peer| peer.parse::<PeerId>())
            .collect();
        Ok(Self {
            peers: peers.map_err(|reason| error(&reason))?,
            system_group: file.raft.group,
            security: security(path)?,
        })
    }
}
