//! Health and metrics for other machines: GET `/livez`, `/readyz`, `/startupz` and `/metrics`, and nothing else.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Router, body::Body};
use diwan_auth::{AllowList, constant_time_eq};
use diwan_net::Listener;

use super::admin::{Admin, health};
use super::settings::Probe;
use crate::ConfigError;
use diwan_role::secrets::secret;

/// No token is longer.
const TOKEN_BYTES_MAX: u64 = 4096;
/// A token that is shorter could be found by trying.
const TOKEN_BYTES_MIN: usize = 16;

/// Who may ask.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    /// Everybody if there is none.
    networks: AllowList,
    /// Needed for metrics.
    token: Option<Arc<[u8]>>,
}

impl Access {
    pub(crate) fn read(table: &Probe) -> Result<Self, ConfigError> {
        let networks = AllowList::parse(&table.allow);
        let networks = networks.map_err(|error| ConfigError(format!("probe.allow: {error}")))?;
        let token = table.metrics_token_file.as_deref().map(token);
        Ok(Self {
            networks,
            token: token.transpose()?,
        })
    }

    fn may_see_metrics(&self, headers: &HeaderMap) -> bool {
        let Some(token) = &self.token else {
            return true;
        };
        let given = headers
            .get(header::AUTHORIZATION)
            .map(|value| value.as_bytes());
        let given = given.and_then(|given| given.strip_prefix(b"Bearer "));
        given.is_some_and(|given| constant_time_eq(given, &token[..]))
    }
}

fn token(path: &Path) -> Result<Arc<[u8]>, ConfigError> {
    let name = "probe.metrics_token_file";
    let token = secret(name, path, TOKEN_BYTES_MAX)?;
    let token = token.trim_ascii();
    match token.len() {
        bytes if bytes < TOKEN_BYTES_MIN => Err(ConfigError(format!(
            "{name} = {path:?}: a token has at least {TOKEN_BYTES_MIN} bytes, this one has {bytes}; make one with `openssl rand -hex 32`"
        ))),
        _ => Ok(token.into()),
    }
}

/// Serves until the process ends.
pub(crate) async fn serve(listener: Listener, admin: Admin, access: Access) {
    let guarded = access.clone();
    let router = Router::new()
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        // Whoever is answered has its data: before, nobody takes connections here.
        .route("/startupz", get(async || "started\n"))
        .route(
            "/metrics",
            get(async move |state: State<Admin>, headers: HeaderMap| {
                if guarded.may_see_metrics(&headers) {
                    health::prometheus(state, headers).await.into_response()
                } else {
                    let wanted = [(header::WWW_AUTHENTICATE, "Bearer")];
                    (StatusCode::UNAUTHORIZED, wanted, Body::empty()).into_response()
                }
            }),
        )
        .with_state(admin)
        .layer(middleware::from_fn_with_state(access, admitted));
    // These routes read no body, so they do not depend on the memory budget.
    diwan_http::server::serve_in(&super::limits::PROBE_CONNECTIONS, listener, router).await;
}

async fn admitted(
    State(access): State<Access>,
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
