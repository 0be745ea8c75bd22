//! The admin API: the node's own routes, and forwarding to the routes of roles.

mod access_keys;
mod authorization;
pub(crate) mod changes;
mod clock;
pub(crate) mod dev;
mod external_logs;
pub(crate) mod health;
mod log_level;
mod membership;
mod method_caller;
pub(crate) mod nodes;
mod overview;
mod password;
mod ports;
pub(crate) mod probe;
mod raft;
mod reader;
pub(crate) mod role_state;
pub(crate) mod rollout;
mod rule_engine;
mod search;
pub(crate) mod state;
mod status;
mod store;
mod takeover_report;
mod watch;

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Json, Router, middleware};
use diwan_core_auth::{LOCAL_ONLY, Principal, reject_foreign_pages};
use diwan_core_http::server::{serve_with_pool, with_body_rules};
use diwan_service_role::read_barrier::{RouteLogs, wait_until_current};
use diwan_service_role::{Availability, ClusterView};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::cluster::ClusterStatus;
use diwan_wire_admin::node::BackupQuery;
use diwan_wire_admin::routes::{node as routes, users};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, BindAxum as _, Reply};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::access::audit::audit_admin_requests;
use crate::backup::pause::ResumeError;
use crate::ports::limits;
use authorization::authorize_request;
use role_state::RoleState;
use state::Admin;
use watch::Console;

/// Serves `routes` without a login until the process ends.
pub(crate) async fn serve_loopback_port(listener: TcpListener, routes: Router) {
    let router =
        routes
            .layer(Extension(Principal::unrestricted()))
            .layer(middleware::from_fn_with_state(
                LOCAL_ONLY,
                reject_foreign_pages,
            ));
    let router = with_body_rules(router, limits::admin_body_rules);
    serve_with_pool(&limits::ADMIN_CONNECTIONS, listener, router).await;
}

/// Returns the admin API with the console's files. Each request needs its caller's [`Principal`].
pub(crate) fn router(admin: Admin, console_files: Router) -> Router {
    let probes = Router::new()
        .bind_axum(routes::CHECK_LIVENESS, health::check_liveness)
        .bind_axum(routes::CHECK_READINESS, health::serve_readiness)
        .bind_axum(routes::EXPORT_METRICS, health::export_metrics)
        .with_state(admin.clone());

    let clock_routes = ApiRouter::new(admin.node.clone())
        .bind(routes::SHOW_CLOCK, clock::show_clock)
        .bind(routes::CONFIRM_CLOCK_JUMP, clock::confirm_clock_jump)
        .bind(routes::REPAIR_CLOCK, clock::repair_clock);
    let password_routes = ApiRouter::new(admin.users.clone())
        .bind(routes::CHANGE_PASSWORD, password::change_password);

    let mut router = ApiRouter::new(admin.clone())
        .bind(routes::OPENAPI_DOCUMENT, openapi_document)
        .bind(routes::SHOW_STATUS, status::show_status)
        .bind(routes::LIST_GROUPS, raft::list_groups)
        .bind(routes::SHOW_GROUP, raft::show_group)
        .bind(routes::LIST_PEERS, raft::list_peers)
        .bind(routes::RUN_OPERATION, raft::run_operation)
        .bind(routes::CLUSTER_STATUS, cluster_status)
        .bind(routes::ADVANCE_CLOCK, dev::advance_clock)
        .bind(routes::STREAM_BACKUP, stream_backup)
        .bind(routes::RESUME_COPY, resume_copy)
        .bind(routes::LIST_CHANGES, changes::list_changes)
        .bind(routes::LIST_NODES, nodes::list_nodes)
        .bind(routes::LIST_SETTINGS, nodes::list_settings)
        .bind(routes::SHOW_LOG_LEVEL, log_level::show_log_level)
        .bind(routes::SET_LOG_LEVEL, log_level::set_log_level)
        .bind(routes::LIST_PORTS, ports::list_ports)
        .bind(
            routes::LIST_EXTERNAL_LOGS,
            external_logs::list_external_logs,
        )
        .bind(routes::REQUEST_SNAPSHOT, external_logs::request_snapshot)
        .bind(routes::READ_KEY, store::read_key)
        .bind(routes::WRITE_KEY, store::write_key)
        .into_router()
        .merge(clock_routes.into_router())
        .merge(password_routes.into_router())
        .merge(rollout::rollout_routes(admin.rollouts.clone()))
        .merge(probes);

    // Forward `/ROLE/v1/..` to each role, once this node is current in the role's logs.
    for (index, role) in admin.roles.iter().enumerate() {
        let groups = RouteLogs::new(
            &*admin.cluster,
            role.required_logs.as_deref().unwrap_or_default(),
        );
        let roles = admin.roles.clone();
        let view = admin.view.clone();
        let handler = async move |request| forward_to_role(&roles[index], &view, request).await;
        let handler =
            any(handler).layer(middleware::from_fn_with_state(groups, wait_until_current));
        router = router.route(&format!("/{}/v1/{{*what}}", role.role.name), handler);
    }

    let router = router.layer((
        Extension(rule_engine::RULE_ENGINE),
        Extension(method_caller::METHOD_CALLER),
    ));
    let audit = middleware::from_fn_with_state(admin.audit.clone(), audit_admin_requests);

    // The aggregating routes and the console's streams call the other routes internally. Each gets
    // a copy of the router that checks the caller's permissions again.
    let pages = admin.pages.clone();
    let authorized = middleware::from_fn(authorize_request);
    let aggregates = ApiRouter::new((admin, router.clone().layer(authorized.clone())))
        .bind(users::LIST_ACCESS_KEYS, access_keys::list_access_keys)
        .bind(routes::CHANGE_MEMBERSHIP, membership::change_membership)
        .bind(routes::SHOW_OVERVIEW, overview::show_overview)
        .bind(routes::SEARCH_OBJECTS, search::search_objects);
    let router = router.merge(aggregates.into_router());

    Console::new(router.clone().layer(authorized.clone()), pages.clone())
        .routes()
        .merge(console_files)
        .merge(router)
        .fallback(reject_unknown_route)
        // `limits::admin_body_rules` has already applied the limit of the route.
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(pages, watch::notify_pages))
        .layer(authorized)
        .layer(audit)
}

fn unknown_group_error(name: &str) -> ApiError {
    ApiError::not_found(format!("Raft group {name} does not exist on this node"))
}

async fn reject_unknown_route(request: Request) -> ApiError {
    let path = request.uri().path();
    ApiError::not_found(format!(
        "unknown route {path}; /openapi.json lists the routes"
    ))
}

/// Passes a request to the routes of a role.
async fn forward_to_role(
    role: &RoleState,
    view: &ClusterView,
    request: Request,
) -> Result<Response, ApiError> {
    if view.availability(role.role.logs) == Availability::Fenced {
        let message = "this node is no longer a member of the cluster; run `diwan cluster status`";
        return Err(ApiError::unavailable(message));
    }

    let disabled_error = || ApiError::role_not_running(role.role.title);
    let running = role.wait_until_started().await.ok_or_else(disabled_error)?;
    let Ok(response) = running.routes().oneshot(request).await;
    Ok(response)
}

async fn openapi_document(_: Admin, _: ApiRequest) -> Result<impl IntoResponse, ApiError> {
    let document = include_str!("../../../docs/openapi.json");
    Ok(([(header::CONTENT_TYPE, "application/json")], document))
}

async fn stream_backup(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.query::<BackupQuery>()?;
    let is_fenced = admin.monitor.own_report().describe_fence().is_some();
    Ok(admin.backups.stream(&query, is_fenced).await)
}

async fn resume_copy(admin: Admin, _: ApiRequest) -> Reply<diwan_wire_admin::Empty> {
    match admin.pause.resume().await {
        Ok(()) => Ok(Json(diwan_wire_admin::Empty {})),
        Err(error @ ResumeError::NeverPaused) => Err(ApiError::invalid(error)),
        Err(error) => Err(ApiError::unavailable(error)),
    }
}

async fn cluster_status(admin: Admin, _: ApiRequest) -> Reply<ClusterStatus> {
    Ok(Json(admin.cluster_status().await))
}
