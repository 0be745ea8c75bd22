//! Nacos' `ops` routes. Most of them control parts of Nacos that Diwan does not have, so they fail
//! with a message that names the replacement.
//!
//! Sources:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigOpsController,v3/ConfigOpsControllerV3}.java,
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/controller/v3/CoreOpsControllerV3.java

use std::time::Duration;

use axum::Router;
use axum::response::IntoResponse as _;
use axum::routing::{get, post, put};
use diwan_core_auth::Role;

use super::call::{ApiVersion, OpenApiCall, Reply, SERVER_ERROR, envelope_response};
use crate::api::SharedConfiguration;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn maintenance_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v1/cs/ops/localCache", post(catch_up_with_leader))
        .route("/nacos/v1/cs/ops/derby", get(reject_derby_operation))
        .route(
            "/nacos/v1/cs/ops/data/removal",
            post(reject_derby_operation),
        )
        .route("/nacos/v1/cs/ops/log", put(reject_log_level_change))
        .route("/nacos/v2/core/ops/ids", get(list_id_generators))
        .route("/nacos/v2/core/ops/log", put(reject_log_level_change))
        .route("/nacos/v2/core/ops/raft", post(reject_raft_operation))
        .route(
            "/nacos/v3/admin/cs/ops/localCache",
            post(catch_up_with_leader),
        )
        .route("/nacos/v3/admin/cs/ops/derby", get(reject_derby_operation))
        .route(
            "/nacos/v3/admin/cs/ops/derby/import",
            post(reject_derby_operation),
        )
        .route("/nacos/v3/admin/cs/ops/log", put(reject_log_level_change))
        .route("/nacos/v3/admin/core/ops/ids", get(list_id_generators))
        .route("/nacos/v3/admin/core/ops/log", put(reject_log_level_change))
        .route("/nacos/v3/admin/core/ops/raft", post(reject_raft_operation))
}

/// Returns the envelope of a failed operation, which has the status 200.
fn failure_reply(call: &OpenApiCall, message: &str) -> Reply {
    call.caller.require(Role::Operator)?;
    let code = match call.version {
        ApiVersion::V1 => 500,
        _ => SERVER_ERROR.0,
    };
    Ok(envelope_response(code, Some(message), ()))
}

/// Waits until this node has every committed change. Nacos reloads its cache from the database.
async fn catch_up_with_leader(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;
    if !call
        .configuration
        .wait_until_current(CATCH_UP_TIMEOUT)
        .await
    {
        return failure_reply(&call, "this node cannot reach the leader");
    }
    Ok(match call.version {
        ApiVersion::V1 => "200".into_response(),
        version => version.respond("Local cache updated from store successfully!"),
    })
}

/// Nacos responds in the same way if it uses an external database.
async fn reject_derby_operation(call: OpenApiCall) -> Reply {
    failure_reply(&call, "The current storage mode is not Derby")
}

/// Nacos has ID generators only for Derby.
async fn list_id_generators(call: OpenApiCall) -> Reply {
    call.caller.require(Role::Operator)?;
    Ok(call.version.respond([(); 0]))
}

async fn reject_log_level_change(call: OpenApiCall) -> Reply {
    failure_reply(&call, "Diwan does not have Nacos' loggers; set DIWAN_LOG")
}

async fn reject_raft_operation(call: OpenApiCall) -> Reply {
    let message = "Diwan does not have Nacos' Raft groups; use `diwan cluster` or `diwan raft`";
    failure_reply(&call, message)
}
