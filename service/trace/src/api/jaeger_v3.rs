//! Jaeger's query API v3, which returns traces in the OTLP format.
//!
//! Source: jaegertracing/jaeger:cmd/jaeger/internal/extension/jaegerquery/internal/apiv3

use std::collections::HashMap;

use axum::extract::{Path, Query as Parameters, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use diwan_wire_otlp::{KeyValue, ResourceSpans, ScopeSpans, from_hex, to_hex};
use serde_json::{Value, json};

use super::jaeger::add_tag_conditions;
use super::loading::{LoadResult, LoadedTrace, LoadedTraces, memory_error_status, write_json};
use super::nodes::ResultGaps;
use super::times::{parse_duration_ns, parse_timestamp_ns};
use super::{TraceService, jaeger_filter};
use crate::store::{NanosecondRange, SpanQuery};
use crate::trace::{TraceNode, kind_name, summarize_trace};

/// The attribute in which Jaeger reports a problem with a span.
const WARNINGS_ATTRIBUTE: &str = "@jaeger@warnings";

type QueryPairs = Parameters<Vec<(String, String)>>;

pub(super) fn v3_routes() -> Router<TraceService> {
    Router::new()
        .route("/api/v3/services", get(list_services))
        .route("/api/v3/operations", get(list_operations))
        .route("/api/v3/traces", get(find_traces))
        .route("/api/v3/traces/{id}", get(get_trace))
        .route("/api/v3/trace-summaries", get(list_trace_summaries))
}

fn error_response(status: StatusCode, reason: &str) -> Response {
    let error = json!({ "httpCode": status.as_u16(), "message": reason });
    (status, Json(json!({ "error": error }))).into_response()
}

/// Returns a response with a list. An incomplete one has the additional field `warnings`.
fn list_response(mut body: Value, gaps: &ResultGaps) -> Response {
    if let Some(omission) = gaps.omission() {
        body["warnings"] = json!([omission]);
    }
    gaps.add_header(Json(body).into_response())
}

/// Returns the parameter `key`, or its older snake-case form such as `query.start_time_min`.
fn first_parameter<'a>(pairs: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let mut snake_case_key = String::new();
    for char in key.chars() {
        if char.is_ascii_uppercase() {
            snake_case_key.push('_');
        }
        snake_case_key.push(char.to_ascii_lowercase());
    }

    let value = |wanted_key: &str| {
        pairs
            .iter()
            .find(|(name, value)| name == wanted_key && !value.is_empty())
    };
    value(key)
        .or_else(|| value(&snake_case_key))
        .map(|(_, value)| value.as_str())
}

async fn list_services(State(observe): State<TraceService>) -> Response {
    let (services, gaps) = observe.services().await;
    list_response(json!({ "services": services }), &gaps)
}

async fn list_operations(
    State(observe): State<TraceService>,
    Parameters(pairs): QueryPairs,
) -> Response {
    let service = first_parameter(&pairs, "service").unwrap_or("");
    let kind = first_parameter(&pairs, "spanKind");

    let (operations, gaps) = observe.operations().await;
    let matching = operations.into_iter().filter(|operation| {
        operation.service == service && kind.is_none_or(|kind| kind == kind_name(operation.kind))
    });
    let operations: Vec<_> = matching
        .map(|operation| json!({ "name": operation.name, "spanKind": kind_name(operation.kind) }))
        .collect();
    list_response(json!({ "operations": operations }), &gaps)
}

fn parse_search_query(pairs: &[(String, String)]) -> Result<SpanQuery, String> {
    let malformed = |key: &str, reason: String| format!("malformed parameter {key}: {reason}");
    let time = |key: &str| match first_parameter(pairs, key) {
        None => Err("query.startTimeMin and query.startTimeMax are required".to_owned()),
        Some(text) => parse_timestamp_ns(text).map_err(|error| malformed(key, error.to_string())),
    };
    let duration = |key: &str, unset: u64| match first_parameter(pairs, key) {
        None => Ok(unset),
        Some(text) => parse_duration_ns(text).map_err(|error| malformed(key, error.to_string())),
    };

    let limit =
        first_parameter(pairs, "query.searchDepth").or(first_parameter(pairs, "query.numTraces"));
    let limit = limit.map_or(Ok(0), str::parse::<usize>);
    let attributes = first_parameter(pairs, "query.attributes").unwrap_or("{}");
    let attributes: HashMap<String, String> = serde_json::from_str(attributes)
        .map_err(|error| malformed("query.attributes", error.to_string()))?;

    let mut query = SpanQuery {
        service: first_parameter(pairs, "query.serviceName").map(str::to_owned),
        operation: first_parameter(pairs, "query.operationName").map(str::to_owned),
        start: NanosecondRange {
            min: time("query.startTimeMin")?,
            max: time("query.startTimeMax")?,
        },
        duration: NanosecondRange {
            min: duration("query.durationMin", 0)?,
            max: duration("query.durationMax", u64::MAX)?,
        },
        limit: limit
            .map(super::jaeger::effective_limit)
            .map_err(|error| malformed("query.searchDepth", error.to_string()))?,
        ..SpanQuery::default()
    };

    if query.start.min >= query.start.max {
        return Err("query.startTimeMin must be before query.startTimeMax".to_owned());
    }

    if let Some(filter) = first_parameter(pairs, "query.filter") {
        let conflicting = [
            "serviceName",
            "operationName",
            "durationMin",
            "durationMax",
            "attributes",
        ];
        let is_present = |name: &str| first_parameter(pairs, &format!("query.{name}")).is_some();
        if let Some(other) = conflicting.into_iter().find(|name| is_present(name)) {
            return Err(format!(
                "invalid query filter: it cannot be combined with {other}; express those predicates in the filter instead"
            ));
        }
        jaeger_filter::parse_filter(filter, &mut query).map_err(|error| error.to_string())?;
    }

    add_tag_conditions(&mut query, attributes);
    Ok(query)
}

/// A response with an error, which is boxed because it is large.
type Rejection = Box<Response>;

fn check_loaded(loaded: LoadResult) -> Result<LoadedTraces, Rejection> {
    loaded.map_err(|error| error_response(memory_error_status(error), &error.to_string()).into())
}

async fn search_traces(
    observe: &TraceService,
    pairs: &[(String, String)],
) -> Result<LoadedTraces, Rejection> {
    let query = parse_search_query(pairs)
        .map_err(|reason| error_response(StatusCode::BAD_REQUEST, &reason))?;
    check_loaded(observe.search_traces(query).await)
}

/// Groups the spans of a trace by resource and scope.
fn to_resource_spans(nodes: Vec<TraceNode>) -> Vec<ResourceSpans> {
    let mut resource_spans: Vec<ResourceSpans> = Vec::new();
    let mut indexes = HashMap::new();
    for TraceNode { entry, .. } in nodes {
        let key = (
            std::sync::Arc::as_ptr(&entry.resource),
            std::sync::Arc::as_ptr(&entry.scope),
        );
        let index = *indexes.entry(key).or_insert_with(|| {
            resource_spans.push(ResourceSpans {
                resource: Some((*entry.resource).clone()),
                scope_spans: vec![ScopeSpans {
                    scope: Some((*entry.scope).clone()),
                    spans: Vec::new(),
                    schema_url: entry.scope.stored_schema_url.clone(),
                }],
                schema_url: entry.resource.stored_schema_url.clone(),
            });
            resource_spans.len() - 1
        });
        resource_spans[index].scope_spans[0].spans.push(entry.span);
    }
    resource_spans
}

/// Returns the traces as an OTLP response. If it is incomplete, the first span of each trace has a
/// warning.
async fn traces_response(loaded: Result<LoadedTraces, Rejection>) -> Response {
    let loaded = match loaded {
        Ok(loaded) if loaded.traces.is_empty() => {
            let message = loaded.gaps.qualify_not_found("No traces found");
            return loaded
                .gaps
                .add_header(error_response(StatusCode::NOT_FOUND, &message));
        }
        Ok(loaded) => loaded,
        Err(response) => return *response,
    };

    let omission = loaded.gaps.omission();
    let write_trace = move |(_, mut nodes): LoadedTrace, out: &mut Vec<u8>| {
        if let Some((first, omission)) = nodes.first_mut().zip(omission.as_deref()) {
            first
                .entry
                .span
                .attributes
                .push(KeyValue::text(WARNINGS_ATTRIBUTE, omission));
        }
        for (index, resource) in to_resource_spans(nodes).iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_json(resource, out);
        }
    };

    let frame = [r#"{"result":{"resourceSpans":["#, "]}}"].map(str::to_owned);
    loaded.into_response(frame, write_trace).await
}

async fn find_traces(
    State(observe): State<TraceService>,
    Parameters(pairs): QueryPairs,
) -> Response {
    traces_response(search_traces(&observe, &pairs).await).await
}

async fn get_trace(State(observe): State<TraceService>, Path(id): Path<String>) -> Response {
    let Some(id) = from_hex::<16>(&id) else {
        let reason = "malformed parameter trace_id: expected up to 32 hexadecimal digits";
        return error_response(StatusCode::BAD_REQUEST, reason);
    };
    traces_response(check_loaded(observe.load_awaiting_buffered_spans(id).await)).await
}

fn write_summary((id, nodes): LoadedTrace, out: &mut Vec<u8>) {
    let summary = summarize_trace(&nodes);
    let services = summary.services.iter().map(|(name, (spans, errors))| {
        json!({ "name": name, "spanCount": spans, "errorSpanCount": errors })
    });

    let summary = json!({
        "traceId": to_hex(&id),
        "rootServiceName": summary.service,
        "rootOperationName": summary.operation,
        "minStartTimeUnixNano": summary.start_ns.to_string(),
        "maxEndTimeUnixNano": summary.end_ns.to_string(),
        "spanCount": summary.spans,
        "errorSpanCount": summary.errors,
        "orphanSpanCount": summary.orphans,
        "services": services.collect::<Vec<_>>(),
    });
    write_json(&summary, out);
}

async fn list_trace_summaries(
    State(observe): State<TraceService>,
    Parameters(pairs): QueryPairs,
) -> Response {
    let loaded = match search_traces(&observe, &pairs).await {
        Ok(loaded) => loaded,
        Err(response) => return *response,
    };

    let after = match loaded.gaps.omission() {
        Some(omission) => format!(r#"],"warnings":{}}}"#, json!([omission])),
        None => "]}".to_owned(),
    };
    loaded
        .into_response([r#"{"summaries":["#.to_owned(), after], write_summary)
        .await
}
