//! Disk corruption while a node is down, and a simulated operator who follows the advice in the
//! WAL's error.
//!
//! The operator removes the member, and the node rejoins with an empty disk and a new peer ID. The
//! ID must be new because a candidate with an old configuration could otherwise get a second vote
//! from the empty member in the same term.

use diwan_raft::{Configuration, Start};
use diwan_replica::store::StoreError;
use diwan_wal::Error;

use crate::fault::Damaged;
use crate::node::Node;
use crate::simulation::{Event, Simulation};
use crate::store::{Store, Survived};

impl Simulation {
    /// Crashes a node and corrupts a sector of its WAL, provided that all groups can tolerate
    /// losing the node permanently.
    pub(crate) fn damage_disk(&mut self, node: usize) {
        let is_recovering = self.faults.damaged.is_some() || self.faults.disk_loss.is_some();
        if is_recovering || !self.can_do_without(node) {
            return;
        }
        let power = self.random.permille(600);
        self.crash(node, power);
        let it = &mut self.nodes[node];
        it.store.heal();
        it.disk_may_fail = false;
        if it.store.damage(&mut self.random) {
            self.counts.add("sectors corrupted");
            self.faults.damaged = Some(Damaged {
                node,
                replaced: false,
            });
        }
        let down = self.random.between(1_000, 3_000_000);
        self.after(down, Event::Start { node });
    }

    /// Returns whether every relevant configuration has a majority without this node. This requires
    /// that all members of each group use the last committed configuration and that no change is in
    /// progress.
    pub(crate) fn can_do_without(&self, node: usize) -> bool {
        self.all_groups().all(|group| {
            let leader = self.leader(group);
            let leader = leader.and_then(|leader| self.nodes[leader].member(group));
            leader.is_some_and(|leader| {
                let id = &self.nodes[node].id;
                let configuration = leader.group.raft().configuration();
                leader.is_settled()
                    && (configuration.peers.len() >= 3 || !configuration.peers.contains(id))
                    && self.all_agree(group, configuration)
            })
        })
    }

    /// Checks the result of opening the WAL and reacts to it. Returns `None` if the node cannot
    /// start now.
    pub(crate) fn judge_opening(
        &mut self,
        node: usize,
        opened: Result<(Vec<Start>, Survived), StoreError>,
    ) -> Option<Vec<Start>> {
        let waits = |it: Damaged| it.node == node && !it.replaced;
        let damaged = self.faults.damaged.is_some_and(waits);
        match opened {
            Ok((starts, Survived::All)) => {
                if damaged {
                    self.counts.add("corruptions of unused data");
                    self.faults.damaged = None;
                }
                return Some(starts);
            }
            // Documented limitation: no later batch proves that the last batch was durable, so
            // corruption in it looks like a torn write.
            Ok((_, Survived::Proven)) if damaged => {
                self.counts.add("corrupt ends cut like torn tails");
                self.replace_disk(node);
            }
            Ok((_, kept)) => self.violated(format!(
                "node {node} lost durable data in WAL recovery: {kept:?}"
            )),
            Err(StoreError::Wal(Error::Corrupt { .. })) if damaged => {
                self.counts.add("corrupt logs rejected");
                self.replace_disk(node);
            }
            Err(StoreError::Wal(Error::Full)) => {
                self.counts.add("starts delayed by a full disk");
                self.nodes[node].store.kill();
                self.after(700_000, Event::Start { node });
            }
            Err(error) => {
                self.nodes[node].life += 1;
                self.disk_failed(node, format!("the node cannot start: {error}"));
            }
        }
        None
    }

    fn replace_disk(&mut self, node: usize) {
        self.counts.add("disks replaced");
        self.faults.damaged = Some(Damaged {
            node,
            replaced: true,
        });
        let it = &mut self.nodes[node];
        it.life += 1;
        let replaced = it.id.index() + 1;
        it.id = Node::name(node, replaced);
        let seed = self.random.bits();
        it.store = Store::new(seed);
        let down = self.random.between(1_000, 3_000_000);
        self.after(down, Event::Start { node });
        self.after(1_000, Event::Operator);
    }

    /// In each group, removes the member whose disk was replaced or substitutes the node's new
    /// member for it.
    pub(crate) fn replace_member(&mut self) {
        let with_new = self.random.permille(500);
        let delay = self.random.between(300_000, 1_500_000);
        self.after(delay, Event::Operator);
        let mut replaced = true;
        for group in self.all_groups() {
            replaced &= self.replace_member_of(group, with_new);
        }
        if replaced && self.faults.damaged.take_if(|it| it.replaced).is_some() {
            self.counts.add("members replaced");
        }
    }

    /// Advances the replacement in one group. Returns true if no member remains to be replaced.
    fn replace_member_of(&mut self, group: usize, with_new: bool) -> bool {
        let Some(leader) = self.leader(group) else {
            return false;
        };
        let Some(member) = self.nodes[leader].member(group) else {
            return false;
        };
        let configuration = member.group.raft().configuration().clone();
        let current = |member: &_| self.nodes[self.place_of(member)].id == *member;
        if configuration.members().iter().all(current) {
            return member.is_settled();
        }
        let renamed = |members: &[_]| {
            let kept = members.iter().filter(|member| current(member) || with_new);
            kept.map(|member| self.nodes[self.place_of(member)].id.clone())
                .collect()
        };
        let target = Configuration {
            learners: renamed(&configuration.learners),
            ..Configuration::of(renamed(&configuration.peers))
        };
        if let Some(member) = self.nodes[leader].member_mut(group)
            && member.change_members(target)
        {
            self.counts.add("replacements started");
        }
        self.turn(leader, group);
        false
    }
}
