//! Combines the leaders' reports into the status of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_cold::ColdSort as _;
use diwan_storage_external_runtime::LogStatus;
use diwan_storage_raft::ClusterId;
use diwan_storage_runtime::NodeHandle;
use diwan_wire_admin::cluster::{ClusterGroup, ClusterNode, ClusterStatus};
use tokio::task::JoinSet;

use super::member_health::{self, MemberHealth};
use super::monitor::Monitor;
use super::standbys::examine_standbys;
use super::zones::ZoneMap;
use super::{
    DAMAGE_LISTED_MAX, GroupReport, LeaderRequest, NO_LEADER, NO_MEMBER, REQUEST_TIMEOUT,
    RequestError, conflict, send_to_leader_with_retries, tolerated_failures, voters_by_group,
};

/// Queries the leaders of all groups concurrently.
async fn query_leaders(
    node: &NodeHandle,
) -> Vec<(String, Vec<String>, Result<GroupReport, RequestError>)> {
    let mut requests = JoinSet::new();
    for (group, known_voters) in voters_by_group(node).await.0 {
        let node = node.clone();
        requests.spawn(async move {
            let reports =
                send_to_leader_with_retries(&node, &LeaderRequest::status(&group), REQUEST_TIMEOUT)
                    .await;
            (group, known_voters, reports)
        });
    }
    let mut reports = requests.join_all().await;
    reports.cold_sort_by(|left, right| left.0.cmp(&right.0));
    reports
}

/// Returns the one-line summary of the cluster's health. It is "Healthy" only without `problems`.
fn summarize_health(
    groups: &[ClusterGroup],
    members: &BTreeMap<String, MemberHealth>,
    problems: &[String],
) -> String {
    let Some(tolerated_failures) = groups.iter().map(|group| group.may_fail).min() else {
        return NO_MEMBER.to_owned();
    };

    if groups.iter().any(|group| group.error.is_some()) {
        let cause = if members.values().all(|member| member.is_alive == Some(true)) {
            "although all nodes are reachable. A node cannot vote if its data directory is empty, \
             its disk hangs or the group's role is disabled on it"
        } else {
            "because a majority of their members is unreachable"
        };
        return format!("Unavailable: some groups do not work {cause}");
    }

    let state = if problems.is_empty() {
        "Healthy"
    } else {
        "Degraded"
    };
    match (tolerated_failures.unwrap_or(0), members.len()) {
        (0, 1) => format!("{state}: single node. Use three nodes for fault tolerance"),
        (0, 2) if problems.is_empty() => {
            "Healthy: two nodes. Use three nodes for fault tolerance".to_owned()
        }
        (0, _) => "Degraded: tolerates no node failure".to_owned(),
        (1, _) => format!("{state}: tolerates 1 node failure"),
        (count, _) => format!("{state}: tolerates {count} node failures"),
    }
}

/// Returns the status of all groups and the cluster's fault tolerance.
pub(crate) async fn collect_cluster_status(
    node: &NodeHandle,
    monitor: &Monitor,
    system_group: &str,
    role_problems: Vec<String>,
) -> ClusterStatus {
    let mut members = BTreeMap::<String, MemberHealth>::new();
    let mut rows = query_group_rows(node, &mut members).await;

    let mut problems = Vec::new();
    let mut memberships = BTreeSet::new();
    for row in &rows {
        match &row.error {
            Some(reason) => problems.push(format!("{}: {reason}", row.group)),
            None => _ = memberships.insert(BTreeSet::from_iter(row.voters.iter().cloned())),
        }
    }

    let all_work = problems.is_empty();
    if !all_work {
        // The other leaders' reports aged while this node waited for the missing leaders, so probe
        // the members again.
        for member in members.values_mut() {
            member.is_alive.take_if(|is_alive| *is_alive);
        }
    }

    // This node cannot query the leader of a group to which it has not been added.
    let is_partial_member = !rows.is_empty()
        && monitor
            .logs_led_elsewhere()
            .iter()
            .any(|log| rows.iter().all(|row| row.group != *log));
    if memberships.len() > 1 || is_partial_member {
        problems.push(
            "the groups have different members; repeat the last `diwan cluster add`, `diwan cluster remove`, `diwan cluster replace` or `diwan cluster switchover`".to_owned(),
        );
    }

    problems.extend(member_health::examine_members(node, monitor, &mut members).await);
    problems.extend(monitor.settings_differences());
    problems.extend(role_problems);

    let standby_names = list_standbys(&rows, monitor);
    let (standbys, standby_problems) = examine_standbys(node, monitor, &standby_names).await;
    problems.extend(standby_problems);
    if monitor
        .unfinished_recovery(&monitor.own_report().epoch)
        .is_some()
    {
        problems.push("a recovery or takeover has not finished; repeat its command".to_owned());
    }

    // A voter counts only if its leader reaches it and it has not failed otherwise.
    let is_working = |name: &str| members.get(name).is_some_and(|member| !member.has_failed);
    for row in rows.iter_mut().filter(|row| row.error.is_none()) {
        let working = row.alive.iter().flatten().filter(|name| is_working(name));
        row.may_fail =
            tolerated_failures(row.voters.len(), working.count()).filter(|_| !is_partial_member);
    }

    let reports = monitor
        .reports()
        .into_iter()
        .filter(|(name, _)| members.contains_key(name));
    let zone_map = ZoneMap(
        reports
            .map(|(name, report)| (name, report.placement))
            .collect(),
    );
    let leader_zone = monitor.own_report().placement.leader_zone;
    let zones = zone_map.list_zones(&rows, is_working, leader_zone.as_deref());
    problems.extend(zone_map.describe_problem(members.len()));

    let tolerated_failures = rows.iter().map(|row| row.may_fail.unwrap_or(0)).min();

    let OwnState {
        cluster_id,
        stop_reason,
    } = examine_own_node(node, monitor, system_group, &mut problems).await;
    let verdict = match stop_reason {
        Some(reason) => {
            // The missing leaders are only a consequence.
            problems.retain(|problem| !problem.ends_with(NO_LEADER));
            format!("Stopped: {reason}")
        }
        None => summarize_health(&rows, &members, &problems),
    };

    let nodes = members.into_iter().map(|(node, member)| ClusterNode {
        zone: zone_map.zone_of(&node).map(str::to_owned),
        node,
        alive: member.is_alive,
        leads: member.led_groups,
        behind: member.lag,
        silent_ms: Some(member.silent_ms).filter(|ms| member.is_alive == Some(false) && *ms > 0),
    });
    ClusterStatus {
        verdict,
        cluster_id: cluster_id.map(|id| id.to_string()),
        may_fail: tolerated_failures.unwrap_or(0),
        troubles: problems,
        nodes: nodes.collect(),
        groups: rows,
        zones,
        standbys: (!standbys.is_empty()).then_some(standbys),
        ..ClusterStatus::default()
    }
}

/// Returns the learners that the leaders list. This node's own list can be older, so it counts only
/// if a leader has not responded.
fn list_standbys(rows: &[ClusterGroup], monitor: &Monitor) -> Vec<String> {
    let mut names = BTreeSet::new();
    for row in rows {
        match &row.learners {
            Some(learners) => names.extend(learners.iter().cloned()),
            None => names.extend(monitor.own_report().standbys()),
        }
    }
    Vec::from_iter(names)
}

/// The part of the status that only this node can report.
struct OwnState {
    cluster_id: Option<ClusterId>,
    /// The reason why the node has stopped serving, if it has.
    stop_reason: Option<&'static str>,
}

/// Checks this node for a conflict between two clusters and for a fence. Their descriptions go to
/// the front of `problems`, because they explain the others.
async fn examine_own_node(
    node: &NodeHandle,
    monitor: &Monitor,
    system_group: &str,
    problems: &mut Vec<String>,
) -> OwnState {
    let mut stop_reason = None;
    let mut cluster_id = None;
    if let Some(own_metrics) = node.metrics().await {
        let system = own_metrics
            .groups
            .iter()
            .find(|group| group.name == system_group);
        cluster_id = system.and_then(|group| group.status.cluster_id);
        if own_metrics
            .groups
            .iter()
            .any(|entry| conflict::is_stopped_by_conflict(&entry.status))
        {
            stop_reason = Some("two clusters are in conflict");
        }
        problems.splice(
            ..0,
            conflict::explain_conflict(&own_metrics.id, &own_metrics.groups, system_group),
        );
    }

    let own_report = monitor.own_report();
    if let Some(fence) = own_report.describe_fence() {
        stop_reason = Some(if own_report.is_fenced_by_token_alone() {
            "the other members reject this node's cluster token"
        } else {
            "this node is no longer a member of the cluster"
        });
        problems.retain(|problem| *problem != fence);
        problems.insert(0, fence);
    }

    OwnState {
        cluster_id,
        stop_reason,
    }
}

/// Returns a row for each group from its leader's report, and adds the voters to `members`. If a
/// leader does not respond, its group's row has the error and this node's list of voters.
async fn query_group_rows(
    node: &NodeHandle,
    members: &mut BTreeMap<String, MemberHealth>,
) -> Vec<ClusterGroup> {
    let mut rows = Vec::new();
    for (group, known_voters, report) in query_leaders(node).await {
        match report {
            Ok(report) => rows.push(group_row(group, report, members)),
            Err(reason) => {
                for voter in &known_voters {
                    members.entry(voter.clone()).or_default();
                }
                rows.push(ClusterGroup {
                    group,
                    voters: known_voters,
                    error: Some(reason.to_string()),
                    ..ClusterGroup::default()
                });
            }
        }
    }
    rows
}

/// Converts a leader's report, and adds what it shows about the voters to `members`.
fn group_row(
    group: String,
    report: GroupReport,
    members: &mut BTreeMap<String, MemberHealth>,
) -> ClusterGroup {
    let status = report.status.unwrap_or_default();
    let alive = report
        .answer
        .and_then(|entry| entry.peers)
        .unwrap_or_default();

    for voter in &status.peers {
        let member = members.entry(voter.clone()).or_default();
        *member.is_alive.get_or_insert(true) &= alive.contains(voter);
        if let Some(follower) = status.followers.iter().find(|entry| entry.peer == *voter) {
            member.lag += follower.lag;
            member.silent_ms = member.silent_ms.max(follower.silent_ms);
            member.is_fetching_snapshot |= follower.state == "snapshot";
        }
        if status.leader.as_ref() == Some(voter) {
            member.led_groups.push(group.clone());
        }
    }

    ClusterGroup {
        group,
        leader: status.leader,
        voters: status.peers,
        alive: Some(alive),
        learners: Some(status.learners),
        clock_ahead_s: Some(status.clock_ahead_s),
        ..ClusterGroup::default()
    }
}

/// Returns the status of a cluster that uses an external log store. Such a cluster has no voters,
/// so only the owners of logs are listed.
pub(crate) fn external_store_status(
    node: &NodeHandle,
    monitor: &Monitor,
    engine: &str,
    logs: &[LogStatus],
    role_problems: Vec<String>,
) -> ClusterStatus {
    let mut problems = monitor.settings_differences();
    problems.extend(role_problems);
    let damage = node.damage().into_iter().take(DAMAGE_LISTED_MAX);
    problems.extend(damage.map(|file| format!("this node has a damaged file in {file}")));

    let mut owners = BTreeMap::<&str, Vec<String>>::new();
    for log in logs {
        match &log.status.owner {
            Some(owner) => owners.entry(owner).or_default().push(log.name.clone()),
            None => problems.push(format!("{}: the log has no owner", log.name)),
        }
    }

    let may_fail = owners.len().saturating_sub(1);
    let nodes = owners.into_iter().map(|(node, leads)| ClusterNode {
        node: node.to_owned(),
        alive: Some(true),
        leads,
        ..ClusterNode::default()
    });
    let groups = logs.iter().map(|log| ClusterGroup {
        group: log.name.clone(),
        leader: log.status.owner.clone(),
        may_fail: Some(may_fail),
        ..ClusterGroup::default()
    });

    ClusterStatus {
        verdict: format!("Tolerates the failure of all nodes but one: the logs are in {engine}"),
        may_fail,
        troubles: problems,
        nodes: nodes.collect(),
        groups: groups.collect(),
        ..ClusterStatus::default()
    }
}
