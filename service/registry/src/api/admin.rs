//! The admin API of the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use axum::{Json, Router};
use diwan_core_auth::{Principal, Role};
use diwan_wire_admin::registry::{
    AddKey, ByNode, ClientQuery, DiffQuery, Difference, DifferenceList, GuardRelease, InstanceList,
    KeyAdded, KeyQuery, KeyRemoved, NodeLists, NodeResult, OfflineList, PushSwitch, PushView,
    RegistryKeyList, RegistryNodes, ServiceList, ServiceQuery, ServiceView, ServicesQuery,
    SubscriberView, SwitchPosition, SwitchQuery,
};
use diwan_wire_admin::routes::registry as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, ListQuery, VersionQuery};
use serde::de::DeserializeOwned;

use super::access::{self, Secrets};
use super::http::RegistryHttp;
use super::nacos::{NacosName, catalog, method_call, proxies, service_settings};
use super::operate::{AdminRequest, NodeResponses};
use super::switches::SettingChangeError;
use super::switches::ValueChangeError;
use crate::state::{InstanceSum, ServiceName};

/// Default page size for lists of services and differences.
const DEFAULT_LIMIT: usize = 1_000;

impl RegistryHttp {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn admin_routes(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_NODES, list_nodes)
            .bind(routes::LIST_SERVICES, list_services)
            .bind(
                routes::LIST_CATALOG_SERVICES,
                catalog::list_catalog_services,
            )
            .bind(routes::LIST_ENDPOINTS, catalog::list_endpoints)
            .bind(routes::EDIT_ENDPOINT, catalog::edit_endpoint)
            .bind(routes::GET_PROTECTION, service_settings::get_protection)
            .bind(routes::PUT_PROTECTION, service_settings::put_protection)
            .bind(routes::PUT_HEALTH_CHECK, service_settings::put_health_check)
            .bind(routes::LIST_PROXIES, proxies::list_proxies)
            .bind(
                routes::CALL_SERVICE_METHOD,
                method_call::call_service_method,
            )
            .bind(routes::LIST_INSTANCES, list_instances)
            .bind(routes::LIST_SUBSCRIBERS, list_subscribers)
            .bind(routes::LIST_PUSH_HISTORY, list_push_history)
            .bind(routes::DIFF_NODES, diff_nodes)
            .bind(routes::GET_PUSH_SWITCH, get_push_switch)
            .bind(routes::SET_PUSH_SWITCH, set_push_switch)
            .bind(routes::LIST_OFFLINE_CLIENTS, list_offline_clients)
            .bind(routes::SET_CLIENT_OFFLINE, set_client_offline)
            .bind(routes::SET_CLIENT_ONLINE, set_client_online)
            .bind(routes::LIST_ACCESS_KEYS, list_access_keys)
            .bind(routes::ADD_ACCESS_KEY, add_access_key)
            .bind(routes::REMOVE_ACCESS_KEY, remove_access_key)
            .bind(routes::LIST_GUARDED_SERVICES, list_guarded_services)
            .bind(routes::RELEASE_GUARDED_INSTANCES, release_guarded_instances)
            .into_router()
    }

    /// Resolves the parameter `service` to the one matching service that the caller may read.
    pub(super) async fn resolve_service(&self, call: &ApiRequest) -> Result<ServiceName, ApiError> {
        let caller = call.extension::<Principal>()?;
        let ServiceQuery { service } = call.query()?;

        let matches = self
            .registry
            .run_locally(AdminRequest::Meant(service.clone()))
            .await;
        let mut matches: Vec<ServiceName> = serde_json::from_value(matches).unwrap_or_default();
        // Other nodes may have a service that this one lacks.
        if matches.is_empty() && service.contains("#@#") {
            matches.push(ServiceName::parse(&service));
        }
        matches.retain(|service| caller.may_read(&NacosName::from_service(service)));

        match matches.as_slice() {
            [only_match] => Ok(only_match.clone()),
            [] => Err(ApiError::not_found(format!(
                "service {service} does not exist: list the services with `diwan registry list`"
            ))
            .with_missing_object("service", &service)),
            several => {
                let names: Vec<String> = several.iter().map(ServiceName::to_string).collect();
                let message = format!(
                    "service name {service} is ambiguous: it may mean {}",
                    names.join(" or ")
                );
                Err(ApiError::new(ErrorCode::AmbiguousName, message))
            }
        }
    }
}

impl From<SettingChangeError> for ApiError {
    fn from(error: SettingChangeError) -> Self {
        let (status, message) = error.into_parts();
        Self::with_status(status, message)
    }
}

/// Decodes the response of each node.
pub(super) fn decode_by_node<T: DeserializeOwned>(responses: NodeResponses) -> ByNode<T> {
    let mut results = ByNode::new();
    for (node, response) in responses {
        let decode = |value| serde_json::from_value(value).map_err(|error| error.to_string());
        let result = match response.and_then(decode) {
            Ok(value) => NodeResult::Ok(value),
            Err(error) => NodeResult::Failed { error },
        };
        results.insert(node, result);
    }
    results
}

/// Filters the lists of all nodes, and pages them as if they were one list.
fn page_node_lists<T>(
    service: Option<String>,
    mut nodes: ByNode<Vec<T>>,
    query: &ListQuery,
    name: fn(&T) -> String,
) -> NodeLists<T> {
    let mut total = 0;
    for result in nodes.values_mut() {
        if let NodeResult::Ok(items) = result {
            items.retain(|item| {
                let is_match = query.matches(&name(item));
                total += usize::from(is_match);
                is_match && query.includes(total - 1)
            });
        }
    }

    NodeLists {
        service,
        nodes,
        more: total > query.end(),
        total: Some(total),
    }
}

async fn list_nodes(http: RegistryHttp, _: ApiRequest) -> Reply<RegistryNodes> {
    Ok(Json(RegistryNodes {
        node: http.own_name(),
        nodes: decode_by_node(http.run_on_all_nodes(AdminRequest::Status).await),
    }))
}

/// The first services of one node, and whether it has more.
type NodeServices = (Vec<ServiceView>, bool);

async fn list_services(http: RegistryHttp, call: ApiRequest) -> Reply<ServiceList> {
    let caller = call.extension::<Principal>()?;
    let ServicesQuery { everywhere } = call.query()?;
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);

    // A caller who may read only some services needs the full list, because the limit applies
    // after filtering.
    let needs_all = query.count || caller.require(Role::Viewer).is_err();
    let limit = if needs_all { usize::MAX } else { query.end() };
    let request = AdminRequest::Services(query.contains.clone(), limit);
    let responses = if everywhere {
        let responses = http.run_on_all_nodes(request).await.into_iter();
        responses.flat_map(|(_, response)| response).collect()
    } else {
        vec![http.registry.run_locally(request).await]
    };

    let lists = responses.into_iter().flat_map(serde_json::from_value);
    Ok(Json(merge_service_lists(lists.collect(), caller, &query)))
}

/// Merges the service lists of several nodes, starting with this node's. Each node has all
/// instances but counts only its own clients.
fn merge_service_lists(
    lists: Vec<NodeServices>,
    caller: &Principal,
    query: &ListQuery,
) -> ServiceList {
    let is_truncated = lists.iter().any(|(_, more)| *more);
    let mut by_name = BTreeMap::<String, ServiceView>::new();
    for service in lists.into_iter().flat_map(|(services, _)| services) {
        if let Some(sum) = by_name.get_mut(&service.service) {
            sum.publishers += service.publishers;
            sum.subscribers += service.subscribers;
            sum.watchers += service.watchers;
        } else if caller.may_read(&NacosName::from_service(&ServiceName::parse(
            &service.service,
        ))) {
            by_name.insert(service.service.clone(), service);
        }
    }

    let page = query.page_of_prefix(by_name.into_values().collect(), is_truncated);
    ServiceList {
        services: page.items,
        more: page.more,
        total: page.total,
    }
}

async fn list_instances(http: RegistryHttp, call: ApiRequest) -> Reply<InstanceList> {
    let query = call.list_query()?;
    let name = http.resolve_service(&call).await?;
    let service = name.to_string();
    let instances = http
        .registry
        .run_on_registry_thread(move |shared| shared.registry.borrow().instances(&name));
    let mut instances = instances.await.unwrap_or_default();

    instances.retain(|instance| {
        let mut data = instance.data.iter().flatten();
        query.matches(&instance.regist_id) || data.any(|data| query.matches(data))
    });

    let page = query.page(instances);
    Ok(Json(InstanceList {
        instances: page.items,
        more: page.more,
        total: page.total,
        service,
    }))
}

async fn list_subscribers(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<NodeLists<SubscriberView>> {
    let query = call.list_query()?;
    let name = http.resolve_service(&call).await?;
    let service = Some(name.to_string());
    let nodes = decode_by_node(http.run_on_all_nodes(AdminRequest::Subscribers(name)).await);
    let address = |subscriber: &SubscriberView| {
        subscriber
            .address
            .map(|socket| socket.to_string())
            .unwrap_or_default()
    };
    Ok(Json(page_node_lists(service, nodes, &query, address)))
}

async fn list_push_history(http: RegistryHttp, call: ApiRequest) -> Reply<NodeLists<PushView>> {
    let query = call.list_query()?;
    let name = http.resolve_service(&call).await?;
    let service = Some(name.to_string());
    let nodes = decode_by_node(http.run_on_all_nodes(AdminRequest::PushHistory(name)).await);
    let version = |push: &PushView| push.version.to_string();
    Ok(Json(page_node_lists(service, nodes, &query, version)))
}

/// Compares two nodes. A change that is still being replicated also appears as a difference.
async fn diff_nodes(http: RegistryHttp, call: ApiRequest) -> Reply<DifferenceList> {
    let DiffQuery { one, other } = call.query()?;
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, DEFAULT_LIMIT);

    let query_node = async |node: &str, query_node: AdminRequest| {
        let response = http.run_on_node(node, &query_node).await;
        response.map_err(|error| {
            ApiError::new(
                ErrorCode::UpstreamFailed,
                format!("cannot query node {node}: {error}"),
            )
        })
    };

    let instance_checksums = async |node: &str, slot: u8| {
        let response = query_node(node, AdminRequest::Slot(slot)).await?;
        let sums: Vec<InstanceSum> = serde_json::from_value(response).unwrap_or_default();
        let sums = sums
            .into_iter()
            .filter(|instance| query.matches(&instance.service));
        let sums = sums.map(|instance| ((instance.service, instance.regist_id), instance.sum));
        Ok::<BTreeMap<_, _>, ApiError>(sums.collect())
    };

    // The checksums of the slots are compared first, so that only the slots that differ are
    // fetched.
    let first_slot_sums = query_node(&one, AdminRequest::SlotSums).await?;
    let second_slot_sums = query_node(&other, AdminRequest::SlotSums).await?;
    let differs =
        |slot: &u8| first_slot_sums[usize::from(*slot)] != second_slot_sums[usize::from(*slot)];
    let slots: Vec<u8> = (0..=u8::MAX).filter(differs).collect();

    let mut differences = Vec::new();
    let mut is_truncated = false;
    for slot in &slots {
        if differences.len() >= query.scan_limit() {
            is_truncated = true;
            break;
        }

        let on_first = instance_checksums(&one, *slot).await?;
        let on_second = instance_checksums(&other, *slot).await?;
        for name in on_first
            .keys()
            .chain(on_second.keys())
            .collect::<BTreeSet<_>>()
        {
            let difference = match (on_first.get(name), on_second.get(name)) {
                (Some(on_first), Some(on_second)) if on_first == on_second => continue,
                (Some(_), Some(_)) => "differs".to_owned(),
                (Some(_), None) => format!("only at {one}"),
                (None, _) => format!("only at {other}"),
            };
            let (service, regist_id) = name.clone();
            differences.push(Difference {
                service,
                regist_id,
                difference,
            });
        }
    }

    let page = query.page_of_prefix(differences, is_truncated);
    Ok(Json(DifferenceList {
        differences: page.items,
        more: page.more,
        total: page.total,
        slots,
    }))
}

fn switch_name(is_closed: bool) -> String {
    if is_closed { "closed" } else { "open" }.to_owned()
}

async fn get_push_switch(http: RegistryHttp, _: ApiRequest) -> Reply<PushSwitch> {
    let stopped = http
        .registry
        .run_on_registry_thread(|shared| shared.registry.borrow().stopped_pushes().cloned());
    let stopped = stopped.await.flatten();
    Ok(Json(PushSwitch {
        push: switch_name(stopped.is_some()),
        open_to: Some(stopped.into_iter().flatten().collect()),
    }))
}

async fn set_push_switch(http: RegistryHttp, call: ApiRequest) -> Reply<PushSwitch> {
    let is_closed = call.query::<SwitchQuery>()?.push == SwitchPosition::Close;
    http.switch_pushes(is_closed).await?;
    Ok(Json(PushSwitch {
        push: switch_name(is_closed),
        open_to: None,
    }))
}

async fn list_offline_clients(http: RegistryHttp, call: ApiRequest) -> Reply<OfflineList> {
    let query = call.list_query()?;
    let addresses = http
        .disabled_clients()
        .client_off_address
        .into_iter()
        .map(|ip| ip.to_string());
    let page = query.page(addresses.filter(|ip| query.matches(ip)).collect());
    Ok(Json(OfflineList {
        offline: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn set_client_offline(http: RegistryHttp, call: ApiRequest) -> Reply<OfflineList> {
    let ClientQuery { ip } = call.query()?;
    http.disable_clients(&BTreeSet::from([ip])).await?;
    list_offline_clients(http, call).await
}

async fn set_client_online(http: RegistryHttp, call: ApiRequest) -> Reply<OfflineList> {
    let ClientQuery { ip } = call.query()?;
    http.enable_clients(&BTreeSet::from([ip])).await?;
    list_offline_clients(http, call).await
}

/// Lists the access keys in the log, without their secrets.
async fn list_access_keys(http: RegistryHttp, call: ApiRequest) -> Reply<RegistryKeyList> {
    let query = call.list_query()?;
    let setting = http.registry.settings().get(&access::access_keys_setting());
    let secrets = setting.map_or_else(|| Ok(Secrets::new()), |setting| setting.json());
    let keys = secrets.map_err(ApiError::internal)?.into_keys();
    let page = query.page(keys.filter(|key| query.matches(key)).collect());
    Ok(Json(RegistryKeyList {
        keys: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn add_access_key(http: RegistryHttp, call: ApiRequest) -> Reply<KeyAdded> {
    let AddKey { key, secret } = call.json()?;
    let must_be_new = call.query::<VersionQuery>()?.expected_version == Some(0);

    let exists = AtomicBool::new(false);
    let add = |secrets: &mut Secrets| {
        if must_be_new && secrets.contains_key(&key) {
            exists.store(true, Ordering::Relaxed);
            return Err(ValueChangeError::AccessKeyExists(key.clone()));
        }
        Ok(access::add_access_key(secrets, &key, &secret)?)
    };
    let result = http
        .change_json_setting(access::access_keys_setting(), add)
        .await;

    if exists.into_inner() {
        return Err(ApiError::already_exists("key", key));
    }
    result?;
    Ok(Json(KeyAdded { added: key }))
}

async fn remove_access_key(http: RegistryHttp, call: ApiRequest) -> Reply<KeyRemoved> {
    let KeyQuery { key } = call.query()?;
    let remove = |secrets: &mut Secrets| match secrets.remove(&key) {
        Some(_) => Ok(()),
        None => Err(ValueChangeError::NoAccessKey(key.clone())),
    };
    http.change_json_setting(access::access_keys_setting(), remove)
        .await?;
    Ok(Json(KeyRemoved { removed: key }))
}

async fn list_guarded_services(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<NodeLists<ServiceView>> {
    let query = call.list_query()?;
    let nodes = decode_by_node(http.run_on_all_nodes(AdminRequest::Guarded).await);
    let name = |view: &ServiceView| view.service.clone();
    Ok(Json(page_node_lists(None, nodes, &query, name)))
}

/// Releases the instances that the shrink guard retains. This runs on all nodes, because each has
/// its own guard.
async fn release_guarded_instances(http: RegistryHttp, call: ApiRequest) -> Reply<GuardRelease> {
    let name = http.resolve_service(&call).await?;
    Ok(Json(GuardRelease {
        service: name.to_string(),
        released: decode_by_node(http.run_on_all_nodes(AdminRequest::Release(name)).await),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_list_includes_services_subscribed_on_other_nodes() {
        let service = |name: &str, instances, subscribers| ServiceView {
            service: name.to_owned(),
            instances,
            subscribers,
            ..ServiceView::default()
        };

        let merged = |limit| {
            let lists = vec![
                (vec![service("b", 1, 1)], false),
                (vec![service("a", 0, 1), service("b", 1, 2)], false),
            ];
            merge_service_lists(
                lists,
                &Principal::unrestricted(),
                &ListQuery::new("", Some(limit)),
            )
        };

        assert_eq!(merged(2).services, [service("a", 0, 1), service("b", 1, 3)]);
        assert_eq!((merged(2).more, merged(1).more), (false, true));
    }

    #[test]
    fn a_page_spans_the_lists_of_several_nodes() {
        let nodes = ByNode::from([
            ("a".to_owned(), NodeResult::Ok(vec![10, 2, 11])),
            (
                "b".to_owned(),
                NodeResult::Failed {
                    error: "timeout".into(),
                },
            ),
            ("c".to_owned(), NodeResult::Ok(vec![12, 13])),
        ]);

        let query = ListQuery {
            offset: 1,
            ..ListQuery::new("1", Some(2))
        };
        let page = page_node_lists(None, nodes, &query, u8::to_string);
        assert_eq!(
            serde_json::to_string(&page).unwrap(),
            r#"{"nodes":{"a":[11],"b":{"error":"timeout"},"c":[12]},"more":true,"total":4}"#
        );
    }
}
