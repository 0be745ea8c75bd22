//! The naming data in the log. It is stored as replicated settings, in groups that SOFARegistry's
//! clients cannot watch.

use std::time::Duration;

use serde::de::DeserializeOwned;

use super::error::ApiError;
use super::{RegistryContext, RegistryHttp, persistent, services, switches};
use crate::settings::{EDITS_GROUP, SettingChange, VERSION_CONFLICT};
use crate::state::{ServiceName, Setting};

/// Timeout of a write to the log, and of the wait until this node has applied it.
pub(super) const LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of attempts to change a setting that other requests change too.
const ATTEMPTS_MAX: usize = 20;

/// Returns the name of the setting that stores `part` of a service.
pub(super) fn setting_name(group: &str, service: &ServiceName, part: &str) -> ServiceName {
    ServiceName {
        data_id: service.to_string(),
        instance_id: part.to_owned(),
        group: group.to_owned(),
    }
}

/// Parses a setting's value. A value that is not valid counts as absent.
pub(super) fn parse_setting<T: DeserializeOwned>(
    name: &ServiceName,
    value: Option<&str>,
) -> Option<T> {
    let parsed = serde_json::from_str(value?);
    let warn = |error: &_| tracing::warn!(%error, %name, "ignored an invalid stored Nacos setting");
    parsed.inspect_err(warn).ok()
}

impl RegistryHttp {
    /// Replaces a setting's value with the result of `change`, which must be idempotent. When this
    /// returns, the new value is in effect on this node.
    pub(super) async fn update_setting(
        &self,
        name: &ServiceName,
        change: impl Fn(Option<&str>) -> Result<Option<String>, ApiError>,
    ) -> Result<(), ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            self.catch_up().await?;
            let current = self.registry.settings().get(name);
            let old = current
                .as_ref()
                .and_then(|current| current.value.as_deref());
            let new = change(old)?;

            if new.as_deref() != old {
                let write = SettingChange::new(name.clone(), new)
                    .map_err(ApiError::invalid)?
                    .if_version(current.map(|current| current.version));
                let response = self.settings.submit_repeatedly(Some(write), LOG_TIMEOUT);
                let rejection = response.await.map_err(ApiError::server_error)?;
                if rejection == VERSION_CONFLICT {
                    continue;
                }
                if !rejection.is_empty() {
                    return Err(ApiError::server_error(String::from_utf8_lossy(&rejection)));
                }
                // The change is committed even if this node is slow to apply it.
                self.settings.read_barrier(LOG_TIMEOUT).await;
            }

            let name = name.clone();
            return self
                .run_on_registry(move |shared| Ok(shared.load_nacos_setting(&name)))
                .await
                .map(drop);
        }

        Err(ApiError::server_error(
            "other requests keep changing the same object; try again",
        ))
    }

    /// Waits until this node's replica has all committed settings.
    pub(super) async fn catch_up(&self) -> Result<(), ApiError> {
        if self.settings.read_barrier(LOG_TIMEOUT).await {
            return Ok(());
        }
        Err(ApiError::server_error(
            "the registry's log has no leader, or this node cannot reach it; nothing was changed",
        ))
    }
}

impl RegistryContext {
    /// Applies the current value of a setting. Returns false if it is not naming data.
    pub(in crate::api) fn load_nacos_setting(&self, name: &ServiceName) -> bool {
        let load: fn(&Self, &ServiceName, Option<&Setting>) = match &*name.group {
            persistent::GROUP => Self::load_persistent,
            services::SERVICES_GROUP => Self::load_service,
            services::CLUSTERS_GROUP => Self::load_cluster,
            switches::GROUP => Self::load_switches,
            EDITS_GROUP => Self::load_edit,
            _ => return false,
        };
        load(self, name, self.nacos.settings.get(name).as_ref());
        true
    }
}

/// Returns the value of a setting that may not exist.
pub(super) fn setting_value(setting: Option<&Setting>) -> Option<&str> {
    setting?.value.as_deref()
}
