//! Requests that create, change and describe services and their clusters.

use std::collections::BTreeMap;

use axum::http::Method;
use diwan_core_auth::Readable;
use diwan_wire_nacos::Instance;
use serde_json::{Value, json};

use super::call::{ApiVersion, HandlerResult, NamingCall, ReplyBody, data_reply};
use crate::api::RegistryContext;
use crate::api::nacos::error::{
    ApiError, INVALID_SELECTOR, INVALID_SERVICE_NAME, SERVER_ERROR, SERVICE_EXISTS,
    SERVICE_NOT_EMPTY, SERVICE_NOT_FOUND,
};
use crate::api::nacos::health::Checker;
use crate::api::nacos::identity::validate_cluster;
use crate::api::nacos::names::NacosName;
use crate::api::nacos::services::{ClusterSettings, ServiceSettings};

const NAME_BYTES_MAX: usize = 512;
const PAGE_MAX: usize = 500;

/// A service with all its settings and instances.
pub(super) struct ServiceDetails {
    pub(super) name: NacosName,
    pub(super) settings: ServiceSettings,
    /// The clusters that have instances.
    pub(super) clusters: BTreeMap<String, ClusterSettings>,
    pub(super) hosts: Vec<Instance>,
}

impl RegistryContext {
    /// Returns a service, or `None` if it does not exist.
    pub(super) fn service(&self, name: &Readable<NacosName>) -> Option<ServiceDetails> {
        let hosts = self.hosts(name);
        let service = name.to_service();
        let services = self.nacos.services.borrow();

        let implicit = || ServiceSettings {
            ephemeral: hosts.iter().any(|host| host.ephemeral),
            ..ServiceSettings::default()
        };
        let settings = services.get(&service).cloned();

        let clusters = hosts.iter().map(|host| {
            let settings = services.cluster(&service, &host.cluster_name).cloned();
            (host.cluster_name.clone(), settings.unwrap_or_default())
        });

        Some(ServiceDetails {
            name: NacosName::clone(name),
            settings: settings.or_else(|| (!hosts.is_empty()).then(implicit))?,
            clusters: clusters.collect(),
            hosts,
        })
    }
}

impl ServiceDetails {
    /// Returns the fields that all descriptions of a service have.
    fn summary(&self) -> Value {
        json!({
            "groupName": self.name.group,
            "protectThreshold": self.settings.protect_threshold,
            "metadata": self.settings.metadata,
            "selector": { "type": "none", "contextType": "NONE" },
        })
    }

    /// Describes each cluster with the common fields and with those that `extra_fields` returns.
    fn describe_clusters(
        &self,
        extra_fields: impl Fn(&str, &ClusterSettings) -> Value,
    ) -> impl Iterator<Item = (String, Value)> {
        self.clusters.iter().map(move |(name, settings)| {
            let mut cluster = extra_fields(name, settings);
            cluster["healthChecker"] = json!(settings.checker);
            cluster["metadata"] = json!(settings.metadata);
            (name.clone(), cluster)
        })
    }

    /// Describes the service as versions 2 and 3 do.
    pub(super) fn detail(&self, api: ApiVersion, has_hosts: bool) -> Value {
        let clusters = self.describe_clusters(|name, settings| {
            let mut cluster = json!({ "clusterName": name });
            if api == ApiVersion::V3Admin {
                cluster["healthyCheckPort"] = settings.port.into();
                cluster["useInstancePortForCheck"] = settings.uses_instance_port.into();
            }
            if has_hosts {
                let hosts = self.hosts.iter().filter(|host| host.cluster_name == name);
                cluster["hosts"] = hosts.map(|host| json!(host)).collect();
            }
            cluster
        });

        let mut detail = self.summary();
        let namespace = if api == ApiVersion::V2 {
            "namespace"
        } else {
            "namespaceId"
        };
        detail[namespace] = self.name.namespace_id().into();
        detail["serviceName"] = json!(self.name.service);
        detail["ephemeral"] = self.settings.ephemeral.into();
        detail["clusterMap"] = clusters.collect();

        detail
    }
}

impl NamingCall {
    pub(super) async fn service(
        &self,
        name: &Readable<NacosName>,
    ) -> Result<Option<ServiceDetails>, ApiError> {
        let name = name.clone();
        self.http
            .query_when_serving(move |shared| Ok(shared.service(&name)))
            .await
    }

    pub(super) async fn has_service(&self, name: &Readable<NacosName>) -> Result<bool, ApiError> {
        let name = name.clone();
        self.http
            .query_when_serving(move |shared| Ok(shared.has_service(&name)))
            .await
    }

    /// Parses the metadata of a service or cluster, which has no null values.
    fn plain_metadata(&self) -> Result<BTreeMap<String, String>, ApiError> {
        let metadata = self.metadata()?.into_iter().flatten();
        Ok(metadata
            .map(|(key, value)| (key, value.unwrap_or_default()))
            .collect())
    }

    fn service_settings(&self, is_ephemeral: bool) -> Result<ServiceSettings, ApiError> {
        let selector = self.get("selector");
        diwan_wire_limits::check_json(selector.as_bytes())
            .map_err(|error| ApiError::invalid(format!("Param 'selector' is illegal: {error}")))?;

        if !selector.is_empty() {
            let selector: Value = serde_json::from_str(selector)
                .map_err(|_| self.illegal_parameter_error("selector"))?;
            if selector["type"] != "none" {
                return Err(ApiError::new(
                    INVALID_SELECTOR,
                    "not match any type of selector!",
                ));
            }
        }

        let protect_threshold: f64 = self.parse_number("protectThreshold")?.unwrap_or(0.0);
        if !protect_threshold.is_finite() {
            return Err(self.illegal_parameter_error("protectThreshold"));
        }

        Ok(ServiceSettings {
            protect_threshold,
            metadata: self.plain_metadata()?,
            ephemeral: self.parse_flag("ephemeral")?.unwrap_or(is_ephemeral),
        })
    }
}

fn service_not_found_error(name: &NacosName) -> ApiError {
    ApiError::new(
        SERVICE_NOT_FOUND,
        format!("service {} not found!", name.grouped_name()),
    )
}

/// Returns the error of the catalog for a service that does not exist.
pub(super) fn not_in_catalog_error(name: &NacosName) -> ApiError {
    ApiError {
        code: SERVER_ERROR,
        ..ApiError::not_found(format!("service {} is not found!", name.grouped_name()))
    }
}

/// Creates, changes or deletes a service.
pub(super) async fn change_service(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;

    let is_allowed = |character: char| !character.is_control() && !character.is_whitespace();
    if name.service.len() > NAME_BYTES_MAX || !name.service.chars().all(is_allowed) {
        let message = format!(
            "invalid service name: use at most {NAME_BYTES_MAX} bytes without whitespace or \
             control characters"
        );
        return Err(ApiError::new(INVALID_SERVICE_NAME, message));
    }

    let grouped = name.grouped_name();
    let settings = match (&call.method, call.service(&name).await?) {
        (&Method::POST, None) => Some(call.service_settings(false)?),
        (&Method::POST, Some(_)) => {
            let message = format!("specified service {grouped} already exists!");
            return Err(ApiError::new(SERVICE_EXISTS, message));
        }
        (_, None) => return Err(service_not_found_error(&name)),
        (&Method::PUT, Some(service)) => Some(call.service_settings(service.settings.ephemeral)?),
        (_, Some(service)) if service.hosts.is_empty() => None,
        (_, Some(_)) => {
            let message = format!(
                "Service {grouped} is not empty, can't be delete. Please unregister instance first"
            );
            return Err(ApiError::new(SERVICE_NOT_EMPTY, message));
        }
    };

    call.http.set_service(&name, settings).await?;
    data_reply("ok")
}

pub(super) async fn get_service_detail(call: NamingCall) -> HandlerResult {
    let name = call.readable_name()?;
    let service = call
        .service(&name)
        .await?
        .ok_or_else(|| service_not_found_error(&name))?;
    if call.api != ApiVersion::V1 {
        return data_reply(service.detail(call.api, false));
    }
    let clusters = service.describe_clusters(|name, _| json!({ "name": name }));
    let mut detail = service.summary();
    detail["namespaceId"] = name.namespace_id().into();
    detail["name"] = json!(name.service);
    detail["clusters"] = clusters.map(|(_, cluster)| cluster).collect();
    data_reply(detail)
}

pub(super) async fn get_catalog_detail(call: NamingCall) -> HandlerResult {
    let name = call.readable_name()?;
    let service = call
        .service(&name)
        .await?
        .ok_or_else(|| not_in_catalog_error(&name))?;

    let clusters = service.describe_clusters(|cluster, settings| {
        json!({
            "name": cluster,
            "serviceName": name.grouped_name(),
            "defaultPort": 80,
            "defaultCheckPort": settings.port,
            "useIPPort4Check": settings.uses_instance_port,
        })
    });
    let clusters: Vec<Value> = clusters.map(|(_, cluster)| cluster).collect();

    let mut summary = service.summary();
    summary["name"] = json!(name.service);
    data_reply(json!({ "service": summary, "clusters": clusters }))
}

/// Lists the names of the services in a group.
pub(super) async fn list_service_names(call: NamingCall) -> HandlerResult {
    let group = NacosName::new(call.get("namespaceId"), call.get("groupName"), "")
        .authorize_read(&call.caller)?;

    let (key, mut page) = match call.api {
        ApiVersion::V1 => ("doms", call.page(10)?),
        _ => ("services", call.page(20)?),
    };
    if call.api != ApiVersion::V1 {
        page.size = page.size.min(PAGE_MAX);
    }

    let names = call
        .http
        .query_when_serving(move |shared| Ok(shared.service_names_in_group(&group)));
    let names = names.await?;
    data_reply(json!({ "count": names.len(), key: page.slice(&names) }))
}

pub(super) async fn list_selector_types(call: NamingCall) -> HandlerResult {
    let types = json!(["none"]);
    match call.api {
        ApiVersion::V1 => Ok(ReplyBody::Bare(
            json!({ "code": 200, "message": null, "data": types }),
        )),
        _ => data_reply(types),
    }
}

/// Sets the health check and the metadata of a cluster.
pub(super) async fn set_cluster(call: NamingCall) -> HandlerResult {
    let name = call.writable_name()?;
    let cluster = call.required_parameter("clusterName")?;
    validate_cluster(cluster)?;

    let uses_instance_port = call.parse_flag("useInstancePort4Check")?;
    let settings = ClusterSettings {
        checker: Checker::parse(call.required_parameter("healthChecker")?)?,
        port: call
            .parse_number("checkPort")?
            .ok_or_else(|| call.missing_parameter_error("checkPort"))?,
        uses_instance_port: uses_instance_port
            .ok_or_else(|| call.missing_parameter_error("useInstancePort4Check"))?,
        metadata: call.plain_metadata()?,
    };

    if !call.has_service(&name).await? {
        let message = format!("service not found:{}", name.grouped_name());
        return Err(ApiError::new(SERVER_ERROR, message));
    }

    call.http.set_cluster(&name, cluster, &settings).await?;
    data_reply("ok")
}
