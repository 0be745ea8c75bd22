//! Routes that list and redirect gRPC connections, and that query their clients.
//!
//! Sources:
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/controller/{ServerLoaderController,v3/ServerLoaderControllerV3}.java,
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ClientMetricsController,v3/MetricsControllerV3}.java

use std::collections::BTreeMap;

use axum::Router;
use axum::response::IntoResponse as _;
use axum::routing::{get, post};
use diwan_core_auth::Role;
use diwan_wire_nacos::{Code, Failure};
use serde::Serialize;
use serde_json::json;

use super::call::{ApiVersion, Error, OpenApiCall, Reply, SERVER_ERROR, envelope_response};
use crate::api::load::{NodeLoad, send_connect_reset};
use crate::api::{Connection, SharedConfiguration};

/// Returns the routes that inspect and rebalance client connections, and the client metrics routes.
pub(super) fn loader_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v2/core/loader/current", get(list_connections))
        .route(
            "/nacos/v2/core/loader/reloadCurrent",
            get(reconnect_surplus_clients),
        )
        .route("/nacos/v2/core/loader/reloadClient", get(reconnect_client))
        .route("/nacos/v3/admin/core/loader/current", get(list_connections))
        .route(
            "/nacos/v3/admin/core/loader/reloadCurrent",
            post(reconnect_surplus_clients),
        )
        .route(
            "/nacos/v3/admin/core/loader/reloadClient",
            post(reconnect_client),
        )
        .route("/nacos/v2/core/loader/cluster", get(list_node_loads))
        .route("/nacos/v3/admin/core/loader/cluster", get(list_node_loads))
        .route(
            "/nacos/v2/core/loader/smartReloadCluster",
            get(rebalance_cluster),
        )
        .route(
            "/nacos/v3/admin/core/loader/smartReloadCluster",
            post(rebalance_cluster),
        )
        .route(
            "/nacos/v1/cs/metrics/current",
            get(get_local_client_metrics),
        )
        .route(
            "/nacos/v3/admin/cs/metrics/ip",
            get(get_local_client_metrics),
        )
        .route(
            "/nacos/v1/cs/metrics/cluster",
            get(get_cluster_client_metrics),
        )
        .route(
            "/nacos/v3/admin/cs/metrics/cluster",
            get(get_cluster_client_metrics),
        )
}

/// Returns the version whose response format the loader routes use. Those of version 2 have no
/// envelope.
fn loader_format(call: &OpenApiCall) -> ApiVersion {
    match call.version {
        ApiVersion::V3 => ApiVersion::V3,
        _ => ApiVersion::V1,
    }
}

/// Lists the gRPC connections of this node.
async fn list_connections(call: OpenApiCall) -> Reply {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct ConnectionDescription<'a> {
        connected: bool,
        meta_info: ConnectionMetadata<'a>,
        labels: &'a BTreeMap<String, String>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct ConnectionMetadata<'a> {
        connect_type: &'static str,
        connection_id: String,
        client_ip: &'a str,
        remote_ip: String,
        remote_port: u16,
        version: &'a str,
        app_name: &'a str,
        labels: &'a BTreeMap<String, String>,
    }

    call.caller.require(Role::Viewer)?;
    let connections = call.configuration.connections.all();

    let descriptions = connections.iter().filter_map(|connection| {
        let session = connection.session.get()?;
        let description = ConnectionDescription {
            connected: true,
            meta_info: ConnectionMetadata {
                connect_type: "GRPC",
                connection_id: connection.name(),
                client_ip: &session.client.ip,
                remote_ip: connection.peer.ip().to_string(),
                remote_port: connection.peer.port(),
                version: &session.client_version,
                app_name: &session.client.application,
                labels: &session.client.labels,
            },
            labels: &session.client.labels,
        };
        Some((connection.name(), description))
    });
    Ok(loader_format(&call).respond(BTreeMap::from_iter(descriptions)))
}

/// Makes the connections in excess of `count` reconnect. As in Nacos, a count below 1 sets no limit.
async fn reconnect_surplus_clients(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;
    let count = call
        .required_parameter("count")?
        .parse::<i32>()
        .map_err(|_| Error::invalid("count must be a number"))?;
    let kept_count = usize::try_from(count).ok().filter(|count| *count > 0);
    let connections = call.configuration.connections.all();
    let surplus = connections.iter().skip(kept_count.unwrap_or(usize::MAX));
    reconnect_connections(&call, surplus.map(AsRef::as_ref))
}

async fn reconnect_client(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;
    let name = call.required_parameter("connectionId")?;
    let connections = call.configuration.connections.all();
    let matching = connections
        .iter()
        .filter(|connection| connection.name() == name);
    reconnect_connections(&call, matching.map(AsRef::as_ref))
}

fn reconnect_connections<'a>(
    call: &OpenApiCall,
    connections: impl Iterator<Item = &'a Connection>,
) -> Reply {
    let redirect_address = Some(call.parameter("redirectAddress"))
        .filter(|redirect_address| !redirect_address.is_empty());
    if let Some(redirect_address) = redirect_address {
        let port = redirect_address
            .rsplit_once(':')
            .map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(_))) {
            return Err(Error::invalid("redirectAddress must be HOST:PORT"));
        }
        // A redirected client sends its credentials to the new address.
        call.caller.require(Role::Admin)?;
    }

    connections.for_each(|connection| send_connect_reset(connection, redirect_address));
    Ok(match call.version {
        ApiVersion::V3 => call.version.respond(()),
        _ => "success".into_response(),
    })
}

/// Returns the number of connections of each node.
async fn list_node_loads(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Viewer)?;

    let loads = call.configuration.cluster_loads().await;
    let counts = || loads.iter().map(|node_load| node_load.connections);
    let average = counts().sum::<usize>() / loads.len();
    let threshold = average as f64 * 1.1;
    let is_v3 = call.version == ApiVersion::V3;

    let describe = |load: &NodeLoad| {
        let address = &load.address;
        let count = load.connections;
        if is_v3 {
            return json!({ "address": address, "sdkConCount": count, "conCount": count });
        }
        let count = count.to_string();
        json!({ "address": address, "metric": { "sdkConCount": count, "conCount": count } })
    };

    let member_count = call.configuration.node_count();
    Ok(loader_format(&call).respond(json!({
        "detail": Vec::from_iter(loads.iter().map(describe)),
        "memberCount": member_count,
        "metricsCount": loads.len(),
        "completed": loads.len() == member_count,
        "max": counts().max(),
        "min": counts().min(),
        "avg": average,
        "threshold": if is_v3 { json!(threshold.to_string()) } else { json!(threshold) },
        "total": counts().sum::<usize>(),
    })))
}

async fn rebalance_cluster(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;

    // Java accepts the suffix of a float literal.
    let factor = match call.parameter("loaderFactor").trim_end_matches(['f', 'F']) {
        "" => Some(0.1),
        factor => factor
            .parse()
            .ok()
            .filter(|value| (0.0..=1.0).contains(value)),
    };
    let factor = factor.ok_or_else(|| Error::invalid("loaderFactor must be from 0 to 1"))?;

    let is_done = call.configuration.rebalance(factor).await;
    Ok(match (call.version, is_done) {
        (ApiVersion::V3, true) => call.version.respond(()),
        (ApiVersion::V3, false) => {
            let message = "a node did not respond; try again";
            envelope_response(SERVER_ERROR.0, Some(SERVER_ERROR.1), message)
        }
        (_, true) => "Ok".into_response(),
        (_, false) => "Fail".into_response(),
    })
}

/// Returns the address of the clients to query, and the optional configuration in their notation.
fn queried_clients(call: &OpenApiCall) -> Result<(&str, Option<String>), Error> {
    // A client reports the content that it holds, and a viewer may read all of it.
    call.caller.require(Role::Viewer)?;
    let ip = call.required_parameter("ip")?;
    if call.parameter("dataId").is_empty() {
        return Ok((ip, None));
    }
    let key = call.key()?;
    if call.configuration.secrets().covers(&key.namespace) {
        let message = "the content that clients hold is not shown in a namespace with secrets";
        return Err(Failure::new(Code::Forbidden, message).into());
    }
    let namespace = call.version.display_namespace(&key.namespace);
    let name = format!("{}+{}+{namespace}", key.data_id, key.group);
    Ok((ip, Some(name.trim_end_matches('+').to_owned())))
}

async fn get_local_client_metrics(call: OpenApiCall) -> Reply {
    let (ip, key) = queried_clients(&call)?;
    let metrics = call.configuration.local_client_metrics(ip, key.as_deref());
    Ok(call.version.respond(metrics.await))
}

async fn get_cluster_client_metrics(call: OpenApiCall) -> Reply {
    let (ip, key) = queried_clients(&call)?;
    let metrics = call.configuration.client_metrics(ip, key.as_deref());
    Ok(call.version.respond(metrics.await))
}
