//! The proxy's admin port: health, metrics and open transactions.

use std::sync::atomic::Ordering::Relaxed;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use diwan_core_metrics::{Format, Meter, Readings};
use diwan_wire_admin::db::{
    ClientCounts, Database, OpenTransaction, ProxyStatus, Resolved, TransactionCounts,
};
use diwan_wire_admin::server::{ApiRequest, Handlers, Reply, with_total};
use diwan_wire_admin::{ApiError, ErrorCode};

use crate::cluster::Cluster;
use crate::{Proxy, ResolveError};

/// Returns the routes of the admin port.
pub fn router(proxy: Proxy) -> Router {
    let handlers = Handlers(proxy.clone());
    Router::new()
        .route("/readyz", get(get_readiness))
        .route("/metrics", get(get_metrics))
        .with_state(proxy)
        .route("/status", handlers.get(get_status))
        .route("/tx", handlers.get(list_transactions))
        .route("/tx/{id}/{verb}", handlers.post(resolve_transaction))
}

async fn get_readiness(State(proxy): State<Proxy>) -> (StatusCode, String) {
    match &proxy.readiness_problems()[..] {
        [] => (StatusCode::OK, "ready\n".to_owned()),
        problems => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n") + "\n"),
    }
}

async fn get_status(proxy: Proxy, _: ApiRequest) -> Reply<ProxyStatus> {
    let databases = proxy.databases().into_iter().map(Database::from);
    let clients = proxy.totals();
    let transactions = proxy.transaction_totals();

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

async fn list_transactions(proxy: Proxy, call: ApiRequest) -> Result<Response, ApiError> {
    let query = call.list_query()?;
    let open = proxy
        .open_transactions()
        .await
        .into_iter()
        .filter(|open| query.matches(&open.id));
    let open = open.map(OpenTransaction::from);
    let page = query.page(open.collect());
    Ok(with_total(page.items, page.total))
}

async fn resolve_transaction(proxy: Proxy, call: ApiRequest) -> Reply<Resolved> {
    let commits = match call.path_parameter("verb") {
        "commit" => true,
        "rollback" => false,
        _ => {
            return Err(ApiError::not_found(
                "unknown operation; expected `commit` or `rollback`",
            ));
        }
    };

    let branches = proxy
        .resolve_transaction(call.path_parameter("id"), commits)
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
async fn get_metrics(State(proxy): State<Proxy>) -> String {
    let readings = Meter::global().readings();
    let totals = proxy.totals();
    let client_metrics = [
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

    readings.add_all("diwan_db_", client_metrics);
    add_database_metrics(&proxy, &readings);
    if let Some(cluster) = proxy.cluster() {
        add_transaction_metrics(&proxy, &readings);
        add_cluster_metrics(&cluster, &readings);
    }

    readings.text(Format::Text, &[])
}

fn add_database_metrics(proxy: &Proxy, readings: &Readings) {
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
}

/// Adds the metrics that exist only with pooling or sharding.
fn add_cluster_metrics(cluster: &Cluster, readings: &Readings) {
    let counters = &cluster.counters;
    let unfinished_ddl_count: usize = cluster
        .databases
        .iter()
        .map(|database| database.unfinished_ddl_count())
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
                unfinished_ddl_count as u64,
            ),
        ],
    );
}

fn add_transaction_metrics(proxy: &Proxy, readings: &Readings) {
    let totals = proxy.transaction_totals();
    for (outcome, count) in [
        ("one_phase", totals.one_phase),
        ("two_phase", totals.two_phase),
        ("rolled_back", totals.rolled_back),
        ("unknown", totals.unknown),
    ] {
        let name = "diwan_db_transactions_total";
        let help = "Number of transactions, by outcome";
        readings.add(name, help, &[("end", outcome)], count as f64);
    }

    for (outcome, count) in [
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
        readings.add(name, help, &[("end", outcome)], count as f64);
    }
}
