//! What a member tells people and metrics of itself.

use std::time::Duration;

use crate::configuration::Configuration;
use crate::entry::LogId;
use crate::identity::ClusterId;
use crate::peer::PeerId;
use crate::raft::{Raft, Role};

/// What was refused or unusual, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of StepError and Event say it")]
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

/// Where a member stands, for people and metrics.
#[derive(Clone, Debug)]
pub struct Status {
    /// What it is doing.
    pub role: Role,
    /// The newest term it has seen.
    pub term: u64,
    /// The leader it knows.
    pub leader: Option<PeerId>,
    /// The last committed index it knows.
    pub committed: u64,
    /// The last index it has applied.
    pub applied: u64,
    /// The entry before its first one.
    pub compacted: LogId,
    /// Its last entry.
    pub last: LogId,
    /// Its last durable index.
    pub stable: u64,
    /// The members.
    pub configuration: Configuration,
    /// Of a leader: the others.
    pub peers: Vec<PeerStatus>,
    /// Whether it has fallen silent because there is nothing to do.
    pub quiesced: bool,
    /// Bytes of entries in memory.
    pub cache_bytes: usize,
    /// The first entry that is committed here and that the group's leader contradicts: nothing that this member says counts.
    pub contradicted_at: Option<u64>,
    /// Since its start it has not held all that is committed, which reaches at least so far.
    pub catching_up_to: Option<u64>,
    /// The ID of the group, once it is final.
    pub cluster_id: Option<ClusterId>,
    /// Members that belong to another cluster, with its ID.
    pub foreign_members: Vec<(PeerId, ClusterId)>,
    /// The older cluster that made this member stop, see [`crate::HardState::displaced_by`].
    pub displaced_by: Option<ClusterId>,
    /// Counters.
    pub counters: Counters,
}

/// Where a leader's follower stands.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// Its name.
    pub peer: PeerId,
    /// The last index it is known to hold.
    pub matched: u64,
    /// `probe`, `replicate` or `snapshot`.
    pub state: &'static str,
    /// Requests on their way.
    pub inflight: usize,
    /// Since its last answer. Zero while the group is silent, which it is only while all nodes answer.
    pub silent: Duration,
}

impl Raft {
    /// Where this member stands.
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
            peers: self
                .leader
                .as_ref()
                .map(|leader| leader.status(self.now, self.is_quiesced()))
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
