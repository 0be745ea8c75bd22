//! The service and slot queries of SOFARegistry's meta and data servers, where they apply to Diwan.
//! All nodes are equal, and each has all 256 slots.

use std::collections::BTreeMap;

use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use diwan_wire_admin::registry::RegistryNode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::admin::decode_by_node;
use super::http::RegistryHttp;
use super::operate::AdminRequest;
use super::session::DataInfoIdQuery;
use super::switches::data_response;
use crate::state::{ServiceName, ServiceView};

/// Maximum number of services in one response.
const LIST_MAX: usize = 100_000;
const DATA_CENTER: &str = super::DATA_CENTER;

/// Returns the routes for slot and service queries.
///
/// Sources:
/// sofastack/sofa-registry:server/server/meta/.../resource/{SlotTableResource,MetaDigestResource}.java
/// and
/// sofastack/sofa-registry:server/server/data/.../resource/{DataDigestResource,DatumApiResource}.java
pub(super) fn overview_routes() -> Router<RegistryHttp> {
    Router::new()
        .route("/openapi/v1/slot/table", get(get_slot_table))
        .route("/openapi/v1/slot/table/status", get(get_slot_table_status))
        .route("/digest/{type}/node/query", get(query_nodes))
        .route("/digest/datum/query", get(query_datum))
        .route("/digest/datum/count", get(count_datums))
        .route("/digest/datum/getDataInfoIdList", get(list_data_info_ids))
        .route("/datum/api/get", post(get_datum))
        .route("/datum/api/summary/query", get(get_instance_counts))
        .route("/datum/api/getDatumVersions", post(get_datum_versions))
}

async fn get_slot_table(State(http): State<RegistryHttp>) -> Response {
    let nodes = http.node_names();
    let sums = http
        .registry
        .run_locally(AdminRequest::SlotSums)
        .await
        .as_array()
        .cloned()
        .unwrap_or_default();
    let slot = |(id, sum): (usize, Value)| json!({ "id": id, "nodes": nodes, "sum": sum });
    let slots: Vec<Value> = sums.into_iter().enumerate().map(slot).collect();
    data_response(json!({ "slotNum": slots.len(), "slots": slots }))
}

/// Reports whether the slot table is stable, which means that all nodes have the same checksum for
/// every slot.
async fn get_slot_table_status(State(http): State<RegistryHttp>) -> Response {
    let result = http.run_on_all_nodes(AdminRequest::SlotSums).await;
    let local_sums = result
        .first()
        .and_then(|(_, result)| result.as_ref().ok())
        .cloned()
        .unwrap_or_default();

    let describe_node = |(node, result): &(String, Result<Value, String>)| {
        let differing_slots = |result: &Value| -> Vec<usize> {
            (0..256)
                .filter(|slot| result[*slot] != local_sums[*slot])
                .collect()
        };
        let view = match result {
            Ok(result) => json!({ "answers": true, "differingSlots": differing_slots(result) }),
            Err(error) => json!({ "answers": false, "message": error }),
        };
        (node.clone(), view)
    };

    let nodes: serde_json::Map<String, Value> = result.iter().map(describe_node).collect();
    let is_stable = |view: &Value| view["differingSlots"].as_array().is_some_and(Vec::is_empty);
    let stable = nodes.values().all(is_stable);
    data_response(json!({ "slotNum": 256, "slotTableStable": stable, "nodes": nodes }))
}

async fn query_nodes(State(http): State<RegistryHttp>, Path(_): Path<String>) -> Json<Value> {
    let nodes = decode_by_node::<RegistryNode>(http.run_on_all_nodes(AdminRequest::Status).await);
    Json(json!({ DATA_CENTER: nodes }))
}

impl RegistryHttp {
    async fn services(&self) -> Vec<ServiceView> {
        let services = self.registry.run_on_registry_thread(|context| {
            let now = context.now();
            context.registry.borrow().services("", LIST_MAX, now)
        });
        services
            .await
            .map(|(services, _)| services)
            .unwrap_or_default()
    }

    async fn describe_datum(&self, name: ServiceName) -> Value {
        let id = name.to_string();
        let lookup = self.registry.run_on_registry_thread(move |context| {
            let registry = context.registry.borrow();
            let version = registry.version_of(&name);
            (registry.instances(&name), version.map(|version| version.0))
        });
        let (instances, version) = lookup.await.unwrap_or_default();
        json!({ "dataInfoId": id, "dataCenter": DATA_CENTER, "version": version, "publishers": instances })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DatumQuery {
    data_id: String,
    group: String,
    instance_id: Option<String>,
}

async fn query_datum(
    State(http): State<RegistryHttp>,
    Query(parts): Query<DatumQuery>,
) -> Json<Value> {
    let instance_id = parts.instance_id.as_deref();
    let name = ServiceName::new(&parts.data_id, instance_id, Some(&parts.group));
    Json(json!({ DATA_CENTER: http.describe_datum(name).await }))
}

async fn get_datum(
    State(http): State<RegistryHttp>,
    Json(query): Json<DataInfoIdQuery>,
) -> Json<Value> {
    let datum = http.describe_datum(query.name()).await;
    Json(json!({ "success": true, "message": datum }))
}

async fn count_datums(State(http): State<RegistryHttp>) -> String {
    let counts = http.registry.status().await.counts;
    let services = counts.services;
    let instances = counts.instances;
    format!(
        "CacheDigest [Datum] size of datum in {DATA_CENTER} is {services},[Publisher] size of publisher in {DATA_CENTER} is {instances}"
    )
}

async fn list_data_info_ids(State(http): State<RegistryHttp>) -> Json<Vec<String>> {
    let services = http.services().await.into_iter();
    let name =
        |service: ServiceView| format!("{DATA_CENTER},{},{}", service.service, service.instances);
    Json(services.map(name).collect())
}

async fn get_instance_counts(State(http): State<RegistryHttp>) -> Json<BTreeMap<String, usize>> {
    let services = http.services().await.into_iter();
    Json(
        services
            .map(|service| (service.service, service.instances))
            .collect(),
    )
}

async fn get_datum_versions(State(http): State<RegistryHttp>) -> Json<BTreeMap<String, i64>> {
    let services = http.services().await.into_iter();
    Json(
        services
            .map(|service| (service.service, service.version))
            .collect(),
    )
}
