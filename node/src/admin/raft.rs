//! Routes below `/raft`: status and membership of individual Raft groups.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use diwan_storage_raft::{ErrorCode, PeerId};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::logs::{RaftError, RaftGroup, RaftGroupList, RaftPeersQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_jraft::Message;
use tokio::sync::oneshot;

use super::state::Admin;
use super::unknown_group_error;
use crate::cluster;
use crate::error::node_stopped_error;
use crate::logs::describe_group;
use crate::logs::raft_operation::{MemberResponse, Operation};

pub(super) async fn list_groups(admin: Admin, call: ApiRequest) -> Reply<RaftGroupList> {
    let metrics = admin.metrics().await?;
    let query = call.list_query()?;
    let names = metrics.groups.into_iter().map(|group| group.name);
    let page = query.page(names.filter(|name| query.matches(name)).collect());
    Ok(Json(RaftGroupList {
        node: metrics.id.to_string(),
        groups: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn show_group(admin: Admin, call: ApiRequest) -> Reply<RaftGroup> {
    let metrics = admin.metrics().await?;
    let name = call.path_parameter("group");
    let group = metrics.groups.iter().find(|group| group.name == name);
    Ok(Json(describe_group(
        &metrics.id,
        group.ok_or_else(|| unknown_group_error(name))?,
    )))
}

pub(super) async fn list_peers(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    let alive = call.query::<RaftPeersQuery>()?.alive == "true";
    execute_locally(
        &admin,
        call.path_parameter("group"),
        Operation::Peers { alive },
    )
    .await
}

pub(super) async fn run_operation(admin: Admin, call: ApiRequest) -> Result<Response, ApiError> {
    // The query is parsed into a map so that an operation can reject unknown parameters.
    let mut parameters: BTreeMap<String, String> = call.query()?;
    let group = call.path_parameter("group");
    let member = parameters.remove("at");
    let operation = Operation::parse(call.path_parameter("operation"), &parameters)
        .map_err(ApiError::invalid)?;
    if operation != Operation::Snapshot {
        crate::admin::dev::reject_membership_change(&admin)?;
    }

    tracing::info!(
        group,
        ?operation,
        "Raft operation requested through the admin API"
    );

    let Some(member) = member else {
        return execute_locally(&admin, group, operation).await;
    };

    let member: PeerId = member.parse().map_err(ApiError::invalid)?;
    let name = group.to_owned();
    let status = admin
        .node
        .of(group)
        .query(move |node| node.status(&name))
        .await;
    let status = status.flatten().ok_or_else(|| unknown_group_error(group))?;
    if !status.configuration.contains(&member) {
        return Err(ApiError::invalid(format!(
            "{member} is not a member of {group}"
        )));
    }

    Ok(
        match cluster::forward_operation(&admin.node, &member, group, &operation).await {
            Ok(result) => Json(result).into_response(),
            Err((code, reason)) => rejection_response(code.number(), reason, None),
        },
    )
}

fn rejection_response(code: i32, error: String, leader: Option<String>) -> Response {
    let status = match ErrorCode::of(code) {
        ErrorCode::NotPermitted => StatusCode::MISDIRECTED_REQUEST,
        ErrorCode::Invalid => StatusCode::BAD_REQUEST,
        ErrorCode::Busy => StatusCode::CONFLICT,
        ErrorCode::Again | ErrorCode::TimedOut => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (
        status,
        Json(RaftError {
            error,
            code,
            leader,
        }),
    )
        .into_response()
}

/// Executes an operation on this node.
async fn execute_locally(
    admin: &Admin,
    group: &str,
    operation: Operation,
) -> Result<Response, ApiError> {
    let (sender, result) = oneshot::channel();
    let name = group.to_owned();
    admin.node.of(group).run(move |node| {
        let message = operation.message(&name, node.id());
        let leader = node
            .status(&name)
            .map(|status| status.leader.map(|leader| leader.to_string()));
        node.operate(message, move |response| {
            drop(sender.send((response, leader)))
        });
    });

    let (response, leader) = result.await.map_err(|_| node_stopped_error())?;
    let leader = leader.ok_or_else(|| unknown_group_error(group))?;
    match response {
        Message::ErrorResponse(error) if error.error_code != 0 => Ok(rejection_response(
            error.error_code,
            error.error_message.unwrap_or_default(),
            leader,
        )),
        other => match MemberResponse::of(other) {
            Some(response) => Ok(Json(response.into_result()).into_response()),
            None => Err(ApiError::internal("the group sent an unexpected response")),
        },
    }
}
