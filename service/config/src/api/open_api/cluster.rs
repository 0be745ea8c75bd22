//! Probes, the list of nodes and the address server.
//!
//! Sources:
//! alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/{HealthController,ServerStateController}.java,
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/controller/NacosClusterController.java

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use diwan_core_auth::Role;
use serde::Serialize;

use super::call::{ApiVersion, Error, OpenApiCall, Reply, SERVER_ERROR, envelope_response};
use crate::api::SharedConfiguration;

pub(super) fn public_cluster_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v1/console/health/liveness", get(liveness_probe))
        .route("/nacos/v1/console/health/readiness", get(readiness_probe))
        .route("/nacos/v1/console/server/state", get(server_state))
        .route("/nacos/v1/cs/health", get(health_probe))
        .route("/nacos/v2/console/health/liveness", get(liveness_probe))
        .route("/nacos/v2/console/health/readiness", get(readiness_probe))
        .route("/nacos/v3/admin/core/state", get(server_state))
        .route("/nacos/v3/admin/core/state/liveness", get(liveness_probe))
        .route("/nacos/v3/admin/core/state/readiness", get(readiness_probe))
        // The maintainer client 3.2 uses this path.
        .route("/nacos/v3/admin/core/ops/readiness", get(readiness_probe))
        .route("/nacos/serverlist", get(server_list))
        .route("/nacos/actuator/health", get(actuator_health))
}

pub(super) fn console_probe_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/v3/console/health/liveness", get(liveness_probe))
        .route("/v3/console/health/readiness", get(readiness_probe))
}

pub(super) fn cluster_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v1/core/cluster/self", get(get_local_node))
        .route("/nacos/v1/core/cluster/nodes", get(list_nodes))
        .route(
            "/nacos/v1/core/cluster/simple/nodes",
            get(list_up_addresses),
        )
        .route("/nacos/v1/core/cluster/health", get(get_local_node_state))
        .route("/nacos/v2/core/cluster/node/self", get(get_local_node))
        .route(
            "/nacos/v2/core/cluster/node/self/health",
            get(get_local_node_state),
        )
        .route("/nacos/v2/core/cluster/node/list", get(list_nodes))
        .route(
            "/nacos/v3/admin/core/cluster/node/self",
            get(get_local_node),
        )
        .route("/nacos/v3/admin/core/cluster/node/list", get(list_nodes))
}

async fn liveness_probe(uri: Uri) -> Response {
    match ApiVersion::from_path(uri.path()) {
        ApiVersion::V1 => "OK".into_response(),
        version => version.respond("ok"),
    }
}

const NOT_READY_MESSAGE: &str =
    "config not in readiness: this node has no leader or is shutting down";

async fn readiness_probe(State(configuration): State<SharedConfiguration>, uri: Uri) -> Response {
    match ApiVersion::from_path(uri.path()) {
        _ if configuration.is_ready().await => liveness_probe(uri).await,
        ApiVersion::V1 => (StatusCode::INTERNAL_SERVER_ERROR, NOT_READY_MESSAGE).into_response(),
        _ => envelope_response(SERVER_ERROR.0, Some(NOT_READY_MESSAGE), ()),
    }
}

async fn health_probe(State(configuration): State<SharedConfiguration>) -> String {
    if configuration.is_ready().await {
        "UP".to_owned()
    } else {
        format!("DOWN:{NOT_READY_MESSAGE}")
    }
}

/// Responds like the health endpoint of Spring Boot, which Nacos exposes without details.
async fn actuator_health(
    State(configuration): State<SharedConfiguration>,
    headers: HeaderMap,
) -> Response {
    const JSON: &str = "application/json";
    let accepted = headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok());
    let content_type = if accepted.is_some_and(|types| types.starts_with(JSON)) {
        JSON
    } else {
        "application/vnd.spring-boot.actuator.v3+json"
    };

    let (status, body) = if configuration.is_ready().await {
        (StatusCode::OK, r#"{"status":"UP"}"#)
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, r#"{"status":"DOWN"}"#)
    };
    (status, [(header::CONTENT_TYPE, content_type)], body).into_response()
}

/// Returns the Nacos release whose API this version of the routes follows. Tools use it to select
/// their requests.
fn nacos_release(version: ApiVersion) -> &'static str {
    match version {
        ApiVersion::V3 => "3.1.0",
        _ => "2.4.3",
    }
}

async fn server_state(State(configuration): State<SharedConfiguration>, uri: Uri) -> Response {
    let version = ApiVersion::from_path(uri.path());
    let is_cluster = configuration.node_count() > 1;
    let mode = if is_cluster { "cluster" } else { "standalone" };
    let auth_enabled = configuration.login.is_some().to_string();

    version.respond(BTreeMap::from([
        ("version", Some(nacos_release(version))),
        ("diwan_version", Some(env!("CARGO_PKG_VERSION"))),
        ("startup_mode", Some(mode)),
        ("standalone_mode", Some(mode)),
        ("function_mode", None),
        ("auth_enabled", Some(&auth_enabled)),
        ("auth_system_type", Some("nacos")),
        ("console_ui_enabled", Some("false")),
    ]))
}

/// The address server, which clients query if they are configured with `endpoint`.
async fn server_list(
    State(configuration): State<SharedConfiguration>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> String {
    let addresses = configuration.client_addresses(peer, &headers, |endpoints| &endpoints.nacos);
    addresses
        .await
        .iter()
        .map(|address| format!("{address}\n"))
        .collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterMember {
    ip: String,
    port: u16,
    state: &'static str,
    address: String,
    extend_info: BTreeMap<&'static str, &'static str>,
    #[serde(skip)]
    is_own: bool,
}

async fn list_members(call: &OpenApiCall) -> Result<Vec<ClusterMember>, Error> {
    call.caller.require(Role::Viewer)?;
    let members = call.configuration.members().await;

    let members = members.iter().map(|member| {
        let address = &member.endpoints.nacos;
        let (ip, port) = address.rsplit_once(':').unwrap_or((address, ""));
        ClusterMember {
            ip: ip.to_owned(),
            port: port.parse().unwrap_or_default(),
            state: if member.is_up { "UP" } else { "DOWN" },
            address: address.clone(),
            extend_info: BTreeMap::from([("version", nacos_release(call.version))]),
            is_own: member.is_own,
        }
    });
    Ok(members.collect())
}

async fn get_local_node(call: OpenApiCall) -> Reply {
    let local_member = list_members(&call)
        .await?
        .into_iter()
        .find(|member| member.is_own);
    Ok(call.version.respond_enveloped(None, local_member))
}

async fn get_local_node_state(call: OpenApiCall) -> Reply {
    let local_member = list_members(&call)
        .await?
        .into_iter()
        .find(|member| member.is_own);
    Ok(call
        .version
        .respond_enveloped(None, local_member.map(|member| member.state)))
}

async fn list_nodes(call: OpenApiCall) -> Reply {
    let mut members = list_members(&call).await?;
    let state = call.parameter("state").to_ascii_uppercase();
    if !["", "STARTING", "UP", "SUSPICIOUS", "DOWN", "ISOLATION"].contains(&&*state) {
        let error = Error::invalid(format!("Illegal state: {state:.40}"));
        return Err(error.with_kind((23000, "illegal state")));
    }
    let prefix = call.parameters.first_non_empty(["keyword", "address"]);
    members.retain(|member| {
        member.address.starts_with(prefix) && (state.is_empty() || member.state == state)
    });
    Ok(call.version.respond_enveloped(None, members))
}

async fn list_up_addresses(call: OpenApiCall) -> Reply {
    let members = list_members(&call).await?.into_iter();
    let up_addresses = members
        .filter(|member| member.state == "UP")
        .map(|member| member.address);
    Ok(call
        .version
        .respond_enveloped(None, Vec::from_iter(up_addresses)))
}
