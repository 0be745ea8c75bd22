//! Instances that outlive their client: they are settings, which go through the log, and every node publishes them.

use std::time::Duration;

use diwan_auth::Writable;
use diwan_nacos::{Code, Failure, Instance};
use diwan_registry_wire::DataBox;

use super::names::{self, Name};
use super::{DEFAULT_CELL, Http, Shared, services};
use crate::settings::Change;
use crate::state::{Publication, RegistId, ServiceName, Setting};

/// The group of these settings; the service and the instance are the rest of their name.
const GROUP: &str = "nacos.persistent";
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Sets a setting of ours, or removes it. The same again does no harm.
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
    /// Keeps an instance, or forgets it.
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
    /// Whether a setting is an instance, or a service that was made by hand.
    pub(in crate::api) fn is_kept_instance(&self, name: &ServiceName) -> bool {
        name.group == GROUP || name.group == services::GROUP
    }

    /// It is kept from now on, or no more.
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
            tracing::warn!(%error, service = name.data_id, "an instance that is to be kept is not published");
        }
    }
}
