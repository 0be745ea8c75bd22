//! Requests for services and instances.
//!
//! Instances are read from the catalog, because `instance/list` omits disabled instances and reports
//! unhealthy ones as healthy below the protection threshold.
//!
//! Source:
//! alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/controllers/{CatalogController,ClusterController,InstanceController}.java

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use diwan_core_http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Pairs, Server, map_concurrently, or_default};
use crate::Error;

const INSTANCE: &str = "/v1/ns/instance";
/// Lists have no stable order, so one page should hold all entries.
const PAGE_SIZE: &str = "100000";
/// The code with which a heartbeat reports that its instance is not registered.
const NOT_REGISTERED: i32 = 20_404;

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

impl fmt::Display for InstanceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            service, ip, port, ..
        } = self;
        write!(
            out,
            "{}/{}/{} {ip}:{port}",
            service.namespace, service.group, service.name
        )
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
    name: String,
    health_checker: serde_json::Value,
    #[serde(alias = "defCkport")]
    default_check_port: i32,
    #[serde(rename = "useIPPort4Check")]
    uses_instance_port: bool,
    #[serde(default, deserialize_with = "or_default")]
    metadata: BTreeMap<String, String>,
}

/// The instances of a server.
#[derive(Default)]
pub(crate) struct Registry {
    /// A name can appear twice, if two clients have registered the same address.
    pub(crate) instances: Vec<(InstanceName, Instance)>,
    pub(crate) clusters: BTreeMap<(ServiceName, String), Cluster>,
}

#[derive(Deserialize)]
struct Page<T> {
    count: usize,
    #[serde(alias = "serviceList")]
    list: Vec<T>,
}

/// Replaces the error for a service or cluster that does not exist. Its status depends on the
/// version of Nacos.
fn default_if_absent<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(Error::Rejected { message, .. }) if message.contains("is not found") => {
            Ok(T::default())
        }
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
            let page: Page<T> = self.get(route, &[query, &page].concat()).await?;
            let is_empty = page.list.is_empty();
            items.extend(page.list);
            if is_empty || items.len() >= page.count {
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

        let query = [("namespaceId", namespace), ("hasIpCount", "true")];
        let services: Vec<Listed> = self
            .fetch_all_pages("/v1/ns/catalog/services", &query)
            .await?;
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
        }
        Ok(merged)
    }

    /// Reads the clusters of a service and their instances. A missing service has none.
    async fn read_service(&self, service: &ServiceName) -> Result<Registry, Error> {
        #[derive(Default, Deserialize)]
        struct Details {
            clusters: Vec<Cluster>,
        }
        #[derive(Deserialize)]
        struct Listed {
            ip: String,
            port: u16,
            #[serde(flatten)]
            instance: Instance,
        }

        let grouped = service.grouped_name();
        let query = [
            ("namespaceId", &*service.namespace),
            ("serviceName", &grouped),
        ];
        let details: Details = default_if_absent(self.get("/v1/ns/catalog/service", &query).await)?;

        let mut registry = Registry::default();
        for cluster in details.clusters {
            let query = [&query[..], &[("clusterName", &cluster.name)]].concat();
            let instances: Vec<Listed> = default_if_absent(
                self.fetch_all_pages("/v1/ns/catalog/instances", &query)
                    .await,
            )?;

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
        let identity = [
            ("namespaceId", &*name.service.namespace),
            ("groupName", &name.service.group),
            ("serviceName", &name.service.grouped_name()),
            ("clusterName", &name.cluster),
            ("ip", &name.ip),
            ("port", &name.port.to_string()),
        ];
        self.send(method, route, &[&identity, extra].concat(), &[])
            .await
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
        self.send_instance_request(method, INSTANCE, name, &form)
            .await
            .map(drop)
    }

    pub(crate) async fn deregister(
        &self,
        name: &InstanceName,
        is_ephemeral: bool,
    ) -> Result<(), Error> {
        let query = [("ephemeral", &*is_ephemeral.to_string())];
        self.send_instance_request(Method::DELETE, INSTANCE, name, &query)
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
        let body = self
            .send_instance_request(Method::PUT, ROUTE, name, &[])
            .await?;
        Ok(self.decode::<Beat>(ROUTE, &body)?.code != NOT_REGISTERED)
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
        self.send_instance_request(Method::PUT, "/v1/ns/cluster", name, &query)
            .await
            .map(drop)
    }
}
