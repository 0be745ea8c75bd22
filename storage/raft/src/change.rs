//! Membership changes, as in JRaft. New voters catch up, then the group enters joint consensus, and
//! finally the new configuration takes over
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/core/NodeImpl.java,
//! ConfigurationCtx).

use std::sync::Arc;

use crate::bug;
use crate::configuration::Configuration;
use crate::entry::Payload;
use crate::follower::GUARDS;
use crate::message::Token;
use crate::peer::PeerId;
use crate::raft::Raft;
use crate::ready::{ChangeError, Event};
use crate::time::Time;

/// A membership change in progress on the leader.
pub(crate) struct Change {
    stage: Stage,
    /// The request that started the change. `None` if a previous leader started it.
    asked: Option<PendingChange>,
    /// Peers that receive the log during the change, including those that are not members yet or no
    /// longer are.
    guests: Vec<PeerId>,
}

struct PendingChange {
    target: Configuration,
    joining: Vec<PeerId>,
    /// Learners that are being added.
    learning: Vec<PeerId>,
    since: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    CatchingUp,
    /// Waiting for the joint configuration at this index to commit.
    Joint(u64),
    /// Waiting for the final configuration at this index to commit.
    Stable(u64),
}

impl Change {
    /// Creates the change with which a new leader completes a joint consensus that it inherited.
    pub(crate) fn inherited(index: u64, joint: &Configuration) -> Self {
        Self {
            stage: Stage::Joint(index),
            asked: None,
            guests: joint.members(),
        }
    }

    pub(crate) fn was_asked_for(&self) -> bool {
        self.asked.is_some()
    }

    /// Returns the peers that receive the log regardless of the current configuration.
    pub(crate) fn guests(&self) -> &[PeerId] {
        &self.guests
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
        let known = self.knows_commit();
        let current = self.configuration().clone();
        let now = self.now;
        let Some(leader) = &mut self.leader else {
            return Err(ChangeError::NotLeader);
        };
        // Allow one change at a time, and only after this leader has committed an entry. An
        // uncommitted configuration from an earlier term could otherwise form a separate quorum.
        if leader.change.is_some() || current.is_joint() || !known {
            return Err(ChangeError::Busy);
        }
        if target.is_empty() {
            return Err(ChangeError::Invalid("the configuration has no voter"));
        }
        let doubled = |peers: &[PeerId]| {
            peers
                .iter()
                .enumerate()
                .any(|(place, peer)| peers[..place].contains(peer))
        };
        if doubled(&target.peers) || doubled(&target.learners) {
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
        let target = target.stable();
        if target == current {
            self.out.events.push(Event::ChangeEnded(Ok(())));
            return Ok(());
        }
        self.counters.changes += 1;
        let joining = target
            .peers
            .iter()
            .filter(|peer| !current.votes(peer))
            .cloned()
            .collect();
        let learning = target.learners.iter();
        let learning = learning
            .filter(|peer| !current.contains(peer))
            .cloned()
            .collect();
        let guests = target.joint_with(&current).members();
        leader.change = Some(Change {
            stage: Stage::CatchingUp,
            asked: Some(PendingChange {
                target,
                joining,
                learning,
                since: now,
            }),
            guests,
        });
        self.sync_progress();
        self.advance_change();
        Ok(())
    }

    /// Enters joint consensus once the new voters have caught up, or aborts the change if one of
    /// them is unresponsive.
    pub(crate) fn advance_change(&mut self) {
        let (last, now) = (self.log.last_index(), self.now);
        let (margin, timeout) = (
            self.config.catch_up_margin,
            self.config.election_timeout * 2,
        );
        let Some(leader) = &self.leader else { return };
        let Some(Change {
            stage: Stage::CatchingUp,
            asked: Some(asked),
            ..
        }) = &leader.change
        else {
            return;
        };
        let mut behind = asked
            .joining
            .iter()
            .filter(|peer| leader.matched(peer) + margin < last || leader.matched(peer) == 0);
        // New learners need not catch up. Wait only for their first response, which shows whether
        // they have a log from another group.
        let greeted = asked
            .learning
            .iter()
            .all(|peer| leader.acked_token(peer) != Token(0) || now.since(asked.since) >= timeout);
        if (greeted || !GUARDS) && behind.clone().next().is_none() {
            let target = asked.target.clone();
            let joint = if bug!(self, SkipJoint) {
                target
            } else {
                target.joint_with(self.configuration())
            };
            let index = self.append(Payload::Configuration(Arc::new(joint))).index;
            self.enter_stage(Stage::Joint(index));
            return;
        }
        // A joining member may take arbitrarily long as long as it responds. Abort only if it is
        // unresponsive.
        let silent = |peer: &PeerId| {
            let heard = leader
                .peers
                .iter()
                .find(|progress| progress.peer == *peer)
                .map_or(Time(0), |progress| progress.heard);
            now.since(heard.max(asked.since)) >= timeout
        };
        if let Some(lost) = behind.find(|peer| silent(peer)).cloned() {
            self.end_change(Err(ChangeError::CatchUp(lost)));
        }
    }

    /// Aborts the change if `peer` is joining and has reported a log from another group.
    pub(crate) fn refused_to_join(&mut self, peer: &PeerId) {
        let change = self.leader.as_ref().and_then(|it| it.change.as_ref());
        let joins = change.is_some_and(|change| {
            let asked = change.asked.as_ref();
            change.stage == Stage::CatchingUp
                && asked.is_some_and(|it| it.joining.contains(peer) || it.learning.contains(peer))
        });
        if joins {
            self.end_change(Err(ChangeError::OwnLog(peer.clone())));
        }
    }

    fn enter_stage(&mut self, stage: Stage) {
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
            .is_some_and(|change| change.was_asked_for())
        {
            self.out.events.push(Event::ChangeEnded(result));
        }
        self.sync_progress();
    }

    /// Advances the membership change after the commit index has moved.
    pub(crate) fn change_committed(&mut self) {
        let commit = self.commit;
        let stage = self
            .leader
            .as_ref()
            .and_then(|leader| leader.change.as_ref())
            .map(|change| change.stage);
        match stage {
            Some(Stage::Joint(index)) if commit >= index => {
                // The joint configuration is committed, so the old voters alone can no longer elect
                // a leader or commit. It is now safe to drop them.
                let stable = self.configuration().stable();
                let index = self.append(Payload::Configuration(Arc::new(stable))).index;
                self.enter_stage(Stage::Stable(index));
                // In a single-member group, no response will arrive to trigger the commit.
                self.advance_commit();
            }
            Some(Stage::Stable(index)) if commit >= index => {
                // Send the commit index now, so that removed members learn of their removal before
                // replication to them stops.
                self.fan_out_at_once();
                self.end_change(Ok(()));
                if !self.configuration().votes(&self.config.id) {
                    self.hand_over();
                }
            }
            None if self.knows_commit() && !self.configuration().votes(&self.config.id) => {
                // This member was elected only to commit its own removal.
                self.fan_out_at_once();
                self.hand_over();
            }
            _ => {}
        }
    }
}
