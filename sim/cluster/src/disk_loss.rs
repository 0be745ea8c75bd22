//! Disks that are lost for good, while their nodes restart under the same names.
//!
//! The loss of one disk must not lose an acknowledged write. After the loss of a majority, the empty
//! nodes bootstrap a second cluster, and the intact node must not follow it.

use diwan_storage_raft::{Configuration, PeerId, Raft};

use crate::simulation::{Event, Simulation};
use crate::store::Store;

/// Longer than any packet is in flight. A new process gets no messages from old connections.
const DOWNTIME_MICROS: u64 = 3_200_000;
/// The second cluster runs for this long. The intact node returns halfway through.
const SECOND_CLUSTER_MICROS: u64 = 16_000_000;
const CHECK_INTERVAL_MICROS: u64 = 300_000;

/// A disk loss that the cluster has not recovered from yet. There is at most one at a time.
#[derive(Clone, Debug)]
pub(crate) enum DiskLoss {
    /// One node is empty or still catching up.
    One { node: usize, restarts: u32 },
    /// All nodes but `intact` were emptied, and they have `peers` as their initial members.
    Majority { intact: usize, peers: Vec<PeerId> },
    /// The operator has emptied the second cluster and resets the members of `intact`.
    Reset { intact: usize },
}

impl Simulation {
    /// Returns whether `node` belongs to the second cluster, whose invariants are not checked.
    pub(crate) fn is_in_second_cluster(&self, node: usize) -> bool {
        matches!(self.faults.disk_loss, Some(DiskLoss::Majority { intact, .. }) if intact != node)
    }

    fn raft_of(&self, node: usize, group: usize) -> Option<&Raft> {
        Some(self.nodes[node].member(group)?.group.raft())
    }

    /// Whether all running nodes follow the current leaders. Raft cannot protect a node that loses
    /// its disk during an election, because it may vote twice in one term.
    fn all_follow_leaders(&self) -> bool {
        self.all_groups().all(|group| {
            let leader = self
                .current_leader(group)
                .and_then(|other| self.raft_of(other, group));
            leader.is_some_and(|leader| {
                (0..self.nodes.len()).all(|node| {
                    let raft = self.raft_of(node, group);
                    if leader.configuration().contains(&self.nodes[node].id) {
                        raft.is_some_and(|other| {
                            (other.term(), other.leader()) == (leader.term(), leader.leader())
                        })
                    } else {
                        raft.is_none_or(|other| other.leader() != Some(other.id()))
                    }
                })
            })
        })
    }

    pub(crate) fn inject_disk_loss(&mut self, node: usize) {
        let is_recovering = self.faults.disk_loss.is_some() || self.faults.corrupted.is_some();
        if is_recovering || !self.can_tolerate_losing(node) || !self.all_follow_leaders() {
            return;
        }
        if self.random.permille(300) && self.lose_majority() {
            return;
        }

        self.counts.add("disks lost");
        let restarts = self.random.below(3) as u32;
        self.faults.disk_loss = Some(DiskLoss::One { node, restarts });
        self.empty_disk(node);
        self.schedule_after(DOWNTIME_MICROS, Event::DiskLoss);
    }

    fn empty_disk(&mut self, node: usize) {
        self.crash_node(node, true);
        let seed = self.random.bits();
        let host = &mut self.nodes[node];
        host.incarnation += 1;
        host.store = Store::new(seed);
        host.disk_may_fail = false;
        host.has_lost_disk = true;
        host.down_until = self.now + DOWNTIME_MICROS;
        self.schedule_after(DOWNTIME_MICROS, Event::Start { node });
    }

    /// Empties all nodes but the leader, if its disk has every committed entry.
    fn lose_majority(&mut self) -> bool {
        let time_left = (self.options.minutes * 60_000_000).saturating_sub(self.now);
        let Some((intact, status)) = self
            .current_leader(0)
            .and_then(|node| Some((node, self.raft_of(node, 0)?.status())))
        else {
            return false;
        };

        if self.groups.len() > 1
            || time_left < 2 * SECOND_CLUSTER_MICROS
            || status.configuration.peers.len() < 3
            || status.stable < status.last.index
        {
            return false;
        }

        self.counts.add("majorities lost");
        let peers = status.configuration.peers;
        self.faults.disk_loss = Some(DiskLoss::Majority { intact, peers });

        self.crash_node(intact, false);
        self.nodes[intact].down_until = self.now + SECOND_CLUSTER_MICROS / 2;
        self.schedule_after(SECOND_CLUSTER_MICROS / 2, Event::Start { node: intact });
        self.empty_all_but(intact);
        self.schedule_after(SECOND_CLUSTER_MICROS, Event::DiskLoss);
        true
    }

    fn empty_all_but(&mut self, intact: usize) {
        for node in (0..self.nodes.len()).filter(|node| *node != intact) {
            self.empty_disk(node);
        }
    }

    /// Called when a member starts to follow `leader`.
    pub(crate) fn check_same_cluster(&mut self, node: usize, leader: &PeerId) {
        let leader_node = self.node_index(leader);
        // If the intact node returns before a second cluster exists, the empty nodes may join it.
        let id = |node| self.raft_of(node, 0)?.identity()?.final_id();
        let has_rejoined = id(node).is_some() && id(node) == id(leader_node);
        if !self.is_in_second_cluster(node)
            && self.is_in_second_cluster(leader_node)
            && !has_rejoined
        {
            self.record_violation(format!("node {node} follows {leader} of another cluster"));
        }
    }

    /// Injects the second half of the fault "disk loss followed by a restart". Once a leader has
    /// reached the empty node, both crash before the node can catch up.
    pub(crate) fn maybe_restart_empty_node(&mut self, node: usize, leader: &PeerId) {
        if let Some(DiskLoss::One {
            node: empty,
            restarts,
        }) = &mut self.faults.disk_loss
            && *empty == node
            && *restarts > 0
            && self.fault_free_since.is_none()
        {
            *restarts -= 1;
            self.counts.add("restarts after a disk loss");
            let delay = self.random.between(1_000, 8_000);
            for node in [node, self.node_index(leader)] {
                let incarnation = self.nodes[node].incarnation;
                self.schedule_after(delay, Event::Crash { node, incarnation });
            }
        }
    }

    /// Takes the next step of the recovery, as an operator would.
    pub(crate) fn advance_disk_loss(&mut self) {
        match self.faults.disk_loss.clone() {
            None => return,
            Some(DiskLoss::One { node, .. }) => {
                if self
                    .all_groups()
                    .all(|group| self.has_caught_up(node, group))
                {
                    self.counts.add("empty nodes caught up");
                    self.faults.disk_loss = None;
                }
            }
            Some(DiskLoss::Majority { intact, .. }) => {
                let is_stopped = |node| {
                    self.raft_of(node, 0)
                        .is_some_and(|raft| raft.displaced_by().is_some())
                };
                if (0..self.nodes.len()).any(|node| node != intact && is_stopped(node)) {
                    self.counts.add("younger clusters stopped");
                }
                self.empty_all_but(intact);
                self.faults.disk_loss = Some(DiskLoss::Reset { intact });
            }
            Some(DiskLoss::Reset { intact }) => self.reset_members(intact),
        }

        self.schedule_after(CHECK_INTERVAL_MICROS, Event::DiskLoss);
    }

    fn has_caught_up(&self, node: usize, group: usize) -> bool {
        let leader = self
            .current_leader(group)
            .and_then(|state| self.raft_of(state, group));
        let is_member =
            leader.is_none_or(|state| state.configuration().contains(&self.nodes[node].id));
        let status = self.raft_of(node, group).map(Raft::status);
        !is_member
            || status.is_some_and(|state| {
                state.catching_up_to.is_none() && state.stable >= state.committed
            })
    }

    fn reset_members(&mut self, intact: usize) {
        let single_member = Configuration::of(vec![self.nodes[intact].id.clone()]);
        let Some(member) = self.nodes[intact].member_mut(0) else {
            return;
        };
        let raft = member.group.raft();
        // A restart undoes a reset that is not in the log yet.
        if *raft.configuration() != single_member {
            let result = member.group.raft_mut().reset_peers(single_member);
            self.record_if_violated(result);
            self.process_ready(intact, 0);
        } else if raft.leader().is_some() && member.is_settled() {
            self.counts.add("recoveries from the intact node");
            self.faults.disk_loss = None;
        }
    }
}
