//! The HTTP routes: Prometheus' API, and the role's part of the admin API.
//!
//! Source: prometheus/prometheus:{web/api/v1/api.go,docs/querying/api.md}

mod admin;
mod catalog;
mod exemplars;
mod parameters;
mod query;
mod remote;
mod response;
mod result_json;
mod write;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::{get, post};
use diwan_core_http::server::accepts_gzip;
use diwan_core_promql::Query;
use serde_json::json;

use crate::Metrics;
pub(crate) use parameters::Parameters;
pub(crate) use response::{ErrorResponse, SuccessResponse};

/// The release of Prometheus whose API and language are implemented. Grafana chooses its requests
/// by this version.
const PROMETHEUS_VERSION: &str = "3.14.0";
/// The paths that accept samples.
pub(crate) const WRITE_PATH: &str = "/api/v1/write";
pub(crate) const OTLP_PATH: &str = "/api/v1/otlp/v1/metrics";

impl Metrics {
    /// Returns the routes that accept samples.
    pub fn write_routes(&self) -> Router {
        Router::new()
            .route(WRITE_PATH, post(write::handle_remote_write))
            .route(OTLP_PATH, post(write::handle_otlp))
            .layer(DefaultBodyLimit::max(
                diwan_core_http::server::DECOMPRESSED_BYTES_MAX,
            ))
            .with_state(self.clone())
    }

    /// Returns the routes of Prometheus' query API.
    pub fn query_routes(&self) -> Router {
        let serve = async |State(metrics): State<Self>,
                           Path(route): Path<String>,
                           uri: Uri,
                           headers: HeaderMap,
                           body: Bytes| {
            let parameters = Parameters::new(&uri, &headers, &body);
            let SuccessResponse(json) = metrics.handle_prometheus_route(&route, parameters).await?;
            Ok::<_, ErrorResponse>(json.into_response(accepts_gzip(&headers)).await)
        };
        Router::new()
            .route("/api/v1/{*route}", get(serve).post(serve))
            .with_state(self.clone())
    }

    /// Handles a route below `/api/v1/`.
    pub(crate) async fn handle_prometheus_route(
        &self,
        route: &str,
        parameters: Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let label = route
            .strip_prefix("label/")
            .and_then(|rest| rest.strip_suffix("/values"));
        let reads_samples = label.is_some()
            || [
                "query",
                "query_range",
                "query_exemplars",
                "series",
                "labels",
            ]
            .contains(&route);

        if let Some(remote) = self.options.remote_query.as_ref().filter(|_| reads_samples) {
            let response = self
                .forward_query(remote, (route, label), &parameters)
                .await?;
            return Ok(response.into());
        }

        match route {
            "query" => Ok(self.evaluate_request(parameters, false).await?.into()),
            "query_range" => Ok(self.evaluate_request(parameters, true).await?.into()),
            "format_query" => {
                let formatted = Query::format(parameters.get("query").unwrap_or_default());
                let formatted =
                    formatted.map_err(|error| ErrorResponse::invalid_parameter("query", error))?;
                Ok(SuccessResponse::new(&formatted, []))
            }
            "status/tsdb" => self.list_cardinalities().await,
            "query_exemplars" => self.list_exemplars(&parameters).await,
            "series" => self.list_series(parameters).await,
            _ if reads_samples => self.list_labels(&parameters, label).await,
            "metadata" => self.list_metadata(&parameters).await,
            "rules" => self.prometheus_rules(&parameters).await,
            "alerts" => self.prometheus_alerts().await,
            "targets" => self.list_scrape_targets(&parameters).await,
            "status/buildinfo" => {
                let revision = concat!("diwan-", env!("CARGO_PKG_VERSION"));
                let build = json!({ "version": PROMETHEUS_VERSION, "revision": revision, "branch": "", "buildUser": "", "buildDate": "", "goVersion": "" });
                Ok(SuccessResponse::new(&build, []))
            }
            _ => Err(ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("unknown route /api/v1/{route:.100}"),
            )),
        }
    }
}
