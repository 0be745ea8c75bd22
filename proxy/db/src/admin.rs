//! The proxy's admin port: health, metrics and open transactions.

use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use diwan_admin::db::{
    ClientCounts, Database, OpenTransaction, ProxyStatus, Resolved, TransactionCounts,
};
use diwan_admin::server::{Call, Handlers, Reply, with_total};
use diwan_admin::{ApiError, ErrorCode};
use diwan_metrics::{Format, Meter, Readings};

use crate::{Proxy, ResolveError};

/// Returns the routes of the admin port.
pub fn router(proxy: Proxy) -> Router {
    let on = Handlers(proxy.clone());
    Router::new()
        .route("/readyz", get(async || "ready\n"))
        .route("/metrics", get(metrics))
        .with_state(proxy)
        .route("/status", on.get(status))
        .route("/tx", on.get(list))
        .route("/tx/{id}/{verb}", on.post(resolve))
}

async fn status(proxy: Proxy, _: Call) -> Reply<ProxyStatus> {
    let databases = proxy.databases().into_iter().map(|database| Database {
        name: database.name,
        up: database.is_up,
        lag_seconds: database.lag_seconds,
        connections_used: database.connections.in_use,
        connections_idle: database.connections.idle,
    });
    let (clients, transactions) = (proxy.totals(), proxy.transaction_totals());
    Ok(Json(ProxyStatus {
        clients: ClientCounts {
            open: clients.open,
            logins: clients.logins,
            refused: clients.refused,
            commands: clients.commands,
            errors: clients.errors,
        },
        databases: databases.collect(),
        transactions: TransactionCounts {
            one_phase: transactions.one_phase,
            two_phase: transactions.two_phase,
            rolled_back: transactions.rolled_back,
            unknown: transactions.unknown,
            lost: transactions.lost,
            unconfirmed: transactions.unconfirmed,
        },
    }))
}

async fn list(proxy: Proxy, call: Call) -> Result<Response, ApiError> {
    let query = call.list()?;
    let open = proxy
        .open_transactions()
        .await
        .into_iter()
        .filter(|open| query.matches(&open.id));
    let open = open.map(|open| OpenTransaction {
        id: open.id,
        state: open.state.to_owned(),
        databases: open.databases,
    });
    let page = query.page(open.collect());
    Ok(with_total(page.items, page.total))
}

async fn resolve(proxy: Proxy, call: Call) -> Reply<Resolved> {
    let commits = match call.path("verb") {
        "commit" => true,
        "rollback" => false,
        _ => {
            return Err(ApiError::not_found(
                "the operations are commit and rollback",
            ));
        }
    };
    let branches = proxy
        .resolve(call.path("id"), commits)
        .await
        .map_err(|error| {
            let code = match error {
                ResolveError::Unknown(_) => ErrorCode::NotFound,
                ResolveError::Own(..) => ErrorCode::Conflict,
                ResolveError::Database(_) => ErrorCode::UpstreamFailed,
            };
            ApiError::new(code, error)
        })?;
    Ok(Json(Resolved { branches }))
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
