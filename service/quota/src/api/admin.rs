//! For `diwan quota` and whoever watches.

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use serde_json::{Value, json};

use super::{ChangeError, Leads, Quota, lock, now_ms};
use crate::state::{Command, Kind, Rejection, Rule, RuleText};

impl Quota {
    /// What the administration serves.
    pub fn operator(self) -> Router {
        Router::new()
            .route("/quota/v1/status", get(status))
            .route("/quota/v1/rules", get(rules))
            .route("/quota/v1/rules/{namespace}", get(rules_of).put(put_rules))
            .route("/quota/v1/rules/{namespace}/rollback", post(rollback))
            .route("/quota/v1/guarded", get(guarded))
            .route("/quota/v1/applications", get(applications))
            .route("/quota/v1/recordings", get(recorded).post(record))
            .with_state(self)
    }
}

/// The administration's own routes have a name in their path, too.
#[derive(serde::Deserialize)]
struct Named {
    namespace: String,
}

async fn status(State(quota): State<Quota>) -> Json<Value> {
    let leads = quota.inner.leads.borrow().clone();
    let grants = match leads {
        Leads::Here(epoch) => quota.decide_here(epoch, &[]).await.is_some(),
        _ => false,
    };
    let now_ms = now_ms();
    let leader = match &leads {
        Leads::Nobody => None,
        Leads::Here(_) => Some(quota.inner.node.clone()),
        Leads::There(node, _) => Some(node.clone()),
    };
    let namespaces: Vec<String> =
        quota.look(|quotas| quotas.namespaces().keys().cloned().collect());
    let resources = quota.limits_of(&namespaces).await;
    let limits = namespaces.into_iter().zip(resources);
    let limits = limits.map(|(name, resources)| {
        let resources = with_limits(&quota, resources);
        let limit = json!({ "clients": quota.clients_of(&name), "resources": resources });
        (name, limit)
    });
    let limits: serde_json::Map<String, Value> = limits.collect();
    let peers = lock(&quota.inner.peers).clone();
    let nodes = peers.iter().map(|(node, peer)| {
        json!({ "node": node, "tokens": peer.tokens_at, "lives": peer.lives(now_ms), "clients": peer.clients })
    });
    let nodes: Vec<Value> = nodes.collect();
    let totals = quota.totals();
    Json(json!({
        "node": quota.inner.node,
        "leader": leader,
        "grants": grants,
        "tokens": quota.inner.advertise,
        "limits": limits,
        "nodes": nodes,
        "leases": quota.leases().await,
        "granted": totals.granted,
        "blocked": totals.blocked,
        "undecided": totals.undecided,
        "moved": totals.moved,
    }))
}

/// Says beside what each rule did how much it allows.
fn with_limits(quota: &Quota, mut resources: Value) -> Value {
    let rules = quota.rules();
    let lists = resources.as_object_mut().into_iter().flatten();
    for one in lists.flat_map(|(_, list)| list.as_array_mut().into_iter().flatten()) {
        let id = one["flowId"].as_i64().unwrap_or_default();
        let known = [Kind::Flow, Kind::Param].map(|kind| rules.rules.get(&(kind, id)));
        let mut known = known.into_iter().flatten();
        if let Some((rule, _)) = known.find(|(rule, _)| one["resourceName"] == rule.resource) {
            one["limit"] = json!(rule.count);
            one["perClient"] = json!(rule.is_per_client);
        }
    }
    resources
}

async fn rules(State(quota): State<Quota>) -> Response {
    Json(quota.look(|quotas| quotas.namespaces().clone())).into_response()
}

async fn rules_of(State(quota): State<Quota>, Path(Named { namespace }): Path<Named>) -> Response {
    let rules = quota.look(|quotas| quotas.namespaces().get(&namespace).cloned());
    match rules {
        Some(rules) => Json(rules).into_response(),
        None => answer(StatusCode::NOT_FOUND, &format!("{namespace} has no rules")),
    }
}

/// Takes `{"flow": [..], "param": [..], "local": {..}}`, all or nothing.
async fn put_rules(
    State(quota): State<Quota>,
    Path(Named { namespace }): Path<Named>,
    body: Bytes,
) -> Response {
    let body: Value = match serde_json::from_slice(&body) {
        Ok(body) => body,
        Err(error) => return answer(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let mut commands = Vec::new();
    for (name, kind) in [("flow", Kind::Flow), ("param", Kind::Param)] {
        let Some(rules) = body.get(name).and_then(Value::as_array) else {
            continue;
        };
        let rules: Vec<RuleText> = rules.iter().map(RuleText::from).collect();
        if let Some(error) = Rule::read_all(kind, &rules).1.first() {
            return answer(StatusCode::BAD_REQUEST, &format!("{name} {error}"));
        }
        commands.push(Command::Rules {
            namespace: namespace.clone(),
            kind,
            rules,
        });
    }
    if let Some(local) = body.get("local") {
        commands.push(Command::Rules {
            namespace: namespace.clone(),
            kind: Kind::Local,
            rules: vec![local.into()],
        });
    }
    if commands.is_empty() {
        return answer(
            StatusCode::BAD_REQUEST,
            "neither flow nor param rules, nor local ones",
        );
    }
    let mut revision = 0;
    for command in commands {
        match quota.change(command).await {
            Ok(changed) => revision = changed,
            Err(error) => return failed(&error),
        }
    }
    Json(json!({ "revision": revision })).into_response()
}

async fn rollback(
    State(quota): State<Quota>,
    Path(Named { namespace }): Path<Named>,
    body: Bytes,
) -> Response {
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let revision = body["revision"].as_u64();
    let change = Command::Rollback {
        namespace,
        revision,
    };
    match quota.change(change).await {
        Ok(revision) => Json(json!({ "revision": revision })).into_response(),
        Err(error) => failed(&error),
    }
}

async fn guarded(State(quota): State<Quota>) -> Json<Value> {
    Json(quota.guarded().await)
}

#[derive(serde::Deserialize)]
struct Recording {
    resource: String,
    #[serde(default)]
    seconds: u64,
}

async fn record(State(quota): State<Quota>, body: Bytes) -> Response {
    let wanted: Recording = match serde_json::from_slice(&body) {
        Ok(wanted) => wanted,
        Err(error) => return answer(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    match quota.record(&wanted.resource, wanted.seconds).await {
        Ok(()) => Json(json!({ "resource": wanted.resource })).into_response(),
        Err(why) => answer(StatusCode::TOO_MANY_REQUESTS, &why),
    }
}

async fn recorded(State(quota): State<Quota>, Query(wanted): Query<Recording>) -> Json<Value> {
    Json(quota.recorded(&wanted.resource).await)
}

async fn applications(State(quota): State<Quota>) -> Json<Value> {
    let now_ms = now_ms();
    let all = quota.inner.applications.all().into_iter();
    let all = all.map(|(one, seen_ms)| {
        json!({ "app": one.app, "ip": one.ip, "port": one.port, "version": one.version, "silent_ms": now_ms.saturating_sub(seen_ms) })
    });
    Json(all.collect())
}

fn failed(error: &ChangeError) -> Response {
    let status = match error {
        ChangeError::Refused(Rejection::NotFound) => StatusCode::NOT_FOUND,
        ChangeError::Refused(_) => StatusCode::CONFLICT,
        ChangeError::Log(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    answer(status, &error.to_string())
}

fn answer(status: StatusCode, why: &str) -> Response {
    (status, Json(json!({ "error": why }))).into_response()
}
