//! The admin API of the registry.

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, Router};
use diwan_admin::registry::{
    AddKey, ByNode, ClientQuery, DiffQuery, Difference, DifferenceList, GuardRelease, InstanceList,
    KeyAdded, KeyQuery, KeyRemoved, NodeLists, NodeResult, OfflineList, PushSwitch, PushView,
    RegistryKeyList, RegistryNodes, ServiceList, ServiceQuery, ServiceView, ServicesQuery,
    SubscriberView, SwitchPosition, SwitchQuery,
};
use diwan_admin::server::{Call, Handlers, Reply};
use diwan_admin::{ApiError, ErrorCode, ListQuery};
use diwan_auth::Principal;
use serde::de::DeserializeOwned;

use super::access::{self, Secrets};
use super::http::Http;
use super::nacos::{Name, catalog, method_call, proxies};
use super::operate::{AdminRequest, NodeAnswers};
use super::switches::Unchanged;
use crate::state::{InstanceSum, ServiceName};

/// Default page size for lists of services and differences.
const DEFAULT_LIMIT: usize = 1_000;

impl Http {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn operator(self) -> Router {
        let api = Handlers(self);
        let keys = api
            .get(keys)
            .merge(api.post(add_key))
            .merge(api.delete(remove_key));
        Router::new()
            .route("/registry/v1/nodes", api.get(nodes))
            .route("/registry/v1/services", api.get(services))
            .route("/registry/v1/catalog", api.get(catalog::services))
            .route(
                "/registry/v1/endpoints",
                api.get(catalog::endpoints).merge(api.put(catalog::edit)),
            )
            .route("/registry/v1/proxies", api.get(proxies::list_proxies))
            .route("/registry/v1/call", api.post(method_call::call))
            .route("/registry/v1/instances", api.get(instances))
            .route("/registry/v1/subscribers", api.get(subscribers))
            .route("/registry/v1/push-history", api.get(push_history))
            .route("/registry/v1/diff", api.get(diff))
            .route(
                "/registry/v1/switch",
                api.get(switch).merge(api.post(set_switch)),
            )
            .route(
                "/registry/v1/offline",
                api.get(offline).merge(api.post(set_offline)),
            )
            .route("/registry/v1/online", api.post(set_online))
            .route("/registry/v1/keys", keys)
            .route("/registry/v1/guard", api.get(guarded))
            .route("/registry/v1/guard/release", api.post(release))
    }

    /// Resolves the parameter `service` to the one matching service that the caller may read.
    pub(super) async fn resolve(&self, call: &Call) -> Result<ServiceName, ApiError> {
        let (caller, ServiceQuery { service }) = (call.extension::<Principal>()?, call.query()?);
        let found = self
            .registry
            .here(AdminRequest::Meant(service.clone()))
            .await;
        let mut found: Vec<ServiceName> = serde_json::from_value(found).unwrap_or_default();
        // Other nodes may have a service that this one lacks.
        if found.is_empty() && service.contains("#@#") {
            found.push(ServiceName::parse(&service));
        }
        found.retain(|service| caller.may_read(&Name::of(service)));
        match found.as_slice() {
            [one] => Ok(one.clone()),
            [] => Err(ApiError::not_found(format!(
                "service {service} does not exist: list the services with `diwan registry list`"
            ))
            .about_missing("service", &service)),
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

impl From<Unchanged> for ApiError {
    fn from(unchanged: Unchanged) -> Self {
        let (status, message) = unchanged.into_parts();
        Self::with_status(status, message)
    }
}

/// Decodes the response of each node.
pub(super) fn by_node<T: DeserializeOwned>(responses: NodeAnswers) -> ByNode<T> {
    let mut all = ByNode::new();
    for (node, response) in responses {
        let decode = |value| serde_json::from_value(value).map_err(|error| error.to_string());
        let result = match response.and_then(decode) {
            Ok(value) => NodeResult::Ok(value),
            Err(error) => NodeResult::Failed { error },
        };
        all.insert(node, result);
    }
    all
}

/// Filters the lists of all nodes, and pages them as if they were one list.
fn node_lists<T>(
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

async fn nodes(http: Http, _: Call) -> Reply<RegistryNodes> {
    Ok(Json(RegistryNodes {
        node: http.own_name(),
        nodes: by_node(http.everywhere(AdminRequest::Status).await),
    }))
}

/// The first services of one node, and whether it has more.
type NodeServices = (Vec<ServiceView>, bool);

async fn services(http: Http, call: Call) -> Reply<ServiceList> {
    let (caller, ServicesQuery { everywhere }) = (call.extension::<Principal>()?, call.query()?);
    let query = call.list()?.limited(DEFAULT_LIMIT, usize::MAX);
    // A viewer that is limited to namespaces needs the full list, because the limit applies after
    // filtering.
    let needs_all = query.count || caller.namespaces().next().is_some();
    let limit = if needs_all { usize::MAX } else { query.end() };
    let request = AdminRequest::Services(query.contains.clone(), limit);
    let responses = if everywhere {
        let responses = http.everywhere(request).await.into_iter();
        responses.flat_map(|(_, response)| response).collect()
    } else {
        vec![http.registry.here(request).await]
    };
    let lists = responses.into_iter().flat_map(serde_json::from_value);
    Ok(Json(merge(lists.collect(), caller, &query)))
}

/// Merges the service lists of several nodes, starting with this node's. Each node has all
/// instances but counts only its own clients.
fn merge(lists: Vec<NodeServices>, caller: &Principal, query: &ListQuery) -> ServiceList {
    let is_truncated = lists.iter().any(|(_, more)| *more);
    let mut all = BTreeMap::<String, ServiceView>::new();
    for service in lists.into_iter().flat_map(|(services, _)| services) {
        if let Some(sum) = all.get_mut(&service.service) {
            sum.publishers += service.publishers;
            sum.subscribers += service.subscribers;
            sum.watchers += service.watchers;
        } else if caller.may_read(&Name::of(&ServiceName::parse(&service.service))) {
            all.insert(service.service.clone(), service);
        }
    }
    let page = query.page_of_prefix(all.into_values().collect(), is_truncated);
    ServiceList {
        services: page.items,
        more: page.more,
        total: page.total,
    }
}

async fn instances(http: Http, call: Call) -> Reply<InstanceList> {
    let (query, name) = (call.list()?, http.resolve(&call).await?);
    let service = name.to_string();
    let all = http
        .registry
        .ask(move |shared| shared.registry.borrow().instances(&name));
    let mut all = all.await.unwrap_or_default();
    all.retain(|one| {
        let mut data = one.data.iter().flatten();
        query.matches(&one.regist_id) || data.any(|data| query.matches(data))
    });
    let page = query.page(all);
    Ok(Json(InstanceList {
        instances: page.items,
        more: page.more,
        total: page.total,
        service,
    }))
}

async fn subscribers(http: Http, call: Call) -> Reply<NodeLists<SubscriberView>> {
    let (query, name) = (call.list()?, http.resolve(&call).await?);
    let service = Some(name.to_string());
    let nodes = by_node(http.everywhere(AdminRequest::Subscribers(name)).await);
    let address = |one: &SubscriberView| one.address.map(|it| it.to_string()).unwrap_or_default();
    Ok(Json(node_lists(service, nodes, &query, address)))
}

async fn push_history(http: Http, call: Call) -> Reply<NodeLists<PushView>> {
    let (query, name) = (call.list()?, http.resolve(&call).await?);
    let service = Some(name.to_string());
    let nodes = by_node(http.everywhere(AdminRequest::PushHistory(name)).await);
    let version = |push: &PushView| push.version.to_string();
    Ok(Json(node_lists(service, nodes, &query, version)))
}

/// Compares two nodes. A change that is still being replicated also appears as a difference.
async fn diff(http: Http, call: Call) -> Reply<DifferenceList> {
    let DiffQuery { one, other } = call.query()?;
    let query = call.list()?.limited(DEFAULT_LIMIT, DEFAULT_LIMIT);
    let request = async |node: &str, request: AdminRequest| {
        let response = http.at(node, &request).await;
        response.map_err(|error| {
            ApiError::new(
                ErrorCode::UpstreamFailed,
                format!("cannot query node {node}: {error}"),
            )
        })
    };
    let checksums = async |node: &str, slot: u8| {
        let response = request(node, AdminRequest::Slot(slot)).await?;
        let all: Vec<InstanceSum> = serde_json::from_value(response).unwrap_or_default();
        let all = all.into_iter().filter(|it| query.matches(&it.service));
        let all = all.map(|it| ((it.service, it.regist_id), it.sum));
        Ok::<BTreeMap<_, _>, ApiError>(all.collect())
    };
    let first = request(&one, AdminRequest::SlotSums).await?;
    let second = request(&other, AdminRequest::SlotSums).await?;
    let differs = |slot: &u8| first[usize::from(*slot)] != second[usize::from(*slot)];
    let slots: Vec<u8> = (0..=u8::MAX).filter(differs).collect();
    let (mut differences, mut is_truncated) = (Vec::new(), false);
    for slot in &slots {
        if differences.len() >= query.scan_limit() {
            is_truncated = true;
            break;
        }
        let (here, there) = (
            checksums(&one, *slot).await?,
            checksums(&other, *slot).await?,
        );
        for name in here.keys().chain(there.keys()).collect::<BTreeSet<_>>() {
            let difference = match (here.get(name), there.get(name)) {
                (Some(here), Some(there)) if here == there => continue,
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

async fn switch(http: Http, _: Call) -> Reply<PushSwitch> {
    let stopped = http
        .registry
        .ask(|shared| shared.registry.borrow().stopped_pushes().cloned());
    let stopped = stopped.await.flatten();
    Ok(Json(PushSwitch {
        push: switch_name(stopped.is_some()),
        open_to: Some(stopped.into_iter().flatten().collect()),
    }))
}

async fn set_switch(http: Http, call: Call) -> Reply<PushSwitch> {
    let is_closed = call.query::<SwitchQuery>()?.push == SwitchPosition::Close;
    http.switch_pushes(is_closed).await?;
    Ok(Json(PushSwitch {
        push: switch_name(is_closed),
        open_to: None,
    }))
}

async fn offline(http: Http, call: Call) -> Reply<OfflineList> {
    let query = call.list()?;
    let all = http.clients_that_are_off().client_off_address;
    let all = all.into_iter().map(|ip| ip.to_string());
    let page = query.page(all.filter(|ip| query.matches(ip)).collect());
    Ok(Json(OfflineList {
        offline: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn set_offline(http: Http, call: Call) -> Reply<OfflineList> {
    let ClientQuery { ip } = call.query()?;
    http.turn_off(&BTreeSet::from([ip])).await?;
    offline(http, call).await
}

async fn set_online(http: Http, call: Call) -> Reply<OfflineList> {
    let ClientQuery { ip } = call.query()?;
    http.turn_on(&BTreeSet::from([ip])).await?;
    offline(http, call).await
}

/// Lists the access keys in the log, without their secrets.
async fn keys(http: Http, call: Call) -> Reply<RegistryKeyList> {
    let query = call.list()?;
    let setting = http.registry.settings().get(&access::setting());
    let secrets = setting.map_or_else(|| Ok(Secrets::new()), |setting| setting.json());
    let keys = secrets.map_err(ApiError::internal)?.into_keys();
    let page = query.page(keys.filter(|key| query.matches(key)).collect());
    Ok(Json(RegistryKeyList {
        keys: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn add_key(http: Http, call: Call) -> Reply<KeyAdded> {
    let AddKey { key, secret } = call.json()?;
    let add = |secrets: &mut Secrets| {
        access::add(secrets, &key, &secret).map_err(|error| error.to_string())
    };
    http.change(access::setting(), add).await?;
    Ok(Json(KeyAdded { added: key }))
}

async fn remove_key(http: Http, call: Call) -> Reply<KeyRemoved> {
    let KeyQuery { key } = call.query()?;
    let remove = |secrets: &mut Secrets| match secrets.remove(&key) {
        Some(_) => Ok(()),
        None => Err(format!("access key {key} does not exist")),
    };
    http.change(access::setting(), remove).await?;
    Ok(Json(KeyRemoved { removed: key }))
}

async fn guarded(http: Http, call: Call) -> Reply<NodeLists<ServiceView>> {
    let query = call.list()?;
    let nodes = by_node(http.everywhere(AdminRequest::Guarded).await);
    let name = |view: &ServiceView| view.service.clone();
    Ok(Json(node_lists(None, nodes, &query, name)))
}

/// Releases the instances that the shrink guard retains. This runs on all nodes, because each has
/// its own guard.
async fn release(http: Http, call: Call) -> Reply<GuardRelease> {
    let name = http.resolve(&call).await?;
    Ok(Json(GuardRelease {
        service: name.to_string(),
        released: by_node(http.everywhere(AdminRequest::Release(name)).await),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_with_subscribers_at_another_node_is_listed() {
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
            merge(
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
        let page = node_lists(None, nodes, &query, u8::to_string);
        assert_eq!(
            serde_json::to_string(&page).unwrap(),
            r#"{"nodes":{"a":[11],"b":{"error":"timeout"},"c":[12]},"more":true,"total":4}"#
        );
    }
}
