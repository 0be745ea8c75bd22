//! The admin API: shared state, the node's own routes, and forwarding to the routes of roles.

mod access;
mod access_keys;
pub(crate) mod changes;
mod external_logs;
pub(crate) mod health;
mod log_level;
mod membership;
mod method_caller;
pub(crate) mod nodes;
mod overview;
mod password;
pub(crate) mod raft;
mod reader;
pub(crate) mod rollout;
mod rule_engine;
mod search;
mod status;
mod store;
mod takeover_report;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Json, Router, middleware};
use diwan_core_auth::{Authenticator, LOCAL_ONLY, Principal, reject_foreign_pages};
use diwan_core_http::server::{serve_with_pool, with_body_rules};
use diwan_service_role::read_barrier::{RouteLogs, wait_until_current};
use diwan_service_role::{
    Availability, Cluster, ClusterView, LocalRegistry, LocalRouting, RoleDescriptor, Running,
};
use diwan_storage_external_runtime::{LogStatus, Logs};
use diwan_storage_runtime::{NodeHandle, NodeMetrics};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::cluster::ClusterStatus;
use diwan_wire_admin::node::BackupQuery;
use diwan_wire_admin::routes::{help_text, node as routes, users};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, BindAxum as _, Reply};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::audit::{Audit, AuditCopier, audit_admin_requests};
use crate::backup::BackupSources;
use crate::backup::pause::{Pause, ResumeError};
use crate::backup::scheduled::ScheduledBackups;
use crate::cluster::monitor::Monitor;
use crate::console::{self, Console, PageCounts};
use crate::meta::Registers;
use crate::transport::{self, Transport};
use crate::{certificate, clock, cluster, console_assets, dev, limits};
use access::authorize_request;

/// State shared by the handlers of the admin API.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) node: NodeHandle,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) monitor: Monitor,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) registry: Arc<LocalRegistry>,
    pub(crate) routing: Arc<LocalRouting>,
    pub(crate) rollouts: Arc<rollout::Rollouts>,
    /// Name of the Raft group that replicates the `/meta` key-value store.
    pub(crate) meta_group: String,
    pub(crate) registers: Registers,
    /// The logs in etcd or PostgreSQL, if the node uses them.
    pub(crate) logs: Option<Logs>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) roles: Arc<[RoleState]>,
    pub(crate) backups: BackupSources,
    pub(crate) scheduled_backups: Option<Arc<ScheduledBackups>>,
    pub(crate) pause: Arc<Pause>,
    pub(crate) certificate: certificate::ActiveCertificateExpiry,
    pub(crate) transport: Transport,
    pub(crate) ports: Arc<crate::role_ports::RolePorts>,
    pub(crate) audit: Audit,
    pub(crate) audit_copier: AuditCopier,
    pub(crate) pages: Arc<PageCounts>,
    pub(crate) process: Arc<nodes::ProcessInfo>,
    pub(crate) users: Authenticator,
    /// Present on a development node.
    pub(crate) dev: Option<Arc<dev::DevState>>,
}

/// A role's state for the admin API.
pub(crate) struct RoleState {
    role: &'static RoleDescriptor,
    /// Logs that the role's routes read, or `None` if the role is disabled.
    pub(crate) required_logs: Option<Vec<&'static str>>,
    /// The running role. Set once the role has started.
    pub(crate) running: OnceLock<Box<dyn Running>>,
}

impl RoleState {
    /// Returns the running role. On a new node, a role starts shortly after its log has a leader.
    async fn wait_until_started(&self) -> Option<&dyn Running> {
        const TIMEOUT: Duration = Duration::from_secs(2);
        const POLL_INTERVAL: Duration = Duration::from_millis(20);

        let deadline = Instant::now() + TIMEOUT;
        let is_enabled = self.required_logs.is_some();
        while is_enabled && self.running.get().is_none() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.running.get().map(|running| &**running)
    }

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
    let probes = Router::new()
        .bind_axum(routes::CHECK_LIVENESS, health::check_liveness)
        .bind_axum(routes::CHECK_READINESS, health::serve_readiness)
        .bind_axum(routes::EXPORT_METRICS, health::export_metrics)
        .with_state(admin.clone());

    let mut router = ApiRouter::new(admin.clone())
        .bind(routes::OPENAPI_DOCUMENT, openapi_document)
        .bind(routes::SHOW_STATUS, status::show_status)
        .bind(routes::LIST_GROUPS, raft::list_groups)
        .bind(routes::SHOW_GROUP, raft::show_group)
        .bind(routes::LIST_PEERS, raft::list_peers)
        .bind(routes::RUN_OPERATION, raft::run_operation)
        .bind(routes::CLUSTER_STATUS, cluster_status)
        .bind(routes::SHOW_CLOCK, clock::show_clock)
        .bind(routes::CONFIRM_CLOCK_JUMP, clock::confirm_clock_jump)
        .bind(routes::ADVANCE_CLOCK, dev::advance_clock)
        .bind(routes::REPAIR_CLOCK, clock::repair_clock)
        .bind(routes::STREAM_BACKUP, stream_backup)
        .bind(routes::RESUME_COPY, resume_copy)
        .bind(routes::LIST_CHANGES, changes::list_changes)
        .bind(routes::LIST_NODES, nodes::list_nodes)
        .bind(routes::LIST_SETTINGS, nodes::list_settings)
        .bind(routes::SHOW_LOG_LEVEL, log_level::show_log_level)
        .bind(routes::SET_LOG_LEVEL, log_level::set_log_level)
        .bind(routes::CHANGE_PASSWORD, password::change_password)
        .bind(routes::LIST_PORTS, transport::list_ports)
        .bind(
            routes::LIST_EXTERNAL_LOGS,
            external_logs::list_external_logs,
        )
        .bind(routes::REQUEST_SNAPSHOT, external_logs::request_snapshot)
        .bind(routes::READ_KEY, store::read_key)
        .bind(routes::WRITE_KEY, store::write_key)
        .into_router()
        .merge(rollout::rollout_routes(admin.clone()))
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
    let index_page = async move |headers: HeaderMap| {
        console_assets::index_page(&headers).unwrap_or_else(|| help_text().into_response())
    };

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
        .merge(console_assets::asset_routes())
        .merge(router)
        .bind_axum(routes::INDEX, index_page)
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
        let Self {
            node,
            monitor,
            meta_group,
            ..
        } = self;
        let mut role_problems = Vec::new();
        for state in self.roles.iter() {
            if let Some(running) = state.running.get() {
                role_problems.extend(running.problems().await);
            }
        }
        if self.pause.is_paused_copy().await {
            let problem = "this restored copy is paused, so it runs no jobs, sagas, transactions, \
                           alerts, scrapes or scheduled backups; `diwan resume` starts them";
            role_problems.push(problem.to_owned());
        }

        let mut status = match (&self.logs, self.external_logs().await) {
            (Some(logs), Some(statuses)) => cluster::external_store_status(
                node,
                monitor,
                &logs.engine,
                &statuses,
                role_problems,
            ),
            _ => cluster::collect_cluster_status(node, monitor, meta_group, role_problems).await,
        };

        if let Some(backups) = &self.scheduled_backups {
            backups.describe_in(&mut status);
        }
        status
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
