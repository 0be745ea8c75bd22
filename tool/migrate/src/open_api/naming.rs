//! Requests for services and instances.
//!
//! Instances are read from the catalog, because `instance/list` omits disabled instances and reports
//! unhealthy ones as healthy below the protection threshold.
//!
//! Source:
//! alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/controllers/{CatalogController,ClusterController,InstanceController,v3/*}.java

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use diwan_core_http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{ApiVersion, Pairs, Server, has_error_code, map_concurrently, or_default};
use crate::Error;

const INSTANCE: &str = "/v1/ns/instance";
const V3_INSTANCE: &str = "/v3/admin/ns/instance";
/// Lists have no stable order, so one page should hold all entries.
const PAGE_SIZE: &str = "100000";
/// The code with which a heartbeat reports that its instance is not registered.
const NOT_REGISTERED: i32 = 20_404;
/// The error codes of version 3 for a missing instance and a missing service.
const INSTANCE_NOT_FOUND: i32 = 21_003;
const SERVICE_NOT_FOUND: i32 = 21_008;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceName {
    pub(crate) namespace: String,
    pub(crate) group: String,
    pub(crate) name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InstanceName {
    pub(crate) service: ServiceName,
    pub(crate) ip: String,
    pub(crate) port: u16,
    pub(crate) cluster: String,
}

impl fmt::Display for ServiceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}/{}", self.namespace, self.group, self.name)
    }
}

impl fmt::Display for InstanceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}:{}", self.service, self.ip, self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Instance {
    pub(crate) weight: f64,
    pub(crate) healthy: bool,
    pub(crate) enabled: bool,
    pub(crate) ephemeral: bool,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) metadata: BTreeMap<String, String>,
}

/// A cluster of a service, with the health check of its persistent instances.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    #[serde(alias = "clusterName")]
    name: String,
    health_checker: serde_json::Value,
    #[serde(alias = "defCkport", alias = "healthyCheckPort")]
    default_check_port: i32,
    #[serde(rename = "useIPPort4Check", alias = "useInstancePortForCheck")]
    uses_instance_port: bool,
    #[serde(default, deserialize_with = "or_default")]
    metadata: BTreeMap<String, String>,
}

impl Cluster {
    /// Returns the type of the health check, such as `TCP`.
    pub(crate) fn check_type(&self) -> &str {
        self.health_checker["type"].as_str().unwrap_or("TCP")
    }

    /// Returns whether Diwan has this type of health check.
    pub(crate) fn is_supported(&self) -> bool {
        ["TCP", "HTTP", "NONE"].contains(&self.check_type())
    }

    /// Returns the cluster with a TCP check in place of one that Diwan does not have.
    pub(crate) fn with_supported_check(&self) -> Self {
        let mut cluster = self.clone();
        if !self.is_supported() {
            cluster.health_checker = serde_json::json!({ "type": "TCP" });
        }
        cluster
    }

    /// Describes the health check. Two checks are equivalent if their descriptions are equal.
    pub(crate) fn describe_check(&self) -> String {
        let mut text = self.check_type().to_owned();
        if self.check_type() == "HTTP" {
            let path = self.health_checker["path"].as_str().unwrap_or_default();
            let status = self.health_checker["expectedResponseCode"]
                .as_u64()
                .unwrap_or(200);
            text += &format!(" for status {status} of {path:?}");
        }
        if !self.uses_instance_port && self.check_type() != "NONE" {
            text += &format!(" on port {}", self.default_check_port);
        }
        text
    }
}

/// The settings of a service, which a migration does not copy.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ServiceSettings {
    protect_threshold: f32,
    #[serde(deserialize_with = "or_default")]
    metadata: BTreeMap<String, String>,
    #[serde(deserialize_with = "has_selector")]
    selector: bool,
}

fn has_selector<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let selector = serde_json::Value::deserialize(deserializer)?;
    Ok(selector["type"].as_str().is_some_and(|kind| kind != "none"))
}

/// The instances of a server.
#[derive(Default)]
pub(crate) struct Registry {
    /// A name can appear twice, if two clients have registered the same address.
    pub(crate) instances: Vec<(InstanceName, Instance)>,
    pub(crate) clusters: BTreeMap<(ServiceName, String), Cluster>,
    /// The settings of the services that do not have the default ones.
    pub(crate) settings: BTreeMap<ServiceName, ServiceSettings>,
}

impl Registry {
    pub(crate) fn cluster_of(&self, name: &InstanceName) -> Option<&Cluster> {
        self.clusters
            .get(&(name.service.clone(), name.cluster.clone()))
    }
}

/// A page of a list. Version 3 returns the instances of a cluster without paging.
#[derive(Deserialize)]
#[serde(untagged)]
enum Page<T> {
    Counted {
        #[serde(alias = "totalCount")]
        count: usize,
        #[serde(alias = "serviceList", alias = "pageItems")]
        list: Vec<T>,
    },
    Complete(Vec<T>),
}

/// Replaces the error for a service or cluster that does not exist. Its status depends on the
/// version of Nacos.
fn default_if_absent<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(Error::Rejected { message, .. }) if message.contains("is not found") => {
            Ok(T::default())
        }
        Err(error) if has_error_code(&error, &[SERVICE_NOT_FOUND]) => Ok(T::default()),
        other => other,
    }
}

fn metadata_json(metadata: &BTreeMap<String, String>) -> String {
    serde_json::to_string(metadata).unwrap_or_default()
}

impl ServiceName {
    fn grouped_name(&self) -> String {
        format!("{}@@{}", self.group, self.name)
    }
}

impl Server {
    async fn fetch_all_pages<T: DeserializeOwned>(
        &self,
        route: &str,
        query: Pairs<'_>,
    ) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        for number in 1_usize.. {
            let page = [("pageNo", &*number.to_string()), ("pageSize", PAGE_SIZE)];
            let (count, list) = match self.get_data(route, &[query, &page].concat()).await? {
                Page::Counted { count, list } => (count, list),
                Page::Complete(list) => return Ok(list),
            };

            let is_empty = list.is_empty();
            items.extend(list);
            if is_empty || items.len() >= count {
                break;
            }
        }
        Ok(items)
    }

    pub(crate) async fn list_services(&self, namespace: &str) -> Result<Vec<ServiceName>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Listed {
            name: String,
            group_name: String,
        }

        let query = [
            ("namespaceId", namespace),
            (self.by_version("hasIpCount", "ignoreEmptyService"), "true"),
        ];
        let route = self.by_version("/v1/ns/catalog/services", "/v3/admin/ns/service/list");
        let services: Vec<Listed> = self.fetch_all_pages(route, &query).await?;
        let services = services.into_iter().map(|listed| ServiceName {
            namespace: namespace.to_owned(),
            group: listed.group_name,
            name: listed.name,
        });
        Ok(services.collect())
    }

    /// Returns the instances of `services`. A service that does not exist has none.
    pub(crate) async fn read_registry(
        &self,
        services: &BTreeSet<ServiceName>,
    ) -> Result<Registry, Error> {
        let mut merged = Registry::default();
        for service_registry in
            map_concurrently(services, async |service| self.read_service(service).await).await?
        {
            merged.instances.extend(service_registry.instances);
            merged.clusters.extend(service_registry.clusters);
            merged.settings.extend(service_registry.settings);
        }
        Ok(merged)
    }

    /// Returns the parameters that name a service.
    fn service_parameters(&self, service: &ServiceName) -> [(&'static str, String); 3] {
        [
            ("namespaceId", service.namespace.clone()),
            ("groupName", service.group.clone()),
            (
                "serviceName",
                self.by_version(service.grouped_name(), service.name.clone()),
            ),
        ]
    }

    /// Returns the settings and the clusters of a service.
    async fn read_details(
        &self,
        query: Pairs<'_>,
    ) -> Result<(ServiceSettings, Vec<Cluster>), Error> {
        #[derive(Deserialize)]
        struct Details {
            #[serde(default)]
            service: ServiceSettings,
            clusters: Vec<Cluster>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct V3Details {
            #[serde(flatten)]
            settings: ServiceSettings,
            #[serde(default, deserialize_with = "or_default")]
            cluster_map: BTreeMap<String, Cluster>,
        }

        if self.version.get() == ApiVersion::V1 {
            let details: Details = self.get("/v1/ns/catalog/service", query).await?;
            Ok((details.service, details.clusters))
        } else {
            let details: V3Details = self.get_data("/v3/admin/ns/service", query).await?;
            Ok((
                details.settings,
                details.cluster_map.into_values().collect(),
            ))
        }
    }

    /// Reads the clusters of a service and their instances. A missing service has none.
    pub(crate) async fn read_service(&self, service: &ServiceName) -> Result<Registry, Error> {
        #[derive(Deserialize)]
        struct Listed {
            ip: String,
            port: u16,
            #[serde(flatten)]
            instance: Instance,
        }

        let parameters = self.service_parameters(service);
        let query = parameters.each_ref().map(|(name, value)| (*name, &**value));
        let (settings, clusters) = default_if_absent(self.read_details(&query).await)?;

        let mut registry = Registry::default();
        if settings != ServiceSettings::default() {
            registry.settings.insert(service.clone(), settings);
        }

        for cluster in clusters {
            let route = self.by_version("/v1/ns/catalog/instances", "/v3/admin/ns/instance/list");
            let query = [&query[..], &[("clusterName", &cluster.name)]].concat();
            let instances: Vec<Listed> =
                default_if_absent(self.fetch_all_pages(route, &query).await)?;

            registry
                .instances
                .extend(instances.into_iter().map(|listed| {
                    let name = InstanceName {
                        service: service.clone(),
                        ip: listed.ip,
                        port: listed.port,
                        cluster: cluster.name.clone(),
                    };
                    (name, listed.instance)
                }));

            let key = (service.clone(), cluster.name.clone());
            registry.clusters.insert(key, cluster);
        }

        Ok(registry)
    }

    async fn send_instance_request(
        &self,
        method: Method,
        route: &str,
        name: &InstanceName,
        extra: Pairs<'_>,
    ) -> Result<bytes::Bytes, Error> {
        let parameters = self.service_parameters(&name.service);
        let service = parameters.each_ref().map(|(name, value)| (*name, &**value));
        let address = [
            ("clusterName", &*name.cluster),
            ("ip", &name.ip),
            ("port", &name.port.to_string()),
        ];

        let body = self
            .send(method, route, &[&service, &address, extra].concat(), &[])
            .await?;
        if self.version.get() == ApiVersion::V3 {
            self.unwrap_envelope::<serde::de::IgnoredAny>(route, &body)?;
        }
        Ok(body)
    }

    pub(crate) async fn register(
        &self,
        name: &InstanceName,
        instance: &Instance,
    ) -> Result<(), Error> {
        self.send_instance(Method::POST, name, instance).await
    }

    /// Replaces the operator's edit of an instance, which takes precedence over a registration.
    pub(crate) async fn edit(&self, name: &InstanceName, instance: &Instance) -> Result<(), Error> {
        self.send_instance(Method::PUT, name, instance).await
    }

    async fn send_instance(
        &self,
        method: Method,
        name: &InstanceName,
        instance: &Instance,
    ) -> Result<(), Error> {
        let form = [
            ("weight", &*instance.weight.to_string()),
            ("healthy", &instance.healthy.to_string()),
            ("enabled", &instance.enabled.to_string()),
            ("ephemeral", &instance.ephemeral.to_string()),
            ("metadata", &metadata_json(&instance.metadata)),
        ];
        self.send_instance_request(method, self.by_version(INSTANCE, V3_INSTANCE), name, &form)
            .await
            .map(drop)
    }

    pub(crate) async fn deregister(
        &self,
        name: &InstanceName,
        is_ephemeral: bool,
    ) -> Result<(), Error> {
        let query = [("ephemeral", &*is_ephemeral.to_string())];
        self.send_instance_request(
            Method::DELETE,
            self.by_version(INSTANCE, V3_INSTANCE),
            name,
            &query,
        )
        .await
        .map(drop)
    }

    /// Renews an ephemeral instance. Returns false if it is not registered.
    pub(crate) async fn send_heartbeat(&self, name: &InstanceName) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct Beat {
            code: i32,
        }
        const ROUTE: &str = "/v1/ns/instance/beat";

        if self.version.get() == ApiVersion::V3 {
            let form = [("heartBeat", "true")];
            let response =
                self.send_instance_request(Method::POST, "/v3/client/ns/instance", name, &form);
            return match response.await {
                Err(error) if has_error_code(&error, &[INSTANCE_NOT_FOUND]) => Ok(false),
                result => result.map(|_| true),
            };
        }

        let body = self
            .send_instance_request(Method::PUT, ROUTE, name, &[])
            .await?;
        Ok(self.decode::<Beat>(ROUTE, &body)?.code != NOT_REGISTERED)
    }

    /// Sets the health of a persistent instance whose cluster has no health check.
    pub(crate) async fn set_health(
        &self,
        name: &InstanceName,
        is_healthy: bool,
    ) -> Result<(), Error> {
        let route = self.by_version("/v1/ns/health/instance", "/v3/admin/ns/health/instance");
        let query = [("healthy", &*is_healthy.to_string())];
        self.send_instance_request(Method::PUT, route, name, &query)
            .await
            .map(drop)
    }

    /// Sets the health check of the cluster to which an instance belongs.
    pub(crate) async fn set_cluster(
        &self,
        name: &InstanceName,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let query = [
            ("healthChecker", &*cluster.health_checker.to_string()),
            ("checkPort", &cluster.default_check_port.to_string()),
            (
                "useInstancePort4Check",
                &cluster.uses_instance_port.to_string(),
            ),
            ("metadata", &metadata_json(&cluster.metadata)),
        ];
        let route = self.by_version("/v1/ns/cluster", "/v3/admin/ns/cluster");
        self.send_instance_request(Method::PUT, route, name, &query)
            .await
            .map(drop)
    }
}
