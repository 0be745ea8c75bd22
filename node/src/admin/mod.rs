//! Administration over HTTP, on loopback: health, metrics, groups and what an operator does with them, the node's own store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Json, Router};
use diwan_auth::{Authenticator, LOCAL_ONLY, Principal, reject_foreign_pages};
use diwan_external::{LogStatus, Logs};
use diwan_jraft::Message;
use diwan_log::{ProposalError, ReadError};
use diwan_metrics::{Format, Meter};
use diwan_raft::{ErrorCode, PeerId};
use diwan_runtime::{GroupMetrics, NodeHandle, NodeMetrics};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tower::ServiceExt as _;

use super::access::authorize;
use super::audit::{Audit, NotDone, audited};
use super::backup::Backups;
use super::console::{self, Console, PageCounts};
use super::limits;
use super::meta::{self, Registers};
use super::metrics::{self, role_name};
use super::transport::{self, Transport};
use super::{certificate, clock, cluster, conflict};
use crate::raft_operation::{MemberResponse, Operation};
use diwan_http::server::{serve_in, with_body_rules};
use diwan_role::read_barrier::{Groups, current};
use diwan_role::{Cluster, RoleDescriptor, Running};

/// What the handlers work with.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) node: NodeHandle,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// The group of the node's own store.
    pub(crate) meta_group: String,
    pub(crate) registers: Registers,
    /// Those that an engine keeps, if one does.
    pub(crate) logs: Option<Logs>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) roles: Arc<[Role]>,
    pub(crate) backups: Backups,
    pub(crate) certificate: certificate::End,
    pub(crate) transport: Transport,
    pub(crate) audit: Audit,
    pub(crate) pages: Arc<PageCounts>,
    pub(crate) users: Authenticator,
}

/// A role as the administration knows it.
pub(crate) struct Role {
    role: &'static RoleDescriptor,
    /// The groups of which its answers tell; none if it is off.
    reads: Option<Vec<&'static str>>,
    /// Once it has begun.
    pub(crate) running: OnceLock<Box<dyn Running>>,
}

impl Role {
    pub(crate) fn new(role: &'static RoleDescriptor, reads: Option<Vec<&'static str>>) -> Self {
        Self {
            role,
            reads,
            running: OnceLock::new(),
        }
    }
}

const ROUTES: &str = "\
GET  /livez                       200 while the node works
GET  /readyz                      200 while every group here has a leader and this member knows it
GET  /metrics                     Prometheus text
GET  /openapi.json                this API as an OpenAPI document
GET  /raft                        the groups of this node
GET  /raft/GROUP                  one group as this member sees it
GET  /raft/GROUP/peers            its members; ?alive=true: those that answer
POST /raft/GROUP/add-peer         ?peer=IP:PORT
POST /raft/GROUP/remove-peer      ?peer=IP:PORT
POST /raft/GROUP/change-peers     ?peers=IP:PORT,..
POST /raft/GROUP/reset-peers      ?peers=IP:PORT,..&accept_loss=yes
POST /raft/GROUP/transfer-leader  [?peer=IP:PORT]
POST /raft/GROUP/snapshot
POST /raft/GROUP/add-learners     ?peers=IP:PORT,..  (also remove-learners, reset-learners)
POST /raft/GROUP/promote          ?peer=IP:PORT: a learner becomes a voter
GET  /cluster                     all groups at once: who leads, who answers, how many may fail
POST /cluster/add                 ?peer=IP:PORT, to all groups; /cluster/remove; /cluster/replace ?peer=OLD&with=NEW
POST /cluster/recover             ?accept_loss=yes: continue with the nodes that share this node's data
GET  /clock                       the time that this node uses, and the clocks of all nodes
POST /clock/confirm               accept a jump of this node's clock; /clock/repair: discard future times in the logs
GET  /backup                      a backup of this node as a stream; ?traces=true
GET  /audit                       who changed what here; ?limit=&contains=
GET  /security/v1/ports           each open port with its authentication, encryption and allow list
GET  /watch                       ?path=/cluster&path=..: the answers to these as events, again whenever they change
GET  /log                         the logs that an engine keeps for this node
POST /log/NAME/snapshot           a snapshot of one of them, at its owner
GET  /meta/KEY, PUT /meta/KEY     the cluster's own small store
";

/// Serves this machine until the process ends.
pub(crate) async fn serve(listener: TcpListener, admin: Admin) {
    let router = router(admin)
        .layer(Extension(Principal::unrestricted()))
        .layer(middleware::from_fn_with_state(
            LOCAL_ONLY,
            reject_foreign_pages,
        ));
    let router = with_body_rules(router, limits::admin_body_rules);
    serve_in(&limits::ADMIN_CONNECTIONS, listener, router).await;
}

/// Returns the admin API and the console. Each request needs its caller's [`Principal`].
pub(crate) fn router(admin: Admin) -> Router {
    let roles = admin.roles.iter().map(|role| role.role.routes);
    let routes: String = std::iter::once(ROUTES).chain(roles).collect();
    let mut router = Router::new()
        .route("/livez", get(live))
        .route("/readyz", get(ready))
        .route("/metrics", get(prometheus))
        .route("/openapi.json", get(openapi))
        .route("/raft", get(groups))
        .route("/raft/{group}", get(group))
        .route("/raft/{group}/peers", get(peers))
        .route("/raft/{group}/{operation}", post(operate))
        .route("/cluster", get(cluster_status))
        .route("/cluster/{change}", post(cluster_change))
        .route("/clock", get(clock::status))
        .route("/clock/confirm", post(clock::confirm))
        .route("/clock/repair", post(clock::repair))
        .route("/backup", get(backup))
        .route("/audit", get(changes))
        .route("/security/v1/ports", get(transport::ports))
        .route("/log", get(logs))
        .route("/log/{name}/snapshot", post(log_snapshot))
        .route("/meta/{key}", get(read).put(write));
    for (place, role) in admin.roles.iter().enumerate() {
        let groups = Groups::new(&*admin.cluster, role.reads.as_deref().unwrap_or_default());
        let handler = async move |State(admin): State<Admin>, request| {
            ask_role(&admin.roles[place], request).await
        };
        let handler = any(handler).layer(middleware::from_fn_with_state(groups, current));
        router = router.route(&format!("/{}/v1/{{*what}}", role.role.name), handler);
    }
    let audit = middleware::from_fn_with_state(admin.audit.clone(), audited);
    let list = async move |headers: HeaderMap| {
        console::page(&headers).unwrap_or_else(|| routes.into_response())
    };
    let pages = admin.pages.clone();
    let router = router.with_state(admin);
    let authorized = middleware::from_fn(authorize);
    Console::new(router.clone().layer(authorized.clone()), pages)
        .routes()
        .merge(router)
        .route("/", get(list))
        .layer(DefaultBodyLimit::max(meta::VALUE_BYTES_MAX))
        .layer(authorized)
        .layer(audit)
}

pub(crate) fn error(code: StatusCode, why: impl ToString, more: Value) -> Response {
    let mut body = json!({ "error": why.to_string() });
    if let (Value::Object(body), Value::Object(more)) = (&mut body, more) {
        body.extend(more);
    }
    (code, Json(body)).into_response()
}

pub(crate) fn gone() -> Response {
    error(
        StatusCode::SERVICE_UNAVAILABLE,
        "the node has stopped",
        json!({}),
    )
}

async fn openapi() -> Response {
    let document = include_str!("../../docs/openapi.json");
    ([(header::CONTENT_TYPE, "application/json")], document).into_response()
}

pub(crate) async fn live(State(admin): State<Admin>) -> Response {
    match admin.node.failure() {
        None => "live\n".into_response(),
        Some(why) => error(StatusCode::SERVICE_UNAVAILABLE, why, json!({})),
    }
}

pub(crate) async fn ready(State(admin): State<Admin>) -> Response {
    if admin.stopping.load(Relaxed) {
        return error(
            StatusCode::SERVICE_UNAVAILABLE,
            "the node is stopping",
            json!({}),
        );
    }
    if let Some(why) = admin.node.failure() {
        return error(StatusCode::SERVICE_UNAVAILABLE, why, json!({}));
    }
    let Some(metrics) = metrics_of(&admin).await else {
        return gone();
    };
    if metrics
        .groups
        .iter()
        .any(|it| conflict::is_stopped(&it.status))
    {
        let why = "two clusters are in conflict: run `diwan cluster status`";
        return error(StatusCode::SERVICE_UNAVAILABLE, why, json!({}));
    }
    let later = admin.roles.iter().filter(|role| role.role.came_later);
    let later: Vec<&str> = later.flat_map(|role| role.role.logs).copied().collect();
    // While a cluster is upgraded node by node, the others do not know such a log yet: nobody leads it.
    let is_used = |group: &&GroupMetrics| {
        let is_member = group.status.configuration.contains(&metrics.id);
        let has_begun = group.status.last.index > 0 || group.status.leader.is_some();
        is_member && has_begun || !later.contains(&&*group.name)
    };
    let mut waiting: Vec<String> = metrics
        .groups
        .iter()
        .filter(is_used)
        .filter_map(|group| unready(&metrics.id, group).map(|why| format!("{}: {why}", group.name)))
        .collect();
    for role in admin
        .roles
        .iter()
        .filter(|role| role.running.get().is_none())
    {
        let is_in_use = |log: &&str| {
            metrics
                .groups
                .iter()
                .filter(is_used)
                .any(|group| group.name == *log)
        };
        if role
            .reads
            .as_ref()
            .is_some_and(|logs| logs.iter().all(is_in_use))
        {
            waiting.push(format!("{}: not started yet", role.role.name));
        }
    }
    let logs = statuses(&admin).await.unwrap_or_default();
    let id = metrics.id.to_string();
    for log in &logs {
        match &log.status.owner {
            None => waiting.push(format!("{}: nobody owns the log", log.name)),
            Some(owner) if *owner == id && !log.leading => waiting.push(format!(
                "{}: its new owner reads what was appended before",
                log.name
            )),
            Some(_) => {}
        }
    }
    match waiting.is_empty() {
        true => "ready\n".into_response(),
        false => error(
            StatusCode::SERVICE_UNAVAILABLE,
            waiting.join("; "),
            json!({}),
        ),
    }
}

/// Why a group cannot be worked with here, if it cannot.
fn unready(node: &PeerId, group: &GroupMetrics) -> Option<String> {
    let status = &group.status;
    if !status.configuration.contains(node) {
        return Some(
            "not a member yet: add it with `diwan cluster add`, or to this group alone with `diwan raft add-peer` or `learners add`".to_owned(),
        );
    }
    if let Some(index) = status.contradicted_at {
        return Some(format!(
            "entry {index}, which is committed here, is another one for the group's leader: this node has the log of another group; remove \
             it with `diwan raft remove-peer`, and let it join with an empty data directory and --join"
        ));
    }
    match &status.leader {
        None => Some("no leader is known".to_owned()),
        Some(leader) if leader == node && !group.leading => {
            Some("the new leader applies what was proposed before".to_owned())
        }
        Some(_) if status.applied < status.committed => Some(format!(
            "applied {} of {} committed entries",
            status.applied, status.committed
        )),
        Some(_) => status
            .catching_up_to
            .map(|committed| format!("has {} of {committed} committed entries", status.last.index)),
    }
}

/// The logs that an engine keeps, if one does.
async fn statuses(admin: &Admin) -> Option<Vec<LogStatus>> {
    admin.logs.as_ref()?.status().await
}

const NO_ENGINE: &str = "this node keeps its logs itself: see /raft";

async fn logs(State(admin): State<Admin>) -> Response {
    let Some(engine) = admin.logs.as_ref().map(|logs| logs.engine.clone()) else {
        return error(StatusCode::NOT_FOUND, NO_ENGINE, json!({}));
    };
    let Some(logs) = statuses(&admin).await else {
        return gone();
    };
    let logs: Vec<Value> = logs.iter().map(describe_log).collect();
    Json(json!({ "engine": engine, "logs": logs })).into_response()
}

fn describe_log(log: &LogStatus) -> Value {
    let LogStatus {
        name,
        status,
        leading,
        time,
        versions,
        counts,
    } = log;
    let (blocks, commands, bytes) = counts.applied;
    json!({
        "log": name,
        "owner": status.owner,
        "term": status.term,
        "leading": leading,
        "next": status.next,
        "applied": status.position.next,
        "lag": status.next.saturating_sub(status.position.next),
        "index": status.position.index,
        "blocks": blocks,
        "commands_per_block": commands.checked_div(blocks),
        "bytes_per_block": bytes.checked_div(blocks),
        "largest_block": counts.largest,
        "snapshot": status.snapshot.map(|snapshot| json!({
            "next": snapshot.position.next,
            "index": snapshot.position.index,
            "bytes": snapshot.bytes,
            "pieces": snapshot.pieces,
        })),
        "since_snapshot_bytes": status.since_snapshot,
        "waiting": status.waiting.0,
        "no_space": status.no_space,
        "trouble": status.trouble,
        "version": versions.log,
        "program_version": versions.program,
        "time_ms": time.0 / 1000,
    })
}

async fn log_snapshot(State(admin): State<Admin>, Path(name): Path<String>) -> Response {
    let Some(logs) = &admin.logs else {
        return error(StatusCode::NOT_FOUND, NO_ENGINE, json!({}));
    };
    match logs.snapshot(name.clone()).await {
        true => Json(json!({ "asked": true })).into_response(),
        false => no_group(&name),
    }
}

async fn metrics_of(admin: &Admin) -> Option<NodeMetrics> {
    admin.node.ask(|node| node.metrics()).await
}

async fn ask_role(role: &Role, request: Request) -> Response {
    match role.running.get() {
        Some(running) => match running.routes().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        },
        None => error(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("this node is not {}, or not yet", role.role.title),
            json!({}),
        ),
    }
}

pub(crate) async fn prometheus(State(admin): State<Admin>, headers: HeaderMap) -> Response {
    let Some(metrics) = metrics_of(&admin).await else {
        return gone();
    };
    let connections = admin
        .node
        .connections()
        .map(|(stats, open)| (open as u64, stats.snapshot()));
    let readings = Meter::global().readings();
    metrics::read(&metrics, connections, &readings);
    limits::read_metrics(&readings);
    super::login::read_metrics(&readings);
    admin.transport.read_metrics(&readings);
    admin.pages.read(&readings);
    if let Some(status) = admin.node.ask(|node| clock::Status::of(node)).await {
        status.read_metrics(&readings);
    }
    if let Some(logs) = statuses(&admin).await {
        metrics::engine::read(&logs, &readings);
    }
    if let Some(left) = admin.certificate.days_left() {
        let help = "Days until the node's certificate ends";
        let days = (left * 100.0).round() / 100.0;
        readings.add("diwan_certificate_days_left", help, &[], days);
    }
    for running in admin.roles.iter().filter_map(|role| role.running.get()) {
        running.metrics(&readings).await;
        metrics::archive::read(&running.archives(), &readings);
    }
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|kinds| kinds.to_str().ok());
    let format = Format::accepted(accept);
    let kind = [(header::CONTENT_TYPE, format.content_type())];
    (kind, readings.text(format, &[])).into_response()
}

async fn groups(State(admin): State<Admin>) -> Response {
    let Some(metrics) = metrics_of(&admin).await else {
        return gone();
    };
    let groups: Vec<&str> = metrics
        .groups
        .iter()
        .map(|group| group.name.as_str())
        .collect();
    Json(json!({ "node": metrics.id.to_string(), "groups": groups })).into_response()
}

async fn group(State(admin): State<Admin>, Path(name): Path<String>) -> Response {
    let Some(metrics) = metrics_of(&admin).await else {
        return gone();
    };
    match metrics.groups.iter().find(|group| group.name == name) {
        Some(group) => Json(describe(&metrics.id, group)).into_response(),
        None => no_group(&name),
    }
}

fn no_group(name: &str) -> Response {
    error(
        StatusCode::NOT_FOUND,
        format!("there is no group {name} here"),
        json!({}),
    )
}

pub(crate) fn describe(node: &PeerId, group: &GroupMetrics) -> Value {
    let status = &group.status;
    let names = |peers: &[PeerId]| peers.iter().map(PeerId::to_string).collect::<Vec<_>>();
    let followers: Vec<Value> = status
        .peers
        .iter()
        .map(|peer| {
            json!({
                "peer": peer.peer.to_string(),
                "state": peer.state,
                "matched": peer.matched,
                "lag": status.last.index.saturating_sub(peer.matched),
                "inflight": peer.inflight,
                "silent_ms": u64::try_from(peer.silent.as_millis()).unwrap_or(u64::MAX),
            })
        })
        .collect();
    json!({
        "node": node.to_string(),
        "group": group.name,
        "cluster_id": status.cluster_id.map(|id| id.to_string()),
        "role": role_name(status.role),
        "leading": group.leading,
        "term": status.term,
        "leader": status.leader.as_ref().map(PeerId::to_string),
        "committed": status.committed,
        "applied": status.applied,
        "last": status.last.index,
        "durable": status.stable,
        "compacted": status.compacted.index,
        "peers": names(&status.configuration.peers),
        "learners": names(&status.configuration.learners),
        "old_peers": names(&status.configuration.old_peers),
        "followers": followers,
        "snapshot": {
            "index": group.snapshot_index,
            "taken": group.snapshots_taken,
            "installed": status.counters.snapshots_installed,
            "writing": group.snapshot_busy,
            "loading": group.snapshot_loading,
            "fetched_bytes": group.snapshot_fetched_bytes,
        },
        "proposals_open": group.proposals_open,
        "silent": status.quiesced,
        "version": group.versions.log,
        "program_version": group.versions.program,
        "time_ms": group.time.0 / 1000,
        "clock_ahead_s": group.clock_ahead_us / 1_000_000,
        "sessions": group.sessions,
    })
}

async fn peers(
    State(admin): State<Admin>,
    Path(group): Path<String>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Response {
    let alive = parameters.get("alive").is_some_and(|alive| alive == "true");
    carry_out(&admin, &group, Operation::Peers { alive }).await
}

async fn operate(
    State(admin): State<Admin>,
    Path((group, name)): Path<(String, String)>,
    Query(mut parameters): Query<BTreeMap<String, String>>,
) -> Response {
    let member = parameters
        .remove("at")
        .map(|name| name.parse::<diwan_raft::PeerId>());
    let operation = match Operation::parse(&name, &parameters) {
        Ok(operation) => operation,
        Err(why) => return error(StatusCode::BAD_REQUEST, why, json!({})),
    };
    tracing::info!(group, ?operation, "asked by an operator over HTTP");
    let member = match member {
        None => return carry_out(&admin, &group, operation).await,
        Some(Ok(member)) => member,
        Some(Err(why)) => return error(StatusCode::BAD_REQUEST, why, json!({})),
    };
    let name = group.clone();
    let status = admin.node.ask(move |node| node.status(&name)).await;
    let Some(status) = status.flatten() else {
        return no_group(&group);
    };
    if !status.configuration.contains(&member) {
        let why = format!("{member} is not a member of {group}");
        return error(StatusCode::BAD_REQUEST, why, json!({}));
    }
    match cluster::forward(&admin.node, &member, &group, &operation).await {
        Ok(result) => Json(result).into_response(),
        Err((code, why)) => error(status_of(code), why, json!({ "code": code.number() })),
    }
}

fn status_of(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::NotPermitted => StatusCode::MISDIRECTED_REQUEST,
        ErrorCode::Invalid => StatusCode::BAD_REQUEST,
        ErrorCode::Busy => StatusCode::CONFLICT,
        ErrorCode::Again | ErrorCode::TimedOut => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn carry_out(admin: &Admin, group: &str, operation: Operation) -> Response {
    let (tell, told) = oneshot::channel();
    let name = group.to_owned();
    admin.node.run(move |node| {
        let message = operation.message(&name, node.id());
        let leader = node
            .status(&name)
            .map(|status| status.leader.map(|leader| leader.to_string()));
        node.operate(message, move |answer| {
            let _ = tell.send((answer, leader));
        });
    });
    let (answer, leader) = match told.await {
        Ok((answer, Some(leader))) => (answer, leader),
        Ok((_, None)) => return no_group(group),
        Err(_) => return gone(),
    };
    match answer {
        Message::ErrorResponse(refused) if refused.error_code != 0 => {
            let code = status_of(ErrorCode::of(refused.error_code));
            let more = json!({ "code": refused.error_code, "leader": leader });
            error(code, refused.error_message.unwrap_or_default(), more)
        }
        other => match MemberResponse::of(other) {
            Some(answer) => Json(answer.json()).into_response(),
            None => error(
                StatusCode::INTERNAL_SERVER_ERROR,
                "an answer that answers nothing",
                json!({}),
            ),
        },
    }
}

async fn backup(
    State(admin): State<Admin>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Response {
    let with_traces = parameters
        .get("traces")
        .is_some_and(|traces| traces == "true");
    admin.backups.stream(with_traces).await
}

async fn changes(
    State(admin): State<Admin>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Response {
    let limit = parameters
        .get("limit")
        .map_or(Ok(50), |limit| limit.parse());
    let Ok(limit) = limit else {
        return error(StatusCode::BAD_REQUEST, "limit: a number", json!({}));
    };
    let contains = parameters.get("contains").cloned().unwrap_or_default();
    let found = tokio::task::spawn_blocking(move || admin.audit.last(limit, &contains)).await;
    Json(json!({ "changes": found.unwrap_or_default() })).into_response()
}

async fn cluster_status(State(admin): State<Admin>) -> Response {
    let status = match (&admin.logs, statuses(&admin).await) {
        (Some(logs), Some(all)) => cluster::status_in_engine(&logs.engine, &all),
        _ => cluster::status(&admin.node, &admin.meta_group).await,
    };
    Json(status).into_response()
}

async fn cluster_change(
    State(admin): State<Admin>,
    Path(change): Path<String>,
    Query(parameters): Query<BTreeMap<String, String>>,
) -> Response {
    if let Some(logs) = &admin.logs {
        let why = format!(
            "the logs are in {}: a node is added by starting it, and removed by stopping it",
            logs.engine
        );
        return error(StatusCode::CONFLICT, why, json!({}));
    }
    tracing::info!(change, ?parameters, "asked by an operator over HTTP");
    let result = if change == "recover" {
        if parameters.get("accept_loss").is_none_or(|yes| yes != "yes") {
            let why = "recover discards what only the other nodes hold: add ?accept_loss=yes";
            return error(StatusCode::BAD_REQUEST, why, json!({}));
        }
        let result = conflict::recover(&admin.node).await;
        result.ok_or("the node has stopped")
    } else {
        match cluster::Change::parse(&change, &parameters) {
            Ok(change) => cluster::carry_out(&admin.node, &change).await,
            Err(why) => return error(StatusCode::BAD_REQUEST, why, json!({})),
        }
    };
    match result {
        Ok(answer) if answer["done"] == true => Json(answer).into_response(),
        Ok(answer) => (Extension(NotDone), Json(answer)).into_response(),
        Err(why) => error(StatusCode::CONFLICT, why, json!({})),
    }
}

async fn write(State(admin): State<Admin>, Path(key): Path<String>, value: Bytes) -> Response {
    let command = match meta::put(&key, &value) {
        Ok(command) => command,
        Err(why) => return error(StatusCode::BAD_REQUEST, why, json!({})),
    };
    let (tell, told) = oneshot::channel();
    let group = admin.meta_group.clone();
    admin.node.run(move |node| {
        node.propose(&group, command, move |result| {
            let _ = tell.send(result);
        });
    });
    let Ok(result) = told.await else {
        return gone();
    };
    let more = |outcome: &str| json!({ "outcome": outcome });
    match result {
        Ok(committed) if committed.answer.is_empty() => {
            Json(json!({ "done": true, "index": committed.index })).into_response()
        }
        Ok(refused) => error(
            StatusCode::INSUFFICIENT_STORAGE,
            String::from_utf8_lossy(&refused.answer),
            more("refused"),
        ),
        Err(why) if why.is_unknown() => {
            error(StatusCode::INTERNAL_SERVER_ERROR, why, more("unknown"))
        }
        Err(why @ ProposalError::NotLeader { .. }) => {
            error(StatusCode::MISDIRECTED_REQUEST, why, more("not committed"))
        }
        Err(why @ ProposalError::DiskFull) => {
            error(StatusCode::INSUFFICIENT_STORAGE, why, more("not committed"))
        }
        // Of the rest the log says that it never will be carried out.
        Err(why) => error(StatusCode::SERVICE_UNAVAILABLE, why, more("not committed")),
    }
}

async fn read(State(admin): State<Admin>, Path(key): Path<String>) -> Response {
    let (tell, told) = oneshot::channel();
    let (group, registers) = (admin.meta_group.clone(), admin.registers.clone());
    let wanted = key.clone();
    admin.node.run(move |node| {
        node.read(&group, move |result| {
            let _ = tell.send(result.map(|()| registers.get(&wanted)));
        });
    });
    let Ok(result) = told.await else {
        return gone();
    };
    match result {
        Ok(Some(value)) => value.into_response(),
        Ok(None) => error(
            StatusCode::NOT_FOUND,
            format!("{key} is not set"),
            json!({}),
        ),
        Err(why @ (ReadError::NoLeader | ReadError::NotConfirmed | ReadError::Busy)) => {
            error(StatusCode::SERVICE_UNAVAILABLE, why, json!({}))
        }
    }
}
