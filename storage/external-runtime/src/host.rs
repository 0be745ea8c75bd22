//! Host that runs the external log protocol. It manages state machines, pending proposals and
//! reads, timers and the store's client on one shared thread.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, Write};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use diwan_storage_external_protocol::{
    Block, Config, Failure, Leadership, Log, LogError, Outcome, Position, Rejection, Reply,
    Request, Snapshot, Status, Step, VALUE_BYTES_MAX,
};
use diwan_storage_log::provider::{
    Applier, ApplyError, Entry, EnvelopeWriter, ExternalLog, Kind, Lent, Proposed, Read, Versions,
};
use diwan_storage_log::{Committed, Event, LogTime, ProposalError, ReadError, StateMachine};
use diwan_storage_runtime::{NodeClock, clock};
use diwan_wire_hash::fnv1a;
use tokio::sync::Notify;

use crate::client::Client;

/// The node at position n in a log's preference order waits n times this long before it claims
/// the log.
const TAKEOVER_DELAY_PER_RANK: Duration = Duration::from_millis(100);

/// A proposal that has no outcome after this long is reported as unknown.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a node with a wrong clock does not take a log back after handing it over.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(60);

/// An error after which a log cannot continue on this node.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Settings of a node for all of its external logs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Name of this node.
    pub node: String,
    /// Names of all nodes. They are hashed with a log's name to determine the takeover order.
    pub members: Vec<String>,
    /// Lease duration. Other nodes do not take over while the owner writes at least once per lease.
    pub lease: Duration,
    /// Whether the owner serves reads without contacting the store while its lease is valid.
    pub lease_reads: bool,
    /// Number of appended bytes that triggers a snapshot. The size of the last snapshot applies
    /// instead if it is larger.
    pub snapshot_log_bytes: u64,
    /// Maximum size of a snapshot to write or read. If the state is larger, the log is not
    /// compacted and keeps growing.
    pub snapshot_bytes_max: u64,
    /// Random seed. It must differ between nodes and between restarts.
    pub seed: u64,
}

/// Settings of one external log.
pub struct LogOptions {
    /// Name of the log. It must be the same on all nodes and must not contain slashes.
    pub name: String,
    /// Whether entries are raw commands, without timestamps and sessions.
    pub plain: bool,
    /// Factory for the state machine.
    pub machine: Box<dyn FnOnce() -> Box<dyn StateMachine> + Send>,
}

/// Status of one log, for operators.
#[derive(Clone, Debug)]
pub struct LogStatus {
    /// Name of the log.
    pub name: String,
    /// Status of the log protocol.
    pub status: Status,
    /// Whether the state machine has been notified that this replica is the leader.
    pub leading: bool,
    /// Log time of the applied state.
    pub time: LogTime,
    /// Active and supported command versions.
    pub versions: Versions,
    /// Counters since the node started.
    pub counts: Counts,
}

/// Counters of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Applied blocks, commands and command bytes.
    pub applied: (u64, u64, u64),
    /// Number of blocks that this node appended.
    pub appended: u64,
    /// Total command size of the largest applied block, in bytes.
    pub largest: u64,
    /// Number of requests to the store, and number of failed requests.
    pub requests: (u64, u64),
    /// Number of rejected proposals.
    pub refused: u64,
    /// Number of times that this node became the leader.
    pub leaderships: u64,
    /// Number of snapshots taken, and number restored, on this node.
    pub snapshots: (u64, u64),
}

/// All logs of one node in one external log store.
pub struct Host {
    logs: Vec<Rc<HostedLog>>,
}

/// One log with its state machine and client.
struct HostedLog {
    name: String,
    client: Client,
    members: Vec<String>,
    snapshot_bytes_max: u64,
    inner: RefCell<HostedState>,
    wake: Notify,
    stopped: Cell<bool>,
    on_failure: Box<dyn Fn(String)>,
}

struct HostedState {
    log: Log,
    /// Steps still to be performed, in order.
    steps: VecDeque<Step>,
    machine: Applier,
    /// Whether another thread is loading a snapshot into the state machine. No steps run until it
    /// finishes.
    loading: bool,
    envelope_writer: EnvelopeWriter,
    clock: NodeClock,
    next_ticket: u64,
    /// Deadline and callback of each pending proposal, by ticket.
    proposals: BTreeMap<u64, (Duration, Proposed)>,
    reads: HashMap<u64, Read>,
    counts: Counts,
}

impl Host {
    /// Opens the logs and starts running them on the current `LocalSet`. `on_failure` is called
    /// with the reason if the node must stop.
    ///
    /// # Errors
    ///
    /// Fails if a log cannot be opened.
    pub async fn start(
        client: Client,
        options: Options,
        logs: Vec<LogOptions>,
        on_failure: impl Fn(String) + Clone + 'static,
    ) -> Result<Self, Failure> {
        let mut hosted_logs = Vec::new();
        for (log_number, log) in (0_u64..).zip(logs) {
            client.open(&log.name).await?;

            let config = options.log_config(&log.name, log_number);

            let replica = Rc::new(HostedLog {
                name: log.name,
                client: client.for_single_log(),
                members: options.members.clone(),
                snapshot_bytes_max: options.snapshot_bytes_max,
                inner: RefCell::new(HostedState {
                    log: Log::new(config, monotonic_now()),
                    steps: VecDeque::new(),
                    loading: false,
                    machine: Applier::new((log.machine)(), log.plain),
                    envelope_writer: EnvelopeWriter::new(log.plain),
                    next_ticket: 0,
                    clock: NodeClock::default(),
                    proposals: BTreeMap::new(),
                    reads: HashMap::new(),
                    counts: Counts::default(),
                }),
                wake: Notify::new(),
                stopped: Cell::new(false),
                on_failure: Box::new(on_failure.clone()),
            });

            tokio::task::spawn_local(replica.clone().run());
            tokio::task::spawn_local(replica.clone().watch_store_changes());
            hosted_logs.push(replica);
        }

        Ok(Self { logs: hosted_logs })
    }

    /// Sets the wall clock for the entries of all logs.
    pub fn set_clock(&self, clock: &NodeClock) {
        for log in &self.logs {
            let mut inner = log.inner.borrow_mut();
            inner.machine.set_wall_clock(clock.shared());
            inner.clock = clock.clone();
        }
    }

    /// Returns the name of each log and its interface for proposals and reads.
    pub fn logs(&self) -> impl Iterator<Item = (&str, Rc<dyn ExternalLog>)> {
        let logs = self.logs.iter();
        logs.map(|log| (log.name.as_str(), log.clone() as Rc<dyn ExternalLog>))
    }

    /// Returns the status of each log, in the order passed to `start`.
    pub fn status(&self) -> Vec<LogStatus> {
        self.logs.iter().map(|log| log.status()).collect()
    }

    /// Requests a snapshot of a log, which is taken only if this node owns it. Returns false if the
    /// log does not exist.
    pub fn snapshot(&self, name: &str) -> bool {
        let hosted_log = self.logs.iter().find(|log| log.name == name);
        if let Some(log) = hosted_log {
            log.inner.borrow_mut().log.take_snapshot();
            log.wake.notify_one();
        }
        hosted_log.is_some()
    }

    /// Gives up a log if this node owns it, and does not take it again for `pause`.
    pub fn rest(&self, name: &str, pause: Duration) {
        if let Some(log) = self.logs.iter().find(|log| log.name == name) {
            log.inner
                .borrow_mut()
                .log
                .resign_for(pause, monotonic_now());
            log.wake.notify_one();
        }
    }

    /// Gives up all logs permanently. Waits at most `timeout` for the resignations to complete.
    pub async fn stop(&self, timeout: Duration) {
        for log in &self.logs {
            log.inner.borrow_mut().log.retire(monotonic_now());
            log.wake.notify_one();
        }

        let all_resigned = async {
            while !self
                .logs
                .iter()
                .all(|log| log.inner.borrow().log.has_no_ownership())
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let _ = tokio::time::timeout(timeout, all_resigned).await;

        for log in &self.logs {
            log.stopped.set(true);
            log.wake.notify_one();
        }
    }
}

impl Options {
    /// Returns the protocol settings of one log. `log_number` gives each log its own seed.
    fn log_config(&self, log: &str, log_number: u64) -> Config {
        let mut config = Config::new(log, &self.node, self.seed ^ log_number << 48);
        config.lease = self.lease;
        config.poll = self.lease / 12;
        config.lease_reads = self.lease_reads;
        config.snapshot_log_bytes = self.snapshot_log_bytes;
        config.snapshot_bytes_max = self.snapshot_bytes_max;

        // The nodes try to take over in the log's order of preference.
        let rank = preceding_nodes(log, &self.node, &self.members).count();
        config.wait_max = TAKEOVER_DELAY_PER_RANK * u32::try_from(rank).unwrap_or(0);
        config
    }
}

impl ExternalLog for HostedLog {
    fn propose(&self, kind: Kind, data: Bytes, done: Proposed) {
        let mut inner = self.inner.borrow_mut();
        inner.log.advance(monotonic_now());
        let result = inner.propose(&self.name, kind, data);

        match result {
            Ok(ticket) => {
                inner
                    .proposals
                    .insert(ticket, (monotonic_now() + PROPOSAL_TIMEOUT, done));
                self.wake.notify_one();
            }
            Err(error) => {
                inner.counts.refused += 1;
                drop(inner);
                done(Err(error));
            }
        }
    }

    fn read(&self, done: Read) {
        if self.stopped.get() {
            return done(Err(ReadError::NoLeader));
        }
        let mut inner = self.inner.borrow_mut();
        let ticket = inner.allocate_ticket();
        inner.reads.insert(ticket, done);
        inner.log.advance(monotonic_now());
        inner.log.start_read(ticket);
        self.wake.notify_one();
    }

    fn members(&self) -> Vec<String> {
        self.members.clone()
    }

    fn leads(&self) -> bool {
        self.inner.borrow().envelope_writer.epoch().is_some()
    }

    fn versions(&self) -> Versions {
        self.inner.borrow().machine.versions()
    }

    fn is_dated(&self) -> bool {
        self.inner.borrow().machine.is_dated()
    }

    fn future_ms(&self, wall_ms: u64) -> Option<u64> {
        self.inner.borrow().machine.future_ms(wall_ms)
    }

    fn hand_over(&self) {
        self.inner
            .borrow_mut()
            .log
            .resign_for(HAND_OVER_PAUSE, monotonic_now());
        self.wake.notify_one();
    }
}

impl HostedState {
    fn allocate_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    fn propose(&mut self, name: &str, kind: Kind, data: Bytes) -> Result<u64, ProposalError> {
        let ticket = self.allocate_ticket();
        let clocks = self
            .clock
            .for_entry(&self.machine, self.envelope_writer.epoch().is_some())?;
        let leader = || self.log.status().owner;

        let (entry, ahead) = self
            .envelope_writer
            .write(kind, data, clocks, self.machine.is_dated())
            .map_err(|error| match error {
                ProposalError::NotLeader { .. } => ProposalError::NotLeader { leader: leader() },
                error => error,
            })?;

        if let Some(ahead) = ahead {
            let ahead_s = ahead as f64 / 1e6;
            tracing::warn!(
                log = name,
                ahead_s,
                "this node's wall clock differs from the log time"
            );
        }

        let result = self.log.propose(ticket, entry);
        result
            .map(|()| ticket)
            .map_err(|rejection| match rejection {
                Rejection::NotLeader { leader } => ProposalError::NotLeader { leader },
                Rejection::Busy => ProposalError::Busy,
                Rejection::NoSpace => ProposalError::DiskFull,
                Rejection::TooLarge { bytes, limit } => ProposalError::TooLarge { bytes, limit },
            })
    }
}

impl HostedLog {
    fn status(&self) -> LogStatus {
        let inner = self.inner.borrow();
        LogStatus {
            name: self.name.clone(),
            status: inner.log.status(),
            leading: inner.envelope_writer.epoch().is_some(),
            time: inner.machine.time(),
            versions: inner.machine.versions(),
            counts: inner.counts,
        }
    }

    async fn watch_store_changes(self: Rc<Self>) {
        let mut changes = self.client.changes(&self.name);
        while changes.changed().await.is_ok() && !self.stopped.get() {
            self.inner.borrow_mut().log.on_change_hint(monotonic_now());
            self.wake.notify_one();
        }
    }

    async fn run(self: Rc<Self>) {
        while !self.stopped.get() {
            self.inner.borrow_mut().log.advance(monotonic_now());
            self.process_pending_work();

            let deadline = match &*self.inner.borrow() {
                HostedState { loading: true, .. } => Duration::MAX,
                inner => inner.log.next_deadline(),
            };
            let deadline = deadline.min(self.expire_proposals(monotonic_now()));
            let delay = deadline
                .saturating_sub(monotonic_now())
                .min(Duration::from_secs(60));
            tokio::select! {
                () = self.wake.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }

        // The log has stopped, so fail all pending reads and proposals.
        let mut inner = self.inner.borrow_mut();
        let reads: Vec<Read> = inner.reads.drain().map(|entry| entry.1).collect();
        drop(inner);
        self.expire_proposals(Duration::MAX);
        reads
            .into_iter()
            .for_each(|done| done(Err(ReadError::NoLeader)));
    }

    /// Reports the proposals whose deadline is not after `now` as unknown. Returns the next deadline.
    fn expire_proposals(&self, now: Duration) -> Duration {
        loop {
            let mut inner = self.inner.borrow_mut();
            let Some(oldest) = inner.proposals.first_entry() else {
                return Duration::MAX;
            };
            if oldest.get().0 > now {
                return oldest.get().0;
            }

            let (_, done) = oldest.remove();
            drop(inner);
            done(Err(ProposalError::Unknown));
        }
    }

    /// Processes the log's requests and steps until none are left.
    fn process_pending_work(self: &Rc<Self>) {
        loop {
            let mut callbacks: Vec<Box<dyn FnOnce()>> = Vec::new();
            let mut inner = self.inner.borrow_mut();
            if inner.loading {
                return;
            }

            let requests = inner.log.take_requests();
            let steps = inner.log.take_steps();
            inner.steps.extend(steps);
            if requests.is_empty() && inner.steps.is_empty() {
                return;
            }

            for (id, request) in requests {
                inner.counts.requests.0 += 1;
                tokio::task::spawn_local(self.clone().send_request(id, request));
            }

            while !inner.loading
                && let Some(step) = inner.steps.pop_front()
            {
                if let Err(error) = self.perform_step(&mut inner, step, &mut callbacks) {
                    self.fail(&mut inner, error.to_string());
                    break;
                }
            }

            drop(inner);
            // Run the callbacks after releasing the borrow, because they may submit new requests.
            callbacks.into_iter().for_each(|callbacks| callbacks());
            if self.stopped.get() {
                return;
            }
        }
    }

    fn fail(&self, inner: &mut HostedState, reason: String) {
        tracing::error!(
            log = self.name,
            reason,
            "external log stopped after an unrecoverable error"
        );
        self.stopped.set(true);
        (self.on_failure)(format!("log {}: {reason}", self.name));
        inner.machine.event(&Event::Failed { why: reason });
        self.wake.notify_one();
    }

    async fn send_request(self: Rc<Self>, id: u64, request: Request) {
        let is_append = matches!(request, Request::Append { .. });
        let reply = self.client.call(&self.name, request).await;

        {
            let mut inner = self.inner.borrow_mut();
            match &reply {
                Err(failure) => {
                    inner.counts.requests.1 += 1;
                    tracing::debug!(log = self.name, %failure, "request to the external log store failed");
                }
                Ok(Reply::Done) if is_append => inner.counts.appended += 1,
                Ok(_) => {}
            }
            inner.log.reply(id, reply, monotonic_now());
        }

        self.process_pending_work();
        self.wake.notify_one();
    }

    /// Performs one step of the log protocol. Callbacks of proposals and reads are added to
    /// `callbacks`, to be run when `inner` is no longer borrowed.
    fn perform_step(
        self: &Rc<Self>,
        inner: &mut HostedState,
        step: Step,
        callbacks: &mut Vec<Box<dyn FnOnce()>>,
    ) -> Result<(), StepError> {
        match step {
            Step::Apply { block, tickets } => inner.apply_block(&block, tickets, callbacks)?,
            Step::Restore { snapshot, pieces } => {
                inner.loading = true;
                let machine = inner.machine.lend();
                tokio::task::spawn_local(self.clone().load_snapshot(machine, snapshot, pieces));
            }
            Step::Ended { ticket, outcome } => {
                if let Some((_, callback)) = inner.proposals.remove(&ticket) {
                    let error = match outcome {
                        Outcome::NotCarriedOut => ProposalError::NotLeader {
                            leader: inner.log.status().owner,
                        },
                        Outcome::NoSpace => ProposalError::DiskFull,
                        Outcome::Unknown => ProposalError::Unknown,
                    };
                    callbacks.push(Box::new(move || callback(Err(error))));
                }
            }
            Step::Read { ticket, confirmed } => {
                if let Some(read) = inner.reads.remove(&ticket) {
                    let result = if confirmed {
                        Ok(())
                    } else {
                        Err(ReadError::NotConfirmed)
                    };
                    // The callback runs at the end of this round of steps, before any other task
                    // can change the state.
                    callbacks.push(Box::new(move || read(result)));
                }
            }
            Step::Leadership(leadership) => self.handle_leadership_change(inner, leadership),
            Step::Snapshot(position) => self.start_snapshot(inner, position),
            Step::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Loads a snapshot on a blocking thread, so that this thread stays responsive.
    async fn load_snapshot(
        self: Rc<Self>,
        mut machine: Lent,
        snapshot: Snapshot,
        pieces: Vec<Bytes>,
    ) {
        let load = move || {
            let loaded = machine.restore(&mut ChunkReader(pieces.into()));
            (machine, loaded)
        };
        let loaded = tokio::task::spawn_blocking(load).await;

        let mut inner = self.inner.borrow_mut();
        let loaded = loaded
            .map_err(io::Error::other)
            .and_then(|(machine, loaded)| {
                inner.machine.give_back(machine);
                loaded
            });

        if let Err(error) = loaded {
            let reason = format!("cannot load snapshot {:016x}: {error}", snapshot.id);
            return self.fail(&mut inner, reason);
        }

        let index = snapshot.position.index;
        inner.loading = false;
        inner.counts.snapshots.1 += 1;
        inner.machine.event(&Event::Restored { index });
        tracing::info!(log = self.name, index, "snapshot restored");
        self.wake.notify_one();
    }

    fn handle_leadership_change(&self, inner: &mut HostedState, leadership: Leadership) {
        tracing::info!(log = self.name, ?leadership, "leadership changed");
        let event = match leadership {
            Leadership::Start { epoch } => {
                let time = inner.machine.time();
                inner.envelope_writer.begin(epoch, time, clock::now().0);
                inner.counts.leaderships += 1;
                Event::StartLeading { epoch }
            }
            Leadership::Stop { epoch } => {
                inner.envelope_writer.end();
                Event::StopLeading { epoch }
            }
            Leadership::Following { leader, epoch } => Event::Following { leader, epoch },
            Leadership::Nobody => Event::NoLeader,
        };

        inner.machine.event(&event);
    }

    fn start_snapshot(self: &Rc<Self>, inner: &mut HostedState, position: Position) {
        inner.counts.snapshots.0 += 1;
        let writer = inner.machine.snapshot();
        let mut pieces = ChunkWriter {
            chunks: Vec::new(),
            current_chunk: BytesMut::new(),
            bytes_left: self.snapshot_bytes_max,
        };

        let written = tokio::task::spawn_blocking(move || {
            let written = writer(&mut pieces);
            written.map(|()| pieces.finish())
        });

        let hosted = self.clone();
        tokio::task::spawn_local(async move {
            let pieces = match written.await {
                Ok(written) => written.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            if let Err(reason) = &pieces {
                tracing::error!(log = hosted.name, reason, "failed to write a snapshot");
            }
            hosted
                .inner
                .borrow_mut()
                .log
                .snapshot_written(position, pieces);
            hosted.wake.notify_one();
        });
    }
}

impl HostedState {
    /// Applies the commands of a block, and queues the callbacks of those that this node proposed.
    fn apply_block(
        &mut self,
        block: &Block,
        tickets: Vec<u64>,
        callbacks: &mut Vec<Box<dyn FnOnce()>>,
    ) -> Result<(), ApplyError> {
        let entries: Vec<Entry<'_>> = (block.first..)
            .zip(&block.commands)
            .map(|(index, data)| Entry {
                index,
                epoch: block.term,
                data,
            })
            .collect();

        let bytes: usize = block.commands.iter().map(Bytes::len).sum();
        let (block_count, command_count, byte_count) = &mut self.counts.applied;
        *block_count += 1;
        *command_count += entries.len() as u64;
        *byte_count += bytes as u64;
        self.counts.largest = self.counts.largest.max(bytes as u64);

        let outcomes = self.machine.apply(&entries)?;
        for ((ticket, index), outcome) in tickets.into_iter().zip(block.first..).zip(outcomes) {
            if let Some((_, callback)) = self.proposals.remove(&ticket) {
                let result = outcome.map(|response| Committed {
                    index,
                    answer: response,
                });
                callbacks.push(Box::new(move || callback(result)));
            }
        }
        Ok(())
    }
}

/// Returns the nodes that precede `node` in a log's takeover order. Rendezvous hashing spreads the
/// logs across nodes.
pub(crate) fn preceding_nodes<'a>(
    log: &str,
    node: &str,
    members: &'a [String],
) -> impl Iterator<Item = &'a String> {
    let weight = |member: &str| {
        let bytes = log.bytes().chain([0]).chain(member.bytes());
        // FNV-1a with an extra mixing step, because node names often differ only in their last
        // bytes.
        let hash = fnv1a(bytes);
        (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    };

    let own_weight = weight(node);
    members
        .iter()
        .filter(move |member| weight(member) > own_weight)
}

/// Writer that splits a snapshot into chunks.
struct ChunkWriter {
    chunks: Vec<Bytes>,
    current_chunk: BytesMut,
    bytes_left: u64,
}

impl ChunkWriter {
    fn finish(mut self) -> Vec<Bytes> {
        if !self.current_chunk.is_empty() {
            self.chunks.push(self.current_chunk.freeze());
        }
        self.chunks
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let free_bytes = VALUE_BYTES_MAX - self.current_chunk.len();
        let accepted = &bytes[..bytes.len().min(free_bytes)];
        self.bytes_left = self
            .bytes_left
            .checked_sub(accepted.len() as u64)
            .ok_or_else(|| {
                let message =
                    "the state exceeds the maximum snapshot size (engine.snapshot_bytes_max)";
                io::Error::new(io::ErrorKind::FileTooLarge, message)
            })?;
        self.current_chunk.extend_from_slice(accepted);
        if self.current_chunk.len() == VALUE_BYTES_MAX {
            self.chunks.push(self.current_chunk.split().freeze());
        }
        Ok(accepted.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reader over a sequence of snapshot chunks.
struct ChunkReader(VecDeque<Bytes>);

impl io::Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(chunk) = self.0.front_mut() {
            if !chunk.has_remaining() {
                self.0.pop_front();
                continue;
            }
            return chunk.reader().read(buffer);
        }
        Ok(0)
    }
}

/// Returns the time of `CLOCK_BOOTTIME`, which includes suspension, so that leases expire while the
/// host is suspended.
fn monotonic_now() -> Duration {
    Duration::from_micros(clock::now().0)
}
