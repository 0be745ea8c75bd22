//! `POST /cluster/{change}`: changes the members of all groups.

use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use diwan_service_role::ChangeFailed;
use diwan_wire_admin::cluster::{MembershipQuery, MembershipResult};
use diwan_wire_admin::server::ApiRequest;
use diwan_wire_admin::{ApiError, ErrorCode};

use super::reader::{RouteReader, RouteReaderState};
use super::takeover_report;
use crate::cluster::{self, MembershipChange, RecoveryMode};

fn conflict_error(reason: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Conflict, reason.to_string())
}

pub(super) async fn change_membership(
    routes: RouteReaderState,
    call: ApiRequest,
) -> Result<Response, ApiError> {
    let reader = RouteReader::new(routes, &call)?;
    crate::admin::dev::reject_membership_change(&reader.admin)?;
    if let Some(logs) = &reader.admin.logs {
        return Err(conflict_error(format!(
            "the logs are in {}, so membership changes do not apply: add a node by starting \
             it, and remove it by stopping it",
            logs.engine
        )));
    }

    let change = call.path_parameter("change").to_owned();
    let query = call.query::<MembershipQuery>()?;
    tracing::info!(
        change,
        ?query,
        "cluster membership change requested through the admin API"
    );

    let result = match change.as_str() {
        "recover" => run_recovery(reader, &query, RecoveryMode::Recover).await?,
        "takeover" => run_recovery(reader, &query, RecoveryMode::Takeover).await?,
        "switchover" => {
            let result = cluster::switch_over(&reader.admin.node, &reader.admin.monitor).await;
            result.map_err(conflict_error)?
        }
        _ => {
            let admin = &reader.admin;
            let change = MembershipChange::parse(&change, &query).map_err(ApiError::invalid)?;
            let result =
                cluster::apply_membership_change(&admin.node, &admin.monitor, &change, &query);
            result.await.map_err(conflict_error)?
        }
    };

    let audit_outcome = (!result.done).then_some(Extension(ChangeFailed));
    Ok((audit_outcome, Json(result)).into_response())
}

async fn run_recovery(
    reader: RouteReader,
    query: &MembershipQuery,
    mode: RecoveryMode,
) -> Result<MembershipResult, ApiError> {
    if query.accept_loss.as_deref() != Some("yes") {
        let reason = "recovery discards data that only the other nodes have; add ?accept_loss=yes to confirm";
        return Err(ApiError::invalid(reason));
    }

    // The task finishes the recovery and stores its report even if the caller disconnects.
    let task = diwan_core_cold::spawn(async move {
        let started_ms = diwan_core_clock::unix_ms();
        let admin = &reader.admin;
        let differences = admin.monitor.settings_differences();
        let mut result = cluster::recover_cluster(&admin.node, &admin.monitor, mode)
            .await
            .map_err(conflict_error)?;

        if let Some(report) = &mut result.takeover {
            let warnings = differences
                .iter()
                .map(|it| format!("this site's settings apply from now on: {it}"));
            report.warnings.extend(warnings);
            takeover_report::complete_report(&reader, report, started_ms).await;
        }

        let cleared = admin.monitor.set_recovery_intent(None).await;
        cleared.map_err(ApiError::internal)?;
        Ok(result)
    });
    task.await.map_err(ApiError::internal)?
}
