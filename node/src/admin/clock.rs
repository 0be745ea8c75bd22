//! The routes that show the node's wall clock, confirm a jump, and repair the time of the logs.

use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use diwan_service_role::ChangeFailed;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::NodeHandle;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::cluster::{ClockConfirmation, ClockRepair, ClockStatus, RepairedLog};
use diwan_wire_admin::server::{ApiRequest, Reply};

use crate::error::node_stopped_error;
use crate::logs::clock::{read_clock_status, repair_at_leader};

pub(super) async fn show_clock(node: NodeHandle, _: ApiRequest) -> Reply<ClockStatus> {
    read_clock_status(&node)
        .await
        .map(Json)
        .ok_or_else(node_stopped_error)
}

pub(super) async fn confirm_clock_jump(
    node: NodeHandle,
    _: ApiRequest,
) -> Reply<ClockConfirmation> {
    let was_held = node
        .query(|node| node.clock().confirm())
        .await
        .ok_or_else(node_stopped_error)?;
    Ok(Json(ClockConfirmation { was_held }))
}

pub(super) async fn repair_clock(node: NodeHandle, _: ApiRequest) -> Result<Response, ApiError> {
    let clocks = node.log_clocks().await.ok_or_else(node_stopped_error)?;
    let peer_errors = node
        .query(|node| node.clock().peer_errors_us())
        .await
        .ok_or_else(node_stopped_error)?;
    let peers = peer_errors.iter().filter_map(|(name, _)| name.parse().ok());
    let peers: Vec<PeerId> = peers.collect();

    let mut logs = Vec::new();
    for clock in clocks {
        let result = repair_at_leader(&node, &clock.log, &peers).await;
        logs.push(RepairedLog {
            log: clock.log,
            error: result.err(),
        });
    }

    let done = !logs.is_empty() && logs.iter().all(|log| log.error.is_none());
    let audit_outcome = (!done).then_some(Extension(ChangeFailed));
    Ok((audit_outcome, Json(ClockRepair { done, logs })).into_response())
}
