//! What the node's administration shows, for `diwan trace` and `diwan observe`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::extract::{Path, Query as Parameters, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use diwan_clock::unix_ns;
use diwan_otlp::{from_hex, to_hex};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::nodes::AnswerGaps;
use super::times::duration_ns;
use super::{Observe, Protocol};
use crate::oddities::CLOCKS_DIFFER_NS;
use crate::store::{Query, TraceId};
use crate::trace::{Node, json as plain, kind_name, summarize};

/// A program that still has spans of a trace sends them within this.
const PROGRAMS_SEND: Duration = Duration::from_secs(3);
/// Other nodes have heard within this that a trace is asked for.
const NODES_LEARN: Duration = Duration::from_millis(1_200);
const PAUSE: Duration = Duration::from_millis(200);
/// So long programs usually hold spans that nobody keeps.
const PROGRAMS_HOLD_NS: u64 = 10_000_000_000;

/// A call is slow that takes longer than this, if nobody says what is slow.
const SLOW_NS: u64 = 1_000_000_000;

impl Observe {
    /// The routes under `/observe/v1/`.
    pub fn operator(&self) -> Router {
        Router::new()
            .route("/observe/v1/status", get(status))
            .route("/observe/v1/services", get(services))
            .route("/observe/v1/traces", get(find))
            .route("/observe/v1/traces/{id}", get(trace))
            .with_state(self.clone())
    }
}

/// The administration has a name of its own for the rest of a path.
#[derive(Deserialize)]
struct Named {
    id: String,
}

fn refusal(status: StatusCode, why: &str) -> Response {
    (status, Json(json!({ "error": why }))).into_response()
}

impl Observe {
    /// What came to this node, and what became of it.
    pub(super) fn own_status(&self) -> Value {
        let counters = self.store.counters();
        let received = Protocol::ALL.map(|(protocol, name)| {
            let (requests, malformed) = self.received.of(protocol);
            (
                name.to_owned(),
                json!({ "requests": requests, "malformed": malformed }),
            )
        });
        let mut services: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for operation in self.store.operations() {
            let sum = services.entry(operation.service).or_default();
            *sum = (sum.0 + operation.spans, sum.1 + operation.bytes);
        }
        let services = services
            .into_iter()
            .map(|(name, (spans, bytes))| (name, json!({ "spans": spans, "bytes": bytes })));
        let count = |counter: &AtomicU64| counter.load(Relaxed);
        json!({
            "kept": self.store.size(),
            "received": Map::from_iter(received),
            "stored": count(&counters.stored),
            "dropped": {
                "invalid": count(&counters.invalid),
                "busy": count(&counters.busy),
                "disk": count(&counters.disk),
            },
            "shortened": count(&counters.shortened),
            "expired_segments": count(&counters.expired),
            "damaged": count(&counters.damaged),
            "services": Map::from_iter(services),
            "programs": self.kept.fates(),
            "nodes_whose_programs_hold": u64::from(self.kept.is_held()),
        })
    }
}

async fn status(State(observe): State<Observe>) -> Response {
    let (status, away) = observe.status().await;
    away.mark(Json(status).into_response())
}

/// Services and what they did in the last minute, the busiest first.
async fn services(State(observe): State<Observe>) -> Response {
    let (mut active, away) = observe.active().await;
    active.sort_by_key(|one| std::cmp::Reverse(one.calls));
    let services = active.iter().map(|one| {
        json!({
            "service": one.service,
            "calls": one.calls,
            "per_second": one.calls as f64 / one.seconds,
            "errors": one.errors,
            "error_share": one.errors as f64 / one.calls.max(1) as f64,
            "p50_us": one.within_us(0.5),
            "p99_us": one.within_us(0.99),
        })
    });
    let services: Vec<Value> = services.collect();
    away.mark(Json(services).into_response())
}

/// Parameters: service, operation, error, slow (a duration or nothing), since, until (how long ago it began), came (how long ago at most it came here), limit, where (conditions).
fn query(pairs: &[(String, String)]) -> Result<Query, String> {
    let (mut query, now) = (Query::default(), unix_ns());
    // Spans from the future would stand before all others until their time has come.
    query.start.max = now + CLOCKS_DIFFER_NS;
    for (key, value) in pairs {
        match key.as_str() {
            "service" => query.service = Some(value.clone()),
            "operation" => query.operation = Some(value.clone()),
            "error" => query.is_error = Some(value != "false"),
            "slow" if value.is_empty() => query.duration.min = SLOW_NS,
            "slow" => query.duration.min = duration_ns(value)?,
            "since" => query.start.min = now.saturating_sub(duration_ns(value)?),
            "until" => query.start.max = now.saturating_sub(duration_ns(value)?),
            "came" => query.came_within_ms = Some(duration_ns(value)? / 1_000_000),
            "after" => {
                query.start.min = value.parse().map_err(|error| format!("after: {error}"))?
            }
            "where" => query.conditions.push(value.parse()?),
            "limit" => query.limit = value.parse().map_err(|error| format!("limit: {error}"))?,
            _ => {
                return Err(format!(
                    "{key} is not known: service, operation, error, slow, since, until, came, after, where and limit are"
                ));
            }
        }
    }
    query.limit = query.limit.clamp(1, super::jaeger::LIMIT_MAX);
    Ok(query)
}

async fn find(
    State(observe): State<Observe>,
    Parameters(pairs): Parameters<Vec<(String, String)>>,
) -> Response {
    let query = match query(&pairs) {
        Ok(query) => query,
        Err(why) => return refusal(StatusCode::BAD_REQUEST, &why),
    };
    let (traces, away) = observe.found(query).await;
    let traces: Vec<Value> = traces.iter().map(|(id, nodes)| line(id, nodes)).collect();
    away.mark(Json(traces).into_response())
}

impl Observe {
    /// A trace that somebody names. All or some of it may still be in programs, which are asked for it.
    pub(super) async fn asked_for(&self, id: TraceId) -> (Vec<(TraceId, Vec<Node>)>, AnswerGaps) {
        let ((traces, away), (status, _)) = tokio::join!(self.load(vec![id]), self.status());
        let holding = status["nodes_whose_programs_hold"].as_u64().unwrap_or(0);
        let may_come = match traces.first() {
            None => self.kept.has_programs() || holding > 0,
            Some((_, nodes)) => {
                let ends = nodes.iter().map(|node| node.entry.span.end_time_unix_nano);
                let is_young = ends
                    .max()
                    .is_some_and(|end| unix_ns().abs_diff(end) < PROGRAMS_HOLD_NS);
                is_young && holding > 0 && !self.kept.is_kept(&id)
            }
        };
        if !may_come {
            return (traces, away.with_lost(&status));
        }
        self.kept.ask_for([id]);
        if holding > u64::from(self.kept.is_held()) {
            tokio::time::sleep(NODES_LEARN).await;
        }
        let asked = tokio::time::Instant::now();
        while asked.elapsed() < PROGRAMS_SEND {
            tokio::time::sleep(PAUSE).await;
            if !traces.is_empty() || !self.load(vec![id]).await.0.is_empty() {
                // Others have sent theirs by then, too.
                tokio::time::sleep(PAUSE * 3).await;
                break;
            }
        }
        self.traces(vec![id]).await
    }
}

fn line(id: &TraceId, nodes: &[Node]) -> Value {
    let summary = summarize(nodes);
    json!({
        "trace": to_hex(id),
        "service": summary.service,
        "operation": summary.operation,
        "start_ns": summary.start_ns,
        "duration_ns": summary.end_ns.saturating_sub(summary.start_ns),
        "spans": summary.spans,
        "errors": summary.errors,
        "services": summary.services.keys().collect::<Vec<_>>(),
    })
}

async fn trace(State(observe): State<Observe>, Path(Named { id }): Path<Named>) -> Response {
    let Some(id) = from_hex::<16>(&id) else {
        return refusal(
            StatusCode::BAD_REQUEST,
            "a trace's id has up to 32 hexadecimal digits",
        );
    };
    let (traces, away) = observe.asked_for(id).await;
    let Some((id, nodes)) = traces.first() else {
        let why = "there is no such trace here";
        return away.mark(refusal(StatusCode::NOT_FOUND, why));
    };
    let spans = nodes.iter().map(|node| {
        let span = &node.entry.span;
        let attributes = span.attributes.iter();
        let attributes = attributes.map(|one| (one.key.clone(), one.value().map_or(Value::Null, plain)));
        let events = span.events.iter().map(|event| json!({ "time_ns": event.time_unix_nano, "name": event.name }));
        json!({
            "span": to_hex(&span.span_id),
            "depth": node.depth,
            "orphan": node.is_orphan,
            "service": node.entry.resource.service(),
            "name": span.name,
            "kind": kind_name(span.kind),
            "start_ns": span.start_time_unix_nano,
            "duration_ns": span.duration_ns(),
            "error": span.is_error(),
            "message": span.status.as_ref().map(|status| &status.message).filter(|message| !message.is_empty()),
            "attributes": Map::from_iter(attributes),
            "events": events.collect::<Vec<_>>(),
        })
    });
    let spans: Vec<Value> = spans.collect();
    let mut body = line(id, nodes);
    body["spans"] = spans.into();
    away.mark(Json(body).into_response())
}
