//! `diwan cluster switchover`: the standbys become the voters, and the voters become standbys.
//!
//! It is an ordinary change of each group's members, so it loses no write.

use std::collections::BTreeSet;
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use diwan_storage_runtime::{NodeHandle, NodeMetrics};
use diwan_wire_admin::cluster::{GroupChange, MembershipResult};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::monitor::Monitor;
use super::new_members::NewMembers;
use super::standbys::examine_standbys;
use super::{
    LeaderRequest, NO_MEMBER, REQUEST_TIMEOUT, RETRY_INTERVAL, RequestError, probe_nodes,
    send_to_leader_with_retries,
};
use crate::logs::raft_operation::peer_names;

/// Maximum wait for the standbys to report that they are current.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub(crate) enum SwitchoverError {
    #[error("{NO_MEMBER}")]
    NotAMember,
    #[error(
        "nothing was changed, because the group {group} does not work: {reason}; if the main site \
         is lost, run `diwan cluster takeover --accept-loss`"
    )]
    Unavailable { group: String, reason: RequestError },
    #[error(
        "nothing was changed, because the group {0} has other members; repeat the last `diwan \
         cluster add` or `diwan cluster remove`"
    )]
    DifferentMembers(String),
    #[error("nothing was changed, because {0}")]
    NotReady(String),
    #[error("nothing was changed, because {0} runs a release without standbys; upgrade it")]
    EarlierRelease(String),
}

/// Makes this node's site the main site. It is safe to repeat.
pub(crate) async fn switch_over(
    node: &NodeHandle,
    monitor: &Monitor,
) -> Result<MembershipResult, SwitchoverError> {
    let metrics = node.metrics().await.ok_or(SwitchoverError::NotAMember)?;
    let mut configurations = metrics
        .groups
        .iter()
        .map(|group| &group.status.configuration);
    // The groups that an interrupted switchover has not changed still list the standbys.
    let Some(current) = configurations.find(|members| members.learners.contains(&metrics.id))
    else {
        return describe_main_site(&metrics);
    };
    let target = NewMembers {
        voters: peer_names(&current.learners),
        standbys: peer_names(&current.peers),
        is_forced: false,
    };

    let mut groups = plan_changes(node, &metrics, &target).await?;
    check_releases(node, &target).await?;
    if let Some(problem) = wait_for_current_standbys(node, monitor, &target.voters).await {
        return Err(SwitchoverError::NotReady(problem));
    }
    // The standbys' retention would apply to both sites, and their backup settings too.
    if let Some(difference) = monitor.settings_differences().into_iter().next() {
        return Err(SwitchoverError::NotReady(difference));
    }

    // The groups change together, so that their pauses overlap.
    let mut changes = JoinSet::new();
    for mut row in groups.extract_if(.., |row| row.changed) {
        let node = node.clone();
        let target = target.clone();
        changes.spawn(async move {
            let voters = target.voters.clone();
            match target.commit(&node, &row.group).await {
                Ok(()) => row.voters = voters,
                Err(error) => row.error = Some(error.to_string()),
            }
            row.changed = row.error.is_none();
            row
        });
    }
    groups.extend(changes.join_all().await);
    groups.cold_sort_by(|left, right| left.group.cmp(&right.group));

    let done = groups.iter().all(|row| row.error.is_none());
    let note = if done {
        // Without this wait, the next status would not know the new standbys' lag.
        wait_for_current_standbys(node, monitor, &target.standbys).await;
        format!("The standbys are now {}.", target.standbys.join(", "))
    } else {
        "The switchover is incomplete. Repeat the command on this node.".to_owned()
    };
    Ok(MembershipResult {
        done,
        groups,
        note: Some(note),
        takeover: None,
    })
}

/// Returns a row for each group, which is marked as changed if the group needs a change.
async fn plan_changes(
    node: &NodeHandle,
    metrics: &NodeMetrics,
    target: &NewMembers,
) -> Result<Vec<GroupChange>, SwitchoverError> {
    let all_members: BTreeSet<&String> = target.voters.iter().chain(&target.standbys).collect();

    let mut rows = Vec::new();
    for group in &metrics.groups {
        let group = group.name.clone();
        let request = LeaderRequest::status(&group);
        let status = match send_to_leader_with_retries(node, &request, REQUEST_TIMEOUT).await {
            Ok(report) => report.status.unwrap_or_default(),
            Err(reason) => return Err(SwitchoverError::Unavailable { group, reason }),
        };

        if BTreeSet::from_iter(status.peers.iter().chain(&status.learners)) != all_members {
            return Err(SwitchoverError::DifferentMembers(group));
        }
        rows.push(GroupChange {
            group,
            changed: BTreeSet::from_iter(&status.peers) != BTreeSet::from_iter(&target.voters),
            voters: status.peers,
            error: None,
        });
    }
    Ok(rows)
}

async fn check_releases(node: &NodeHandle, target: &NewMembers) -> Result<(), SwitchoverError> {
    let members = target.voters.iter().chain(&target.standbys);
    for (name, report) in probe_nodes(node, members, REQUEST_TIMEOUT).await {
        if report.is_ok_and(|report| report.positions.is_empty()) {
            return Err(SwitchoverError::EarlierRelease(name));
        }
    }
    Ok(())
}

/// Returns the first problem that remains after [`REPORT_TIMEOUT`].
async fn wait_for_current_standbys(
    node: &NodeHandle,
    monitor: &Monitor,
    standbys: &[String],
) -> Option<String> {
    let started = Instant::now();
    loop {
        monitor.refresh().await;
        let (_, problems) = examine_standbys(node, monitor, standbys).await;
        if problems.is_empty() || started.elapsed() >= REPORT_TIMEOUT {
            return problems.into_iter().next();
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn describe_main_site(metrics: &NodeMetrics) -> Result<MembershipResult, SwitchoverError> {
    let mut groups = Vec::new();
    for group in &metrics.groups {
        let members = &group.status.configuration;
        if !members.votes(&metrics.id) || group.status.leader.is_none() {
            return Err(SwitchoverError::NotAMember);
        }
        groups.push(GroupChange {
            group: group.name.clone(),
            voters: peer_names(&members.peers),
            ..GroupChange::default()
        });
    }

    let note =
        "This node is already at the main site. To switch over, run the command on a standby.";
    Ok(MembershipResult {
        done: true,
        groups,
        note: Some(note.to_owned()),
        takeover: None,
    })
}
