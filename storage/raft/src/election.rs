//! Leader election: timeouts, pre-votes, votes, priorities and `TimeoutNow` requests.

use crate::message::{Body, Token, VoteRequest};
use crate::peer::{PeerId, Priority};
use crate::raft::{Raft, Role};
use crate::ready::StepError;
use crate::time::Time;
use crate::{bug, invariant};

impl Raft {
    /// Handles an election timeout: no leader was in contact, or an election had no winner.
    pub(crate) fn on_election_timeout(&mut self) {
        self.reset_election_deadline();
        if self.leader_id.take().is_some() {
            self.emit_role_change();
        }

        // A member that may lack committed entries must not become the leader.
        let has_all_commits =
            self.contradicted_at.is_none() && !self.lacks_acknowledged_entries(self.last_id());
        if !has_all_commits
            || !self.can_campaign()
            || self.fetch.is_some()
            || !self.priority_allows_campaign()
        {
            if self.role != Role::Follower {
                self.become_follower(self.hard_state.term, None);
            }
            return;
        }

        self.start_pre_vote();
    }

    /// Sets whether this member may be the leader. If not, it hands over its leadership and starts
    /// no election, but it still votes and follows. [`Raft::reset_peers`] makes it electable again.
    pub fn set_electable(&mut self, is_electable: bool) {
        self.is_electable = is_electable;
        if is_electable {
            return;
        }

        self.hand_over();
        if self.role != Role::Follower {
            self.become_follower(self.hard_state.term, None);
        }
    }

    /// Returns whether this member is a voter in the committed configuration or a later one.
    ///
    /// A member that is being removed must be able to campaign until its removal is committed. It
    /// may be the only member with that entry, while the others still need its vote.
    fn can_campaign(&self) -> bool {
        if !self.is_electable {
            return false;
        }
        if bug!(self, LeaverMayNotStand) {
            return self.configuration().votes(&self.config.id);
        }
        self.log
            .configurations_since(self.commit)
            .any(|configuration| configuration.votes(&self.config.id))
    }

    /// Applies JRaft's election priorities. A member below the target priority skips one election
    /// timeout and then lowers the target.
    fn priority_allows_campaign(&mut self) -> bool {
        let own_priority = match self.config.id.priority() {
            Priority::Never => return false,
            Priority::Off => return true,
            Priority::Level(level) => level,
        };

        if own_priority >= self.target_priority {
            return true;
        }

        self.priority_rounds += 1;
        if self.priority_rounds > 1 {
            let decay = self
                .config
                .priority_decay
                .max(10)
                .max(self.target_priority / 5);
            self.target_priority = self.target_priority.saturating_sub(decay).max(1);
            self.priority_rounds = 0;
        }

        self.priority_rounds == 0 && own_priority >= self.target_priority
    }

    fn start_pre_vote(&mut self) {
        // A pre-vote does not change any term, so an isolated member cannot inflate its term and
        // disrupt the leader when it returns.
        self.counters.pre_votes += 1;
        self.become_candidate(Role::PreCandidate);
        self.send_vote_requests(VoteRequest {
            term: self.hard_state.term + 1,
            last: self.last_id(),
            pre_vote: true,
            transfer: false,
        });
        self.count_votes();
    }

    fn become_candidate(&mut self, role: Role) {
        self.end_leadership();
        self.role = role;
        self.leader_id = None;
        self.votes = Vec::new();
        self.vote_tokens.clear();
        if role == Role::PreCandidate {
            self.votes.push(self.config.id.clone());
        }
        self.reset_election_deadline();
        self.emit_role_change();
    }

    fn campaign(&mut self, transfer: bool) {
        self.counters.elections += 1;
        let term = self.hard_state.term + 1;
        self.enter_term(term, Some(self.config.id.clone()));
        self.become_candidate(Role::Candidate);

        if bug!(self, VoteRequestBeforePersist) {
            self.count_own_vote();
        }

        self.send_vote_requests(VoteRequest {
            term,
            last: self.last_id(),
            pre_vote: false,
            transfer,
        });
        // This member's own vote counts only once it is durable. See `count_own_vote`.
    }

    fn send_vote_requests(&mut self, request: VoteRequest) {
        let configuration = self.log.configuration().clone();
        for peer in configuration.peers.iter().chain(&configuration.old_peers) {
            let requested = self
                .vote_tokens
                .iter()
                .any(|(_, requested)| requested == peer);
            if *peer != self.config.id && !requested {
                let token = self
                    .out
                    .send_request(peer, Body::VoteRequest(request.clone()));
                self.vote_tokens.push((token, peer.clone()));
            }
        }
    }

    /// Counts this candidate's own vote. Called once its term and vote are durable.
    pub(crate) fn count_own_vote(&mut self) {
        if self.role == Role::Candidate && !self.votes.contains(&self.config.id) {
            self.votes.push(self.config.id.clone());
            self.count_votes();
        }
    }

    fn count_votes(&mut self) {
        // A displaced member still sends pre-votes, because they show the conflict to the others.
        if self.hard_state.displaced_by.is_some() {
            return;
        }

        let members = self.configuration();
        let has_voted = |peer: &PeerId| self.votes.contains(peer);
        let needs_all = self.config.begins_with_all
            && self.role == Role::PreCandidate
            && self.last_id().index == 0;
        if !members.is_majority(has_voted) || needs_all && !members.peers.iter().all(has_voted) {
            return;
        }

        match self.role {
            Role::PreCandidate => self.campaign(false),
            Role::Candidate => self.become_leader(),
            Role::Follower | Role::Leader => {}
        }
    }

    /// Returns whether this member is the leader or has heard from the leader within the election
    /// timeout. If so, it does not help to replace the leader.
    fn has_live_leader(&self) -> bool {
        self.role == Role::Leader
            || (self.leader_id.is_some()
                && self
                    .leader_contact
                    .is_some_and(|contact| self.now.since(contact) < self.config.election_timeout))
    }

    /// Grants or rejects a vote or a pre-vote. A pre-vote changes neither the term nor the vote.
    pub(crate) fn on_vote_request(
        &mut self,
        from: &PeerId,
        token: Token,
        request: &VoteRequest,
    ) -> Result<(), StepError> {
        let respond = |raft: &mut Self, granted| {
            let body = Body::VoteResponse {
                term: raft.hard_state.term,
                granted,
            };
            raft.out.respond(from, token, body);
            Ok(())
        };

        // A member that may have lost its disk must not vote in a group that already has a log.
        if self.is_blank() && request.last.index > 0 {
            let _ = respond(self, false);
            return Err(StepError::Blank(from.clone()));
        }

        let term = self.hard_state.term;
        let last = self.last_id();
        // Election restriction: every committed entry is on a majority, so a candidate whose log is
        // at least as up to date as a majority's has all of them.
        let is_log_up_to_date =
            request.last >= last && !self.lacks_acknowledged_entries(request.last);

        if request.pre_vote {
            // An unknown candidate with a newer log may be a member according to entries that this
            // member lacks. JRaft rejects such a pre-vote. A group whose members each lack the
            // other's latest configuration then never elects a leader (found by simulation seed
            // 1075).
            let has_newer_log = request.last > last && !bug!(self, StrangersGetNoPreVote);
            // An empty member without a configuration grants pre-votes so that the group can
            // bootstrap.
            let is_bootstrapping =
                self.config.blank_abstains && last.index == 0 && self.configuration().is_empty();

            if !self.configuration().contains(from) && !has_newer_log && !is_bootstrapping {
                let _ = respond(self, false);
                return Err(StepError::NotMember(from.clone()));
            }

            // A member that still has a leader rejects, so a rejoining node cannot disrupt the
            // group.
            let granted = !self.has_live_leader()
                && self.now >= self.abstain_until
                && request.term >= term
                && is_log_up_to_date;
            return respond(self, granted);
        }

        if request.term < term {
            self.counters.stale_terms += 1;
            return respond(self, false);
        }

        // A lease is valid only while no majority can vote. Only the leader may end it early,
        // through a transfer.
        let is_lease_active = self.config.lease_reads
            && !request.transfer
            && (self.now < self.abstain_until
                || (self.has_live_leader() && self.leader_id.as_ref() != Some(from)));
        if is_lease_active {
            return respond(self, false);
        }

        self.observe_term(request.term);

        // One vote per term. Repeating it for the same candidate is safe and covers a lost
        // response.
        let is_vote_available = self
            .hard_state
            .vote
            .as_ref()
            .is_none_or(|vote| vote == from);
        let granted = is_vote_available && self.role != Role::Leader && is_log_up_to_date;
        if granted {
            // Abandon this member's own pre-vote, so that it does not compete with the candidate.
            if self.role == Role::PreCandidate {
                self.become_follower(request.term, None);
            }
            self.reset_election_deadline();
            if self.hard_state.vote.is_none() {
                self.set_hard_state(request.term, Some(from.clone()));
            }
        }

        respond(self, granted)
    }

    pub(crate) fn on_vote_response(
        &mut self,
        from: &PeerId,
        token: Token,
        term: u64,
        granted: bool,
    ) -> Result<(), StepError> {
        let Some(position) = self
            .vote_tokens
            .iter()
            .position(|(pending, to)| *pending == token && to == from)
        else {
            return Err(StepError::NoRequest(from.clone()));
        };

        self.vote_tokens.swap_remove(position);
        if term > self.hard_state.term {
            // A voter with a higher term has rejected the request. A blank member does not adopt
            // that term, because it would stop being blank without having received a log.
            if !self.is_blank() {
                self.observe_term(term);
            }
            return Ok(());
        }

        if granted {
            invariant!(
                matches!(self.role, Role::Candidate | Role::PreCandidate),
                "a vote request is pending outside an election"
            );
            self.votes.push(from.clone());
            self.count_votes();
        }

        Ok(())
    }

    pub(crate) fn on_timeout_now(
        &mut self,
        from: &PeerId,
        token: Token,
        term: u64,
    ) -> Result<(), StepError> {
        // The leader may have chosen this member before it lost its disk.
        if !self.is_blank() {
            self.observe_term(term);
        }

        let will_campaign = term == self.hard_state.term
            && !self.lacks_acknowledged_entries(self.last_id())
            && self.role == Role::Follower
            && self.can_campaign()
            && self.fetch.is_none();
        let term = self.hard_state.term + u64::from(will_campaign);

        self.out.respond(
            from,
            token,
            Body::TimeoutNowResponse {
                term,
                success: will_campaign,
            },
        );

        if will_campaign {
            self.campaign(true);
        }
        Ok(())
    }

    /// Steps down if no majority has responded within the election timeout (check quorum).
    pub(crate) fn step_down_without_majority(&mut self, majority_heard_at: Time) {
        let timeout = self.config.election_timeout + self.election_backoff();
        if self.now.since(majority_heard_at) >= timeout && !bug!(self, NoStepDown) {
            self.counters.step_downs_without_majority += 1;
            self.become_follower(self.hard_state.term, None);
        }
    }
}
