//! The `/actuator` endpoints for operators and monitoring tools. Responses use the JSON formats of
//! SOFABoot and Spring Boot. (sofastack/sofa-boot:sofa-boot-project/sofa-boot-actuator;
//! spring-projects/spring-boot:spring-boot-project/spring-boot-actuator)

use std::sync::{Arc, Weak};
use std::time::Instant;

use axum::extract::{Path, Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use diwan_app_rpc::{Consumer, Server};
use diwan_core_auth::BrowserPolicy;
use diwan_core_metrics::Format;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::checks::{CheckState, Checks};
use crate::log::{Levels, ROOT};
use crate::metrics;
use crate::settings::Framework;

/// Lifecycle phase of an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Startup health checks and `on_ready` callbacks are in progress.
    Starting,
    /// The services are published, unless a required health check is failing.
    Serving,
    /// The application has received a shutdown signal.
    Stopping,
}

/// Application state that the actuator endpoints report. Cheap to clone.
#[derive(Clone)]
pub struct Facts {
    /// Framework settings, including the application's name and version.
    pub framework: Arc<Framework>,
    /// The application's health checks.
    pub checks: Checks,
    /// Handle for changing log levels. `None` if the application installed its own subscriber.
    pub levels: Option<Levels>,
    /// Current lifecycle phase.
    pub phase: watch::Receiver<Phase>,
    /// The RPC server that hosts the application's services.
    pub server: Weak<Server>,
    /// Time at which the application started.
    pub began: Instant,
}

/// Content type that Spring Boot Actuator clients expect.
const ACTUATOR_CONTENT_TYPE: &str = "application/vnd.spring-boot.actuator.v3+json";

fn json_response(code: StatusCode, body: Value) -> Response {
    (
        code,
        [(header::CONTENT_TYPE, ACTUATOR_CONTENT_TYPE)],
        Json(body).into_response().into_body(),
    )
        .into_response()
}

/// Returns the `/actuator` routes, which can be mounted on any axum server.
pub fn router(facts: Facts) -> Router {
    Router::new()
        .route("/actuator/readiness", get(get_readiness))
        .route("/actuator/health", get(get_health))
        .route("/actuator/health/{group}", get(get_health_group))
        .route("/actuator/info", get(get_info))
        .route("/actuator/rpc", get(get_rpc))
        .route("/actuator/loggers", get(list_loggers))
        .route("/actuator/loggers/{name}", get(get_logger).post(set_logger))
        .route("/actuator/metrics", get(list_metric_names))
        .route("/actuator/metrics/{name}", get(get_metric))
        .route("/actuator/prometheus", get(get_prometheus_metrics))
        .with_state(facts)
}

/// Rejects requests from web pages, which can reach loopback through the user's browser.
pub(crate) fn reject_browsers(router: Router) -> Router {
    let policy = BrowserPolicy {
        serves_pages: true,
        loopback_only: true,
    };
    router.layer(middleware::from_fn(
        move |request: Request, next: Next| async move {
            match policy.check(&request) {
                Ok(()) => next.run(request).await,
                Err(error) => {
                    json_response(StatusCode::FORBIDDEN, json!({ "error": error.to_string() }))
                }
            }
        },
    ))
}

fn status_name(is_up: bool) -> &'static str {
    if is_up { "UP" } else { "DOWN" }
}

fn describe_components(states: &[CheckState]) -> Value {
    let components = states.iter().map(|state| {
        let mut component = json!({ "status": status_name(state.is_up) });
        if let Some(problem) = &state.problem {
            component["details"] = json!({ "error": problem, "required": state.required });
        }
        (state.name.clone(), component)
    });
    Value::Object(components.collect::<Map<String, Value>>())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DetailQuery {
    show_detail: Option<bool>,
}

async fn get_readiness(State(facts): State<Facts>, Query(detail): Query<DetailQuery>) -> Response {
    let phase = *facts.phase.borrow();
    let is_up = facts.checks.is_up() && phase == Phase::Serving;
    let (code, status_text) = match phase {
        Phase::Starting => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        _ if is_up => (StatusCode::OK, "UP"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "DOWN"),
    };

    if detail.show_detail == Some(false) {
        return json_response(code, json!({ "status": status_text }));
    }

    let checks = json!({
        "status": status_name(facts.checks.is_up()),
        "details": describe_components(&facts.checks.states()),
    });
    let callbacks = match phase {
        Phase::Starting => {
            json!({ "status": "UNKNOWN", "details": { "HEALTH-CHECK-NOT-READY": "App is still in startup process, please try later!" } })
        }
        _ => json!({ "status": "UP", "details": {} }),
    };

    let details = json!({
        "HealthCheckerInfo": checks,
        "HealthIndicatorInfo": { "status": "UP", "details": {} },
        "HealthCallBackInfo": callbacks,
    });
    json_response(code, json!({ "status": status_text, "details": details }))
}

async fn get_health(State(facts): State<Facts>) -> Response {
    let is_up = facts.checks.is_up();
    let code = if is_up {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };

    let components = describe_components(&facts.checks.states());
    let groups = ["liveness", "readiness"];
    json_response(
        code,
        json!({ "status": status_name(is_up), "components": components, "groups": groups }),
    )
}

async fn get_health_group(State(facts): State<Facts>, Path(group): Path<String>) -> Response {
    let is_ready = facts.checks.is_up() && *facts.phase.borrow() == Phase::Serving;
    match group.as_str() {
        // Liveness ignores health checks: a failing database is no reason to restart a healthy
        // process.
        "liveness" => json_response(StatusCode::OK, json!({ "status": "UP" })),
        "readiness" if is_ready => json_response(StatusCode::OK, json!({ "status": "UP" })),
        "readiness" => json_response(
            StatusCode::SERVICE_UNAVAILABLE,
            json!({ "status": "OUT_OF_SERVICE" }),
        ),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn get_info(State(facts): State<Facts>) -> Response {
    let app = &facts.framework.app;
    json_response(
        StatusCode::OK,
        json!({ "app": { "name": app.name, "version": app.version }, "build": { "name": app.name, "version": app.version } }),
    )
}

/// Serves `/actuator/rpc`: the services that this application provides and consumes, and its
/// registries.
async fn get_rpc(State(facts): State<Facts>) -> Response {
    let registries = &facts.framework.registry.servers;
    let server = facts.server.upgrade();
    let services = server.iter().flat_map(|server| server.services());

    // A service name has the form `interface:version[:unique ID]`.
    let describe = |name: &str| {
        let mut parts = name.splitn(3, ':');
        let interface = parts.next().unwrap_or_default();
        let version = parts.next().unwrap_or_default();
        json!({
            "interfaceId": interface,
            "version": version,
            "uniqueId": parts.next().unwrap_or_default(),
            "registries": registries.join(","),
            "serialization": "hessian2",
            "extraInfos": {},
        })
    };

    let consumers = Consumer::services().into_iter().map(|name| {
        let mut consumer = describe(&name);
        let bindings = Consumer::bindings_of(&name);
        consumer["protocol"] = bindings
            .first()
            .map_or("bolt", |entry| entry.scheme())
            .into();
        consumer
    });
    let consumers: Vec<Value> = consumers.collect();

    let bindings = server.iter().flat_map(|server| server.bindings());
    let protocols: Vec<&str> = bindings.map(|binding| binding.scheme()).collect();
    let providers = services.map(|name| {
        let mut provider = describe(name);
        provider["protocols"] = protocols.join(",").into();
        provider["register"] = server
            .as_ref()
            .is_some_and(|entry| entry.has_registry())
            .into();
        provider["targetClassName"] = "".into();
        provider
    });
    let providers: Vec<Value> = providers.collect();

    let registries = registries.iter().enumerate().map(
        |(index, address)| json!({ "protocol": "sofa", "address": address, "index": index.to_string() }),
    );
    let registries: Vec<Value> = registries.collect();

    json_response(
        StatusCode::OK,
        json!({ "provider": providers, "consumer": consumers, "registry": registries }),
    )
}

fn describe_level(levels: &Levels, name: &str) -> Value {
    let all = levels.all();
    let upper = |level: &String| level.to_uppercase();

    // The effective level is that of the longest target prefix that has a level.
    let mut matching = all.iter().filter(|(target, _)| {
        let rest = name.strip_prefix(target.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    });
    let nearest = matching.next_back().or_else(|| all.get_key_value(ROOT));
    json!({
        "configuredLevel": all.get(name).map(upper),
        "effectiveLevel": nearest.map(|(_, level)| upper(level)),
    })
}

const CUSTOM_SUBSCRIBER_ERROR: &str =
    "log levels are unavailable: the application installed its own tracing subscriber";

async fn list_loggers(State(facts): State<Facts>) -> Response {
    let Some(levels) = &facts.levels else {
        return json_response(
            StatusCode::NOT_FOUND,
            json!({ "error": CUSTOM_SUBSCRIBER_ERROR }),
        );
    };

    let levels_by_name = levels.all();
    let all = levels_by_name
        .keys()
        .map(|name| (name.clone(), describe_level(levels, name)));
    let all: Map<String, Value> = all.collect();
    let level_names = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
    json_response(
        StatusCode::OK,
        json!({ "levels": level_names, "loggers": all, "groups": {} }),
    )
}

async fn get_logger(State(facts): State<Facts>, Path(name): Path<String>) -> Response {
    match &facts.levels {
        Some(levels) => json_response(StatusCode::OK, describe_level(levels, &name)),
        None => json_response(
            StatusCode::NOT_FOUND,
            json!({ "error": CUSTOM_SUBSCRIBER_ERROR }),
        ),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SetLevelRequest {
    configured_level: Option<String>,
}

async fn set_logger(
    State(facts): State<Facts>,
    Path(name): Path<String>,
    body: axum::body::Bytes,
) -> Response {
    let Some(levels) = &facts.levels else {
        return json_response(
            StatusCode::NOT_FOUND,
            json!({ "error": CUSTOM_SUBSCRIBER_ERROR }),
        );
    };

    // Parse the body regardless of its content type, because Spring's tools send several different
    // types.
    let set = serde_json::from_slice(&body).map_err(|error| error.to_string());
    let set =
        set.and_then(|level: SetLevelRequest| levels.set(&name, level.configured_level.as_deref()));
    match set {
        Ok(()) => {
            tracing::info!(target: "diwan_app_boot", logger = name, "log level changed");
            StatusCode::NO_CONTENT.into_response()
        }
        Err(reason) => json_response(StatusCode::BAD_REQUEST, json!({ "error": reason })),
    }
}

async fn list_metric_names(State(facts): State<Facts>) -> Response {
    let all = metrics::collect_metrics(facts.began, &facts.server);
    let names: Vec<&str> = all.iter().map(|metric| &*metric.name).collect();
    json_response(StatusCode::OK, json!({ "names": names }))
}

async fn get_metric(State(facts): State<Facts>, Path(name): Path<String>) -> Response {
    let all = metrics::collect_metrics(facts.began, &facts.server);
    let Some(found) = all.iter().find(|metric| metric.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let statistic = if found.is_total { "COUNT" } else { "VALUE" };
    let measurements = [json!({ "statistic": statistic, "value": found.value })];
    json_response(
        StatusCode::OK,
        json!({ "name": name, "measurements": measurements, "availableTags": [] }),
    )
}

async fn get_prometheus_metrics(State(facts): State<Facts>, headers: HeaderMap) -> Response {
    let app = &facts.framework.app.name;
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|kinds| kinds.to_str().ok());
    let format = Format::accepted(accept);
    let text = metrics::render_prometheus(
        &metrics::collect_metrics(facts.began, &facts.server),
        app,
        format,
    );
    ([(header::CONTENT_TYPE, format.content_type())], text).into_response()
}
