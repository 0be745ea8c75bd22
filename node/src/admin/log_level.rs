//! `/log-level`: shows and changes the log filter of the running node.

use axum::Json;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::{LogLevel, LogLevelQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::state::Admin;
use crate::telemetry::logging;

pub(super) async fn show_log_level(_: Admin, _: ApiRequest) -> Reply<LogLevel> {
    let filter = logging::active_filter();
    Ok(Json(LogLevel { filter }))
}

pub(super) async fn set_log_level(_: Admin, call: ApiRequest) -> Reply<LogLevel> {
    let LogLevelQuery { filter } = call.query()?;
    // An unset variable in a script must not silence the log.
    if filter.trim().is_empty() {
        return Err(ApiError::invalid(
            "the log filter is empty; use `off` to disable logging",
        ));
    }

    logging::change_filter(&filter)
        .map_err(|error| ApiError::invalid(format!("invalid log filter {filter:?}: {error}")))?;
    tracing::info!(filter, "changed the log filter");

    Ok(Json(LogLevel { filter }))
}
