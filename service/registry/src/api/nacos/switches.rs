//! The switches with which operators tune the naming service of the whole cluster.
//!
//! Sources: `misc/SwitchDomain.java`, `misc/SwitchManager.java`

use std::ops::RangeInclusive;
use std::str::FromStr;

use diwan_wire_nacos::Timeouts;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::ApiError;
use super::{RegistryContext, RegistryHttp, store};
use crate::state::{ServiceName, Setting};

pub(super) const GROUP: &str = "nacos.switches";

/// The switches, with Nacos' names. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Switches {
    pub(super) health_check_enabled: bool,
    /// Number of equal outcomes in a row that change the health of a persistent instance.
    pub(super) check_times: u32,
    pub(super) client_beat_interval: u64,
    /// Interval at which HTTP clients poll an instance list.
    pub(super) default_cache_millis: u64,
    /// Interval at which gRPC clients poll an instance list, if they do.
    pub(super) default_push_cache_millis: u64,
    /// Whether an instance is ephemeral if its HTTP request does not specify it.
    pub(super) default_instance_ephemeral: bool,
    /// Whether heartbeats omit the description of their instance. It is off by default, because a
    /// node of an earlier release resets an instance on such a heartbeat.
    pub(super) light_beat_enabled: bool,
}

impl Default for Switches {
    fn default() -> Self {
        Self {
            health_check_enabled: true,
            check_times: 3,
            client_beat_interval: Timeouts::INTERVAL_MS,
            default_cache_millis: 3_000,
            default_push_cache_millis: 10_000,
            default_instance_ephemeral: true,
            light_beat_enabled: false,
        }
    }
}

fn parse_in_range<T: FromStr + PartialOrd + std::fmt::Debug>(
    value: &str,
    range: RangeInclusive<T>,
) -> Result<T, ApiError> {
    let parsed = value.to_ascii_lowercase().parse().ok();
    let invalid = || ApiError::invalid(format!("Param 'value' is illegal: use {range:?}"));
    parsed
        .filter(|number| range.contains(number))
        .ok_or_else(invalid)
}

impl Switches {
    fn set(&mut self, entry: &str, value: &str) -> Result<(), ApiError> {
        let flag = || parse_in_range(value, false..=true);
        match entry {
            "check" | "healthCheckEnabled" => self.health_check_enabled = flag()?,
            "healthCheckTimes" => self.check_times = parse_in_range(value, 1..=100)?,
            "clientBeatInterval" => {
                self.client_beat_interval = parse_in_range(value, 1_000..=15_000)?
            }
            "defaultCacheMillis" => {
                self.default_cache_millis = parse_in_range(value, 1_000..=60_000)?
            }
            "pushCacheMillis" => {
                self.default_push_cache_millis = parse_in_range(value, 10_000..=600_000)?
            }
            "defaultInstanceEphemeral" => self.default_instance_ephemeral = flag()?,
            "lightBeatEnabled" => self.light_beat_enabled = flag()?,
            _ => {
                return Err(ApiError::invalid(format!(
                    "unsupported switch {entry:.100?}: use pushEnabled, healthCheckEnabled, \
                     healthCheckTimes, clientBeatInterval, defaultCacheMillis, pushCacheMillis, \
                     defaultInstanceEphemeral or lightBeatEnabled"
                )));
            }
        }

        Ok(())
    }
}

impl RegistryHttp {
    pub(super) async fn set_switch(&self, entry: &str, value: &str) -> Result<(), ApiError> {
        if entry == "pushEnabled" {
            let stopped = self
                .switch_pushes(!parse_in_range(value, false..=true)?)
                .await;
            return stopped.map_err(|error| ApiError::server_error(error.into_parts().1));
        }
        let name = ServiceName::new("switches", None, Some(GROUP));
        self.update_setting(&name, |stored| {
            let mut switches: Switches = store::parse_setting(&name, stored).unwrap_or_default();
            switches.set(entry, value)?;
            Ok(Some(json!(switches).to_string()))
        })
        .await
    }
}

impl RegistryContext {
    pub(super) fn load_switches(&self, name: &ServiceName, setting: Option<&Setting>) {
        let switches = store::parse_setting(name, store::setting_value(setting));
        self.nacos.switches.replace(switches.unwrap_or_default());
    }
}
