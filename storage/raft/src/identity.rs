//! Cluster identity. Terms and indexes cannot distinguish two clusters that were bootstrapped under
//! the same names, for example after a majority lost its disks. A random ID can.
//!
//! The leader of an empty log creates a provisional ID. Followers store their leader's ID with the
//! term. The ID becomes final when the leader commits its first entry, and it never changes after
//! that. A log that predates IDs gets one through a [`Payload::ClusterId`] entry.

use std::fmt;

use crate::bug;
use crate::entry::Payload;
use crate::follower::OWN_LOG;
use crate::message::{Body, ErrorCode, Token};
use crate::peer::PeerId;
use crate::raft::Raft;
use crate::ready::StepError;

/// Identifies the history of a group. IDs are ordered by age, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId {
    /// Creation time in milliseconds since 1970.
    pub created_ms: u64,
    /// Random part, which is the only part that is displayed.
    pub random: u64,
}

impl ClusterId {
    /// Encodes the ID for storage.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.created_ms) << 64 | u128::from(self.random)).to_be_bytes()
    }

    /// Decodes the output of [`ClusterId::to_bytes`].
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let number = u128::from_be_bytes(bytes);
        Self {
            created_ms: (number >> 64) as u64,
            random: number as u64,
        }
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.random)
    }
}

/// The cluster that a member belongs to. Every message between members carries the sender's
/// identity, unless the sender is a JRaft node or a release without IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// The member is empty, or its log predates IDs.
    #[default]
    Unassigned,
    /// The first entry of the log may still be replaced by a leader with another ID.
    Provisional(ClusterId),
    /// The member rejects all messages with another ID.
    Final(ClusterId),
}

impl Identity {
    /// Returns the ID, whether it is provisional or final.
    pub fn id(self) -> Option<ClusterId> {
        match self {
            Self::Unassigned => None,
            Self::Provisional(id) | Self::Final(id) => Some(id),
        }
    }

    /// Returns the ID if it is final.
    pub fn final_id(self) -> Option<ClusterId> {
        match self {
            Self::Final(id) => Some(id),
            Self::Unassigned | Self::Provisional(_) => None,
        }
    }
}

impl Raft {
    /// Returns the identity to send with every message, or `None` if this member does not use IDs.
    pub fn identity(&self) -> Option<Identity> {
        let uses_ids = self.config.new_cluster_id.is_some() && !bug!(self, NoClusterId);
        uses_ids.then_some(self.hard_state.identity)
    }

    /// See [`crate::HardState::displaced_by`].
    pub fn displaced_by(&self) -> Option<ClusterId> {
        self.hard_state.displaced_by
    }

    /// Like [`Raft::step`], for a message that carries its sender's identity.
    /// # Errors
    /// The message was rejected. [`StepError::OwnLog`] means that it is from another cluster.
    pub fn step_identified(
        &mut self,
        from: &PeerId,
        sender: Option<Identity>,
        token: Token,
        body: Body,
    ) -> Result<(), StepError> {
        // A member without an identity of its own has nothing to compare the sender's with.
        let sender = sender.filter(|_| self.identity().is_some());
        self.observe_identity(from, sender);

        if self.is_from_other_cluster(sender.unwrap_or_default(), &body) {
            self.counters.other_groups += 1;
            let error = StepError::OwnLog { from: from.clone() };
            if body.is_request() {
                self.out
                    .respond_with_error(from, token, OWN_LOG, error.to_string());
            } else {
                // The request may have timed out already.
                let _ = self.on_error(from, token, OWN_LOG);
            }
            return Err(error);
        }

        if self.hard_state.displaced_by.is_some() && body.is_request() {
            let message = "this member has stopped because of a conflict with an older cluster";
            self.out
                .respond_with_error(from, token, ErrorCode::Busy, message);
            return Ok(());
        }

        // The leader records the identity that each follower has acknowledged with.
        if let (Body::AppendResponse(response), Some(leader)) = (&body, &mut self.leader)
            && response.success
            && response.term == self.hard_state.term
            && let Some(progress) = leader.progress_mut(from)
        {
            progress.identity = sender;
        }

        self.dispatch(from, sender.unwrap_or_default(), token, body)
    }

    /// Records whether `from` belongs to another cluster. If that cluster is older and `from` is in
    /// this member's configuration, this member stops until [`Raft::reset_peers`] is called.
    pub fn observe_identity(&mut self, from: &PeerId, sender: Option<Identity>) {
        let Some(own_id) = self.hard_state.identity.final_id() else {
            return;
        };

        let other_id = sender
            .and_then(Identity::final_id)
            .filter(|id| *id != own_id);
        let Some(other_id) = other_id.filter(|_| self.configuration().contains(from)) else {
            self.foreign_members.remove(from);
            return;
        };

        self.foreign_members.insert(from.clone(), other_id);
        if other_id < own_id && self.hard_state.displaced_by.is_none() {
            self.hard_state.displaced_by = Some(other_id);
            self.disk.hard_state_dirty = true;
            self.become_follower(self.hard_state.term, None);
        }
    }

    fn is_from_other_cluster(&self, sender: Identity, body: &Body) -> bool {
        let own_identity = self.hard_state.identity;
        if own_identity
            .id()
            .zip(sender.id())
            .is_none_or(|(a, b)| a == b)
        {
            return false;
        }

        let own_is_final = own_identity.final_id().is_some();
        let sender_is_final = sender.final_id().is_some();
        match body {
            Body::VoteRequest(_) => own_is_final || sender_is_final,
            _ if body.is_request() => own_is_final,
            // A member whose provisional ID was never committed must be able to report its term.
            _ => own_is_final && sender_is_final,
        }
    }

    pub(crate) fn set_identity(&mut self, identity: Identity) {
        let own_identity = &mut self.hard_state.identity;
        if own_identity.final_id().is_some() || *own_identity == identity {
            return;
        }

        // If a crash makes the same ID provisional again, this member is in the state of one that
        // has not heard of the first commit yet.
        if own_identity.id() == identity.id() {
            self.disk.has_background_change = true;
        } else {
            self.disk.hard_state_dirty = true;
        }
        *own_identity = identity;
    }

    /// Called when this member is elected, before it appends its first entry.
    pub(crate) fn create_provisional_identity(&mut self) {
        if let Some(id) = self.config.new_cluster_id
            && self.log.last_index() == 0
        {
            self.set_identity(Identity::Provisional(id));
        }
    }

    /// Called when this leader has committed an entry of its own term.
    pub(crate) fn finalize_identity(&mut self) {
        if let Identity::Provisional(id) = self.hard_state.identity {
            self.set_identity(Identity::Final(id));
        }
    }

    /// Gives an ID to a log that predates IDs. The leader waits until every member has reported its
    /// identity: an older release drops the ID, so a member that is down may be the only one with it.
    pub(crate) fn assign_identity(&mut self) {
        if self.identity() != Some(Identity::Unassigned) || self.disk.full {
            return;
        }

        let handed_out = self.delivered_index();
        let (Some(leader), Some(new_id)) = (&mut self.leader, self.config.new_cluster_id) else {
            return;
        };
        // An earlier leader's ID entry takes effect when it is applied.
        if leader.has_proposed_id
            || handed_out < leader.first_index
            || !leader.has_no_change_or_transfer()
        {
            return;
        }

        let reported_identities = || leader.peers.iter().map(|progress| progress.identity);
        if let Some(id) = reported_identities().flatten().find_map(Identity::final_id) {
            self.set_identity(Identity::Final(id));
        } else if reported_identities().all(|identity| identity.is_some()) {
            leader.has_proposed_id = true;
            self.append(Payload::ClusterId(new_id));
        }
    }
}
