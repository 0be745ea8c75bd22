//! The admin API for a service's protection threshold and health checks, and conditional changes
//! of the stored naming data.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::Json;
use diwan_core_auth::Readable;
use diwan_wire_admin::catalog::{HealthCheck, PutHealthCheck, PutProtection, ServiceProtection};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, VersionQuery, content_version};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::health::Checker;
use super::identity::validate_cluster;
use super::names::NacosName;
use super::services::{CLUSTERS_GROUP, ClusterSettings, ServiceSettings};
use super::{RegistryHttp, store};
use crate::state::ServiceName;

impl RegistryHttp {
    /// Replaces a setting with the result of `change`, if it has the request's expected version.
    /// An absent setting has the value `default`, and `None` removes the setting.
    pub(super) async fn update_versioned<T: Clone + Serialize + DeserializeOwned + Sync>(
        &self,
        call: &ApiRequest,
        setting: &ServiceName,
        default: &T,
        change: &(dyn Fn(T) -> Option<T> + Sync),
    ) -> Result<(), ApiError> {
        let VersionQuery { expected_version } = call.query()?;
        let is_outdated = AtomicBool::new(false);

        let update = self.update_setting(setting, |stored| {
            let current = store::parse_setting(setting, stored).unwrap_or_else(|| default.clone());
            let version = content_version(&current);
            let changed = change(current).map(|changed| json!(changed).to_string());

            // A repeated write finds its own result, which is not a conflict.
            let differs = changed.as_deref() != stored;
            if differs && expected_version.is_some_and(|expected| expected != version) {
                is_outdated.store(true, Ordering::Relaxed);
                return Ok(stored.map(str::to_owned));
            }
            Ok(changed)
        });
        update.await?;

        if is_outdated.into_inner() {
            let service = NacosName::from_service(&ServiceName::parse(&setting.data_id));
            return Err(ApiError::edit_conflict("service", &service.service));
        }
        Ok(())
    }

    /// Returns the name of a service's setting, and its value or the implicit one.
    async fn stored_service(
        &self,
        name: &Readable<NacosName>,
    ) -> Result<(ServiceName, ServiceSettings), ApiError> {
        let name = name.clone();
        let stored = self.run_on_registry(move |shared| {
            let service = name.to_service();
            let implicit = ServiceSettings {
                ephemeral: shared.hosts(&name).iter().any(|host| host.ephemeral),
                ..ServiceSettings::default()
            };

            let services = shared.nacos.services.borrow();
            let settings = services.get(&service).cloned().unwrap_or(implicit);
            Ok((services.setting_name(&service), settings))
        });
        Ok(stored.await?)
    }
}

fn describe_check(settings: &ClusterSettings) -> HealthCheck {
    HealthCheck {
        checker: json!(settings.checker),
        port: settings.check_port(0),
        version: content_version(settings),
    }
}

pub(in crate::api) async fn get_protection(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<ServiceProtection> {
    let (name, hosts) = http.requested_service_instances(&call).await?;
    let (_, settings) = http.stored_service(&name).await?;

    let clusters = http.run_on_registry(move |shared| {
        let service = name.to_service();
        let services = shared.nacos.services.borrow();
        let clusters = hosts.into_iter().map(|host| {
            let settings = services.cluster(&service, &host.cluster_name).cloned();
            (
                host.cluster_name,
                describe_check(&settings.unwrap_or_default()),
            )
        });
        Ok(clusters.collect())
    });
    Ok(Json(ServiceProtection {
        protect_threshold: settings.protect_threshold,
        version: content_version(&settings),
        clusters: clusters.await?,
    }))
}

pub(in crate::api) async fn put_protection(http: RegistryHttp, call: ApiRequest) -> Reply<Empty> {
    let (name, _) = http.writable_service_instances(&call).await?;
    let PutProtection { protect_threshold } = call.json()?;
    if protect_threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(ApiError::invalid_field(
            "protect_threshold",
            "must be between 0 and 1",
        ));
    }

    let (setting, current) = http.stored_service(&name).await?;

    let change = |settings: ServiceSettings| {
        Some(ServiceSettings {
            protect_threshold: protect_threshold.unwrap_or(settings.protect_threshold),
            ..settings
        })
    };
    http.update_versioned(&call, &setting, &current, &change)
        .await?;
    Ok(Json(Empty {}))
}

pub(in crate::api) async fn put_health_check(http: RegistryHttp, call: ApiRequest) -> Reply<Empty> {
    let (name, hosts) = http.writable_service_instances(&call).await?;
    let PutHealthCheck {
        cluster,
        checker,
        port,
    } = call.json()?;
    validate_cluster(&cluster)?;
    let checker = checker
        .map(|checker| Checker::parse(&checker.to_string()))
        .transpose()?;

    if !hosts.iter().any(|host| host.cluster_name == cluster) {
        return Err(ApiError::missing("cluster", cluster));
    }

    let change = |mut settings: ClusterSettings| {
        settings.checker = checker.clone().unwrap_or(settings.checker);
        match port {
            Some(0) => settings.uses_instance_port = true,
            Some(port) => (settings.uses_instance_port, settings.port) = (false, port),
            None => {}
        }
        Some(settings)
    };
    let setting = store::setting_name(CLUSTERS_GROUP, &name.to_service(), &cluster);
    http.update_versioned(&call, &setting, &ClusterSettings::default(), &change)
        .await?;
    Ok(Json(Empty {}))
}
