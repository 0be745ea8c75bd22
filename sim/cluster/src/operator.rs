//! Disk corruption while a node is down, and a simulated operator who follows the advice in the
//! WAL's error.
//!
//! The operator removes the member, and the node rejoins with an empty disk and a new peer ID. The
//! ID must be new because a candidate with an old configuration could otherwise get a second vote
//! from the empty member in the same term.

use diwan_storage_raft::{Configuration, Start};
use diwan_storage_replica::store::StoreError;
use diwan_storage_wal::Error;

use crate::fault::CorruptedNode;
use crate::node::Node;
use crate::simulation::{Event, Simulation};
use crate::store::{RecoveredData, Store};

impl Simulation {
    /// Crashes a node and corrupts a sector of its WAL, provided that all groups can tolerate
    /// losing the node permanently.
    pub(crate) fn corrupt_disk(&mut self, node: usize) {
        let is_recovering = self.faults.corrupted.is_some() || self.faults.disk_loss.is_some();
        if is_recovering || !self.can_tolerate_losing(node) {
            return;
        }

        let loses_power = self.random.permille(600);
        self.crash_node(node, loses_power);
        let host = &mut self.nodes[node];
        host.store.cancel_sync_failures();
        host.disk_may_fail = false;
        if host.store.corrupt_random_batch(&mut self.random) {
            self.counts.add("sectors corrupted");
            self.faults.corrupted = Some(CorruptedNode {
                node,
                replaced: false,
            });
        }

        let downtime_micros = self.random.between(1_000, 3_000_000);
        self.schedule_after(downtime_micros, Event::Start { node });
    }

    /// Returns whether every relevant configuration has a majority without this node. This requires
    /// that all members of each group use the last committed configuration and that no change is in
    /// progress.
    pub(crate) fn can_tolerate_losing(&self, node: usize) -> bool {
        self.all_groups().all(|group| {
            let leader = self
                .current_leader(group)
                .and_then(|leader| self.nodes[leader].member(group));
            leader.is_some_and(|leader| {
                let id = &self.nodes[node].id;
                let configuration = leader.group.raft().configuration();
                leader.is_settled()
                    && (configuration.peers.len() >= 3 || !configuration.peers.contains(id))
                    && self.all_use_configuration(group, configuration)
            })
        })
    }

    /// Checks the result of opening the WAL and reacts to it. Returns `None` if the node cannot
    /// start now.
    pub(crate) fn check_wal_recovery(
        &mut self,
        node: usize,
        opened: Result<(Vec<Start>, RecoveredData), StoreError>,
    ) -> Option<Vec<Start>> {
        let awaits_repair =
            |corrupted: CorruptedNode| corrupted.node == node && !corrupted.replaced;
        let is_corrupted = self.faults.corrupted.is_some_and(awaits_repair);

        match opened {
            // If a corrupted node recovers everything, the corruption has hit only unused data.
            Ok((starts, RecoveredData::All)) => {
                if is_corrupted {
                    self.counts.add("corruptions of unused data");
                    self.faults.corrupted = None;
                }
                return Some(starts);
            }

            // Documented limitation: no later batch proves that the last batch was durable, so
            // corruption in it looks like a torn write.
            Ok((_, RecoveredData::Proven)) if is_corrupted => {
                self.counts.add("corrupt ends cut like torn tails");
                self.replace_disk(node);
            }
            Ok((_, survived)) => self.record_violation(format!(
                "node {node} lost durable data in WAL recovery: {survived:?}"
            )),

            Err(StoreError::Wal(Error::Corrupt { .. })) if is_corrupted => {
                self.counts.add("corrupt logs rejected");
                self.replace_disk(node);
            }

            Err(StoreError::Wal(Error::Full)) => {
                self.counts.add("starts delayed by a full disk");
                self.nodes[node].store.kill();
                self.schedule_after(700_000, Event::Start { node });
            }

            Err(error) => {
                self.nodes[node].incarnation += 1;
                self.on_disk_failure(node, format!("the node cannot start: {error}"));
            }
        }
        None
    }

    fn replace_disk(&mut self, node: usize) {
        self.counts.add("disks replaced");
        self.faults.corrupted = Some(CorruptedNode {
            node,
            replaced: true,
        });

        let host = &mut self.nodes[node];
        host.incarnation += 1;
        let replacement_count = host.id.index() + 1;
        host.id = Node::peer_id(node, replacement_count);
        let seed = self.random.bits();
        host.store = Store::new(seed);

        let downtime_micros = self.random.between(1_000, 3_000_000);
        self.schedule_after(downtime_micros, Event::Start { node });
        self.schedule_after(1_000, Event::Operator);
    }

    /// In each group, removes the member whose disk was replaced or substitutes the node's new
    /// member for it.
    pub(crate) fn replace_member(&mut self) {
        let adds_new_member = self.random.permille(500);
        let delay = self.random.between(300_000, 1_500_000);
        self.schedule_after(delay, Event::Operator);
        let mut all_replaced = true;
        for group in self.all_groups() {
            all_replaced &= self.replace_member_in_group(group, adds_new_member);
        }
        if all_replaced
            && self
                .faults
                .corrupted
                .take_if(|corrupted| corrupted.replaced)
                .is_some()
        {
            self.counts.add("members replaced");
        }
    }

    /// Advances the replacement in one group. Returns true if no member remains to be replaced.
    fn replace_member_in_group(&mut self, group: usize, adds_new_member: bool) -> bool {
        let Some(leader) = self.current_leader(group) else {
            return false;
        };
        let Some(member) = self.nodes[leader].member(group) else {
            return false;
        };

        let configuration = member.group.raft().configuration().clone();
        let has_current_id = |member: &_| self.nodes[self.node_index(member)].id == *member;
        if configuration.members().iter().all(has_current_id) {
            return member.is_settled();
        }

        let with_current_ids = |members: &[_]| {
            let retained = members
                .iter()
                .filter(|member| has_current_id(member) || adds_new_member);
            retained
                .map(|member| self.nodes[self.node_index(member)].id.clone())
                .collect()
        };
        let target = Configuration {
            learners: with_current_ids(&configuration.learners),
            ..Configuration::of(with_current_ids(&configuration.peers))
        };

        if let Some(member) = self.nodes[leader].member_mut(group)
            && member.change_members(target)
        {
            self.counts.add("replacements started");
        }
        self.process_ready(leader, group);
        false
    }
}
