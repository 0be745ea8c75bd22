//! Requests that search services and list their instances for operators and for Prometheus. These
//! lists include disabled instances.

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_auth::{ItemKind, Items, Principal, Role};
use diwan_core_cold::ColdCollect as _;
use diwan_service_role::RegisteredInstance;
use diwan_wire_nacos::Instance;
use serde_json::{Map, Value, json};

use super::call::{ApiVersion, HandlerResult, NamingCall, data_reply};
use super::services::{ServiceDetails, not_in_catalog_error};
use crate::api::RegistryHttp;
use crate::api::nacos::data::{bare_ip, format_address};
use crate::api::nacos::error::{ApiError, SERVER_ERROR};
use crate::api::nacos::names::{self, NacosName};

const PAGE_SIZE: usize = 100;

impl NamingCall {
    /// Authorises reading a namespace, or all namespaces if there is none. Returns the names of its
    /// services that are `filter`.
    async fn search_services(
        &self,
        namespace: Option<&str>,
        filter: impl Fn(&NacosName) -> bool + Send + 'static,
    ) -> Result<Vec<NacosName>, ApiError> {
        let namespace = namespace.map(|value| names::normalize_namespace(value).to_owned());

        if let Some(namespace) = &namespace {
            self.caller.read(Items::all(ItemKind::Service, namespace))?;
        } else {
            self.caller.require(Role::Viewer)?;
        }

        let is_wanted = move |name: &NacosName| {
            namespace
                .as_ref()
                .is_none_or(|value| *value == name.namespace)
                && filter(name)
        };
        let names = self
            .http
            .query_when_serving(|shared| Ok(shared.service_names(is_wanted)));
        Ok(names.await?.into_iter().collect())
    }

    /// Loads services one at a time, so that a long list does not delay the registry's pushes.
    async fn load_services(&self, names: &[NacosName]) -> Result<Vec<ServiceDetails>, ApiError> {
        let mut services = Vec::new();
        for name in names {
            services.extend(
                self.service(&name.clone().authorize_read(&self.caller)?)
                    .await?,
            );
        }
        Ok(services)
    }
}

/// Returns whether `text` contains `pattern`, in which `.*` or `*` stands for any characters.
fn is_match(pattern: &str, mut text: &str) -> bool {
    pattern.replace(".*", "*").split('*').all(|part| {
        let rest = text.split_once(part).map(|(_, rest)| rest);
        rest.inspect(|rest| text = rest).is_some()
    })
}

fn service_overview(service: &ServiceDetails) -> Value {
    json!({
        "name": service.name.service,
        "groupName": service.name.group,
        "clusterCount": service.clusters.len(),
        "ipCount": service.hosts.len(),
        "healthyInstanceCount": service.hosts.iter().filter(|host| host.healthy).count(),
        "triggerFlag": service.settings.is_protected(&service.hosts).to_string(),
    })
}

/// Describes a service with its instances. Version 1 calls the health of an instance `valid`.
fn describe_with_instances(service: &ServiceDetails, api: ApiVersion) -> Value {
    let mut detail = service.detail(api, true);
    if api == ApiVersion::V1 {
        let clusters = detail["clusterMap"].as_object_mut().into_iter().flatten();
        for host in clusters
            .filter_map(|(_, cluster)| cluster["hosts"].as_array_mut())
            .flatten()
        {
            host["valid"] = host["healthy"].clone();
        }
    }
    detail
}

/// Lists the services of a namespace whose group and name contain the given text.
pub(super) async fn list_catalog_services(call: NamingCall) -> HandlerResult {
    let [group, service] =
        ["groupNameParam", "serviceNameParam"].map(|parameter| call.get(parameter).to_owned());
    let filter =
        move |name: &NacosName| is_match(&group, &name.group) && is_match(&service, &name.service);
    let mut names = call
        .search_services(Some(call.get("namespaceId")), filter)
        .await?;

    let page = call.page(PAGE_SIZE)?;
    let includes_instances = call.parse_flag("withInstances")? == Some(true);
    let omits_empty = call
        .parse_flag("hasIpCount")?
        .or(call.parse_flag("ignoreEmptyService")?)
        == Some(true);

    if omits_empty && !includes_instances {
        let published = call.http.query_when_serving(|shared| {
            let registry = shared.registry.borrow();
            Ok(registry
                .published_services()
                .cloned()
                .collect::<BTreeSet<_>>())
        });
        let published = published.await?;
        names.retain(|name| published.contains(&name.to_service()));
    }

    let describe = |service| {
        if includes_instances {
            describe_with_instances(service, call.api)
        } else {
            service_overview(service)
        }
    };

    let services = call.load_services(page.slice(&names)).await?;
    let items: Vec<Value> = services.iter().map(describe).collect();

    match call.api {
        ApiVersion::V1 if includes_instances => data_reply(items),
        ApiVersion::V1 => data_reply(json!({ "count": names.len(), "serviceList": items })),
        _ => data_reply(page.to_v3_json(names.len(), items)),
    }
}

/// Lists the grouped names that contain `expr`, by namespace.
pub(super) async fn search_service_names(call: NamingCall) -> HandlerResult {
    let pattern = call.get("expr").to_owned();
    let namespace = Some(call.get("namespaceId")).filter(|value| !value.is_empty());
    let names = call.search_services(namespace, move |name| {
        is_match(&pattern, &name.grouped_name())
    });
    let names = names.await?;

    let mut names_by_namespace: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for name in &names {
        names_by_namespace
            .entry(name.namespace_id())
            .or_default()
            .push(name.grouped_name());
    }

    // Nacos 1.x uses the first key, and later versions the second.
    data_reply(
        json!({ "count": names.len(), "services": names_by_namespace, "META-INF/services": names_by_namespace }),
    )
}

/// Lists the instances of one cluster, or of all clusters in version 2.
pub(super) async fn list_cluster_instances(call: NamingCall) -> HandlerResult {
    let name = call.readable_name()?;
    let page = call.page(PAGE_SIZE)?;
    let service = call.service(&name).await?;
    let healthy = call.parse_flag("healthyOnly")?;

    if call.api == ApiVersion::V2 {
        let enabled = call.parse_flag("enabledOnly")?;
        let mut hosts = service.map(|service| service.hosts).unwrap_or_default();
        hosts.retain(|host| {
            healthy.is_none_or(|required| required == host.healthy)
                && enabled.is_none_or(|required| required == host.enabled)
        });
        return data_reply(json!({ "instances": page.slice(&hosts), "count": hosts.len() }));
    }

    let mut hosts = service.ok_or_else(|| not_in_catalog_error(&name))?.hosts;
    let cluster = name.cluster_or_default(call.get("clusterName"));
    hosts.retain(|host| host.cluster_name == cluster);

    if hosts.is_empty() {
        return Err(ApiError {
            code: SERVER_ERROR,
            ..ApiError::not_found(format!("cluster {cluster:.100} is not found!"))
        });
    }

    if call.api == ApiVersion::V1 {
        return data_reply(json!({ "list": page.slice(&hosts), "count": hosts.len() }));
    }

    hosts.retain(|host| host.healthy || healthy != Some(true));
    data_reply(hosts)
}

/// Converts a metadata key to a label name. Prometheus rejects the whole list if one is invalid.
fn to_label_name(key: &str) -> String {
    let name = key.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    if name.starts_with(|character: char| !character.is_ascii_digit()) {
        name
    } else {
        format!("_{name}")
    }
}

fn prometheus_target(name: &NacosName, host: &Instance) -> Value {
    let metadata = host.metadata.iter();
    let mut labels: Map<String, Value> = metadata
        .filter_map(|(key, value)| Some((to_label_name(key), value.clone()?.into())))
        .collect();

    for (label, value) in [
        ("__meta_clusterName", &*host.cluster_name),
        ("__meta_namespaceId", name.namespace_id()),
        ("__meta_groupName", &name.group),
        ("__meta_serviceName", &name.service),
    ] {
        labels.insert(label.to_owned(), value.into());
    }

    json!({ "targets": [format_address(&host.ip, host.port)], "labels": labels })
}

impl RegistryHttp {
    /// Returns the instances of all services, for the node's own scraper.
    pub(crate) async fn all_instances(&self) -> Option<Vec<RegisteredInstance>> {
        let names = self.query_when_serving(|shared| Ok(shared.service_names(|_| true)));
        let mut instances = Vec::new();

        for name in names.await.ok()? {
            let name = name.authorize_read(&Principal::unrestricted()).ok()?;
            let service = self
                .query_when_serving(move |shared| Ok(shared.service(&name)))
                .await
                .ok()?;
            for ServiceDetails { name, hosts, .. } in service.into_iter() {
                instances.extend(hosts.into_iter().map(|host| {
                    RegisteredInstance {
                        namespace: name.namespace_id().to_owned(),
                        service: name.service.clone(),
                        host: bare_ip(&host.ip).to_owned(),
                        port: host.port,
                        metadata: host
                            .metadata
                            .into_iter()
                            .filter_map(|(key, value)| Some((key, value?)))
                            .cold_collect(),
                    }
                }));
            }
        }

        Some(instances)
    }
}

/// Lists instances in the format of Prometheus' HTTP service discovery.
///
/// Source: alibaba/nacos:prometheus/src/main/java/com/alibaba/nacos/prometheus
pub(super) async fn list_prometheus_targets(call: NamingCall) -> HandlerResult {
    let namespace = call.path.first();
    let service = call.path.get(1).cloned();
    let filter = move |name: &NacosName| {
        service
            .as_ref()
            .is_none_or(|wanted_service| *wanted_service == name.service)
    };
    let names = call
        .search_services(namespace.map(String::as_str), filter)
        .await?;
    let mut targets = Vec::new();
    for service in call.load_services(&names).await? {
        targets.extend(
            service
                .hosts
                .iter()
                .map(|host| prometheus_target(&service.name, host)),
        );
    }
    data_reply(targets)
}
