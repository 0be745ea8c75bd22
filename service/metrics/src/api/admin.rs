//! The admin API for metrics, which `diwan metrics` and the console use.

use axum::response::Response;
use axum::{Json, Router};
use diwan_core_http::server::StreamedJson;
use diwan_core_net::admission::TelemetryMemory;
use diwan_core_promql::{Annotation, Value, format_value};
use diwan_wire_admin::metrics::{
    MetricsQuery, MetricsStatus, QueryResult, ResultSeries, ScrapeTargetList,
};
use diwan_wire_admin::routes::metrics as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, Reason};
use serde::Deserialize;

use super::exemplars::list_exemplars;
use super::query::EvaluatedQuery;
use super::remote::RemoteResponse;
use super::response::write_json;
use super::result_json::write_admin_series;
use super::{ErrorResponse, Parameters};
use crate::Metrics;
use crate::deletion::delete_series;
use crate::evaluate::to_query_error;
use crate::peers::PeerRequest;
use crate::scrape::TargetReport;
use crate::service::now_ms;

/// Number of steps of a range query that does not specify a step.
const DEFAULT_STEPS: i64 = 240;
/// The memory of a remote response while it is converted, as a multiple of its size.
const CONVERSION_EXPANSION: usize = 8;

/// A time in seconds and a value, as Prometheus' API returns them.
type Point = (f64, String);

#[derive(Deserialize)]
struct PrometheusSeries {
    metric: std::collections::BTreeMap<String, String>,
    value: Option<Point>,
    #[serde(default)]
    values: Vec<Point>,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum PrometheusData {
    #[serde(alias = "string")]
    Scalar(Point),
    #[serde(alias = "vector")]
    Matrix(Vec<PrometheusSeries>),
}

/// A response of `metrics.remote_query`.
#[derive(Deserialize)]
struct PrometheusResponse {
    data: PrometheusData,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    infos: Vec<String>,
}

fn convert_prometheus_response(body: &[u8]) -> Result<QueryResult, serde_json::Error> {
    let PrometheusResponse {
        data,
        warnings,
        infos,
    } = serde_json::from_slice(body)?;

    let rows = match data {
        PrometheusData::Scalar(point) => vec![PrometheusSeries {
            metric: Default::default(),
            value: Some(point),
            values: Vec::new(),
        }],
        PrometheusData::Matrix(rows) => rows,
    };

    let series = rows.into_iter().map(|row| {
        let points = row.value.into_iter().chain(row.values);
        let (times_ms, values) = points
            .map(|(seconds, value)| ((seconds * 1e3).round() as i64, value))
            .unzip();
        ResultSeries {
            labels: row.metric,
            times_ms,
            values,
        }
    });

    Ok(QueryResult {
        series: series.collect(),
        warnings: [warnings, infos].concat(),
    })
}

/// Returns a [`QueryResult`] whose series are written one at a time.
fn stream_result<T: Send + 'static>(
    series: Vec<T>,
    write_series: fn(T, &mut Vec<u8>),
    warnings: &[String],
) -> StreamedJson {
    let mut end = br#"],"warnings":"#.to_vec();
    write_json(&warnings, &mut end);
    end.push(b'}');
    StreamedJson::list(
        br#"{"series":["#.into(),
        series.into_iter(),
        write_series,
        end,
    )
}

fn stream_local_result(query: EvaluatedQuery) -> StreamedJson {
    let annotations = query.outcome.annotations.into_iter();
    let warnings = Vec::from_iter(
        annotations.map(|(Annotation::Warning(text) | Annotation::Info(text))| text),
    );

    let single_value = match query.outcome.value {
        Value::Scalar(number) => format_value(number),
        Value::String(text) => text,
        Value::Vector(series) | Value::Matrix(series) => {
            return stream_result(series, write_admin_series, &warnings).holding(query.memory);
        }
    };
    let series = ResultSeries {
        times_ms: vec![query.time_ms],
        values: vec![single_value],
        ..ResultSeries::default()
    };
    stream_result(
        vec![series],
        |series, out| write_json(&series, out),
        &warnings,
    )
}

/// Reserves the memory that parsing the body of a remote response needs.
pub(super) fn reserve_for_conversion(
    memory: &mut TelemetryMemory,
    body: &[u8],
) -> Result<(), ApiError> {
    let reserved = memory.grow_to(CONVERSION_EXPANSION * body.len());
    reserved.map_err(|error| to_api_error(to_query_error(error).into()))
}

async fn stream_remote_result(response: RemoteResponse) -> Result<StreamedJson, ApiError> {
    let RemoteResponse { body, mut memory } = response;
    reserve_for_conversion(&mut memory, &body)?;

    let converted = tokio::task::spawn_blocking(move || convert_prometheus_response(&body)).await;
    let result = converted
        .map_err(ApiError::internal)?
        .map_err(|reason| ApiError::unavailable(format!("cannot read the result: {reason}")))?;
    let json = stream_result(
        result.series,
        |series, out| write_json(&series, out),
        &result.warnings,
    );
    Ok(json.holding(memory))
}

pub(super) fn to_api_error(error: ErrorResponse) -> ApiError {
    if !error.status.is_client_error() {
        return ApiError::unavailable(error.message);
    }
    ApiError::invalid(&error.message)
        .with_reason(Reason::InvalidQuery, &[("detail", &error.message)])
}

/// Returns the parameters that Prometheus' API has for a query.
fn prometheus_parameters(request: MetricsQuery) -> Parameters {
    let end_ms = request.time_ms.unwrap_or_else(now_ms);
    let times_ms = match request.since_ms {
        Some(since_ms) => {
            let step_ms = request
                .step_ms
                .unwrap_or((since_ms / DEFAULT_STEPS).max(1_000));
            // The last step is at the end, so that the result has the current values.
            let start_ms = end_ms.saturating_sub(since_ms - since_ms % step_ms.max(1));
            vec![("start", start_ms), ("end", end_ms), ("step", step_ms)]
        }
        None => vec![("time", end_ms)],
    };

    let times = times_ms
        .into_iter()
        .map(|(name, ms)| (name, (ms as f64 / 1e3).to_string()));
    let others = [
        ("query", request.query),
        ("limit", request.limit.unwrap_or(0).to_string()),
    ];
    Parameters(
        others
            .into_iter()
            .chain(times)
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    )
}

async fn evaluate_query(metrics: Metrics, call: ApiRequest) -> Result<Response, ApiError> {
    let request: MetricsQuery = call.query()?;
    let is_range = request.since_ms.is_some();
    let parameters = prometheus_parameters(request);

    let json = if let Some(remote) = &metrics.options.remote_query {
        let route = if is_range { "query_range" } else { "query" };
        let response = metrics
            .forward_query(remote, (route, None), &parameters)
            .await;
        stream_remote_result(response.map_err(to_api_error)?).await?
    } else {
        let query = metrics.evaluate_request(parameters, is_range).await;
        stream_local_result(query.map_err(to_api_error)?)
    };
    Ok(json.into_response(false).await)
}

async fn cluster_status(metrics: Metrics, _: ApiRequest) -> Reply<MetricsStatus> {
    let (nodes, warnings) = metrics.gather_from_all_nodes(PeerRequest::Status).await;
    Ok(Json(MetricsStatus {
        nodes: nodes.into_iter().map(|(_, status)| status).collect(),
        warnings,
    }))
}

async fn list_targets(metrics: Metrics, _: ApiRequest) -> Reply<ScrapeTargetList> {
    let (nodes, mut warnings) = metrics
        .gather_from_all_nodes::<Vec<TargetReport>>(PeerRequest::Targets)
        .await;
    warnings.extend(metrics.targets.lock().discovery.errors.clone());

    let mut targets = Vec::new();
    for (node, reports) in nodes {
        targets.extend(
            reports
                .into_iter()
                .map(|report| report.into_status(node.clone())),
        );
    }
    targets.sort_by_cached_key(|target| (target.labels.get("job").cloned(), target.url.clone()));
    Ok(Json(ScrapeTargetList { targets, warnings }))
}

impl Metrics {
    /// Returns the routes below `/metrics/v1/`.
    pub fn admin_routes(&self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::EVALUATE_QUERY, evaluate_query)
            .bind(routes::LIST_EXEMPLARS, list_exemplars)
            .bind(routes::DELETE_SERIES, delete_series)
            .bind(routes::LIST_TARGETS, list_targets)
            .bind(routes::CLUSTER_STATUS, cluster_status)
            .into_router()
            .merge(self.rule_routes())
    }
}
