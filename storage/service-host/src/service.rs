//! The `Service` trait and the types passed to it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::{LogTime, RequiredObject, SnapshotWriter, WallTime};

use crate::State;

/// The state of a replicated service and the effect of its commands.
///
/// An implementation must be deterministic: it must not read a clock, use randomness or depend on
/// hash iteration order.
pub trait Service: Sized + Send + 'static {
    /// A requested change to the state.
    type Command: Send + 'static;
    /// Result of a command.
    type Response: Send + 'static;
    /// A side effect for the leader to execute. It is outstanding until a command reports its
    /// outcome.
    type Effect: Send + 'static;
    /// A notification delivered on every node, for clients that wait there.
    type Event: Send + 'static;

    /// Maximum number of commands per log entry, unless a single request has more.
    const BATCH_MAX: usize = 1_000;
    /// Maximum size of the commands in one log entry, as measured by [`Service::bytes`], unless a
    /// single request is larger.
    const BATCH_BYTES_MAX: usize = 2 << 20;

    /// The first log version whose entries have a [`Context::wall`], if the service needs one.
    const WALL_TIME_VERSION: Option<u32> = None;
    /// The interval at which the leader checks [`Service::due`].
    const TIMER_INTERVAL: Duration = Duration::from_millis(50);

    /// Returns the approximate size of a command. Override this if commands can be large, because
    /// the log limits the size of an entry.
    fn bytes(command: &Self::Command) -> usize {
        let _ = command;
        0
    }

    /// Returns the number of responses that [`Service::decode_responses`] yields for a command.
    /// Override this if one command stands for several.
    fn response_count(command: &Self::Command) -> usize {
        let _ = command;
        1
    }

    /// Encodes a batch of commands as one log entry.
    fn encode(commands: &[Self::Command]) -> Bytes;
    /// Decodes the commands of a log entry.
    fn decode(entry: &[u8]) -> Vec<Self::Command>;
    /// Encodes the responses to the commands of an entry.
    fn encode_responses(responses: &[Self::Response]) -> Bytes;
    /// Decodes the output of [`Service::encode_responses`].
    fn decode_responses(content: &[u8]) -> Vec<Self::Response>;

    /// Returns the highest supported command version. See
    /// [`diwan_storage_log::StateMachine::version`].
    fn version() -> u32 {
        1
    }

    /// Applies a command. This cannot fail: an invalid command is reported in the response.
    fn apply(
        &mut self,
        context: Context,
        command: Self::Command,
        output: &mut Output<Self>,
    ) -> Self::Response;

    /// Returns the log time at which the next timer of the service is due, if any.
    fn due(&self) -> Option<LogTime>;

    /// Returns the oldest entry that the state refers to. See
    /// [`diwan_storage_log::StateMachine::oldest_needed`].
    fn oldest_needed(&self) -> Option<u64> {
        None
    }

    /// Returns the files that the state needs. See
    /// [`diwan_storage_log::StateMachine::required_files`].
    fn required_files(&self, _first_entry: u64) -> Vec<String> {
        Vec::new()
    }

    /// See [`diwan_storage_log::StateMachine::required_objects`].
    fn required_objects(&self) -> Vec<RequiredObject> {
        Vec::new()
    }

    /// For a service whose due times are wall times: the command that the leader of `epoch` submits
    /// when it is elected and when the wall clock is set. `wall_ms` matters only before
    /// [`Service::WALL_TIME_VERSION`], when it is the service's only source of wall time.
    fn clock_command(_epoch: u64, _wall_ms: u64) -> Option<Self::Command> {
        None
    }

    /// Returns a command that only advances the time.
    fn tick() -> Self::Command;

    /// Returns effects from before `epoch` that have no outcome, for a new leader to repeat.
    ///
    /// The host calls this with `piece` counting up from 0 until it returns `None`, and releases
    /// the state lock between calls.
    fn outstanding(&self, epoch: u64, piece: usize) -> Option<Vec<Self::Effect>>;

    /// Captures the state for a snapshot, within 10 ms. The returned writer may lock `state` again
    /// to read it in parts.
    fn snapshot(state: &State<Self>) -> SnapshotWriter;

    /// Decodes a snapshot into a new state. `state` still holds the old one during this call. The
    /// implementation may push `events` for clients that wait on this node.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is invalid or unreadable.
    fn restore(
        state: &State<Self>,
        snapshot: &mut dyn io::Read,
        events: &mut Vec<Self::Event>,
    ) -> io::Result<Self>;
}

/// Position and time of a command in the log.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// Index of the log entry.
    pub index: u64,
    /// Log time of the entry. It never decreases or jumps.
    pub now: LogTime,
    /// The wall time, from [`Service::WALL_TIME_VERSION`] on.
    pub wall: Option<WallTime>,
    /// Leader epoch in which the command was proposed.
    pub epoch: u64,
    /// Command version of the log at this entry.
    pub version: u32,
}

impl Context {
    /// Returns the date to show to users, in milliseconds since 1970. Older entries have only the
    /// log's time.
    pub fn date_ms(&self) -> u64 {
        self.wall.map_or(self.now.0 / 1_000, |wall| wall.ms)
    }

    /// Returns [`Context::date_ms`] minus the log's time.
    pub fn date_offset_ms(&self) -> i64 {
        crate::WallOffset::between(self.now, self.date_ms()).0
    }
}

/// Effects, events and finished items that a command produces in addition to its response.
pub struct Output<S: Service> {
    pub(crate) effects: Vec<S::Effect>,
    pub(crate) events: Vec<S::Event>,
    pub(crate) ended: Vec<Ended>,
}

/// A finished item that was removed from the state and goes to the archive.
pub struct Ended {
    /// ID of the item in the archive.
    pub id: String,
    /// Serializer of the item, called on the archive's thread.
    pub value: diwan_storage_archive::Value,
}

impl<S: Service> Output<S> {
    /// Adds an effect for the leader to execute.
    pub fn effect(&mut self, effect: S::Effect) {
        self.effects.push(effect);
    }

    /// Adds an event to deliver on every node.
    pub fn event(&mut self, event: S::Event) {
        self.events.push(event);
    }

    /// Adds an event unless it equals the previous one.
    pub fn event_once(&mut self, event: S::Event)
    where
        S::Event: PartialEq,
    {
        if self.events.last() != Some(&event) {
            self.events.push(event);
        }
    }

    /// Adds a finished item for the archive.
    pub fn ended(&mut self, item: Ended) {
        self.ended.push(item);
    }
}

impl<S: Service> Default for Output<S> {
    fn default() -> Self {
        Self {
            effects: Vec::new(),
            events: Vec::new(),
            ended: Vec::new(),
        }
    }
}
