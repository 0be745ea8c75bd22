//! The HTTP API below `/saga/v1`, for applications that start sagas and for operators.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::{Json, Router};
use diwan_wire_admin::routes::saga as routes;
use diwan_wire_admin::saga::{
    self as api, SagaDetails, SagaException, SagaId, SagaList, SagaOperationQuery, SagaQuery,
    SagaRetry, SagaStep, SagaWait, StartSaga,
};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, ListQuery, Page, Period};
use diwan_wire_java::{parse_exact_json, parse_plain_json};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::start::PlainParams;
use super::view::{is_stuck, is_waiting, machine_name};
use super::{HostError, Hosts, RecordView, SagaView, Start, Summary, definitions, signals};
use crate::engine::{Command, Ended, Saga, SagaRef, Sagas, TRACE_VARIABLE};

/// The variable in which a saga stores the value of [`TRACE_HEADER`] from its start.
pub const TRACE: &str = TRACE_VARIABLE;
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
            .bind(routes::SIGNAL_SAGA, signals::signal_saga)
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
        waits: Vec::new(),
    }
}

fn waits_of(saga: &Saga, sagas: &Sagas) -> Vec<SagaWait> {
    let waits = sagas.open_waits(saga).into_iter().map(|wait| SagaWait {
        state: wait.state,
        signal: wait.signal,
        deadline_ms: sagas.date_ms(wait.deadline_ms),
    });
    waits.collect()
}

/// Adds the signals for which a live saga waits, and those that it keeps.
fn add_signals(hosts: &Hosts, details: &mut SagaDetails) {
    for host in hosts.iter() {
        let sagas = host.shared().lock();
        if let Some(saga) = sagas.find(&details.summary.id).map(SagaRef::read) {
            details.summary.waits = waits_of(&saga, &sagas);
            details.kept_signals = saga.kept_signals().map(str::to_owned).collect();
        }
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

fn to_api_details(hosts: &Hosts, saga: SagaView) -> SagaDetails {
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

    let mut details = SagaDetails {
        trace: trace_id(&saga),
        summary: to_api_saga(saga.summary),
        variables: saga.variables,
        history: saga.history.into_iter().map(step).collect(),
        kept_signals: Vec::new(),
        lacks_history: false,
    };
    if details.summary.is_running || details.summary.stuck {
        add_signals(hosts, &mut details);
    }
    details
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
    let content_type = call
        .headers()
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let media_type = content_type
        .and_then(|value| value.split(';').next())
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase();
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

/// Parses the parameters of a valid start request again, as plain data.
fn parse_plain_params(body: &[u8], params: &Map<String, Value>) -> PlainParams {
    // A marker contains one of these characters, unless it is written with an escape.
    if !body.iter().any(|byte| b"$@\\".contains(byte)) {
        return None;
    }
    // If a parameter's own name is a marker, a definition with plain parameters rejects the start.
    match parse_plain_json(body).ok()?.get_mut("params")?.take() {
        Value::Object(plain) if plain != *params => Some(plain),
        _ => None,
    }
}

async fn start_saga(hosts: Hosts, call: ApiRequest) -> Reply<SagaDetails> {
    let mut request = parse_start_request(&hosts, &call)?;
    let mut plain_params = parse_plain_params(&call.body, &request.params);
    let trace = call.headers().get(TRACE_HEADER);
    if let Some(trace) = trace.and_then(|trace| trace.to_str().ok()) {
        for params in plain_params.iter_mut().chain([&mut request.params]) {
            params.insert(TRACE.to_owned(), trace.into());
        }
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
    let started = hosts.start_with(start, plain_params, timeout).await?;
    Ok(Json(SagaDetails {
        lacks_history: started.lacks_history,
        ..to_api_details(&hosts, started.view)
    }))
}

struct SagaFilter {
    criteria: SagaQuery,
    query: ListQuery,
    /// The period in which a saga started.
    period: Period,
}

impl SagaFilter {
    fn matches(&self, saga: SagaRef<'_>, sagas: &Sagas) -> bool {
        let criteria = &self.criteria;
        let headline = saga.headline();
        let machine = machine_name(headline.machine, sagas);
        let is_selected = |expected: &Option<String>, actual: &str| {
            expected.as_ref().is_none_or(|expected| expected == actual)
        };
        let is_retrying = |saga: &Saga| saga.retried_calls().next().is_some();
        let mut texts = [headline.id, machine]
            .into_iter()
            .chain(headline.business_key);

        (!criteria.stuck || saga.active().is_some_and(is_stuck))
            && (!criteria.running || saga.active().is_none_or(|saga| saga.is_running))
            && (!criteria.retrying || saga.active().is_some_and(is_retrying))
            && (!criteria.waiting || is_waiting(saga, sagas))
            && self.period.includes(headline.started_ms)
            && is_selected(&criteria.machine, machine)
            && is_selected(&criteria.status, headline.status.name())
            && texts.any(|text| self.query.matches(text))
    }

    fn live_page(&self, hosts: &Hosts) -> Page<api::Saga> {
        let mut items = Vec::new();
        let mut matched = 0;
        let limit = self.query.scan_limit();

        for host in hosts.iter() {
            host.shared().scan(|saga, sagas| {
                if matched == limit {
                    return ControlFlow::Break(());
                }
                if saga.is_root() && self.matches(saga, sagas) {
                    if self.query.includes(matched) {
                        let saga = saga.read();
                        items.push(api::Saga {
                            waits: waits_of(&saga, sagas),
                            ..to_api_saga(Summary::new(&saga, sagas))
                        });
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

    async fn archived_page(self: Arc<Self>, hosts: &Hosts) -> Result<Page<api::Saga>, HostError> {
        let filter = self.clone();
        let matches =
            move |saga: &Saga, sagas: &Sagas| filter.matches(SagaRef::Active(saga), sagas);
        let (summaries, is_truncated) = hosts.ended(self.query.end().max(1), matches).await?;
        let sagas = summaries.into_iter().map(to_api_saga).collect();
        let mut page = self.query.page_of_prefix(sagas, is_truncated);

        if self.query.count && page.total.is_none() {
            let mut total = 0;
            for host in hosts.iter() {
                let filter = self.clone();
                let shared = host.shared().clone();
                let count = host.query_archive(move |archive| {
                    archive.count(&|record| {
                        let ended = serde_json::from_slice::<Ended>(&record.value);
                        ended.is_ok_and(|ended| {
                            filter.matches(SagaRef::Active(&ended.saga), &shared.lock())
                        })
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
        sagas: page.items,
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
    let details = hosts
        .find(id)
        .await?
        .map(|saga| to_api_details(&hosts, saga));
    details.map(Json).ok_or_else(|| {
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

    let SagaOperationQuery { allow_unbalanced } = call.query()?;
    tracing::info!(
        saga = id,
        operation,
        allow_unbalanced,
        "an operator requested an operation on a saga"
    );

    let host = hosts.host_holding(&id).await?;
    let saga = id.clone();
    let command = match operation {
        "forward" | "skip" => {
            let skip = operation == "skip";
            Command::Forward { saga, params, skip }
        }
        "compensate" => Command::Compensate { saga, params },
        "forget" => Command::Forget { saga },
        "reload" => {
            host.reload(&id).await?;
            return Ok(Json(SagaId { id }));
        }
        _ => {
            let message = "unknown operation: use forward, skip, compensate, forget or reload";
            return Err(ApiError::not_found(message));
        }
    };

    if allow_unbalanced {
        host.allow_unbalanced(command).await?;
    } else {
        host.execute_command(command).await?;
    }
    Ok(Json(SagaId { id }))
}
