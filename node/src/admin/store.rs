//! Routes below `/meta`: the cluster's small key-value store.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_storage_log::ProposalError;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::{StoreError, StoreResult};
use diwan_wire_admin::server::ApiRequest;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::state::Admin;
use crate::error::node_stopped_error;
use crate::logs::meta;

/// A read waits until this node has caught up, which a node with a full disk never does.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn write_key(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    let command =
        meta::encode_put(call.path_parameter("key"), &call.body).map_err(ApiError::invalid)?;

    let (sender, result) = oneshot::channel();
    let group = admin.meta_group.clone();
    admin
        .node
        .run(move |node| node.propose(&group, command, move |result| drop(sender.send(result))));

    let (status, reason, outcome) = match result.await.map_err(|_| node_stopped_error())? {
        Ok(committed) if committed.answer.is_empty() => {
            let index = committed.index;
            return Ok(Json(StoreResult { done: true, index }).into_response());
        }
        Ok(rejected) => {
            let reason = String::from_utf8_lossy(&rejected.answer).into_owned();
            (StatusCode::INSUFFICIENT_STORAGE, reason, "refused")
        }
        Err(reason) if reason.is_unknown() => (
            StatusCode::INTERNAL_SERVER_ERROR,
            reason.to_string(),
            "unknown",
        ),
        // The log guarantees that a proposal that failed with any other error is never applied.
        Err(reason) => {
            let status = match reason {
                ProposalError::NotLeader { .. } => StatusCode::MISDIRECTED_REQUEST,
                ProposalError::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            (status, reason.to_string(), "not committed")
        }
    };

    let error = ApiError::with_status(status, reason);
    Ok((status, Json(StoreError { error, outcome })).into_response())
}

pub(super) async fn read_key(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    let (sender, result) = oneshot::channel();
    let group = admin.meta_group.clone();
    let registers = admin.registers.clone();
    let key = call.path_parameter("key");
    let owned_key = key.to_owned();

    admin.node.run(move |node| {
        node.read(&group, move |result| {
            drop(sender.send(result.map(|()| registers.get(&owned_key))))
        });
    });

    let lagging = "this node lags behind the leader; try again, or use another node";
    let value = timeout(READ_TIMEOUT, result)
        .await
        .map_err(|_| ApiError::unavailable(lagging))?
        .map_err(|_| node_stopped_error())?
        .map_err(ApiError::unavailable)?;
    let value = value.ok_or_else(|| ApiError::not_found(format!("{key} is not set")))?;
    Ok(value.into_response())
}
