//! The probe port, which serves only `GET /livez`, `/readyz`, `/startupz` and `/metrics` to other
//! hosts.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Router, body::Body};
use diwan_core_net::Listener;

use super::health;
use super::state::Admin;
use crate::settings::ProbeAccess;

/// Serves the probe port until the process exits.
pub(crate) async fn serve_probe_port(listener: Listener, admin: Admin, access: ProbeAccess) {
    let guarded = access.clone();
    let router = Router::new()
        .route("/livez", get(health::check_liveness))
        .route("/readyz", get(health::serve_readiness))
        // Always succeeds, because this port is served only after the node has loaded its data.
        .route("/startupz", get(async || "started\n"))
        .route(
            "/metrics",
            get(async move |state: State<Admin>, headers: HeaderMap| {
                if guarded.may_see_metrics(&headers) {
                    health::export_metrics(state, headers).await.into_response()
                } else {
                    let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
                    (StatusCode::UNAUTHORIZED, challenge, Body::empty()).into_response()
                }
            }),
        )
        .with_state(admin)
        .layer(middleware::from_fn_with_state(access, enforce_allow_list));
    // These routes read no body, so they do not depend on the memory budget.
    diwan_core_http::server::serve_with_pool(
        &crate::ports::limits::PROBE_CONNECTIONS,
        listener,
        router,
    )
    .await;
}

async fn enforce_allow_list(
    State(access): State<ProbeAccess>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if access.networks.admits(from.ip()) {
        next.run(request).await
    } else {
        StatusCode::FORBIDDEN.into_response()
    }
}
