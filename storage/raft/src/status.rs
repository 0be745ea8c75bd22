//! Status and counters of a member, for operators and metrics.

use std::time::Duration;

use crate::configuration::Configuration;
use crate::entry::LogId;
use crate::identity::ClusterId;
use crate::peer::PeerId;
use crate::raft::{Raft, Role};

/// Counters of elections, rejected messages and other notable events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(
    missing_docs,
    reason = "the fields are named after StepError and Event"
)]
pub struct Counters {
    pub elections: u64,
    pub pre_votes: u64,
    pub step_downs_without_majority: u64,
    pub answers_without_request: u64,
    pub not_members: u64,
    pub malformed: u64,
    pub two_leaders: u64,
    pub committed_conflicts: u64,
    pub other_groups: u64,
    pub abstentions: u64,
    pub stale_terms: u64,
    pub rejected_appends: u64,
    pub followers_lost_log: u64,
    pub snapshots_offered: u64,
    pub snapshots_installed: u64,
    pub commit_messages: u64,
    pub changes: u64,
    pub transfers: u64,
}

/// Status of a member, for operators and metrics.
#[derive(Clone, Debug)]
pub struct Status {
    /// Current role.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// Current leader, if known.
    pub leader: Option<PeerId>,
    /// Commit index known to this member.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// ID of the entry just before the start of the log.
    pub compacted: LogId,
    /// ID of the last entry.
    pub last: LogId,
    /// Index of the last durable entry.
    pub stable: u64,
    /// Active membership.
    pub configuration: Configuration,
    /// Whether the entry of the active membership is known to be committed.
    pub is_configuration_committed: bool,
    /// Replication status of the other members. Empty unless this member is the leader.
    pub peers: Vec<PeerStatus>,
    /// Whether the member is quiescent because the group is idle.
    pub quiesced: bool,
    /// Total size of the cached entries.
    pub cache_bytes: usize,
    /// Index of the first committed entry that the leader has contradicted. If set, this member's
    /// state cannot be trusted.
    pub contradicted_at: Option<u64>,
    /// Highest known commit index while the member is still catching up after a start. `None` once
    /// it has caught up.
    pub catching_up_to: Option<u64>,
    /// The ID of the group, once it is final.
    pub cluster_id: Option<ClusterId>,
    /// Members that belong to another cluster, each with that cluster's ID.
    pub foreign_members: Vec<(PeerId, ClusterId)>,
    /// The older cluster that made this member stop, see [`crate::HardState::displaced_by`].
    pub displaced_by: Option<ClusterId>,
    /// Event counters since the member started.
    pub counters: Counters,
}

/// A leader's view of one follower.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// ID of the follower.
    pub peer: PeerId,
    /// Highest index known to be replicated on the follower.
    pub matched: u64,
    /// Replication state: `probe`, `replicate` or `snapshot`.
    pub state: &'static str,
    /// Number of append requests in flight.
    pub inflight: usize,
    /// Time since the follower's last response. Zero while the group is quiescent, which requires
    /// that all nodes respond to pings.
    pub silent: Duration,
}

impl Raft {
    /// Returns the status of this member.
    pub fn status(&self) -> Status {
        Status {
            role: self.role,
            term: self.hard_state.term,
            leader: self.leader_id.clone(),
            committed: self.commit,
            applied: self.applied_index(),
            compacted: self.log.compacted(),
            last: self.log.last_id(),
            stable: self.disk.stable,
            configuration: Configuration::clone(self.log.configuration()),
            is_configuration_committed: self.log.configuration_index() <= self.commit,
            peers: self
                .leader
                .as_ref()
                .map(|leader| leader.peer_statuses(self.now, self.is_quiesced()))
                .unwrap_or_default(),
            quiesced: self.is_quiesced(),
            cache_bytes: self.log.cache_bytes(),
            contradicted_at: self.contradicted_at,
            catching_up_to: self.catching_up.map(|committed| committed.index),
            cluster_id: self.hard_state.identity.final_id(),
            foreign_members: self
                .foreign_members
                .iter()
                .filter(|(peer, _)| self.configuration().contains(peer))
                .map(|(peer, id)| (peer.clone(), *id))
                .collect(),
            displaced_by: self.hard_state.displaced_by,
            counters: self.counters,
        }
    }
}
