//! The report on itself that each node sends to the others.

use std::collections::{BTreeMap, BTreeSet};

use diwan_service_role::{Availability, Epoch};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::GroupMetrics;
use serde::{Deserialize, Serialize};

use super::recovery_intent::RecoveryIntent;
use crate::settings::Placement;
use crate::settings::shared::SharedSettings;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthReport {
    pub(crate) name: String,
    pub(crate) epoch: Epoch,
    /// The epoch of a forced recovery that has left this node out.
    pub(crate) superseded_by: Option<Epoch>,
    pub(crate) logs: BTreeMap<String, LogHealth>,
    pub(crate) settings: SharedSettings,
    pub(crate) placement: Placement,
    /// Whether the node is not outside the leader zone, and has a correct clock and no damaged file.
    pub(crate) wants_to_lead: bool,
    /// The configured peers of a node whose logs are in an external store.
    pub(crate) static_members: BTreeSet<String>,
    /// The nodes that may be running, but have not responded to this node for some time.
    pub(crate) unreachable: BTreeSet<String>,
    /// The nodes that reject this node's cluster token.
    pub(crate) token_rejected_by: BTreeSet<String>,
    /// The logs that the node has not joined yet, if it has `cluster.auto_join`.
    pub(crate) wants_to_join: BTreeSet<String>,
    pub(crate) is_disk_full: bool,
    pub(crate) is_disk_hung: bool,
    /// The age of the report when it was sent. It grows while one of the node's threads hangs.
    pub(crate) age_ms: u64,
    /// The wall time up to which a standby has all acknowledged writes.
    pub(crate) complete_until_ms: Option<u64>,
    /// The time since `complete_until_ms`, on the standby's own clock.
    pub(crate) lag_ms: Option<u64>,
    /// The recovery that this node has started and not finished.
    pub(crate) recovery: Option<RecoveryIntent>,
}

/// The state of one Raft group on a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LogHealth {
    pub(crate) cluster_id: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) term: u64,
    /// The last term whose leader an operator has chosen through this node.
    pub(crate) chosen_term: Option<u64>,
    pub(crate) voters: BTreeSet<String>,
    /// During a change of the members, this includes the former learners.
    pub(crate) learners: BTreeSet<String>,
    /// Voters and learners. On the leader, this includes the nodes that it is adding.
    pub(crate) members: BTreeSet<String>,
    pub(crate) is_membership_committed: bool,
    pub(crate) last_index: u64,
    pub(crate) durable_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) applied_index: u64,
    pub(crate) availability: Availability,
    /// Whether the node knows that it was removed. Earlier releases never set it.
    pub(crate) is_removed: bool,
    /// Whether the node has stopped storing the leader's entries.
    pub(crate) is_stalled: bool,
}

impl LogHealth {
    pub(super) fn from_metrics(group: &GroupMetrics) -> Self {
        let status = &group.status;
        let configured = status.configuration.members();
        let followers = status.peers.iter().map(|follower| &follower.peer);
        let members = configured.iter().chain(followers);
        let voters = status.configuration.peers.iter();
        let learners = status
            .configuration
            .learners
            .iter()
            .chain(&status.configuration.old_learners);

        Self {
            cluster_id: status.cluster_id.map(|id| id.to_string()),
            leader: status.leader.as_ref().map(PeerId::to_string),
            term: status.term,
            voters: voters.map(PeerId::to_string).collect(),
            learners: learners.map(PeerId::to_string).collect(),
            members: members.map(PeerId::to_string).collect(),
            is_membership_committed: status.is_configuration_committed,
            last_index: status.last.index,
            durable_index: status.stable,
            committed_index: status.committed,
            applied_index: status.applied,
            ..Self::default()
        }
    }

    /// Returns whether both copies have entries, and belong to one cluster as far as their IDs show.
    pub(super) fn shares_history_with(&self, other: &Self) -> bool {
        let ids = self.cluster_id.as_ref().zip(other.cluster_id.as_ref());
        self.last_index > 0 && other.last_index > 0 && ids.is_none_or(|(own, other)| own == other)
    }
}

impl HealthReport {
    /// Returns the members of all logs except the reporting node.
    pub(crate) fn other_members(&self) -> BTreeSet<String> {
        let members = self.logs.values().flat_map(|log| &log.members);
        let others = members
            .chain(&self.static_members)
            .filter(|member| **member != self.name);
        others.cloned().collect()
    }

    /// Returns the nodes that are learners of some log.
    pub(crate) fn standbys(&self) -> BTreeSet<String> {
        let learners = self.logs.values().flat_map(|log| &log.learners);
        learners.cloned().collect()
    }

    /// Returns the logs that `other` replicates to this node, although it does not run their roles.
    pub(crate) fn disabled_logs<'a>(&self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let logs = other.logs.iter();
        logs.filter(|(name, log)| {
            log.members.contains(&self.name) && !self.logs.contains_key(*name)
        })
        .map(|(name, _)| name.as_str())
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.logs
            .values()
            .any(|log| log.learners.contains(&self.name))
    }

    /// Returns whether the node follows a current voter in each log, and accepts clients.
    pub(super) fn serves_clients(&self) -> bool {
        self.logs.values().all(|log| {
            let leader = log.leader.as_ref();
            leader.is_some_and(|leader| log.voters.contains(leader))
                && log.availability == Availability::Serving
        })
    }

    pub(crate) fn shares_history_with(&self, other: &Self) -> bool {
        self.logs.iter().any(|(name, log)| {
            let other_log = other.logs.get(name);
            other_log.is_some_and(|other_log| log.shares_history_with(other_log))
        })
    }

    pub(crate) fn has_newer_members_than(&self, other: &Self) -> bool {
        let is_newer = |(name, log): (&String, &LogHealth)| {
            other.logs.get(name).is_some_and(|other_log| {
                log.shares_history_with(other_log)
                    && log.last_index > other_log.last_index
                    && (log.voters != other_log.voters || log.learners != other_log.learners)
            })
        };
        self.epoch == other.epoch && self.logs.iter().any(is_newer)
    }

    /// Returns the comma-separated names of the logs that match, if there are any.
    pub(crate) fn log_names(&self, matches: impl Fn(&LogHealth) -> bool) -> Option<String> {
        let logs = self.logs.iter().filter(|(_, log)| matches(log));
        let names: Vec<&str> = logs.map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Returns the best availability of a log. An empty log is never fenced, so it counts only if
    /// there is no other.
    pub(super) fn best_availability(&self) -> Availability {
        let logs = self.logs.values();
        let best = logs.min_by_key(|log| (log.last_index == 0, log.availability));
        best.map(|log| log.availability).unwrap_or_default()
    }

    /// Returns whether most voters of a log reject this node's token. The node then cannot learn
    /// whether it is still a member.
    pub(super) fn is_token_rejected(&self) -> bool {
        self.logs.values().any(|log| {
            2 * log.voters.intersection(&self.token_rejected_by).count() > log.voters.len()
        })
    }

    /// Returns whether the rejected token is the only reason why the node is fenced.
    pub(crate) fn is_fenced_by_token_alone(&self) -> bool {
        self.is_token_rejected()
            && self.superseded_by.is_none()
            && self.logs.values().all(|log| !log.is_removed)
    }

    /// Explains why the node is fenced, if it is.
    pub(crate) fn describe_fence(&self) -> Option<String> {
        let name = &self.name;
        let cause = match &self.superseded_by {
            Some(epoch) => format!(
                "a forced recovery started epoch {} without it",
                epoch.number
            ),
            None if self.is_fenced_by_token_alone() => {
                let others = Vec::from_iter(self.token_rejected_by.iter().cloned()).join(", ");
                return Some(format!(
                    "{name} has stopped serving clients, because {others} reject its cluster \
                     token; give it their token in cluster.token_file, and restart it"
                ));
            }
            None => {
                let logs = self.log_names(|log| log.availability == Availability::Fenced)?;
                format!("it is not a member of {logs} any more")
            }
        };
        Some(format!(
            "{name} has stopped serving clients, because {cause}; to use it again, save its data \
             with `diwan backup --local`, stop it, move its data directory away, start it with \
             --join, and run `diwan cluster add {name}` on a member, for a standby with --standby"
        ))
    }
}
