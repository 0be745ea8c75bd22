//! Operators' edits of instances. An edit is stored in the log, apart from the registration, so
//! heartbeats and new registrations do not undo it.
//!
//! Sources: `core/InstanceOperatorClientImpl.java`, `core/v2/cleaner/ExpiredMetadataCleaner.java`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_core_auth::Writable;
use diwan_wire_registry::Version;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::ApiError;
use super::identity::Endpoint;
use super::names::NacosName;
use super::{RegistryContext, RegistryHttp, data, store};
use crate::settings::{EDITS_GROUP, SettingChange};
use crate::state::edit::{self, DISABLED, UNHEALTHY};
use crate::state::{ServiceName, Setting};

/// Number of times per retention period that a node looks for edits without an instance.
const SWEEPS_PER_RETENTION: u32 = 12;

/// The values that replace those of an instance's registration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InstanceEdit {
    pub(super) weight: Option<f64>,
    pub(super) enabled: Option<bool>,
    /// Keys that are added to the registered metadata, or replace its keys.
    pub(super) metadata: BTreeMap<String, Option<String>>,
}

struct StoredEdit {
    edit: InstanceEdit,
    version: Version,
    /// The last time at which this node saw the instance.
    last_seen: Duration,
}

#[derive(Default)]
pub(super) struct InstanceEdits {
    services: BTreeMap<ServiceName, BTreeMap<Endpoint, StoredEdit>>,
    next_sweep: Duration,
}

impl InstanceEdits {
    pub(super) fn get(&self, service: &ServiceName, endpoint: &Endpoint) -> Option<&InstanceEdit> {
        Some(&self.services.get(service)?.get(endpoint)?.edit)
    }
}

pub(super) fn setting_name(
    service: &ServiceName,
    Endpoint { ip, port, cluster }: &Endpoint,
) -> ServiceName {
    store::setting_name(EDITS_GROUP, service, &format!("{ip}#{port}#{cluster}"))
}

fn parse_endpoint(setting: &ServiceName) -> Option<Endpoint> {
    let mut parts = setting.instance_id.splitn(3, '#');
    Some(Endpoint {
        ip: parts.next()?.to_owned(),
        port: parts.next()?.parse().ok()?,
        cluster: parts.next()?.to_owned(),
    })
}

impl RegistryHttp {
    /// Applies `change` to the edit of an instance.
    pub(super) async fn edit_instance(
        &self,
        name: &Writable<NacosName>,
        endpoint: &Endpoint,
        change: impl Fn(&mut InstanceEdit),
    ) -> Result<(), ApiError> {
        let setting = setting_name(&name.to_service(), endpoint);
        self.update_setting(&setting, |stored| {
            let mut edit = store::parse_setting(&setting, stored).unwrap_or_default();
            change(&mut edit);
            Ok((edit != InstanceEdit::default()).then(|| json!(edit).to_string()))
        })
        .await
    }

    /// Removes expired edits, unless they have been changed since.
    pub(super) async fn remove_edits(self, expired: Vec<(ServiceName, Version)>) {
        for (setting, version) in expired {
            let removal = SettingChange::new(setting, None)
                .ok()
                .map(|removal| removal.if_version(Some(version)));
            // After a failure, the remaining edits expire again.
            if self.settings.submit(removal).await.is_err() {
                return;
            }
        }
    }
}

impl RegistryContext {
    pub(super) fn load_edit(&self, name: &ServiceName, setting: Option<&Setting>) {
        let Some(endpoint) = parse_endpoint(name) else {
            return;
        };

        let service = ServiceName::parse(&name.data_id);
        let mut edits = self.nacos.edits.borrow_mut();
        let service_edits = edits.services.entry(service.clone()).or_default();

        if let Some((edit, setting)) =
            store::parse_setting(name, store::setting_value(setting)).zip(setting)
        {
            let version = setting.version;
            let last_seen = self.now().monotonic;
            service_edits.insert(
                endpoint.clone(),
                StoredEdit {
                    edit,
                    version,
                    last_seen,
                },
            );
        } else {
            service_edits.remove(&endpoint);
        }

        if service_edits.is_empty() {
            edits.services.remove(&service);
        }

        drop(edits);
        self.apply_edit(&service, &endpoint);
    }

    /// Gives the registry the operator's edit and the checked health of an instance.
    pub(super) fn apply_edit(&self, service: &ServiceName, endpoint: &Endpoint) {
        let name = NacosName::from_service(service);
        let mut parameters = edit::Edit::new();

        if let Some(edit) = self.nacos.edits.borrow().get(service, endpoint) {
            let metadata = edit.metadata.iter();
            parameters.extend(
                metadata.map(|(key, value)| data::metadata_parameter(key, value.as_deref())),
            );
            parameters.extend(
                edit.weight
                    .map(|value| name.weight_parameter(value, &edit.metadata)),
            );
            parameters.extend(
                edit.enabled
                    .map(|enabled| data::flag_parameter(DISABLED, !enabled)),
            );
        }

        let persistent = self.nacos.persistent.borrow();
        let at_endpoint = persistent
            .for_service(service)
            .filter(|(_, value)| value.endpoint == *endpoint);
        let health = at_endpoint.filter_map(|(_, value)| value.health.health_override());
        parameters.extend(health.map(|is_healthy| data::flag_parameter(UNHEALTHY, !is_healthy)));

        let silent_ports = self.nacos.silent_ports.borrow();
        if silent_ports.contains(&(service.clone(), endpoint.clone())) {
            parameters.extend([data::flag_parameter(UNHEALTHY, true)]);
        }

        self.update_registry(|registry, now| {
            registry.set_edit(service, name.edit_target(endpoint), parameters, now)
        });
    }

    /// Returns the settings of the edits whose instance has been gone for the retention period. A
    /// later instance with the same address is usually another one.
    pub(super) fn expired_edits(&self) -> Vec<(ServiceName, Version)> {
        let now = self.now().monotonic;
        let retention = self.nacos.edit_retention;
        let registry = self.registry.borrow();
        let edits = &mut *self.nacos.edits.borrow_mut();
        let mut expired = Vec::new();

        if now < edits.next_sweep {
            return expired;
        }

        edits.next_sweep = now + retention / SWEEPS_PER_RETENTION;
        for (service, service_edits) in &mut edits.services {
            let name = NacosName::from_service(service);
            let instances = registry.edited_instances(service);
            let hosts = instances
                .iter()
                .filter_map(|(_, data)| name.decode_instance(data));
            let present: BTreeSet<Endpoint> = hosts
                .map(|host| Endpoint::from_instance(&name, &host))
                .collect();

            for (endpoint, stored) in service_edits {
                // The instances of an offline host are only hidden.
                let is_offline = endpoint.ip.parse().is_ok_and(|ip| registry.is_offline(ip));
                let is_present = !registry.is_serving() || is_offline || present.contains(endpoint);
                let is_expired = !is_present && stored.last_seen + retention < now;
                if is_expired {
                    expired.push((setting_name(service, endpoint), stored.version));
                }
                if is_present || is_expired {
                    stored.last_seen = now;
                }
            }
        }

        expired
    }
}
