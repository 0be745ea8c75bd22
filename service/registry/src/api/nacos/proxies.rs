//! Lists the network proxies that report their status as instances.

use axum::Json;
use diwan_core_auth::Principal;
use diwan_wire_admin::proxies::{
    ProxyQuery, ProxyStatus, ProxyStatusList, STATUS_GROUP, STATUS_KEY,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_nacos::Instance;

use super::RegistryHttp;
use super::names::{NacosName, normalize_namespace};

/// Age at which a report is marked as outdated. A proxy reports every 5 s.
const OUTDATED_SECONDS: u64 = 30;

pub(in crate::api) async fn list_proxies(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<ProxyStatusList> {
    let caller = call.extension::<Principal>()?;
    let filter = call.query::<ProxyQuery>()?;
    let query = call.list_query()?;

    let groups = http.run_on_registry(|shared| {
        let registry = shared.registry.borrow();
        let services = registry
            .services_in_use()
            .filter(|service| service.group == STATUS_GROUP);
        Ok(Vec::from_iter(services.map(NacosName::from_service)))
    });

    let mut groups: Vec<_> = groups
        .await?
        .into_iter()
        .flat_map(|name| caller.read(name))
        .collect();
    groups.retain(|name| {
        filter
            .namespace
            .as_ref()
            .is_none_or(|value| normalize_namespace(value) == name.namespace)
            && filter
                .group
                .as_ref()
                .is_none_or(|value| *value == name.service)
    });

    let mut proxies = Vec::new();
    for group in groups {
        let (instances, group) = http
            .run_on_registry(|shared| Ok((shared.hosts(&group), group)))
            .await?;
        proxies.extend(
            instances
                .iter()
                .filter_map(|instance| read_status(&group, instance)),
        );
    }

    match &filter.name {
        Some(name) => proxies.retain(|proxy| proxy.name == *name),
        None => proxies.iter_mut().for_each(|proxy| {
            proxy.routes.clear();
            proxy.hosts.clear();
        }),
    }

    proxies.retain(|proxy| {
        [&proxy.name, &proxy.group, &proxy.ip]
            .iter()
            .any(|text| query.matches(text))
    });
    proxies.sort_by_cached_key(|value| {
        [&value.namespace, &value.group, &value.name, &value.id].map(String::clone)
    });

    let page = query.page(proxies);
    Ok(Json(ProxyStatusList {
        proxies: page.items,
        more: page.more,
        total: page.total,
    }))
}

/// Returns an instance's report. Its identity comes from the registration, which was authorised.
fn read_status(group: &NacosName, instance: &Instance) -> Option<ProxyStatus> {
    let report = instance.metadata.get(STATUS_KEY)?.as_deref()?;
    let mut status: ProxyStatus = serde_json::from_str(report).ok()?;

    let age = crate::api::unix_ms().saturating_sub(status.reported_ms) / 1000;
    if age >= OUTDATED_SECONDS {
        status.requests_per_second = 0.0;
        status.problems.insert(
            0,
            format!("this report is {age} s old: check the proxy's login, log and clock"),
        );
    }

    Some(ProxyStatus {
        id: instance.cluster_name.clone(),
        namespace: group.namespace_id().to_owned(),
        group: group.service.clone(),
        ip: super::data::bare_ip(&instance.ip).to_owned(),
        ..status
    })
}
