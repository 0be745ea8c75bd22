//! The health of the standbys, which are the learners of the cluster's groups.

use std::collections::{BTreeMap, BTreeSet};

use diwan_storage_runtime::NodeHandle;
use diwan_wire_admin::cluster::ClusterStandby;

use super::monitor::{HealthReport, Monitor};
use super::{NodeReport, PROBE_TIMEOUT, probe_nodes};

/// The largest lag that is not reported as a problem.
const LAG_MS_MAX: u64 = 10_000;

/// Probes the standbys, and returns their rows in the status and their problems.
pub(super) async fn examine_standbys(
    node: &NodeHandle,
    monitor: &Monitor,
    names: &[String],
) -> (Vec<ClusterStandby>, Vec<String>) {
    let responses = probe_nodes(node, names, PROBE_TIMEOUT).await;
    let health_reports = monitor.reports();

    let mut rows = Vec::new();
    let mut problems = Vec::new();
    for (name, response) in responses {
        let health = health_reports.get(&name).cloned().unwrap_or_default();
        let lag_ms = monitor.standby_lag_ms(&name);
        let missing_logs = missing_logs(&name, &health, &health_reports);

        let problem = describe_problem(response.as_ref().ok(), &health, &missing_logs, lag_ms);
        problems.extend(problem.map(|problem| format!("the standby {name} {problem}")));
        rows.push(ClusterStandby {
            node: name,
            alive: response.is_ok(),
            lag_ms,
            zone: health.placement.zone,
        });
    }
    (rows, problems)
}

/// Returns the logs that their leader does not replicate to `standby`, or whose role is off there.
pub(super) fn missing_logs<'a>(
    standby: &str,
    health: &HealthReport,
    reports: &'a BTreeMap<String, HealthReport>,
) -> Vec<&'a str> {
    let mut names = BTreeSet::new();
    for report in reports.values() {
        names.extend(health.disabled_logs(report));
        if report.other_members().contains(standby) {
            let unreplicated = report.logs.iter().filter(|(_, log)| {
                log.leader.as_ref() == Some(&report.name) && !log.members.contains(standby)
            });
            names.extend(unreplicated.map(|(name, _)| name.as_str()));
        }
    }
    Vec::from_iter(names)
}

/// Returns the most basic reason why a standby is not ready to take over.
fn describe_problem(
    report: Option<&NodeReport>,
    health: &HealthReport,
    missing_logs: &[&str],
    lag_ms: Option<u64>,
) -> Option<String> {
    let Some(report) = report else {
        return Some("is unreachable".to_owned());
    };

    if report.positions.is_empty() {
        Some("runs a release without standbys; upgrade it".to_owned())
    } else if health.is_fenced_by_token_alone() {
        Some("has a cluster token that the voters reject; correct it, and keep the data".to_owned())
    } else if health.describe_fence().is_some() {
        Some("has data that the cluster has left behind; remove it, and add it again with an empty data directory".to_owned())
    } else if !missing_logs.is_empty() {
        Some(format!(
            "has no copy of {}; these roles must be on there, and `diwan cluster add --standby` must have finished",
            missing_logs.join(", ")
        ))
    } else if let Some(logs) = health.log_names(|log| log.members.is_empty()) {
        Some(format!(
            "has not received {logs} yet; if the main site does not run these roles, turn them off"
        ))
    } else if report.disk_full || health.is_disk_hung {
        Some("cannot write to its disk".to_owned())
    } else if let Some(file) = report.damage.first() {
        Some(format!("has a damaged file in {file}"))
    } else if let Some(problem) = report.clock_problems.first() {
        Some(format!("could reuse IDs after a takeover. {problem}"))
    } else if let Some(lag_ms) = lag_ms {
        (lag_ms > LAG_MS_MAX).then(|| {
            format!(
                "lags by {} s; check its disk, its cluster token and the network between the sites",
                lag_ms / 1_000
            )
        })
    } else {
        Some("has no complete copy yet".to_owned())
    }
}
