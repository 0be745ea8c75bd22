//! Routes below `/log`, for a node whose logs are in etcd or PostgreSQL.

use axum::Json;
use diwan_storage_external_runtime::{LogStatus, Logs};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::logs::{ExternalLog, ExternalLogList, ExternalSnapshot, SnapshotRequested};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::state::Admin;
use super::unknown_group_error;
use crate::error::node_stopped_error;

fn require_external_logs(admin: &Admin) -> Result<&Logs, ApiError> {
    let missing = || {
        ApiError::not_found("this node does not use an external log store; see /raft for its logs")
    };
    admin.logs.as_ref().ok_or_else(missing)
}

pub(super) async fn list_external_logs(admin: Admin, call: ApiRequest) -> Reply<ExternalLogList> {
    let logs = require_external_logs(&admin)?;
    let query = call.list_query()?;
    let statuses = logs.status().await.ok_or_else(node_stopped_error)?;
    let matches = statuses.into_iter().filter(|log| query.matches(&log.name));
    let page = query.page(matches.map(describe_log).collect());
    Ok(Json(ExternalLogList {
        engine: logs.engine.clone(),
        logs: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn request_snapshot(admin: Admin, call: ApiRequest) -> Reply<SnapshotRequested> {
    let name = call.path_parameter("name");
    if !require_external_logs(&admin)?
        .snapshot(name.to_owned())
        .await
    {
        return Err(unknown_group_error(name));
    }
    Ok(Json(SnapshotRequested { asked: true }))
}

fn describe_log(log: LogStatus) -> ExternalLog {
    let LogStatus {
        name,
        status,
        leading,
        time,
        versions,
        counts,
    } = log;
    let (blocks, commands, bytes) = counts.applied;

    ExternalLog {
        log: name,
        owner: status.owner,
        term: status.term,
        leading,
        next: status.next,
        applied: status.position.next,
        lag: status.next.saturating_sub(status.position.next),
        index: status.position.index,
        blocks,
        commands_per_block: commands.checked_div(blocks),
        bytes_per_block: bytes.checked_div(blocks),
        largest_block: counts.largest,
        snapshot: status.snapshot.map(|snapshot| ExternalSnapshot {
            next: snapshot.position.next,
            index: snapshot.position.index,
            bytes: snapshot.bytes,
            pieces: snapshot.pieces.into(),
        }),
        since_snapshot_bytes: status.since_snapshot,
        waiting: status.waiting.0,
        no_space: status.no_space,
        trouble: status.trouble,
        version: versions.log.into(),
        program_version: versions.program.into(),
        time_ms: time.0 / 1000,
    }
}
