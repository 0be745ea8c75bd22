//! Jaeger's query API v3, which returns traces in the OTLP format.
//!
//! Source: jaegertracing/jaeger:cmd/jaeger/internal/extension/jaegerquery/internal/apiv3

use std::collections::HashMap;

use axum::extract::{Path, Query as Parameters, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use diwan_wire_otlp::{ExportTraceServiceRequest, ResourceSpans, ScopeSpans, from_hex, to_hex};
use serde_json::json;

use super::jaeger::add_tag_conditions;
use super::nodes::ResultGaps;
use super::times::{parse_duration_ns, parse_timestamp_ns};
use super::{TraceService, jaeger_filter};
use crate::store::{NanosecondRange, SpanQuery, TraceId};
use crate::trace::{TraceNode, kind_name, summarize_trace};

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
    gaps.add_header(Json(json!({ "services": services })).into_response())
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
    gaps.add_header(Json(json!({ "operations": operations })).into_response())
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

async fn search_traces(
    observe: &TraceService,
    pairs: &[(String, String)],
) -> Result<(Vec<(TraceId, Vec<TraceNode>)>, ResultGaps), Box<Response>> {
    let query = parse_search_query(pairs)
        .map_err(|reason| error_response(StatusCode::BAD_REQUEST, &reason))?;
    Ok(observe.search_traces(query).await)
}

/// Returns the traces as an OTLP response, with spans grouped by resource and scope.
fn traces_response((traces, gaps): (Vec<(TraceId, Vec<TraceNode>)>, ResultGaps)) -> Response {
    if traces.is_empty() {
        return gaps.add_header(error_response(StatusCode::NOT_FOUND, "No traces found"));
    }

    let mut resource_spans: Vec<ResourceSpans> = Vec::new();
    for (_, nodes) in traces {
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
    }

    let result = json!({ "result": ExportTraceServiceRequest { resource_spans } });
    gaps.add_header(Json(result).into_response())
}

async fn find_traces(
    State(observe): State<TraceService>,
    Parameters(pairs): QueryPairs,
) -> Response {
    match search_traces(&observe, &pairs).await {
        Ok(traces) => traces_response(traces),
        Err(response) => *response,
    }
}

async fn get_trace(State(observe): State<TraceService>, Path(id): Path<String>) -> Response {
    match from_hex::<16>(&id) {
        Some(id) => traces_response(observe.load_awaiting_buffered_spans(id).await),
        None => error_response(
            StatusCode::BAD_REQUEST,
            "malformed parameter trace_id: expected up to 32 hexadecimal digits",
        ),
    }
}

async fn list_trace_summaries(
    State(observe): State<TraceService>,
    Parameters(pairs): QueryPairs,
) -> Response {
    let (traces, gaps) = match search_traces(&observe, &pairs).await {
        Ok(result) => result,
        Err(response) => return *response,
    };

    let summaries = traces.iter().map(|(id, nodes)| {
        let summary = summarize_trace(nodes);
        let services = summary.services.iter();
        let services = services.map(|(name, (spans, errors))| json!({ "name": name, "spanCount": spans, "errorSpanCount": errors }));
        json!({
            "traceId": to_hex(id),
            "rootServiceName": summary.service,
            "rootOperationName": summary.operation,
            "minStartTimeUnixNano": summary.start_ns.to_string(),
            "maxEndTimeUnixNano": summary.end_ns.to_string(),
            "spanCount": summary.spans,
            "errorSpanCount": summary.errors,
            "orphanSpanCount": summary.orphans,
            "services": services.collect::<Vec<_>>(),
        })
    });

    let summaries = json!({ "summaries": summaries.collect::<Vec<_>>() });
    gaps.add_header(Json(summaries).into_response())
}
