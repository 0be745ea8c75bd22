//! The proxy's admin port: health, metrics and open transactions.

use std::sync::atomic::Ordering::Relaxed;

use axum::extract::State;
use axum::http::StatusCode;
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
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(proxy)
        .route("/status", on.get(status))
        .route("/tx", on.get(list))
        .route("/tx/{id}/{verb}", on.post(resolve))
}

async fn ready(State(proxy): State<Proxy>) -> (StatusCode, String) {
    match &proxy.problems()[..] {
        [] => (StatusCode::OK, "ready\n".to_owned()),
        problems => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n"),
    }
}

async fn status(proxy: Proxy, _: Call) -> Reply<ProxyStatus> {
    let databases = proxy.databases().into_iter().map(Database::from);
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
    let open = open.map(OpenTransaction::from);
    let page = query.page(open.collect());
    Ok(with_total(page.items, page.total))
}

async fn resolve(proxy: Proxy, call: Call) -> Reply<Resolved> {
    let commits = match call.path("verb") {
        "commit" => true,
        "rollback" => false,
        _ => {
            return Err(ApiError::not_found(
                "unknown operation; expected `commit` or `rollback`",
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

/// Returns the metrics in the Prometheus text format.
async fn metrics(State(proxy): State<Proxy>) -> String {
    let (readings, totals) = (Meter::global().readings(), proxy.totals());
    let figures = [
        ("clients", "Number of connected clients", totals.open),
        (
            "logins_total",
            "Number of successful client logins",
            totals.logins,
        ),
        (
            "refused_total",
            "Number of client connections that were rejected or failed to log in",
            totals.refused,
        ),
        (
            "defects_total",
            "Number of client sessions that were closed because of an internal proxy error",
            totals.defects,
        ),
        (
            "commands_total",
            "Number of client commands; with a single database, counted when the client disconnects",
            totals.commands,
        ),
        (
            "errors_total",
            "Number of statements and commands that failed in the proxy or on a database, in \
             pooled or sharded mode",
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
                "Whether the database is reachable (1) or not (0)",
                usize::from(database.is_up),
            ),
            (
                "database_accepts_writes",
                "Whether the database is a writable primary (1) or not (0)",
                usize::from(database.accepts_writes),
            ),
            (
                "replica_lag_unknown",
                "Whether the database is a replica whose lag cannot be read (1) or not (0)",
                usize::from(database.is_lag_unknown),
            ),
            (
                "connections_used",
                "Number of database connections in use by sessions",
                pool.in_use,
            ),
            (
                "connections_idle",
                "Number of idle database connections in the pool",
                pool.idle,
            ),
        ] {
            let labels = [("database", &*database.name)];
            readings.add(&format!("diwan_db_{name}"), help, &labels, value as f64);
        }
    }
    if let Some(cluster) = proxy.cluster() {
        read_transactions(&proxy, &readings);
        let counters = &cluster.counters;
        let unfinished: usize = cluster
            .databases
            .iter()
            .map(|database| database.unfinished_ddl())
            .sum();
        readings.add_all(
            "diwan_db_",
            [
                (
                    "federated_queries_total",
                    "Number of queries that ran on temporary copies of their rows",
                    counters.federations.load(Relaxed),
                ),
                (
                    "federated_rows_total",
                    "Number of rows that were copied into temporary tables",
                    counters.copied_rows.load(Relaxed),
                ),
                (
                    "federation_budget_exceeded_total",
                    "Number of queries that needed more temporary rows or bytes than allowed",
                    counters.over_budget.load(Relaxed),
                ),
                (
                    "primary_changes_total",
                    "Number of times that the proxy has followed a new primary",
                    counters.primary_changes.load(Relaxed),
                ),
                (
                    "failed_changes_total",
                    "Number of configuration changes that were rejected or not confirmed",
                    counters.failed_changes.load(Relaxed),
                ),
                (
                    "snapshots_total",
                    "Number of consistent snapshots of several data sources",
                    counters.snapshots.load(Relaxed),
                ),
                (
                    "snapshot_pause_microseconds_total",
                    "Time for which the consistent snapshots have paused two-phase commits",
                    counters.pause_us.load(Relaxed),
                ),
                (
                    "unfinished_ddl",
                    "Number of DDL statements that have changed only some of their shards",
                    unfinished as u64,
                ),
            ],
        );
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
        let (name, help) = (
            "diwan_db_transactions_total",
            "Number of transactions, by outcome",
        );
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
        let help = "Number of XA branches resolved by recovery, by outcome. Lost branches were decided \
             to commit but rolled back by the server; unconfirmed branches disappeared before \
             their commit was confirmed";
        readings.add(name, help, &[("end", end)], count as f64);
    }
}
