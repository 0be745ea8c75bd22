//! Recovery from lost disks: voting rules for a member that starts empty, and the manual reset of a
//! group that has lost its majority.

use bytes::Bytes;

use crate::bug;
use crate::configuration::Configuration;
use crate::entry::LogId;
use crate::message::AppendRequest;
use crate::raft::Raft;
use crate::ready::ChangeError;

impl Raft {
    /// Returns whether this member has never been in a term. Such a member may have lost its disk.
    pub fn is_blank(&self) -> bool {
        self.config.blank_abstains && self.hard_state.term == 0
    }

    /// Returns whether a log that ends at `last` lacks entries that this member may have
    /// acknowledged before it lost its disk.
    pub(crate) fn lacks_acknowledged_entries(&self, last: LogId) -> bool {
        [self.catching_up, self.hard_state.recovering_to]
            .into_iter()
            .flatten()
            .any(|target| last.term < target.term || last.index < target.index)
    }

    /// Records that the leader has the entry `leader_entry` and has committed up to `committed`.
    pub(crate) fn record_leader_commit(&mut self, leader_entry: LogId, committed: u64) {
        let Some(known_commit) = &mut self.catching_up else {
            return;
        };

        known_commit.index = known_commit.index.max(committed);
        if leader_entry.index <= committed {
            known_commit.term = known_commit.term.max(leader_entry.term);
        }

        // A new leader may not know the commit index yet, but any entry of its term comes after all
        // committed entries. Within its term, its first request to an empty member starts after
        // everything that the member has acknowledged.
        let target = LogId {
            term: self.hard_state.term,
            index: leader_entry.index.max(committed),
        };
        let is_bootstrap = target.index == 0 && self.hard_state.identity.final_id().is_none();
        if self.log.last_index() == 0
            && self.hard_state.recovering_to.is_none()
            && !is_bootstrap
            && !bug!(self, CatchUpNotPersisted)
        {
            self.hard_state.recovering_to = Some(target);
            self.disk.hard_state_dirty = true;
        }
    }

    /// Ends the catch-up state if the entries just appended from `request` complete it.
    pub(crate) fn check_caught_up(&mut self, request: &AppendRequest) {
        // An entry of the leader's own term follows everything that earlier leaders committed.
        if self.last_id().term == request.term && self.log.last_index() >= request.committed {
            self.catching_up = None;
        }

        // Remove the stored marker only once the entries are also durable.
        if let Some(target) = self.hard_state.recovering_to
            && self.log.term_at(self.stable()) == Some(request.term)
            && self.stable() >= target.index.min(request.committed)
            && self.catching_up.is_none()
        {
            self.end_recovery();
        }
    }

    pub(crate) fn end_recovery(&mut self) {
        self.catching_up = None;
        if self.hard_state.recovering_to.take().is_some() {
            // If a crash brings the marker back, it only restricts this member's votes again.
            self.disk.has_background_change = true;
        }
    }

    /// Manual recovery after the loss of a majority: replaces the members, regardless of the log.
    /// Entries that only the lost members held are lost. The next leader writes the new members to
    /// the log.
    /// # Errors
    /// `configuration` has no voter.
    pub fn reset_peers(&mut self, configuration: Configuration) -> Result<(), ChangeError> {
        self.reset_peers_with_marker(configuration, None)
    }

    /// Like [`Raft::reset_peers`]. If this member is elected, it appends the command `marker` before
    /// the new members, so the group cannot accept another command without it.
    /// # Errors
    /// `configuration` has no voter.
    pub fn reset_peers_with_marker(
        &mut self,
        configuration: Configuration,
        marker: Option<Bytes>,
    ) -> Result<(), ChangeError> {
        if configuration.is_empty() {
            return Err(ChangeError::Invalid("the configuration has no voter"));
        }

        self.log.override_configuration(configuration.stable());
        self.reset_marker = marker;
        self.end_recovery();
        self.hard_state.displaced_by = None;
        self.is_electable = true;
        self.foreign_members.clear();

        self.become_follower(self.hard_state.term + 1, None);
        self.on_configuration_change();
        Ok(())
    }
}
