//! The HTTP APIs of SOFARegistry's session server and meta server.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use diwan_auth::{BrowserPolicy, Login, Role};
use diwan_service_host::Host;
use serde::Deserialize;
use serde_json::json;

use super::{Handle, Nodes, access, overview, session, switches};
use crate::settings::Table;
use crate::state::ServiceName;

/// Shared state of the registry's HTTP handlers.
#[derive(Clone)]
pub struct Http {
    pub registry: Handle,
    /// Handle for submitting changes to the replicated settings.
    pub settings: Host<Table>,
    /// Transport for admin requests to the other nodes, under [`super::OPERATE_CLASS`]. `None` for
    /// a standalone registry.
    pub nodes: Option<Nodes>,
}

/// Protects the routes that change the registry.
#[derive(Clone)]
pub struct Operators {
    /// The registry. Once it has access keys, the routes need a login.
    pub registry: Handle,
    /// The users who can log in.
    pub login: Login,
    /// Whether the routes need a login even without access keys.
    pub always_required: bool,
}

impl Operators {
    pub(super) fn guard(&self, changes: Router<Http>) -> Router<Http> {
        changes.route_layer(from_fn_with_state(self.clone(), require_operator))
    }
}

async fn require_operator(
    State(operators): State<Operators>,
    request: Request,
    next: Next,
) -> Response {
    let has_no_keys = operators
        .registry
        .ask(|edge| edge.access.borrow().is_open());
    if !operators.always_required && has_no_keys.await == Some(true) {
        return next.run(request).await;
    }
    let reject = |status, why: &str| {
        let advice =
            "send the name and password of an operator (diwan user add NAME --role operator)";
        switches::failed(status, format!("{why}: {advice}"))
    };
    operators
        .login
        .admit(Role::Operator, reject, request, next)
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
        Err(error) => switches::failed(StatusCode::FORBIDDEN, error),
    }
}

impl Http {
    /// Returns the routes of SOFARegistry's session server (port 9603).
    ///
    /// Source:
    /// sofastack/sofa-registry:server/server/session/.../resource/{SessionOpenResource,HealthResource}.java
    pub fn session(self, operators: &Operators) -> Router {
        Router::new()
            .route("/api/servers/query", get(query))
            .route("/api/servers/query.json", get(query_json))
            .route("/api/servers/queryWithWeight", get(query_with_weight))
            .route("/api/servers/connectionNum", get(connections))
            .route("/api/servers/alive", get(async || "OK"))
            .route("/health/check", get(health))
            .merge(session::routes(operators))
            .merge(switches::persistence_routes(operators))
            .layer(from_fn(reject_web_pages))
            .with_state(self)
    }

    /// Returns the routes of SOFARegistry's meta server (port 9615).
    ///
    /// Source: sofastack/sofa-registry:server/server/meta/.../resource/ProvideDataResource.java
    pub fn meta(self, operators: &Operators) -> Router {
        let changes = Router::new()
            .route("/persistentData/put", post(put))
            .route("/persistentData/remove", post(remove));
        operators
            .guard(changes)
            .route("/health/check", get(health))
            .merge(switches::routes(operators))
            .merge(overview::routes())
            .layer(from_fn(reject_web_pages))
            .with_state(self)
    }
}

async fn query(State(http): State<Http>) -> String {
    http.registry.addresses().join(";")
}

async fn query_json(State(http): State<Http>) -> Json<Vec<String>> {
    Json(http.registry.addresses().to_vec())
}

async fn query_with_weight(State(http): State<Http>) -> String {
    let weighted: Vec<String> = http
        .registry
        .addresses()
        .iter()
        .map(|server| format!("{server}?weight=100"))
        .collect();
    weighted.join(";")
}

async fn connections(State(http): State<Http>) -> String {
    http.registry.connections().to_string()
}

async fn health() -> Response {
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

async fn put(State(http): State<Http>, body: Json<PersistentData>) -> Response {
    let value = body.data.clone();
    change(&http, &body, Some(value.unwrap_or_default())).await
}

async fn remove(State(http): State<Http>, body: Json<PersistentData>) -> Response {
    change(&http, &body, None).await
}

async fn change(http: &Http, body: &PersistentData, value: Option<String>) -> Response {
    let name = ServiceName::new(
        &body.data_id,
        body.instance_id.as_deref(),
        body.group.as_deref(),
    );
    if name == access::setting() {
        let why = "access keys cannot be changed through this API: use `diwan registry keys`";
        return switches::failed(StatusCode::FORBIDDEN, why);
    }
    match http.set(name, value).await {
        Ok(()) => Json(json!({ "success": true, "message": null })).into_response(),
        Err(unchanged) => unchanged.answer(),
    }
}
