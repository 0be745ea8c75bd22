//! The admin API for traces, which `diwan trace` and `diwan top` use.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use diwan_core_clock::unix_ns;
use diwan_core_cold::ColdSort as _;
use diwan_core_net::admission::TelemetryMemoryError;
use diwan_wire_admin::observe::{
    DependencyList, ObserveStatus, Operation, OperationList, OperationQuery,
    OperationStatisticsList, ReceivedRequests, ServiceCalls, ServiceSize, Span, SpanCounts,
    SpanEvent, SpanLink, StatisticsQuery, StoreSize, Trace, TraceSummary,
};
use diwan_wire_admin::routes::observe as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, with_total};
use diwan_wire_admin::{ApiError, Period, Reason};
use diwan_wire_otlp::{KeyValue, parse_trace_id, to_hex};
use serde_json::{Map, Value};

use super::jaeger::{LIMIT_MAX, add_tag_conditions};
use super::loading::{LoadedTrace, memory_error_status, write_json};
use super::times::parse_duration_ns;
use super::{IngestProtocol, TraceService};
use crate::anomalies::CLOCK_SKEW_NS_MAX;
use crate::store::{Comparison, Condition, NanosecondRange, SpanFilter, SpanQuery, TraceId};
use crate::trace::{TraceNode, kind_name, summarize_trace, value_to_json as plain};

/// Default threshold for a slow call, in nanoseconds.
const DEFAULT_SLOW_NS: u64 = 1_000_000_000;
/// Default period of the dependency graph and of statistics, in milliseconds.
const DEFAULT_PERIOD_MS: u64 = 3_600_000;
/// The attribute with the ID of a span's Seata transaction.
const XID_ATTRIBUTE: &str = "seata.xid";
/// The attribute in which OpenTelemetry's agent records the values of Seata's HTTP header, as a list.
const XID_HEADER_ATTRIBUTE: &str = "http.request.header.tx_xid";

impl TraceService {
    /// Returns the routes below `/observe/v1/`.
    pub fn admin_routes(&self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::GET_STATUS, get_status)
            .bind(routes::LIST_SERVICE_CALLS, list_service_calls)
            .bind(routes::LIST_OPERATIONS, list_operations)
            .bind(routes::LIST_DEPENDENCIES, list_dependencies)
            .bind(routes::LIST_OPERATION_STATISTICS, list_operation_statistics)
            .bind(routes::FIND_TRACES, find_traces)
            .bind(routes::GET_TRACE, get_trace)
            .into_router()
    }

    /// Returns the status of this node alone.
    pub(super) fn local_status(&self) -> ObserveStatus {
        let counters = self.store.counters();
        let size = self.store.size();
        let received = IngestProtocol::ALL.map(|(protocol, name)| {
            let (requests, malformed) = self.received.counts_for(protocol);
            (
                name.to_owned(),
                ReceivedRequests {
                    requests,
                    malformed,
                },
            )
        });

        let mut services = BTreeMap::<String, ServiceSize>::new();
        for operation in self.store.operations() {
            let sum = services.entry(operation.service).or_default();
            sum.spans += operation.spans;
            sum.bytes += operation.bytes;
        }

        let count = |counter: &AtomicU64| counter.load(Relaxed);
        let dropped = [
            ("invalid", &counters.invalid),
            ("busy", &counters.busy),
            ("disk", &counters.disk),
        ];
        let applications = self.kept.span_counts().into_iter().map(|(name, counts)| {
            (
                name,
                SpanCounts {
                    sent: counts.sent,
                    dropped: counts.dropped,
                },
            )
        });

        ObserveStatus {
            kept: StoreSize {
                spans: size.spans,
                bytes: size.bytes,
                segments: size.segments,
            },
            received: received.into(),
            stored: count(&counters.stored),
            dropped: dropped
                .map(|(reason, spans)| (reason.to_owned(), count(spans)))
                .into(),
            shortened: count(&counters.shortened),
            expired_segments: count(&counters.expired),
            damaged: count(&counters.corrupt),
            services,
            programs: applications.collect(),
            nodes_whose_programs_hold: u64::from(self.kept.has_buffering_application()),
            nodes: 1,
        }
    }
}

fn to_api_error(error: TelemetryMemoryError) -> ApiError {
    if memory_error_status(error).is_client_error() {
        return ApiError::invalid(error);
    }
    ApiError::unavailable(error)
}

async fn get_status(observe: TraceService, _: ApiRequest) -> Result<Response, ApiError> {
    let (status, gaps) = observe.status().await;
    Ok(gaps.add_header(Json(status).into_response()))
}

/// Lists the calls of each service in the last minute, the busiest service first.
async fn list_service_calls(observe: TraceService, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.list_query()?;
    let (mut active, gaps) = observe.recent_activity().await;
    active.retain(|activity| query.matches(&activity.service));
    active.cold_sort_by_key(|activity| std::cmp::Reverse(activity.calls));

    let services = active.iter().map(|activity| ServiceCalls {
        service: activity.service.clone(),
        calls: activity.calls,
        per_second: activity.calls as f64 / activity.seconds,
        errors: activity.errors,
        error_share: activity.errors as f64 / activity.calls.max(1) as f64,
        p50_us: activity.quantile_us(0.5),
        p99_us: activity.quantile_us(0.99),
    });
    let page = query.page(services.collect());
    Ok(gaps.add_header(with_total(page.items, page.total)))
}

async fn list_operations(observe: TraceService, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.list_query()?.with_limit_bounds(1_000, usize::MAX);
    let OperationQuery { service } = call.query()?;
    let (mut matching, gaps) = observe.operations().await;
    let services = BTreeSet::from_iter(matching.iter().map(|operation| &operation.service))
        .into_iter()
        .cloned()
        .collect();

    matching.retain(|operation| {
        service
            .as_ref()
            .is_none_or(|name| *name == operation.service)
            && query.matches(&operation.name)
    });
    let page = query.page(matching);
    let operations = page.items.into_iter().map(|operation| Operation {
        service: operation.service,
        name: operation.name,
        kind: kind_name(operation.kind).to_owned(),
        spans: operation.spans,
    });

    let list = OperationList {
        operations: operations.collect(),
        more: page.more,
        total: page.total,
        services,
    };
    Ok(gaps.add_header(Json(list).into_response()))
}

async fn list_dependencies(observe: TraceService, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.list_query()?;
    let range = period_to_range(call.query()?);
    let (mut matching, gaps) = observe
        .dependencies(range, true)
        .await
        .map_err(to_api_error)?;
    matching.retain(|dependency| {
        query.matches(&dependency.caller) || query.matches(&dependency.callee)
    });
    let page = query.page(matching);
    let list = DependencyList {
        dependencies: page.items,
        more: page.more,
        total: page.total,
    };
    Ok(gaps.add_header(Json(list).into_response()))
}

async fn list_operation_statistics(
    observe: TraceService,
    call: ApiRequest,
) -> Result<Response, ApiError> {
    let query = call.list_query()?.with_limit_bounds(1_000, usize::MAX);
    let StatisticsQuery { service } = call.query()?;
    let (totals, gaps) = observe
        .statistics(service, period_to_range(call.query()?))
        .await;
    let page = query.page(
        totals
            .into_operations()
            .filter(|operation| query.matches(&operation.name))
            .collect(),
    );

    let list = OperationStatisticsList {
        operations: page.items,
        more: page.more,
        total: page.total,
    };
    Ok(gaps.add_header(Json(list).into_response()))
}

fn period_to_range(Period { from_ms, to_ms }: Period) -> NanosecondRange {
    let to_ms = to_ms.unwrap_or_else(diwan_core_clock::unix_ms);
    let from_ms = from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_PERIOD_MS));
    NanosecondRange {
        min: from_ms.saturating_mul(1_000_000),
        max: last_ns(to_ms),
    }
}

/// Returns the last nanosecond of a millisecond.
fn last_ns(ms: u64) -> u64 {
    ms.saturating_mul(1_000_000).saturating_add(999_999)
}

/// Adds a condition. An equality also matches the tags that Jaeger derives from a span's fields,
/// such as `error`. The search for a transaction also finds the spans that have only its header.
fn add_condition(query: &mut SpanQuery, condition: Condition) {
    if condition.comparison != Comparison::Equal {
        query.conditions.push(condition);
        return;
    }
    if condition.key != XID_ATTRIBUTE {
        add_tag_conditions(query, [(condition.key, condition.value)]);
        return;
    }

    let header = Condition {
        key: XID_HEADER_ATTRIBUTE.to_owned(),
        comparison: Comparison::Equal,
        value: Value::from_iter([condition.value.as_str()]).to_string(),
    };
    query
        .filters
        .push(SpanFilter::Any(vec![condition.into(), header.into()]));
}

/// Parses the parameters of a [`diwan_wire_admin::observe::TraceQuery`] and the limit.
fn parse_trace_query(pairs: &[(String, String)]) -> Result<SpanQuery, String> {
    let mut query = SpanQuery::default();
    let now = unix_ns();
    // Exclude spans with future timestamps, which would otherwise always be listed first.
    query.start.max = now + CLOCK_SKEW_NS_MAX;

    for (key, value) in pairs {
        let duration_ns = || parse_duration_ns(value).map_err(|error| error.to_string());
        let number = || {
            value
                .parse::<u64>()
                .map_err(|error| format!("invalid parameter `{key}`: {error}"))
        };
        match key.as_str() {
            "service" => query.service = Some(value.clone()),
            "operation" => query.operation = Some(value.clone()),
            "error" => query.is_error = Some(value != "false"),
            "slow" if value.is_empty() => query.duration.min = DEFAULT_SLOW_NS,
            "slow" => query.duration.min = duration_ns()?,
            "since" => query.start.min = now.saturating_sub(duration_ns()?),
            "until" => query.start.max = now.saturating_sub(duration_ns()?),
            "came" => query.came_within_ms = Some(duration_ns()? / 1_000_000),
            "after" => query.start.min = number()?,
            "from_ms" => query.start.min = number()?.saturating_mul(1_000_000),
            "to_ms" => query.start.max = last_ns(number()?),
            "max_duration" => query.duration.max = duration_ns()?,
            "where" => {
                let condition = value.parse::<Condition>();
                add_condition(&mut query, condition.map_err(|error| error.to_string())?);
            }
            "offset" | "count" | "ignore_case" => {}
            "limit" => {
                query.limit = value
                    .parse()
                    .map_err(|error| format!("invalid parameter `limit`: {error}"))?
            }
            _ => {
                return Err(format!(
                    "unknown parameter {key}: expected service, operation, error, slow, \
                     max_duration, since, until, from_ms, to_ms, came, after, where, limit, \
                     offset or count"
                ));
            }
        }
    }

    query.limit = query.limit.clamp(1, LIMIT_MAX);
    Ok(query)
}

async fn find_traces(observe: TraceService, call: ApiRequest) -> Result<Response, ApiError> {
    let mut query = parse_trace_query(&call.query::<Vec<_>>()?).map_err(|reason| {
        ApiError::invalid(&reason).with_reason(Reason::InvalidQuery, &[("detail", &reason)])
    })?;

    let mut paging = call.list_query()?;
    paging.limit = Some(query.limit);
    // Only the newest `LIMIT_MAX` matches can be listed or counted.
    let scan_limit = paging.scan_limit().min(LIMIT_MAX + 1);
    query.limit = scan_limit;

    let (mut ids, mut gaps) = observe.find_trace_ids(query).await;
    let is_truncated = ids.len() == scan_limit;
    ids.truncate(LIMIT_MAX);
    let page = paging.page_of_prefix(ids, is_truncated);

    let loaded = observe
        .load_traces_with_losses(page.items)
        .await
        .map_err(to_api_error)?;
    let summarize = move || {
        let loaded = loaded;
        let summaries = loaded
            .traces
            .iter()
            .map(|(id, nodes)| describe_trace(id, nodes));
        (Vec::from_iter(summaries), loaded.gaps)
    };
    let (summaries, load_gaps) = tokio::task::spawn_blocking(summarize)
        .await
        .map_err(ApiError::internal)?;

    gaps.merge(load_gaps);
    Ok(gaps.add_header(with_total(summaries, page.total)))
}

fn describe_trace(id: &TraceId, nodes: &[TraceNode]) -> TraceSummary {
    let summary = summarize_trace(nodes);
    TraceSummary {
        trace: to_hex(id),
        service: summary.service,
        operation: summary.operation,
        start_ns: summary.start_ns,
        duration_ns: summary.end_ns.saturating_sub(summary.start_ns),
        spans: summary.spans,
        errors: summary.errors,
        services: summary.services.into_keys().collect(),
    }
}

fn attributes_to_json(key_values: &[KeyValue]) -> Map<String, Value> {
    let pairs = key_values.iter().map(|attribute| {
        (
            attribute.key.clone(),
            attribute.value().map_or(Value::Null, plain),
        )
    });
    pairs.collect()
}

/// Describes the spans, and the distinct resources to which they refer.
fn describe_spans(nodes: &[TraceNode]) -> (Vec<Span>, Vec<Map<String, Value>>) {
    let mut resources = Vec::new();
    let mut by_address = HashMap::new();
    let mut by_content = HashMap::new();
    let spans = nodes.iter().map(|node| {
        // The spans of one block share their resource, but each block has its own copy.
        let index = by_address
            .entry(Arc::as_ptr(&node.entry.resource))
            .or_insert_with(|| {
                let resource = attributes_to_json(&node.entry.resource.attributes);
                *by_content.entry(resource.clone()).or_insert_with(|| {
                    resources.push(resource);
                    resources.len() - 1
                })
            });
        describe_span(node, *index)
    });
    (spans.collect(), resources)
}

fn describe_span(node: &TraceNode, resource: usize) -> Span {
    let span = &node.entry.span;
    let events = span.events.iter().map(|event| SpanEvent {
        time_ns: event.time_unix_nano,
        name: event.name.clone(),
        attributes: attributes_to_json(&event.attributes),
    });
    let links = span.links.iter().map(|link| SpanLink {
        trace: to_hex(&link.trace_id),
        span: to_hex(&link.span_id),
    });
    let message = span.status.as_ref().map(|status| status.message.clone());

    Span {
        span: to_hex(&span.span_id),
        depth: node.depth,
        orphan: node.is_orphan,
        service: node.entry.resource.service().to_owned(),
        name: span.name.clone(),
        kind: kind_name(span.kind).to_owned(),
        start_ns: span.start_time_unix_nano,
        duration_ns: span.duration_ns(),
        error: span.is_error(),
        message: message.filter(|message| !message.is_empty()),
        attributes: attributes_to_json(&span.attributes),
        events: events.collect(),
        parent: (!span.parent_span_id.is_empty()).then(|| to_hex(&span.parent_span_id)),
        resource,
        links: links.collect(),
    }
}

async fn get_trace(observe: TraceService, call: ApiRequest) -> Result<Response, ApiError> {
    let invalid = || {
        ApiError::invalid(
            "invalid trace ID: expected up to 32 hexadecimal digits, or SkyWalking's ID",
        )
    };
    let id = parse_trace_id(call.path_parameter("id")).ok_or_else(invalid)?;
    let loaded = observe
        .load_awaiting_buffered_spans(id)
        .await
        .map_err(to_api_error)?;
    if loaded.traces.is_empty() {
        let error = ApiError::not_found(loaded.gaps.qualify_not_found("trace not found"))
            .with_missing_object("trace", to_hex(&id));
        return Ok(loaded.gaps.add_header(error.into_response()));
    }
    let write = move |trace, out: &mut _| write_trace(trace, observe.log_url.as_deref(), out);
    Ok(loaded.into_response(Default::default(), write).await)
}

fn write_trace((id, nodes): LoadedTrace, log_url: Option<&str>, out: &mut Vec<u8>) {
    let summary = describe_trace(&id, &nodes);
    let (spans, resources) = describe_spans(&nodes);
    let trace = Trace {
        trace: summary.trace,
        service: summary.service,
        operation: summary.operation,
        start_ns: summary.start_ns,
        duration_ns: summary.duration_ns,
        spans,
        resources,
        errors: summary.errors,
        services: summary.services,
        log_url: log_url.map(str::to_owned),
    };
    write_json(&trace, out);
}
