//! A simulated group of three nodes that apply one log to a service's state machine, with crashes,
//! restarts and leader changes.

use bytes::Bytes;
use diwan_storage_log::provider::{LeaderClock, WallTimeline};
use diwan_storage_log::{Command, Event, LogTime, StateMachine, WallTime};
use tokio::sync::mpsc::UnboundedReceiver;

use super::clocks::WallClocks;

use crate::BoxError;

/// Number of nodes in a group.
pub const NODES: usize = 3;

/// A service that is replicated through a log.
pub trait Replicated {
    /// Handle through which the host reads the service state.
    type Shared;
    /// Notification from the state machine to the host.
    type Signal;

    /// Creates an empty replica.
    fn new_replica(&self) -> (Self::Shared, UnboundedReceiver<Self::Signal>);
    /// Returns the state machine to which log entries are applied.
    fn state_machine(shared: &Self::Shared) -> Box<dyn StateMachine>;
}

struct Node<S: Replicated> {
    shared: S::Shared,
    machine: Box<dyn StateMachine>,
    signals: UnboundedReceiver<S::Signal>,
    /// Number of applied entries.
    applied: usize,
    alive: bool,
    /// Snapshot on disk: the number of entries that it covers, and its content.
    snapshot: Option<(usize, Vec<u8>)>,
}

/// Simulated outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The proposal is committed and applied, and the client receives the response.
    Answered,
    /// The leader crashes before replicating the proposal.
    Lost,
    /// The leader crashes after the proposal is committed, without responding.
    Unknown,
    /// Seeded bug: the leader responds before replicating the proposal, then crashes.
    Early,
}

struct Entry {
    time: LogTime,
    wall: Option<WallTime>,
    epoch: u64,
    data: Bytes,
}

/// Simulated nodes and their common log.
pub struct Group<S: Replicated> {
    service: S,
    nodes: Vec<Node<S>>,
    log: Vec<Entry>,
    leader: Option<usize>,
    epoch: u64,
    /// Whether replicas receive the leader epoch of each entry.
    passes_epochs: bool,
    /// Simulated wall clocks. Until a clock is set, log time and wall time both equal simulated
    /// time.
    clocks: Option<WallClocks>,
    timeline: WallTimeline,
    /// Clock of the current leader, created on its first proposal.
    clock: Option<LeaderClock>,
    version: u32,
}

impl<S: Replicated> Group<S> {
    /// Creates a group without a leader. Setting `passes_epochs` to false injects a bug: replicas
    /// do not receive the leader epoch of entries.
    pub fn new(service: S, passes_epochs: bool) -> Self {
        let mut group = Self {
            service,
            nodes: Vec::new(),
            log: Vec::new(),
            leader: None,
            epoch: 0,
            passes_epochs,
            clocks: None,
            timeline: WallTimeline::default(),
            clock: None,
            version: 1,
        };
        group.nodes = (0..NODES).map(|_| group.new_empty_node()).collect();
        group
    }

    fn new_empty_node(&self) -> Node<S> {
        let (shared, signals) = self.service.new_replica();
        Node {
            machine: S::state_machine(&shared),
            shared,
            signals,
            applied: 0,
            alive: true,
            snapshot: None,
        }
    }

    /// Sets the command version that replicas see from now on. The default is 1.
    pub fn set_version(&mut self, version: u32) {
        self.version = version;
    }

    /// Sets the error of a node's wall clock, in microseconds. From then on, leaders derive the log
    /// time from their own clocks.
    pub fn set_clock(&mut self, node: usize, error_us: i64) {
        self.clocks.get_or_insert_with(WallClocks::new).errors_us[node] = error_us;
    }

    /// Returns the wall time that the leader trusts, in microseconds.
    pub fn wall_us(&mut self, now_us: u64) -> u64 {
        let (Some(clocks), Some(leader)) = (&mut self.clocks, self.leader) else {
            return now_us;
        };
        let reachable = (0..NODES).filter(|node| self.nodes[*node].alive);
        clocks.trusted_wall_us(leader, reachable, now_us)
    }

    fn append(&mut self, leader: usize, now_us: u64, data: Bytes) {
        let last = self.last_log_time();
        let wall_us = self.wall_us(now_us);
        let time = if self.clocks.is_some() {
            let new_clock = || LeaderClock::begin(last, now_us);
            let clock = self.clock.get_or_insert_with(new_clock);
            clock.stamp(now_us, wall_us).time
        } else {
            LogTime(now_us).max(last)
        };

        let minimum_version = self.nodes[leader].machine.wall_time_version();
        let is_dated =
            minimum_version.is_some_and(|minimum_version| self.version >= minimum_version);
        self.log.push(Entry {
            time,
            wall: is_dated.then(|| self.timeline.advance(time, wall_us / 1_000, false)),
            epoch: self.epoch,
            data,
        });
    }

    /// Returns the log time of the last entry.
    pub fn last_log_time(&self) -> LogTime {
        self.log.last().map_or(LogTime(0), |entry| entry.time)
    }

    /// Returns the current log time of the leader. It is ahead of the simulated time if the log
    /// started on a node whose clock was ahead.
    pub(super) fn leader_time(&mut self, now_us: u64) -> LogTime {
        match self.clock.clone() {
            Some(mut clock) => clock.stamp(now_us, self.wall_us(now_us)).time,
            None => self.last_log_time(),
        }
    }

    /// Returns the current leader, if any.
    pub fn leader(&self) -> Option<usize> {
        self.leader
    }

    /// Returns the leader epoch, which increases with each election.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns whether `node` is running.
    pub fn is_alive(&self, node: usize) -> bool {
        self.nodes[node].alive
    }

    /// Returns the leader's service state.
    pub fn leader_state(&self) -> Option<&S::Shared> {
        Some(&self.nodes[self.leader?].shared)
    }

    /// Drains the signals of all nodes and returns those of the leader.
    pub fn drain_leader_signals(&mut self) -> Vec<S::Signal> {
        let mut leader_signals = Vec::new();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            while let Ok(signal) = node.signals.try_recv() {
                if self.leader == Some(index) {
                    leader_signals.push(signal);
                }
            }
        }
        leader_signals
    }

    /// Applies the whole log on every node and returns each node's state.
    pub fn catch_up_all(&mut self) -> impl Iterator<Item = &S::Shared> {
        for node in 0..NODES {
            self.apply_up_to(node, self.log.len());
        }
        self.nodes.iter().map(|node| &node.shared)
    }

    fn apply_up_to(&mut self, node: usize, end: usize) -> Bytes {
        let node = &mut self.nodes[node];
        let mut responses = Vec::new();
        while node.applied < end {
            let entry = &self.log[node.applied];
            node.applied += 1;
            let command = Command {
                index: node.applied as u64,
                epoch: if self.passes_epochs { entry.epoch } else { 0 },
                time: entry.time,
                version: self.version,
                data: &entry.data,
            };

            responses.clear();
            node.machine
                .apply_dated(&[command], &[entry.wall], &mut responses);
        }
        responses.pop().unwrap_or_default()
    }

    /// Submits a proposal to the leader. Returns the response, if the client receives one.
    pub fn propose(&mut self, now_us: u64, data: Bytes, outcome: ProposalOutcome) -> Option<Bytes> {
        let leader = self.leader?;
        if matches!(
            outcome,
            ProposalOutcome::Answered | ProposalOutcome::Unknown
        ) {
            self.append(leader, now_us, data.clone());
        }

        match outcome {
            ProposalOutcome::Answered => Some(self.apply_up_to(leader, self.log.len())),
            ProposalOutcome::Lost | ProposalOutcome::Unknown => {
                self.crash(leader);
                None
            }
            ProposalOutcome::Early => {
                let response = self.nodes[leader].machine.apply(Command {
                    index: self.log.len() as u64 + 1,
                    epoch: self.epoch,
                    time: LogTime(now_us),
                    version: self.version,
                    data: &data,
                });
                self.crash(leader);
                Some(response)
            }
        }
    }

    /// Applies up to `entries` more entries on a follower.
    pub fn advance_follower(&mut self, node: usize, entries: usize) {
        if self.nodes[node].alive {
            let end = (self.nodes[node].applied + entries).min(self.log.len());
            self.apply_up_to(node, end);
        }
    }

    /// Makes `node` the leader and notifies the previous leader.
    pub fn elect(&mut self, node: usize) {
        if let Some(previous_leader) = self.leader.take() {
            let stop = Event::StopLeading { epoch: self.epoch };
            self.nodes[previous_leader].machine.event(&stop);
        }
        self.epoch += 1;
        self.clock = None;
        self.apply_up_to(node, self.log.len());
        let start = Event::StartLeading { epoch: self.epoch };
        self.nodes[node].machine.event(&start);
        self.leader = Some(node);
    }

    /// Crashes a node.
    pub fn crash(&mut self, node: usize) {
        self.nodes[node].alive = false;
        if self.leader == Some(node) {
            self.leader = None;
        }
    }

    /// Reconnects a node that was partitioned rather than crashed. The node keeps its in-memory
    /// state and learns that it is no longer the leader.
    pub fn reconnect(&mut self, node: usize, epoch: u64) {
        self.nodes[node].alive = true;
        self.nodes[node]
            .machine
            .event(&Event::StopLeading { epoch });
    }

    /// Restarts a crashed node from its snapshot, discarding its in-memory state.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot cannot be restored.
    pub fn restart(&mut self, node: usize) -> Result<(), BoxError> {
        if self.nodes[node].alive {
            return Ok(());
        }

        let snapshot = self.nodes[node].snapshot.take();
        let mut restarted = self.new_empty_node();
        if let Some((applied, bytes)) = &snapshot {
            let restored = restarted.machine.restore(&mut bytes.as_slice());
            restored.map_err(|error| format!("cannot restore the snapshot: {error}"))?;
            restarted.applied = *applied;
        }

        restarted.snapshot = snapshot;
        if let Some(clocks) = &mut self.clocks {
            clocks.restart(node);
        }
        self.nodes[node] = restarted;
        Ok(())
    }

    /// Writes a snapshot to a node's simulated disk.
    pub fn take_snapshot(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        let mut bytes = Vec::new();
        if node.alive && node.machine.snapshot()(&mut bytes).is_ok() {
            node.snapshot = Some((node.applied, bytes));
        }
    }
}
