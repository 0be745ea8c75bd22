//! Validation of a node's zone and of the zone for the leaders.

use diwan_service_role::settings::ConfigError;
use serde::{Deserialize, Serialize};

const ZONE_BYTES_MAX: usize = 63;

/// A node's zone, and where it wants the leaders to be.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Placement {
    pub(crate) zone: Option<String>,
    pub(crate) leader_zone: Option<String>,
    pub(crate) balances_leaders: bool,
}

impl Placement {
    pub(crate) fn from_settings(
        zone: Option<&str>,
        leader_zone: Option<&str>,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            zone: parse_zone("zone", zone)?,
            leader_zone: parse_zone("cluster.leader_zone", leader_zone)?,
            balances_leaders: false,
        })
    }

    pub(crate) fn is_in_leader_zone(&self) -> bool {
        self.zone.is_some() && self.zone == self.leader_zone
    }

    pub(crate) fn is_outside_leader_zone(&self) -> bool {
        self.leader_zone.is_some() && self.zone != self.leader_zone
    }
}

/// Returns the zone in lower case, so that two spellings never count as two zones. An empty name
/// counts as none, because Kubernetes passes one for a missing label.
fn parse_zone(key: &str, name: Option<&str>) -> Result<Option<String>, ConfigError> {
    let name = name.unwrap_or_default().trim();
    let is_valid_character = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.len() > ZONE_BYTES_MAX || !name.chars().all(is_valid_character) {
        return Err(ConfigError(format!(
            "{key} = {name:?}: a zone's name has at most {ZONE_BYTES_MAX} bytes of letters, digits, -, _ and ."
        )));
    }
    Ok((!name.is_empty()).then(|| name.to_lowercase()))
}
