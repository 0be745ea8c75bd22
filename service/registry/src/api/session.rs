//! The client management and digest endpoints of SOFARegistry's session server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::http::{OperatorAuth, RegistryHttp};
use super::operate::{AdminRequest, NodeResponses};
use super::switches::{IpList, data_response, failure_response, success_response};
use crate::state::{InstanceView, ServiceName, SubscriberView};

/// Returns the routes for managing and inspecting this node's clients.
///
/// Source:
/// sofastack/sofa-registry:server/server/session/.../resource/{ClientManagerResource,ClientsOpenResource,SessionDigestResource,
/// ConnectionsResource}.java
pub(super) fn session_routes(operators: &OperatorAuth) -> Router<RegistryHttp> {
    let changes = Router::new()
        .route("/api/clientManager/clientOff", post(client_off))
        .route("/api/clientManager/clientOpen", post(client_open))
        .route("/api/clientManager/zone/clientOff", post(zone_client_off))
        .route("/api/clientManager/zone/clientOpen", post(zone_client_open))
        .route("/api/clients/off", post(clear_connections));

    operators
        .protect_routes(changes)
        .route(
            "/api/clientManager/zone/queryClientOff",
            post(zone_query_client_off),
        )
        .route(
            "/api/clientManager/connectionMapper.json",
            get(connection_mapper),
        )
        .route("/connections/query", get(list_connections))
        .route(
            "/digest/{type}/data/query",
            get(query_service_registrations),
        )
        .route(
            "/digest/{type}/connect/query",
            post(query_connection_registrations),
        )
        .route("/digest/{type}/serverList/query", get(list_servers))
        .route("/digest/data/count", get(count_registrations))
        .route("/digest/data/queryPublisher", get(query_publishers))
        .route(
            "/digest/data/zone/queryPublisher",
            get(query_zone_publishers),
        )
        .route("/digest/pushSwitch", get(get_push_switch))
        .route("/digest/getDataInfoIdList", get(list_data_info_ids))
        .route(
            "/digest/{type}/getDataInfoIdListGroupByCount",
            get(list_data_info_ids_by_count),
        )
}

async fn client_off(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    http.registry
        .run_locally(AdminRequest::ClientsOff(ips))
        .await;
    success_response()
}

async fn client_open(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    http.registry
        .run_locally(AdminRequest::ClientsOpen(ips))
        .await;
    success_response()
}

async fn zone_client_off(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    combined_response(&http.run_on_all_nodes(AdminRequest::ClientsOff(ips)).await)
}

async fn zone_client_open(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    combined_response(&http.run_on_all_nodes(AdminRequest::ClientsOpen(ips)).await)
}

fn combined_response(result: &NodeResponses) -> Response {
    let failures = result.iter().filter_map(|(node, result)| {
        let error = result.as_ref().err()?;
        Some(format!("{node}: {error}"))
    });
    let failures: Vec<String> = failures.collect();
    if failures.is_empty() {
        success_response()
    } else {
        failure_response(StatusCode::BAD_GATEWAY, failures.join("; "))
    }
}

/// Lists the disabled clients per node. SOFARegistry queries each node, but Diwan reads the
/// replicated setting, which all nodes share.
async fn zone_query_client_off(State(http): State<RegistryHttp>) -> Response {
    let off = http.disabled_clients().client_off_address;
    let view = json!({ "success": true, "ips": off });
    let items = http.node_names();
    let items: Map<String, Value> = items.into_iter().map(|node| (node, view.clone())).collect();
    data_response(items)
}

impl RegistryHttp {
    async fn addresses(&self) -> Vec<SocketAddr> {
        let addresses = self
            .registry
            .run_on_registry_thread(|context| context.registry.borrow().addresses())
            .await;
        addresses.unwrap_or_default()
    }

    async fn registration_counts(&self) -> BTreeMap<String, [usize; 3]> {
        let registered = self
            .registry
            .run_on_registry_thread(|context| context.registry.borrow().registration_counts())
            .await;
        registered.unwrap_or_default()
    }
}

/// Maps the address of each connection to its client's IP address.
async fn connection_mapper(State(http): State<RegistryHttp>) -> Json<BTreeMap<String, IpAddr>> {
    let addresses = http.addresses().await.into_iter();
    Json(
        addresses
            .map(|address| (address.to_string(), address.ip()))
            .collect(),
    )
}

async fn list_connections(State(http): State<RegistryHttp>) -> Json<Vec<SocketAddr>> {
    Json(http.addresses().await)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CancelAddresses {
    #[serde(default)]
    connect_ids: Vec<ConnectId>,
}

/// Identifier of a client connection.
///
/// Source: sofastack/sofa-registry:server/common/model/.../ConnectId.java
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConnectId {
    client_host_address: IpAddr,
    client_port: u16,
}

async fn clear_connections(
    State(http): State<RegistryHttp>,
    body: Json<CancelAddresses>,
) -> Response {
    let ids = body.0.connect_ids.into_iter();
    let addresses = ids.map(|id| SocketAddr::new(id.client_host_address, id.client_port));
    let addresses: Vec<SocketAddr> = addresses.collect();

    if addresses.is_empty() {
        return failure_response(StatusCode::BAD_REQUEST, "ConnectIds can not be null.");
    }

    let cleared = http.registry.run_on_registry_thread(move |context| {
        context.update_registry(|registry, now| {
            for address in addresses {
                registry.clear_registrations_at(address, now);
            }
        });
    });
    cleared.await;
    success_response()
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DataInfoIdQuery {
    data_info_id: String,
}

impl DataInfoIdQuery {
    pub(super) fn name(&self) -> ServiceName {
        ServiceName::parse(&self.data_info_id)
    }
}

fn source_address_json(address: Option<SocketAddr>) -> Value {
    match address {
        Some(address) => json!({ "ipAddress": address.ip(), "port": address.port() }),
        None => Value::Null,
    }
}

fn registration_fields(name: &ServiceName, id: &str) -> Map<String, Value> {
    let mut head = Map::new();
    head.insert("dataInfoId".into(), name.to_string().into());
    head.insert("dataId".into(), name.data_id.clone().into());
    head.insert("instanceId".into(), name.instance_id.clone().into());
    head.insert("group".into(), name.group.clone().into());
    head.insert("registerId".into(), id.into());
    head
}

fn publisher_json(name: &ServiceName, instance: &InstanceView) -> Value {
    let mut view = registration_fields(name, &instance.regist_id);
    view.insert(
        "sourceAddress".into(),
        source_address_json(instance.address),
    );
    view.insert("cell".into(), instance.cell.clone().into());
    view.insert("version".into(), instance.version.into());
    view.insert("clientRegisterTimestamp".into(), instance.timestamp.into());
    view.insert("dataList".into(), json!(instance.data));
    Value::Object(view)
}

fn subscriber_json(name: &ServiceName, subscriber: &SubscriberView) -> Value {
    let mut view = registration_fields(name, &subscriber.regist_id);
    view.insert(
        "sourceAddress".into(),
        source_address_json(subscriber.address),
    );
    view.insert("cell".into(), subscriber.cell.clone().into());
    view.insert("scope".into(), subscriber.scope.clone().into());
    Value::Object(view)
}

/// Returns the non-empty lists of the requested type (`PUB`, `SUB` or `WAT`). Any other type
/// selects all three.
fn select_lists(requested: &str, lists: [(&str, Vec<Value>); 3]) -> Json<Map<String, Value>> {
    let requested = requested.to_uppercase();
    // Also accept `watcher`, which users commonly type.
    let requested = match requested.as_str() {
        "WATCHER" => "WAT",
        other => other,
    };

    let is_single_kind = lists.iter().any(|(kind, _)| *kind == requested);
    let wanted = lists
        .into_iter()
        .filter(|(kind, list)| !list.is_empty() && (!is_single_kind || *kind == requested));
    Json(
        wanted
            .map(|(kind, list)| (kind.to_owned(), Value::Array(list)))
            .collect(),
    )
}

async fn query_service_registrations(
    State(http): State<RegistryHttp>,
    Path(kind): Path<String>,
    Query(query): Query<DataInfoIdQuery>,
) -> Json<Map<String, Value>> {
    let name = query.name();
    let service = name.clone();
    let lookup = http.registry.run_on_registry_thread(move |context| {
        let registry = context.registry.borrow();
        (registry.instances(&service), registry.subscribers(&service))
    });
    let (instances, subscribers) = lookup.await.unwrap_or_default();

    let local_instances = instances.iter().filter(|view| view.state != "elsewhere");
    let (watchers, subscribers): (Vec<_>, Vec<_>) =
        subscribers.iter().partition(|view| view.scope == "config");
    let list = |items: Vec<&SubscriberView>| {
        items
            .iter()
            .map(|view| subscriber_json(&name, view))
            .collect()
    };

    select_lists(
        &kind,
        [
            (
                "PUB",
                local_instances
                    .map(|view| publisher_json(&name, view))
                    .collect(),
            ),
            ("SUB", list(subscribers)),
            ("WAT", list(watchers)),
        ],
    )
}

/// Lists the registrations of the given connections. A connection is named `ip:port`, or
/// `ip:port_ip:port` with the server's address appended.
async fn query_connection_registrations(
    State(http): State<RegistryHttp>,
    Path(kind): Path<String>,
    ids: Json<Vec<String>>,
) -> Json<Map<String, Value>> {
    let addresses = ids.0.iter().filter_map(|id| {
        let client = id.split('_').next().unwrap_or_default();
        client.parse().ok()
    });
    let addresses: BTreeSet<SocketAddr> = addresses.collect();

    let mut publishers = Vec::new();
    let mut subscribers = Vec::new();
    let clients = http
        .registry
        .run_on_registry_thread(move |context| context.registry.borrow().clients_at(&addresses))
        .await;

    for client in clients.unwrap_or_default() {
        let view = |(service, id): &(String, String)| {
            let mut view = registration_fields(&ServiceName::parse(service), id);
            view.insert("sourceAddress".into(), source_address_json(client.address));
            Value::Object(view)
        };
        publishers.extend(client.publishers.iter().map(view));
        subscribers.extend(client.subscribers.iter().map(view));
    }

    select_lists(
        &kind,
        [
            ("PUB", publishers),
            ("SUB", subscribers),
            ("WAT", Vec::new()),
        ],
    )
}

/// Lists all nodes for any server type, because each node acts as a session, data and meta server.
async fn list_servers(
    State(http): State<RegistryHttp>,
    Path(_): Path<String>,
) -> Json<Vec<String>> {
    Json(http.node_names())
}

async fn count_registrations(State(http): State<RegistryHttp>) -> String {
    let counts = http.registry.status().await.counts;
    format!(
        "Subscriber count: {}, Publisher count: {}, Watcher count: {}",
        counts.subscribers, counts.publishers, counts.watchers
    )
}

async fn get_push_switch(State(http): State<RegistryHttp>) -> Json<Value> {
    let stopped = http.registry.status().await.counts.pushes_stopped;
    Json(json!({ "pushSwitch": if stopped { "closed" } else { "open" } }))
}

async fn list_data_info_ids(State(http): State<RegistryHttp>) -> Json<Vec<String>> {
    let registered = http.registration_counts().await.into_iter();
    let used = registered.filter(|(_, [publishers, subscribers, _])| publishers + subscribers > 0);
    Json(used.map(|(name, _)| name).collect())
}

async fn list_data_info_ids_by_count(
    State(http): State<RegistryHttp>,
    Path(kind): Path<String>,
) -> Json<Vec<BTreeMap<String, usize>>> {
    let index = match kind.to_uppercase().as_str() {
        "PUB" => 0,
        "WAT" => 2,
        _ => 1,
    };

    let counts = http
        .registration_counts()
        .await
        .into_iter()
        .map(|(name, counts)| (name, counts[index]));
    let mut sorted: Vec<(String, usize)> = counts.filter(|(_, count)| *count > 0).collect();
    sorted.sort_by_key(|(_, count)| std::cmp::Reverse(*count));

    let to_entry = |(name, count)| BTreeMap::from([(name, count)]);
    Json(sorted.into_iter().map(to_entry).collect())
}

/// Converts an instance to SOFARegistry's `SimplePublisher`.
///
/// Source: sofastack/sofa-registry:server/common/model/.../sessionserver/SimplePublisher.java
fn simple_publisher_json(instance: &Value) -> Value {
    json!({
        "clientId": instance["regist_id"],
        "sourceAddress": instance["address"],
        "appName": "",
    })
}

/// Lists all instances of a service, whichever node their clients are connected to.
async fn query_publishers(
    State(http): State<RegistryHttp>,
    Query(query): Query<DataInfoIdQuery>,
) -> Response {
    let name = query.name();
    let items = http
        .registry
        .run_on_registry_thread(move |context| context.registry.borrow().instances(&name))
        .await;
    let items = items.unwrap_or_default();
    let items: Vec<Value> = items
        .iter()
        .map(|instance| simple_publisher_json(&json!(instance)))
        .collect();
    data_response(items)
}

async fn query_zone_publishers(
    State(http): State<RegistryHttp>,
    Query(query): Query<DataInfoIdQuery>,
) -> Response {
    let result = http
        .run_on_all_nodes(AdminRequest::Publishers(query.name()))
        .await;
    let result = result.iter().filter_map(|(_, result)| result.as_ref().ok());
    let items = result.filter_map(Value::as_array).flatten();
    let items: Vec<Value> = items.map(simple_publisher_json).collect();
    data_response(items)
}
