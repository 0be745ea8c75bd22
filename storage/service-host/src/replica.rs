//! A service's state on one node, shared between the log that changes it and its readers.

#![expect(
    clippy::disallowed_types,
    reason = "the released API of sagas returns the standard library's guard"
)]

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use diwan_storage_archive::{Archive, Entry, Position};
use diwan_storage_log::{
    Command, Event, LogTime, SnapshotWriter, StateMachine, WallClock, WallTime,
};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc};

use crate::clock::Clock;
use crate::service::{Context, Output, Service};

/// Notification from a replica to its host, sent on the log's thread.
pub enum Signal<S: Service> {
    /// This node became the leader.
    Leads {
        /// The new leader epoch.
        epoch: u64,
    },
    /// This node is a follower. The value is the leader, if known.
    Follows(Option<Leader>),
    /// Effects to execute. Sent only on the leader.
    Effects(Vec<S::Effect>),
    /// Events for local waiters. Sent on every node.
    Events(Vec<S::Event>),
}

/// The current leader of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Name of the leader's node.
    pub node: String,
    /// Epoch of the leader.
    pub epoch: u64,
}

/// Receiver of a replica's signals.
pub type Signals<S> = mpsc::UnboundedReceiver<Signal<S>>;

struct ReplicaState<S: Service> {
    state: Mutex<S>,
    now_us: AtomicU64,
    clock: Mutex<Clock>,
    wall_clock: OnceLock<WallClock>,
    /// Whether the last entry had a wall time.
    is_dated: AtomicBool,
    /// How far the last entry's wall time was ahead of its leader's clock. Normally zero.
    future_ms: AtomicI64,
    changed: Notify,
    signal: Box<dyn Fn(Signal<S>) + Send + Sync>,
    archive: Option<Archive>,
}

/// Handle to a service's state on this node. Cloning is cheap.
pub struct State<S: Service>(Arc<ReplicaState<S>>);

impl<S: Service> Clone for State<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Service> State<S> {
    /// Creates a replica with the initial `state`. Finished items are written to `archive`, if
    /// given.
    pub fn new(state: S, archive: Option<Archive>) -> (Self, Signals<S>) {
        let (signals, receiver) = mpsc::unbounded_channel();
        // The receiver is dropped when the node stops.
        let signal = move |signal| drop(signals.send(signal));
        (Self::with_signals(state, archive, signal), receiver)
    }

    /// Creates a replica that delivers signals to a callback. `signal` runs on the log's thread and
    /// must not block.
    pub fn with_signals(
        state: S,
        archive: Option<Archive>,
        signal: impl Fn(Signal<S>) + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(ReplicaState {
            state: Mutex::new(state),
            now_us: AtomicU64::new(0),
            clock: Mutex::default(),
            wall_clock: OnceLock::new(),
            is_dated: AtomicBool::new(false),
            future_ms: AtomicI64::new(0),
            changed: Notify::new(),
            signal: Box::new(signal),
            archive,
        }))
    }

    /// Locks the state as of the last applied entry. No entries are applied while the guard is
    /// held.
    pub fn lock(&self) -> MutexGuard<'_, S> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the log time of the last applied entry. It is 0 before the first entry and right
    /// after a snapshot was loaded.
    pub fn now(&self) -> LogTime {
        LogTime(self.0.now_us.load(Relaxed))
    }

    /// Returns an estimate of the log time that keeps advancing between entries. The estimate is
    /// updated only by this call, so a timer must call it frequently.
    pub fn clock(&self) -> Clock {
        let mut clock = self.0.clock.lock().unwrap_or_else(PoisonError::into_inner);
        clock.update(self.now());
        *clock
    }

    /// Returns the wall time that an entry would get now, in milliseconds since 1970. Code outside
    /// the state machine must use this instead of the system's clock.
    pub fn wall_ms(&self) -> u64 {
        let node_ms = self
            .0
            .wall_clock
            .get()
            .map_or_else(diwan_core_clock::unix_ms, |now| now());
        node_ms.saturating_add_signed(self.0.future_ms.load(Relaxed))
    }

    pub(crate) fn is_dated(&self) -> bool {
        self.0.is_dated.load(Relaxed)
    }

    /// Waits for the next entry.
    pub fn changed(&self) -> Notified<'_> {
        self.0.changed.notified()
    }

    /// Returns the archive of finished items, if any.
    pub fn archive(&self) -> Option<&Archive> {
        self.0.archive.as_ref()
    }

    /// Returns the state machine to which the log applies entries.
    pub fn machine(&self) -> Box<dyn StateMachine> {
        Box::new(ServiceMachine {
            state: self.clone(),
            is_leader: false,
        })
    }

    fn send_signal(&self, signal: Signal<S>) {
        (self.0.signal)(signal);
    }
}

struct ServiceMachine<S: Service> {
    state: State<S>,
    is_leader: bool,
}

impl<S: Service> ServiceMachine<S> {
    /// Applies the commands of one log entry, archives what they finish, and publishes their
    /// effects and events. Returns the encoded responses.
    fn apply_entry(&mut self, entry: Command<'_>, wall: Option<WallTime>) -> Bytes {
        // An entry that repairs the clock has no commands, and acts as a tick.
        let commands = if wall.is_some_and(|wall| wall.is_repair) {
            vec![S::tick()]
        } else {
            S::decode(entry.data)
        };

        let context = Context {
            index: entry.index,
            now: entry.time,
            wall,
            epoch: entry.epoch,
            version: entry.version,
        };

        let mut output = Output::default();
        let mut state = self.state.lock();
        let apply = |command| state.apply(context, command, &mut output);
        let responses: Vec<S::Response> = commands.into_iter().map(apply).collect();

        // Archive while holding the lock, so that a reader finds each item either in the state or
        // in the archive.
        if let Some(archive) = self.state.archive() {
            for (number, finished) in (0..).zip(output.ended) {
                archive.add(Entry {
                    place: Position {
                        index: entry.index,
                        number,
                    },
                    id: finished.id,
                    ended_ms: entry.time.0 / 1_000,
                    value: finished.value,
                });
            }
        }
        drop(state);

        // Publish the entry's time for readers.
        self.state.0.now_us.store(entry.time.0, Relaxed);
        self.state.0.is_dated.store(wall.is_some(), Relaxed);
        if let Some(wall) = wall {
            let future_ms = wall.ms.wrapping_sub(wall.leader_ms).cast_signed();
            self.state.0.future_ms.store(future_ms, Relaxed);
        }

        self.state.0.changed.notify_waiters();
        // Only the leader performs effects. Every replica reports events.
        if self.is_leader && !output.effects.is_empty() {
            self.state.send_signal(Signal::Effects(output.effects));
        }
        if !output.events.is_empty() {
            self.state.send_signal(Signal::Events(output.events));
        }

        S::encode_responses(&responses)
    }
}

impl<S: Service> StateMachine for ServiceMachine<S> {
    fn version(&self) -> u32 {
        S::version()
    }

    fn wall_time_version(&self) -> Option<u32> {
        S::WALL_TIME_VERSION
    }

    fn set_wall_clock(&mut self, clock: WallClock) {
        // A state belongs to one node, so a second clock would be the same one.
        let _ = self.state.0.wall_clock.set(clock);
    }

    fn apply(&mut self, entry: Command<'_>) -> Bytes {
        self.apply_entry(entry, None)
    }

    fn apply_dated(
        &mut self,
        entries: &[Command<'_>],
        wall_times: &[Option<WallTime>],
        responses: &mut Vec<Bytes>,
    ) {
        let dated = entries.iter().zip(wall_times);
        responses.extend(dated.map(|(entry, wall)| self.apply_entry(*entry, *wall)));
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let write = S::snapshot(&self.state);
        let archive = self.state.archive().cloned();
        Box::new(move |out: &mut dyn Write| {
            // After a snapshot, the log can no longer be replayed to refill the archive, so sync
            // the archive first.
            if let Some(archive) = archive {
                archive.settle();
            }
            write(out)
        })
    }

    fn oldest_needed(&self) -> Option<u64> {
        self.state.lock().oldest_needed()
    }

    fn required_objects(&self) -> Vec<diwan_storage_log::RequiredObject> {
        self.state.lock().required_objects()
    }

    fn required_files(&self, first_entry: u64) -> Vec<String> {
        self.state.lock().required_files(first_entry)
    }

    fn first_command(&self, epoch: u64, version: u32, wall_us: u64) -> Option<Bytes> {
        // In an older log, commands that waited for a leader would be dated before the wait.
        if S::WALL_TIME_VERSION.is_some_and(|first_dated_version| version >= first_dated_version) {
            return None;
        }
        let command = S::clock_command(epoch, wall_us / 1_000)?;
        Some(S::encode(&[command]))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut events = Vec::new();
        let state = S::restore(&self.state, snapshot, &mut events)?;
        // Drop the old state after releasing the lock.
        let _old = std::mem::replace(&mut *self.state.lock(), state);
        self.state.0.now_us.store(0, Relaxed);
        self.state.0.changed.notify_waiters();
        if !events.is_empty() {
            self.state.send_signal(Signal::Events(events));
        }
        Ok(())
    }

    fn event(&mut self, event: &Event) {
        let signal = match event {
            Event::StartLeading { epoch } => Signal::Leads { epoch: *epoch },
            Event::Following { leader, epoch } => Signal::Follows(Some(Leader {
                node: leader.clone(),
                epoch: *epoch,
            })),
            Event::StopLeading { .. } | Event::NoLeader | Event::Failed { .. } => {
                Signal::Follows(None)
            }
            Event::Members { .. } | Event::Restored { .. } => return,
        };

        self.is_leader = matches!(signal, Signal::Leads { .. });
        self.state.send_signal(signal);
    }
}
