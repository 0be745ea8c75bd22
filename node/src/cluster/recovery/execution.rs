//! The steps of a recovery that change the survivors.

use std::collections::BTreeSet;

use diwan_service_role::Epoch;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::NodeHandle;

use super::{GroupPlan, RecoveryError, Reports};
use crate::cluster::new_members::{NewMembers, wait_for_confirmed_leader};
use crate::cluster::{LeaderRequest, REQUEST_TIMEOUT, execute_on_member, probe_nodes};
use crate::logs::raft_operation::{Operation, peer_names};

async fn send_step(
    node: &NodeHandle,
    target: &PeerId,
    request: &LeaderRequest,
) -> Result<(), RecoveryError> {
    let result = execute_on_member(node, target, request).await;
    result.map_err(|reason| RecoveryError::Interrupted {
        node: target.clone(),
        reason,
    })
}

pub(super) async fn enter_epoch(
    node: &NodeHandle,
    member: &PeerId,
    epoch: &Epoch,
) -> Result<(), RecoveryError> {
    let request = LeaderRequest {
        new_epoch: Some(epoch.clone()),
        ..LeaderRequest::default()
    };
    send_step(node, member, &request).await
}

pub(super) async fn replace_members(
    node: &NodeHandle,
    plans: &[GroupPlan<'_>],
    survivors: &BTreeSet<&PeerId>,
) -> Result<(), RecoveryError> {
    // The lost members can no longer add to any survivor's log, so these positions are final.
    let names = Vec::from_iter(survivors.iter().map(ToString::to_string));
    let mut reports = Reports::new();
    for (name, response) in probe_nodes(node, &names, REQUEST_TIMEOUT).await {
        let report = response.map_err(|reason| RecoveryError::NoPosition(name.clone(), reason))?;
        reports.insert(name, report);
    }

    for plan in plans.iter().filter(|plan| plan.needs_change()) {
        if plan.includes_standby {
            reset_most_complete_log(node, plan, &reports).await?;
            continue;
        }

        let operation = Operation::ResetPeers(plan.voters.clone());
        let reset = LeaderRequest::for_operation(&plan.group.name, &operation);
        for survivor in &plan.voters {
            send_step(node, survivor, &reset).await?;
        }
    }

    // The new members of a group are durable only once its leader has committed them.
    for plan in plans {
        let group = &plan.group.name;
        let to_error = |reason| RecoveryError::GroupFailed(group.clone(), reason);
        wait_for_confirmed_leader(node, group)
            .await
            .map_err(to_error)?;

        if plan.includes_standby {
            let members = NewMembers {
                voters: peer_names(&plan.voters),
                standbys: peer_names(&plan.standbys),
                is_forced: false,
            };
            members.commit(node, group).await.map_err(to_error)?;
        }
    }
    Ok(())
}

/// Makes the survivor with the most complete log the only voter, unless the survivors can elect a
/// leader anyway. In an election among all of them, two that lag could outvote it.
async fn reset_most_complete_log(
    node: &NodeHandle,
    plan: &GroupPlan<'_>,
    reports: &Reports,
) -> Result<(), RecoveryError> {
    let group = &plan.group.name;
    let positions = plan.survivors().filter_map(|survivor| {
        let report = reports.get(&survivor.to_string())?;
        Some((survivor, report.positions.get(group)?))
    });
    let mut others = Vec::from_iter(plan.survivors().map(PeerId::to_string));

    // Among equal logs, one that an earlier attempt has reset must win, and otherwise a voter's.
    let (best, position) = positions
        .max_by_key(|(survivor, position)| {
            let has_majority = position.has_majority_among(&others);
            let will_vote = plan.voters.contains(survivor);
            (position.term, position.index, has_majority, will_vote)
        })
        .ok_or_else(|| RecoveryError::NoData(group.clone()))?;
    if position.has_majority_among(&others) {
        return Ok(());
    }

    others.retain(|survivor| *survivor != best.to_string());
    let members = NewMembers {
        voters: vec![best.to_string()],
        standbys: others,
        is_forced: true,
    };
    send_step(node, best, &members.into_request(group)).await
}
