//! The admin API for services and instances in Nacos' terms.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use diwan_core_auth::{Principal, Readable, Writable};
use diwan_core_cold::{ColdCollect as _, ColdSort as _};
use diwan_service_role::ConfigService;
use diwan_wire_admin::catalog::{
    self as api, Catalog, CatalogQuery, CatalogService, EditEndpoint, EndpointList, EndpointQuery,
};
use diwan_wire_admin::proxies::STATUS_GROUP;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, SortOrder, content_version};
use diwan_wire_nacos::Instance;

use super::edits::{self, InstanceEdit};
use super::identity::Endpoint;
use super::names::{NacosName, normalize_namespace};
use super::{RegistryContext, RegistryHttp};
use crate::state::ServiceName;

const DEFAULT_LIMIT: usize = 1_000;
const SORT_FIELDS: [&str; 6] = [
    "name",
    "namespace",
    "group",
    "instances",
    "healthy",
    "subscribers",
];
/// The number of services whose instances are counted in one turn of the registry's thread.
const SERVICES_PER_TURN: usize = 200;
/// The maximum weight of an instance, as in Nacos.
const WEIGHT_MAX: f64 = 10_000.0;
/// The group in which SOFARPC subscribes to settings. Its services never have instances.
pub(super) const SETTINGS_GROUP: &str = "SOFA.CONFIG";

impl From<super::error::ApiError> for ApiError {
    fn from(error: super::error::ApiError) -> Self {
        Self::with_status(error.status, error.message)
    }
}

impl RegistryContext {
    /// Returns the services that have instances or subscribers or were created explicitly.
    fn catalog_names(&self, configs: Option<&dyn ConfigService>) -> Vec<ServiceName> {
        let registry = self.registry.borrow();
        let created = self.nacos.services.borrow();
        let published = BTreeSet::from_iter(registry.published_services());

        // Dubbo's consumers subscribe to an interface even if only its application registers.
        let is_served_by_application = |service: &ServiceName| {
            let interface = service
                .data_id
                .strip_prefix("providers:")?
                .split(':')
                .next()?;
            let name = NacosName::from_service(service);
            let applications = configs?.value(&name.namespace, "mapping", interface)?;
            let to_service = |app| NacosName::new(&name.namespace, &name.group, app).to_service();
            Some(
                applications
                    .split(',')
                    .any(|app| published.contains(&to_service(app))),
            )
        };
        let in_use = registry.services_in_use().filter(|service| {
            published.contains(service) || is_served_by_application(service) != Some(true)
        });

        in_use
            .chain(created.names())
            .filter(|name| name.group != SETTINGS_GROUP && name.group != STATUS_GROUP)
            .cloned()
            .collect()
    }

    fn summarize(&self, name: &Readable<NacosName>) -> CatalogService {
        let service = name.to_service();
        let hosts = self.hosts(name);
        let registry = self.registry.borrow();

        // Data that is not an address has no health, so it counts as healthy.
        let opaque = if hosts.is_empty() {
            registry.edited_instances(&service).len()
        } else {
            0
        };

        let is_routed = registry.routed_addresses(&service);
        CatalogService {
            service: service.to_string(),
            namespace: name.namespace_id().to_owned(),
            group: name.group.clone(),
            name: name.service.clone(),
            instances: hosts.len() + opaque,
            healthy: hosts
                .iter()
                .filter(|host| host.enabled && host.healthy && is_routed(&host.ip, host.port))
                .count()
                + opaque,
            subscribers: registry.subscriber_count(&service),
        }
    }
}

impl RegistryHttp {
    async fn summarize(
        &self,
        names: Vec<Readable<NacosName>>,
    ) -> Result<Vec<CatalogService>, ApiError> {
        let mut summaries = Vec::new();
        for names in names.chunks(SERVICES_PER_TURN).map(<[_]>::to_vec) {
            let chunk = self.run_on_registry(move |shared| {
                Ok(Vec::from_iter(
                    names.iter().map(|name| shared.summarize(name)),
                ))
            });
            summaries.extend(chunk.await?);
        }
        Ok(summaries)
    }

    /// Returns the service that the request names, and its instances.
    pub(super) async fn requested_service_instances(
        &self,
        call: &ApiRequest,
    ) -> Result<(Readable<NacosName>, Vec<Instance>), ApiError> {
        let name = NacosName::from_service(&self.resolve_service(call).await?)
            .authorize_read(call.extension()?)?;
        self.run_on_registry(|shared| {
            let hosts = shared.hosts(&name);
            Ok((name, hosts))
        })
        .await
        .map_err(ApiError::from)
    }

    /// Like [`Self::requested_service_instances`], for a caller who must be allowed to change them.
    pub(super) async fn writable_service_instances(
        &self,
        call: &ApiRequest,
    ) -> Result<(Writable<NacosName>, Vec<Instance>), ApiError> {
        let (name, hosts) = self.requested_service_instances(call).await?;
        let name = NacosName::clone(&name).authorize_write(call.extension()?)?;
        Ok((name, hosts))
    }
}

fn sort_key<'a>(field: &str, service: &'a CatalogService) -> (&'a str, usize, [&'a str; 3]) {
    let (text, number) = match field {
        "namespace" => (&*service.namespace, 0),
        "group" => (&*service.group, 0),
        "instances" => ("", service.instances),
        "healthy" => ("", service.healthy),
        "subscribers" => ("", service.subscribers),
        _ => ("", 0),
    };
    (
        text,
        number,
        [&service.name, &service.namespace, &service.group],
    )
}

pub(in crate::api) async fn list_catalog_services(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<Catalog> {
    let caller = call.extension::<Principal>()?;
    let filter = call.query::<CatalogQuery>()?;
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let order = SortOrder::parse(&filter.sort, &SORT_FIELDS)?;

    let configs = http.configs.service.get().cloned();
    let names = http
        .run_on_registry(move |shared| Ok(shared.catalog_names(configs.as_deref())))
        .await?;
    let mut names: Vec<_> = names
        .iter()
        .flat_map(|name| caller.read(NacosName::from_service(name)))
        .collect();
    names.cold_sort();
    names.dedup();

    let namespaces = BTreeSet::from_iter(names.iter().map(|name| name.namespace_id()))
        .into_iter()
        .map(str::to_owned)
        .collect();

    names.retain(|name| {
        filter
            .namespace
            .as_ref()
            .is_none_or(|value| normalize_namespace(value) == name.namespace)
            && filter
                .group
                .as_ref()
                .is_none_or(|value| *value == name.group)
            && query.matches(&name.service)
    });

    // Counting instances is the expensive part, so do it only for the page if possible.
    let (services, more, total) = if order.field == "name" && !filter.unavailable {
        let page = order.page(&query, names, |left, right| {
            (&left.service, left).cmp(&(&right.service, right))
        });
        (http.summarize(page.items).await?, page.more, page.total)
    } else {
        let mut summaries = http.summarize(names).await?;
        summaries.retain(|service| !filter.unavailable || service.healthy == 0);
        let page = order.page(&query, summaries, |left, right| {
            sort_key(order.field, left).cmp(&sort_key(order.field, right))
        });
        (page.items, page.more, page.total)
    };

    Ok(Json(Catalog {
        services,
        more,
        total,
        namespaces,
    }))
}

fn metadata_without_nulls(metadata: BTreeMap<String, Option<String>>) -> BTreeMap<String, String> {
    let entries = metadata.into_iter();
    entries
        .map(|(key, value)| (key, value.unwrap_or_default()))
        .cold_collect()
}

pub(in crate::api) async fn list_endpoints(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<EndpointList> {
    let query = call.list_query()?;
    let (name, mut hosts) = http.requested_service_instances(&call).await?;
    hosts.retain(|item| {
        query.matches(&format!("{}:{}", item.ip, item.port)) || query.matches(&item.cluster_name)
    });

    let page = query.page(hosts);
    let list = http.run_on_registry(move |shared| {
        let service = name.to_service();
        let edits = shared.nacos.edits.borrow();
        let is_routed = shared.registry.borrow().routed_addresses(&service);
        let endpoints = page.items.into_iter().map(|host| {
            let edit = edits.get(&service, &Endpoint::from_instance(&name, &host));
            api::Endpoint {
                withheld: !is_routed(&host.ip, host.port),
                ip: host.ip,
                port: host.port,
                cluster: host.cluster_name,
                weight: host.weight,
                enabled: host.enabled,
                healthy: host.healthy,
                ephemeral: host.ephemeral,
                metadata: metadata_without_nulls(host.metadata),
                edited: edit.is_some(),
                version: content_version(edit.unwrap_or(&InstanceEdit::default())),
                edited_metadata: metadata_without_nulls(
                    edit.map(|item| item.metadata.clone()).unwrap_or_default(),
                ),
            }
        });
        Ok(EndpointList {
            service: service.to_string(),
            namespace: name.namespace_id().to_owned(),
            group: name.group.clone(),
            name: name.service.clone(),
            callable: name.sofa_interface().is_some(),
            endpoints: endpoints.collect(),
            more: page.more,
            total: page.total,
        })
    });
    Ok(Json(list.await?))
}

pub(in crate::api) async fn edit_endpoint(http: RegistryHttp, call: ApiRequest) -> Reply<Empty> {
    let (name, mut hosts) = http.writable_service_instances(&call).await?;
    let EndpointQuery { ip, port, cluster } = call.query()?;
    let change = call.json::<EditEndpoint>()?;

    if change
        .weight
        .is_some_and(|weight| !(0.0..=WEIGHT_MAX).contains(&weight))
    {
        return Err(ApiError::invalid_field(
            "weight",
            format!("must be between 0 and {WEIGHT_MAX}"),
        ));
    }
    if change
        .metadata
        .as_ref()
        .is_some_and(|entries| entries.contains_key(""))
    {
        return Err(ApiError::invalid_field(
            "metadata",
            "a key must not be empty",
        ));
    }

    hosts.retain(|host| {
        super::data::bare_ip(&host.ip) == super::data::bare_ip(&ip)
            && host.port == port
            && cluster
                .as_ref()
                .is_none_or(|cluster| *cluster == host.cluster_name)
    });

    let endpoint = match &hosts[..] {
        [host] => Endpoint::from_instance(&name, host),
        [] => {
            return Err(ApiError::missing(
                "instance",
                super::data::format_address(&ip, port),
            ));
        }
        _ => {
            return Err(ApiError::invalid_field(
                "cluster",
                "required, because the address is in several clusters",
            ));
        }
    };

    let apply = |edit: &mut InstanceEdit| {
        if change.reset {
            *edit = InstanceEdit::default();
        }
        edit.weight = change.weight.or(edit.weight);
        edit.enabled = change.enabled.or(edit.enabled);
        if let Some(metadata) = change.metadata.clone() {
            edit.metadata = metadata
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .cold_collect();
        }
    };

    let setting = edits::setting_name(&name.to_service(), &endpoint);
    let change_edit = |mut edit: InstanceEdit| {
        apply(&mut edit);
        (edit != InstanceEdit::default()).then_some(edit)
    };
    http.update_versioned(&call, &setting, &InstanceEdit::default(), &change_edit)
        .await?;
    Ok(Json(Empty {}))
}
