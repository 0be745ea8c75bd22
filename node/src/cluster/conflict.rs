//! Detection of two clusters that use the same node names, and recovery from the loss of a
//! majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_admin::cluster::{GroupChange, MembershipResult};
use diwan_raft::{ClusterId, PeerId, Status};
use diwan_runtime::{GroupMetrics, NodeHandle};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::cluster::{self, ASK_TIMEOUT, NodeReport};
use crate::raft_operation::Operation;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// A node's report on its copy of a group.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    cluster_id: Option<String>,
    has_entries: bool,
}

impl History {
    fn of(status: &Status) -> Self {
        Self {
            cluster_id: status.cluster_id.map(|id| id.to_string()),
            has_entries: status.last.index > 0,
        }
    }

    /// Returns the histories of all groups by name.
    pub(crate) fn of_groups(groups: &[GroupMetrics]) -> BTreeMap<String, Self> {
        let histories = groups
            .iter()
            .map(|it| (it.name.clone(), Self::of(&it.status)));
        histories.collect()
    }
}

/// Returns whether a conflict with another cluster has stopped a group.
///
/// An older cluster that still has a leader keeps working.
pub(crate) fn is_stopped(status: &Status) -> bool {
    status.displaced_by.is_some() || !status.foreign_members.is_empty() && status.leader.is_none()
}

fn describe(id: ClusterId) -> String {
    let created = Timestamp::from_millisecond(id.created_ms.cast_signed()).unwrap_or_default();
    format!("cluster {id} (created {created:.0})")
}

/// Returns lines that explain a conflict between two clusters and how to resolve it, or no lines if
/// there is no conflict.
///
/// `system` names the group whose ID identifies the cluster.
pub(crate) fn explain(node: &PeerId, groups: &[GroupMetrics], system: &str) -> Vec<String> {
    let other_id = |status: &Status| {
        let reported = status.foreign_members.first().map(|(_, id)| *id);
        status.displaced_by.or(reported)
    };
    let in_conflict = groups.iter().filter(|it| other_id(&it.status).is_some());
    let shown = in_conflict.min_by_key(|it| it.name != system);
    let Some((own, other)) = shown.and_then(|it| it.status.cluster_id.zip(other_id(&it.status)))
    else {
        return Vec::new();
    };
    let foreign = groups.iter().flat_map(|it| &it.status.foreign_members);
    let foreign: BTreeSet<String> = foreign.map(|(peer, _)| peer.to_string()).collect();
    let foreign = if foreign.is_empty() {
        "a member that is now unreachable or empty".to_owned()
    } else {
        Vec::from_iter(foreign).join(", ")
    };
    let (own_age, other_age) = if own < other {
        ("older", "younger")
    } else {
        ("younger", "older")
    };
    let mut lines = vec![format!(
        "Two clusters use the same node names. This node, {node}, belongs to the {own_age} {}. The \
         {other_age} {} has the data of {foreign}. This happens when nodes start with empty data \
         directories. Neither cluster has overwritten the other.",
        describe(own),
        describe(other),
    )];
    if groups.iter().any(|it| is_stopped(&it.status)) {
        lines.push(format!(
            "To keep the data of the {own_age} cluster, run `diwan cluster recover --accept-loss` \
             on this node. To keep the data of the {other_age} cluster, run it on one of that \
             cluster's nodes."
        ));
        lines.push(
            "Then stop each node that was left out, move its data directory away, start it with \
             --join, and run `diwan cluster add` for it."
                .to_owned(),
        );
    } else {
        lines.push(format!(
            "This cluster still works. Stop {foreign}, move its data directory away, and start it \
             with --join."
        ));
    }
    lines
}

/// Probes the voters until all have responded or [`PROBE_TIMEOUT`] has passed. A voter that has just
/// started may not be connected yet, and leaving it out would discard its data.
async fn probe_all(
    node: &NodeHandle,
    voters: &BTreeSet<String>,
) -> BTreeMap<String, Result<NodeReport, String>> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    loop {
        let responses = cluster::probe(node, voters, ASK_TIMEOUT).await;
        if responses.values().all(Result::is_ok) || Instant::now() >= deadline {
            return responses;
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Restarts each group that cannot work, with the voters that respond and share this node's history.
pub(crate) async fn recover(node: &NodeHandle) -> Option<MembershipResult> {
    let groups = node.metrics().await?.groups;
    let voters = groups.iter().flat_map(|it| &it.status.configuration.peers);
    let voters: BTreeSet<String> = voters.map(PeerId::to_string).collect();
    let responses = probe_all(node, &voters).await;
    let history_at = |voter: &PeerId, group: &str| {
        let response = responses.get(&voter.to_string())?.as_ref().ok()?;
        // Nodes that run an earlier release do not report histories.
        Some(response.histories.get(group).cloned())
    };
    let (mut rows, mut left_out) = (Vec::new(), BTreeSet::new());
    for GroupMetrics { name, status, .. } in &groups {
        let (own, voters) = (History::of(status), &status.configuration.peers);
        let (survivors, lost): (Vec<PeerId>, Vec<PeerId>) =
            voters.iter().cloned().partition(|it| {
                history_at(it, name)
                    .is_some_and(|history| history.is_none_or(|history| history == own))
            });
        let works = status.displaced_by.is_none()
            && (status.leader.is_some() || survivors.len() > lost.len());
        let result = if works {
            Ok(false)
        } else if !own.has_entries || survivors.is_empty() {
            Err(
                "this node has no data for the group; run the command on a node that does"
                    .to_owned(),
            )
        } else {
            left_out.extend(lost.iter().map(PeerId::to_string));
            reset(node, name, &survivors).await.map(|()| true)
        };
        let voters = if result == Ok(true) {
            &survivors
        } else {
            voters
        };
        rows.push(GroupChange {
            group: name.clone(),
            changed: result == Ok(true),
            voters: voters.iter().map(PeerId::to_string).collect(),
            error: result.err(),
        });
    }
    let note = (!left_out.is_empty()).then(|| {
        format!(
            "No longer members: {}. Stop each of them, move its data directory away, start it with \
             --join, and run `diwan cluster add` for it.",
            Vec::from_iter(left_out).join(", ")
        )
    });
    let done = rows.iter().all(|row| row.error.is_none());
    Some(MembershipResult {
        done,
        groups: rows,
        note,
    })
}

async fn reset(node: &NodeHandle, group: &str, survivors: &[PeerId]) -> Result<(), String> {
    let operation = Operation::ResetPeers(survivors.to_vec());
    for survivor in survivors {
        let done = cluster::operate_at(node, survivor, group, &operation).await;
        done.map_err(|error| format!("{survivor}: {error}"))?;
    }
    Ok(())
}
