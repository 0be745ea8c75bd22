//! Event loop that processes one queue of events in order of simulated time.

mod check;
mod clients;
mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use diwan_storage_external_protocol::{
    Config, Failure, Leadership, Log, Outcome, Position, Reply, Request, Step,
};
use diwan_wire_hash::{FNV_OFFSET_BASIS, FNV_PRIME};

use super::{LogStoreModel, Options, SeededBug};
use crate::client::{History, PendingOperation};
use crate::machine::{self, RegisterMachine};
use crate::random::Random;
use crate::report::{Counts, Report, Violation};

const NODES: usize = 3;
const CLIENTS: u64 = 5;
const FAULTS_MICROS: u64 = 60_000_000;
const FAULT_FREE_MICROS: u64 = 20_000_000;
const LEASE: Duration = Duration::from_secs(1);
/// Timeout of a request to the store.
const TIMEOUT_MICROS: u64 = 500_000;
/// Timeout of a client operation.
const CLIENT_TIMEOUT_MICROS: u64 = 4_000_000;
const SNAPSHOT_LOG_BYTES: u64 = 2_500;
const CHUNK_BYTES: usize = 200;
const KEEP_BLOCKS: u64 = 4;
const LOG_NAME: &str = "sim";

enum Event {
    RequestArrival {
        node: usize,
        incarnation: u64,
        id: u64,
        request: Request,
        /// Whether the network duplicated this request.
        is_duplicated: bool,
    },
    Reply {
        node: usize,
        incarnation: u64,
        id: u64,
        reply: Result<Reply, Failure>,
    },
    Wake {
        node: usize,
        incarnation: u64,
    },
    ChangeHint {
        node: usize,
    },
    SnapshotWritten {
        node: usize,
        incarnation: u64,
        position: Position,
        pieces: Vec<Bytes>,
    },
    Client,
    OperationArrival {
        operation_id: u64,
        node: usize,
    },
    OperationTimeout {
        operation_id: u64,
    },
    Fault,
    Start {
        node: usize,
    },
}

struct Node {
    incarnation: u64,
    process: Option<RunningProcess>,
    paused_until: u64,
    /// Time until which the node cannot reach the store.
    cut_until: u64,
    /// Rate of the node's clock relative to simulated time, in millionths.
    clock_rate_ppm: u64,
}

struct RunningProcess {
    log: Log,
    machine: RegisterMachine,
    pending_wakes: u64,
    is_stopping: bool,
}

struct Simulation {
    options: Options,
    random: Random,
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    event_sequence: u64,
    model: LogStoreModel,
    /// Earlier copy of the store, used to return stale log heads.
    stale_model: LogStoreModel,
    stale_model_at: u64,
    unavailable_until: u64,
    full_until: u64,
    disturbed_until: u64,
    nodes: Vec<Node>,
    last_leader: usize,
    pending_operations: BTreeMap<u64, PendingOperation>,
    next_operation_id: u64,
    history: History,
    leaders: BTreeMap<u64, usize>,
    /// All applied commands, by index. `index_by_value` maps each written value back to its index.
    applied: BTreeMap<u64, Bytes>,
    index_by_value: BTreeMap<u64, u64>,
    acknowledged: BTreeMap<u64, u64>,
    rejected: BTreeSet<u64>,
    acknowledged_in_calm: u64,
    counts: Counts,
    violation: Option<Violation>,
    digest: u64,
}

/// Executes one simulation run.
pub fn run_simulation(options: &Options) -> Report {
    let mut simulation = Simulation::new(*options);
    simulation.run_to_end();
    Report {
        seed: options.seed,
        digest: simulation.digest,
        duration_micros: simulation.now,
        counts: simulation.counts,
        violation: simulation.violation,
    }
}

impl Simulation {
    fn new(options: Options) -> Self {
        let mut random = Random::new(options.seed);
        // Clocks normally drift by up to 2%. With 60%, a follower can see a lease expire while its
        // owner still relies on it.
        let drift_ppm = if options.seeded_bug == Some(SeededBug::ShortLeases) {
            600_000
        } else {
            20_000
        };
        let mut model = LogStoreModel::default();
        model.seeded_bug = options.seeded_bug;

        let nodes = (0..NODES).map(|_| Node {
            incarnation: 0,
            process: None,
            paused_until: 0,
            cut_until: 0,
            clock_rate_ppm: random.between(1_000_000 - drift_ppm, 1_000_000 + drift_ppm),
        });
        let nodes = nodes.collect();

        Self {
            options,
            random,
            now: 0,
            queue: BTreeMap::new(),
            event_sequence: 0,
            stale_model: model.clone(),
            model,
            stale_model_at: 0,
            unavailable_until: 0,
            full_until: 0,
            disturbed_until: 0,
            nodes,
            last_leader: 0,
            pending_operations: BTreeMap::new(),
            next_operation_id: 1,
            history: History::default(),
            leaders: BTreeMap::new(),
            applied: BTreeMap::new(),
            index_by_value: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            rejected: BTreeSet::new(),
            acknowledged_in_calm: 0,
            counts: Counts::default(),
            violation: None,
            digest: FNV_OFFSET_BASIS,
        }
    }

    fn run_to_end(&mut self) {
        for node in 0..NODES {
            self.schedule_after(1, Event::Start { node });
        }
        for client in 0..CLIENTS {
            self.schedule_after(1_000 * client, Event::Client);
        }
        self.schedule_after(2_000_000, Event::Fault);

        while self.violation.is_none()
            && let Some(((time_micros, _), event)) = self.queue.pop_first()
        {
            if time_micros > FAULTS_MICROS + FAULT_FREE_MICROS {
                break;
            }
            self.now = time_micros;
            self.handle_event(event);
        }

        self.check_final_invariants();
    }

    fn schedule_after(&mut self, micros: u64, event: Event) {
        self.event_sequence += 1;
        self.queue
            .insert((self.now + micros, self.event_sequence), event);
    }

    fn is_fault_free_phase(&self) -> bool {
        self.now >= FAULTS_MICROS
    }

    fn record_violation(&mut self, description: String) {
        self.violation.get_or_insert(Violation {
            seconds: self.now / 1_000_000,
            micros: self.now % 1_000_000,
            what: description,
        });
    }

    fn mix_into_digest(&mut self, value: u64) {
        // Unlike FNV-1a, this mixes in a whole word per step. Recorded digests depend on that.
        self.digest = (self.digest ^ value).wrapping_mul(FNV_PRIME);
    }

    fn local_time(&self, node: usize) -> Duration {
        let micros = u128::from(self.now) * u128::from(self.nodes[node].clock_rate_ppm) / 1_000_000;
        Duration::from_micros(micros as u64)
    }

    fn handle_event(&mut self, event: Event) {
        // A paused node receives its events after the pause.
        let paused_until = match &event {
            Event::Reply { node, .. }
            | Event::Wake { node, .. }
            | Event::ChangeHint { node }
            | Event::SnapshotWritten { node, .. }
            | Event::OperationArrival { node, .. } => self.nodes[*node].paused_until,
            _ => 0,
        };
        if paused_until > self.now {
            return self.schedule_after(paused_until - self.now, event);
        }

        match event {
            Event::RequestArrival {
                node,
                incarnation,
                id,
                request,
                is_duplicated,
            } => self.on_request_arrival(node, incarnation, id, request, is_duplicated),

            Event::Reply {
                node,
                incarnation,
                id,
                reply,
            } => {
                let now = self.local_time(node);
                self.drive_node(node, incarnation, |process| {
                    process.log.reply(id, reply, now)
                });
            }

            Event::Wake { node, incarnation } => {
                let now = self.local_time(node);
                self.drive_node(node, incarnation, |process| {
                    process.pending_wakes -= 1;
                    process.log.advance(now);
                });
            }

            Event::ChangeHint { node } => {
                let incarnation = self.nodes[node].incarnation;
                let now = self.local_time(node);
                self.drive_node(node, incarnation, |process| process.log.on_change_hint(now));
            }

            Event::SnapshotWritten {
                node,
                incarnation,
                position,
                pieces,
            } => {
                let now = self.local_time(node);
                self.drive_node(node, incarnation, |process| {
                    process.log.snapshot_written(position, Ok(pieces));
                    process.log.advance(now);
                });
            }

            Event::Client => self.start_client_operation(),
            Event::OperationArrival { operation_id, node } => {
                self.on_operation_arrival(operation_id, node)
            }
            Event::OperationTimeout { operation_id } => self.finish_unknown(operation_id),
            Event::Fault => self.inject_fault(),
            Event::Start { node } => self.start_node(node),
        }
    }

    fn start_node(&mut self, node: usize) {
        if self.nodes[node].process.is_some() {
            return;
        }

        let now = self.local_time(node);
        let seed = self.random.bits();
        let mut config = Config::new(LOG_NAME, &format!("node {node}"), seed);
        config.lease = LEASE;
        config.poll = Duration::from_millis(100);
        config.wait_max = Duration::from_millis(30 * node as u64);
        config.lease_reads = self.options.seed.is_multiple_of(3)
            || self.options.seeded_bug == Some(SeededBug::ShortLeases);
        config.snapshot_log_bytes = SNAPSHOT_LOG_BYTES;
        config.keep_blocks = KEEP_BLOCKS;
        config.block_bytes_max = 600;

        let host = &mut self.nodes[node];
        host.incarnation += 1;
        host.process = Some(RunningProcess {
            log: Log::new(config, now),
            machine: RegisterMachine::default(),
            pending_wakes: 0,
            is_stopping: false,
        });
        let incarnation = host.incarnation;
        self.drive_node(node, incarnation, |process| process.log.advance(now));
    }

    fn kill_node(&mut self, node: usize) {
        self.nodes[node].process = None;
        self.nodes[node].paused_until = 0;
        let downtime_micros = self.random.between(1_000, 4_000_000);
        self.schedule_after(downtime_micros, Event::Start { node });
    }

    /// Calls `action` on a running node, then processes the requests and steps that its log
    /// produces.
    fn drive_node(
        &mut self,
        node: usize,
        incarnation: u64,
        action: impl FnOnce(&mut RunningProcess),
    ) {
        let host = &mut self.nodes[node];
        let Some(process) = host
            .process
            .as_mut()
            .filter(|_| host.incarnation == incarnation)
        else {
            return;
        };

        action(process);
        loop {
            let Some(process) = &mut self.nodes[node].process else {
                return;
            };
            let requests = process.log.take_requests();
            let steps = process.log.take_steps();
            if requests.is_empty() && steps.is_empty() {
                break;
            }
            for (id, request) in requests {
                self.send_request(node, incarnation, id, request);
            }
            for step in steps {
                self.handle_step(node, step);
            }
        }

        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        if process.is_stopping && process.log.has_no_ownership() {
            self.counts.add("graceful shutdowns");
            return self.kill_node(node);
        }

        // Keep one wake-up scheduled for the log's next deadline, converted from the node's clock
        // to simulated time, and at most a second away.
        if process.pending_wakes == 0 {
            process.pending_wakes += 1;
            let deadline = process.log.next_deadline();
            let local = self.local_time(node);
            let wait = deadline.saturating_sub(local).as_micros() as u64;
            let wait = wait * 1_000_000 / self.nodes[node].clock_rate_ppm;
            self.schedule_after(wait.min(1_000_000) + 1, Event::Wake { node, incarnation });
        }
    }

    /// Performs one step that the log of `node` has requested, as the real host would.
    fn handle_step(&mut self, node: usize, step: Step) {
        match step {
            Step::Apply { block, tickets } => {
                for (offset, command) in block.commands.iter().enumerate() {
                    let index = block.first + offset as u64;
                    self.apply_command(node, index, command);
                    if let Some(ticket) = tickets.get(offset) {
                        self.finish_put(*ticket, index);
                    }
                }
                self.mix_into_digest(block.number);
            }

            Step::Restore { pieces, .. } => {
                self.counts.add("snapshots restored");
                let bytes: Vec<u8> = pieces.concat();
                let Some(process) = &mut self.nodes[node].process else {
                    return;
                };
                process.machine = RegisterMachine::default();
                // A snapshot is a sequence of 16-byte puts.
                for pair in bytes.chunks(16) {
                    process.machine.apply(pair);
                }
            }

            Step::Ended { ticket, outcome } => match outcome {
                Outcome::Unknown => self.finish_unknown(ticket),
                Outcome::NotCarriedOut => self.finish_rejected(ticket),
                Outcome::NoSpace => {
                    self.counts.add("puts rejected by a full store");
                    self.finish_rejected(ticket);
                }
            },
            Step::Read {
                ticket,
                confirmed: true,
            } => self.finish_get(node, ticket),
            Step::Read { ticket, .. } => self.finish_failed(ticket),

            Step::Leadership(Leadership::Start { epoch }) => {
                self.counts.add("leaderships");
                self.mix_into_digest(epoch);
                let first_leader = *self.leaders.entry(epoch).or_insert(node);
                // Only the leader of the highest term counts as the latest.
                if self.leaders.keys().next_back() == Some(&epoch) {
                    self.last_leader = node;
                }
                if first_leader != node {
                    self.record_violation(format!(
                        "node {node} leads term {epoch}, as node {first_leader} did"
                    ));
                }
            }
            Step::Leadership(_) => {}

            Step::Snapshot(position) => self.freeze_snapshot(node, position),

            Step::Failed(error) => self.record_violation(format!("node {node} failed: {error}")),
        }
    }

    /// Encodes the registers of `node` as a snapshot at `position`, and reports it as written after
    /// a random delay.
    fn freeze_snapshot(&mut self, node: usize, position: Position) {
        self.counts.add("snapshots frozen");
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let mut pairs = BytesMut::new();
        for (key, value) in &process.machine.registers {
            pairs.extend_from_slice(&machine::encode_put(*key, *value, 0));
        }
        let pairs = pairs.freeze();
        // Each chunk holds whole 16-byte puts.
        let pieces = pairs
            .chunks(CHUNK_BYTES / 16 * 16)
            .map(Bytes::copy_from_slice)
            .collect();

        let incarnation = self.nodes[node].incarnation;
        let micros = self.random.between(1_000, 200_000);
        self.schedule_after(
            micros,
            Event::SnapshotWritten {
                node,
                incarnation,
                position,
                pieces,
            },
        );
    }

    fn apply_command(&mut self, node: usize, index: u64, command: &Bytes) {
        let existing = self.applied.entry(index).or_insert_with(|| command.clone());
        if existing != command {
            self.record_violation(format!(
                "node {node} applied a different command at index {index} than another node"
            ));
        }

        if let Some(value) = command.last_chunk().map(|last| u64::from_be_bytes(*last)) {
            let first_index = *self.index_by_value.entry(value).or_insert(index);
            if first_index != index {
                self.record_violation(format!(
                    "put {value} was applied twice, at indexes {first_index} and {index}"
                ));
            }
            if self.rejected.contains(&value) {
                self.record_violation(format!(
                    "put {value} was applied after it had been rejected"
                ));
            }
        }

        if let Some(process) = &mut self.nodes[node].process {
            process.machine.apply(command);
        }
    }

    // Fault injection.

    /// Injects one random fault and schedules the next.
    fn inject_fault(&mut self) {
        if self.is_fault_free_phase() {
            return;
        }

        let node = self.random.below(NODES as u64) as usize;
        // Faults on the leader are the most likely to expose bugs.
        let node = if self.random.permille(600) {
            self.last_leader
        } else {
            node
        };

        // A fault that lasts ends at one of these times, in microseconds.
        let short_end = self.now + self.random.between(50_000, 1_500_000);
        let long_end = self.now + self.random.between(500_000, 5_000_000);
        // The number of values in each arm is the fault's weight.
        match self.random.below(11) {
            0 | 1 => {
                self.counts.add("nodes killed");
                self.kill_node(node);
            }
            2 | 3 => {
                self.counts.add("nodes paused");
                self.nodes[node].paused_until = long_end;
            }
            4 => {
                self.counts.add("nodes cut off");
                self.nodes[node].cut_until = long_end;
            }
            5 => {
                self.counts.add("times the store was unavailable");
                self.unavailable_until = long_end.min(self.now + 3_000_000);
            }
            6 => {
                self.counts.add("times the store was full");
                self.full_until = short_end;
            }
            7 | 8 => {
                self.counts.add("disturbed networks");
                self.disturbed_until = long_end;
            }
            9 => {
                self.counts.add("nodes asked to release the log");
                let incarnation = self.nodes[node].incarnation;
                let now = self.local_time(node);
                let pause = Duration::from_micros(self.random.between(0, 2_000_000));
                self.drive_node(node, incarnation, |process| {
                    process.log.resign_for(pause, now)
                });
            }
            _ => {
                self.counts.add("nodes that were asked to stop");
                let incarnation = self.nodes[node].incarnation;
                let now = self.local_time(node);
                self.drive_node(node, incarnation, |process| {
                    process.is_stopping = true;
                    process.log.retire(now);
                });
            }
        }

        let next_fault_micros = self.random.between(200_000, 3_000_000);
        self.schedule_after(next_fault_micros, Event::Fault);
    }
}
