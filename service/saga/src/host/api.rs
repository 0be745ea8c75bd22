//! The HTTP API below `/saga/v1`, for applications that start sagas and for operators.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::{Json, Router};
use diwan_wire_admin::routes::saga as routes;
use diwan_wire_admin::saga::{
    self as api, SagaDetails, SagaException, SagaId, SagaList, SagaQuery, SagaRetry, SagaStep,
    StartSaga,
};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, ListQuery, Page, Period};
use diwan_wire_java::parse_exact_json;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::view::{is_stuck, machine_name};
use super::{HostError, Hosts, RecordView, SagaView, Start, Summary, definitions};
use crate::engine::{Ended, Saga, Sagas};

/// The variable in which a saga stores the value of [`TRACE_HEADER`] from its start.
pub const TRACE: &str = "_trace_";
/// SOFATracer's context header. The server that mounts the router translates other formats to it.
pub const TRACE_HEADER: &str = "new_rpc_trace_context";

const WAIT_MS_MAX: u64 = 60_000;
const DEFAULT_LIMIT: usize = 100;
impl Hosts {
    /// Returns the routes below `/saga/v1`.
    pub fn router(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_MACHINES, definitions::list_machines)
            .bind(routes::DEFINE_MACHINE, definitions::define_machine)
            .bind(routes::GET_MACHINE, definitions::get_machine)
            .bind(routes::CHECK_DEFINITION, definitions::check_definition)
            .bind(routes::LIST_SAGAS, list_sagas)
            .bind(routes::START_SAGA, start_saga)
            .bind(routes::GET_SAGA, get_saga)
            .bind(routes::OPERATE_ON_SAGA, operate_on_saga)
            .bind(routes::GET_SAGA_DRAWING, get_saga_drawing)
            .into_router()
    }
}

impl From<HostError> for ApiError {
    fn from(error: HostError) -> Self {
        let code = match error {
            HostError::Refused(_) => ErrorCode::Conflict,
            HostError::Log(_) => ErrorCode::Unavailable,
            HostError::Archive(_) => ErrorCode::Internal,
        };
        Self::new(code, error)
    }
}

fn to_api_saga(saga: Summary) -> api::Saga {
    api::Saga {
        id: saga.id,
        machine: saga.machine,
        tenant: saga.tenant,
        business_key: saga.business_key,
        status: saga.status.to_string(),
        compensation_status: saga.compensation_status.map(|status| status.to_string()),
        is_running: saga.is_running,
        started_ms: saga.started_ms,
        ended_ms: saga.ended_ms,
        states: saga.states,
        recovers_ms: saga.recovers_ms,
        tries: saga.tries,
        stuck: saga.stuck,
        trouble: saga.trouble,
        retry: saga.retry.map(|retry| SagaRetry {
            failures: retry.failures,
            due_ms: retry.due_ms,
        }),
        is_archived: saga.is_archived,
    }
}

/// Returns the ID of the trace to which the saga's calls belong.
#[cfg(feature = "role")]
fn trace_id(saga: &SagaView) -> Option<String> {
    use diwan_app_trace::SpanContext;
    let started = saga.variables.get(TRACE).and_then(Value::as_str);
    let context = started
        .and_then(crate::role::parse_trace)
        .unwrap_or_else(|| SpanContext::named("saga", &saga.id));
    Some(format!(
        "{:032x}",
        u128::from_be_bytes(context.trace_bytes())
    ))
}

/// Returns `None`, because only a node traces the calls of sagas.
#[cfg(not(feature = "role"))]
fn trace_id(_: &SagaView) -> Option<String> {
    None
}

fn details_response(saga: SagaView) -> Json<SagaDetails> {
    let step = |record: RecordView| SagaStep {
        id: record.id,
        state: record.state,
        status: record.status.to_string(),
        compensation_status: record.compensation_status.map(|status| status.to_string()),
        started_ms: record.started_ms,
        ended_ms: record.ended_ms,
        input: record.input,
        output: record.output,
        exception: record.exception.map(|exception| SagaException {
            class: exception.class.to_string(),
            ancestors: exception
                .ancestors
                .iter()
                .map(ToString::to_string)
                .collect(),
            message: exception.message,
            kind: format!("{:?}", exception.kind),
            code: exception.code.map(|code| format!("{code:?}")),
        }),
    };

    Json(SagaDetails {
        trace: trace_id(&saga),
        summary: to_api_saga(saga.summary),
        variables: saga.variables,
        history: saga.history.into_iter().map(step).collect(),
    })
}

/// Parses a request that contains variables, without rounding their numbers.
fn parse_with_variables<T: DeserializeOwned>(hosts: &Hosts, body: &[u8]) -> serde_json::Result<T> {
    // This parser's errors name a position in the body.
    let rounded = serde_json::from_slice(body)?;
    if !hosts.iter().all(|host| host.shared().knows_java()) {
        return Ok(rounded);
    }
    serde_json::from_value(parse_exact_json(body)?)
}

/// Parses the body like axum's `Json` extractor, whose statuses 415 and 422 are released.
fn parse_start_request(hosts: &Hosts, call: &ApiRequest) -> Result<StartSaga, ApiError> {
    let content_type = call.headers().get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|value| value.split(';').next());
    let media_type = media_type.unwrap_or_default().trim().to_ascii_lowercase();
    let subtype = media_type.strip_prefix("application/");

    if !subtype.is_some_and(|subtype| subtype == "json" || subtype.ends_with("+json")) {
        let message = "the request needs `Content-Type: application/json`";
        return Err(ApiError::with_status(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            message,
        ));
    }

    parse_with_variables(hosts, &call.body).map_err(|error| {
        if error.is_data() {
            ApiError::with_status(StatusCode::UNPROCESSABLE_ENTITY, error)
        } else {
            ApiError::invalid(error)
        }
    })
}

async fn start_saga(hosts: Hosts, call: ApiRequest) -> Reply<SagaDetails> {
    let mut request = parse_start_request(&hosts, &call)?;
    let trace = call.headers().get(TRACE_HEADER);
    if let Some(trace) = trace.and_then(|trace| trace.to_str().ok()) {
        request.params.insert(TRACE.to_owned(), trace.into());
    }

    if request.id.is_empty() {
        return Err(ApiError::invalid("the saga ID must not be empty"));
    }

    let timeout = Duration::from_millis(request.wait_ms.min(WAIT_MS_MAX));
    let start = Start {
        id: request.id,
        machine: request.machine,
        tenant: request.tenant,
        business_key: request.business_key,
        params: request.params,
    };
    Ok(details_response(hosts.start(start, timeout).await?))
}

struct SagaFilter {
    criteria: SagaQuery,
    query: ListQuery,
    /// The period in which a saga started.
    period: Period,
}

impl SagaFilter {
    fn matches(&self, saga: &Saga, sagas: &Sagas) -> bool {
        let matches_text = |text: &str| self.query.matches(text);

        (!self.criteria.stuck || is_stuck(saga))
            && (!self.criteria.running || saga.is_running)
            && self.period.includes(saga.started_ms)
            && self
                .criteria
                .machine
                .as_ref()
                .is_none_or(|expected| expected == machine_name(saga, sagas))
            && self
                .criteria
                .status
                .as_ref()
                .is_none_or(|expected| *expected == saga.status.to_string())
            && (!self.criteria.retrying || saga.retried_calls().next().is_some())
            && (matches_text(&saga.id)
                || matches_text(machine_name(saga, sagas))
                || saga.business_key.as_deref().is_some_and(matches_text))
    }

    fn live_page(&self, hosts: &Hosts) -> Page<Summary> {
        let mut items = Vec::new();
        let mut matched = 0;
        let limit = self.query.scan_limit();

        for host in hosts.iter() {
            host.shared().scan(|saga, sagas| {
                if matched == limit {
                    return ControlFlow::Break(());
                }
                if saga.parent.is_none() && self.matches(saga, sagas) {
                    if self.query.includes(matched) {
                        items.push(Summary::new(saga, sagas));
                    }
                    matched += 1;
                }
                ControlFlow::Continue(())
            });
        }

        Page {
            items,
            more: matched > self.query.end(),
            total: (matched < limit).then_some(matched),
        }
    }

    async fn archived_page(self: Arc<Self>, hosts: &Hosts) -> Result<Page<Summary>, HostError> {
        let filter = self.clone();
        let matches = move |saga: &Saga, sagas: &Sagas| filter.matches(saga, sagas);
        let (summaries, is_truncated) = hosts.ended(self.query.end().max(1), matches).await?;
        let mut page = self.query.page_of_prefix(summaries, is_truncated);

        if self.query.count && page.total.is_none() {
            let mut total = 0;
            for host in hosts.iter() {
                let filter = self.clone();
                let shared = host.shared().clone();
                let count = host.query_archive(move |archive| {
                    archive.count(&|record| {
                        let ended = serde_json::from_slice::<Ended>(&record.value);
                        ended.is_ok_and(|ended| filter.matches(&ended.saga, &shared.lock()))
                    })
                });
                total += count.await?.unwrap_or(0);
            }
            page.total = Some(total);
        }

        Ok(page)
    }
}

async fn list_sagas(hosts: Hosts, call: ApiRequest) -> Reply<SagaList> {
    let filter = SagaFilter {
        criteria: call.query()?,
        period: call.query()?,
        query: call
            .list_query()?
            .with_limit_bounds(DEFAULT_LIMIT, usize::MAX),
    };

    let page = if filter.criteria.ended {
        Arc::new(filter).archived_page(&hosts).await?
    } else {
        filter.live_page(&hosts)
    };

    Ok(Json(SagaList {
        sagas: page.items.into_iter().map(to_api_saga).collect(),
        more: page.more,
        total: page.total,
        living: hosts.iter().map(|host| host.shared().lock().len()).sum(),
    }))
}

/// Returns the [`api::SagaDrawing`] of the definition that a saga runs.
async fn get_saga_drawing(hosts: Hosts, call: ApiRequest) -> Reply<Value> {
    if call.path_parameter("operation") != "drawing" {
        return Err(ApiError::not_found(
            "not found: only `drawing` can be requested with GET",
        ));
    }
    let id = call.path_parameter("id");
    let missing = || ApiError::not_found(format!("saga {id} or its definition does not exist"));
    hosts.drawing(id).await?.map(Json).ok_or_else(missing)
}

async fn get_saga(hosts: Hosts, call: ApiRequest) -> Reply<SagaDetails> {
    let id = call.path_parameter("id");
    hosts.find(id).await?.map(details_response).ok_or_else(|| {
        ApiError::not_found(format!(
            "saga {id} is neither live nor in this node's archive"
        ))
        .with_missing_object("saga", id)
    })
}

async fn operate_on_saga(hosts: Hosts, call: ApiRequest) -> Reply<SagaId> {
    let id = call.path_parameter("id").to_owned();
    let operation = call.path_parameter("operation");
    let params: Map<String, Value> = if call.body.is_empty() {
        Map::new()
    } else {
        parse_with_variables(&hosts, &call.body).map_err(ApiError::invalid)?
    };

    tracing::info!(
        saga = id,
        operation,
        "an operator requested an operation on a saga"
    );

    let host = hosts.host_holding(&id).await?;
    match operation {
        "forward" => host.forward(id.clone(), params, false).await?,
        "skip" => host.forward(id.clone(), params, true).await?,
        "compensate" => host.compensate(id.clone(), params).await?,
        "forget" => host.forget(id.clone()).await?,
        "reload" => host.reload(&id).await?,
        _ => {
            let message = "unknown operation: use forward, skip, compensate, forget or reload";
            return Err(ApiError::not_found(message));
        }
    }

    Ok(Json(SagaId { id }))
}
