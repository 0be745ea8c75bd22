//! Three nodes that apply one log: the replicated state machine of a service, with whatever happens to its nodes.

use bytes::Bytes;
use diwan_log::provider::{LeaderClock, WallTimeline};
use diwan_log::{Command, Event, LogTime, StateMachine, WallTime};
use tokio::sync::mpsc::UnboundedReceiver;

use super::clocks::WallClocks;

/// Nodes of a group.
pub const NODES: usize = 3;

/// A service with a log.
pub trait Replicated {
    /// Its state, as its host looks at it.
    type Shared;
    /// What its host is told.
    type Signal;

    /// A replica that knows nothing yet.
    fn replica(&self) -> (Self::Shared, UnboundedReceiver<Self::Signal>);
    /// What the log drives.
    fn machine(shared: &Self::Shared) -> Box<dyn StateMachine>;
}

struct Node<S: Replicated> {
    shared: S::Shared,
    machine: Box<dyn StateMachine>,
    signals: UnboundedReceiver<S::Signal>,
    /// Entries that it has applied.
    applied: usize,
    alive: bool,
    /// On its disk: a snapshot, and how many entries are in it.
    snapshot: Option<(usize, Vec<u8>)>,
}

/// What becomes of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// It is committed, applied and answered.
    Answered,
    /// Its leader dies before anybody else has it.
    Lost,
    /// Its leader dies after it is committed.
    Unknown,
    /// A leader that answers before anybody else has it, and dies.
    Early,
}

struct Entry {
    time: LogTime,
    wall: Option<WallTime>,
    epoch: u64,
    data: Bytes,
}

/// The nodes, and their log.
pub struct Group<S: Replicated> {
    service: S,
    nodes: Vec<Node<S>>,
    log: Vec<Entry>,
    leader: Option<usize>,
    epoch: u64,
    /// Whether replicas are told of which leadership an entry is.
    tells_epochs: bool,
    /// Until a clock is set, the log's time and the wall time are the simulation's time.
    clocks: Option<WallClocks>,
    timeline: WallTimeline,
    /// The leader's, once it has proposed something.
    clock: Option<LeaderClock>,
    version: u32,
}

impl<S: Replicated> Group<S> {
    /// Nobody leads yet. `tells_epochs` is false for a flaw: replicas do not learn of which leadership an entry is.
    pub fn new(service: S, tells_epochs: bool) -> Self {
        let mut group = Self {
            service,
            nodes: Vec::new(),
            log: Vec::new(),
            leader: None,
            epoch: 0,
            tells_epochs,
            clocks: None,
            timeline: WallTimeline::default(),
            clock: None,
            version: 1,
        };
        group.nodes = (0..NODES).map(|_| group.empty()).collect();
        group
    }

    fn empty(&self) -> Node<S> {
        let (shared, signals) = self.service.replica();
        Node {
            machine: S::machine(&shared),
            shared,
            signals,
            applied: 0,
            alive: true,
            snapshot: None,
        }
    }

    /// Commands are of another version than the first from now on.
    pub fn set_version(&mut self, version: u32) {
        self.version = version;
    }

    /// Sets a node's wall clock, so many microseconds off. From then on the log's time is what leaders make of their clocks.
    pub fn set_clock(&mut self, node: usize, off_us: i64) {
        self.clocks.get_or_insert_with(WallClocks::new).errors_us[node] = off_us;
    }

    /// Returns the wall time that the leader trusts, in microseconds.
    pub fn wall_us(&mut self, now_us: u64) -> u64 {
        let (Some(clocks), Some(leader)) = (&mut self.clocks, self.leader) else {
            return now_us;
        };
        let reachable = (0..NODES).filter(|node| self.nodes[*node].alive);
        clocks.read(leader, reachable, now_us)
    }

    fn append(&mut self, leader: usize, now_us: u64, data: Bytes) {
        let (last, wall_us) = (self.now(), self.wall_us(now_us));
        let time = if self.clocks.is_some() {
            let begin = || LeaderClock::begin(last, now_us);
            let clock = self.clock.get_or_insert_with(begin);
            clock.stamp(now_us, wall_us).time
        } else {
            LogTime(now_us).max(last)
        };
        let since = self.nodes[leader].machine.wall_time_version();
        let is_dated = since.is_some_and(|since| self.version >= since);
        self.log.push(Entry {
            time,
            wall: is_dated.then(|| self.timeline.advance(time, wall_us / 1_000, false)),
            epoch: self.epoch,
            data,
        });
    }

    /// The time of the last entry.
    pub fn now(&self) -> LogTime {
        self.log.last().map_or(LogTime(0), |entry| entry.time)
    }

    /// The node that leads.
    pub fn leader(&self) -> Option<usize> {
        self.leader
    }

    /// Grows with each leadership.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether a node runs.
    pub fn is_alive(&self, node: usize) -> bool {
        self.nodes[node].alive
    }

    /// The state as the leader knows it.
    pub fn shared(&self) -> Option<&S::Shared> {
        Some(&self.nodes[self.leader?].shared)
    }

    /// What the leader's host is told.
    pub fn signals(&mut self) -> Vec<S::Signal> {
        let mut heard = Vec::new();
        for (number, node) in self.nodes.iter_mut().enumerate() {
            while let Ok(signal) = node.signals.try_recv() {
                if self.leader == Some(number) {
                    heard.push(signal);
                }
            }
        }
        heard
    }

    /// The state of each node once it has applied the whole log.
    pub fn all(&mut self) -> impl Iterator<Item = &S::Shared> {
        for node in 0..NODES {
            self.apply(node, self.log.len());
        }
        self.nodes.iter().map(|node| &node.shared)
    }

    fn apply(&mut self, node: usize, upto: usize) -> Bytes {
        let node = &mut self.nodes[node];
        let mut answers = Vec::new();
        while node.applied < upto {
            let entry = &self.log[node.applied];
            node.applied += 1;
            let command = Command {
                index: node.applied as u64,
                epoch: if self.tells_epochs { entry.epoch } else { 0 },
                time: entry.time,
                version: self.version,
                data: &entry.data,
            };
            answers.clear();
            node.machine
                .apply_dated(&[command], &[entry.wall], &mut answers);
        }
        answers.pop().unwrap_or_default()
    }

    /// Proposes to the leader. The answer, if there is one.
    pub fn propose(&mut self, now_us: u64, data: Bytes, fate: ProposalOutcome) -> Option<Bytes> {
        let leader = self.leader?;
        if matches!(fate, ProposalOutcome::Answered | ProposalOutcome::Unknown) {
            self.append(leader, now_us, data.clone());
        }
        match fate {
            ProposalOutcome::Answered => Some(self.apply(leader, self.log.len())),
            ProposalOutcome::Lost | ProposalOutcome::Unknown => {
                self.crash(leader);
                None
            }
            ProposalOutcome::Early => {
                let answer = self.nodes[leader].machine.apply(Command {
                    index: self.log.len() as u64 + 1,
                    epoch: self.epoch,
                    time: LogTime(now_us),
                    version: self.version,
                    data: &data,
                });
                self.crash(leader);
                Some(answer)
            }
        }
    }

    /// A follower comes nearer to the leader.
    pub fn follow(&mut self, node: usize, entries: usize) {
        if self.nodes[node].alive {
            let upto = (self.nodes[node].applied + entries).min(self.log.len());
            self.apply(node, upto);
        }
    }

    /// A node leads from now on; the one that did hears of it.
    pub fn elect(&mut self, node: usize) {
        if let Some(old) = self.leader.take() {
            let stop = Event::StopLeading { epoch: self.epoch };
            self.nodes[old].machine.event(&stop);
        }
        self.epoch += 1;
        self.clock = None;
        self.apply(node, self.log.len());
        let start = Event::StartLeading { epoch: self.epoch };
        self.nodes[node].machine.event(&start);
        self.leader = Some(node);
    }

    /// A node dies.
    pub fn crash(&mut self, node: usize) {
        self.nodes[node].alive = false;
        if self.leader == Some(node) {
            self.leader = None;
        }
    }

    /// One that seemed dead was only cut off: it has all that it had in memory, and hears now that it does not lead.
    pub fn reconnect(&mut self, node: usize, epoch: u64) {
        self.nodes[node].alive = true;
        self.nodes[node]
            .machine
            .event(&Event::StopLeading { epoch });
    }

    /// A dead one starts again. What it had in memory is gone.
    /// # Errors
    /// Its snapshot cannot be read.
    pub fn restart(&mut self, node: usize) -> Result<(), String> {
        if self.nodes[node].alive {
            return Ok(());
        }
        let snapshot = self.nodes[node].snapshot.take();
        let mut again = self.empty();
        if let Some((applied, bytes)) = &snapshot {
            let restored = again.machine.restore(&mut bytes.as_slice());
            restored.map_err(|error| format!("a snapshot cannot be read: {error}"))?;
            again.applied = *applied;
        }
        again.snapshot = snapshot;
        if let Some(clocks) = &mut self.clocks {
            clocks.restart(node);
        }
        self.nodes[node] = again;
        Ok(())
    }

    /// A node writes a snapshot to its disk.
    pub fn snapshot(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        let mut bytes = Vec::new();
        if node.alive && node.machine.snapshot()(&mut bytes).is_ok() {
            node.snapshot = Some((node.applied, bytes));
        }
    }
}
