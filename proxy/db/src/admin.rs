//! The proxy's administration over HTTP: health, metrics, transactions.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use diwan_db::{Proxy, ResolveError};
use diwan_metrics::{Format, Meter, Readings};
use serde_json::json;

pub(super) fn router(proxy: Proxy) -> Router {
    Router::new()
        .route("/readyz", get(async || "ready\n"))
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .route("/tx", get(list))
        .route("/tx/{id}/{verb}", post(resolve))
        .with_state(proxy)
}

/// What a page for people shows.
async fn status(State(proxy): State<Proxy>) -> Response {
    let databases = proxy.databases().into_iter().map(|database| {
        json!({
            "name": database.name,
            "up": database.is_up,
            "lag_seconds": database.lag_seconds,
            "connections_used": database.connections.in_use,
            "connections_idle": database.connections.idle,
        })
    });
    let databases: serde_json::Value = databases.collect();
    let (clients, transactions) = (proxy.totals(), proxy.transaction_totals());
    Json(json!({
        "clients": { "open": clients.open, "logins": clients.logins, "refused": clients.refused, "commands": clients.commands,
            "errors": clients.errors },
        "databases": databases,
        "transactions": { "one_phase": transactions.one_phase, "two_phase": transactions.two_phase,
            "rolled_back": transactions.rolled_back, "unknown": transactions.unknown, "lost": transactions.lost,
            "unconfirmed": transactions.unconfirmed },
    }))
    .into_response()
}

async fn list(State(proxy): State<Proxy>) -> Response {
    let open = proxy.open_transactions().await;
    let open = open
        .into_iter()
        .map(|open| json!({ "id": open.id, "state": open.state, "databases": open.databases }));
    Json(open.collect::<serde_json::Value>()).into_response()
}

async fn resolve(State(proxy): State<Proxy>, Path((id, verb)): Path<(String, String)>) -> Response {
    let commits = match &*verb {
        "commit" => true,
        "rollback" => false,
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    let code = match proxy.resolve(&id, commits).await {
        Ok(branches) => return Json(json!({ "branches": branches })).into_response(),
        Err(error @ ResolveError::Unknown(_)) => (StatusCode::NOT_FOUND, error),
        Err(error @ ResolveError::Own(..)) => (StatusCode::CONFLICT, error),
        Err(error @ ResolveError::Database(_)) => (StatusCode::BAD_GATEWAY, error),
    };
    (code.0, Json(json!({ "error": code.1.to_string() }))).into_response()
}

/// Metrics as Prometheus' text.
async fn metrics(State(proxy): State<Proxy>) -> String {
    let (readings, totals) = (Meter::global().readings(), proxy.totals());
    let figures = [
        ("clients", "Clients that are connected", totals.open),
        ("logins_total", "Clients that have logged in", totals.logins),
        (
            "refused_total",
            "Clients that have not come in",
            totals.refused,
        ),
        (
            "defects_total",
            "Clients whose session a defect of the proxy has ended",
            totals.defects,
        ),
        (
            "commands_total",
            "Commands: behind one database, of clients that have left",
            totals.commands,
        ),
        (
            "errors_total",
            "Statements and commands that several databases were not asked, or have refused",
            totals.errors,
        ),
    ];
    readings.add_all("diwan_db_", figures);
    let databases = proxy.databases();
    for database in &databases {
        let pool = &database.connections;
        for (name, help, value) in [
            (
                "database_up",
                "Whether a database answers",
                usize::from(database.is_up),
            ),
            (
                "connections_used",
                "Connections that sessions have",
                pool.in_use,
            ),
            (
                "connections_idle",
                "Connections that wait for a session",
                pool.idle,
            ),
        ] {
            let labels = [("database", &*database.name)];
            readings.add(&format!("diwan_db_{name}"), help, &labels, value as f64);
        }
    }
    if !databases.is_empty() {
        read_transactions(&proxy, &readings);
    }
    readings.text(Format::Text, &[])
}

fn read_transactions(proxy: &Proxy, readings: &Readings) {
    let totals = proxy.transaction_totals();
    for (end, count) in [
        ("one_phase", totals.one_phase),
        ("two_phase", totals.two_phase),
        ("rolled_back", totals.rolled_back),
        ("unknown", totals.unknown),
    ] {
        let (name, help) = ("diwan_db_transactions_total", "Transactions by their end");
        readings.add(name, help, &[("end", end)], count as f64);
    }
    for (end, count) in [
        ("committed", totals.committed_late),
        ("rolled_back", totals.rolled_back_late),
        ("lost", totals.lost),
        ("unconfirmed", totals.unconfirmed),
        ("inherited", totals.inherited),
    ] {
        let name = "diwan_db_late_branches_total";
        let help = "Parts of transactions that were ended after their sessions; lost ones were to be committed, and a server has undone them; unconfirmed ones disappeared before their commit was confirmed";
        readings.add(name, help, &[("end", end)], count as f64);
    }
}
