//! Quiescence: an idle group stops its heartbeats and timers.
//!
//! Failure detection then moves to the runtime, which pings each node once for all groups. It
//! notifies every group when a node stops responding or restarts ([`Raft::set_nodes_responding`]).
//! JRaft nodes do not support this, so a group with a JRaft member never quiesces.

use crate::message::AppendRequest;
use crate::progress::ReplicationState;
use crate::raft::{Raft, Role};
use crate::time::Time;

/// Quiescence state of a member.
#[derive(Default)]
pub(crate) struct Quiescence {
    /// Whether the nodes of all members respond to the runtime's pings.
    all_nodes_respond: bool,
    /// Whether all timers are stopped.
    quiesced: bool,
    /// On a leader, the time at which the group became idle.
    idle_since: Option<Time>,
    /// On a leader, the time at which heartbeats started asking followers to quiesce.
    asking_since: Option<Time>,
}

impl Quiescence {
    pub(crate) fn is_asking(&self) -> bool {
        self.asking_since.is_some()
    }
}

impl Raft {
    /// Reports whether the nodes of all members respond to pings. The caller must report an
    /// unresponsive or restarted node immediately, which wakes the group.
    pub fn set_nodes_responding(&mut self, all_respond: bool) {
        self.quiescence.all_nodes_respond = all_respond;
        if !all_respond {
            self.wake();
        }
    }

    /// The former name of [`Self::set_nodes_responding`].
    #[doc(hidden)]
    pub fn nodes_answer(&mut self, all_respond: bool) {
        self.set_nodes_responding(all_respond)
    }

    /// Returns whether this member is quiescent, with all timers stopped.
    pub fn is_quiesced(&self) -> bool {
        self.quiescence.quiesced
    }

    /// Ends quiescence and restarts the timers from the current time.
    pub(crate) fn wake(&mut self) {
        self.quiescence.idle_since = None;
        self.quiescence.asking_since = None;
        if !std::mem::take(&mut self.quiescence.quiesced) {
            return;
        }

        let now = self.now;
        match &mut self.leader {
            Some(leader) => {
                for progress in &mut leader.peers {
                    progress.last_response_at = now;
                    progress.heartbeat_due = now;
                }
            }
            None => {
                // The pings have shown that the leader's node was alive until now.
                self.leader_contact = self.leader_id.as_ref().map(|_| now);
                self.reset_election_deadline();
            }
        }
    }

    /// Asks the followers of an idle leader to quiesce, and quiesces the leader once all have.
    pub(crate) fn advance_quiescence(&mut self) {
        if !self.is_idle() {
            self.quiescence.idle_since = None;
            self.quiescence.asking_since = None;
            return;
        }

        let now = self.now;
        let idle_since = *self.quiescence.idle_since.get_or_insert(now);
        if now.since(idle_since) < self.config.quiesce_after {
            return;
        }

        let asking_since = *self.quiescence.asking_since.get_or_insert(now);
        let all_quiesced = self.leader.as_ref().is_some_and(|leader| {
            let mut peers = leader.peers.iter();
            peers.all(|progress| {
                progress
                    .quiesced
                    .is_some_and(|requested_at| requested_at >= asking_since)
            })
        });
        self.quiescence.quiesced = all_quiesced;
    }

    /// Returns whether the whole log is replicated, committed and known to be committed on all
    /// members, with no work pending.
    fn is_idle(&self) -> bool {
        let last = self.log.last_index();
        let Some(leader) = &self.leader else {
            return false;
        };
        self.quiescence.all_nodes_respond
            && !self.disk.full
            && self.has_committed_own_term()
            && self.is_settled(last)
            && self.reads.len() == 0
            && leader.has_no_change_or_transfer()
            && leader.peers.iter().all(|progress| {
                progress.state == ReplicationState::Replicate
                    && progress.matched == last
                    && progress.inflight.is_empty()
                    && !progress.needs_commit_index(self.commit)
            })
    }

    fn is_settled(&self, last: u64) -> bool {
        self.commit == last
            && self.stable() == last
            && self.applied_index() == last
            && self.disk.writes.is_empty()
            && !self.disk.hard_state_dirty
    }

    /// Quiesces this follower if the leader requested it and the follower is fully caught up.
    /// Returns whether it quiesced.
    pub(crate) fn quiesce_if_requested(&mut self, request: &AppendRequest) -> bool {
        let last = self.log.last_index();
        self.quiescence.quiesced = request.quiesce
            && self.quiescence.all_nodes_respond
            && self.role == Role::Follower
            && self.fetch.is_none()
            && request.prev == self.log.last_id()
            && request.committed == last
            && self.is_settled(last)
            && self.reads.len() == 0;
        self.quiescence.quiesced
    }
}
