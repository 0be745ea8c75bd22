//! Liveness, readiness and metrics routes, which are also served on the probe port.

use std::sync::atomic::Ordering::Relaxed;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse as _, Response};
use diwan_core_metrics::{Format, Meter};
use diwan_service_role::Availability;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupMetrics, NodeMetrics};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::node::ReadinessQuery;

use super::state::Admin;
use crate::cluster::conflict;
use crate::cluster::monitor::HealthReport;
use crate::logs::clock;
use crate::ports::limits;
use crate::ports::protection;
use crate::telemetry::metrics;

pub(crate) async fn check_liveness(State(admin): State<Admin>) -> Result<&'static str, ApiError> {
    admin
        .node
        .failure()
        .map_or(Ok("live\n"), |reason| Err(ApiError::unavailable(reason)))
}

pub(crate) async fn serve_readiness(
    State(admin): State<Admin>,
    uri: Uri,
) -> Result<&'static str, ApiError> {
    let query = Query::<ReadinessQuery>::try_from_uri(&uri).map_err(ApiError::invalid)?;
    check_readiness(&admin).await?;

    if admin.dev.as_ref().is_some_and(|dev| !dev.has_started()) {
        return Err(ApiError::unavailable("the node is still starting"));
    }
    match admin.ports.describe_ports_in_use() {
        Some(problem) if query.all_ports => Err(ApiError::unavailable(problem)),
        _ => Ok("ready\n"),
    }
}

/// Succeeds if the node can serve clients. Otherwise the error names the node's own failure, or
/// everything that it is still waiting for.
pub(crate) async fn check_readiness(admin: &Admin) -> Result<(), ApiError> {
    if admin.stopping.load(Relaxed) {
        return Err(ApiError::unavailable("the node is stopping"));
    }
    if let Some(reason) = admin.node.failure() {
        return Err(ApiError::unavailable(reason));
    }

    let metrics = admin.metrics().await?;
    if metrics
        .groups
        .iter()
        .any(|group| conflict::is_stopped_by_conflict(&group.status))
    {
        let reason = "two clusters are in conflict: run `diwan cluster status`";
        return Err(ApiError::unavailable(reason));
    }

    let health = admin.monitor.own_report();
    if let Some(fence) = health.describe_fence() {
        return Err(ApiError::unavailable(fence));
    }
    if health.is_disk_hung {
        return Err(ApiError::unavailable("the disk does not finish its writes"));
    }

    let mut waiting = unready_groups_and_roles(admin, &metrics, &health);

    // A log in an external store is ready once it has an owner. If that is this node, it must also
    // have replayed the log.
    let logs = admin.external_logs().await.unwrap_or_default();
    let id = metrics.id.to_string();
    for log in &logs {
        match &log.status.owner {
            None => waiting.push(format!("{}: the log has no owner", log.name)),
            Some(owner) if *owner == id && !log.leading => waiting.push(format!(
                "{}: the new owner is still replaying the log",
                log.name
            )),
            Some(_) => {}
        }
    }

    if waiting.is_empty() {
        Ok(())
    } else {
        Err(ApiError::unavailable(waiting.join("; ")))
    }
}

/// Describes each Raft group in use that is not ready, and each role that should run but does not.
fn unready_groups_and_roles(
    admin: &Admin,
    metrics: &NodeMetrics,
    health: &HealthReport,
) -> Vec<String> {
    // Only the leaders' reports show which groups exist without this node.
    let mut leaders = metrics
        .groups
        .iter()
        .filter_map(|group| group.status.leader.as_ref());
    let awaits_reports = leaders.any(|leader| !admin.monitor.has_contacted(&leader.to_string()));
    let led_elsewhere = admin.monitor.logs_led_elsewhere();
    let newer_logs = admin.roles.iter().filter(|role| role.role.came_later);
    let newer_logs: Vec<&str> = newer_logs
        .flat_map(|role| role.role.logs)
        .copied()
        .collect();
    // During a rolling upgrade, older nodes lack the logs of roles that were added in a later
    // release. Such a log has no leader yet, and must not make this node unready.
    let is_used = |group: &&GroupMetrics| {
        let is_member = group.status.configuration.contains(&metrics.id);
        let has_started = group.status.last.index > 0 || group.status.leader.is_some();
        is_member && has_started
            || awaits_reports
            || led_elsewhere.contains(&group.name)
            || admin.monitor.is_joining(&group.name)
            || !newer_logs.contains(&&*group.name)
    };

    let mut waiting: Vec<String> = metrics
        .groups
        .iter()
        .filter(is_used)
        .filter_map(|group| {
            let reason = unready_reason(&metrics.id, group)
                .or_else(|| describe_stall(health, &group.name))?;
            Some(format!("{}: {reason}", group.name))
        })
        .collect();

    // A role counts only if all of its logs are in use.
    for role in admin
        .roles
        .iter()
        .filter(|role| role.running.get().is_none())
    {
        let is_in_use = |log: &&str| {
            metrics
                .groups
                .iter()
                .filter(is_used)
                .any(|group| group.name == *log)
        };
        if role
            .required_logs
            .as_ref()
            .is_some_and(|logs| logs.iter().all(is_in_use))
        {
            waiting.push(format!("{}: not started yet", role.role.name));
        }
    }

    waiting
}

fn describe_stall(health: &HealthReport, group: &str) -> Option<String> {
    let log = health.logs.get(group)?;
    let is_stalled = log.is_stalled || log.availability != Availability::Serving;
    is_stalled.then(|| "this node makes no progress with the leader".to_owned())
}

/// Returns the reason why a group is not ready on this node.
fn unready_reason(node: &PeerId, group: &GroupMetrics) -> Option<String> {
    let status = &group.status;
    if !status.configuration.contains(node) {
        return Some(
            "this node is not a member yet; add it with `diwan cluster add`, or to this group \
             only with `diwan raft add-peer` or `diwan raft learners add`"
                .to_owned(),
        );
    }

    if let Some(index) = status.contradicted_at {
        return Some(format!(
            "committed entry {index} differs from the leader's entry, so this node has the \
             log of another group; remove the node with `diwan raft remove-peer`, then \
             restart it with an empty data directory and --join"
        ));
    }

    // With other members, an outdated version can last for a whole rolling upgrade.
    let is_only_member = status.configuration.members().len() == 1;

    match &status.leader {
        None => Some("no leader is known".to_owned()),
        Some(leader) if leader == node && !group.leading => {
            Some("the new leader is still applying entries from earlier terms".to_owned())
        }
        Some(_) if is_only_member && group.versions.log < group.versions.program => {
            Some("the log is still being upgraded to the commands of this release".to_owned())
        }
        Some(_) if status.applied < status.committed => Some(format!(
            "applied {} of {} committed entries",
            status.applied, status.committed
        )),
        Some(_) => status.catching_up_to.map(|committed| {
            format!(
                "catching up: received {} of {committed} committed entries",
                status.last.index
            )
        }),
    }
}

pub(crate) async fn export_metrics(
    State(admin): State<Admin>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let accept = headers.get(header::ACCEPT);
    let format = Format::accepted(accept.and_then(|kinds| kinds.to_str().ok()));
    let content_type = [(header::CONTENT_TYPE, format.content_type())];
    Ok((content_type, metrics_text(&admin, format).await?).into_response())
}

/// Returns the source from which the metrics store reads this node's metrics.
pub(crate) fn own_metrics_source(admin: Admin) -> diwan_service_role::OwnMetrics {
    Box::new(move || {
        let admin = admin.clone();
        Box::pin(async move { metrics_text(&admin, Format::OpenMetrics).await.ok() })
    })
}

async fn metrics_text(admin: &Admin, format: Format) -> Result<String, ApiError> {
    let metrics = admin.metrics().await?;
    let connections = admin
        .node
        .connections()
        .map(|(stats, open)| (open as u64, stats.snapshot()));

    let readings = Meter::global().readings();
    metrics::read_node_metrics(&metrics, connections, &readings);
    limits::read_metrics(&readings);
    metrics::logins::read_login_metrics(&readings);
    protection::read_metrics(&admin.transport, &readings);
    admin.monitor.read_metrics(&readings);
    admin.pages.read_metrics(&readings);
    super::rollout::read_lane_metrics(&admin.rollouts, &readings);

    readings.add(
        "diwan_audit_uncollected_total",
        "Lines of the audit log that standard output did not accept in time, with log.audit_to_stdout",
        &[],
        admin.audit.store.uncollected_lines() as f64,
    );
    if let Some(backups) = &admin.scheduled_backups {
        backups.read_metrics(&readings);
    }
    if let Some(status) = clock::read_clock_status(&admin.node).await {
        clock::read_metrics(&status, &readings);
    }
    if let Some(logs) = admin.external_logs().await {
        metrics::external_logs::read_external_log_metrics(&logs, &readings);
    }

    if let Some(days_left) = admin.certificate.days_left() {
        let help = "Days until the node's certificate expires";
        let days = (days_left * 100.0).round() / 100.0;
        readings.add("diwan_certificate_days_left", help, &[], days);
    }

    for running in admin.roles.iter().filter_map(|role| role.running.get()) {
        running.metrics(&readings).await;
        metrics::archive::read_archive_metrics(&running.archives(), &readings);
    }

    Ok(readings.text(format, &[]))
}
