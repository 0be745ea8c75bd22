//! Seata's HTTP API: leader discovery for clients that use the `raft` registry, and the console's
//! queries and operations.
//!
//! Sources:
//! apache/incubator-seata:server/src/main/java/org/apache/seata/server/{controller/ClusterController,console/controller/
//! {GlobalSessionController,GlobalLockController}}.java,
//! discovery/seata-discovery-raft/.../RaftRegistryServiceImpl.java.

use std::collections::HashMap;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::{Form, Json, Router};
use diwan_core_auth::{AuthError, Login, Role};
use diwan_core_cold::ColdSort as _;
use diwan_wire_seata::GlobalStatus;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Handle;
use super::admin::parse_transaction_id;
use super::peers::Ports;
use crate::state::{Branch, Decision, Global, Operate, has_failed, is_stopped};

/// Default and maximum time for which a watch request waits for a leader change.
const WATCH_TIMEOUT: Duration = Duration::from_secs(28);

#[derive(Clone)]
struct Console {
    handle: Handle,
    login: Login,
}

impl Handle {
    /// Returns the routes of Seata's HTTP port.
    pub fn console_router(self, login: Login) -> Router {
        let decisions = Router::new()
            .route(
                "/api/v1/console/globalSession/sendCommitOrRollback",
                put(retry_transaction),
            )
            .route(
                "/api/v1/console/globalSession/changeGlobalStatus",
                put(retry_failed_transaction),
            )
            .route(
                "/api/v1/console/globalSession/startGlobalSession",
                put(start_transaction),
            )
            .route(
                "/api/v1/console/globalSession/stopGlobalSession",
                put(stop_transaction),
            )
            .route(
                "/api/v1/console/globalSession/deleteGlobalSession",
                delete(delete_transaction),
            )
            .route(
                "/api/v1/console/globalSession/forceDeleteGlobalSession",
                delete(force_delete_transaction),
            )
            .route(
                "/api/v1/console/branchSession/deleteBranchSession",
                delete(delete_branch),
            )
            .route(
                "/api/v1/console/branchSession/forceDeleteBranchSession",
                delete(force_delete_branch),
            )
            .route(
                "/api/v1/console/branchSession/stopBranchSession",
                put(stop_branch),
            )
            .route(
                "/api/v1/console/branchSession/startBranchSession",
                put(start_branch),
            )
            .route(
                "/api/v1/console/globalLock/delete",
                delete(release_row_lock),
            );

        let queries = Router::new()
            .route("/metadata/v1/cluster", get(get_cluster))
            .route("/metadata/v1/watch", post(watch_leader))
            .route("/api/v1/console/globalSession/query", get(query_sessions))
            .route("/api/v1/console/globalLock/query", get(query_locks))
            .route("/api/v1/console/globalLock/check", get(check_branch_exists));

        Router::new()
            .route("/api/v1/auth/login", post(log_in))
            .route("/health", get(async || "ok\n"))
            .merge(login.require_role(Role::Viewer, rejection_response, queries))
            .merge(login.require_role(Role::Operator, rejection_response, decisions))
            .with_state(Console {
                handle: self,
                login,
            })
    }
}

fn rejection_response(status: StatusCode, reason: &str) -> Response {
    error_response(status, status.as_str(), reason)
}

fn error_response(code: StatusCode, text: &str, reason: impl ToString) -> Response {
    let body = json!({ "code": text, "message": reason.to_string(), "success": false });
    (code, Json(body)).into_response()
}

fn success_response(data: impl Into<Value>) -> Response {
    let data = data.into();
    Json(json!({ "code": "200", "message": "success", "success": true, "data": data }))
        .into_response()
}

#[derive(Deserialize)]
struct Credentials {
    username: String,
    password: String,
}

async fn log_in(State(console): State<Console>, Json(user): Json<Credentials>) -> Response {
    match console.login.log_in(&user.username, &user.password).await {
        Ok(token) => success_response(format!("Bearer {token}")),
        Err(error @ AuthError::Unavailable) => {
            rejection_response(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
        }
        Err(_) => rejection_response(StatusCode::UNAUTHORIZED, "login failed"),
    }
}

fn endpoint_json(address: &str) -> Value {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    json!({ "host": host.trim_matches(['[', ']']), "port": port.parse::<u16>().unwrap_or(0) })
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ClusterQuery {
    group: String,
}

async fn get_cluster(
    State(console): State<Console>,
    Query(query): Query<ClusterQuery>,
) -> Response {
    let group = if query.group.is_empty() {
        "default"
    } else {
        &query.group
    };

    let (nodes, leadership) = console.handle.cluster_nodes().await;
    let node = |member: &(String, Ports)| {
        let (name, ports) = member;
        let is_leader = leadership.leader.as_deref() == Some(name.as_str());
        json!({
            "control": endpoint_json(&ports.control),
            "transaction": endpoint_json(&ports.transaction),
            "internal": endpoint_json(name),
            "group": group,
            "role": if is_leader { "LEADER" } else { "FOLLOWER" },
            "version": "2.0.0",
            "metadata": {},
        })
    };

    let nodes: Vec<Value> = nodes.iter().map(node).collect();
    Json(json!({ "nodes": nodes, "storeMode": "raft", "term": leadership.epoch })).into_response()
}

/// Responds when there is a leader in a term that differs from the client's, or when the watch
/// times out.
async fn watch_leader(
    State(console): State<Console>,
    Form(terms): Form<HashMap<String, String>>,
) -> StatusCode {
    let timeout = terms
        .get("timeout")
        .and_then(|ms| ms.parse().ok())
        .map_or(WATCH_TIMEOUT, Duration::from_millis)
        .min(WATCH_TIMEOUT);

    let client_terms: Vec<u64> = terms
        .iter()
        .filter(|(name, _)| *name != "timeout")
        .filter_map(|(_, term)| term.parse().ok())
        .collect();

    let mut leadership = console.handle.leadership();
    let changed = leadership.wait_for(|current| {
        current.leader.is_some() && client_terms.iter().any(|term| *term != current.epoch)
    });
    match tokio::time::timeout(timeout, changed).await {
        Ok(_) => StatusCode::OK,
        Err(_) => StatusCode::NOT_MODIFIED,
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SessionsQuery {
    xid: String,
    application_id: String,
    transaction_name: String,
    status: Option<u8>,
    with_branch: bool,
    page_num: usize,
    page_size: usize,
    time_start: Option<u64>,
    time_end: Option<u64>,
}

impl Default for SessionsQuery {
    fn default() -> Self {
        Self {
            xid: String::new(),
            application_id: String::new(),
            transaction_name: String::new(),
            status: None,
            with_branch: false,
            page_num: 1,
            page_size: 20,
            time_start: None,
            time_end: None,
        }
    }
}

/// Builds a paginated response in the console's format.
fn page_response(items: Vec<Value>, total: usize, page_number: usize, size: usize) -> Response {
    Json(json!({
        "code": "200", "message": "success", "success": true,
        "pageNum": page_number, "pageSize": size, "total": total, "pages": total.div_ceil(size.max(1)),
        "data": items,
    }))
    .into_response()
}

async fn query_sessions(
    State(console): State<Console>,
    Query(query): Query<SessionsQuery>,
) -> Response {
    let state = console.handle.state().lock().freeze();
    let mut ids: Vec<i64> = state
        .globals()
        .filter(|global| {
            let begun_ms = global.begun_ms;
            (query.xid.is_empty() || global.xid() == query.xid)
                && global.origin.application.contains(&query.application_id)
                && global.origin.name.contains(&query.transaction_name)
                && query
                    .status
                    .is_none_or(|status| global.status.byte() == status)
                && query.time_start.is_none_or(|start| begun_ms >= start)
                && query.time_end.is_none_or(|end| begun_ms <= end)
        })
        .map(|global| global.id)
        .collect();
    ids.cold_sort();

    let size = query.page_size.clamp(1, 1_000);
    let from = query.page_num.saturating_sub(1).saturating_mul(size);
    let items = ids
        .iter()
        .skip(from)
        .take(size)
        .filter_map(|id| state.global(*id))
        .map(|global| session_json(global, query.with_branch))
        .collect();

    page_response(items, ids.len(), query.page_num, size)
}

fn session_json(global: &Global, with_branches: bool) -> Value {
    let branch = |entry: &Branch| {
        json!({
            "xid": global.xid(),
            "transactionId": global.id.to_string(),
            "branchId": entry.id.to_string(),
            "resourceId": &*entry.resource,
            "branchType": entry.branch_type.name(),
            "status": entry.shown_status().byte(),
            "clientId": &*entry.client,
            "applicationData": entry.application_data,
        })
    };

    let branches: Vec<Value> = if with_branches {
        global.branches.iter().map(branch).collect()
    } else {
        Vec::new()
    };
    json!({
        "xid": global.xid(),
        "transactionId": global.id.to_string(),
        "status": global.status.byte(),
        "applicationId": global.origin.application,
        "transactionServiceGroup": global.origin.group,
        "transactionName": global.origin.name,
        "timeout": global.timeout_ms,
        "beginTime": global.begun_ms,
        "branchSessionVOs": branches,
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LocksQuery {
    xid: String,
    table_name: String,
    resource_id: String,
    page_num: usize,
    page_size: usize,
}

impl Default for LocksQuery {
    fn default() -> Self {
        Self {
            xid: String::new(),
            table_name: String::new(),
            resource_id: String::new(),
            page_num: 1,
            page_size: 20,
        }
    }
}

async fn query_locks(State(console): State<Console>, Query(query): Query<LocksQuery>) -> Response {
    let state = console.handle.state().lock().freeze();

    let size = query.page_size.clamp(1, 1_000);
    let from = query.page_num.saturating_sub(1).saturating_mul(size);
    let mut total = 0;
    let mut items = Vec::new();

    for lock in state.locks() {
        let (table, key) = lock.row.split_once(':').unwrap_or((&lock.row, ""));
        let xid = state
            .global(lock.transaction)
            .map(Global::xid)
            .unwrap_or_default();
        let is_match = (query.xid.is_empty() || query.xid == xid)
            && (query.table_name.is_empty() || query.table_name == table)
            && lock.resource.contains(&query.resource_id);
        if !is_match {
            continue;
        }
        if (from..from + size).contains(&total) {
            items.push(json!({
                "xid": xid,
                "transactionId": lock.transaction.to_string(),
                "branchId": lock.branch.to_string(),
                "resourceId": lock.resource,
                "tableName": table,
                "pk": key,
                "rowKey": format!("{}^^^{table}^^^{key}", lock.resource),
            }));
        }
        total += 1;
    }

    page_response(items, total, query.page_num, size)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct XidQuery {
    xid: String,
    #[serde(default)]
    branch_id: i64,
    #[serde(default)]
    resource_id: String,
    #[serde(default)]
    table_name: String,
    #[serde(default)]
    pk: String,
    /// Set by the routes that delete by force, which override the check of the other branches.
    #[serde(skip)]
    is_forced: bool,
}

impl XidQuery {
    fn forced(self) -> Self {
        Self {
            is_forced: true,
            ..self
        }
    }
}

async fn retry_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::Retry, |_| true).await
}

async fn retry_failed_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::Retry, has_failed).await
}

async fn start_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::Retry, is_stopped).await
}

async fn stop_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::Stop, |_| true).await
}

/// Returns whether a transaction or its branches may be deleted without force: it has failed, was
/// stopped or is being retried.
fn is_deletable(status: GlobalStatus) -> bool {
    has_failed(status)
        || is_stopped(status)
        || matches!(
            status,
            GlobalStatus::CommitRetrying
                | GlobalStatus::RollbackRetrying
                | GlobalStatus::TimeoutRollbackRetrying
        )
}

async fn delete_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::Forget, is_deletable).await
}

async fn delete_branch(State(console): State<Console>, Query(query): Query<XidQuery>) -> Response {
    apply_decision(&console, &query, Decision::ForgetBranch, is_deletable).await
}

async fn force_delete_transaction(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query.forced(), Decision::Forget, |_| true).await
}

async fn force_delete_branch(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query.forced(), Decision::ForgetBranch, |_| true).await
}

async fn stop_branch(State(console): State<Console>, Query(query): Query<XidQuery>) -> Response {
    apply_decision(&console, &query, Decision::StopBranch, |_| true).await
}

async fn start_branch(State(console): State<Console>, Query(query): Query<XidQuery>) -> Response {
    apply_decision(&console, &query, Decision::StartBranch, |_| true).await
}

async fn release_row_lock(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    apply_decision(&console, &query, Decision::FreeRow, |_| true).await
}

async fn check_branch_exists(
    State(console): State<Console>,
    Query(query): Query<XidQuery>,
) -> Response {
    let state = console.handle.state().lock();
    let global = parse_transaction_id(&query.xid).and_then(|id| state.global(id));
    let exists = global.is_some_and(|global| {
        let mut branches = global.branches.iter();
        branches.any(|branch| branch.id == query.branch_id)
    });
    success_response(exists)
}

/// Applies a console operation if `allowed` accepts the transaction's status.
///
/// Source:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/console/impl/AbstractGlobalService.java.
async fn apply_decision(
    console: &Console,
    query: &XidQuery,
    decision: Decision,
    allowed: impl Fn(GlobalStatus) -> bool,
) -> Response {
    let Some(id) = parse_transaction_id(&query.xid) else {
        return error_response(StatusCode::BAD_REQUEST, "400", "invalid XID");
    };

    let status = console
        .handle
        .state()
        .lock()
        .global(id)
        .map(|global| global.status);
    if let Some(status) = status.filter(|status| !allowed(*status)) {
        let reason = format!(
            "this operation is not allowed for a transaction with status {}",
            status.name()
        );
        return error_response(StatusCode::BAD_REQUEST, "400", reason);
    }

    let mut operate = Operate {
        transaction: id,
        decision: decision as u32,
        branch: query.branch_id,
        allow_partial: query.is_forced,
        ..Operate::default()
    };
    if decision == Decision::FreeRow {
        operate.resource.clone_from(&query.resource_id);
        operate.row = format!("{}:{}", query.table_name, query.pk);
    }

    match console.handle.submit_decision(operate).await {
        Ok(status) => success_response(status),
        Err(error) => {
            let status =
                StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            error_response(status, status.as_str(), error.message)
        }
    }
}
