//! Access to the port: a shared token for sending samples, and a login for queries.

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use diwan_core_auth::{Login, Role, bearer_token, check_shared_token};
use diwan_core_http::server::{CorsPolicy, otlp_error};
use diwan_service_role::Node;
use diwan_service_role::settings::ConfigError;

use super::settings::Config;
use crate::Metrics;
use crate::api::{ErrorResponse, OTLP_PATH, WRITE_PATH};

fn rejection_response(status: StatusCode, message: &str) -> Response {
    ErrorResponse::new(status, message).into_response()
}

/// Returns all routes of the port. Writes need the shared token and queries a login, if configured.
pub(super) fn guarded_routes(
    metrics: &Metrics,
    settings: &Config,
    node: &Node,
) -> Result<Router, ConfigError> {
    let token = settings.write_token()?;
    let require_token = move |request: Request, next: Next| {
        let token_check = token
            .as_deref()
            .map(|expected| check_shared_token(bearer_token(request.headers()), expected));
        async move {
            let Some(Err(error)) = token_check else {
                return next.run(request).await;
            };

            let message = format!(
                "{error}: send the header Authorization: Bearer TOKEN (metrics.write_token_file)"
            );
            let rejection = match request.uri().path() {
                OTLP_PATH => otlp_error(request.headers(), StatusCode::UNAUTHORIZED, message),
                _ => rejection_response(StatusCode::UNAUTHORIZED, &message),
            };
            ([(header::WWW_AUTHENTICATE, "Bearer")], rejection).into_response()
        }
    };

    let login = Login::for_cluster_users(&node.users, settings.login);
    let cors = CorsPolicy {
        origins: settings.cors_origins.clone(),
        covers_path: |path| ![WRITE_PATH, OTLP_PATH].contains(&path),
        methods: "GET, POST",
        allows_credentials: false,
    };
    let routes = Router::new()
        .route("/-/healthy", get("Diwan is healthy.\n"))
        // Most copies of `prometheus.yml` have a job for this port, whose `up` must not be 0.
        .route("/metrics", get("prometheus_ready 1\n"))
        .route("/-/ready", get("Diwan is ready.\n"))
        .merge(metrics.write_routes().route_layer(from_fn(require_token)))
        .merge(login.require_role(Role::Viewer, rejection_response, metrics.query_routes()));
    Ok(cors.apply(routes))
}
