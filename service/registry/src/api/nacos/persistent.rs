//! Persistent Nacos instances, which outlive their client. They are stored as replicated settings,
//! and every node publishes them.

use std::time::Duration;

use diwan_auth::Writable;
use diwan_nacos::{Code, Failure, Instance};
use diwan_registry_wire::DataBox;

use super::names::{self, Name};
use super::{DEFAULT_CELL, Http, Shared, services};
use crate::settings::Change;
use crate::state::{Publication, RegistId, ServiceName, Setting};

/// Group of the settings that store persistent instances. The rest of the setting's name identifies
/// the service and the instance.
const GROUP: &str = "nacos.persistent";
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Sets or removes a Nacos setting. The change is idempotent, so it is safe to retry.
pub(super) async fn set(
    http: &Http,
    setting: ServiceName,
    value: Option<String>,
) -> Result<(), Failure> {
    let change = Change::new(setting, value);
    let change = change.map_err(|error| Failure::new(Code::BadParameter, error))?;
    let answer = http
        .settings
        .submit_repeatedly(Some(change), SUBMIT_TIMEOUT)
        .await;
    let answer = answer.map_err(|error| Failure::new(Code::ServerError, error))?;
    if answer.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(
            Code::ServerError,
            String::from_utf8_lossy(&answer),
        ))
    }
}

impl Http {
    /// Stores a persistent instance, or removes it if `stays` is false.
    pub(super) async fn keep(
        &self,
        name: &Writable<Name>,
        instance: &Instance,
        stays: bool,
    ) -> Result<(), Failure> {
        let setting = ServiceName {
            data_id: name.to_service().to_string(),
            instance_id: names::id(instance),
            group: GROUP.to_owned(),
        };
        set(self, setting, stays.then(|| name.write(instance))).await
    }
}

impl Shared {
    /// Returns whether a setting describes a persistent instance or an explicitly created service.
    pub(in crate::api) fn is_kept_instance(&self, name: &ServiceName) -> bool {
        name.group == GROUP || name.group == services::GROUP
    }

    /// Publishes or unpublishes a persistent instance after its setting has changed.
    pub(in crate::api) fn kept(&self, name: &ServiceName, setting: &Setting) {
        if name.group == services::GROUP {
            return self.described(name, setting);
        }
        let connection = self.local();
        let (service, id) = (
            ServiceName::parse(&name.data_id),
            RegistId::new(&name.instance_id),
        );
        let edition = setting.version.0;
        let Some(value) = &setting.value else {
            return self.act(|registry, now| {
                registry.unpublish(connection, &service, &id, (edition, 0), now)
            });
        };
        let publication = Publication {
            service,
            id,
            data: vec![DataBox {
                data: Some(value.to_string()),
            }],
            cell: DEFAULT_CELL.to_owned(),
            version: edition,
            timestamp: 0,
        };
        if let Err(error) = self.act(|registry, now| registry.publish(connection, publication, now))
        {
            tracing::warn!(%error, service = name.data_id, "cannot publish a persistent Nacos instance");
        }
    }
}
