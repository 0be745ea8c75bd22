//! Combines the leaders' reports into the status of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use diwan_admin::cluster::{ClusterGroup, ClusterNode, ClusterStatus};
use diwan_external::LogStatus;
use diwan_runtime::NodeHandle;
use tokio::task::JoinSet;

use super::{
    ASK_TIMEOUT, GroupReport, LeaderRequest, NO_LEADER, NO_MEMBER, PROBE_TIMEOUT, at_leader,
    conflict, groups, may_fail, probe,
};

/// A member's state, combined from the reports of all leaders.
#[derive(Default)]
struct Member {
    /// Whether the member is reachable. `None` until a leader or the member itself has reported.
    is_alive: Option<bool>,
    leads: Vec<String>,
    behind: u64,
    silent_ms: u64,
    /// Whether the member cannot acknowledge entries, because it is fetching a snapshot or its disk
    /// is full.
    acknowledges_nothing: bool,
}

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

/// Probes the members and returns their problems. Members that a leader reports as unreachable are
/// not probed.
async fn member_troubles(node: &NodeHandle, members: &mut BTreeMap<String, Member>) -> Vec<String> {
    let asked = members
        .iter()
        .filter(|(_, member)| member.is_alive != Some(false));
    let asked: Vec<&String> = asked.map(|(name, _)| name).collect();
    let said = probe(node, asked, PROBE_TIMEOUT).await;
    let mut troubles = Vec::new();
    for (name, member) in members {
        let said = said.get(name).and_then(|said| said.as_ref().ok());
        // Every node reports a log with a future timestamp, so remove duplicates.
        for problem in said.map_or(Vec::new(), |said| said.clock_problems.clone()) {
            if !troubles.contains(&problem) {
                troubles.push(problem);
            }
        }
        if !*member.is_alive.get_or_insert(said.is_some()) {
            troubles.push(format!("{name} is unreachable"));
        } else if said.is_some_and(|said| said.disk_full) {
            member.acknowledges_nothing = true;
            troubles.push(format!(
                "{name} has a full disk; free some space, and the node resumes automatically"
            ));
        } else if member.acknowledges_nothing {
            troubles.push(format!(
                "{name} is fetching a snapshot; wait until it is ready"
            ));
        }
    }
    troubles
}

/// Returns the one-line summary of the cluster's health.
///
/// `least` is the lowest fault tolerance of any group, or `None` if this node has no group.
fn verdict(least: Option<usize>, all_work: bool, members: &BTreeMap<String, Member>) -> String {
    let all_answer = members.values().all(|it| it.is_alive == Some(true));
    let all_acknowledge = members.values().all(|it| !it.acknowledges_nothing);
    match least {
        None => NO_MEMBER,
        _ if !all_work && all_answer => {
            "Unavailable: some groups do not work although all nodes are reachable. A node \
             cannot vote if its data directory is empty or the group's role is disabled on it"
        }
        _ if !all_work => "Unavailable: some groups do not work because a majority of their members is unreachable",
        Some(0) if members.len() <= 1 => "Healthy: single node. Use three nodes for fault tolerance",
        Some(0) if members.len() == 2 && all_answer && all_acknowledge => {
            "Healthy: two nodes. Use three nodes for fault tolerance"
        }
        Some(0) => "Degraded: tolerates no node failure",
        Some(1) => "Healthy: tolerates 1 node failure",
        Some(more) => return format!("Healthy: tolerates {more} node failures"),
    }
    .to_owned()
}

/// Returns the status of all groups and the cluster's fault tolerance.
pub(crate) async fn status(node: &NodeHandle, system_group: &str) -> ClusterStatus {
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
                        member.acknowledges_nothing |= follower.state == "snapshot";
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
    if memberships.len() > 1 {
        troubles.push(
            "the groups have different members; repeat the last `diwan cluster add` or `diwan cluster remove`".to_owned(),
        );
    }
    troubles.extend(member_troubles(node, &mut members).await);
    for row in rows.iter_mut().filter(|row| row.error.is_none()) {
        let counts = |name: &&String| {
            members
                .get(*name)
                .is_some_and(|it| !it.acknowledges_nothing)
        };
        let counting = row.alive.iter().flatten().filter(counts).count();
        row.may_fail = may_fail(row.voters.len(), counting);
    }
    let least = rows.iter().map(|row| row.may_fail.unwrap_or(0));
    let least = least.min();
    let mut verdict = verdict(least, all_work, &members);
    let mut cluster_id = None;
    if let Some(own) = node.metrics().await {
        let system = own.groups.iter().find(|group| group.name == system_group);
        cluster_id = system.and_then(|group| group.status.cluster_id);
        if own.groups.iter().any(|it| conflict::is_stopped(&it.status)) {
            verdict = "Stopped: two clusters are in conflict".to_owned();
            // The missing leaders are only a consequence of the conflict.
            troubles.retain(|trouble| !trouble.ends_with(NO_LEADER));
        }
        troubles.splice(..0, conflict::explain(&own.id, &own.groups, system_group));
    }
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
pub(crate) fn status_in_engine(engine: &str, logs: &[LogStatus]) -> ClusterStatus {
    let (mut owners, mut troubles) = (BTreeMap::<&str, Vec<String>>::new(), Vec::new());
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
