//! Event loop that processes one queue of events in order of simulated time.

use std::collections::BTreeMap;

use diwan_storage_raft::{PeerId, Purpose, Token};
use diwan_wire_hash::{FNV_OFFSET_BASIS, fnv1a_extend};

use crate::client::{Client, History, PendingOperation};
use crate::fault::{FaultInjector, FaultRates};
use crate::group::GroupState;
use crate::liveness::Ping;
use crate::network::Network;
use crate::node::{Clock, Node};
use crate::options::Options;
use crate::random::Random;
use crate::report::{Counts, Report, Violation};
use crate::store::Store;
use crate::traffic::Packet;

/// Executes one simulation run.
pub fn run_simulation(options: &Options) -> Report {
    let mut simulation = Simulation::new(options);
    simulation.run_to_end();
    simulation.into_report()
}

pub(crate) const ELECTION_TIMEOUT_MICROS: u64 = 1_000_000;
const CLIENTS: usize = 6;
const FAULT_FREE_MICROS: u64 = 40_000_000;
const HALF_FAULT_FREE_MICROS: u64 = FAULT_FREE_MICROS / 2;

pub(crate) enum Event {
    PacketArrival(Packet),
    /// A node sends the message batches that its members have accumulated.
    SendBatches {
        node: usize,
        incarnation: u64,
    },
    Timer {
        node: usize,
        group: usize,
        incarnation: u64,
        at: u64,
    },
    Synced {
        node: usize,
        incarnation: u64,
    },
    ReadBack {
        node: usize,
        group: usize,
        incarnation: u64,
        purpose: Purpose,
        low: u64,
        high: u64,
        bytes_max: usize,
    },
    Applied {
        node: usize,
        group: usize,
        incarnation: u64,
        index: u64,
    },
    Fetched {
        node: usize,
        group: usize,
        incarnation: u64,
        token: Token,
        from: usize,
    },
    /// A fetched snapshot has been loaded into the state machine.
    Loaded {
        node: usize,
        group: usize,
        incarnation: u64,
        token: Token,
    },
    Resume {
        node: usize,
    },
    Start {
        node: usize,
    },
    Partition {
        node: usize,
    },
    Crash {
        node: usize,
        incarnation: u64,
    },
    /// A node with a full disk checks for free space.
    CheckDiskSpace {
        node: usize,
        incarnation: u64,
    },
    /// Space is freed on a full disk.
    FreeDiskSpace {
        node: usize,
    },
    /// The operator checks whether a permanently lost member is still in a configuration.
    Operator,
    /// The next step of the recovery from a lost disk is due.
    DiskLoss,
    /// A node runs its periodic liveness check of the other nodes.
    LivenessCheck {
        node: usize,
        incarnation: u64,
    },
    Ping(Ping),
    Client {
        client: Client,
    },
    OperationArrival {
        operation_id: u64,
        node: usize,
    },
    OperationTimeout {
        operation_id: u64,
    },
    Fault,
    StopFaults,
    /// End of the phase in which only one member is partitioned.
    HealNetwork,
}

impl Event {
    /// Returns the node and the incarnation of the process that an event is for. `SendBatches` and
    /// `LivenessCheck` are left out, because their handlers check the incarnation.
    fn target_process(&self) -> Option<(usize, u64)> {
        match *self {
            Self::Timer {
                node, incarnation, ..
            }
            | Self::Synced { node, incarnation }
            | Self::ReadBack {
                node, incarnation, ..
            }
            | Self::Applied {
                node, incarnation, ..
            }
            | Self::Fetched {
                node, incarnation, ..
            }
            | Self::Loaded {
                node, incarnation, ..
            }
            | Self::Crash { node, incarnation }
            | Self::CheckDiskSpace { node, incarnation } => Some((node, incarnation)),
            _ => None,
        }
    }
}

pub(crate) struct Simulation {
    pub(crate) options: Options,
    pub(crate) now: u64,
    event_sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) random: Random,
    pub(crate) counts: Counts,
    pub(crate) faults: FaultInjector,
    pub(crate) groups: Vec<GroupState>,
    pub(crate) history: History,
    pub(crate) pending_operations: BTreeMap<u64, PendingOperation>,
    pub(crate) next_operation_id: u64,
    digest: u64,
    pub(crate) violation: Option<Violation>,
    pub(crate) fault_free_since: Option<u64>,
    /// Time that is added to every sync on every node.
    pub(crate) sync_delay_micros: u64,
}

impl Simulation {
    /// Creates the nodes, and schedules their start, the clients, the first fault and the end of
    /// the fault phase.
    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let member_count = if random.permille(500) { 3 } else { 5 }.min(options.nodes);
        let node = |index: usize, random: &mut Random| Node {
            id: Node::peer_id(index, 0),
            // Each node's disk gets its own seed, and its clock a random origin.
            store: Store::new(options.seed ^ (index as u64 + 1) << 40),
            clock: Clock::new(random.below(1_000_000_000), 1_000_000),
            process: None,
            incarnation: 0,
            paused_until: 0,
            disk_factor: 1,
            disk_may_fail: false,
            has_lost_disk: false,
            down_until: 0,
            wall_error_ms: 0,
        };

        let nodes: Vec<Node> = (0..options.nodes)
            .map(|index| node(index, &mut random))
            .collect();
        let faults = FaultInjector::new(
            member_count,
            if options.hostile_elections {
                FaultRates::hostile_to_elections()
            } else if options.hostile_changes {
                FaultRates::hostile_to_membership_changes()
            } else {
                FaultRates::draw_random(&mut random)
            },
        );

        let mut simulation = Self {
            options: options.clone(),
            now: 0,
            event_sequence: 0,
            queue: BTreeMap::new(),
            nodes,
            network: Network::fault_free(),
            random,
            counts: Counts::default(),
            faults,
            groups: (0..options.groups.max(1))
                .map(|_| GroupState::default())
                .collect(),
            history: History::default(),
            pending_operations: BTreeMap::new(),
            next_operation_id: 1,
            digest: FNV_OFFSET_BASIS,
            violation: None,
            fault_free_since: None,
            sync_delay_micros: 0,
        };

        for node in 0..options.nodes {
            simulation.randomize_clock_rate(node);
            simulation.schedule_at(0, Event::Start { node });
        }
        // Times are in microseconds: clients start after 1 s, and faults after 3 s.
        for _ in 0..CLIENTS * simulation.groups.len() {
            let client = Client::Guesser;
            simulation.schedule_after(1_000_000, Event::Client { client });
        }

        simulation.schedule_after(3_000_000, Event::Fault);
        simulation.schedule_at(options.minutes * 60_000_000, Event::StopFaults);
        simulation
    }

    pub(crate) fn schedule_after(&mut self, micros: u64, event: Event) {
        self.schedule_at(self.now + micros, event);
    }

    pub(crate) fn schedule_at(&mut self, micros: u64, event: Event) {
        self.event_sequence += 1;
        self.queue
            .insert((micros.max(self.now), self.event_sequence), event);
    }

    pub(crate) fn randomize_clock_rate(&mut self, node: usize) {
        let drift = self.options.drift_ppm;
        let rate = 1_000_000 - drift + self.random.below(2 * drift + 1);
        self.nodes[node].clock.set_rate(self.now, rate);
    }

    pub(crate) fn is_fault_free_phase(&self) -> bool {
        self.fault_free_since.is_some()
    }

    fn run_to_end(&mut self) {
        if self.options.minutes > 0 || !self.options.slow_disks {
            self.run_for(self.options.minutes * 60_000_000 + FAULT_FREE_MICROS);
            self.check_liveness();
        }
        if self.options.slow_disks {
            self.check_liveness_on_slow_disks();
        }
        self.check_safety();
    }

    /// Processes the events of the next `micros`, or until a violation is found.
    pub(crate) fn run_for(&mut self, micros: u64) {
        let end = self.now + micros;
        while self.now <= end
            && self.violation.is_none()
            && let Some(((now, _), event)) = self.queue.pop_first()
        {
            self.now = now;
            self.handle_event(event);
        }
    }

    fn handle_event(&mut self, event: Event) {
        // The pending work of a process is lost when it crashes.
        if let Some((node, incarnation)) = event.target_process()
            && self.nodes[node].incarnation != incarnation
        {
            return;
        }

        match event {
            Event::PacketArrival(packet) => match self.pause_end(self.node_index(&packet.to)) {
                Some(until) => self.schedule_at(until, Event::PacketArrival(packet)),
                None => self.receive_packet(packet),
            },
            Event::SendBatches { node, incarnation } => self.send_batches(node, incarnation),

            Event::Timer {
                node, group, at, ..
            } => self.on_timer(node, group, at),
            Event::Synced { node, .. } => self.on_sync_complete(node),

            Event::ReadBack {
                node,
                group,
                purpose,
                low,
                high,
                bytes_max,
                ..
            } => self.read_back_entries(node, group, &purpose, low..=high, bytes_max),

            Event::Applied {
                node, group, index, ..
            } => {
                if let Some(member) = self.nodes[node].member_mut(group) {
                    member.group.report_applied(index);
                    self.process_ready(node, group);
                }
            }

            Event::Fetched {
                node,
                group,
                token,
                from,
                ..
            } => self.on_snapshot_fetched(node, group, token, from),
            Event::Loaded {
                node, group, token, ..
            } => self.on_snapshot_loaded(node, group, token),

            Event::Resume { node } => self.process_ready_of_all_groups(node),
            Event::Start { node } => self.start_node(node),
            Event::Partition { node } => {
                if !self.is_fault_free_phase() {
                    self.inject_partition(node);
                }
            }

            Event::Crash { node, .. } => {
                self.counts.add("power failures after a message");
                self.crash_node(node, true);
                let downtime_micros = self.random.between(1_000, 2_000_000);
                self.schedule_after(downtime_micros, Event::Start { node });
            }

            Event::CheckDiskSpace { node, .. } => self.retry_after_full_disk(node),
            Event::FreeDiskSpace { node } => self.nodes[node].store.set_full(None),
            Event::DiskLoss => self.advance_disk_loss(),
            Event::Operator => self.replace_member(),
            Event::LivenessCheck { node, incarnation } => {
                self.run_liveness_check(node, incarnation)
            }
            Event::Ping(ping) => self.on_ping_arrival(ping),

            Event::Client { client } => self.start_client_operation(client),
            Event::OperationArrival { operation_id, node } => {
                self.on_operation_arrival(operation_id, node)
            }
            Event::OperationTimeout { operation_id } => self.finish_unknown(operation_id),
            Event::Fault => self.inject_fault(),

            Event::StopFaults => self.start_fault_free_phase(),

            Event::HealNetwork => {
                self.check_progress(20, "with one deaf member");
                self.network = Network::fault_free();
            }
        }
    }

    /// Runs a member whose timer has fired, unless that timer has been replaced by one with a time
    /// other than `at`.
    fn on_timer(&mut self, node: usize, group: usize, at: u64) {
        let member = self.nodes[node].member(group);
        if member.is_some_and(|member| member.timer == at) {
            match self.pause_end(node) {
                Some(until) => self.schedule_timer(node, group, until),
                None => self.process_ready(node, group),
            }
        }
    }

    /// Passes entries from the node's log to the member that requested them.
    fn read_back_entries(
        &mut self,
        node: usize,
        group: usize,
        purpose: &Purpose,
        indexes: std::ops::RangeInclusive<u64>,
        bytes_max: usize,
    ) {
        let (low, high) = indexes.into_inner();
        self.counts.add("entries read back");
        let store = &self.nodes[node].store;
        let entries = match store.read_entries(group, low, high, bytes_max) {
            Ok(entries) => entries,
            Err(error) => {
                return self.record_violation(format!(
                    "node {node} cannot read entries {low}..={high} from its WAL: {error}"
                ));
            }
        };

        if let Some(member) = self.nodes[node].member_mut(group) {
            member.group.raft_mut().entries_read(purpose, entries);
            self.process_ready(node, group);
        }
    }

    /// Ends the faults, and starts the clients that measure progress. In some runs, a leader
    /// receives no messages for the first half of the phase, and the others must replace it.
    fn start_fault_free_phase(&mut self) {
        self.stop_faults();
        self.fault_free_since = Some(self.now);
        for group in self.all_groups() {
            self.start_client_operation(Client::Searcher { group });
        }

        let isolates_leader = self.options.hostile_changes || self.random.permille(500);
        if isolates_leader && self.sync_delay_micros == 0 {
            self.cut_inbound_links_of_leader();
            self.schedule_after(HALF_FAULT_FREE_MICROS, Event::HealNetwork);
        }
    }

    /// Returns the end of the node's pause, if it is paused. Its events are postponed until then.
    pub(crate) fn pause_end(&self, node: usize) -> Option<u64> {
        let until = self.nodes[node].paused_until;
        (until > self.now).then_some(until)
    }

    /// Mixes an event and the current time into the digest.
    pub(crate) fn mix_into_digest(&mut self, parts: &[u64]) {
        for part in parts.iter().chain([&self.now]) {
            self.digest = fnv1a_extend(self.digest, part.to_le_bytes());
        }
    }

    pub(crate) fn record_violation(&mut self, description: String) {
        let violation = Violation {
            seconds: self.now / 1_000_000,
            micros: self.now % 1_000_000,
            what: description,
        };
        self.violation.get_or_insert(violation);
    }

    pub(crate) fn record_if_violated(&mut self, result: Result<(), impl ToString>) {
        if let Err(violation) = result {
            self.record_violation(violation.to_string());
        }
    }

    pub(crate) fn node_index(&self, peer: &PeerId) -> usize {
        usize::from(peer.port() - 7000)
    }

    fn into_report(mut self) -> Report {
        for host in &self.nodes {
            for member in host.process.iter().flat_map(|process| &process.members) {
                let counters = member.group.raft().status().counters;
                self.counts.add_many(
                    "appends rejected for a log mismatch",
                    counters.rejected_appends,
                );
                self.counts
                    .add_many("commit-only messages", counters.commit_messages);
                self.counts.add_many(
                    "step-downs without majority",
                    counters.step_downs_without_majority,
                );
            }
        }

        Report {
            seed: self.options.seed,
            digest: self.digest,
            duration_micros: self.now,
            counts: self.counts,
            violation: self.violation,
        }
    }
}
