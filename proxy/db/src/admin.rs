//! The proxy's admin port: health, metrics, statements, open transactions and moves.

mod metrics;
mod moves;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use diwan_wire_admin::db::{
    ClientCounts, Database, OpenTransaction, ProxyStatus, Resolved, Statements, TransactionCounts,
};
use diwan_wire_admin::server::{ApiRequest, Handlers, Reply, with_total};
use diwan_wire_admin::{ApiError, ErrorCode};

use crate::{Proxy, ResolveError};

/// Returns the routes of the admin port.
pub fn router(proxy: Proxy) -> Router {
    let handlers = Handlers(proxy.clone());
    Router::new()
        .route("/readyz", get(get_readiness))
        .route("/metrics", get(metrics::get_metrics))
        .with_state(proxy)
        .route("/status", handlers.get(get_status))
        .route("/statements", handlers.get(get_statements))
        .route("/tx", handlers.get(list_transactions))
        .route("/tx/{id}/{verb}", handlers.post(resolve_transaction))
        .route("/move", handlers.get(moves::get_move))
        .route("/move/{verb}", handlers.post(moves::run_move_command))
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
        problems: proxy.readiness_problems(),
        warnings: proxy.warnings(),
    }))
}

async fn get_statements(proxy: Proxy, _: ApiRequest) -> Reply<Statements> {
    let reason = "a proxy for one database does not read statements; start it with --pool";
    proxy
        .statements()
        .map(Json)
        .ok_or_else(|| ApiError::new(ErrorCode::Conflict, reason))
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
