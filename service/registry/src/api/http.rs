//! The HTTP APIs of SOFARegistry's session server and meta server.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use diwan_core_auth::{Authenticator, BrowserPolicy, Login, Role};
use diwan_service_role::LocalConfig;
use diwan_storage_service_host::Host;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

use super::{Handle, NodeTransport, access, overview, session, switches};
use crate::settings::SettingsTable;
use crate::state::ServiceName;

/// Shared state of the registry's HTTP handlers.
#[derive(Clone)]
pub struct RegistryHttp {
    pub registry: Handle,
    /// Handle for submitting changes to the replicated settings.
    pub settings: Host<SettingsTable>,
    /// Transport for admin requests to the other nodes, under [`super::OPERATE_CLASS`]. `None` for
    /// a standalone registry.
    pub nodes: Option<NodeTransport>,
    /// The cluster's users, whose rights the security check reads. `None` for a standalone registry.
    pub users: Option<Authenticator>,
    /// The configurations, in which Dubbo maps interfaces to applications.
    pub configs: Arc<LocalConfig>,
}

/// Protects the routes that change the registry.
#[derive(Clone)]
pub struct OperatorAuth {
    /// The registry. Once it has access keys, the routes need a login.
    pub registry: Handle,
    /// The users who can log in.
    pub login: Login,
    /// Whether the routes need a login even without access keys.
    pub always_required: bool,
}

impl OperatorAuth {
    pub(super) fn protect_routes(&self, changes: Router<RegistryHttp>) -> Router<RegistryHttp> {
        changes.route_layer(from_fn_with_state(self.clone(), require_operator))
    }
}

async fn require_operator(
    State(operators): State<OperatorAuth>,
    request: Request,
    next: Next,
) -> Response {
    let has_no_keys = operators
        .registry
        .run_on_registry_thread(|shared| shared.access.borrow().is_open());
    if !operators.always_required && has_no_keys.await == Some(true) {
        return next.run(request).await;
    }

    let reject = |status, reason: &str| {
        let advice =
            "send the name and password of an operator (diwan user put NAME --role operator)";
        switches::failure_response(status, format!("{reason}: {advice}"))
    };
    operators
        .login
        .admit(Role::Operator.into(), reject, request, next)
        .await
}

/// Rejects requests that originate from web pages. Some switches are GET requests, as in
/// SOFARegistry, so even an image tag could trigger them.
pub(super) async fn reject_web_pages(request: Request, next: Next) -> Response {
    let policy = BrowserPolicy {
        serves_pages: false,
        loopback_only: false,
    };
    match policy.check(&request) {
        Ok(()) => next.run(request).await,
        Err(error) => switches::failure_response(StatusCode::FORBIDDEN, error),
    }
}

impl RegistryHttp {
    /// Returns the routes of SOFARegistry's session server (port 9603).
    ///
    /// Source:
    /// sofastack/sofa-registry:server/server/session/.../resource/{SessionOpenResource,HealthResource}.java
    pub fn session_routes(self, operators: &OperatorAuth) -> Router {
        Router::new()
            .route("/api/servers/query", get(list_servers))
            .route("/api/servers/query.json", get(list_servers_as_json))
            .route(
                "/api/servers/queryWithWeight",
                get(list_servers_with_weight),
            )
            .route("/api/servers/connectionNum", get(get_connection_count))
            .route("/api/servers/alive", get(async || "OK"))
            .route("/health/check", get(check_health))
            .merge(session::session_routes(operators))
            .merge(switches::persistence_routes(operators))
            .layer(from_fn(reject_web_pages))
            .with_state(self)
    }

    /// Returns the routes of SOFARegistry's meta server (port 9615).
    ///
    /// Source: sofastack/sofa-registry:server/server/meta/.../resource/ProvideDataResource.java
    pub fn meta_routes(self, operators: &OperatorAuth) -> Router {
        let changes = Router::new()
            .route("/persistentData/put", post(put_persistent_data))
            .route("/persistentData/remove", post(remove_persistent_data));
        operators
            .protect_routes(changes)
            .route("/health/check", get(check_health))
            .merge(switches::switch_routes(operators))
            .merge(overview::overview_routes())
            .layer(from_fn(reject_web_pages))
            .with_state(self)
    }
}

async fn list_servers(State(http): State<RegistryHttp>) -> String {
    http.registry.addresses().join(";")
}

async fn list_servers_as_json(State(http): State<RegistryHttp>) -> Json<Vec<String>> {
    Json(http.registry.addresses().to_vec())
}

async fn list_servers_with_weight(State(http): State<RegistryHttp>) -> String {
    let weighted: Vec<String> = http
        .registry
        .addresses()
        .iter()
        .map(|server| format!("{server}?weight=100"))
        .collect();
    weighted.join(";")
}

async fn get_connection_count(State(http): State<RegistryHttp>) -> String {
    http.registry.connections().to_string()
}

async fn check_health() -> Response {
    Json(json!({ "success": true, "message": "Registry is running" })).into_response()
}

/// Request body for setting or removing persistent data.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PersistentData {
    data_id: String,
    instance_id: Option<String>,
    group: Option<String>,
    data: Option<String>,
}

async fn put_persistent_data(
    State(http): State<RegistryHttp>,
    body: Json<PersistentData>,
) -> Response {
    let value = body.data.clone();
    change_persistent_data(&http, &body, Some(value.unwrap_or_default())).await
}

async fn remove_persistent_data(
    State(http): State<RegistryHttp>,
    body: Json<PersistentData>,
) -> Response {
    change_persistent_data(&http, &body, None).await
}

async fn change_persistent_data(
    http: &RegistryHttp,
    body: &PersistentData,
    value: Option<String>,
) -> Response {
    let name = ServiceName::new(
        &body.data_id,
        body.instance_id.as_deref(),
        body.group.as_deref(),
    );

    if name == access::access_keys_setting() {
        let reason = "access keys cannot be changed through this API: use `diwan registry keys`";
        return switches::failure_response(StatusCode::FORBIDDEN, reason);
    }

    match http.set_setting(name, value).await {
        Ok(()) => Json(json!({ "success": true, "message": null })).into_response(),
        Err(error) => error.into_response(),
    }
}
