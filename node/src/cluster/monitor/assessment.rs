//! Decides from the nodes' reports whether this node may serve each log. It performs no I/O, and
//! all times are readings of the monitor's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_service_role::{Availability, Epoch};
use serde::{Deserialize, Serialize};

use super::report::{HealthReport, LogHealth};

/// Time without a leader or without progress after which a node sends its clients away. It is
/// longer than a failover on slow disks.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
/// Time after which a write that has not become durable counts as hung.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(15);
/// Time for which another node's report describes its current state.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// This node's knowledge of another node.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerState {
    pub(super) report: Option<HealthReport>,
    pub(super) reported_at: Duration,
    /// The time of the last response to a request from this node.
    pub(super) responded_at: Option<Duration>,
    /// Whether the node's host has refused the last connection, so that its process is not running.
    pub(super) is_down: bool,
    /// The time since which the node has neither responded nor refused a connection.
    pub(super) unreachable_since: Option<Duration>,
}

impl PeerState {
    pub(super) fn current_report(&self, now: Duration) -> Option<&HealthReport> {
        let is_current = now <= self.reported_at + REPORT_LIFETIME;
        self.report.as_ref().filter(|_| is_current)
    }
}

pub(super) type Peers = BTreeMap<String, PeerState>;

/// The reasons why this node is fenced. They are stored, because the nodes that reported them may
/// be unreachable after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fences {
    superseded_by: Option<Epoch>,
    /// The logs whose leader has reported that this node is not a member.
    removed_from: BTreeSet<String>,
}

/// Measures how long an index has stayed below its target without advancing.
#[derive(Default)]
struct ProgressTracker {
    index: u64,
    advanced_at: Duration,
}

impl ProgressTracker {
    fn stalled_for(&mut self, now: Duration, index: u64, target: u64) -> Duration {
        if index >= target || index != self.index {
            self.advanced_at = now;
        }
        self.index = index;
        now.saturating_sub(self.advanced_at)
    }
}

#[derive(Default)]
struct LogTracker {
    has_been_member: bool,
    is_unreachable: bool,
    /// The last time at which this node was not a member. Reports from that time are outdated.
    outside_at: Option<Duration>,
    leader_contact_at: Duration,
    applying: ProgressTracker,
    replicating: ProgressTracker,
    syncing: ProgressTracker,
}

pub(super) struct Assessment {
    pub(super) fences: Fences,
    trackers: BTreeMap<String, LogTracker>,
}

/// The inputs for the assessment of one log.
struct LogView<'a> {
    now: Duration,
    name: &'a str,
    log: &'a LogHealth,
    own_report: &'a HealthReport,
    peers: &'a Peers,
}

impl Assessment {
    pub(super) fn new(fences: Fences) -> Self {
        Self {
            fences,
            trackers: BTreeMap::new(),
        }
    }

    /// Completes this node's report with the results of the assessment.
    pub(super) fn step(&mut self, now: Duration, own_report: &mut HealthReport, peers: &Peers) {
        self.fences.superseded_by = self.newer_epoch(own_report, peers);
        own_report
            .superseded_by
            .clone_from(&self.fences.superseded_by);

        for (node, peer) in peers {
            if peer
                .unreachable_since
                .is_some_and(|since| now >= since + CUT_OFF_AFTER)
            {
                own_report.unreachable.insert(node.clone());
            }
        }

        // The disk is hung if a log's entries stay unsynced. A full disk is a different failure, so
        // it gets a target that is always reached.
        for (name, log) in &own_report.logs {
            let tracker = self
                .trackers
                .entry(name.clone())
                .or_insert_with(|| LogTracker {
                    has_been_member: log.last_index > 0,
                    ..LogTracker::default()
                });
            let target = if own_report.is_disk_full {
                0
            } else {
                log.last_index
            };
            let waited = tracker.syncing.stalled_for(now, log.durable_index, target);
            own_report.is_disk_hung |= waited >= STALLED_AFTER;
        }

        let assessed = own_report.logs.iter().map(|(name, log)| {
            let view = LogView {
                now,
                name,
                log,
                own_report,
                peers,
            };
            (name.clone(), self.assess_log(&view))
        });
        own_report.logs = assessed.collect();
    }

    /// Returns whether this node may be the leader of a log.
    pub(super) fn is_electable(&self, own_report: &HealthReport, log: &str) -> bool {
        let has_other_voters = own_report
            .logs
            .get(log)
            .is_some_and(|log| log.voters.len() > 1);
        let is_unreachable = self
            .trackers
            .get(log)
            .is_some_and(|tracker| tracker.is_unreachable);
        let must_hand_over = (own_report.is_disk_hung && has_other_voters) || is_unreachable;
        own_report.superseded_by.is_none()
            && !self.fences.removed_from.contains(log)
            && !must_hand_over
    }

    fn newer_epoch(&self, own_report: &HealthReport, peers: &Peers) -> Option<Epoch> {
        peers
            .values()
            .filter_map(|peer| peer.report.as_ref())
            .filter(|report| report.shares_history_with(own_report))
            .map(|report| report.superseded_by.as_ref().unwrap_or(&report.epoch))
            .chain(&self.fences.superseded_by)
            .filter(|epoch| epoch.supersedes(&own_report.epoch))
            .max()
            .cloned()
    }

    /// Updates the log's tracker, and returns the log's health with its availability on this node.
    fn assess_log(&mut self, view: &LogView<'_>) -> LogHealth {
        let LogView {
            now,
            name,
            log,
            own_report,
            ..
        } = *view;
        let tracker = self.trackers.entry(name.to_owned()).or_default();
        let removed_from = &mut self.fences.removed_from;

        // Track whether this node has been removed. Its own log may not show that, so the leaders'
        // reports count too.
        let is_member = log.members.contains(&own_report.name);
        tracker.has_been_member |= is_member && log.last_index > 0;
        tracker.is_unreachable = view.is_unreachable_for_a_majority();
        if !is_member {
            tracker.outside_at = Some(now);
            tracker.leader_contact_at = now;
        } else if view.is_excluded_by_a_leader(tracker.outside_at) {
            removed_from.insert(name.to_owned());
        } else if view.is_accepted_by_its_leader() && removed_from.remove(name) {
            tracker.outside_at = Some(now);
        }
        let is_removed = removed_from.contains(name) || tracker.has_been_member && !is_member;

        // The node is idle for as long as it has not applied committed entries, or has not reached
        // the leader.
        let contact_at = view.leader_contact_at().unwrap_or_default();
        tracker.leader_contact_at = tracker.leader_contact_at.max(contact_at);
        let target = if is_member { view.committed_index() } else { 0 };
        let applying = tracker.applying.stalled_for(now, log.applied_index, target);
        let replicating = tracker
            .replicating
            .stalled_for(now, log.durable_index, target);
        let idle = applying.max(now.saturating_sub(tracker.leader_contact_at));

        // The only voter cannot be cut off from a majority.
        let is_alone = log.voters.iter().all(|voter| *voter == own_report.name);
        let makes_progress = idle < CUT_OFF_AFTER && !own_report.is_disk_hung;
        let is_fenced =
            is_removed || own_report.superseded_by.is_some() || own_report.is_token_rejected();
        let availability = if is_fenced {
            Availability::Fenced
        } else if makes_progress || is_alone {
            Availability::Serving
        } else if view.may_have_majority_elsewhere() {
            Availability::CutOff
        } else {
            Availability::NoMajority
        };

        LogHealth {
            availability,
            is_removed,
            is_stalled: replicating >= STALLED_AFTER,
            ..log.clone()
        }
    }
}

impl LogView<'_> {
    /// Returns the current state of the log on another node of the same epoch.
    fn log_on(&self, node: &str) -> Option<&LogHealth> {
        let report = self.peers.get(node)?.current_report(self.now)?;
        let log = report.logs.get(self.name);
        log.filter(|_| report.epoch == self.own_report.epoch)
    }

    /// Receiving the leader's entries is not enough, because this node must also forward writes.
    fn leader_contact_at(&self) -> Option<Duration> {
        match self.log.leader.as_ref()? {
            leader if *leader == self.own_report.name => Some(self.now),
            leader => self.peers.get(leader)?.responded_at,
        }
    }

    fn committed_index(&self) -> u64 {
        let leader = self.log.leader.as_ref();
        let on_leader = leader.and_then(|leader| self.log_on(leader));
        let reported = on_leader.map_or(0, |log| log.committed_index);
        reported.max(self.log.committed_index)
    }

    /// A leader stops replicating to a removed node, so that node's own log may still list it.
    fn is_excluded_by_a_leader(&self, outside_at: Option<Duration>) -> bool {
        self.peers.iter().any(|(node, peer)| {
            let is_recent = outside_at.is_none_or(|at| peer.reported_at > at + REPORT_LIFETIME);
            // A second leader among the members exists after `diwan raft reset-peers`.
            let is_relevant = match &self.log.leader {
                Some(leader) => leader != node && self.log.members.contains(node),
                None => true,
            };
            let excludes = self.log_on(node).is_some_and(|other| {
                other.leader.as_ref() == Some(node)
                    && other.is_membership_committed
                    && other.shares_history_with(self.log)
                    && !other.members.contains(&self.own_report.name)
            });
            is_recent && is_relevant && excludes
        })
    }

    /// Entries from before a removal can arrive late, so having a leader does not prove membership.
    fn is_accepted_by_its_leader(&self) -> bool {
        self.log.leader.as_ref().is_some_and(|leader| {
            let report = self.peers.get(leader).and_then(|peer| peer.report.as_ref());
            let log = report.and_then(|report| report.logs.get(self.name));
            log.is_none_or(|log| log.members.contains(&self.own_report.name))
        })
    }

    /// Such a node can still replicate over its own connections, but receives no forwarded request.
    fn is_unreachable_for_a_majority(&self) -> bool {
        let voters = &self.log.voters;
        let complaints = voters
            .iter()
            .filter_map(|voter| self.peers.get(voter)?.current_report(self.now))
            .filter(|report| report.unreachable.contains(&self.own_report.name));
        2 * complaints.count() > voters.len()
    }

    fn may_have_majority_elsewhere(&self) -> bool {
        let may_have_leader = |voter: &&String| {
            let is_down = self.peers.get(*voter).is_some_and(|peer| peer.is_down);
            let has_no_leader = self.log_on(voter).is_some_and(|log| log.leader.is_none());
            **voter != self.own_report.name && !is_down && !has_no_leader
        };
        let voters = &self.log.voters;
        self.log.leader.is_some()
            || 2 * voters.iter().filter(may_have_leader).count() > voters.len()
    }
}

#[cfg(test)]
mod tests;
