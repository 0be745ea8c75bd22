//! Fault injection, and the end of the fault phase.

use std::collections::BTreeMap;

use diwan_storage_raft::{Configuration, PeerId, Role};

use crate::disk_loss::DiskLoss;
use crate::network::Network;
use crate::random::Random;
use crate::simulation::{ELECTION_TIMEOUT_MICROS, Event, Simulation};

/// Fault probabilities of one simulation run.
///
/// The rates differ between runs. A run with all fault types at once rarely makes enough progress
/// to reach the rare interleavings that a run with a single fault type reaches every minute.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FaultRates {
    /// Relative frequency of each fault type, in the order of [`FaultType::ALL`].
    weights: [u64; FaultType::ALL.len()],
    /// Maximum time between two faults.
    pause_micros: u64,
    /// Probability, in permille, of a power failure right after a member sends a message that
    /// others rely on, such as a vote.
    pub(crate) crash_after_message_permille: u64,
    /// Probability, in permille, of a partition right after a membership change starts.
    partition_after_change_permille: u64,
}

impl FaultRates {
    pub(crate) fn draw_random(random: &mut Random) -> Self {
        let mut weights = [4, 1, 2, 3, 1, 1, 1, 1, 2, 1, 1, 2, 3];
        for weight in &mut weights {
            *weight = match random.below(4) {
                0 => 0,
                1 => *weight,
                2 => *weight * 3,
                _ => 1,
            };
        }
        let heal = FaultType::Heal as usize;
        weights[heal] = weights[heal].max(1);

        let pause_micros = *random.pick(&[300_000, 1_000_000, 3_000_000]);
        let crash_after_message_permille = *random.pick(&[0, 0, 2, 20]);
        let partition_after_change_permille = *random.pick(&[0, 500, 900]);
        Self {
            weights,
            pause_micros,
            crash_after_message_permille,
            partition_after_change_permille,
        }
    }

    /// Returns rates that stress elections: members often lose power right after sending a message,
    /// and links fail.
    pub(crate) fn hostile_to_elections() -> Self {
        Self {
            weights: [6, 1, 1, 6, 3, 3, 4, 0, 2, 1, 0, 2, 0],
            pause_micros: 800_000,
            crash_after_message_permille: 150,
            partition_after_change_permille: 0,
        }
    }

    /// Returns rates that stress membership changes: changes are frequent and usually followed by a
    /// partition.
    pub(crate) fn hostile_to_membership_changes() -> Self {
        Self {
            weights: [3, 1, 1, 4, 2, 1, 1, 0, 2, 0, 0, 1, 8],
            pause_micros: 700_000,
            crash_after_message_permille: 2,
            partition_after_change_permille: 900,
        }
    }

    fn choose_fault_type(&self, random: &mut Random) -> FaultType {
        let mut remaining = random.below(self.weights.iter().sum::<u64>().max(1));
        for (fault_type, weight) in FaultType::ALL.into_iter().zip(&self.weights) {
            if remaining < *weight {
                return fault_type;
            }
            remaining -= weight;
        }
        FaultType::Crash
    }
}

#[derive(Clone, Copy)]
enum FaultType {
    Crash,
    PowerFailureOfAllNodes,
    Pause,
    Partition,
    Heal,
    NetworkDisturbance,
    SlowOrFailingDisk,
    ClockChange,
    LeadershipTransfer,
    FullDisk,
    DiskCorruption,
    DiskLoss,
    MembershipChangeOrSnapshot,
}

impl FaultType {
    const ALL: [Self; 13] = [
        Self::Crash,
        Self::PowerFailureOfAllNodes,
        Self::Pause,
        Self::Partition,
        Self::Heal,
        Self::NetworkDisturbance,
        Self::SlowOrFailingDisk,
        Self::ClockChange,
        Self::LeadershipTransfer,
        Self::FullDisk,
        Self::DiskCorruption,
        Self::DiskLoss,
        Self::MembershipChangeOrSnapshot,
    ];
}

/// State of the fault injector.
pub(crate) struct FaultInjector {
    pub(crate) first_members: usize,
    /// Node that is processing each client operation, by operation ID.
    node_by_operation: BTreeMap<u64, usize>,
    pub(crate) rates: FaultRates,
    /// Node whose disk was corrupted and has not been repaired yet. There is at most one at a time.
    pub(crate) corrupted: Option<CorruptedNode>,
    pub(crate) disk_loss: Option<DiskLoss>,
}

/// A node whose disk was corrupted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CorruptedNode {
    pub(crate) node: usize,
    /// Whether the disk has been replaced, so that only the membership change remains.
    pub(crate) replaced: bool,
}

impl FaultInjector {
    pub(crate) fn new(first_members: usize, rates: FaultRates) -> Self {
        Self {
            first_members,
            node_by_operation: BTreeMap::new(),
            rates,
            corrupted: None,
            disk_loss: None,
        }
    }

    pub(crate) fn corrupted_node(&self) -> Option<usize> {
        self.corrupted.map(|corrupted| corrupted.node)
    }

    pub(crate) fn assign_operation(&mut self, operation_id: u64, node: usize) {
        self.node_by_operation.insert(operation_id, node);
    }

    pub(crate) fn node_of_operation(&self, operation_id: u64) -> Option<usize> {
        self.node_by_operation.get(&operation_id).copied()
    }

    pub(crate) fn release_operation(&mut self, operation_id: u64) {
        self.node_by_operation.remove(&operation_id);
    }
}

impl Simulation {
    /// Injects one fault and schedules the next.
    pub(crate) fn inject_fault(&mut self) {
        if self.is_fault_free_phase() {
            return;
        }

        let rates = self.faults.rates;
        let fault_type = rates.choose_fault_type(&mut self.random);
        // The first number identifies the kind of event in the digest. Here it is a fault.
        self.mix_into_digest(&[4, fault_type as u64]);
        let group = self.pick_group();
        let node = usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or(0);
        // At least 40 % of the faults aim at the leader, if there is one.
        let victim = if self.random.permille(400) {
            self.current_leader(group).unwrap_or(node)
        } else {
            node
        };

        match fault_type {
            FaultType::Crash => {
                let loses_power = self.random.permille(600);
                self.crash_node(victim, loses_power);
                let downtime_micros = self.random.between(1_000, 8_000_000);
                self.schedule_after(downtime_micros, Event::Start { node: victim });
            }

            FaultType::PowerFailureOfAllNodes => {
                self.counts.add("power failures of all nodes");
                for node in 0..self.nodes.len() {
                    self.crash_node(node, true);
                    let downtime_micros = self.random.between(1_000, 1_000_000);
                    self.schedule_after(downtime_micros, Event::Start { node });
                }
            }

            FaultType::Pause => {
                self.counts.add("pauses");
                let until = self.now + self.random.between(10_000, 4 * ELECTION_TIMEOUT_MICROS);
                self.nodes[victim].paused_until = until;
                self.schedule_after(until - self.now, Event::Resume { node: victim });
            }

            FaultType::Partition => self.inject_partition(victim),
            FaultType::Heal => self.heal_network(),
            FaultType::NetworkDisturbance => self.disturb_network(),

            // Half of these faults make the next sync fail, except on the node with a corrupted
            // disk.
            FaultType::SlowOrFailingDisk
                if self.random.permille(500) && self.faults.corrupted_node() != Some(victim) =>
            {
                self.counts.add("failing syncs");
                self.nodes[victim].disk_may_fail = true;
                self.nodes[victim].store.fail_next_sync();
            }
            FaultType::SlowOrFailingDisk => {
                self.counts.add("slow disks");
                self.nodes[victim].disk_factor = self.random.between(1, 300);
            }

            FaultType::ClockChange => {
                self.counts.add("clock changes");
                self.randomize_clock_rate(victim);
                let year_ms = 366 * 86_400_000;
                // In half of the cases, the wall clock becomes wrong by a year.
                self.nodes[victim].wall_error_ms = *self.random.pick(&[0, 0, year_ms, -year_ms]);
            }

            FaultType::LeadershipTransfer => self.transfer_leadership(group),
            FaultType::FullDisk => self.fill_disk(victim),
            FaultType::DiskCorruption => self.corrupt_disk(victim),
            FaultType::DiskLoss => self.inject_disk_loss(victim),
            FaultType::MembershipChangeOrSnapshot if self.random.permille(800) => {
                self.inject_membership_change(group)
            }
            FaultType::MembershipChangeOrSnapshot => self.take_snapshot(victim, group),
        }

        // Sometimes end all network faults, so that the cluster can make progress.
        if self.random.permille(300) {
            self.heal_network();
        }
        let pause = self.random.between(100_000, rates.pause_micros);
        self.schedule_after(pause, Event::Fault);
    }

    pub(crate) fn current_leader(&self, group: usize) -> Option<usize> {
        let is_leader = |node: &usize| {
            let member = self.nodes[*node].member(group);
            member.is_some_and(|running| running.group.raft().role() == Role::Leader)
        };
        (0..self.nodes.len()).filter(is_leader).max_by_key(|node| {
            let member = self.nodes[*node].member(group);
            member.map(|running| running.group.raft().term())
        })
    }

    /// Replaces the cut links with a partition of a random shape. A cut link is directed.
    pub(crate) fn inject_partition(&mut self, victim: usize) {
        let node_count = self.nodes.len();
        self.network.cut_links.clear();
        match self.random.below(4) {
            0 => {
                self.counts.add("partitions");
                let side: Vec<bool> = (0..node_count).map(|_| self.random.permille(500)).collect();
                for a in 0..node_count {
                    for b in 0..node_count {
                        if side[a] != side[b] {
                            self.network.cut_links.insert((a, b));
                        }
                    }
                }
            }

            1 => {
                self.counts.add("isolated members");
                for other in (0..node_count).filter(|other| *other != victim) {
                    self.network.cut_links.insert((victim, other));
                    self.network.cut_links.insert((other, victim));
                }
            }

            2 => {
                self.counts.add("one-way partitions");
                let cuts_inbound = self.random.permille(500);
                for other in (0..node_count).filter(|other| *other != victim) {
                    self.network.cut_links.insert(if cuts_inbound {
                        (other, victim)
                    } else {
                        (victim, other)
                    });
                }
            }

            _ => {
                // Split the nodes into two halves. Only the victim can reach both.
                self.counts.add("bridges");
                for a in (0..node_count).filter(|a| *a != victim) {
                    for b in (0..node_count)
                        .filter(|b| *b != victim && (*b < node_count / 2) != (a < node_count / 2))
                    {
                        self.network.cut_links.insert((a, b));
                    }
                }
            }
        }
    }

    fn heal_network(&mut self) {
        self.counts.add("healings");
        self.network = Network::fault_free();
    }

    fn disturb_network(&mut self) {
        self.counts.add("disturbed networks");
        self.network.loss_permille = self.random.below(200);
        self.network.duplicate_permille = self.random.below(200);
        self.network.slow_permille = self.random.below(100);
        self.network.delay_micros = (100, self.random.between(200, 100_000));
    }

    fn transfer_leadership(&mut self, group: usize) {
        let Some(leader) = self.current_leader(group) else {
            return;
        };
        let Some(member) = self.nodes[leader].member_mut(group) else {
            return;
        };
        let peers = member.group.raft().configuration().peers.clone();
        if peers.is_empty() {
            return;
        }

        let peer = self.random.pick(&peers).clone();
        if member.group.raft_mut().transfer_leader(&peer).is_ok() {
            self.counts.add("transfers");
        }
        self.process_ready(leader, group);
    }

    /// Asks the group's leader to change to a random set of voters and learners. The leader may be
    /// partitioned right afterwards.
    fn inject_membership_change(&mut self, group: usize) {
        let is_recovering = self.faults.disk_loss.is_some();
        let Some(leader) = self.current_leader(group).filter(|_| !is_recovering) else {
            return;
        };

        // The maximum of two draws favours larger groups.
        let voter_count = self.random.between(1, 5).max(self.random.between(1, 5));
        // Exclude a node whose disk may have to be replaced.
        let healthy_nodes =
            (0..self.nodes.len()).filter(|node| self.faults.corrupted_node() != Some(*node));
        let mut peers: Vec<PeerId> = healthy_nodes
            .map(|node| self.nodes[node].id.clone())
            .collect();

        // This is a Fisher-Yates shuffle.
        for index in (1..peers.len()).rev() {
            let other = usize::try_from(self.random.below(index as u64 + 1)).unwrap_or(0);
            peers.swap(index, other);
        }

        let learners = peers
            .split_off(usize::try_from(voter_count).unwrap_or(1).min(peers.len()))
            .into_iter()
            .filter(|_| self.random.permille(400))
            .collect();
        let target = Configuration {
            learners,
            ..Configuration::of(peers)
        };

        let Some(member) = self.nodes[leader].member_mut(group) else {
            return;
        };
        if member.change_members(target) {
            self.counts.add("membership changes");
            if self
                .random
                .permille(self.faults.rates.partition_after_change_permille)
            {
                let delay = self.random.below(60_000);
                self.schedule_after(delay, Event::Partition { node: leader });
            }
        }
        self.process_ready(leader, group);
    }

    /// Cuts all inbound links of a group's leader while its outbound links keep working. The other
    /// members must elect a new leader.
    pub(crate) fn cut_inbound_links_of_leader(&mut self) {
        let group = self.pick_group();
        let Some(leader) = self.current_leader(group) else {
            return;
        };
        let Some(member) = self.nodes[leader].member(group) else {
            return;
        };

        let has_enough_peers = member.group.raft().configuration().peers.len() >= 3;
        // During a membership change, the leader may be one of two members whose votes are both
        // required.
        if has_enough_peers && self.faults.disk_loss.is_none() && self.can_tolerate_losing(leader) {
            self.counts.add("deaf leaders");
            for other in (0..self.nodes.len()).filter(|other| *other != leader) {
                self.network.cut_links.insert((other, leader));
            }
        }
    }

    /// Returns whether all members of `configuration` are running and use it as their active
    /// configuration.
    pub(crate) fn all_use_configuration(
        &self,
        group: usize,
        configuration: &Configuration,
    ) -> bool {
        configuration.members().iter().all(|member| {
            let other = &self.nodes[self.node_index(member)];
            let raft = other.member(group).map(|other| other.group.raft());
            other.id == *member && raft.is_some_and(|raft| raft.configuration() == configuration)
        })
    }

    /// Stops all faults and starts every node.
    pub(crate) fn stop_faults(&mut self) {
        self.network = Network::fault_free();
        for node in 0..self.nodes.len() {
            self.nodes[node].disk_factor = 1;
            self.nodes[node].paused_until = 0;
            self.nodes[node].store.cancel_sync_failures();
            self.nodes[node].store.set_full(None);
            self.schedule_after(0, Event::Start { node });
            self.schedule_after(0, Event::Resume { node });
        }
    }
}
