//! Lists the network proxies that report their status as instances.

use axum::Json;
use diwan_admin::proxies::{ProxyQuery, ProxyStatus, ProxyStatusList, STATUS_GROUP, STATUS_KEY};
use diwan_admin::server::{Call, Reply};
use diwan_auth::Principal;
use diwan_nacos::Instance;

use super::Http;
use super::names::{Name, namespace};

/// Age at which a report is marked as outdated. A proxy reports every 5 s.
const OUTDATED_SECONDS: u64 = 30;

pub(in crate::api) async fn list_proxies(http: Http, call: Call) -> Reply<ProxyStatusList> {
    let caller = call.extension::<Principal>()?;
    let wanted = call.query::<ProxyQuery>()?;
    let query = call.list()?;

    let groups = http.run(|shared| {
        let registry = shared.registry.borrow();
        let services = registry
            .in_use()
            .filter(|service| service.group == STATUS_GROUP);
        Ok(Vec::from_iter(services.map(Name::of)))
    });
    let mut groups: Vec<_> = groups
        .await?
        .into_iter()
        .flat_map(|name| caller.read(name))
        .collect();
    groups.retain(|name| {
        wanted
            .namespace
            .as_ref()
            .is_none_or(|it| namespace(it) == name.namespace)
            && wanted.group.as_ref().is_none_or(|it| *it == name.service)
    });

    let mut proxies = Vec::new();
    for group in groups {
        let (instances, group) = http.run(|shared| Ok((shared.hosts(&group), group))).await?;
        proxies.extend(
            instances
                .iter()
                .filter_map(|instance| read_status(&group, instance)),
        );
    }

    match &wanted.name {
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
    proxies
        .sort_by_cached_key(|it| [&it.namespace, &it.group, &it.name, &it.id].map(String::clone));

    let page = query.page(proxies);
    Ok(Json(ProxyStatusList {
        proxies: page.items,
        more: page.more,
        total: page.total,
    }))
}

/// Returns an instance's report. Its identity comes from the registration, which was authorised.
fn read_status(group: &Name, instance: &Instance) -> Option<ProxyStatus> {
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
        ip: instance.ip.clone(),
        ..status
    })
}
