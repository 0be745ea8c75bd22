//! The admin API for metrics, which `diwan metrics` and the console use.

use axum::{Json, Router};
use diwan_wire_admin::metrics::{MetricsQuery, MetricsStatus, QueryResult, ResultSeries};
use diwan_wire_admin::routes::metrics as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, Reason};
use serde::Deserialize;

use super::{Parameters, SuccessResponse};
use crate::Metrics;
use crate::peers::PeerRequest;
use crate::service::now_ms;

/// Number of steps of a range query that does not specify a step.
const DEFAULT_STEPS: i64 = 240;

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

/// A response of Prometheus' API. It can come from `metrics.remote_query`.
#[derive(Deserialize)]
struct PrometheusResponse {
    data: PrometheusData,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    infos: Vec<String>,
}

fn convert_prometheus_response(
    SuccessResponse(body): SuccessResponse,
) -> Result<QueryResult, serde_json::Error> {
    let PrometheusResponse {
        data,
        warnings,
        infos,
    } = serde_json::from_slice(&body)?;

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

async fn evaluate_query(metrics: Metrics, call: ApiRequest) -> Reply<QueryResult> {
    let MetricsQuery {
        query,
        time_ms,
        since_ms,
        step_ms,
        limit,
    } = call.query()?;

    let end_ms = time_ms.unwrap_or_else(now_ms);
    let format_seconds = |ms: i64| (ms as f64 / 1e3).to_string();
    let mut parameters = vec![("query", query), ("limit", limit.unwrap_or(0).to_string())];
    let route = if let Some(since_ms) = since_ms {
        let step_ms = step_ms.unwrap_or((since_ms / DEFAULT_STEPS).max(1_000));
        // The last step is at the end, so that the result has the current values.
        let start_ms = end_ms.saturating_sub(since_ms - since_ms % step_ms.max(1));
        parameters.extend(
            [("start", start_ms), ("end", end_ms), ("step", step_ms)]
                .map(|(name, ms)| (name, format_seconds(ms))),
        );
        "query_range"
    } else {
        parameters.push(("time", format_seconds(end_ms)));
        "query"
    };

    let parameters = Parameters(
        parameters
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    );

    let response = metrics
        .handle_prometheus_route(route, parameters)
        .await
        .map_err(|error| {
            if error.status.is_client_error() {
                ApiError::invalid(&error.message)
                    .with_reason(Reason::InvalidQuery, &[("detail", &error.message)])
            } else {
                ApiError::unavailable(error.message)
            }
        })?;

    let converted = tokio::task::spawn_blocking(|| {
        convert_prometheus_response(response).map_err(|error| error.to_string())
    })
    .await;
    let result = converted.unwrap_or_else(|error| Err(error.to_string()));
    result
        .map(Json)
        .map_err(|reason| ApiError::unavailable(format!("cannot read the result: {reason}")))
}

async fn cluster_status(metrics: Metrics, _: ApiRequest) -> Reply<MetricsStatus> {
    let (nodes, warnings) = metrics.gather_from_all_nodes(PeerRequest::Status).await;
    Ok(Json(MetricsStatus {
        nodes: nodes.into_iter().map(|(_, status)| status).collect(),
        warnings,
    }))
}

impl Metrics {
    /// Returns the routes below `/metrics/v1/`.
    pub fn admin_routes(&self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::EVALUATE_QUERY, evaluate_query)
            .bind(routes::CLUSTER_STATUS, cluster_status)
            .into_router()
            .merge(self.rule_routes())
    }
}
