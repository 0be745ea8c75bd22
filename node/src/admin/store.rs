//! Routes below `/meta`: the cluster's small key-value store.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_admin::ApiError;
use diwan_admin::node::{StoreError, StoreResult};
use diwan_admin::server::Call;
use diwan_log::ProposalError;
use tokio::sync::oneshot;

use super::{Admin, stopped};
use crate::meta;

pub(super) async fn write(admin: Admin, call: Call) -> Result<Response, ApiError> {
    let command = meta::put(call.path("key"), &call.body).map_err(ApiError::invalid)?;
    let (sender, result) = oneshot::channel();
    let group = admin.meta_group.clone();
    admin
        .node
        .run(move |node| node.propose(&group, command, move |result| drop(sender.send(result))));
    let (status, why, outcome) = match result.await.map_err(|_| stopped())? {
        Ok(committed) if committed.answer.is_empty() => {
            let index = committed.index;
            return Ok(Json(StoreResult { done: true, index }).into_response());
        }
        Ok(rejected) => {
            let why = String::from_utf8_lossy(&rejected.answer).into_owned();
            (StatusCode::INSUFFICIENT_STORAGE, why, "refused")
        }
        Err(why) if why.is_unknown() => (
            StatusCode::INTERNAL_SERVER_ERROR,
            why.to_string(),
            "unknown",
        ),
        // The log guarantees that a proposal that failed with any other error is never applied.
        Err(why) => {
            let status = match why {
                ProposalError::NotLeader { .. } => StatusCode::MISDIRECTED_REQUEST,
                ProposalError::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            (status, why.to_string(), "not committed")
        }
    };
    let error = ApiError::with_status(status, why);
    Ok((status, Json(StoreError { error, outcome })).into_response())
}

pub(super) async fn read(admin: Admin, call: Call) -> Result<Response, ApiError> {
    let (sender, result) = oneshot::channel();
    let (group, registers) = (admin.meta_group.clone(), admin.registers.clone());
    let key = call.path("key");
    let wanted = key.to_owned();
    admin.node.run(move |node| {
        node.read(&group, move |result| {
            drop(sender.send(result.map(|()| registers.get(&wanted))))
        });
    });
    let value = result
        .await
        .map_err(|_| stopped())?
        .map_err(ApiError::unavailable)?;
    let value = value.ok_or_else(|| ApiError::not_found(format!("{key} is not set")))?;
    Ok(value.into_response())
}
