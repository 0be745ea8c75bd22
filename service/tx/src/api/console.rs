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
use diwan_auth::{AuthError, Login, Role};
use diwan_seata::GlobalStatus;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Handle;
use super::admin::number;
use super::peers::Ports;
use crate::state::{Branch, Decision, Global, Operate, has_failed, is_stopped};

/// Default and maximum time for which a watch request waits for a leader change.
const WATCH: Duration = Duration::from_secs(28);

#[derive(Clone)]
struct Console {
    handle: Handle,
    login: Login,
}

impl Handle {
    /// Returns the routes of Seata's HTTP port.
    pub fn console(self, login: Login) -> Router {
        let decisions = Router::new()
            .route(
                "/api/v1/console/globalSession/sendCommitOrRollback",
                put(retry),
            )
            .route(
                "/api/v1/console/globalSession/changeGlobalStatus",
                put(retry_failed),
            )
            .route(
                "/api/v1/console/globalSession/startGlobalSession",
                put(start),
            )
            .route("/api/v1/console/globalSession/stopGlobalSession", put(stop))
            .route(
                "/api/v1/console/globalSession/deleteGlobalSession",
                delete(forget_decided),
            )
            .route(
                "/api/v1/console/globalSession/forceDeleteGlobalSession",
                delete(forget),
            )
            .route(
                "/api/v1/console/branchSession/deleteBranchSession",
                delete(forget_decided_branch),
            )
            .route(
                "/api/v1/console/branchSession/forceDeleteBranchSession",
                delete(forget_branch),
            )
            .route(
                "/api/v1/console/branchSession/stopBranchSession",
                put(stop_branch),
            )
            .route(
                "/api/v1/console/branchSession/startBranchSession",
                put(start_branch),
            )
            .route("/api/v1/console/globalLock/delete", delete(free_row));
        let queries = Router::new()
            .route("/metadata/v1/cluster", get(cluster))
            .route("/metadata/v1/watch", post(watch))
            .route("/api/v1/console/globalSession/query", get(sessions_query))
            .route("/api/v1/console/globalLock/query", get(locks_query))
            .route("/api/v1/console/globalLock/check", get(branch_check));
        Router::new()
            .route("/api/v1/auth/login", post(log_in))
            .route("/health", get(async || "ok\n"))
            .merge(login.require(Role::Viewer, rejected, queries))
            .merge(login.require(Role::Operator, rejected, decisions))
            .with_state(Console {
                handle: self,
                login,
            })
    }
}

fn rejected(status: StatusCode, why: &str) -> Response {
    failed(status, status.as_str(), why)
}

fn failed(code: StatusCode, text: &str, why: impl ToString) -> Response {
    let said = json!({ "code": text, "message": why.to_string(), "success": false });
    (code, Json(said)).into_response()
}

fn succeeded(data: impl Into<Value>) -> Response {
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
        Ok(token) => succeeded(format!("Bearer {token}")),
        Err(error @ AuthError::Unavailable) => {
            rejected(StatusCode::SERVICE_UNAVAILABLE, &error.to_string())
        }
        Err(_) => rejected(StatusCode::UNAUTHORIZED, "login failed"),
    }
}

fn endpoint(address: &str) -> Value {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    json!({ "host": host.trim_matches(['[', ']']), "port": port.parse::<u16>().unwrap_or(0) })
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Of {
    group: String,
}

async fn cluster(State(console): State<Console>, Query(of): Query<Of>) -> Response {
    let group = if of.group.is_empty() {
        "default"
    } else {
        &of.group
    };
    let (nodes, leadership) = console.handle.nodes().await;
    let node = |one: &(String, Ports)| {
        let (name, at) = one;
        let leads = leadership.leader.as_deref() == Some(name.as_str());
        json!({
            "control": endpoint(&at.control),
            "transaction": endpoint(&at.transaction),
            "internal": endpoint(name),
            "group": group,
            "role": if leads { "LEADER" } else { "FOLLOWER" },
            "version": "2.0.0",
            "metadata": {},
        })
    };
    let nodes: Vec<Value> = nodes.iter().map(node).collect();
    Json(json!({ "nodes": nodes, "storeMode": "raft", "term": leadership.epoch })).into_response()
}

/// Responds when there is a leader in a term that differs from the client's, or when the watch
/// times out.
async fn watch(
    State(console): State<Console>,
    Form(terms): Form<HashMap<String, String>>,
) -> StatusCode {
    let timeout = terms.get("timeout").and_then(|ms| ms.parse().ok());
    let timeout = timeout.map_or(WATCH, Duration::from_millis).min(WATCH);
    let known: Vec<u64> = terms
        .iter()
        .filter(|(name, _)| *name != "timeout")
        .filter_map(|(_, term)| term.parse().ok())
        .collect();
    let mut leadership = console.handle.leadership();
    let changed = leadership
        .wait_for(|now| now.leader.is_some() && known.iter().any(|term| *term != now.epoch));
    match tokio::time::timeout(timeout, changed).await {
        Ok(_) => StatusCode::OK,
        Err(_) => StatusCode::NOT_MODIFIED,
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Sessions {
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

impl Default for Sessions {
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
fn page(all: Vec<Value>, total: usize, number: usize, size: usize) -> Response {
    Json(json!({
        "code": "200", "message": "success", "success": true,
        "pageNum": number, "pageSize": size, "total": total, "pages": total.div_ceil(size.max(1)),
        "data": all,
    }))
    .into_response()
}

async fn sessions_query(State(console): State<Console>, Query(asked): Query<Sessions>) -> Response {
    let state = console.handle.state().lock().frozen();
    let mut ids: Vec<i64> = state
        .globals()
        .filter(|global| {
            let begun_ms = global.begun_ms;
            (asked.xid.is_empty() || global.xid() == asked.xid)
                && global.origin.application.contains(&asked.application_id)
                && global.origin.name.contains(&asked.transaction_name)
                && asked
                    .status
                    .is_none_or(|status| global.status.byte() == status)
                && asked.time_start.is_none_or(|start| begun_ms >= start)
                && asked.time_end.is_none_or(|end| begun_ms <= end)
        })
        .map(|global| global.id)
        .collect();
    ids.sort_unstable();
    let size = asked.page_size.clamp(1, 1_000);
    let from = asked.page_num.saturating_sub(1).saturating_mul(size);
    let here = ids.iter().skip(from).take(size);
    let here = here.filter_map(|id| state.global(*id));
    let here = here
        .map(|global| session(global, asked.with_branch))
        .collect();
    page(here, ids.len(), asked.page_num, size)
}

fn session(global: &Global, with_branches: bool) -> Value {
    let branch = |one: &Branch| {
        json!({
            "xid": global.xid(),
            "transactionId": global.id.to_string(),
            "branchId": one.id.to_string(),
            "resourceId": &*one.resource,
            "branchType": one.branch_type.name(),
            "status": one.status.byte(),
            "clientId": &*one.client,
            "applicationData": one.application_data,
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
struct LocksAsked {
    xid: String,
    table_name: String,
    resource_id: String,
    page_num: usize,
    page_size: usize,
}

impl Default for LocksAsked {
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

async fn locks_query(State(console): State<Console>, Query(asked): Query<LocksAsked>) -> Response {
    let state = console.handle.state().lock().frozen();
    let size = asked.page_size.clamp(1, 1_000);
    let from = asked.page_num.saturating_sub(1).saturating_mul(size);
    let (mut total, mut here) = (0, Vec::new());
    for lock in state.locks() {
        let (table, key) = lock.row.split_once(':').unwrap_or((&lock.row, ""));
        let xid = state.global(lock.transaction).map(Global::xid);
        let xid = xid.unwrap_or_default();
        let wanted = (asked.xid.is_empty() || asked.xid == xid)
            && (asked.table_name.is_empty() || asked.table_name == table)
            && lock.resource.contains(&asked.resource_id);
        if !wanted {
            continue;
        }
        if (from..from + size).contains(&total) {
            here.push(json!({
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
    page(here, total, asked.page_num, size)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct OneXid {
    xid: String,
    #[serde(default)]
    branch_id: i64,
    #[serde(default)]
    resource_id: String,
    #[serde(default)]
    table_name: String,
    #[serde(default)]
    pk: String,
}

async fn retry(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Retry, |_| true).await
}

async fn retry_failed(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Retry, has_failed).await
}

async fn start(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Retry, is_stopped).await
}

async fn stop(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Stop, |_| true).await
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

async fn forget_decided(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Forget, is_deletable).await
}

async fn forget_decided_branch(
    State(console): State<Console>,
    Query(of): Query<OneXid>,
) -> Response {
    decide(&console, &of, Decision::ForgetBranch, is_deletable).await
}

async fn forget(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::Forget, |_| true).await
}

async fn forget_branch(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::ForgetBranch, |_| true).await
}

async fn stop_branch(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::StopBranch, |_| true).await
}

async fn start_branch(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::StartBranch, |_| true).await
}

async fn free_row(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    decide(&console, &of, Decision::FreeRow, |_| true).await
}

async fn branch_check(State(console): State<Console>, Query(of): Query<OneXid>) -> Response {
    let state = console.handle.state().lock();
    let global = number(&of.xid).and_then(|id| state.global(id));
    let is_there = global.is_some_and(|global| {
        let mut branches = global.branches.iter();
        branches.any(|branch| branch.id == of.branch_id)
    });
    succeeded(is_there)
}

/// Applies a console operation if `allowed` accepts the transaction's status.
///
/// Source:
/// apache/incubator-seata:server/src/main/java/org/apache/seata/server/console/impl/AbstractGlobalService.java.
async fn decide(
    console: &Console,
    of: &OneXid,
    decision: Decision,
    allowed: impl Fn(GlobalStatus) -> bool,
) -> Response {
    let Some(id) = number(&of.xid) else {
        return failed(StatusCode::BAD_REQUEST, "400", "invalid XID");
    };
    let status = console
        .handle
        .state()
        .lock()
        .global(id)
        .map(|global| global.status);
    if let Some(status) = status.filter(|status| !allowed(*status)) {
        let why = format!(
            "this operation is not allowed for a transaction with status {}",
            status.name()
        );
        return failed(StatusCode::BAD_REQUEST, "400", why);
    }
    let mut operate = Operate {
        transaction: id,
        decision: decision as u32,
        branch: of.branch_id,
        ..Operate::default()
    };
    if decision == Decision::FreeRow {
        operate.resource.clone_from(&of.resource_id);
        operate.row = format!("{}:{}", of.table_name, of.pk);
    }
    match console.handle.operate(operate).await {
        Ok(status) => succeeded(status),
        Err(error) => {
            let status = StatusCode::from_u16(error.status);
            let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            failed(status, status.as_str(), error.message)
        }
    }
}
