//! `diwan cluster recover`: continues with the nodes that respond, in a new epoch.
//!
//! The whole recovery is planned before anything changes. An interrupted recovery can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_service_role::Epoch;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupMetrics, NodeHandle};
use diwan_wire_admin::cluster::{GroupChange, MembershipResult};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::conflict::GroupHistory;
use super::monitor::Monitor;
use super::{
    LeaderRequest, NodeReport, REQUEST_TIMEOUT, RETRY_INTERVAL, RequestError, execute_on_member,
    probe_nodes,
};
use crate::raft_operation::Operation;

/// Time within which a voter must respond. One that has just started may not be connected yet, and
/// leaving it out would discard its data.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for the new leaders. It covers the longest election timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(150);

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error("the node has stopped")]
    Stopped,
    #[error(
        "nothing was changed, because this node has no data for the group {0}; run the command on a \
         voter that does, or restart this node without that group's role"
    )]
    NoData(String),
    #[error("nothing was changed, because {0} has already been recovered without this node")]
    AlreadyRecovered(String),
    #[error(
        "nothing was changed, because the cluster has continued without this node and has newer \
         data; if all of that is lost, stop all nodes, delete the file `members` in this node's \
         data directory, start only this node, and repeat the command"
    )]
    Fenced,
    #[error(
        "nothing was changed, because {0} has newer data and a newer list of members; run the \
         command on that node"
    )]
    OutdatedMembers(String),
    #[error(
        "nothing was changed, because {0} runs a release without epochs; upgrade it, or stop it to \
         leave it out"
    )]
    EarlierRelease(PeerId),
    #[error("the recovery is incomplete, so repeat the command: {node} failed: {reason}")]
    Interrupted { node: PeerId, reason: RequestError },
    #[error("the recovery is incomplete, so repeat the command: the group {0} has no leader")]
    NoLeader(String),
}

type Reports = BTreeMap<String, NodeReport>;

struct GroupPlan<'a> {
    group: &'a GroupMetrics,
    /// The voters that respond and share this node's history.
    survivors: Vec<PeerId>,
    lost: Vec<PeerId>,
    is_working: bool,
}

impl GroupPlan<'_> {
    /// The new epoch also cuts off the lost members of a group that still works.
    fn needs_reset(&self) -> bool {
        let has_learners = !self.group.status.configuration.learners.is_empty();
        !self.is_working || !self.lost.is_empty() || has_learners
    }
}

/// Recovers all groups, unless all of them work.
pub(crate) async fn recover_cluster(
    node: &NodeHandle,
    monitor: &Monitor,
) -> Result<MembershipResult, RecoveryError> {
    let metrics = node.metrics().await.ok_or(RecoveryError::Stopped)?;
    let suffix = node.cluster_suffix().await.ok_or(RecoveryError::Stopped)?;
    let epoch = Epoch::from_suffix(&suffix);
    let reports = collect_reports(node, &metrics.groups, &epoch).await?;
    check_is_current(node, monitor).await?;

    let mut plans = Vec::new();
    for group in &metrics.groups {
        plans.push(plan_group(node, group, &reports).await);
    }

    let survivors: BTreeSet<&PeerId> = plans.iter().flat_map(|plan| &plan.survivors).collect();
    let epoch_of = |node: &PeerId| reports.get(&node.to_string())?.epoch.as_ref();

    let mut epochs = survivors.iter().filter_map(|survivor| epoch_of(survivor));
    let is_in_one_epoch = epochs.all(|other| *other == epoch);
    if is_in_one_epoch && plans.iter().all(|plan| plan.is_working) {
        return Ok(describe_unchanged(&plans));
    }

    let lacks_data = |plan: &&GroupPlan<'_>| {
        plan.group.status.last.index == 0 || !plan.survivors.contains(&metrics.id)
    };
    if let Some(plan) = plans.iter().find(lacks_data) {
        return Err(RecoveryError::NoData(plan.group.name.clone()));
    }
    if let Some(old) = survivors.iter().find(|node| epoch_of(node).is_none()) {
        return Err(RecoveryError::EarlierRelease((*old).clone()));
    }

    let new_epoch = epoch.next(diwan_core_clock::unix_ms(), diwan_storage_runtime::random());
    execute_recovery(node, &metrics.id, &plans, &new_epoch).await?;
    wait_for_leaders(node, &plans).await?;
    Ok(describe_recovery(&plans, &new_epoch))
}

/// Rejects a node whose list of members is known to be outdated. A recovery from that list would
/// discard the nodes with the newest data.
async fn check_is_current(node: &NodeHandle, monitor: &Monitor) -> Result<(), RecoveryError> {
    let own_report = monitor.own_report();
    if own_report.describe_fence().is_some() {
        return Err(RecoveryError::Fenced);
    }

    let mut newer = monitor.reports();
    newer.retain(|_, report| report.has_newer_voters_than(&own_report));
    let responses = probe_nodes(node, newer.keys(), REQUEST_TIMEOUT).await;
    match responses.into_iter().find(|(_, response)| response.is_ok()) {
        Some((name, _)) => Err(RecoveryError::OutdatedMembers(name)),
        None => Ok(()),
    }
}

/// Returns the reports of the voters that may take part in the recovery.
async fn collect_reports(
    node: &NodeHandle,
    groups: &[GroupMetrics],
    epoch: &Epoch,
) -> Result<Reports, RecoveryError> {
    let voters_of = |group: &GroupMetrics| peer_names(&group.status.configuration.peers);
    let voters: BTreeSet<String> = groups.iter().flat_map(voters_of).collect();

    let started = Instant::now();
    let mut responses = probe_nodes(node, &voters, REQUEST_TIMEOUT).await;
    while responses.values().any(Result::is_err) && started.elapsed() < RESPONSE_TIMEOUT {
        sleep(RETRY_INTERVAL).await;
        responses = probe_nodes(node, &voters, REQUEST_TIMEOUT).await;
    }

    let mut reports = Reports::new();
    for (voter, response) in responses {
        let Ok(report) = response else { continue };
        let voter_epoch = report.epoch.as_ref().unwrap_or(epoch);
        let is_related = groups.iter().any(|group| shares_history(&report, group));
        if is_related && voter_epoch.supersedes(epoch) {
            return Err(RecoveryError::AlreadyRecovered(voter));
        }

        // An interrupted recovery leaves nodes in the old epoch. One that it has already removed from
        // a group may have a different log there.
        let votes_everywhere = groups.iter().all(|group| voters_of(group).contains(&voter));
        if voter_epoch == epoch || epoch.supersedes(voter_epoch) && votes_everywhere {
            reports.insert(voter, report);
        }
    }
    Ok(reports)
}

fn shares_history(report: &NodeReport, group: &GroupMetrics) -> bool {
    // The first releases report no histories.
    report.histories.is_empty()
        || report.histories.get(&group.name) == Some(&GroupHistory::from_status(&group.status))
}

async fn plan_group<'a>(
    node: &NodeHandle,
    group: &'a GroupMetrics,
    reports: &Reports,
) -> GroupPlan<'a> {
    let configuration = &group.status.configuration;
    let survives = |voter: &PeerId| {
        let report = reports.get(&voter.to_string());
        report.is_some_and(|report| shares_history(report, group))
    };
    let (survivors, lost) = configuration.peers.iter().cloned().partition(survives);

    // A remembered leader proves nothing. A confirmed one may have JRaft nodes as its majority.
    let is_working = group.status.displaced_by.is_none()
        && (configuration.is_majority(survives) || has_confirmed_leader(node, &group.name).await);
    GroupPlan {
        group,
        survivors,
        lost,
        is_working,
    }
}

async fn has_confirmed_leader(node: &NodeHandle, group: &str) -> bool {
    let (sender, confirmation) = oneshot::channel();
    let name = group.to_owned();
    node.of(group)
        .run(move |node| node.read(&name, move |result| _ = sender.send(result.is_ok())));
    matches!(timeout(REQUEST_TIMEOUT, confirmation).await, Ok(Ok(true)))
}

async fn execute_recovery(
    node: &NodeHandle,
    own_id: &PeerId,
    plans: &[GroupPlan<'_>],
    epoch: &Epoch,
) -> Result<(), RecoveryError> {
    let send = async |target: &PeerId, request: &LeaderRequest| {
        let result = execute_on_member(node, target, request).await;
        result.map_err(|reason| RecoveryError::Interrupted {
            node: target.clone(),
            reason,
        })
    };

    // The epoch is durable before any group accepts a write. This node enters it first, so that the
    // command can be repeated here.
    let survivors = plans.iter().flat_map(|plan| &plan.survivors);
    let others: BTreeSet<&PeerId> = survivors.filter(|survivor| *survivor != own_id).collect();
    let enter_epoch = LeaderRequest {
        new_epoch: Some(epoch.clone()),
        ..LeaderRequest::default()
    };
    send(own_id, &enter_epoch).await?;
    for survivor in others {
        send(survivor, &enter_epoch).await?;
    }

    for plan in plans {
        if plan.needs_reset() {
            let operation = Operation::ResetPeers(plan.survivors.clone());
            let reset = LeaderRequest::for_operation(&plan.group.name, &operation);
            for survivor in &plan.survivors {
                send(survivor, &reset).await?;
            }
        }
    }
    Ok(())
}

/// The new members of a group are durable only once its leader has committed them.
async fn wait_for_leaders(node: &NodeHandle, plans: &[GroupPlan<'_>]) -> Result<(), RecoveryError> {
    let started = Instant::now();
    for plan in plans {
        while !has_confirmed_leader(node, &plan.group.name).await {
            if started.elapsed() >= ELECTION_TIMEOUT {
                return Err(RecoveryError::NoLeader(plan.group.name.clone()));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(())
}

fn peer_names(nodes: &[PeerId]) -> Vec<String> {
    nodes.iter().map(PeerId::to_string).collect()
}

fn describe_unchanged(plans: &[GroupPlan<'_>]) -> MembershipResult {
    let groups = plans.iter().map(|plan| GroupChange {
        group: plan.group.name.clone(),
        voters: peer_names(&plan.group.status.configuration.peers),
        ..GroupChange::default()
    });
    MembershipResult {
        done: true,
        groups: groups.collect(),
        note: Some("Every group has a majority, so there is nothing to recover.".to_owned()),
    }
}

fn describe_recovery(plans: &[GroupPlan<'_>], epoch: &Epoch) -> MembershipResult {
    let groups = plans.iter().map(|plan| GroupChange {
        group: plan.group.name.clone(),
        changed: plan.needs_reset(),
        voters: peer_names(&plan.survivors),
        error: None,
    });
    let left_out: BTreeSet<String> = plans
        .iter()
        .flat_map(|plan| [&plan.lost, &plan.group.status.configuration.learners])
        .flat_map(|nodes| peer_names(nodes))
        .collect();

    let mut note = format!("The cluster continues in epoch {}.", epoch.number);
    if !left_out.is_empty() {
        note += &format!(
            " No longer members: {}. Stop each of them, move its data directory away, start it with \
             --join, and run `diwan cluster add` for it.",
            Vec::from_iter(left_out).join(", ")
        );
    }
    MembershipResult {
        done: true,
        groups: groups.collect(),
        note: Some(note),
    }
}
