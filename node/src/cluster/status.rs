//! Combines the leaders' reports into the status of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use diwan_admin::cluster::{ClusterGroup, ClusterNode, ClusterStatus};
use diwan_external::LogStatus;
use diwan_runtime::NodeHandle;
use tokio::task::JoinSet;

use super::member_health::{self, Member};
use super::monitor::Monitor;
use super::{
    ASK_TIMEOUT, DAMAGE_LISTED_MAX, GroupReport, LeaderRequest, NO_LEADER, NO_MEMBER, at_leader,
    conflict, groups, may_fail,
};

/// Queries the leaders of all groups concurrently.
async fn of_leaders(node: &NodeHandle) -> Vec<(String, Vec<String>, Result<GroupReport, String>)> {
    let mut asked = JoinSet::new();
    for (group, known) in groups(node).await.0 {
        let node = node.clone();
        asked.spawn(async move {
            let said = at_leader(&node, &LeaderRequest::status(&group), ASK_TIMEOUT).await;
            (group, known, said)
        });
    }
    let mut said = asked.join_all().await;
    said.sort_by(|one, other| one.0.cmp(&other.0));
    said
}

/// Returns the one-line summary of the cluster's health. It is "Healthy" only without `troubles`.
fn verdict(
    groups: &[ClusterGroup],
    members: &BTreeMap<String, Member>,
    troubles: &[String],
) -> String {
    let Some(least) = groups.iter().map(|group| group.may_fail).min() else {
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

    let state = if troubles.is_empty() {
        "Healthy"
    } else {
        "Degraded"
    };
    match (least.unwrap_or(0), members.len()) {
        (0, 1) => format!("{state}: single node. Use three nodes for fault tolerance"),
        (0, 2) if troubles.is_empty() => {
            "Healthy: two nodes. Use three nodes for fault tolerance".to_owned()
        }
        (0, _) => "Degraded: tolerates no node failure".to_owned(),
        (1, _) => format!("{state}: tolerates 1 node failure"),
        (more, _) => format!("{state}: tolerates {more} node failures"),
    }
}

/// Returns the status of all groups and the cluster's fault tolerance.
pub(crate) async fn status(
    node: &NodeHandle,
    monitor: &Monitor,
    system_group: &str,
) -> ClusterStatus {
    let (mut rows, mut troubles) = (Vec::new(), Vec::new());
    let (mut members, mut memberships) = (BTreeMap::<String, Member>::new(), BTreeSet::new());
    for (group, known, said) in of_leaders(node).await {
        match said {
            Ok(said) => {
                let status = said.status.unwrap_or_default();
                let alive = said.answer.and_then(|it| it.peers).unwrap_or_default();
                for voter in &status.peers {
                    let member = members.entry(voter.clone()).or_default();
                    *member.is_alive.get_or_insert(true) &= alive.contains(voter);
                    if let Some(follower) = status.followers.iter().find(|it| it.peer == *voter) {
                        member.behind += follower.lag;
                        member.silent_ms = member.silent_ms.max(follower.silent_ms);
                        member.is_fetching_snapshot |= follower.state == "snapshot";
                    }
                    if status.leader.as_ref() == Some(voter) {
                        member.leads.push(group.clone());
                    }
                }
                memberships.insert(status.peers.iter().cloned().collect::<BTreeSet<String>>());
                rows.push(ClusterGroup {
                    group,
                    leader: status.leader,
                    voters: status.peers,
                    alive: Some(alive),
                    learners: Some(status.learners),
                    clock_ahead_s: Some(status.clock_ahead_s),
                    ..ClusterGroup::default()
                });
            }
            Err(why) => {
                for voter in &known {
                    members.entry(voter.clone()).or_default();
                }
                troubles.push(format!("{group}: {why}"));
                rows.push(ClusterGroup {
                    group,
                    voters: known,
                    error: Some(why),
                    ..ClusterGroup::default()
                });
            }
        }
    }
    let all_work = troubles.is_empty();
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
        troubles.push(
            "the groups have different members; repeat the last `diwan cluster add` or `diwan cluster remove`".to_owned(),
        );
    }
    troubles.extend(member_health::examine(node, monitor, &mut members).await);
    troubles.extend(monitor.settings_differences());
    for row in rows.iter_mut().filter(|row| row.error.is_none()) {
        let counts = |name: &&String| members.get(*name).is_some_and(|member| !member.has_failed);
        let counting = row.alive.iter().flatten().filter(counts).count();
        row.may_fail = may_fail(row.voters.len(), counting).filter(|_| !is_partial_member);
    }
    let least = rows.iter().map(|row| row.may_fail.unwrap_or(0));
    let least = least.min();

    let mut stop_reason = None;
    let mut cluster_id = None;
    if let Some(own) = node.metrics().await {
        let system = own.groups.iter().find(|group| group.name == system_group);
        cluster_id = system.and_then(|group| group.status.cluster_id);
        if own.groups.iter().any(|it| conflict::is_stopped(&it.status)) {
            stop_reason = Some("two clusters are in conflict");
        }
        troubles.splice(..0, conflict::explain(&own.id, &own.groups, system_group));
    }
    if let Some(fence) = monitor.own_report().describe_fence() {
        stop_reason = Some("this node is no longer a member of the cluster");
        troubles.retain(|trouble| *trouble != fence);
        troubles.insert(0, fence);
    }
    let verdict = match stop_reason {
        Some(reason) => {
            // The missing leaders are only a consequence.
            troubles.retain(|trouble| !trouble.ends_with(NO_LEADER));
            format!("Stopped: {reason}")
        }
        None => verdict(&rows, &members, &troubles),
    };

    let nodes = members.into_iter().map(|(node, member)| ClusterNode {
        node,
        alive: member.is_alive,
        leads: member.leads,
        behind: member.behind,
        silent_ms: Some(member.silent_ms).filter(|ms| member.is_alive == Some(false) && *ms > 0),
    });
    ClusterStatus {
        verdict,
        cluster_id: cluster_id.map(|id| id.to_string()),
        may_fail: least.unwrap_or(0),
        troubles,
        nodes: nodes.collect(),
        groups: rows,
    }
}

/// Returns the status of a cluster that uses an external log store. Such a cluster has no voters,
/// so only the owners of logs are listed.
pub(crate) fn status_in_engine(
    node: &NodeHandle,
    monitor: &Monitor,
    engine: &str,
    logs: &[LogStatus],
) -> ClusterStatus {
    let mut troubles = monitor.settings_differences();
    let damage = node.damage().into_iter().take(DAMAGE_LISTED_MAX);
    troubles.extend(damage.map(|file| format!("this node has a damaged file in {file}")));

    let mut owners = BTreeMap::<&str, Vec<String>>::new();
    for log in logs {
        match &log.status.owner {
            Some(owner) => owners.entry(owner).or_default().push(log.name.clone()),
            None => troubles.push(format!("{}: the log has no owner", log.name)),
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
        cluster_id: None,
        may_fail,
        troubles,
        nodes: nodes.collect(),
        groups: groups.collect(),
    }
}
