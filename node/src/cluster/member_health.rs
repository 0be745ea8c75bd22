//! The health of one member, combined from the leaders' reports and from its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_service_role::Availability;
use diwan_storage_runtime::NodeHandle;

use super::monitor::{HealthReport, Monitor, STALLED_AFTER, refuses_connections};
use super::{NodeReport, PROBE_TIMEOUT, probe_nodes};

#[derive(Default)]
pub(super) struct MemberHealth {
    /// Whether the member is reachable. `None` until a leader or the member itself has reported.
    pub(super) is_alive: Option<bool>,
    pub(super) led_groups: Vec<String>,
    pub(super) lag: u64,
    pub(super) silent_ms: u64,
    pub(super) is_fetching_snapshot: bool,
    /// Whether the member counts as failed, because the cluster cannot rely on it for a majority or
    /// for a complete copy of the data.
    pub(super) has_failed: bool,
}

/// Probes the members, marks those that have failed, and returns their problems.
pub(super) async fn examine_members(
    node: &NodeHandle,
    monitor: &Monitor,
    members: &mut BTreeMap<String, MemberHealth>,
) -> Vec<String> {
    let names: Vec<String> = members.keys().cloned().collect();
    let (responses, ()) = tokio::join!(probe_nodes(node, &names, PROBE_TIMEOUT), monitor.refresh());
    let health_reports = monitor.reports();
    let own_report = monitor.own_report();

    let mut problems = Vec::new();
    // Every node reports a log with a future timestamp, so these problems can repeat.
    let mut clock_problems = BTreeSet::new();
    for (name, member) in &mut *members {
        let report = responses.get(name).and_then(|result| result.as_ref().ok());
        clock_problems.extend(report.iter().flat_map(|report| &report.clock_problems));

        // A leader needs an election timeout to notice that a process has exited.
        member.is_alive.get_or_insert(report.is_some());
        if report.is_none()
            && member.is_alive == Some(true)
            && let Ok(id) = name.parse()
            && refuses_connections(&id).await
        {
            member.is_alive = Some(false);
        }

        // A member's last health report counts only while that member is reachable.
        let is_reachable = report.is_some() || member.is_alive == Some(true);
        let health = health_reports.get(name).filter(|_| is_reachable);
        let failure = if report.is_none() && own_report.token_rejected_by.contains(name) {
            Some(format!(
                "{name} rejects the cluster token of this node; compare their cluster.token_file"
            ))
        } else {
            describe_failure(name, member, report, health)
        };
        member.has_failed = failure.is_some();
        problems.extend(failure);

        // A member with a corrupt log also counts as failed.
        if let Some(report) = report {
            member.has_failed |= !report.damaged_logs.is_empty();
            let files = report.damage.iter();
            problems.extend(files.map(|file| format!("{name} has a damaged file in {file}")));
        }
    }
    problems.extend(find_broken_links(members, &health_reports));
    problems.extend(clock_problems.into_iter().cloned());
    problems
}

/// Two followers that cannot reach each other cannot elect a new leader, so one counts as failed.
fn find_broken_links(
    members: &mut BTreeMap<String, MemberHealth>,
    reports: &BTreeMap<String, HealthReport>,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, report) in reports {
        let is_working = |node: &String| members.get(node).is_some_and(|member| !member.has_failed);
        if is_working(name)
            && let Some(other) = report.unreachable.iter().find(|node| is_working(node))
            && let Some(member) = members.get_mut(name)
        {
            member.has_failed = true;
            problems.push(format!(
                "{name} cannot reach {other}; check the network between them"
            ));
        }
    }

    problems
}

/// Returns the most basic reason why a member counts as failed.
fn describe_failure(
    name: &str,
    member: &MemberHealth,
    report: Option<&NodeReport>,
    health: Option<&HealthReport>,
) -> Option<String> {
    let unknown = HealthReport::default();
    let health = health.unwrap_or(&unknown);
    if let Some(fence) = health.describe_fence() {
        return Some(fence);
    }

    let stalled_logs = health.log_names(|log| {
        log.leader.is_some() && (log.is_stalled || log.availability == Availability::CutOff)
    });
    let catching_up = report.map_or(&[][..], |report| &report.catching_up);

    let problem = if health.is_disk_hung {
        "has a disk that does not finish its writes; repair the disk, or replace the node"
            .to_owned()
    } else if Duration::from_millis(health.age_ms) >= STALLED_AFTER {
        "has a thread that hangs; check its disk, and restart it".to_owned()
    } else if member.is_alive == Some(false) {
        "is unreachable".to_owned()
    } else if report.map_or(health.is_disk_full, |report| report.disk_full) {
        "has a full disk; free some space, and the node resumes automatically".to_owned()
    } else if member.is_fetching_snapshot {
        "is fetching a snapshot; wait until it is ready".to_owned()
    } else if let Some(logs) = stalled_logs {
        format!("makes no progress in {logs}; check its log and its connections to the leaders")
    } else if !catching_up.is_empty() {
        let logs = catching_up.join(", ");
        format!("is catching up in {logs}; wait until it is ready")
    } else {
        return None;
    };

    Some(format!("{name} {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_link_between_followers_counts_as_one_failure() {
        let mut members = ["a", "b", "c"]
            .map(|name| (name.to_owned(), MemberHealth::default()))
            .into();
        let reports = [("b", "c"), ("c", "b")].map(|(name, other)| {
            let report = HealthReport {
                unreachable: [other.to_owned()].into(),
                ..HealthReport::default()
            };
            (name.to_owned(), report)
        });

        let problems = find_broken_links(&mut members, &reports.into());

        assert_eq!(
            problems,
            ["b cannot reach c; check the network between them"]
        );
        assert_eq!(
            members.values().filter(|member| member.has_failed).count(),
            1
        );
    }
}
