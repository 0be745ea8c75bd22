//! Membership changes, as in JRaft. New voters catch up, then the group enters joint consensus, and
//! finally the new configuration takes over
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/core/NodeImpl.java,
//! ConfigurationCtx).

use std::sync::Arc;

use crate::bug;
use crate::configuration::Configuration;
use crate::entry::Payload;
use crate::follower::CONFLICT_CHECKS_ENABLED;
use crate::message::Token;
use crate::peer::PeerId;
use crate::raft::Raft;
use crate::ready::{ChangeError, Event};
use crate::time::Time;

/// A membership change in progress on the leader.
pub(crate) struct MembershipChange {
    stage: ChangeStage,
    /// The request that started the change. `None` if a previous leader started it.
    request: Option<ChangeRequest>,
    /// Peers that receive the log during the change, including those that are not members yet or no
    /// longer are.
    recipients: Vec<PeerId>,
}

struct ChangeRequest {
    target: Configuration,
    new_voters: Vec<PeerId>,
    /// Learners that are being added.
    new_learners: Vec<PeerId>,
    started_at: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeStage {
    CatchingUp,
    /// Waiting for the joint configuration at this index to commit.
    Joint(u64),
    /// Waiting for the final configuration at this index to commit.
    Stable(u64),
}

impl MembershipChange {
    /// Creates the change with which a new leader completes a joint consensus that it inherited.
    pub(crate) fn inherited(index: u64, joint: &Configuration) -> Self {
        Self {
            stage: ChangeStage::Joint(index),
            request: None,
            recipients: joint.members(),
        }
    }

    pub(crate) fn was_requested(&self) -> bool {
        self.request.is_some()
    }

    /// Returns the peers that receive the log regardless of the current configuration.
    pub(crate) fn recipients(&self) -> &[PeerId] {
        &self.recipients
    }
}

impl Raft {
    /// Starts changing the membership to the voters and learners of `target`. The result is
    /// reported as [`Event::ChangeEnded`].
    ///
    /// # Errors
    ///
    /// Fails without starting a change if this member is not the leader, another change is in
    /// progress or `target` is invalid.
    pub fn change_members(&mut self, target: Configuration) -> Result<(), ChangeError> {
        self.wake();
        let has_committed = self.has_committed_own_term();
        let current = self.configuration().clone();
        let now = self.now;

        let Some(leader) = &mut self.leader else {
            return Err(ChangeError::NotLeader);
        };
        // Allow one change at a time, and only after this leader has committed an entry. An
        // uncommitted configuration from an earlier term could otherwise form a separate quorum.
        if leader.change.is_some() || current.is_joint() || !has_committed {
            return Err(ChangeError::Busy);
        }

        validate_target(&target)?;

        let target = target.stable();
        if target == current {
            self.out.events.push(Event::ChangeEnded(Ok(())));
            return Ok(());
        }

        self.counters.changes += 1;
        // New voters must catch up before the joint configuration is proposed.
        let new_voters = target
            .peers
            .iter()
            .filter(|peer| !current.votes(peer))
            .cloned()
            .collect();
        let new_learners = target
            .learners
            .iter()
            .filter(|peer| !current.contains(peer))
            .cloned()
            .collect();
        let recipients = target.joint_with(&current).members();

        leader.change = Some(MembershipChange {
            stage: ChangeStage::CatchingUp,
            request: Some(ChangeRequest {
                target,
                new_voters,
                new_learners,
                started_at: now,
            }),
            recipients,
        });

        self.sync_progress();
        self.advance_change();
        Ok(())
    }

    /// Enters joint consensus once the new voters have caught up, or aborts the change if one of
    /// them is unresponsive.
    pub(crate) fn advance_change(&mut self) {
        let last = self.log.last_index();
        let now = self.now;
        let margin = self.config.catch_up_margin;
        let timeout = self.config.election_timeout * 2;

        let Some(leader) = &self.leader else { return };
        let Some(MembershipChange {
            stage: ChangeStage::CatchingUp,
            request: Some(request),
            ..
        }) = &leader.change
        else {
            return;
        };

        // A match index of 0 always counts as lagging, even if the log is shorter than the margin.
        let mut lagging = request.new_voters.iter().filter(|peer| {
            leader.match_index(peer) + margin < last || leader.match_index(peer) == 0
        });
        // New learners need not catch up. Wait only for their first response, which shows whether
        // they have a log from another group.
        let learners_responded = request.new_learners.iter().all(|peer| {
            leader.acked_token(peer) != Token(0) || now.since(request.started_at) >= timeout
        });

        if (learners_responded || !CONFLICT_CHECKS_ENABLED) && lagging.clone().next().is_none() {
            let target = request.target.clone();
            let joint = if bug!(self, SkipJoint) {
                target
            } else {
                target.joint_with(self.configuration())
            };
            let index = self.append(Payload::Configuration(Arc::new(joint))).index;
            self.enter_stage(ChangeStage::Joint(index));
            return;
        }

        // A joining member may take arbitrarily long as long as it responds. Abort only if it is
        // unresponsive.
        let is_unresponsive = |peer: &PeerId| {
            let last_response_at = leader
                .peers
                .iter()
                .find(|progress| progress.peer == *peer)
                .map_or(Time(0), |progress| progress.last_response_at);
            now.since(last_response_at.max(request.started_at)) >= timeout
        };

        if let Some(unresponsive) = lagging.find(|peer| is_unresponsive(peer)).cloned() {
            self.end_change(Err(ChangeError::CatchUp(unresponsive)));
        }
    }

    /// Aborts the change if `peer` is joining and has reported a log from another group.
    pub(crate) fn handle_join_rejection(&mut self, peer: &PeerId) {
        let change = self.leader.as_ref().and_then(|item| item.change.as_ref());
        let is_joining = change.is_some_and(|change| {
            let request = change.request.as_ref();
            change.stage == ChangeStage::CatchingUp
                && request.is_some_and(|item| {
                    item.new_voters.contains(peer) || item.new_learners.contains(peer)
                })
        });
        if is_joining {
            self.end_change(Err(ChangeError::OwnLog(peer.clone())));
        }
    }

    fn enter_stage(&mut self, stage: ChangeStage) {
        if let Some(change) = self
            .leader
            .as_mut()
            .and_then(|leader| leader.change.as_mut())
        {
            change.stage = stage;
        }
    }

    fn end_change(&mut self, result: Result<(), ChangeError>) {
        if self
            .leader
            .as_mut()
            .and_then(|leader| leader.change.take())
            .is_some_and(|change| change.was_requested())
        {
            self.out.events.push(Event::ChangeEnded(result));
        }
        self.sync_progress();
    }

    /// Advances the membership change after the commit index has moved.
    pub(crate) fn advance_change_after_commit(&mut self) {
        let commit = self.commit;
        let stage = self
            .leader
            .as_ref()
            .and_then(|leader| leader.change.as_ref())
            .map(|change| change.stage);

        match stage {
            Some(ChangeStage::Joint(index)) if commit >= index => {
                // The joint configuration is committed, so the old voters alone can no longer elect
                // a leader or commit. It is now safe to drop them.
                let stable = self.configuration().stable();
                let index = self.append(Payload::Configuration(Arc::new(stable))).index;
                self.enter_stage(ChangeStage::Stable(index));
                // In a single-member group, no response will arrive to trigger the commit.
                self.advance_commit();
            }
            Some(ChangeStage::Stable(index)) if commit >= index => {
                // Send the commit index now, so that removed members learn of their removal before
                // replication to them stops.
                self.replicate_immediately();
                self.end_change(Ok(()));
                if !self.configuration().votes(&self.config.id) {
                    self.hand_over();
                }
            }
            None if self.has_committed_own_term()
                && !self.configuration().votes(&self.config.id) =>
            {
                // This member was elected only to commit its own removal.
                self.replicate_immediately();
                self.hand_over();
            }
            _ => {}
        }
    }
}

/// Checks that a requested configuration has a voter and lists each member once.
fn validate_target(target: &Configuration) -> Result<(), ChangeError> {
    if target.is_empty() {
        return Err(ChangeError::Invalid("the configuration has no voter"));
    }

    let has_duplicate = |peers: &[PeerId]| {
        peers
            .iter()
            .enumerate()
            .any(|(index, peer)| peers[..index].contains(peer))
    };
    if has_duplicate(&target.peers) || has_duplicate(&target.learners) {
        return Err(ChangeError::Invalid(
            "the configuration lists a member twice",
        ));
    }
    if target
        .peers
        .iter()
        .any(|peer| target.learners.contains(peer))
    {
        return Err(ChangeError::Invalid(
            "a member cannot be both a voter and a learner",
        ));
    }
    Ok(())
}
