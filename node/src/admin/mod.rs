//! The admin API: shared state, the node's own routes, and forwarding to the routes of roles.

mod access;
mod access_keys;
mod changes;
mod external_logs;
pub(crate) mod health;
mod method_caller;
pub(crate) mod nodes;
mod overview;
mod password;
pub(crate) mod raft;
mod reader;
mod rule_engine;
mod search;
mod status;
mod store;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Extension, Json, Router, middleware};
use diwan_core_auth::{Authenticator, LOCAL_ONLY, Principal, reject_foreign_pages};
use diwan_core_http::server::{serve_with_pool, with_body_rules};
use diwan_service_role::read_barrier::{RouteLogs, wait_until_current};
use diwan_service_role::{Availability, Cluster, ClusterView, RoleDescriptor, Running};
use diwan_storage_external_runtime::{LogStatus, Logs};
use diwan_storage_runtime::{NodeHandle, NodeMetrics};
use diwan_wire_admin::cluster::{ClusterStatus, MembershipQuery};
use diwan_wire_admin::node::BackupQuery;
use diwan_wire_admin::server::{ApiRequest, Handlers, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::audit::{Audit, audit_admin_requests};
use crate::backup::BackupSources;
use crate::cluster::monitor::Monitor;
use crate::console::{self, Console, PageCounts};
use crate::meta::Registers;
use crate::transport::{self, Transport};
use crate::{certificate, clock, cluster, console_assets, limits};
use access::authorize_request;
use diwan_service_role::ChangeFailed;

/// State shared by the handlers of the admin API.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) node: NodeHandle,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) monitor: Monitor,
    pub(crate) view: Arc<ClusterView>,
    /// Name of the Raft group that replicates the `/meta` key-value store.
    pub(crate) meta_group: String,
    pub(crate) registers: Registers,
    /// The logs in etcd or PostgreSQL, if the node uses them.
    pub(crate) logs: Option<Logs>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) roles: Arc<[RoleState]>,
    pub(crate) backups: BackupSources,
    pub(crate) certificate: certificate::ActiveCertificateExpiry,
    pub(crate) transport: Transport,
    pub(crate) ports: Arc<crate::role_ports::RolePorts>,
    pub(crate) audit: Audit,
    pub(crate) pages: Arc<PageCounts>,
    pub(crate) process: Arc<nodes::ProcessInfo>,
    pub(crate) users: Authenticator,
}

/// A role's state for the admin API.
pub(crate) struct RoleState {
    role: &'static RoleDescriptor,
    /// Logs that the role's routes read, or `None` if the role is disabled.
    required_logs: Option<Vec<&'static str>>,
    /// The running role. Set once the role has started.
    pub(crate) running: OnceLock<Box<dyn Running>>,
}

impl RoleState {
    pub(crate) fn new(
        role: &'static RoleDescriptor,
        required_logs: Option<Vec<&'static str>>,
    ) -> Self {
        Self {
            role,
            required_logs,
            running: OnceLock::new(),
        }
    }
}

const ROUTE_SUMMARY: &str = "GET  /livez                       liveness: 200 unless the node has failed
GET  /readyz                      readiness: 200 if every group has a leader and this node has caught up
GET  /status                      health of this node and its roles
GET  /overview                    current problems of all roles
GET  /search                      ?q=TEXT: find objects by name or ID
GET  /nodes                       version, memory and disk of each node; /settings: the settings of this node
GET  /metrics                     metrics in Prometheus text format
GET  /openapi.json                OpenAPI document of this API
GET  /raft                        list the Raft groups of this node
GET  /raft/GROUP                  status of a group on this node
GET  /raft/GROUP/peers            list the members; ?alive=true: only reachable members
POST /raft/GROUP/add-peer         ?peer=IP:PORT
POST /raft/GROUP/remove-peer      ?peer=IP:PORT
POST /raft/GROUP/change-peers     ?peers=IP:PORT,..
POST /raft/GROUP/reset-peers      ?peers=IP:PORT,..&accept_loss=yes
POST /raft/GROUP/transfer-leader  [?peer=IP:PORT]
POST /raft/GROUP/snapshot
POST /raft/GROUP/add-learners     ?peers=IP:PORT,..  (also remove-learners, reset-learners)
POST /raft/GROUP/promote          ?peer=IP:PORT: promote a learner to voter
GET  /cluster                     cluster status: leaders, reachable nodes and fault tolerance
POST /cluster/add                 ?peer=IP:PORT: add a node to all groups; /cluster/remove; /cluster/replace ?peer=OLD&with=NEW
POST /cluster/recover             ?accept_loss=yes: continue with the nodes that share this node's data
GET  /clock                       the time that this node uses, and the clock offsets of all nodes
POST /clock/confirm               accept a jump of this node's clock; /clock/repair: discard future times in the logs
GET  /backup                      stream a backup of this node; ?traces=true includes traces, ?self_contained=true tiered segments
GET  /audit                       audit log of this node; ?limit=&contains=
GET  /security/v1/ports           each open port with its authentication, encryption and allow list
GET  /watch                       ?path=/cluster&path=..: stream the responses of these routes as events when they change
GET  /log                         list the logs in the external log store
POST /log/NAME/snapshot           request a snapshot of a log; send it to the log's owner
GET  /meta/KEY, PUT /meta/KEY     read or write the cluster's small key-value store
";

/// Serves the loopback port until the process ends.
pub(crate) async fn serve_loopback_port(listener: TcpListener, admin: Admin) {
    let router = router(admin)
        .layer(Extension(Principal::unrestricted()))
        .layer(middleware::from_fn_with_state(
            LOCAL_ONLY,
            reject_foreign_pages,
        ));
    let router = with_body_rules(router, limits::admin_body_rules);
    serve_with_pool(&limits::ADMIN_CONNECTIONS, listener, router).await;
}

/// Returns the admin API and the console. Each request needs its caller's [`Principal`].
pub(crate) fn router(admin: Admin) -> Router {
    let roles = admin.roles.iter().map(|role| role.role.routes);
    let routes: String = std::iter::once(ROUTE_SUMMARY).chain(roles).collect();

    let on = Handlers(admin.clone());
    let mut router = Router::new()
        .route("/livez", get(health::check_liveness))
        .route("/readyz", get(health::check_readiness))
        .route("/metrics", get(health::export_metrics))
        .with_state(admin.clone())
        .route("/openapi.json", on.get(openapi_document))
        .route("/status", on.get(status::show_status))
        .route("/raft", on.get(raft::list_groups))
        .route("/raft/{group}", on.get(raft::show_group))
        .route("/raft/{group}/peers", on.get(raft::list_peers))
        .route("/raft/{group}/{operation}", on.post(raft::run_operation))
        .route("/cluster", on.get(cluster_status))
        .route("/cluster/{change}", on.post(change_membership))
        .route("/clock", on.get(clock::show_clock))
        .route("/clock/confirm", on.post(clock::confirm_clock_jump))
        .route("/clock/repair", on.post(clock::repair_clock))
        .route("/backup", on.get(stream_backup))
        .route("/audit", on.get(changes::list_changes))
        .route("/nodes", on.get(nodes::list_nodes))
        .route("/settings", on.get(nodes::list_settings))
        .route("/password", on.post(password::change_password))
        .route("/security/v1/ports", on.get(transport::list_ports))
        .route("/log", on.get(external_logs::list_external_logs))
        .route(
            "/log/{name}/snapshot",
            on.post(external_logs::request_snapshot),
        )
        .route(
            "/meta/{key}",
            on.get(store::read_key).merge(on.put(store::write_key)),
        );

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
    let list = async move |headers: HeaderMap| {
        console_assets::index_page(&headers).unwrap_or_else(|| routes.into_response())
    };

    let pages = admin.pages.clone();
    let authorized = middleware::from_fn(authorize_request);
    let on = Handlers((admin, router.clone().layer(authorized.clone())));
    let router = router
        .route("/access-keys", on.get(access_keys::list_access_keys))
        .route("/overview", on.get(overview::show_overview))
        .route("/search", on.get(search::search_objects));

    Console::new(router.clone().layer(authorized.clone()), pages.clone())
        .routes()
        .merge(console_assets::asset_routes())
        .merge(router)
        .route("/", get(list))
        .fallback(reject_unknown_route)
        // `limits::admin_body_rules` has already applied the limit of the route.
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(pages, console::notify_pages))
        .layer(authorized)
        .layer(audit)
}

impl Admin {
    async fn metrics(&self) -> Result<NodeMetrics, ApiError> {
        self.node.metrics().await.ok_or_else(node_stopped_error)
    }

    async fn cluster_status(&self) -> ClusterStatus {
        match (&self.logs, self.external_logs().await) {
            (Some(logs), Some(statuses)) => {
                cluster::external_store_status(&self.node, &self.monitor, &logs.engine, &statuses)
            }
            _ => cluster::collect_cluster_status(&self.node, &self.monitor, &self.meta_group).await,
        }
    }

    /// Returns the status of each log, if the logs are in etcd or PostgreSQL.
    async fn external_logs(&self) -> Option<Vec<LogStatus>> {
        self.logs.as_ref()?.status().await
    }
}

pub(crate) fn node_stopped_error() -> ApiError {
    ApiError::unavailable("the node has stopped")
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

    let disabled_error = || {
        ApiError::unavailable(format!(
            "the {} is disabled or still starting",
            role.role.title
        ))
    };
    let Ok(response) = role
        .running
        .get()
        .ok_or_else(disabled_error)?
        .routes()
        .oneshot(request)
        .await;
    Ok(response)
}

async fn openapi_document(_: Admin, _: ApiRequest) -> Result<impl IntoResponse, ApiError> {
    let document = include_str!("../../../docs/openapi.json");
    Ok(([(header::CONTENT_TYPE, "application/json")], document))
}

async fn stream_backup(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    Ok(admin.backups.stream(&call.query::<BackupQuery>()?).await)
}

async fn cluster_status(admin: Admin, _: ApiRequest) -> Reply<ClusterStatus> {
    Ok(Json(admin.cluster_status().await))
}

async fn change_membership(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    let conflict = |reason| ApiError::new(ErrorCode::Conflict, reason);
    if let Some(logs) = &admin.logs {
        return Err(conflict(format!(
            "the logs are in {}, so membership changes do not apply: add a node by starting \
             it, and remove it by stopping it",
            logs.engine
        )));
    }

    let change = call.path_parameter("change");
    let query = call.query::<MembershipQuery>()?;
    tracing::info!(
        change,
        ?query,
        "cluster membership change requested through the admin API"
    );

    let result = if change == "recover" {
        if query.accept_loss.as_deref() != Some("yes") {
            let reason = "recovery discards data that only the other nodes have; add ?accept_loss=yes to confirm";
            return Err(ApiError::invalid(reason));
        }
        let result = cluster::recover_cluster(&admin.node, &admin.monitor).await;
        result.map_err(|error| conflict(error.to_string()))?
    } else {
        let change = cluster::MembershipChange::parse(change, &query).map_err(ApiError::invalid)?;
        let result =
            cluster::apply_membership_change(&admin.node, &admin.monitor, &change, &query).await;
        result.map_err(|reason| conflict(reason.to_owned()))?
    };

    let audit_outcome = (!result.done).then_some(Extension(ChangeFailed));
    Ok((audit_outcome, Json(result)).into_response())
}
