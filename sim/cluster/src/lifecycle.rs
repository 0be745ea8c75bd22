//! Startup and crash of a simulated node.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_storage_raft::{ClusterId, Config, Configuration, Raft, Start, Time};
use diwan_storage_replica::{Group, WriteQueue};

use crate::disk_loss::DiskLoss;
use crate::group;
use crate::machine::RegisterMachine;
use crate::node::{Member, Node, RunningProcess};
use crate::persist::flushed_groups;
use crate::simulation::{Event, Simulation};
use crate::store::SEGMENT_BYTES;
use crate::traffic::Outboxes;

/// The correct wall time at the start of a simulation.
const START_MS: u64 = 1_800_000_000_000;

impl Simulation {
    /// Starts a stopped node from its disk, and checks that it has recovered all durable data.
    pub(crate) fn start_node(&mut self, node: usize) {
        if self.nodes[node].process.is_some() || self.now < self.nodes[node].down_until {
            return;
        }

        let group_count = self.groups.len();
        let host = &mut self.nodes[node];
        host.incarnation += 1;
        #[cfg(feature = "seeded-bugs")]
        if self.options.trusts_page_cache {
            host.store.trust_page_cache();
        }

        let recovery = host
            .store
            .open(group_count, host.incarnation, &mut self.counts);
        let Some(starts) = self.check_wal_recovery(node, recovery) else {
            return;
        };

        for (group, start) in starts.iter().enumerate() {
            let checker = self.nodes[node]
                .store
                .reported_durable
                .entry(group)
                .or_default();
            if let Err(violation) = checker.check_recovery(start) {
                return self.record_violation(format!(
                    "node {node}, {}: {violation}",
                    group::group_name(group)
                ));
            }
        }

        let now = self.nodes[node].clock.local_time(self.now);
        let members = starts
            .into_iter()
            .enumerate()
            .map(|(group, start)| self.new_member(node, group, start, now))
            .collect();
        let liveness = self.new_liveness(node, now);
        self.nodes[node].process = Some(RunningProcess {
            members,
            // A batch takes at most a quarter of a segment.
            queue: WriteQueue::new(u64::from(SEGMENT_BYTES) / 4),
            syncing: None,
            liveness,
            outboxes: Outboxes::default(),
        });

        self.counts.add("starts");
        if self.options.idles {
            let incarnation = self.nodes[node].incarnation;
            self.schedule_after(0, Event::LivenessCheck { node, incarnation });
        }
        self.process_ready_of_all_groups(node);
    }

    /// Creates a group member from its recovered state.
    fn new_member(&self, node: usize, group: usize, start: Start, now: Time) -> Member {
        let snapshot = self.nodes[node].store.snapshots.get(&group);
        let machine = snapshot.map_or_else(RegisterMachine::default, |stored| stored.state.clone());
        let applied = snapshot.map_or(0, |stored| stored.meta.last.index);
        let configurations = start.log.configurations.iter().cloned().collect();
        let raft = Raft::new(self.raft_config(node, group), start, now);
        Member {
            group: Group::new(raft),
            machine,
            timer: u64::MAX,
            changing: false,
            pending_requests: BTreeMap::new(),
            configurations,
            applied,
        }
    }

    /// Returns the Raft settings of one member, for the node's current incarnation.
    fn raft_config(&self, node: usize, group: usize) -> Config {
        let host = &self.nodes[node];
        let options = &self.options;
        let initial_count = self.faults.first_members;
        // The first nodes bootstrap the cluster, and all others join it. After a majority has lost
        // its disks, those nodes bootstrap a second cluster.
        let second_cluster = match &self.faults.disk_loss {
            Some(DiskLoss::Majority { intact, peers }) if *intact != node => Some(peers),
            _ => None,
        };
        let initial = if let Some(peers) = second_cluster.filter(|peers| peers.contains(&host.id)) {
            Configuration::of(peers.clone())
        } else if node < initial_count && host.id.index() == 0 && !host.has_lost_disk {
            Configuration::of(
                (0..initial_count)
                    .map(|index| Node::peer_id(index, 0))
                    .collect(),
            )
        } else {
            Configuration::default()
        };

        let mut config = Config::new(host.id.clone(), initial);
        // Each member and incarnation gets its own seed.
        config.seed = options.seed
            ^ (node as u64) << 32
            ^ (group as u64) << 40
            ^ host.incarnation << 48
            ^ 0x5eed;
        config.lease_reads = options.lease_reads;
        // Use the election rules of a production node, with and without `raft.begin_with_all`.
        config.blank_abstains = true;
        config.begins_with_all = options.seed.is_multiple_of(7) && second_cluster.is_none();
        config.new_cluster_id = Some(ClusterId {
            created_ms: (START_MS + self.now / 1_000).saturating_add_signed(host.wall_error_ms),
            random: config.seed,
        });
        // Short timeouts and small windows provoke rare cases, but would starve slow disks.
        let has_fast_disk = self.sync_delay_micros == 0;
        if has_fast_disk {
            config.append_timeout = Duration::from_millis(700);
            config.install_timeout = Duration::from_secs(5);
        }

        // The cache is small, so that entries must often be read back from the disk.
        config.cache_bytes_max = 4_000;
        let (entries, inflight) = if options.hostile_elections && has_fast_disk {
            (1, 1)
        } else {
            (16, 8)
        };
        config.message_entries_max = entries;
        config.inflight_messages_max = inflight;
        config.catch_up_margin = 50;
        config.quiesce_after = Duration::from_millis(200);
        config.commit_delay = options.commit_delay;
        #[cfg(feature = "seeded-bugs")]
        {
            config.bugs = options.bugs;
        }
        config
    }

    /// Crashes a node: a power loss if `loses_power` is set, otherwise only a process crash.
    pub(crate) fn crash_node(&mut self, node: usize, loses_power: bool) {
        let state = &mut self.nodes[node];
        if let Some(process) = state.process.take() {
            state.incarnation += 1;
            if process
                .syncing
                .is_some_and(|state| flushed_groups(&state).len() > 1)
            {
                self.counts.add("crashes amid syncs of several groups");
            }
            if loses_power {
                state.store.crash()
            } else {
                state.store.kill()
            }
            self.counts.add(if loses_power {
                "power failures"
            } else {
                "killed processes"
            });

            let pending_ids: Vec<u64> = self
                .pending_operations
                .keys()
                .copied()
                .filter(|operation_id| self.faults.node_of_operation(*operation_id) == Some(node))
                .collect();
            for operation_id in pending_ids {
                self.finish_unknown(operation_id);
            }
        }
    }
}
